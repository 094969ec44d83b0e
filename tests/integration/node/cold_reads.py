#!/usr/bin/env python3
"""Reads of data that is not in memory go to the read pool, in both kinds of database. Each value has a page of its own,
and each case its own keys."""
import contextlib
import glob
import os
import subprocess
import tempfile
import time
from collections.abc import Callable

from lib import BUILD, Cluster, Redis, case, equal, eventually, finish
from lib_runs import padded

NODES = (1, 2, 3)
KEYS = 200
LARGE = os.urandom(7 << 20)
CASES = ("get", "mget", "write", "order", "script")
SCRUB_AT = time.monotonic() + 60  # from then on, database 1 may read all its rows into memory

tempfile.tempdir = "/var/tmp"  # on a disk: tmpfs has no page cache to drop
cluster = Cluster(nodes=3, workers=1, options=["partitions=8", "preload_total=0b", "request_timeout=60s",
                                               "repair_interval=1h", "flush_age=1h", "write_buffer_total=32mb",
                                               "segment_size=4mb", "election_timeout=2s"])
WORKERS = [cluster.children(node)["worker-0"] for node in NODES]


def value(key: str) -> bytes:
    return padded(key.encode(), 3900)


def keys_of(name: str) -> list[str]:
    return [f"{name}:{i}" for i in range(KEYS)]


def connect(db: int, node: int = 1) -> Redis:
    r = cluster.redis(node, timeout=120)
    equal(r("SELECT", db), "OK")
    return r


def count(name: str) -> int:
    """Summed over the nodes."""
    total = 0
    for node in NODES:
        with connect(0, node) as r:
            total += int(r.info("stats")[name])
    return total


def loop_faults() -> int:
    total = 0
    for pid in WORKERS:
        with open(f"/proc/{pid}/task/{pid}/stat") as f:
            total += int(f.read().rsplit(")", 1)[1].split()[9])
    return total


def fill_and_evict() -> None:
    """The kernel drops only pages that no process has touched through a map, so nothing may read the files before."""
    with connect(1) as r:
        equal(r("SET", "first", LARGE), "OK")  # it fills the memory table, and the flush creates the file
    eventually("database 1 has its files", lambda: len(glob.glob(cluster.dir + "/*/data/groups/1/*/data.mdb")) == 3)
    with connect(1) as r:
        equal(r("SET", "large", LARGE), "OK")
    eventually("the first scrub has ended", lambda: all("verified every record" in cluster.log(k) for k in NODES))
    for db in (0, 1):
        with connect(db) as r:
            for name in CASES:
                equal(r.pipeline([("SET", key, value(key)) for key in keys_of(name)]), ["OK"] * KEYS)
    for node in NODES:
        flush = [os.path.join(BUILD, "clockwise"), "-p", str(cluster.port(node)), "compact", "--space-only"]
        subprocess.run(flush, check=True, capture_output=True, timeout=120)
    for path in glob.glob(cluster.dir + "/**/data.mdb", recursive=True):
        with contextlib.suppress(FileNotFoundError), open(path, "rb") as f:
            os.posix_fadvise(f.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    # The leader's lookups have marked pages of "first" as resident. It learns of their eviction only by a fault, which
    # clears all its marks.
    with connect(1) as r:
        assert r("GET", "first") == LARGE


def is_cold_and_takes_no_faults(work: Callable[[], None]) -> None:
    before, faults = count("cold_reads"), loop_faults()
    work()
    fetched = count("cold_reads") - before
    assert fetched >= 10 or time.monotonic() > SCRUB_AT, f"the read pools have fetched {fetched} pages"
    faults = loop_faults() - faults
    assert faults < 10, f"the event loops took {faults} major faults"


def pipeline(db: int, commands: list[tuple[object, ...]], replies: list[object]) -> None:
    with connect(db) as r:
        is_cold_and_takes_no_faults(lambda: equal(r.pipeline(commands, window=len(commands)), replies))


@case
def a_node_without_cold_reads_has_no_thread_for_them() -> None:
    equal(count("cold_read_threads"), 0)
    fill_and_evict()


@case
def a_pipeline_of_gets_stops_no_event_loop() -> None:
    for db in (0, 1):
        pipeline(db, [("GET", key) for key in keys_of("get")], [value(key) for key in keys_of("get")])


@case
def an_mget_fetches_its_keys_together() -> None:
    keys = keys_of("mget")
    for db in (0, 1):
        before = count("cold_requests")
        pipeline(db, [("MGET", *keys)], [[value(key) for key in keys]])
    assert count("cold_requests") - before < 10, "database 1 executes the MGET once for each key"


@case
def the_read_before_a_write_stops_no_event_loop() -> None:
    keys = keys_of("write")
    for db in (0, 1):
        pipeline(db, [command for a, b in zip(keys[::2], keys[1::2]) for command in (("SET", a, 1), ("GETDEL", b))],
                 [reply for key in keys[1::2] for reply in ("OK", value(key))])


@case
def commands_of_a_connection_keep_their_order() -> None:
    for db in (0, 1):
        commands: list[tuple[object, ...]] = []
        replies: list[object] = []
        for key in keys_of("order"):
            commands += [("SET", key, "a"), ("SET", key, "b"), ("GET", key), ("SET", key, "c")]
            replies += ["OK", "OK", b"b", "OK"]
        pipeline(db, [*commands, ("MGET", *keys_of("order"))], [*replies, [b"c"] * KEYS])


@case
def a_script_that_meets_a_cold_key_takes_effect_once() -> None:
    script = "return redis.call('INCR', 'runs') + #redis.pcall('GET', KEYS[1])"
    pipeline(1, [("EVAL", script, 1, key) for key in keys_of("script")], [3901 + i for i in range(KEYS)])


@case
def a_large_value_is_read_ahead() -> None:
    before = count("cold_requests")
    pipeline(1, [("GET", "large")], [LARGE])
    assert count("cold_requests") - before < 50, "the GET is executed once for each page"


@case
def info_shows_the_requests_from_disk_for_each_kind_of_database() -> None:
    for mode in ("available", "linearizable"):
        eventually("the requests are counted", lambda: count(mode + "_requests") >= KEYS * len(CASES))
        assert count(mode + "_cold_requests") <= count(mode + "_cold_fetches") <= count(mode + "_cold_wait_us")
        assert count(mode + "_cold_requests") > 0 or time.monotonic() > SCRUB_AT


finish()
