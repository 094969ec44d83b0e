"""Leases and locks in database 1. A client takes a lease, waits for a lock, holds it, and releases or abandons it.

A client is promised its lease until the lease's time has passed since it sent its last acknowledged renewal. The rules
compare such promises with the times of replies. A slow client only makes its own observations weaker.
"""
import contextlib
import dataclasses
import itertools
import math
import random
import threading
import time
from collections.abc import Iterator
from typing import Any

from checks import wait
from lib import Error, Redis
from nodes import Nodes
from report import Report

DATABASE = 1
CLIENTS = 4
NAMES = ("lock:0", "lock:1")
EPHEMERAL = "changes:lease:"  # the change stream's reader follows these keys too
LEASE_MS = (200, 500, 1000, 3000)
PAUSE_S = 0.02
TIMEOUTS_S = (1, 12)
MOVE_SHARE = 0.05  # of the commands go through a new connection
TRANSIENT = ("CLUSTERDOWN", "UNKNOWN")
ENDED = ("NOLEASE", "STALETOKEN")


@dataclasses.dataclass
class Tenure:
    """What a client has seen of one lease, with which it takes at most one lock. Times are in seconds."""
    lease: int
    name: str
    promised: float                # the lease lasts at least until then
    requested: float = math.inf    # the first CW.LOCK was sent
    granted: float = math.inf      # the first token was received
    tokens: set[int] = dataclasses.field(default_factory=set)
    released: float = math.inf     # the first CW.UNLOCK or REVOKE was sent
    ended: float = math.inf        # a reply showed that the lease, its lock or its key was gone

    def certain_until(self) -> float:
        return min(self.promised, self.released)


def judge(tenures: list[Tenure]) -> Iterator[tuple[str, list[Tenure]]]:
    """The broken rules, each with the tenures that break it."""
    for a, b in itertools.pairwise(sorted(tenures, key=lambda tenure: tenure.lease)):
        if a.lease == b.lease:
            yield "lease ID reused", [a, b]
    for tenure in tenures:
        if tenure.ended < tenure.certain_until():
            yield "lease ended early", [tenure]
        if len(tenure.tokens) > 1:
            yield "token changed", [tenure]
    for name in {tenure.name for tenure in tenures}:
        holders = sorted((t for t in tenures if t.name == name and t.tokens), key=lambda tenure: min(tenure.tokens))
        for a, b in itertools.pairwise(holders):
            if min(a.tokens) == min(b.tokens):
                yield "token did not rise", [a, b]
        if not holders:
            continue
        longest = latest = holders[0]  # among the lower tokens
        for holder in holders[1:]:
            if holder.granted < latest.requested:
                yield "token did not rise", [latest, holder]
            elif holder.granted < longest.certain_until():
                yield "two holders", [longest, holder]
            longest = max(longest, holder, key=Tenure.certain_until)
            latest = max(latest, holder, key=lambda tenure: tenure.requested)


class Unanswered(Exception):
    """The command may have run, and may be sent again."""


class Roamer:
    """A connection that moves to a random node after each failure, and now and then without one."""

    def __init__(self, nodes: Nodes, report: Report, label: str, seed: str) -> None:
        self.nodes, self.report, self.label = nodes, report, label
        self.random = random.Random(seed)
        self.redis: Redis | None = None

    def close(self) -> None:
        if self.redis is not None:
            self.redis.close()
        self.redis = None

    def __call__(self, *words: object) -> Any:
        if self.random.random() < MOVE_SHARE:
            self.close()
        try:
            if self.redis is None:
                self.redis = self.nodes.connect(self.random.choice(self.nodes.numbers()),
                                                self.random.choice(TIMEOUTS_S))
                self.redis("SELECT", DATABASE)
            return self.redis(*words)
        except Error as error:
            self.report.count(f"{self.label} {str(error).split()[0]}")
            if not str(error).startswith(TRANSIENT):
                raise
        except OSError as error:
            self.report.count(f"{self.label} ended by {type(error).__name__}")
        self.close()
        time.sleep(PAUSE_S)
        raise Unanswered


