#!/usr/bin/env python3
"""Reads of collections in database 0 whose members lie in pages on the replicas. One node has no replica of a key."""
import os

from lib import Cluster, Error, case, equal, finish
from lib_failover import counter

MEMBERS = int(os.environ.get("MEMBERS", 70_000))  # more than a read of several keys copies if it has a choice

cluster = Cluster(nodes=3, workers=2, options=("partitions=8", "databases=1", "n=2", "r=1", "w=2"))
nodes = [cluster.redis(k) for k in (1, 2, 3)]
r = nodes[0]
for first in range(0, MEMBERS, 5000):
    r("SADD", "crowd", *range(first, min(first + 5000, MEMBERS)))
r("ZADD", "board", *(word for i in range(-1000, 5000) for word in (i / 4, i)))
r("HSET", "hash", *range(2000))
r("SADD", "few", 7, 8, "stranger")


def link_bytes() -> int:
    return sum(worker["counters"]["peer_bytes_out"] for k in (1, 2, 3) for worker in cluster.dump(k)["workers"])


@case
def every_node_answers_for_a_paged_key() -> None:
    for node in nodes:
        equal(node.pipeline([("SCARD", "crowd"), ("SISMEMBER", "crowd", 9), ("ZRANK", "board", 0), ("HGET", "hash", 4),
                             ("TYPE", "board"), ("TTL", "hash"), ("EXISTS", "crowd"), ("MGET", "hash")] * 20),
              [MEMBERS, 1, 1000, b"5", "zset", -1, 1, [None]] * 20)
        equal(node.pipeline([("MULTI",), ("ZCARD", "board"), ("ZSCORE", "board", 2), ("EXEC",)])[-1], [6000, b"0.5"])
        for reply in node.pipeline([("GET", "crowd"), ("CW.GET", "crowd"), ("SUNION", "few", "hash"),
                                    ("SINTER", "nobody", "board")]):
            assert str(reply).startswith("WRONGTYPE"), reply


@case
def it_can_be_inspected_and_copied() -> None:
    equal([r("OBJECT", "ENCODING", key) for key in ("crowd", "board")], [b"hashtable", b"skiplist"])
    assert 10 * MEMBERS < r("MEMORY", "USAGE", "crowd") < 200 * MEMBERS
    equal(r("RESTORE", "copy", 0, r("DUMP", "hash"), "REPLACE"), "OK")
    equal(r("HGETALL", "copy"), [b"%d" % i for i in range(2000)])


@case
def a_read_does_not_see_the_writes_behind_it_in_a_pipeline() -> None:
    for node in nodes:
        for read in (("SISMEMBER", "crowd", "stranger"), ("SINTERCARD", 2, "few", "crowd")):
            absent = node(*read)
            for _ in range(5):
                equal(node.pipeline([read, ("SADD", "crowd", "stranger"), read, read, ("SREM", "crowd", "stranger")]),
                      [absent, 1, absent + 1, absent + 1, 1])


@case
def an_intersection_or_difference_costs_its_small_key() -> None:
    before = link_bytes()
    for node in nodes:
        equal(node("SINTER", "crowd", "few"), [b"7", b"8"])
        equal(node("SDIFF", "few", "crowd"), [b"stranger"])
        equal(node("ZINTER", 3, "board", "crowd", "few", "WITHSCORES"), [b"7", b"3.75", b"8", b"4"])
        equal([node("SINTER", "crowd", "nobody"), node("SDIFF", "nobody", "crowd")], [[], []])
    sent = link_bytes() - before
    assert sent < 10 * MEMBERS, f"{sent} bytes are as much as one copy of the large key"


@case
def large_keys_combine_with_each_other() -> None:
    equal(r("ZINTERCARD", 2, "crowd", "board"), 5000)
    equal(r("ZDIFF", 2, "board", "crowd"), [b"%d" % i for i in range(-1000, 0)])
    equal(len(r("ZUNION", 3, "board", "few", "board")), 6001)
    assert set(r("SUNION", "crowd", "few")) == {b"stranger", *(b"%d" % i for i in range(MEMBERS))}


@case
def a_long_union_lets_its_worker_serve_others_and_ends_with_its_client() -> None:
    node = Cluster(nodes=1, workers=1, options=("partitions=8", "databases=1"))
    node.redis(1)("SADD", "set", *range(900))  # so few that the copy does not pause
    with node.redis(1) as long, node.redis(1) as other:
        before = counter(node, 1, "loop_turns")
        equal(len(long("SUNION", *["set"] * 500)), 900)
        assert counter(node, 1, "loop_turns") > before + 300
        long.send("SUNION", *["set"] * 500)
        for _ in range(50):
            other("PING")
    equal(len(node.redis(1)("SUNION", "set", "nobody")), 900)
    node.destroy()


@case
def too_much_work_is_refused_with_the_remedy() -> None:
    r("SADD", "wide", *(b"%d" % i + b"w" * 100_000 for i in range(10)))
    for reply in r.pipeline([("SUNION", *["wide"] * 200), ("SRANDMEMBER", "wide", -1000)]):
        assert isinstance(reply, Error) and "SSCAN" in str(reply), str(reply)[:200]
    reply = r.pipeline([("MULTI",), ("SRANDMEMBER", "wide", -220), ("SADD", "wide", "m"), ("EXEC",)])[-1]
    assert isinstance(reply, Error) and "SSCAN" in str(reply), str(reply)[:200]
    equal(r("SCARD", "wide"), 10)


@case
def a_client_may_leave_during_its_reads() -> None:
    for k in (1, 2, 3) * 3:
        with cluster.redis(k) as node:
            node.sock.sendall(b"".join(map(node.encode, [("SINTER", "few", "crowd"), ("ZCARD", "board")] * 50)))
            node.read()
    equal([node("ZCARD", "board") for node in nodes], [6000] * 3)


finish()
