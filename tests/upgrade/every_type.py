"""Keys of every type, scripts, leases and locks. The release writes them once, and every later step reads them."""
import hashlib

from lib import equal
from lib_backup import call, contents, run, same, write
from mixed_cluster import NODES

KEPT, CHANGED = 2, 3  # linearizable databases: the keys of one stay as they are, and every step changes the other's
LATER = 4 * 10**12
MANY = 3000           # elements of a collection that takes many rows
LEASE_MS = 3_600_000
SCRIPT = "return redis.call('HGET', KEYS[1], ARGV[1])"
SHA = hashlib.sha1(SCRIPT.encode()).hexdigest()


def shared_types(suffix):
    """What database 0 offers too."""
    return [("SET", "string" + suffix, b"\0\xff\r\n" * 50_000), ("SET", "counter" + suffix, 40),
            ("INCRBY", "counter" + suffix, 2), ("HSET", "hash" + suffix, *range(2 * MANY)),
            ("HDEL", "hash" + suffix, 0), ("SADD", "set" + suffix, "", *range(MANY)), ("SREM", "set" + suffix, 0),
            ("ZADD", "zset" + suffix, *range(2 * MANY)), ("ZINCRBY", "zset" + suffix, 0.5, 1)]


def linearizable_types(suffix):
    stream = "stream" + suffix
    return [*shared_types(suffix), ("RPUSH", "list" + suffix, *range(MANY)), ("SETBIT", "bitmap" + suffix, 10**6, 1),
            ("PFADD", "sparse" + suffix, "a", "b", "c"), ("PFADD", "dense" + suffix, *range(10 * MANY)),
            ("GEOADD", "geo" + suffix, 13.4, 52.5, "berlin", 2.35, 48.86, "paris"),
            *(("XADD", stream, f"{n}-1", "n", n) for n in range(1, 301)), ("XGROUP", "CREATE", stream, "group", 0),
            ("XREADGROUP", "GROUP", "group", "ann", "COUNT", 3, "STREAMS", stream, ">"),
            ("XACK", stream, "group", "2-1"), ("XDEL", stream, "200-1")]


def with_and_without_ttl(types):
    timed = types(":ttl")
    keys = {word for command in timed for word in command[:6] if isinstance(word, str) and word.endswith(":ttl")}
    return [*types(""), *timed, *(("PEXPIREAT", key, LATER) for key in sorted(keys))]


def shared_reads(suffix, expiry):
    """(command, reply)"""
    return [(("GET", "string" + suffix), b"\0\xff\r\n" * 50_000), (("GET", "counter" + suffix), b"42"),
            (("HLEN", "hash" + suffix), MANY - 1), (("HMGET", "hash" + suffix, 0, 2), [None, b"3"]),
            (("SCARD", "set" + suffix), MANY), (("SMISMEMBER", "set" + suffix, "", 0, 1), [1, 0, 1]),
            (("ZCARD", "zset" + suffix), MANY), (("ZRANGE", "zset" + suffix, 0, 0, "WITHSCORES"), [b"1", b"0.5"]),
            *((("PEXPIRETIME", key + suffix), expiry) for key in ("string", "counter", "hash", "set", "zset"))]


SHARED_READS = shared_reads("", -1) + shared_reads(":ttl", LATER)
# With several keys, PFCOUNT stores no cached result.
LINEARIZABLE_READS = SHARED_READS + [
    (("LINDEX", "list", 1500), b"1500"), (("BITPOS", "bitmap", 1), 10**6), (("PFCOUNT", "sparse", "none"), 3),
    (("GEOSEARCH", "geo", "FROMLONLAT", 2, 49, "BYRADIUS", 100, "km"), [b"paris"]),
    (("XPENDING", "stream", "group"), [2, b"1-1", b"3-1", [[b"ann", b"2"]]]), (("EVALSHA", SHA, 1, "hash", 2), b"3"),
    *((("PEXPIRETIME", key + ":ttl"), LATER) for key in ("list", "bitmap", "dense", "geo", "stream"))]


