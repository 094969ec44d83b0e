#!/usr/bin/env python3
"""Counters, hashes, sets and sorted sets in database 0, on real nodes: races, refusals, limits and restarts."""
from lib import Cluster, Error, case, equal, eventually, finish

cluster = Cluster(nodes=3, workers=2, options=("partitions=8", "databases=2", 'prefix "strict:".mergeable_types=no'))
nodes = [cluster.redis(k) for k in (1, 2, 3)]
r = nodes[0]


def refusal(*words):
    try:
        reply = r(*words)
    except Error as error:
        return str(error)
    raise AssertionError(f"{words[:4]} got {reply!r}")


def scan(*options):
    cursor, keys = b"0", set()
    while True:
        cursor, page = r("SCAN", cursor, "COUNT", 1000, *options)
        keys |= set(page)
        if cursor == b"0":
            return keys


@case
def concurrent_increments_return_each_number_once():
    replies = []
    for _ in range(50):
        for node in nodes:
            node.send("INCR", "number")
        replies += [node.read() for node in nodes]
    equal(sorted(replies), list(range(1, 151)))


@case
def a_set_through_any_node_resets_a_counter():
    for i in range(60):
        first, second, third = (nodes[(i + n) % 3] for n in range(3))
        equal([first("INCRBY", f"reset:{i}", 5), second("SET", f"reset:{i}", 10), third("INCR", f"reset:{i}")],
              [5, "OK", 11])
        equal(first.pipeline([("SET", f"reset:{i}", n) for n in range(4)] + [("GET", f"reset:{i}")])[-1], b"3")


@case
def a_transaction_on_one_key_is_one_update():
    replies = r.pipeline([("MULTI",), ("INCR", "hits"), ("ECHO", "x"), ("EXPIRE", "hits", 1000), ("EXEC",)])
    equal(replies[-1], [1, b"x", 1])
    assert nodes[1]("TTL", "hits") > 0
    for other in (("INCR", "other"), ("SET", "hits", 1, "NX"), ("CW.GET", "hits")):
        equal(r.pipeline([("MULTI",), ("INCR", "hits"), other]), ["OK", "QUEUED", "QUEUED"])
        assert refusal("EXEC").startswith("EXECABORT")
    equal(r("MGET", "hits", "other"), [b"1", None])


@case
def a_transaction_may_name_its_key_in_any_position():
    equal(r.pipeline([("MULTI",), ("ZUNION", 1, "rank"), ("ZADD", "rank", 1, "m"), ("ZINTER", 2, "rank", "rank"),
                      ("DEL", "rank", "rank"), ("EXEC",)])[-1], [[], 1, [b"m"], 1])
    for other in (("ZUNION", 1, "other"), ("ZUNION", 2, "1", "other"), ("DBSIZE",)):
        r.pipeline([("MULTI",), ("ZADD", "1", 1, "m"), other])
        assert refusal("EXEC").startswith("EXECABORT"), other
    equal(r("EXISTS", "1"), 0)


@case
def the_commands_of_a_transaction_count_in_the_statistics():
    r.pipeline([("MULTI",), ("DECRBY", "counted", 1), ("DECRBY", "counted", "x"), ("EXEC",)])
    line = eventually("INFO counts them", lambda: r.info("commandstats").get("cmdstat_decrby"))
    assert line.startswith("calls=2,") and line.endswith("failed_calls=1"), line


@case
def a_read_of_several_keys_decodes_a_bounded_number_of_members():
    equal(r("SADD", "crowd", *range(20_000)), 20_000)
    equal(r("SINTERCARD", 2, "crowd", "crowd"), 20_000)
    equal(r("SINTERCARD", 60, "nobody", *["crowd"] * 59), 0)
    equal(r("SADD", "group", *range(100)), 100)  # it stays inline
    assert "reads or writes too much" in refusal("SINTERCARD", 11_000, *["group"] * 11_000)
    equal(r("DEL", "crowd"), 1)


@case
def types_show_in_scan_and_guard_their_keys():
    r.pipeline([("SET", "t:string", 1), ("INCR", "t:counter"), ("HSET", "t:hash", "f", 1), ("SADD", "t:set", 1),
                ("ZADD", "t:zset", 1, "m"), ("SADD", "t:emptied", 1), ("SREM", "t:emptied", 1)])
    equal(scan("MATCH", "t:*", "TYPE", "string"), {b"t:string", b"t:counter"})
    for kind in ("hash", "set", "zset"):
        equal(scan("MATCH", "t:*", "TYPE", kind), {f"t:{kind}".encode()})
    equal(scan("MATCH", "t:*", "TYPE", "list"), set())
    equal(len(r("KEYS", "t:*")), 5)
    for words in (("CW.GET",), ("CW.PUT", "v"), ("GETSET", "v"), ("GETDEL",), ("INCR",), ("SADD", "m")):
        assert refusal(words[0], "t:hash", *words[1:]).startswith("WRONGTYPE"), words
    equal(r("CW.GET", "t:counter")[3], [b"1"])


