#!/usr/bin/env python3
"""When an incremental backup continues from the log of a linearizable database, and when it needs a full copy."""
import glob
import os
import shutil
import subprocess
from typing import Any

from lib import BUILD, Cluster, Error, case, despite_deletions, equal, eventually, finish
from lib_backup import call, contents, path, points, same, shard, tool, write

OPTIONS = ["partitions=8", "databases=4", "allow_flush=yes", "request_timeout=60s"]
KEPT_BYTES = 16 << 20  # 16 segments
node = Cluster(nodes=1, workers=1, options=[*OPTIONS, "segment_size=1mb", "flush_age=100ms", "change_retention=0"])
PORT, ARCHIVE = node.port(1), path("archive")
PLAIN, SHARDED, SCRATCH = 1, 2, 3


def add_point(*copied: int, says: str = "", port: int = PORT, archive: str = ARCHIVE) -> Any:
    """Only these databases get a full copy."""
    output = tool(port, "backup", "--incremental", archive, says=says)
    point = points(archive)[-1]
    equal([database for database in point["bases"] if database in (PLAIN, SHARDED)], list(copied), output)
    return point


def check(database: int, port: int = PORT, archive: str = ARCHIVE) -> None:
    output = tool(port, "restore", "--replace", "--db", str(database), "--into", str(SCRATCH), archive)
    same(contents(port, SCRATCH), contents(port, database))
    saved = output.partition(f"database set {SCRATCH} maxmemory ")[2] or "0"
    equal(saved.split()[0].encode(), call(port, database, "CONFIG", "GET", "maxmemory")[1])
    call(port, SCRATCH, "FLUSHDB")


def fill(port: int, database: int) -> None:
    write(port, database, [("SET", f"key:{i}", os.urandom(500)) for i in range(2000)])


def grow_log(megabytes: int) -> None:
    for _ in range(5 * megabytes):
        write(PORT, PLAIN, [("SET", f"hot:{i}", os.urandom(2000)) for i in range(100)])


def log_bytes() -> int:
    return despite_deletions(lambda: sum(map(os.path.getsize, glob.glob(f"{node.data_dir(1)}/groups/{PLAIN}/*.log"))))


@case
def an_idle_database_logs_nothing() -> None:
    def log_ends() -> list[int]:
        return [call(PORT, 0, "CW.BACKUP", "DATABASE", *group, "MARK", 1, 0, 0)[3]
                for group in ([PLAIN], [SHARDED, "SHARD", 1], [SCRATCH])]

    def point_is_free() -> bool:
        before = log_ends()
        add_point()
        return log_ends() == before
    shard(PORT, SHARDED, 4)
    fill(PORT, PLAIN)
    fill(PORT, SHARDED)
    add_point(PLAIN, SHARDED)
    eventually("a point adds no entry", point_is_free)


@case
def a_point_has_the_settings_and_only_the_last_of_many_values() -> None:
    for database in (PLAIN, SHARDED):
        write(PORT, database, [("CONFIG", "SET", "maxmemory", "1gb")])
        add_point()
        check(database)
        write(PORT, database, [("SET", "large", os.urandom(50000)) for _ in range(30)])
        write(PORT, database, [("SETRANGE", "large", 9, "x")])
        assert add_point()["bytes"] < 100000
        check(database)


@case
def the_log_waits_for_the_tool_across_a_restart() -> None:
    grow_log(5)
    node.run("kill", 1)
    node.run("start", 1)
    grow_log(5)
    add_point()
    check(PLAIN)


@case
def a_stopped_tool_holds_the_log_only_within_its_bound() -> None:
    grow_log(2 * KEPT_BYTES >> 20)
    eventually("the log is discarded", lambda: log_bytes() < KEPT_BYTES / 2)
    add_point(PLAIN, says="log no longer reaches back")
    check(PLAIN)


@case
def a_disk_that_was_rolled_back_needs_a_full_copy() -> None:
    node.run("stop", 1)
    shutil.copytree(node.data_dir(1), path("snapshot"))
    node.run("start", 1)
    write(PORT, PLAIN, [("SET", "lost", 1)])
    add_point()
    node.run("stop", 1)
    # A rewritten node-id would reveal the rollback to the node.
    shutil.copytree(path("snapshot"), node.data_dir(1), dirs_exist_ok=True, ignore=shutil.ignore_patterns("node-id"))
    node.run("start", 1)
    for i in range(20):
        write(PORT, PLAIN, [("SET", f"other:{i}", i)])
    tool(PORT, "backup", "--incremental", ARCHIVE, says="no record of the archive's last point")
    check(PLAIN)


@case
def an_unfinished_restore_does_not_stop_the_other_databases() -> None:
    write(PORT, 0, [("CW.RESTORE", "DATABASE", PLAIN, "BEGIN", 1, 1, 1, 1)])
    write(PORT, SHARDED, [("SET", "meanwhile", 1)])
    add_point(says="database 1 is being restored")
    check(SHARDED)
    tool(PORT, "restore", "--replace", "--db", str(PLAIN), ARCHIVE)
    add_point(PLAIN, says="flushed or restored")
    equal(call(PORT, PLAIN, "GET", "other:7"), b"7")


@case
def malformed_requests_are_refused() -> None:
    mark, index = call(PORT, 0, "CW.BACKUP", "DATABASE", PLAIN, "MARK", 1, 0, 0)[2:4]
    beyond = mark[:-1] + b"\xff\xff\x7f"
    for words in ((), ("MARK",), ("MARK", "x", 0, 0), ("READ", 1, "", 0), ("READ", 1, mark, index + 1),
                  ("READ", 1, mark, -1), ("READ", 1, beyond, index), ("SAVE", 1, 1, 1, "x"), ("SAVE", 1, 1),
                  (1, 0, "OTHER"), ("SAVE", *range(9))):
        reply = call(PORT, 0, "CW.BACKUP", "DATABASE", PLAIN, *words)
        assert isinstance(reply, Error) and str(reply).startswith("ERR"), (words, reply)
    node.destroy()


@case
def another_data_centre_continues_the_archive_and_copies_again_after_a_failover() -> None:
    cluster = Cluster(nodes=2, workers=1, options=OPTIONS, datacenters=2)
    home, other, archive = cluster.port(1), cluster.port(2), path("sites")
    subprocess.run([f"{BUILD}/clockwise", "-p", str(home), "database", "place", "all", "--home", "dc1",
                    "--survive", "zone", "--replicas-in", "dc2"], check=True, capture_output=True)
    fill(home, PLAIN)
    tool(home, "backup", "--incremental", archive)
    write(home, PLAIN, [("SET", "second", 2)])
    add_point(port=other, archive=archive)
    check(PLAIN, other, archive)
    cluster.cut()
    cluster.force_recover(2, PLAIN, "to", "dc2")
    cluster.heal()
    add_point(PLAIN, says="failed over", port=other, archive=archive)
    check(PLAIN, other, archive)


finish()
