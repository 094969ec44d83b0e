#!/usr/bin/env python3
"""What one write of a collection in database 0 adds to the journal. MEMBERS=N sets the largest size."""
import os

from lib import Cluster, case, equal, finish
from lib_paged import OPTIONS

SIZES = (10, 45, 100, 400, int(os.environ.get("MEMBERS", 20_000)))
BATCH = 50_000
QUIET_TURNS = 50
cluster = Cluster(nodes=1, workers=1, options=OPTIONS)
r = cluster.redis(1)


def add(key: str, first: int, end: int) -> None:
    equal(r("SADD", key, *(f"{i:036}" for i in range(first, end))), end - first)


def logged() -> int:
    """Each turn of the event loop deletes some replaced pages. Those count for the writes that have replaced them."""
    seen: list[int] = []
    while len(seen) < QUIET_TURNS or seen[-QUIET_TURNS] != seen[-1]:
        seen.append(int(r.info("persistence")["journal_written_bytes"]))
    return seen[-1]


@case
def one_sadd_logs_at_most_4_kib_at_each_size() -> None:
    costs = {}
    for size in SIZES:
        key, writes = f"set:{size}", min(size // 2, 400)
        for first in range(0, size - 1, BATCH):
            add(key, first, min(first + BATCH, size - 1))
        add(key, size - 1, size)  # it waits until the others are in pages
        before = logged()
        for i in range(size, size + writes):
            add(key, i, i + 1)
        costs[size] = (logged() - before) // writes
    print(f"# bytes by size: {costs}", flush=True)
    assert max(costs.values()) <= 4096, costs


finish()
