#!/usr/bin/env python3
"""clockwise import --follow against real servers, with broken links and killed processes."""
import contextlib
import itertools
import os
import random
import signal
import tempfile
import threading
import time

import lib_move
from lib import Cluster, Error, Redis, case, equal, eventually, finish
from lib_move import (FAR, FILES, PRIMARY, PROGRAMS, Proxy, contents, database, fill, knows, launch, library, marks,
                      outcome, populate, same, server, snapshots, url, version_of)

cluster = Cluster(nodes=1, workers=2, options=["n=1", "r=1", "w=1", "partitions=8", "databases=3", "allow_flush=yes"])
ROUNDS = int(os.environ.get("ROUNDS", 1))


def ours(number):
    cluster.retry(1, number, "DBSIZE")
    return database(cluster.port(1), number)


def Follower(*words, **options):
    return lib_move.Follower(cluster, *words, **options)


def plant(target, key):
    """Sets a key that the source lacks, which no client can do. The import keeps its token and its position."""
    def is_set():
        token, _, position = target("CW.IMPORT", "STATUS")
        return target.pipeline([("MULTI",), ("CW.IMPORT", "ADVANCE", token, 1, 300000, position), ("SET", key, 1),
                                ("CW.IMPORT", "ADVANCE", 1, token, 300000, position), ("EXEC",)])[-1] == ["OK"] * 3
    eventually("the key is set", is_set)


@contextlib.contextmanager
def writing(port, numbers):
    """Writes that show if they are lost, repeated or reordered. The keys a and b always have the sum 0."""
    def run():
        with Redis(port) as r:
            for i in itertools.takewhile(lambda _: not done.wait(0.01), itertools.count()):
                fill(r, [words for number in numbers if i % number == 0 for words in (
                    ("SELECT", number), ("RPUSH", f"log:{i % 7}", i), ("MULTI",), ("INCR", "a"), ("DECR", "b"),
                    ("EXEC",), ("EVAL", "redis.call('INCRBY', 'a', 5) redis.call('DECRBY', 'b', 5)", 0))])
    done, thread = threading.Event(), threading.Thread(target=run)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()


def rewritten_commands(source):
    """Those that a primary sends in another form, or with options of its own."""
    commands = [("SPOP", "long set", 3), ("INCRBYFLOAT", "plain:1", 0.1), ("HINCRBYFLOAT", "long hash", "f1", 0.1),
                ("SETEX", "plain:2", 9999, "v"), ("EXPIRE", "plain:3", 9999), ("EXPIRE", "plain:4", -1),
                ("GETSET", "plain:5", 1),
                ("BRPOPLPUSH", "long list", "list", 1), ("BZPOPMIN", "long zset", 1), ("PUBLISH", "channel", 1),
                ("PFADD", "hll", "c"), ("PFCOUNT", "hll"), ("SORT", "long set", "STORE", "sorted"),
                ("SCRIPT", "LOAD", "return 1"),
                ("RENAME", "wide set", "renamed"), ("RESTORE", "restored", 9999999, source("DUMP", "zset")),
                ("XADD", "wide stream", "MAXLEN", "~", 1000, "*", "f", "v"), ("XACK", "stream", "workers", "21-0")]
    if version_of(source) >= (7, 0):
        commands += [("XTRIM", "wide stream", "MAXLEN", "~", 10, "LIMIT", 100), ("GETEX", "plain:6", "EX", 9999),
                     ("COPY", "list", "copied", "DB", 3), ("XAUTOCLAIM", "stream", "workers", "eve", 0, 0, "COUNT", 20),
                     ("LMPOP", 1, "long list", "LEFT", "COUNT", 2), ("FUNCTION", "LOAD", library("later", 8)),
                     ("FUNCTION", "DELETE", "moved")]
    newer = [("HEXPIRE", "long hash", 9999, "FIELDS", 2, "f2", "absent"),
             ("HSETEX", "hash", "EX", 9999, "FIELDS", 1, "x", 1),
             ("HGETEX", "long hash", "PERSIST", "FIELDS", 1, "f700"), ("HGETDEL", "long hash", "FIELDS", 1, "f3"),
             ("HINCRBYFLOAT", "long hash", "f2", 0.5), ("DELIFEQ", "plain:7", 7), ("DELEX", "plain:8", "IFEQ", 8),
             ("MSETEX", 2, "new:1", 1, "new:2", 2, "NX", "EX", 9999), ("INCREX", "plain:9", "EX", 9999),
             ("XDELEX", "stream", "IDS", 2, "60-0", "60-1"), ("XACKDEL", "stream", "workers", "IDS", 1, "61-0")]
    if knows(source, "XCFGSET"):
        commands += [("XADD", "wide stream", "IDMP", "producer", 1, "*", "f", "v")] * 2
    return commands + [words for words in newer if knows(source, words[0])]


