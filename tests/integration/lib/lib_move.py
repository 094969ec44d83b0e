"""Servers, data and a proxy for the tests of clockwise import and export.

REDIS_SERVERS may list other redis-server or valkey-server programs, separated by colons."""
import contextlib
import itertools
import os
import select
import signal
import socket
import subprocess
import tempfile
import threading

from lib import BUILD, Error, Redis, equal, eventually, free_base

FAR = 4102444800123  # an expiry in the year 2100
MIB = 1 << 20
BINARY = b"\x00\xff\r\n \"key\""
FILES = tempfile.TemporaryDirectory(prefix="cw-move-")
PROGRAMS = ["redis-server", *filter(None, os.environ.get("REDIS_SERVERS", "").split(":"))]
PRIMARY = ("--repl-diskless-sync-delay", 0, "--repl-backlog-size", "64mb", "--hz", 100)
marks = itertools.count()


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


def url(port, number=0, login=""):
    return f"redis://{login}127.0.0.1:{port}/{number}"


def outcome(process, status, *expected):
    text = process.communicate(timeout=240)[0]
    equal(process.returncode, status, text[:2000])
    for part in expected:
        assert part in text, f"no {part!r} in {text[:2000]!r}"
    return text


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


def hash_of(r, key):
    """A field with a TTL has the pair of its value and its expiry."""
    fields = pairs(r("HGETALL", key))
    times = r.pipeline([("HPEXPIRETIME", key, "FIELDS", len(fields), *fields)])[0]
    if isinstance(times, Error):
        return fields
    return {field: value if time < 0 else (value, time) for (field, value), time in zip(fields.items(), times)}


def contents(r, modern=True):
    """Everything in a database. Redis 6 has no stream counters and no exact expiry times."""
    readers = {"string": lambda key: r("GET", key),
               "list": lambda key: r("LRANGE", key, 0, -1),
               "set": lambda key: sorted(r("SMEMBERS", key)),
               "hash": lambda key: hash_of(r, key),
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


def launch(port, *words, **options):
    options.setdefault("stdout", subprocess.PIPE)
    return subprocess.Popen([os.path.join(BUILD, "clockwise"), "-p", str(port), *map(str, words)],
                            stderr=subprocess.STDOUT, text=True, **options)


class Follower:
    """clockwise import --follow, into databases 1 and 2 of the cluster's first node."""
    verb = "import"

    def __init__(self, cluster, *words, port=None, flush=True):
        for number in (1, 2) * flush:
            cluster.retry(1, number, "FLUSHDB")
        self.cluster, self.words, self.port = cluster, words, port or cluster.port(1)
        self.log = tempfile.NamedTemporaryFile("a", dir=FILES.name)
        self.start()

    def start(self):
        self.process = launch(self.port, self.verb, *self.words, "--follow", stdout=self.log)

    def kill(self):
        self.process.kill()
        self.process.wait()

    def freeze(self):
        self.process.send_signal(signal.SIGSTOP)
        os.waitpid(self.process.pid, os.WUNTRACED)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.kill()
        self.log.close()

    def text(self):
        with open(self.log.name) as f:
            return f.read()

    def catch_up(self, source, number, key="mark"):
        """Only the second mark is sure to follow the snapshot."""
        def has_arrived():
            if self.process.poll() is not None:
                raise RuntimeError(self.text())
            return self.cluster.retry(1, number, "GET", key) == mark
        for mark in (b"%d" % next(marks) for _ in range(2)):
            source("SET", key, mark)
            eventually("the target has the mark", has_arrived)

    def says(self, part):
        eventually(f"the tool says {part!r}", lambda: part in self.text() or self.process.poll() is not None)
        assert part in self.text(), self.text()

    def ends(self, status, *expected):
        equal(self.process.wait(240), status, self.text())
        for part in expected:
            assert part in self.text(), f"no {part!r} in {self.text()!r}"

    def finish(self, *expected, status=0):
        self.process.send_signal(signal.SIGINT)
        self.ends(status, *expected)


class Exporter(Follower):
    """clockwise export --follow."""
    verb = "export"

    def __init__(self, cluster, *words):
        super().__init__(cluster, *words, flush=False)

    def thaw(self):
        self.process.send_signal(signal.SIGCONT)


@contextlib.contextmanager
def loaded(path, program="redis-server"):
    """A connection to a server that has checked and loaded an RDB file."""
    folder, name = os.path.split(path)
    with server("--dir", folder, "--dbfilename", name, "--sanitize-dump-payload", "yes", program=program) as port, \
            Redis(port) as r:
        yield r


def snapshots(source):
    return int(source.info("stats")["sync_full"])


def replica_of(port, *options, **more):
    return server(*PRIMARY, "--replicaof", "127.0.0.1", port, *options, **more)


def linked(port):
    """A connection to a replica, once its link is up."""
    r = Redis(port)
    eventually("the replica follows", lambda: r.info("replication")["master_link_status"] == "up")
    return r


def version_of(r):
    return tuple(map(int, r.info("server")["redis_version"].split(".")[:2]))


def knows(r, command):
    return r("COMMAND", "INFO", command) != [None]


def populate(r):
    """every_type(), values that need many commands, and what else this server has."""
    wide = [b"%0300d" % i for i in range(1200)]
    commands = [*every_type(), ("SET", "huge", b"0123456789" * MIB), ("PEXPIREAT", "huge", FAR),
                ("SADD", "wide set", *wide), ("HSET", "wide hash", *(word for m in wide for word in (m, 1))),
                ("ZADD", "wide zset", *(word for i, m in enumerate(wide) for word in (i / 7, m))),
                *(("XADD", "wide stream", f"{i + 1}-1", "f", m) for i, m in enumerate(wide)),
                ("XGROUP", "CREATE", "wide stream", "g", 0),
                ("XREADGROUP", "GROUP", "g", "c", "COUNT", 20, "STREAMS", "wide stream", ">"),
                ("XTRIM", "wide stream", "MAXLEN", 1195), ("XDEL", "wide stream", "9-1", "1200-1")]
    if knows(r, "HPEXPIREAT"):
        commands += [("HPEXPIREAT", key, FAR - i, "FIELDS", 1, field) for i, (key, field) in
                     enumerate([("hash", ""), ("long hash", "f700"), ("wide hash", wide[3]), ("wide hash", wide[900])])]
    if knows(r, "FUNCTION"):
        commands.append(("FUNCTION", "LOAD", "REPLACE", library("moved", 7)))
    old = version_of(r) < (6, 2)
    fill(r, [words for words in commands if not (old and words[1] == "CREATECONSUMER")])


def library(name, result):
    return f"#!lua name={name}\nredis.register_function('{name}', function() return {result} end)"
