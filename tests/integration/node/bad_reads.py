#!/usr/bin/env python3
"""Reads of a real block device fail or hang (tests/bench/bench-slow-disk.c). It needs root, FUSE and a loop device."""
import atexit
import contextlib
import fcntl
import glob
import os
import signal
import struct
import subprocess
import sys
import tempfile
import time

from lib import BUILD, ROOT, Cluster, Error, case, equal, eventually, finish, skip
from lib_evict import evict_files
from lib_runs import padded

sys.path.append(os.path.join(ROOT, "tests", "load"))
from cold import SlowDisk  # noqa: E402

FIBMAP, BLOCK, EVERYTHING = 1, 4096, (0, 1 << 60)
KEYS = [b"key:%04d" % i for i in range(6000)]
FINDING = "node1 has a disk whose reads fail or hang"

if os.geteuid() != 0 or not all(map(os.path.exists, ("/dev/fuse", "/dev/loop-control"))):
    skip("bad reads", "they need root, FUSE and a loop device")
    sys.exit(77)
stack = contextlib.ExitStack()
disk = SlowDisk(stack, 100)
atexit.register(stack.close)
tempfile.tempdir = disk.path
cluster = Cluster(nodes=1, workers=1, options=[
    "partitions=8", "databases=2", "preload_total=0b", "request_timeout=5s", "change_retention=0", "flush_age=1s",
    "write_buffer_total=32mb", "segment_size=4mb"])
worker = cluster.children(1)["worker-0"]


def value(key):
    """The larger ones have a page each."""
    return padded(b"value of " + key, 3900 if key < KEYS[200] else 800)


def pipeline(db, commands):
    with cluster.redis(1) as r:
        return r.pipeline([("SELECT", db), *commands])[1:]


def get(db, key):
    return pipeline(db, [("GET", key)])[0]


def can_read(db, keys):
    return pipeline(db, [("GET", key) for key in keys]) == [value(key) for key in keys]


def info(name):
    with cluster.redis(1) as r:
        return float(r.info("all")[name])


def tool(*words):
    return subprocess.run([os.path.join(BUILD, "clockwise"), "-p", str(cluster.port(1)), *words], capture_output=True,
                          text=True, timeout=120).stdout


def until(what, condition):
    eventually(what, lambda: condition() or time.sleep(0.2), 120)


def block_of(db, key):
    """The bytes of the device that hold this value."""
    for path in glob.glob(cluster.data_dir(1) + ("/groups/1" if db else "/vnodes") + "/*/data.mdb"):
        with open(path, "rb") as f:
            at = f.read().find(value(key))
            if at >= 0:
                block, = struct.unpack("i", fcntl.ioctl(f, FIBMAP, struct.pack("i", at // BLOCK)))
                return block * BLOCK, (block + 1) * BLOCK
    raise AssertionError(f"no file has {key}")


def command(*words):
    disk.server.stdin.write(" ".join(map(str, words)))
    disk.counts()


@contextlib.contextmanager
def fault(kind, span):
    time.sleep(0.5)  # a quiet loop forgets which pages were resident
    evict_files([*cluster.children(1).values()] * 2, cluster.dir)
    command(kind, *span)
    try:
        yield
    finally:
        command("heal")


def same_worker():
    equal(cluster.children(1)["worker-0"], worker)


@case
def a_hung_read_costs_only_the_requests_for_its_page():
    until("the first scrub has ended", lambda: "verified every record" in cluster.log(1))
    for db in (0, 1):
        equal(set(pipeline(db, [("SET", key, value(key)) for key in KEYS])), {"OK"})
    tool("compact", "--space-only")
    for db in (0, 1):
        span = block_of(db, KEYS[7])
        with fault("hang", span):
            assert all(isinstance(reply, Error) for reply in pipeline(db, [("GET", KEYS[7])] * 100))
            until("health names the disk", lambda: FINDING in tool("health"))
            equal(info("disk_reads_hung"), 1)
            command("hang", *span)  # the kernel's second attempt hangs too
            assert can_read(db, KEYS[8:500])
            equal(pipeline(db, [("SET", "large", "x" * (1 << 20))]), ["OK"])
        until("the key is readable", lambda: can_read(db, KEYS[7:8]))
    same_worker()


@case
def a_hung_read_of_the_scrub_is_reported_and_kills_no_process():
    until("health is quiet", lambda: FINDING not in tool("health"))
    with fault("hang", block_of(0, KEYS[7])):
        os.kill(cluster.children(1)["antientropyd"], signal.SIGKILL)  # its successor starts a scrub
        until("health names the disk", lambda: FINDING in tool("health"))
        equal((info("repair_reads_failing"), info("disk_reads_failing")), (1, 0))
        time.sleep(8)  # with the 10 s until the report, longer than watchdog_timeout
    until("the scrub has ended", lambda: info("verify_passes") > 0)
    assert "does not answer" not in cluster.log(1)


@case
def a_failed_read_costs_only_the_requests_for_its_page():
    """The worker caches rows, so this case and the next take keys that nobody has read."""
    for db in (0, 1):
        with fault("fail", block_of(db, KEYS[0])):
            assert isinstance(get(db, KEYS[0]), Error)
            assert can_read(db, KEYS[1:7] + KEYS[500:1000])
            until("health names the disk", lambda: FINDING in tool("health"))
        until("the key is readable", lambda: can_read(db, KEYS[:1]))
    same_worker()


@case
def flushes_outlast_a_long_failure_of_all_reads():
    for db in (0, 1):
        equal(set(pipeline(db, [("SET", key, value(key)) for key in KEYS[1000:1500]])), {"OK"})
    with fault("fail", EVERYTHING):
        before = info("disk_read_errors")
        until("a flush has retried", lambda: info("disk_read_errors") > before + 2)
        time.sleep(35)  # a single page would count as damaged by now
        assert all(isinstance(get(db, KEYS[3000]), Error) for db in (0, 1))
    until("all keys are readable", lambda: can_read(0, KEYS) and can_read(1, KEYS))
    equal(glob.glob(cluster.data_dir(1) + "/quarantine/*"), [])
    same_worker()


@case
def a_worker_that_starts_during_such_a_failure_discards_nothing():
    global worker
    with fault("fail", EVERYTHING):
        os.kill(worker, signal.SIGKILL)
        until("a refused start", lambda: "cannot start while all reads from the disk fail" in cluster.log(1))
    until("all keys are readable", lambda: can_read(0, KEYS) and can_read(1, KEYS))
    equal(glob.glob(cluster.data_dir(1) + "/quarantine/*"), [])
    worker = cluster.children(1)["worker-0"]


@case
def a_file_with_a_page_that_stays_unreadable_is_set_aside():
    with fault("fail", block_of(0, KEYS[7])):
        until("the quarantine", lambda: (get(0, KEYS[7]), glob.glob(cluster.data_dir(1) + "/quarantine/*"))[1])
        until("the other keys are salvaged", lambda: can_read(0, KEYS[8:]))
    same_worker()


@case
def a_node_stops_despite_a_hung_read():
    with fault("hang", block_of(1, KEYS[9])):
        assert isinstance(get(1, KEYS[9]), Error)
        cluster.run("stop", 1)
        assert not os.path.exists(f"/proc/{worker}")


finish()
