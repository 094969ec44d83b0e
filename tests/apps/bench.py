#!/usr/bin/env python3
"""BullMQ's jobs per second on three nodes, beside one Redis with appendfsync always.

One Node.js process adds the jobs, and then works them off with a handler that does nothing. It connects to the leader's
node or to a follower's. Each round runs the systems in a new order, and the table gives medians. All processes share
this machine's cores and TMPDIR's disk. "cpu" is the servers' time per job, for both phases.
"""
import argparse
import json
import random
import statistics
import subprocess
import sys

import apps
from linearizable import AOF_ALWAYS, Database1, await_leader, running
from systems import RedisServer

REDIS = "Redis, one server"


def measure(system, node, args):
    port = system.targets[node].split(":")[1]
    before = system.cpu()
    child = apps.start(apps.HERE / "load" / "bullmq-rate.js", port, port,
                       {"APP_JOBS": args.jobs, "APP_CONCURRENCY": args.concurrency}, stdout=subprocess.PIPE)
    output, _ = child.communicate()
    if child.returncode != 0:
        sys.exit(f"bench: BullMQ has failed on {system.name}")
    return {**json.loads(output), "cpu": (system.cpu() - before) * 1e6 / args.jobs}


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--jobs", type=int, default=10000, help="jobs of one run (default: %(default)s)")
    parser.add_argument("--concurrency", type=int, default=50, help="calls in flight (default: %(default)s)")
    parser.add_argument("--rounds", type=int, default=3, help="runs of each system (default: %(default)s)")
    args = parser.parse_args()
    if min(vars(args).values()) < 1:
        parser.error("every number must be at least 1")
    with running(Database1(3)) as ours, running(RedisServer("redis", *AOF_ALWAYS)) as redis:
        runs = {
            REDIS: lambda: measure(redis, 0, args),
            "Clockwise, three nodes, through the leader": lambda: measure(ours, await_leader(ours), args),
            "Clockwise, three nodes, through a follower": lambda: measure(ours, (await_leader(ours) + 1) % 3, args),
        }
        results = {name: [] for name in runs}
        for _ in range(args.rounds):
            for name in random.sample(list(runs), len(runs)):
                results[name].append(runs[name]())

    def median(name, figure):
        return statistics.median(result[figure] for result in results[name])

    print(f"{'':42} {'added/s':>15} {'processed/s':>15} {'cpu us/job':>11}")
    for name in runs:
        rates = (f"{median(name, phase):8.0f} {median(name, phase) / median(REDIS, phase):5.2f}x"
                 for phase in ("added", "processed"))
        print(f"{name:42} {' '.join(rates)} {median(name, 'cpu'):11.0f}")


main()
