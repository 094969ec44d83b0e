"""scripts/bench empty: the CPU and disk that an empty, idle node takes. README.md describes the method."""
import contextlib
import os
import time
from argparse import Namespace
from pathlib import Path

from lib import despite_deletions
from linearizable import Report, running
from systems import Clockwise, System

WORKERS = 64
SETTLE_S = 20  # for the journals to be prepared, and for the first scrub
CPU_FLOOR_PERCENT, CPU_AIM_PERCENT = 4, 2
DISK_FLOOR_MIB = 512


def threads(system: System) -> dict[Path, tuple[int, int]]:
    """Nanoseconds on a CPU and times scheduled, of each thread of all processes. Clock ticks would be too coarse."""
    found = {}
    for pid in system.pids():
        for path in despite_deletions(lambda: list(Path(f"/proc/{pid}/task").glob("*/schedstat"))):
            with contextlib.suppress(OSError):
                ran, _, times = map(int, path.read_text().split())
                found[path] = ran, times
    return found


def scheduled(system: Clockwise) -> tuple[int, int]:
    each = threads(system).values()
    return sum(ran for ran, _ in each), sum(times for _, times in each)


def watch(system: Clockwise, seconds: float) -> tuple[float, float]:
    """The percentage of a core, and the wake-ups a second."""
    before, began = scheduled(system), time.monotonic()
    time.sleep(seconds)
    after, took = scheduled(system), time.monotonic() - began
    return (after[0] - before[0]) / 1e7 / took, (after[1] - before[1]) / took


def verdict(value: float, floor: int) -> str:
    return f"floor {floor}: {'met' if value <= floor else 'MISSED'}"


def empty(args: Namespace, report: Report) -> None:
    seconds = args.seconds * args.rounds
    with running(Clockwise("clockwise", 1, WORKERS)) as system:
        time.sleep(SETTLE_S)
        cpu, wakeups = watch(system, seconds)
        files = despite_deletions(lambda: [os.lstat(path) for path in Path(system.dir, "1", "data").rglob("*")])
    used, apparent = sum(f.st_blocks * 512 for f in files) / 2**20, sum(f.st_size for f in files) / 2**20
    label = f"{'empty':16} {f'clockwise, {WORKERS} workers':34}"
    print(f"{label} idle CPU {cpu:.2f} % of a core ({verdict(cpu, CPU_FLOOR_PERCENT)}; aim {CPU_AIM_PERCENT}), "
          f"{wakeups:.0f} wake-ups/s")
    print(f"{label} data directory {used:.0f} MiB ({verdict(used, DISK_FLOOR_MIB)}), "
          f"apparent size {apparent:.0f} MiB ({verdict(apparent, DISK_FLOOR_MIB)})", flush=True)
    report.append({"case": "empty", "workers": WORKERS, "cpu_percent": cpu, "wakeups_per_second": wakeups,
                   "disk_mib": used, "apparent_mib": apparent})