@case
def a_snapshot_and_the_writes_after_it_give_an_exact_copy():
    for program in PROGRAMS:
        print(f"# {program}")
        with server(*PRIMARY, program=program) as port, database(port, 3) as source, ours(1) as target:
            populate(source)
            modern = version_of(source) >= (7, 0)
            with Follower(url(port, 3), "--db", 1, "--verify", "--acknowledge") as tool:
                tool.catch_up(source, 1)
                equal(source("WAIT", 1, 0), 1)
                fill(source, rewritten_commands(source))
                tool.finish("writes followed", "0 differ")
            same(contents(target, modern), contents(source, modern))
            if modern:
                equal(target("FUNCTION", "LIST"), source("FUNCTION", "LIST"))
                target("FUNCTION", "FLUSH")


@case
def each_write_takes_effect_once_across_broken_links_restarts_and_a_split():
    chance = random.Random(int(os.environ.get("SEED", 1)))
    cuts = []

    def lose_reply(data):
        return cuts.pop() if cuts and b"INCRBY" in data else None

    def lose_replies():
        cuts.extend([Proxy.CUT] * 2)
        eventually("the replies are lost", lambda: not cuts)

    def restart_node():
        cluster.run("kill", 1)
        cluster.run("start", 1)

    def restart_tool():
        tool.kill()
        tool.start()
    with (server(*PRIMARY) as port, database(port, 1) as one, database(port, 2) as two, Proxy(port) as link,
          Proxy(cluster.port(1), lose_reply) as node,
          Follower(url(link.port), "--all-databases", port=node.port) as tool):
        with writing(port, (1, 2)):
            tool.catch_up(one, 1)
            tool.catch_up(two, 2)
            cluster.shard(2, 4)
            for fault in [lose_replies, link.cut, restart_tool, restart_node, restart_tool] * ROUNDS:
                time.sleep(chance.random() / 20)
                fault()
                for number, source in ((1, one), (2, two)):
                    equal(sum(int(n or 0) for n in cluster.retry(1, number, "MGET", "a", "b")), 0)
                    tool.catch_up(source, number)
        tool.finish("continues from offset")
        equal(snapshots(one), 1)
        for number, source in ((1, one), (2, two)):
            with ours(number) as target:
                same(contents(target), contents(source))


@case
def no_key_expires_while_its_renewal_is_on_the_way():
    with server(*PRIMARY) as port, Redis(port) as source, ours(2) as target, Follower(url(port), "--db", 2) as tool:
        tool.catch_up(source, 2)
        fill(source, [("SET", "early", 1, "PX", 700), ("SET", "ends", 1, "PX", 700)])
        tool.catch_up(source, 2)
        tool.kill()
        fill(source, [("PEXPIREAT", "early", FAR), ("MULTI",), ("RPUSH", "late", 1), ("PEXPIRE", "late", 100),
                      ("RENAME", "late", "later"), ("PERSIST", "later"), ("EXEC",), ("SET", "clock", 1, "PX", 700)])
        eventually("the first TTLs have passed", lambda: not source("EXISTS", "clock"))
        tool.start()
        tool.catch_up(source, 2)
        source("SET", "afterwards", 1, "PX", 300)
        tool.finish()
        eventually("keys expire again",
                   lambda: not source("EXISTS", "afterwards") and target("DBSIZE") == len(source("KEYS", "*")))
        same(contents(target), contents(source))


