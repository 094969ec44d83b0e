#!/usr/bin/env python3
"""Publish/subscribe and keyspace events across the workers of three nodes."""
import contextlib
import itertools
import threading

import lib_redis_server
from lib import Cluster, Error, NoAnswer, Redis, case, equal, eventually, finish, skip
from lib_failover import NODES, OPTIONS, connect, healthy_leader, others, settled_leader

cluster = Cluster(nodes=3, workers=2, options=[*OPTIONS, "script_timeout=60s"])
WORKERS = [(k, i) for k in NODES for i in range(2)]

CONVERSATION = [
    ("UNSUBSCRIBE", 1), ("SUBSCRIBE a b a", 3), ("PSUBSCRIBE a* [", 2), ("SSUBSCRIBE a", 1), ("PING", 1), ("PING x", 1),
    ("PUBSUB NUMSUB a none", 1), ("PUBSUB SHARDCHANNELS", 1), ("PUBSUB NUMPAT", 1), ("PUBSUB CHANNELS b*", 1),
    ("PUBSUB CHANNELS a b", 1), ("PUBSUB SHARDNUMSUB a b", 1), ("UNSUBSCRIBE b none", 2), ("PUNSUBSCRIBE [", 1),
    ("SUNSUBSCRIBE", 1), ("PUNSUBSCRIBE", 1), ("UNSUBSCRIBE", 1), ("PUBLISH a", 1), ("PUBLISH a x", 1),
    ("CONFIG SET notify-keyspace-events Q", 1), ("CONFIG SET notify-keyspace-events mgKE$", 1),
    ("CONFIG GET notify-keyspace-events", 1)]
WRITES = [
    "SET k 1", "SET k 1 EX 100", "SET k 2 NX", "INCR k", "DECRBY k 2", "INCRBYFLOAT k 0.5", "APPEND k x", "GETSET k 1",
    "SETRANGE k 1 y", "SETBIT k 0 1", "SETBIT k 0 1", "BITFIELD k SET u8 0 3", "BITOP NOT b k", "BITOP OR b none",
    "EXPIRE k 100", "PERSIST k", "PERSIST k", "GETEX k EX 50", "GETEX k PERSIST", "RENAME k r", "COPY r c", "GETDEL c",
    "MSET m 1 r 2", "SETEX m 100 v", "GET none", "MGET r none", "EXISTS none", "EXPIRE m -1", "DEL r none",
    "TTL none", "TYPE none", "GETDEL none", "GETEX none", "GETSET g 1"]


def subscriber(k, worker, *command):
    client = connect(cluster, k, worker)
    equal(client(*command)[2], 1)
    return client


def everyone_counts(channel, count):
    for k, worker in WORKERS:
        with connect(cluster, k, worker) as r:
            eventually("the count arrives", lambda: r("PUBSUB", "NUMSUB", channel)[1] == count)


@case
def every_worker_reaches_every_subscriber_in_order():
    healthy_leader(cluster)
    with contextlib.ExitStack() as stack:
        listeners = [stack.enter_context(subscriber(k, i, "SUBSCRIBE", "news")) for k, i in WORKERS]
        patterned = stack.enter_context(subscriber(1, 0, "PSUBSCRIBE", "n?ws"))
        sharded = stack.enter_context(subscriber(2, 1, "SSUBSCRIBE", "news"))
        everyone_counts("news", 6)
        for k, i in WORKERS:
            with connect(cluster, k, i) as r:
                equal(r.pipeline([("PUBLISH", "news", n) for n in range(200)]), [7] * 200)
                equal(r("SPUBLISH", "news", k), 1)
            for listener in listeners:
                equal([listener.read() for _ in range(200)], [[b"message", b"news", b"%d" % n] for n in range(200)])
            equal([patterned.read() for _ in range(200)][-1], [b"pmessage", b"n?ws", b"news", b"199"])
            equal(sharded.read(), [b"smessage", b"news", b"%d" % k])
    everyone_counts("news", 0)


@case
def a_cluster_client_counts_each_subscriber_once():
    with contextlib.ExitStack() as stack:
        listeners, nodes = ([stack.enter_context(Redis(cluster.port(k) + 1 + i)) for k, i in WORKERS] for _ in range(2))
        for r in listeners[:3]:
            r.pipeline([("SUBSCRIBE", "sum"), ("PSUBSCRIBE", "su?"), ("SSUBSCRIBE", "sum")])
        everyone_counts("sum", 3)
        for r, own in zip(nodes, (1, 1, 1, 0, 0, 0)):
            for kind in "", "SHARD":
                equal(r("PUBSUB", kind + "NUMSUB", "sum")[1], own)
                equal(r("PUBSUB", kind + "CHANNELS", "sum"), [b"sum"] * own)
            eventually("only its own pattern", lambda: r("PUBSUB", "NUMPAT") == own)
            equal(r.info("stats")["pubsub_patterns"], str(own))
            eventually("only its own client", lambda: len(r("CLIENT", "LIST", "TYPE", "pubsub").splitlines()) == own)
            equal(r.pipeline([("PUBLISH", "sum", "x"), ("SPUBLISH", "sum", "x")]), [2 * own, 3])
            equal([listeners[0].read()[0] for _ in range(3)], [b"message", b"pmessage", b"smessage"])
        with cluster.redis(3) as front:
            equal(front.pipeline([("PUBSUB", "NUMSUB", "sum"), ("PUBLISH", "sum", "x")]), [[b"sum", 3], 6])


