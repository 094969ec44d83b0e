"""The server's CPU time per request for every family of commands, times Valkey's. tests/load/README.md has the method.

It needs cc and valkey-server. The family tls needs openssl, and the load BullMQ needs node and npm.
The exit status is 1 after a wrong reply or beyond --limit, and 2 if it could not run.
"""
import argparse
import contextlib
import json
import multiprocessing
import os
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Generator
from pathlib import Path

import apps
from lib import BUILD
from sweep.measure import Row, run_family
from sweep.servers import CLOCKWISE, Wrong, scanner
from sweep.table import READ, TABLE, WRITE, Family, choose, parse

FAILURES = (OSError, RuntimeError, ValueError, Wrong, subprocess.SubprocessError)
COLUMNS = {"db1 new": "db1 new", "db1 files": "db1 files", "db0 new": "db0 new", "db0 files": "db0 files",
           "kvrocks files": "Kvrocks"}


def run_families(families: list[Family], args: argparse.Namespace) -> Generator[list[Row], None, None]:
    """Each runs in a process of its own. Yields their rows in order."""
    def child(family: Family, path: Path) -> None:
        try:
            path.write_text(json.dumps(run_family(family, args)))
        except FAILURES as error:
            path.write_text(json.dumps(f"{family.name}: {error}"))

    with tempfile.TemporaryDirectory() as folder:
        paths = [Path(folder, family.name) for family in families]
        children = [multiprocessing.get_context("fork").Process(target=child, args=job) for job in zip(families, paths)]
        try:
            for path, first in zip(paths, children):
                while first.exitcode is None:
                    waiting = [c for c in children if c.pid is None]
                    if waiting and sum(c.is_alive() for c in children) < args.jobs:
                        waiting[0].start()
                    else:
                        time.sleep(0.2)
                if isinstance(result := json.loads(path.read_text()), str):
                    raise RuntimeError(result)
                yield result
        finally:
            for process in (c for c in children if c.is_alive()):
                process.terminate()
                process.join()


def add_ratios(row: Row) -> None:
    """Sets `valkey`, the mean of its figures, `ratios` by server and phase, and `wrong`."""
    results = [(name, phase, result) for phase in ("new", "files") for name, result in row.get(phase, {}).items()]
    row["wrong"] = [f"{name} {phase}: {r['wrong']}" for name, phase, r in results if "wrong" in r and name != "kvrocks"]
    figures = [r["us"] for name, _, r in results if name == "valkey" and "us" in r]
    row["valkey"] = statistics.mean(figures) if figures else None
    row["ratios"] = {f"{name} {phase}": r["us"] / row["valkey"] for name, phase, r in results
                     if figures and name != "valkey" and "us" in r}


def show(row: Row) -> None:
    cells = "".join(f"{row['ratios'][c]:10.1f}" if c in row["ratios"] else f"{'-':>10}" for c in COLUMNS)
    write = row["files"].get("db1", {}) if "new" not in row else {}
    later = f"{100 - 100 * write['at_once'] / write['us']:5.0f}%" if "us" in write else ""
    print(f"{row['family']:13}{row['name']:40}{row['use']:3}{row['valkey'] or 0:11.1f}{cells} {later}", flush=True)
    for text in row["wrong"]:
        print("    WRONG:", text, flush=True)


def summaries(rows: list[Row]) -> list[Row]:
    """The mean and the worst ratio of each database, for each family and for all."""
    ratios = defaultdict(list)
    for row in rows:
        for column, ratio in row["ratios"].items():
            for family in (row["family"], "all") if column.startswith(CLOCKWISE) else ():
                ratios[family, column.split()[0]].append(ratio)
    return [{"row": family, "system": system, "mean": statistics.geometric_mean(values), "worst": max(values)}
            for (family, system), values in ratios.items()]


def judge(rows: list[Row], most_mean: float, most_worst: float) -> int:
    ratios = [(ratio, f"{row['family']}: {row['name']}, {column}") for row in rows
              for column, ratio in row["ratios"].items() if column.startswith(CLOCKWISE)]
    if wrong := sum(bool(row["wrong"]) for row in rows):
        print(f"WRONG: {wrong} loads")
    elif not ratios:
        raise ValueError("no load was chosen")
    if not ratios:
        return 1
    mean, (worst, name) = statistics.geometric_mean(ratio for ratio, _ in ratios), max(ratios)
    print(f"geometric mean {mean:.2f}, worst {worst:.1f} ({name}), of {len(ratios)} ratios to Valkey's CPU time")
    return int(wrong > 0 or mean > most_mean or worst > most_worst)


def prepare(families: list[Family]) -> None:
    """Do once what the families' processes share."""
    scanner()
    for family, load in [(family, load) for family in families for load in family.loads if "node" in load.options]:
        if shutil.which("node") and shutil.which("npm"):
            apps.node_modules()
        else:
            print(f"# left out: {load.name}, because node or npm is not installed")
            family.loads.remove(load)


def sweep(args: argparse.Namespace) -> int:
    families, rows = choose(parse(args.table.read_text()), args.only), []
    if args.list:
        print("\n".join(f"{family.name}/{load.name}" for family in families for load in family.of(READ, WRITE)))
        return 0
    prepare(families)
    if not os.path.exists(f"{args.build}/full-build"):
        print(f"# {args.build} is not fully optimised, so its figures mean nothing; run make")
    print(f"{'family':13}{'load':40}use  Valkey us" + "".join(f"{c:>10}" for c in COLUMNS.values()) + "  later")
    with contextlib.closing(run_families(families, args)) as results:
        for family_rows in results:
            for row in family_rows:
                add_ratios(row)
                show(row)
            rows += family_rows
            if args.json:
                args.json.write_text(json.dumps(rows + summaries(rows)))
    for each in (each for each in summaries(rows) if each["row"] == "all"):
        print(f"{each['system']}: mean {each['mean']:.2f}, worst {each['worst']:.1f}")
    return judge(rows, *args.limit)


def limits(text: str) -> tuple[float, float]:
    mean, worst = map(float, text.split(","))
    return mean, worst


def count(text: str) -> int:
    if int(text) < 1:
        raise ValueError(text)
    return int(text)


def main(words: list[str]) -> int:
    parser = argparse.ArgumentParser("scripts/bench sweep", description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("--only", default="", metavar="FAMILY[/TEXT],...", help="families, or their loads whose names have TEXT")
    add("--list", action="store_true", help="only name the loads")
    add("--db", type=int, choices=(0, 1), help="measure only this database")
    add("--kvrocks", action="store_true", help="measure Kvrocks too; it does not count in the mean")
    add("--seed", type=int, default=1)
    add("--scale", type=float, default=1, help="multiply the numbers of requests")
    add("--jobs", type=count, default=1, help="run so many families at a time; they mostly wait")
    add("--limit", type=limits, default="inf,inf", metavar="MEAN,WORST", help="the highest ratios that pass")
    add("--option", action="append", default=[], metavar="KEY=VALUE", help="a configuration key of Clockwise")
    add("--build", type=os.path.abspath, default=BUILD, help="the build directory to measure")
    add("--table", type=Path, default=TABLE, metavar="FILE", help="other loads, in the language of loads.txt")
    add("--json", type=Path, metavar="FILE", help="write all rows to this file")
    add("--profile", metavar="DIR", help="write a file of perf record for each measurement of Clockwise")
    args = parser.parse_args(words)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(2))  # by way of what stops the servers
    try:
        return sweep(args)
    except FAILURES as error:
        print("COULD NOT RUN:", " ".join(str(error).split()))
        return 2
