#!/usr/bin/env python3
"""Paged collections of database 0 in two data centres. MEMBERS=N sets their size."""
import os

from lib import Cluster, case, equal, eventually, finish
from lib_failover import counter
from lib_paged import OPTIONS, await_agreement, await_in_sync, await_replies, configure, fill, primaries, written
from lib_repair import change

EAST, WEST = (1, 2, 3), (4, 5, 6)
MEMBERS = int(os.environ.get("MEMBERS", 30_000))
cluster = Cluster(nodes=3, workers=1, datacenters=1, delay="80ms", spare=3, options=OPTIONS)
east = cluster.redis(1)


def sent() -> int:
    return sum(counter(cluster, k, "collection_bytes_out") for k in EAST)


def received() -> int:
    return sum(counter(cluster, k, "collection_bytes_in") for k in WEST)


def shipping(field: str, nodes: tuple[int, ...] = EAST) -> int:
    lines = (cluster.redis(k).info("everything")["datacenter1"] for k in nodes)
    return sum(int(dict(pair.split("=") for pair in line.split(","))[field]) for line in lines)


@case
def a_new_data_centre_copies_each_tree_about_once() -> None:
    keys = [f"set:{i}" for i in range(40)]
    for key in keys:
        fill(east, "SADD", key)
    fill(east, "HSET", "busy", MEMBERS)
    await_agreement(east, "busy", *keys)
    before = sent()
    cluster.add_datacenter()
    with written(cluster, [1], "busy"):
        change(cluster, 1, "join-datacenter", "dc2")
        for k in WEST:
            await_in_sync(cluster, k)
    await_replies(cluster.redis(4), [("HLEN", "busy")], [east("HLEN", "busy")])
    await_agreement(cluster.redis(4), "busy", *keys)
    assert sent() - before < 0.6 * received(), (sent() - before, received())


@case
def both_keep_up_while_both_write_one_key() -> None:
    with written(cluster, [1, 4], "busy") as writers:
        for _ in range(4):
            for writer, there in zip(writers, (5, 2)):
                writer.advance(20)
                field = f"{writer.name}:{writer.acknowledged - 1}:0"
                await_replies(cluster.redis(there), [("HEXISTS", "busy", field)], [1])
    equal([writer.errors for writer in writers], [[], []])
    eventually("all is shipped", lambda: shipping("backlog_objects", EAST + WEST) == 0)


@case
def a_throttled_tree_holds_up_no_other_key_and_crosses_once() -> None:
    west = cluster.redis(4)
    configure(cluster, EAST, "datacenter_bandwidth", "8kb")
    cluster.cut()
    fill(east, "ZADD", "slow", MEMBERS)
    await_agreement(east, "slow")
    before = sent(), received(), shipping("shipped_bytes")
    cluster.heal()
    eventually("the pull outlasts the shipped object's wait", lambda: sent() > before[0] + 160_000)
    for i in range(16):
        east("SET", f"small:{i}", i)
    await_replies(west, [("EXISTS", *(f"small:{i}" for i in range(16)))], [16])
    assert not set(primaries(west, "slow").values()) & set(primaries(east, "slow").values())
    configure(cluster, EAST, "datacenter_bandwidth", "0")
    await_replies(west, [("ZCARD", "slow")], [MEMBERS])
    await_agreement(west, "slow")
    assert sent() - before[0] < 0.45 * (received() - before[1]), (before, sent(), received())
    eventually("the pages count as shipped", lambda: shipping("shipped_bytes") - before[2] >= sent() - before[0])


@case
def a_read_with_after_sees_the_string_that_has_replaced_a_collection() -> None:
    fill(east, "HSET", "busy")
    east("DEL", "busy")
    east("INCR", "busy")
    reply = east("CW.GET", "busy")
    equal(cluster.redis(5)("CW.GET", "busy", "AFTER", reply[1])[3], [b"1"])


finish()
