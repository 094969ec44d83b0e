"""Data whose layout on the disk differs between releases. Each class writes when it is created. Its check() reads
through every node, and its compare() through one port."""
import os
import random

from every_type import CHANGED, LATER, expect
from lib import despite_deletions, equal, eventually
from lib_backup import call, run, same, write
from lib_runs import conversions, row_files
from mixed_cluster import NODES

# With these, little data reaches sorted runs.
SMALL_BUFFERS = ["write_buffer_total=2mb", "segment_size=1mb", "flush_age=100ms", "change_retention=0"]
CONVERTED, HALF_CONVERTED = 1, 4  # linearizable databases
DOCUMENTS, ZEROS = 100, 3000
STAGES = {0: {"all", "part"}, CONVERTED: {"all"}, HALF_CONVERTED: {"part"}}


class Documents:
    """Values that compress, in sorted runs of both engines. The hash tag keeps them in one vnode."""
    DATABASES = (0, 4)

    def __init__(self, cluster):
        self.cluster = cluster
        self.values = {}
        self.random = random.Random(int(os.environ.get("SEED", 1)))
        self.add(500)

    def add(self, count):
        added = {f"{{document}}:{len(self.values) + i}": self.random.randbytes(200) * self.random.randrange(3, 15)
                 for i in range(count)}
        self.values.update(added)
        for database in self.DATABASES:
            write(self.cluster.port(1), database, [("SET", *pair) for pair in added.items()])

    def fill_runs(self):
        eventually("the documents are in runs", lambda: all(
            "all" in conversions(self.cluster.data_dir(k), database)
            for k in NODES for database in self.DATABASES) or self.add(500))

    def check(self):
        for k in NODES:
            self.compare(self.cluster.port(k))

    def compare(self, port):
        """READONLY makes the node read its own replica."""
        for database in self.DATABASES:
            keys, _, *values = run(port, database, [("KEYS", "{document}:*"), ("READONLY",),
                                                    *(("GET", key) for key in self.values)])
            equal({key.decode() for key in keys} ^ set(self.values), set())
            same(dict(zip(self.values, values)), self.values)


