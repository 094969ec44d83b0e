#!/usr/bin/env python3
"""The figures of a cache in INFO, conditional writes, and the smaller additions of Redis 7.4. Database 2 has shards."""
from lib import Cluster, Error, case, equal, eventually, finish

OPTIONS = ["partitions=8", "databases=3", "request_timeout=30s", "quorum_patience=30s"]
cluster = Cluster(nodes=2, workers=1, options=OPTIONS)
cluster.shard(2, 2)


def connect(database, k=1):
    client = cluster.redis(k)
    client("SELECT", database)
    return client


def run(client, *lines):
    return client.pipeline([line.split() for line in lines])


def refuses(client, line, text):
    reply = run(client, line)[0]
    assert isinstance(reply, Error) and text in str(reply), (line, reply)


def counts(client, lines, hits, misses):
    client("CONFIG", "RESETSTAT")
    replies = run(client, *lines)
    stats = client.info("stats")
    equal((int(stats["keyspace_hits"]), int(stats["keyspace_misses"])), (hits, misses), f"{lines}: {replies}")


@case
def each_read_counts_once_at_the_node_of_its_client():
    for database in (0, 1, 2):
        for k in (1, 2):
            with connect(database, k) as client:
                counts(client, ["SET a 1", "SADD b 1", "HSET h f 1", "ZADD z 1 m", "DEL no"], 0, 0)
                for line in ("GET a", "GET h", "STRLEN a", "TTL a", "TYPE h", "DUMP a", "GETEX a", "HGET h other",
                             "HMGET h f g", "SCARD b", "ZRANGE z 0 -1", "EXISTS z", "OBJECT ENCODING z"):
                    absent = " ".join("no" if word in "abhz" else word for word in line.split())
                    counts(client, [line, line, absent], 2, 1)
                counts(client, ["MGET a b no", "SUNION b no", "KEYS *", "MEMORY USAGE a"], 3, 2)
                for hits, misses in ((7, 7), (8, 0), (0, 8), (200, 1)):
                    counts(client, ["EXISTS" + " a" * hits + " no" * misses], hits, misses)
                counts(client, ["MULTI", "HGET h f", "HSET h f 2", "PING", "EXISTS h", "EXEC"], 2, 0)
                counts(client, ["GET a", "GET b", "GET no"] * 20, 40, 20)
                client("SET", "large", "x" * 300_000)  # a batch leaves it to a GET of its own
                counts(client, ["GET a", "GET large"] * 4, 8, 0)


@case
def scripts_streams_and_followers_count_too():
    for database in (1, 2):
        with connect(database) as client:
            client("CW.DATABASE", "SET", "max-staleness", "1m")
            counts(client, ["XADD x 1 f 1", "XGROUP CREATE x g 0", "PFADD p 1", "MEMORY USAGE x"], 0, 0)
            counts(client, ["XCLAIM x g c 0 1", "XAUTOCLAIM x g c 0 0", "PFCOUNT p", "PFCOUNT no"], 3, 1)
            counts(client, ["EVAL redis.call('get','a');redis.call('scard','b');redis.call('llen','no') 0"], 2, 1)
            counts(client, ["XREAD STREAMS x no 0 0", "XREAD BLOCK 0 STREAMS x 0", "DUMP x"], 3, 1)
            counts(client, ["WATCH a", "SET a 1", "MULTI", "GET a", "EXEC"], 0, 0)
        for k in (1, 2):
            with connect(database, k) as client:
                client("READONLY")
                eventually("a replica serves", lambda: counts(client, ["HGET h f", "LLEN no"], 1, 1) or
                           client.info("stats")["follower_reads"] != "0")


@case
def info_counts_expired_and_watched_keys():
    with connect(1) as one, connect(2, 2) as two:
        for client in (one, two):
            run(client, *(f"SET brief{i} v PX 1" for i in range(5)))
        # A leader that is deposed before its commit has counted too.
        eventually("ten keys expire", lambda: sum(int(c.info("stats")["expired_keys"]) for c in (one, two)) >= 10)
        for line, clients, keys in (("WATCH a b", "1", "2"), ("UNWATCH", "0", "0")):
            run(one, line)
            equal([one.info("clients")[field] for field in ("watching_clients", "total_watched_keys")], [clients, keys])
            assert f" watch={keys} " in one("CLIENT", "INFO").decode()


