"""Job queues in a linearizable database. Producers push numbered jobs, and consumers wait for them, through all nodes.

The consumers of one queue use BLMOVE to a list of their own, as reliable queues do. They read that list after an error,
so every acknowledged job must reach one of them. The consumers of the other queue use BLPOP. There a job may be missing
only for a BLPOP whose outcome the consumer has not learned. In both, no job may be delivered twice.
"""
import collections
import itertools
import random
import threading
import time
from collections.abc import Callable

from checks import wait
from lib import Error, Redis
from nodes import Nodes
from report import Report

MOVED, POPPED = "jobs:moved", "jobs:popped"
CONSUMERS = 2  # of each queue
PAUSE_S = 0.02
SOCKET_TIMEOUT_S = 15
BLOCK_S = (0.01, 0.05, 2)  # with the short ones, timeouts race with pushes
COMMANDS_PER_CONNECTION = 200
MAY_BE_DONE = "UNKNOWN"
SHOWN = 16


def judge(acknowledged: dict[str, set[int]], uncertain: set[int], deliveries: list[tuple[int, str]],
          uncertain_pops: dict[str, int]) -> dict[str, set[int]]:
    """The broken rules, each with its jobs. The arguments are the fields of QueueLoad after the queues have drained."""
    counts = collections.Counter(job for job, _ in deliveries)
    unpopped = acknowledged[POPPED] - counts.keys()
    rules = {
        "job delivered twice": {job for job, count in counts.items() if count > 1},
        "refused job delivered": counts.keys() - uncertain.union(*acknowledged.values()),
        "job lost by BLMOVE": acknowledged[MOVED] - counts.keys(),
        "job lost by BLPOP": unpopped if len(unpopped) > sum(uncertain_pops.values()) else set(),
    }
    return {rule: jobs for rule, jobs in rules.items() if jobs}


class QueueLoad:
    name = "queue"
    not_done: tuple[str, ...] = ("CLUSTERDOWN",)
    popped_lists: tuple[str, ...] = (POPPED,)  # together they are the queue POPPED

    def __init__(self, nodes: Nodes, report: Report, seed: int, database: int = 1) -> None:
        self.nodes, self.report, self.seed, self.database = nodes, report, seed, database
        self.serial = itertools.count()
        self.acknowledged: dict[str, set[int]] = {MOVED: set(), POPPED: set()}
        self.uncertain: set[int] = set()  # pushes without an outcome
        self.deliveries: list[tuple[int, str]] = []  # job and consumer
        self.uncertain_pops = {f"popper {number}": 0 for number in range(CONSUMERS)}
        self.unremoved: set[tuple[int, str]] = set()  # deliveries to movers whose LREM has not been acknowledged
        self.producing, self.consuming = threading.Event(), threading.Event()
        self.producers: list[threading.Thread] = []
        self.consumers: list[threading.Thread] = []

    def start(self) -> None:
        self.producing.set()
        self.consuming.set()
        self.producers = [self.spawn(queue, self.push, self.producing) for queue in (MOVED, POPPED)]
        self.consumers = [self.spawn(name, self.pop, self.consuming) for name in self.uncertain_pops]
        self.consumers += [self.spawn(f"mover {number}", self.move, self.consuming) for number in range(CONSUMERS)]

    def stop(self) -> None:
        """The consumers go on until check()."""
        self.producing.clear()
        for thread in self.producers:
            thread.join()

    def spawn(self, name: str, step: Callable[[Redis, str, random.Random], None],
              running: threading.Event) -> threading.Thread:
        choices = random.Random(f"{self.seed} {name}")

        def run() -> None:
            while running.is_set():
                try:
                    with self.nodes.connect(choices.choice(self.nodes.numbers()), SOCKET_TIMEOUT_S) as redis:
                        redis("SELECT", self.database)
                        for _ in range(choices.randrange(1, COMMANDS_PER_CONNECTION)):
                            time.sleep(choices.choice((0, PAUSE_S)))
                            if not running.is_set():
                                return
                            step(redis, name, choices)
                except Error as error:
                    if not str(error).startswith((*self.not_done, MAY_BE_DONE)):
                        self.report.violation("strange answer", f"{name}: {error}")
                    self.report.count(f"{self.name} {str(error).split()[0]}")
                except OSError as error:
                    self.report.count(f"{self.name} ended by {type(error).__name__}")
                except Exception as error:
                    self.report.violation("strange answer", f"{name}: {error!r}")
                time.sleep(PAUSE_S)

        thread = threading.Thread(target=run, daemon=True)
        thread.start()
        return thread

    def push(self, redis: Redis, queue: str, choices: random.Random) -> None:
        job = next(self.serial)
        self.uncertain.add(job)
        try:
            redis("RPUSH", choices.choice(self.popped_lists) if queue == POPPED else queue, job)
        except Error as error:
            if str(error).startswith(self.not_done):
                self.uncertain.remove(job)
            raise
        self.uncertain.remove(job)
        self.acknowledged[queue].add(job)

    def pop(self, redis: Redis, name: str, choices: random.Random) -> None:
        self.uncertain_pops[name] += 1
        try:
            reply = redis("BLPOP", *self.popped_lists, choices.choice(BLOCK_S))
        except Error as error:
            self.uncertain_pops[name] -= str(error).startswith(self.not_done)
            raise
        self.uncertain_pops[name] -= 1
        if reply is not None:
            self.deliveries.append((int(reply[1]), name))
            self.report.count(f"{self.name} job popped")

    def move(self, redis: Redis, name: str, choices: random.Random) -> None:
        """The list also has the jobs of earlier moves whose replies were lost. A job stays there until it is done."""
        moved = redis("BLMOVE", MOVED, name, "LEFT", "RIGHT", choices.choice(BLOCK_S))
        jobs = redis("LRANGE", name, 0, -1)
        if len(set(jobs)) < len(jobs) or moved not in (None, *jobs):
            self.report.violation("strange answer", f"{name} has moved {moved!r}, and its list is {jobs!r}")
        for job in jobs:
            delivery = int(job), name
            if delivery not in self.unremoved:
                self.unremoved.add(delivery)
                self.deliveries.append(delivery)
            redis("LREM", name, 1, job)
            self.unremoved.remove(delivery)
            self.report.count(f"{self.name} job moved")

    def drained(self) -> bool:
        lists = [MOVED, *self.popped_lists, *(f"mover {number}" for number in range(CONSUMERS))]
        try:
            with self.nodes.connect(self.nodes.numbers()[0], SOCKET_TIMEOUT_S) as redis:
                redis("SELECT", self.database)
                return redis("EXISTS", *lists) == 0
        except (OSError, Error):
            return False

    def drains(self) -> bool:
        """A consumer in another data centre takes only a few jobs a second, so wait while new ones are delivered."""
        delivered = -1
        while wait(lambda: not self.drained()):
            before, delivered = delivered, len({job for job, _ in list(self.deliveries)})
            if delivered == before:
                return False
        return True

    def check(self) -> None:
        if not self.drains():
            self.report.violation("no progress", "the consumers do not drain the queues after the last fault")
        self.consuming.clear()
        for thread in self.consumers:
            thread.join()
        self.report.say(f"{self.name}s: judging {sum(map(len, self.acknowledged.values()))} acknowledged jobs")
        if not all(self.acknowledged.values()):
            self.report.violation("no progress", "a queue has accepted no job during the faults")
        for rule, jobs in judge(self.acknowledged, self.uncertain, self.deliveries, self.uncertain_pops).items():
            self.report.violation(rule, f"{self.name}s: {len(jobs)} jobs, among them {sorted(jobs)[:SHOWN]}")
