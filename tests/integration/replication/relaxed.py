#!/usr/bin/env python3
"""relaxed = yes on real nodes: conditions, transactions over several keys, and scripts in database 0.
Database 1 gives the expected replies."""
import hashlib
import random

from lib import Cluster, Error, alive, case, equal, eventually, finish
from lib_paged import configure

cluster = Cluster(nodes=3, workers=2, options=(
    "partitions=8", "databases=2", "relaxed=yes", "script_timeout=60s", 'prefix "lock:".relaxed=no',
    'prefix "lock:soft:".relaxed=yes', 'prefix "plain:".mergeable_types=no', 'prefix "all:".w=3', 'prefix "one:".w=1',
    'prefix "one:".r=1'))
nodes = [cluster.redis(k) for k in (1, 2, 3)]
r = nodes[0]
INCR = "return redis.call('INCR', KEYS[1])"
SLOW_INCR = "local n = redis.call('INCR', KEYS[1]) for i = 1, 3e6 do end return n"
ENDLESS = "redis.call('INCR', KEYS[1]) while true do end"


def multi(*commands):
    return [("MULTI",), *commands, ("EXEC",)]


def refused(commands, *texts, client=r):
    reply = client.pipeline(commands)[-1]
    assert isinstance(reply, Error) and all(text in str(reply) for text in texts), (commands[-1][:4], reply)


def race(commands):
    for node in nodes:
        for command in commands:
            node.send(*command)
    return [node.read() for node in nodes for _ in commands]


@case
def replies_equal_those_of_a_linearizable_database():
    draw = random.Random(1)

    def command():
        a, b, n = draw.choice("abc"), draw.choice("abc"), draw.randrange(3)
        return draw.choice([
            ("SET", a, n, "NX"), ("SET", a, n, "XX", "GET"), ("SET", a, n, "IFEQ", 1), ("SET", a, n, "IFNE", "nx"),
            ("SET", a, n, "NX", "XX"), ("SET", a, n, "IFEQ"), ("SET", a, n, "NX", "PXAT", 9 * 10**12), ("SETNX", a, n),
            ("HSETNX", a, n, b), ("HGET", a, n), ("ZADD", a, "NX", n, b), ("ZADD", a, "XX", "GT", "CH", n, b),
            ("ZADD", a, "XX", "INCR", n, b), ("ZSCORE", a, b), ("DEL", a, b), ("UNLINK", a), ("EXISTS", a, b, a),
            ("MGET", a, b),
            ("MSET", a, n, b, 7), ("MSET", a, n, b), ("PEXPIRETIME", a), ("PING",), ("EVAL", INCR, 1, a),
            ("EVAL_RO", INCR, 1, a),
            ("EVAL", "redis.call('DEL', KEYS[1]) error('late')", 1, a), ("EVAL", "no Lua", 1, a),
            ("EVALSHA", "0" * 40, 1, a)])

    cluster.retry(2, 1, "SET", "ready", 1)
    with cluster.redis(1) as ours, cluster.redis(2) as model:
        model("SELECT", 1)
        for protocol in (2, 3):
            ours("HELLO", protocol), model("HELLO", protocol)
            commands = []
            for _ in range(200):
                commands += multi(*(command() for _ in range(draw.randrange(6)))) if draw.randrange(2) else [command()]
            for i, (got, want) in enumerate(zip(ours.pipeline(commands), model.pipeline(commands))):
                equal(repr(got), repr(want), str(commands[max(0, i - 6):i + 1]))


@case
def a_race_has_one_winner():
    equal(race([("SET", f"race:{i}", 1, "NX") for i in range(50)]).count(None), 100)


@case
def short_and_long_scripts_take_effect_once():
    replies = race([("EVAL", SLOW_INCR if i % 20 == 5 else INCR, 1, "once") for i in range(40)])
    equal(sorted(replies), list(range(1, 121)))
    equal(r.pipeline([("EVAL", SLOW_INCR, 1, f"{{slow}}{i}") for i in range(20)]), [1] * 20)


@case
def a_script_fills_and_reads_a_large_collection():
    equal(r("EVAL", "for i = 1, 600 do redis.call('ZADD', KEYS[1], i, i) end return 1", 1, "large"), 1)
    r("ZADD", "large", *(word for i in range(601, 5001) for word in (i, i)))
    equal(nodes[1]("EVAL", "local n = 0 for i = 1, 5000 do n = n + redis.call('ZSCORE', KEYS[1], i) end "
                   "return {n, redis.call('ZREMRANGEBYSCORE', KEYS[1], 1, 4000)}", 1, "large"), [12502500, 4000])
    equal(r("ZCARD", "large"), 1000)


