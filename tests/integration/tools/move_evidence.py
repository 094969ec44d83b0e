#!/usr/bin/env python3
"""clockwise import, export and --verify end with status 0 only if every key has arrived."""
import contextlib
import os
import re
import shutil
import signal
import time
from pathlib import Path

from lib import Cluster, Redis, case, despite_deletions, equal, eventually, finish
from lib_move import (PRIMARY, Follower, Proxy, contents, database, fill, launch, library, linked, outcome, replica_of,
                      same, server, url)

cluster = Cluster(nodes=1, workers=1, options=["n=1", "r=1", "w=1", "partitions=8", "databases=3", "allow_flush=yes",
                                               "flush_age=200ms"])
CACHE = ("--maxmemory", "2mb", "--maxmemory-policy", "allkeys-random")


def tool(status, words, *expected, port=cluster.port(1)):
    return outcome(launch(port, *words), status, *expected)


def empty(number):
    cluster.retry(1, number, "FLUSHDB")
    return database(cluster.port(1), number)


@case
def a_replica_counts_only_while_every_link_to_its_primary_is_up():
    with (server(*PRIMARY) as first, Redis(first) as primary, replica_of(first) as second, linked(second) as middle,
          replica_of(second) as third, linked(third) as last, empty(1) as target):
        primary("SET", "early", 1)
        tool(0, ["import", url(third), "--db", 1], "imported 1 key ")
        last("ACL", "SETUSER", "reader", "on", ">pw", "~*", "+@read")
        tool(1, ["import", url(third, 0, "reader:pw@"), "--db", 1, "--verify"], "0 differ", "needs +info")
        with Follower(cluster, url(third), "--db", 1) as follower:
            follower.catch_up(primary, 1)
            fill(primary, [("CONFIG", "SET", "requirepass", "rotated"), ("CLIENT", "KILL", "TYPE", "replica"),
                           ("SET", "late", 1)])
            eventually("the link is down", lambda: middle.info("replication")["master_link_status"] == "down")
            for port in (second, third):
                lost = f"127.0.0.1:{second} has lost its primary"
                tool(1, ["import", url(port), "--db", 1, "--verify"], "0 differ", lost)
                tool(1, ["import", url(port), "--db", 2, "--replace"], "; 0 not moved", lost)
            follower.process.send_signal(signal.SIGINT)
            follower.says(lost)
            # The tool cannot log in at the primary, so it waits for a sign of life in the stream.
            middle("CONFIG", "SET", "masterauth", "rotated")
            primary("CONFIG", "SET", "repl-ping-replica-period", 1)
            follower.ends(0)
        same(contents(target), contents(primary))


@case
def the_end_waits_for_a_replica_that_lags():
    def hold(data):
        eventually("the test releases the stream", lambda: not held)
        return data
    held = False
    with (server(*PRIMARY) as first, Redis(first) as primary,
          Proxy(first, rewrite=lambda data: hold(data) if b"late" in data else data) as link,
          replica_of(link.port) as second, linked(second), empty(1) as target,
          Follower(cluster, url(second), "--db", 1) as follower):
        follower.catch_up(primary, 1)
        held = True
        primary("SET", "late", 1)
        follower.process.send_signal(signal.SIGINT)
        follower.says("lags behind its primary")
        held = False
        follower.ends(0)
        same(contents(target), contents(primary))


@case
def a_slow_link_is_no_pause_in_the_writes():
    def trickle(data):
        if b"late" in data:
            time.sleep(0.4)
        return data
    with (server(*PRIMARY, "--repl-ping-replica-period", 1) as first, Redis(first) as primary,
          Proxy(first, rewrite=trickle) as link, replica_of(link.port) as second, linked(second), empty(1) as target,
          Follower(cluster, url(second), "--db", 1) as follower):
        follower.catch_up(primary, 1)
        primary("CONFIG", "SET", "requirepass", "unknown to the tool")
        fill(primary, [("SET", f"late{i}", bytes(1000)) for i in range(500)])
        follower.process.send_signal(signal.SIGINT)
        follower.ends(0, "cannot ask its primary")
        same(contents(target), contents(primary))


