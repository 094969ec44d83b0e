#!/usr/bin/env python3
"""Each database of an archive gets its points by itself, and the cluster knows when one gets none."""
import json
import os
import re
from pathlib import Path
from typing import Any

from lib import Cluster, case, despite_deletions, equal, eventually, finish
from lib_archive import add_point, following, points, strings
from lib_backup import MARKER, call, path, same, shard, tool, write

OPTIONS = ["partitions=8", "databases=3", "allow_flush=yes"]
QUICK = [*OPTIONS, "suspicion_timeout=1s", "probe_interval=200ms"]
source = Cluster(nodes=1, workers=1, options=OPTIONS)
target = Cluster(nodes=1, workers=1, options=OPTIONS)
FROM, TO = source.port(1), target.port(1)
ARCHIVE = path("archive")


def fill(database: int, count: int, size: int = 2000) -> None:
    write(FROM, database, [("SET", f"key:{i}", os.urandom(size)) for i in range(count)])


def change(value: Any) -> None:
    for database in range(3):
        write(FROM, database, [("SET", f"new:{value}", value), ("SET", "last", value), ("DEL", f"key:{value}")])


def check_restore(archive: str = ARCHIVE) -> None:
    tool(TO, "backup", "--verify", archive)
    tool(TO, "restore", "--replace", archive)
    for database in range(3):
        same(strings(TO, database), strings(FROM, database))


def monitored(port: int, archive: str) -> dict[str, Any]:
    entries = json.loads(call(port, 0, "CW.CLUSTER", "ARCHIVES", "JSON"))["archives"]
    return next((entry for entry in entries if entry["archive"] == os.path.realpath(archive)), {})


@case
def a_routine_full_copy_delays_neither_a_point_nor_the_exit() -> None:
    shard(FROM, 2, 2)
    for count in (200, 250):
        for database in range(3):
            fill(database, count)
        add_point(FROM, ARCHIVE)
    with following(FROM, ARCHIVE, "100ms", "--rate", "500") as follower:  # the copy would take 1,000 s
        change("a")
        follower.await_point()
        follower.stop()
    equal([point["bases"] for point in points(ARCHIVE) if point["bases"]], [[0, 1, 2]])
    check_restore()


@case
def a_new_base_catches_up_and_retention_spares_its_packs() -> None:
    with following(FROM, ARCHIVE, "100ms", "--rate", "400kb", "--keep", "1ms") as follower:
        values = iter(range(10**9))

        def all_are_copied() -> bool:
            change(next(values))
            follower.await_point()
            return all(f"database {d} is copied in full: its changes" in follower.output() for d in range(3))
        eventually("each database has a new base", all_are_copied, 240)
        follower.stop()
    check_restore()
    equal(len(list(Path(path("cache")).glob("backup-*"))), 1, "indexes")
    change("b")
    assert "rebuilding" not in tool(FROM, "backup", "--incremental", ARCHIVE)
    equal(points(ARCHIVE)[-1]["bases"], [])
    check_restore()


@case
def the_packs_of_a_killed_copy_are_deleted() -> None:
    archive = path("killed")
    add_point(FROM, archive)
    fill(1, 24, 1 << 20)

    def sizes() -> list[int]:
        return despite_deletions(lambda: [pack.stat().st_size for pack in Path(archive).glob("packs/*.pack")])
    with following(FROM, archive, "100ms", "--new-base", "--rate", "8mb"):
        eventually("a pack is stored", lambda: max(sizes()) > 8 << 20)
    tool(FROM, "backup", "--keep", "7d", archive)
    equal(sum(sizes()), sum(point["bytes"] for point in points(archive)))
    write(FROM, 1, [("FLUSHDB",)])


@case
def a_database_that_fails_is_missing_or_keeps_its_time() -> None:
    archive = path("failing")
    for says, status in (("database 0 is missing", 1), ("database 0 is as of", 0)):
        write(FROM, 0, [("SET", MARKER, 1)])
        write(FROM, 1, [("SET", "last", says)])
        tool(FROM, "backup", "--incremental", archive, status=1, says="stored, but it is incomplete")
        tool(FROM, "backup", "--list", archive, says=says)
        equal(monitored(FROM, archive)["times_ms"], points(archive)[-1]["times_ms"])
        equal(monitored(FROM, archive)["overdue"], True)
        tool(TO, "restore", "--replace", archive, status=status, says=says)
        assert says not in tool(TO, "restore", "--replace", "--db", "1", archive)
        equal(call(TO, 1, "GET", "last"), says.encode())
        write(FROM, 0, [("DEL", MARKER)])
        add_point(FROM, archive)
        equal(monitored(FROM, archive)["overdue"], False)
    equal(*(point["times_ms"][0] for point in points(archive)[1:3]))


