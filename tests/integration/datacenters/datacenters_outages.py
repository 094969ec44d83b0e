#!/usr/bin/env python3
"""Wrong clocks, a dead standby, and a home that restarts during a cut. Nodes 1 and 2 are dc1, and 3 and 4 are dc2."""
import os
import re
import signal
import subprocess
import time

from lib import Error, case, equal, eventually, finish, kill
from lib_failover import settled_leader
from lib_placement import PlacedCluster

HOME, AWAY = (1, 2), (3, 4)
WRONG_CLOCK = os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "dummy", "wrong_clock.c")


class Clocks(PlacedCluster):
    """Each node reads the error of its clock from a file."""

    def up(self, nodes, workers, options=()):
        super().up(nodes, workers, options)
        self.library = os.path.join(self.dir, "wrong_clock.so")
        subprocess.run(["cc", "-shared", "-fPIC", "-o", self.library, WRONG_CLOCK], check=True)

    def start(self, *nodes):
        for k in nodes:
            os.environ.update(LD_PRELOAD=self.library, WRONG_CLOCK=f"{self.dir}/clock{k}")
            try:
                self.run("start", k, "--no-wait")
            finally:
                del os.environ["LD_PRELOAD"]
        eventually("the nodes run", lambda: all(self.ready(k) for k in nodes))

    def restart(self, nodes):
        for k in nodes:
            self.run("kill", k)
        self.start(*nodes)

    def set_clocks(self, nodes, seconds):
        for k in nodes:
            with open(f"{self.dir}/new", "w") as f:
                f.write(str(seconds))
            os.replace(f"{self.dir}/new", f"{self.dir}/clock{k}")

    def reload_wait(self, duration):
        for k in HOME:
            with open(f"{self.dir}/{k}/node.conf", "r+") as f:
                text = re.sub(r"(failover_check_timeout *= *)\w+", rf"\g<1>{duration}", f.read())
                f.seek(0)
                f.truncate(f.write(text))
            kill(self.supervisor(k), signal.SIGHUP)


cluster = Clocks(nodes=4, workers=1, datacenters=2, delay="10ms", options=[
    "partitions=8", "databases=2", "probe_interval=200ms", "suspicion_timeout=1s", "standby_timeout=10s",
    "failover_check_timeout=1h", "request_timeout=2s"])


def loss(k, db):
    return next(row for row in cluster.admin(k, "status")["losses"] if (row["db"], row["from"]) == (db, "dc1"))


def await_loss(k, db, kind):
    return eventually(f"node {k} says {kind}", lambda: (row := loss(k, db))["loss"] == kind and row or time.sleep(0.2))


def term():
    return max(replica["term"] for k in HOME for replica in cluster.dump(k)["groups"])


def loss_during_cut(k, db, term_before):
    """Only the leader from before the cut knows when the standby was last complete."""
    def find():
        row = loss(k, db)
        may_be_unknown = (k, db) == (3, 0) or (db == 1 and term() != term_before)
        return row if row["loss"] == "since" or may_be_unknown and row["loss"] == "unknown" else time.sleep(0.2)
    return eventually(f"node {k} reports a loss in database {db}", find)


def holds(k):
    with cluster.redis(k) as r:
        return "group1" in r.info("groups")


def await_wait(k):
    return eventually(f"node {k} waits", lambda: cluster.admin(k, "status").get("failover_check"))


def assert_refuses(k, command=("SET", "lock", "dc1", "NX")):
    try:
        reply = cluster.call(k, 1, *command)
    except Error as error:
        assert str(error).startswith("CLUSTERDOWN"), error
    else:
        raise AssertionError(f"node {k} has answered {reply}")


