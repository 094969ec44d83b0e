#!/usr/bin/env python3
"""Large elements and messages on three nodes, with and without shards. They are just too large for one message between
nodes. With the argument `full`, they have the largest size. Meanwhile, other databases serve, and no leader changes."""
import contextlib
import os
import sys
import threading
from collections.abc import Callable, Iterator
from typing import Any

import lib
from lib import SANITIZED, Cluster, Error, Redis, equal, eventually, finish
from lib_failover import NODES, healthy_leader, others, settled_leader

LIMIT = 128 << 20
FULL = sys.argv[1:] == ["full"] and not SANITIZED
SIZE = LIMIT if FULL else (4 << 20) + 1001
A = os.urandom(SIZE)
B = A[:-1] + bytes([A[-1] ^ 1])
PLAIN, SHARDED, OTHER = 1, 2, 3

cluster = Cluster(nodes=3, workers=2, options=["partitions=8", "databases=4", "allow_flush=yes",
                                               *["request_timeout=2s"] * FULL])
healthy_leader(cluster)


def connect(k: int, database: int, worker: int | None = None) -> Redis:
    r = Redis(cluster.port(k) + (0 if worker is None else 1 + worker), timeout=300)
    r("SELECT", database)
    return r


def short(x: Any) -> Any:
    if isinstance(x, list | tuple):
        return [short(part) for part in x]
    return f"<{len(x)} bytes, {x[-4:]!r}>" if isinstance(x, bytes) and len(x) > 99 else x


def check(got: Any, want: Any, what: Any = "") -> None:
    assert got == want, f"{short(what)}: got {short(got)}, want {short(want)}"


def expect(r: Redis, want: Any, *command: Any) -> None:
    check(r.pipeline([command])[0], want, command)


def terms() -> dict[str, int]:
    """Those of all groups, once their preferred leaders lead. Any other would soon hand over."""
    def find() -> dict[str, int]:
        groups = [(k, group) for k in NODES for group in cluster.dump(k)["groups"]]
        settled = all((g["role"] == "leader") == (g["members"][0]["name"] == f"node{k}") for k, g in groups)
        return {g["group"]: g["term"] for _, g in groups} if settled else {}
    return dict(eventually("the preferred leaders lead", find))


@contextlib.contextmanager
def bystanders() -> Iterator[None]:
    errors: list[Any] = []
    stop = threading.Event()

    def run() -> None:
        clients = [connect(k, database) for k in NODES for database in (0, OTHER)]
        while not stop.wait(0.1):
            errors.extend(reply for r in clients for reply in r.pipeline([("SET", "bystander", 1)]) if reply != "OK")

    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()
    equal(errors[:3], [], "errors of other clients")


def case(database: int) -> Callable[[Callable[[Redis], None]], None]:
    """The function gets a connection to a node that does not lead database 1."""
    def define(function: Callable[[Redis], None]) -> None:
        def run() -> None:
            for number in (database, OTHER):
                cluster.retry(1, number, "FLUSHDB")
            with connect(others(settled_leader(cluster))[0], database) as r:
                before = terms() if FULL else {}
                with bystanders():
                    function(r)
            if FULL:
                equal(terms(), before)
        run.__name__ = function.__name__
        lib.case(run)
    return define


@contextlib.contextmanager
def blocked(k: int, database: int, *command: Any) -> Iterator[Redis]:
    with connect(k, database) as waiter, cluster.redis(k) as node:
        waiter.send(*command)
        eventually("the client is blocked", lambda: node.info("clients")["blocked_clients"] == "1")
        yield waiter


@case(PLAIN)
def each_collection_holds_them(r: Redis) -> None:
    expect(r, 2, "RPUSH", "list", "small", A)
    expect(r, 1, "LPOS", "list", A)
    expect(r, 0, "LREM", "list", 0, B)
    expect(r, [A, b"small"], "RPOP", "list", 2)
    expect(r, 2, "HSET", "hash", "value", A, "other", 1)
    expect(r, SIZE, "HSTRLEN", "hash", "value")
    expect(r, A, "HGET", "hash", "value")
    expect(r, 1, "HSET", "fields", A, "small")
    expect(r, b"small", "HGET", "fields", A)
    expect(r, 1, "SADD", "set", A)
    expect(r, 0, "SISMEMBER", "set", B)
    expect(r, A, "SPOP", "set")
    expect(r, 1, "ZADD", "zset", 1, A)
    expect(r, b"3", "ZINCRBY", "zset", 2, A)
    expect(r, [A, b"3"], "ZPOPMIN", "zset")
    expect(r, b"1-1", "XADD", "stream", "1-1", "f", A)
    expect(r, [[b"1-1", [b"f", A]]], "XRANGE", "stream", "-", "+")


