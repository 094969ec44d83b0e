#!/usr/bin/env python3
"""clockwise database shard: refusals, interruptions, the shard map across restarts, and the placement of shards."""
import collections
import contextlib
import os
import resource
import subprocess

from lib import BUILD, PATIENCE_S, Cluster, Error, case, equal, eventually, finish
from lib_shard_admin import FAST, call, finish_sharding, replicas, shard_map, tool, tool_command

cluster = Cluster(nodes=3, workers=2, options=[*FAST, "partitions=16", "databases=4", "repair_interval=500ms",
                                               "protocol_min=1"],
                  spare=1)
KEYS = [f"key:{i}" for i in range(64)]


def refused(status, reason, *words):
    got, text = eventually("an answer", lambda: " is down" not in (done := tool(cluster, 1, *words))[1] and done)
    assert got == status and reason in text, (words, got, text)


def has_keys(k):
    equal(call(cluster, k, 1, "MGET", *KEYS), [key.encode() for key in KEYS])


def is_even(nodes, database, shards):
    """Does every shard have three voters, and do no node and no worker have much more than their part?"""
    found = [(k, r) for k in nodes for r in replicas(cluster, k, database)]
    leaders = [(k, r) for k, r in found if r["role"] == "leader"]
    if len(found) != 3 * shards or len(leaders) != shards or any(
            [m["role"] for m in r["members"]] != ["voter"] * 3 for _, r in leaders):
        return False
    for some in (found, leaders):
        by_node = collections.Counter(k for k, _ in some)
        by_worker = collections.Counter((k, r["worker"]) for k, r in some)
        if (len(by_worker) != 2 * len(nodes) or max(by_node.values()) > len(some) / len(nodes) * 1.35
                or max(by_worker.values()) > len(some) / len(by_worker) * 1.6):
            return False
    return True


@case
def bad_input_is_refused_with_the_reason():
    for count in (0, 3, 512, "x"):
        refused(64, "a power of two from 1 to 256", 1, count)
    refused(64, "shard takes a database and a number", 1)
    refused(64, "the database must be a number from 0 to 15", 16, 2)
    refused(64, "--ordered needs at least 2 shards", 1, 1, "--ordered")
    refused(1, "the cluster has no database 4", 4, 2)
    for options in ([], ["--dry-run"]):
        refused(1, "database 0 is not linearizable", 0, 2, *options)


@case
def a_worker_without_enough_descriptors_is_named():
    worker = cluster.children(2)["worker-1"]
    limit = resource.prlimit(worker, resource.RLIMIT_NOFILE)
    resource.prlimit(worker, resource.RLIMIT_NOFILE, (600, limit[1]))
    try:
        eventually("a refusal", lambda: "a worker of node2 needs" in tool(cluster, 1, 1, 256, "--dry-run")[1])
    finally:
        resource.prlimit(worker, resource.RLIMIT_NOFILE, limit)


@case
def a_dry_run_changes_nothing():
    status, text = tool(cluster, 1, 1, 16, "--dry-run")
    assert status == 0 and "would get 16 shards" in text and "only within each shard" in text, text
    equal(shard_map(cluster, 1), {})


@case
def more_shards_than_the_workers_can_use_get_a_note():
    text = tool(cluster, 1, 1, 16, "--dry-run")[1]
    assert "16 shards are more than the cluster can use: it has 6 workers" in text and "more than 8 only" in text, text
    status, text = tool(cluster, 1, 1, 8, "--dry-run")
    assert status == 0 and "can use" not in text, text


@case
def every_node_serves_the_shards_when_the_tool_returns():
    assert "Database 1 serves with 16 shards" in finish_sharding(cluster, 2, 1, 16)
    for k in (1, 2, 3):
        equal(shard_map(cluster, k), {1: (16, 16, False)})
        equal(call(cluster, k, 1, "CW.SHARD"), [16, 0])
    call(cluster, 1, 1, "MSET", *(word for key in KEYS for word in (key, key)))
    eventually("replicas and leaders are even", lambda: is_even((1, 2, 3), 1, 16))


@case
def the_command_can_be_repeated_but_not_taken_back():
    assert "already has 16 shards" in finish_sharding(cluster, 3, 1, 16)
    refused(1, "their number cannot be lowered", 1, 8)
    refused(1, "already has 16 shards, without --ordered", 1, 16, "--ordered")
    has_keys(3)


