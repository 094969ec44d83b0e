#!/usr/bin/python3
"""The Helm chart under a real control plane, with kubelet.py running its pods. Each case starts from the cluster that
the one before has left."""
import contextlib
import itertools
import json
import os
import random
import re
import ssl
import threading
import time
import urllib.error
from concurrent.futures import ThreadPoolExecutor

import yaml

import containers
import control_plane
from containers import REPOSITORY, log
from control_plane import CERTIFICATES, CORE, ZONE, api
from hosts import HOSTS, POINT, run
from kubelet import DOMAIN, Kubelet, http_status, secret
from lib import CRASH, ROOT, Error, Redis, case, equal, eventually, finish
from manual_steps import steps

CHART = f"{ROOT}/packaging/helm/clockwise"
IMAGE = f"--set=image.repository={REPOSITORY}"
NAME = "db-clockwise"
# The volumes are in memory, and the machine may stall.
CONFIG = "[cluster]\npartitions = 32\nrequest_timeout = 20s\n[storage]\nsegment_size = 4mb\n"
DATABASES = (0, 1)
SLOW_S = 300

containers.enter()
control_plane.start()
kubelet = Kubelet()
kubelet.start()
numbers = itertools.count()
acknowledged = {database: [] for database in DATABASES}
client = {"password": None, "tls": None}  # None: the Secret's password; no TLS


def follow(heading, old="", new="", block=-1):
    """Run commands that the manual prints under a heading, by default the last."""
    return run("sh", "-ec", steps(heading, "docs/kubernetes.md")[block].replace(old, new), cwd=ROOT)


def refusal(*command):
    try:
        run(*command)
    except AssertionError as error:
        return str(error)
    raise AssertionError(f"{command} succeeded")


def pod(number, name=NAME):
    return kubelet.pods[f"{name}-{number}"]


def clockwise(*words, name=NAME):
    return pod(0, name).container.execute("clockwise", "--socket=/dev/shm/clockwise.sock", *words)


def members():
    return {m["name"]: m for m in json.loads(clockwise("--json", "cluster", "status"))["members"] if m["in_ring"]}


def await_pods(count, name=NAME):
    eventually(f"{count} ready pods", lambda: len(kubelet.endpoints.get(name, [])) == count and all(
        pod(k, name).ready and not pod(k, name).deleted.is_set() for k in range(count)), SLOW_S)


def await_cluster(count, name=NAME):
    await_pods(count, name)
    verdict = clockwise("wait", f"--timeout={SLOW_S}", name=name)
    assert f"OK: {count} of {count} node" in verdict, verdict


def connect(ip, database=0):
    r = Redis(7379, host=ip)
    if client["tls"]:
        r.file.close()
        r.sock = client["tls"].wrap_socket(r.sock, server_hostname=f"{NAME}.{DOMAIN}")
        r.file = r.sock.makefile("rb")
    r("AUTH", client["password"] or secret(NAME)["password"])
    r("SELECT", database)
    return r


def nothing_is_lost():
    for ip, (database, keys) in itertools.product(kubelet.endpoints[NAME], acknowledged.items()):
        with connect(ip, database) as r:
            values = r.pipeline([("GET", key) for key in keys])
        equal([(key, value) for key, value in zip(keys, values) if value != b"%d" % key][:5], [], f"{ip}/{database}:")


@contextlib.contextmanager
def load():
    """Writes through the client Service. A connection may close, but no request may get an error."""
    def write(database):
        before = len(acknowledged[database])
        while not done.wait(0.1):
            assert kubelet.endpoints.get(NAME), "the Service has no ready pod"
            ip = random.choice(kubelet.endpoints[NAME])
            with contextlib.suppress(OSError), connect(ip, database) as r:
                for key in itertools.islice(numbers, 200):
                    try:
                        equal(r("SET", key, key), "OK")
                        acknowledged[database].append(key)
                    except Error as error:
                        errors.append(f"{time.strftime('%T')}, {ip}, database {database}: {error}")
                    done.wait(0.01)
        return len(acknowledged[database]) - before

    done, errors = threading.Event(), []
    with ThreadPoolExecutor() as pool:
        writers = pool.map(write, DATABASES)
        try:
            yield
        finally:
            done.set()
        counts = list(writers)
    print(f"# acknowledged writes by database: {counts}", flush=True)
    assert all(counts)
    nothing_is_lost()
    equal(errors[:5], [])


