#!/usr/bin/env python3
"""Random commands of every type go to database 1. Replaying their changes on redis-server gives the same data."""
import os

import lib_collections
from lib import Cluster, Error, Redis, case, equal, eventually, finish
from lib_data_driver import BLOCKING, SEED, SHARDS, dice, maybe, pick, rarely, redis_7_0, several, shard_if_selected

COMMANDS = int(os.environ.get("COMMANDS", 4000))
FUTURE_MS = 4_000_000_000_000
STRINGS, STREAMS = ["string", "t1", "t2"], ["x1", "x2"]
READS = {"string": ["GET"], "hash": ["HGETALL"], "set": ["SMEMBERS"], "list": ["LRANGE", 0, -1],
         "zset": ["ZRANGE", 0, -1, "WITHSCORES"], "stream": ["XRANGE", "-", "+"]}


def any_key():
    return pick(lib_collections.ALL_KEYS + STRINGS + STREAMS)


def value():
    return pick([b"", b"7", dice.randbytes(20), dice.randbytes(dice.randrange(4020, 4040)), dice.randbytes(9000)])


def offset():
    return pick([0, 3, dice.randrange(4020, 4040), 12000])


def later():
    return FUTURE_MS + dice.randrange(3)


def other_command():
    string, stream, entry = pick(STRINGS), pick(STREAMS), f"{dice.randrange(1, 40)}-0"
    return pick([
        ["SET", string, value()] + maybe(["PXAT", later()], ["KEEPTTL"], ["NX"]),
        ["MSET", string, 1, any_key(), value()],
        ["APPEND", string, value()], ["SETRANGE", string, offset(), value()], ["INCR", string], ["GETDEL", string],
        ["INCRBYFLOAT", string, 0.1], ["SETBIT", string, 8 * offset(), 1], ["GETEX", string, "PERSIST"],
        ["BITFIELD", string, "SET", "u8", 8 * offset(), 9, "OVERFLOW", "FAIL",
         "INCRBY", "u2", 8 * offset(), pick([1, 9])],
        ["BITOP", "XOR", string, pick(STRINGS), pick(STRINGS)], ["PFADD", "p", *several(value)], ["PFCOUNT", "p"],
        ["GEOADD", "z1", dice.random(), dice.random(), "place"],
        ["XADD", stream, *maybe(["MAXLEN", 3], ["MINID", entry]), pick([entry, entry[:-1] + "*"]), "f", value()],
        ["XDEL", stream, entry, "1-0"], ["XTRIM", stream, "MAXLEN", dice.randrange(4)], ["XSETID", stream, entry],
        ["XGROUP", "CREATE", stream, pick("ab"), 0, "MKSTREAM"], ["XGROUP", "DESTROY", stream, pick("ab")],
        ["RENAME", any_key(), any_key()], ["COPY", any_key(), any_key(), "REPLACE"], ["DEL", any_key(), any_key()],
        ["PEXPIREAT", any_key(), later()], ["PERSIST", any_key()], ["SORT", any_key(), "ALPHA", "STORE", "l1"],
        ["LMOVE", "l1", "l1", "LEFT", "RIGHT"],
        ["EVAL", "redis.call('SET', 't1', 'x') redis.call('DEL', 't2') error()", 0],
        ["FLUSHDB"] if rarely(0.05) else ["PING"]])


def command():
    words = other_command() if rarely(0.5) else lib_collections.command()
    return ["PING"] if words[0] in BLOCKING else words


def send(r, commands):
    r.sock.sendall(b"".join(map(Redis.encode, commands)))
    return [r.read_inner() for _ in commands]


def contents(r):
    result = {}
    for key in r("KEYS", "*"):
        kind = r("TYPE", key)
        items = r(READS[kind][0], key, *READS[kind][1:])
        if kind in ("set", "hash"):
            items = sorted(items) if kind == "set" else sorted(zip(items[::2], items[1::2]))
        if kind == "zset":  # Redis 7.0 gives scores with more digits
            items[1::2] = map(float, items[1::2])
        groups = [group[1] for group in r("XINFO", "GROUPS", key)] if kind == "stream" else None
        result[key] = (kind, r("PEXPIRETIME", key), groups, items)
    return result


class Follower:
    """A database of redis-server that follows the stream of one shard."""

    def __init__(self, shard):
        self.shard = ["SHARD", shard] if SHARDS else []
        self.redis, self.revision = Redis(PORT), node("CW.REVISION", *self.shard)
        self.revisions, self.operations = {}, set()
        equal((self.redis("SELECT", shard), self.redis("FLUSHDB")), ("OK", "OK"))

    def repeat(self, key, operation, arguments):
        if operation == "reload":
            self.redis("DEL", key)
            self.reloaded.add(key)
        elif operation == "flushdb":
            self.redis("FLUSHDB")
        elif operation.startswith("xgroup-") and key not in self.reloaded:
            self.redis("XGROUP", operation[7:], key, *arguments, *["MKSTREAM"] * (operation == "xgroup-create"))
        elif key not in self.reloaded:
            self.redis("DEL" if operation == "expired" else operation, key, *arguments)

    def catch_up(self):
        self.reloaded = set()
        while (page := node("CW.CHANGES", self.revision, "COUNT", pick([1, 7, 1000]), *self.shard))[0] != self.revision:
            for revision, key, operation, *arguments in page[1]:
                assert self.revision < revision <= page[0]
                self.revisions[key] = revision
                self.operations.add(operation.decode())
                self.repeat(key, operation.decode(), arguments)
            self.revision = page[0]
        for key in self.reloaded:
            if payload := node("DUMP", key):
                self.redis("RESTORE", key, max(0, node("PEXPIRETIME", key)), payload, "ABSTTL")


