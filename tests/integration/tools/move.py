#!/usr/bin/env python3
"""clockwise import and export against real servers: every type, large keys, refusals and failures.

REDIS_SERVERS may list other redis-server or valkey-server programs, separated by colons. The round trips
then run against each of them too."""
import contextlib
import os
import re
import select
import signal
import socket
import subprocess
import tempfile
import threading

from lib import BUILD, ROOT, Cluster, Error, Redis, case, equal, eventually, finish, free_base

FAR = 4102444800123  # an expiry in the year 2100
MIB = 1 << 20
BINARY = b"\x00\xff\r\n \"key\""
FILES = tempfile.TemporaryDirectory(prefix="cw-move-")
PROGRAMS = ["redis-server", *filter(None, os.environ.get("REDIS_SERVERS", "").split(":"))]

cluster = Cluster(nodes=1, workers=2, options=["n=1", "r=1", "w=1", "partitions=8", "allow_flush=yes",
                                               'prefix "strict:".mergeable_types=no'])


@contextlib.contextmanager
def server(*options, program="redis-server", port=None):
    port = port or free_base(1) + 100
    with tempfile.TemporaryDirectory(dir=FILES.name) as folder:
        process = subprocess.Popen([program, "--port", str(port), "--bind", "127.0.0.1", "--save", "", "--dir", folder,
                                    *map(str, options)], stdout=subprocess.DEVNULL)

        def answers():
            with contextlib.suppress(OSError, Error), Redis(port) as r:
                return r("PING")
        try:
            eventually(f"{program} answers", answers)
            yield port
        finally:
            process.kill()
            process.wait()


def database(port, number):
    r = Redis(port, timeout=60)
    r("SELECT", number)
    return r


def ours(number):
    """A database of the node, once it serves."""
    r = database(cluster.port(1), number)
    eventually("the database serves", lambda: r.pipeline([("GET", "absent")]) == [None])
    return r


def url(port, number=0, login=""):
    return f"redis://{login}127.0.0.1:{port}/{number}"


def start(*words, **options):
    return subprocess.Popen([os.path.join(BUILD, "clockwise"), "-p", str(cluster.port(1)), *map(str, words)],
                            stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, **options)


def outcome(process, status, *expected):
    text = process.communicate(timeout=240)[0]
    equal(process.returncode, status, text[:2000])
    for part in expected:
        assert part in text, f"no {part!r} in {text[:2000]!r}"
    return text


def tool(status, words, *expected, **options):
    return outcome(start(*words, **options), status, *expected)


def fill(r, commands):
    errors = [reply for reply in r.pipeline(commands) if isinstance(reply, Error)]
    equal(errors, [])


def pairs(flat):
    return dict(zip(flat[::2], flat[1::2]))


def stream_of(r, key, counters):
    def pick(flat, *names):
        return [pairs(flat)[name] for name in names]
    groups = [(pick(group, b"name", b"last-delivered-id", *[b"entries-read"] * counters),
               [pick(consumer, b"name", b"pending") for consumer in r("XINFO", "CONSUMERS", key, group[1])],
               [(entry, owner, idle >= 3600000, count)
                for entry, owner, idle, count in r("XPENDING", key, group[1], "-", "+", 100000)])
              for group in r("XINFO", "GROUPS", key)]
    names = [b"length", b"last-generated-id"] + [b"entries-added", b"max-deleted-entry-id"] * counters
    return r("XRANGE", key, "-", "+"), pick(r("XINFO", "STREAM", key), *names), groups


def contents(r, modern=True):
    """Everything in a database. Redis 6 has no stream counters and no exact expiry times."""
    readers = {"string": lambda key: r("GET", key),
               "list": lambda key: r("LRANGE", key, 0, -1),
               "set": lambda key: sorted(r("SMEMBERS", key)),
               "hash": lambda key: pairs(r("HGETALL", key)),
               "zset": lambda key: {m: float(s) for m, s in pairs(r("ZRANGE", key, 0, -1, "WITHSCORES")).items()},
               "stream": lambda key: stream_of(r, key, modern)}
    keys = r("KEYS", "*")
    kinds = r.pipeline([("TYPE", key) for key in keys])
    expiries = r.pipeline([("PEXPIRETIME" if modern else "PTTL", key) for key in keys])
    return {key: (kind, readers[kind](key), expiry if modern else expiry > 0)
            for key, kind, expiry in zip(keys, kinds, expiries)}