@case
def a_batch_keeps_expired_fields_and_fails_whole_with_one_command():
    def batch(lease_ms, *commands):
        token = target("CW.IMPORT", "STATUS")[0]
        return target.pipeline([("MULTI",), ("CW.IMPORT", "ADVANCE", token, token + 1, lease_ms, "", "NEW"), *commands,
                                ("EXEC",)])[-1]
    for number, size in itertools.product((1, 2), (4, 2000)):
        with ours(number) as target:
            batch(600000, ("DEL", "h"), ("HSET", "h", *range(size)), ("HPEXPIREAT", "h", 5, "FIELDS", 1, 0),
                  ("HSETEX", "h", "PXAT", 5, "FIELDS", 1, 2, "v"))
            equal(target("HPTTL", "h", "FIELDS", 2, 0, 2), [-2, -2])
            batch(600000, ("RESTORE", "h", 5, batch(600000, ("DUMP", "h"))[1], "REPLACE", "ABSTTL"))
            equal([target("EXISTS", "h"), batch(600000, ("HPTTL", "h", "FIELDS", 2, 0, 2))[1]], [0, [0, 0]])
            failure = batch(600000, ("HDEL", "h", 2), ("INCR", "h"))
            assert isinstance(failure, Error) and "because of INCR: WRONGTYPE" in str(failure), failure
            equal(batch(600000, ("PERSIST", "h"), ("HPEXPIREAT", "h", FAR, "FIELDS", 1, 2)), ["OK", 1, [1]])
            batch(0)
            equal(target("HPEXPIRETIME", "h", "FIELDS", 2, 0, 2), [-2, FAR])


@case
def a_new_snapshot_and_a_flush_leave_no_deleted_key():
    options = (*PRIMARY, "--repl-backlog-size", "16kb", "--repl-diskless-sync", "no")
    with server(*options) as port, Redis(port) as source, ours(2) as target:
        fill(source, [("MSET", *range(3000)), ("SET", "other", "theirs")])
        fill(target, [("FLUSHDB",), ("SET", "other", "ours")])
        with Follower(url(port), "--db", 2, "--match", "[^o]*", flush=False) as tool:
            tool.catch_up(source, 2)
            tool.freeze()
            source("CLIENT", "KILL", "TYPE", "replica")
            fill(source, [("DEL", 0, 2, "other"), *[("SET", "filler", "x" * 20000)] * 20])
            tool.process.send_signal(signal.SIGCONT)
            tool.catch_up(source, 2)
            equal(set(target("KEYS", "*")), {*source("KEYS", "*"), b"other"})
            fill(source, [("MULTI",), ("SET", "before", 1), ("FLUSHALL",), ("INCR", 4), ("EXEC",)])
            tool.finish("a new snapshot replaces its keys")
        same(contents(target), {**contents(source), b"other": ("string", b"ours", -1)})


@case
def neither_a_flush_nor_an_empty_restart_deletes_what_only_the_target_has():
    with contextlib.ExitStack() as first, ours(1) as target, ours(2) as unused:
        port = first.enter_context(server(*PRIMARY))
        source = first.enter_context(database(port, 1))
        source("RPUSH", "list", 1)
        target("FUNCTION", "LOAD", library("own", 1))
        with Follower(url(port), "--all-databases") as tool:
            tool.catch_up(source, 1, "flushed")
            plant(unused, "own")
            fill(source, [("FLUSHALL",), ("FUNCTION", "FLUSH")])
            tool.catch_up(source, 1)
            first.close()
            # The application writes before the tool gets its snapshot.
            with server(*PRIMARY) as other, database(other, 1) as restarted:
                restarted("SET", "heartbeat", 1)
                restarted("CONFIG", "SET", "port", port)
                tool.ends(1, "keeps its libraries", "may have lost writes")
        equal([target("KEYS", "*"), unused("KEYS", "*"), target("FCALL", "own", 0)], [[b"mark"], [b"own"], 1])


