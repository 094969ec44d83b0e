#!/usr/bin/env python3
"""READONLY, max-staleness, CW.TOKEN and CW.AFTER in a cluster with one data centre."""
import base64
import contextlib
import time

from lib import Cluster, Error, case, equal, eventually, finish

PLAIN, SHARDED, UNBOUNDED = 1, 2, 3
NODES = (1, 2, 3)
cluster = Cluster(nodes=3, workers=2, options=("partitions=8", "databases=4", "suspicion_timeout=1s"))


def connect(k, database=PLAIN, readonly=True):
    client = cluster.redis(k)
    equal(client("SELECT", database), "OK")
    if readonly:
        equal(client("READONLY"), "OK")
    return client


def write(k, database, *words):
    """Returns the token of the writer."""
    def attempt():
        with connect(k, database, readonly=False) as client:
            return not isinstance(client.pipeline([words])[0], Error) and client("CW.TOKEN")
    return eventually(f"{words[0]} succeeds", attempt)


def refusal(client, *words):
    reply, = client.pipeline([words])
    assert isinstance(reply, Error), reply
    return str(reply)


def served(k):
    return sum(worker["counters"]["group_follower_reads"] for worker in cluster.dump(k)["workers"])


def from_replica(k, client, *words):
    """Repeat a read until a replica has served it."""
    def attempt():
        before = served(k)
        replies = client.pipeline([words])
        return served(k) > before and replies
    return eventually(f"a replica serves {words[0]}", attempt)[0]


@contextlib.contextmanager
def only_node_1():
    for k in (2, 3):
        cluster.run("pause", k)
    try:
        yield
    finally:
        for k in (2, 3):
            cluster.run("resume", k)
        cluster.await_connected()
        write(1, PLAIN, "SET", "healed", 1)


@case
def the_bound_is_a_setting_of_one_database():
    write(1, PLAIN, "CONFIG", "SET", "max-staleness", "600000ms")
    write(1, SHARDED, "CONFIG", "SET", "max-staleness", "10m")
    cluster.shard(SHARDED, 4)
    for database, value in ((PLAIN, b"10m"), (SHARDED, b"10m"), (UNBOUNDED, b"0")):
        with connect(2, database) as client:
            equal(client("CONFIG", "GET", "max-staleness"), [b"max-staleness", value])
    with connect(2) as client:
        for value in ("5", "-1s", "0.5ms", "25h", "", "soon", "99999999999999999999s"):
            assert "such as 500ms or 5s" in refusal(client, "CONFIG", "SET", "max-staleness", value), value
    with cluster.redis(2) as client:
        assert "only a linearizable database" in refusal(client, "CONFIG", "SET", "max-staleness", "5s")
        assert "CW.GET key AFTER" in refusal(client, "CW.TOKEN")


@case
def without_a_bound_readonly_changes_nothing():
    before = served(2)
    with connect(1, UNBOUNDED) as writer, connect(2, UNBOUNDED) as reader:
        for n in range(1, 200):
            equal(writer("INCR", "n"), n)
            equal(reader("GET", "n"), b"%d" % n)
    equal(served(2), before)


@case
def every_node_serves_the_same_replies_as_the_leader():
    write(1, PLAIN, "EVAL", """redis.call('SET', 's', 'text') redis.call('HSET', 'h', 'f', 1)
        redis.call('RPUSH', 'l', 'a', 'b') redis.call('XADD', 'x', '1-1', 'f', 'v') redis.call('PFADD', 'p', 'a', 'b')
        for i = 1, 1000 do redis.call('ZADD', 'z', i, 'm' .. i) end""", 0)
    token = write(1, PLAIN, "SET", "large", "v" * 500000)
    reads = [("GET", "s"), ("MGET", "s", "none"), ("HGETALL", "h"), ("LRANGE", "l", 0, -1), ("XRANGE", "x", "-", "+"),
             ("PFCOUNT", "p"), ("ZRANGE", "z", 0, -1), ("ZRANK", "z", "m500"), ("KEYS", "*"), ("SCAN", 0), ("DBSIZE",),
             ("TTL", "s"), ("GET", "large"), ("GET", "h"), ("SORT_RO", "l", "ALPHA"), ("XREAD", "STREAMS", "x", 0)]
    for k in NODES:
        with connect(k) as client, connect(k, readonly=False) as linearizable:
            equal(client("CW.AFTER", token), "OK")
            got = [from_replica(k, client, *read) for read in reads]
            equal(list(map(str, got)), list(map(str, linearizable.pipeline(reads))))