def same(got, want):
    different = [key for key in {*got, *want} if got.get(key) != want.get(key)]
    for key in different:
        raise AssertionError(f"{len(different)} keys differ; {key!r}: got {str(got.get(key))[-700:]}, "
                             f"want {str(want.get(key))[-700:]}")


def every_type():
    many = range(1500)
    commands = [("SET", f"plain:{i}", i) for i in range(1100)]
    commands += [("SET", BINARY, bytes(range(256))), ("SET", "", ""), ("SET", "large", b"v" * (2 * MIB + 1)),
                 ("PFADD", "hll", "a", "b"), ("GEOADD", "geo", 13.361389, 38.115556, "Palermo"),
                 ("RPUSH", "list", "b", "", "a", "b", BINARY), ("SADD", "set", 1, 2, 3), ("HSET", "hash", "", BINARY),
                 ("ZADD", "zset", "-inf", "a", "inf", "b", 0.1, "c", "1e-300", "d", 2 ** 53 - 1, BINARY),
                 ("RPUSH", "long list", *many), ("SADD", "long set", *many),
                 ("HSET", "long hash", *(word for i in many for word in (f"f{i}", i))),
                 ("ZADD", "long zset", *(word for i in many for word in (i / 7, f"m{i}"))),
                 ("RPUSH", "wide list", *(bytes([i]) * MIB for i in range(10))),
                 ("XGROUP", "CREATE", "new stream", "g", "$", "MKSTREAM"),
                 ("XADD", "drained stream", "MAXLEN", 0, "5-5", "f", "v"),
                 ("XADD", "full stream", f"{2 ** 64 - 1}-{2 ** 64 - 1}", "f", "v")]
    commands += [("XADD", "stream", f"{i // 3 + 1}-{i % 3}", "n", i, BINARY, "") for i in range(600)]
    commands += [("XGROUP", "CREATE", "stream", group, 0) for group in ("workers", BINARY, "unused")]
    commands += [("XREADGROUP", "GROUP", "workers", "ann", "COUNT", 300, "STREAMS", "stream", ">"),
                 ("XREADGROUP", "GROUP", BINARY, BINARY, "STREAMS", "stream", ">"),
                 ("XGROUP", "CREATECONSUMER", "stream", "workers", "idle"), ("XACK", "stream", "workers", "20-0"),
                 ("XCLAIM", "stream", "workers", "bob", 0, "30-1", "IDLE", 7200000, "RETRYCOUNT", 7),
                 # These leave pending entries without stream entries: first, in the middle and last.
                 ("XTRIM", "stream", "MAXLEN", 590), ("XDEL", "stream", "50-0", "200-2"),
                 ("XADD", "trimmed stream", "1-1", "f", "v"), ("XGROUP", "CREATE", "trimmed stream", "g", 0),
                 ("XREADGROUP", "GROUP", "g", "c", "STREAMS", "trimmed stream", ">"),
                 ("XTRIM", "trimmed stream", "MAXLEN", 0)]
    return commands + [("PEXPIREAT", key, FAR) for key in (BINARY, "large", "hash", "long list", "stream")]


def round_trip(program):
    with server(program=program) as port, database(port, 2) as source, database(port, 3) as back, ours(1) as target:
        modern = not source.info("server")["redis_version"].startswith("6.")
        target("FLUSHDB")
        fill(source, every_type())
        want = contents(source, modern)
        tool(0, ["import", url(port, 2), "--db", 1], f"imported {len(want):,} keys", "; 0 not moved", "stream: 5")
        same(contents(target, modern), want)
        tool(0, ["export", url(port, 3), "--db", 1], f"exported {len(want):,} keys")
        same(contents(back, modern), want)
        if not isinstance(source.pipeline([("HEXPIRE", "long hash", 9999, "FIELDS", 1, "f700")])[0], Error):
            tool(1, ["import", url(port, 2), "--db", 1, "--replace", "--match", "*hash"], "imported 1 key ",
                 'not moved: "long hash": the hash has fields with TTLs')
            source("ACL", "SETUSER", "narrow", "on", ">pw", "~long*", "+@read", "+select")
            for rules, reason in ((["-hpttl"], "the hash has fields with TTLs"),
                                  (["-httl", "-hpexpiretime", "-hexpiretime"], "the source's user needs +hpttl")):
                source("ACL", "SETUSER", "narrow", *rules)
                tool(1, ["import", url(port, 2, "narrow:pw@"), "--db", 1, "--replace", "--match", "long h*"], reason)


