#!/usr/bin/env python3
"""Restores and flushes of an available database 0, which write their keys in batches."""
from lib import Cluster, Error, case, equal, eventually, finish
from lib_backup import Command, call, path, run, same, siblings, stored_keys, tool, write

STRINGS = [f"key:{i}" for i in range(3000)] + [f"few:{i}" for i in range(40)] + ["k" * 600, "", "both", "counter"]
OTHERS: list[Command] = [("HGETALL", "hash"), ("ZRANGE", "zset", 0, -1, "WITHSCORES"), ("SCARD", "large"),
                         ("PEXPIRETIME", "hash")]
KEYS = len(STRINGS) + 3

cluster = Cluster(nodes=3, workers=1, options=["partitions=8", "databases=2", "allow_flush=yes", 'prefix "few:".w=1'])
PORT = cluster.port(1)


def state(port: int) -> dict[object, object]:
    return {**siblings(port, STRINGS), "others": run(port, 0, OTHERS)}


def counter(name: str) -> int:
    return int(cluster.dump(2)["workers"][0]["counters"].get(name, 0))


def await_keys(count: int) -> None:
    eventually(f"each replica has {count} keys", lambda: all(stored_keys(cluster.port(k)) == count for k in (1, 2, 3)))


source = Cluster(nodes=1, workers=1, options=["partitions=16", "databases=2"])
write(source.port(1), 0, [("SET", key, f"value of {key[:20]} " * (i % 150), *(("EX", 9999) if i % 7 == 0 else ()))
                          for i, key in enumerate(STRINGS[:-2])])
write(source.port(1), 0, [("CW.PUT", "both", "a"), ("CW.PUT", "both", "b"), ("INCRBY", "counter", 7),
                          ("HSET", "hash", *range(80)), ("EXPIRE", "hash", 9999), ("ZADD", "zset", *range(40)),
                          ("SADD", "large", *range(1000))])
SAVED = state(source.port(1))
tool(source.port(1), "backup", path("saved"))
source.destroy()


@case
def a_restore_appends_its_keys_past_the_journal() -> None:
    before = counter("store_journal_records")
    tool(PORT, "restore", path("saved"))
    await_keys(KEYS)
    records = counter("store_journal_records") - before
    assert records < KEYS / 2, records
    same(state(cluster.port(2)), SAVED)


@case
def replace_supersedes_the_old_keys() -> None:
    write(PORT, 0, [("SET", "key:1", "new"), ("SET", "added", 1), ("DEL", "key:2"), ("HSET", "hash", "more", 1)])
    tool(PORT, "restore", path("saved"), "--replace")
    await_keys(KEYS)
    same(state(cluster.port(3)), SAVED)


@case
def a_flush_reads_no_quorum_for_each_key() -> None:
    before = counter("replica_reads")
    equal(call(PORT, 0, "FLUSHDB"), "OK")
    await_keys(0)
    equal(call(cluster.port(2), 0, "KEYS", "*"), [])
    assert counter("replica_reads") - before < KEYS / 2


@case
def a_replica_that_is_down_gets_the_deletes_later() -> None:
    write(PORT, 0, [("SET", f"key:{i}", i) for i in range(3000)])
    await_keys(3000)
    cluster.run("kill", 3)
    eventually("the flush succeeds", lambda: run(PORT, 0, [("FLUSHDB",)]) == ["OK"])
    cluster.run("start", 3)
    await_keys(0)


@case
def a_damaged_batch_is_refused() -> None:
    for batch in (b"", bytes(16), b"\1" * 100):
        reply = call(PORT, 0, "CW.RESTORE", "BATCH", "key", batch)
        assert isinstance(reply, Error) and "the batch is damaged" in str(reply), reply


finish()
