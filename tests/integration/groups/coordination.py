#!/usr/bin/env python3
"""Leases, locks and the change stream on three real nodes, `clockwise lock` and `clockwise watch`, and the examples of
docs/coordination.md."""
import atexit
import base64
import json
import os
import pty
import re
import select
import signal
import subprocess
import sys
import threading

from lib import BUILD, PATIENCE_S, ROOT, Cluster, Error, alive, case, equal, eventually, finish, free_port, skip
from lib_failover import NODES, OPTIONS, connect, healthy_leader, others

sys.path.append("/usr/lib/python3/dist-packages")  # python3-redis, also for another python3
try:
    import redis
except ImportError:
    redis = None

HOUR_MS = 3_600_000
LOST, BUSY, FAILED = 123, 124, 125
# Prints the PID of a child, which is in the command's process group. Unlike `sleep`, the shell reports SIGTERM.
POLITE = "trap 'echo term; exit 0' TERM; sleep 600 & echo $!; wait"
STUBBORN = "trap '' TERM; sleep 600 & echo $!; wait"

cluster = Cluster(nodes=3, workers=2, options=[*OPTIONS, "r=1", "w=1", "suspicion_timeout=1s", "probe_interval=200ms",
                                               "change_retention=1mb"])
pending = []  # the threads of concurrent cases


def concurrent_case(function):
    """A case that runs beside the following ones, until join_cases()."""
    pending.append(threading.Thread(target=case, args=(function,), daemon=True))
    pending[-1].start()


def join_cases():
    while pending:
        pending.pop().join()


def run(k, *words):
    with connect(cluster, k) as r:
        return r(*words)


def refused(client, prefix, *words):
    reply = client.pipeline([words])[0]
    assert isinstance(reply, Error) and str(reply).startswith(prefix), f"{words}: {reply!r}"
    return str(reply)


def grant(k):
    return run(k, "CW.LEASE", "GRANT", HOUR_MS)


def blocked_in(k, command):
    with cluster.redis(k) as r:
        return [line for line in r("CLIENT", "LIST").decode().splitlines() if " flags=b " in line and command in line]


def block(k, *words, worker=None):
    """A connection that is blocked in this command."""
    client = connect(cluster, k, worker)
    client.id = client("CLIENT", "ID")
    client.send(*words)
    eventually("the client blocks", lambda: blocked_in(k, f"id={client.id} "))
    return client


class Tool:
    """`clockwise` in the background, with a list of nodes."""

    def __init__(self, nodes, verb, *words, **options):
        addresses = ",".join(f"127.0.0.1:{cluster.port(k) if k in NODES else k}" for k in nodes)
        options = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE, **options}
        self.process = subprocess.Popen([os.path.join(BUILD, "clockwise"), verb, "--nodes", addresses,
                                         *map(str, words)], bufsize=0, **options)
        atexit.register(self.process.kill)

    def line(self):
        assert select.select([self.process.stdout], [], [], PATIENCE_S)[0], "the tool prints nothing"
        return self.process.stdout.readline().decode().strip()

    def exits(self, status, says=""):
        """Returns the rest of the standard output."""
        output, errors = self.process.communicate(timeout=PATIENCE_S)
        assert self.process.returncode == status and says in errors.decode(), (self.process.returncode, errors)
        return output.decode()


def lock(nodes, name, script, *options, **popen):
    return Tool(nodes, "lock", "--ttl", "60s", "--wait", PATIENCE_S, *options, name, "--", "sh", "-c", script, **popen)


def holding(nodes, name, script, *options):
    """The tool, once its script has printed a PID; and that PID. A busy machine may lose a short lease before that."""
    def attempt():
        tool = lock(nodes, name, script, *options)
        line = tool.line()
        return (tool, int(line)) if line else tool.exits(LOST)
    return eventually("the command runs", attempt)


def watch(nodes, pattern):
    return Tool(nodes, "watch", "--from", run(nodes[-1], "CW.REVISION"), pattern)


def watched(tool, count):
    return [json.loads(tool.line()) for _ in range(count)]


healthy_leader(cluster)