@case
def the_leader_serves_what_a_replica_should_not():
    large = b"v" * (5 << 20)
    write(1, PLAIN, "SET", "huge", large)
    with connect(2) as client:
        before = served(2)
        equal(client.pipeline([("TOUCH", "s"), ("EVAL_RO", "return redis.call('GET', 's')", 0), ("WATCH", "s"),
                               ("MULTI",), ("GET", "s"), ("EXEC",), ("XREAD", "BLOCK", 1, "STREAMS", "x", "$")]),
              [1, b"text", "OK", "OK", "QUEUED", [b"text"], None])
        assert client("GET", "huge") == large
        equal(client.pipeline([("READWRITE",), ("GET", "s"), ("READONLY",), ("RESET",), ("SELECT", PLAIN),
                               ("GET", "s")])[-1], b"text")
        client.pipeline([("HELLO", 3), ("READONLY",), ("CLIENT", "TRACKING", "ON")])
        equal(client("GET", "s"), b"text")
        equal(served(2), before)
    write(1, PLAIN, "DEL", "huge")


@case
def a_connection_keeps_its_order_and_sees_its_writes():
    for database in (PLAIN, SHARDED):
        with connect(2, database) as client:
            from_replica(2, client, "GET", "own")
            for n in range(1, 100):
                equal((client("INCR", "own"), client("GET", "own")), (n, b"%d" % n))
            equal(client.pipeline([("GET", "own"), ("INCR", "own"), ("GET", "own")] * 50),
                  [reply for n in range(100, 150) for reply in (b"%d" % (n - 1), n, b"%d" % n)])
            equal(client.pipeline([("GET", f"none:{i}") for i in range(3000)], window=3000), [None] * 3000)


@case
def a_token_carries_a_transaction_across_shards_to_another_node():
    keys = [f"key:{i}" for i in range(12)]
    before = served(3)
    with connect(1, SHARDED, readonly=False) as writer:
        for n in range(100):
            equal(writer("MSET", *(word for key in keys for word in (key, n))), "OK")
            with connect(3, SHARDED) as reader:
                equal(reader.pipeline([("CW.AFTER", writer("CW.TOKEN")), *(("GET", key) for key in keys)]),
                      ["OK"] + [b"%d" % n] * len(keys))
    assert served(3) > before


@case
def a_damaged_or_foreign_token_is_refused():
    token = write(1, PLAIN, "SET", "k", 1)
    other = Cluster(nodes=1, workers=1, options=("partitions=8", "databases=2"))
    with other.redis(1) as client:
        client("SELECT", PLAIN)
        eventually("the other cluster serves", lambda: client.pipeline([("SET", "k", 1)]) == ["OK"])
        foreign = client("CW.TOKEN")
    other.destroy()
    with connect(2) as client:
        for damaged in (b"", token[:-1], token + b"A", token.swapcase(), b"cw1." + base64.b64encode(bytes(30000))):
            assert refusal(client, "CW.AFTER", damaged).startswith("BADTOKEN the token is damaged"), damaged
        assert refusal(client, "CW.AFTER", foreign).startswith("BADTOKEN the token is from another cluster")
        client("SELECT", SHARDED)
        assert refusal(client, "CW.AFTER", token).startswith("BADTOKEN the token is from another database")


@case
def a_replica_without_a_majority_serves_within_the_bound_and_hides_expired_keys():
    write(1, PLAIN, "HSETEX", "h", "PX", 3000, "FIELDS", 1, "brief", 1)
    token = write(1, PLAIN, "SET", "brief", 1, "PX", 3000)
    with connect(1) as client:
        equal(client("CW.AFTER", token), "OK")
        from_replica(1, client, "GET", "s")
    with only_node_1(), connect(1) as client:
        equal(client("CW.AFTER", token), "OK")
        equal(from_replica(1, client, "GET", "s"), b"text")
        eventually("the key expires", lambda: client.pipeline([("GET", "brief")]) == [None])
        equal(from_replica(1, client, "HKEYS", "h"), [b"f"])
        assert refusal(client, "SET", "s", "text").startswith(("CLUSTERDOWN", "UNKNOWN"))
        equal(from_replica(1, client, "GET", "s"), b"text")


@case
def it_serves_nothing_beyond_the_bound():
    token = write(1, PLAIN, "CONFIG", "SET", "max-staleness", "1s")
    with connect(1) as client:
        equal(client("CW.AFTER", token), "OK")
        from_replica(1, client, "GET", "s")
        with only_node_1():
            time.sleep(1.5)
            assert refusal(client, "GET", "s").startswith("CLUSTERDOWN")
        equal(from_replica(1, client, "GET", "s"), b"text")


@case
def a_token_from_before_a_forced_recovery_is_refused():
    token = write(1, PLAIN, "SET", "k", 2)
    for k in (2, 3):
        cluster.run("kill", k)
    cluster.force_recover(1, PLAIN)
    fresh = write(1, PLAIN, "SET", "k", 3)
    with connect(1) as client:
        assert refusal(client, "CW.AFTER", token).startswith("BADTOKEN the token is from before a forced recovery")
        equal(client("CW.AFTER", fresh), "OK")
        equal(from_replica(1, client, "GET", "k"), b"3")


finish()
