#!/usr/bin/env python3
"""clockwise import --follow leaves its source unharmed, and continues wherever a replica would."""
import contextlib
import os
import signal
import subprocess
import tempfile

from lib import Cluster, Redis, case, equal, eventually, finish, free_port
from lib_move import (FILES, PRIMARY, PROGRAMS, Follower, Proxy, contents, database, fill, knows, launch, linked,
                      outcome, replica_of, same, server, snapshots, url, version_of)

cluster = Cluster(nodes=1, workers=1, options=["n=1", "r=1", "w=1", "partitions=8", "databases=3", "allow_flush=yes",
                                               "request_memory=16mb"])


def copied(source, number=1):
    with database(cluster.port(1), number) as target:
        same(contents(target), contents(source))


@case
def the_tool_satisfies_no_wait_and_delays_no_shutdown():
    for program in PROGRAMS:
        with (server(*PRIMARY, "--min-replicas-to-write", 1, "--repl-ping-replica-period", 3600, "--repl-timeout", 7200,
                     program=program) as port, Redis(port) as source,
              Follower(cluster, url(port), "--db", 1) as tool):
            eventually("the tool is a replica", lambda: source.info("replication")["min_slaves_good_slaves"] == "1")
            eventually("the offsets differ", lambda: source.info("replication")["master_repl_offset"] != "0")
            tool.catch_up(source, 1)
            equal(source("WAIT", 1, 400), 0)
            if knows(source, "WAITAOF"):
                equal(source("WAITAOF", 0, 1, 400), [0, 0])
            assert ",offset=0," in source.info("replication")["slave0"]
            assert "min-replicas-to-write" in tool.text(), tool.text()
            if version_of(source) >= (7, 0):
                source("CONFIG", "SET", "shutdown-timeout", 3600)
                source("SET", "last", 1)
                source.send("SHUTDOWN", "NOSAVE")
                equal(source.sock.recv(1), b"")
                eventually("the last write arrives", lambda: cluster.retry(1, 1, "GET", "last"))


@case
def a_failover_chooses_the_real_replica():
    with (server(*PRIMARY) as first, Redis(first) as old, Follower(cluster, url(first), "--db", 1) as tool,
          contextlib.ExitStack() as stack):
        tool.catch_up(old, 1)
        second = stack.enter_context(replica_of(first))
        new = stack.enter_context(linked(second))
        tool.catch_up(old, 1)
        equal(old("FAILOVER"), "OK")
        eventually("the replica is promoted", lambda: new.info("replication")["role"] == "master")
        tool.catch_up(new, 1)
        tool.finish()
        copied(new)


@case
def a_failover_without_a_real_replica_is_aborted():
    with server(*PRIMARY) as port, Redis(port) as source, Follower(cluster, url(port), "--db", 1) as tool:
        tool.catch_up(source, 1)
        equal(source("FAILOVER"), "OK")
        tool.says("the tool has aborted it")
        tool.catch_up(source, 1)
        tool.finish()
        copied(source)


@case
def no_batch_of_the_tool_exceeds_a_limit_that_the_single_commands_keep():
    def lose_reply(data):
        requests.extend([data] * (b"SUNIONSTORE" in data))
        return Proxy.CUT if b"SUNIONSTORE" in data and len(requests) % 4 == 0 else None
    requests = []
    with (server(*PRIMARY, "--set-max-intset-entries", 100000) as port, Redis(port) as source,
          database(cluster.port(1), 1) as target, Proxy(cluster.port(1), lose_reply) as node):
        source("SADD", "dense", *range(-25000, 25000))
        with Follower(cluster, url(port), "--db", 1, port=node.port) as tool:
            source("SADD", "all", *(f"user:{i:0150}" for i in range(3000)))  # too long to share rows
            tool.catch_up(source, 1)
            tool.freeze()
            fill(source, [words for i in range(30) for words in (("SUNIONSTORE", i, "all"), ("RPUSH", "once", i))])
            tool.process.send_signal(signal.SIGCONT)
            tool.catch_up(source, 1)
            copied(source)
            fill(source, [("SET", "before", 1), ("MULTI",), *(("SUNIONSTORE", i, "all") for i in range(30, 60)),
                          ("EXEC",)])
            tool.ends(1, "request_memory")
        equal([target("EXISTS", "before"), target("EXISTS", 30)], [1, 0])
        source("SAVE")
        target("FLUSHDB")
        path = os.path.join(source("CONFIG", "GET", "dir")[1].decode(), "dump.rdb")
        outcome(launch(cluster.port(1), "import", path, "--db", 1, "--match", "dense"), 0)
        equal(target("SCARD", "dense"), 50000)


def synced(primary, *replicas):
    def offset(r):
        return int(r.info("replication")["master_repl_offset"])
    goal = offset(primary)
    eventually("the replicas have all writes", lambda: all(offset(r) >= goal for r in replicas))


@case
def a_run_continues_after_sigterm_and_at_a_promoted_replica():
    with (server(*PRIMARY) as first, Redis(first) as old, replica_of(first) as second, linked(second) as new,
          server(*PRIMARY) as other, Follower(cluster, url(first), "--db", 1) as tool):
        def terminate():
            tool.process.send_signal(signal.SIGTERM)
            tool.ends(0, "to continue the import")
        tool.catch_up(old, 1)
        terminate()
        forks = snapshots(old)
        old("INCR", "n")
        tool.start()
        tool.catch_up(old, 1)
        equal(snapshots(old), forks)
        synced(old, new)
        fill(new, [("REPLICAOF", "NO", "ONE"), ("INCR", "n")])
        old("PUBLISH", "only the tool gets this", "x" * 1000)
        terminate()
        outcome(launch(cluster.port(1), "import", url(other), "--db", 1, "--follow"), 1, "follows another source")
        tool.words = (url(second), "--db", 1)
        tool.start()
        tool.catch_up(new, 1)
        tool.finish()
        equal([snapshots(new), cluster.retry(1, 1, "CW.IMPORT", "STATUS")[1]], [0, 0])
        copied(new)


