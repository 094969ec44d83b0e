#!/usr/bin/env python3
"""What an application meets that takes the cluster for one Redis: the profile, refusals that it may swallow, WAIT,
and the commands with which tools look around."""
import json
import subprocess

import lib_failover
from lib import BUILD, Cluster, Error, Redis, case, equal, eventually, finish

cluster = Cluster(nodes=3, workers=2, options=lib_failover.OPTIONS)


def connect(k, database=0):
    client = cluster.redis(k)
    client("SELECT", database)
    return client


def notes(k):
    done = subprocess.run([f"{BUILD}/clockwise", "-p", str(cluster.port(k)), "--json", "health"], capture_output=True,
                          timeout=60)
    return [note for note in json.loads(done.stdout)["notes"] if "refused" in note]


@case
def a_node_logs_the_first_refusal_of_each_command_and_counts_all():
    refused = [("SET", "secret-key", "v", "NX"), ("FLUSHDB",), ("LPUSH", "secret-key", "v"), ("MOVE", "secret-key", 1)]
    equal(notes(2), [])
    clients = [Redis(cluster.port(1) + 1 + worker) for worker in range(2)]
    for client in clients:
        client("MULTI")  # a worker port does not redirect a transaction
        client.pipeline(refused[2:3])
        client("DISCARD")
    with connect(1) as client:
        replies = client.pipeline(refused * 3 + [("NOSUCH",), ("GET",)])
        assert all(isinstance(reply, Error) for reply in replies), replies
        address = "127.0.0.1:%d" % client.sock.getsockname()[1]
        eventually("all are counted", lambda: client.info("stats")["refused_commands"] == "14")
    lines = [line for line in cluster.log(1).splitlines() if "refused a command" in line]
    equal(len(lines), len(refused), lines)
    for remedy in ("SELECT 1", "allow_flush", "DUMP"):
        assert any(remedy in line and address in line for line in lines), (remedy, lines)
    with connect(2, 1) as client:  # here the leader refuses it
        client.pipeline([("FLUSHDB",)])
    assert "allow_flush" in cluster.log(2)
    assert "secret-key" not in cluster.log(1)
    assert "node1" in eventually("another node has the note", lambda: notes(3))[0]


@case
def tools_find_no_functions_modules_or_snapshots():
    with connect(1) as client:
        equal(client.pipeline([("FUNCTION", "LIST", "WITHCODE"), ("MODULE", "LIST"),
                               ("COMMAND", "GETKEYS", "EVAL", "", 0)]), [[], [], []])
        equal(client("FUNCTION", "STATS")[3], [b"LUA", [b"libraries_count", 0, b"functions_count", 0]])
        assert client("LASTSAVE") > 1_600_000_000


@case
def zrank_gives_the_score_too():
    for database in (0, 1):
        with connect(1, database) as client:
            client("ZADD", "board", 1.5, "a", 2, "b")
            equal(client.pipeline([("ZRANK", "board", "a", "WITHSCORE"), ("ZREVRANK", "board", "a", "withscore"),
                                   ("ZRANK", "board", "c", "WITHSCORE")]), [[0, b"1.5"], [1, b"1.5"], None])
            equal(str(client.pipeline([("ZRANK", "board", "a", "x")])[0]), "ERR syntax error")
            client("DEL", "board")


@case
def the_scans_honour_count_in_both_kinds_of_database():
    for database in (0, 2):
        with connect(1, database) as client:
            client("HSET", "fields", *(word for i in range(1000) for word in (i, "v")))
            cursor, pages = None, []
            while cursor != b"0":
                cursor, page = client("HSCAN", "fields", cursor or 0, "COUNT", 100)
                pages.append([int(field) for field in page[::2]])
            equal({len(page) for page in pages} - {0}, {100})
            equal(sorted(sum(pages, [])), list(range(1000)))
            client.pipeline([("MSET", *(word for i in range(500) for word in (f"{at}:{i}", 1))) for at in range(24)])
            cursor, keys = client("SCAN", 0, "COUNT", 100_000)
            equal((cursor, len(keys)), (b"0", 12_001))


@case
def in_database_0_wait_counts_the_fewest_acknowledgements():
    with connect(1) as client:
        equal(client.pipeline([("SET", "k", 1, "W", 3), ("WAIT", 2, 0), ("WAITAOF", 1, 2, 0)]), ["OK", 2, [1, 2]])
        client("SET", "k", 2)
        assert client("WAIT", 2, 0) in (1, 2)


@case
def wait_counts_the_replicas_that_have_the_writes_of_every_database():
    leader = lib_failover.healthy_leader(cluster)
    stopped = lib_failover.others(leader)[0]
    with connect(leader, 1) as client:
        equal(client.pipeline([("WAIT", 2, 0), ("SET", "k", 1), ("WAIT", 2, 0), ("WAITAOF", 1, 2, 0), ("GET", "k")]),
              [2, "OK", 2, [1, 2], b"1"])
        equal(client.pipeline([("MULTI",), ("WAIT", 9, 0), ("EXEC",)])[-1], [0])
        equal(client("EVAL", "return redis.call('WAIT', 9, 0)", 0), 0)
        cluster.run("kill", stopped)
        equal(client.pipeline([("SET", "k", 2), ("SELECT", 0), ("WAIT", 1, 0), ("WAIT", 2, 50), ("WAITAOF", 1, 2, 50)]),
              ["OK", "OK", 1, 1, [1, 1]])
        with connect(leader, 1) as impatient:
            impatient.send("WAIT", 9, 0)
        eventually("a client that has closed stops waiting", lambda: b"cmd=wait " not in client("CLIENT", "LIST"))
        client.send("WAIT", 2, 0)
        cluster.run("start", stopped)
        equal(client.read(), 2)
        for words in (("WAIT", "x", 0), ("WAIT", 0, -1), ("WAITAOF", 2, 0, 0), ("WAITAOF", 0, -1, 0)):
            assert isinstance(client.pipeline([words])[0], Error), words


cluster.destroy()
cluster = Cluster(nodes=1, workers=1, options=["partitions=8", "databases=2", "profile=redis"])


@case
def the_redis_profile_looks_like_one_redis():
    with cluster.redis(1) as client:
        equal(client.info("server")["redis_mode"], "standalone")
        equal(client.pipeline([("SET", "k", 1, "NX"), ("RPUSH", "l", 1), ("WAITAOF", 1, 0, 0), ("FLUSHDB",),
                               ("DBSIZE",)]), ["OK", 1, [1, 0], "OK", 0])


finish()