@case
def collections_move_between_the_databases_by_dump_and_restore():
    r("ZADD", "board", 2, "b", 1, "a")
    with cluster.redis(2) as linearizable:
        linearizable("SELECT", 1)
        eventually("database 1 serves", lambda: isinstance(linearizable.pipeline([("RPUSH", "list", 1)])[0], int))
        equal(linearizable("RESTORE", "board", 0, r("DUMP", "board")), "OK")
        equal(r("RESTORE", "copy", 100_000, linearizable("DUMP", "board"), "REPLACE"), "OK")
        assert "database 1" in refusal("RESTORE", "copy", 0, linearizable("DUMP", "list"), "REPLACE")
    equal(r("ZRANGE", "copy", 0, -1, "WITHSCORES"), [b"a", b"1", b"b", b"2"])
    assert r("PTTL", "copy") > 0


@case
def what_needs_one_order_is_refused():
    for words in (("HSETNX", "k", "f", 1), ("ZADD", "k", "CH", "NX", 1, "m"), ("ZADD", "k", "GT", "XX", 1, "m"),
                  ("SPOP", "k"), ("ZPOPMIN", "k"), ("SMOVE", "k", "l", "m"), ("SUNIONSTORE", "k", "l"),
                  ("LPUSH", "k", 1), ("XADD", "k", "*", "f", 1), ("EVAL", "return 1", 0)):
        error = refusal(*words)
        assert error.startswith(f"ERR {words[0]} ") and "database 1" in error, error
    equal(r("EXISTS", "k"), 0)


@case
def a_prefix_switches_the_types_off():
    for words in (("INCR", "strict:n"), ("HGETALL", "strict:h"), ("SUNION", "k", "strict:s")):
        error = refusal(*words)
        assert "mergeable_types" in error and "database 1" in error, error
    equal(r.pipeline([("MULTI",), ("SET", "strict:n", 1), ("EXPIRE", "strict:n", 9)]), ["OK", "QUEUED", "QUEUED"])
    assert refusal("EXEC").startswith("EXECABORT")
    equal(r("SET", "strict:n", 1), "OK")


@case
def a_key_grows_beyond_the_size_of_one_command():
    for field in "abcde":
        equal(r("HSET", "large", field, b"v" * (2 << 20)), 1)
    assert refusal("HSET", "large", "f", b"v" * (8 << 20)).startswith("ERR command exceeds")
    equal([r("HLEN", "large"), nodes[1]("HSTRLEN", "large", "a"), r("DEL", "large")], [5, 2 << 20, 1])


@case
def a_key_that_is_reset_in_rounds_keeps_taking_writes():
    """The removed members add up to more than any limit of a key."""
    for turn in range(60):
        names = [b"%d-%d" % (turn, i) + b"n" * 30_000 for i in range(10)]
        replies = nodes[turn % 3].pipeline([("MULTI",), *(("ZINCRBY", "scores", 1, name) for name in names), ("EXEC",)])
        equal(replies[-1], [b"1"] * 10, f"round {turn}")
        r(*(("DEL", "scores"), ("ZREM", "scores", *names), ("PEXPIRE", "scores", 1))[turn // 20])
        eventually("the key is empty", lambda: r("ZCARD", "scores") == 0)


@case
def an_expired_key_starts_anew():
    equal(r.pipeline([("HINCRBY", "window", "n", 7), ("HSET", "window", "old", 1), ("PEXPIRE", "window", 1)]),
          [7, 1, 1])
    eventually("the key expires", lambda: nodes[1]("EXISTS", "window") == 0)
    equal([nodes[2]("HINCRBY", "window", "n", 1), r("HKEYS", "window"), r("TTL", "window")], [1, [b"n"], -1])


@case
def nothing_is_lost_when_nodes_are_killed_and_a_disk_is_replaced():
    keys = [f"cart:{i}" for i in range(20)]

    def shop(k, item):
        with cluster.redis(k) as node:
            # A write that meets a broken link ends as UNKNOWN. These can be repeated, and an increment cannot.
            eventually("all keys take writes", lambda: all(
                isinstance(reply, int) for reply in node.pipeline([("HSET", key, item, 1) for key in keys])))
            for key in keys:
                node("HINCRBY", key, "tea", 1)

    shop(1, "a")
    cluster.run("kill", 1)
    shop(2, "b")
    cluster.run("wipe", 1)
    cluster.run("start", 1)
    shop(1, "c")
    with cluster.redis(3) as node:
        equal(node.pipeline([("HMGET", key, "tea", "a", "b", "c") for key in keys]), [[b"3", b"1", b"1", b"1"]] * 20)


finish()