@case(PLAIN)
def scripts_transactions_and_the_change_stream_carry_them(r: Redis) -> None:
    revision = r("CW.REVISION")
    check(r.pipeline([("MULTI",), ("RPUSH", "list", A), ("LLEN", "list"), ("EXEC",)])[-1], [1, 1])
    check([change[1:] for change in r("CW.CHANGES", revision)[1]],
          [[b"list", b"reload"] if FULL else [b"list", b"rpush", A]])
    expect(r, A, "EVAL", "redis.call('hset', KEYS[1], 'f', ARGV[1]) return redis.call('hget', KEYS[1], 'f')",
           1, "hash", A)
    expect(r, "OK", "RESTORE", "restored", 0, r("DUMP", "hash"))
    expect(r, 1, "COPY", "restored", "copy")
    expect(r, A, "HGET", "copy", "f")


@case(PLAIN)
def blocked_clients_get_them(r: Redis) -> None:
    leader = settled_leader(cluster)
    r("XGROUP", "CREATE", "stream", "group", "$", "MKSTREAM")
    with blocked(others(leader)[1], PLAIN, "BLMOVE", "list", "active", "LEFT", "LEFT", 0) as waiter:
        expect(r, 1, "RPUSH", "list", A)
        check(waiter.read(), A)
    with blocked(leader, PLAIN, "XREAD", "BLOCK", 0, "STREAMS", "stream", "$") as reader, \
            blocked(others(leader)[1], PLAIN, "XREADGROUP", "GROUP", "group", "c", "BLOCK", 0, "STREAMS", "stream",
                    ">") as consumer:
        expect(r, b"1-1", "XADD", "stream", "1-1", "f", A)
        for waiter in (reader, consumer):
            check(waiter.read(), [[b"stream", [[b"1-1", [b"f", A]]]]])
    expect(r, [b"active", A], "BRPOP", "active", 0)


@case(PLAIN)
def messages_reach_every_worker_in_order(r: Redis) -> None:
    with connect(1, 0, worker=0) as zero, connect(1, 0, worker=1) as near, connect(2, 0, worker=1) as far:
        for listener in (near, far):
            listener("SUBSCRIBE", "c")
            listener("SSUBSCRIBE", "s")
        eventually("the subscribers are known", lambda: r("PUBSUB", "SHARDNUMSUB", "s")[1] == 2)
        script = "redis.call('publish', 'c', ARGV[1]) redis.call('publish', 'c', 'next')"
        after = ("PUBLISH", "c", "next")
        for publisher, commands in ((zero, [("PUBLISH", "c", A), after]), (r, [("SPUBLISH", "s", A), after]),
                                    (zero, [("MULTI",), ("PUBLISH", "c", A), after, ("EXEC",)]),
                                    (r, [("MULTI",), ("SETEX", "k", 600, A), ("PUBLISH", "c", A), after, ("EXEC",)]),
                                    (r, [("EVAL", script, 0, A)])):
            equal([reply for reply in publisher.pipeline(commands) if isinstance(reply, Error)], [])
            for listener in (near, far):
                check([listener.read()[2] for _ in range(2)], [A, b"next"], commands)


@lib.case
def they_survive_a_split() -> None:
    cluster.retry(1, SHARDED, "FLUSHDB")
    with connect(1, SHARDED) as r, bystanders():
        expect(r, 1, "RPUSH", "a", A)
        expect(r, b"1-1", "XADD", "b", "1-1", "f", A)
        cluster.shard(SHARDED, 2)
        expect(r, A, "LINDEX", "a", 0)
        expect(r, [[b"1-1", [b"f", A]]], "XRANGE", "b", "-", "+")


@case(SHARDED)
def they_move_between_shards(r: Redis) -> None:
    here, there = "b", "a"  # in shards 0 and 1
    check(r.pipeline([("MULTI",), ("RPUSH", here, A), ("DEL", there), ("EXEC",)])[-1], [1, 0])
    expect(r, "OK", "RENAME", here, there)
    expect(r, A, "LMOVE", there, here, "LEFT", "LEFT")
    expect(r, [here.encode(), A], "BLPOP", there, here, 0)
    with blocked(3, SHARDED, "BLPOP", here, there, 0) as waiter:
        expect(r, 1, "RPUSH", there, B)
        check(waiter.read(), [there.encode(), B])


@case(PLAIN)
def a_larger_one_is_refused_and_changes_nothing(r: Redis) -> None:
    for database, *words in ((0, "PUBLISH", "c"), (PLAIN, "PUBLISH", "c"), (PLAIN, "RPUSH", "k"),
                             (SHARDED, "HSET", "k", "f"), (PLAIN, "XADD", "k", "*", "f"))[:5 if FULL else 2]:
        with connect(1, database) as client:
            reply = client.pipeline([(*words, bytes(LIMIT + 1))])[0]
            assert isinstance(reply, Error) and str(LIMIT) in str(reply), (words, reply)
            equal(client("EXISTS", "k"), 0)
    for words in ("'rpush', KEYS[1]", "'xadd', KEYS[1], '*', 'f'", "'publish', 'c'")[:3 * FULL]:
        script = f"redis.call('set', 'done', 1) redis.pcall({words}, ARGV[1] .. 'x')"
        assert str(LIMIT) in str(r.pipeline([("EVAL", script, 2, "k", "done", A)])[0]), words
        equal(r("EXISTS", "k", "done"), 0)


finish()
