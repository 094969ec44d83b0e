#!/usr/bin/env python3
"""Forced recoveries from replicas that have missed a split, or some transactions across shards.

Node 3 is stopped while the others work. A shard then loses its replicas on those, so that only node 3's is left."""
import os
import shutil
import subprocess

from lib import Cluster, Error, case, equal, eventually, finish, group_ids
from lib_shard_admin import FAST, call, finish_sharding, replicas, shard_map, tool_command

cluster = Cluster(nodes=3, workers=1, options=[*FAST, "partitions=8", "databases=5"])
SPLIT, UNSPLIT, BOOKS, COPIED = 1, 2, 3, 4
LATER = 4 * 10**12
KEYS = [f"key:{i}" for i in range(int(os.environ.get("KEYS", 2000)))]
TAGS = ("{b}", "{a}")  # in shards 0 and 1 of two
MEMBERS = [b"%04d" % i * 100 for i in range(800)]  # more than one page
NUMBERED = [word for pair in enumerate(MEMBERS) for word in pair]
VALUES = {"string": (["SET", b"".join(MEMBERS), "PXAT", LATER], ["GET"]),
          "list": (["RPUSH", *MEMBERS], ["LRANGE", 0, -1]),
          "set": (["SADD", *MEMBERS], ["SMISMEMBER", *MEMBERS]),
          "zset": (["ZADD", *NUMBERED], ["ZRANGE", 0, -1, "WITHSCORES"]),
          "hash": (["HSET", *NUMBERED], ["HGETALL"]),
          "stream": (["XADD", "*", *NUMBERED], ["XRANGE", "-", "+"])}


def fill(database):
    call(cluster, 1, database, "MSET", *(word for key in KEYS for word in (key, key)))
    for name, ((command, *words), _) in VALUES.items():
        call(cluster, 1, database, command, TAGS[1] + name, *words)


def contents(database):
    reads = [(command, TAGS[1] + name, *words) for name, (_, (command, *words)) in VALUES.items()]
    return [call(cluster, 1, database, *read)
            for read in (*reads, ("MGET", *KEYS), ("PEXPIRETIME", TAGS[1] + "string"), ("DBSIZE",))]


def book(numbers):
    for i in numbers:
        call(cluster, 1, BOOKS, "MSET", f"{TAGS[0]}debit:{i}", 1, f"{TAGS[1]}credit:{i}", 1)


def await_node_3(database):
    def synced(k):
        return {r["shard"]: (r["synced"], r["last_index"], r["applied"]) for r in replicas(cluster, k, database)}
    eventually("node 3 has every write", lambda: synced(1) == synced(2) == synced(3))


def health():
    with cluster.redis(1) as r:
        return r("CW.CLUSTER", "HEALTH").decode()


def as_dict(words):
    return dict(zip(map(bytes.decode, words[::2]), words[1::2]))


def recover(lost):
    """`lost` has pairs of a database and a shard."""
    for k in (1, 2):
        cluster.run("kill", k)
        for database, shard in lost:
            shutil.rmtree(os.path.join(cluster.data_dir(k), "groups", str(database + 16 * shard)))
    for k in (1, 2, 3):
        cluster.run("start", k)
    cluster.force_recover(1, wanted=lambda plan: group_ids(plan["groups"]) == lost)


before = {}


@case
def old_shards_keep_the_moved_keys_while_a_replica_lacks_the_split():
    finish_sharding(cluster, 1, BOOKS, 2)
    book(range(5))
    for database in (SPLIT, UNSPLIT):
        fill(database)
        before[database] = contents(database)
    for database in (SPLIT, UNSPLIT, BOOKS):
        await_node_3(database)
    cluster.run("stop", 3)
    book(range(5, 25))
    call(cluster, 1, UNSPLIT, "CW.SHARD", 4)
    finish_sharding(cluster, 1, SPLIT, 2)
    eventually("health says so", lambda: f"database {SPLIT} keeps the old copies" in health())
    assert contents(SPLIT) == before[SPLIT]


@case
def a_new_shard_without_a_survivor_gets_its_keys_from_the_old_one():
    recover({(SPLIT, 1), (UNSPLIT, 0), (UNSPLIT, 1), (UNSPLIT, 3), (BOOKS, 1)})
    assert contents(SPLIT) == before[SPLIT]


@case
def a_survivor_from_before_two_doublings_hands_its_keys_to_the_shards():
    assert contents(UNSPLIT) == before[UNSPLIT]
    eventually("the old copies are deleted", lambda: not any(
        r["has_foreign_keys"] for database in (SPLIT, UNSPLIT) for r in replicas(cluster, 1, database)))
    assert contents(UNSPLIT) == before[UNSPLIT]


@case
def torn_transactions_are_reported_with_their_keys_until_they_are_cleared():
    eventually("health reports them", lambda: f"database {BOOKS} has" in health() and "torn transactions," in health())
    report = as_dict(call(cluster, 2, BOOKS, "CW.DATABASE", "TORN"))
    torn = [as_dict(words) for words in report["transactions"]]
    equal((report["count"], report["exact"]), (len(torn), 1))
    assert f"database {BOOKS} has {len(torn)} torn transactions" in health()
    equal({(*t["lost_in_shards"], t["key_count"], *sorted(map(bytes.decode, t["keys"]))) for t in torn},
          {(1, 2, f"{TAGS[1]}credit:{i}", f"{TAGS[0]}debit:{i}") for i in range(5, 25)})
    with cluster.redis(1) as r:
        *_, replies = r.pipeline([("SELECT", BOOKS), ("MULTI",), ("GET", TAGS[1]), ("CW.DATABASE", "TORN"), ("EXEC",)])
        assert isinstance(replies, Error), replies
    call(cluster, 3, BOOKS, "CW.DATABASE", "CLEAR-TORN")
    equal(as_dict(call(cluster, 2, BOOKS, "CW.DATABASE", "TORN")), {"count": 0, "exact": 1, "transactions": []})
    eventually("the note is gone", lambda: "torn transactions," not in health())


@case
def the_copy_of_an_unfinished_split_outlives_all_replicas_of_its_old_shard():
    keys = [TAGS[1] + key for key in KEYS[:100]]
    call(cluster, 1, COPIED, "MSET", *(word for key in keys for word in (key, key)))
    for i in range(30):  # a second each, after the small keys
        call(cluster, 1, COPIED, "SET", f"{TAGS[0]}ballast:{i}", b"x" * 2**20)
    for k in (1, 2, 3):
        call(cluster, k, 0, "CONFIG", "SET", "split_bandwidth", "1mb")
    cluster.await_connected()
    with subprocess.Popen(tool_command(cluster, 1, COPIED, 2, "--ordered"), stdout=subprocess.DEVNULL) as operator:
        try:
            eventually("the small keys are copied", lambda: f"({len(keys)} keys copied" in health())
        finally:
            operator.kill()
    cluster.run("kill", 3)
    shutil.rmtree(os.path.join(cluster.data_dir(3), "groups", str(COPIED)))
    recover({(COPIED, 0)})
    equal(call(cluster, 1, COPIED, "MGET", *keys), [key.encode() for key in keys])
    eventually("the split is complete", lambda: shard_map(cluster, 1)[COPIED] == (2, 2, True))


finish()
