#!/usr/bin/env python3
"""Paged collections of database 0 on damaged, cold or full disks, and the return of their space. Needs root."""
import contextlib
import os
import random
import re
import shutil
import subprocess
from pathlib import Path

from lib import BUILD, Error, Redis, case, despite_deletions, equal, eventually, finish
from lib_failover import counter
from lib_http import Cluster
from lib_paged import OPTIONS, await_agreement, await_in_sync, fill, primaries, wipe, written
from lib_small_disks import DISK, cluster_with_small_disks, require_mounts, take_last_byte

FLUSHED = (*OPTIONS, "flush_age=200ms", "segment_size=1mb", "request_timeout=10s")
dice = random.Random(1)
require_mounts()


def fill_randomly(r: Redis, key: str, count: int, size: int = 200) -> dict[bytes, bytes]:
    fields = [(b"%d" % i, dice.randbytes(size)) for i in range(count)]
    for first in range(0, count, 500):
        r("HSET", key, *(word for pair in fields[first:first + 500] for word in pair))
    r("HSET", key, "last", 1)  # it waits until the others are in pages
    return dict(fields) | {b"last": b"1"}


def contents(r: Redis, key: str) -> dict[bytes, bytes]:
    reply = r("HGETALL", key)
    return dict(zip(reply[::2], reply[1::2]))


def vnode_files(cluster: Cluster, k: int) -> list[Path]:
    return [p for p in Path(cluster.data_dir(k), "vnodes").rglob("*") if p.is_file()]


def stored_bytes(node: Cluster) -> int:
    return counter(node, 1, "store_whole_bytes")


def stop_and_damage(cluster: Cluster, k: int, value: bytes, filler: str = "filler") -> None:
    def has_left_the_journal() -> bool:
        cluster.retry(k, 0, "SET", filler, dice.randbytes(500_000))
        with contextlib.suppress(FileNotFoundError):
            return not any(value[:24] in p.read_bytes() for p in Path(cluster.data_dir(k), "journal").rglob("*.wal"))
        return False

    eventually("the page is flushed",
               lambda: despite_deletions(lambda: any(value[:24] in p.read_bytes() for p in vnode_files(cluster, k))))
    eventually("no replay can restore it", has_left_the_journal)
    cluster.run("stop", k)
    for path in vnode_files(cluster, k):
        with open(path, "r+b") as f:
            for match in re.finditer(re.escape(value[:24]), f.read()):
                os.pwrite(f.fileno(), bytes([value[0] ^ 0xff]), match.start())


@case
def the_pages_of_an_expired_key_go_with_its_tombstone() -> None:
    node = Cluster(nodes=1, workers=1, options=(*FLUSHED, "repair_interval=1s", "hint_age=1s"))
    fill_randomly(node.redis(1), "timed", 4000, 1000)
    eventually("the pages are stored", lambda: stored_bytes(node) > 4_000_000)
    node.redis(1)("EXPIRE", "timed", 2)
    eventually("the space returns", lambda: stored_bytes(node) < 1_000_000)
    node.destroy()


@case
def a_damaged_page_is_fetched_without_any_read() -> None:
    cluster = Cluster(nodes=3, workers=1, options=(*FLUSHED, "r=1"))
    fields = fill_randomly(cluster.redis(1), "hash", 3000)
    await_agreement(cluster.redis(1), "hash")
    stop_and_damage(cluster, 2, fields[b"7"])
    cluster.run("start", 2)
    eventually("node 2 fetches pages", lambda: counter(cluster, 2, "collection_pages_fetched") > 0)
    await_in_sync(cluster, 2)
    assert counter(cluster, 2, "collection_pages_fetched") < 100
    for k in (1, 3):
        cluster.run("kill", k)
    assert contents(cluster.redis(2), "hash") == fields
    cluster.destroy()