@case
def the_list_takes_a_range_of_time() -> None:
    archive = path("failing")
    times = [point["time"] for point in points(archive)]
    for words, want in [(["--since", times[1]], times[1:]), (["--until", times[1]], times[:2]),
                        (["--since", times[2], "--until", times[2]], times[2:3]), (["--since", "2001-01-01"], times)]:
        equal([p["time"] for p in json.loads(tool(1, "backup", "--list", "--json", archive, *words))["points"]], want)
    tool(1, "backup", "--list", archive, "--until", "2001-01-01", says="no recovery point in that range")
    tool(1, "backup", "--list", archive, "--since", times[1], "--until", times[0], status=1, says="is after")
    tool(1, "backup", "--list", archive, "--since", "soon", status=1, says="is not a time")
    tool(1, "backup", "--verify", archive, "--since", "1h ago", status=64)


@case
def health_names_users_or_scripts_that_a_point_could_not_copy() -> None:
    now = points(ARCHIVE)[-1]["time_ms"]
    for state, is_stale in ((2, True), (0, False)):
        call(FROM, 0, "CW.BACKUP", "REPORT", "/stale", now, 1000, state, f"{now},{now},{now}")
        equal(b"users or scripts are out of date" in call(FROM, 0, "CW.CLUSTER", "HEALTH"), is_stale)


@case
def the_cluster_knows_of_a_service_that_cannot_start() -> None:
    tool(TO, "backup", "--follow", ARCHIVE, status=1, says="another cluster")
    assert b"belongs to another cluster" in call(TO, 0, "CW.CLUSTER", "HEALTH")
    equal(monitored(TO, ARCHIVE)["overdue"], True)
    wrong = path("no/such/folder")
    tool(TO, "backup", "--incremental", wrong, status=1)
    equal(monitored(TO, wrong), {})
    tool(TO, "backup", "--follow", wrong, status=1)
    target.run("stop", 1)
    target.run("start", 1)
    equal([monitored(TO, wrong)[field] for field in ("last_point_ms", "interval_ms", "failing")], [0, 10000, True])
    source.destroy()


@case
def points_go_on_without_a_data_centre_and_get_its_writes_later() -> None:
    sites, archive = Cluster(nodes=2, workers=1, options=QUICK, datacenters=2), path("sites")
    near, far = sites.port(1), sites.port(2)
    add_point(near, archive)
    sites.cut()
    write(far, 0, [("SET", "far", 1)])
    for database in (0, 1):
        write(near, database, [("SET", "near", 1)])
    with following(near, archive, "200ms") as follower:
        eventually("a point has both keys", lambda: points(archive)[-1]["keys"] == [1, 1, 0], 240)
        tool(TO, "restore", "--replace", archive, says="may lack writes that are only in data centre dc2")
        eventually("the cluster knows", lambda: monitored(near, archive)["partial"])
        eventually("database 1 may have failed over", lambda: any(
            re.match(r"databases? (0, )?1\b.* may lack .* dc2", gap) for gap in points(archive)[-1]["gaps"]), 240)
        sites.heal()
        moment = follower.await_point()
    tool(TO, "restore", "--replace", "--at", moment, archive)
    equal(sorted(strings(TO, 0)), [b"far", b"near"])
    sites.destroy()


@case
def keys_whose_replicas_are_all_down_do_not_count_as_deleted() -> None:
    nodes = Cluster(nodes=2, workers=1, options=["partitions=8", "databases=1", "n=1", "r=1", "w=1"])
    port, archive = nodes.port(1), path("replicas")
    write(port, 0, [("SET", i, "old") for i in range(100)])
    add_point(port, archive)
    write(port, 0, [("SET", i, "new") for i in range(100)])
    nodes.run("kill", 2)
    tool(port, "backup", "--incremental", "--retry-for", "1s", archive, status=1, says="on nodes that were down")
    tool(TO, "restore", "--replace", archive, says="may lack")
    equal((len(strings(TO, 0)), set(strings(TO, 0).values())), (100, {b"old", b"new"}))
    nodes.run("start", 2)
    add_point(port, archive)
    tool(TO, "restore", "--replace", archive)
    equal(list(strings(TO, 0).values()), [b"new"] * 100)


finish()
