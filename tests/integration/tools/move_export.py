#!/usr/bin/env python3
"""clockwise export to a file that real servers load, and with --follow."""
import contextlib
import itertools
import os
import resource
import time

from lib import Cluster, Redis, case, equal, eventually, finish
from lib_move import (FAR, FILES, PROGRAMS, Exporter, Proxy, contents, database, fill, knows, launch, library, loaded,
                      once_each, outcome, populate, same, server, url, version_of)

cluster = Cluster(nodes=1, workers=1, options=["n=1", "r=1", "w=1", "partitions=8", "databases=4", "allow_flush=yes",
                                               "change_retention=1mb"])
PATH = os.path.join(FILES.name, "dump.rdb")


def tool(status, words, *expected, **options):
    outcome(launch(cluster.port(1), "export", *words, **options), status, *expected)


def empty(number):
    cluster.retry(1, number, "FLUSHDB")
    return database(cluster.port(1), number)


@contextlib.contextmanager
def following(*words, program="redis-server"):
    with server(program=program) as port, empty(2) as source, Redis(port) as target, \
            Exporter(cluster, url(port), "--db", 2, *words) as exporter:
        exporter.says("caught up")
        yield source, target, exporter


def dialect_of(program):
    with server(program=program) as port, Redis(port) as r:
        name = "valkey-9.1" if "valkey_version" in r.info("server") else "redis-%d.%d" % version_of(r)
    return name if name >= "redis-7" else None


def without_field_ttls(keys):
    return {key: (kind, {f: v[0] if isinstance(v, tuple) else v for f, v in value.items()} if kind == "hash" else value,
                  expiry) for key, (kind, value, expiry) in keys.items()}


@case
def servers_load_a_file_with_every_type():
    with empty(1) as source:
        populate(source)
        fill(source, [("XADD", "odd", "1-1", "f", "v" * 16378), ("XADD", "odd", "2-0", "g", 1, "h", 2)])
        want = contents(source)
        dialects = {program: dialect for program in PROGRAMS if (dialect := dialect_of(program))}
        tool(1, [PATH, "--db", 1], 'partly moved: "hash"', 'not moved: "odd"', "TTLs of their fields: 3")
        for program in dialects:
            with loaded(PATH, program) as r:
                same({**contents(r), b"odd": want[b"odd"]}, without_field_ttls(want))
                equal(r("FCALL", "moved", 0), 7)
        for program, dialect in dialects.items():
            tool(int(dialect == "redis-7.0"), [PATH, "--db", 1, "--for", dialect, "--replace"], "; 0 not moved")
            with loaded(PATH, program) as r:
                same(contents(r), without_field_ttls(want) if dialect == "redis-7.0" else want)
        tool(1, [PATH, "--db", 1, "--for", "redis-7.0", "--replace", "--scan"], "; 0 not moved")
        with loaded(PATH) as r:
            same(contents(r), without_field_ttls(want))
        for dialect in ("redis-7.4", "valkey-9.1"):
            words = [PATH, "--db", 1, "--match", "*hash"]
            tool(0, [*words, "--for", dialect, "--replace"])
            tool(0, [*words, "--verify"], "compared 3 keys")


@case
def a_failed_export_leaves_the_old_file():
    before = os.stat(PATH)
    tool(1, [PATH, "--db", 1], "exists; --replace")
    tool(1, [FILES.name, "--replace"], "not a regular file")
    tool(1, [FILES.name + "/absent/dump.rdb"], "No such file")
    tool(1, [PATH, "--db", 1, "--replace"], "File too large", restore_signals=False,
         preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_FSIZE, (100000, 100000)))
    process = launch(cluster.port(1), "export", PATH, "--db", 1, "--replace", "--rate", "10kb")
    eventually("the export has begun", lambda: len(os.listdir(FILES.name)) > 1)
    process.terminate()
    outcome(process, 1, "interrupted")
    for words in ([PATH, "--follow"], [PATH, "--for", "redis"], [PATH, "--nodes", "a"], ["localhost"], ["-"],
                  [url(cluster.port(1)), "--scan"]):
        tool(64, words)
    equal((os.stat(PATH), os.listdir(FILES.name)), (before, ["dump.rdb"]))


@case
def a_file_has_each_key_of_both_kinds_of_database_once():
    with empty(0) as available, empty(1), empty(3) as sharded:
        cluster.shard(3, 2)
        for r in (available, sharded):
            fill(r, [*(("SET", i, i) for i in range(2100)), ("SADD", "set", *range(1500)), ("INCR", "counter"),
                     ("ZADD", "zset", 0.1, "a"), ("HSET", "hash", 1, 2), ("PEXPIREAT", "set", FAR)])
        for words in (["--scan"], []):
            tool(0, [PATH, "--all-databases", "--replace", *words], "exported 4,208 keys")
        with loaded(PATH) as r:
            same(contents(r), contents(available))
            r("SELECT", 3)
            same(contents(r), contents(sharded))


