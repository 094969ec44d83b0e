#!/usr/bin/env python3
"""Clients during splits that take seconds: large values, caches, events, tracking, followers and cluster clients.
Each group of cases has a database of its own."""
import contextlib
import itertools
import json
import os
import select
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from typing import Any

from lib import BUILD, PATIENCE_S, Cluster, Redis, case, equal, eventually, finish
from lib_failover import total
from lib_shards import SLOTS, connect, keys, outcome
from lib_split_clients import across_split, await_database, repeating

LARGE, CACHE, EVENTS, FOLLOWERS, LAGGING, FROZEN, FLUSHED = range(1, 8)
WORKERS = 3
cluster = Cluster(nodes=3, workers=WORKERS, options=(
    "partitions=8", "databases=8", "request_timeout=60s", "db0_mode=linearizable", "allow_flush=yes",
    "split_bandwidth=2mb"))
for number in range(8):
    await_database(cluster, number)
EVERYWHERE = list(itertools.product((1, 2, 3), range(WORKERS)))


def pad(database: int, megabytes: int) -> None:
    """Makes the copy take a while."""
    with connect(cluster, 1, database) as r:
        r.pipeline([("SET", f"padding:{i}", bytes(2000)) for i in range(500 * megabytes)])


def scan(client: Redis, cursor: bytes = b"0") -> list[bytes]:
    cursor, found = client("SCAN", cursor)
    while cursor != b"0":
        cursor, page = client("SCAN", cursor, "COUNT", 100)
        found += page
    return list(found)


# Large values.

def large_values_of_every_type_stay_whole(count: int) -> Iterator[None]:
    members = [b"%020d" % i for i in range(1500)]
    writes: dict[str, list[tuple[Any, ...]]] = {
        "string": [("SET", os.urandom(100000))], "list": [("RPUSH", *members)], "set": [("SADD", *members)],
        "hash": [("HSET", *members)], "zset": [("ZADD", *range(2000))], "hll": [("PFADD", *members)],
        "geo": [("GEOADD", *(word for i in range(500) for word in (i / 10, i / 20, i)))],
        "stream": [("XADD", f"{n}-1", "n", members[n]) for n in range(1, 300)]}
    reads: dict[str, tuple[Any, ...]] = {
        "string": ("GET",), "list": ("LRANGE", 0, -1), "set": ("SORT",), "hash": ("HGETALL",), "hll": ("PFCOUNT",),
        "zset": ("ZRANGE", 0, -1, "WITHSCORES"), "geo": ("ZRANGE", 0, -1, "WITHSCORES"), "stream": ("XRANGE", "-", "+")}
    names = [(kind, name) for kind in writes for name in keys(f"{kind}{count}", count)[-2:]]
    read_all = [(reads[kind][0], name, *reads[kind][1:]) for kind, name in names]
    with connect(cluster, 2, LARGE) as r:
        r.pipeline([(verb, name, *words) for kind, name in names for verb, *words in writes[kind]])
        before = r.pipeline(read_all)
        yield
        assert r.pipeline(read_all) == before, "a value has changed"
        # New values must not share rows with those that were copied.
        r.pipeline([("RPUSH", name, *members) for name in keys(f"new{count}", count)])
        assert r.pipeline(read_all) == before, "a value has changed after new ones were written"


def a_value_that_is_renamed_during_the_copy_stays_whole(count: int) -> Iterator[None]:
    names, members = keys(f"renamed{count}", 8), [b"%040d" % i for i in range(300)]
    with connect(cluster, 3, LARGE) as r:
        r("RPUSH", names[0], *members)

        def rename(n: int) -> None:
            equal(r.pipeline([("RENAME", names[(n - 1) % 8], names[n % 8]), ("LLEN", names[n % 8])]), ["OK", 300])
        with repeating(rename) as calls:
            yield
        equal([r("LRANGE", name, 0, -1) for name in names], [members if i == calls[0] % 8 else [] for i in range(8)])


