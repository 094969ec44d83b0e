"""The rows of scripts/bench outage in which a node is sick but not dead. README.md describes the method."""
import contextlib
import math
import os
import signal
import statistics
import subprocess
import time
from argparse import Namespace
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from lib_gray import HUNG_MS, Disks, Firewall, cluster_ports
from linearizable import HAND_BACK_S, Database1, LinearEtcd, Report, await_leader, running, show
from systems import can_speak_etcd, have

DELAYS_MS = {"hung-disk": HUNG_MS, "slow-disk": 500}
FAULTS = (*DELAYS_MS, "packet-loss", "broken-link")
ROWS = (*FAULTS, "steady")
MEMBERS = range(3)
STEP_S = 0.1  # of bench-load's timeline
WINDOW = 5  # steps
BEFORE_S = 1


class Ours(Database1):
    def __init__(self, database: int) -> None:
        self.firewall = Firewall(lambda i: cluster_ports(self.ports[i]))
        super().__init__(len(MEMBERS), up=["--no-start"])
        self.name, self.disks = f"database {database}", Disks(self.dir)
        self.ports = [int(target.split(":")[1]) for target in self.targets]
        if database == 0:
            self.flags = ["--incr"]  # unlike SET, it depends on the key's first replica
        for i in MEMBERS:
            with self.firewall.starting(i), self.disks.starting(i):
                self.script("start", i + 1, "--no-wait")

    @contextlib.contextmanager
    def slow_syncs(self, i: int, ms: int) -> Iterator[None]:
        self.disks.delay(i, ms)
        yield

    def elections(self) -> int:
        """Of all databases."""
        with self.connect(0) as node:
            lines = [line for line in node.info("groups").values() if line.startswith("db=")]
        return sum(int(dict(field.split("=") for field in line.split(","))["term"]) for line in lines)


class Theirs(LinearEtcd):
    def __init__(self) -> None:
        self.firewall = Firewall(lambda i: self.peers[i])
        super().__init__()
        self.flags += ["--retry", "--timeout", 1000]  # etcd drops a write that it has forwarded to a lost leader

    def spawn(self, *words: object) -> Any:
        with self.firewall.starting(len(self.children)):
            return super().spawn(*words)

    @contextlib.contextmanager
    def slow_syncs(self, i: int, ms: int) -> Iterator[None]:
        """Go makes its own system calls, so a preloaded library would not see them."""
        with subprocess.Popen(["strace", "-qq", "-f", "-o", os.devnull, "-p", str(self.children[i].pid), "-e",
                               "trace=fsync,fdatasync", "-e", f"inject=fsync,fdatasync:delay_enter={ms}ms"]) as tracer:
            try:
                yield
                if tracer.poll() is not None:
                    raise SystemExit("bench: strace cannot delay the syncs of etcd")
            finally:
                tracer.kill()

    def elections(self) -> int:
        return int(self.status(0)["raftTerm"])


def recovery_s(steps: list[int], usual: float) -> float:
    """The start of the first two seconds in which every window has half of the usual rate."""
    fast = [statistics.mean(steps[i:i + WINDOW]) >= usual / 2 for i in range(len(steps) - WINDOW + 1)]
    needed = round(2 / STEP_S) - WINDOW + 1
    return next((i * STEP_S for i in range(len(fast) - needed + 1)
                 if steps[i] >= usual / 2 and all(fast[i:i + needed])), math.inf)


def split_timeline(result: Any, began: float, seconds: float) -> tuple[float, list[int]]:
    """The rate before the fault, and the steps during it."""
    first, steps = math.ceil((began - result["began_us"] / 1e6) / STEP_S), result["timeline"]
    return statistics.mean(steps[:first - 1]) / STEP_S, steps[first:][:int(seconds / STEP_S) - 1]