@case
def every_type_survives_an_import_and_an_export():
    for program in PROGRAMS:
        print(f"# {program}")
        round_trip(program)


def at_every_boundary():
    """Each value has an element at which a length or an integer changes its encoding, and others around it."""
    sizes = [0, 1, 62, 63, 64, 65, *range(124, 129), *range(249, 256), 4095, 4096, *range(16377, 16380), 16383, 16384,
             65535, 65536, *range(2097145, 2097148)]
    integers = [sign * 2 ** bits + step for bits in (7, 12, 15, 23, 31, 63) for sign in (1, -1) for step in (-1, 0)]
    for name, element in [*((f"size {n}", b"x" * n) for n in sizes), *((n, n) for n in [-1, 0, 12, 13, *integers])]:
        yield from [("SET", f"string {name}", element), ("RPUSH", f"list {name}", "a", element, "b", 0),
                    ("HSET", f"hash {name}", "a", element, "b", "c"), ("SADD", f"set {name}", 1, element, 2),
                    ("ZADD", f"zset {name}", 1, element, 2.5, "b"), ("XADD", f"stream {name}", "1-1", "f", element),
                    ("XADD", f"stream {name}", "1-2", "f", "v")]
    for count in (65534, 65536):
        yield ("RPUSH", f"list of {count}", *[7] * count)


def restore_all(source, target, keys):
    target("FLUSHDB")
    dumps = source.pipeline([("DUMP", key) for key in keys], window=20)
    fill(target, [("RESTORE", key, 0, dump) for key, dump in zip(keys, dumps)])


@case
def dump_and_restore_agree_with_the_servers_at_every_boundary_of_the_encodings():
    for program in PROGRAMS:
        with server(program=program) as port, database(port, 0) as source, database(port, 1) as back, ours(1) as node:
            modern = not source.info("server")["redis_version"].startswith("6.")
            fill(source, [("CONFIG", "SET", "list-max-ziplist-size", -5),
                          ("CONFIG", "SET", "sanitize-dump-payload", "yes"),
                          *(("CONFIG", "SET", f"{kind}-max-ziplist-value", 4 * MIB) for kind in ("hash", "zset"))])
            source.pipeline([("CONFIG", "SET", "set-max-listpack-value", 4 * MIB)])  # since Redis 7.2
            fill(source, list(at_every_boundary()))
            want = contents(source, modern)
            restore_all(source, node, list(want))
            same(contents(node, modern), want)
            # DUMP writes streams as Redis 7.0 does. Older servers read none, and newer ones not these two.
            if not source.info("server")["redis_version"].startswith("7.0."):
                unreadable = rb"stream size (16378|2097146)" if modern else rb"stream"
                want = {key: value for key, value in want.items() if not re.match(unreadable, key)}
            restore_all(node, back, list(want))
            same(contents(back, modern), want)
            node("FLUSHDB")


class Proxy:
    """Passes connections on to the port `upstream`. `on_request(data)` may return the bytes that the client gets
    instead of the next reply; with CUT, the proxy closes the connection instead. The server runs the request in
    any case. A connection that is silent for `idle` seconds is closed."""
    CUT = b"cut"

    def __init__(self, upstream, on_request=lambda data: None, idle=None, rewrite=lambda data: data):
        self.upstream, self.on_request, self.idle, self.rewrite = upstream, on_request, idle, rewrite
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port = self.listener.getsockname()[1]
        self.clients, self.timeouts = [], 0
        threading.Thread(target=self.accept, daemon=True).start()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.cut(listener=True)
        self.listener.close()

    def cut(self, listener=False):
        for connection in [self.listener] * listener + self.clients:
            with contextlib.suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)

    def accept(self):
        with contextlib.suppress(OSError):
            while True:
                self.clients.append(self.listener.accept()[0])
                threading.Thread(target=self.serve, args=(self.clients[-1],), daemon=True).start()

    def serve(self, client):
        with contextlib.suppress(OSError), client, socket.create_connection(("127.0.0.1", self.upstream)) as node:
            for connection in (client, node):
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            substitute, waiting = None, False
            while ready := select.select([client, node], [], [], None if waiting else self.idle)[0]:
                data = ready[0].recv(1 << 20)
                waiting = ready[0] is client
                if not data or (not waiting and substitute == self.CUT):
                    return
                if waiting:
                    substitute = substitute or self.on_request(data)
                    node.sendall(data)
                else:
                    client.sendall(substitute or self.rewrite(data))
                    substitute = None
            self.timeouts += 1


