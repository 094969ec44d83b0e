#!/usr/bin/env python3
"""A rolling upgrade from the release that speaks protocol 2, and the way back.

The release writes data. The nodes are then replaced one at a time under load. After each replacement the test writes
more data, and compares everything written so far through every node.

CLOCKWISE_RELEASE_2 names the release's source tree, with its programs in build/.
"""
import os
import sys

sys.path.append(os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "integration/lib"))

from lib import case, equal, eventually, finish
from load import Key, Load
from mixed_cluster import NODES
from rolling import Rolling

RELEASED_PROTOCOL = 2
PINNED = [f"protocol_max={RELEASED_PROTOCOL}"]
NO_FLUSH = ["flush_age=1h", "repair_interval=1h"]

rolling = Rolling(os.environ["CLOCKWISE_RELEASE_2"])
cluster = rolling.cluster
load = None


def check_database_1_waits(upgraded):
    for k in upgraded:
        reply = rolling.in_database_1(k, "SET", "linearizable", "early")
        assert reply.startswith("CLUSTERDOWN") and "protocol 3" in reply, reply
        with cluster.client(k) as client:
            reply = str(client.pipeline([("INCR", "mergeable")])[0])
        assert reply.startswith("ERR INCR is not supported") and "protocol 3" in reply, reply
    for k in NODES:
        equal({"founding", "groups"} & set(os.listdir(cluster.data_dir(k))), set(), f"new files of node {k}:")


@case
def the_release_writes_flushed_data_an_unflushed_journal_and_pending_hints():
    cluster.settle()
    rolling.write_dataset(1)
    for k in NODES:
        eventually(f"node {k} flushes", lambda: cluster.counter(k, "store_flushed_records") > 0)
    for k in NODES:
        cluster.take_down(k, "stop")
        cluster.bring_up(k, False, NO_FLUSH)
        cluster.settle()
    rolling.write_dataset(2)
    rolling.compare()
    cluster.take_down(3, "kill")
    rolling.write_dataset(1)
    eventually("node 1 holds hints for node 3", lambda: cluster.counter(1, "hints_pending") > 0)
    cluster.take_down(1, "kill")


@case
def an_upgraded_node_replays_the_journal_and_delivers_the_hints_of_the_release():
    global load
    cluster.bring_up(1, True, PINNED + NO_FLUSH)
    eventually("node 1 has replayed journal records", lambda: cluster.counter(1, "store_recovered") > 0)
    eventually("node 1 finds its hints", lambda: cluster.counter(1, "hints_pending") > 0)
    load = Load(cluster)
    rolling.loads.append(load)
    cluster.bring_up(3, False)
    eventually("node 1 delivers hints", lambda: cluster.counter(1, "hints_delivered") > 0)
    rolling.check_state(1)


@case
def with_protocol_max_all_nodes_upgrade_and_keep_the_released_protocol():
    rolling.replace(2, "kill", True, PINNED)
    rolling.replace(3, "stop", True, PINNED)
    rolling.protocol_is(lambda version: version == RELEASED_PROTOCOL)
    check_database_1_waits(NODES)


@case
def with_protocol_max_all_nodes_go_back_to_the_release():
    rolling.replace(1, "kill", False)
    rolling.replace(2, "stop", False)
    rolling.replace(3, "kill", False)


@case
def without_protocol_max_the_cluster_keeps_the_released_protocol_while_one_node_needs_it():
    rolling.replace(3, "stop", True)
    rolling.replace(2, "kill", True)
    rolling.protocol_is(lambda version: version == RELEASED_PROTOCOL)
    check_database_1_waits((2, 3))
    rolling.check_coordination_waits((2, 3), 1)


@case
def a_node_can_go_back_until_the_last_one_is_upgraded():
    rolling.replace(2, "kill", False)
    rolling.replace(2, "stop", True)


@case
def the_cluster_moves_to_the_new_protocol_with_its_last_node():
    rolling.replace(1, "kill", True)
    rolling.protocol_is(lambda version: version > RELEASED_PROTOCOL)
    Key.reads_first = True
    rolling.check_state(2)


@case
def database_1_works_after_the_last_upgrade_and_starts_empty():
    eventually("database 1 answers", lambda: rolling.in_database_1(1, "DBSIZE") == 0)
    equal([rolling.in_database_1(k, "INCR", "linearizable") for k in NODES], [1, 2, 3])
    with cluster.client(1) as client:
        equal(client("GET", "linearizable"), None, "in database 0:")
        equal([client("INCR", "mergeable"), client("DEL", "mergeable")], [1, 1], "in database 0:")
    rolling.check_coordination_works()
    rolling.compare()


@case
def everything_survives_a_crash_of_the_whole_upgraded_cluster():
    keys = load.stop()
    equal(load.violations(), [])
    for k in NODES:
        cluster.take_down(k, "kill")
    for k in NODES:
        cluster.bring_up(k, True)
    cluster.settle()
    rolling.compare("R", len(NODES))
    for k in NODES:
        with cluster.client(k) as client:
            for key in keys:
                key.get(client)
        eventually(f"database 1 answers through node {k}",
                   lambda: rolling.in_database_1(k, "GET", "linearizable") == b"3")


@case
def database_0_of_an_upgraded_cluster_cannot_become_linearizable():
    cluster.take_down(3, "stop")
    try:
        cluster.bring_up(3, True, ["cluster.db0_mode=linearizable"])
    except AssertionError:
        assert "bootstrapped with db0_mode = available" in cluster.log(3), cluster.log(3)[-1000:]
    else:
        raise AssertionError("node 3 has started")
    cluster.bring_up(3, True)
    cluster.settle()
    rolling.compare()


@case
def the_release_refuses_the_upgraded_directory():
    rolling.check_release_refuses(1)


finish()
