#!/usr/bin/env python3
"""Nodes whose clocks are hours wrong: they go by those of the others, and nothing is taken for deleted or expired."""
import contextlib
import os
import shutil
import subprocess
import time

from lib import BUILD, Cluster, case, equal, eventually, finish, skip

KEYS = 200
WRONG_S = 4 * 3600  # more than hints are kept
DAYS_S = 3 * 86400  # more than an incarnation may be ahead
PARTITIONS = 16
HERE = os.path.dirname(os.path.abspath(__file__))

if shutil.which("cc") is None:
    skip("clocks", "there is no compiler")
    finish()


class Clocks(Cluster):
    """The clock of node 2 is wrong by as much as it is told."""

    def __init__(self, **how):
        super().__init__(workers=1, options=(
            f"cluster.partitions={PARTITIONS}", "limits.repair_interval=1s", "storage.flush_age=500ms",
            *how.pop("options", ())), **how)
        self.library, self.wrong_by = os.path.join(self.dir, "wrong_clock.so"), os.path.join(self.dir, "wrong_by")
        subprocess.run(["cc", "-shared", "-fPIC", "-o", self.library, os.path.join(HERE, "..", "dummy", "wrong_clock.c")], check=True)
        self.set_clock(0)
        self.run("stop", 2)
        self.start_node_2()
        eventually("node 2 is ready", lambda: self.ready(2))

    def start_node_2(self):
        os.environ.update(LD_PRELOAD=self.library, WRONG_CLOCK=self.wrong_by)
        self.run("start", 2)
        del os.environ["LD_PRELOAD"]

    def healthy(self):
        for k in range(1, self.count + 1):
            command = [os.path.join(BUILD, "clockwise"), "-p", str(self.port(k)), "health"]
            eventually(f"health is OK at node {k}", lambda: subprocess.run(command, capture_output=True).returncode == 0)

    def set_clock(self, seconds):
        with open(self.wrong_by + ".new", "w") as f:
            f.write(str(seconds))
        os.replace(self.wrong_by + ".new", self.wrong_by)

    def says(self, k, text, times=1):
        eventually(f"node {k} to say: {text}", lambda: self.log(k).count(text) >= times)

    def rounds(self, count):
        """Every partition has been compared with each peer so often."""
        def agreements():
            return self.dump(2, "repair")["repair"]["counters"]["repair_agreements"]
        before = agreements()
        eventually(f"{count} rounds", lambda: agreements() >= before + count * (self.count - 1) * PARTITIONS)

    def all_there(self, prefix):
        for k in range(1, self.count + 1):
            with self.redis(k) as r:
                missing = r.pipeline([("GET", f"{prefix}:{i}") for i in range(KEYS)]).count(None)
                equal(missing, 0, f"{prefix}: missing at node {k}")


@case
def a_clock_that_most_others_contradict_is_not_used():
    cluster = Clocks(nodes=3)
    for number, (wrong_s, word) in enumerate(((-WRONG_S, "behind"), (WRONG_S, "ahead of")), 1):
        cluster.set_clock(wrong_s)
        cluster.says(2, f"s {word} most members")
        with cluster.redis(2) as r:
            eventually("the right time", lambda: abs(int(r("TIME")[0]) - time.time()) < 10)
            cluster.run("kill", 3)
            r.pipeline([("SET", f"{word}:{i}", "value", "EX", 1000) for i in range(KEYS)])
        cluster.run("start", 3)
        cluster.rounds(2)
        cluster.all_there(word)
        cluster.set_clock(0)
        cluster.says(2, "clock is correct again", number)


@case
def what_a_node_misses_after_its_clock_was_ahead_is_not_dropped():
    cluster = Clocks(nodes=2, options=("cluster.w=1", "cluster.r=1"))  # nobody can say which of the two is right
    cluster.set_clock(WRONG_S)
    cluster.says(2, "the system clock jumped by 14")  # 14400 s, or one less
    cluster.says(1, "the clocks of this node and node2 differ")
    cluster.rounds(4)
    cluster.set_clock(0)
    cluster.says(2, "the system clock jumped by -14")
    cluster.run("kill", 2)
    cluster.write(1, "value", range(KEYS))
    cluster.run("start", 2)
    cluster.rounds(2)
    cluster.all_there("key")


