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
        equal([r("SADD", SMALL, "visitor"), r("EXPIRE", SMALL, 3600)], [1, 1])


@case
def they_never_report_a_larger_one_as_empty() -> None:
    for k in fallbacks:
        with cluster.redis(k) as r:
            for reply in r.pipeline([("HLEN", LARGE), ("EXISTS", LARGE), ("HDEL", LARGE, "guest"), ("HLEN", REUSED)]):
                assert str(reply).startswith("NOQUORUM need PR=1"), reply
            equal(r("HLEN", "{key}absent"), 0)


SCRIPT = "for i = 1, ARGV[1] do end return redis.call(ARGV[2], KEYS[1], unpack(ARGV, 3))"
Command = tuple[object, ...]


def removals(key: str) -> list[Command]:
    """Each would leave the member "old" of a sorted set at the primaries, or its TTL."""
    return [("DEL", key), ("UNLINK", key), ("PERSIST", key), ("EXPIRE", key, -1), ("EXPIRE", key, 9, "XX"),
            ("ZREM", key, "old"), ("ZREM", key, "new", "old"), ("ZREMRANGEBYRANK", key, 0, 0),
            ("ZREMRANGEBYSCORE", key, 0, 9), ("ZREMRANGEBYLEX", key, "-", "+")]


def transaction(r: Redis, *commands: Command) -> object:
    return r.pipeline([("MULTI",), *commands, ("EXEC",)])[-1]


def is_refusal(reply: object) -> bool:
    return str(reply).startswith("NOQUORUM need PR=1")


def expect_refusals(r: Redis, commands: list[Command], addition: Command) -> None:
    for command in commands:
        name, key, *rest = command
        replies = [r.pipeline([command])[0], transaction(r, command, addition),
                   *r.pipeline([("EVAL", SCRIPT, 1, key, loops, name, *rest) for loops in (1, 1000000)])]
        assert all(map(is_refusal, replies)), (command, replies)


@case
def a_removal_fails_with_its_transaction_or_script_if_they_lack_the_key() -> None:
    key = "{key}unknown"
    with cluster.redis(fallbacks[0]) as r:
        expect_refusals(r, [*removals(key), ("HDEL", key, 1), ("SREM", key, 1), ("GETDEL", key), ("EXPIRE", key, 9),
                            ("GETEX", key, "EX", 9), ("GETEX", key, "PERSIST")], ("ZADD", key, 1, "new"))
        equal(r("EXISTS", key), 0)


@case
def their_own_additions_do_not_make_a_removal_succeed() -> None:
    key = "{key}partial"
    with cluster.redis(fallbacks[0]) as r:
        equal(r("ZADD", key, 1, "new"), 1)
        expect_refusals(r, [*removals(key), ("ZREM", key, "new")], ("ZADD", key, 1, "new"))
        assert is_refusal(r.pipeline([("RESTORE", key, 0, r("DUMP", key), "REPLACE")])[0])
        text = "{key}text"
        equal(r("SET", text, "a"), "OK")
        expect_refusals(r, [("DEL", text), ("GETDEL", text), ("EXPIRE", text, -1)], ("SET", text, "b"))
        assert is_refusal(r.pipeline([("CW.DEL", text)])[0])
        equal(r("GET", text), b"a")
        equal(r("INCR", "{key}counter"), 1)
        expect_refusals(r, [("DEL", "{key}counter"), ("GETDEL", "{key}counter")], ("INCR", "{key}counter"))


@case
def they_expire_what_they_create_and_delete_the_versions_of_a_context() -> None:
    key = "{key}window"
    with cluster.redis(fallbacks[0]) as r:
        equal([transaction(r, ("INCR", key), ("EXPIRE", key, 900, "NX")) for _ in range(2)], [[1, 1], [2, 0]])
        equal(r("EXPIRE", key, 900, "NX"), 0)
        r("CW.PUT", "{key}cart", "milk")
        r("CW.DEL", "{key}cart", "CTX", r("CW.GET", "{key}cart")[1])
        equal(r("EXISTS", "{key}cart"), 0)


@case
def a_refused_removal_does_not_fail_the_additions_in_its_pipeline() -> None:
    key = "{key}pipelined"
    commands = [command for i, removal in enumerate(removals(key)) for command in (("ZADD", key, 1, i), removal)]
    with cluster.redis(fallbacks[0]) as r:
        replies = r.pipeline([*commands, ("ZADD", key, 1, "last")])
        equal(replies[::2], [1] * (len(commands) // 2 + 1))
        assert all(map(is_refusal, replies[1::2])), replies
        equal(r("ZCARD", key), len(commands) // 2 + 1)


@case
def the_primaries_get_their_writes() -> None:
    for k in owners:
        cluster.run("start", k)
    await_replies(cluster.redis(owners[0]), [("SCARD", SMALL), ("HLEN", LARGE)], [PAGED + 2, PAGED + 1])


finish()
