"""What the tests of backup and restore share: the tool, patient clients, and a comparable copy of a database."""
import atexit
import contextlib
import json
import os
import shutil
import subprocess
import tempfile
import threading
from typing import Any, Iterator, Sequence

from lib import BUILD, TRANSIENT, Error, Redis, cluster_at, equal, eventually

Command = Sequence[Any]
MARKER = "clockwise:restore-in-progress"

ROOT = tempfile.mkdtemp(prefix="cw-backup-")
atexit.register(shutil.rmtree, ROOT, ignore_errors=True)
os.environ["XDG_CACHE_HOME"] = os.path.join(ROOT, "cache")  # for the key indexes of archives


def path(name: str) -> str:
    return os.path.join(ROOT, name)


def command_line(port: int, verb: str, *words: str) -> list[str]:
    patience = [] if "--retry-for" in words else ["--retry-for", "90s"]
    return [os.path.join(BUILD, "clockwise"), "-p", str(port), verb, *patience, *words]


def tool(port: int, verb: str, *words: str, status: int = 0, says: str = "", **options: Any) -> str:
    done = subprocess.run(command_line(port, verb, *words), capture_output=True, text=True, timeout=240, **options)
    output: str = done.stdout + done.stderr
    assert done.returncode == status and says in output, f"{verb} {words}: {done.returncode}: {output}"
    return output


