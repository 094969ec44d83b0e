"""scripts/bench peers: database 0 beside Valkey and Kvrocks. README.md describes the method."""
import random
import statistics
import time
from argparse import Namespace

from lib import Redis
from linearizable import AOF_ALWAYS, Report, running
from systems import Clockwise, Kvrocks, RedisServer, System, installed, wait_for

Result = dict[str, float]

RATE_AIMS = {"set": 1.5, "get": 1.1}
REPLICATED_AIM_US = 28  # depends on the machine
WRITTEN_AIM = 4
KEY_BYTES = 16
VALUE_BYTES = 1000
QUIET_S = 3
QUIET_BYTES = 1 << 20
DRAIN_S = 600


def show(report: Report, row: str, value: float, unit: str, aim: float | None, detail: str, errors: float,
         **figures: float) -> None:
    """A ratio must reach its aim. Any other figure must stay within it. A failed request misses the aim."""
    met = aim is not None and errors == 0 and (value >= aim if unit == "x" else value <= aim)
    verdict = "" if aim is None else "meets aim" if met else "misses aim"
    print(f"{row:38} {value:7.2f} {unit:3}  aim {aim or '-':<4} {verdict:10}  {detail}; {errors:.0f} errors",
          flush=True)
    report.append({"case": "peers", "row": row, "value": value, "unit": unit, "aim": aim, "errors": errors,
                   "verdict": verdict, "detail": detail, **figures})


def is_flushed(system: System) -> bool:
    if not isinstance(system, Clockwise):
        return True
    for target in system.targets:
        with Redis(int(target.split(":")[1])) as node:
            if int(node.info("memory")["write_buffer_bytes"]) > 0:
                return False
    return True


def settle(system: System) -> None:
    """Wait for the flushes and compactions that the load has caused."""
    def is_quiet() -> bool:
        before = system.written()
        time.sleep(QUIET_S)
        return system.written() - before < QUIET_BYTES
    wait_for(f"the last flush of {system.name}", lambda: is_flushed(system), DRAIN_S)
    wait_for(f"the last write of {system.name}", is_quiet, DRAIN_S)


def measure(system: System, args: Namespace, test: str, depth: int) -> Result:
    load = ("--set", 100) if test == "set" else ("--set", 0, "--wait", 0)  # a read waits for no replica
    result = system.load(args, "--depth", depth, "--seconds", args.seconds, *load)
    row = result[test]
    return {"ops": row["ops"], "cpu_us": 1e6 * result["cpu_seconds"] / max(row["ok"], 1),
            "errors": row["failed"] + row["missing"]}


def median(rounds: list[Result], key: str) -> float:
    return statistics.median(result[key] for result in rounds)


def compare(args: Namespace, report: Report, ours: System, peer: System, test: str, depth: int) -> None:
    rounds: dict[System, list[Result]] = {ours: [], peer: []}
    for _ in range(args.rounds):
        for system in random.sample([ours, peer], 2):
            rounds[system].append(measure(system, args, test, depth))
    ratio = statistics.median(a["ops"] / max(b["ops"], 1) for a, b in zip(rounds[ours], rounds[peer]))
    detail = ", ".join(f"{system.name} {median(results, 'ops'):,.0f}/s ({median(results, 'cpu_us'):.1f} us of CPU)"
                       for system, results in rounds.items())
    show(report, f"{test.upper()} x{depth}, times {peer.name}", ratio, "x",
         RATE_AIMS[test] if peer.name == "Valkey" else None, detail,
         sum(result["errors"] for result in rounds[ours] + rounds[peer]),
         ops=median(rounds[ours], "ops"), peer_ops=median(rounds[peer], "ops"))


def load_keys(args: Namespace, *systems: System) -> None:
    for system in systems:
        system.load(args, "--unique", "--depth", 16)
    for system in systems:
        settle(system)


def rates(args: Namespace, report: Report, peer: System, nodes: int = 1) -> None:
    """GET goes first, so that it reads LMDB and no flush runs beside it."""
    with running(peer), running(Clockwise("Clockwise", nodes, 1)) as ours:
        load_keys(args, ours, peer)
        for test in ("get", "set"):
            for depth in (1, 16):
                compare(args, report, ours, peer, test, depth)


def valkey(args: Namespace, report: Report) -> None:
    if installed("valkey-server"):
        rates(args, report, RedisServer("Valkey", *AOF_ALWAYS, program="valkey-server"))


def replicated_valkey() -> System:
    return RedisServer("replicated Valkey", *AOF_ALWAYS, "--repl-diskless-sync-delay", 0, replicas=2,
                       flags=["--wait", 1], program="valkey-server")


def three_nodes(args: Namespace, report: Report) -> None:
    if installed("valkey-server"):
        rates(args, report, replicated_valkey(), nodes=3)


def kvrocks(args: Namespace, report: Report) -> None:
    if installed("kvrocks"):
        rates(args, report, Kvrocks("Kvrocks"))


def replicated(args: Namespace, report: Report) -> None:
    with running(Clockwise("Clockwise", 3, 1)) as system:
        system.load(args, "--unique", "--depth", 16)
        settle(system)
        for depth in (1, 16):
            rounds = [measure(system, args, "set", depth) for _ in range(args.rounds)]
            show(report, f"SET x{depth}, CPU of three nodes", median(rounds, "cpu_us"), "us",
                 REPLICATED_AIM_US if depth == 1 else None, f"{median(rounds, 'ops'):,.0f}/s",
                 sum(result["errors"] for result in rounds))


def fill(args: Namespace, report: Report, system: System, aim: float | None) -> None:
    with running(system):
        settle(system)
        before = system.written()
        result = system.load(args, "--unique", "--depth", 16, "--size", VALUE_BYTES)["set"]
        settle(system)
        written, stored = system.written() - before, max(result["ok"], 1) * (KEY_BYTES + VALUE_BYTES)
        show(report, f"Bytes written per byte, {system.name}", written / stored, "", aim,
             f"{written / 1e6:,.0f} MB for {stored / 1e6:,.0f} MB, at {result['ops']:,.0f} keys/s", result["failed"])


def written(args: Namespace, report: Report) -> None:
    fill(args, report, Clockwise("Clockwise", 1, 1), WRITTEN_AIM)
    if installed("kvrocks"):
        fill(args, report, Kvrocks("Kvrocks"), None)


ROWS = {"valkey": valkey, "kvrocks": kvrocks, "three-nodes": three_nodes, "replicated": replicated, "written": written}


def peers(args: Namespace, report: Report) -> None:
    for name in args.row or ROWS:
        if name in ROWS:
            ROWS[name](args, report)
