"""scripts/bench many-cores and speed-up: what a node gains and pays with many workers. README.md has the method."""
import contextlib
import os
import random
import re
import resource
import statistics
import struct
import subprocess
import tempfile
import time
from argparse import Namespace
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import NamedTuple
from unittest import mock

import empty
import peers
from lib import ROOT
from linearizable import AOF_ALWAYS, Report, running, show
from shards import SHARDED, WHOLE, Databases
from systems import Clockwise, RedisServer, System, command, have, installed

CASE = "many-cores"
QUOTA_WORKERS, SYNCS_PER_SECOND, QUOTA_WARM_UP = 32, 300, 2000
BOUND_WORKERS, MOST_WORKERS = 16, 64
WARM_UP_S = 1
THREE_NODES_KEYS_FACTOR = 10
COUNT_CALLS = ("perf", "stat", "-x", ",", "-e", "raw_syscalls:sys_enter")
VALKEY = "valkey-server"
PATIENT = "request_timeout=30s"  # a slow node should show in the rate, and not in errors

Result = dict[str, float]


class Load(NamedTuple):
    name: str
    database: int
    depth: int
    aim: float  # of the bound


LOADS = {"bound-db0": Load("database 0", 0, 16, 12), "bound-shards": Load("sharded", SHARDED, 16, 12),
         "bound-leader": Load("unsharded", WHOLE, 1, 5)}


def run(system: System, args: Namespace, test: str, *words: object, under: Sequence[object] = ()) -> Result:
    result = system.generate(args, "--set", 100 if test == "SET" else 0, "--seconds", args.seconds, *words, under=under)
    row, began = result[test.lower()], result["began_us"] / 1e6
    return {"ops": row["ops"], "requests": max(row["ok"], 1), "errors": row["failed"] + row["missing"],
            "began": began, "ended": began + result["seconds"]}


class Comparison:
    """Measures two systems in each round, in a random order."""

    def __init__(self, rounds: int, first: System, second: System, measure: Callable[..., Result]) -> None:
        self.first: list[Result] = []
        self.second: list[Result] = []
        for _ in range(rounds):
            for system, results in random.sample([(first, self.first), (second, self.second)], 2):
                results.append(measure(system))
        self.errors = int(sum(result["errors"] for result in self.first + self.second))

    def ratio(self, key: str) -> float:
        return statistics.median(a[key] / b[key] if b[key] else 0 for a, b in zip(self.first, self.second))

    def medians(self, key: str, form: str) -> str:
        return " against ".join(form.format(peers.median(results, key)) for results in (self.first, self.second))

    def show(self, report: Report, row: str, key: str, floor: float | None, aim: float | None, detail: str,
             case: str = CASE) -> None:
        show(report, row, self.ratio(key), "x", floor, aim, f"{detail}; {self.errors} errors", self.errors, case)


Bounds = dict[tuple[str, str], Comparison]  # by command and kind of work
Start = Callable[[Namespace, int, Load], contextlib.AbstractContextManager[System]]


class Volume:
    """The control file of tests/integration/dummy/sync_quota.c."""

    def __init__(self, folder: str) -> None:
        self.path, self.library = Path(folder, "volume"), Path(folder, "sync_quota.so")
        self.path.write_bytes(struct.pack("3q", 0, 0, 0))
        subprocess.run(["cc", "-shared", "-fPIC", "-o", self.library,
                        Path(ROOT, "tests/integration/dummy/sync_quota.c")], check=True)

    def start_node(self, workers: int) -> Databases:
        with mock.patch.dict(os.environ, LD_PRELOAD=str(self.library), SYNC_QUOTA=str(self.path)):
            return Databases(1, workers, PATIENT)

    def limit(self, per_second: int) -> None:
        with self.path.open("r+b") as file:
            file.write(struct.pack("q", per_second))

    def syncs(self) -> int:
        return int(struct.unpack("3q", self.path.read_bytes())[1])


def prepare(node: Databases, database: int) -> None:
    node.settle()
    if database == SHARDED and node.workers > 1:
        node.shard(SHARDED, 1 << (node.workers - 1).bit_length())
    node.flags = ["--database", database]


def quota_in(database: int, name: str, args: Namespace, report: Report) -> None:
    volumes: dict[Databases, Volume] = {}

    def measure(node: Databases) -> Result:
        before = volumes[node].syncs()
        result = run(node, args, "SET")
        return {**result, "syncs": (volumes[node].syncs() - before) / result["requests"]}

    with contextlib.ExitStack() as stack:
        for workers in (QUOTA_WORKERS, 1):
            volume = Volume(stack.enter_context(tempfile.TemporaryDirectory()))
            node = stack.enter_context(running(volume.start_node(workers)))
            prepare(node, database)
            volumes[node] = volume
        for node, volume in volumes.items():
            node.load(args, "--requests", QUOTA_WARM_UP)
            volume.limit(SYNCS_PER_SECOND)
            stack.callback(volume.limit, 0)
        many, one = volumes
        both = Comparison(args.rounds, many, one, measure)
    both.show(report, f"SET under a sync quota, {name}", "ops", 0.6, 1,
              f"{QUOTA_WORKERS} workers against one: {both.medians('ops', '{:,.0f}/s')}, "
              f"{both.medians('syncs', '{:.3f}')} syncs each")


