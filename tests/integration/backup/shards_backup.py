#!/usr/bin/env python3
"""clockwise backup, restore, import and export with sharded databases."""
import os
import random
import shutil
import subprocess
import threading
from typing import Any

from lib import BUILD, Cluster, Error, case, despite_deletions, equal, eventually, finish
from lib_backup import Command, call, connect, contents, path, run, running, same, shard, tool, write

# For each database, the shards at the source and at the target.
SHARDS = {1: (4, 8), 2: (4, 1), 3: (1, 4), 4: (4, 4)}
OPTIONS = ["partitions=8", "databases=6", "allow_flush=yes", "request_timeout=60s"]
source = Cluster(nodes=3, workers=1, options=OPTIONS)
target = Cluster(nodes=1, workers=2, options=OPTIONS)
FROM, TO = source.port(1), target.port(1)
BACKUP = path("backup")
LATER = 4 * 10**12
SCRIPT = "return redis.call('TYPE', KEYS[1])"
ACCOUNTS = [b"account:%d" % i for i in range(40)]
NAMES = [b"moving:%d" % i for i in range(16)]
MEMBERS = [b"%040d" % i for i in range(300)]
PADDING = b"p" * 3000
FIXED: dict[int, dict[bytes, Any]] = {}
ACKNOWLEDGED: dict[int, int] = {}


class Bank(threading.Thread):
    """Each transaction moves money between two accounts, renames a large list, and replaces a large string."""

    def __init__(self, database: int) -> None:
        super().__init__(daemon=True)
        self.client = connect(FROM, database)
        self.random = random.Random(database)
        self.stopping = threading.Event()
        self.count = 0
        self.error: Exception | None = None
        self.start()

    def run(self) -> None:
        try:
            while not self.stopping.wait(0.005):
                giver, taker = self.random.sample(ACCOUNTS, 2)
                n = self.count + 1
                reply = self.client.pipeline([
                    ("MULTI",), ("DECRBY", giver, 7), ("INCRBY", taker, 7), ("SET", "count", b"%09d" % n * 1000),
                    ("RENAME", NAMES[(n - 1) % len(NAMES)], NAMES[n % len(NAMES)]), ("EXEC",)])[-1]
                assert isinstance(reply, list) or str(reply).startswith("TRYAGAIN"), reply
                self.count += isinstance(reply, list)
        except Exception as error:
            self.error = error

    def stop(self) -> None:
        self.stopping.set()
        self.join()
        self.client.close()
        if self.error is not None:
            raise self.error


def fill(database: int) -> None:
    commands: list[Command] = [("SET", f"padding:{i}", PADDING, "PXAT", LATER + i) for i in range(500)]
    for i in range(4):
        commands += [("RPUSH", f"list:{i}", *range(1500)), ("HSET", f"hash:{i}", *range(2000)),
                     ("ZADD", f"zset:{i}", *range(1000)), ("SADD", f"set:{i}", *MEMBERS),
                     ("PEXPIREAT", f"hash:{i}", LATER), ("SET", f"large:{i}", os.urandom(20000))]
        commands += [("XADD", f"stream:{i}", f"{n}-1", "n", n) for n in range(1, 120)]
        commands += [("XGROUP", "CREATE", f"stream:{i}", "group", 0),
                     ("XREADGROUP", "GROUP", "group", "ann", "COUNT", 9, "STREAMS", f"stream:{i}", ">")]
    write(FROM, database, [*commands, ("SCRIPT", "LOAD", SCRIPT), ("CONFIG", "SET", "maxmemory", 10**9 + database)])
    FIXED[database] = contents(FROM, database)
    write(FROM, database, [*(("SET", account, 100) for account in ACCOUNTS), ("RPUSH", NAMES[0], *MEMBERS)])


def check(database: int) -> None:
    got = contents(TO, database)
    equal(call(TO, database, "DBSIZE"), len(got))
    equal(sum(int(got.pop(account)[1]) for account in ACCOUNTS), 100 * len(ACCOUNTS))
    count = int(got[b"count"][1][:9])
    assert count >= ACKNOWLEDGED[database]
    same(got, {**FIXED[database], b"count": ("string", b"%09d" % count * 1000, -1),
               NAMES[count % len(NAMES)]: ("list", MEMBERS, -1)})
    sha = call(FROM, database, "SCRIPT", "LOAD", SCRIPT)
    equal(run(TO, database, [("EVALSHA", sha, 1, account) for account in ACCOUNTS]), ["string"] * len(ACCOUNTS))
    equal(call(TO, database, "CONFIG", "GET", "maxmemory")[1], b"%d" % (10**9 + database))


def is_loading(database: int) -> bool:
    replies = run(TO, database, [*(("GET", account) for account in ACCOUNTS), ("MGET", *ACCOUNTS), ("DBSIZE",)])
    return all(isinstance(reply, Error) and str(reply).startswith("LOADING") for reply in replies)


def size_of(name: str) -> int:
    file = os.path.join(BACKUP, name)
    return despite_deletions(lambda: os.path.getsize(file) if os.path.exists(file) else 0)


