"""Clients that run during the upgrade. Each key has one writer, which sends one command at a time through a
random node, so every reply has exactly one right value."""
import collections
import itertools
import random
import threading
import time

from dataset import DAY_MS, NO_KEY, NO_TTL
from lib import Error, equal, eventually
from mixed_cluster import NODES

WRITERS = 3
KEYS_PER_WRITER = 8
ROUNDS = 5       # of each command through each node, in each state of the cluster
PAUSE_S = 0.002  # between two commands of a writer
# A node may answer so while another one restarts. Any other error is a failure.
UNAVAILABLE = ("NOQUORUM", "TIMEOUT", "UNKNOWN", "CLUSTERDOWN", "LOADING", "BUSY")


class Key:
    """The model of one key. Each command checks its reply and updates the model."""

    def __init__(self, name):
        self.name = name
        self.value = None
        self.deadline = NO_KEY
        self.serial = itertools.count()

    def fresh_value(self):
        return b"%d" % next(self.serial)

    def fresh_deadline(self):
        return int(time.time() * 1000) + DAY_MS + next(self.serial)

    def store(self, value, deadline=NO_TTL):
        self.value, self.deadline = value, NO_KEY if value is None else deadline

    def get(self, client):
        equal(client("GET", self.name), self.value, "value:")
        equal(client("PEXPIRETIME", self.name), self.deadline, "expiry:")

    def set(self, client):
        value = self.fresh_value()
        equal(client("SET", self.name, value), "OK")
        self.store(value)

    def set_with_ttl(self, client):
        value, deadline = self.fresh_value(), self.fresh_deadline()
        equal(client("SET", self.name, value, "PXAT", deadline), "OK")
        self.store(value, deadline)

    def set_keepttl(self, client):
        value = self.fresh_value()
        equal(client("SET", self.name, value, "KEEPTTL"), "OK")
        self.store(value, max(self.deadline, NO_TTL))

    def getset(self, client):
        value = self.fresh_value()
        equal(client("GETSET", self.name, value), self.value)
        self.store(value)

    def delete(self, client):
        equal(client("DEL", self.name), int(self.value is not None))
        self.store(None)

    def getdel(self, client):
        equal(client("GETDEL", self.name), self.value)
        self.store(None)

    def expire(self, client):
        deadline = self.fresh_deadline()
        equal(client("PEXPIREAT", self.name, deadline), int(self.value is not None))
        self.store(self.value, deadline)

    def persist(self, client):
        equal(client("PERSIST", self.name), int(self.deadline > 0))
        self.store(self.value)

    def getex(self, client):
        deadline = self.fresh_deadline()
        equal(client("GETEX", self.name, "PXAT", deadline), self.value)
        self.store(self.value, deadline)

    def cw_put(self, client):
        value = self.fresh_value()
        context = client("CW.GET", self.name)[b"context"]
        client("CW.PUT", self.name, value, *(("CTX", context) if context else ()))
        self.store(value)
        equal(client("CW.GET", self.name)[b"values"], [value], "siblings:")


COMMANDS = (Key.get, Key.set, Key.set_with_ttl, Key.set_keepttl, Key.getset, Key.delete, Key.getdel, Key.expire,
            Key.persist, Key.getex, Key.cw_put)


class Writer(threading.Thread):
    def __init__(self, cluster, number):
        super().__init__(daemon=True)
        self.cluster = cluster
        self.names = (f"load:{number}:{i}" for i in itertools.count())
        self.keys = [Key(next(self.names)) for _ in range(KEYS_PER_WRITER)]
        self.history = collections.defaultdict(lambda: collections.deque(maxlen=6))  # key: its last commands
        self.clients = {}
        self.succeeded = collections.Counter()  # (node, command): times
        self.violations = []
        self.stopping = False

    def run(self):
        while not self.stopping:
            self.step(random.choice(sorted(self.cluster.running)), random.choice(COMMANDS), random.choice(self.keys))
            time.sleep(PAUSE_S)

    def step(self, k, command, key):
        self.history[key].append(f"{command.__name__} via node {k}")
        try:
            if k not in self.clients:
                self.clients[k] = self.cluster.client(k)
            command(key, self.clients[k])
            self.succeeded[k, command] += 1
            return
        except OSError:
            if k in self.clients:
                self.clients.pop(k).close()
        except Exception as error:
            if not (isinstance(error, Error) and str(error).startswith(UNAVAILABLE)):
                self.violations.append(f"{key.name} after {', '.join(self.history[key])}: {error}")
        # The command may still take effect at any time, so the model can no longer judge this key.
        self.keys[self.keys.index(key)] = Key(next(self.names))


class Load:
    def __init__(self, cluster):
        self.writers = [Writer(cluster, number) for number in range(WRITERS)]
        for writer in self.writers:
            writer.start()

    def succeeded(self, k, command):
        return sum(writer.succeeded[k, command] for writer in self.writers)

    def check(self):
        """Wait until every command has worked through every node from now on. No reply so far may be wrong."""
        goals = {pair: self.succeeded(*pair) + ROUNDS for pair in itertools.product(NODES, COMMANDS)}
        for (k, command), goal in goals.items():
            eventually(f"{command.__name__} works through node {k}",
                       lambda: self.succeeded(k, command) >= goal or self.violations())
        wrong = self.violations()
        for writer in self.writers:
            writer.violations = []
        equal(wrong[:3], [], f"{len(wrong)} wrong replies:")

    def violations(self):
        return [text for writer in self.writers for text in writer.violations]

    def stop(self):
        """Returns the models of the keys in use."""
        for writer in self.writers:
            writer.stopping = True
        for writer in self.writers:
            writer.join()
        return [key for writer in self.writers for key in writer.keys]