def kill_and_delete(*victims):
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda victim: victim.kill(), victims))
    eventually("the pods are not ready", lambda: not any(victim.ready for victim in victims))
    # kubectl can wait for ever if a pod of the same name follows at once.
    run("kubectl", "delete", "pod", "--wait=false", *(victim.name for victim in victims))
    eventually("the pods are deleted", lambda: not any(victim.is_alive() for victim in victims), SLOW_S)


def may_evict(number):
    name = pod(number).name
    try:
        return api(f"{CORE}/pods/{name}/eviction?dryRun=All", "POST",
                   {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}})
    except urllib.error.HTTPError as error:
        equal(error.code, 429)
        return False


def accepts(password):
    with Redis(7379, host=pod(0).ip) as r, contextlib.suppress(Error):
        return r("AUTH", password) == "OK"
    return False


def make_certificate(name):
    run("openssl", "req", "-x509", "-key", "node.key", "-CA", "ca.crt", "-CAkey", "ca.key", "-subj", "/CN=pod",
        "-addext", f"subjectAltName=DNS:{name}.{DOMAIN},DNS:*.{name}-nodes.{DOMAIN}", "-out", "tls.crt",
        cwd=CERTIFICATES)


def await_unready_pods():
    for k in range(3):
        eventually(f"pod {k} is alive, but not ready", lambda: f"{NAME}-{k}" in kubelet.pods and [
            http_status(pod(k).ip, 9379, path, 5) for path in ("/healthz", "/readyz")] == [200, 503], SLOW_S)


@contextlib.contextmanager
def s3_server():
    """The key "..." may use the bucket "backups", but create none."""
    users = {"admin": ["Admin"], "...": ["Read:backups", "Write:backups", "List:backups"]}
    config = containers.write("s3.json", json.dumps({"identities": [
        {"name": key, "credentials": [{"accessKey": key, "secretKey": key}], "actions": actions}
        for key, actions in users.items()]}))
    folder, url = f"{HOSTS}/s3", f"http://{containers.GATEWAY}:8333"
    os.mkdir(folder)
    server = containers.spawn(
        "s3", "weed", "server", f"-dir={folder}", f"-ip={containers.GATEWAY}", "-master.telemetry=false", "-s3",
        f"-s3.config={config}", "-volume.max=40", "-master.volumeSizeLimitMB=64")
    try:
        eventually("the S3 server listens", lambda: http_status(containers.GATEWAY, 8333, "/"), SLOW_S)
        pod(0).container.execute("rclone", "touch", ":s3:backups/probe", "--s3-provider=SeaweedFS",
                                 f"--s3-endpoint={url}", "--s3-access-key-id=admin", "--s3-secret-access-key=admin")
        yield url
    finally:
        server.kill()
        server.wait()


def await_backup_pod(old=None):
    """A new one, once it has added a point."""
    new, = eventually("a backup pod", lambda: [
        p for p in kubelet.history if "-backup-" in p.name and p is not old and p.ready], SLOW_S)
    eventually("a recovery point", lambda: new.exits or POINT.search(log(new.name)), SLOW_S)
    equal(new.exits, [], log(new.name))
    return new


@case
def helm_lint_accepts_the_chart_and_wrong_values_are_refused():
    run("helm", "lint", "--strict", CHART, IMAGE)
    run("helm", "lint", "--strict", CHART, IMAGE, "--set=tls.existingSecret=t,serviceMonitor.enabled=true,replicas=50")
    run("helm", "lint", "--strict", CHART, IMAGE, "--set=backup.enabled=true,backup.archive=rclone:s3:b")
    cache = run("helm", "template", CHART, IMAGE, '--set-json=databases={"1": {"maxmemory": 536870912}}')
    assert re.search(r"\[database 1]\s+maxmemory = 536870912\n", cache), cache
    for value, reason in (("replicas=2", "two nodes"), ("profile=reddis", "dynamo"), ("replica=5", "not allowed"),
                          ("image.repository=", "pushed"), ("backup.enabled=true", "backup.archive")):
        assert reason in refusal("helm", "template", CHART, IMAGE, f"--set={value}"), value


@case
def pods_that_start_in_parallel_wait_for_late_dns():
    values = containers.write("values.json", json.dumps({"profile": "dynamo", "config": CONFIG}))
    kubelet.dns_is_stale = True
    with ThreadPoolExecutor() as pool:
        installation = pool.submit(follow, "Install", "registry.example.net/clockwise", f"{REPOSITORY} -f {values}")
        try:
            eventually("pods", lambda: kubelet.pods or (installation.done() and installation.result()))
            await_unready_pods()
            eventually("a warning", lambda: "cannot resolve" in log(pod(0).name))
        finally:
            kubelet.dns_is_stale = False
        equal(installation.result().splitlines()[-1], secret(NAME)["password"])
    await_cluster(3)


