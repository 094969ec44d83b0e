#!/usr/bin/env python3
"""Reads through each of three nodes are answered while no sync ends, with and without shards."""
import contextlib
import select
import shutil
import tempfile

from lib import Cluster, Essential, case, equal, eventually, finish, skip
from lib_failover import NODES, leader_changes
from lib_gray import HUNG_MS, Disks

PLAIN, SHARDED = 1, 2
ALL_DISKS = 0
LARGE = b"x" * (1 << 20)
SCRIPT = "return redis.call('GET', KEYS[1])"
TAGS = "{a}", "{b}"  # in different shards

DATA = [("CW.DATABASE", "SET", "maxmemory", "100mb", "maxmemory-policy", "allkeys-lru"),
        ("SET", "{a}key", "old", "EX", 100000), ("SET", "{b}large", LARGE), ("EVAL", SCRIPT, 1, "{a}key"),
        ("ZADD", "{b}ranks", *(word for i in range(500) for word in (i, i)))]
READS = [(("GET", "{a}key"), b"old"), (("EXISTS", "absent"), 0), (("GET", "{b}large"), LARGE),
         (("ZRANGE", "{b}ranks", 7, 8), [b"7", b"8"]),
         (("ZSCAN", "{b}ranks", 0, "MATCH", "x", "COUNT", 999), [b"0", []]),
         (("MGET", "{a}key", "{b}absent"), [b"old", None]),
         (("MULTI",), "OK"), (("GET", "{a}key"), "QUEUED"), (("ZSCORE", "{b}ranks", 9), "QUEUED"),
         (("EXEC",), [b"old", b"9"]), (("EVAL_RO", SCRIPT, 1, "{a}key"), b"old"), (("WATCH", "{a}key"), "OK")]


def connect(stack, k, database, timeout=90):
    client = stack.enter_context(cluster.redis(k, timeout=timeout))
    equal(client("SELECT", database), "OK")
    return client


def read_during_writes(k, database):
    with contextlib.ExitStack() as stack:
        writers = [connect(stack, k, database) for _ in TAGS]
        plain, tracking = (connect(stack, k, database, timeout=10) for _ in range(2))
        equal(tracking("CLIENT", "TRACKING", "ON"), "OK")
        plain("DBSIZE")  # all shards have leaders, and no locks
        disks.delay(ALL_DISKS, HUNG_MS)
        try:
            for tag, writer in zip(TAGS, writers):
                writer.send("SET", f"{tag}written", k)
            for reader in (plain, tracking):
                equal(reader("EVAL", SCRIPT, 1, "{a}key"), b"old")
                for (words, wanted), reply in zip(READS, reader.pipeline([words for words, _ in READS])):
                    assert reply == wanted, (words, str(reply)[:100])
            equal(select.select([writer.sock for writer in writers], [], [], 0)[0], [], "writes without a sync")
        finally:
            disks.heal(ALL_DISKS)
        equal([writer.read() for writer in writers], ["OK"] * len(writers))


def passes(k, database):
    """A stall of the machine can start an election, which needs syncs."""
    before = leader_changes(cluster)
    try:
        read_during_writes(k, database)
    except TimeoutError:
        eventually("an election explains why a read has waited", lambda: leader_changes(cluster) != before, 10)
        return False
    return True


def reads_are_answered_while_the_syncs_of_other_keys_are_held():
    cluster.shard(SHARDED, 2)
    for database in (PLAIN, SHARDED):
        for words in DATA:
            cluster.retry(1, database, *words)
        for k in NODES:
            eventually(f"node {k} answers reads of database {database}", lambda: passes(k, database))


if shutil.which("cc") is None:
    skip("held syncs", "there is no compiler")
    finish()

with tempfile.TemporaryDirectory() as folder:
    disks = Disks(folder)
    with disks.starting(ALL_DISKS):
        cluster = Cluster(nodes=3, workers=1, options=["partitions=8", "databases=3", Essential("request_timeout=60s")])
    case(reads_are_answered_while_the_syncs_of_other_keys_are_held)
    finish()
