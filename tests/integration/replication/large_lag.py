#!/usr/bin/env python3
"""Paged collections of database 0 whose replicas or write buffers cannot keep up."""
import os
import signal
import time

from lib import Cluster, case, equal, finish, kill
from lib_failover import counter
from lib_paged import OPTIONS, await_agreement, configure, fill, primaries

NODES = (1, 2, 3)
cluster = Cluster(nodes=3, workers=1, options=(*OPTIONS, "write_buffer_total=16mb", "segment_size=4mb"))


@case
def a_write_may_rewrite_more_pages_than_the_buffers_hold() -> None:
    with cluster.redis(1) as r:
        for i in range(60):
            r("HSET", "inbox", f"body:{i}", os.urandom(500_000))
        equal(r("HSET", "inbox", *(word for i in range(120) for word in (f"read:{i}", 1))), 120)
        equal(r("HSET", "inbox", "next", 1), 1)
        equal(r("DEL", "inbox"), 1)


@case
def two_lagging_primaries_make_no_read_quorum_without_the_third() -> None:
    fill(cluster.redis(1), "HSET", "hot")
    await_agreement(cluster.redis(1), "hot")
    first, *lagging = primaries(cluster.redis(1), "hot")
    configure(cluster, NODES, "repair_bandwidth", "64kb")
    r = cluster.redis(first)
    for k in lagging:
        cluster.run("kill", k)
        for i in range(4):
            r("HSET", "hot", *(word for n in range(100) for word in (f"{k}:{i}:{n}", os.urandom(10_000))))
        cluster.run("start", k)
        cluster.await_connected()
    readers = [cluster.redis(k) for k in lagging]
    worker = cluster.children(first)["worker-0"]
    for n in range(1, 4):
        patches = counter(cluster, first, "collection_patches_sent")
        equal(r("HINCRBY", "hot", "n", 1), n)
        assert counter(cluster, first, "collection_patches_sent") > patches
        kill(worker, signal.SIGSTOP)
        for reader in readers:
            reader.send("HGET", "hot", "n")
        time.sleep(0.1)  # the reads hedge
        kill(worker, signal.SIGCONT)
        equal([reader.read() for reader in readers], [b"%d" % n] * 2)


finish()
