"""Features in use during an upgrade: linearizable databases, mergeable types and publish/subscribe."""
import collections
import itertools
import random
import threading
import time

from lib import Error, Redis, equal, eventually
from load import UNAVAILABLE
from mixed_cluster import NODES

ROUNDS = 3
PAUSE_S = 0.005
MESSAGE_WAIT_S = 2  # a crash may lose a message
LARGE = 20_000      # elements of one command, which a leader logs in several entries

# A command that writes a key, a command that reads it, and the reply to that.
LINEARIZABLE = (
    (("SET", "v", "PXAT", 4_000_000_000_000), ("PEXPIRETIME",), 4_000_000_000_000),
    (("HSET", "a", 1, "b", 2), ("HMGET", "a", "b"), [b"1", b"2"]),
    (("ZADD", 2, "b", 1, "a"), ("ZRANGE", 0, -1), [b"a", b"b"]),
    (("XADD", "1-1", "f", "v"), ("XRANGE", "-", "+"), [[b"1-1", [b"f", b"v"]]]),
    (("RPUSH", *(f"element-{i:08}" for i in range(LARGE))), ("LLEN",), LARGE))
MERGEABLE = (
    (("INCRBY", 7), ("GET",), b"7"),
    (("HSET", "a", 1, "b", 2), ("HMGET", "a", "b"), [b"1", b"2"]),
    (("SADD", "a", "b"), ("SCARD",), 2),
    (("ZADD", 2, "b", 1, "a"), ("ZRANGE", 0, -1), [b"a", b"b"]))


class Values:
    """Each check writes a key of each type, and reads all that were written so far through every node."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.written = []  # (database, key, read command, reply)

    def ask(self, k, database, key, words):
        with self.cluster.client(k) as client:
            client("SELECT", database)
            return client(words[0], key, *words[1:])

    def has_leader(self, k):
        with self.cluster.client(k) as client:
            return client.pipeline([("SELECT", 1), ("EXISTS", "none")]) == ["OK", 0]

    def check(self):
        for k in NODES:
            eventually(f"database 1 answers through node {k}", lambda: self.has_leader(k))
        for database, kinds in ((0, MERGEABLE), (1, LINEARIZABLE)):
            for write, read, reply in kinds:
                key = f"value:{len(self.written)}"
                self.ask(NODES[len(self.written) % len(NODES)], database, key, write)
                self.written.append((database, key, read, reply))
        for k, (database, key, read, reply) in itertools.product(NODES, self.written):
            equal(self.ask(k, database, key, read), reply, f"{read[0]} {key} through node {k}:")


class Traffic(threading.Thread):
    """One client that counts in both kinds of database and publishes, through random nodes."""

    def __init__(self, cluster):
        super().__init__(daemon=True)
        self.cluster = cluster
        self.steps = (self.count_linearizable, self.count_mergeable, *(self.publisher(k) for k in NODES))
        self.tried, self.counted = collections.Counter(), collections.Counter()  # by database
        self.subscribers = {}  # by node; each stays while the other nodes are replaced
        self.serial = itertools.count()
        self.succeeded = collections.Counter()  # (node, step): times
        self.violations = []
        self.stopping = False
        self.start()

    def connect(self, k, timeout):
        return Redis(self.cluster.port(k), timeout=timeout)

    def increment(self, client, database):
        client("SELECT", database)
        self.tried[database] += 1
        value = client("INCR", "traffic")
        assert value <= self.tried[database], f"database {database} counts {value} of {self.tried[database]} commands"
        return value

    def count_linearizable(self, client):
        value = self.increment(client, 1)
        assert value > self.counted[1], f"database 1 counts {value} after {self.counted[1]}"
        self.counted[1] = value

    def count_mergeable(self, client):
        self.increment(client, 0)
        self.counted[0] += 1

    def publisher(self, to):
        def publish(client):
            subscriber = self.subscribers.pop(to, None)
            if subscriber is None:
                subscriber = self.connect(to, MESSAGE_WAIT_S)
                subscriber("SUBSCRIBE", f"news:{to}")
            message = b"%d" % next(self.serial)
            client("PUBLISH", f"news:{to}", message)
            while subscriber.read()[2] != message:  # one that was given up may come late
                pass
            self.subscribers[to] = subscriber
        return publish

    def run(self):
        while not self.stopping:
            k, step = random.choice(sorted(self.cluster.running)), random.choice(self.steps)
            try:
                with self.connect(k, 30) as client:
                    step(client)
                self.succeeded[k, step] += 1
            except OSError:
                pass
            except Exception as error:
                if not (isinstance(error, Error) and str(error).startswith(UNAVAILABLE)):
                    self.violations.append(f"{step.__name__} via node {k}: {error}")
            time.sleep(PAUSE_S)

    def check(self):
        """Wait until every step has worked through every node from now on."""
        goals = {pair: self.succeeded[pair] + ROUNDS for pair in itertools.product(NODES, self.steps)}
        for (k, step), goal in goals.items():
            eventually(f"{step.__name__} works through node {k}",
                       lambda: self.succeeded[k, step] >= goal or self.violations)
        equal(self.violations[:3], [])

    def stop(self):
        self.stopping = True
        self.join()
        equal(self.violations[:3], [])

    def compare(self):
        """After stop(): no acknowledged increment is lost, and none counts twice."""
        for k, database in itertools.product(NODES, (0, 1)):
            with self.cluster.client(k) as client:
                client("SELECT", database)
                value = int(client("GET", "traffic"))
            assert self.counted[database] <= value <= self.tried[database], (database, value, self.counted, self.tried)