class Leaderboards:
    """Sorted sets of database 0. An old release stores them whole, or in larger pages."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.random = random.Random(int(os.environ.get("SEED", 1)))
        self.scores = {f"leaderboard:{size}": [0] * size for size in (200, 3000)}
        for key, scores in self.scores.items():
            self.change(1, key, len(scores))

    def change(self, k, key, count):
        scores = self.scores[key]
        members = self.random.sample(range(len(scores)), count)
        for member in members:
            scores[member] = self.random.randrange(1000)
        write(self.cluster.port(k), 0,
              [("ZADD", key, *(word for member in members for word in (scores[member], member)))])

    def check(self):
        for k in NODES:
            for key in self.scores:
                self.change(k, key, 20)
            self.compare(self.cluster.port(k))

    def compare(self, port):
        for key, scores in self.scores.items():
            ranked = sorted((score, b"%d" % member) for member, score in enumerate(scores))
            equal(run(port, 0, [("ZRANGE", key, 0, -1)]), [[member for _, member in ranked]])


class Rows:
    """Tables that release 0.3.0 has converted to sorted runs, wholly or in part. A hash tag keeps keys of database 0 in
    one vnode."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.values = {database: {} for database in STAGES}
        self.random = random.Random(int(os.environ.get("SEED", 1)))
        # The vnode of "large" stays a B-tree, because its values have pages of their own.
        for database, tag in (0, "converted"), (0, "large"), (CONVERTED, "converted"):
            self.add(database, tag, DOCUMENTS, 500, ZEROS)
        self.add_until({"all"}, 0, "converted", 800, 500)
        # A vnode converts 1 KiB for each row that it flushes. So the large rows outlast the other writes.
        self.add(0, "half", 400, 10_000)
        self.add(0, "half", 900, 1500)
        self.add_until({"all"}, CONVERTED, "converted", 800, 1500)
        # A group starts at 4 MiB, and each flush converts a part that depends on write_buffer_total.
        self.add(HALF_CONVERTED, "half", 700, 4000)
        self.add_until({"part"}, HALF_CONVERTED, "half", 50, 4000)
        for database, stages in STAGES.items():
            eventually(f"database {database} has {stages} of its rows in runs",
                       lambda: self.has_stages(database, stages))

    def has_stages(self, database, stages):
        return all(conversions(self.cluster.data_dir(k), database) == stages for k in NODES)

    def last_flush(self, k, database):
        return despite_deletions(lambda: max(
            (os.stat(file).st_mtime_ns for file in row_files(self.cluster.data_dir(k), database)), default=0))

    def add(self, database, tag, count, size, zeros=0):
        values = self.values[database]
        added = {f"{{{tag}}}:{len(values) + i}": self.random.randbytes(size) + bytes(zeros) for i in range(count)}
        values.update(added)
        write(self.cluster.port(1), database, [("SET", *pair) for pair in added.items()])

    def add_until(self, stages, database, *rows):
        """Only a flush converts rows, so each addition waits for the flush of the one before."""
        def is_done():
            if self.has_stages(database, stages):
                return True
            before = {k: self.last_flush(k, database) for k in NODES}
            self.add(database, *rows)
            eventually("all nodes flush",
                       lambda: all(self.last_flush(k, database) != before[k] for k in NODES))
        eventually(f"database {database} has {stages} of its rows in runs", is_done)

    def compare(self, port):
        """READONLY makes the node read its own replica."""
        for database, values in self.values.items():
            replies = run(port, database, [("READONLY",), *(("GET", key) for key in values)])
            same(dict(zip(values, replies[1:])), values)

    def check(self):
        for k in NODES:
            self.compare(self.cluster.port(k))

    def finish(self):
        """The new build completes the conversions, and a compaction compresses the values."""
        def saved_bytes(database):
            with self.cluster.redis(1) as r:
                fields = dict(pair.split("=") for pair in r.info("databases")[f"database{database}"].split(","))
            return int(fields["uncompressed_bytes"]) - int(fields["stored_bytes"])
        self.add_until({"all"}, 0, "half", 2000, 10)
        self.add_until({"all"}, HALF_CONVERTED, "half", 500, 1500)
        self.cluster.succeeds(1, "compact")
        for database, tags in (0, 2), (CONVERTED, 1):
            eventually("the zeros take no space", lambda: saved_bytes(database) > 0.9 * tags * DOCUMENTS * ZEROS)
        self.check()


class FieldTtls:
    """A hash in each kind of table. Checks change only the converted one, so that the other stays half converted."""
    FIELDS = [f"field{i}" for i in range(300)]

    def __init__(self, cluster):
        self.cluster = cluster
        self.deadlines = {database: [-1] * len(self.FIELDS) for database in (CONVERTED, HALF_CONVERTED)}
        for database in self.deadlines:
            write(cluster.port(1), database, [("HSET", "fields", field, field) for field in (*self.FIELDS, "expired")])
            equal(call(cluster.port(1), database, "HPEXPIRE", "fields", 1, "FIELDS", 1, "expired"), [1])
            for i in range(0, len(self.FIELDS), 30):
                self.expire(1, database, i)

    def expire(self, k, database, i):
        port = self.cluster.port(k)
        equal(call(port, database, "HPEXPIREAT", "fields", LATER + i, "FIELDS", 1, self.FIELDS[i]), [1])
        self.deadlines[database][i] = LATER + i

    def compare(self, port):
        for database, deadlines in self.deadlines.items():
            expect(port, database, [
                (("HPEXPIRETIME", "fields", "FIELDS", len(self.FIELDS) + 1, *self.FIELDS, "expired"), [*deadlines, -2]),
                (("HMGET", "fields", *self.FIELDS), [field.encode() for field in self.FIELDS])])

    def check(self):
        for k in NODES:
            self.expire(k, CONVERTED, self.deadlines[CONVERTED].index(-1))
            self.compare(self.cluster.port(k))