class Client(threading.Thread):
    def __init__(self, load: "LockLoad", seed: str) -> None:
        super().__init__(daemon=True)
        self.load = load
        self.random = random.Random(seed)
        self.call = Roamer(load.nodes, load.report, "lock", f"{seed} nodes")

    def now(self) -> float:
        return time.monotonic() - self.load.report.monotonic_start

    def run(self) -> None:
        while not self.load.stopping.wait(PAUSE_S):
            try:
                self.use_lease(self.random.choice(LEASE_MS))
            except Unanswered:
                pass
            except Exception as error:
                self.load.report.violation("strange answer", f"locks: {error!r}")
        self.call.close()

    def use_lease(self, ms: int) -> None:
        sent = self.now()
        tenure = Tenure(self.call("CW.LEASE", "GRANT", ms), self.random.choice(NAMES), sent + ms / 1000)
        self.load.tenures.append(tenure)
        try:
            self.call("SET", f"{EPHEMERAL}{tenure.lease}", ms, "LEASE", tenure.lease)
            self.hold(tenure, ms)
            if tenure.ended == math.inf:
                self.random.choices((self.unlock, self.revoke, self.abandon), (4, 4, 1))[0](tenure)
        except Error as error:
            if not str(error).startswith(ENDED):
                raise
            tenure.ended = self.now()

    def hold(self, tenure: Tenure, ms: int) -> None:
        """Wait for the lock, then take it again a few times. The holder must get the same token each time."""
        repeats = self.random.choice((0, 1, 1, 5, 20))
        while repeats >= 0 and tenure.ended == math.inf and not self.load.stopping.is_set():
            with contextlib.suppress(Unanswered):
                tenure.requested = min(tenure.requested, self.now())
                token = self.call("CW.LOCK", tenure.name, tenure.lease, "WAIT", self.random.choice((5, ms // 2)))
                if token is not None:
                    tenure.granted = min(tenure.granted, self.now())
                    tenure.tokens.add(token)
                    repeats -= 1
                    time.sleep(PAUSE_S)
                elif tenure.tokens:
                    tenure.ended = self.now()
                sent = self.now()
                tenure.promised = sent + self.call("CW.LEASE", "RENEW", tenure.lease) / 1000

    def unlock(self, tenure: Tenure) -> None:
        if tenure.tokens:
            tenure.released = self.now()
            try:
                self.call("CW.UNLOCK", tenure.name, min(tenure.tokens))
            except Error:
                tenure.released = math.inf  # a refused release does not excuse the loss of the lock
                raise

    def revoke(self, tenure: Tenure) -> None:
        tenure.released = self.now()
        try:
            self.call("CW.LEASE", "REVOKE", tenure.lease)
        except Error:
            tenure.released = math.inf
            raise

    def abandon(self, tenure: Tenure) -> None:
        """Stop renewing, and see when the lease's key goes."""
        while tenure.ended == math.inf and not self.load.stopping.wait(PAUSE_S):
            with contextlib.suppress(Unanswered):
                if self.call("EXISTS", f"{EPHEMERAL}{tenure.lease}") == 0:
                    tenure.ended = self.now()
                    self.load.report.count("lock lease ran out")


class LockLoad:
    def __init__(self, nodes: Nodes, report: Report, seed: int) -> None:
        self.nodes, self.report = nodes, report
        self.tenures: list[Tenure] = []
        self.stopping = threading.Event()
        self.clients = [Client(self, f"{seed} locks {number}") for number in range(CLIENTS)]

    def start(self) -> None:
        for client in self.clients:
            client.start()

    def stop(self) -> None:
        self.stopping.set()
        for client in self.clients:
            client.join()

    def leftovers(self, call: Roamer) -> list[object]:
        try:
            return [*call("KEYS", EPHEMERAL + "*"), *(name for name in NAMES if call("CW.HOLDER", name) is not None)]
        except Unanswered:
            return ["no answer"]

    def check(self) -> None:
        with contextlib.closing(Roamer(self.nodes, self.report, "lock", "check")) as call:
            if left := wait(lambda: self.leftovers(call)):
                self.report.violation("lease never ended", f"keys and locks after the last renewal: {left}")
        holders = sum(bool(tenure.tokens) for tenure in self.tenures)
        self.report.say(f"locks: judging {len(self.tenures)} leases, of which {holders} got a lock")
        if holders == 0:
            self.report.violation("no progress", "no lock was granted during the faults")
        for rule, tenures in judge(self.tenures):
            self.report.violation(rule, tenures[0].name, map(str, tenures))