def once_each(markers, substitute):
    """For a Proxy: substitutes the reply to the first request with each marker, and removes that marker."""
    def on_request(data):
        for marker in markers:
            if marker in data:
                markers.remove(marker)
                return substitute
    return on_request


with server() as PORT:
    def redis(number):
        return database(PORT, number)

    @case
    def database_0_takes_and_returns_its_mergeable_types():
        with redis(10) as source, ours(0) as target, redis(11) as back:
            fill(source, [words for words in every_type()
                          if words[0] in ("HSET", "SADD", "ZADD", "GEOADD", "PEXPIREAT")])
            fill(source, [("SET", "counter", 10), ("SADD", "", ""), ("PEXPIREAT", "long zset", FAR),
                          ("SADD", "longest set", *range(65536))])
            fill(target, [("SET", "hash", "old"), ("SADD", "long set", "old"), ("PEXPIREAT", "long set", FAR)])
            tool(1, ["import", url(PORT, 10), "--db", 0], "because the target has them: 2")
            equal([target("GET", "hash"), target("SMEMBERS", "long set")], [b"old", [b"old"]])
            tool(0, ["import", url(PORT, 10), "--db", 0, "--replace"], "imported 10 keys", "zset: 3")
            for r in (source, target):
                fill(r, [("INCR", "counter"), ("HINCRBY", "long hash", "f7", 1), ("ZINCRBY", "zset", 0.2, "c")])
            want = contents(source)
            same(contents(target), want)
            tool(0, ["export", url(PORT, 11), "--db", 0], "exported 10 keys")
            same(contents(back), want)
            target("FLUSHDB")

    @case
    def collections_that_database_0_cannot_hold_leave_the_old_value():
        with redis(12) as source, ours(0) as target:
            fill(source, [("SADD", "many", *range(65537)), ("HSET", "wide", "f", b"v" * (2 * MIB + 1)),
                          ("SADD", "wider", *(b"%04000d" % i for i in range(2500))), ("XADD", "stream", "*", 1, 2),
                          ("SADD", "heavy", *(b"%01500d" % i for i in range(1500))), ("SADD", "fits", *range(1100)),
                          ("HSET", "strict:small", 1, 2), ("SADD", "strict:long", *range(1100))])
            fill(target, [("SET", key, "old") for key in source("KEYS", "*")])
            want = {**contents(target), b"fits": ("set", sorted(source("SMEMBERS", "fits")), -1)}
            tool(1, ["import", url(PORT, 12), "--db", 0, "--replace"], "imported 1 key ", "; 7 not moved",
                 '"many": it has 65537 members', '"wider": it has over 2097152 bytes', '"stream": it is a stream',
                 *(f'"{key}": the target replied: ERR value exceeds' for key in ("wide", "heavy")),
                 '"strict:small": the target replied: ERR HSET is not supported: mergeable_types is off',
                 '"strict:long": the target replied: ERR SADD is not supported: mergeable_types is off')
            same(contents(target), want)
            target("FLUSHDB")
            source("FLUSHDB")

    @case
    def database_0_takes_strings_and_lists_the_lists():
        with redis(0) as source, ours(0) as target:
            fill(source, [("SET", "a", 1, "PXAT", FAR), ("SET", "b", 2), ("RPUSH", BINARY, 1)])
            tool(1, ["import", url(PORT)], "imported 2 keys", "; 1 not moved",
                 r'not moved: "\x00\xff\x0d\x0a \"key\"": it is a list, and database 0 has no such type')
            same(contents(target), {b"a": ("string", b"1", FAR), b"b": ("string", b"2", -1)})
            target("SET", "b", "newer")
            tool(1, ["import", url(PORT), "--match", "b"], 'not moved: "b": the target has this key')
            equal(target("GET", "b"), b"newer")

    @case
    def an_export_copies_the_newest_sibling_and_says_so():
        with ours(0) as source, redis(1) as target:
            fill(source, [("CW.PUT", "cart", "milk"), ("CW.PUT", "cart", "tea")])
            tool(1, ["export", url(PORT, 1), "--db", 0], 'partly moved: "cart": it has siblings', "exported 3 keys")
            same(contents(target), contents(source))
            tool(1, ["-p", cluster.port(1) + 1, "export", url(PORT, 1), "--db", 0], "this is a worker port")

    @case
    def existing_keys_stay_unless_replace_is_given():
        with redis(2) as source, ours(2) as target:
            fill(source, [("SET", "s", "new"), ("SADD", "small", "new"), ("RPUSH", "long", *range(1100)),
                          ("SET", "fresh", 1)])
            fill(target, [("HSET", "s", "old", 1), ("SADD", "small", "old"), ("SET", "long", "old", "PXAT", FAR)])
            before = contents(target)
            tool(1, ["import", url(PORT, 2)], "imported 1 key ", "because the target has them: 3")
            same(contents(target), {**before, b"fresh": ("string", b"1", -1)})
            tool(0, ["import", url(PORT, 2), "--replace"], "imported 4 keys")
            same(contents(target), contents(source))

    @case
    def keys_beyond_the_limits_are_listed_and_leave_nothing_behind():
        with redis(3) as source, ours(3) as target:
            fill(source, [("SET", "k" * 65537, 1), ("SET", "k" * 65536, 1),
                          ("SETRANGE", "fits", 8 * MIB, "x"), ("RPUSH", "list", *range(50), b"x" * (8 * MIB + 1)),
                          ("XADD", "stream", "*", "a", b"x" * 5 * MIB, "b", b"x" * 5 * MIB)])
            tool(1, ["import", url(PORT, 3)], "imported 2 keys", "; 3 not moved", "the key has 65537 bytes",
                 '"list": an element has 8388609 bytes', '"stream": an element of')
            equal(sorted(target("KEYS", "*")), [b"fits", b"k" * 65536])
            source("FLUSHDB")

    def staging(number, source, address):
        """A slow import of a long list, once a part of it has arrived."""
        source("RPUSH", "long", *(f"{i:0100}" for i in range(20000)))
        with ours(number) as target:
            process = start("import", address, "--rate", "10kb")
            key = eventually("a staging key appears", lambda: target("KEYS", "*"))[0]
            assert key.startswith(b"long:clockwise-partial:"), key
            eventually("it has a TTL", lambda: target("PTTL", key) > 0)
        return process

    @case
    def an_interrupted_import_leaves_no_partial_key():
        with redis(4) as source, ours(4) as target:
            process = staging(4, source, url(PORT, 4))
            process.send_signal(signal.SIGINT)
            outcome(process, 1, "interrupted", "the import is incomplete")
            equal(target("KEYS", "*"), [])

    @case
    def a_source_that_is_lost_or_replaced_ends_the_import_with_status_2():
        with server() as other, redis(5) as source, ours(5) as target:
            fill(source, [("ACL", "SETUSER", "plain", "on", ">pw", "~*", "+@read", "+select")])
            for _ in range(50):  # without INFO, only lower client IDs reveal another process
                redis(5).close()
            with Redis(other) as r:
                fill(r, [("ACL", "SETUSER", "plain", "on", ">pw", "~*", "+@read", "+select")])
            for login, successor, reason in (("", other, "it has restarted"), ("plain:pw@", other, "it has restarted"),
                                             ("", free_base(1) + 100, "")):
                with Proxy(PORT) as proxy:
                    process = staging(5, source, url(proxy.port, 5, login))
                    proxy.upstream = successor
                    proxy.cut(listener=not reason)
                    outcome(process, 2, f"lost the source, 127.0.0.1:{proxy.port}: {reason}", "import is incomplete")
                equal(target("KEYS", "*"), [])

    @case
    def a_list_that_keeps_rotating_never_arrives_torn():
        with redis(9) as source, ours(9) as target:
            source("RPUSH", "queue", *range(1100))
            source("ACL", "SETUSER", "unwatching", "on", ">pw", "~*", "+@read", "+select")

            def rotate(data):
                if b"LRANGE" in data:
                    source("RPOPLPUSH", "queue", "queue")
            for login in ("", "unwatching:pw@"):
                with Proxy(PORT, rotate) as proxy:
                    tool(1, ["import", url(proxy.port, 9, login)], '"queue": the list changed while it was read')
                equal(target("KEYS", "*"), [])

    @case
    def a_write_with_an_unknown_outcome_is_repeated_and_counted_once():
        with redis(6) as source, ours(6) as target:
            source("SET", "key", "the-value")
            markers = [b"the-value"]
            with Proxy(cluster.port(1), once_each(markers, b"-UNKNOWN no leader confirmed the write\r\n")) as proxy:
                tool(0, ["-p", proxy.port, "import", url(PORT, 6)], "imported 1 key ", "; 0 not moved")
            equal(markers, [])
            same(contents(target), contents(source))

    @case
    def a_connection_that_breaks_after_a_write_duplicates_nothing():
        with redis(13) as source, ours(13) as target:
            fill(source, [("RPUSH", "small", "a", "b"), ("RPUSH", "long", *range(1100), "near-the-end"),
                          ("XADD", "stream", "1-1", "f", "v"), ("SET", "string", "v")])
            target("SET", "unrelated", 1)
            writes = [b"EXISTS", b"RENAMENX", b"near-the-end", b"XADD", b"PERSIST"]
            reads = [b"$4\r\n1000\r\n", b"LLEN", b"WATCH", b"XRANGE", b"EXEC"]
            with Proxy(cluster.port(1), once_each(writes, Proxy.CUT)) as node, \
                    Proxy(PORT, once_each(reads, Proxy.CUT)) as remote:
                tool(0, ["-p", node.port, "import", url(remote.port, 13)], "imported 4 keys")
            equal(writes + reads, [])
            same(contents(target), {**contents(source), b"unrelated": ("string", b"1", -1)})

    @case
    def a_copy_survives_idle_timeouts_on_every_connection():
        """Each large element causes a pause that is longer than the timeouts."""
        large = b"x" * 40000
        with redis(14) as source, ours(0) as available, ours(14) as linearizable, redis(15) as back:
            fill(source, [("SET", "string", large), ("SADD", "set", *range(1100), large)])
            fill(linearizable, [("RPUSH", "list", large, *range(1100)), ("XADD", "stream", "1-1", "f", large)])
            available("FLUSHDB")
            for r in (available, back):
                r("SET", "unrelated", 1)
            with Proxy(cluster.port(1), idle=0.4) as node, Proxy(PORT, idle=0.4) as remote:
                processes = [start("-p", node.port, "import", url(remote.port, 14), "--db", 0, "--rate", "40kb"),
                             start("-p", node.port, "export", url(remote.port, 15), "--db", 14, "--rate", "40kb")]
                for process in processes:
                    outcome(process, 0, "ed 2 keys")
            assert node.timeouts and remote.timeouts
            for r, origin in ((available, source), (back, linearizable)):
                r("DEL", "unrelated")
                same(contents(r), contents(origin))
            available("FLUSHDB")

    @case
    def a_full_target_stops_the_export():
        with redis(7) as target:
            target("CONFIG", "SET", "maxmemory", 1)
            try:
                tool(1, ["export", url(PORT, 7), "--db", 2], "the target replied: OOM", "the export is incomplete")
            finally:
                target("CONFIG", "SET", "maxmemory", 0)
            equal(target("KEYS", "*"), [])

    @case
    def wrong_arguments_are_refused_without_printing_the_password():
        login = "me:hunter2@"
        for words in ([], [f"http://{login}127.0.0.1"], [f"redis://{login}127.0.0.1:0"], [url(PORT, "x", login)],
                      [url(PORT, 16, login)], [url(PORT, 0, login), "--db", 16], [url(PORT), "--rate", "fast"],
                      [url(PORT), "--url-insecure"], [url(PORT), url(PORT, 0, login)], [url(PORT), "--json"],
                      [url(PORT, 1), "--all-databases"], [url(PORT), "--all-databases", "--db", 1]):
            assert "hunter2" not in tool(64, ["import", *words], "see clockwise import --help")
        tool(1, ["import", url(PORT, 99), "--db", 1], "cannot select database 99")
        tool(1, ["-p", PORT, "import", url(PORT)], "is not a Clockwise node")
        tool(2, ["import", url(free_base(1) + 100)], "(source): Connection refused")


