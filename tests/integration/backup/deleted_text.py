#!/usr/bin/env python3
"""The text of deleted values is in no later backup, and after `clockwise compact` in no file of the node."""
import ctypes
import json
import random
import struct
import subprocess
from pathlib import Path

from lib import BUILD, Cluster, Error, case, despite_deletions, equal, eventually, finish, kill_together
from lib_backup import connect, path, run, tool, write

OPTIONS = ["partitions=8", "databases=2", "request_timeout=60s", "flush_age=1s"]
SECRET = b"tok_9f3Kq7ZxW1pLm84RtYb2Nc6V"
MAGIC = b"\x37\xa4\x30\xec"  # of a Zstandard dictionary
DATABASES = (0, 1)
dice = random.Random(1)
FIELDS = ["".join(dice.choices("abcdefghijklmnopqrstuvwxyz", k=14)) for _ in range(30)]


def order(token: str) -> bytes:
    return json.dumps({**{name: dice.randrange(1000) for name in FIELDS}, "token": token}).encode()


ORDERS = {f"{{a}}{i:04}": order(SECRET.decode() if i % 4 == 0 else dice.randbytes(14).hex()) for i in range(6000)}
LIVE = {key: value for key, value in ORDERS.items() if SECRET not in value}

source = Cluster(nodes=1, workers=1, options=OPTIONS)
target = Cluster(nodes=1, workers=1, options=OPTIONS)
FROM, TO = source.port(1), target.port(1)


def admin(port: int, *words: str, status: int = 0) -> str:
    done = subprocess.run([Path(BUILD, "clockwise"), "-p", str(port), *words], capture_output=True, text=True,
                          timeout=300)
    equal(done.returncode, status, done.stderr)
    return done.stderr


def files_with(text: bytes, folder: str, pattern: str = "*") -> list[str]:
    return sorted(str(file.relative_to(folder)) for file in Path(folder).rglob(pattern)
                  if file.is_file() and text in file.read_bytes())


def plain_bytes(archive: str) -> bytes:
    """An archive's packs are frames, each behind its plain and its stored length."""
    zstd, plain = ctypes.CDLL("libzstd.so.1"), b""
    for pack in Path(archive, "packs").iterdir():
        rest = pack.read_bytes()
        while rest:
            size, stored = struct.unpack_from("<II", rest)
            frame, rest, out = rest[8:8 + stored], rest[8 + stored:], ctypes.create_string_buffer(size)
            if stored < size:
                equal(zstd.ZSTD_decompress(out, ctypes.c_size_t(size), frame, ctypes.c_size_t(stored)), size)
            plain += out.raw if stored < size else frame
    return plain


def check_values(port: int) -> None:
    for db in DATABASES:
        assert run(port, db, [("GET", key) for key in ORDERS]) == [LIVE.get(key) for key in ORDERS]


def restore_and_check(name: str) -> None:
    tool(TO, "restore", "--replace", path(name))
    check_values(TO)


@case
def the_dictionaries_of_a_node_hold_text_that_many_values_share() -> None:
    for db in DATABASES:
        write(FROM, db, [("SET", *pair) for pair in ORDERS.items()])
    admin(FROM, "compact", "--space-only")  # it flushes; a backup does not compress buffered values
    eventually("both engines have a dictionary", lambda: len(files_with(MAGIC, source.data_dir(1), "data.mdb")) == 2)
    for db in DATABASES:
        write(FROM, db, [("DEL", key) for key in ORDERS if key not in LIVE])
    equal(len(files_with(SECRET, source.data_dir(1), "data.mdb")), 2)


@case
def a_backup_has_dictionaries_of_its_own() -> None:
    tool(FROM, "backup", path("single"))
    equal([files_with(SECRET, path("single")), len(files_with(MAGIC, path("single")))], [[], 2])
    restore_and_check("single")


@case
def so_has_the_full_copy_of_an_archive() -> None:
    tool(FROM, "backup", "--incremental", path("archive"))
    plain = plain_bytes(path("archive"))
    equal([SECRET in plain, MAGIC in plain], [False, True])
    restore_and_check("archive")


def erase_and_check(cluster: Cluster, k: int) -> None:
    assert files_with(SECRET, cluster.data_dir(k))
    admin(cluster.port(k), "compact")
    equal(despite_deletions(lambda: files_with(SECRET, cluster.data_dir(k))), [])


@case
def a_compaction_for_space_keeps_the_change_stream() -> None:
    admin(FROM, "compact", "--space-only")
    assert not isinstance(run(FROM, 1, [("CW.CHANGES", 0, "COUNT", 1)])[0], Error)