@case
def large_values_pass_conditions_and_scripts():
    value = b"v" * (3 << 20)
    equal([r("SETNX", "big", value), r("SET", "big", 1, "NX")], [1, None])
    script = "local v = redis.call('GET', KEYS[1]) for i = 1, 50 do redis.call('TTL', KEYS[1]) end return v"
    assert nodes[1].pipeline([("EVAL", script, 1, "big")] * 3) == [value] * 3
    assert r.pipeline(multi(("TTL", "big"), ("EVAL", script, 1, "big"), ("TTL", "big")))[-1] == [-1, value, -1]
    refused([("EVAL", "local v = redis.call('GETDEL', KEYS[1]) return {v, v, v, v, v, v, v}", 1, "big")],
            "nothing was changed")
    refused([("EVAL", "redis.call('SET', KEYS[1], string.rep('x', 9 * 2^20))", 1, "big")], "exceeds")
    equal(r("STRLEN", "big"), len(value))


@case
def stored_scripts_and_functions_run_through_any_node():
    text = INCR + " -- new"
    sha = hashlib.sha1(text.encode()).hexdigest()
    equal(r.pipeline(multi(("SCRIPT", "LOAD", text), ("EVALSHA", sha, 1, "stored")))[-1], [sha.encode(), 1])
    r("FUNCTION", "LOAD", f"#!lua name=limits\nredis.register_function('count', function(KEYS) {INCR} end)")
    equal(sorted(race([("EVALSHA", sha, 1, "stored"), ("FCALL", "count", 1, "stored")])), list(range(2, 8)))


@case
def a_script_that_leaves_its_key_changes_nothing():
    for call in ("'GET', 'other'", "'DEL', KEYS[1], 'other'", "'APPEND', KEYS[1], 1", "'PUBLISH', 'c', 1",
                 "'KEYS', '*'",
                 "'FLUSHDB'", "'SELECT', 1", "'SET', KEYS[1], 1, 'IFREV', 0"):
        for how in ("call", "pcall"):
            refused([("EVAL", f"redis.call('INCR', KEYS[1]) redis.{how}({call}) return 1", 1, "kept")],
                    "nothing was changed", "database 1")
    for keys in ([0], [2, "kept", "other"], [1], [2, "kept"], [-1, "kept"], ["x", "kept"]):
        refused([("EVAL", INCR, *keys)], "ERR")
        refused(multi(("INCR", "kept"), ("EVAL", INCR, *keys)), "EXECABORT")
    equal(r("EXISTS", "kept", "other"), 0)


@case
def a_failure_undoes_only_the_commands_of_its_key():
    replies = r.pipeline(multi(("INCR", "undone"), ("INCR", "done"),
                               ("EVAL", "redis.call('GET', 'done')", 1, "undone")))[-1]
    equal([isinstance(reply, Error) for reply in replies], [True, False, True])
    equal(r("MGET", "undone", "done"), [None, b"1"])


@case
def the_longest_prefix_decides():
    for command in (("SET", "lock:a", 1, "NX"), ("SETNX", "lock:a", 1), ("HSETNX", "lock:a", 1, 1),
                    ("ZADD", "lock:a", "NX", 1, 1), ("EVAL", INCR, 1, "lock:a")):
        refused([command], "ERR", "database 1", "relaxed = yes")
        refused(multi(("INCR", "free"), command), "EXECABORT")
    refused(multi(("INCR", "free"), ("DEL", "free2", "lock:a")), "EXECABORT", "relaxed = yes")
    refused([("SETNX", "plain:a", 1)], "mergeable_types")
    equal([r("EXISTS", "free", "lock:a"), r("SETNX", "lock:soft:a", 1)], [0, 1])


@case
def what_needs_one_order_stays_refused():
    refused([("WATCH", "w")], "not linearizable")
    refused(multi(("INCR", "w"), ("INCR", "w2")), "EXECABORT")
    refused(multi(("INCR", "w"), ("SUNION", "x", "y")), "EXECABORT")
    refused([("MSETNX", "w", 1)], "not linearizable")
    refused([("SET", "w", 1, "NX", "W", 1)], "neither W nor CTX")
    refused([("SET", "w", 1, "NX", "IFREV", 0)], "IFREV", "database 1")
    refused(multi(("INCR", "w"), ("SET", "w2", 1, "IFREV", 0)), "EXECABORT")
    refused(multi(("INCR", "w"), *[("SET", "w2", "v" * (3 << 20))] * 3), "split it up")
    equal(r("EXISTS", "w", "w2"), 0)


