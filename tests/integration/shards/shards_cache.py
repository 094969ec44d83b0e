#!/usr/bin/env python3
"""maxmemory belongs to the database, however its keys fall into shards. SHARDS sets their number."""
import contextlib
import os
import time
from concurrent.futures import ThreadPoolExecutor

from lib import Cluster, case, equal, eventually, finish
from lib_failover import OPTIONS
from lib_shards import connect, keys, outcome, refused, shard

SHARDS = int(os.environ.get("SHARDS", 8))
LIMIT, VALUE = 1000000, bytes(1000)
TAGS = keys("t", SHARDS)

cluster = Cluster(nodes=3, workers=2, options=(*OPTIONS, "allow_flush=yes"))


def name(number, suffix):
    return f"{{{TAGS[number % SHARDS]}}}{suffix}"


def names(number, count, prefix=""):
    return [name(number, f"{prefix}{i}") for i in range(count)]


def write(r, some, *options):
    equal(set(r.pipeline([("SET", key, VALUE, *options) for key in some])), {"OK"})


def info(r, field):
    """In a transaction with DBSIZE, the command sees all shards at one time."""
    fields = r.pipeline([("MULTI",), ("DBSIZE",), ("CW.DATABASE", "INFO"), ("EXEC",)])[-1][1]
    return fields[fields.index(field.encode()) + 1]


def await_bound(r, limit=LIMIT):
    eventually("the cache is within maxmemory", lambda: info(r, "bytes") <= limit)
    assert info(r, "bytes") > 0.9 * limit, info(r, "bytes")


@contextlib.contextmanager
def emptied(policy):
    with connect(cluster, 2) as r:
        eventually("the database serves", lambda: outcome(r, "FLUSHDB") == "OK")
        equal(r("CONFIG", "SET", "maxmemory", LIMIT, "maxmemory-policy", policy), "OK")
        yield r


@case
def a_split_below_maxmemory_evicts_nothing():
    with emptied("allkeys-lru") as r:
        write(r, names(0, 400))
        equal(r("HSET", name(-1, "hash"), *(word for i in range(400) for word in (i, VALUE))), 400)
        before = info(r, "bytes")
        shard(cluster, 1, SHARDS)
        eventually("the shards have counted their keys", lambda: info(r, "bytes") == before)
        write(r, names(1, 100))
        equal((r("DBSIZE"), info(r, "evicted_keys")), (501, 0))


