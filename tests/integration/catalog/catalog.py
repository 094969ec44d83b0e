#!/usr/bin/env python3
"""A stored script is known in every database, shard and node."""
import os

from lib import Cluster, case, equal, eventually, finish, kill
from lib_backup import call, connect, path, tool
from lib_catalog import NOSCRIPT, OPTIONS, Script, check, plain, replies

cluster = Cluster(nodes=3, workers=2, spare=1, options=OPTIONS)
NODES = (1, 2, 3)
PORT = cluster.port(1) + 2
FLUSH = ("SCRIPT", "FLUSH")
call(PORT, 1, "SET", "key", 1)
cluster.shard(2, 4)


def loaded(padding=0):
    script = Script(padding)
    equal(replies(PORT, 0, script.load), [script.sha])
    return script


@case
def a_script_is_known_everywhere_right_after_its_reply():
    for database, verb in ((0, "load"), (1, "load"), (2, "load"), (1, "eval"), (2, "eval")):
        for padding, in_multi in ((0, False), (0, True), (300000, False), (20000, True)):
            s = Script(padding)
            command, want = getattr(s, verb), s.sha if verb == "load" else s.number
            if in_multi:
                equal(replies(PORT, database, ("MULTI",), command, ("EXEC",))[-1], [want])
            else:
                equal(replies(PORT, database, command), [want])
            check(cluster, s, True, (3, 1))
    for k in NODES:
        equal(replies(cluster.port(k), 1, ("READONLY",), ("EVALSHA_RO", s.sha, 0)), ["OK", s.number])
    equal(replies(PORT, 0, FLUSH), ["OK"])
    check(cluster, s, False, NODES)


@case
def pipelines_and_transactions_keep_their_order():
    for k in NODES:
        for database in (1, 2):
            a, b = Script(), Script(20000)
            steps = [(a.evalsha, NOSCRIPT), (a.exists, [0]), (a.load, a.sha), (a.evalsha, a.number), (a.exists, [1]),
                     (b.evalsha, NOSCRIPT), (b.eval, b.number), (b.evalsha, b.number), (FLUSH, "OK"),
                     (a.evalsha, NOSCRIPT), (b.exists, [0]), (a.eval, a.number), (a.evalsha, a.number)]
            commands, want = [step[0] for step in steps], [step[1] for step in steps]
            equal(replies(cluster.port(k), database, *commands, FLUSH), [*want, "OK"])
            equal(replies(cluster.port(k), database, ("MULTI",), *commands, ("EXEC",), a.evalsha, b.evalsha)[-3:],
                  [want, a.number, NOSCRIPT])


@case
def a_refused_command_changes_nothing():
    kept, s = loaded(), Script()
    equal(replies(PORT, 1, ("WATCH", "key"), ("INCR", "key"), ("MULTI",), FLUSH, s.load, s.eval, ("EXEC",))[-1], None)
    forged = bytes.fromhex(kept.sha.decode()) + bytes(24)
    equal(replies(PORT, 1, (*FLUSH, "NOW"), ("EVAL", s.text, 1), ("EVALSHA", forged, 0)), ["ERR", "ERR", NOSCRIPT])
    equal(replies(PORT, 0, s.eval, s.exists, kept.exists), ["ERR", [0], [1]])
    with connect(PORT, 1) as r:
        for text in ("return +", "return +" + " " * 20000, "#!js\nreturn 1", "\x1bLua"):
            sha = r("EVAL", "return redis.sha1hex(ARGV[1])", 0, text)
            load, run, exists = r.pipeline([("SCRIPT", "LOAD", text), ("EVAL", text, 0), ("SCRIPT", "EXISTS", sha)])
            equal([plain(load), str(load), exists], ["ERR", str(run), [0]])


@case
def a_user_flushes_only_the_databases_that_it_may_use():
    for name, rules in (("tenant", ["+@all", "db=1"]), ("picky", ["+@all", "-script|flush", "(+script|flush db=1)"])):
        s = loaded()
        equal(replies(PORT, 1, ("ACL", "SETUSER", name, "on", ">secret", "~*", *rules), ("AUTH", name, "secret"),
                      s.evalsha, FLUSH, s.evalsha), ["OK", "OK", s.number, "OK", NOSCRIPT])
        equal(replies(cluster.port(2), 1, s.evalsha), [NOSCRIPT])
        check(cluster, s, True, NODES, [2])
        equal(replies(PORT, 1, s.eval, s.evalsha), [s.number] * 2)


@case
def a_long_script_holds_up_no_other_database():
    with connect(PORT, 1) as busy:
        busy.send("EVAL", "while true do end", 0)
        equal(replies(PORT, 2, FLUSH), ["OK"])
        check(cluster, loaded(), True, NODES, [2])
        eventually("the script is killed", lambda: replies(PORT, 1, ("SCRIPT", "KILL")) == ["OK"])


@case
def endless_scripts_evict_neither_loaded_nor_used_ones():
    kept, used, unused = loaded(), Script(), Script()
    equal(replies(PORT, 1, used.eval, unused.eval), [used.number, unused.number])
    for _ in range(20):
        flood = [Script() for _ in range(500)]
        equal(replies(PORT, 1, used.evalsha, *(s.eval for s in flood)), [s.number for s in (used, *flood)])
    for s in (kept, used, unused, flood[-1]):
        check(cluster, s, s is not unused, NODES)
    equal(replies(PORT, 0, FLUSH), ["OK"])
    eventually("the file shrinks", lambda: os.path.getsize(os.path.join(cluster.data_dir(1), "catalog")) < 1100000)


@case
def a_backup_has_the_scripts_and_no_unused_database():
    scripts = [loaded(), loaded(1500000), Script()]
    equal(replies(PORT, 3, scripts[0].load, scripts[0].evalsha)[1:], [scripts[0].number])
    equal(replies(PORT, 1, scripts[2].eval), [scripts[2].number])
    tool(cluster.port(2), "backup", path("all"))
    assert "db3.rows" not in os.listdir(path("all"))
    equal(replies(PORT, 0, FLUSH), ["OK"])
    tool(cluster.port(3), "restore", "--replace", path("all"))
    for s in scripts:
        check(cluster, s, True, NODES)


@case
def restarted_workers_have_the_scripts():
    s = loaded()
    for worker in ("worker-1", "worker-0"):
        pid = cluster.children(1)[worker]
        kill(pid)
        eventually("it is back", lambda: cluster.children(1).get(worker, pid) != pid and cluster.ready(1))
        check(cluster, s, True, [1])
    cluster.await_connected()


@case
def a_node_without_a_majority_keeps_its_changes_and_passes_them_on():
    old = loaded()
    for k in (2, 3):
        cluster.run("kill", k)
    equal(replies(PORT, 0, FLUSH), ["OK"])
    new = loaded()
    cluster.run("kill", 1)
    with open(os.path.join(cluster.data_dir(1), "catalog"), "ab") as file:
        file.write(b"torn")
    cluster.run("start", 1)
    equal(replies(PORT, 0, old.exists, new.exists), [[0], [1]])
    for k in (2, 3):
        cluster.run("start", k)
    cluster.await_connected()
    check(cluster, old, False, (3, 2, 1))
    check(cluster, new, True, NODES)


@case
def a_node_that_joins_later_gets_the_scripts():
    s = loaded()
    cluster.run("add")
    eventually("node4 is staged", lambda: cluster.clockwise(1, "join", "node4")[0] == 0)
    cluster.admin(1, "commit", eventually("a plan", lambda: cluster.admin(1, "plan")["plan"]))
    cluster.await_connected(4)
    check(cluster, s, True, [4])


finish()
