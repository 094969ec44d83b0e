#!/usr/bin/env python3
"""Cluster clients of several libraries write at a steady rate through three nodes of two workers while one
is stopped, while one is killed, and while one is frozen. None may go on sending to the one that is gone, and no acknowledged write may
be lost. Prints the longest gap between successful writes and the slowest one; asserts nothing about them."""
import json
import signal
import subprocess
import time

from lib_npm import LIBRARIES, install, start
from lib import Cluster, alive, case, equal, eventually, finish, kill_together

VICTIM = 3
SECONDS = {signal.SIGTERM: 5, signal.SIGKILL: 8, signal.SIGSTOP: 10}  # until gossip is sure of a lost node, and everybody knows
# These fail what a connection that is lost had been asked, and what waits for one that is given up. Of the others no
# write fails.
FAIL_WHAT_IS_LOST = ("redis4", "redis5", "redis6")


def outage(number):
    """What all clients have counted, by library."""
    children = {x: start(folder, x, "outage", cluster.port(1), stdin=subprocess.PIPE) for x in libraries}
    pids = [cluster.supervisor(VICTIM), *([] if number == signal.SIGTERM else cluster.children(VICTIM).values())]
    counts = {}
    try:
        for child in children.values():
            equal(child.stdout.readline().strip(), "going")
        time.sleep(1)
        kill_together(pids, number)
        time.sleep(SECONDS[number])
        for child in children.values():
            child.stdin.close()
        for library, child in children.items():
            equal(child.wait(90), 0, library)
            counts[library] = json.loads(child.stdout.read().strip().splitlines()[-1])
    finally:
        for child in children.values():
            child.kill()
        if number == signal.SIGSTOP:
            kill_together(pids, signal.SIGCONT)
        else:
            eventually("the node has exited", lambda: not any(map(alive, pids)))
            cluster.run("start", VICTIM)
        cluster.await_connected()
    return counts


def check(number):
    for library, counts in outage(number).items():
        print(f"# {library}: {counts}")
        equal((counts["lost"], counts["unanswered"]), (0, 0), f"{library}: acknowledged writes lost, never answered")
        if library not in FAIL_WHAT_IS_LOST:
            equal(counts["failed"], 0, f"{library}: {counts['reasons']}")
        assert counts["good_ms"] > 500, f"{library}: writes failed until the end: {counts['reasons']}"


def clients_leave_a_node_that_is_stopped():
    check(signal.SIGTERM)


def clients_leave_a_node_that_is_killed():
    check(signal.SIGKILL)


def clients_leave_a_node_that_is_frozen():
    check(signal.SIGSTOP)


folder = install()
if folder is not None:
    cluster = Cluster(nodes=3, workers=2)
    libraries = LIBRARIES
    case(clients_leave_a_node_that_is_stopped)
    case(clients_leave_a_node_that_is_killed)
    case(clients_leave_a_node_that_is_frozen)
finish()