@case
def a_file_shows_one_moment_although_jobs_move_between_its_keys():
    lists, turns = [f"queue:{i}" for i in range(8)], itertools.count()
    for number in (2, 3):
        with empty(number) as source:
            fill(source, [*(("SET", i, "v" * 500) for i in range(2500)),
                          *(("RPUSH", name, *range(300 * i, 300 * i + 300)) for i, name in enumerate(lists))])

            def move_jobs(request):
                if b"CW.BACKUP" in request or b"LRANGE" in request:
                    fill(source, [*(("LMOVE", lists[i - 1], lists[i], "LEFT", "RIGHT") for i in range(len(lists))),
                                  ("RENAME", turn := next(turns), f"renamed:{turn}")])
            with Proxy(cluster.port(1), move_jobs) as proxy:
                outcome(launch(proxy.port, "export", PATH, "--db", number, "--replace"), 0, "exported 2,508 keys")
        with loaded(PATH) as r:
            equal(sorted(int(job) for name in lists for job in r("LRANGE", name, 0, -1)), list(range(2400)))
        equal(os.listdir(FILES.name), ["dump.rdb"])


@case
def no_export_copies_a_key_that_has_a_lease():
    with empty(2) as source, server() as port, Redis(port) as target:
        lease = source("CW.LEASE", "GRANT", 3600000)
        fill(source, [("SET", "plain", 1), ("SET", "leader", 1, "LEASE", lease), ("SADD", "large", *range(2000)),
                      ("CW.LEASE", "ATTACH", lease, "large"),
                      ("ACL", "SETUSER", "reader", "on", ">pw", "~*", "+@read", "+select", "+info", "+function|list")])
        equal(source("CW.LEASE", "OF", "plain", "leader", "absent"), [0, lease, None])
        for words, note in (([], ""), (["--scan"], ""), (["--user", "reader", "--password", "pw"], "+cw.backup")):
            tool(0, [PATH, "--db", 2, "--replace", *words], "exported 1 key ", "they have a lease: 2", note)
        tool(0, [url(port), "--db", 2], "they have a lease: 2")
        equal(target("KEYS", "*"), [b"plain"])
        for place in (PATH, url(port)):
            tool(0, [place, "--db", 2, "--verify"], "0 differ")
        with Exporter(cluster, url(port), "--db", 2, "--replace") as exporter:
            exporter.says("caught up")
            equal(target("KEYS", "*"), [b"plain"])
            fill(source, [("CW.LEASE", "ATTACH", lease, "plain"), ("SET", "new", 1, "LEASE", lease),
                          ("SADD", "large", "more"), ("COPY", "new", "copy"), ("SET", "leader", 1)])
            eventually("only the detached key is there", lambda: target("KEYS", "*") == [b"leader"])
            exporter.finish("have a lease")


@case
def following_refuses_what_it_cannot_do_before_it_deletes_a_key():
    with server() as port, Redis(port) as target:
        target("SET", "old", 1)
        tool(1, [url(port), "--follow", "--replace"], "needs a linearizable database")
        tool(1, [url(port), "--follow", "--db", 3], "has keys; with --replace")
        tool(1, [url(cluster.port(1), 3), "--follow", "--replace"], "must be Redis or Valkey")
        tool(64, [url(port), "--follow", "--nodes", "a,,b"])
        cluster.retry(1, 0, "ACL", "SETUSER", "follower", "on", ">pw", "~*", "+@read", "+select", "+info")
        tool(1, [url(port), "--follow", "--replace", "--db", 3, "--user", "follower", "-a", "pw"], "+cw.changes")
        with empty(0), empty(3) as source, Exporter(cluster, url(port), "--all-databases") as exporter:
            exporter.says("caught up")
            source("SET", "new", 1)
            exporter.finish("not following database 0")
        equal(target.pipeline([("KEYS", "*"), ("SELECT", 3), ("KEYS", "*")]), [[b"old"], "OK", [b"new"]])


@case
def following_ends_with_equal_groups_and_functions():
    with following("--verify") as (source, target, exporter):
        for key in ("whole", "with a gap"):
            fill(source, [*(("XADD", key, i, "f", i) for i in range(1, 6)), ("XGROUP", "CREATE", key, "g", 0),
                          ("XREADGROUP", "GROUP", "g", "c", "COUNT", 4, "STREAMS", key, ">"), ("XACK", key, "g", 1)])
        fill(source, [("XDEL", "with a gap", 3), ("FUNCTION", "LOAD", "REPLACE", library("moved", 8)),
                      ("RPUSH", "long", *range(10001)), ("RENAME", "long", "reloaded")])
        eventually("the writes arrive", lambda: target("LLEN", "reloaded") == 10001)
        exporter.finish("0 differ")
        same(contents(target), contents(source))
        equal(target("FCALL", "moved", 0), 8)


