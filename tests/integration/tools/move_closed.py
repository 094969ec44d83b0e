#!/usr/bin/env python3
"""A database that an import or a restore is filling takes no client's write, in any shard or data centre."""
import contextlib
import os
import signal

from lib import Cluster, Error, Redis, case, equal, eventually, finish
from lib_move import FAR, FILES, PRIMARY, Follower, Proxy, database, fill, launch, outcome, server, url

cluster = Cluster(nodes=2, workers=2, datacenters=2,
                  options=["n=1", "r=1", "w=1", "partitions=8", "databases=3", "allow_flush=yes"])
NODES = (1, 2)
BACKUP = os.path.join(FILES.name, "backup")
WRITES = [[("SET", "order", 1)], [("MSET", "a", 1, "b", 1, "c", 1)], [("DEL", "key:1")], [("EXPIRE", "key:1", 1)],
          [("EVAL", "return redis.call('SET', KEYS[1], 1)", 1, "order")], [("MULTI",), ("SET", "order", 1), ("EXEC",)]]


def tool(status, words, *expected):
    return outcome(launch(cluster.port(1), *words), status, *expected)


@contextlib.contextmanager
def running(*words):
    with launch(cluster.port(1), *words) as process:
        try:
            yield process
        finally:
            process.kill()


def reply(k, number, *words):
    with database(cluster.port(k), number) as r:
        return r.pipeline([words])[0]


def refuses_writes(number, prefix):
    for k in NODES:
        with database(cluster.port(k), number) as r:
            for commands in WRITES:
                replies = r.pipeline(commands)
                assert isinstance(replies[-1], Error) and prefix in str(replies), (k, number, commands, replies)


def takes_writes(number):
    for k in NODES:
        equal(cluster.retry(k, number, "SET", f"after:{k}", 1), "OK")


@case
def a_followed_database_is_read_only_and_hides_expired_keys_without_losing_a_renewal():
    cluster.shard(2, 4)
    for number in (1, 2):
        with (server(*PRIMARY, "--enable-debug-command", "local") as port, Redis(port) as source,
              database(cluster.port(2), number) as target):
            cluster.retry(2, number, "FLUSHDB")
            target.send("BLPOP", "jobs", 0)
            eventually("the client waits", lambda: b"cmd=blpop" in reply(2, 0, "CLIENT", "LIST"))
            with Follower(cluster, url(port), "--db", number, flush=False) as follower:
                fill(source, [("RPUSH", "jobs", 1), ("SET", "key:1", 1)])
                follower.catch_up(source, number)
                assert str(target.read_inner()).startswith("READONLY")
                refuses_writes(number, "READONLY")
                # Redis keeps these keys, so the tool gets no deletion.
                names = [f"brief:{i}" for i in range(8)]
                fill(source, [("DEBUG", "SET-ACTIVE-EXPIRE", 0), *(("SET", name, 1, "PX", 1) for name in names)])
                follower.catch_up(source, number)
                follower.process.terminate()
                follower.ends(0, "clockwise import --end")
                eventually("the keys are hidden", lambda: target("MGET", *names) == [None] * 8)
                equal([target("KEYS", "brief:*"), target("SCAN", 0, "MATCH", "brief:*", "COUNT", 1000)[1],
                       target("EVAL", "return redis.call('EXISTS', unpack(KEYS))", 8, *names), target("TTL", names[0]),
                       target("DBSIZE")], [[], [], 0, -2, 11])
                refuses_writes(number, "READONLY")
            token = target("CW.IMPORT", "STATUS")[0]
            equal(target.pipeline([("MULTI",), ("CW.IMPORT", "ADVANCE", token, 1, 300000, "position"),
                                   ("PEXPIREAT", names[0], FAR), ("EXEC",)])[-1], ["OK", 1])
            tool(0, ["import", "--end"], "the import is ended")
            takes_writes(number)
            equal([target("KEYS", "brief:*"), target("LLEN", "jobs")], [[b"brief:0"], 1])


@case
def end_stops_a_follower_that_still_runs():
    with server(*PRIMARY) as port, Redis(port) as source, Follower(cluster, url(port), "--db", 2) as follower:
        follower.catch_up(source, 2)
        tool(0, ["import", "--end", "--db", 1], "nothing was changed")
        tool(64, ["import", "--end", url(port)], "takes no source")
        tool(0, ["import", "--end", "--db", 2], "the import is ended")
        cluster.retry(1, 2, "SET", "order", 1)
        source("FLUSHALL")
        follower.ends(1, "--end")
        equal(cluster.retry(1, 2, "GET", "order"), b"1")


