#!/usr/bin/env python3
"""A second data centre gets a standby of the linearizable databases, and keeps it while its nodes change."""
import re

from lib import PATIENCE_S, case, equal, eventually, finish
from lib_placement import PlacedCluster
from lib_repair import await_log, change

cluster = PlacedCluster(nodes=1, workers=1, datacenters=1, delay="20ms", spare=3,
                        options=["profile=redis", "partitions=8", "databases=3", "suspicion_timeout=1s"])
DEFAULT, PLACED, UNUSED = range(3)


def health():
    return cluster.tool(1, "health")[1]


def write_with_copies(database, value, copies):
    with cluster.redis(1) as r:
        r("SELECT", database)
        r("SET", "key", value)
        assert r("WAIT", copies, 1000 * PATIENCE_S) >= copies


@case
def a_new_data_centre_gets_standbys_as_its_plan_says():
    for database in (DEFAULT, PLACED):
        cluster.retry(1, database, "SET", "key", "first")
    plan = change(cluster, 1, "join-datacenter", cluster.add_datacenter(nodes=1))
    assert "dc2 receives a standby (a non-voting replica) of databases 0-2" in plan and "full copy" not in plan, plan
    for database in (DEFAULT, PLACED, UNUSED):
        cluster.has_layout(database, {"dc1": "L", "dc2": "n"})
    await_log(cluster, 1, "data centre dc2 is active")
    eventually("the copies are complete", lambda: (text := health()).startswith("OK") and "no copy outside" not in text)


@case
def health_names_a_database_in_use_without_a_second_copy_and_the_remedy():
    for database in (PLACED, UNUSED):
        cluster.place(1, database, "dc1", "zone")
    cluster.has_layout(PLACED, {"dc1": "L"})
    note = eventually("a note", lambda: re.search(r"database 1 has no copy outside .*: run clockwise (.*)", health()))
    equal(cluster.tool(1, *note[1].split())[0], 0)
    cluster.has_layout(PLACED, {"dc1": "L", "dc2": "n"})
    assert "no copy outside" not in health()


@case
def a_join_leaves_explicit_placements_alone():
    plan = change(cluster, 1, "join-datacenter", cluster.add_datacenter(nodes=1))
    assert "replica) of database 0" in plan and "dc3 receives no copy of databases 1-2" in plan, plan
    cluster.has_layout(DEFAULT, {"dc1": "L", "dc2": "n", "dc3": "n"})
    equal(cluster.layout(PLACED), {"dc1": "L", "dc2": "n"})


@case
def a_replaced_standby_follows_the_log_until_its_successor_is_complete():
    successor = cluster.run("add", "--datacenter", "dc2").strip()
    cluster.cut()
    eventually("the cut is known", lambda: "cut off" in cluster.tool(2, "health")[1])
    plan = change(cluster, 2, "replace", "node2", successor)
    assert "until this data centre reaches the voters" in plan and "DATA LOSS" not in plan, plan
    cluster.run("kill", 4)
    cluster.heal()
    eventually("the leader's node knows of the change", lambda: "node4 in dc2 is down" in health())
    for value in range(5):
        write_with_copies(PLACED, value, 1)
    cluster.run("start", 4)
    await_log(cluster, 2, "was removed from the ring")
    cluster.gone.add(2)
    equal(cluster.layout(PLACED), {"dc1": "L", "dc2": "n"})


finish()