@case
def the_nodes_are_in_three_zones_and_know_them():
    zones = {pod(k).name: api("/api/v1/nodes/" + pod(k).spec["nodeName"])["metadata"]["labels"][ZONE] for k in range(3)}
    equal(sorted(zones.values()), ["a", "b", "c"])
    equal({name: member["zone"] for name, member in members().items()}, zones)


@case
def clients_are_sent_to_the_names_of_pods():
    names = {name.encode() for name, _ in kubelet.dns.records if name.endswith(f".{NAME}-nodes.{DOMAIN}")}
    with connect(pod(0).ip) as r:
        equal({entry[2][0] for entry in r("CLUSTER", "SLOTS")}, names)
        assert r("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")[0] in names


@case
def a_rolling_update_under_load_fails_no_request():
    before, secrets = [pod(k) for k in range(3)], secret(NAME)
    with load():
        follow("Update")
        await_cluster(3)
    equal([old.reported[0] for old in before], ["Succeeded"] * 3)
    equal(secret(NAME), secrets)


@case
def all_pods_return_at_once_with_new_addresses_while_dns_has_the_old_ones():
    kubelet.dns_is_stale = True
    try:
        kill_and_delete(*map(pod, range(3)))
        await_unready_pods()
        eventually("pod 0 gives up on the old addresses", lambda: list(
            member["state"] for member in members().values()).count("faulty") == 2)
    finally:
        kubelet.dns_is_stale = False
    await_cluster(3)
    nothing_is_lost()


@case
def two_pods_serve_at_the_addresses_of_others_and_cannot_be_evicted_until_the_third_is_back():
    kubelet.next_address = {pod(k).name: pod((k + 1) % 3).ip for k in range(3)}
    kubelet.pending = {pod(2).name}
    try:
        kill_and_delete(*map(pod, range(3)))
        await_pods(2)
        nothing_is_lost()
        assert not may_evict(0)
    finally:
        kubelet.pending = set()
    await_cluster(3)
    eventually("the budget allows an eviction", lambda: may_evict(0))
    nothing_is_lost()


@case
def a_pod_that_has_lost_its_volume_is_rebuilt():
    before = members()
    with load():
        follow("A lost volume")
        await_cluster(3)
    equal([name for name, member in members().items() if member["id"] != before[name]["id"]], [pod(1).name])


@case
def the_budget_alone_protects_the_data_while_every_volume_is_replaced():
    for k in range(3):
        old = pod(k)
        eventually(f"the budget allows the eviction of pod {k}", lambda: may_evict(k), SLOW_S)
        run("kubectl", "delete", "pvc", f"data-{old.name}", "--wait=false")
        kill_and_delete(old)  # without its hook
        eventually("a new pod", lambda: pod(k) is not old, SLOW_S)
    await_cluster(3)
    nothing_is_lost()


@case
def hooks_and_jobs_work_after_the_password_has_changed_behind_the_secret():
    old = secret(NAME)["password"]
    with connect(pod(0).ip) as r:
        equal(r("ACL", "SETUSER", "default", "resetpass", ">unknown"), "OK")
    assert "OK: 3 of 3" in pod(1).container.execute(*pod(1).template["lifecycle"]["preStop"]["exec"]["command"])
    run("helm", "upgrade", "db", CHART, "--reuse-values", "--wait", "--wait-for-jobs")
    with Redis(7379, host=pod(0).ip) as r:
        r("AUTH", next(word for word in pod(0).container.execute("clockwised", "--rescue").split()
                       if word.startswith("clockwise-rescue-")))
        equal(r("ACL", "SETUSER", "default", "resetpass", f">{old}"), "OK")


@case
def a_new_password_rolls_out_and_refuses_no_client():
    old = secret(NAME)["password"]
    with connect(pod(0).ip) as r:
        equal(r("ACL", "SETUSER", "default", ">NEW-PASSWORD"), "OK")
    client["password"] = "NEW-PASSWORD"
    with load():
        follow("Change the password")
        await_cluster(3)
    equal([accepts(old), accepts("NEW-PASSWORD")], [False, True])


