#!/usr/bin/env python3
"""Paged collections of database 0 while only their fallbacks are up."""
from lib import Cluster, case, equal, eventually, finish
from lib_failover import counter
from lib_paged import OPTIONS, PAGED, await_agreement, await_replies, fill, member, primaries

SMALL, LARGE = "{key}small", "{key}large"
cluster = Cluster(nodes=5, workers=1, options=OPTIONS)
owners = list(primaries(cluster.redis(1), SMALL))
fallbacks = [k for k in range(1, 6) if k not in owners]


@case
def fallbacks_serve_a_collection_of_up_to_2_mib() -> None:
    with cluster.redis(owners[0]) as r:
        fill(r, "SADD", SMALL)
        r("HSET", LARGE, *(word for i in range(PAGED) for word in (member(i), "v" * 8000)))
        await_agreement(r, SMALL, LARGE)
        for k in owners[1:]:
            cluster.run("kill", k)

        def is_copied() -> bool:
            patches = counter(cluster, owners[0], "collection_patches_sent")
            r("SADD", SMALL, "guest")
            return bool(counter(cluster, owners[0], "collection_patches_sent") == patches)

        eventually("a fallback takes a write without a patch", is_copied)
        r("HSET", LARGE, "guest", 1)
    cluster.run("kill", owners[0])
    with cluster.redis(fallbacks[0]) as r:
        await_replies(r, [("SCARD", SMALL)], [PAGED + 1])
        equal([r("SREM", SMALL, "guest"), r("EXPIRE", SMALL, 3600)], [1, 1])


@case
def they_never_report_a_larger_one_as_empty() -> None:
    for k in fallbacks:
        with cluster.redis(k) as r:
            for reply in r.pipeline([("HLEN", LARGE), ("EXISTS", LARGE), ("HDEL", LARGE, "guest")]):
                assert str(reply).startswith("NOQUORUM need PR=1"), reply
            equal(r("HLEN", "{key}absent"), 0)


@case
def the_primaries_get_their_writes() -> None:
    for k in owners:
        cluster.run("start", k)
    await_replies(cluster.redis(owners[0]), [("SCARD", SMALL), ("HLEN", LARGE)], [PAGED, PAGED + 1])


finish()
