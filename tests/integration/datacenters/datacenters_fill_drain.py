#!/usr/bin/env python3
"""Anti-entropy fills a joining data centre, carries a backlog and drains a leaving one. No hint is kept, and no regular
repair comes round, so nothing else moves a write. Each value crosses about once."""
import os
import re

from lib import Cluster, Error, alive, case, equal, eventually, finish, kill
from lib_repair import Model, await_log, change, counter, repair

KEYS, SIZE = int(os.environ.get("FILL_KEYS", "8000")), 1000
EAST, WEST = [1, 2, 3], [4, 5, 6]
cluster = Cluster(nodes=3, workers=1, spare=4, datacenters=1, delay="80ms", options=(
    "cluster.partitions=32", "limits.hint_bytes=0", "limits.repair_interval=1h", "storage.flush_age=1s",
    "cluster.request_timeout=2s", "limits.surplus_after=1h"))
model = Model(cluster)


def crossed():
    return sum(cluster.traffic().values())


def assert_crossed_once(before, keys):
    ratio = (crossed() - before) / (keys * SIZE)
    assert ratio < 1.8, f"each byte crossed {ratio:.1f} times"


def cut_until_noticed():
    starts = {k: len(cluster.log(k)) for k in EAST + WEST}
    cluster.cut()
    for k, start in starts.items():
        eventually(f"node {k} notices the cut", lambda: all(
            re.search(f"node{other} .* is down", cluster.log(k)[start:]) for other in (WEST if k in EAST else EAST)))


@case
def a_joining_data_centre_serves_only_when_it_has_every_key():
    model.set(1, "old", range(KEYS), SIZE)
    model.delete(1, "old", range(100))
    cluster.add_datacenter()
    for k in WEST:
        eventually(f"node {k} is incomplete", lambda: counter(cluster, k, "store_not_whole") == 32)
    change(cluster, 1, "join-datacenter", "dc2")
    eventually("the first keys arrive", lambda: counter(cluster, 4, "store_keys") > 0)
    kill(cluster.children(5)["antientropyd"])
    with cluster.redis(4) as r:
        def serves():
            replies = r.pipeline([("GET", f"old:{i}") for i in range(100, 200)])
            assert None not in replies, "a joining data centre has answered that a key does not exist"
            return not any(isinstance(reply, Error) for reply in replies)
        eventually("dc2 serves", serves)
    for k in WEST:
        await_log(cluster, k, "data centre dc2 is active")
    model.await_stored(WEST, 3)
    assert_crossed_once(0, KEYS)
    model.check(4)


@case
def a_backlog_crosses_about_once():
    cut_until_noticed()
    model.set(1, "east", range(KEYS // 2), SIZE)
    model.set(5, "west", range(KEYS // 2), SIZE)
    before = crossed()
    cluster.heal()
    model.await_stored(EAST + WEST, 6)
    assert_crossed_once(before, KEYS)


@case
def a_leaving_data_centre_hands_over_what_it_has_not_shipped():
    cluster.run("add", "--datacenter", "dc2")
    change(cluster, 4, "join", "node7")
    WEST.append(7)
    eventually("the ring change is over", lambda: not any(cluster.admin(k, "status")["changing"] for k in WEST) and
               sum(repair(cluster, k)["repair_surplus"] for k in WEST) > 0)  # these vnodes have to be drained too
    model.set(4, "last", range(1000))
    model.delete(4, "old", range(100, 200))
    supervisors = [cluster.supervisor(k) for k in WEST]
    change(cluster, 1, "leave-datacenter", "dc2")
    await_log(cluster, 4, "data centre dc2 is draining")
    kill(cluster.children(4)["antientropyd"])
    eventually("its nodes exit", lambda: not any(map(alive, supervisors)))
    model.check(1)
    equal("the other data centres have all data of this node" in cluster.log(4), True)


finish()
