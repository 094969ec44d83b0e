#!/usr/bin/env python3
"""Cuts between data centres that last longer than hint_age: anti-entropy carries the writes and deletes of both sides,
and tombstones are purged only afterwards."""
import os
import time

from lib import Cluster, alive, case, equal, eventually, finish
from lib_repair import Model, await_log, change, counter, repair

HINT_AGE_S = 1
EAST, WEST = [1, 2, 3], [4, 5, 6]
cluster = Cluster(nodes=6, workers=1, spare=1, datacenters=2, delay="80ms", options=(
    "cluster.databases=1",  # a node with a standby cannot exit during a cut
    "cluster.partitions=8", f"limits.hint_age={HINT_AGE_S}s", "limits.repair_interval=500ms", "limits.surplus_after=1s",
    "storage.flush_age=200ms", "storage.durability=everysec"))
model = Model(cluster)


def outlast_the_hints(*nodes):
    """A watermark that covered only these nodes would then have passed every write so far."""
    time.sleep(3 * HINT_AGE_S)
    goals = {k: repair(cluster, k)["repair_agreements"] + 4 * 8 * 2 for k in nodes}
    eventually("more local repair", lambda: all(repair(cluster, k)["repair_agreements"] >= goals[k] for k in goals))


def converges():
    model.await_stored(EAST + WEST, 6)  # tombstones are counted only when they are flushed
    eventually("no tombstone is left", lambda: all(counter(cluster, k, "store_tombstones") == 0 for k in EAST + WEST))
    model.await_stored(EAST, 3)
    model.await_stored(WEST, 3)
    model.check(EAST[0], WEST[0])


def write_on_both_sides(prefix, first):
    for k, part in ((EAST[0], 0), (WEST[0], 1)):
        model.set(k, f"{prefix}{part}", range(500))
        model.delete(k, "old", range(first + 100 * part, first + 100 * part + 50))
        model.set(k, "old", range(first + 100 * part + 50, first + 100 * part + 100))


@case
def tombstones_are_purged_while_the_data_centres_are_connected():
    model.set(1, "old", range(1000))
    model.await_stored(WEST, 3)
    model.delete(4, "old", range(100))
    converges()


@case
def a_long_cut_loses_no_write_and_no_delete():
    cluster.cut()
    write_on_both_sides("cut", 100)
    outlast_the_hints(*EAST, *WEST)
    for k in EAST + WEST:
        equal(counter(cluster, k, "store_tombstones"), 50, f"tombstones of node {k} during the cut")
        equal(counter(cluster, k, "store_not_whole"), 0, f"incomplete replicas of node {k} during the cut")
    cluster.heal()
    converges()


@case
def counters_and_sets_of_both_sides_are_joined_after_a_long_cut():
    with cluster.redis(1) as east, cluster.redis(4) as west:
        east("SADD", "set", "stays", "goes")
        east("INCRBY", "counter", 100)
        eventually("west has them", lambda: west("SCARD", "set") == 2 and west("GET", "counter") == b"100")
        cluster.cut()
        east("SREM", "set", "goes")
        west("SADD", "set", "west")
        for side in (east, west):
            side("INCR", "counter")
        outlast_the_hints(1, 4)
        east("SADD", "set", "east")  # a write prunes the removals that are behind the watermark
        cluster.heal()
        for side in (east, west):
            eventually("both sides count", lambda: side("GET", "counter") == b"102")
            eventually("the joined set", lambda: sorted(side("SMEMBERS", "set")) == [b"east", b"stays", b"west"])
    model.apply(1, {"set": None, "counter": None})
    converges()


@case
def a_data_centre_that_was_down_for_long_catches_up_and_delivers_its_last_writes():
    eventually("west has noted when it was online", lambda: os.path.exists(f"{cluster.data_dir(4)}/in-touch"))
    cluster.cut()
    write_on_both_sides("down", 300)
    for k in WEST:
        cluster.run("kill", k)
    cluster.heal()
    outlast_the_hints(*EAST)
    for k in WEST:
        cluster.run("start", k)
    await_log(cluster, 4, "longer than hint_age")
    converges()


@case
def both_rings_change_and_rebuild_during_a_cut():
    cluster.run("add", "--datacenter", "dc2")
    cluster.cut()
    write_on_both_sides("ring", 500)
    replaced = cluster.supervisor(6)
    change(cluster, 4, "replace", "node6", "node7")
    eventually("node 6 has handed over and exits", lambda: not alive(replaced))
    WEST[2] = 7
    cluster.run("kill", 2)
    cluster.run("wipe", 2)
    cluster.run("start", 2)
    eventually("both new nodes are in sync", lambda: all(counter(cluster, k, "store_whole") == 8 for k in (2, 7)))
    outlast_the_hints(*EAST, *WEST)
    cluster.heal()
    converges()


finish()
