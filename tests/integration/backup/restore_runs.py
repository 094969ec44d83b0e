#!/usr/bin/env python3
"""Restores that are interrupted, repeated or aborted, their holds on an archive, and TTLs."""
import os
import signal
import time
from pathlib import Path

from lib import Cluster, case, equal, eventually, finish
from lib_archive import add_point, points
from lib_backup import MARKER, call, contents, path, run, running, same, shard, tool, write

cluster = Cluster(nodes=1, workers=1, options=["partitions=8", "databases=4", "allow_flush=yes"])
PORT = cluster.port(1)
ARCHIVE = path("archive")
SPARE = ["--db", "1", "--into", "3"]


def health() -> str:
    return str(call(PORT, 0, "CW.CLUSTER", "HEALTH"))


def interrupt(database: int, *words: str) -> None:
    eventually("no restore is unfinished", lambda: "restore" not in health().replace(ARCHIVE, ""))
    with running(PORT, "restore", ARCHIVE, *words, "--rate", "1"):
        eventually("health names it", lambda: f"the restore of database {database} is unfinished" in health())


def holds() -> list[Path]:
    return list(Path(ARCHIVE).glob("points/hold-*"))


@case
def a_repeated_restore_takes_the_same_point_and_keep_spares_it() -> None:
    for database in (0, 1):
        write(PORT, database, [("SET", f"key:{i}", "old" * 100) for i in range(100)])
    add_point(PORT, ARCHIVE)
    interrupt(3, *SPARE)
    eventually("only that database fails", lambda: "DEGRADED" in health())
    write(PORT, 1, [("SET", "key:1", "new")])
    add_point(PORT, ARCHIVE)
    moment = add_point(PORT, ARCHIVE, "--keep", "1ms", says="a restore holds recovery point 1")
    tool(PORT, "restore", ARCHIVE, *SPARE, "--at", moment, status=1, says="which --abort ends")
    tool(PORT, "restore", ARCHIVE, *SPARE, says="recovery point 1 ")
    equal((call(PORT, 3, "GET", "key:1"), holds()), (b"old" * 100, []))
    Path(ARCHIVE, f"points/hold-1-{int(time.time() - 3601) * 1000}-1-1").touch()
    tool(PORT, "backup", "--keep", "1ms", ARCHIVE, says="removed 2 ")
    equal(holds(), [])


@case
def abort_opens_a_loading_database_and_deletes_no_key_that_clients_can_read() -> None:
    shard(PORT, 3, 2)
    interrupt(3, *SPARE, "--replace")
    tool(PORT, "restore", "--abort", "--db", "1", "--replace", says="nothing was changed")
    tool(PORT, "restore", "--abort", "--db", "9", status=1, says="no such database")
    tool(PORT, "restore", "--abort", "--replace", ARCHIVE, says="database 3: the restore is aborted")
    equal(([len(call(PORT, database, "KEYS", "*")) for database in range(4)], holds()), ([100, 100, 0, 0], []))
    write(PORT, 3, [("MSET", *range(40))])
    write(PORT, 0, [("CW.RESTORE", "DATABASE", 3, "SHARD", 1, "BEGIN", -4, 1, 0, 1)])
    tool(PORT, "restore", "--abort", status=1, says="some shards of database 3 serve keys")
    tool(PORT, "restore", "--abort", "--replace")
    equal(call(PORT, 3, "DBSIZE"), 0)
    for words, left in [([], 1), (["--replace"], 0)]:
        with running(PORT, "restore", ARCHIVE, "--db", "0", "--replace", "--rate", "1"):
            eventually("the marker is set", lambda: call(PORT, 0, "CW.RESTORE", "GET", MARKER))
        write(PORT, 0, [("CW.RESTORE", "PUT", "meanwhile", 0, 0, 1)])
        tool(PORT, "restore", "--abort", *words, says="database 0: the restore is aborted")
        equal(run(PORT, 0, [("EXISTS", MARKER), ("EXISTS", "meanwhile")]), [0, left])


@case
def a_flush_just_before_the_end_fails_the_restore_of_a_database_0_that_cannot_be_closed() -> None:
    old = Cluster(nodes=1, workers=1, options=["partitions=8", "allow_flush=yes", "protocol_max=9"])
    port = old.port(1)
    write(port, 0, [("SET", f"key:{i}", "v" * 5000) for i in range(400)])
    tool(port, "backup", path("flushed"))
    for rate in ("2mb", "500kb", "100kb", "20kb"):  # until the tool is stopped in time
        write(port, 0, [("FLUSHDB",)])
        with running(port, "restore", path("flushed"), "--db", "0", "--replace", "--rate", rate) as restore:
            eventually("a key has arrived", lambda: call(port, 0, "KEYS", "key:*"))
            restore.send_signal(signal.SIGSTOP)
            if len(call(port, 0, "KEYS", "key:*")) == 400:
                continue
            write(port, 0, [("FLUSHDB",)])
            restore.send_signal(signal.SIGCONT)
            output = restore.communicate(timeout=240)[0]
            assert restore.returncode == 1 and "cancelled by FLUSHDB" in output, output
            assert "keep clients away" in output, output
            old.destroy()
            return
    raise AssertionError("each restore had loaded all keys before it was stopped")