@contextlib.contextmanager
def running(port: int, verb: str, *words: str) -> Iterator["subprocess.Popen[str]"]:
    """The tool in the background. It is killed at the end of the block."""
    with subprocess.Popen(command_line(port, verb, *words), stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                          text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def points(archive: str) -> list[Any]:
    """The recovery points, oldest first."""
    listing = subprocess.check_output([os.path.join(BUILD, "clockwise"), "backup", "--list", "--json", archive])
    return list(json.loads(listing)["points"])


def connect(port: int, database: int) -> Redis:
    client = Redis(port, timeout=120)
    equal(client("SELECT", database), "OK")
    return client


def run(port: int, database: int, commands: Sequence[Command]) -> list[Any]:
    """The replies to commands that may be repeated after a fault. Errors that are not TRANSIENT are replies."""
    def attempt() -> list[list[Any]]:
        with connect(port, database) as client:
            replies = client.pipeline(commands)
        errors = [r for r in replies if isinstance(r, Error) and str(r).startswith(TRANSIENT)]
        for error in set(map(str, errors)):
            cluster_at(port).require_fault(error)
        return [] if errors else [replies]
    replies: list[Any] = eventually(f"replies from database {database}", attempt)[0]
    return replies


def call(port: int, database: int, *words: Any) -> Any:
    return run(port, database, [words])[0]


def write(port: int, database: int, commands: Sequence[Command]) -> None:
    errors = [reply for reply in run(port, database, commands) if isinstance(reply, Error)]
    equal(errors[:1], [])


def stored_keys(port: int) -> int:
    """The keys in this node's replicas of database 0, also while a restore keeps clients out."""
    with Redis(port) as client:
        return int(client.info("keyspace").get("db0", "keys=0").split(",")[0].removeprefix("keys="))


def shard(port: int, database: int, count: int) -> None:
    line = [os.path.join(BUILD, "clockwise"), "-p", str(port), "database", "shard", str(database), str(count)]

    def attempt() -> bool:
        done = subprocess.run(line, capture_output=True, text=True, timeout=240)
        if done.returncode != 0:
            cluster_at(port).require_fault(done.stderr.strip())
        return done.returncode == 0
    eventually(f"database {database} has {count} shards", attempt, 240)


def without_active_time(reply: Any) -> Any:
    """Release 0.1.0 lacks that field."""
    if not isinstance(reply, list):
        return reply
    if reply[4:5] == [b"active-time"]:
        return reply[:4] + reply[6:]
    return [without_active_time(part) for part in reply]


def stream(port: int, database: int, key: bytes) -> Any:
    return without_active_time(call(port, database, "XINFO", "STREAM", key, "FULL", "COUNT", 0))


def contents(port: int, database: int) -> dict[bytes, Any]:
    """{key: (type, value, expiry)} of a linearizable database."""
    keys = call(port, database, "KEYS", "*")
    types = run(port, database, [("TYPE", key) for key in keys])
    reads = {"string": ("GET",), "list": ("LRANGE", 0, -1), "set": ("SMEMBERS",), "hash": ("HGETALL",),
             "zset": ("ZRANGE", 0, -1, "WITHSCORES"), "stream": ("TYPE",)}
    values = run(port, database, [(reads[t][0], key, *reads[t][1:]) for key, t in zip(keys, types)])
    expiries = run(port, database, [("PEXPIRETIME", key) for key in keys])
    equal([value for value in values if isinstance(value, Error)], [])
    return {key: (t, stream(port, database, key) if t == "stream" else value, expiry)
            for key, t, value, expiry in zip(keys, types, values, expiries)}


def siblings(port: int, keys: Sequence[Any]) -> dict[Any, Any]:
    """{key: (all values, what GET returns, expiry)} of an available database 0."""
    replies = run(port, 0, [(verb, key) for key in keys for verb in ("CW.GET", "GET", "PEXPIRETIME")])
    return {key: (sorted(replies[3 * i][3]), replies[3 * i + 1], replies[3 * i + 2]) for i, key in enumerate(keys)}


def same(got: dict[Any, Any], want: dict[Any, Any]) -> None:
    wrong = [key for key in {*got, *want} if got.get(key) != want.get(key)]
    assert not wrong, f"{len(wrong)} keys differ: {wrong[0]!r:.80} is {got.get(wrong[0])!r:.300}, " \
                      f"not {want.get(wrong[0])!r:.300}"


def revision(port: int, database: int) -> int:
    number: int = call(port, 0, "CW.RESTORE", "DATABASE", database, "STATUS")[1]
    return number


class Ledger(threading.Thread):
    """Runs numbered transactions, each of which changes rows all over a database. The state after any number of
    them can be computed, so a copy that mixes two moments is found out."""
    SLOTS = 6000

    def __init__(self, port: int, database: int) -> None:
        super().__init__(daemon=True)
        write(port, database, [("SET", f"slot:{i}", self.value(0)) for i in range(self.SLOTS)])
        self.client = connect(port, database)
        self.stopping = threading.Event()
        self.acknowledged = 0
        self.error: BaseException | None = None

    @staticmethod
    def value(n: int) -> bytes:
        return b"%0150d" % n

    @classmethod
    def slots(cls, n: int) -> tuple[str, str]:
        return f"slot:{n * 7 % cls.SLOTS}", f"slot:{(n * 13 + 1) % cls.SLOTS}"

    def transaction(self, n: int) -> list[Command]:
        written, deleted = self.slots(n)
        return [("MULTI",), ("INCR", "count"), ("RPUSH", "log", n), ("LTRIM", "log", -500, -1),
                ("SET", written, self.value(n), "PXAT", 4 * 10**12 + n), ("DEL", deleted),
                ("ZADD", "scores", n, n % 300), ("SET", "large", b"%09d" % n * 1000), ("EXEC",)]

    def run(self) -> None:
        try:
            while not self.stopping.wait(0.002):
                replies = self.client.pipeline(self.transaction(self.acknowledged + 1))
                # Inside a transaction that timed out, the count tells whether it took effect.
                count = replies[-1][0] if isinstance(replies[-1], list) else self.count()
                assert count in (self.acknowledged, self.acknowledged + 1), replies[-1]
                self.acknowledged = count
        except Exception as error:
            self.error = error

    def count(self) -> int:
        reply = eventually("the count", lambda: [r for r in self.client.pipeline([("GET", "count")])
                                                 if not isinstance(r, Error)])
        return int(reply[0] or 0)

    def __enter__(self) -> "Ledger":
        self.start()
        eventually("the ledger has grown", lambda: self.acknowledged > 100 or self.error)
        return self

    def __exit__(self, *_: object) -> None:
        self.stopping.set()
        self.join()
        self.client.close()
        if self.error is not None:
            raise self.error

    @classmethod
    def check(cls, port: int, database: int, at_least: int) -> None:
        got = contents(port, database)
        count = int(got[b"count"][1])
        assert count >= at_least, (count, at_least)
        want: dict[bytes, Any] = {b"slot:%d" % i: ("string", cls.value(0), -1) for i in range(cls.SLOTS)}
        for n in range(1, count + 1):
            written, deleted = cls.slots(n)
            want[written.encode()] = ("string", cls.value(n), 4 * 10**12 + n)
            want.pop(deleted.encode(), None)
        recent = range(max(1, count - 299), count + 1)
        want[b"count"] = ("string", b"%d" % count, -1)
        want[b"large"] = ("string", b"%09d" % count * 1000, -1)
        want[b"log"] = ("list", [b"%d" % n for n in range(max(1, count - 499), count + 1)], -1)
        want[b"scores"] = ("zset", [b"%d" % x for n in recent for x in (n % 300, n)], -1)
        same(got, want)
