"""scripts/bench backup: clockwise backup and restore on three nodes, for database 0 and database 1."""
import contextlib
import json
import os
import subprocess
import tempfile
import time
from argparse import Namespace
from collections.abc import Iterator
from typing import Any

from lib import BUILD
from recovery_points import ROWS as POINT_ROWS, Bench
from systems import Clockwise, command

FAULT_ROWS = ("point-gap", "point-requests")
ROWS = ("full", *POINT_ROWS, *FAULT_ROWS)
DATABASES = (0, 1)
TOOL = os.path.join(BUILD, "clockwise")
BACKUP_FLOOR, BACKUP_AIM = 100_000, 400_000  # keys/s
RESTORE_FLOOR = 0.5  # of the rate of SET
PIPELINE = 64


@contextlib.contextmanager
def cluster(database: int) -> Iterator[Clockwise]:
    system = Clockwise("clockwise", 3, 1, "allow_flush=yes")
    system.flags += ["--database", database]
    try:
        status, text = command(TOOL, "-p", port(system), "wait", "--timeout", "2m")
        if status != 0:
            raise SystemExit(f"bench: {text}")
        yield system
    finally:
        system.stop()


def port(system: Clockwise) -> str:
    number: str = system.targets[0].split(":")[1]
    return number


def run_tool(system: Clockwise, verb: str, directory: str, keys: int) -> tuple[float, str]:
    """Keys per second, and what it cost."""
    before, started, peak_kib = system.cpu(), time.monotonic(), 0
    tool = subprocess.Popen([TOOL, "-p", port(system), verb, "--quiet", directory])
    while (ended := os.wait4(tool.pid, os.WNOHANG))[0] == 0:
        # The peak in the resource usage would include this interpreter, which the tool's process began as.
        with open(f"/proc/{tool.pid}/status") as status:
            peak_kib = next((int(line.split()[1]) for line in status if line.startswith("VmHWM:")), peak_kib)
        time.sleep(0.01)
    seconds, tool.returncode = time.monotonic() - started, ended[1]
    if tool.returncode != 0:
        raise SystemExit(f"bench: clockwise {verb} has failed")
    return keys / seconds, (f"cpu per key: nodes {(system.cpu() - before) / keys * 1e6:.2f} us, tool "
                            f"{(ended[2].ru_utime + ended[2].ru_stime) / keys * 1e6:.2f} us; "
                            f"tool's memory {peak_kib / 1024:.0f} MiB")


def show(report: list[dict[str, Any]], row: str, rate: float, floor: float, aim: float | None, detail: str) -> None:
    verdict = "meets aim" if aim and rate >= aim else "meets floor" if rate >= floor else "MISSES FLOOR"
    print(f"{row:20} {rate:10,.0f} keys/s  floor {floor:<8,.0f} {verdict:12}  {detail}", flush=True)
    report.append({"case": "backup", "row": row, "value": rate, "unit": "keys/s", "floor": floor, "aim": aim,
                   "verdict": verdict, "detail": detail})


def full(args: Namespace, report: list[dict[str, Any]]) -> None:
    for database in args.database or DATABASES:
        with tempfile.TemporaryDirectory(prefix="cw-bench-") as directory:
            with cluster(database) as source:
                fill = source.load(args, "--unique", "--requests", args.keys, "--seconds", 3600, "--depth", PIPELINE)
                rate, cost = run_tool(source, "backup", directory, args.keys)
                show(report, f"backup, database {database}", rate, BACKUP_FLOOR, BACKUP_AIM, cost)
            with cluster(database) as target:
                rate, cost = run_tool(target, "restore", directory, args.keys)
                # A second backup reads every key, which DBSIZE does not.
                text = command(TOOL, "-p", port(target), "backup", os.path.join(directory, "again"))[1]
                if f"database {database}: {args.keys:,} keys" not in text:
                    raise SystemExit(f"bench: not all {args.keys} keys were restored: {text}")
                sets = fill["set"]["ops"]
                show(report, f"restore, database {database}", rate, RESTORE_FLOOR * sets, None,
                     f"{rate / sets:.2f} x SET ({fill['cpu_seconds'] / args.keys * 1e6:.2f} us per key); {cost}")


def archive_faults(args: Namespace, report: list[dict[str, Any]], row: str) -> None:
    program = os.path.join(os.path.dirname(__file__), "archive_faults.py")
    for line in subprocess.check_output([program, row, str(2.5 * args.seconds)], text=True).splitlines():
        report.append({"case": "backup", **json.loads(line)})
        print("{row:55} {value:7,} {unit:9}  aim {aim:<4} {verdict}".format(**report[-1]), flush=True)


def backup(args: Namespace, report: list[dict[str, Any]]) -> None:
    rows = [row for row in args.row or () if row in ROWS] or list(ROWS)
    if "full" in rows:
        full(args, report)
    for row in FAULT_ROWS:
        if row in rows:
            archive_faults(args, report, row)
    for database in (args.database or DATABASES) if set(rows) & set(POINT_ROWS) else ():
        with cluster(database) as system:
            Bench(args, report, system, database).run(rows)