@case
def one_value_may_take_most_of_maxmemory():
    with emptied("allkeys-lru") as r:
        equal(r("MSET", name(0, "a"), bytes(LIMIT // 2), name(1, "b"), 1), "OK")
        equal(r("APPEND", name(0, "a"), bytes(LIMIT // 4)), 3 * LIMIT // 4)
        refused(r, "maxmemory", "SET", name(2, "c"), bytes(LIMIT))
        equal(r("DBSIZE"), 2)


@case
def a_value_that_moves_between_shards_counts_once():
    move = "redis.call('SET', KEYS[2], redis.call('GET', KEYS[1])) return redis.call('SET', KEYS[1], '')"
    for command in (("RENAME",), ("EVAL", move, 2)):
        with emptied("allkeys-lru") as r:
            write(r, [name(i, i) for i in range(200)])
            equal(r("SET", name(0, "large"), bytes(6 * LIMIT // 10)), "OK")
            evicted = info(r, "evicted_keys")
            for i in range(2 * SHARDS):
                equal(r(*command, name(i, "large"), name(i + 1, "large")), "OK")
            equal(info(r, "evicted_keys"), evicted)


@case
def room_that_one_shard_frees_is_there_for_another():
    with emptied("noeviction") as r:
        for number, command in enumerate((("DEL", *names(0, 900)), ("FLUSHDB",))):
            write(r, names(number, 800))
            r.pipeline([("SET", key, VALUE) for key in names(number, 1100)])
            refused(r, "OOM", "SET", name(number + 1, "new"), bytes(LIMIT // 20))
            r(*command)
        write(r, names(2, 950))


@case
def no_path_writes_far_beyond_maxmemory():
    chunk, source = os.urandom(2000), name(0, "set")
    script = "redis.call('INCR', KEYS[1]) return redis.call('RPUSH', ARGV[1], ARGV[2])"
    paths = {
        "SET": lambda i: [("SET", name(i, i), chunk)],
        "MSET": lambda i: [("MSET", name(i, i), chunk, name(i + 1, i), chunk)],
        "MULTI": lambda i: [("MULTI",), ("INCR", name(i, "n")), ("SET", name(i + 1, i), chunk), ("EXEC",)],
        "EVAL": lambda i: [("EVAL", script, 1, name(i, "n"), name(3, i), chunk)],
        "SETRANGE": lambda i: [("SETRANGE", name(i, i), 40000, "x")],
        "COPY": lambda i: [("COPY", source, name(i, i))],
        "SUNIONSTORE": lambda i: [("SUNIONSTORE", name(i, i), source)],
        "RESTORE": lambda i: [("RESTORE", name(i, i), 0, dump)],
    }

    def flood(client):
        with connect(cluster, 1 + client % 3) as c:
            return c.pipeline([command for i in range(16) for command in path(16 * client + i)])
    for label, path in paths.items():
        with emptied("noeviction") as r, ThreadPoolExecutor(12) as pool:
            equal(r.pipeline([("SADD", source, chunk), ("SET", name(2, "most"), bytes(LIMIT - 50000))]), [1, "OK"])
            dump = r("DUMP", source)
            errors = {str(reply) for replies in pool.map(flood, range(12)) for reply in replies
                      if isinstance(reply, Exception)}
            assert errors and all("maxmemory" in error for error in errors), (label, errors)
            assert LIMIT - 2 < info(r, "bytes") < 1.15 * LIMIT, (label, info(r, "bytes"))


@case
def transactions_do_not_outrun_eviction():
    script = "for _, key in ipairs(KEYS) do redis.call('SETRANGE', key, 4000, 'x') end"

    def flood(client):
        peak = 0
        with connect(cluster, 1 + client % 3) as c:
            for i in range(3):
                some = [name(number, f"{client}:{i}") for number in range(SHARDS)]
                equal(*((c("EVAL", script, len(some), *some), None) if client % 2 else
                        (c("MSET", *(word for key in some for word in (key, bytes(4000)))), "OK")))
                if client % 8 == 0:
                    peak = max(peak, info(c, "bytes"))
        return peak
    with emptied("allkeys-lru") as r, ThreadPoolExecutor(32) as pool:
        write(r, [name(i, i) for i in range(950)])
        peak = max(pool.map(flood, range(32)))
        print(f"# at most {peak} bytes")
        assert peak < 1.2 * LIMIT, peak


@case
def idle_shards_give_up_their_old_keys():
    for policy, options in (("allkeys-lru", ()), ("allkeys-lfu", ()), ("volatile-lru", ()),
                            ("volatile-ttl", ("EX", 9000))):
        with emptied(policy) as r:
            write(r, names(0, 450) + names(1, 450), "EX", 3000)
            time.sleep(0.5)
            write(r, names(2, 600), *options)
            await_bound(r)
            assert r("EXISTS", *names(2, 600)) > 550, policy


@case
def locks_on_all_keys_do_not_stop_a_cache():
    def run(client):
        with connect(cluster, 1 + client % 3) as c:
            return {outcome(c, "MSET", name(i, client), bytes(50000), name(i + 1, f"{client}:{i}"), bytes(50000))
                    if client < 6 else c("DBSIZE") >= 0 for i in range(15)}
    with emptied("allkeys-lru") as r, ThreadPoolExecutor(9) as pool:
        write(r, names(0, 990))
        equal(set().union(*pool.map(run, range(9))), {"OK", True})
        eventually("the cache is within maxmemory", lambda: info(r, "bytes") <= LIMIT)


@case
def all_nodes_show_the_same_sum_after_maxmemory_is_lowered():
    with emptied("allkeys-random") as r:
        for _ in range(5):
            equal(r("CONFIG", "SET", "maxmemory", LIMIT), "OK")
            write(r, [name(i, i) for i in range(1500)])
            await_bound(r)
            equal(r("CONFIG", "SET", "maxmemory", LIMIT // 2), "OK")
            await_bound(r, LIMIT // 2)
        for k in (1, 2, 3):
            with connect(cluster, k) as c:
                eventually("INFO agrees", lambda: int(c.info("memory")["used_memory"]) == info(r, "bytes") and
                           int(c.info("stats")["evicted_keys"]) == info(r, "evicted_keys"))


@case
def reads_at_followers_and_across_shards_count_as_uses():
    def frequency(key):
        return r("OBJECT", "FREQ", key)

    def served_by_replica(key):
        before = c.info("stats")["follower_reads"]
        return c("GET", key) == VALUE and c.info("stats")["follower_reads"] != before
    with emptied("allkeys-lfu") as r:
        equal(r("CONFIG", "SET", "max-staleness", "60s"), "OK")
        for k in (1, 2, 3):
            probe, hidden, read, across = names(1, 4, f"{k}:")
            write(r, (hidden, read, across, probe))
            with connect(cluster, k) as c:
                equal(c.pipeline([("READONLY",), ("CLIENT", "NO-TOUCH", "ON")]), ["OK", "OK"])
                eventually("the replica serves", lambda: served_by_replica(probe))
                c.pipeline([("GET", hidden), ("MGET", hidden, name(2, 0)), ("CLIENT", "NO-TOUCH", "OFF")])
                eventually("the reads count", lambda: served_by_replica(read) and frequency(read) > 5)
                eventually("so does MGET", lambda: c("MGET", across, name(2, 0)) and frequency(across) > 5)
                c.pipeline([("CLIENT", "NO-TOUCH", "ON"), ("MSET", hidden, 1, name(2, 0), 1)])
                assert frequency(hidden) <= 5


@case
def the_bound_holds_after_a_failover():
    with emptied("noeviction") as r:
        write(r, [name(i, i) for i in range(500)])
        cluster.run("kill", 1)
        eventually("all shards serve", lambda: outcome(r, "DBSIZE") == 500)
        write(r, names(3, 450, "new"))
        r.pipeline([("SET", name(i, f"more{i}"), VALUE) for i in range(500)])
        assert LIMIT - 2 < info(r, "bytes") < 1.15 * LIMIT, info(r, "bytes")


finish()