@case
def an_open_slot_fails_the_copy_also_on_a_node_without_slots():
    options = (*PRIMARY, "--cluster-enabled", "yes", "--cluster-node-timeout", 60000)
    with server(*options) as one, server(*options) as two, Redis(one) as owner, Redis(two) as new, empty(1):
        fill(owner, [("CLUSTER", "ADDSLOTSRANGE", 0, 16383), ("CLUSTER", "MEET", "127.0.0.1", two),
                     ("ACL", "SETUSER", "reader", "on", ">pw", "~*", "+@read")])
        eventually("the cluster serves", lambda: all(
            b"cluster_state:ok" in r("CLUSTER", "INFO") and r("CLUSTER", "NODES").count(b"master") == 2
            for r in (owner, new)))
        slot = owner("CLUSTER", "KEYSLOT", "moving")
        owner("SET", "moving", 1)
        with Follower(cluster, url(one), "--db", 1) as follower:
            follower.catch_up(owner, 1)
            new("CLUSTER", "SETSLOT", slot, "IMPORTING", owner("CLUSTER", "MYID"))
            owner("MIGRATE", "127.0.0.1", two, "moving", 0, 60000)
            follower.finish(f"moving from or to 127.0.0.1:{two}", status=1)
        for words in (["--db", 1, "--verify"], ["--db", 2], ["--db", 2, "--follow"]):
            tool(1, ["import", url(one), *words], f"moving from or to 127.0.0.1:{two}")
        owner("CLUSTER", "SETSLOT", slot, "MIGRATING", new("CLUSTER", "MYID"))
        tool(1, ["import", url(one, 0, "reader:pw@"), "--db", 2], "slots of the Redis Cluster are moving")


@case
def a_target_that_evicts_fails_the_copy():
    with server() as port, Redis(port) as source, empty(1) as ours, empty(2) as cache:
        fill(source, [("SET", i, bytes(10000)) for i in range(300)])
        tool(0, ["import", url(port), "--db", 1])
        cache("CW.DATABASE", "SET", "maxmemory", "1mb", "maxmemory-policy", "allkeys-lru")
        tool(1, ["import", url(port), "--db", 2], "the target has evicted keys")
        cache("FLUSHDB")
        tool(0, ["import", url(port), "--db", 2, "--match", 7])
        cache("CW.DATABASE", "SET", "maxmemory", 0, "maxmemory-policy", "noeviction")
        for login, cause in (("", "the target has evicted keys"), ("writer:pw@", "may have evicted it")):
            with server(*CACHE) as small, Redis(small) as target:
                target("ACL", "SETUSER", "writer", "on", ">pw", "~*", "+@read", "+@write", "+@transaction")
                tool(1, ["export", url(small, 0, login), "--db", 1, "--rate", "5mb"], cause)
                assert target("DBSIZE") < ours("DBSIZE")


@case
def a_database_that_a_replica_gets_late_is_copied():
    def hold(data):
        if b"late" in data:
            eventually("the tool asks the primary", lambda: asked)
        return data
    asked = []
    with (server(*PRIMARY) as first, database(first, 2) as primary,
          Proxy(first, lambda data: asked.extend([data] * (b"INFO" in data)), rewrite=hold) as link,
          replica_of(link.port) as second, linked(second), empty(2) as target):
        primary("SET", "late", 1)
        tool(0, ["import", url(second), "--all-databases"], "imported 1 key ")
        same(contents(target), contents(primary))


@case
def a_writable_replica_is_compared_at_the_end():
    with (server(*PRIMARY) as first, Redis(first) as primary, replica_of(first, "--replica-read-only", "no") as second,
          linked(second) as replica):
        for status, expected in enumerate(("0 differ", '"own": the target lacks it')):
            with Follower(cluster, url(second), "--db", 1) as follower:
                follower.catch_up(primary, 1)
                if status:
                    replica("SET", "own", 1)
                follower.finish("writable replica", expected, status=status)