@case
def a_backup_survives_transfers_across_shards_and_the_loss_of_a_node() -> None:
    for database, counts in SHARDS.items():
        for port, count in zip((FROM, TO), counts):
            if count > 1:
                shard(port, database, count)
        fill(database)
    banks = {database: Bank(database) for database in SHARDS}
    try:
        for database, bank in banks.items():
            ACKNOWLEDGED[database] = eventually("a transfer", lambda: bank.count or bank.error and -1)
        with running(FROM, "backup", "--rate", "3mb", BACKUP) as backup:
            eventually("the first page", lambda: size_of("db1.shard0of4.rows") > 1000 or backup.poll() is not None)
            source.run("kill", 3)
            output = backup.communicate(timeout=240)[0]
    finally:
        for bank in banks.values():
            bank.stop()
    assert backup.returncode == 0 and "keys from 4 shards" in output, output
    with open(os.path.join(BACKUP, "MANIFEST")) as manifest:
        equal(manifest.readline(), "clockwise-backup 4\n")


@case
def the_file_of_a_shard_cannot_stand_for_another() -> None:
    shutil.copytree(BACKUP, path("bad"))
    shutil.copy(os.path.join(BACKUP, "db1.shard1of4.rows"), os.path.join(path("bad"), "db1.shard2of4.rows"))
    tool(1, "backup", "--verify", path("bad"), status=1, says="db1.shard2of4.rows")


@case
def every_shard_of_an_interrupted_restore_answers_loading() -> None:
    with running(TO, "restore", "--rate", "1kb", BACKUP):
        for database in SHARDS:
            eventually(f"database {database} is loading", lambda: is_loading(database))


@case
def the_repeated_restore_is_one_cut_in_any_number_of_shards() -> None:
    tool(TO, "restore", BACKUP, says="run clockwise database shard 2 4")
    for database in SHARDS:
        check(database)
    equal(call(TO, 0, "CW.BACKUP", "INFO")[6][1:5], [count for _, count in SHARDS.values()])


@case
def restored_shards_take_transactions_and_their_revisions_have_risen() -> None:
    for database in (1, 3):
        assert call(TO, database, "CW.REVISION", "list:0") > call(FROM, database, "CW.REVISION", "list:0")
        write(TO, database, [("SUNIONSTORE", "union", "set:0", "set:1", "set:2"), ("RENAME", "hash:0", "hash:1")])
        equal(run(TO, database, [("SCARD", "union"), ("HGET", "hash:1", 10)]), [len(MEMBERS), b"11"])


@case
def replace_also_empties_a_sharded_database_that_the_backup_lacks() -> None:
    shard(TO, 5, 2)
    write(TO, 5, [("SET", "extra", 1)])
    tool(TO, "restore", BACKUP, status=1, says="not empty")
    tool(TO, "restore", "--replace", BACKUP)
    check(1)
    write(TO, 5, [("MSET", *(word for account in ACCOUNTS for word in (account, 1)))])
    equal(run(TO, 5, [("GET", key) for key in ("extra", *ACCOUNTS)]), [None] + [b"1"] * len(ACCOUNTS))


@case
def a_loading_shard_does_not_wait_for_the_maxmemory_reports_of_the_others() -> None:
    """The ledger would wait for a quarter of request_timeout, which is longer than the tool waits for a reply."""
    fresh = Cluster(nodes=1, workers=1, options=[*OPTIONS, "request_timeout=600s"])
    for database in SHARDS:
        fresh.shard(database, 4)
    tool(fresh.port(1), "restore", BACKUP)
    write(fresh.port(1), 4, [("INCR", account) for account in ACCOUNTS])
    fresh.destroy()


@case
def a_tool_that_names_no_shard_is_refused() -> None:
    for words in (("CW.BACKUP", "DATABASE", 1, 7, 0), ("CW.RESTORE", "DATABASE", 1, "STATUS")):
        assert "has 8 shards" in str(call(TO, 0, *words)), words
    for words in (("CW.RESTORE", "DATABASE", 1, "SHARD", 8, "STATUS"), ("CW.RESTORE", "DATABASE", 1, "SHARD", 0),
                  ("CW.BACKUP", "DATABASE", 1, "SHARD", 0, 7, 0), ("CW.BACKUP", "CUT", 2, 7),
                  ("CW.BACKUP", "CUT", 1, "x")):
        assert str(call(TO, 0, *words)).startswith("ERR"), words
    with connect(TO, 0) as client:
        for reply in client.pipeline([("CW.BACKUP", "CUT", 1, 7), ("CW.BACKUP", "DATABASE", 1, "SHARD", 0, 7, 0, 4, 7),
                                      ("CW.BACKUP", "DATABASE", 1, "SHARD", 0, 8, 0, 8, "LAST")]):
            assert str(reply).startswith("TRYAGAIN"), reply


def without_streams(database: int) -> dict[bytes, Any]:
    """A copy starts the idle times of consumers again."""
    return {key: value[0] if value[0] == "stream" else value for key, value in contents(TO, database).items()}


@case
def import_and_export_copy_between_sharded_databases() -> None:
    for verb, there, here in (("import", 1, 5), ("export", 5, 1)):
        write(TO, 5, [("FLUSHDB",)])
        done = subprocess.run([os.path.join(BUILD, "clockwise"), "-p", str(TO), verb, f"redis://127.0.0.1:{TO}/{there}",
                               "--db", str(here)], capture_output=True, text=True, timeout=240)
        assert done.returncode == 0, done.stdout + done.stderr
        same(without_streams(5), without_streams(1))


finish()