@case
def a_source_that_restarts_from_an_older_file_does_not_replace_newer_keys():
    with tempfile.TemporaryDirectory(dir=FILES.name) as folder, contextlib.ExitStack() as running, ours(1) as target:
        def restart():
            """The application overruns the backlog and passes the old offset before the tool connects."""
            running.close()
            port = running.enter_context(server(*PRIMARY, "--dir", folder, "--repl-backlog-size", "16kb"))
            r = running.enter_context(Redis(port))
            fill(r, [("SET", "filler", "x" * 20000)] * 20)
            return port, r
        port, source = restart()
        with Follower(url(port), "--db", 1) as tool:
            tool.catch_up(source, 1)
            with contextlib.suppress(OSError):
                source("SHUTDOWN", "SAVE")
            source = restart()[1]
            source("CONFIG", "SET", "port", port)
            tool.catch_up(source, 1)
            fill(source, [("SAVE",), ("SET", "unsaved", 1)])
            tool.catch_up(source, 1)
            want = contents(source)
            source = restart()[1]
            source("CONFIG", "SET", "port", port)
            eventually("the tool asks for a snapshot", lambda: snapshots(source))
            tool.finish("a new snapshot replaces its keys", "may have lost writes", "--verify", status=1)
        same(contents(target), want)


@case
def a_replica_is_followed_through_its_promotion():
    with (server(*PRIMARY) as first, server(*PRIMARY, "--replicaof", "127.0.0.1", first) as second,
          database(first, 4) as primary, database(second, 4) as replica, ours(1) as target):
        eventually("the replica follows", lambda: replica.info("replication")["master_link_status"] == "up")
        equal(primary.pipeline([("INCR", "n"), ("WAIT", 1, 0)]), [1, 1])
        with Follower(url(second, 4), "--db", 1) as tool:
            tool.catch_up(primary, 1)
            fill(replica, [("REPLICAOF", "NO", "ONE"), ("INCR", "n")])
            tool.finish()
        equal(snapshots(replica), 1)
        same(contents(target), contents(replica))


@case
def a_redis_cluster_is_followed_through_a_failover_but_not_a_resharding():
    # A ping of the old primary after the takeover would count as a write that the new one lacks.
    options = (*PRIMARY, "--cluster-enabled", "yes", "--cluster-node-timeout", 60000,
               "--repl-ping-replica-period", 3600, "--repl-timeout", 7200)
    with contextlib.ExitStack() as stack, ours(1) as target:
        ports = [stack.enter_context(server(*options)) for _ in range(3)]
        low, high, spare = nodes = [stack.enter_context(Redis(port)) for port in ports]
        for i, r in enumerate(nodes):
            r("CLUSTER", "SET-CONFIG-EPOCH", i + 1)
        fill(low,
             [("CLUSTER", "ADDSLOTSRANGE", 0, 8191), *(("CLUSTER", "MEET", "127.0.0.1", port) for port in ports[1:])])
        fill(high, [("CLUSTER", "ADDSLOTSRANGE", 8192, 16383), ("CLUSTER", "MEET", "127.0.0.1", ports[2])])
        eventually("the cluster serves", lambda: all(b"cluster_state:ok" in r("CLUSTER", "INFO") for r in nodes))
        spare("CLUSTER", "REPLICATE", high("CLUSTER", "MYID"))

        def write():
            for r in nodes:
                r.pipeline([("INCR", f"key:{i}") for i in range(50)])
        write()
        with Follower(url(ports[0]), "--db", 1, "--verify") as tool:
            tool.catch_up(low, 1, "b")
            tool.catch_up(high, 1, "a")
            tool.kill()
            low("FLUSHALL")
            write()
            tool.start()
            tool.catch_up(low, 1, "b")
            equal(high("WAIT", 1, 0), 1)
            tool.catch_up(high, 1, "a")
            equal(high("WAIT", 1, 0), 1)
            spare("CLUSTER", "FAILOVER", "TAKEOVER")
            eventually("all know the new primary",
                       lambda: all(ports[2] in [slots[2][1] for slots in r("CLUSTER", "SLOTS")] for r in nodes))
            write()
            tool.finish("has replaced the primary", "0 differ")
        same(contents(target), {**contents(low), **contents(spare)})
        with Follower(url(ports[0]), "--db", 1) as tool:
            tool.catch_up(spare, 1, "a")
            spare("CLUSTER", "SETSLOT", low("CLUSTER", "KEYSLOT", "b"), "IMPORTING", low("CLUSTER", "MYID"))
            low("MIGRATE", "127.0.0.1", ports[2], "b", 0, 60000)
            tool.ends(1, "slots of the Redis Cluster are moving")