def interrupt(database, *options):
    """Returns the tool's process as soon as the shards are announced."""
    process = subprocess.Popen(tool_command(cluster, 1, database, 4, *options), stdout=subprocess.DEVNULL,
                               stderr=subprocess.DEVNULL)
    eventually("the shards are announced", lambda: database in shard_map(cluster, 1))
    return process


@case
def a_killed_tool_can_be_run_again():
    with interrupt(2, "--ordered") as process:
        process.kill()
    finish_sharding(cluster, 2, 2, 4, "--ordered")
    equal(call(cluster, 3, 2, "CW.SHARD"), [4, 1])


@case
def another_node_finishes_what_a_killed_one_began():
    with interrupt(3) as process:
        cluster.run("kill", 1)
        process.kill()
    assert "some shards lack a replica" in finish_sharding(cluster, 2, 3, 4)
    cluster.run("start", 1)
    equal(call(cluster, 1, 3, "MSET", "a", 1, "b", 2, "c", 3), "OK")


@case
def the_map_survives_a_restart_of_all_nodes_without_a_majority():
    wanted = {1: (16, 16, False), 2: (4, 4, True), 3: (4, 4, False)}
    eventually("node 1 has learnt the map", lambda: shard_map(cluster, 1) == wanted)
    for k in (1, 2, 3):
        cluster.run("kill", k)
    os.remove(os.path.join(cluster.data_dir(3), "shards"))
    cluster.run("start", 1)
    equal(shard_map(cluster, 1), wanted)
    eventually("a refusal", lambda: "would have only 1 of its 3 voters" in tool(cluster, 1, 2, 8, "--dry-run")[1])
    cluster.run("start", 3)
    eventually("node 3 has the map again", lambda: shard_map(cluster, 3) == wanted)
    has_keys(3)
    cluster.run("start", 2)


def commit(*change):
    eventually(f"{change} is staged", lambda: cluster.admin(1, *change))
    eventually("the plan is committed", lambda: cluster.admin(1, "commit", cluster.admin(1, "plan")["plan"]))


@case
def shards_follow_a_ring_change():
    cluster.run("add")
    commit("join", "node4")
    eventually("node 4 has its part", lambda: is_even((1, 2, 3, 4), 1, 16))
    commit("leave", "node2")
    eventually("node 2 has left", lambda: "has left the ring and handed off" in cluster.log(2))
    equal(os.listdir(os.path.join(cluster.data_dir(2), "groups")), [])
    eventually("the others have its part", lambda: is_even((1, 3, 4), 1, 16))
    has_keys(4)


@case
def a_worker_creates_no_shard_for_which_it_has_no_descriptors():
    worker = cluster.children(4)["worker-0"]
    limit = resource.prlimit(worker, resource.RLIMIT_NOFILE)
    resource.prlimit(worker, resource.RLIMIT_NOFILE, (len(os.listdir(f"/proc/{worker}/fd")) + 100, limit[1]))
    eventually("it knows its limit", lambda: "a worker of node4 needs" in tool(cluster, 1, 2, 64, "--dry-run")[1])
    with cluster.redis(1) as r:  # the tool would refuse
        r("SELECT", 2)
        r.send("CW.SHARD", 64)
        eventually("it logs why", lambda: "the limit of open files leaves this worker no room" in cluster.log(4))
        resource.prlimit(worker, resource.RLIMIT_NOFILE, limit)
        with contextlib.suppress(Error):
            r.read()
    finish_sharding(cluster, 1, 2, 64)
    equal(cluster.children(4)["worker-0"], worker)


@case
def a_member_does_not_start_without_the_protocol():
    cluster.run("stop", 4)
    with open(os.path.join(cluster.dir, "4", "node.conf"), "a") as conf:
        conf.write("[cluster]\nprotocol_max = 5\n")
    done = subprocess.run([os.path.join(BUILD, "clockwised"), "-c", conf.name], capture_output=True, text=True,
                          timeout=PATIENCE_S)
    assert done.returncode == 78 and "no protocol below 9: raise or remove it" in done.stderr, done


finish()