def many_connections_get_no_error(count: int) -> Iterator[None]:
    script = "redis.call('INCR', KEYS[1]) return redis.call('INCR', ARGV[1])"

    def pipeline_of(i: int) -> Callable[[int], None]:
        k, worker = EVERYWHERE[i % len(EVERYWHERE)]
        client, names = connect(cluster, k, LARGE, worker), keys(f"many{count}.{i}", 8)
        a, b, c, d, e, f, g, h = names[i % 8:] + names[:i % 8]

        def step(n: int) -> None:
            equal(client.pipeline([("INCR", a), ("MULTI",), ("INCR", b), ("INCR", c), ("EXEC",),
                                   ("EVAL", script, 1, d, e), ("RPUSH", f, n), ("LMOVE", f, g, "LEFT", "LEFT"),
                                   ("BLPOP", g, 0), ("INCR", h), ("MGET", a, b, c, d, e, h), ("WAIT", 2, 0)]),
                  [n, "OK", "QUEUED", "QUEUED", [n, n], n, 1, b"%d" % n, [g.encode(), b"%d" % n], n,
                   [b"%d" % n] * 6, 2])
        return step

    with repeating(*(pipeline_of(i) for i in range(27))):
        yield


def the_number_of_keys_is_never_wrong(count: int) -> Iterator[None]:
    def counter_of(k: int) -> Callable[[int], None]:
        client = connect(cluster, k, EVENTS)
        size = client("DBSIZE")
        return lambda _: equal(client("DBSIZE"), size)

    with repeating(counter_of(1), counter_of(3)):
        yield
    with connect(cluster, 2, EVENTS) as r:
        equal(r.info("keyspace")[f"db{EVENTS}"].split(",")[0], f"keys={r('DBSIZE')}")


def timeouts_of_moved_clients_end(count: int) -> Iterator[None]:
    def waiter_of(name: str) -> Callable[[int], None]:
        client = connect(cluster, 2, LARGE)
        commands = [("BLPOP", name, 0.1), ("XREAD", "BLOCK", 100, "STREAMS", name, "$")]
        return lambda _: equal(client.pipeline(commands), [None, None])

    with repeating(*(waiter_of(name) for name in keys(f"timeout{count}", count))):
        yield


# Caches, events and tracking.

def a_full_cache_goes_on_evicting(count: int) -> Iterator[None]:
    limit = 2 * 10**6
    with connect(cluster, 2, CACHE) as r:
        equal(r("CONFIG", "SET", "maxmemory", limit, "maxmemory-policy", "allkeys-lru"), "OK")
        r.pipeline([("SET", f"old{count}:{i}", bytes(1000)) for i in range(2500)])

        def write(n: int) -> None:
            equal(r.pipeline([("SET", f"new{count}:{n}:{i}", bytes(1000)) for i in range(5)]), ["OK"] * 5)
        with repeating(write):
            yield
        eventually("the cache is within its limit, and still holds much",
                   lambda: limit / 2 < int(r.info("memory")["used_memory"]) <= limit and 1000 < r("DBSIZE") <= 2000)
        eventually("DBSIZE counts the keys that are left", lambda: r("DBSIZE") == len(r("KEYS", "*")))


