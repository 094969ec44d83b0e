#!/usr/bin/env python3
"""A node that was down catches up from the log, also after the others have restarted."""
import glob
import os

from lib import Cluster, case, equal, eventually, finish
from lib_failover import DATABASE, NODES, connect, counter, healthy_leader

cluster = Cluster(nodes=3, workers=1, options=["partitions=8", "databases=2", "request_timeout=60s", "segment_size=1mb",
                                               "write_buffer_total=4mb", "change_retention=1mb"])
KEYS, SIZE = 800, 25000


def write(k: int, keys: int) -> None:
    with connect(cluster, k) as client:
        equal(client.pipeline([("SET", i, os.urandom(SIZE)) for i in range(keys)], 20), ["OK"] * keys)


def applied(k: int) -> list[int]:
    return sorted(group["applied"] for group in cluster.dump(k)["groups"])


def start_and_catch_up(k: int) -> None:
    cluster.run("start", k)
    eventually("all replicas have applied the same entries", lambda: applied(1) == applied(2) == applied(3))


def miss_writes_and_restarts(absent: int) -> None:
    cluster.run("kill", absent)
    for k in set(NODES) - {absent}:
        write(k, KEYS // 4)
        cluster.run("kill", k)
        cluster.run("start", k)
        cluster.retry(k, DATABASE, "DBSIZE")
    start_and_catch_up(absent)
    equal(counter(cluster, absent, "group_snapshots"), 0)


@case
def a_former_leader_needs_no_snapshot() -> None:
    write(1, KEYS)
    miss_writes_and_restarts(healthy_leader(cluster))


@case
def the_log_is_released_once_a_copy_is_cheaper() -> None:
    leader = healthy_leader(cluster)
    absent = leader % 3 + 1

    def is_short() -> bool:
        write(leader, KEYS // 10)
        return not os.path.exists(needed)

    needed = max(glob.glob(f"{cluster.data_dir(leader)}/groups/{DATABASE}/*.log"))
    cluster.run("kill", absent)
    eventually("the leader deletes the log that the node needs", is_short)
    write(leader, KEYS // 4)
    start_and_catch_up(absent)


@case
def shards_need_no_snapshots() -> None:
    cluster.shard(DATABASE, 2)
    eventually("the split has reached all replicas", lambda: applied(1) == applied(2) == applied(3))
    miss_writes_and_restarts(3)


finish()
