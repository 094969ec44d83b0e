#!/usr/bin/env python3
"""A rebuild moves compressed rows past the journal, and loses no write that it meets."""
import json
import time

from lib import Cluster, case, equal, eventually, finish

KEYS, FIELDS = 3000, 3000
cluster = Cluster(nodes=2, workers=1, options=(
    "n=2", "r=1", "w=2", "partitions=8", "databases=1", "flush_age=200ms", "repair_interval=1h",
    "request_timeout=60s"))
values = {f"key:{i}": json.dumps([{"order": i, "item": k, "state": "shipped"} for k in range(20 + i % 50)])
          for i in range(KEYS)}


def worker(k):
    return cluster.dump(k, "worker-0")["workers"][0]["counters"]


def wipe_and_start():
    cluster.run("kill", 2)
    cluster.run("wipe", 2)
    cluster.run("start", 2)
    cluster.await_connected()


def await_rebuild(keys):
    eventually("the rebuild", lambda: worker(2)["store_keys"] == keys and worker(2)["store_not_whole"] == 0)


def repair(k):
    return cluster.dump(k, "repair")["repair"]["counters"]


def rebuild_by_pulls():
    """Node 1 can begin an exchange before node 2 knows what it lacks. It then pushes that partition's rows."""
    pushed = repair(1)["repair_keys_mended"]
    wipe_and_start()
    await_rebuild(KEYS)
    time.sleep(1.5)  # the counters are published once a second
    return repair(1)["repair_keys_mended"] == pushed


@case
def rows_stay_compressed_and_pass_the_journal():
    with cluster.redis(1) as r:
        r.pipeline([("SET", key, value, "EX", 100000) for key, value in values.items()], window=50)
    eventually("the flushes", lambda: worker(1)["store_keys"] == KEYS)
    assert any(rebuild_by_pulls() for _ in range(3)), "node 1 has pushed rows in each rebuild"
    size = sum(map(len, values.values()))
    received = repair(2)["repair_bytes_in"]
    assert received < size / 2, f"{received} bytes for {size}"
    assert worker(2)["store_journal_written"] < size / 10, worker(2)


@case
def collections_deletes_and_writes_during_the_rebuild_arrive():
    deleted = list(values)[:100]
    with cluster.redis(1) as r:
        r("HSET", "large", *(word for i in range(FIELDS) for word in (f"field:{i}", "x" * 50)))
        r.pipeline([("DEL", key) for key in deleted])
        eventually("the flushes", lambda: worker(1)["store_keys"] == KEYS - len(deleted) + 1)
        wipe_and_start()
        for key in list(values)[100::3]:
            values[key] = "new"
            equal(r("SET", key, "new"), "OK")
    await_rebuild(KEYS - len(deleted) + 1)
    cluster.run("kill", 1)
    with cluster.redis(2) as r:
        equal(r.pipeline([("GET", key) for key in values]),
              [None if key in deleted else value.encode() for key, value in values.items()])
        equal(len(r("HGETALL", "large")), 2 * FIELDS)
        assert r("TTL", "key:101") > 0


finish()