@case
def shards_merge_although_one_has_deleted_the_keys_that_moved_to_another() -> None:
    write(PORT, 2, [("SET", f"key:{i}", i) for i in range(20000)])
    write(PORT, 2, [("RPUSH", f"list:{i}", *range(500)) for i in range(8)])
    shard(PORT, 2, 4)
    add_point(PORT, path("split"))
    write(PORT, 2, [("DEL", *(f"key:{i}" for i in range(100, 20000))), ("LSET", "list:1", 9, "x")])
    add_point(PORT, path("split"))
    tool(PORT, "restore", path("split"), "--db", "2", "--into", "3")
    same(contents(PORT, 3), contents(PORT, 2))


@case
def shifted_keys_and_fields_have_the_ttls_that_they_had_left() -> None:
    end, keys = int(time.time() + 7200) * 1000, ["string", "small", "large"]
    for database in (0, 2):
        write(PORT, database, [("SET", "string", 1), ("SET", "lasting", 1), ("HSET", "small", *range(8)),
                               ("HSET", "large", *range(6000)), *(("PEXPIREAT", key, end) for key in keys)])
    for field in (2, 4):
        write(PORT, 2, [("HPEXPIREAT", key, end - field, "FIELDS", 1, field) for key in keys[1:]])
        before = time.time()
        add_point(PORT, path("ttls"))
    for source, target in [(0, 0), (2, 3), (2, 2)]:
        began = time.time()
        tool(PORT, "restore", path("ttls"), "--db", str(source), "--into", str(target), "--replace", "--shift-ttls")
        shifted = call(PORT, target, "PEXPIRETIME", "string")
        assert began * 1000 - points(path("ttls"))[-1]["time_ms"] - 20 <= shifted - end
        assert 0 < shifted - end <= (time.time() - before) * 1000 + 20
        equal(run(PORT, target, [("PEXPIRETIME", key) for key in [*keys, "lasting"]]), [shifted] * 3 + [-1])
        for key in keys[1:] if source else []:
            equal(call(PORT, target, "HPEXPIRETIME", key, "FIELDS", 3, 0, 2, 4), [-1, shifted - 2, shifted - 4])


@case
def a_single_backup_shifts_each_database_from_its_own_time() -> None:
    tool(PORT, "backup", path("single"))
    times, end = Path(path("single/TIMES")), call(PORT, 2, "PEXPIRETIME", "string")
    copied, began = int(times.read_text().splitlines()[3].split()[-1]), time.time()
    assert copied >= int(Path(path("single/MANIFEST")).read_text().splitlines()[3].split()[-1])
    tool(PORT, "restore", path("single"), "--db", "2", "--replace", "--shift-ttls")
    assert began * 1000 - 20 <= copied + call(PORT, 2, "PEXPIRETIME", "string") - end <= time.time() * 1000 + 20
    times.write_text(times.read_text().replace(str(copied), str(copied + 1)))
    tool(PORT, "backup", "--verify", path("single"), status=1, says="TIMES")
    times.unlink()
    tool(PORT, "backup", "--verify", path("single"))


@case
def keys_that_have_expired_are_counted_once() -> None:
    for ttl in (2, 8, 32, 128):  # until the machine is fast enough
        end = int((time.time() + ttl) * 1000)
        for last in ([], [("PERSIST", "cart:0"), ("DEL", "cart:1")]):
            for database in (0, 2):
                write(PORT, database, [*(("SET", f"cart:{i}", len(last), "PXAT", end) for i in range(10)), *last])
            add_point(PORT, path("ttls"))
        if time.time() * 1000 < end:
            break
    eventually("they have expired", lambda: call(PORT, 2, "GET", "cart:2") is None, 240)
    output = tool(PORT, "restore", path("ttls"), "--replace", says="--shift-ttls")
    assert "database 0: 8 keys had expired" in output and "database 2: 8 keys had expired" in output, output


@case
def a_remote_without_its_prefix_becomes_no_directory() -> None:
    os.mkdir(path("cwd"))
    for name in ("s3://bucket", "remote:path", "remote:"):
        for words in (["backup"], ["backup", "--incremental"], ["backup", "--list"], ["restore"]):
            tool(PORT, *words, name, cwd=path("cwd"), status=1, says="rclone:REMOTE:PATH")
    equal(os.listdir(path("cwd")), [])
    for name in ("./remote:path", "2027-03-14T09:30"):
        tool(PORT, "backup", name, cwd=path("cwd"))


finish()
