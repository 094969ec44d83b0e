#!/usr/bin/env python3
"""A partition that has lost all its replicas in one data centre never reads as empty there."""
import os

from lib import Cluster, Error, case, equal, eventually, finish, kill_together
from lib_repair import Model, counter, repair

WEST, PARTITIONS = [5, 6, 7, 8], 8
cluster = Cluster(nodes=8, workers=1, datacenters=2, options=(
    f"partitions={PARTITIONS}", "databases=1", "repair_interval=1s", "flush_age=200ms", "request_timeout=1s",
    "durability=everysec"))
model = Model(cluster)
WIPED, SURVIVOR = WEST[:3], WEST[3]


def failed_reads(k):
    wrong = model.wrong(k)
    equal([(key, reply) for key, reply in wrong if not isinstance(reply, Error)][:3], [], f"replies of node {k}:")
    return len(wrong)


@case
def its_reads_fail_while_the_other_data_centre_is_cut_off():
    model.set(1, "key", range(100))
    model.await_stored(WEST, 3)
    cluster.cut()
    for verb in ("kill", "wipe", "start"):
        for k in WIPED:
            cluster.run(verb, k)
    for k in WIPED:
        eventually(f"node {k} has compared its replicas a few times",
                   lambda: repair(cluster, k).get("repair_agreements", 0) >= 6 * PARTITIONS)
    assert failed_reads(SURVIVOR) > 0
    assert failed_reads(WIPED[0]) > 0


@case
def it_is_refilled_from_there():
    cluster.heal()
    eventually("all reads succeed", lambda: failed_reads(WIPED[0]) == 0)
    eventually("all replicas are in sync", lambda: not any(counter(cluster, k, "store_not_whole") for k in WEST))
    model.await_stored(WEST, 3)
    with cluster.redis(SURVIVOR) as r:
        eventually("absent keys read as absent", lambda: set(r.pipeline([("GET", i) for i in range(100)])) == {None})


@case
def a_data_centre_that_has_only_lost_power_serves_throughout_a_cut():
    cluster.cut()
    kill_together([pid for k in WEST for pid in (cluster.supervisor(k), *cluster.children(k).values())])
    for k in WEST:
        os.unlink(f"{cluster.data_dir(k)}/journal/0/boot")
        cluster.run("start", k, "--no-wait")
    eventually("the vnodes have taken new IDs", lambda: all("the power was cut" in cluster.log(k) for k in WEST))
    eventually("all reads succeed", lambda: failed_reads(SURVIVOR) == 0)
    with cluster.redis(SURVIVOR) as r:
        eventually("absent keys read as absent", lambda: set(r.pipeline([("GET", i) for i in range(100)])) == {None})


finish()
