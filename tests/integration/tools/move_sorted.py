#!/usr/bin/env python3
"""An import into an empty database sorts its keys, and sends them as a restore does."""
import contextlib
import os
import resource
import signal
import threading
from typing import Any, Iterator

from lib import Cluster, Error, Redis, case, equal, eventually, finish
from lib_move import (FAR, FILES, MIB, PRIMARY, Follower, Proxy, contents, database, fill, launch, outcome, populate,
                      same, server, url)

cluster = Cluster(nodes=1, workers=2, options=["partitions=8", "databases=4", "allow_flush=yes"])
PORT = cluster.port(1)
FILE = os.path.join(FILES.name, "sorted.rdb")
servers = contextlib.ExitStack()
SOURCE = servers.enter_context(server(*PRIMARY, "--dir", FILES.name, "--dbfilename", "sorted.rdb", "--rdbcompression",
                                      "no", "--enable-debug-command", "local"))
source = Redis(SOURCE)
populate(source)
fill(source, [("SET", f"order:{i}", b"%d," % i * 300, *(("PXAT", FAR + i) * (i % 2))) for i in range(500)])
source("SAVE")
wanted = contents(source)


def sorted_run(number: int) -> int:
    run: int = cluster.retry(1, 0, "CW.RESTORE", "DATABASE", number, "SHARD", 0, "STATUS")[2]
    return run


def expect_keys(number: int) -> None:
    with database(PORT, number) as target:
        same(contents(target), wanted)


def imports(number: int, sorts: bool, *words: Any, says: str = "", **options: Any) -> None:
    cluster.retry(1, number, "FLUSHDB")
    before = sorted_run(number)
    text = outcome(launch(PORT, *words, "--db", number, **options), 0, f"imported {len(wanted):,} keys", says)
    equal((sorted_run(number) != before, "starts again" in text), (sorts, says != ""), text)
    expect_keys(number)


@contextlib.contextmanager
def held_at(marker: bytes) -> Iterator[tuple[int, threading.Event, threading.Event]]:
    """A proxy's port. The first request with the marker sets the first event, and waits for the second."""
    reached, released = threading.Event(), threading.Event()

    def hold(data: bytes) -> None:
        if marker in data and not reached.is_set():
            reached.set()
            released.wait(240)
    cluster.retry(1, 1, "FLUSHDB")
    try:
        yield Proxy(PORT, hold).port, reached, released
    finally:
        released.set()


@case
def a_file_and_a_scan_arrive_whole_also_in_shards() -> None:
    cluster.shard(2, 4)
    imports(1, True, "import", FILE)
    imports(2, True, "import", url(SOURCE))


@case
def without_the_rights_or_the_room_ordinary_commands_write_the_keys() -> None:
    def limit_files() -> None:
        signal.signal(signal.SIGXFSZ, signal.SIG_IGN)
        resource.setrlimit(resource.RLIMIT_FSIZE, (MIB, MIB))
    cluster.retry(1, 0, "ACL", "SETUSER", "mover", "on", ">secret", "~*", "+@read", "+@write", "+@transaction",
                  "+select", "+info", "+time", "+function")
    imports(1, False, "--user", "mover", "import", FILE, env={**os.environ, "CLOCKWISE_PASSWORD": "secret"})
    for where in (FILE, url(SOURCE)):
        imports(1, False, "import", where, says="cannot sort the keys", preexec_fn=limit_files)


@case
def clients_read_meanwhile_and_end_or_a_flush_stops_it() -> None:
    for flushes in (False, True):
        with held_at(b"CHECK") as (port, reached, released), launch(port, "import", FILE, "--db", 1) as process:
            assert reached.wait(240)
            with database(PORT, 1) as r:
                replies = r.pipeline([("DBSIZE",), ("GET", "order:1"), ("SET", "mine", 1)])
            equal((*replies[:2], str(replies[2]).split()[0]), (0, None, "READONLY"))
            if flushes:
                cluster.retry(1, 1, "FLUSHDB")
            else:
                outcome(launch(PORT, "import", "--end"), 0, "is ended")
            released.set()
            outcome(process, *((1, "was flushed") if flushes else (2, "--end")), "imported 0 keys")
        equal(cluster.retry(1, 1, "SET", "mine", 1), "OK")
        cluster.retry(1, 1, "FLUSHDB")
        equal(cluster.retry(1, 1, "KEYS", "*"), [])


