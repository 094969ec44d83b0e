"""scripts/bench sizes: each workload at one size and at ten times that size. README.md describes the method."""
import contextlib
import os
import resource
import threading
import time
from argparse import Namespace
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from empty import scheduled
from lib import Error, Redis, despite_deletions
from linearizable import Report, running
from systems import Clockwise, wait_for

FLOOR = 3.0
MIB = 1 << 20
BATCH = 1000
SAMPLE_S = 0.1
QUIET_S = 1.5  # a replica flushes when it has been idle for a second
QUIET_SHARE = 0.05  # of a core
MOVE_DUE = """
local due = redis.call('ZRANGEBYSCORE', KEYS[1], '-inf', '+inf')
redis.call('ZREMRANGEBYRANK', KEYS[1], 0, -1)
for first = 1, #due, 100 do redis.call('RPUSH', KEYS[2], unpack(due, first, math.min(first + 99, #due))) end
return #due"""

Words = tuple[Any, ...]


class Run:
    """One workload on a fresh cluster of three nodes."""

    def __init__(self, system: Clockwise) -> None:
        self.system, self.port = system, int(system.targets[0].split(":")[1])
        self.call = self.connect()
        self.cost_us = 0.0
        wait_for("a leader", lambda: self.call.pipeline([("DBSIZE",)]) == [0])
        self.revision = -1  # fresh nodes are busy too

    def connect(self, database: int = 1) -> Redis:
        client = Redis(self.port, timeout=600)
        client("SELECT", database)
        return client

    def send(self, commands: Iterable[Words], client: Redis | None = None, window: int = 20) -> list[Any]:
        replies: list[Any] = (client or self.call).pipeline(list(commands), window)
        for reply in replies:
            if isinstance(reply, Error):
                raise reply
        return replies

    def fill(self, head: Words, count: int, words: Callable[[int], Words]) -> None:
        for first in range(0, count, 20 * BATCH):
            self.send((*head, *(word for i in range(at, min(at + BATCH, count)) for word in words(i)))
                      for at in range(first, min(first + 20 * BATCH, count), BATCH))

    def cpu_ns(self) -> int:
        """The nodes' CPU time so far. After writes, it includes the flushes and sweeps that they cause."""
        last, self.revision = self.revision, self.call("CW.REVISION")
        while True:
            used = scheduled(self.system)[0]
            if self.revision == last:
                return used
            time.sleep(QUIET_S)
            if scheduled(self.system)[0] - used < QUIET_SHARE * QUIET_S * 1e9:
                return used

    @contextlib.contextmanager
    def measured(self, elements: int) -> Iterator[None]:
        self.cpu_ns()
        before = scheduled(self.system)[0]
        yield
        self.cost_us = (self.cpu_ns() - before) / 1000 / elements

    def once(self, elements: int, words: Words, right: Callable[[Any], bool]) -> None:
        with self.measured(elements):
            reply = self.call(*words)
        if not right(reply):
            raise Error(f"{words[0]} has a wrong reply: {str(reply)[:80]}")

    def block(self, count: int, words: Callable[[int], Words]) -> list[Redis]:
        clients = [self.connect() for _ in range(count)]
        for i, client in enumerate(clients):
            client.send(*words(i))
        wait_for("blocked clients", lambda: int(self.call.info("clients")["blocked_clients"]) == count)
        return clients


