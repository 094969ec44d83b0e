"""scripts/bench mergeable: the mergeable types of database 0. README.md describes the method."""
import statistics
import time
from argparse import Namespace
from typing import Any

from lib import Redis
from linearizable import SETTLE_S, Report, running, show
from systems import Clockwise

HASHES = 10_000
FIELDS = 20
LARGE_KEYS = 50


def rate(result: dict[str, Any]) -> float:
    return float(result["set"]["ops"])


def fill_hashes(system: Clockwise, keys: int, fields: int) -> None:
    pairs = [word for i in range(fields) for word in (f"field:{i}", f"value:{i:04}")]
    with Redis(int(system.targets[0].split(":")[1])) as node:
        for first in range(0, keys, 50):
            replies = node.pipeline([("HSET", f"key:{i:012}", *pairs) for i in range(first, min(first + 50, keys))])
            if replies != [fields] * len(replies):
                raise SystemExit(f"bench: HSET replied {replies}")
    time.sleep(SETTLE_S)


def against_set(args: Namespace, report: Report, row: str, command: str) -> None:
    """SET writes other keys of the same cluster, and as many."""
    with running(Clockwise("clockwise", 3, 1)) as system:
        if command.startswith("HSET"):
            fill_hashes(system, HASHES, FIELDS)
        else:
            system.load(args, "--command", command, "--unique", "--keys", HASHES, "--depth", 16)
        flags = ("--keys", HASHES, "--seconds", args.seconds, "--command")
        rounds = [(system.load(args, *flags, command), system.load(args, *flags, "SET NUMBER VALUE"))
                  for _ in range(args.rounds)]
    errors = sum(result["set"]["failed"] for pair in rounds for result in pair)
    ours, plain = (statistics.median(map(rate, results)) for results in zip(*rounds))
    show(report, row, statistics.median(rate(a) / rate(b) for a, b in rounds), "x", 0.5, 0.85,
         f"{ours:,.0f}/s, SET {plain:,.0f}/s, {errors} errors", errors)


def cost(args: Namespace, report: Report, fields: int) -> None:
    with running(Clockwise("clockwise", 3, 1)) as system:
        fill_hashes(system, LARGE_KEYS, fields)
        for command in ("HSET KEY field:7 NUMBER", "HGET KEY field:7"):
            result = system.load(args, "--keys", LARGE_KEYS, "--clients", 8, "--seconds", args.seconds,
                                 "--command", command)
            cpu_us = 1e6 * result["cpu_seconds"] / result["set"]["ok"]
            row = f"{command.split()[0]}, hash of {fields:,} fields"
            print(f"{row:42} {rate(result):8,.0f}/s  {cpu_us:,.0f} us of CPU on three nodes, "
                  f"{result['set']['failed']} errors", flush=True)
            report.append({"case": "mergeable", "row": row, "ops": rate(result), "cpu_us": cpu_us})


def mergeable(args: Namespace, report: Report) -> None:
    against_set(args, report, "INCR, times SET", "INCR KEY")
    against_set(args, report, f"HSET, hash of {FIELDS} fields, times SET", "HSET KEY field:7 NUMBER")
    for fields in (100, 10_000):
        cost(args, report, fields)
