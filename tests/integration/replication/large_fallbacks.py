#!/usr/bin/env python3
"""Paged collections of database 0 while only their fallbacks are up."""
import re

from lib import Cluster, Redis, case, equal, eventually, finish
from lib_failover import counter
from lib_paged import OPTIONS, PAGED, await_agreement, await_replies, fill, member, primaries

SMALL, LARGE, REUSED = "{key}small", "{key}large", "{key}reused"
CARTS = [f"{{key}}cart{i}" for i in range(400)]
cluster = Cluster(nodes=5, workers=1, options=(*OPTIONS, "relaxed=yes", f'prefix "{LARGE}".w=1'))
owners = list(primaries(cluster.redis(1), SMALL))
fallbacks = [k for k in range(1, 6) if k not in owners]


def copies(r: Redis, key: str) -> int:
    """Unlike a read, this repairs nothing."""
    return sum(int(digest, 16) != 0 for digest in re.findall(r"b'digest', b'(\w+)'", str(r("CW.EXPLAIN", key))))


@case
def fallbacks_serve_a_collection_of_up_to_2_mib() -> None:
    with cluster.redis(owners[0]) as r:
        fill(r, "SADD", SMALL)
        fields = [word for i in range(PAGED) for word in (member(i), "v" * 8000)]
        for words in (("a", "v" * 2000, "b", "v" * 2000), ("c", 1)):
            r.pipeline([("HSET", cart, *words) for cart in CARTS])
        await_agreement(r, SMALL)
        cluster.run("kill", owners[2])
        r("SET", REUSED, 1)
        r("DEL", REUSED)
        r("CW.PUT", "{key}barrier", 1, "W", 3)  # a fallback has the tombstone, and misses the new key
        for k in fallbacks:
            cluster.run("kill", k)
        r("HSET", LARGE, *fields)  # a running fallback would take this write if a primary were slow
        r("HSET", REUSED, *fields)
        r("HSET", REUSED, "host", 1)
        for k in fallbacks:
            cluster.run("start", k)
        eventually("a fallback is back", lambda: isinstance(r.pipeline([("CW.GET", "{key}barrier", "R", 3)])[0], list))
        cluster.run("kill", owners[1])

        def is_copied() -> bool:
            patches = counter(cluster, owners[0], "collection_patches_sent")
            r("SADD", SMALL, "guest")
            return bool(counter(cluster, owners[0], "collection_patches_sent") == patches)

        eventually("a fallback takes a write without a patch", is_copied)
        for _ in range(3):  # the writes with W=2 wait for the fallbacks
            r("HSET", LARGE, "guest", 1)
            r("HINCRBY", REUSED, "guest", 1)
        equal(set(r.pipeline([("HSET", cart, "d", 1) for cart in CARTS])), {1})
        for cart in CARTS:
            eventually(f"a fallback copies {cart} after a burst of writes", lambda: copies(r, cart) > 1)
    cluster.run("kill", owners[0])
    with cluster.redis(fallbacks[0]) as r:
        await_replies(r, [("SCARD", SMALL)], [PAGED + 1])
        await_replies(r, [("HLEN", cart) for cart in CARTS], [4] * len(CARTS))
        equal([r("SREM", SMALL, "guest"), r("EXPIRE", SMALL, 3600)], [1, 1])


@case
def they_never_report_a_larger_one_as_empty() -> None:
    for k in fallbacks:
        with cluster.redis(k) as r:
            for reply in r.pipeline([("HLEN", LARGE), ("EXISTS", LARGE), ("HDEL", LARGE, "guest"), ("HLEN", REUSED)]):
                assert str(reply).startswith("NOQUORUM need PR=1"), reply
            equal(r("HLEN", "{key}absent"), 0)


@case
def a_transaction_or_script_fails_to_delete_a_key_that_they_lack() -> None:
    key = "{key}unknown"
    script = "for i = 1, ARGV[1] do end return redis.call('DEL', KEYS[1])"
    with cluster.redis(fallbacks[0]) as r:
        for command in (("DEL", key), ("UNLINK", key, "{key}other"), ("GETDEL", key), ("EXPIRE", key, 9),
                        ("PERSIST", key), ("GETEX", key, "EX", 9), ("EVAL", script, 1, key, 1),
                        ("EVAL", script, 1, key, 3000000)):
            reply = r.pipeline([("MULTI",), ("TTL", key), command, ("EXEC",)])[-1]
            assert str(reply).startswith("NOQUORUM need PR=1"), (command, reply)
        equal(r("HDEL", key, 1), 0)
        equal(r.pipeline([("MULTI",), ("DEL", key), ("HSET", key, 1, 1), ("EXEC",)])[-1], [0, 1])
        equal([r("EVAL", script, 1, key, 1) for _ in range(2)], [1, 0])


@case
def the_primaries_get_their_writes() -> None:
    for k in owners:
        cluster.run("start", k)
    await_replies(cluster.redis(owners[0]), [("SCARD", SMALL), ("HLEN", LARGE)], [PAGED, PAGED + 1])


finish()