@case
def a_read_only_user_imports_over_tls_and_the_password_is_never_printed():
    subprocess.run([os.path.join(ROOT, "tests", "certificates"), FILES.name], check=True)
    ca, cert, key = (os.path.join(FILES.name, name) for name in ("ca.crt", "node.crt", "node.key"))
    tls = free_base(1) + 100
    with server("--tls-port", tls, "--tls-cert-file", cert, "--tls-key-file", key, "--tls-ca-cert-file", ca) as port, \
            Redis(port) as source, ours(7) as target:
        fill(source, [("SET", "app:1", 1), ("RPUSH", "app:2", *range(1100)), ("SET", "other", 1),
                      ("ACL", "SETUSER", "me", "on", ">hunter2@/:", "~app:*", "+@read"),
                      ("CONFIG", "SET", "requirepass", "another")])
        place = f"127.0.0.1:{tls}"
        files = ["--db", 7, "--replace", "--url-cacert", ca, "--url-cert", cert, "--url-key", key]
        text = tool(1, ["import", f"rediss://me:hunter2%40%2f:@{place}", *files], "imported 2 keys",
                    'not moved: "other": the source replied: NOPERM')
        equal(sorted(target("KEYS", "*")), [b"app:1", b"app:2"])
        text += tool(0, ["import", f"rediss://{place}", *files], "imported 3 keys",
                     env=dict(os.environ, CLOCKWISE_URL_PASSWORD="another"))
        source("SELECT", 1)
        fill(source, [("RPUSH", "app:3", *range(1100)), ("ACL", "SETUSER", "me", "+select")])
        with Proxy(tls) as proxy:
            process = start("import", f"rediss://me:hunter2%40%2f:@127.0.0.1:{proxy.port}/1", *files, "--rate", "2kb")
            eventually("a staging key appears", lambda: target("KEYS", "app:3*"))
            proxy.cut()
            text += outcome(process, 0, "imported 1 key ")
        equal(target("LRANGE", "app:3", 0, -1), source("LRANGE", "app:3", 0, -1))
        text += tool(2, ["import", f"rediss://me:hunter2@{place}", *files], "WRONGPASS")
        text += tool(2, ["import", f"rediss://me:hunter2@{place}"], "certificate verify failed", "--url-cacert")
        text += tool(2, ["import", f"redis://me:hunter2@{place}"], "needs rediss://")
        text += tool(2, ["import", url(port)], "requires a password")
        assert not re.search("hunter2|another", text), text