@case
def an_old_primary_is_followed_as_a_replica_of_the_new_one():
    with (server(*PRIMARY) as first, Redis(first) as old, replica_of(first) as second, linked(second) as new,
          Follower(cluster, url(first), "--db", 1) as tool):
        tool.catch_up(old, 1)
        synced(old, new)
        fill(new, [("REPLICAOF", "NO", "ONE"), ("INCR", "n")])
        fill(old, [("PUBLISH", "only the tool gets this", "x" * 1000), ("REPLICAOF", "127.0.0.1", second)])
        tool.catch_up(new, 1)
        tool.finish()
        copied(new)


@case
def a_promoted_replica_that_lacks_a_write_replaces_the_keys_only_with_resync():
    for words, status in (([], 1), (["--resync"], 0)):
        with (server(*PRIMARY) as first, Redis(first) as old, replica_of(first) as second, linked(second) as new,
              Follower(cluster, url(first), "--db", 1) as tool):
            tool.catch_up(old, 1)
            new("REPLICAOF", "NO", "ONE")
            tool.catch_up(old, 1, "lost")
            tool.kill()
            tool.words = (url(second), "--db", 1, *words)
            tool.start()
            if words:
                tool.catch_up(new, 1)
                tool.process.send_signal(signal.SIGINT)
            tool.ends(status)
            copied(new if words else old)


@contextlib.contextmanager
def sentinel(primary):
    port = free_port()
    with tempfile.TemporaryDirectory(dir=FILES.name) as folder:
        path = os.path.join(folder, "sentinel.conf")
        with open(path, "w") as f:
            f.write(f"port {port}\nbind 127.0.0.1\ndir {folder}\nsentinel monitor jobs 127.0.0.1 {primary} 1\n")
        process = subprocess.Popen(["redis-server", path, "--sentinel"], stdout=subprocess.DEVNULL)

        def connect():
            with contextlib.suppress(OSError):
                return Redis(port)
        try:
            with eventually("the Sentinel answers", connect) as r:
                yield port, r
        finally:
            process.kill()
            process.wait()


@case
def a_sentinel_names_the_primary_also_after_its_failover():
    with (server(*PRIMARY) as first, database(first, 3) as old, replica_of(first) as second, linked(second) as new,
          sentinel(first) as (port, watcher), Follower(cluster, url(port, 3), "--db", 1, "--verify") as tool):
        tool.catch_up(old, 1)
        synced(old, new)
        eventually("the failover starts", lambda: watcher.pipeline([("SENTINEL", "FAILOVER", "jobs")]) == ["OK"])
        tool.says(f"127.0.0.1:{second} has replaced the primary")
        with database(second, 3) as promoted:  # Sentinel has closed its connections
            tool.catch_up(promoted, 1)
            tool.finish("0 differ")
            copied(promoted)
        assert "new snapshot" not in tool.text(), tool.text()
        watcher("SENTINEL", "MONITOR", "other", "127.0.0.1", free_port(), 1)
        scan = ["import", url(port, 3), "--db", 2]
        outcome(launch(cluster.port(1), *scan), 1, "--sentinel-master")
        outcome(launch(cluster.port(1), *scan, "--sentinel-master", "jobs"), 0, "imported 1 key ")


@case
def the_end_waits_until_sentinel_names_the_promoted_replica():
    with (server(*PRIMARY) as first, Redis(first) as old, replica_of(first) as second, linked(second) as new,
          sentinel(first) as (port, watcher), Follower(cluster, url(port), "--db", 1) as tool):
        def write():
            with contextlib.suppress(OSError, EOFError), Redis(second) as promoted:  # Sentinel closes connections
                return promoted.pipeline([("SET", "promoted", 1)]) == ["OK"]
        tool.catch_up(old, 1)
        synced(old, new)
        eventually("the failover starts", lambda: watcher.pipeline([("SENTINEL", "FAILOVER", "jobs")]) == ["OK"])
        eventually("the replica takes a write", write)
        tool.finish()
        equal(cluster.retry(1, 1, "GET", "promoted"), b"1")


@case
def commands_on_keys_outside_the_pattern_are_passed():
    """The proxy makes a command unknown in the stream, without changing the offsets."""
    def rename(data):
        return data.replace(b"$6\r\nAPPEND\r\n", b"$6\r\nMY.ADD\r\n")
    with (server(*PRIMARY) as port, Redis(port) as source, database(cluster.port(1), 1) as target,
          Proxy(port, lambda data: b"*1\r\n$5\r\nother\r\n" if b"GETKEYS" in data else None, rewrite=rename) as link,
          Follower(cluster, url(link.port), "--db", 1, "--match", "app:*") as tool):
        tool.catch_up(source, 1, "app:mark")
        fill(source, [("SADD", "app:set", 1, 2), ("SADD", "set", 3), ("RPUSH", "app:list", 1, 2), ("SET", "app:old", 1),
                      ("SUNIONSTORE", "union", "app:set", "set"), ("SMOVE", "app:set", "set", 1),
                      ("SMOVE", "set", "app:set", 3), ("LMOVE", "app:list", "list", "LEFT", "LEFT"),
                      ("RENAME", "app:old", "old"), ("MOVE", "old", 5), ("COPY", "app:set", "copy", "DB", 5),
                      ("APPEND", "other", "value"), ("APPEND", "other", "app:value")])
        tool.finish()
        same(contents(target), {key: value for key, value in contents(source).items() if key.startswith(b"app:")})


finish()
