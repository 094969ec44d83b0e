#!/usr/bin/env python3
"""Packed collections pass through every kind of backup, and never reach a cluster or a tool that cannot read them."""
import time

from lib import Cluster, case, equal, finish
from lib_backup import call, path, run, tool, write

OPTIONS = ["partitions=8", "databases=2", "request_timeout=60s"]
SIZE = 1500
EXPIRY_MS = int(time.time() * 1000) + 86_400_000
NAMES = [b"m%0*d" % (200 if i % 50 == 0 else i % 45, i) for i in range(SIZE)]
READS = [("HGETALL", "h"), ("SMEMBERS", "s"), ("LRANGE", "l", 0, -1), ("ZRANGE", "z", 0, -1, "WITHSCORES"),
         ("SMISMEMBER", "s", *NAMES), ("ZMSCORE", "z", *NAMES)]

source = Cluster(nodes=1, workers=1, options=OPTIONS)
target = Cluster(nodes=1, workers=1, options=OPTIONS)
held = Cluster(nodes=1, workers=1, options=[*OPTIONS, "protocol_max=9"])


def fill(port: int, names: list[bytes]) -> None:
    write(port, 1, [command for i, name in enumerate(names) for command in (
        ("HSET", "h", name, i), ("SADD", "s", name), ("LPUSH", "l", name), ("ZADD", "z", i * 7919 % SIZE, name))])


def expiries(port: int) -> list[int]:
    return list(call(port, 1, "HPEXPIRETIME", "h", "FIELDS", len(NAMES[::3]), *NAMES[::3]))


def version_of(name: str) -> str:
    with open(path(f"{name}/MANIFEST")) as manifest:
        return manifest.readline().split()[1]


def restore_and_compare(name: str, origin: Cluster, *flags: str) -> None:
    tool(target.port(1), "restore", "--replace", *flags, path(name))
    equal(run(target.port(1), 1, READS), run(origin.port(1), 1, READS))


@case
def an_unfinished_upgrade_packs_nothing() -> None:
    fill(held.port(1), NAMES)
    tool(held.port(1), "backup", path("held"))
    equal(version_of("held"), "1")
    restore_and_compare("held", held)


@case
def a_backup_has_old_and_packed_rows_of_one_collection() -> None:
    tool(source.port(1), "restore", path("held"))
    write(source.port(1), 1, [(verb, key, *NAMES[::2]) for verb, key in (("HDEL", "h"), ("SREM", "s"), ("ZREM", "z"))])
    fill(source.port(1), NAMES)
    write(source.port(1), 1,
          [("HPEXPIREAT", "h", EXPIRY_MS + i, "FIELDS", 1, name) for i, name in enumerate(NAMES[::3])])
    tool(source.port(1), "backup", path("mixed"))
    equal(version_of("mixed"), "4")
    restore_and_compare("mixed", source)
    equal(expiries(target.port(1)), expiries(source.port(1)))


@case
def shifted_ttls_reach_the_fields_in_pages() -> None:
    restore_and_compare("mixed", source, "--shift-ttls")
    shifts = {new - old for new, old in zip(expiries(target.port(1)), expiries(source.port(1)))}
    assert len(shifts) == 1 and min(shifts) > 0, shifts


@case
def an_unfinished_upgrade_refuses_them_before_it_writes() -> None:
    before = run(held.port(1), 1, READS)
    tool(held.port(1), "restore", "--replace", path("mixed"), status=1, says="upgrade all nodes first")
    equal(run(held.port(1), 1, READS), before)


@case
def an_archive_has_their_changes() -> None:
    tool(source.port(1), "backup", "--incremental", path("archive"))
    write(source.port(1), 1, [("SREM", "s", *NAMES[300:]), ("LTRIM", "l", 700, -1), ("ZREMRANGEBYRANK", "z", 0, 500)])
    tool(source.port(1), "backup", "--incremental", path("archive"))
    restore_and_compare("archive", source)


@case
def the_backup_of_a_data_directory_has_the_new_version_too() -> None:
    wanted = run(source.port(1), 1, READS)
    source.run("stop", 1)
    tool(target.port(1), "backup", "--data-dir", source.data_dir(1), path("offline"))
    equal(version_of("offline"), "4")
    tool(target.port(1), "restore", "--replace", path("offline"))
    equal(run(target.port(1), 1, READS), wanted)


finish()