@case
def a_new_cluster_secret_rolls_out_under_load():
    old = secret(NAME)["secret"]
    with load():
        follow("Change the cluster secret")
        await_cluster(3)
    for k in range(3):
        assert old not in pod(k).container.execute("sh", "-c", "cat /dev/shm/clockwise/secret*")


@case
def the_volumes_pass_to_another_user_and_group():
    run("helm", "upgrade", "db", CHART, "--reuse-values", "--wait", "--set=user=1000650000,group=1234")
    await_cluster(3)
    equal(pod(0).container.execute("stat", "-c", "%u:%g", "/proc/1"), "1000650000:1234")
    nothing_is_lost()


@case
def a_pod_follows_a_redis():
    server = containers.spawn("redis", "redis-server", "--bind", containers.GATEWAY, "--protected-mode", "no",
                              "--save", "", "--repl-diskless-sync-delay", "0", "--dir", HOSTS)
    try:
        eventually("Redis listens", lambda: "Ready to accept" in log("redis"))
        with Redis(6379, host=containers.GATEWAY) as r:
            r("SET", "imported", "yes")
        command = steps("Import from Redis", "docs/kubernetes.md")[0].split(" -- ")[1].strip()
        tool = containers.spawn("import", *containers.PODMAN, "exec", pod(0).name, "sh", "-c",
                                f"echo $$ >/dev/shm/import; exec {command} --db 2".replace(
                                    "//redis:", f"//{containers.GATEWAY}:"))
        eventually("the import catches up", lambda: "caught up" in log("import") or tool.poll() is not None)
        pod(0).container.execute("sh", "-c", "kill -INT $(cat /dev/shm/import) || true")
        equal(tool.wait(SLOW_S), 0, log("import"))
    finally:
        server.kill()
        server.wait()
    with connect(pod(1).ip, 2) as r:
        equal(r("GET", "imported"), b"yes")


@case
def the_backup_pod_writes_to_s3_and_adds_a_last_point_when_it_is_replaced():
    enable, restore = steps("With the Helm chart", "docs/unattended-backups.md")
    before, after = enable.strip().split("PROVIDER=AWS")
    with s3_server() as url, connect(pod(0).ip, 1) as r:
        provider = f"PROVIDER=SeaweedFS --from-literal=RCLONE_CONFIG_S3_ENDPOINT={url}"
        run("sh", "-ec", f"{before}{provider}{after},backup.every=1h", cwd=ROOT)
        first = await_backup_pod()
        eventually("the cluster knows", lambda: "rclone:s3:backups/clockwise" in clockwise("cluster", "archives"))
        equal(r("SET", "last", "write"), "OK")
        run("kubectl", "rollout", "restart", f"deployment/{NAME}-backup")
        second = await_backup_pod(first)
        equal(first.reported[0], "Succeeded")
        second.container.execute("sh", "-ec", restore.replace(f"kubectl exec deployment/{NAME}-backup -- ", "").replace(
            "10m ago", POINT.findall(log(first.name))[-1]))
        r("SELECT", 3)
        equal(r("GET", "last"), b"write")
        run("helm", "upgrade", "db", CHART, "--reuse-values", "--set=backup.enabled=false")
        eventually("the pod is gone", lambda: not second.is_alive(), SLOW_S)
    clockwise("cluster", "archives", "forget", "rclone:s3:backups/clockwise")


@case
def the_cluster_grows_to_five_and_shrinks_to_three_under_load():
    first = [pod(k) for k in range(3)]
    with load():
        follow("Scale")
        await_cluster(5)
        follow("Scale", "replicas=5", "replicas=3")
        equal(sorted(members()), [old.name for old in first])
        await_cluster(3)
    equal([pod(k) for k in range(3)], first)
    eventually("pod 4 is gone", lambda: not pod(4).is_alive(), SLOW_S)
    with connect(pod(0).ip) as r:
        equal(r("ACL", "SETUSER", "app", "on", ">password", "+ping"), "OK")


@case
def it_grows_again_on_the_old_volumes_and_a_rollback_shrinks_it():
    with load():
        follow("Scale")
        await_cluster(5)
        with connect(pod(4).ip) as r:
            eventually("a new node has the user", lambda: b"app" in r("ACL", "USERS"))
        run("helm", "rollback", "db", "--wait")
        await_cluster(3)
    assert "below three" in refusal("helm", "upgrade", "db", CHART, "--reuse-values", "--set=replicas=1")


