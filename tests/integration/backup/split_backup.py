#!/usr/bin/env python3
"""clockwise backup and restore while a database splits."""
import glob
import os
import signal
import threading
from typing import Any

from lib import Cluster, Error, case, equal, eventually, finish
from lib_backup import Command, Ledger, call, connect, contents, path, running, same, tool, write

OPTIONS = ["partitions=8", "databases=3", "allow_flush=yes", "request_timeout=60s", "split_bandwidth=2mb"]
source = Cluster(nodes=3, workers=1, options=OPTIONS)
FROM = source.port(1)
LEDGER, FIXED = 1, 2
BACKUPS: dict[str, int] = {}  # the transactions of the ledger that each must have
WANTED: dict[bytes, Any] = {}


def split(port: int, database: int, count: int) -> None:
    equal(call(port, database, "CW.SHARD", count), "OK")


def files(name: str, database: int) -> int:
    return len(glob.glob(os.path.join(path(name), f"db{database}.*rows")))


@case
def a_backup_starts_again_when_the_shards_double() -> None:
    commands: list[Command] = [("SET", f"small:{i}", i, "PXAT", 4 * 10**12 + i) for i in range(30000)]
    for i in range(16):
        commands += [("RPUSH", f"list:{i}", *range(1500)), ("HSET", f"hash:{i}", *range(1000)),
                     ("ZADD", f"zset:{i}", *range(1000)), ("SET", f"large:{i}", os.urandom(20000))]
    write(FROM, FIXED, commands)
    WANTED.update(contents(FROM, FIXED))
    with Ledger(FROM, LEDGER) as ledger:
        for count in (2, 8):
            name = f"slow{count}"
            BACKUPS[name] = ledger.acknowledged
            with running(FROM, "backup", "--rate", "256kb", path(name)) as backup:
                eventually("the backup reads the database", lambda: files(name, LEDGER) > 0)
                backup.send_signal(signal.SIGSTOP)  # or it could end before a slow split
                try:
                    split(FROM, LEDGER, count)
                finally:
                    backup.send_signal(signal.SIGCONT)
                output = backup.communicate(timeout=240)[0]
                equal(backup.returncode, 0, output)
            equal(files(name, LEDGER), count)


@case
def backups_succeed_throughout_a_split_and_its_trimming() -> None:
    def has_foreign_keys() -> bool:
        return any(group.get("has_foreign_keys") for group in source.dump(1)["groups"])

    splitter = threading.Thread(target=split, args=(FROM, FIXED, 8))
    splitter.start()
    while splitter.is_alive() or has_foreign_keys():
        name = f"fast{len(BACKUPS)}"
        tool(FROM, "backup", path(name))
        BACKUPS[name] = 1
    equal(call(FROM, FIXED, "CW.SHARD"), [8, 0])


@case
def each_backup_restores_into_any_number_of_shards() -> None:
    """Of the backups with the same shards, the first is the nearest to their split."""
    firsts = {(files(name, LEDGER), files(name, FIXED)): name for name in reversed(BACKUPS)}
    target = Cluster(nodes=1, workers=1, options=OPTIONS)
    for count in (1, 2, 8):
        for database in (LEDGER, FIXED):
            split(target.port(1), database, count)
        for name in firsts.values():
            tool(target.port(1), "restore", "--replace", path(name))
            Ledger.check(target.port(1), LEDGER, BACKUPS[name])
            same(contents(target.port(1), FIXED), WANTED)
            equal(call(target.port(1), FIXED, "DBSIZE"), len(WANTED))
    target.destroy()


@case
def a_restore_during_a_split_ends_cleanly_for_both() -> None:
    target = Cluster(nodes=1, workers=1, options=OPTIONS)
    port = target.port(1)
    tool(port, "restore", path("slow2"))
    for count in (2, 8):
        with connect(port, FIXED) as client:
            client.send("CW.SHARD", count)
            tool(port, "restore", "--replace", path("slow2"))
            reply = client.read_inner()
        assert reply == "OK" or (isinstance(reply, Error) and str(reply).startswith("LOADING")), reply
        same(contents(port, FIXED), WANTED)
        split(port, FIXED, count)
        # The old shards still trim.
        tool(port, "restore", "--replace", path("slow2"))
        same(contents(port, FIXED), WANTED)
        equal(call(port, FIXED, "DBSIZE"), len(WANTED))


finish()