@case
def it_keeps_the_keys_of_an_import_that_has_overtaken_it() -> None:
    with server(*PRIMARY) as other, held_at(b"CHECK") as (port, reached, released):
        Redis(other)("SET", "order:1", "other")
        with launch(port, "import", FILE, "--db", 1) as process:
            assert reached.wait(240)
            outcome(launch(PORT, "import", url(other), "--db", 1), 0, "imported 1 key")
            released.set()
            outcome(process, 1, "starts again", f"imported {len(wanted) - 1:,} keys")
    equal(cluster.retry(1, 1, "GET", "order:1"), b"other")


@case
def a_broken_connection_does_not_end_it() -> None:
    cuts = [b"CHECK", b"COMMIT"]

    def cut(data: bytes) -> Any:
        return Proxy.CUT if cuts and cuts[0] in data and cuts.pop(0) else None
    cluster.retry(1, 2, "FLUSHDB")
    text = outcome(launch(Proxy(PORT, cut).port, "import", FILE, "--db", 2), 0)
    equal((cuts, "slower" in text), ([], False), text)
    expect_keys(2)


@case
def a_follower_that_is_killed_before_the_commit_continues_and_keeps_expired_keys() -> None:
    source("DEBUG", "SET-ACTIVE-EXPIRE", 0)
    source("SET", "expired", 1, "PX", 1)
    with held_at(b"CHECK") as (port, reached, released):
        with Follower(cluster, url(SOURCE), "--db", 1, port=port):
            assert reached.wait(240)
    before = sorted_run(1)
    with Follower(cluster, url(SOURCE), "--db", 1, flush=False) as follower:
        follower.catch_up(source, 1)
        assert sorted_run(1) != before, follower.text()
        equal([cluster.retry(1, 1, *words) for words in (["DBSIZE"], ["GET", "expired"])], [len(wanted) + 2, None])
        source("DEL", "mark", "expired")
        eventually("it follows", lambda: cluster.retry(1, 1, "DBSIZE") == len(wanted))
        follower.finish()
    expect_keys(1)


def changes(reader: Redis, since: int) -> list[Any]:
    """The changes after a revision, as [revision, key, operation, arguments...]."""
    found: list[Any] = []
    while (page := reader("CW.CHANGES", since, "COUNT", 1000))[1]:
        since = page[0]
        found += page[1]
    return found


@case
def a_reader_that_comes_after_the_check_learns_that_the_stream_has_ended() -> None:
    with held_at(b"COMMIT") as (port, reached, released), database(PORT, 1) as reader:
        start = reader("CW.REVISION")
        with launch(port, "import", FILE, "--db", 1) as process:
            assert reached.wait(240)
            equal(changes(reader, start), [])
            reader.sock.sendall(b"CW.CHANGES %d MATCH order:* BLOCK 0\r\n" % start)
            eventually("it waits", lambda: cluster.retry(1, 0, "INFO", "clients").count(b"blocked_clients:1"))
            released.set()
            outcome(process, 0)
        try:
            reply = reader.read()
        except Error as error:
            reply = error
        assert str(reply).startswith("COMPACTED"), reply


@case
def a_reader_of_changes_gets_every_key_and_no_flush() -> None:
    """The first reader has come before the import, and the second comes while the tool sends."""
    def expect_all(reader: Redis, start: int) -> None:
        seen = changes(reader, start)
        equal((set(wanted) - {c[1] for c in seen}, [c for c in seen if c[2] == b"flushdb"]), (set(), []))
    with database(PORT, 1) as reader:
        reader("FLUSHDB")
        start = reader("CW.REVISION")
        imports(1, False, "import", FILE)
        expect_all(reader, start)
    with held_at(b"CHECK") as (port, reached, released), database(PORT, 3) as reader:
        with launch(port, "import", FILE, "--db", 3) as process:
            assert reached.wait(240)
            equal(changes(reader, 0), [])
            released.set()
            outcome(process, 0, "starts again", f"imported {len(wanted):,} keys")
        expect_all(reader, 0)


servers.close()
finish()
