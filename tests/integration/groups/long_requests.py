#!/usr/bin/env python3
"""Commands that take long and replies that are large, in a linearizable database."""
import select

from lib import Cluster, Error, case, equal, finish
from lib_failover import NODES, OPTIONS, connect, healthy_leader, others, replica

ELEMENTS = 60_000
cluster = Cluster(nodes=3, workers=2, options=[*OPTIONS, "script_timeout=50s", "flush_age=100ms",
                                               "request_memory=200mb"])
elements = [b"%020d" % (i * 7919 % ELEMENTS) for i in range(ELEMENTS)]


def at_leader():
    leader = healthy_leader(cluster)
    return connect(cluster, leader, replica(cluster, leader)["worker"])


def outcome(r):
    try:
        return r.read()
    except Error as error:
        return str(error)


@case
def long_commands_are_answered_through_every_worker_in_order():
    with at_leader() as r:
        equal(r("RPUSH", "list", *elements), ELEMENTS)
    for k, worker in zip(NODES, (0, 1, 0)):
        with connect(cluster, k, worker) as r:
            counter = f"n{k}"
            replies = r.pipeline([("INCR", counter), ("LRANGE", "list", 0, -1), ("INCR", counter),
                                  ("EVAL", "return redis.call('SORT', 'list')", 0), ("GET", counter)])
            assert replies == [1, elements, 2, sorted(elements), b"2"], k
            replies = r.pipeline([("MULTI",), ("INCR", counter), ("LRANGE", "list", 0, -1), ("EXEC",)])
            assert replies[-1] == [3, elements], k


@case
def the_leaders_worker_serves_others_during_a_slow_pattern():
    pattern = "*" + "a" * 1000 + "b"
    with at_leader() as r:
        r("MSET", *(word for i in range(100) for word in (f"{'a' * 2000}{i}", 1)))
    for command in (("KEYS", pattern), ("EVAL", "return redis.call('KEYS', ARGV[1])", 0, pattern)):
        with connect(cluster, healthy_leader(cluster)) as busy, at_leader() as r:
            served = 0
            busy.send(*command)
            while not select.select([busy.sock], [], [], 0)[0]:
                served += r("PING") == "PONG"
            equal(outcome(busy), [], command[0])
            assert served > 3, (command[0], served)


@case
def a_failed_command_stops_a_script_that_holds_a_large_value():
    script = "local large = ('x'):rep(2^22) redis.call('SET', 'undone', 1) pcall(redis.call, 'SRANDMEMBER', 's', -1e10)"
    with at_leader() as r:
        r("SADD", "s", "a")
        for _ in range(5):
            r.send("EVAL", script, 0)
            assert "nothing was changed" in outcome(r)
        equal(r("GET", "undone"), None)


@case
def a_script_cannot_multiply_one_string_into_a_huge_command():
    script = "local t, s = {}, ('x'):rep(1e5) for i = 1, 7000 do t[i] = s end redis.call('PFADD', 'p', unpack(t))"
    with at_leader() as r:
        r.send("EVAL", script, 0)
        assert "request_memory" in outcome(r)


@case
def requests_and_replies_may_exceed_one_message():
    value = bytes(range(251)) * 80_000
    with connect(cluster, others(healthy_leader(cluster))[0]) as r:
        equal(r.pipeline([("INCR", "before"), ("SET", "large", value), ("STRLEN", "large")]), [1, "OK", len(value)])
        assert r("MGET", "large", "large", "large") == [value] * 3
        equal(r("SETBIT", "large", 200_000_000, 1), 0)
        for command, limit in ((("RPUSH", "list", bytes(2**27 + 1)), 2**27), (("ECHO", value), 2**23)):
            r.send(*command)
            assert f"exceeds maximum allowed size ({limit} bytes)" in outcome(r), command[0]
        replies = r.pipeline([("MULTI",), ("DEL", "before"), *[("GET", "large")] * 10, ("EXEC",)])
        assert "limits.request_memory" in str(replies[-1])
        equal(r("DEL", "before", "large"), 2)


@case
def at_the_leaders_worker_a_clients_next_message_follows_all_those_of_its_script():
    with at_leader() as r, at_leader() as subscriber:
        subscriber("SUBSCRIBE", "c")
        r("EVAL", "for i = 1, 9999 do redis.call('PUBLISH', 'c', i) end", 0)
        r("PUBLISH", "c", 10000)
        assert [int(subscriber.read()[2]) for _ in range(10000)] == list(range(1, 10001))


@case
def large_replies_of_writes_survive_the_leader():
    script = "local n = redis.call('INCR', 'runs') return {n, (n .. ','):rep(1000):rep(400)}"
    leader = healthy_leader(cluster)
    with connect(cluster, others(leader)[0]) as r:
        r.sock.sendall(r.encode(("EVAL", script, 0)) * 30)
        for n in range(1, 31):
            assert r.read() == [n, b"%d," % n * 400_000], n
            if n == 1:
                cluster.run("kill", leader)


finish()