@concurrent_case
def lock_renews_its_lease_and_stops_the_command_when_the_lease_is_revoked():
    tool = lock([1], "revoked", "echo $CLOCKWISE_LOCK_LEASE; " + POLITE, "--ttl", "20s", "--grace", "10s")
    lease, child = int(tool.line()), int(tool.line())
    with connect(cluster, 2) as r:
        left = [r("CW.LEASE", "TTL", lease)]
        eventually("a renewal", lambda: left.append(r("CW.LEASE", "TTL", lease)) or left[-1] > left[-2])
        r("CW.LEASE", "REVOKE", lease)
    equal(tool.exits(LOST, "lost the lock revoked"), "term\n")
    assert not alive(child)


@concurrent_case
def lock_stops_the_command_when_another_client_releases_the_lock():
    tool, child = holding([1], "released", POLITE, "--ttl", "20s", "--grace", "10s")
    run(2, "CW.UNLOCK", "released", run(2, "CW.HOLDER", "released")[1])
    equal(tool.exits(LOST, "another client has released it"), "term\n")


@concurrent_case
def the_command_does_not_outlive_the_lease_of_a_suspended_tool():
    tool, child = holding([1], "suspended", STUBBORN, "--ttl", "2s")
    tool.process.send_signal(signal.SIGSTOP)
    eventually("the command is killed", lambda: not alive(child))
    tool.process.send_signal(signal.SIGCONT)
    tool.exits(LOST)


@concurrent_case
def the_examples_of_the_manual_work():
    if redis is None:
        return skip("the examples of the manual", "python3-redis is not installed")
    with open(os.path.join(ROOT, "docs", "coordination.md")) as f:
        prelude, *examples = re.findall(r"^```python\n(.*?)^```$", f.read(), re.M | re.S)
    equal(len(examples), 6)
    for example in examples:
        exec(prelude.replace("7379", f"{cluster.port(3)}, socket_timeout={PATIENCE_S}") + example, {})


@case
def lock_passes_the_token_and_the_exit_status_and_releases_the_lock():
    tool = lock([free_port(), 1], "job", "echo $CLOCKWISE_LOCK_NAME $CLOCKWISE_LOCK_TOKEN; read status; exit $status",
                "--value", "mine", stdin=subprocess.PIPE)
    name, token = tool.line().split()
    equal(run(2, "CW.HOLDER", name), [b"mine", int(token)])
    for option in (["--no-wait"], ["--wait", "50ms"]):
        equal(lock([2], "job", "echo ran", *option).exits(BUSY, "another client holds it"), "")
    waiter = lock([3], "job", "echo $CLOCKWISE_LOCK_TOKEN; kill -KILL $$")
    quitter = lock([2], "job", "echo ran")
    eventually("both wait", lambda: blocked_in(2, "cw.lock") and blocked_in(3, "cw.lock"))
    quitter.process.terminate()
    equal(quitter.exits(128 + signal.SIGTERM), "")
    tool.process.stdin.write(b"7\n")
    tool.exits(7)
    assert int(waiter.exits(128 + signal.SIGKILL)) > int(token)
    equal(run(1, "CW.HOLDER", "job"), None)


@case
def lock_forwards_signals_and_leaves_no_process_behind():
    tool, child = holding([1], "signals", "trap 'exit 9' USR1; (trap '' USR1 TERM; sh -c 'echo $$; exec sleep 600') &"
                          "wait", "--grace", "50ms")
    tool.process.send_signal(signal.SIGUSR1)
    tool.exits(9)
    assert not alive(child)


@case
def the_command_does_not_outlive_a_killed_tool_or_guard():
    tool, child = holding([1], "killed", POLITE)
    tool.process.kill()
    equal(tool.exits(-signal.SIGKILL, "clockwise lock was killed"), "term\n")
    assert not alive(child)
    tool, guard = holding([1], "unguarded", "echo $PPID; " + STUBBORN)
    child = int(tool.line())
    os.kill(guard, signal.SIGKILL)
    tool.exits(LOST, "guard")
    eventually("the command is killed", lambda: not alive(child))


@case
def the_command_can_read_from_the_terminal():
    master, slave = pty.openpty()
    script = '"$0" -p "$1" lock --ttl 60s terminal -- sh -c \'read a; echo $a\'; read b; echo $b'
    with subprocess.Popen(["setsid", "--ctty", "--wait", "sh", "-c", script, os.path.join(BUILD, "clockwise"),
                           str(cluster.port(1))], stdin=slave, stdout=subprocess.PIPE) as shell:
        try:
            os.write(master, b"command\nshell\n")
            equal(shell.communicate(timeout=PATIENCE_S)[0], b"command\nshell\n")
        finally:
            os.close(master)
            os.close(slave)


