#!/usr/bin/env python3
"""Both kinds of database with their rows in sorted runs. Tiny buffers make many flushes and merges."""
import os
import random

from lib import Cluster, case, despite_deletions, equal, eventually, finish
from lib_backup import call, connect, path, run, same, shard, tool, write
from lib_runs import row_files, run_bytes

NODES = (1, 2, 3)
KEYS, JOBS = 12000, 6000
OPTIONS = ["partitions=8", "databases=2", "write_buffer_total=4mb", "flush_age=200ms", "segment_size=1mb",
           "change_retention=0", "request_timeout=60s", "repair_interval=1s", "compact_threshold=30"]

cluster = Cluster(nodes=3, workers=1, options=OPTIONS)
target = Cluster(nodes=1, workers=1, options=[*OPTIONS, "write_buffer_total=16mb"])
PORT = cluster.port(1)
rand = random.Random(1)
ALL = [b"key:%d" % i for i in range(KEYS)]
model = {}  # of both databases


def chunks(items):
    return [items[at:at + 100] for at in range(0, len(items), 100)]


def put(keys):
    model.update({key: rand.randbytes(rand.choice([0, 5000, *[1000] * 30])) for key in keys})
    for database in (0, 1):
        write(PORT, database, [("SET", key, model[key]) for key in keys])


def remove(keys, verb="DEL", *words):
    for database in (0, 1):
        write(PORT, database, [(verb, key, *words) for key in keys])
    for key in keys:
        model.pop(key, None)


def read(port, database):
    values = [value for reply in run(port, database, [("MGET", *keys) for keys in chunks(ALL)]) for value in reply]
    return {key: value for key, value in zip(ALL, values) if value is not None}


def compare(port):
    for database in (0, 1):
        same(read(port, database), model)


def await_runs(k, database):
    eventually(f"node {k} has most of database {database} in runs",
               lambda: run_bytes(cluster.data_dir(k), database) > sum(map(len, model.values())) / 2)


def disk_bytes(database):
    return despite_deletions(
        lambda: sum(os.stat(file).st_blocks * 512 for file in row_files(cluster.data_dir(1), database)))


@case
def reads_see_the_newest_rows():
    put(ALL)
    put(ALL[::7])
    remove(ALL[::31])
    for database in (0, 1):
        await_runs(1, database)
    compare(PORT)


@case
def keys_expire_and_a_scan_lists_the_others():
    remove(ALL[::29], "PEXPIRE", 1000)
    for database in (0, 1):
        eventually("the keys have expired", lambda: call(PORT, database, "DBSIZE") == len(model))
        cursor, found = None, set()
        while cursor != b"0":
            cursor, keys = call(PORT, database, "SCAN", cursor or 0, "COUNT", 1000)
            found.update(keys)
        equal(found ^ set(model), set())


@case
def a_sorted_set_is_popped_in_order():
    jobs = [b"%0200d" % i for i in range(JOBS)]
    write(PORT, 1, [("ZADD", "queue", *(word for job in some for word in (int(job), job)))
                    for some in chunks(rand.sample(jobs, JOBS))])
    with connect(PORT, 1) as client:
        for some in chunks(jobs):
            equal(client("ZPOPMIN", "queue", len(some))[::2], some)
        equal(client("EXISTS", "queue"), 0)


@case
def all_nodes_are_killed_and_lose_nothing():
    put(ALL[::5])
    for k in NODES:
        cluster.run("kill", k)
    for k in NODES:
        cluster.run("start", k)
    compare(cluster.port(2))


@case
def a_snapshot_and_anti_entropy_fill_a_wiped_node_whose_directory_then_restores_everything():
    cluster.run("kill", 3)
    cluster.run("wipe", 3)
    cluster.run("start", 3)
    for database in (0, 1):
        await_runs(3, database)

    def is_complete():
        dump = cluster.dump(3)
        return (dump["workers"][0]["counters"]["store_not_whole"] == 0 and
                [replica["keys"] for replica in dump["groups"] if replica["database"] == 1] == [len(model)])
    eventually("node 3 is in sync", is_complete)
    cluster.run("stop", 3)
    tool(PORT, "backup", "--data-dir", cluster.data_dir(3), path("offline"))
    cluster.run("start", 3)
    tool(target.port(1), "restore", path("offline"))
    compare(target.port(1))


@case
def a_database_splits_and_its_backup_is_restored():
    shard(PORT, 1, 2)
    put(ALL[::23])
    tool(PORT, "backup", path("online"))
    tool(target.port(1), "restore", "--replace", path("online"))
    compare(target.port(1))


@case
def eviction_leaves_only_current_values():
    port = target.port(1)
    eventually("the restored rows are in runs", lambda: run_bytes(target.data_dir(1), 1) > 0)
    equal(call(port, 1, "CONFIG", "SET", "maxmemory", "4mb", "maxmemory-policy", "allkeys-lru"), "OK")
    eventually("keys are evicted", lambda: call(port, 1, "DBSIZE") < KEYS / 2)
    left = read(port, 1)
    assert len(left) > KEYS / 8 and left.items() <= model.items()


@case
def space_returns_after_deletes():
    full = sum(map(len, model.values()))
    remove([key for i, key in enumerate(ALL) if i % 20])
    for database in (0, 1):
        eventually(f"the files of database {database} shrink", lambda: disk_bytes(database) < full * 0.75)
    compare(PORT)


finish()
