"""Gray failures: a node runs, but its disk or its network is bad.

faults.py mixes them with the other faults. Afterwards each comes once more, alone, for the check of progress: while a
healthy, connected majority exists, its clients succeed in every database.
"""
import functools
import os
import random
import time
from collections.abc import Callable
from typing import NamedTuple

from checks import PATIENCE_S
from lib import Error
from lib_gray import HUNG_MS
from nodes import INFO_S, Nodes
from report import Report

RECOVERY_S = 20
STEADY_S = 4
SOCKET_TIMEOUT_S = 15
KEYS = [f"progress:{i}" for i in range(24)]  # enough for every coordinator and shard
SYNC_FIELDS = ("hints_pending", "hints_expired", "repair_rounds", "repair_failures", "staleness_seconds")


class Failure(NamedTuple):
    text: str
    begin: Callable[[], None]
    end: Callable[[], None]
    must_serve: bool = False  # the node itself


def failures(nodes: Nodes, k: int, choices: random.Random) -> list[Failure]:
    found = [Failure(f"{what} of node {k}", functools.partial(nodes.disks.delay, k, ms), lambda: nodes.disks.heal(k))
             for what, ms in (("hang the disk", HUNG_MS), ("slow down the syncs", 500))]
    if nodes.firewall:
        peers = [peer for peer in nodes.ring_of(k) if peer != k]
        peer = choices.choice(peers)
        drop, heal = (functools.partial(call, k) for call in (nodes.firewall.drop, nodes.firewall.heal))
        found += [Failure(f"drop 8% of the packets of node {k}", lambda: drop(peers, 8), heal),
                  Failure(f"break the link between nodes {k} and {peer}", lambda: drop([peer]), heal, True),
                  Failure(f"break the link from node {k} to {peer}", lambda: drop([peer], one_way=True), heal, True)]
    return found


def await_progress(probe: Callable[[], str], limit_s: float, steady_s: float,
                   clock: Callable[[], float] = time.monotonic) -> tuple[float, str]:
    """probe() returns a failure or "". Failures must end within the limit, for steady_s at least.
    Returns when the last one ended, and its text if that was too late."""
    start = failed = clock()
    while True:
        failure, now = probe(), clock()
        failed = now if failure else failed
        if (failed - start > limit_s) if failure else (now - failed >= steady_s):
            return failed - start, failure


def probe(nodes: Nodes, numbers: list[int], databases: range) -> str:
    time.sleep(0.1)
    for k in numbers:
        for database in databases:
            try:
                with nodes.connect(k, SOCKET_TIMEOUT_S) as redis:
                    redis("SELECT", database)
                    for reply in redis.pipeline([(verb, key) for verb in ("INCR", "GET") for key in KEYS]):
                        if isinstance(reply, Error):
                            raise reply
            except (OSError, Error) as error:
                return f"node {k}, database {database}: {error!r}"
    return ""


def describe_sync(nodes: Nodes) -> list[str]:
    infos = [nodes.info(k) | nodes.info(k, "antientropy") for k in nodes.numbers()]
    lines = [f"{field} by node: {[info.get(field) for info in infos]}" for field in SYNC_FIELDS]
    lines.append(f"load average {os.getloadavg()[0]:.0f} on {len(os.sched_getaffinity(0))} CPUs")
    for ring in nodes.rings().values():
        done = nodes.run_tool("wait", "--timeout", INFO_S, at=ring[0])
        lines += (done.stdout + done.stderr).splitlines()[-2:]
    return lines


def check_progress(nodes: Nodes, report: Report, seed: int, databases: range) -> None:
    choices = random.Random(f"{seed} gray")
    everywhere = functools.partial(probe, nodes, nodes.numbers(), databases)
    for kind in range(len(failures(nodes, nodes.numbers()[0], choices))):
        if why := await_progress(lambda: everywhere() or ("" if nodes.is_calm() else "not in sync"), PATIENCE_S, 0)[1]:
            report.violation("no progress", f"without a fault: {why}", describe_sync(nodes))
            return
        k = choices.choice(nodes.numbers())
        failure = failures(nodes, k, choices)[kind]
        healthy = [other for other in nodes.numbers() if other != k or failure.must_serve]
        report.say(failure.text)
        failure.begin()
        seconds, why = await_progress(functools.partial(probe, nodes, healthy, databases), RECOVERY_S, STEADY_S)
        if why:
            report.violation("no progress", f"{failure.text}: after {seconds:.0f} s, {why}",
                             nodes.run_tool("health", at=healthy[0]).stdout.splitlines())
        failure.end()
        report.say(f"  over: {failure.text}; requests failed for {seconds:.1f} s")