@case
def the_tools_report_wrong_usage_and_refusals():
    for words in (["x"], ["x", "true"], ["--", "true"], ["x", "--"], ["--ttl", "10ms", "x", "--", "true"],
                  ["--grace", "1m", "x", "--", "true"], ["--nodes", "a:0", "x", "--", "true"]):
        Tool([1], "lock", *words).exits(64, "see clockwise lock --help")
    Tool([1], "watch", "--from", "-1").exits(64)
    Tool([1], "lock", "x", "--", "/no/such/program").exits(127, "cannot run")
    Tool([1], "lock", "x", "--", "/").exits(126, "cannot run")
    for nodes, options, status, says in (([free_port()], [], 2, "refused"), ([1], ["--db", 0], 1, "database 1"),
                                         ([1], ["--db", 9], 1, "out of range"),
                                         ([1], ["--user", "x", "-a", "y"], 2, "WRONGPASS")):
        lock(nodes, "x", "true", *options).exits(FAILED, says)
        Tool(nodes, "watch", *options).exits(status, says)
    Tool([1], "watch", "--from", 2 ** 53 - 1).exits(1, "in the future")


@case
def watch_prints_any_bytes_as_json_and_resumes_from_a_revision():
    text, binary = 'é"\\\n\0', bytes(range(256)) * 13
    tool = Tool([1], "watch", "w:*")
    assert b"watching database 1" in tool.process.stderr.readline()
    run(2, "MSET", "w:text", text, "unwatched", 1, b"w:\xc3", binary)
    run(3, "DEL", "w:text")
    first, second, third = watched(tool, 3)
    equal(first, {"revision": second["revision"], "key": "w:text", "op": "set", "args": [text], "more": True})
    equal(second, {"revision": first["revision"], "key": {"base64": "dzrD"}, "op": "set",
                   "args": [{"base64": base64.b64encode(binary).decode()}]})
    equal(third, {"revision": third["revision"], "key": "w:text", "op": "del", "args": []})
    resumed = Tool([2], "watch", "--from", second["revision"], "w:*")
    equal(watched(resumed, 1), [third])
    closed = subprocess.run(["sh", "-c", 'exec "$@" >&-', "sh", *resumed.process.args], capture_output=True,
                            timeout=PATIENCE_S)
    assert closed.returncode == 1 and b"cannot write" in closed.stderr, closed
    tool.process.kill()
    resumed.process.stdout.close()
    equal(resumed.process.wait(PATIENCE_S), 0)


@case
def database_0_refuses_the_commands():
    with cluster.redis(1) as r:
        for words in (("CW.REVISION",), ("CW.LEASE", "GRANT", 1000), ("CW.LOCK", "x", 1), ("CW.UNLOCK", "x", 1),
                      ("CW.HOLDER", "x"), ("CW.CHANGES", 0), ("SET", "x", 1, "IFREV", 0), ("SET", "x", 1, "LEASE", 1)):
            assert "database 1" in refused(r, "ERR", *words), words


@case
def an_unknown_subcommand_points_to_the_help():
    with connect(cluster, 1) as r:
        refused(r, "ERR unknown subcommand 'x'. Try CW.LEASE HELP.", "CW.LEASE", "x")


@case
def key_patterns_of_a_user_apply_to_changes_and_lock_names():
    run(1, "ACL", "SETUSER", "app", "on", ">secret", "~app:*", "%W~dropbox:*", "+@all")
    with connect(cluster, 1) as r:
        r("AUTH", "app", "secret")
        start, lease = r("CW.REVISION"), r("CW.LEASE", "GRANT", HOUR_MS)
        run(2, "MSET", "private", 1, "dropbox:1", 2, "app:1", 3)
        equal([change[1] for change in r("CW.CHANGES", start)[1]], [b"app:1"])
        equal(r("CW.CHANGES", start, "MATCH", "private")[1], [])
        assert r("CW.LOCK", "app:lock", lease) > 0
        for words in (("CW.LOCK", "private", lease), ("CW.UNLOCK", "private", 1), ("CW.HOLDER", "private"),
                      ("CW.LEASE", "ATTACH", lease, "private"), ("CW.REVISION", "private")):
            refused(r, "NOPERM", *words)
    lock([1], "app:tool", "true", "--user", "app", env={**os.environ, "CLOCKWISE_PASSWORD": "secret"}).exits(0)
    lock([1], "private", "true", "--user", "app", "-a", "secret").exits(FAILED, "NOPERM")