@case
def functions_that_cannot_be_listed_fail_the_copy_if_info_shows_some():
    with server() as port, Redis(port) as source, empty(1):
        fill(source, [("SET", "key", 1), ("ACL", "SETUSER", "reader", "on", ">pw", "~*", "+@read")])
        words = ["import", url(port, 0, "reader:pw@"), "--db", 1]
        tool(0, words, "imported 1 key ", "cannot tell whether the source has functions")
        source("ACL", "SETUSER", "reader", "+info")
        tool(0, [*words, "--replace"])
        source("FUNCTION", "LOAD", library("hidden", 1))
        for option in ("--replace", "--verify"):
            tool(1, [*words, option], "+function|list")
            tool(0, [*words, option, "--match", "*"])


def flushing(port, number):
    """A proxy that flushes a database that has the key "first" when a large value arrives. Small keys go first."""
    def on_request(data):
        if b"<large>" in data:
            with database(port, number) as r:
                if r("EXISTS", "first"):
                    r("FLUSHDB")
    return Proxy(port, on_request)


@case
def a_target_that_is_flushed_fails_the_copy():
    keys = [("SET", "first", 1), ("SADD", "second", *(f"<large>{i:0300}" for i in range(1100)))]
    with server("--rdbcompression", "no") as port, Redis(port) as source, server() as other:
        fill(source, [*keys, ("SAVE",)])
        for origin in (url(port), os.path.join(source("CONFIG", "GET", "dir")[1].decode(), "dump.rdb")):
            for number in (0, 1):
                with empty(number), flushing(cluster.port(1), number) as node:
                    tool(1, ["import", origin, "--db", number], "the target was flushed", port=node.port)
        with empty(0), empty(1) as one, empty(2) as two, Redis(other) as target, flushing(other, 1) as remote:
            fill(one, keys)
            tool(1, ["export", url(remote.port, 1)], "database 1 of the target was flushed")
            fill(target, [("SELECT", 1), keys[0]])
            tool(0, ["export", url(remote.port, 5), "--db", 1])
            one("DEL", "second")
            two(*keys[1])
            tool(1, ["export", url(remote.port), "--all-databases"], "database 1 of the target was flushed")
            # This user may write no marker, so the tool looks for each key.
            target("ACL", "SETUSER", "narrow", "on", ">pw", "~first", "+@all")
            tool(0, ["export", url(other, 6, "narrow:pw@"), "--db", 1], "exported 1 key ")


@case
def the_repetition_of_a_killed_copy_removes_its_marker():
    with server() as port, Redis(port) as source, empty(1) as target:
        source("SET", "key", bytes(1000000))
        process = launch(cluster.port(1), "import", url(port), "--db", 1, "--rate", "1kb")
        eventually("the marker has a TTL", lambda: target("PTTL", "key:clockwise-partial:marker") > 0)
        process.kill()
        process.communicate()
        tool(0, ["import", url(port), "--db", 1, "--replace"])
        same(contents(target), contents(source))


@case
def a_flush_after_the_last_write_fails_a_followed_import():
    with server(*PRIMARY) as port, Redis(port) as source, Follower(cluster, url(port), "--db", 1) as follower:
        follower.catch_up(source, 1)
        empty(1).close()
        follower.finish("database 1 was flushed", status=1)


def forget_eras():
    """Cuts the position down to what the previous release stored: its format, identity, ID and two varints."""
    def replaced():
        token, _, position = r("CW.IMPORT", "STATUS")
        old = re.match(rb"(?s).{50}([\x80-\xff]*[\x00-\x7f]){2}", position)[0]
        return r.pipeline([("CW.IMPORT", "ADVANCE", token, token + 100, 300000, old)]) == ["OK"]
    with database(cluster.port(1), 1) as r:
        eventually("the position is replaced", replaced)


