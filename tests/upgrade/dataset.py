"""Keys in every state that a node stores, written once and compared after each step of the upgrade."""
import random
import time

from lib import Error, equal

DAY_MS = 86_400_000
NO_TTL, NO_KEY = -1, -2
COPIES = 8           # keys of each kind, so that each kind reaches several partitions
SAVED_CONTEXTS = 16  # at least one for each later step


class Dataset:
    def __init__(self, name, client):
        self.name = name
        self.expected = {}  # key: (sibling values, oldest first; PEXPIRETIME)
        self.contexts = []  # (key, a context that covers the older of its two siblings)
        self.requests = []  # CW.PUT commands with an ID, which have been carried out
        deadline = int(time.time() * 1000) + DAY_MS
        for i in range(COPIES):
            self.write_values(client, i)
            self.write_ttls(client, i, deadline + i)
            self.write_tombstones(client, i)
        for i in range(SAVED_CONTEXTS):
            self.write_siblings(client, i)

    def key(self, kind, i, values, deadline=NO_TTL):
        """Name a key and record the state in which the caller leaves it."""
        key = f"{self.name}:{kind}:{i}"
        self.expected[key] = (values, deadline if values else NO_KEY)
        return key

    def write_values(self, client, i):
        value = random.Random(i).randbytes((0, 1, 100, 5000, 100_000)[i % 5])
        key = self.key("plain", i, [value])
        client("SET", key, "overwritten")
        client("SET", key, value)
        request = ("CW.PUT", self.key("request", i, [b"once"]), "once", "ID", f"{self.name}-{i}")
        client(*request)
        self.requests.append(request)

    def write_ttls(self, client, i, deadline):
        client("SET", self.key("ttl", i, [b"v"], deadline), "v", "PXAT", deadline)
        key = self.key("ttl-added", i, [b"v"], deadline)
        client("SET", key, "v")
        equal(client("PEXPIREAT", key, deadline), 1, key)
        key = self.key("ttl-removed", i, [b"v"])
        client("SET", key, "v", "PXAT", deadline)
        equal(client("PERSIST", key), 1, key)
        key = self.key("expired", i, [])
        client("SET", key, "v", "PX", 1)

    def write_tombstones(self, client, i):
        key = self.key("deleted", i, [])
        client("SET", key, "v")
        equal(client("DEL", key), 1, key)
        key = self.key("deleted-by-context", i, [])
        client("CW.DEL", key, "CTX", client("CW.PUT", key, "v")[b"context"])

    def write_siblings(self, client, i):
        key = self.key("siblings", i, [b"first", b"second"])
        self.contexts.append((key, client("CW.PUT", key, "first")[b"context"]))
        client("CW.PUT", key, "second")

    def use_saved_context(self, client):
        """A context still supersedes what it covered when it was issued, and nothing else."""
        key, context = self.contexts.pop()
        client("CW.PUT", key, "third", "CTX", context)
        self.expected[key] = ([b"second", b"third"], NO_TTL)

    def retry_request(self, client):
        """A repeated ID adds no sibling."""
        client(*random.choice(self.requests))

    def compare(self, client, *quorum):
        """quorum: options of CW.GET."""
        commands = [command for key in self.expected
                    for command in (("CW.GET", key, *quorum), ("GET", key), ("PEXPIRETIME", key))]
        replies = iter(client.pipeline(commands))
        for key, (values, deadline) in self.expected.items():
            siblings, value, ttl = next(replies), next(replies), next(replies)
            if isinstance(siblings, Error):
                raise AssertionError(f"CW.GET {key}: {siblings}")
            equal(sorted(siblings[b"values"]), sorted(values), f"CW.GET {key}:")
            equal(value, values[-1] if values else None, f"GET {key}:")
            equal(ttl, deadline, f"PEXPIRETIME {key}:")