@case
def a_write_depends_on_the_value():
    with connect(2) as client:
        for line, reply in (("SET k w IFEQ w", None), ("SET k w IFNE w", "OK"), ("SET k 1 IFNE w", None),
                            ("SET k 2 IFEQ w GET", b"w"), ("SET k 3 IFEQ 02 GET", b"2"), ("DELIFEQ k 3", 0),
                            ("DELEX k IFNE 2", 0), ("DELEX k IFEQ 2", 1), ("DELEX k IFNE 2", 0), ("DELEX z", 1),
                            (f"DELIFEQ large {'x' * 299_999}y", 0), (f"DELIFEQ large {'x' * 300_000}", 1)):
            equal(run(client, line), [reply], line[:30])
        for line, text in (("SET h 1 IFNE 1", "WRONGTYPE"), ("DELIFEQ h 1", "WRONGTYPE"), ("DELEX h IFNE 1", "string"),
                           ("SET a 1 IFEQ 1 NX", "syntax"), ("DELEX a IFEQ", "number"), ("DELEX a IFDNE 1", "Use IF")):
            refuses(client, line, text)


@case
def a_comparison_needs_read_access_and_a_linearizable_database():
    with connect(0) as available, connect(1) as writer:
        writer("ACL", "SETUSER", "writer", "on", ">word", "%W~*", "+@all")
        writer("AUTH", "writer", "word")
        for line in ("SET a 2 IFEQ 1", "SET a 2 IFNE 0", "DELIFEQ a 1", "DELEX a IFEQ 1"):
            refuses(writer, line, "NOPERM")
            refuses(available, line, "use database 1")
            run(available, "MULTI", "GET a", line)
            refuses(available, "EXEC", "EXECABORT")


@case
def xread_with_a_plus_gives_the_last_entry_or_waits():
    for database in (1, 2):
        with connect(database) as client, connect(database) as waiter:
            run(client, "XADD x 2 f 2", "XADD x 3 f 3", "XDEL x 3")
            equal(client("XREAD", "STREAMS", "x", "no", "+", "+"), [[b"x", [[b"2-0", [b"f", b"2"]]]]])
            waiter.sock.sendall(b"XREAD BLOCK 0 STREAMS {a}x {b}x + +\r\n")
            eventually("it waits", lambda: client.info("clients")["blocked_clients"] == "1")
            run(client, "XADD {b}x 1 f 1")
            equal(waiter.read(), [[b"{b}x", [[b"1-0", [b"f", b"1"]]]]])


@case
def scores_and_lua_numbers_keep_their_text():
    for database in (0, 1):
        with connect(database) as client:
            equal(run(client, "ZINCRBY prices 19.99 tea", "ZSCAN prices 0"), [b"19.99", [b"0", [b"tea", b"19.99"]]])
    with connect(1) as client:
        equal(client("EVAL", "return {redis.call('echo', 0.1), redis.call('echo', 1e18), type(os.clock()), "
                     "type(os.exit), redis.REDIS_VERSION}", 0), [b"0.1", b"%d" % 10 ** 18, b"number", b"nil", b"7.4.0"])


@case
def a_blocking_command_in_a_script_returns_at_once():
    for database in (1, 2):
        with connect(database) as client:
            pop = "EVAL return(redis.call('blpop','{a}l','{b}l',0)) 0"
            equal(run(client, pop, "RPUSH {b}l 1", pop), [None, 1, [b"{b}l", b"1"]])
            equal(run(client, "EVAL return(redis.call('xread','block',0,'streams','{a}x','{b}x','$','$')) 0",
                      "EVAL return(redis.call('waitaof',1,1,0)) 0"), [None, [0, 0]])


@case
def client_kill_spares_connections_below_maxage():
    with connect(0) as client, connect(0) as other:
        kill = f"CLIENT KILL ID {other('CLIENT', 'ID')} MAXAGE"
        refuses(client, f"{kill} 0", "greater than 0")
        equal(run(client, f"{kill} 100000"), [0])
        eventually("it is old enough", lambda: run(client, f"{kill} 1") == [1])


finish()
