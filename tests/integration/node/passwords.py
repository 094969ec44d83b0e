#!/usr/bin/env python3
"""A password protects the ports for other nodes, also on loopback, and no program shows it in the process list."""
import contextlib
import json
import os
import shutil
import socket
import subprocess
from pathlib import Path

from lib import BUILD, PATIENCE_S, ROOT, Cluster, case, equal, eventually, finish, free_port, skip

PASSWORD = "hunter2"
ENV = {**os.environ, "CLOCKWISE_PASSWORD": PASSWORD}
CLOSED = "this cluster has a password but no secret"
SMALL = ["partitions=8", "databases=2"]
cluster = Cluster(nodes=2, workers=1, spare=1, options=SMALL)


def run(program, *words, env=ENV):
    done = subprocess.run([os.path.join(BUILD, program), *map(str, words)], env=env, capture_output=True, text=True,
                          timeout=2 * PATIENCE_S)
    return done.returncode, done.stdout + done.stderr


def health(k):
    return run("clockwise", "-p", cluster.port(k), "health")[1]


def add_option(nodes, option):
    """For the next start of each node."""
    path = Path(nodes.dir, "cluster.json")
    info = json.loads(path.read_text())
    path.write_text(json.dumps({**info, "options": [*info["options"], option]}))


def has_users(nodes, k):
    return Path(nodes.run_dir(k), "cluster-users").exists()


def await_refusals(nodes, reason):
    """Node 1 goes on refusing a node that goes on trying."""
    def denied():
        return nodes.dump(1, "gossip")["gossip"]["counters"].get("gossip_denied", 0)

    eventually("node 1 logs the refusal", lambda: reason in nodes.log(1))
    before = denied()
    eventually("node 1 refuses further packets", lambda: denied() >= before + 2)