@case
def no_wall_clock_shortens_the_loss():
    cluster.set_clocks(HOME, 40)
    cluster.restart(HOME + AWAY)
    cluster.await_connected()
    settled_leader(cluster)
    term_before = term()
    for db in (0, 1):
        cluster.retry(1, db, "SET", "key", "before")
        for k in (1, 3):
            await_loss(k, db, "nothing")
    # The standby dates its copy by a ping of its own.
    eventually("dc2 has dated its copies", lambda: any(
        replica["complete_mono_ms"] for k in AWAY for replica in cluster.dump(k)["groups"]))
    cluster.cut()
    for db in (0, 1):
        cluster.retry(1, db, "SET", "key", "lost")
    acknowledged = time.monotonic()
    for home_s, away_s in ((40, 0), (0, -40), (-10, 40)):
        cluster.set_clocks(HOME, home_s)
        cluster.set_clocks(AWAY, away_s)
        for k, db in ((1, 0), (1, 1), (3, 1), (3, 0)):
            least_ms = int(1000 * (time.monotonic() - acknowledged)) - 1
            row = loss_during_cut(k, db, term_before)
            assert row["loss"] == "unknown" or row["lag_ms"] >= least_ms, (k, row, least_ms)
    cluster.set_clocks(HOME + AWAY, 0)


@case
def one_node_of_the_home_restarts_without_waiting():
    cluster.restart([2])
    equal(cluster.retry(2, 1, "GET", "key"), b"lost")


@case
def a_home_that_restarts_beside_a_silent_standby_serves_on_an_operators_word():
    cluster.restart(HOME)
    await_wait(1)
    cluster.reload_wait("1s")
    eventually("the timeout passes",
               lambda: all("have not answered within failover_check_timeout" in cluster.log(k) for k in HOME))
    cluster.restart([2])
    for k in HOME:
        equal(await_wait(k)["databases_without_limit"], [1])
    assert_refuses(2)
    command = re.search(r"no failover, run: clockwise ([\w -]+)", cluster.tool(2, "health")[1])[1]
    equal(cluster.tool(2, *command.split())[0], 0)
    for k in HOME:
        equal(cluster.retry(k, 1, "GET", "key"), b"lost")


@case
def a_dead_standby_is_no_copy_and_is_replaced():
    cluster.heal()
    cluster.await_connected()
    await_loss(3, 1, "nothing")
    dead, = eventually("one standby", lambda: len(found := list(filter(holds, AWAY))) == 1 and found)
    other = sum(AWAY) - dead
    cluster.run("kill", dead)
    cluster.run("wipe", dead)
    for k in (1, other):
        assert loss(k, 1)["loss"] in ("unknown", "everything") or holds(other)
    await_loss(other, 1, "nothing")
    assert holds(other)
    cluster.start(dead)
    eventually("the standby returns", lambda: holds(dead) and not holds(other))
    await_loss(other, 1, "nothing")


@case
def a_superseded_home_serves_nothing_from_its_old_copy():
    for k in HOME:
        cluster.run("kill", k)
    cluster.force_recover(3, "1", "to", "dc2")
    cluster.retry(3, 1, "SET", "lock", "dc2")
    cluster.cut()
    cluster.start(*HOME)
    for k in HOME:
        equal(await_wait(k)["waiting_for"], ["dc2"])
    status, text = cluster.tool(1, "health")
    assert status == 2 and "waits for dc2 to say whether a failover" in text, text
    cluster.reload_wait("1s")
    eventually("the timeout passes", lambda: await_wait(1)["remaining_ms"] == 0)
    assert_refuses(1)
    assert_refuses(1, ("ACL", "SETUSER", "late", "on"))


@case
def the_wait_outlasts_a_restart_of_gossipd_and_ends_with_an_answer():
    before = cluster.children(2)["gossipd"]
    kill(before)
    eventually("gossipd restarts", lambda: cluster.children(2).get("gossipd", before) != before)
    await_wait(2)
    assert_refuses(2)
    cluster.heal()
    for k in HOME:
        eventually(f"node {k} waits no more", lambda: "failover_check" not in cluster.admin(k, "status"))
        equal(cluster.retry(k, 1, "MGET", "lock", "key"), [b"dc2", b"lost"])


finish()
