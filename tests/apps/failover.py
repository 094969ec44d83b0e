#!/usr/bin/env python3
"""BullMQ and Sidekiq add and work off jobs while the leader of their database fails. No acknowledged job may be lost.

Both libraries may run a job twice after a timeout or a lost connection, so repeats and errors are only reported.
"""
import collections
import contextlib
import subprocess
import threading

import apps
from lib import Cluster, Error, case, eventually, finish

NODES = (1, 2, 3)
JOBS_PER_PHASE = 100
PATIENCE_S = 120


class Jobs:
    """A program of load/, and the lines that it has printed."""

    def __init__(self, name, producer, worker):
        self.name = name
        self.lines = {kind: [] for kind in ("acknowledged", "worked", "error", "stopped")}
        self.child = apps.start(apps.HERE / "load" / name, cluster.port(producer), cluster.port(worker),
                                stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        threading.Thread(target=self.read, daemon=True).start()

    def read(self):
        for line in self.child.stdout:
            kind, _, rest = line.strip().partition(" ")
            self.lines.setdefault(kind, []).append(rest)

    def wait(self, what, condition):
        eventually(f"{self.name} {what}", lambda: condition() or self.child.poll() is not None, PATIENCE_S)
        assert self.child.poll() is None, f"{self.name} has exited with {self.child.returncode}"

    def advance(self):
        goals = {kind: len(self.lines[kind]) + JOBS_PER_PHASE for kind in ("acknowledged", "worked")}
        self.wait("makes progress", lambda: all(len(self.lines[kind]) >= goal for kind, goal in goals.items()))

    def check(self):
        acknowledged, worked = self.lines["acknowledged"], self.lines["worked"]
        self.child.stdin.close()
        self.wait("stops adding jobs", lambda: self.lines["stopped"])
        self.wait("works off every acknowledged job", lambda: set(acknowledged) <= set(worked))
        errors = collections.Counter(text[:60] for text in self.lines["error"])
        print(f"# {self.name}: {len(acknowledged)} jobs acknowledged, {len(worked) - len(set(worked))} repeated, "
              f"errors: {dict(errors) or 'none'}", flush=True)

    def close(self):
        self.child.kill()
        self.child.wait()


def leader():
    """The leader's node, once all three replicas vote and have caught up."""
    with contextlib.suppress(OSError, Error):
        states = {}
        for k in NODES:
            with cluster.redis(k) as node:
                fields = node.info("groups").get(f"group{apps.DATABASE}", "")
            states[k] = dict(field.split("=") for field in fields.split(",") if field)
        if all(state.get("voters") == "3" and state["condition"] == "ok" for state in states.values()):
            return next((k for k in NODES if states[k]["role"] == "leader"), None)
    return None


def survive(fault, recovery, clients_on_leader):
    victim = eventually("a leader", leader, PATIENCE_S)
    first, second = (k for k in NODES if k != victim)
    # Sidekiq's worker stays on a surviving node: it pops with BRPOP, so a job is lost with the reply that carries it.
    nodes = ((victim, victim), (victim, second)) if clients_on_leader else ((first, second),) * 2
    with contextlib.ExitStack() as stack:
        loads = [stack.enter_context(contextlib.closing(Jobs(name, *pair)))
                 for name, pair in zip(("bullmq-jobs.js", "sidekiq-jobs.rb"), nodes)]
        for load in loads:
            load.advance()
        if leader() != victim:
            print(f"# node {victim} has lost the leadership before the fault", flush=True)
        cluster.run(fault, victim)
        try:
            for load in () if clients_on_leader else loads:
                load.advance()
        finally:
            cluster.run(recovery, victim)
        for load in loads:
            load.advance()
        for load in loads:
            load.check()


cluster = Cluster(len(NODES), options=["partitions=16"])


@case
def no_job_is_lost_when_the_leader_is_killed():
    survive("kill", "start", clients_on_leader=False)


@case
def no_job_is_lost_when_the_leader_is_frozen():
    survive("pause", "resume", clients_on_leader=False)


@case
def no_job_is_lost_when_the_leader_is_killed_with_the_connections_of_its_clients():
    survive("kill", "start", clients_on_leader=True)


finish()