def each_key_expires_once(count: int) -> Iterator[None]:
    """Keys expire all the time, so also while both shards have them. The change stream is watched too."""
    line = [os.path.join(BUILD, "clockwise"), "-p", str(cluster.port(3)), "watch", "--db", str(CACHE), "expiring*"]
    with connect(cluster, 2, CACHE) as r, cluster.redis(3, timeout=3) as listener, \
            subprocess.Popen(line, stdout=subprocess.PIPE, stderr=subprocess.PIPE, bufsize=0) as watch, \
            contextlib.ExitStack() as stack:
        stack.callback(watch.kill)
        assert watch.stdout is not None and watch.stderr is not None and b"watching" in watch.stderr.readline()
        equal(r("CONFIG", "SET", "notify-keyspace-events", "Ex"), "OK")
        listener("SUBSCRIBE", f"__keyevent@{CACHE}__:expired")
        step_downs = total(cluster, "group_step_downs")
        with repeating(lambda n: equal(r("SET", f"expiring{count}:{n}", 1, "PX", 1 + n % 200), "OK")) as calls:
            yield
        ops: dict[str, list[str]] = {f"expiring{count}:{n}": [] for n in range(1, calls[0] + 1)}
        for _ in range(2 * len(ops)):
            change = {"op": "split"}
            while change["op"] == "split":
                assert select.select([watch.stdout], [], [], PATIENCE_S)[0], "the tool prints nothing"
                change = json.loads(watch.stdout.readline())
            ops[change["key"]].append(change["op"])
        equal({key: got for key, got in ops.items() if got not in (["set", "expired"], ["set", "evicted"])}, {})
        # A change of leader may lose an event, but must not repeat one.
        events = []
        with contextlib.suppress(TimeoutError):
            while True:
                events.append(listener.read()[2])
        equal(len(set(events)), len(events))
        assert events and {key.decode() for key in events} <= set(ops), events
        if total(cluster, "group_step_downs") == step_downs:
            equal([key for key, got in ops.items() if "expired" in got and key.encode() not in events], [], "lost:")


class Cache(Redis):
    """A client-side cache."""

    def __init__(self, *options: str) -> None:
        super().__init__(cluster.port(3), timeout=90)
        self.values: dict[bytes, bytes] = {}
        self("HELLO", 3)
        equal(self.pipeline([("SELECT", EVENTS), ("CLIENT", "TRACKING", "ON", *options)]), ["OK", "OK"])

    def read(self) -> Any:
        while self.file.peek(1)[:1] == b">":
            for key in super().read()[1] or list(self.values):
                self.values.pop(key, None)
        return super().read()

    def get(self, key: bytes) -> bytes:
        self("PING")
        if key not in self.values:
            self.values[key] = self("GET", key)
        return self.values[key]


def tracked_keys_are_invalidated(count: int) -> Iterator[None]:
    def user_of(cache: Cache, prefix: str) -> Callable[[int], None]:
        writer, names = connect(cluster, 1, EVENTS), [name.encode() for name in keys(prefix, 8)]

        def step(n: int) -> None:
            value = b"%d.%d" % (count, n)
            writer.pipeline([("SET", name, value) for name in names])
            eventually("the cache has the new values", lambda: all(cache.get(name) == value for name in names))
        return step

    with repeating(user_of(Cache(), "read"), user_of(Cache("BCAST", "PREFIX", "all"), "all")):
        yield


# Reads from followers.

def session(k: int, worker: int, database: int = FOLLOWERS) -> Redis:
    client = connect(cluster, k, database, worker)
    equal(client("READONLY"), "OK")
    return client


def follower_reads() -> int:
    total = 0
    for k in (1, 2, 3):
        with cluster.redis(k) as r:
            total += int(r.info("stats")["follower_reads"])
    return total


def sessions_and_tokens_see_their_writes(count: int) -> Iterator[None]:
    def pair_of(i: int) -> Callable[[int], None]:
        writer, reader = session(*EVERYWHERE[i]), session(*EVERYWHERE[(i + 4) % len(EVERYWHERE)])
        names = keys(f"session{count}.{i}", 8)

        def step(n: int) -> None:
            name = names[n % 8]
            writer("SET", name, n)
            equal(writer("GET", name), b"%d" % n)
            equal(reader.pipeline([("CW.AFTER", writer("CW.TOKEN")), ("GET", name)]), ["OK", b"%d" % n])
        return step

    with repeating(*(pair_of(i) for i in range(len(EVERYWHERE)))):
        yield
        served = follower_reads()
        eventually("replicas serve again", lambda: follower_reads() > served + 100)


