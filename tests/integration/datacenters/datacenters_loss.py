#!/usr/bin/env python3
"""What the loss of a data centre would cost: no fault improves the answer. Nodes 1 and 2 are dc1, and node 3 is dc2."""
import re
import subprocess
import time

import lib
import lib_http
from lib import case, equal

KEYS = 200
cluster = lib_http.Cluster(3, 1, ["partitions=8", "databases=4", "probe_interval=200ms", "suspicion_timeout=2s",
                                  "repair_interval=1h", "hint_bytes=1kb"], datacenters=2, delay="20ms")
acknowledged_ms = {}  # by database: when the first write of the cut had been acknowledged


def losses(k):
    return {loss["db"]: loss for loss in cluster.admin(k, "status")["losses"] if loss["from"] == "dc1"}


def await_losses(k, *kinds):
    """The kinds are those of the first databases."""
    def has_them():
        if (got := tuple(loss["loss"] for loss in losses(k).values()))[:len(kinds)] != kinds:
            time.sleep(0.2)
            raise lib.NoAnswer(f"it answers {got}")
        return True
    lib.eventually(f"node {k} answers {kinds}", has_them)


def write(db, prefix):
    with cluster.redis(1) as r:
        r.pipeline([("SELECT", db), ("SET", prefix, 1)])
        acknowledged_ms[db] = time.time() * 1000
        r.pipeline([("SET", f"{prefix}:{i}", "x" * 100) for i in range(KEYS)])


def assert_covers_the_cut(k):
    for db, loss in losses(k).items():
        assert loss["loss"] != "nothing" and loss.get("complete_before_ms", 0) <= acknowledged_ms[db], loss


@case
def only_a_database_without_a_standby_would_be_lost():
    cluster.shard(2, 2)
    subprocess.run([f"{lib.BUILD}/clockwise", "-p", str(cluster.port(1)), "database", "place", "3", "--home", "dc1",
                    "--survive", "zone"], check=True, capture_output=True)
    for db in range(4):
        write(db, "before")
    for k in (1, 3):
        await_losses(k, "nothing", "nothing", "nothing", "everything")
    assert re.search(r"\n +dc1 +dc2 +3 +everything\n", cluster.clockwise(1, "status")[1])
    lib.eventually("the metrics agree", lambda: cluster.metrics(1).sum("database_loss_info", loss="everything") == 1)


@case
def both_sides_of_a_cut_name_a_time_and_so_does_the_plan():
    cluster.cut()
    for db in range(4):
        write(db, "cut")
    equal(losses(1)[0]["loss"], "since")
    for k in (1, 3):
        await_losses(k, "since", "since", "since", "everything")
        assert_covers_the_cut(k)
    cluster.admin(3, "force-remove-datacenter", "dc1")
    plan = cluster.clockwise(3, "plan")[1]
    assert re.search("The oldest.*database 1: the writes since.*database 3: everything", plan, re.S), plan
    cluster.admin(3, "clear")


@case
def neither_a_dead_node_nor_its_restart_improves_the_answer():
    cluster.run("kill", 2)
    assert_covers_the_cut(1)
    cluster.run("start", 2)
    await_losses(1, "unknown")
    assert_covers_the_cut(1)
    assert "dc2 may lack writes of any age" in cluster.health(1)


@case
def the_answer_is_nothing_only_when_the_writes_without_hints_have_arrived():
    cluster.heal()
    await_losses(1, "nothing")
    with cluster.redis(3) as r:
        equal(r("EXISTS", *[f"cut:{i}" for i in range(KEYS)]), KEYS)
    await_losses(1, "nothing", "nothing", "nothing")


def await_recovery_answer(k, words, *arguments):
    def says_it():
        if words not in (text := cluster.clockwise(k, "force-recover", *arguments)[1]):
            raise lib.NoAnswer(text)
        return True
    lib.eventually(f"force-recover says {words}", says_it)


@case
def a_home_that_has_only_lost_its_majority_needs_a_plain_recovery():
    cluster.run("kill", 2)
    await_recovery_answer(3, "force-recover 1 without 'to'", "1", "to", "dc2")
    cluster.run("start", 2)


def has_replica(k, db):
    with cluster.redis(k) as r:
        return f"group{db}" in r.info("groups")


@case
def a_site_that_restarts_empty_lacks_everything():
    await_losses(1, "nothing", "nothing", "nothing")
    subprocess.run([f"{lib.BUILD}/clockwise", "-p", str(cluster.port(1)), "database", "place", "3", "--home", "dc2",
                    "--survive", "zone", "--replicas-in", "dc1"], check=True, capture_output=True)
    # A former voter drops its replica later. Until then, the last case would find a second copy.
    lib.eventually("dc1 has only the standby", lambda: has_replica(1, 3) != has_replica(2, 3))
    cluster.run("kill", 3)
    cluster.run("wipe", 3)
    cluster.run("start", 3, "--no-wait")
    await_losses(1, "everything", "everything", "everything")
    assert "dc2 has restarted without its data" in cluster.clockwise(1, "status")[1]
    with cluster.redis(1) as r:
        r("SELECT", 1)
        assert r("CW.LEASE", "GRANT", 1000) > 0, "the forgotten node must not lower the protocol"


@case
def a_failover_names_its_loss_or_the_standby_that_is_down():
    await_recovery_answer(1, "Loss in database 3: the writes since", "3")
    standby = int(re.search(r"0 of 1 +node(\d)", cluster.clockwise(1, "force-recover", "3")[1])[1])
    cluster.run("kill", standby)
    await_recovery_answer(3 - standby, f"is on node{standby}, which is down", "3")


lib.finish()