@case
def a_transaction_may_have_more_keys_than_a_pipeline():
    keys = [f"many:{i}" for i in range(3000)]
    replies = r.pipeline(multi(*(("INCRBY", key, i) for i, key in enumerate(keys)), ("PING",), ("DEL", *keys)))[-1]
    equal([replies[:-2], replies[-1]], [list(range(3000)), 3000])


@case
def a_script_has_the_rights_of_its_caller():
    r("ACL", "SETUSER", "reader", "on", ">secret", "~mine*", "+@all", "-incr")
    with cluster.redis(1) as reader:
        reader("AUTH", "reader", "secret")
        refused([("EVAL", INCR, 1, "theirs")], "NOPERM", client=reader)
        refused([("EVAL", INCR, 1, "mine")], "can't run this command", client=reader)
        assert isinstance(reader.pipeline(multi(("EVAL", INCR, 1, "mine"), ("GET", "mine2")))[-1][0], Error)
    equal(r("EVAL", INCR, 1, "mine"), 1)


@case
def an_endless_script_holds_only_its_key_until_it_is_killed():
    with cluster.redis(2) as stuck:
        stuck.send("EVAL", ENDLESS, 1, "{e}stuck")
        equal([r("EVAL", INCR, 1, "{e}beside") for _ in range(20)], list(range(1, 21)))
        eventually("the script is killed", lambda: not isinstance(r.pipeline([("SCRIPT", "KILL")])[0], Error))
        assert "killed" in str(stuck.read_inner())
    equal(r("INCR", "{e}stuck"), 1)


@case
def a_script_that_exceeds_its_time_fails_alone():
    configure(cluster, (1, 2, 3), "script_timeout", "200ms")
    replies = r.pipeline([("INCR", "late"), ("INCR", "late"), ("EVAL", ENDLESS, 1, "late"), ("INCR", "late")])
    configure(cluster, (1, 2, 3), "script_timeout", "60s")
    assert "script_timeout" in str(replies.pop(2))
    equal(replies, [1, 2, 3])


@case
def a_key_without_a_quorum_fails_by_itself():
    cluster.run("stop", 3)
    lost, written = r.pipeline(multi(("INCR", "all:a"), ("EVAL", INCR, 1, "enough")))[-1]
    assert "NOQUORUM" in str(lost) and written == 1, (lost, written)


@case
def a_transaction_whose_writes_all_fail_publishes_nothing():
    with cluster.redis(1) as listener:
        listener("SUBSCRIBE", "news")
        refused(multi(("EVAL", "redis.call('GET', 'other')", 1, "a"), ("INCR", "all:b"), ("GET", "enough"),
                      ("PUBLISH", "news", "failed")), "NOQUORUM", "may still take effect")
        r.pipeline(multi(("INCR", "all:b"), ("INCR", "enough"), ("PUBLISH", "news", "written")))
        equal(listener.read()[2], b"written")


@case
def a_node_stops_during_a_script():
    r("FUNCTION", "LOAD", f"#!lua name=endless\nredis.register_function('spin', function(KEYS) {ENDLESS} end)")
    cluster.run("stop", 2)
    with cluster.redis(1) as stuck:
        stuck.send("FCALL", "spin", 1, "one:stuck")
        eventually("the function runs", lambda: r("FUNCTION", "STATS")[1])
    supervisor = cluster.supervisor(1)
    cluster.run("stop", 1)
    assert not alive(supervisor)


@case
def a_reload_changes_the_setting():
    single = Cluster(nodes=1, workers=1, options=("partitions=8", "databases=1", "relaxed=no"))
    client = single.redis(1)
    refused([("SETNX", "a", 1)], "relaxed = yes", client=client)
    configure(single, [1], "relaxed", "yes")
    equal(client.pipeline([("EVAL", SLOW_INCR, 1, "a"), ("MULTI",), ("EVAL", INCR, 1, "a")]), [1, "OK", "QUEUED"])
    configure(single, [1], "relaxed", "no")
    refused([("EXEC",)], "EXECABORT", client=client)
    equal(client("GET", "a"), b"1")


finish()
