"""scripts/bench refill: what a refill of database 1 costs the writers. README.md describes the method."""
import json
import statistics
import subprocess
import time
from argparse import Namespace
from collections.abc import Callable

from linearizable import Database1, Report, await_leader, running, show
from systems import LOAD, wait_for

LIMIT_S = 3600


def group_of(system: Database1, i: int) -> dict[str, str]:
    with system.connect(i) as node:
        return dict(field.split("=") for field in node.info("groups")["group1"].split(","))


def write_during(system: Database1, args: Namespace, leader: int, wait: Callable[[], object]) -> dict[str, float]:
    words = [LOAD, "--json", "--size", args.size, "--keys", args.keys, "--clients", args.clients, "--depth", 16,
             "--set", 100, "--seconds", 2 * LIMIT_S, *system.flags, system.targets[leader]]
    with subprocess.Popen([str(word) for word in words], stdout=subprocess.PIPE, text=True) as load:
        try:
            wait()
        finally:
            load.terminate()
        return dict(json.loads(load.communicate()[0].splitlines()[-1])["set"])


def measure(system: Database1, args: Namespace) -> tuple[dict[str, float], dict[str, float]]:
    """The writes while a follower is down, and while it is a learner after its return."""
    leader = await_leader(system)
    k = (leader + 1) % 3 + 1

    def await_learners(count: int) -> None:
        wait_for(f"{count} learners", lambda: group_of(system, leader)["learners"] == str(count), LIMIT_S)

    system.script("kill", k)
    system.script("wipe", k)
    down = write_during(system, args, leader, lambda: time.sleep(args.seconds))
    system.script("start", k, "--no-wait")
    await_learners(1)
    return down, write_during(system, args, leader, lambda: await_learners(0))


def refill(args: Namespace, report: Report) -> None:
    with running(Database1(3, *args.option)) as system:
        system.load(args, "--unique", "--depth", 16)
        rounds = [measure(system, args) for _ in range(args.rounds)]
    errors = int(sum(during["failed"] for _, during in rounds))
    details = [f"{during['ops']:,.0f}/s for {during['ok'] / max(during['ops'], 1):.1f} s against {down['ops']:,.0f}/s"
               for down, during in rounds]
    show(report, "SET during a refill, against a node down",
         statistics.median(during["ops"] / down["ops"] for down, during in rounds), "x", 0.25, 0.7,
         f"{'; '.join(details)}; {errors} errors", errors, case="refill")