@case
def consumer_groups_are_followed_before_the_end():
    def state(r):
        return (r("XINFO", "GROUPS", "jobs")[0][:8], [entry[:4] for entry in r("XINFO", "CONSUMERS", "jobs", "g")],
                [(job, owner, count) for job, owner, _, count in r("XPENDING", "jobs", "g", "-", "+", 5000)])

    with following() as (source, target, exporter):
        fill(source, [("XGROUP", "CREATE", "jobs", "g", 0, "MKSTREAM"),
                      *(("XADD", "jobs", i, "f", i) for i in range(1, 2500))])
        eventually("the jobs arrive", lambda: target("XLEN", "jobs") == 2499)
        for commands in ([("XREADGROUP", "GROUP", "g", name, "COUNT", 1200, "STREAMS", "jobs", ">") for name in "ab"],
                         [("XACK", "jobs", "g", *range(1, 2400, 2))],
                         [("XCLAIM", "jobs", "g", "b", 0, 2)],
                         [("XGROUP", "DELCONSUMER", "jobs", "g", "a"), ("XGROUP", "SETID", "jobs", "g", 5)]):
            fill(source, commands)
            want = state(source)
            eventually(f"{commands[0][0]} arrives", lambda: state(target) == want)
        exporter.finish()


@case
def a_flush_and_a_trimmed_stream_spare_the_keys_outside_the_pattern():
    with following("--match", "a:*") as (source, target, exporter):
        target("SET", "b:theirs", 1)
        source("MSET", "a:1", 1, "b:ours", 1)
        eventually("the write arrives", lambda: target("EXISTS", "a:1"))
        fill(source, [("FLUSHDB",), ("SET", "a:2", 1)])
        eventually("the flush arrives", lambda: sorted(target("KEYS", "*")) == [b"a:2", b"b:theirs"])
        exporter.freeze()
        source("RENAME", "a:2", "a:3")
        revision = source("CW.REVISION")
        eventually("the stream is trimmed", lambda: "COMPACTED" in str(source.pipeline(
            [("SET", "b:large", "v" * 400000), ("CW.CHANGES", revision, "MATCH", "a:*")])[1]))
        exporter.thaw()
        exporter.finish("change_retention")
        equal(sorted(target("KEYS", "*")), [b"a:3", b"b:theirs"])


@case
def a_key_that_expires_at_the_target_before_its_renewal_arrives_is_copied_again():
    with following() as (source, target, exporter):
        renewals = {"extended": ("PEXPIREAT", "extended", FAR + 1), "persisted": ("PERSIST", "persisted")}
        for key in renewals:
            fill(source, [("HSET", key, "old", 1), ("PEXPIREAT", key, FAR)])
        for mark in range(3):
            source("SET", mark, "")
            eventually("a round has passed", lambda: target("EXISTS", mark))
        exporter.freeze()
        for key, renewal in renewals.items():
            equal(target("PEXPIREAT", key, int(time.time())), 1)
            fill(source, [("HSET", key, "new", 1), renewal])
        exporter.thaw()
        exporter.finish()
        same(contents(target), contents(source))


@case
def field_ttls_are_followed_or_their_hash_is_listed():
    for program in filter(dialect_of, PROGRAMS):
        with following(program=program) as (source, target, exporter):
            fill(source, [("HSET", "h", 1, 1, 2, 2, 3, 3), ("HPEXPIREAT", "h", FAR, "FIELDS", 2, 1, 2),
                          ("HINCRBY", "h", 1, 5), ("HPERSIST", "h", "FIELDS", 1, 2)])
            if knows(target, "HPEXPIREAT"):
                exporter.finish()
                same(contents(target), contents(source))
            else:
                exporter.finish('not moved: "h"', "; 1 not moved", status=1)


@case
def a_write_whose_reply_is_lost_takes_effect_once():
    markers = [b"second"]
    with server() as port, empty(2) as source, Redis(port) as target, \
            Proxy(port, once_each(markers, Proxy.CUT)) as proxy, \
            Exporter(cluster, url(proxy.port), "--db", 2) as exporter:
        exporter.says("caught up")
        source("RPUSH", "list", "first", "second")
        exporter.finish()
        equal((markers, target("LRANGE", "list", 0, -1)), ([], [b"first", b"second"]))


@case
def a_target_that_another_client_has_flushed_fails_the_export():
    with following() as (source, target, exporter):
        source("SET", "key", 1)
        eventually("the write arrives", lambda: target("EXISTS", "key"))
        target("FLUSHDB")
        exporter.finish('"key": the target lacks it', status=1)


finish()
