#!/usr/bin/env python3
"""Archives in a directory: the choice of a point and a database, retention, damage, and a writer that goes on."""
import os
import random
import resource
import shutil
import signal
import time
from pathlib import Path

from lib import Cluster, case, despite_deletions, equal, eventually, finish
from lib_archive import add_point, following, points, strings
from lib_backup import MARKER, call, contents, path, running, same, shard, tool, write

OPTIONS = ["partitions=8", "databases=4", "allow_flush=yes"]
source = Cluster(nodes=1, workers=1, options=OPTIONS)
target = Cluster(nodes=3, workers=1, options=OPTIONS)
FROM, TO = source.port(1), target.port(1)
ARCHIVE = path("archive")
LIBRARY = "#!lua name=lib\nredis.register_function('version', function() return %d end)"
rng = random.Random(int(os.environ.get("SEED", 1)))
times, states = [], []


def state(port: int) -> list[dict]:
    return [strings(port, 0), contents(port, 1), contents(port, 2)]


def files(archive: str, folder: str = "*") -> list[Path]:
    return sorted(file for file in Path(archive).glob(folder + "/[0-9]*") if file.suffix != ".newest")


def copy_archive() -> str:
    shutil.rmtree(path("copy"), ignore_errors=True)
    return shutil.copytree(ARCHIVE, path("copy"))


@case
def each_point_restores_its_keys_functions_and_users() -> None:
    shard(FROM, 2, 2)
    for n in range(3):
        for database in range(3):
            write(FROM, database, [("SET", f"key:{i}", f"{n}" * 500) for i in range(10 if n else 600)])
            write(FROM, database, [("DEL", f"key:{100 + n}")])
        write(FROM, 2, [("RPUSH", "large", *range(2000))] if n == 0 else [("LSET", "large", 1000, n)])
        write(FROM, 1, [("FUNCTION", "LOAD", "REPLACE", LIBRARY % min(n, 1)), ("ACL", "SETUSER", f"user{min(n, 1)}")])
        times.append(add_point(FROM, ARCHIVE))
        states.append(state(FROM))
    equal([(p["time"], p["keys"]) for p in points(ARCHIVE)], [(t, [*map(len, s), 0]) for t, s in zip(times, states)])
    assert sum(f.stat().st_size for f in files(ARCHIVE)) < 3 * 600 * 500 / 4
    for n, at in [(0, ["--at", str(points(ARCHIVE)[1]["time_ms"] - 1)]), (2, []), (1, ["--at", times[1]])]:
        tool(TO, "restore", ARCHIVE, "--replace", "--replace-users", *at, says=f"point {n + 1} at {times[n]}")
        assert state(TO) == states[n], n
        equal(call(TO, 1, "FCALL", "version", 0), min(n, 1))
        equal(b"user1" in call(TO, 0, "ACL", "USERS"), n > 0)


@case
def one_database_is_restored_and_nothing_else_changes() -> None:
    tool(TO, "restore", ARCHIVE, "--db", "1", status=1, says="database 1 is not empty")
    tool(TO, "restore", ARCHIVE, "--db", "1", "--at", times[0], "--replace")
    tool(TO, "restore", ARCHIVE, "--db", "0", "--replace")
    tool(TO, "restore", ARCHIVE, "--db", "2", "--into", "3", says="database 2 has 2 shards in the backup")
    same(contents(TO, 3), states[2][2])
    tool(FROM, "backup", path("single"))
    tool(FROM, "backup", "--list", path("single"), says="597")
    tool(TO, "restore", path("single"), "--db", "1", "--into", "3", "--replace")
    same(contents(TO, 3), states[2][1])
    assert state(TO) == [states[2][0], states[0][1], states[1][2]]
    equal(call(TO, 1, "FCALL", "version", 0), 1)


@case
def an_interrupted_restore_of_one_database_leaves_the_node_ready_and_continues() -> None:
    words = [ARCHIVE, "--db", "2", "--into", "3", "--replace"]
    with running(TO, "restore", *words, "--rate", "1"):
        eventually("it is loading", lambda: "LOADING" in str(call(TO, 3, "DBSIZE")))
    equal(call(TO, 1, "PING"), "PONG")
    tool(TO, "restore", ARCHIVE, "--db", "1", "--into", "3", status=1, says="unfinished restore of another")
    tool(TO, "restore", *words[:-1])
    same(contents(TO, 3), states[2][2])