@case
def a_blocked_read_does_not_outlive_the_rules_of_its_user():
    for worker, words in enumerate((("CW.CHANGES", run(1, "CW.REVISION"), "BLOCK", 0),
                                    ("CW.HOLDER", "old:lock", "BLOCK", 0))):
        run(1, "ACL", "SETUSER", "reader", "reset", "on", ">secret", "~old:*", "+@all")
        with connect(cluster, 1, worker) as r:
            r("AUTH", "reader", "secret")
            client_id = r("CLIENT", "ID")
            r.send(*words)
            eventually("the client blocks", lambda: blocked_in(1, f"id={client_id} "))
            run(1, "ACL", "SETUSER", "reader", ">another")
            assert blocked_in(1, f"id={client_id} ")
            run(1, "ACL", "SETUSER", "reader", "resetkeys", "~new:*")
            reply = r.read_inner()
            assert str(reply).startswith("UNBLOCKED the ACL rules"), reply


@case
def replies_have_the_same_shape_in_resp3():
    with connect(cluster, 1) as r:
        r("HELLO", 3)
        start, token = r("CW.REVISION"), r("CW.LOCK", "resp3", grant(1), "VALUE", "v")
        equal(r("CW.HOLDER", "resp3"), [b"v", token])
        r("SET", "resp3", "v")
        equal(r("CW.CHANGES", start, "MATCH", "resp3")[1], [[r("CW.REVISION", "resp3"), b"resp3", b"set", b"v"]])
        for words in (("CW.HOLDER", "free"), ("CW.LOCK", "resp3", grant(1), "WAIT", 1),
                      ("SET", "resp3", 1, "IFREV", 0)):
            r.send(*words)
            equal(r.file.readline(), b"_\r\n", words)


@case
def an_unblocked_waiter_leaves_the_queue():
    token = run(1, "CW.LOCK", "unblock", grant(1), "VALUE", "v")
    for words, timeout in ((("CW.LOCK", "unblock", grant(1), "WAIT", 0), lambda reply: reply is None),
                           (("CW.HOLDER", "unblock", "BLOCK", 0), lambda reply: reply == [b"v", token]),
                           (("CW.CHANGES", token, "MATCH", "none", "BLOCK", 0),
                            lambda reply: reply[0] >= token and reply[1] == [])):
        for mode in ("TIMEOUT", "ERROR"):
            with block(1, *words) as client:
                equal(run(1, "CLIENT", "UNBLOCK", client.id, mode), 1)
                reply = client.read_inner()
                assert timeout(reply) if mode == "TIMEOUT" else str(reply).startswith("UNBLOCKED"), (words, reply)
    run(1, "CW.UNLOCK", "unblock", token)
    equal(run(1, "CW.HOLDER", "unblock"), None)


@case
def a_reader_that_stops_reading_holds_nothing_back():
    """In database 2, so that the other cases keep their changes."""
    with connect(cluster, 1) as writer, connect(cluster, 2) as stalled:
        for client in (writer, stalled):
            client("SELECT", 2)
        start = writer("CW.REVISION")
        writer("SET", "large", bytes(200_000))
        stalled.sock.sendall(stalled.encode(("CW.CHANGES", start)) * 50)
        for i in range(15):
            writer("SET", "large", bytes([i]) * 200_000)
        eventually("the oldest changes go", lambda: writer("SET", "small", 1) and str(
            writer.pipeline([("CW.CHANGES", start, "MATCH", "none")])[0]).startswith("COMPACTED"))
        Tool([3], "watch", "--db", 2, "--from", start).exits(3, "COMPACTED")
        writer("DEL", "large")


join_cases()