@case
def a_compaction_erases_the_text_and_builds_new_dictionaries() -> None:
    erase_and_check(source, 1)
    equal(len(files_with(MAGIC, source.data_dir(1), "data.mdb")), 2)
    assert str(run(FROM, 1, [("CW.CHANGES", 0)])[0]).startswith("COMPACTED")
    source.run("kill", 1)
    source.run("start", 1)
    admin(FROM, "wait", "--timeout", "200")
    check_values(FROM)


@case
def each_node_of_a_cluster_erases_values_of_all_types_and_logged_replies() -> None:
    cluster = Cluster(nodes=3, workers=2, options=[*OPTIONS, "segment_size=1mb"])
    port = cluster.port(1)
    admin(port, "wait", "--timeout", "200")
    admin(port, "database", "shard", "1", "2")
    noise = [dice.randbytes(300) + SECRET for _ in range(300)]
    for db in DATABASES:
        write(port, db, [("SET", f"filler{i % 8}", dice.randbytes(20000) + SECRET) for i in range(200)])
        write(port, db, [("SET", "short", SECRET), ("SET", "popped", SECRET), ("SET", "replaced", SECRET),
                         ("HSET", "small", "kept", 1, "gone", SECRET), ("SADD", "set", *noise),
                         ("HSET", "hash", *(word for pair in enumerate(noise) for word in pair))])
    write(port, 1, [("RPUSH", "list", *noise, "kept"), ("XADD", "stream", "1-1", "f", SECRET),
                    ("XADD", "stream", "1-2", "f", "kept"), ("LTRIM", "list", -1, -1), ("XDEL", "stream", "1-1")])
    for db in DATABASES:
        write(port, db, [("DEL", *(f"filler{i}" for i in range(8)), "short", "set"), ("SET", "replaced", "new"),
                         ("HDEL", "small", "gone"), ("HDEL", "hash", *range(1, 300)), ("HSET", "hash", 0, "new"),
                         ("GETDEL", "popped")])
    admin(port, "wait", "--timeout", "200")
    for k in (1, 2, 3):
        erase_and_check(cluster, k)
    for k in (1, 2, 3):
        cluster.run("kill", k)
    for k in (1, 2, 3):
        cluster.run("start", k)
    admin(port, "wait", "--timeout", "200")
    for db in DATABASES:
        equal(run(port, db, [("GET", "replaced"), ("HGETALL", "small"), ("HGETALL", "hash"), ("GET", "popped")]),
              [b"new", [b"kept", b"1"], [b"0", b"new"], None])
    cluster.destroy()


@case
def a_compaction_erases_deleted_scripts_functions_and_users() -> None:
    body = b"return '%s'" % SECRET
    write(FROM, 0, [("SCRIPT", "LOAD", body), ("SCRIPT", "FLUSH"),
                    ("FUNCTION", "LOAD", b"#!lua name=gone\nredis.register_function('f', function() %s end)" % body),
                    ("FUNCTION", "DELETE", "gone"), ("ACL", "SETUSER", "gone", b"~" + SECRET),
                    ("ACL", "DELUSER", "gone"), ("ACL", "SETUSER", "kept", "~kept:*")])
    erase_and_check(source, 1)
    source.run("kill", 1)
    source.run("start", 1)
    equal(sorted(run(FROM, 0, [("ACL", "USERS")])[0]), [b"default", b"kept"])


@case
def a_compaction_erases_the_reply_to_a_waiter_whose_worker_has_crashed() -> None:
    node = Cluster(nodes=1, workers=1, options=OPTIONS)
    write(node.port(1), 1, [("SET", "written", 1)])
    pids = [*node.children(1).values(), node.supervisor(1)]
    with connect(node.port(1), 1) as waiter, connect(node.port(1), 1) as writer:
        waiter.send("BLPOP", "queue", 0)
        eventually("it blocks", lambda: writer.info("clients")["blocked_clients"] == "1")
        writer.send("RPUSH", "queue", SECRET)
        equal(waiter.read(), [b"queue", SECRET])
        kill_together(pids)
    node.run("start", 1)
    equal(run(node.port(1), 1, [("LLEN", "queue")]), [0])
    erase_and_check(node, 1)
    node.destroy()


@case
def a_compaction_fails_while_the_node_has_files_that_it_has_set_aside() -> None:
    Path(target.data_dir(1), "quarantine", "vnode").mkdir(parents=True)
    assert "quarantine" in admin(TO, "compact", status=1)


@case
def the_backup_of_a_data_directory_lacks_a_large_value_that_awaits_its_sweep() -> None:
    write(FROM, 1, [("HSET", "large", *(word for k in range(100) for word in (f"{i}.{k}", SECRET * 20)))
                    for i in range(200)])
    write(FROM, 1, [("DEL", "large")])
    source.run("kill", 1)
    tool(TO, "backup", "--data-dir", source.data_dir(1), path("offline"))
    equal(files_with(SECRET, path("offline")), [])
    restore_and_check("offline")


finish()
