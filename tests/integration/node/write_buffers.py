#!/usr/bin/env python3
"""The write buffers follow the writes from worker to worker, and INFO counts the bytes that both engines write."""
import itertools
import os

from lib import SANITIZED, Cluster, case, equal, eventually, finish

WORKERS, TOTAL, VALUE, BATCH = 4, 96 << 20, 2000, 2000
cluster = Cluster(nodes=1, workers=WORKERS, options=[
    "n=1", "r=1", "w=1", "partitions=8", "request_timeout=60s", "segment_size=4mb",
    f"write_buffer_total={TOTAL >> 20}mb"])
numbers = itertools.count()


def info(field):
    with cluster.redis(1) as r:
        return int(r.info("everything")[field])


def write(database):
    with cluster.redis(1) as r:
        equal(r("SELECT", database), "OK")
        equal(r.pipeline([("SET", f"k{next(numbers)}", os.urandom(VALUE)) for _ in range(BATCH)]), ["OK"] * BATCH)


def memory():
    kib = 0
    for pid in cluster.children(1).values():
        with open(f"/proc/{pid}/status") as f:
            kib += sum(int(line.split()[1]) for line in f if line.startswith("RssAnon:"))
    return kib << 10


@case
def each_engine_counts_its_own_bytes():
    given = VALUE * BATCH
    for database, prefix, log in (0, "", "journal"), (1, "group_", "group_log"):
        fields = f"{log}_written_bytes", f"{prefix}flushed_bytes", f"{prefix}file_written_bytes"
        assert all(info(field) < given / 4 for field in fields)
        write(database)
        eventually("the counters include the flush", lambda fields=fields: min(map(info, fields)) >= given)
        logged, flushed, written = map(info, fields)
        # The change stream of a linearizable database holds each value once more.
        assert max(logged, flushed) < (1.5 + database) * given, (logged, flushed)
        assert flushed < written < 10 * given, (flushed, written)
        eventually("no flush waits", lambda prefix=prefix: info(f"{prefix}flushing_bytes") == 0)


@case
def one_database_uses_what_idle_workers_leave():
    eventually("database 1 has three times its even share",
               lambda: write(1) or info("group_write_buffer_bytes") > 3 * TOTAL / 2 / WORKERS)
    eventually("database 0 has less", lambda: write(1) or info("write_buffer_limit") < TOTAL * 2 / 3)


@case
def memory_moves_with_the_writes():
    for database in 2, 3, 0:
        for _ in range(20):
            write(database)
            assert memory() < 2 * TOTAL + WORKERS * (32 << 20) or SANITIZED
    eventually("database 0 has more again", lambda: write(0) or info("write_buffer_limit") > TOTAL * 2 / 3)


finish()
