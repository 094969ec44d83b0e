#!/usr/bin/env python3
"""A linearizable database on three real nodes whose clocks are wrong, or whose disks are slow."""
import contextlib
import os
import subprocess
import time

from lib import BUILD, Cluster, Error, case, equal, eventually, finish
from lib_failover import NODES, OPTIONS, connect, healthy_leader, others

DUMMIES = os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "dummy")
HOUR_S = 3600


class Faulty(Cluster):
    """Each node reads the error of its clock and the delay of its syncs from files."""

    def up(self, nodes, workers, options=()):
        self.workers = workers
        self.library = os.path.join(self.dir, "faults.so")
        self.run("up", "-n", nodes, "-w", workers, "-b", self.base, "--no-start",
                 *(word for option in options for word in ("-o", option)))
        subprocess.run(["cc", "-shared", "-fPIC", "-o", self.library, os.path.join(DUMMIES, "wrong_clock.c"),
                        os.path.join(DUMMIES, "slow_disk.c")], check=True)
        for k in NODES:
            self.start(k)
        eventually("all nodes serve", lambda: all(self.ready(k) for k in NODES))

    def start(self, k):
        faults = {"LD_PRELOAD": self.library, "WRONG_CLOCK": f"{self.dir}/clock{k}",
                  "SYNC_DELAY": f"{self.dir}/sync{k}"}
        os.environ.update(faults)
        try:
            self.run("start", k, "--no-wait")
        finally:
            for name in faults:
                del os.environ[name]

    def set(self, fault, nodes, value):
        for k in nodes:
            with open(f"{self.dir}/new", "w") as f:
                f.write(str(value))
            os.replace(f"{self.dir}/new", f"{self.dir}/{fault}{k}")


# The last case waits out an election and a commit, with syncs of a second each.
cluster = Faulty(nodes=3, workers=1, options=(*OPTIONS, "request_timeout=60s", "node.watchdog_timeout=60s"))


def hours_ahead(client):
    return round((int(client("EVAL", "return redis.call('TIME')[1]", 0)) - time.time()) / HOUR_S)


def assert_a_lock_expires(client, name):
    equal(client("SET", name, "owner", "NX", "PX", 100), "OK")
    eventually("the lock expires", lambda: client("EXISTS", name) == 0)


@case
def a_leader_with_a_wrong_clock_keeps_the_right_time():
    for hours in (1, -1):
        leader = healthy_leader(cluster)
        with connect(cluster, others(leader)[0]) as r:
            equal(r("SET", "session", "x", "EX", HOUR_S // 2), "OK")
            cluster.set("clock", [leader], hours * HOUR_S)
            equal((r("SET", "any", "write"), hours_ahead(r), r("EXISTS", "session")), ("OK", 0, 1))
            assert_a_lock_expires(r, "lock")
            cluster.set("clock", [leader], 0)


@case
def the_time_steps_back_after_all_clocks_were_ahead():
    with connect(cluster, healthy_leader(cluster)) as r:
        equal(r("SET", "session", "x", "EX", HOUR_S // 2), "OK")
        cluster.set("clock", NODES, HOUR_S)
        eventually("the database follows the clocks", lambda: r("EXISTS", "session") == 0)
        first = r("XADD", "stream", "*", "a", "b")
        cluster.set("clock", NODES, 0)
        eventually("the time steps back", lambda: hours_ahead(r) == 0)
        assert_a_lock_expires(r, "lock")
        equal(r("EXISTS", "session"), 0)
        second = r("XADD", "stream", "*", "a", "b")
        equal([entry[0] for entry in r("XRANGE", "stream", "-", "+")], [first, second])
    eventually("a warning", lambda: any("has stepped back" in cluster.log(k) for k in NODES))


@case
def health_says_that_writes_fail_while_all_syncs_outlast_the_timeout():
    slow = Faulty(nodes=3, workers=1, options=("partitions=8", "databases=2", "request_timeout=1s",
                                               "node.watchdog_timeout=60s"))

    def health_after_a_write():
        with contextlib.suppress(Error), connect(slow, 1) as r:
            r("INCR", "slow")
        return subprocess.run([os.path.join(BUILD, "clockwise"), "-p", str(slow.port(1)), "health"],
                              capture_output=True, text=True).stdout

    eventually("a healthy cluster", lambda: health_after_a_write().startswith("OK"))
    slow.set("sync", NODES, 1200)
    text = eventually("the verdict", lambda: "database 1 time out" in (said := health_after_a_write()) and said)
    assert text.startswith("UNAVAILABLE") and "syncs outlast request_timeout" in text, text
    slow.destroy()


@case
def two_nodes_with_slow_disks_elect_a_leader():
    leader = healthy_leader(cluster)
    with connect(cluster, others(leader)[0]) as r:
        cluster.set("sync", NODES, 1000)
        cluster.run("kill", leader)
        equal(r("INCR", "slow"), 1)
    cluster.set("sync", NODES, 0)


finish()