@case
def wrong_requests_are_refused() -> None:
    for at in ("2001-01-01T00:00:00Z", "2999-01-01 00:00", "3 days ago", "01/02/2027 10:00", "soon"):
        tool(TO, "restore", ARCHIVE, "--replace", "--at", at, status=1, says=f"from {times[0]} to {times[2]}")
    for words, status, says in [("--db 0 --into 1", 1, "of its kind"), ("--db 1 --into 0", 1, "of its kind"),
                                ("--db 4", 1, "no database 4"), ("--db 1 --into 9", 1, "no database 9"),
                                ("--into 1", 64, "--db"), ("--db x", 64, "--db")]:
        tool(TO, "restore", ARCHIVE, "--replace", *words.split(), status=status, says=says)
    for words in ("", "--keep 7", "--keep 0s", "--every 1s", "--follow --every 0", "--list --keep 1d",
                  "--follow --allow-partial"):
        tool(FROM, "backup", ARCHIVE, *words.split(), status=64)
    for where, says in [(path("single"), "single backup"), (path(""), "contains"), ("s3://a/b", "rclone:REMOTE:PATH"),
                        ("rclone:typo", "rclone:REMOTE:PATH")]:
        tool(FROM, "backup", "--incremental", where, status=1, says=says)
    for mode in ("--incremental", "--follow"):
        tool(TO, "backup", mode, ARCHIVE, "--keep", "1ms", status=1, says="another cluster")
    equal(len(points(ARCHIVE)), 3)


@case
def a_missing_or_damaged_file_is_named_with_the_last_intact_point() -> None:
    def flip(file: Path) -> None:
        data = bytearray(file.read_bytes())
        data[rng.randrange(len(data))] ^= 1
        file.write_bytes(data)

    before = state(TO)
    for index, original in enumerate(files(ARCHIVE)):
        number = int(original.name[:10])
        for harm in (flip, Path.unlink, lambda file: os.truncate(file, 9)):
            copy = copy_archive()
            harm(files(copy)[index])
            for output in (tool(TO, "backup", "--verify", copy, status=1),
                           tool(TO, "restore", copy, "--replace", "--at", times[number - 1], status=1)):
                assert original.name in output and (number == 1 or times[number - 2] in output), output
    assert state(TO) == before


@case
def a_point_that_a_kill_has_left_unfinished_is_no_damage() -> None:
    copy = copy_archive()
    for file in Path(copy).glob("points/0000000003.*"):
        file.unlink()
    tool(TO, "backup", "--verify", copy, says="0000000003.manifest")


@case
def the_writer_does_not_build_on_a_missing_pack_or_a_damaged_manifest() -> None:
    for harm in (lambda: files(copy, "packs")[0].unlink(), lambda: files(copy, "points")[-1].write_text("torn"),
                 lambda: files(copy, "points")[-1].unlink()):
        copy = copy_archive()
        harm()
        moment = add_point(FROM, copy, says="copies again")
        tool(TO, "backup", "--verify", copy, status=1, says=f"from {moment} to {moment}")
    tool(TO, "restore", copy, "--replace")
    assert state(TO) == states[2]


@case
def a_full_store_loses_no_point_and_the_writer_goes_on() -> None:
    with following(FROM, ARCHIVE, "100ms") as follower:
        follower.await_point()
        tool(FROM, "backup", "--incremental", ARCHIVE, status=1, says="another backup is writing")
        limits = resource.prlimit(follower.process.pid, resource.RLIMIT_FSIZE, (200000, resource.RLIM_INFINITY))
        write(FROM, 1, [("SET", "noise", rng.randbytes(400000))])
        follower.await_text("cannot write it")
        tool(FROM, "backup", "--verify", ARCHIVE)
        resource.prlimit(follower.process.pid, resource.RLIMIT_FSIZE, limits)
        follower.await_text("database 1 is copied in full: its changes outweigh")
    with following(FROM, ARCHIVE, "1h") as follower:
        follower.await_text("point ")
        write(FROM, 1, [("DEL", "noise"), ("SET", "last", 1)])
        follower.stop(signal.SIGTERM)
    tool(TO, "restore", ARCHIVE, "--replace")
    assert state(TO) == state(FROM)


