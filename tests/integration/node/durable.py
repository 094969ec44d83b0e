#!/usr/bin/env python3
"""Durable copies (DW) on nodes that sync nothing by themselves: who asks for them has them synced, and nobody else."""
from lib import Cluster, case, equal, eventually, finish

cluster = Cluster(nodes=3, workers=1, options=("n=3", "r=2", "w=2", "storage.durability=never", 'prefix "safe:".dw=2'))


def syncs(k):
    return int(cluster.redis(k).info("persistence")["journal_syncs"])


@case
def a_write_with_dw_is_synced_where_nobody_else_syncs():
    one = cluster.redis(1)
    one("HELLO", "3")
    for i in range(100):
        one("SET", f"key{i}", "x")
    equal([syncs(k) for k in (1, 2, 3)], [0, 0, 0])
    equal(one("CW.PUT", "key", "x", "DW", 3)[b"acks"], 3)
    eventually("all three have synced it", lambda: all(syncs(k) == 1 for k in (1, 2, 3)))


@case
def many_at_once_share_their_syncs():
    before = syncs(1)
    cluster.redis(1).pipeline([("CW.PUT", f"key{i}", "x", "DW", 3) for i in range(1000)])
    eventually("the node tells of its syncs", lambda: syncs(1) > before)
    equal(syncs(1) - before < 500, True)


@case
def it_may_be_configured():
    before = [syncs(k) for k in (1, 2, 3)]
    equal(cluster.redis(2)("SET", "safe:a", "x"), "OK")
    eventually("two have synced it", lambda: sum(syncs(k + 1) > before[k] for k in range(3)) >= 2)


finish()
