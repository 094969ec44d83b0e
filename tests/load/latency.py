"""scripts/bench latency: percentiles under a steady load, against Valkey. README.md describes the method."""
import random
import statistics
from argparse import Namespace
from collections.abc import Callable
from typing import Any

from linearizable import AOF_ALWAYS, Database1, Report, running
from peers import settle
from systems import Clockwise, RedisServer, System, installed

FILL_PATIENCE_S = 3600
PERCENTILES = {"p50_us": "median", "p99_us": "p99", "p999_us": "p99.9"}
AIMS = {("db0", "set", "p999_us"): 0.8, ("db1", "set", "p999_us"): 0.8, ("db1", "get", "p50_us"): 0.4}

Rounds = list[dict[str, Any]]


def measure(args: Namespace, system: System) -> dict[str, Any]:
    """A system runs alone, so that no other's flushes share its disk."""
    with running(system):
        fill = system.load(args, "--random", "--unique", "--depth", 64, "--seconds", FILL_PATIENCE_S)
        settle(system)
        result = system.load(args, "--random", "--open-loop", "--rate", args.rate, "--set", 50,
                             "--seconds", args.seconds)
    errors = fill["set"]["failed"] + sum(result[test]["failed"] + result[test]["missing"] for test in ("set", "get"))
    return {**result, "errors": errors}


def spread(values_us: list[float]) -> str:
    return f"{statistics.median(values_us) / 1000:.2f} ms ({min(values_us) / 1000:.2f} to {max(values_us) / 1000:.2f})"


def compare(report: Report, name: str, ours: Rounds, theirs: Rounds) -> None:
    errors = sum(result["errors"] for result in ours + theirs)
    for test in ("set", "get"):
        for key, percentile in PERCENTILES.items():
            own, peer = ([result[test][key] for result in rounds] for rounds in (ours, theirs))
            ratio, aim = statistics.median(own) / max(statistics.median(peer), 1), AIMS.get((name, test, key))
            verdict = "" if aim is None else "meets aim" if ratio <= aim and errors == 0 else "misses aim"
            row = f"{percentile} of {test.upper()}, {name}, times Valkey"
            print(f"{row:34} {ratio:6.2f} x  aim {aim or '-':<4} {verdict:10}  {spread(own)}, Valkey {spread(peer)}; "
                  f"{errors} errors", flush=True)
            report.append({"case": "latency", "row": row, "value": ratio, "aim": aim, "errors": errors,
                           "us": statistics.median(own), "peer_us": statistics.median(peer),
                           "rounds_us": own, "peer_rounds_us": peer})


def latency(args: Namespace, report: Report) -> None:
    if not installed("valkey-server"):
        return
    start: dict[str, Callable[[], System]] = {
        "db0": lambda: Clockwise("clockwise", 1, 1, *args.option),
        "db1": lambda: Database1(1, *args.option),
        "valkey": lambda: RedisServer("Valkey", *AOF_ALWAYS, program="valkey-server")}
    databases = [name for name in ("db0", "db1") if not args.system or name in args.system]
    results: dict[str, Rounds] = {name: [] for name in (*databases, "valkey")}
    for _ in range(args.rounds):
        for name in random.sample(list(results), len(results)):
            results[name].append(measure(args, start[name]()))
    for name in databases:
        compare(report, name, results[name], results["valkey"])
