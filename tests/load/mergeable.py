"""scripts/bench mergeable: the mergeable types of database 0. README.md describes the method."""
import statistics
import time
from argparse import Namespace
from typing import Any

from cores import CountedNode, read_profile
from lib import BUILD, Redis
from linearizable import SETTLE_S, Report, running, show
from mergeable_large import bulk, heal, large, leaderboard, logged, wipe
from systems import Clockwise, have

HASHES = 10_000
FIELDS = 20
LARGE_KEYS = 50
COUNTED_KEYS = 500
COUNTED_REQUESTS = 8000
DEPTH = 16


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


def small(args: Namespace, report: Report) -> None:
    against_set(args, report, "INCR, times SET", "INCR KEY")
    against_set(args, report, f"HSET, hash of {FIELDS} fields, times SET", "HSET KEY field:7 NUMBER")
    for fields in (100, 10_000):
        cost(args, report, fields)


def count_instructions(args: Namespace, build: str) -> dict[str, float]:
    """One connection waits for each pipeline, so both builds see the same batches."""
    keys = [i % COUNTED_KEYS for i in range(COUNTED_REQUESTS)]
    pairs = [word for i in range(FIELDS) for word in (f"field:{i}", f"value:{i:04}")]
    loads = {"SET": [("SET", f"string:{i}", "v" * args.size) for i in keys],
             "HSET": [("HSET", f"hash:{i}", "field:7", n) for n, i in enumerate(keys)]}
    counts = {}
    with running(CountedNode(1, databases=2, build=build)) as system:
        system.start()
        node = system.controls[0]
        node.pipeline([("HSET", f"hash:{i}", *pairs) for i in range(COUNTED_KEYS)])
        for name, commands in loads.items():
            node.pipeline(commands[:COUNTED_KEYS], DEPTH)
            system.mark()
            if errors := set(node.pipeline(commands, DEPTH)) - {"OK", 0}:
                raise SystemExit(f"bench: {name} replied {errors.pop()}")
            counts[name] = read_profile(system.mark()[0])["instructions"] / len(commands)
    return counts


def instructions(args: Namespace, report: Report) -> None:
    if not args.baseline:
        print("# instructions left out: name the build to compare with --baseline", flush=True)
    elif have("valgrind", "strip", "chrt"):
        ours, theirs = (count_instructions(args, build) for build in (BUILD, args.baseline))
        for name in ours:
            show(report, f"{name}: instructions, times the baseline", ours[name] / theirs[name], "x", 1.03, 1,
                 f"{ours[name]:,.0f}, baseline {theirs[name]:,.0f}", case="mergeable")


ROWS = {"small": small, "large": large, "leaderboard": leaderboard, "heal": heal, "instructions": instructions,
        "logged": logged, "bulk": bulk, "wipe": wipe}


def mergeable(args: Namespace, report: Report) -> None:
    for name in args.row or [name for name in ROWS if name != "wipe"]:
        if name in ROWS:
            ROWS[name](args, report)