@case
def a_key_that_expires_does_not_return_with_its_older_value() -> None:
    write(FROM, 0, [("SET", "key:1", "brief", "PX", 700)])
    add_point(FROM, ARCHIVE)
    eventually("it has expired", lambda: call(FROM, 0, "GET", "key:1") is None)
    tool(TO, "restore", ARCHIVE, "--db", "0", "--replace")
    same(strings(TO, 0), strings(FROM, 0))


@case
def manifests_are_merged_and_keep_removes_only_what_no_point_needs() -> None:
    with following(FROM, ARCHIVE, "1ms") as follower:
        follower.await_text("point 201 ")
        follower.stop()
    equal([f.name for f in files(ARCHIVE, "points")[:2]], ["0000000000.index", "0000000100.index"])
    before = points(ARCHIVE)
    equal([p["time"] for p in before[:3]], times)
    tool(FROM, "backup", "--keep", "7d", ARCHIVE, says="removed 0 ")
    tool(FROM, "backup", "--keep", f"{int(time.time() * 1000) - before[150]['time_ms']}ms", ARCHIVE)
    kept = points(ARCHIVE)
    assert kept == before[-len(kept):] and kept[0]["number"] > 150
    tool(FROM, "backup", "--verify", ARCHIVE)
    tool(TO, "restore", ARCHIVE, "--at", times[2], status=1, says=f"from {kept[0]['time']}")
    tool(TO, "restore", ARCHIVE, "--at", kept[0]["time"], "--replace")
    assert state(TO) == state(FROM)
    add_point(FROM, ARCHIVE, "--new-base")
    tool(FROM, "backup", "--keep", "1ms", ARCHIVE)
    equal({int(f.name[:10]) for f in files(ARCHIVE)}, {before[-1]["number"] + 1})
    tool(FROM, "backup", "--verify", ARCHIVE, says="verified 1 recovery point ")


@case
def no_point_overlaps_a_restore_of_database_0() -> None:
    def indexes() -> set[Path]:
        return set(Path(path("cache")).rglob("*.keys.*"))
    write(FROM, 0, [("SET", f"slow:{i}", bytes(10000)) for i in range(200)])
    known = indexes()
    with running(FROM, "backup", "--incremental", path("overlap"), "--rate", "200kb") as backup:
        eventually("the scan has begun", lambda: despite_deletions(indexes) - known)
        backup.send_signal(signal.SIGSTOP)
        write(FROM, 0, [("SET", MARKER, 1), ("DEL", MARKER), *(("DEL", f"slow:{i}") for i in range(200))])
        backup.send_signal(signal.SIGCONT)
        output = backup.communicate(timeout=240)[0]
        assert backup.returncode == 1 and "restore" in output, output
    add_point(FROM, path("overlap"))


@case
def the_writer_moves_to_another_node() -> None:
    other = target.port(2)
    with following(TO, path("moving"), "200ms") as follower:
        follower.await_point()
        target.run("kill", 1)
        for database in range(3):
            write(other, database, [("SET", "after", "the kill")])
        follower.await_point()
        follower.stop()
    tool(FROM, "restore", path("moving"), "--replace")
    assert state(FROM) == state(other)


@case
def a_database_without_a_majority_is_named_and_the_writer_goes_on() -> None:
    nodes = Cluster(nodes=3, workers=1, options=["partitions=8", "databases=2", "w=3"])  # one node has database 0
    port = nodes.port(1)
    write(port, 1, [("SET", "before", "the outage")])
    with following(port, path("outage"), "200ms", "--retry-for", "1s") as follower:
        follower.await_point()
        for k in (2, 3):
            nodes.run("stop", k)
        follower.await_text("database 1 is as of")
        eventually("health names it", lambda: b" as of " in call(port, 0, "CW.CLUSTER", "HEALTH"))
        nodes.run("start", 2)
        write(port, 1, [("SET", "after", "the outage")])
        follower.await_point()
        follower.stop()
    tool(FROM, "restore", path("outage"), "--replace")
    equal(sorted(strings(FROM, 1)), [b"after", b"before"])


finish()
