"""scripts/bench datacenters: data centres that are 80 ms apart. README.md describes the method."""
import os
import random
import re
import statistics
import time
from argparse import Namespace
from typing import Any

from lib import BUILD, ROOT, Redis
from linearizable import Report, running, show
from systems import Clockwise, command, wait_for

CASE = "datacenters"
ROUND_TRIP, ROUND_TRIP_S = "80ms", 0.08
PIPELINE, PIPELINE_SAMPLES = 1000, 9
COPY_MIB, COPY_VALUE_BYTES = 256, 16 << 10
LATENCY_RATE, LATENCY_KEYS = 1000, 10_000
LATENCY_TESTS = {"SET": ("set", "--set", 100), "GET": ("get", "--set", 0), "INCR": ("set", "--incr")}
VISIBILITY_SAMPLES, VISIBILITY_POLL_S = 100, 0.001
TRAFFIC_KEYS, TRAFFIC_RATE, TRAFFIC_BYTES = 20_000, 4000, 1024
PATIENCE_S = 600
DATABASE = 1
FAULT_AT_S, LOAD_AFTER_FAULT_S = 1, 6


class Datacenters(Clockwise):
    """Data centres of equal size, with one worker in each node. The load goes to the first."""

    def __init__(self, count: int, size: int = 3) -> None:
        super().__init__("clockwise", count * size, 1, "databases=2",
                         up=("--datacenters", count, "--delay", ROUND_TRIP))
        self.dcs = [self.targets[first:first + size] for first in range(0, self.nodes, size)]
        self.targets = self.dcs[0]

    def run(self, *words: object) -> str:
        code, text = self.script(*words)
        if code != 0:
            raise SystemExit(f"bench: {text}")
        return str(text)

    def tool(self, *words: object) -> tuple[int, str]:
        code, text = command(os.path.join(BUILD, "clockwise"), "-p", self.targets[0].split(":")[1], *words)
        return code, text

    def settle(self) -> None:
        wait_for("a healthy cluster", lambda: self.tool("health")[0] == 0 or time.sleep(0.2),
                 PATIENCE_S)

    def place(self, *options: str) -> None:
        code, text = self.tool("database", "place", DATABASE, "--home", "dc1", *options)
        if code != 0:
            raise SystemExit(f"bench: clockwise database place exits {code}: {text}")

    def fields(self, section: str, line: str) -> list[dict[str, str]]:
        """A line of INFO, from each node of the first data centre that has it."""
        found = []
        for target in self.dcs[0]:
            with connect(target) as node:
                if text := node.info(section).get(line):
                    found.append(dict(field.split("=") for field in text.split(",")))
        return found

    def await_shipped(self, keys: int) -> None:
        def has_shipped() -> bool:
            return all(remote["backlog_objects"] == "0" for remote in self.fields("datacenters", "datacenter1"))

        wait_for("the end of the backlog", has_shipped, PATIENCE_S)
        with connect(self.dcs[1][0]) as node:
            wait_for(f"the arrival of {keys} keys", lambda: node("DBSIZE") >= keys, PATIENCE_S)

    def traffic(self) -> int:
        return sum(map(int, re.findall(r": (\d+) bytes", self.run("traffic"))))

    def load_at(self, targets: list[str], args: Namespace, *flags: object) -> Any:
        self.targets = targets
        try:
            return self.load(args, *flags)
        finally:
            self.targets = self.dcs[0]


def connect(target: str) -> Redis:
    return Redis(int(target.split(":")[1]))


def compare_latency(args: Namespace, report: Report, state: str, two: Datacenters, alone: Datacenters) -> None:
    for name, (test, *flags) in LATENCY_TESTS.items():
        results: dict[Datacenters, list[dict[str, int]]] = {two: [], alone: []}
        for _ in range(args.rounds):
            for system in random.sample(list(results), 2):
                results[system].append(system.load(args, "--keys", LATENCY_KEYS, "--rate", LATENCY_RATE,
                                                   "--seconds", args.seconds, *flags)[test])
        ratio = statistics.median(a["p50_us"] / max(b["p50_us"], 1) for a, b in zip(results[two], results[alone]))
        errors = sum(result["failed"] + result["missing"] for rounds in results.values() for result in rounds)
        ours, baseline = (statistics.median(r["p50_us"] for r in rounds) / 1000 for rounds in results.values())
        show(report, f"median of {name}, {state}, times alone", ratio, "x", 2, 1.1,
             f"{ours:.2f} ms, alone {baseline:.2f} ms, {errors} errors", errors, case=CASE)


def latency(args: Namespace, report: Report) -> None:
    with running(Datacenters(2)) as two, running(Datacenters(1)) as alone:
        for system in (two, alone):
            system.settle()
            system.load(args, "--keys", LATENCY_KEYS, "--unique")
        two.await_shipped(LATENCY_KEYS)
        compare_latency(args, report, "connected", two, alone)
        two.run("cut")
        compare_latency(args, report, "cut", two, alone)


def visibility(args: Namespace, report: Report) -> None:
    delays_ms = []
    with running(Datacenters(2)) as system:
        system.settle()
        with connect(system.dcs[0][0]) as writer, connect(system.dcs[1][0]) as reader:
            for number in range(VISIBILITY_SAMPLES):
                began = time.monotonic()
                writer("SET", f"key:{number}", b"v" * args.size)
                while reader("GET", f"key:{number}") is None:
                    if time.monotonic() > began + PATIENCE_S:
                        raise SystemExit("bench: a write does not reach the other data centre")
                    time.sleep(VISIBILITY_POLL_S)
                delays_ms.append(1000 * (time.monotonic() - began))
    show(report, "median until a write is visible remotely", statistics.median(delays_ms), "ms", 250, 60,
         f"{len(delays_ms)} writes, from {min(delays_ms):.0f} to {max(delays_ms):.0f} ms", case=CASE)