def trim(run: Run, n: int) -> None:
    run.fill(("ZADD", "z"), n, lambda i: (i, f"member:{i}"))
    run.once(n, ("ZREMRANGEBYSCORE", "z", "-inf", n // 2 - 1), lambda reply: reply == n // 2)


def store(run: Run, n: int) -> None:
    run.fill(("SADD", "s"), n, lambda i: (f"member:{i}",))
    run.once(n, ("ZUNIONSTORE", "z", 1, "s"), lambda reply: reply == n)


def keys_among(run: Run, n: int, value: bytes) -> None:
    run.fill(("MSET",), n, lambda i: (f"page:{i}", value))
    run.once(n, ("KEYS", "page:7"), lambda reply: reply == [b"page:7"])


def transaction(run: Run, n: int) -> None:
    with run.measured(n):
        run.send([("MULTI",), *(("SET", i, os.urandom(1 << 17)) for i in range(n)), ("EXEC",)], window=n + 2)


def large_reply(run: Run, n: int) -> None:
    run.send(("SET", i, os.urandom(1 << 17)) for i in range(n))
    run.once(n, ("MGET", *range(n)), lambda reply: all(len(value) == 1 << 17 for value in reply))


def string(run: Run, n: int) -> None:
    value = os.urandom(n << 10)
    with run.measured(n):
        right = run.send([("SET", "k", value), ("GET", "k")])[1] == value
    if not right:
        raise Error("GET has a wrong reply")


def setbit(run: Run, n: int) -> None:
    run.once(n // 8192, ("SETBIT", "k", n, 1), lambda reply: reply == 0)


def due_jobs(run: Run, n: int) -> None:
    run.fill(("ZADD", "delayed"), n, lambda i: (i, os.urandom(100).hex()))
    run.once(n, ("EVAL", MOVE_DUE, 2, "delayed", "ready"), lambda reply: reply == n)


def similar_strings(run: Run, n: int) -> None:
    run.fill(("RPUSH", "jobs"), n, lambda i: (f'{{"class": "Mail", "args": [{10**6 + i}], "text": "{"x" * 300}"}}',))
    run.once(n, ("EVAL", "return #redis.call('LRANGE', KEYS[1], 0, -1)", 1, "jobs"), lambda reply: reply == n)


def scan_after_deletes(run: Run, n: int) -> None:
    run.fill(("MSET",), n + 20, lambda i: (i, 1))
    run.fill(("DEL",), n, lambda i: (i,))
    with run.measured(5000):
        run.send([("SCAN", 0, "COUNT", 100)] * 5000)


def pending_after_acks(run: Run, n: int) -> None:
    run.call("XGROUP", "CREATE", "x", "g", 0, "MKSTREAM")
    for first in range(1, n + 1, BATCH):
        ids = range(first, first + BATCH)
        run.send([*(("XADD", "x", i, "f", 1) for i in ids), ("XREADGROUP", "GROUP", "g", "c", "STREAMS", "x", ">"),
                  ("XACK", "x", "g", *ids)], window=BATCH + 2)
    with run.measured(20000):
        run.send([("XPENDING", "x", "g", "-", "+", 10)] * 20000)


def overwrite(run: Run, n: int) -> None:
    value = os.urandom(4 * MIB)
    with run.measured(n):
        run.send([("SET", "report", value)] * n, window=1)


def stream_trim(run: Run, n: int) -> None:
    with run.measured(n):
        for _ in range(n // BATCH):
            run.send([("XADD", "x", "*", "body", "x" * 1000)] * BATCH, window=BATCH)
        run.call("XTRIM", "x", "MAXLEN", 10)


def readers(run: Run, n: int) -> None:
    clients = run.block(n, lambda _: ("XREAD", "BLOCK", 0, "STREAMS", "x", "$"))
    with run.measured(n):
        run.call("XADD", "x", "*", "body", "x" * 20000)
        for client in clients:
            client.read()


def consumers(run: Run, n: int) -> None:
    run.call("XGROUP", "CREATE", "x", "g", 0, "MKSTREAM")
    clients = run.block(n, lambda i: ("XREADGROUP", "GROUP", "g", i, "BLOCK", 0, "STREAMS", "x", ">"))
    with run.measured(200):
        run.send([("XADD", "x", "*", "f", 1)] * 200, window=1)
    for client in clients:
        client.close()


def busy_databases(run: Run, n: int) -> None:
    def write(database: int) -> None:
        client = run.connect(database)
        for first in range(0, n // 15, 100):
            client("MSET", *(word for i in range(first, first + 100) for word in (i, b"x" * 3000)))

    with run.measured(n), ThreadPoolExecutor(15) as pool:
        list(pool.map(write, range(1, 16)))


def scoreboard(run: Run, n: int) -> None:
    client = run.connect(0)
    with run.measured(n):
        for _ in range(n // 2000):
            for _ in range(20):
                run.send([("MULTI",), *(("ZINCRBY", "z", 1, os.urandom(32).hex()) for _ in range(100)), ("EXEC",)],
                         client, window=102)
            client("DEL", "z")


# By name: the workload, its larger size, and what the size counts. After a semicolon: what the cost is for instead.
ROWS: dict[str, tuple[Callable[[Run, int], None], int, str]] = {
    "trim": (trim, 1_000_000, "members"),
    "store": (store, 500_000, "members"),
    "keys": (lambda run, n: keys_among(run, n, b"v"), 2_000_000, "keys"),
    "keys-4k": (lambda run, n: keys_among(run, n, b"x" * 4000), 50_000, "keys"),
    "transaction": (transaction, 1020, "values of 128 KiB"),
    "reply": (large_reply, 1020, "values of 128 KiB"),
    "string": (string, 65_530, "KiB"),
    "setbit": (setbit, 100_000_000, "bits; per KiB"),
    "due-jobs": (due_jobs, 100_000, "jobs"),
    "similar-strings": (similar_strings, 100_000, "strings"),
    "scan-deleted": (scan_after_deletes, 300_000, "deletes; per SCAN"),
    "pending-acked": (pending_after_acks, 100_000, "XACKs; per XPENDING"),
    "overwrite": (overwrite, 100, "values of 4 MiB"),
    "stream-trim": (stream_trim, 100_000, "entries"),
    "stream-readers": (readers, 5000, "clients"),
    "consumers": (consumers, 5000, "clients; per XADD"),
    "busy-databases": (busy_databases, 150_000, "values of 3 KB"),
    "scoreboard": (scoreboard, 160_000, "increments")}


def anonymous_bytes(pid: int) -> int:
    """smaps_rollup would walk the page tables, which costs as much as some workloads."""
    with contextlib.suppress(OSError), open(f"/proc/{pid}/status") as status:
        return sum(int(line.split()[1]) << 10 for line in status if line.startswith("RssAnon:"))
    return 0


def measure(workload: Callable[[Run, int], None], size: int) -> dict[str, float]:
    base, done, peak = Clockwise.base, threading.Event(), 0

    def watch_memory() -> None:
        nonlocal peak
        nodes = [system.pids([k]) for k in (1, 2, 3)]
        while True:
            peak = max(peak, *(sum(map(anonymous_bytes, pids)) for pids in nodes))
            if done.wait(SAMPLE_S):
                return

    with running(Clockwise("clockwise", 3, 1)) as system:
        Clockwise.base = base  # the next cluster can have the same ports
        run, watcher = Run(system), threading.Thread(target=watch_memory)
        watcher.start()
        try:
            workload(run, size)
        finally:
            done.set()
            watcher.join()
        data = Path(system.dir, "1", "data")
        disk = despite_deletions(lambda: sum(os.lstat(path).st_blocks * 512 for path in data.rglob("*")))
    return {"size": size, "cpu_us": run.cost_us, "memory_mib": peak / MIB, "disk_mib": disk / MIB}


def sizes(args: Namespace, report: Report) -> None:
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    print(f"{'workload':16} {'larger size':36} {'CPU per element, us':>21} {'ratio':>6} {'memory, MiB':>13} "
          f"{'disk, MiB':>13}  floor {FLOOR:g}")
    for name in args.row or ROWS:
        workload, size, unit = ROWS[name]
        label = f"{name:16} {f'{size:,} {unit}':36}"
        try:
            small, large = measure(workload, size // 10), measure(workload, size)
        except Error as error:
            print(f"{label} MISSES FLOOR: {error}", flush=True)
            report.append({"case": "sizes", "row": name, "error": str(error)})
            continue
        ratio = large["cpu_us"] / small["cpu_us"]
        print(f"{label} {small['cpu_us']:10.2f} {large['cpu_us']:10.2f} {ratio:6.2f} "
              f"{small['memory_mib']:6.0f} {large['memory_mib']:6.0f} "
              f"{small['disk_mib']:6.0f} {large['disk_mib']:6.0f}  "
              f"{'met' if ratio <= FLOOR else 'MISSES FLOOR'}", flush=True)
        report.append({"case": "sizes", "row": name, "small": small, "large": large, "ratio": ratio, "floor": FLOOR})