def pipelined_reads_never_go_back(count: int) -> Iterator[None]:
    names = keys(f"monotonic{count}", 8)
    writer = connect(cluster, 1, FOLLOWERS)

    def reader_of(k: int, worker: int) -> Callable[[int], None]:
        client, seen = session(k, worker), dict.fromkeys(names, 0)

        def step(_: int) -> None:
            *values, together = client.pipeline([*(("GET", name) for name in names * 8), ("MGET", *names)])
            for name, value in zip(names * 9, values + together):
                assert int(value or 0) >= seen[name], (name, value, seen[name])
                seen[name] = int(value or 0)
        return step

    with repeating(lambda n: writer.pipeline([("SET", name, n) for name in names]),
                   *(reader_of(k, worker) for k, worker in EVERYWHERE)):
        yield


def a_token_from_before_the_split_holds(count: int) -> Iterator[None]:
    names = keys(f"token{count}", count)
    with session(1, 0) as writer:
        writer.pipeline([("SET", name, 1) for name in names])
        token = writer("CW.TOKEN")
    yield
    for k, worker in EVERYWHERE:
        with session(k, worker) as reader:
            equal(reader.pipeline([("CW.AFTER", token), *(("GET", name) for name in names)]), ["OK", *[b"1"] * count])


# Cluster clients.

def masters() -> set[int]:
    with cluster.redis(1) as r:
        ranges = r("CLUSTER", "SLOTS")
    equal(sum(entry[1] - entry[0] + 1 for entry in ranges), SLOTS)
    return {entry[2][1] for entry in ranges}


def cluster_clients_miss_no_key(count: int) -> Iterator[None]:
    names = {b"cluster:%d" % i for i in range(400)}
    with cluster.redis(1) as r:
        r.pipeline([("SET", name, 1) for name in names])

    def shares_keys() -> bool:
        """The leaders move for a while after a split."""
        sizes, found = 0, []
        for port in masters():
            with Redis(port) as master:
                sizes, found = sizes + master("DBSIZE"), found + scan(master)
        return (sizes, sorted(found)) == (len(names), sorted(names))

    eventually("the masters share the keys", shares_keys)
    scanners = [Redis(port) for port in masters()]
    pages = [scanner("SCAN", 0, "COUNT", 20) for scanner in scanners]
    yield
    equal({name for scanner, (cursor, page) in zip(scanners, pages) for name in page + scan(scanner, cursor)}, names)
    eventually("the new masters share the keys", lambda: len(masters()) > len(scanners) and shares_keys())


class Flushes:
    count = 0
    pause_s = 0.0


