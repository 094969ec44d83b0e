#!/usr/bin/env python3
"""Hash fields with TTLs in a cluster: events, tracking, the change stream, shards and backups.

FIELDS sets how many fields expire at once."""
import os
import subprocess
import tempfile

from lib import BUILD, Cluster, case, equal, eventually, finish

FIELDS = int(os.environ.get("FIELDS", 3000))
FAR = 4102444800123
OPTIONS = ["n=1", "r=1", "w=1", "partitions=8", "databases=4", "allow_flush=yes", "request_timeout=60s"]
SIZES = {f"hash{i}": 1500 if i < 2 else 3 for i in range(8)}

cluster = Cluster(1, 2, OPTIONS)
folder = tempfile.TemporaryDirectory(prefix="cw-fields-")


def database(number, of=cluster):
    r = of.redis(1)
    r("SELECT", number)
    eventually("the database serves", lambda: r.pipeline([("GET", "absent")]) == [None])
    return r


def tool(status, of, *words):
    done = subprocess.run([os.path.join(BUILD, "clockwise"), "-p", str(of.port(1)), *map(str, words)],
                          stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    equal(done.returncode, status, done.stdout)
    return done.stdout


def contains(text, part):
    assert part in str(text), f"no {part!r} in {text!r}"


def expiry_of(field):
    return FAR + field % 7 if field % 3 else -1


def check_hashes(r):
    for name, size in SIZES.items():
        equal(r("HPEXPIRETIME", name, "FIELDS", size, *range(size)), [expiry_of(i) for i in range(size)], name)
    count = r("DBSIZE")
    eventually("INFO counts the hashes", lambda: r.info("keyspace").get("db2", "").endswith(f",subexpiry={count}"))
    equal(r("CW.DATABASE", "INFO")[-4:-2], [b"subexpiry", count])


def changes_since(r, revision):
    return [b" ".join(change[2:]).decode() for change in r("CW.CHANGES", revision)[1]]


@case
def a_field_expires_without_a_read_and_everyone_hears_of_it():
    with database(1) as r, database(1) as subscriber, database(1) as cache:
        r("CONFIG", "SET", "notify-keyspace-events", "Khg")
        subscriber("SUBSCRIBE", "__keyspace@1__:h")
        revision = r("CW.REVISION")
        r("HSETEX", "h", "PXAT", FAR, "FIELDS", 2, "a", 1, "b", 2)
        r("HPERSIST", "h", "FIELDS", 1, "b")
        cache("HELLO", 3)
        cache("CLIENT", "TRACKING", "ON", "NOLOOP")
        [expiry] = cache.pipeline([["MULTI"], ["HPEXPIRE", "h", 50, "FIELDS", 1, "a"],
                                   ["HPEXPIRETIME", "h", "FIELDS", 1, "a"], ["EXEC"]])[-1][1]
        equal([subscriber.read()[2] for _ in range(5)], [b"hset", b"hexpire", b"hpersist", b"hexpire", b"hexpired"])
        equal(cache.read()[0], b"invalidate")
        equal(changes_since(r, revision), [f"hsetex pxat {FAR} fields 1 a 1", f"hsetex pxat {FAR} fields 1 b 2",
                                           "hpersist fields 1 b", f"hpexpireat {expiry} fields 1 a", "hdel a"])
        r("HPEXPIRE", "h", 1, "FIELDS", 1, "b")
        equal([subscriber.read()[2] for _ in range(3)], [b"hexpire", b"hexpired", b"del"])
        equal(r("DBSIZE"), 0)


@case
def many_fields_expire_at_once_and_give_their_bytes_back():
    with database(1) as r:
        r("HSET", "many", "kept", 1)
        before = r("CW.DATABASE", "INFO")
        r("HSETEX", "many", "PX", 1, "FIELDS", FIELDS, *(i // 2 for i in range(2 * FIELDS)))
        eventually("the fields have expired", lambda: not r("HEXISTS", "many", 0))
        equal([r("HLEN", "many"), r("HRANDFIELD", "many"), r("HKEYS", "many")], [1, b"kept", [b"kept"]])
        eventually("the bytes are free", lambda: r("CW.DATABASE", "INFO") == before)
        eventually("INFO counts the fields", lambda: r.info("stats")["expired_subkeys"] == str(FIELDS + 2))


@case
def ttls_survive_a_split_and_a_restore_into_other_shards():
    with database(2) as r:
        r.pipeline([("HSETEX", name, *["PXAT", expiry_of(i)] * (i % 3 > 0), "FIELDS", 1, i, "v")
                    for name, size in SIZES.items() for i in range(size)])
        tool(0, cluster, "backup", folder.name)
        cluster.shard(2, 4)
        for name in SIZES:
            r("RENAME", name, "elsewhere")
            r("COPY", "elsewhere", name)
        check_hashes(r)
        tool(0, cluster, "restore", folder.name, "--replace")
        check_hashes(r)
        with database(2) as subscriber:
            r("CONFIG", "SET", "notify-keyspace-events", "Eh")
            subscriber("SUBSCRIBE", "__keyevent@2__:hexpired")
            r.pipeline([["MULTI"], *(["HSETEX", name, "PX", 1, "FIELDS", 1, "short", 1] for name in SIZES), ["EXEC"]])
            equal({subscriber.read()[2].decode() for _ in SIZES}, set(SIZES))


@case
def database_0_refuses_ttls_with_the_remedy():
    with database(2) as source, database(0) as available:
        writes = [["HSETEX", "h", "EX", 9, "FIELDS", 1, "f", 2], ["HEXPIRE", "h", 9, "FIELDS", 1, "f"],
                  ["RESTORE", "h", 0, source("DUMP", "hash7"), "REPLACE"]]
        available("HSET", "h", "f", 1)
        for reply in available.pipeline(writes):
            contains(reply, "linearizable")
        equal(available("HSCAN", "h", 0, "NOVALUES"), [b"0", [b"f"]])


finish()