@case
def a_confirmed_subscription_is_known_to_the_other_nodes():
    with connect(cluster, 1, 1) as listener, connect(cluster, 3, 0) as r:
        for n in range(50):
            listener("SUBSCRIBE", n)
            equal(r("PUBLISH", n, "x"), 1)
            equal(listener.read()[2], b"x")
            listener("UNSUBSCRIBE")
            equal(r("PUBLISH", n, "x"), 0)


@case
def a_push_does_not_wait_for_a_blocking_command():
    with connect(cluster, 2, 1) as listener, connect(cluster, 1) as r, cluster.redis(2) as observer:
        listener("HELLO", 3)
        listener("SUBSCRIBE", "wake")
        listener.send("BLPOP", "jobs", 0)
        eventually("the client waits", lambda: observer.info("clients")["blocked_clients"] == "1")
        equal(r("PUBLISH", "wake", "up"), 1)
        equal(listener.read(), [b"message", b"wake", b"up"])
        r("LPUSH", "jobs", "job")
        equal(listener.read(), [b"jobs", b"job"])


@case
def a_fast_publisher_is_throttled_and_loses_nothing():
    body, count = b"x" * (1 << 20), 24
    with subscriber(2, 0, "SUBSCRIBE", "bulk") as listener, connect(cluster, 1) as r:
        sender = threading.Thread(target=r.sock.sendall, args=(r.encode(("PUBLISH", "bulk", body)) * count,))
        sender.start()
        equal([listener.read()[2] == body for _ in range(count)], [True] * count)
        sender.join()


@case
def a_subscriber_that_never_reads_is_disconnected_and_its_backlog_is_freed():
    body = b"x" * (1 << 20)
    with subscriber(1, 0, "SUBSCRIBE", "ignored") as deaf, connect(cluster, 1, 0) as r:
        # The limit is 32 MiB, and the kernel's socket buffers take some more.
        assert any(r("PUBLISH", "ignored", body) == 0 for _ in range(80)), "it is still subscribed"
        with contextlib.suppress(ConnectionResetError):
            while deaf.sock.recv(1 << 20):
                pass
        eventually("the backlog is freed", lambda: int(r.info("clients")["client_reply_memory"]) < 8 << 20)


@case
def only_committed_transactions_and_scripts_publish():
    with subscriber(3, 1, "SUBSCRIBE", "done") as listener, connect(cluster, 1) as r, connect(cluster, 2) as other:
        everyone_counts("done", 1)
        r("WATCH", "w")
        other("SET", "w", 1)
        equal(r.pipeline([["MULTI"], ["PUBLISH", "done", "aborted"], ["EXEC"]])[-1], None)
        r.send("EVAL", "local m = ('x'):rep(2^20) for i = 1, 145 do redis.call('publish', 'done', m) end", 0)
        assert "publishes too much" in str(r.read_inner())
        equal(r.pipeline([["MULTI"], ["PUBLISH", "done", "exec"], ["INCR", "w"], ["EXEC"]])[-1], [1, 2])
        equal(listener.read()[2], b"exec")
        equal(r("EVAL", "return {redis.call('publish', 'done', 'script'), redis.call('pubsub', 'numpat')}", 0), [1, 0])
        equal(listener.read()[2], b"script")


def transcript(r, listener):
    """The replies to CONVERSATION in both protocols, and the events of WRITES."""
    said = []
    for protocol in (3, 2):
        r("HELLO", protocol)
        for line, replies in CONVERSATION:
            r.send(*line.split())
            said += [(line, str(r.read_inner()).split(" - ")[0]) for _ in range(replies)]
    r("CONFIG", "SET", "notify-keyspace-events", "KEAnm")
    listener("PSUBSCRIBE", "__key*")
    r.pipeline([line.split() for line in [*WRITES, "SET last 1 PX 1"]])
    while said[-1] != [b"__keyevent@1__:expired", b"last"]:
        said.append(listener.read()[2:])
    r("CONFIG", "SET", "notify-keyspace-events", "")
    return said


