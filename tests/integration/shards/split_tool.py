#!/usr/bin/env python3
"""clockwise database shard on a database with data, and what operators see of a split."""
import contextlib
import ctypes
import glob
import itertools
import json
import os
import pty
import re
import shutil
import signal
import subprocess
from collections.abc import Iterator
from typing import Any

import lib_http
from lib import BUILD, PATIENCE_S, Error, case, despite_deletions, equal, eventually, finish, skip
from lib_shard_admin import FAST, call, finish_sharding, shard_map, tool, tool_command

CLONE_NEWNS = 0x20000
MIB = 1 << 20
KEYS = 24000
VALUE_BYTES = 300
OPTIONS = [*FAST, "partitions=8", "databases=4", "split_bandwidth=1mb", "change_retention=1mb", "segment_size=4mb",
           "repair_interval=500ms"]

# In a namespace of its own, so that nothing stays mounted whatever happens.
MAY_MOUNT = (ctypes.CDLL(None).unshare(CLONE_NEWNS) == 0
             and subprocess.run(["mount", "--make-rprivate", "/"]).returncode == 0)
cluster = lib_http.Cluster(3, 1, OPTIONS, spare=1)


def fill(where: lib_http.Cluster, database: int, keys: range = range(KEYS)) -> None:
    for first in keys[::1000]:
        call(where, 1, database, "MSET",
             *(word for i in range(first, first + 1000) for word in (f"key:{i}", os.urandom(VALUE_BYTES))))


def clockwise(where: lib_http.Cluster, *words: Any) -> str:
    return subprocess.run([os.path.join(BUILD, "clockwise"), "-p", str(where.port(1)), *map(str, words)],
                          capture_output=True, text=True, timeout=PATIENCE_S).stdout


def split_of(where: lib_http.Cluster, database: int) -> dict[str, Any]:
    text = eventually("a list", lambda: clockwise(where, "--json", "database", "list", database))
    return dict(json.loads(text)["databases"][0].get("split", {}))


def says(where: lib_http.Cluster, part: str, *words: Any) -> None:
    eventually(f"{words} says {part}", lambda: part in clockwise(where, *words))


@contextlib.contextmanager
def copying(where: lib_http.Cluster, database: int, count: int, **options: Any) -> Iterator[Any]:
    """The tool's process, once its split copies."""
    options = {"stderr": subprocess.STDOUT, **options}
    with subprocess.Popen(tool_command(where, 1, database, count), stdout=subprocess.PIPE, text=True,
                          **options) as process:
        try:
            eventually("it copies", lambda: split_of(where, database).get("copied_keys", 0) > 0)
            yield process
        finally:
            process.kill()


def file_bytes(k: int, group: int) -> int:
    pattern = os.path.join(cluster.data_dir(k), "groups", str(group), "**", "data.mdb")
    return despite_deletions(lambda: sum(os.stat(path).st_blocks * 512 for path in glob.glob(pattern, recursive=True)))


def commit(*change: str) -> None:
    eventually(f"{change} is staged", lambda: cluster.admin(1, *change))
    eventually("the plan is committed", lambda: cluster.admin(1, "commit", cluster.admin(1, "plan")["plan"]))


@case
def a_dry_run_shows_the_bytes_and_the_space_of_each_node() -> None:
    fill(cluster, 1)
    eventually("the size", lambda: "reads about 16.7 MiB and copies about 8.3 MiB" in finish_sharding(
        cluster, 1, 1, 4, "--dry-run"))
    text = finish_sharding(cluster, 1, 1, 4, "--dry-run")
    equal(re.findall(r"^  (node\d) +3 +[\d.]+ MiB +[\d.]+ [MGT]iB$", text, re.M), ["node1", "node2", "node3"], text)
    equal(shard_map(cluster, 1), {})


@case
def an_interrupted_tool_leaves_a_split_that_every_view_shows() -> None:
    with copying(cluster, 1, 4) as process:
        process.send_signal(signal.SIGINT)
        text = process.communicate(timeout=PATIENCE_S)[0]
    equal(process.returncode, -signal.SIGINT)
    assert "goes on without this command" in text and "to cancel it: clockwise database shard 1 " in text, text
    for words in (["health"], ["cluster", "status"], ["database", "list"]):
        says(cluster, "database 1 is being split into 4 shards: copying from", *words)
    eventually("the metrics", lambda: (m := cluster.metrics(2)).sum("database_split_goal", database="1") == 4
               and m.sum("database_split_copied_percent", database="1") > 0)


@case
def the_repeated_command_waits_for_it_while_a_node_fails_and_returns() -> None:
    with copying(cluster, 1, 4) as process:
        assert "is being split into 4 shards. This command will wait for that" in process.stdout.readline()
        cluster.run("kill", 2)
        says(cluster, "node2 is down", "health")
        cluster.run("start", 2)
        text = process.communicate(timeout=3 * PATIENCE_S)[0]
    assert process.returncode == 0 and "Database 1 serves with 4 shards" in text and "\r" not in text, text
    equal((split_of(cluster, 1), call(cluster, 2, 1, "DBSIZE")), ({}, KEYS))
    for line in ("a split into 4 shards is in progress", "database 1 has 2 shards", "database 1 has 4 shards",
                 "the split into 4 shards is complete"):
        eventually(line, lambda: line in cluster.log(1))