@contextlib.contextmanager
def busy_store(cluster):
    """The store of node 2 has work in most event-loop iterations, so probably in the one that learns the right time."""
    words = ["-p", cluster.port(2), "-c", 20, "-r", 1000, "-l", "-q", "CW.PUT", "busy:__rand_int__", "value", "W", 1]
    load = subprocess.Popen(["redis-benchmark", *map(str, words)], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    try:
        yield
    finally:
        load.kill()
        load.wait()


@case
def a_clock_that_is_ahead_expires_no_value_for_good():
    cluster = Clocks(nodes=3)
    with cluster.redis(2) as r:
        equal(set(r.pipeline([("SET", f"timed:{i}", 100, "EX", 1800) for i in range(KEYS)])), {"OK"})
    cluster.run("stop", 2)  # the values are now in its files
    cluster.run("pause", 1)
    cluster.run("pause", 3)
    cluster.set_clock(3600)
    cluster.start_node_2()
    time.sleep(2)  # nobody tells it the time
    with busy_store(cluster):
        cluster.run("resume", 1)
        cluster.run("resume", 3)
        cluster.says(2, "s ahead of most members")
    cluster.set_clock(0)
    cluster.says(2, "clock is correct again")
    cluster.healthy()
    with cluster.redis(2) as r:
        cluster.set_clock(3600)
        equal(r.pipeline([("INCR", f"timed:{i}") for i in range(10)]), [101] * 10)
    cluster.says(2, "s ahead of most members", 2)
    cluster.set_clock(0)
    cluster.says(2, "clock is correct again", 2)
    cluster.all_there("timed")


def later_write_wins(cluster, key):
    """Of two siblings, GET returns the one with the later timestamp."""
    with cluster.redis(2) as earlier, cluster.redis(1) as later:
        earlier("CW.PUT", key, "earlier")
        time.sleep(0.01)
        later("CW.PUT", key, "later")
        equal(later("GET", key), b"later", key)


@case
def a_node_whose_clock_was_days_off_rejoins_once_it_is_right():
    cluster = Clocks(nodes=3, options=("databases=2", "probe_interval=200ms", "suspicion_timeout=1s"))
    for wrong_s in (DAYS_S, -DAYS_S):
        cluster.run("kill", 2)
        eventually("node 2 is down", lambda: "faulty" in (m["state"] for m in cluster.dump(1, "ring")["ring"]["members"]))
        cluster.write(1, "value", range(KEYS))
        cluster.set_clock(wrong_s)
        cluster.start_node_2()
        cluster.says(2, "s ahead of most members" if wrong_s > 0 else "s behind most members")
        cluster.set_clock(0)
        cluster.healthy()
        cluster.all_there("key")
        later_write_wins(cluster, f"started:{wrong_s}")

    cluster.set_clock(DAYS_S)
    with cluster.redis(2) as r:
        r("SET", "stamped", "in the future")
    cluster.set_clock(0)
    cluster.healthy()
    later_write_wins(cluster, "jumped")
    with cluster.redis(1) as r:
        equal(r.pipeline([("SET", "stamped", "now"), ("GET", "stamped")]), ["OK", b"now"])


@case
def a_fallback_drops_the_vnodes_that_it_wrote_while_its_clock_was_ahead():
    cluster = Clocks(nodes=2, options=("n=1", "r=1", "w=1", "databases=1", "surplus_after=500ms", "hint_bytes=0"))
    cluster.run("kill", 1)
    cluster.run("stop", 2)
    cluster.set_clock(3600)
    cluster.start_node_2()
    cluster.write(2, "value", range(KEYS))
    cluster.set_clock(0)
    cluster.run("start", 1)
    eventually("node 2 drops the vnodes of node 1",
               lambda: cluster.dump(2, "repair")["repair"]["counters"]["repair_vnodes_dropped"] >= PARTITIONS // 2)
    cluster.all_there("key")


finish()
