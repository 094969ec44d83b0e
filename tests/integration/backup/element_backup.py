#!/usr/bin/env python3
"""Elements in pieces pass through backups, import, export and salvage. With `full`, some have the largest size."""
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

from lib import BUILD, Cluster, Redis, case, equal, finish
from lib_backup import call, path, tool
from lib_move import FAR, PRIMARY, Exporter, Follower, database, launch, loaded, outcome, server, url

FULL = sys.argv[1:] == ["full"]
VALUE = os.urandom(128 << 20 if FULL else (1 << 20) + 1)
PART = VALUE[:(8 << 20) + 1]
OPTIONS = ["partitions=8", "databases=3", "request_timeout=60s", "allow_flush=yes", "change_retention=1gb"]
WRITES = [("RPUSH", "list", "small", PART), ("HSET", "hash", "f", VALUE), ("HSET", "field", PART, 1),
          ("SADD", "set", PART), ("ZADD", "zset", 1, PART), ("XADD", "stream", "1-1", "f", VALUE)]
READS = [(("LRANGE", "list", 0, -1), [b"small", PART]), (("HGET", "hash", "f"), VALUE), (("HKEYS", "field"), [PART]),
         (("SISMEMBER", "set", PART), 1), (("ZRANGE", "zset", 0, -1), [PART]),
         (("XRANGE", "stream", "-", "+"), [[b"1-1", [b"f", VALUE]]])]

node = Cluster(nodes=1, workers=1, options=OPTIONS)
PORT = node.port(1)


def fill(r: Redis) -> None:
    for command in WRITES:
        r(*command)


def check(r: Redis) -> None:
    for command, want in READS:
        assert r(*command) == want, command[:2]


def empty(number: int) -> Redis:
    node.retry(1, number, "FLUSHDB")
    return database(PORT, number)


def move(*words: Any) -> str:
    return str(outcome(launch(PORT, *words), 0))


@case
def a_backup_and_an_archive_restore_them() -> None:
    with empty(1) as r:
        r("SET", "first", 1)
        tool(PORT, "backup", "--rate", "0", "--incremental", path("archive"))
        fill(r)
        r("HPEXPIREAT", "hash", FAR, "FIELDS", 1, "f")
        tool(PORT, "backup", "--rate", "0", "--incremental", path("archive"))
        tool(PORT, "backup", "--rate", "0", path("full"))
    for words in ([path("archive")], ["--shift-ttls", path("full")]):
        empty(1).close()
        tool(PORT, "restore", "--replace", *words)
        with database(PORT, 1) as r:
            check(r)
    assert call(PORT, 1, "HPEXPIRETIME", "hash", "FIELDS", 1, "f")[0] > FAR
    call(PORT, 1, "HPERSIST", "hash", "FIELDS", 1, "f")


@case
def an_unfinished_upgrade_refuses_their_backup() -> None:
    held = Cluster(nodes=1, workers=1, options=[*OPTIONS, "protocol_max=9"])
    held.retry(1, 1, "PING")
    tool(held.port(1), "restore", "--replace", path("full"), status=1, says="upgrade all nodes first")
    held.destroy()


@case
def they_are_exported_and_imported_as_a_file_and_between_servers() -> None:
    move("export", path("dump.rdb"), "--db", 1)
    with loaded(path("dump.rdb")) as redis:
        check(redis)
    with empty(2) as r:
        move("import", path("dump.rdb"), "--db", 2)
        check(r)
    with server() as port, Redis(port) as redis, empty(2) as r:
        move("export", url(port), "--db", 1)
        check(redis)
        move("import", url(port), "--db", 2)
        check(r)
        assert "0 differ" in move("import", url(port), "--db", 2, "--verify")


@case
def both_tools_follow_their_writes() -> None:
    with server(*PRIMARY, "--client-output-buffer-limit", "replica 0 0 0") as first, server() as last, \
            Redis(first) as source, Redis(last) as target, empty(2) as r, \
            Follower(node, url(first), "--db", 2, flush=False) as importer:
        importer.catch_up(source, 2)
        with Exporter(node, url(last), "--db", 2) as exporter:
            exporter.says("caught up")
            for command in WRITES:
                source(*command)
                importer.catch_up(source, 2)
            check(r)
            exporter.finish()
        importer.finish()
        check(target)


@case
def salvage_drops_only_a_key_with_a_damaged_piece() -> None:
    empty(2).close()
    call(PORT, 1, "RPUSH", "victim", b"<victim>" + PART)
    node.run("stop", 1)
    salvage = [os.path.join(BUILD, "clockwise"), "salvage", "--yes", "--data-dir", node.data_dir(1)]
    equal(subprocess.check_output(salvage, text=True), "No damage found.\n")
    for file in Path(node.data_dir(1), "groups").rglob("*"):
        if file.is_file() and b"<victim>" in (data := file.read_bytes()):
            file.write_bytes(data.replace(b"<victim>", b"!damage!"))
    assert '"victim"' in subprocess.check_output(salvage, text=True)
    node.run("start", 1)
    equal(node.retry(1, 1, "EXISTS", "victim"), 0)
    with database(PORT, 1) as r:
        check(r)


finish()
