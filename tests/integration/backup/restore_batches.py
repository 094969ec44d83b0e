#!/usr/bin/env python3
"""A restore in row batches: straight to the leaders, across their failure, and into other numbers of shards."""
import random
from typing import Any

from lib import Cluster, Redis, case, equal, eventually, finish
from lib_backup import call, contents, path, running, same, shard, tool, write

cluster = Cluster(nodes=3, workers=1, options=["partitions=8", "databases=4", "flush_age=1s"])
PORT = cluster.port(1)
FAR = 4 * 10**12
wanted: dict[bytes, Any] = {}


def document(number: int) -> bytes:
    dice = random.Random(number)
    return b"".join(b'{"sku":"%s","count":1},' % dice.randbytes(8).hex().encode() for _ in range(8 + number % 90))


def leader_of(database: int) -> int:
    def ask() -> list[int]:
        return [k for k in (1, 2, 3) if call(cluster.port(k), 0, "CW.BACKUP", "LEADER", database, 0) == []]
    call(PORT, database, "DBSIZE")
    return int(eventually("one node leads", lambda: len(found := ask()) == 1 and found[0]))


def is_restoring(k: int) -> bool:
    with Redis(cluster.port(k)) as client:
        return b"cmd=cw.restore" in client("CLIENT", "LIST")


def despite(fault: Any, undo: Any, *words: str) -> None:
    leader = leader_of(2)
    with running(cluster.port(leader % 3 + 1), "restore", path("one"), "--db", "1", "--into", "2", "--rate", "2mb",
                 *words) as process:
        eventually("the tool talks to the leader", lambda: is_restoring(leader))
        fault(leader)
        output = process.communicate(timeout=240)[0]
    undo(leader)
    equal(process.returncode, 0, output)
    cluster.await_connected()
    same(contents(PORT, 2), wanted)


@case
def a_restore_outlasts_the_leader_to_which_it_sends() -> None:
    write(PORT, 1, [("SET", f"order:{i}", document(i), *(("PXAT", FAR + i) * (i % 3 == 0))) for i in range(6000)])
    write(PORT, 1, [("SET", "long" * 300, document(89)), ("SET", "pages", document(80) * 40),
                    *(("HSET", f"hash:{i % 3}", i, document(i)[:i % 400]) for i in range(3000)),
                    *(("ZADD", "scores", i % 77, i) for i in range(1000)), ("RPUSH", "list", *range(9000)),
                    ("LTRIM", "list", 4000, -1), ("HPEXPIREAT", "hash:1", FAR, "FIELDS", 1, 1),
                    ("XADD", "stream", "1-1", "f", document(80) * 1500)])
    wanted.update(contents(PORT, 1))
    tool(PORT, "backup", path("one"))
    despite(lambda k: cluster.run("kill", k), lambda k: cluster.run("start", k))


@case
def and_a_leader_that_freezes() -> None:
    despite(lambda k: cluster.run("pause", k), lambda k: cluster.run("resume", k), "--replace")


@case
def batches_are_divided_among_shards_and_merged_again() -> None:
    shard(PORT, 3, 4)
    tool(PORT, "restore", path("one"), "--db", "1", "--into", "3")
    same(contents(PORT, 3), wanted)
    tool(PORT, "backup", path("four"))
    tool(PORT, "restore", path("four"), "--db", "3", "--into", "2", "--replace", "--shift-ttls")
    got = contents(PORT, 2)
    shift = got[b"order:0"][2] - FAR
    assert shift > 0, shift
    same(got, {key: (kind, value, expiry + shift * (expiry > 0)) for key, (kind, value, expiry) in wanted.items()})
    equal(call(PORT, 2, "HPEXPIRETIME", "hash:1", "FIELDS", 1, 1), [FAR + shift])


finish()
