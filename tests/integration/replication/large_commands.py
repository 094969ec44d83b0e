#!/usr/bin/env python3
"""Long commands on paged collections of database 0, and the pages of expired ones. MEMBERS sets the size."""
import os
import select
from typing import Any

from lib import Cluster, Error, case, equal, eventually, finish
from lib_failover import counter
from lib_paged import OPTIONS, await_agreement, configure, fill, member, primaries, run, written

MEMBERS = int(os.environ.get("MEMBERS", 120_000))
NODES = (1, 2, 3)
cluster = Cluster(nodes=3, workers=1, options=(*OPTIONS, "repair_interval=60s"))  # configure() needs the line
r = cluster.redis(1, timeout=300)


def pausing(*words: Any) -> Any:
    """The reply to a command, whose worker must serve another client between its page accesses."""
    first = next(iter(primaries(r, words[1])))
    before = counter(cluster, first, "collection_command_pauses")
    with cluster.redis(first, timeout=300) as long, cluster.redis(first) as other:
        long.send(*words)
        while not select.select([long.sock], [], [], 0.01)[0]:
            equal(other("PING"), "PONG")
        reply = long.read()
    assert counter(cluster, first, "collection_command_pauses") > before + MEMBERS // 10_000, words[0]
    return reply


@case
def one_command_fills_a_board_and_one_trims_it() -> None:
    equal(pausing("ZADD", "board", *(word for i in range(MEMBERS) for word in (i, member(i)))), MEMBERS)
    assert pausing("ZRANGE", "board", 0, -1) == [member(i) for i in range(MEMBERS)]
    equal(pausing("ZREMRANGEBYRANK", "board", 0, -11), MEMBERS - 10)
    for k in NODES:
        equal(cluster.redis(k)("ZRANGE", "board", 0, -1), [member(i) for i in range(MEMBERS - 10, MEMBERS)])


@case
def a_long_sample_has_distinct_members() -> None:
    fill(r, "SADD", "pool", MEMBERS // 8)
    sample = set(pausing("SRANDMEMBER", "pool", MEMBERS // 10))
    equal(len(sample & set(r("SMEMBERS", "pool"))), MEMBERS // 10)


@case
def hkeys_lists_a_hash_whose_values_exceed_a_reply() -> None:
    fields = [member(i) for i in range(700)]
    run(r, *(("HSET", "documents", field, bytes(100_000)) for field in fields))
    equal(r("HKEYS", "documents"), fields)
    assert "HSCAN" in str(r.pipeline([("HVALS", "documents")])[0])
    r("DEL", "documents")
    fill(r, "HSET", "documents", len(fields))
    replies = run(r, ("MULTI",), ("HKEYS", "documents"), ("HVALS", "documents"), ("EXEC",))
    equal(replies[-1], [fields, [b"%d" % i for i in range(len(fields))]])


@case
def a_long_transaction_loses_no_other_write() -> None:
    fields = [member(i) for i in range(3000)]
    with written(cluster, NODES, "busy") as writers:
        for writer in writers:
            writer.advance()
            replies = run(r, ("MULTI",), ("HSET", "busy", *(word for field in fields for word in (field, 1))),
                          ("HDEL", "busy", *fields), ("EXEC",))
            equal(replies[-1], [len(fields)] * 2)


@case
def equal_long_commands_each_take_effect() -> None:
    fill(r, "ZADD", "queue", 9001)
    clients = [cluster.redis(k) for k in NODES * 2]
    for client in clients:
        client.send("ZREMRANGEBYRANK", "queue", 0, 1499)
    equal([client.read() for client in clients], [1500] * 6)
    equal(r("ZRANGE", "queue", 0, -1), [member(9000)])


@case
def a_long_transaction_above_a_limit_changes_nothing() -> None:
    fill(r, "HSET", "limited")
    reply = r.pipeline([("MULTI",), ("HDEL", "limited", *map(member, range(1, 3000))),
                        ("HRANDFIELD", "limited", -(1 << 40)), ("EXEC",)])[-1]
    assert isinstance(reply, Error) and "nothing was changed" in str(reply), reply
    equal(r("HGET", "limited", member(1)), b"1")


@case
def an_expired_key_loses_its_pages_long_before_it_is_purged() -> None:
    def deleted() -> list[int]:
        return [counter(cluster, k, "collection_pages_deleted") for k in NODES]

    configure(cluster, NODES, "repair_interval", "1s")
    r("ZADD", "daily", *(word for i in range(5000) for word in (i, member(i))))
    r("ZINCRBY", "daily", 1, member(1))
    r("PEXPIRE", "daily", 3000)
    await_agreement(r, "daily")
    eventually("the key expires", lambda: r("EXISTS", "daily") == 0)
    before = deleted()
    eventually("both trees are deleted", lambda: all(b > a + 330 for a, b in zip(before, deleted())), 150)
    equal(run(r, ("ZINCRBY", "daily", 1, member(1)), ("ZCARD", "daily"), ("TTL", "daily")), [b"1", 1, -1])


finish()