@contextlib.contextmanager
def started(*words):
    with subprocess.Popen(list(map(str, words)), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as child:
        try:
            yield child
        finally:
            child.kill()


def await_hidden(child, mask="***"):
    def is_hidden():
        line = Path(f"/proc/{child.pid}/cmdline").read_text()
        equal(child.poll(), None, "exit status:")
        return mask in line and PASSWORD not in line
    eventually(f"{child.args} hides the password", is_hidden)


@case
def a_new_cluster_with_a_password_needs_a_secret():
    folder = Path(cluster.dir, "new")
    words = ("-t", "--dir", folder, "--port", 7000, "--seeds", "127.0.0.1:17000,127.0.0.1:17100")
    Path(cluster.dir, "users").write_text(f"user default on >{PASSWORD} ~* +@all\n")
    for guard in ("--requirepass", PASSWORD), ("--aclfile", Path(cluster.dir, "users")):
        status, text = run("clockwised", *words, *guard)
        equal((status, "needs a secret" in text), (78, True), text)
        equal(run("clockwised", *words, *guard, "--secret", "shared")[0], 0)
    equal(run("clockwised", *words)[0], 0)


@case
def a_single_node_admits_nobody_however_it_got_its_password():
    for by_file in True, False:
        lone = Cluster(nodes=1, workers=1, spare=1, options=SMALL)
        if by_file:
            with open(Path(lone.dir, "1", "node.conf"), "a") as conf:
                conf.write(f"[security]\nrequirepass = {PASSWORD}\n")
            equal(run("clockwised", "--reload", lone.supervisor(1)), (0, ""))
        else:
            equal(lone.retry(1, 0, "ACL", "SETUSER", "admin", "on", f">{PASSWORD}", "~*", "+@all"), "OK")
            equal(lone.retry(1, 0, "ACL", "SETUSER", "default", "-@admin"), "OK")
        lone.run("add", "--no-wait")
        await_refusals(lone, "different cluster secret" if by_file else CLOSED)
        assert not has_users(lone, 2)
        lone.destroy()


@case
def a_cluster_that_gets_a_password_admits_no_node():
    assert CLOSED not in health(1)
    equal(cluster.retry(1, 0, "CONFIG", "SET", "requirepass", PASSWORD), "OK")
    eventually("health says so", lambda: CLOSED in health(1) and CLOSED in health(2))
    cluster.run("add", "--no-wait")
    await_refusals(cluster, CLOSED)
    assert not has_users(cluster, 3)
    cluster.run("stop", 3)


@case
def its_members_restart_one_at_a_time_with_the_password_in_their_files():
    add_option(cluster, f"requirepass={PASSWORD}")
    cluster.run("stop", 2)
    cluster.run("start", 2)
    equal(run("clockwise", "-p", cluster.port(2), "wait", "--timeout", PATIENCE_S)[0], 0)


@case
def a_secret_lets_it_grow_again():
    add_option(cluster, "secret=shared")
    for k in 1, 2:
        conf = Path(cluster.dir, str(k), "node.conf")
        conf.write_text(conf.read_text().replace("[cluster]\n", "[cluster]\nsecret = shared\n"))
        equal(run("clockwised", "--reload", cluster.supervisor(k)), (0, ""))
    cluster.run("start", 3, "--no-wait")
    eventually("node 3 has the users", lambda: has_users(cluster, 3))
    assert CLOSED not in health(1)


@case
def the_tool_hides_its_passwords():
    tool = os.path.join(BUILD, "clockwise")
    for words in (("-a", PASSWORD), (f"-a{PASSWORD}",), (f"--password={PASSWORD}",),
                  ("-a", PASSWORD, "--pass", PASSWORD)):
        with started(tool, "-p", cluster.port(1), "watch", *words) as child:
            await_hidden(child)
    with socket.create_server(("127.0.0.1", free_port())) as silent:
        url = f"redis://me:{PASSWORD}@127.0.0.1:{silent.getsockname()[1]}"
        for verb in "import", "export":
            with started(tool, "-p", cluster.port(1), verb, url, "--db", 1, "-a", PASSWORD) as child:
                await_hidden(child)


@case
def the_cluster_script_hides_its_password():
    folder = Path(cluster.dir, "script")
    folder.mkdir()
    os.mkfifo(folder / "cluster.json")  # the script waits for it
    with started(f"{ROOT}/scripts/cluster", "up", "-d", folder, "-o", f"requirepass={PASSWORD}") as child:
        await_hidden(child, "requirepass=...")


def rclone_gets_the_options_of_a_remote_through_its_environment():
    folder = Path(cluster.dir, "rclone")
    (folder / "bin").mkdir(parents=True)
    (folder / "bin/rclone").write_text(
        f'#!/bin/sh\n{{ echo "$@"; tr "\\0" " " </proc/$PPID/cmdline; }} >>{folder}/seen\n'
        f'exec {shutil.which("rclone")} "$@"\n')
    (folder / "bin/rclone").chmod(0o755)
    env = {**ENV, "PATH": f"{folder}/bin:{ENV['PATH']}", "RCLONE_CONFIG": os.devnull, "CACHE_DIRECTORY": str(folder)}
    key = subprocess.run(["rclone", "obscure", PASSWORD], capture_output=True, text=True, check=True).stdout.strip()
    archive = f"rclone::crypt,remote='{folder}/store',password={key}:shop"
    for words in ("-p", cluster.port(1), "backup", "--incremental", archive), ("backup", "--verify", archive):
        status, text = run("clockwise", *words, env=env)
        equal([status, key in text, "rclone::crypt~" in text or "--incremental" in words], [0, False, True], text)
    seen = (folder / "seen").read_text()
    equal(["copyto" in seen, "--verify" in seen, key in seen], [True, True, False], seen)
    equal([path.name == "shop" for path in (folder / "store").iterdir()], [False], "the encrypted name:")
    node = "-p", cluster.port(1)
    for words in (("backup", "--list", archive + "-typo"), (*node, "restore", "--at", "2001-01-01T00:00:00Z", archive),
                  (*node, "backup", archive.removeprefix("rclone:")), (*node, "backup", f"s3://me:{key}@bucket"),
                  ("backup", "--retry-for", "1ms", "--list", f"rclone::unknown,pass={key}:shop"),
                  ("backup", "--retry-for", "1ms", "--list", f"rclone::local,copy_links={key}:{folder}"),
                  ("backup", "--retry-for", "1ms", "--list", f"rclone::crypt,remote=':unknown,pass={key}:':shop"),
                  (*node, "cluster", "archives", "forget", archive + "-typo"),
                  (f"--pasword={key}", "health"), ("-h", f"redis://:{key}@127.0.0.1", "health")):
        status, text = run("clockwise", *words, env=env)
        equal([status != 0, key in text], [True, False], text)
    equal(run("clockwise", *node, "cluster", "archives", "forget", archive, env=env)[0], 0)


if shutil.which("rclone"):
    case(rclone_gets_the_options_of_a_remote_through_its_environment)
else:
    skip("rclone gets the options of a remote through its environment", "rclone is not installed")
finish()
