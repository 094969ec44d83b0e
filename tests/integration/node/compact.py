#!/usr/bin/env python3
"""Disk space comes back: by itself, on request, and after a kill in the middle of a compaction."""
import contextlib
import glob
import json
import os
import pathlib
import subprocess

from lib import BUILD, SANITIZED, Cluster, Redis, case, despite_deletions, equal, eventually, finish, kill

MIB = 1 << 20
VALUE = os.urandom(20000)
KEYS, KEPT = 1000, 100

cluster = Cluster(nodes=1, workers=2, options=[
    "partitions=8", "request_timeout=30s", "flush_age=100ms", "segment_size=1mb", "repair_interval=500ms",
    "compact_threshold=0", "change_retention=0"])
DATA = cluster.data_dir(1)


def connect(db: int) -> Redis:
    r = cluster.redis(1, timeout=60)
    equal(r("SELECT", db), "OK")
    return r


def disk_bytes(db: int) -> int:
    pattern = "vnodes/*/data.mdb" if db == 0 else f"groups/{db}/rows-*[0-9a-f]/data.mdb"
    return despite_deletions(
        lambda: sum(os.stat(path).st_blocks * 512 for path in glob.glob(os.path.join(DATA, pattern))))


def copies() -> list[str]:
    return glob.glob(DATA + "/vnodes/*/compact") + glob.glob(DATA + "/groups/*/*/compact")


def tool(*words: str, node: Cluster = cluster) -> "subprocess.CompletedProcess[str]":
    return subprocess.run([os.path.join(BUILD, "clockwise"), "-p", str(node.port(1)), "compact", *words],
                          capture_output=True, text=True, timeout=120)


def configure(key: str, value: object) -> None:
    with connect(0) as r:
        equal(r("CONFIG", "SET", key, value), "OK")


def counter(name: str) -> int:
    return sum(w["counters"][name] for w in cluster.dump(1, "worker-0", "worker-1")["workers"])


def fill_and_delete(*databases: int) -> dict[int, int]:
    """Returns the size of each database's files when they were full."""
    for db in databases:
        with connect(db) as r:
            equal(r.pipeline([("SET", f"key:{i}", VALUE) for i in range(KEYS)], window=50), ["OK"] * KEYS)
    eventually("all is flushed", lambda: all(disk_bytes(db) > KEYS * len(VALUE) for db in databases))
    equal(tool().returncode, 0)
    full = {db: disk_bytes(db) for db in databases}
    for db in databases:
        with connect(db) as r:
            equal(r.pipeline([("DEL", f"key:{i}") for i in range(KEPT, KEYS)]), [1] * (KEYS - KEPT))
    return full


def vnode_ids() -> dict[str, str]:
    return {path.name: path.read_text().split()[3] for path in pathlib.Path(DATA).glob("vnodes/*.id")}


def check_keys(db: int) -> None:
    with connect(db) as r:
        got = r.pipeline([("GET", f"key:{i}") for i in range(KEYS)])
    assert got == [VALUE] * KEPT + [None] * (KEYS - KEPT), f"database {db} has other keys"


def holds_deleted_file() -> bool:
    for pid in cluster.children(1).values():
        with contextlib.suppress(OSError), open(f"/proc/{pid}/maps") as f:
            if "data.mdb (deleted)" in f.read():
                return True
    return False


@case
def the_tool_compacts_both_kinds_of_file_and_reports_what_it_freed() -> None:
    full, results = fill_and_delete(0, 1), []

    def shrunk() -> bool:  # database 1 deletes the rows of large values in the background
        done = tool("--json")
        equal(done.returncode, 0, done.stderr)
        results.append(json.loads(done.stdout))
        return all(disk_bytes(db) < full[db] / 3 for db in (0, 1))

    eventually("the files shrink", shrunk)
    assert results[0]["compacted"] >= 8 and results[0]["freed_bytes"] > full[0] / 2, results
    assert sum(result["freed_bytes"] for result in results) > (full[0] + full[1]) / 2, results
    for db in (0, 1):
        check_keys(db)
    eventually("the counter shows it", lambda: counter("store_compaction_freed") > 20 * MIB)
    eventually("no process keeps an old file", lambda: not holds_deleted_file())


@case
def workers_that_are_killed_during_a_compaction_lose_nothing_and_start_again_unasked() -> None:
    full, ids = fill_and_delete(0, 1), vnode_ids()
    configure("compact_rate", "64kb")
    equal(tool("--no-wait").returncode, 0)
    eventually("a copy has begun", copies)
    before = cluster.children(1)
    for name in ("worker-0", "worker-1"):
        kill(before[name])
    eventually("the workers serve again", lambda: cluster.ready(1) and
               all(cluster.children(1).get(name) not in (None, before[name]) for name in ("worker-0", "worker-1")))
    for db in (0, 1):
        check_keys(db)
    eventually("the copy is deleted", lambda: not copies())
    configure("compact_threshold", 50)
    eventually("the files shrink", lambda: all(disk_bytes(db) < full[db] * 0.6 for db in (0, 1)))
    for db in (0, 1):
        check_keys(db)
    equal(vnode_ids(), ids, "vnode IDs")


@case
def a_compacted_file_takes_no_more_memory_than_before() -> None:
    files = 32
    node = Cluster(nodes=1, workers=1, options=[
        f"partitions={files}", "request_timeout=60s", "segment_size=1mb", "write_buffer_total=4mb",
        "compact_threshold=0"])
    status = pathlib.Path(f"/proc/{node.children(1)['worker-0']}/status")
    keys = [f"key:{i}" for i in range(50 * files)]

    def memory() -> int:
        return int(status.read_text().split("RssAnon:")[1].split()[0]) << 10

    with node.redis(1, timeout=120) as r:
        equal(set(r.pipeline([("SET", key, VALUE) for key in keys], window=50)), {"OK"})
        before = memory()
        equal(r("DEL", *keys), len(keys))
        equal(tool(node=node).returncode, 0)
        eventually("the files are compacted",
                   lambda: int(r.info("everything")["compaction_freed_bytes"]) > len(keys) * len(VALUE) / 2)
    print(f"# {before // MIB} MiB before, {memory() // MIB} MiB after")
    eventually("the memory is back", lambda: memory() < before + files * MIB / 2 or SANITIZED)


finish()
