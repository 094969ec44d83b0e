"""The change stream of database 1. Writers change a few keys, while readers move between nodes and replay the stream.

Each page must continue the one before. A counter must pass through every value once, and the two keys of a transaction
must be equal after each page. In the end, each reader's copy must equal the database.
"""
import contextlib
import itertools
import random
import threading
from collections.abc import Callable, Iterator
from typing import Any

from checks import wait
from locks import PAUSE_S, Roamer, Unanswered
from nodes import Nodes
from report import Report

PATTERN = "changes:*"
COUNTER, LIST, HASH, LEFT, RIGHT = (b"changes:" + name for name in (b"counter", b"list", b"hash", b"left", b"right"))
WRITERS = READERS = 2
KEYS = 8
BLOCK_MS = (1, 50, 500)
COUNTS = (1, 3, 1000)
BOTH = "redis.call('SET', KEYS[1], ARGV[1]) return redis.call('SET', KEYS[2], ARGV[1])"


class Replay:
    """A copy of the keys, built from pages of CW.CHANGES."""

    def __init__(self, revision: int) -> None:
        self.revision = revision
        self.keys: dict[bytes, Any] = {}
        self.changes = 0

    def take(self, page: list[Any]) -> Iterator[str]:
        """Apply a page. Yields the rules that it breaks."""
        following, changes = page
        revisions = [self.revision, *(change[0] for change in changes), following]
        if revisions != sorted(revisions) or (changes and changes[0][0] == self.revision):
            yield "changes out of order"
        for _, key, operation, *arguments in changes:
            if key == COUNTER and arguments[:1] != [b"%d" % (int(self.keys.get(COUNTER, 0)) + 1)]:
                yield "change missed or repeated"
            self.apply(key, operation, arguments)
        if self.keys.get(LEFT) != self.keys.get(RIGHT):
            yield "transaction split"
        self.revision = following
        self.changes += len(changes)

    def apply(self, key: bytes, operation: bytes, arguments: list[bytes]) -> None:
        if operation == b"set":
            self.keys[key] = arguments[0]
        elif operation in (b"del", b"expired"):
            self.keys.pop(key, None)
        elif operation == b"rpush":
            self.keys.setdefault(key, []).extend(arguments)
        elif operation == b"lpop":
            del self.keys.get(key, [])[:int(arguments[0])]
        elif operation == b"hset":
            self.keys.setdefault(key, {}).update(zip(arguments[::2], arguments[1::2]))
        elif operation == b"hdel":
            for field in arguments:
                self.keys.get(key, {}).pop(field, None)
        elif operation not in (b"pexpireat", b"persist", b"touch"):
            raise ValueError(f"unexpected operation {operation!r} on {key!r}")

    def differences(self, state: dict[bytes, Any]) -> list[str]:
        return [f"{key!r}: replayed {self.keys.get(key)!r}, stored {state.get(key)!r}"
                for key in sorted({*self.keys, *state}) if self.keys.get(key) != state.get(key)]


class ChangeLoad:
    """Create it before any client writes a key that matches PATTERN."""

    def __init__(self, nodes: Nodes, report: Report, seed: int) -> None:
        self.nodes, self.report, self.seed = nodes, report, seed
        self.serial = itertools.count()
        self.writers_stop, self.readers_stop = threading.Event(), threading.Event()
        self.call = Roamer(nodes, report, "changes", f"{seed} changes")
        self.replays: list[Replay] = []
        self.writers: list[threading.Thread] = []
        self.readers: list[threading.Thread] = []
        if wait(self.find_start):
            raise AssertionError("database 1 does not answer CW.REVISION")

    def find_start(self) -> bool:
        """Returns true while it has no answer."""
        with contextlib.suppress(Unanswered):
            start = self.call("CW.REVISION")
            self.replays = [Replay(start) for _ in range(READERS)]
        return not self.replays

    def start(self) -> None:
        self.writers = [self.spawn("writer", number, self.write, self.writers_stop) for number in range(WRITERS)]
        self.readers = [self.spawn("reader", number, self.read, self.readers_stop) for number in range(READERS)]

    def stop(self) -> None:
        """The readers go on until check()."""
        self.writers_stop.set()
        for thread in self.writers:
            thread.join()

    def spawn(self, role: str, number: int, step: Callable[[Roamer, int, random.Random], None],
              stop: threading.Event) -> threading.Thread:
        seed = f"{self.seed} changes {role} {number}"
        choices = random.Random(seed)

        def run() -> None:
            with contextlib.closing(Roamer(self.nodes, self.report, "changes", f"{seed} nodes")) as call:
                while not stop.wait(choices.choice((0, PAUSE_S))):
                    try:
                        step(call, number, choices)
                    except Unanswered:
                        pass
                    except Exception as error:
                        self.report.violation("strange answer", f"{role} {number} of the change stream: {error!r}")
                        return

        thread = threading.Thread(target=run, daemon=True)
        thread.start()
        return thread

    def write(self, call: Roamer, _: int, choices: random.Random) -> None:
        value, small = next(self.serial), choices.randrange(KEYS)
        key = f"changes:string:{small}"
        call(*choices.choice((
            ("INCR", COUNTER), ("INCR", COUNTER), ("EVAL", BOTH, 2, LEFT, RIGHT, value), ("RPUSH", LIST, value),
            ("LPOP", LIST), ("HSET", HASH, small, value), ("HDEL", HASH, small), ("SET", key, value),
            ("SET", key, value, "PX", 100), ("DEL", key))))

    def read(self, call: Roamer, number: int, choices: random.Random) -> None:
        replay = self.replays[number]
        after = replay.revision
        page = call("CW.CHANGES", after, "MATCH", PATTERN, "COUNT", choices.choice(COUNTS),
                    "BLOCK", choices.choice(BLOCK_MS))
        for rule in replay.take(page):
            self.report.violation(rule, f"reader {number} after revision {after}", [repr(page)])

    def differences(self) -> list[str]:
        try:
            state = {key: self.call(*{LIST: ("LRANGE", key, 0, -1), HASH: ("HGETALL", key)}.get(key, ("GET", key)))
                     for key in self.call("KEYS", PATTERN)}
        except Unanswered:
            return ["no answer"]
        return [line for replay in self.replays for line in replay.differences(state)]

    def check(self) -> None:
        left = wait(self.differences)
        self.readers_stop.set()
        for thread in self.readers:
            thread.join()
        self.call.close()
        self.report.say(f"change stream: each reader has replayed {self.replays[0].changes} changes")
        if left:
            self.report.violation("replay differs", "a reader's copy is not the database", left)
        if self.replays[0].changes == 0:
            self.report.violation("no progress", "the change stream was empty")
