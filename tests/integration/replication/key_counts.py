#!/usr/bin/env python3
"""DBSIZE and the key scans of database 0 are exact, or fail."""
import signal

from lib import Cluster, Redis, case, equal, eventually, finish, kill_together

KEYS = 16000  # a partition then has too many to be scanned in case of doubt
cluster = Cluster(nodes=3, workers=2, options=("partitions=8", "allow_flush=yes", "flush_age=2s"))
SCANS = [("DBSIZE",), ("KEYS", "*"), ("SCAN", 0), ("RANDOMKEY",), ("FLUSHDB",),
         ("CLUSTER", "COUNTKEYSINSLOT", 5), ("CLUSTER", "GETKEYSINSLOT", 5, 10)]


def write(r: Redis, prefix: str, count: int, *options: object) -> None:
    equal(set(r.pipeline([("SET", f"{prefix}:{i}", 1, *options) for i in range(count)])), {"OK"})


def delete(r: Redis, prefix: str, numbers: range) -> None:
    equal(set(r.pipeline([("DEL", f"{prefix}:{i}") for i in numbers])), {1})


def keyspace(r: Redis) -> str:
    return str(r.info("keyspace").get("db0", "")).split(",avg_ttl", maxsplit=1)[0]


def frames_by_worker() -> list[int]:
    return [worker["counters"]["peer_frames_received"] for worker in cluster.dump(2)["workers"]]


def received_frames() -> int:
    return sum(frames_by_worker())


def expect_size(nodes: tuple[int, ...], size: int) -> None:
    for k in nodes:
        with cluster.redis(k) as r:
            equal(r("DBSIZE"), size, f"DBSIZE at node {k}")


def expect_refusals(k: int) -> None:
    with cluster.redis(k) as r:
        for command, reply in zip(SCANS, r.pipeline(SCANS)):
            assert str(reply).startswith(("NOQUORUM too few in-sync primaries", "TIMEOUT")), (command, reply)


@case
def the_count_follows_each_write_and_delete() -> None:
    cluster.await_connected()
    with cluster.redis(1) as r:
        write(r, "key", KEYS, "W", 3)
        equal(keyspace(r), f"keys={KEYS},expires=0")
        expect_size((1, 2, 3), KEYS)
        eventually("the keys are on disk", lambda: all(
            worker["counters"]["store_buffer_bytes"] == 0 for worker in cluster.dump(1)["workers"]))
        for i in range(100):
            r.pipeline([("SADD", f"set:{i}", 1, 2), ("CW.PUT", f"key:{i}", "sibling"), ("DEL", f"key:{KEYS - 1 - i}")])
            equal(r("DBSIZE"), KEYS)
            equal(r("SREM", f"set:{i}", 1, 2), 2)
            equal(r("DBSIZE"), KEYS - 1)
            equal(r("SET", f"key:{KEYS - 1 - i}", 1), "OK")


@case
def it_needs_no_scan() -> None:
    with cluster.redis(1) as r:
        old = frames_by_worker()
        eventually("the counters include the frames of the previous case", lambda: r("DBSIZE") == KEYS and all(
            now > then for now, then in zip(frames_by_worker(), old)))
        before = received_frames()
        for _ in range(100):
            equal(r("DBSIZE"), KEYS)
        eventually("node 2 has published its counters", lambda: received_frames() >= before + 200)
        assert received_frames() < before + 1000  # a scan would ask node 2 dozens of times


@case
def expired_keys_are_not_counted() -> None:
    with cluster.redis(1) as r:
        write(r, "brief", 2000, "PX", 300)
        for i in range(100):  # the newer sibling expires, and hides the older one
            r.pipeline([("CW.PUT", f"hidden:{i}", "old"), ("CW.PUT", f"hidden:{i}", "new", "PX", 300)])
        eventually("DBSIZE omits them", lambda: r("DBSIZE") == KEYS)
        eventually("INFO omits them", lambda: keyspace(r) == f"keys={KEYS},expires=0")
        equal(len(r("KEYS", "*")), KEYS)


@case
def the_count_survives_a_crash_of_all_nodes() -> None:
    with cluster.redis(1) as r:
        delete(r, "key", range(1000))
        write(r, "new", 500, "W", 3)
    for k in (1, 2, 3):
        cluster.run("kill", k)
    for k in (1, 2, 3):
        cluster.run("start", k)
    cluster.await_connected()
    expect_size((1, 2, 3), KEYS - 500)


@case
def one_frozen_or_dead_node_of_three_fails_nothing() -> None:
    with cluster.redis(1) as r:
        cursor, keys = r("SCAN", 0, "COUNT", 500)
        processes = cluster.children(3).values()
        kill_together(processes, signal.SIGSTOP)
        equal(r("DBSIZE"), KEYS - 500)
        kill_together(processes, signal.SIGCONT)
        cluster.run("kill", 3)
        while cursor != b"0":
            cursor, page = r("SCAN", cursor, "COUNT", 500)
            keys += page
        equal(len(set(keys)), KEYS - 500)
        delete(r, "new", range(500))
        write(r, "newer", 300)
    expect_size((1, 2), KEYS - 700)


@case
def one_node_alone_lists_and_deletes_nothing() -> None:
    for k in (1, 2):
        cluster.run("kill", k)
    cluster.run("start", 3)
    expect_refusals(3)


@case
def a_replica_that_has_missed_writes_does_not_change_the_count() -> None:
    cluster.run("start", 1)
    with cluster.redis(3) as r:
        sizes = eventually("a quorum answers", lambda: [n for n in r.pipeline([("DBSIZE",)]) if isinstance(n, int)])
        equal(sizes, [KEYS - 700])
        equal([r("KEYS", "new:*"), len(r("KEYS", "newer:*"))], [[], 300])


finish()
