"""A writer of numbered steps, and a model of its database after each."""
import bisect
import random
import threading
import time
from typing import Any

from lib import TRANSIENT, Cluster, Error, Redis, eventually
from lib_backup import Command, connect, run, same

State = dict[bytes, tuple[str, Any, int]]  # the type, the value and the expiry; no value is ever changed in place
FAR_MS = 4 * 10**12


class Model:
    """A step of database 0 is idempotent and changes each key once, because it is no transaction."""

    def __init__(self, seed: int, linearizable: bool) -> None:
        self.random, self.linearizable = random.Random(seed), linearizable
        self.keys: State = {}
        self.serial = 0

    def name(self, prefix: str, count: int = 4) -> bytes:
        return f"{prefix}:{self.random.randrange(count)}".encode()

    def members(self) -> list[bytes]:
        return [b"member:%d" % i for i in self.random.sample(range(900), self.random.choice((1, 1, 1, 3, 3, 200)))]

    def get(self, key: bytes, empty: Any) -> Any:
        return self.keys[key][1] if key in self.keys else empty

    def put(self, key: bytes, kind: str, value: Any) -> None:
        expiry = self.keys.pop(key, (kind, None, -1))[2]
        if value:
            self.keys[key] = (kind, value, expiry)

    def fill(self) -> list[Command]:
        """Enough data that the changes seldom outweigh the full copy."""
        values = {b"fixed:%d" % i: self.random.randbytes(3000) for i in range(200)}
        self.keys.update({key: ("string", value, -1) for key, value in values.items()})
        return [("SET", *pair) for pair in values.items()]

    def flush(self) -> list[Command]:
        self.keys = {}
        return [("FLUSHDB",)]

    def set_string(self) -> list[Command]:
        key, expiry = self.name("string", 12), self.random.choice((-1, FAR_MS + self.serial))
        self.keys[key] = ("string", b"%08d" % self.serial * self.random.choice((1, 1, 1, 9, 600, 5000)), expiry)
        return [("SET", key, self.keys[key][1], *(("PXAT", expiry) if expiry > 0 else ()))]

    def delete(self) -> list[Command]:
        key = self.name(self.random.choice(("string", "hash", "set", "zset", "list", "stream")), 12)
        self.keys.pop(key, None)
        return [("DEL", key)]

    def change_collection(self) -> list[Command]:
        kind, add, remove = self.random.choice(
            (("hash", "HSET", "HDEL"), ("set", "SADD", "SREM"), ("zset", "ZADD", "ZREM")))
        key, members, value = self.name(kind), self.members(), b"" if kind == "set" else b"%d" % self.serial
        if self.random.random() < 0.3:
            self.put(key, kind, {member: old for member, old in self.get(key, {}).items() if member not in members})
            return [(remove, key, *members)]
        self.put(key, kind, self.get(key, {}) | dict.fromkeys(members, value))
        items = [{"hash": (member, value), "set": (member,), "zset": (value, member)}[kind] for member in members]
        return [(add, key, *(word for item in items for word in item))]

    def overwrite_range(self) -> list[Command]:
        key, at = self.name("string", 12), self.random.randrange(45000)
        old = self.get(key, b"").ljust(at, b"\0")
        self.put(key, "string", old[:at] + b"patch" + old[at + 5:])
        return [("SETRANGE", key, at, "patch")]

    def push(self) -> list[Command]:
        key, members, kept = self.name("list"), self.members(), self.random.choice((5, 600, 600, 600))
        self.put(key, "list", (self.get(key, []) + members)[-kept:])
        return [("RPUSH", key, *members), ("LTRIM", key, -kept, -1)]

    def deliver(self) -> list[Command]:
        key, entry = self.name("stream"), b"%d-0" % self.serial
        create: list[Command] = [] if key in self.keys else [("XGROUP", "CREATE", key, "group", 0, "MKSTREAM")]
        entries, pending = self.get(key, ([], []))
        self.put(key, "stream", ([*entries, [entry, [b"field", entry]]][-20:], [*pending[-3:], entry]))
        return [*create, ("XADD", key, "MAXLEN", 20, entry, "field", entry),
                ("XREADGROUP", "GROUP", "group", "consumer", "STREAMS", key, ">"),
                ("XACK", key, "group", "0-1", *pending[:-3])]

    def rename(self) -> list[Command]:
        kind = self.random.choice(("string", "hash", "set", "zset", "list", "stream"))
        old, new = self.name(kind), self.name(kind, 12)
        if old not in self.keys:
            return []
        self.keys[new] = self.keys.pop(old)
        return [("RENAME", old, new)]

    def change(self) -> list[Command]:
        changes = [self.set_string, self.delete, self.change_collection, self.change_collection]
        if self.linearizable:
            changes += [self.overwrite_range, self.push, self.deliver, self.rename]
        commands: list[Command] = []
        for change in self.random.choices(changes, k=3 if self.linearizable else 1):
            self.serial += 1
            commands += change()
        return commands