@case
def a_redis_cluster_is_imported_from_all_its_primaries():
    options = ("--cluster-enabled", "yes", "--cluster-node-timeout", 60000)
    with server(*options) as one, server(*options) as two, Redis(one) as a, Redis(two) as b, ours(8) as target:
        a("CLUSTER", "ADDSLOTSRANGE", 0, 8191)
        tool(1, ["import", url(one), "--db", 8], "only 8192 of the 16384 slots")
        b("CLUSTER", "ADDSLOTSRANGE", 8192, 16383)
        a("CLUSTER", "MEET", "127.0.0.1", two)
        eventually("the cluster serves", lambda: all(b"cluster_state:ok" in r("CLUSTER", "INFO") for r in (a, b)))
        for r in (a, b):
            r.pipeline([("SET", f"key:{i}", i) for i in range(100)])
        tool(0, ["import", url(two), "--db", 8], "imported 100 keys")
        same(contents(target), {**contents(a), **contents(b)})
        tool(1, ["export", url(one), "--db", 8], "the target is a Redis Cluster")
        for r in (a, b):
            fill(r, [("ACL", "SETUSER", "reader", "on", ">pw", "~*", "+@read"),
                     ("ACL", "SETUSER", "narrow", "on", ">pw", "~key:*", "+@read")])
        tool(1, ["import", url(two, 0, "narrow:pw@"), "--db", 8], "the user needs +cluster|slots")
        for login, words in (("reader:pw@", []), ("narrow:pw@", ["--match", "key:*"])):
            target("FLUSHDB")
            tool(0, ["import", url(two, 0, login), "--db", 8, *words], "imported 100 keys")
            same(contents(target), {**contents(a), **contents(b)})
        tool(1, ["export", url(one, 0, "reader:pw@"), "--db", 8], "the target is a Redis Cluster")


