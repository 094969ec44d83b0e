"""scripts/bench growth: speed and cost as the data grows, beside Kvrocks and Valkey. README.md describes the method."""
import contextlib
import itertools
import statistics
import tempfile
import time
from argparse import Namespace
from pathlib import Path
from typing import Any

from growth_meter import Meter, cache_rows, connect, drain, evict_rows
from growth_plot import draw
from growth_values import ROWS as VALUE_ROWS
from lib import BUILD, Error
from linearizable import AOF_ALWAYS, MIB, Report, running, show
from systems import Clockwise, Kvrocks, RedisServer, System, command, installed, wait_for

Row = dict[str, Any]

SYSTEMS = ("db0", "baseline0", "db1", "baseline1", "kvrocks", "valkey")
PROGRAMS = {"kvrocks": "kvrocks", "valkey": "valkey-server"}
KEY_BYTES, SCORE_BYTES = 14, 8
FIELDS, FIELD_BYTES = ("f0", "f1", "f2", "f3", "f4"), 20
BATCH, WRITERS = 50, 16
PIPELINED = ("--clients", WRITERS, "--depth", BATCH, "--command")
MULTI_KEY = ("--clients", WRITERS, "--repeat", BATCH, "--command")
MSET = (*MULTI_KEY, "MSET EACH KEY VALUE")
MIN_KEYS, STEP_KEYS, LATENCY_KEYS, SAMPLE_KEYS = 10_000, 1_000_000, 3_000_000, 100_000
KEYS_PER_COLD_READ = 500  # so few reads seldom meet a leaf twice
TIMEOUT_S = 600

# The heading, field, unit and format of each column.
COLUMNS = (("keys", "keys", 1, ",.0f"), ("per second", "rate", 1, ",.0f"), ("CPU us", "cpu_us", 1, ".1f"),
           ("disk B/B", "written_per_byte", 1, ".1f"), ("write B/B", "write_calls_per_byte", 1, ".1f"),
           ("rows B/B", "row_files_per_byte", 1, ".2f"), ("files MiB", "file_bytes", MIB, ",.0f"),
           ("anon MiB", "memory_bytes", MIB, ",.0f"), ("p99 ms", "p99_us", 1000, ".1f"),
           ("p99.9 ms", "p999_us", 1000, ".1f"), ("max ms", "max_us", 1000, ".1f"))


def print_line(system: str, load: str, cells: list[str], note: str = "") -> None:
    print(f"{system:9} {load:14}{''.join(f'{cell:>11}' for cell in cells)}  {note}".rstrip(), flush=True)


def start(name: str, args: Namespace) -> System:
    if name == "kvrocks":
        return Kvrocks(name)
    if name == "valkey":
        return RedisServer(name, *AOF_ALWAYS, program=PROGRAMS[name])
    return Clockwise(name, 1, 1, *args.option, build=args.baseline if name.startswith("baseline") else BUILD)


def combine(steps: list[Row]) -> Row:
    """Percentiles do not add up, so the result has none."""
    sums = ("count", "seconds", "errors", "cpu_seconds", "client_cpu_seconds", "written_bytes", "write_call_bytes")
    return {**{name: sum(step[name] for step in steps) for name in sums},
            **{name: max(step[name] for step in steps) for name in ("max_us", "memory_bytes")}}