def read_value(client: Redis, key: bytes, kind: str) -> Any:
    if kind in ("hash", "zset"):
        flat = client("HGETALL", key) if kind == "hash" else client("ZRANGE", key, 0, -1, "WITHSCORES")
        return dict(zip(flat[::2], flat[1::2]))
    if kind == "set":
        return dict.fromkeys(client("SMEMBERS", key), b"")
    if kind == "stream":
        return client("XRANGE", key, "-", "+"), [row[0] for row in client("XPENDING", key, "group", "-", "+", 99)]
    return client("LRANGE", key, 0, -1) if kind == "list" else client("GET", key)


def read_state(port: int, database: int) -> State:
    with connect(port, database) as client:
        cursor, keys = client("SCAN", 0, "COUNT", 1000)
        while cursor != b"0":
            cursor, more = client("SCAN", cursor, "COUNT", 1000)
            keys += more
        kinds = run(port, database, [("TYPE", key) for key in keys])
        return {key: (kind, read_value(client, key, kind), client("PEXPIRETIME", key))
                for key, kind in zip(keys, kinds)}


class Writer(threading.Thread):
    """It repeats each step until a node acknowledges it.
    In a linearizable database, the key `step` makes that take effect once."""

    def __init__(self, cluster: Cluster, nodes: int, database: int, seed: int) -> None:
        super().__init__(daemon=True)
        self.ports, self.database = [cluster.port(k + 1) for k in range(nodes)], database
        self.model = Model(seed * 16 + database, database > 0)
        self.planned = [self.model.fill]
        self.states: list[State] = [{}]
        self.sent_ms: list[float] = []
        self.acknowledged_ms: list[float] = []
        self.stopping = threading.Event()
        self.error: Exception | None = None

    def attempt(self, step: int, commands: list[Command]) -> bool:
        self.ports.append(self.ports.pop(0))
        with connect(self.ports[0], self.database) as client:
            if self.database > 0:
                watched, done = client.pipeline([("WATCH", "step"), ("GET", "step")])
                if watched != "OK" or isinstance(done, Error) or int(done or 0) == step:
                    return bool(done == b"%d" % step)
                commands = [("MULTI",), *commands, ("SET", "step", step), ("EXEC",)]
            replies = client.pipeline(commands)
        errors = [reply for reply in replies if isinstance(reply, Error)]
        assert all(str(error).startswith(TRANSIENT) for error in errors), errors
        return not errors and replies[-1] is not None

    def attempt_unless_down(self, commands: list[Command]) -> bool:
        try:
            return self.attempt(len(self.sent_ms), commands)
        except (OSError, EOFError):
            return False

    def run(self) -> None:
        try:
            while not self.stopping.wait(0.02):
                commands = (self.planned.pop(0) if self.planned else self.model.change)()
                self.states.append(dict(self.model.keys))
                self.sent_ms.append(time.time() * 1000)
                eventually(f"a step in database {self.database}", lambda: self.attempt_unless_down(commands), 240)
                self.acknowledged_ms.append(time.time() * 1000)
        except Exception as error:
            self.error = error

    def advance(self, steps: int) -> None:
        goal = len(self.sent_ms) + steps
        eventually(f"database {self.database} takes writes",
                   lambda: len(self.acknowledged_ms) >= goal or self.error, 240)
        if self.error is not None:
            raise self.error

    def check(self, got: State, after_ms: float, before_ms: float) -> None:
        """A linearizable database is as it was at one moment between these times. In database 0, each key is."""
        first, last = bisect.bisect(self.acknowledged_ms, after_ms), bisect.bisect(self.sent_ms, before_ms)
        if self.database > 0:
            step = int(got.pop(b"step")[1]) if b"step" in got else 0
            assert first <= step <= last, f"database {self.database} is at step {step}, not at {first} to {last}"
            same(got, self.states[step])
            return
        for key in {*got, *self.states[first]}:
            assert any(got.get(key) == state.get(key) for state in self.states[first:last + 1]), \
                f"{key!r} is {got.get(key)!r:.200}, which it never was in steps {first} to {last}"
