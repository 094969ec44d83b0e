#!/usr/bin/env python3
"""Only an unused database of the same number takes the settings of a backup or an archive."""
import threading
from typing import Any

from lib import Cluster, case, equal, finish
from lib_archive import add_point
from lib_backup import call, path, running, shard, tool, write
from lib_move import Proxy

OPTIONS = ["partitions=8", "databases=9"]
source, target = (Cluster(nodes=1, workers=1, options=OPTIONS) for _ in range(2))
FROM, TO = source.port(1), target.port(1)
BACKUP, ARCHIVE = path("backup"), path("archive")
DURABLE, CACHE = (b"0", b"noeviction", b"always"), (b"1000000", b"allkeys-lru", b"everysec")
ADOPT = "maxmemory 1000000 maxmemory-policy allkeys-lru durability everysec"

for number in range(1, 8):
    write(FROM, number, [("SET", f"key:{i}", i) for i in range(20)])
add_point(FROM, ARCHIVE)
for number in range(1, 8):
    write(FROM, number, [("CW.DATABASE", "SET", *ADOPT.split())])
add_point(FROM, ARCHIVE)
tool(FROM, "backup", BACKUP)


def settings(database: int) -> tuple[bytes, ...]:
    """They must be the same in all shards."""
    shards = call(TO, 0, "CW.BACKUP", "INFO")[6][database]
    equal(len({call(TO, 0, "CW.RESTORE", "DATABASE", database, "SHARD", i, "STATUS")[5] for i in range(shards)}), 1)
    info = call(TO, database, "CW.DATABASE", "INFO")
    return tuple(info[info.index(name) + 1] for name in (b"maxmemory", b"maxmemory-policy", b"durability"))


def restore(database: int, *words: str, origin: str = BACKUP, says: str = "") -> None:
    output = tool(TO, "restore", origin, "--db", str(database), *words, says=says)
    equal("To adopt" in output, says != "", output)


def interrupt(database: int, marker: bytes, passed: int = 0) -> None:
    """Kill a restore before a request with the marker arrives, after so many of them have passed."""
    reached, seen = threading.Event(), []

    def hold(data: bytes) -> Any:
        seen.append(marker in data)
        if sum(seen) > passed:
            reached.set()
            threading.Event().wait()
    with Proxy(TO, hold) as proxy, running(proxy.port, "restore", BACKUP, "--db", str(database)):
        assert reached.wait(240)


@case
def another_number_keeps_its_settings() -> None:
    for origin in BACKUP, ARCHIVE:
        restore(1, "--into", "8", "--replace", origin=origin, says=f"run clockwise database set 8 {ADOPT}\n")
        equal([settings(8), call(TO, 8, "DBSIZE")], [DURABLE, 20])


@case
def a_database_that_was_written_or_set_keeps_its_settings() -> None:
    write(TO, 1, [("SET", "order", 1), ("DEL", "order")])
    restore(1, says="database 1 keeps maxmemory 0, maxmemory-policy noeviction, durability always")
    write(TO, 2, [("CONFIG", "SET", "maxmemory", 5000000)])
    restore(2, origin=ARCHIVE, says="database 2 keeps maxmemory 5000000")
    equal([settings(1), settings(2)], [DURABLE, (b"5000000", *DURABLE[1:])])


@case
def one_shard_that_was_written_is_enough() -> None:
    shard(TO, 3, 4)
    write(TO, 3, [("SET", "order", 1), ("DEL", "order")])
    interrupt(3, b"COMMIT")
    restore(3, says="database 3 keeps")
    equal(settings(3), DURABLE)


@case
def an_unused_database_takes_the_last_settings_of_an_archive() -> None:
    restore(4, origin=ARCHIVE)
    equal(settings(4), CACHE)


@case
def an_abort_leaves_the_database_unused() -> None:
    interrupt(5, b"COMMIT")
    tool(TO, "restore", "--abort", "--db", "5")
    equal(settings(5), DURABLE)
    restore(5)
    equal(settings(5), CACHE)


@case
def a_repetition_gives_all_shards_the_settings() -> None:
    shard(TO, 6, 4)
    for marker, passed in (b"BATCH", 0), (b"CHECK", 0), (b"COMMIT", 1):
        interrupt(6, marker, passed)
    restore(6)
    equal([settings(6), call(TO, 6, "DBSIZE")], [CACHE, 20])


@case
def a_setting_from_between_two_attempts_stays() -> None:
    interrupt(7, b"BATCH")
    write(TO, 7, [("CW.DATABASE", "SET", "maxmemory", 5000000)])
    restore(7, says="database 7 keeps maxmemory 5000000")
    equal(settings(7), (b"5000000", *DURABLE[1:]))


finish()
