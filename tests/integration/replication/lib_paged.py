"""What the tests of paged collections in database 0 share."""
import contextlib
import re
import signal
import threading
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

from lib import TRANSIENT, Cluster, Error, Redis, equal, eventually, kill
from lib_failover import counter

Command = tuple[Any, ...]
OPTIONS = ("partitions=8", "databases=1", "allow_flush=yes", "repair_bandwidth=64mb", "datacenter_bandwidth=0")
PAGED = 600  # members: enough for pages


def run(r: Redis, *commands: Command) -> list[Any]:
    replies: list[Any] = r.pipeline(list(commands), 16)
    equal([reply for reply in replies if isinstance(reply, Error)][:1], [], f"{commands[0][:2]}: errors")
    return replies


def member(i: int) -> bytes:
    return b"member:%08d" % i


def fill(r: Redis, command: str, key: str, count: int = PAGED) -> None:
    """HSET, SADD or ZADD. A member's value or score is its number."""
    def words(i: int) -> Command:
        return (member(i), i) if command == "HSET" else (i, member(i)) if command == "ZADD" else (member(i),)

    for first in range(0, count, 2000):
        r(command, key, *(word for i in range(first, min(first + 2000, count)) for word in words(i)))


def await_replies(r: Redis, commands: list[Command], wanted: list[Any]) -> None:
    with contextlib.suppress(AssertionError):
        eventually("the replies", lambda: r.pipeline(commands) == wanted)
    equal(r.pipeline(commands), wanted, str(commands[0][:2]))


def primaries(r: Redis, key: str) -> dict[int, Any]:
    """The digest at each primary, or None, in the order of the preference list. It repairs nothing."""
    def as_map(reply: Any) -> Any:
        return dict(zip(reply[::2], reply[1::2])) if isinstance(reply, list) else reply or {}

    replicas = map(as_map, as_map(r("CW.EXPLAIN", key))[b"preference"])
    return {int(replica[b"name"][len("node"):]): int(as_map(replica[b"version"]).get(b"digest", "0"), 16) or None
            for replica in replicas if replica[b"role"] == b"primary"}


def await_agreement(r: Redis, *keys: str) -> None:
    def agree(key: str) -> bool:
        digests = set(primaries(r, key).values())
        return len(digests) == 1 and None not in digests

    for key in keys:
        eventually(f"the primaries agree on {key}", lambda: agree(key))


def await_in_sync(cluster: Cluster, k: int, seconds: int = 120) -> None:
    eventually(f"node {k} is in sync",
               lambda: counter(cluster, k, "store_vnodes") > 0 and counter(cluster, k, "store_not_whole") == 0, seconds)


def wipe(cluster: Cluster, k: int) -> None:
    for verb in ("kill", "wipe", "start"):
        cluster.run(verb, k)


def configure(cluster: Cluster, nodes: Iterable[int], key: str, value: str) -> None:
    for k in nodes:
        wanted = cluster.log(k).count("configuration reloaded\n") + cluster.workers
        path = Path(cluster.dir, str(k), "node.conf")
        path.write_text(re.sub(rf"(?m)^{key} = .*$", f"{key} = {value}", path.read_text()))
        kill(cluster.supervisor(k), signal.SIGHUP)
        eventually("the workers reload", lambda: cluster.log(k).count("configuration reloaded\n") >= wanted)


class Writer(threading.Thread):
    """Each transaction adds 20 fields to one of the hashes, and counts them in its field `added`."""
    FIELDS = 20

    def __init__(self, r: Redis, name: str, *keys: str) -> None:
        super().__init__(daemon=True, name=name)
        self.r, self.keys = r, keys
        self.acknowledged = 0
        self.errors: list[str] = []
        self.stopping = threading.Event()
        self.start()

    def run(self) -> None:
        while not self.stopping.wait(0.02):
            n = self.acknowledged + len(self.errors)
            key = self.keys[n % len(self.keys)]
            fields = [word for i in range(self.FIELDS) for word in (f"{self.name}:{n}:{i}", 1)]
            reply = self.r.pipeline([("MULTI",), ("HSET", key, *fields), ("HINCRBY", key, "added", self.FIELDS),
                                     ("EXEC",)])[-1]
            if isinstance(reply, Error):
                self.errors.append(str(reply))
            else:
                self.acknowledged += 1

    def advance(self, count: int = 10) -> None:
        goal = self.acknowledged + count
        eventually(f"{self.name} advances", lambda: self.acknowledged >= goal)


@contextlib.contextmanager
def written(cluster: Cluster, nodes: Iterable[int], *keys: str) -> Iterator[list[Writer]]:
    """Write through these nodes during the block. No acknowledged transaction may be lost, and none may be torn."""
    def totals(r: Redis) -> tuple[int, int]:
        replies = [run(r, ("MULTI",), ("HLEN", key), ("HGET", key, "added"), ("EXEC",))[-1] for key in keys]
        return sum(size - (n is not None) for size, n in replies), sum(int(n or 0) for _, n in replies)

    def added(r: Redis) -> int:
        fields, counted = totals(r)
        equal(fields - before[0], counted - before[1], "new fields")
        return (counted - before[1]) // Writer.FIELDS

    clients = [cluster.redis(k) for k in nodes]
    before = totals(clients[0])
    writers = [Writer(r, f"w{before[1]}-{i}", *keys) for i, r in enumerate(clients)]
    try:
        yield writers
        for writer in writers:
            writer.advance()
    finally:
        for writer in writers:
            writer.stopping.set()
            writer.join()
    least = sum(writer.acknowledged for writer in writers)
    errors = [error for writer in writers for error in writer.errors]
    equal([error for error in errors if not error.startswith(TRANSIENT)], [])
    if errors:
        cluster.require_fault(errors[0])
    for r in clients:
        eventually(f"{least} transactions are visible", lambda: least <= added(r) <= least + len(errors))
