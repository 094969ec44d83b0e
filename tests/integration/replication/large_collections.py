#!/usr/bin/env python3
"""Paged collections of database 0 under kills, fallbacks, a lost disk and ring changes."""
from lib import Cluster, alive, case, equal, eventually, finish
from lib_failover import counter
from lib_paged import (OPTIONS, PAGED, await_agreement, await_in_sync, await_replies, fill, member, primaries, run,
                       wipe, written)
from lib_repair import change, repair

NODES = (1, 2, 3, 4)
SETS = [f"set:{i}" for i in range(24)]
cluster = Cluster(nodes=4, workers=1, spare=1, options=OPTIONS)


def total(name: str) -> int:
    return sum(counter(cluster, k, name) for k in NODES)


def check_sets(k: int) -> None:
    with cluster.redis(k) as r:
        equal([len(members) for members in run(r, *(("SMEMBERS", key) for key in SETS))], [PAGED] * len(SETS))


@case
def transactions_stay_atomic_when_their_coordinator_is_killed() -> None:
    fill(cluster.redis(1), "HSET", "busy", 3000)
    first, _, last = primaries(cluster.redis(1), "busy")
    with written(cluster, [last], "busy") as (writer,):
        for verb in ("kill", "start"):
            writer.advance()
            cluster.run(verb, first)
    cluster.await_connected()


@case
def writes_to_one_primary_and_one_fallback_survive_the_loss_of_that_primary() -> None:
    with cluster.redis(1) as r:
        fill(r, "HSET", "lonely")
        r("HSET", "lonely", "gone", 1, "n", 10)
        r("HSET", "lonely", *(word for i in range(PAGED) for word in (member(i), "v" * 8000)))  # fits no fallback
        await_agreement(r, "lonely")
        survivor, *others = primaries(r, "lonely")
    for k in others:
        cluster.run("kill", k)
    with cluster.redis(survivor) as r:
        r("HDEL", "lonely", "gone")
        for i in range(20):
            r("HSET", "lonely", f"new:{i}", "v" * 500)
            equal(r("HINCRBY", "lonely", "n", 1), 11 + i)
    cluster.run("kill", survivor)
    cluster.run("wipe", survivor)
    for k in (*others, survivor):
        cluster.run("start", k)
    cluster.await_connected()
    await_replies(cluster.redis(survivor), [("HLEN", "lonely"), ("HMGET", "lonely", "n", "gone")],
                  [PAGED + 21, [b"30", None]])
    assert total("collection_patches_applied") > 0
    await_in_sync(cluster, survivor)


@case
def a_wiped_node_has_every_key_once_it_is_in_sync() -> None:
    with cluster.redis(1) as r:
        for key in SETS:
            fill(r, "SADD", key)
        await_agreement(r, *SETS)
        with written(cluster, [1], "busy"):
            wipe(cluster, 2)
            await_in_sync(cluster, 2)
            cluster.await_connected()
            equal([key for key in SETS if None in primaries(r, key).values()], [])
    sent = counter(cluster, 2, "collection_bytes_in")
    assert sent > 0
    eventually("the pages count as repair", lambda: sum(repair(cluster, k)["repair_bytes_out"] for k in NODES) > sent)
    check_sets(2)


@case
def pages_are_deleted_with_their_key() -> None:
    with cluster.redis(1) as r:
        fill(r, "ZADD", "doomed", 2000)
        await_agreement(r, "doomed")
        before = total("collection_pages_deleted")
        equal(r("DEL", "doomed"), 1)
    eventually("all replicas delete pages", lambda: total("collection_pages_deleted") > before + 3 * 50)


@case
def a_node_joins_and_another_leaves() -> None:
    cluster.run("add")
    leaver = cluster.supervisor(3)
    with written(cluster, [1], "busy"):
        eventually("the join is staged", lambda: cluster.clockwise(1, "join", "node5")[0] == 0)
        change(cluster, 1, "leave", "node3")
        eventually("node 3 exits", lambda: not alive(leaver))
    with cluster.redis(5) as r:
        owners = [primaries(r, key) for key in SETS]
    assert any(5 in digests for digests in owners)
    equal([digests for digests in owners if 3 in digests or None in digests.values()], [])
    check_sets(5)


finish()