@case
def an_old_shard_returns_its_disk_space() -> None:
    fill(cluster, 2)
    eventually("the keys are in the file", lambda: file_bytes(1, 2) > KEYS * VALUE_BYTES)
    before = file_bytes(1, 2)
    terminal, tools_end = pty.openpty()
    with copying(cluster, 2, 2, stderr=tools_end, env={**os.environ, "TERM": "xterm"}) as process:
        shown = bytearray()
        eventually("a bar", lambda: shown.extend(os.read(terminal, 4096))
                   or re.search(rb"\rcopying for 2 shards \[#+\.+\] \d+%", shown))
        equal(process.wait(timeout=3 * PATIENCE_S), 0)
    eventually("the file shrinks", lambda: "database 2: compacted its file" in cluster.log(1)
               and file_bytes(1, 2) < max(0.6 * before, KEYS * VALUE_BYTES))


@case
def the_present_number_cancels_a_split_and_its_copy_is_freed() -> None:
    fill(cluster, 3)
    with copying(cluster, 3, 8) as process:
        assert "This command would cancel that" in finish_sharding(cluster, 2, 3, 1, "--dry-run")
        eventually("the copy has a file", lambda: file_bytes(1, 3 + 16) > MIB)
        text = finish_sharding(cluster, 2, 3, present := shard_map(cluster, 2)[3][0])
        assert "will cancel that" in text, text
        text = process.communicate(timeout=PATIENCE_S)[0]
    assert process.returncode == 1 and "the split was cancelled" in text, text
    says(cluster, "its last split was cancelled", "database", "list")
    eventually("health has nothing to say", lambda: cluster.health(1) == "OK: 3 of 3 nodes are up\n")
    eventually("the copy is gone", lambda: file_bytes(1, 3 + 16 * present) < MIB)


@case
def spare_shards_without_a_majority_hold_up_nothing() -> None:
    for k in (2, 3):
        cluster.run("stop", k)
        shutil.rmtree(os.path.join(cluster.data_dir(k), "groups", str(3 + 16 * 7)))
        cluster.run("start", k)
    eventually("health is OK", lambda: cluster.health(1).startswith("OK"))
    equal(subprocess.run([os.path.join(BUILD, "clockwise"), "-p", str(cluster.port(1)), "wait"],
                         capture_output=True, timeout=PATIENCE_S).returncode, 0)
    assert "shard 7" not in cluster.clockwise(1, "force-recover")[1]
    cluster.run("add")
    eventually("node 4 is known", lambda: cluster.admin(1, "join", "node4"))
    commit("leave", "node3")
    eventually("node 3 has left", lambda: "has left the ring and handed off" in cluster.log(3))
    for k in (1, 2, 4):
        call(cluster, k, 0, "CONFIG", "SET", "split_bandwidth", "64mb")
    assert "Database 3 serves with 8 shards" in finish_sharding(cluster, 1, 3, 8)
    equal(call(cluster, 2, 3, "DBSIZE"), KEYS)


@contextlib.contextmanager
def node_with_a_small_disk() -> Iterator[lib_http.Cluster]:
    options = [*OPTIONS, "n=1"]
    small = lib_http.Cluster(1, 1, options)
    small.run("down")
    shutil.rmtree(small.data_dir(1))
    os.mkdir(small.data_dir(1), 0o700)
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=128m,mode=700", "small", small.data_dir(1)], check=True)
    try:
        small.up(1, 1, options)
        yield small
    finally:
        subprocess.run(["umount", "--lazy", small.data_dir(1)], check=True)
        small.destroy()


def a_disk_without_room_refuses_or_stops_a_split() -> None:
    with node_with_a_small_disk() as small, open(os.path.join(small.data_dir(1), "ballast"), "wb") as ballast:
        def leave_free(wanted: int) -> None:
            if (excess := shutil.disk_usage(ballast.name).free - wanted) > 0:
                os.posix_fallocate(ballast.fileno(), os.path.getsize(ballast.name), excess)

        def is_refused() -> bool:
            leave_free(30 * MIB)  # again, because a flush returns the space of the log
            return "node1 needs" in tool(small, 1, 1, 2, "--dry-run")[1]
        fill(small, 1)
        eventually("a refusal", is_refused)
        status, text = tool(small, 1, 1, 2)
        assert status == 1 and "of free disk space" in text and shard_map(small, 1) == {}, text
        ballast.truncate(0)
        eventually("no refusal", lambda: tool(small, 1, 1, 2, "--dry-run")[0] == 0)
        with copying(small, 1, 2) as process:
            leave_free(12 * MIB)
            text = process.communicate(timeout=PATIENCE_S)[0]
        assert process.returncode == 1 and "DISKFULL the split has stopped" in text, text
        ballast.truncate(0)
        says(small, "keeps 1 shard: its split has stopped, because a node was short of disk space: free some", "health")
        eventually("the metric", lambda: small.metrics(1).sum("database_split_stopped") == 1)
        assert "database 1: the split has stopped, because" in small.log(1)
        finish_sharding(small, 1, 1, 1)
        eventually("the note is gone", lambda: "split" not in small.health(1))
        firsts = itertools.count(KEYS, 2000)

        def is_noted() -> bool:
            with contextlib.suppress(Error):  # DISKFULL, while a flush is due
                fill(small, 1, range(first := next(firsts), first + 2000))
            return "of the disk of node1; more shards alone would not help" in small.health(1)
        eventually("a note about the disk", is_noted)


if MAY_MOUNT:
    case(a_disk_without_room_refuses_or_stops_a_split)
else:
    skip("a disk without room", "it takes root to mount a small disk")

finish()