class Run:
    """The loads on one server. Each finds the data that the earlier ones have left."""

    def __init__(self, args: Namespace, report: Report, system: System) -> None:
        self.args, self.report, self.system = args, report, system
        self.database = 1 if system.name in ("db1", "baseline1") else 0
        self.string_bytes = KEY_BYTES + args.size
        self.step = min(STEP_KEYS, args.keys // 10)
        self.strings = self.collections = self.collection_bytes = 0
        self.seeds = itertools.count(1)
        self.await_service()

    def await_service(self) -> None:
        def serves() -> bool:
            with contextlib.suppress(OSError, Error), connect(self.system) as server:
                server("SELECT", self.database)
                server("GET", "absent")
                return True
            return False
        wait_for(f"the first read of {self.system.name}", serves, TIMEOUT_S, 0.01)

    def drain(self) -> None:
        drain(self.system, linearizable=self.database != 0)

    def send(self, count: int, *words: object, test: str = "set") -> Row:
        """Run bench-load, whose `words` make it touch `count` keys."""
        result = self.system.load(self.args, "--random", "--seed", next(self.seeds), "--database", self.database,
                                  "--timeout", TIMEOUT_S * 1000, "--keys", self.strings, *words)
        errors = sum(result[kind]["failed"] + result[kind]["missing"] for kind in ("set", "get"))
        return {"count": count, "seconds": result["seconds"], "client_cpu_seconds": result["client_cpu"],
                "errors": errors + max(result["lost"], 0),
                **{name: result[test][name] for name in ("p50_us", "p99_us", "p999_us", "max_us")}}

    def show(self, load: str, figures: Row, bytes_each: int = 0, note: str = "") -> None:
        row = {"case": "growth", "system": self.system.name, "row": load, "keys": self.strings + self.collections,
               **figures}
        if "count" in row:
            row.update(rate=row["count"] / max(row["seconds"], 0.001), cpu_us=1e6 * row["cpu_seconds"] / row["count"])
        if bytes_each:
            row.update(written_per_byte=row["written_bytes"] / (row["count"] * bytes_each),
                       write_calls_per_byte=row["write_call_bytes"] / (row["count"] * bytes_each))
        if "row_file_bytes" in row:
            stored = self.strings * self.string_bytes + self.collection_bytes
            row.update(row_files_per_byte=row["row_file_bytes"] / stored)
        self.report.append(row)
        cells = [format(row[name] / unit, form) if name in row else "-" for _, name, unit, form in COLUMNS]
        print_line(self.system.name, load, cells, f"{row['errors']:,} ERRORS {note}" if row["errors"] else note)

    def add_strings(self, count: int) -> Row:
        self.strings += count
        return self.send(count, *MSET, "--unique", "--from", self.strings - count)

    def write(self, load: str, count: int, bytes_each: int, *words: object) -> None:
        with Meter(self.system) as meter:
            result = self.send(count, *words)
            self.drain()
        self.show(load, result | meter.cost, bytes_each)

    def read(self, count: int, depth: int) -> Row:
        with Meter(self.system) as meter:
            result = self.send(count, "--set", 0, "--requests", count, "--depth", depth, test="get")
        return result | meter.cost

    def show_reads(self, load: str, rounds: list[Row]) -> None:
        row = {name: statistics.median(result[name] for result in rounds) for name in rounds[0]}
        row.update({name: combine(rounds)[name] for name in ("errors", "max_us", "memory_bytes")})
        self.show(load, row, note=f"{row['read_bytes'] / row['count'] / 1024:.1f} KiB from disk per GET")

    def new(self) -> None:
        """The steps follow each other at once, because a pause would let the server catch up unmeasured."""
        steps = []
        with Meter(self.system) as total:
            while self.strings < self.args.keys:
                left = self.args.keys - self.strings
                with Meter(self.system) as meter:
                    result = self.add_strings(left if left < 1.5 * self.step else self.step)
                steps.append(result | meter.cost)
                self.show("new", steps[-1], self.string_bytes)
            self.drain()
        self.show("new, last 70%", combine(steps[len(steps) * 3 // 10:]), self.string_bytes)
        self.show("new, all", combine(steps) | total.cost, self.string_bytes)

    def reads(self) -> None:
        cache_rows(self.system)
        self.read(self.args.keys // 10, 16)  # maps the pages, or fills the block cache
        for depth, count in ((1, self.step // 4), (16, self.step)):
            self.show_reads(f"cached GET x{depth}", [self.read(count, depth) for _ in range(self.args.rounds)])

    def cold(self) -> None:
        if isinstance(self.system, RedisServer):
            print_line(self.system.name, "cold GET", [], "left out: all data is in memory")
            return
        rounds = []
        for _ in range(self.args.rounds):
            evict_rows(self.system)
            rounds.append(self.read(self.args.keys // KEYS_PER_COLD_READ, 1))
        self.show_reads("cold GET", rounds)
        cache_rows(self.system)

    def overwrites(self) -> None:
        requests = self.args.keys // BATCH
        self.write("overwrites", requests * BATCH, self.string_bytes, *MSET, "--requests", requests)

    def ttl(self) -> None:
        """Only the second pass removes entries from an expiry index."""
        count = self.args.keys // 5
        words = (*PIPELINED, "SET KEY VALUE EX 86400", "--keys", count)
        self.write("first TTL", count, self.string_bytes, *words, "--unique")
        self.write("new TTL", count, self.string_bytes, *words, "--requests", count)

    def hashes(self) -> None:
        count, first = self.args.keys // 10, 2 * self.args.keys  # beyond the numbers of all strings
        size = KEY_BYTES + sum(len(field) + FIELD_BYTES for field in FIELDS)
        self.collections += count
        self.collection_bytes += count * size
        self.write("hashes", count, size, *PIPELINED, "HSET KEY " + " ".join(f"{field} VALUE" for field in FIELDS),
                   "--size", FIELD_BYTES, "--unique", "--from", first, "--keys", first + count)

    def zset(self) -> None:
        if isinstance(self.system, Clockwise) and self.database == 0:
            print_line(self.system.name, "sorted set", [], "left out: database 0 limits a collection to 2 MiB")
            return
        count, size = self.args.keys // 10, KEY_BYTES + SCORE_BYTES
        self.collections += 1
        self.collection_bytes += count * size
        self.write("sorted set", count, size, *MULTI_KEY, "ZADD zset EACH RANDOM KEY", "--unique", "--keys", count)

    def restart(self) -> None:
        """The kill follows a burst of writes, so that the server has a log to replay."""
        errors = self.add_strings(self.step)["errors"]
        self.system.kill_all()
        began = time.monotonic()
        self.system.start_all()
        self.await_service()
        seconds = time.monotonic() - began
        count = min(SAMPLE_KEYS, self.step)
        errors += self.send(count, "--verify", "--from", self.strings - count, "--depth", 16)["errors"]
        sample = self.read(count, 16)
        self.show("restart", {"restart_seconds": seconds, "verified": 2 * count, "errors": errors + sample["errors"],
                              "memory_bytes": sample["memory_bytes"]},
                  note=f"serves after {seconds:.2f} s; checked the {count:,} newest keys and as many random ones")
        self.drain()

    def deletes(self) -> None:
        """This load comes last, because it leaves a gap in the numbers of the strings."""
        count, first = self.args.keys // 5, self.args.keys // 2
        self.strings -= count
        self.write("deletes", count, self.string_bytes, *MULTI_KEY, "DEL EACH KEY", "--unique", "--from", first,
                   "--keys", first + count)

    def latency(self) -> None:
        errors = self.add_strings(min(LATENCY_KEYS, self.args.keys))["errors"]
        self.drain()
        count = max(int(self.args.rate * self.args.seconds), 1)
        with Meter(self.system) as meter:
            result = self.send(count, "--open-loop", "--rate", self.args.rate, "--set", 50, "--requests", count)
        result["errors"] += errors
        self.show("open-loop SET", result | meter.cost)


AFTER_FILL = {"reads": Run.reads, "cold": Run.cold, "overwrites": Run.overwrites, "ttl": Run.ttl, "hashes": Run.hashes,
              "zset": Run.zset, "restart": Run.restart, "deletes": Run.deletes}
LOADS = ("new", *AFTER_FILL, "latency")
ROWS = (*LOADS, *VALUE_ROWS)


def measure(args: Namespace, report: Report, name: str) -> None:
    loads = [load for load in LOADS if load in (args.row or LOADS)]
    if loads:
        print_line("system", "load", [heading for heading, *_ in COLUMNS])
    if set(loads) - {"latency"}:
        with running(start(name, args)) as system:
            run = Run(args, report, system)
            run.new()
            for load in loads:
                if load in AFTER_FILL:
                    AFTER_FILL[load](run)
    if "latency" in loads:
        with running(start(name, args)) as system:
            Run(args, report, system).latency()


def compare(report: Report) -> None:
    rows = {(row["system"], row["row"]): row for row in report if row["case"] == "growth" and row["row"] != "new"}
    for (name, load), row in rows.items():
        others = [other for other in (f"baseline{name[-1]}", *PROGRAMS) if (other, load) in rows]
        if not name.startswith("db") or not others:
            continue
        figures = {"open-loop SET": {"p99": "p99_us", "p99.9": "p999_us"}, "restart": {"time": "restart_seconds"}}
        for label, field in figures.get(load, {"rate": "rate"}).items():
            ratios = {other: row[field] / rows[other, load][field] for other in others if rows[other, load][field]}
            row.setdefault("ratios", {})[field] = ratios
            print_line(name, load, [label], "  ".join(f"{ratio:6.2f} x {other}" for other, ratio in ratios.items()))


def compare_with_baseline(report: Report) -> None:
    for name, other in (("db0", "baseline0"), ("db1", "baseline1")):
        ratios = {row["row"]: row["ratios"]["rate"][other] for row in report
                  if row.get("system") == name and other in row.get("ratios", {}).get("rate", {})}
        if ratios:
            lowest, load = min((ratio, load) for load, ratio in ratios.items())
            show(report, f"slowest load, {name} times {other}", lowest, "x", 0.95, 1,
                 f"{load}; geometric mean {statistics.geometric_mean(ratios.values()):.2f}", case="growth")


def growth(args: Namespace, report: Report) -> None:
    names = args.system or [name for name in SYSTEMS if args.baseline or not name.startswith("baseline")]
    if not args.baseline and any(name.startswith("baseline") for name in names):
        raise SystemExit("bench: the systems baseline0 and baseline1 need --baseline BUILD")
    if args.keys < MIN_KEYS:
        raise SystemExit(f"bench: the case growth needs --keys {MIN_KEYS} or more")
    if command("stat", "-f", "-c", "%T", tempfile.gettempdir())[1].strip() in ("tmpfs", "ramfs"):
        raise SystemExit(f"bench: {tempfile.gettempdir()} is in memory; set TMPDIR to a directory on a disk")
    names = [name for name in dict.fromkeys(names) if name not in PROGRAMS or installed(PROGRAMS[name])]
    for name in names:
        if name in PROGRAMS:
            print(f"# {command(PROGRAMS[name], '--version')[1].strip()}", flush=True)
        measure(args, report, name)
    compare(report)
    compare_with_baseline(report)
    for load, measure_values in VALUE_ROWS.items():
        if load in (args.row or ROWS):
            measure_values(args, report, names)
    if args.plot:
        Path(args.plot).write_text(draw(report))
    if any(row["errors"] for row in report if row["case"] == "growth"):
        raise SystemExit("bench: in the rows marked ERRORS, requests failed or keys were missing or wrong")
