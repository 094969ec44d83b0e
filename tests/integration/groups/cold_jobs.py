#!/usr/bin/env python3
"""The jobs of the groups under CLOCKWISE_STRICT_READS: every page is cold, and a worker aborts if its event loop
could wait for the disk. Each case first moves the rows that it needs into the files."""
import os
import subprocess

from lib import BUILD, PATIENCE_S, Cluster, case, equal, eventually, finish
from lib_failover import DATABASE, NODES, connect, counter, healthy_leader, others, replica, total
from lib_runs import padded

OPTIONS = ["partitions=8", "databases=2", "request_timeout=60s", "segment_size=4mb", "flush_age=100ms"]
KEYS = [b"key:%d" % i for i in range(600)]
# It computes for longer than a time slice, so it is suspended before its first read.
LONG = "for i = 1, 1000000 do end "

os.environ["CLOCKWISE_STRICT_READS"] = "1"
cluster = Cluster(nodes=3, workers=1, options=OPTIONS)


def value(key):
    return padded(key, 1500)


def call(*words, k=1):
    with connect(cluster, k) as r:
        return r(*words)


def tool(k, *words):
    done = subprocess.run([os.path.join(BUILD, "clockwise"), "-p", str(cluster.port(k)), *words], capture_output=True,
                          text=True, timeout=PATIENCE_S)
    equal(done.returncode, 0, done.stdout + done.stderr)


def flush():
    for k in NODES:
        # A compaction flushes only the replicas that have a file.
        eventually("the first flush", lambda: counter(cluster, k, "group_flushes") > 0)
        tool(k, "compact", "--space-only")


def assert_intact():
    assert call("MGET", *KEYS) == [value(key) for key in KEYS]


def await_blocked(k, count):
    with cluster.redis(k) as r:
        eventually("the clients wait", lambda: int(r.info("clients")["blocked_clients"]) == count)


@case
def a_suspended_script_waits_for_its_pages():
    call("MSET", *(word for key in KEYS for word in (key, value(key))))
    call("ZADD", "board", *(word for i, key in enumerate(KEYS) for word in (i * 7 % len(KEYS), value(key))))
    flush()
    equal(sorted(call("EVAL", LONG + "return redis.call('KEYS', 'key:*')", 0)), sorted(KEYS))
    ranked = [value(key) for key in sorted(KEYS, key=lambda key: int(key[4:]) * 7 % len(KEYS))]
    assert call("EVAL", LONG + "return redis.call('ZRANGE', 'board', 0, -1)", 0) == ranked
    add = "for i = 0, 99 do redis.call('INCRBY', 'bytes', #redis.call('GET', 'key:' .. i)) end"
    call("EVAL", LONG + add, 0)
    equal(call("GET", "bytes"), b"150000")
    eventually("the nodes count their fetches", lambda: total(cluster, "cold_fetches") > 0)


@case
def waiters_and_leases_outlast_a_failover_and_a_snapshot_refills_the_old_leader():
    old = healthy_leader(cluster)
    k = others(old)[0]
    call("XGROUP", "CREATE", "stream", "group", "$", "MKSTREAM")
    with connect(cluster, k) as mover, connect(cluster, k) as consumer, connect(cluster, k) as reader:
        mover.send("BLMOVE", "queue", "done", "LEFT", "LEFT", 0)
        consumer.send("XREADGROUP", "GROUP", "group", "c", "BLOCK", 0, "STREAMS", "stream", ">")
        reader.send("XREAD", "BLOCK", 0, "STREAMS", "stream", 0)
        await_blocked(k, 3)
        # One script, so that no stall ends the lease before it has its key.
        call("EVAL", "redis.call('SET', 'leased', 1) "
             "redis.call('CW.LEASE', 'ATTACH', redis.call('CW.LEASE', 'GRANT', 3000), 'leased')", 0)
        flush()
        cluster.run("kill", old)
        call("RPUSH", "queue", "job", k=k)
        call("XADD", "stream", "1-1", "f", "v", k=k)
        equal(mover.read(), b"job")
        for client in (consumer, reader):
            equal(client.read(), [[b"stream", [[b"1-1", [b"f", b"v"]]]]])
    cluster.run("wipe", old)
    cluster.run("start", old)
    cluster.await_connected()
    eventually("the lease ends", lambda: call("EXISTS", "leased", k=k) == 0)
    healthy_leader(cluster)
    eventually("a snapshot is installed", lambda: counter(cluster, old, "group_snapshots") > 0)
    eventually("the new replica counts its keys", lambda: replica(cluster, old)["keys"] == call("DBSIZE", k=k))
    assert_intact()


@case
def a_follower_serves_reads():
    call("CONFIG", "SET", "max-staleness", "60s")
    flush()
    k = others(healthy_leader(cluster))[0]
    with connect(cluster, k) as r:
        r("READONLY")
        eventually("a replica serves a read",
                   lambda: r("GET", KEYS[0]) == value(KEYS[0]) and counter(cluster, k, "group_follower_reads") > 0)


@case
def shards_are_split_off_and_run_transactions_after_a_restart():
    cluster.shard(DATABASE, 2)
    call("MSET", "a", 1, "b", 2)
    flush()
    cluster.run("down")
    cluster.up(3, 1, OPTIONS)
    equal(call("EVAL", "return redis.call('INCRBY', KEYS[1], redis.call('INCR', KEYS[2]))", 2, "a", "b"), 4)
    assert_intact()


@case
def the_shards_are_backed_up_and_restored():
    tool(1, "backup", cluster.dir + "/backup")
    call("DEL", *KEYS[:100])
    flush()
    tool(1, "restore", "--replace", cluster.dir + "/backup")
    assert_intact()


finish()