def quota(args: Namespace, report: Report) -> None:
    if have("cc"):
        quota_in(0, "database 0", args, report)
        quota_in(SHARDED, "sharded", args, report)


@contextlib.contextmanager
def filled_node(args: Namespace, workers: int, load: Load) -> Iterator[Databases]:
    with running(Databases(1, workers, PATIENT)) as node:
        prepare(node, load.database)
        node.load(args, "--unique", "--depth", 16)
        node.flags += ["--depth", load.depth]
        run(node, args, "GET", "--seconds", WARM_UP_S)
        yield node


class Valkeys(System):
    """Independent servers, which divide the keys and the clients. They share nothing but the machine."""

    def __init__(self, servers: list[RedisServer], flags: Sequence[str]) -> None:
        super().__init__("Valkeys", flags)
        self.servers, self.workers = servers, len(servers)
        self.targets = [server.targets[0] for server in servers]

    def pids(self) -> set[int]:
        return {pid for server in self.servers for pid in server.pids()}


@contextlib.contextmanager
def filled_valkeys(args: Namespace, count: int, load: Load) -> Iterator[Valkeys]:
    keys = ("--keys", str(args.keys // count))
    with contextlib.ExitStack() as stack:
        servers = [stack.enter_context(running(RedisServer("Valkey", *AOF_ALWAYS, flags=keys, program=VALKEY)))
                   for _ in range(count)]
        for server in servers:
            server.load(args, "--unique", "--depth", 16)
        yield stack.enter_context(running(Valkeys(servers, (*keys, "--depth", str(load.depth)))))


def work_per_request(result: Result, threads: list[float]) -> Result:
    return {**result, "busiest": max(threads) / result["requests"], "all": sum(threads) / result["requests"]}


def cpu_time(node: Databases | Valkeys, args: Namespace, test: str) -> Result:
    before = empty.threads(node)
    result = run(node, args, test, "--clients", args.clients * node.workers)
    return work_per_request(result, [(ns - before.get(thread, (0, 0))[0]) / 1000
                                     for thread, (ns, _) in empty.threads(node).items()])


def system_calls(node: Databases | Valkeys, args: Namespace, test: str) -> Result:
    counts = Path(node.dir, "system-calls")
    result = run(node, args, test, "--clients", args.clients * node.workers,
                 under=(*COUNT_CALLS, "--per-thread", "-o", counts, "-p", ",".join(map(str, node.pids())), "--"))
    return work_per_request(result, [int(count) for count in re.findall(r"-\d+,(\d+),", counts.read_text())])


def can_count_calls() -> bool:
    if not have("perf"):
        return False
    allowed = command(*COUNT_CALLS, "true")[0] == 0
    if not allowed:
        print("# system calls left out: perf cannot use the kernel's tracepoints; run as root", flush=True)
    return bool(allowed)


def compare_work(args: Namespace, load: Load, start: Start) -> Bounds:
    args = Namespace(**{**vars(args), "seconds": 2 * args.seconds})  # opening 800 connections is work too
    measures = [("CPU time", cpu_time, args.rounds)]
    if can_count_calls():
        measures.append(("system calls", system_calls, 1))
    with start(args, 1, load) as one, start(args, BOUND_WORKERS, load) as many:
        return {(test, name): Comparison(rounds, one, many, partial(measure, args=args, test=test))
                for test in ("GET", "SET") for name, measure, rounds in measures}


valkey_bounds: dict[int, Bounds] = {}  # by the depth of the pipelines


def bound(load: Load, args: Namespace, report: Report) -> None:
    if load.depth not in valkey_bounds:
        valkey_bounds[load.depth] = compare_work(args, load, filled_valkeys) if installed(VALKEY) else {}
    for (test, name), both in compare_work(args, load, filled_node).items():
        form = "{:.2f} us" if name == "CPU time" else "{:.3f}"
        peer = valkey_bounds[load.depth].get((test, name))
        beside = f"{BOUND_WORKERS} Valkeys {peer.ratio('busiest'):.2f}; " if peer else ""
        both.errors += peer.errors if peer else 0
        both.show(report, f"bound by {name}, {test} x{load.depth}, {load.name}", "busiest", None, load.aim,
                  f"{beside}one worker against {BOUND_WORKERS}: busiest thread {both.medians('busiest', form)}, "
                  f"all threads {both.medians('all', form)}")
        report[-1].update({"valkeys": peer.ratio("busiest")} if peer else {})


def idle(args: Namespace, report: Report) -> None:
    with running(Clockwise("clockwise", 1, empty.WORKERS)) as node:
        time.sleep(empty.SETTLE_S)
        cpu, wakeups = empty.watch(node, args.seconds * args.rounds)
        workers = [pid for pid in node.pids() if Path(f"/proc/{pid}/exe").resolve().name == "clockwise-worker"]
        each, total = node.memory(("Anonymous:",), workers) / len(workers), node.memory(("Anonymous:",))
    show(report, "private memory of an idle worker", each / 2**20, "MiB", 6, 2,
         f"the node with {len(workers)} workers has {total / 2**20:.0f} MiB", case=CASE)
    show(report, "CPU of an idle node", cpu, "%", None, 1,
         f"of one core, with {len(workers)} workers; {wakeups:.0f} wake-ups/s", case=CASE)


def few_workers(args: Namespace, report: Report) -> None:
    if not args.baseline:
        print("# few-workers left out: name the build to compare with --baseline", flush=True)
        return
    for workers in (1, 2):
        with running(Clockwise("clockwise", 1, workers)) as ours, \
                running(Clockwise("baseline", 1, workers, build=args.baseline)) as baseline:
            for database in args.database or (0, 1):
                for node in (ours, baseline):
                    node.flags = ["--database", database]
                    run(node, args, "SET", "--seconds", WARM_UP_S)
                for clients in (1, args.clients):
                    both = Comparison(args.rounds, ours, baseline,
                                      lambda node: run(node, args, "SET", "--clients", clients))
                    both.show(report, f"SET, database {database}, workers {workers}, clients {clients}", "ops",
                              0.95, 1.2, f"{both.medians('ops', '{:,.0f}/s')} of the baseline")


def three_nodes(args: Namespace, report: Report) -> None:
    if not installed(VALKEY) or not have("redis-cli"):
        return
    args = Namespace(**{**vars(args), "keys": THREE_NODES_KEYS_FACTOR * args.keys})
    with running(peers.replicated_valkey()) as valkey, running(Clockwise("Clockwise", 3, 1)) as ours:
        peers.load_keys(args, ours, valkey)
        both = Comparison(args.rounds, ours, valkey, lambda system: peers.measure(system, args, "get", 16))
    both.show(report, "GET x16 on three nodes, times Valkey", "ops", None, 0.6,
              f"{both.medians('ops', '{:,.0f}/s')}, {both.medians('cpu_us', '{:.1f}')} us of CPU")


ROWS: dict[str, Callable[[Namespace, Report], None]] = {
    "quota": quota, **{name: partial(bound, load) for name, load in LOADS.items()}, "idle": idle,
    "few-workers": few_workers, "three-nodes": three_nodes}


def many_cores(args: Namespace, report: Report) -> None:
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    for name in args.row or ROWS:
        if name in ROWS:
            ROWS[name](args, report)


def full_rate(node: Databases, args: Namespace, test: str) -> Result:
    """One load generator could not keep many workers busy, so there is one for each."""
    with ThreadPoolExecutor(node.workers) as pool:
        results = list(pool.map(lambda i: run(node, args, test, "--seed", i + 1), range(node.workers)))
    return {"errors": sum(result["errors"] for result in results),
            "ops": sum(result["requests"] for result in results)
            / (max(result["ended"] for result in results) - min(result["began"] for result in results))}


def speed_up(args: Namespace, report: Report) -> None:
    cpus = len(os.sched_getaffinity(0))
    counts = args.workers or str(min(MOST_WORKERS, 1 << max(1, cpus.bit_length() - 2)))
    if not all(word.isdigit() and 2 <= int(word) <= MOST_WORKERS for word in counts.split(",")):
        raise SystemExit(f"bench: --workers {counts}: give numbers from 2 to {MOST_WORKERS}, such as 4,16")
    for workers in map(int, counts.split(",")):
        if 2 * workers > cpus:
            print(f"# {workers} workers and their load generators need {2 * workers} CPUs, but this host has {cpus}: "
                  "the figures understate the speed-up", flush=True)
        for load in LOADS.values():
            with filled_node(args, 1, load) as one, filled_node(args, workers, load) as many:
                for test in ("GET", "SET"):
                    both = Comparison(args.rounds, many, one, lambda node: full_rate(node, args, test))
                    both.show(report, f"{test} x{load.depth}, {load.name}, {workers} workers times one", "ops", None,
                              None, both.medians("ops", "{:,.0f}/s"), "speed-up")