def split_under_flushes(_: Cluster, database: int, count: int) -> None:
    """A flush sets back the copy of each pair of shards, and the switch. A split stops after 32 setbacks. The flushes
    then slow down, so a split that stops for another reason soon lacks that excuse."""
    with connect(cluster, 1, database) as client:
        def has_split() -> bool:
            before = Flushes.count
            reply = outcome(client, "CW.SHARD", count)
            if reply == "OK":
                return True
            flushes = Flushes.count - before + 1
            assert "clients flushed" in str(reply) and flushes * (count // 2 + 1) > 32, (reply, flushes)
            Flushes.pause_s = 2 * Flushes.pause_s + 0.05
            return False
        eventually("a split ends between two flushes", has_split)
    Flushes.pause_s = 0


def flushes_and_settings_reach_all_shards(count: int) -> Iterator[None]:
    names = keys("flushed", 8)
    with connect(cluster, 2, FLUSHED) as r:
        def step(n: int) -> None:
            equal(r.pipeline([("MSET", *(word for name in names for word in (name, 1))), ("FLUSHALL",),
                              ("EXISTS", *names), ("CONFIG", "SET", "maxmemory", 10**9 + n)]), ["OK", "OK", 0, "OK"])
            equal(r.info("memory")["maxmemory"], str(10**9 + n))
            Flushes.count += 1
            time.sleep(Flushes.pause_s)
        with repeating(step):
            yield


with connect(cluster, 1, EVENTS) as setup:
    setup.pipeline([("SET", name, 0) for prefix in ("read", "all") for name in keys(prefix, 8)])
for number in (FOLLOWERS, LAGGING):
    with connect(cluster, 1, number) as setup:
        equal(setup("CONFIG", "SET", "max-staleness", "60s"), "OK")
pad(LARGE, 1)
pad(EVENTS, 1)
for shard_count in (2, 8):
    across_split(cluster, LARGE, shard_count, (
        large_values_of_every_type_stay_whole, a_value_that_is_renamed_during_the_copy_stays_whole,
        many_connections_get_no_error, timeouts_of_moved_clients_end))
    across_split(cluster, CACHE, shard_count, (a_full_cache_goes_on_evicting, each_key_expires_once))
    across_split(cluster, EVENTS, shard_count, (the_number_of_keys_is_never_wrong, tracked_keys_are_invalidated))
    across_split(cluster, FOLLOWERS, shard_count, (
        sessions_and_tokens_see_their_writes, pipelined_reads_never_go_back, a_token_from_before_the_split_holds))
    across_split(cluster, 0, shard_count, (cluster_clients_miss_no_key,))


@case
def a_worker_that_gossip_has_not_reached_serves_the_new_shards() -> None:
    """Only a worker without a replica of the database learns nothing by itself."""
    def replicas() -> list[dict[str, Any]]:
        return [group for group in cluster.dump(3)["groups"] if group["database"] == LAGGING]

    name = keys("lagging", 2)[1]
    pad(LAGGING, 8)
    gossipd = cluster.children(3)["gossipd"]
    with connect(cluster, 1, LAGGING) as r:
        r.send("CW.SHARD", 2)
        eventually("node 3 has a replica of the new shard", lambda: len(replicas()) == 2)
        os.kill(gossipd, signal.SIGSTOP)
        try:
            equal(r.read(), "OK")
            r("SET", name, "new")
            clients = [session(3, worker, LAGGING) for worker in range(WORKERS)]
            lagging = [client for client in clients if client("CW.SHARD") == [1, 0]]
            assert lagging, "no worker lags"
            equal(lagging[0].pipeline([("CW.AFTER", r("CW.TOKEN")), ("GET", name), ("CW.SHARD",)]),
                  ["OK", b"new", [2, 0]])
            os.kill(cluster.children(3)["worker-%d" % clients.index(lagging[0])], signal.SIGKILL)
            with session(3, clients.index(lagging[0]), LAGGING) as restarted:
                equal(restarted.pipeline([("CW.SHARD",), ("CW.REVISION", "SHARD", 1)]),
                      [[1, 0], r("CW.REVISION", "SHARD", 1)])
        finally:
            os.kill(gossipd, signal.SIGCONT)


@case
def a_follower_that_has_missed_the_split_keeps_tokens_and_the_bound() -> None:
    """The reads wait in the sockets of a frozen node, whose replicas still have the old value and the old map."""
    def has_copy() -> bool:
        return any(group["database"] == FROZEN and group["has_copy"] for group in cluster.dump(3)["groups"])

    name = keys("frozen", 2)[1]
    pad(FROZEN, 8)
    workers = [cluster.children(3)[f"worker-{worker}"] for worker in range(WORKERS)]
    with connect(cluster, 1, FROZEN) as r:
        equal(r.pipeline([("CONFIG", "SET", "max-staleness", "500ms"), ("SET", name, "old")]), ["OK", "OK"])
        plain, with_token = ([session(3, worker, FROZEN) for worker in range(WORKERS)] for _ in range(2))
        r.send("CW.SHARD", 2)
        eventually("node 3 has a part of the copy", has_copy)
        for pid in workers:
            os.kill(pid, signal.SIGSTOP)
        try:
            equal(r.read(), "OK")
            _, token = r.pipeline([("SET", name, "new"), ("CW.TOKEN",)])
            for client in with_token:
                client.send("CW.AFTER", token)
            time.sleep(0.5)  # the bound
            for client in plain + with_token:
                client.send("GET", name)
        finally:
            for pid in workers:
                os.kill(pid, signal.SIGCONT)
    equal([client.read() for client in with_token], ["OK"] * WORKERS)
    equal([client.read() for client in plain + with_token], [b"new"] * 2 * WORKERS)


for shard_count in (2, 8):
    across_split(cluster, FLUSHED, shard_count, (flushes_and_settings_reach_all_shards,), split_under_flushes)
finish()