def expect(port, database, pairs):
    for (command, reply), got in zip(pairs, run(port, database, [command for command, _ in pairs])):
        assert got == reply, f"{command} in database {database} at port {port}: got {got!r:.200}, want {reply!r:.200}"


class EveryType:
    def __init__(self, cluster):
        self.cluster = cluster
        self.steps = 0
        port = cluster.port(1)
        call(port, KEPT, "DBSIZE")  # waits for the groups
        write(port, 0, with_and_without_ttl(shared_types))
        for database in (KEPT, CHANGED):
            write(port, database, [*with_and_without_ttl(linearizable_types), ("SCRIPT", "LOAD", SCRIPT)])
        self.contents = contents(port, KEPT)
        self.estimate = call(port, KEPT, "PFCOUNT", "dense", "sparse")

    def compare(self, port):
        expect(port, 0, SHARED_READS)
        same(contents(port, KEPT), self.contents)
        expect(port, KEPT, [*LINEARIZABLE_READS, (("PFCOUNT", "dense", "sparse"), self.estimate)])

    @staticmethod
    def change(port, database, n):
        """The nth change of this database."""
        entry = [b"%d-1" % (3 + n), [b"n", b"%d" % (3 + n)]]
        expect(port, database, [
            (("INCR", "counter"), 42 + n), (("HINCRBY", "hash", 2, 1), 3 + n), (("SREM", "set", n), 1),
            (("EVALSHA", SHA, 1, "hash", 2), b"%d" % (3 + n)), (("LPOP", "list"), b"%d" % (n - 1)),
            (("ZPOPMAX", "zset"), [b"%d" % (2 * (MANY - n) + 1), b"%d" % (2 * (MANY - n))]),
            (("PFADD", "sparse", n), 1), (("GEOADD", "geo", n, n, n), 1), (("ZCARD", "geo"), 2 + n),
            (("XREADGROUP", "GROUP", "group", "bob", "COUNT", 1, "STREAMS", "stream", ">"), [[b"stream", [entry]]]),
            (("XACK", "stream", "group", entry[0]), 1)])

    def check(self):
        for k in NODES:
            self.compare(self.cluster.port(k))
        self.steps += 1
        self.change(self.cluster.port(NODES[self.steps % len(NODES)]), CHANGED, self.steps)


class Coordination:
    """A lease with a key and a lock, and a reader of the change stream."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.holder, self.rival = (self.call(1, "CW.LEASE", "GRANT", LEASE_MS) for _ in range(2))
        self.cursor = self.call(1, "CW.REVISION")
        equal(self.call(1, "SET", "leased", "v", "LEASE", self.holder), "OK")
        self.revision = self.call(1, "CW.REVISION", "leased")
        self.token = self.newest_token = self.call(1, "CW.LOCK", "held", self.holder, "VALUE", "owner")

    def call(self, k, *words):
        return call(self.cluster.port(k), CHANGED, *words)

    def take(self, k, name):
        token = self.call(k, "CW.LOCK", name, self.rival)
        assert token > self.newest_token, (token, self.newest_token)
        self.newest_token = token
        equal(self.call(k, "CW.UNLOCK", name, token), "OK")

    def check(self):
        for k in NODES:
            expect(self.cluster.port(k), CHANGED, [
                (("CW.LEASE", "RENEW", self.holder), LEASE_MS), (("CW.HOLDER", "held"), [b"owner", self.token]),
                (("CW.LOCK", "held", self.rival), None), (("GET", "leased"), b"v")])
            _, changes = self.call(k, "CW.CHANGES", self.cursor, "MATCH", "leased")
            equal([change[:2] for change in changes], [[self.revision, b"leased"]])
            self.take(k, "free")

    def revoke(self):
        expect(self.cluster.port(1), CHANGED, [(("CW.LEASE", "REVOKE", self.holder), "OK"), (("GET", "leased"), None)])
        self.take(2, "held")