def measure(args: Namespace, system: Ours | Theirs, fault: str) -> tuple[float, float, str]:
    """The seconds until recovery, the later rate as a multiple of that with the node killed, and details."""
    def start_loads(*words: object) -> Iterator[Any]:
        """One for each healthy node. In a common rate, the clients of one would hide that those of the other wait."""
        clients = max(args.clients // len(well), 1)
        return pool.map(lambda i: system.load(args, "--clients", clients, "--seed", i + 1, *words,
                                              targets=[system.targets[i]]), well)

    with running(system), ThreadPoolExecutor(len(MEMBERS)) as pool:
        time.sleep(HAND_BACK_S)
        sick = await_leader(system)
        well, pids = [i for i in MEMBERS if i != sick], system.processes(sick)
        loads = start_loads("--seconds", BEFORE_S + 2 * args.seconds)
        time.sleep(BEFORE_S)
        with system.slow_syncs(sick, DELAYS_MS[fault]) if fault in DELAYS_MS else contextlib.nullcontext():
            if fault not in DELAYS_MS:
                system.firewall.drop(sick, *((well, 8) if fault == "packet-loss" else (well[:1], 100)))
            began = time.monotonic()
            time.sleep(2 * args.seconds)
        for pid in pids:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        results = list(loads)
        list(start_loads("--requests", args.clients))  # until there is a leader
        killed = [result["set"]["ops"] for result in start_loads("--seconds", args.seconds / 2)]
        system.kill_all()
    before, during = zip(*(split_timeline(result, began, 2 * args.seconds) for result in results))
    seconds = max(recovery_s(steps, min(*before, *killed) * STEP_S) for steps in during)
    rate = sum(statistics.mean(steps[round(seconds / STEP_S) if seconds < math.inf else len(steps) // 2:])
               for steps in during) / STEP_S
    failed = sum(result["set"]["failed"] for result in results)
    return seconds, rate / sum(killed), (f"{sum(before):,.0f}/s before, {rate:,.0f}/s sick, "
                                         f"{sum(killed):,.0f}/s killed, {failed} failed")


def leader_changes(args: Namespace, system: Ours | Theirs) -> int:
    with running(system):
        time.sleep(2 * HAND_BACK_S)
        await_leader(system)
        before = system.elections()
        system.load(args, "--seconds", args.seconds, "--depth", 16)
        return system.elections() - before


def run_row(args: Namespace, report: Report, row: str, with_etcd: bool) -> None:
    def note(name: str, text: str, **figures: float) -> None:
        print(f"{f'{row}, {name}':42} {text}", flush=True)
        report.append({"case": "outage", "row": row, "system": name, **figures})

    if row == "steady":
        for name in ("clockwise", "etcd")[:1 + with_etcd]:
            changes = leader_changes(args, Theirs() if name == "etcd" else Ours(1))
            note(name, f"{changes:8} changes of leader in {args.seconds:g} s of full load", changes=changes)
        return
    for database in (0, 1):
        seconds, ratio, detail = measure(args, Ours(database), row)
        show(report, f"{row}, database {database}: usual speed after", seconds, "s", 20, 2, "", case="outage")
        show(report, f"{row}, database {database}: rate, times killed", ratio, "x", 0.7, 1, detail, case="outage")
    if with_etcd:
        seconds, ratio, detail = measure(args, Theirs(), row)
        note("etcd", f"{seconds:8.2f} s, then {ratio:.2f} x  {detail}", seconds=seconds, ratio=ratio)


def gray(args: Namespace, report: Report) -> None:
    rows = [row for row in args.row or ROWS if row in ROWS]
    # Only this thread enters the network namespaces, so that later cases run outside them.
    with ThreadPoolExecutor(1) as pool:
        if rows and (error := pool.submit(Firewall, str).exception()):
            print(f"# left out: {error}", flush=True)
            return
        with_etcd = can_speak_etcd() and have("strace")
        for row in rows:
            pool.submit(run_row, args, report, row, with_etcd).result()
