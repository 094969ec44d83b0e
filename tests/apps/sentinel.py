#!/usr/bin/env python3
"""Real libraries find their node through Sentinel, and keep working while that node is killed or frozen.

usage: tests/apps/sentinel.py [PROGRAM...]

A program is a file in sentinel/. It prints "done" for each command or job that has worked, and "error" with a reason.
The master comes first in its list of Sentinels, so a fault also takes the Sentinel that the library has been using.

Celery's worker waits for BRPOP without a timeout, so it stays with a frozen node. Meanwhile only its producer, which
prints "sent", has to go on.
"""
import contextlib
import itertools
import subprocess
import sys
import threading
import time

import apps
from lib import Cluster, case, eventually, finish

NODES = (1, 2, 3)
SENTINEL_OFFSET = 4
ROUNDS_PER_PHASE = 20
STEADY_S = 3
PATIENCE_S = 120


class Program:
    def __init__(self, path, ports):
        self.name, self.done, self.sent, self.last_words = path.stem, [], [], ""
        self.child = apps.start(path, ports[0], ports[1], {"APP_SENTINELS": " ".join(map(str, ports))},
                                stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        threading.Thread(target=self.read, daemon=True).start()

    def read(self):
        for line in self.child.stdout:
            if line == "done\n":
                self.done.append(time.monotonic())
            elif line == "sent\n":
                self.sent.append(time.monotonic())
            else:
                self.last_words = line.strip()

    def advance(self, frozen=False):
        rounds = self.sent if frozen and self.sent else self.done
        goal = len(rounds) + ROUNDS_PER_PHASE
        with contextlib.suppress(AssertionError):
            eventually("progress", lambda: len(rounds) >= goal or self.child.poll() is not None, PATIENCE_S)
        assert len(rounds) >= goal, f"{self.name} has stopped working: {self.last_words}"

    def close(self):
        self.child.kill()
        self.child.wait()


def master():
    with cluster.redis(1) as r:
        address = r("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")
    return address and next(k for k in NODES if cluster.port(k) == int(address[1]))


def steady_master():
    """The leadership returns to the preferred node within seconds of its recovery."""
    before = master()
    time.sleep(STEADY_S)
    return before == master() and before


def survive(fault, recovery, offset):
    cluster.await_connected()
    victim = eventually("a steady master", steady_master, PATIENCE_S)
    ports = [cluster.port(k) + offset for k in sorted(NODES, key=lambda k: k != victim)]
    with contextlib.ExitStack() as stack:
        programs = [stack.enter_context(contextlib.closing(Program(path, ports))) for path in PATHS]
        for program in programs:
            program.advance()
        began = time.monotonic()
        cluster.run(fault, victim)
        try:
            for program in programs:
                program.advance(frozen=fault == "pause")
        finally:
            cluster.run(recovery, victim)
        eventually("a steady master", steady_master, PATIENCE_S)
        for program in programs:
            program.advance()
            pause = max(b - a for a, b in itertools.pairwise(program.done) if b > began)
            print(f"# {program.name}: longest pause {pause:.2f} s", flush=True)


PATHS = [path for path in sorted((apps.HERE / "sentinel").glob("*.*")) if path.stem in sys.argv[1:] or not sys.argv[1:]]
assert PATHS, "no such program in tests/apps/sentinel"
cluster = Cluster(len(NODES), options=["partitions=16", f"sentinel_port={{port+{SENTINEL_OFFSET}}}"])


@case
def libraries_survive_the_kill_of_their_master():
    survive("kill", "start", 0)


@case
def libraries_survive_the_freeze_of_their_master():
    survive("pause", "resume", 0)


@case
def libraries_survive_the_kill_of_their_master_through_sentinel_port():
    survive("kill", "start", SENTINEL_OFFSET)


@case
def libraries_follow_a_rehearsed_failover():
    before = eventually("a steady master", steady_master, PATIENCE_S)
    with contextlib.ExitStack() as stack, cluster.redis(1) as r:
        ports = [cluster.port(k) for k in NODES]
        programs = [stack.enter_context(contextlib.closing(Program(path, ports))) for path in PATHS]
        for program in programs:
            program.advance()
        r("SENTINEL", "FAILOVER", "mymaster")
        eventually("another steady master", lambda: steady_master() in set(NODES) - {before}, PATIENCE_S)
        for program in programs:
            program.advance()


finish()