class Copy:
    def __init__(self):
        self.followers = [Follower(shard) for shard in range(SHARDS or 1)]
        equal(node("FLUSHDB"), "OK")

    def union(self, field):
        return set().union(*(getattr(follower, field) for follower in self.followers))

    def follower_of(self, key):
        (found,) = [follower for follower in self.followers if key in follower.revisions]
        return found

    def check(self):
        theirs = {}
        for follower in self.followers:
            follower.catch_up()
            theirs.update(contents(follower.redis))
        ours = contents(node)
        for key in ours.keys() | theirs.keys():
            assert ours.get(key) == theirs.get(key), \
                f"SEED={SEED}: {key}: {str(ours.get(key))[:200]}, {str(theirs.get(key))[:200]}"
            equal(self.follower_of(key).revisions[key], node("CW.REVISION", key), f"SEED={SEED}: the revision of {key}")


def replaying_the_stream_gives_the_same_data():
    copy = Copy()
    for _ in range(COMMANDS // 50):
        send(node, [words for _ in range(40) for words in (
            [["MULTI"], *several(command), ["EXEC"]] if rarely(0.1) else [command()])])
        if payload := node("DUMP", any_key()):
            node("RESTORE", any_key(), pick([0, later()]), payload, "REPLACE", "ABSTTL")
        copy.check()
    assert len(copy.union("operations")) >= 24, copy.union("operations")


def expiries_and_the_ends_of_leases_are_in_the_stream():
    copy = Copy()
    short, revoked = node("CW.LEASE", "GRANT", 60_000), node("CW.LEASE", "GRANT", 60_000)
    send(node, [["SET", "a", 1, "LEASE", revoked], ["HSET", "h", "f", 1], ["CW.LEASE", "ATTACH", short, "h"],
                ["RENAME", "h", "i"], ["SET", "b", 1, "PX", 1], ["CW.LEASE", "REVOKE", revoked], ["SET", "stays", 1]])
    equal(node("EVAL", "return redis.call('CW.LEASE', 'ATTACH', redis.call('CW.LEASE', 'GRANT', 1), 'i')", 0), 1)
    eventually("the keys go", lambda: node("DBSIZE") == 1)
    ends = {(key, operation) for _, key, operation, *_ in node("CW.CHANGES", copy.followers[0].revision)[1]}
    assert {(b"a", b"del"), (b"b", b"expired"), (b"i", b"expired")} <= ends, ends
    copy.check()


def a_last_id_below_a_deleted_entry_can_be_replayed():
    copy = Copy()
    send(node, [["XADD", "x", "1-0", "f", 1], ["XADD", "x", "5-0", "f", 1], ["XDEL", "x", "5-0"],
                ["XSETID", "x", "2-0"], ["COPY", "x", "y"]])
    copy.check()
    for key in (b"x", b"y"):
        fields = copy.follower_of(key).redis("XINFO", "STREAM", key)
        info = dict(zip(fields[::2], fields[1::2]))
        equal((info[b"last-generated-id"], info[b"max-deleted-entry-id"], info[b"entries-added"]), (b"2-0", b"5-0", 2))


def what_is_too_large_is_reloaded():
    copy = Copy()
    node("RPUSH", "long", *range(10_001))
    node("RENAME", "long", "renamed")
    send(node, [["MULTI"], ["SET", "big1", b"x" * (7 << 20)], ["COPY", "big1", "big2"], ["COPY", "big1", "big3"],
                ["SET", "small", 1], ["EXEC"]])
    copy.check()
    assert b"renamed" in copy.union("reloaded")
    if not SHARDS:  # each shard has its own room for a transaction's changes
        equal(copy.union("reloaded"), {b"renamed", b"big3", b"small"})


def an_old_revision_is_refused_and_the_rest_is_whole():
    start = node("CW.REVISION")
    node("CONFIG", "SET", "change_retention", "64kb")
    send(node, [["SET", "k", "x" * 1000]] * 1000)
    middle = node("CW.REVISION")
    send(node, [["SET", "k", "x" * 1000]] * 50)
    eventually("the stream is trimmed", lambda: isinstance(send(node, [["CW.CHANGES", start]])[0], Error))
    assert str(send(node, [["CW.CHANGES", start]])[0]).startswith("COMPACTED")
    equal([change[0] for change in node("CW.CHANGES", middle)[1]], list(range(middle + 1, middle + 51)))


with redis_7_0("the change stream on Redis", "--databases", str(SHARDS or 1)) as PORT:
    cluster = shard_if_selected(Cluster(1, 1, ["partitions=8", "databases=2", "allow_flush=yes"]), 1)
    node = cluster.redis(1)
    node("SELECT", 1)
    case(replaying_the_stream_gives_the_same_data)
    case(a_last_id_below_a_deleted_entry_can_be_replayed)
    case(what_is_too_large_is_reloaded)
    if not SHARDS:  # these put leases on keys, and count on one sequence of revisions
        case(expiries_and_the_ends_of_leases_are_in_the_stream)
        case(an_old_revision_is_refused_and_the_rest_is_whole)
finish()
