"""scripts/bench space: the bytes of a linearizable database's files per byte stored. README.md describes the method."""
import os
import time
from argparse import Namespace
from collections.abc import Callable
from pathlib import Path

from lib import Error
from linearizable import MIB, Database1, Report, running, show
from systems import wait_for

FLOOR, AIM = 3, 2
BATCH = 800
QUIET_S = 15  # an idle replica flushes and trims its log within this time

Command = list[bytes]


def string(n: int) -> Command:
    return [b"SET", b"key:%012d" % n, os.urandom(100)]


def hash_of_ten(n: int) -> Command:
    return [b"HSET", b"key:%012d" % n, *(word for i in range(10) for word in (b"field%d" % i, os.urandom(60)))]


LOADS = {"400,000 strings of 100 B": (400_000, string), "40,000 hashes of ten 60 B": (40_000, hash_of_ten)}


def fill(system: Database1, count: int, make: Callable[[int], Command]) -> int:
    """Returns the bytes of the keys, fields and values."""
    stored = 0
    with system.connect(0) as node:
        node("SELECT", 1)
        for first in range(0, count, BATCH):
            commands = [make(n) for n in range(first, first + BATCH)]
            stored += sum(len(word) for command in commands for word in command[1:])
            for reply in node.pipeline(commands):
                if isinstance(reply, Error):
                    raise SystemExit(f"bench: {reply}")
    return stored


def file_bytes(system: Database1) -> tuple[int, int]:
    """Those of the rows, and the rest, once they have stopped changing."""
    directory = Path(system.dir, "1", "data", "groups", "1")
    sizes, since = (0, 0), time.monotonic()

    def quiet() -> bool:
        nonlocal sizes, since
        try:
            rows, everything = (sum(path.stat().st_blocks * 512 for path in directory.glob(pattern))
                                for pattern in ("rows-*/*", "**/*"))
        except FileNotFoundError:
            return False
        if sizes != (rows, everything - rows):
            sizes, since = (rows, everything - rows), time.monotonic()
        return rows > 0 and time.monotonic() - since > QUIET_S
    wait_for("the end of flushing", quiet, 300)
    return sizes


def space(_: Namespace, report: Report) -> None:
    for name, (count, make) in LOADS.items():
        with running(Database1(1, "change_retention=0")) as system:
            stored = fill(system, count, make)
            rows, log = file_bytes(system)
        show(report, f"disk: {name}", (rows + log) / stored, "B/B", FLOOR, AIM,
             f"{stored / MIB:.1f} MiB stored; rows {rows / MIB:.1f} MiB ({rows / stored:.2f}), log {log / MIB:.1f} MiB")
