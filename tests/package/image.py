#!/usr/bin/python3
"""Three containers of the image, with the settings of the compose file."""
import itertools
import subprocess

import yaml

import containers
from containers import PODMAN, Container
from hosts import run
from lib import Redis, case, equal, eventually, finish
from manual_steps import source

SERVICES = yaml.safe_load(source("packaging/container/compose.yaml"))["services"]
DOT_ENV = {"CLOCKWISE_PASSWORD": "pa$s 'word\"", "CLOCKWISE_SECRET": "secret", "CLOCKWISE_PROFILE": "redis"}

containers.enter()
dns = containers.DNS()
numbers = itertools.count(1)
nodes, addresses = {}, {}


def new_address(name):
    addresses[name] = f"192.0.2.{next(numbers)}"
    containers.connect(addresses[name])
    dns.publish(list(addresses.items()))
    return addresses[name]


def start(name):
    service = SERVICES[name]
    environment = {key: run("sh", "-c", f'printf %s "{value}"', env=DOT_ENV)
                   for key, value in service["environment"].items()}
    nodes[name] = Container(service["hostname"], new_address(name), environment, [
        f"--read-only={service['read_only']}", "--cap-drop=" + ",".join(service["cap_drop"]),
        *(f"--volume={volume}" for volume in service["volumes"])])


def is_healthy(name):
    return subprocess.run([*PODMAN, "healthcheck", "run", name], capture_output=True).returncode == 0


def await_cluster():
    for name in SERVICES:
        eventually(f"{name} is healthy", lambda: is_healthy(name))
    assert "OK: 3 of 3 nodes" in nodes["db1"].execute("clockwise", "wait", "--timeout=5m")


def ask(name, *words):
    with Redis(7379, host=addresses[name]) as r:
        r("AUTH", DOT_ENV["CLOCKWISE_PASSWORD"])
        return r(*words)


@case
def a_wrong_environment_exits_with_78_and_the_reason():
    for environment, reason in (({}, "set CLOCKWISE_PASSWORD"),
                                ({"CLOCKWISE_PASSWORD": "x", "CLOCKWISE_SEEDS": "db1:17379"}, "set CLOCKWISE_SECRET"),
                                ({"CLOCKWISE_PASSWORD": "x", "CLOCKWISE_PROFILE": "reddis"}, "profile")):
        equal(Container("wrong", new_address("wrong"), environment).process.wait(), 78, containers.log("wrong"))
        assert reason in containers.log("wrong"), containers.log("wrong")


@case
def a_password_is_enough_for_one_node():
    alone = Container("alone", new_address("alone"), {"CLOCKWISE_PASSWORD": DOT_ENV["CLOCKWISE_PASSWORD"]})
    eventually("the node is healthy", lambda: is_healthy("alone"))
    equal(ask("alone", "SET", "greeting", "hello"), "OK")
    equal(alone.stop(30), 0)


@case
def flags_choose_the_port_and_lift_the_password():
    address = new_address("open")
    node = Container("open", address, {}, arguments=("--port", "6379", "--protected-mode", "no", "--save", ""))
    eventually("the node is healthy", lambda: is_healthy("open"))
    equal(node.execute("redis-cli", "-h", address, "SET", "greeting", "hello"), "OK")
    equal(node.stop(30), 0)


@case
def the_ci_service_of_the_manual_serves_without_a_password():
    job = yaml.safe_load(source("docs/install.md").split("```yaml")[1].split("```")[0])
    service = job["jobs"]["test"]["services"]["redis"]
    node = Container("service", new_address("service"), service["env"])
    eventually("the node is healthy", lambda: is_healthy("service"))
    with Redis(int(service["ports"][0].split(":")[1]), host=addresses["service"]) as r:
        equal(r("RPUSH", "jobs", "a"), 1)
    equal(node.stop(30), 0)


@case
def any_user_runs_a_node_that_stays_healthy_after_its_password_has_changed():
    other = Container("other", new_address("other"), {"CLOCKWISE_PASSWORD": DOT_ENV["CLOCKWISE_PASSWORD"]},
                      ["--user=1000650000:0", "--read-only"])
    eventually("the node is healthy", lambda: is_healthy("other"))
    other.execute("clockwise", "wait", "--timeout=5m")
    equal(ask("other", "CONFIG", "SET", "requirepass", "changed"), "OK")
    eventually("the node is still healthy", lambda: is_healthy("other"))
    other.execute("mktemp")
    equal(other.stop(30), 0)


@case
def three_nodes_run_as_the_user_of_the_image():
    for name in SERVICES:
        start(name)
    await_cluster()
    equal(nodes["db2"].execute("stat", "-c", "%u:%g", "/proc/1", "/var/lib/clockwise/main").split(), ["7379:7379"] * 2)


@case
def the_profile_gives_database_0_the_types_of_redis():
    equal(ask("db1", "RPUSH", "jobs", "a", "b"), 2)


@case
def the_health_check_fails_without_a_majority():
    equal([nodes[name].stop(30) for name in ("db2", "db3")], [0, 0])
    eventually("db1 is unhealthy", lambda: not is_healthy("db1"))


@case
def new_containers_find_the_data_even_if_one_volume_is_gone():
    nodes["db1"].stop(0)
    run(*PODMAN, "volume", "rm", "--force", "db3")
    for name in SERVICES:
        start(name)
    await_cluster()
    equal(ask("db3", "LRANGE", "jobs", 0, -1), [b"a", b"b"])


finish()