class LongStrings:
    """Each node sets a string and patches an older one."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.values = {}
        self.random = random.Random(int(os.environ.get("SEED", 1)))
        self.check()

    def check(self):
        for k in NODES:
            new = f"long:{len(self.values)}"
            self.values[new] = self.random.randbytes(40_000)
            old = self.random.choice(list(self.values))
            write(self.cluster.port(k), CONVERTED, [("SET", new, self.values[new]), ("SETRANGE", old, 0, "patch")])
            self.values[old] = b"patch" + self.values[old][5:]
            self.compare(self.cluster.port(k))

    def compare(self, port):
        same(dict(zip(self.values, call(port, CONVERTED, "MGET", *self.values))), self.values)


class OrderedHash:
    """A hash of database 0 that keeps the order of its fields when it becomes a large collection."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.fields = random.Random(1).sample(range(2000), 2000)
        write(cluster.port(1), 0, [("HSET", "ordered", *(word for field in self.fields for word in (field, "v")))])

    def compare(self, port):
        equal(list(map(int, call(port, 0, "HKEYS", "ordered"))), self.fields)

    def check(self):
        for k in NODES:
            self.fields.append(len(self.fields))
            write(self.cluster.port(k), 0, [("HSET", "ordered", self.fields[-1], "v")])
            self.compare(self.cluster.port(k))


class SmallCollections:
    """Releases up to 0.1.0 store a row for each element, and do not count bytes."""
    FIELDS = [b"%030d" % n for n in range(60)]
    WRITES = [("HSET", "small:hash"), ("SADD", "small:set"), ("RPUSH", "small:list"), ("ZADD", "small:zset")]
    READS = [("HGETALL", "small:hash"), ("SMEMBERS", "small:set"), ("LRANGE", "small:list", 0, -1),
             ("ZRANGE", "small:zset", 0, -1, "WITHSCORES")]

    def __init__(self, cluster):
        self.cluster = cluster
        equal(run(cluster.port(1), CHANGED, [(*words, *self.FIELDS) for words in self.WRITES]), [30, 60, 60, 30])
        self.contents = run(cluster.port(1), CHANGED, self.READS)

    def compare(self, port):
        equal(run(port, CHANGED, self.READS), self.contents)

    def check(self):
        for k in NODES:
            self.compare(self.cluster.port(k))

    def finish(self):
        """A write packs each into one row, and the bytes of all old keys are counted like those of new ones."""
        def sizes():
            return run(port, CHANGED, [("MEMORY", "USAGE", key) for _, key in self.WRITES])

        port = self.cluster.port(1)
        with self.cluster.client(1) as client:
            client("SELECT", CHANGED)
            eventually("the count is complete", lambda: client("CW.DATABASE", "INFO")[b"counting"] == 0)
            before = sizes()
            write(port, CHANGED, [("HSET", "small:hash", "x", 1), ("HDEL", "small:hash", "x"),
                                  ("SADD", "small:set", "x"), ("SREM", "small:set", "x"), ("LPUSH", "small:list", "x"),
                                  ("LPOP", "small:list"), ("ZADD", "small:zset", 7, "x"), ("ZREM", "small:zset", "x")])
            self.compare(port)
            assert max(sizes()) < 2000 and min(before) > 3000, (before, sizes())
            for key in client("KEYS", "*"):
                counted = client("CW.DATABASE", "INFO")[b"bytes"]
                client("RESTORE", key, max(client("PTTL", key), 0), client("DUMP", key), "REPLACE")
                equal(client("CW.DATABASE", "INFO")[b"bytes"], counted, key)