if lib_redis_server.installed():
    @case
    def replies_and_keyspace_events_are_those_of_redis():
        with lib_redis_server.running("--databases", "2") as port, Redis(port) as r, Redis(port) as listener:
            r("SELECT", 1)
            theirs = transcript(r, listener)
        follower = others(healthy_leader(cluster))[0]
        with connect(cluster, follower, 0) as r, connect(cluster, follower, 0) as listener:
            ours = transcript(r, listener)
        equal([pair for pair in zip(ours, theirs) if pair[0] != pair[1]][:3], [])
else:
    skip("replies and keyspace events are those of redis", "redis-server is not installed")


@contextlib.contextmanager
def publishing(k, database, command):
    """Sends command(N) for rising N through node K. Yields the numbers that have been acknowledged."""
    acknowledged, stop = set(), threading.Event()

    def run():
        with cluster.redis(k) as r, contextlib.suppress(OSError, NoAnswer):
            r("SELECT", database)
            for first in itertools.count(0, 50):
                numbers = range(first, first + 50)
                replies = r.pipeline([command(n) for n in numbers])
                acknowledged.update(n for n, reply in zip(numbers, replies) if not isinstance(reply, Error))
                if stop.is_set():
                    return

    thread = threading.Thread(target=run)
    thread.start()
    try:
        eventually("messages flow", lambda: acknowledged)
        yield acknowledged
    finally:
        stop.set()
        thread.join()


def script(n):
    return "EVAL", "redis.call('incr', KEYS[1]) redis.call('incr', KEYS[2]) " \
        "redis.call('publish', 'jobs', ARGV[1])", 2, "a", "b", n


def await_disconnect(listener):
    with contextlib.suppress(ConnectionError, NoAnswer):
        while True:
            listener.read()


@case
def a_subscriber_misses_nothing_when_the_leader_stops():
    leader = settled_leader(cluster)
    first, second = others(leader)
    with subscriber(first, 0, "SUBSCRIBE", "jobs") as listener:
        with publishing(second, 1, script) as acknowledged:
            cluster.run("stop", leader)
        while acknowledged:
            acknowledged.discard(int(listener.read()[2]))
        equal(listener("SUBSCRIBE", "later")[-1], 2)
    cluster.run("start", leader)
    cluster.await_connected()


@case
def subscribers_outlive_the_leader_and_hear_its_successor_and_its_restart():
    """This leader has had no messages."""
    leader = settled_leader(cluster)
    healthy_leader(cluster)
    first, second = others(leader)
    with connect(cluster, first, 0) as listener, connect(cluster, second) as r:
        listener("CONFIG", "SET", "notify-keyspace-events", "Ex")
        listener("SUBSCRIBE", "__keyevent@1__:expired")
        with subscriber(leader, 0, "SUBSCRIBE", "doomed"):
            cluster.run("kill", leader)
        eventually("its subscribers no longer count", lambda: r("PUBLISH", "doomed", "x") == 0)
        equal(r("SET", "brief", 1, "PX", 1), "OK")
        equal(listener.read()[2], b"brief")
        equal(listener("SUBSCRIBE", "back")[2], 2)
        cluster.run("start", leader)
        with connect(cluster, leader, 1) as back:
            eventually("it learns the subscription", lambda: back("PUBSUB", "NUMSUB", "back")[1] == 1)
            equal(listener("SUBSCRIBE", "again")[2], 3)
            equal(back("PUBLISH", "back", "hello"), 1)
        equal(listener.read()[2], b"hello")


def shard_leader(database, shard):
    return eventually("the preferred leader leads", lambda: next((
        k for k in NODES for g in cluster.dump(k)["groups"] if g["role"] == "leader"
        and (g["database"], g["shard"]) == (database, shard) and g["members"][0]["name"] == f"node{k}"), 0))


@case
def the_next_leader_disconnects_subscribers_but_not_those_of_sentinel():
    """The messages are for nobody, so only the leader's mark reveals that some may be lost."""
    cluster.shard(2, 2)
    for database in (1, 2):
        leader = shard_leader(database, 0)
        first, second = others(leader)
        with subscriber(first, 0, "SUBSCRIBE", "other") as listener, cluster.redis(first) as sentinel:
            sentinel("SUBSCRIBE", "+switch-master")
            with publishing(second, database, script):
                cluster.run("kill", leader)
            await_disconnect(listener)
            while (reply := sentinel("PING"))[0] != b"pong":
                equal(reply[1], b"+switch-master")
        cluster.run("start", leader)
        cluster.await_connected()


@case
def a_transaction_across_shards_publishes_although_its_coordinator_crashes():
    leaders = {shard_leader(2, shard) for shard in (0, 1)}
    coordinator, other = min(set(NODES) - leaders), min(leaders)
    cluster.retry(other, 2, "DEL", "a", "b")
    with subscriber(other, 0, "SUBSCRIBE", "jobs") as listener:
        with publishing(coordinator, 2, script):
            cluster.run("kill", coordinator)
        for _ in range(int(cluster.retry(other, 2, "MGET", "a", "b")[0])):
            equal(listener.read()[1], b"jobs")


finish()