@case
def shrink_refuses_to_drop_pods_that_kubectl_has_removed_and_scaling_up_brings_them_back():
    def scale(count):
        run("kubectl", "scale", "statefulset", NAME, f"--replicas={count}")

    def shrink():
        return refusal(*containers.PODMAN, "exec", pod(0).name, "clockwise", "cluster", "shrink", f"{NAME}-", "3",
                       "--timeout=0")

    scale(5)
    clockwise("cluster", "grow", f"{NAME}-", "5")
    await_cluster(5)
    scale(3)
    eventually("pod 3 is down", lambda: members()[f"{NAME}-3"]["state"] == "faulty", SLOW_S)
    eventually("shrink names a missing pod", lambda: "is down: start it" in shrink())
    scale(5)
    await_cluster(5)
    nothing_is_lost()


@case
def tls_is_turned_on_under_load_and_no_step_can_be_skipped():
    make_certificate(NAME)
    run("kubectl", "create", "secret", "generic", "db-tls", "--from-file=tls.crt,ca.crt,tls.key=node.key",
        cwd=CERTIFICATES)
    run("helm", "upgrade", "db", CHART, "--reuse-values", "--wait", "--set=replicas=3", "--force-conflicts")
    await_cluster(3)
    assert "tls.plaintext=both" in refusal("helm", "upgrade", "db", CHART, "--reuse-values",
                                           "--set=tls.existingSecret=db-tls")
    with load():
        follow("Turn on TLS", block=0)
        await_cluster(3)
    client["tls"] = ssl.create_default_context(cafile=f"{CERTIFICATES}/ca.crt")
    with load():
        follow("Turn on TLS", block=1)
        await_cluster(3)
    with contextlib.suppress(OSError):
        assert not accepts(client["password"]), "a client without TLS has logged in"


@case
def an_uninstallation_keeps_the_volumes_and_the_secret():
    run("helm", "uninstall", "db")
    eventually("no pods", lambda: not api(f"{CORE}/pods")["items"], SLOW_S)
    equal(len(api(f"{CORE}/persistentvolumeclaims")["items"]), 5)
    assert secret(NAME)


@case
def one_pod_with_tls_and_its_own_secret_grows_to_three():
    def redis(number, *words):
        return pod(number, name).container.execute(
            "redis-cli", "--tls", "--cacert", "/etc/clockwise/tls/ca.crt", "-p", "7379", "--no-auth-warning",
            "-a", "password", *words)

    name = "tls-clockwise"
    make_certificate(name)
    run("kubectl", "create", "secret", "generic", "own", "--from-file=tls.crt,ca.crt,tls.key=node.key",
        "--from-literal=password=password", "--from-literal=secret=secret", cwd=CERTIFICATES)
    run("helm", "install", "tls", CHART, IMAGE, "--wait", "--set=replicas=1,existingSecret=own,tls.existingSecret=own")
    equal(redis(0, "RPUSH", "jobs", "first"), "1")
    run("helm", "upgrade", "tls", CHART, "--reuse-values", "--wait", "--set=replicas=3")
    await_cluster(3, name)
    equal(redis(2, "LPOP", "jobs"), "first")


@case
def the_backup_pod_writes_to_a_volume_over_tls():
    api(f"{CORE}/persistentvolumeclaims", "POST", {"metadata": {"name": "archive"}, "spec": {
        "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}})
    run("helm", "upgrade", "tls", CHART, "--reuse-values", "--set=backup.enabled=true,backup.existingClaim=archive")
    await_backup_pod().container.execute("clockwise", "backup", "--verify", "/archive/tls-clockwise")


@case
def the_service_monitor_selects_the_metrics_of_each_pod_once():
    monitor = yaml.safe_load(run("helm", "template", "tls", CHART, IMAGE, "--set=serviceMonitor.enabled=true",
                                 "--show-only=templates/servicemonitor.yaml"))["spec"]
    selector = ",".join(map("=".join, monitor["selector"]["matchLabels"].items()))
    service, = api(f"{CORE}/services?labelSelector={selector}")["items"]
    endpoint, = monitor["endpoints"]
    port, = (port["port"] for port in service["spec"]["ports"] if port["name"] == endpoint["port"])
    equal(service["metadata"]["labels"][monitor["jobLabel"]], "clockwise")
    equal([http_status(ip, port, endpoint["path"]) for ip in kubelet.endpoints[service["metadata"]["name"]]], [200] * 3)


@case
def no_container_has_failed():
    equal([(old.name, old.exits) for old in kubelet.history if any(old.exits) and not old.killed], [])
    equal([line for name in kubelet.pods for line in CRASH.findall(log(name))], [])


finish()
