#!/usr/bin/env python3
"""A wiped node gets one large key, and then many paged keys, while they are written. It takes MEMBERS and KEYS."""
import os
import time

from lib import Cluster, case, equal, eventually, finish, say
from lib_failover import counter
from lib_paged import OPTIONS, await_agreement, await_in_sync, configure, fill, primaries, run, wipe, written

MEMBERS = int(os.environ.get("MEMBERS", 200_000))
KEYS = [f"hash:{i}" for i in range(int(os.environ.get("KEYS", 500)))]
cluster = Cluster(nodes=3, workers=2, options=OPTIONS)
r = cluster.redis(1)


def await_rebuild() -> None:
    started = time.monotonic()
    await_in_sync(cluster, 3, 900)
    say(f"# in sync after {time.monotonic() - started:.1f} s and {counter(cluster, 3, 'collection_bytes_in')} bytes")


@case
def a_throttled_pull_keeps_only_its_own_vnode_incomplete() -> None:
    fill(r, "HSET", "large", MEMBERS)
    run(r, *(("SET", f"small:{i}", i) for i in range(200)))
    configure(cluster, (1, 2), "repair_bandwidth", "64kb")
    with written(cluster, [1], "large"):
        wipe(cluster, 3)
        eventually("the other keys arrive", lambda: all(primaries(r, f"small:{i}")[3] for i in range(200)))
        eventually("the other vnodes are in sync", lambda: counter(cluster, 3, "store_not_whole") == 1)
        equal(primaries(r, "large")[3], None)
        configure(cluster, (1, 2), "repair_bandwidth", "64mb")
        await_rebuild()
        assert primaries(r, "large")[3]
    r("DEL", "large")


@case
def many_keys_are_pulled() -> None:
    for key in KEYS:
        fill(r, "HSET", key, 1000)
    await_agreement(r, *KEYS)
    with written(cluster, [1], *KEYS[:50]):
        wipe(cluster, 3)
        await_rebuild()
        equal([key for key in KEYS if not primaries(r, key)[3]], [])


finish()