@case
def deleting_a_key_whose_only_copy_is_damaged_lets_the_others_get_in_sync() -> None:
    cluster = Cluster(nodes=2, workers=1, options=(*FLUSHED, "r=1", "w=1"))
    fields = fill_randomly(cluster.redis(1), "hash", 1000)
    cluster.redis(1)("HINCRBY", "hash", "n", 1)  # so the tombstone keeps the tree
    await_agreement(cluster.redis(1), "hash")
    cluster.run("kill", 2)
    cluster.run("wipe", 2)
    stop_and_damage(cluster, 1, fields[b"7"])
    cluster.run("start", 1)
    eventually("the log names the key", lambda: "key 'hash' has lost pages" in cluster.log(1))
    equal(cluster.redis(1)("DEL", "hash"), 1)
    cluster.run("start", 2)
    await_in_sync(cluster, 2)
    equal(cluster.redis(2)("EXISTS", "hash"), 0)
    cluster.destroy()


@case
def a_key_that_stays_damaged_after_a_salvage_is_logged_and_can_be_deleted() -> None:
    node = Cluster(nodes=1, workers=1, options=FLUSHED)
    with node.redis(1) as r:
        sound, fields = fill_randomly(r, "{b}sound", 1000), fill_randomly(r, "{a}leaf", 1000)
        r("HINCRBY", "{a}leaf", "n", 5)
        only_page = fill_randomly(r, "{a}root", 1, 100_000)[b"0"]
    for key, value in (("{a}leaf", fields[b"7"]), ("{a}root", only_page)):
        stop_and_damage(node, 1, value)
        done = subprocess.run([os.path.join(BUILD, "clockwise"), "salvage", "--data-dir", node.data_dir(1), "--yes"],
                              capture_output=True, text=True)
        equal(done.returncode, 0, done.stdout + done.stderr)
        equal(re.findall(r'damaged page of the collection "(.*)"', done.stdout), [key], done.stdout)
        assert "unreadable" not in done.stdout and "no key is lost" not in done.stdout, done.stdout
        node.run("start", 1)
    await_in_sync(node, 1)
    with node.redis(1) as r:
        # The writes wait for the read, and so form one batch.
        replies = r.pipeline([("HGET", "{a}leaf", "n"), *(("HINCRBY", "{a}leaf", field, 1) for field in "nn7nn")])[1:]
        equal([str(reply).split()[0] for reply in replies], ["6", "7", "CORRUPT", "8", "9"])
        for key in ("{a}leaf", "{a}root"):
            eventually(f"the log names {key}", lambda: f"key '{key}' has lost pages" in node.log(1))
            assert str(r.pipeline([("HGETALL", key)])[0]).startswith("CORRUPT")
            eventually(f"health names {key}", lambda: f'"{key}"' in node.health(1))
            equal([r("DEL", key), r("HINCRBY", key, "7", 1), r("HLEN", key)], [1, 1, 1])
        assert contents(r, "{b}sound") == sound
    assert counter(node, 1, "collection_repair_failures") > 0
    eventually("health is OK", lambda: node.health(1).startswith("OK"))
    node.destroy()


