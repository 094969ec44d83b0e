#!/usr/bin/env python3
"""One plan replaces every node. The data moves, or the databases stay down until force-recover: they never start empty
by themselves. build/gossip-sim --founding covers the orders of events."""
import json
import os
import shutil
import subprocess

from lib import BUILD, case, equal, eventually, finish
from lib_founding import SETTINGS, call, commit, founding_id, wait_for_voters
from lib_node import make_nodes, stop_all, wipe_all

nodes = make_nodes(6)
# A change of the ring waits for anti-entropy, which otherwise retries only after a minute.
OPTIONS = SETTINGS + "[limits]\nrepair_interval = 500ms\n"
KEYS = 20


def tool(node, *words):
    done = subprocess.run([os.path.join(BUILD, "clockwise"), "-p", str(node.port), *words], capture_output=True,
                          text=True, timeout=120)
    return done.stdout + done.stderr


def lock(node):
    return call(node, "CW.LOCK", "job", call(node, "CW.LEASE", "GRANT", 3600000))


def start_with_data(old, new):
    """Returns the token of a lock that stays held."""
    wipe_all(nodes)
    for node in old + new:
        node.start([seed.seed for seed in old], cluster=OPTIONS)
    for node in old:
        node.serves(len(old))
    for i in range(KEYS):
        for database in (0, 1):
            equal(call(old[0], "SET", f"key{i}", i, database=database), "OK")
    return lock(old[0])


def replacing(old, new):
    return [f"replace {a.name} {b.name}" for a, b in zip(old, new)]


def has_data(node):
    for database in (0, 1):
        equal([call(node, "GET", f"key{i}", database=database) for i in range(KEYS)], [b"%d" % i for i in range(KEYS)])
    equal(lock(node), None)


def recover(node):
    def plan():
        text = tool(node, "cluster", "force-recover")
        return "DATA LOSS" in text and "EMPTY" in text and text
    return tool(node, "cluster", "force-recover", "commit", eventually("a plan to recover", plan).split()[-1])


@case
def three_running_nodes_hand_everything_to_three_new_ones():
    old, new = nodes[:3], nodes[3:]
    start_with_data(old, new)
    founded = founding_id(old[0])
    for change in replacing(old, new):
        eventually(f"{change} is staged", lambda: "staged" in new[0].cluster(*change.split()))
    expected = {"database": 1, "keys": KEYS, "to": [node.name for node in new]}

    def planned():
        move = json.loads(tool(new[0], "--json", "cluster", "plan"))["database_moves"][0]
        return move.pop("bytes") > 0 and {**move, "to": sorted(move["to"])} == expected
    eventually("the plan counts the keys of database 1", planned)
    assert "linearizable databases 1-2: 6 new replicas with 60 keys" in new[0].cluster("plan")
    commit(new[0])
    equal([node.exit_status() for node in old], [78] * 3)
    wait_for_voters(new)
    has_data(new[1].serves(3))
    equal({founding_id(node) for node in new}, {founded})


@case
def a_node_that_died_after_the_commit_brings_the_data_back():
    old, new = nodes[:2]
    start_with_data([old], [new])
    obstacle = os.path.join(new.data, "groups")  # no replica can be created while this is a file
    open(obstacle, "w").close()
    commit(old, *replacing([old], [new]))
    eventually("the ring change is complete", lambda: '"changing": false' in tool(new, "--json", "cluster", "status"))
    assert "majority of the voters is running" in tool(new, "cluster", "force-recover", "1")
    old.crash()
    os.remove(obstacle)
    eventually("health asks for force-recover", lambda: "force-recover" in tool(new, "health"))
    assert tool(new, "health").startswith("UNAVAILABLE")
    old.start([old.seed], cluster=OPTIONS)
    equal(old.exit_status(), 78)
    has_data(new.serves(1))


@case
def the_successor_of_a_dead_node_needs_force_recover():
    old, new = nodes[:2]
    token = start_with_data([old], [new])
    eventually("the new node has the ring", lambda: "db1" in new.cluster("status"))
    old.crash()
    eventually("the old node is down", lambda: "down" in new.cluster("status"))
    commit(new, *replacing([old], [new]))
    eventually("health asks for force-recover", lambda: "force-recover" in tool(new, "health"))
    if "gave up" in recover(new):  # the old node died before the new one had heard of the founding
        recover(new)
    equal(call(new, "DBSIZE"), 0)
    assert lock(new) > token


@case
def a_node_that_lost_its_record_and_its_replicas_needs_force_recover():
    node = nodes[0]
    start_with_data([node], [])
    stop_all(nodes)
    os.remove(os.path.join(node.data, "founding"))
    shutil.rmtree(os.path.join(node.data, "groups"))
    node.start([node.seed], cluster=OPTIONS).serves(1)
    eventually("health asks for force-recover", lambda: "force-recover" in tool(node, "health"))
    recover(node)
    equal(call(node, "DBSIZE"), 0)


finish()
