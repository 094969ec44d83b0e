#!/usr/bin/env python3
"""Partitions that are large enough for sorted runs: hints, repair and the rebuild of a wiped node work on them."""
import glob
import os

from lib import Cluster, Error, case, equal, eventually, finish
from lib_runs import padded

KEYS, PARTITIONS = 16000, 8
cluster = Cluster(nodes=2, workers=1, options=(
    "n=2", "r=1", "w=1", f"partitions={PARTITIONS}", "databases=1", "repair_interval=1s", "flush_age=200ms",
    "request_timeout=30s"))


def counter(k, name):
    return cluster.dump(k, "worker-0")["workers"][0]["counters"][name]


def run(k, commands):
    with cluster.redis(k) as r:
        replies = [x for at in range(0, len(commands), 500) for x in r.pipeline(commands[at:at + 500])]
    equal([x for x in replies if isinstance(x, Error)][:3], [], "errors")
    return replies


def value(i, version):
    return padded(b"%d:%d" % (i, version), 800)


def files_with_runs(k):
    """LMDB's main database names the table of their ranges."""
    count = 0
    for path in glob.glob(os.path.join(cluster.data_dir(k), "vnodes", "*", "data.mdb")):
        with open(path, "rb") as f:
            count += b"ranges" in f.read()
    return count


@case
def a_node_that_was_down_gets_overwrites_and_deletes():
    run(1, [("SET", f"key:{i}", value(i, 1), "EX", 9000) for i in range(KEYS)])
    eventually("sorted runs", lambda: files_with_runs(1) == files_with_runs(2) == PARTITIONS)
    cluster.run("kill", 2)
    run(1, [("DEL", f"key:{i}") if i % 4 == 0 else ("SET", f"key:{i}", value(i, 2)) for i in range(KEYS)])
    cluster.run("start", 2)
    eventually("the hints", lambda: counter(1, "hints_pending") == 0 and counter(2, "store_keys") == KEYS * 3 // 4)


@case
def a_wiped_node_is_rebuilt_from_it():
    cluster.run("kill", 1)
    cluster.run("wipe", 1)
    cluster.run("start", 1)
    eventually("the rebuild", lambda: counter(1, "store_keys") == KEYS * 3 // 4 and counter(1, "store_not_whole") == 0)
    equal(cluster.dump(2, "repair")["repair"]["counters"]["verify_damaged"], 0, "damage")
    cluster.run("kill", 2)
    replies = run(1, [("GET", f"key:{i}") for i in range(KEYS)])
    equal([i for i, x in enumerate(replies) if x != (value(i, 2) if i % 4 else None)][:5], [], "wrong keys")


finish()
