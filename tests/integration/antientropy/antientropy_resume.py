#!/usr/bin/env python3
"""A rebuild and the scrub go on where they were, and a rebuild shows its progress."""
import os

from lib import Cluster, case, equal, eventually, finish

KEYS, SIZE = 4000, 10000
cluster = Cluster(nodes=2, workers=1, options=(
    "n=2", "r=1", "w=1", "partitions=8", "databases=1", "flush_age=200ms", "repair_bandwidth=6mb",
    "repair_concurrency=8", "repair_interval=1h", "request_timeout=60s"))


def repair(k):
    return cluster.dump(k, "repair")["repair"]["counters"]


def worker(k):
    return cluster.dump(k, "worker-0")["workers"][0]["counters"]


@case
def a_rebuild_survives_restarts_of_its_receiver():
    with cluster.redis(1) as r:
        equal(set(r.pipeline([("SET", f"key:{i}", os.urandom(SIZE)) for i in range(KEYS)], window=50)), {"OK"})
    eventually("the flushes", lambda: worker(1)["store_keys"] == worker(2)["store_keys"] == KEYS)
    cluster.run("kill", 2)
    cluster.run("wipe", 2)
    before = repair(1)
    cluster.run("start", 2)
    for keys in KEYS * 0.3, KEYS * 0.6:
        eventually("a part of the keys", lambda: worker(2)["store_keys"] > keys)
        progress = repair(2)
        assert progress["repair_copy_done_bytes"] + progress["repair_copy_left_bytes"] < 2 * KEYS * SIZE, progress
        cluster.run("kill", 2)
        cluster.run("start", 2)
    eventually("the rebuild", lambda: worker(2)["store_keys"] == KEYS and worker(2)["store_not_whole"] == 0)
    eventually("the end of the copy", lambda: repair(2)["repair_copy_partitions"] == 0)
    moved = sum(repair(1)[name] - before[name] for name in ("repair_keys_sent", "repair_keys_received"))
    assert moved < 1.3 * KEYS, f"{moved} keys have moved for {KEYS}"


@case
def the_scrub_keeps_its_place():
    place = os.path.join(cluster.data_dir(1), "scrub")

    def is_stopped_within_a_pass():
        if os.path.exists(place) or repair(1)["verify_passes"] > 0:
            cluster.run("kill", 1)
            is_saved = os.path.exists(place)
            cluster.run("start", 1)
            return is_saved
        return False

    eventually("a restart during the scrub", is_stopped_within_a_pass)
    eventually("the end of the pass", lambda: repair(1)["verify_passes"] > 0 and not os.path.exists(place))
    assert "the scrub resumes" in cluster.log(1)
    assert repair(1)["verify_rows"] < 0.8 * KEYS, repair(1)
    equal(repair(1)["verify_damaged"], 0)


finish()
