#!/usr/bin/env python3
"""FLUSHDB and the deletion of a large value log spans, and not a delete for each row."""
import random
from typing import Any

from lib import Cluster, Redis, case, equal, eventually, finish
from lib_runs import run_bytes

NODES = (1, 2, 3)
ROWS, VALUE = 40000, 200
cluster = Cluster(nodes=3, workers=1, options=["partitions=8", "databases=2", "flush_age=100ms", "allow_flush=yes",
                                               "change_retention=0", "request_timeout=60s"])
PORT = cluster.port(1)
rand = random.Random(1)


def call(*command: Any) -> Any:
    with Redis(PORT) as client:
        client("SELECT", 1)
        return client(*command)


def flushed_bytes(k: int) -> int:
    """Of single rows and tombstones."""
    with Redis(cluster.port(k)) as client:
        return int(client.info("persistence")["group_flushed_bytes"])


def fill(*command: str) -> None:
    for first in range(0, ROWS, 2000):
        call(*command, *(word for i in range(first, first + 2000) for word in (i, rand.randbytes(VALUE))))


def delete(*command: str) -> None:
    """The key of a tombstone has over 20 bytes."""
    for k in NODES:
        eventually(f"node {k} has the rows in runs", lambda: run_bytes(cluster.data_dir(k), 1) > ROWS * VALUE)
    for _ in range(2):
        before = {k: flushed_bytes(k) for k in NODES}
        call("SET", "marker", rand.randbytes(8))
        for k in NODES:
            eventually(f"node {k} flushes again", lambda: flushed_bytes(k) > before[k])
    before = {k: flushed_bytes(k) for k in NODES}
    call(*command)
    for k in NODES:
        eventually(f"node {k} has freed the rows", lambda: run_bytes(cluster.data_dir(k), 1) < ROWS * VALUE / 8)
        assert flushed_bytes(k) - before[k] < ROWS * 4, flushed_bytes(k) - before[k]


@case
def flushdb_deletes_the_old_keys_as_a_span():
    fill("MSET")
    delete("FLUSHDB")
    equal(call("DBSIZE"), 0)


@case
def del_deletes_a_large_hash_as_a_span():
    call("SET", "before", b"a" * 10000)
    fill("HSET", "hash")
    call("SET", "after", b"b" * 10000)
    delete("DEL", "hash")
    equal(call("MGET", "before", "after"), [b"a" * 10000, b"b" * 10000])


@case
def del_frees_the_bodies_of_a_large_string():
    call("SET", "string", rand.randbytes(ROWS * VALUE * 5 // 4))
    delete("DEL", "string")
    equal(call("MGET", "before", "after"), [b"a" * 10000, b"b" * 10000])


finish()
