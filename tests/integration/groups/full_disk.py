#!/usr/bin/env python3
"""A database fills small disks, and clients work them off without an operator."""
import contextlib
import glob
import os
import random
import select
import shutil
import tempfile
import time
from unittest import mock

from lib import Error, case, equal, eventually, finish
from lib_failover import connect, healthy_leader, replica
from lib_gray import HUNG_MS, Disks
from lib_runs import run_bytes
from lib_small_disks import DISK, cluster_with_small_disks, require_mounts, take_last_byte

VALUE = os.urandom(100000)
SMALL = 500  # bytes of a value that lies within a page of a run
JOBS = 200

require_mounts()


@contextlib.contextmanager
def small_disks(nodes, small, *options, size=DISK):
    """Yields the cluster and a client. A request may wait for several retries of a flush, or for a snapshot."""
    with (cluster_with_small_disks(nodes, small, ["request_timeout=60s", *options], size) as cluster,
          connect(cluster, 1) as r):
        yield cluster, r


def is_refused(r, *command):
    reply, = r.pipeline([command])
    assert not isinstance(reply, Error) or str(reply).startswith("DISKFULL "), reply
    return isinstance(reply, Error)


def set_value(key):
    return "SET", key, VALUE


def write(r, size, put=set_value):
    """No write may be refused. Returns the keys."""
    keys = [f"key:{i}" for i in range(size // len(VALUE))]
    for key in keys:
        equal(r.pipeline([put(key)]), ["OK"], key)
    return keys


def fill(r, put=set_value, least=DISK // 2, size=DISK):
    """Write until the refusals last: a flush or a shorter change stream makes room again. Returns the keys."""
    keys, accepted = write(r, least, put), time.monotonic()
    while time.monotonic() < accepted + 2:
        assert len(keys) * len(VALUE) < size
        if is_refused(r, *put(f"key:{len(keys)}")):
            time.sleep(0.05)
        else:
            keys.append(f"key:{len(keys)}")
            accepted = time.monotonic()
    return keys


def await_room(cluster, k, share):
    eventually(f"node {k} has room", lambda: shutil.disk_usage(cluster.data_dir(k)).free > DISK * share)
    eventually(f"node {k} has measured it", lambda: replica(cluster, k).get("condition") == "ok")


def consumers_work(r):
    for _ in range(JOBS):
        [[_, [[entry, _]]]] = r("XREADGROUP", "GROUP", "workers", "w", "COUNT", 1, "STREAMS", "stream", ">")
        equal(r.pipeline([("MULTI",), ("XACK", "stream", "workers", entry), ("XDEL", "stream", entry), ("EXEC",)])[-1],
              [1, 1])
        equal(r("LMOVE", "waiting", "active", "LEFT", "RIGHT"), VALUE[:1000])
        equal(r("EVAL", "return redis.call('LREM', KEYS[1], 1, redis.call('LINDEX', KEYS[1], 0))", 1, "active"), 1)
    equal((r("XLEN", "stream"), r("EXISTS", "waiting", "active")), (0, 0))


@case
def consumers_work_on_a_full_disk_and_deleting_some_keys_brings_the_node_back():
    with small_disks(1, [1]) as (cluster, r):
        r("XGROUP", "CREATE", "stream", "workers", 0, "MKSTREAM")
        r.pipeline([("XADD", "stream", "*", "job", VALUE[:1000]), ("RPUSH", "waiting", VALUE[:1000])] * JOBS)
        revision = r("CW.REVISION")
        keys = fill(r)
        eventually("the disk stays full", lambda: is_refused(r, "APPEND", "filler", VALUE))
        assert is_refused(r, "EVAL", "redis.call('DEL', KEYS[1]) redis.call('SET', 'new', ARGV[1])", 1, keys[0],
                          VALUE * 40)
        equal((r("EXISTS", "new"), r("GET", keys[0]) == VALUE), (0, True))
        consumers_work(r)
        # Too much remains for a compaction, which needs room for a copy.
        r("DEL", *keys[::2])
        await_room(cluster, 1, 1 / 6)
        equal(r("SET", "new", VALUE), "OK")
        assert str(r.pipeline([("CW.CHANGES", revision)])[0]).startswith("COMPACTED ")
        cluster.run("kill", 1)
        cluster.run("start", 1)
        with connect(cluster, 1) as again, cluster.redis(1) as database_0:
            equal([key for key in keys[1::2] if again("GET", key) != VALUE], [])
            equal(database_0("SET", "key", VALUE), "OK")


def delete_small_values_without_a_free_byte(database, step, *options):
    def members(group):
        return [f"{group}:{i}" for i in range(len(VALUE) // SMALL)]

    def values(group):
        """Equal values would compress within a page."""
        source = random.Random(group)
        return [source.randbytes(SMALL) for _ in members(group)]

    def put(group):
        return "MSET", *(word for pair in zip(members(group), values(group)) for word in pair)

    size = 3 * DISK // 2  # the journal and the tombstones of database 0 would keep most of a smaller disk
    with small_disks(1, [1], "write_buffer_total=8mb", *options, size=size) as (cluster, r):
        r("SELECT", database)
        groups = fill(r, put, size // 3, size)
        eventually("the rows are in runs", lambda: size / 3 < run_bytes(cluster.data_dir(1), database))
        take_last_byte(cluster.data_dir(1))
        for group in groups[::step]:
            equal(r("DEL", *members(group)), len(members(group)), group)
        await_room(cluster, 1, 7 / 16)
        eventually("INFO shows no full disk", lambda: int(r.info("persistence")["disk_full"]) == 0)
        for i in range(len(groups) // 8):
            equal(r(*put(f"new:{i}")), "OK")
        for i, group in enumerate(groups):
            assert r("MGET", *members(group)) == [value if i % step else None for value in values(group)], group


@case
def deleting_some_small_values_frees_a_disk_that_is_full_of_sorted_runs():
    delete_small_values_without_a_free_byte(database=1, step=2)


@case
def all_keys_of_database_0_can_be_deleted_on_such_a_disk():
    """A compaction needs room for a copy, so the node must recover without one."""
    delete_small_values_without_a_free_byte(0, 1, "compact_threshold=0")


@case
def deletes_return_space_before_the_disk_is_full():
    with small_disks(1, [1], "change_retention=0", "compact_threshold=0", "write_buffer_total=4mb") as (cluster, r):
        keys = write(r, DISK * 9 // 16)
        r("DEL", *keys)
        await_room(cluster, 1, 1 / 3)


@case
def deletes_free_a_disk_that_another_program_has_filled_before_a_flush():
    with small_disks(1, [1]) as (cluster, r):
        keys = [f"key:{i}" for i in range(DISK // 8 // len(VALUE))]
        equal(set(r.pipeline([("SET", key, VALUE) for key in keys])), {"OK"})
        with open(os.path.join(cluster.data_dir(1), "ballast"), "wb") as f, contextlib.suppress(OSError):
            os.posix_fallocate(f.fileno(), 0, shutil.disk_usage(cluster.data_dir(1)).free - DISK // 32)
        eventually("writes are refused", lambda: is_refused(r, "SET", "probe", 1))
        equal(r("DEL", *keys), len(keys))
        await_room(cluster, 1, 1 / 16)


@case
def flushdb_frees_a_disk_whose_values_the_change_stream_refers_to():
    with small_disks(1, [1], "allow_flush=yes") as (cluster, r):
        write(r, DISK // 4)
        cluster.run("stop", 1)
        cluster.run("start", 1)
        with connect(cluster, 1) as again:
            equal(again("SET", "new", VALUE), "OK")
            take_last_byte(cluster.data_dir(1))
            equal(again("FLUSHDB"), "OK")
            await_room(cluster, 1, 1 / 8)
            equal(again("SET", "new", VALUE), "OK")


@case
def databases_that_share_a_log_fill_the_disk_with_compressed_values_and_lose_none():
    text = b"".join(VALUE[i:i + 60] + b"." * 40 for i in range(0, len(VALUE), 100))
    with small_disks(1, [1]) as (cluster, r), cluster.redis(1) as other:
        def shared_logs():
            return glob.glob(os.path.join(cluster.data_dir(1), "groups", "shared-*"))

        def count_in_both():
            for _ in range(100):
                for client in (r, other):
                    client.send("INCR", "count")
                equal(r.read(), other.read())
            return shared_logs()

        other("SELECT", 2)
        eventually("the databases share a log", count_in_both)
        count_in_both()
        count = r("GET", "count")
        keys = fill(r, lambda key: ("SET", key, text), DISK * 3 // 4, 2 * DISK)
        take_last_byte(cluster.data_dir(1))
        cluster.run("kill", 1)
        cluster.run("start", 1)
        with connect(cluster, 1) as again:
            equal(again("DEL", *keys[::2]), len(keys[::2]))
            await_room(cluster, 1, 1 / 8)
            equal([key for key in keys[1::2] if again("GET", key) != text], [])
            equal(again.pipeline([("GET", "count"), ("SELECT", 2), ("GET", "count")]), [count, "OK", count])
        eventually("the shared log is gone", lambda: not shared_logs())


@case
def a_full_follower_catches_up_after_the_keys_are_deleted():
    with small_disks(3, [3]) as (cluster, r):
        keys = write(r, 3 * DISK // 2)
        r("DEL", *keys[10:])
        await_room(cluster, 3, 1 / 4)
        healthy_leader(cluster)
        cluster.run("kill", 2)
        equal((r("DBSIZE"), r("SET", "new", VALUE), r("GET", keys[0]) == VALUE), (10, "OK", True))


@case
def a_full_majority_refuses_new_data_and_takes_deletes():
    for small in ([2, 3], [1, 2, 3]):
        with small_disks(3, small) as (cluster, r):
            keys = fill(r)
            equal(r("DEL", *keys), len(keys))
            for k in small:
                await_room(cluster, k, 1 / 4)
            healthy_leader(cluster)
            equal(r("SET", "new", VALUE), "OK")


@case
def followers_with_slow_flushes_keep_the_room_that_those_need():
    with tempfile.TemporaryDirectory() as folder, mock.patch.dict(os.environ, SYNC_THREAD="group-bulk"):
        disks, all_nodes = Disks(folder), 0
        with disks.starting(all_nodes), small_disks(3, [2, 3]) as (cluster, r):
            healthy_leader(cluster)
            with contextlib.ExitStack() as hang:
                disks.delay(all_nodes, HUNG_MS)
                hang.callback(disks.heal, all_nodes)
                for i in range(DISK // 2 // len(VALUE)):
                    r.send("SET", f"key:{i}", VALUE)
                    if not select.select([r.sock], [], [], 2)[0]:  # the write waits for the flushes
                        hang.close()
                    equal(r.read(), "OK")


finish()