@case
def a_server_that_hides_what_it_is_is_asked_in_other_ways():
    hidden = [word for name in ("INFO", "HELLO", "CLUSTER") for word in ("--rename-command", name, "")]
    with server(*hidden) as port, Redis(port) as source, ours(10):
        fill(source, [("SET", "app:1", 1), ("ACL", "SETUSER", "narrow", "on", ">pw", "~app:*", "+@read")])
        tool(0, ["import", url(port), "--db", 10], "imported 1 key ")
        tool(1, ["import", url(port, 0, "narrow:pw@"), "--db", 10], "whether the source is a Redis Cluster", "+info")
    with server(*hidden, "--cluster-enabled", "yes") as port:
        tool(1, ["import", url(port), "--db", 10], "cannot list the primaries of this Redis Cluster")


@case
def a_hash_is_not_moved_if_its_field_ttls_cannot_be_read():
    """The proxies make Redis 7.0 look like a newer server that forbids the commands or has renamed them."""
    def forbid(data):
        return b"-NOPERM User u has no permissions to run the command\r\n" if b"FIELDS" in data else None

    def newer(data):
        return re.sub(rb"redis_version:\d\.\d", b"redis_version:7.4", data).replace(b"subexpiry=", b"subexpirx=")
    with server() as port, Redis(port) as source, ours(11) as target:
        fill(source, [("HSET", "hash", "f", "v"), ("SET", "string", 1)])
        for substitute in (forbid, lambda data: forbid(data) and b"-ERR unknown command\r\n"):
            with Proxy(port, substitute, rewrite=newer) as proxy:
                tool(1, ["import", url(proxy.port), "--db", 11, "--replace"], "imported 1 key ",
                     '"hash": cannot tell whether its fields have TTLs', "+hpttl")
        equal(target("KEYS", "*"), [b"string"])