@case
def waiters_readers_and_tools_go_on_when_the_leader_is_killed():
    leader = healthy_leader(cluster)
    a, b = others(leader)
    holder, _ = holding([leader, a], "survivor", POLITE)
    watcher = watch([leader, b], "count")
    lease = grant(a)
    tokens = [run(a, "CW.LOCK", "queue", lease)]
    run(a, "SET", "ephemeral", 1, "LEASE", lease)
    waiters = [block(k, "CW.LOCK", "queue", grant(k), "WAIT", 0, worker=worker) for worker in (1, 0) for k in (a, b)]
    observer = block(b, "CW.HOLDER", "queue", "BLOCK", 0)
    run(a, "INCR", "count")
    equal(watched(watcher, 1)[0]["args"], ["1"])
    reader = block(a, "CW.CHANGES", run(a, "CW.REVISION"), "MATCH", "count", "BLOCK", 0)
    cluster.run("kill", leader)
    equal([run(a, "INCR", "count"), run(b, "INCR", "count"), run(b, "EXISTS", "ephemeral")], [2, 3, 1])
    equal(reader.read()[1][0][1:], [b"count", b"set", b"2"])
    equal([change["args"] for change in watched(watcher, 2)], [["2"], ["3"]])
    watcher.process.kill()
    for waiter in waiters:
        run(b, "CW.UNLOCK", "queue", tokens[-1])
        tokens.append(waiter.read())
    equal(tokens, sorted(set(tokens)))
    assert observer.read()[1] in tokens[1:]
    holder.process.terminate()
    equal(holder.exits(0), "term\n")
    equal(run(a, "CW.HOLDER", "survivor"), None)
    cluster.run("start", leader)


@case
def the_tools_leave_a_frozen_node_or_stop_the_command():
    a, frozen = others(healthy_leader(cluster))
    token = run(a, "CW.LOCK", "frozen", grant(a))
    waiter = lock([frozen, a], "frozen", "echo $CLOCKWISE_LOCK_TOKEN", "--ttl", "10s", "--grace", "2s")
    eventually("the tool waits", lambda: blocked_in(frozen, "cw.lock"))
    watcher = watch([frozen, a], "thaw")
    run(a, "INCR", "thaw")
    equal(watched(watcher, 1)[0]["args"], ["1"])
    holder, child = holding([frozen], "hung", STUBBORN, "--ttl", "2s")
    cluster.run("pause", frozen)
    try:
        run(a, "INCR", "thaw")
        run(a, "CW.UNLOCK", "frozen", token)
        eventually("the command is killed", lambda: not alive(child))
        equal(watched(watcher, 1)[0]["args"], ["2"])
        assert int(waiter.exits(0)) > token
    finally:
        cluster.run("resume", frozen)
        watcher.process.kill()
    holder.exits(LOST, "lost the lock hung")


@case
def a_restore_drops_leased_keys_and_tokens_keep_rising():
    healthy_leader(cluster)
    folder = os.path.join(cluster.dir, "backup")

    def clockwise(*words):
        done = subprocess.run([os.path.join(BUILD, "clockwise"), "-p", str(cluster.port(1)), *words, "--retry-for",
                               "90s", folder], capture_output=True, text=True, timeout=240)
        equal(done.returncode, 0, done.stderr)

    lease = grant(1)
    run(1, "SET", "leased", 1, "LEASE", lease)
    run(1, "SET", "plain", 1)
    clockwise("backup")
    token = run(1, "CW.LOCK", "restored", lease)
    clockwise("restore", "--replace")
    with connect(cluster, 2) as r:
        equal(r("MGET", "leased", "plain"), [None, b"1"])
        refused(r, "NOLEASE", "CW.LEASE", "RENEW", lease)
        refused(r, "COMPACTED", "CW.CHANGES", token)
        equal(r("CW.LOCK", "restored", grant(2)), None, "the old holder may still count on its lease:")
        r("CW.UNLOCK", "restored", token)
        assert r("CW.LOCK", "restored", grant(2)) > token


@case
def tokens_keep_rising_after_a_forced_recovery_that_loses_a_grant():
    survivor, other = others(healthy_leader(cluster))
    lease = grant(other)
    healthy_leader(cluster)
    cluster.run("kill", survivor)
    token = run(other, "CW.LOCK", "recovered", lease)
    for k in others(survivor):
        cluster.run("kill", k)
    cluster.run("start", survivor, "--no-wait")
    cluster.force_recover(survivor, 1)
    with connect(cluster, survivor) as r:
        refused(r, "NOLEASE", "CW.LEASE", "RENEW", lease)
        refused(r, "COMPACTED", "CW.CHANGES", token)
        assert r("CW.LOCK", "recovered", grant(survivor)) > token


finish()