@case
def a_scan_closes_its_database_until_it_is_interrupted_repeated_or_ended():
    with server() as port, Redis(port) as source:
        fill(source, [("SET", f"key:{i}", bytes(50000)) for i in range(20)])
        for number, ending in ((0, "interrupt"), (0, "repeat"), (2, "end"), (1, "allow")):
            cluster.retry(1, number, "FLUSHDB")
            words = ["import", url(port), "--db", number, "--replace"]
            with running(*words, "--rate", "10kb", *["--allow-writes"] * (ending == "allow")) as process:
                eventually("a key has arrived", lambda: cluster.retry(1, number, "KEYS", "key:*"))
                if ending == "allow":
                    takes_writes(number)
                    continue
                refuses_writes(number, "READONLY")
                takes_writes(1)
                if ending == "interrupt":
                    process.send_signal(signal.SIGINT)
                    outcome(process, 1, "interrupted")
                elif ending == "repeat":
                    process.kill()
                    tool(0, words, "imported 20 keys")
                else:
                    tool(0, ["import", "--end"], "the import is ended")
                    assert "--end" in process.communicate(timeout=240)[0] and process.returncode != 0
            takes_writes(number)


@case
def database_0_is_loading_until_its_restore_ends_even_after_a_restart():
    with database(cluster.port(1), 0) as r:
        fill(r, [("FLUSHALL",), *((("SET", f"key:{i}", os.urandom(5000)) for i in range(400)))])
    with database(cluster.port(1), 1) as r:
        fill(r, [("SET", f"key:{i}", os.urandom(5000)) for i in range(400)])
    tool(0, ["backup", BACKUP])
    with running("restore", BACKUP, "--db", 0, "--replace", "--rate", "1kb"):
        eventually("it loads", lambda: reply(1, 0, "CW.RESTORE", "GET", "clockwise:restore-in-progress"))
        refuses_writes(0, "LOADING")
        takes_writes(1)
    cluster.run("kill", 2)
    cluster.run("start", 2)
    refuses_writes(0, "LOADING")
    for words in (("GET", "key:1"), ("SCAN", 0), ("FLUSHDB",)):
        assert str(reply(2, 0, *words)).startswith("LOADING"), words
    with server() as port:
        tool(1, ["import", url(port)], "restore")
    cluster.await_connected()
    tool(0, ["restore", BACKUP, "--db", 0, "--replace"])
    equal([cluster.retry(k, 0, "DBSIZE") for k in NODES], [400, 400])
    takes_writes(0)


@case
def abort_stops_a_restore_that_still_runs():
    for number in (0, 1):
        with running("restore", BACKUP, "--db", number, "--replace", "--rate", "50kb") as process:
            eventually("it loads", lambda: "LOADING" in str(reply(1, number, "GET", "key:1")) and (
                number > 0 or reply(1, 0, "CW.RESTORE", "GET", "clockwise:restore-in-progress")))
            tool(0, ["import", "--end"], "no import is unfinished")
            tool(0, ["restore", "--abort", "--replace"], f"database {number}: the restore is aborted")
            cluster.retry(1, number, "SET", "key:399", "mine")
            outcome(process, 1, "cancelled", "clients may be writing")
        equal([cluster.retry(1, number, "KEYS", "*"), cluster.retry(1, number, "GET", "key:399")],
              [[b"key:399"], b"mine"])


@case
def abort_stops_a_restore_that_has_only_verified_its_files():
    requests = []

    def abort_before_the_second_check(data):
        requests.extend([data] * (b"LAST-ABORT" in data))
        if b"LAST-ABORT" in data and len(requests) == 2:
            tool(0, ["restore", "--abort"])
    with Proxy(cluster.port(1), abort_before_the_second_check) as proxy:
        outcome(launch(proxy.port, "restore", BACKUP, "--replace"), 1, "cancelled by --abort", "nothing was written")
    equal([cluster.retry(1, number, "GET", "key:399") for number in (0, 1)], [b"mine"] * 2)


finish()