@case
def users_with_only_the_documented_permissions_make_an_exact_copy():
    writer = ("on", ">pw", "~*", "+@read", "+@write", "+@transaction", "+select")
    with server() as port, database(port, 0) as source, database(port, 1) as back, ours(0) as target:
        target("FLUSHDB")
        fill(source, [("SET", f"key:{i}", i, "PXAT", FAR) for i in range(50)])
        source("ACL", "SETUSER", "reader", "on", ">pw", "~*", "+@read")
        source("ACL", "SETUSER", "writer", *writer)
        target("ACL", "SETUSER", "writer", *writer)
        target("ACL", "SETUSER", "narrow", "on", ">pw", "~key:*", "+@read")
        login = ["--user", "writer", "--password", "pw"]
        tool(0, [*login, "import", url(port, 0, "reader:pw@")], "imported 50 keys",
             "cannot tell whether the source has keys in other databases", "+info or +select")
        same(contents(target), contents(source))
        export = ["export", url(port, 1, "writer:pw@"), "--db", 0]
        tool(1, ["-p", cluster.port(1) + 1, *login, *export], "this is a worker port")
        tool(1, ["--user", "narrow", "--password", "pw", *export], "whether the source is a worker port", "+info")
        tool(0, [*login, *export], "exported 50 keys")
        same(contents(back), contents(source))
        source("ACL", "SETUSER", "writer", "-exec")
        tool(1, [*login, *export], "the target refuses EXEC")
        tool(1, ["import", url(port, 0, "reader:pw@"), "--all-databases"], "cannot list the databases", "+select")


@case
def one_run_copies_all_databases_and_lists_those_that_the_target_lacks():
    for number in range(16):
        with ours(number) as r:
            r("FLUSHDB")
    with server("--databases", 32) as port, server("--databases", 8) as small:
        for number in (0, 3, 15, 20):
            with database(port, number) as r:
                fill(r, [("SET", "string", number), ("RPUSH", "list", number)])
                r("ACL", "SETUSER", "reader", "on", ">pw", "~*", "+@read", "+select")
        for login in ("", "reader:pw@"):
            tool(0, ["import", url(port, 3, login), "--quiet", "--replace"], "other databases: 6 (in 0, 15, 20)")
            tool(1, ["import", url(port, 0, login), "--all-databases", "--replace"], "imported 5 keys",
                 'not moved: database 0: "list": it is a list', "not moved: database 20: ", "  database 15: 2")
        tool(0, ["export", url(small, 3)], "other databases: 3 (in 0, 15)")
        tool(1, ["export", url(small), "--all-databases", "--replace"], "exported 3 keys", "not moved: database 15: ")
        with database(port, 0) as r:
            r("FLUSHALL")
        tool(0, ["export", url(port), "--all-databases"], "exported 5 keys")
        for number in (0, 3, 15):
            with database(port, number) as r, ours(number) as node:
                equal(r("GET", "string"), b"%d" % number)
                same(contents(r), contents(node))


finish()
