"""scripts/bench backup: what recovery points cost. tests/load/README.md has the method."""
import contextlib
import os
import resource
import shutil
import signal
import statistics
import subprocess
import time
from argparse import Namespace
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from empty import scheduled
from lib import BUILD
from systems import Clockwise, command, wait_for

ROWS = ("point-cpu", "point-bytes", "point-restore", "following")
TOOL = os.path.join(BUILD, "clockwise")
CHANGES = POINTS = 1000
DEPTHS = (1, 16)


class Bench:
    def __init__(self, args: Namespace, report: list[dict[str, Any]], system: Clockwise, database: int) -> None:
        self.args, self.report, self.system, self.database = args, report, system, database
        self.archive = os.path.join(system.dir, "archive")
        self.command = [TOOL, "-p", system.targets[0].split(":")[1]]
        self.environment = {**os.environ, "XDG_CACHE_HOME": os.path.join(system.dir, "cache")}
        self.loads = 0
        self.empty_cores = self.cores()

    def show(self, row: str, value: float, floor: float, aim: float, detail: str) -> None:
        sign = 1 if aim > floor else -1
        verdict = ("meets aim" if sign * value >= sign * aim else
                   "meets floor" if sign * value >= sign * floor else "MISSES FLOOR")
        row = f"{row}, database {self.database}"
        print(f"{row:50} {value:7.3f}  floor {floor:<5} aim {aim:<6} {verdict:12}  {detail}", flush=True)
        self.report.append({"case": "backup", "row": row, "value": value, "unit": "times", "floor": floor, "aim": aim,
                            "verdict": verdict, "detail": detail})

    def tool(self, verb: str, *words: str) -> str:
        status, text = command(*self.command, verb, "--rate", 0, *words, env=self.environment)
        if status != 0:
            raise SystemExit(f"bench: {text}")
        return str(text)

    def load(self, *flags: Any) -> float:
        """The rate of SET. Each load has other values."""
        self.loads += 1
        sets = self.system.load(self.args, "--random", "--seed", self.loads, *flags)["set"]
        if sets["failed"]:
            raise SystemExit(f"bench: {sets['failed']} writes have failed")
        return float(sets["ops"])

    def write(self, first: int, count: int) -> None:
        self.load("--unique", "--from", first, "--keys", first + count, "--depth", 64,
                  "--clients", min(self.args.clients, 1 + count // 64))

    def cores(self) -> float:
        before = scheduled(self.system)[0]
        time.sleep(1)
        return (scheduled(self.system)[0] - before) / 1e9

    def settle(self) -> None:
        wait_for("idle nodes", lambda: self.cores() < self.empty_cores + 0.1, 300)

    def add_point(self) -> None:
        self.tool("backup", "--incremental", self.archive)

    def new_archive(self) -> None:
        shutil.rmtree(self.archive, ignore_errors=True)
        self.add_point()

    def archive_bytes(self) -> int:
        return sum(file.stat().st_size for file in Path(self.archive).rglob("*") if file.is_file())

    def point_cpu(self) -> float:
        def used() -> float:
            return scheduled(self.system)[0] / 1e9 + sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
        self.new_archive()
        self.settle()
        seconds = []
        for _ in range(self.args.rounds):
            self.write(0, CHANGES)
            before = used()
            self.add_point()
            seconds.append(used() - before)
        return statistics.median(seconds)

    def point_bytes(self) -> None:
        self.new_archive()
        base = self.archive_bytes()
        self.write(0, self.args.keys // 100)
        self.add_point()
        added = self.archive_bytes() - base
        self.show("bytes after 1% of changes", added / base, 0.05, 0.012, f"{added:,} of {base:,} bytes")

    def restore_seconds(self, source: str, keys: int) -> float:
        self.tool("restore", "--replace", os.path.join(self.system.dir, "empty"))
        self.settle()
        started = time.monotonic()
        text = self.tool("restore", source)
        if f"database {self.database}: {keys:,} keys" not in text:
            raise SystemExit(f"bench: not all {keys} keys were restored: {text}")
        return time.monotonic() - started

    def point_restore(self) -> None:
        each, full = max(1, self.args.keys // 10 // POINTS), os.path.join(self.system.dir, "full")
        self.new_archive()
        for point in range(POINTS):
            self.write(self.args.keys + point * each, each)
            self.add_point()
        self.tool("backup", full)
        plain, chain = (self.restore_seconds(source, self.args.keys + POINTS * each) for source in (full, self.archive))
        self.show("restore of 1,000 points", chain / plain, 2, 1, f"{chain:.1f} s, and {plain:.1f} s for a backup")

    @contextlib.contextmanager
    def follower(self, every_s: float) -> Iterator[None]:
        with subprocess.Popen([*self.command, "backup", "--follow", "--every", f"{every_s * 1000:.0f}ms", self.archive],
                              stdout=subprocess.PIPE, text=True, env=self.environment) as tool:
            try:
                any(line.startswith("point ") for line in tool.stdout or ())
                yield
            finally:
                tool.send_signal(signal.SIGINT)
                self.followed = tool.communicate()[0]
        if tool.returncode != 0:
            raise SystemExit("bench: clockwise backup --follow has failed")

    def following(self, depth: int) -> None:
        def rate() -> float:
            self.load("--depth", depth, "--seconds", every_s / 2)
            return self.load("--depth", depth, "--seconds", 2 * every_s)
        every_s = 2.5 * self.args.seconds
        before = rate()
        self.new_archive()
        with self.follower(every_s):
            followed = rate()
        alone = (before + rate()) / 2
        self.show(f"SET x{depth} while following", followed / alone, 0.7, 0.95,
                  f"{followed:,.0f}/s, and {alone:,.0f}/s alone; {self.followed.count(' keys, added')} points, "
                  f"{self.followed.count('in full')} full copies")

    def run(self, rows: list[str]) -> None:
        tenth = self.args.keys // 10
        self.tool("backup", os.path.join(self.system.dir, "empty"))
        self.write(0, tenth)
        small = self.point_cpu() if "point-cpu" in rows else 0
        self.write(tenth, self.args.keys - tenth)
        if small:
            large = self.point_cpu()
            self.show("CPU of a point with ten times the keys", large / small, 3, 1,
                      f"{large * 1000:.1f} ms, and {small * 1000:.1f} ms")
        if "point-bytes" in rows:
            self.point_bytes()
        for depth in DEPTHS if "following" in rows else ():
            self.following(depth)
        if "point-restore" in rows:
            self.point_restore()
