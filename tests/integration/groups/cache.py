#!/usr/bin/env python3
"""A database as a cache, and the settings that databases keep in their logs, through real nodes."""
import os
import subprocess
import tempfile

import lib_redis_server
from lib import BUILD, Cluster, Error, Redis, case, equal, eventually, finish, skip
from lib_failover import NODES, OPTIONS, connect, healthy_leader, others, replica

cluster = Cluster(nodes=3, workers=2, options=OPTIONS)
VALUE = b"v" * 995
SETTINGS = {b"maxmemory": b"100000", b"maxmemory-policy": b"allkeys-lru", b"notify-keyspace-events": b"eE"}
SHEBANG = "#!lua%s\nreturn redis.call(unpack(ARGV))"
WHILE_FULL = [
    ("SET", "k", 1), ("GET", "a"), ("RPUSH", "list", 1), ("BLMOVE", "list", "other", "LEFT", "LEFT", 0),
    ("LPOP", "list"), ("EXPIRE", "a", 1000), ("RENAME", "a", "b"), ("DEL", "none"),
    ("EVAL", "return redis.call('GET', 'b')", 0), ("EVAL", "return redis.pcall('SET', 'k', 1)", 0),
    ("EVAL", "redis.call('DEL', 'none') return redis.call('SET', 'k', 1)", 0),
    ("EVAL", SHEBANG % "", 0, "GET", "b"), ("EVAL", SHEBANG % " flags=no-writes", 0, "GET", "b"),
    ("EVAL", SHEBANG % " flags=allow-oom", 0, "SET", "k", 2), ("EVAL_RO", SHEBANG % " flags=no-writes", 0, "GET", "k"),
    ("CONFIG", "SET", "maxmemory", "1.5mb"), ("CONFIG", "SET", "maxmemory", 0, "maxmemory-policy", "lru"),
    ("CONFIG", "GET", "maxmemory"), ("CONFIG", "SET", "maxmemory", "2k"), ("CONFIG", "GET", "maxmemory")]


def tool(port, *words):
    done = subprocess.run([os.path.join(BUILD, "clockwise"), "-p", str(port), *map(str, words)],
                          capture_output=True, text=True)
    return done.returncode, done.stdout + done.stderr


def settings(client):
    pairs = client("CONFIG", "GET", *SETTINGS)
    return dict(zip(pairs[::2], pairs[1::2]))


def fill(client, prefix, count):
    equal(client.pipeline([("SET", f"{prefix}{i:04}", VALUE) for i in range(count)]), ["OK"] * count)


def refusal(client, *words):
    reply, = client.pipeline([words])
    assert isinstance(reply, Error), reply
    return str(reply)


def replies_while_full(client):
    client.pipeline([("SET", "a", 1), ("RPUSH", "list", 1, 2), ("CONFIG", "SET", "maxmemory", 1)])
    return [str(reply) for reply in client.pipeline(WHILE_FULL)]


if lib_redis_server.installed():
    @case
    def a_full_database_refuses_what_redis_refuses():
        with lib_redis_server.running() as port, Redis(port) as redis, cluster.redis(1) as client:
            client("SELECT", 2)
            equal(replies_while_full(client), replies_while_full(redis))
            client("CONFIG", "SET", "maxmemory", 1)
            replies = client.pipeline([("MULTI",), ("DEL", "b"), ("SET", "k", 3), ("EXEC",), ("EXISTS", "b")])
            assert str(replies[3]).startswith("EXECABORT Transaction discarded because of: OOM"), replies
            equal(replies[4], 1)
            client("CONFIG", "SET", "maxmemory", 0)
else:
    skip("a full database refuses what redis refuses", "redis-server is not installed")


@case
def settings_apply_to_one_database_and_every_node_shows_them_at_once():
    with connect(cluster, 1) as client, cluster.redis(2) as available:
        assert "allow_flush" in refusal(client, "FLUSHDB")
        _, flush, queued, execute = client.pipeline([("MULTI",), ("FLUSHDB",), ("SET", "aborted", 1), ("EXEC",)])
        assert "allow_flush" in str(flush) and queued == "QUEUED", (flush, queued)
        assert str(execute).startswith("EXECABORT"), execute
        assert "allow_flush" in refusal(client, "EVAL", "return redis.call('FLUSHDB')", 0)
        equal(client("CONFIG", "SET", "maxmemory", "100k", "maxmemory-policy", "allkeys-lru"), "OK")
        assert "use database 1" in refusal(available, "CONFIG", "SET", "maxmemory", "1mb")
        equal(available("CONFIG", "SET", "maxmemory-policy", "noeviction", "notify-keyspace-events", "Ee"), "OK")
        equal(settings(available), {**SETTINGS, b"maxmemory": b"0", b"maxmemory-policy": b"noeviction"})
    for k in NODES:
        with connect(cluster, k) as client:
            equal(settings(client), SETTINGS)
            client("SELECT", 2)
            equal(settings(client), {**SETTINGS, b"maxmemory": b"0", b"maxmemory-policy": b"noeviction"})


