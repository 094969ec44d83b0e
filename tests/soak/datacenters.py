"""The network between two data centres: cuts come and go, whatever the other faults do.

Database 0 must serve on both sides of a cut, and a linearizable database in its home. After the last cut, no backlog
may remain. clients.py keeps the writer of a plain key in one data centre, and checks.py compares the replicas of both.
"""
import itertools
import random
import time
from collections.abc import Callable

from checks import wait
from lib import Error
from nodes import Nodes
from report import Report

HINT_AGE_S = 10
# Tombstones are purged after twice hint_age. A merely local watermark would pass the writes of the longest cut.
CUTS_S = (1, 4, HINT_AGE_S + 2, 3 * HINT_AGE_S)
CONNECTED_S = (0.2, 3, 10, 30)
FIRST_CUT_S = 5
PROBED_SHARE = 0.5  # of the later cuts. The others end amid the faults of nodes.
SOCKET_TIMEOUT_S = 15
WAITS, ENDS_WAIT = "until the other data centres have said", "no longer waits for the other data centres"
CAUGHT_UP = {"cut_off": "0", "backlog_objects": "0", "backlog_overflowed": "0"}


def has_served(replies: list[object], token: bytes) -> bool:
    """Judge the replies to a SET of the token, a GET and an INCR."""
    return replies[:2] == ["OK", token] and isinstance(replies[2], int)


def has_caught_up(line: str) -> bool:
    """Judge what INFO says about the other data centre."""
    return CAUGHT_UP.items() <= dict(field.partition("=")[::2] for field in line.split(",")).items()


class Wan:
    def __init__(self, nodes: Nodes, report: Report, seed: int) -> None:
        self.nodes, self.report = nodes, report
        self.random = random.Random(f"{seed} wan")
        self.homes: dict[int, str] = {}
        self.keys: list[str] = []  # that the probes have written
        self.serial = itertools.count()
        self.cuts = 0
        self.is_cut = False
        self.next_change = 0.0

    def place(self, databases: range) -> None:
        """The homes alternate. All databases but the first have a non-voting replica on the other side."""
        for database, (home, other) in zip(databases, itertools.cycle(itertools.permutations(self.nodes.rings()))):
            copy = ("--replicas-in", other) if self.homes else ()
            words = ("database", "place", database, "--home", home, "--survive", "zone", *copy)
            if refusal := wait(lambda: (done := self.nodes.run_tool(*words)).returncode and done.stderr):
                raise AssertionError(f"clockwise database place: {refusal}")
            self.homes[database] = home

    def start(self) -> None:
        self.next_change = time.monotonic() + FIRST_CUT_S

    def step(self, end_faults: Callable[[], list[int]]) -> None:
        """Start or end a cut if it is time. end_faults() brings back all nodes, and returns those that must serve."""
        if time.monotonic() < self.next_change:
            return
        if self.is_cut:
            self.heal(end_faults if self.cuts == 1 or self.random.random() < PROBED_SHARE else None)
            return
        seconds = self.random.choice(CUTS_S) if self.cuts else max(CUTS_S)
        self.report.say(f"cut between the data centres, for {seconds} s")
        self.nodes.cut()
        self.cuts += 1
        self.is_cut = True
        self.next_change = time.monotonic() + seconds

    def heal(self, end_faults: Callable[[], list[int]] | None) -> None:
        if not self.is_cut:
            return
        if end_faults:
            self.probe(end_faults())
        self.nodes.heal()
        self.is_cut = False
        self.report.say("  over: cut between the data centres")
        self.next_change = time.monotonic() + self.random.choice(CONNECTED_S)

    def probe(self, numbers: list[int]) -> None:
        """The cut lasts until every node has served, so a node that waits for the other side fails."""
        left = {(k, database): "" for k in numbers for database in (0, *self.homes)
                if database == 0 or self.homes[database] == self.nodes.datacenter_of[k]}

        def unserved() -> dict[tuple[int, int], str]:
            for k in {k for k, _ in left}:
                self.end_failover_check(k)
            for place in list(left):
                left[place] = self.failure(*place)
                if not left[place]:
                    del left[place]
                    self.report.count("served during a cut")
            return left

        for (k, database), failure in wait(unserved).items():
            self.report.violation("no service", f"node {k} does not serve database {database} during a cut: {failure}")

    def end_failover_check(self, k: int) -> None:
        """A data centre that has restarted as a whole waits for the other, until an operator rules a failover out."""
        log = self.nodes.log(k)
        if log.rfind(WAITS) > log.rfind(ENDS_WAIT):
            self.nodes.run_tool("cluster", "stop-waiting", at=k)
            self.report.count("failover check ended by hand")

    def failure(self, k: int, database: int) -> str:
        token = b"%d" % next(self.serial)
        key, counter = (f"probe:{{{token.decode()}}}:{kind}" for kind in ("value", "count"))
        if database == 0:
            self.keys += [key, counter]
        try:
            with self.nodes.connect(k, SOCKET_TIMEOUT_S) as redis:
                redis("SELECT", database)
                replies = redis.pipeline([("SET", key, token), ("GET", key), ("INCR", counter)], window=1)
        except (OSError, Error) as error:
            return repr(error)
        return "" if has_served(replies, token) else repr(replies)

    def check(self) -> None:
        def behind() -> list[str]:
            lines = {k: self.nodes.info(k, "datacenters").get("datacenter1", "") for k in self.nodes.numbers()}
            return [f"node {k}: {line}" for k, line in lines.items() if not has_caught_up(line)]

        if left := wait(behind):
            self.report.violation("no peace", "faults are over, but a node reports a cut or a backlog", left)