@case
def verify_lists_the_libraries_of_the_target_once():
    lists = []
    with server() as port, Redis(port) as source, empty(1) as target:
        fill(source, [("FUNCTION", "LOAD", library(f"f{i}", i)) for i in range(5)])
        tool(0, ["import", url(port), "--db", 1], "function libraries: 5")
        source("FUNCTION", "LOAD", "REPLACE", library("f3", 0))
        with Proxy(cluster.port(1), lambda data: lists.extend([data] * data.count(b"WITHCODE"))) as node:
            tool(1, ["import", url(port), "--db", 1, "--verify"], "name=f3", "1 differs", port=node.port)
        equal(len(lists), 1)
        target("FUNCTION", "FLUSH")


@case
def an_outage_and_the_recovery_of_one_shard_are_noticed():
    three = Cluster(nodes=3, workers=1, options=["r=1", "w=1", "suspicion_timeout=1s", "probe_interval=200ms",
                                                 "partitions=8", "databases=3", "allow_flush=yes"])
    with server(*PRIMARY) as port, Redis(port) as source, contextlib.ExitStack() as stack:
        stack.callback(three.destroy)
        three.retry(1, 1, "DBSIZE")
        three.shard(1, 2)
        three.retry(1, 0, "SET", "key", 1)
        follower = stack.enter_context(Follower(three, url(port), "--db", 1))
        follower.catch_up(source, 1)
        follower.kill()
        eventually("every node has both shards", lambda: three.clockwise(1, "health")[1].startswith("OK"))
        three.retry(1, 0, "ACL", "SETUSER", "reader", "on", ">pw", "~*", "+@read")
        reader = ["--user", "reader", "--password", "pw", "export", url(port, 6), "--db", 0, "--match", "*"]
        tool(0, reader, "exported 1 key ", port=three.port(1))
        for k in (2, 3):
            three.run("kill", k)
            shutil.rmtree(os.path.join(three.data_dir(k), "groups", "17"))
        three.run("start", 2)
        eventually("node 3 is down", lambda: "node3 is down" in three.clockwise(1, "health")[1])
        export = launch(three.port(1), "export", url(port, 5), "--db", 0)
        tool(1, [*reader, "--replace"], "seems down or out of sync", port=three.port(1))
        outcome(export, 1, "SCAN may miss writes")
        three.run("start", 3)
        three.force_recover(1, wanted=lambda plan: len(plan["groups"]) == 1)
        three.retry(1, 1, "DBSIZE")
        follower.start()
        follower.ends(1, "database 1 was recovered")


@case
def a_salvage_that_drops_a_key_is_noticed():
    def stored():
        return [path for path in Path(cluster.data_dir(1)).glob("groups/1/rows-*/data.mdb")
                if b"<damaged>" in path.read_bytes()]

    def drops_key():
        for path in stored():
            path.write_bytes(path.read_bytes().replace(b"<damaged>", b"<DAMAGED>"))
        return '"key"' in tool(0, ["salvage", "--data-dir", cluster.data_dir(1), "--yes"])
    with server(*PRIMARY) as port, Redis(port) as source, Follower(cluster, url(port), "--db", 1) as follower:
        follower.catch_up(source, 1)
        follower.kill()
        forget_eras()
        follower.start()
        source("SET", "key", "<damaged>")
        eventually("the key is flushed",
                   lambda: source("SET", "filler", os.urandom(100000)) and despite_deletions(stored))
        follower.catch_up(source, 1)
        follower.kill()
        cluster.run("stop", 1)
        # The first salvage may find the key in the log, which it then empties.
        assert drops_key() or drops_key()
        cluster.run("start", 1)
        cluster.retry(1, 1, "DBSIZE")
        follower.start()
        follower.ends(1, "database 1 was recovered, salvaged")
        forget_eras()
        follower.start()
        follower.ends(1)
        equal(follower.text().count("database 1 was recovered, salvaged"), 2)


finish()