@case
def health_names_a_key_that_all_replicas_have_lost_until_it_is_deleted() -> None:
    cluster = Cluster(nodes=3, workers=1, options=(*FLUSHED, "n=2", "r=1", "w=1", "dw=1"))
    key = next(key for key in map("private;{}".format, range(100)) if 3 not in primaries(cluster.redis(1), key))
    fields = fill_randomly(cluster.redis(1), key, 1000)
    await_agreement(cluster.redis(1), key)
    for k in (1, 2):
        cluster.retry(k, 0, "HINCRBY", key, "n", 1)  # with both nodes' runs, the tombstone keeps the tree
        stop_and_damage(cluster, k, fields[b"7"], f"{{{key}}}filler")
    for k in (1, 2):
        cluster.run("start", k, "--no-wait")
    quoted = key.replace(";", r"\x3b")
    eventually("health names the key", lambda: f'on node1 and node2 have lost pages ("{quoted}")' in cluster.health(1))
    for ask in (lambda: cluster.health(3), lambda: cluster.get(1, "/status.json")[1]):
        eventually("the nodes are named", lambda: "on node1 and node2 have lost pages" in ask())
        assert "private" not in ask()
    equal(cluster.metrics(1).sum("collections_with_lost_pages"), 1)
    equal(cluster.redis(3)("DEL", key), 1)
    fields = fill_randomly(cluster.redis(3), key, 1000)
    eventually("health no longer names it", lambda: "lost pages" not in cluster.health(3))
    for k in (1, 2):  # both files were damaged, so neither node had an intact replica to compare with
        cluster.redis(k)("CW.CLUSTER", "ACCEPT-LOSS")
    eventually("health is OK", lambda: cluster.health(3).startswith("OK"))
    equal(cluster.metrics(1).sum("collections_with_lost_pages"), 0)
    assert contents(cluster.redis(2), key) == fields
    cluster.destroy()


@case
def an_idle_node_returns_the_space_of_a_deleted_key() -> None:
    def disk_usage() -> int:
        du = subprocess.run(["du", "-sB1", Path(node.data_dir(1), "vnodes")], capture_output=True)
        return int(du.stdout.split()[0])

    node = Cluster(nodes=1, workers=1, options=(*OPTIONS, "flush_age=2s"))
    fill(node.redis(1), "HSET", "large", 300_000)
    eventually("the pages are on disk", lambda: disk_usage() > 6_000_000)
    node.redis(1)("DEL", "large")
    eventually("the space returns", lambda: disk_usage() < 2_000_000)
    node.destroy()


@case
def a_full_disk_refuses_writes_until_the_key_is_removed() -> None:
    with cluster_with_small_disks(1, [1], (*FLUSHED, "compact_threshold=0")) as node, node.redis(1) as r:
        def fits(key: str, count: int) -> bool:
            try:
                return bool(fill_randomly(r, key, count, 1000))
            except Error as error:
                assert "disk" in str(error).lower(), error
                return False

        for removal in (("DEL", "large"), ("FLUSHDB",)):
            assert not fits("large", 70_000)
            size = r("HLEN", "large")
            r(*removal)
            eventually("the pages are deleted", lambda: stored_bytes(node) < size * 1000 / 16)
            eventually(f"{removal} makes room", lambda: shutil.disk_usage(node.data_dir(1)).free > DISK / 4)
            assert fits("large", size * 2 // 3)


@case
def a_replica_catches_up_after_its_disk_was_full() -> None:
    with cluster_with_small_disks(3, [3], FLUSHED) as cluster, cluster.redis(1) as r:
        key = next(key for key in map(str, range(100)) if next(iter(primaries(r, key))) == 3)
        fill(r, "HSET", key)
        take_last_byte(cluster.data_dir(3))
        fields = fill_randomly(r, key, 6000, 1000)
        equal(cluster.redis(3)("HGET", key, 5999), fields[b"5999"])
        os.unlink(os.path.join(cluster.data_dir(3), "ballast"))
        await_agreement(r, key)


@case
def no_event_loop_waits_for_the_disk_in_a_rebuild() -> None:
    os.environ["CLOCKWISE_STRICT_READS"] = "1"
    cluster = Cluster(nodes=3, workers=1, options=FLUSHED)
    fields = fill_randomly(cluster.redis(1), "cold", 5000)
    with written(cluster, [1], "cold") as (writer,):
        wipe(cluster, 2)
        await_in_sync(cluster, 2)
        stop_and_damage(cluster, 3, fields[b"7"])
        writer.advance()
        cluster.run("start", 3)
    await_agreement(cluster.redis(1), "cold")
    for k in (1, 2, 3):
        assert contents(cluster.redis(k), "cold").items() > fields.items()
        assert counter(cluster, k, "cold_fetches") > 0 and "can wait for the disk" not in cluster.log(k)


finish()
