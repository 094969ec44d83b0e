#!/usr/bin/env python3
"""An import into an empty available database 0 sorts its small keys, and sends them in the batches of a restore."""
import contextlib
import os
import resource
import signal
import threading
from typing import Any, Iterator

from lib import Cluster, Redis, case, equal, eventually, finish
from lib_move import BINARY, FAR, FILES, MIB, Proxy, contents, database, fill, launch, outcome, same, server, url

OPTIONS = ["partitions=8", "databases=2", "allow_flush=yes"]
cluster = Cluster(nodes=3, workers=1, options=OPTIONS)
PORT = cluster.port(1)
FILE = os.path.join(FILES.name, "objects.rdb")
servers = contextlib.ExitStack()
SOURCE = servers.enter_context(server("--dir", FILES.name, "--dbfilename", "objects.rdb", "--rdbcompression", "no"))
source = Redis(SOURCE)
fill(source, [("SET", f"order:{i}", b"%04d," % i * 1800, *(("PXAT", FAR + i) * (i % 2))) for i in range(2000)])
fill(source, [words for i in range(300) for words in (("HSET", f"user:{i}", "z", i, "", BINARY, "a", ""),
                                                      ("SADD", f"tags:{i}", i, "x"),
                                                      ("ZADD", f"rank:{i}", i / 7, "a", "-inf", BINARY))])
fill(source, [("SET", "", ""), ("SET", "k" * 600, 1), ("SET", "large", b"v" * MIB), ("SADD", "long set", *range(1500)),
              ("HSET", "wide hash", "f", b"v" * 20000),
              *(("PEXPIREAT", key, FAR) for key in ("user:1", "rank:2", "long set", "large"))])
source("SAVE")
wanted = contents(source)


def journal_records() -> int:
    return int(cluster.dump(2)["workers"][0]["counters"].get("store_journal_records", 0))


def expect_keys() -> None:
    with database(cluster.port(2), 0) as target:
        same(contents(target), wanted)
        equal(target("HKEYS", "user:7"), [b"z", b"", b"a"])


def imports(sorts: bool, *words: Any, says: str = "", **options: Any) -> None:
    batches: list[bool] = []
    cluster.retry(1, 0, "FLUSHDB")
    with Proxy(PORT, lambda data: batches.append(b"BATCH" in data)) as proxy:
        text = outcome(launch(proxy.port, *words, **options), 0, f"imported {len(wanted):,} keys", says)
    equal((any(batches), "starts again" in text), (sorts, says != ""), text)
    expect_keys()


@contextlib.contextmanager
def held_before_batches() -> Iterator[tuple[Any, threading.Event]]:
    """An import, whose batches all wait for the event."""
    reached, released = threading.Event(), threading.Event()

    def hold(data: bytes) -> None:
        if b"BATCH" in data:
            reached.set()
            released.wait(240)
    cluster.retry(1, 0, "FLUSHDB")
    with Proxy(PORT, hold) as proxy, launch(proxy.port, "import", FILE) as process:
        try:
            assert reached.wait(240)
            yield process, released
        finally:
            released.set()


@case
def the_small_keys_pass_the_journal() -> None:
    before = journal_records()
    outcome(launch(PORT, "import", FILE), 0, f"imported {len(wanted):,} keys", "hash: 301")
    expect_keys()
    assert journal_records() - before < 900, journal_records() - before
    equal(cluster.retry(1, 0, "HSET", "user:1", "z", 5, "new", 6), 1)


@case
def a_scan_arrives_whole_also_onto_tombstones() -> None:
    imports(True, "import", url(SOURCE))


@case
def without_the_rights_the_room_or_a_gate_commands_write_the_keys() -> None:
    def limit_files() -> None:
        signal.signal(signal.SIGXFSZ, signal.SIG_IGN)
        resource.setrlimit(resource.RLIMIT_FSIZE, (MIB, MIB))
    cluster.retry(1, 0, "ACL", "SETUSER", "mover", "on", ">secret", "~*", "+@read", "+@write", "+@transaction",
                  "+select", "+info", "+time", "+function", "+cw.backup")
    imports(False, "--user", "mover", "import", FILE, env={**os.environ, "CLOCKWISE_PASSWORD": "secret"})
    imports(False, "import", FILE, "--allow-writes")
    imports(False, "import", FILE, says="cannot sort the keys", preexec_fn=limit_files)


@case
def no_batch_replaces_what_a_client_writes_after_end() -> None:
    with held_before_batches() as (process, released):
        with database(PORT, 0) as r:
            replies = r.pipeline([("GET", "order:1"), ("SET", "mine", 1)])
        equal((replies[0], str(replies[1]).split()[0]), (None, "READONLY"))
        outcome(launch(PORT, "import", "--end"), 0, "is ended")
        keys = [f"order:{i}" for i in range(2000)]
        equal(cluster.retry(1, 0, "MSET", *(word for key in keys for word in (key, "mine"))), "OK")
        released.set()
        assert "restore was" not in outcome(process, 2, "--end", "imported 0 keys")
    equal(set(cluster.retry(1, 0, "MGET", *keys)), {b"mine"})


@case
def a_flush_fails_it_and_a_killed_run_is_repeated() -> None:
    with held_before_batches() as (process, released):
        cluster.retry(1, 0, "FLUSHDB")
        released.set()
        outcome(process, 1, "was flushed")
    with held_before_batches() as (process, released):
        process.kill()
    outcome(launch(PORT, "import", FILE, "--replace"), 0)
    expect_keys()


@case
def a_broken_connection_does_not_end_it() -> None:
    cuts = [b"BATCH"]

    def cut(data: bytes) -> Any:
        return Proxy.CUT if cuts and cuts[0] in data and cuts.pop(0) else None
    cluster.retry(1, 0, "FLUSHDB")
    text = outcome(launch(Proxy(PORT, cut).port, "import", FILE), 0)
    equal((cuts, "slower" in text), ([], False), text)
    expect_keys()


@case
def a_prefix_without_mergeable_types_gets_no_collection() -> None:
    strict = Cluster(nodes=1, workers=1, options=[*OPTIONS, 'prefix "user:7".mergeable_types=no'])
    outcome(launch(strict.port(1), "import", FILE), 1, "11 not moved", "mergeable_types is off")
    eventually("it has the other keys", lambda: strict.retry(1, 0, "DBSIZE") == len(wanted) - 11)


servers.close()
finish()