@case
def what_cannot_be_followed_ends_with_the_cause_and_the_alternative():
    def refused(login, words, *expected):
        before = contents(target)
        outcome(launch(cluster.port(1), "import", url(port, 0, login), "--follow", *words), 1, *expected)
        equal([contents(target), target("CW.IMPORT", "STATUS")[1]], [before, 0])
    with server(*PRIMARY) as port, Redis(port) as source, ours(1) as target:
        fill(target, [("SET", "kept", 1),
                      ("ACL", "SETUSER", "writer", "on", ">pw", "~*", "+@read", "+@write", "+@transaction", "+select")])
        again, login = ["--db", 1, "--replace"], ["--user", "writer", "--password", "pw"]
        refused("", [], "needs a linearizable database")
        refused("", again, "database 1 is not empty", "FLUSHDB")
        target("FLUSHDB")
        refused("", [*again, "--spool", os.path.join(FILES.name, "absent")], "cannot write a spool file")
        source("ACL", "SETUSER", "replica", "on", ">pw")
        for needed in ("+info", "+replconf", "+psync"):
            refused("replica:pw@", again, needed, "without --follow")
            source("ACL", "SETUSER", "replica", needed)
        refused("", [*again, *login], "+cw.import")
        target("ACL", "SETUSER", "writer", "+cw.import")
        for words, cause in ((("MOVE", "mark", 5), "cannot follow MOVE"), (("SWAPDB", 5, 0), "cannot follow SWAPDB"),
                             (("LPUSH", "clash", 1), "WRONGTYPE")):
            with Follower(url(port, 0, "replica:pw@"), "--db", 1, *login) as tool:
                tool.catch_up(source, 1)
                plant(target, "clash")
                source(*words)
                tool.ends(1, cause, "without --follow")


@case
def a_cache_stops_the_import_instead_of_evicting_and_evicts_again_afterwards():
    for number in (1, 2):
        with (server(*PRIMARY) as port, Redis(port) as source, ours(number) as target,
              Follower(url(port), "--db", number) as tool):
            target("CW.DATABASE", "SET", "maxmemory", "1mb", "maxmemory-policy", "allkeys-lru")
            tool.catch_up(source, number)
            eventually("the tool stops",
                       lambda: fill(source, [("SET", next(marks), bytes(10000)) for _ in range(30)])
                       or tool.process.poll())
            tool.ends(1, "raise its maxmemory")
            eventually("the cache takes writes", lambda: target.pipeline([("SET", "new", bytes(10000))]) == ["OK"])
            target("CW.DATABASE", "SET", "maxmemory", 0, "maxmemory-policy", "noeviction")


@case
def a_second_run_takes_over_from_a_frozen_one():
    with server(*PRIMARY) as port, Redis(port) as source, ours(1) as target, Follower(url(port), "--db", 1) as first:
        first.catch_up(source, 1)
        first.freeze()
        source("INCR", "n")
        with Follower(url(port), "--db", 1, flush=False) as second:
            second.catch_up(source, 1)
            first.process.send_signal(signal.SIGCONT)
            first.ends(1, "another import has taken database 1 over")
            second.finish()
        same(contents(target), contents(source))


finish()