@case
def the_tool_sets_one_database():
    port = cluster.port(3)
    equal(tool(port, "database", "set", 2, "notify-keyspace-events", "Kg"), (0, "OK\n"))
    for status, words in ((1, (2, "maxmemory", "much")), (1, (0, "maxmemory", 1)), (1, (9, "maxmemory", 1)),
                          (64, ("x", "maxmemory", 1)), (64, (2, "maxmemory"))):
        equal(tool(port, "database", "set", *words)[0], status, words)
    with connect(cluster, 1) as client:
        equal(settings(client), SETTINGS)
        client("SELECT", 2)
        equal(settings(client)[b"notify-keyspace-events"], b"gK")


@case
def a_cache_evicts_and_says_so_also_after_a_failover():
    leader = healthy_leader(cluster)
    first, second = others(leader)
    with connect(cluster, first) as client, connect(cluster, second) as listener:
        fill(client, "a", 100)
        listener("SUBSCRIBE", "__keyevent@1__:evicted")
        cluster.run("kill", leader)
        revision = client("CW.REVISION")
        fill(client, "b", 50)
        evicted = [change[1] for change in client("CW.CHANGES", revision, "COUNT", 1000)[1] if change[2] == b"evicted"]
        equal([listener.read()[2] for _ in range(50)], evicted)
        memory = client.info("memory")
        equal([memory[name] for name in ("used_memory", "maxmemory", "maxmemory_policy")],
              ["100000", "100000", "allkeys-lru"])
        equal(client.info("stats")["evicted_keys"], "50")
        assert refusal(client, "SET", "large", VALUE * 101).startswith("OOM")
        equal(client("DBSIZE"), 100)
    cluster.run("start", leader)
    eventually("the restarted replica shows the bytes", lambda: replica(cluster, leader).get("data_bytes") == 100000)


@case
def after_no_touch_only_touch_counts_as_a_use():
    with connect(cluster, 1) as client:
        client("SELECT", 2)
        client("CONFIG", "SET", "maxmemory", "1mb", "maxmemory-policy", "allkeys-lfu")
        client("SET", "quiet", 1)
        client("CLIENT", "NO-TOUCH", "ON")
        assert b" flags=T " in client("CLIENT", "INFO")
        client.pipeline([("GET", "quiet"), ("MULTI",), ("GET", "quiet"), ("EXEC",),
                         ("EVAL", "redis.call('GET', 'quiet')", 0)])
        equal(client.pipeline([("OBJECT", "FREQ", "quiet"), ("TOUCH", "quiet"), ("OBJECT", "FREQ", "quiet")]),
              [5, 1, 6])
        client.pipeline([("DEL", "quiet"), ("CONFIG", "SET", "maxmemory", 0, "maxmemory-policy", "noeviction")])


@case
def a_backup_restores_the_settings_and_the_count():
    with connect(cluster, 1) as client, tempfile.TemporaryDirectory() as folder:
        equal(client("FLUSHDB"), "OK")
        client("HSET", "hash", *(word for i in range(200) for word in (i, "value")))
        used = client.info("memory")["used_memory"]
        equal(tool(cluster.port(1), "backup", folder)[0], 0)
        equal(client.pipeline([("MULTI",), ("FLUSHDB", "ASYNC"), ("EXEC",)])[2], ["OK"])
        equal(client("EVAL", "return redis.call('FLUSHDB')", 0), "OK")
        client("CONFIG", "SET", "maxmemory", 0, "maxmemory-policy", "noeviction", "notify-keyspace-events", "")
        status, output = tool(cluster.port(1), "restore", "--replace", folder)
        equal((status, client("CONFIG", "GET", "maxmemory")[1]), (0, b"0"))
        advice = output.split("run clockwise ")[1].splitlines()[0]
        equal(tool(cluster.port(1), *advice.split())[0], 0)
        equal(settings(client), SETTINGS)
        eventually("the restored keys are counted", lambda: client.info("memory")["used_memory"] == used)


finish()