def traffic(args: Namespace, report: Report) -> None:
    with running(Datacenters(2)) as system:
        system.settle()
        before = system.traffic()
        written = system.load(args, "--unique", "--keys", TRAFFIC_KEYS, "--size", TRAFFIC_BYTES, "--rate", TRAFFIC_RATE,
                              "--seconds", PATIENCE_S)["set"]
        system.await_shipped(written["ok"])
        crossed = system.traffic() - before
    show(report, "bytes sent per byte of 1 KB values", crossed / max(written["ok"], 1) / TRAFFIC_BYTES, "x", 2, 1.2,
         f"{crossed:,} bytes for {written['ok']:,} values, {written['failed']} errors", written["failed"], case=CASE)


def catchup(args: Namespace, report: Report) -> None:
    with running(Datacenters(2)) as system:
        system.settle()
        system.run("cut")
        written = system.load(args, "--unique", "--depth", 16, "--seconds", PATIENCE_S)["set"]
        wait_for("the detection of the cut",
                 lambda: all(remote["cut_off"] == "1" for remote in system.fields("datacenters", "datacenter1")))
        system.run("heal")
        began = time.monotonic()
        with connect(system.dcs[1][0]) as node:
            wait_for("the arrival of a key", lambda: node("DBSIZE") > 0, PATIENCE_S)
        first = time.monotonic() - began
        system.await_shipped(written["ok"])
        took = time.monotonic() - began
        lost = system.load_at(system.dcs[1], args, "--verify", "--depth", 16)["lost"]
    show(report, f"catching up on {args.keys:,} keys", written["ok"] / took, "/s", 5000, 30000,
         f"{took:.1f} s, the first key after {first:.1f} s; {written['failed']} errors, {lost} lost",
         written["failed"] + lost, case=CASE)


def pause(args: Namespace, report: Report) -> None:
    results = []
    with running(Datacenters(3, size=2)) as system:
        system.settle()
        system.place("--survive", "datacenter")
        # The survivors cannot tell a cut from a loss, and only a cut can be repeated.
        for number, fault in enumerate(["cut"] * (args.rounds - 1) + ["destroy"]):
            system.run("heal")
            system.settle()
            wait_for("a leader at home",
                     lambda: any(group["role"] == "leader" for group in system.fields("groups", f"group{DATABASE}")))
            results.append(system.load_at(
                system.dcs[1] + system.dcs[2], args, "--database", DATABASE, "--unique", "--verify",
                "--from", number * args.keys, "--keys", (number + 1) * args.keys, "--clients", 8,
                "--seconds", FAULT_AT_S + LOAD_AFTER_FAULT_S,
                "--at", f"{FAULT_AT_S}:{ROOT}/scripts/cluster {fault} dc1 -d {system.dir}"))
    pauses = [result["lane_gap_us"] / 1e6 for result in results]
    errors, lost = sum(result["set"]["failed"] for result in results), sum(result["lost"] for result in results)
    show(report, "pause when the home is lost", statistics.median(pauses), "s", 5, 1.5,
         f"each: {' '.join(f'{seconds:.2f}' for seconds in pauses)}; {errors} errors, {lost} lost", errors + lost,
         case=CASE)


def pipeline_seconds(target: str) -> float:
    reads = [("GET", f"key:{number}") for number in range(PIPELINE)]
    seconds = []
    with connect(target) as node:
        node("SELECT", DATABASE)
        node.pipeline([("SET", key, "value") for _, key in reads])
        for _ in range(PIPELINE_SAMPLES):
            began = time.monotonic()
            if node.pipeline(reads, window=PIPELINE) != [b"value"] * PIPELINE:
                raise SystemExit("bench: a pipelined GET fails")
            seconds.append(time.monotonic() - began)
    return statistics.median(seconds)


def pipeline(args: Namespace, report: Report) -> None:
    with running(Datacenters(2, size=1)) as system:
        system.settle()
        home, remote = (pipeline_seconds(dc[0]) for dc in system.dcs)
    show(report, f"round trips for {PIPELINE:,} remote GETs", round((remote - home) / ROUND_TRIP_S, 1), "x", 6, 1,
         f"{1000 * remote:.0f} ms, at home {1000 * home:.0f} ms", case=CASE)


def copy(args: Namespace, report: Report) -> None:
    seconds = []
    with running(Datacenters(2, size=1)) as system, connect(system.dcs[1][0]) as remote:
        system.settle()
        with connect(system.dcs[0][0]) as node:
            node("SELECT", DATABASE)
            value, keys = os.urandom(COPY_VALUE_BYTES), (COPY_MIB << 20) // COPY_VALUE_BYTES
            errors = keys - node.pipeline([("SET", f"key:{number}", value) for number in range(keys)]).count("OK")
        for _ in range(args.rounds):
            system.place("--survive", "zone")
            wait_for("the deletion of the standby", lambda: f"group{DATABASE}" not in remote.info("groups"))
            began = time.monotonic()
            system.place("--survive", "zone", "--replicas-in", "dc2")
            seconds.append(time.monotonic() - began)
    show(report, "MiB per round trip in a copy of a replica", COPY_MIB * ROUND_TRIP_S / statistics.median(seconds), "x",
         3, 8, f"{COPY_MIB} MiB in {' '.join(f'{each:.1f}' for each in seconds)} s", errors, case=CASE)


ROWS = {"latency": latency, "visibility": visibility, "traffic": traffic, "catchup": catchup, "pause": pause,
        "pipeline": pipeline, "copy": copy}


def datacenters(args: Namespace, report: Report) -> None:
    for name in args.row or ROWS:
        if name in ROWS:
            ROWS[name](args, report)
