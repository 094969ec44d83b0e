#!/usr/bin/env python3
"""A rolling upgrade from the last release, and the way back. `make test-upgrade` builds the release and runs this.

The release writes data. The nodes are then replaced one at a time under load. After each replacement the test writes
more data, and compares everything written so far through every node.

CLOCKWISE_RELEASE names the release's source tree, with its programs in build/.
"""
import os
import sys

sys.path.append(os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "integration/lib"))

from dataset import Dataset
from lib import Error, case, equal, eventually, finish
from load import Key, Load
from mixed_cluster import NODES, RELEASED_PROTOCOL, MixedCluster

PINNED = [f"protocol_max={RELEASED_PROTOCOL}"]
NO_FLUSH = ["flush_age=1h", "repair_interval=1h"]

cluster = MixedCluster(os.environ["CLOCKWISE_RELEASE"], [
    "partitions=16", "probe_interval=200ms", "suspicion_timeout=2s", "flush_age=500ms", "repair_interval=2s"])
datasets = []
load = None


def write_dataset(k):
    with cluster.client(k) as client:
        datasets.append(Dataset(f"set{len(datasets)}", client))


def compare(*quorum):
    for k in NODES:
        with cluster.client(k) as client:
            for dataset in datasets:
                dataset.compare(client, *quorum)


def check_state(k):
    """Everything that must hold after node k has been replaced."""
    cluster.settle()
    load.check()
    with cluster.client(k) as client:
        for dataset in datasets:
            dataset.use_saved_context(client)
            dataset.retry_request(client)
    write_dataset(k)
    compare()
    cluster.check_peers_understood()


def replace(k, verb, current, options=()):
    cluster.take_down(k, verb)
    write_dataset(min(cluster.running))  # node k gets this one as hints
    cluster.bring_up(k, current, options)
    check_state(k)


def protocol_is(wanted):
    for k in NODES:
        eventually(f"node {k} reports the cluster's protocol version", lambda: wanted(cluster.protocol(k)))


def in_database_1(k, *words):
    """The reply, or the error's text."""
    with cluster.client(k) as client:
        equal(client("SELECT", 1), "OK")
        try:
            return client(*words)
        except Error as error:
            return str(error)


def check_database_1_waits(upgraded):
    for k in upgraded:
        reply = in_database_1(k, "SET", "linearizable", "early")
        assert reply.startswith("CLUSTERDOWN") and "protocol 3" in reply, reply
        with cluster.client(k) as client:
            reply = str(client.pipeline([("INCR", "mergeable")])[0])
        assert reply.startswith("ERR INCR is not supported") and "protocol 3" in reply, reply
    for k in NODES:
        equal({"founding", "groups"} & set(os.listdir(cluster.data_dir(k))), set(), f"new files of node {k}:")


@case
def the_release_writes_flushed_data_an_unflushed_journal_and_pending_hints():
    cluster.settle()
    write_dataset(1)
    for k in NODES:
        eventually(f"node {k} flushes", lambda: cluster.counter(k, "store_flushed_records") > 0)
    for k in NODES:
        cluster.take_down(k, "stop")
        cluster.bring_up(k, False, NO_FLUSH)
        cluster.settle()
    write_dataset(2)
    compare()
    cluster.take_down(3, "kill")
    write_dataset(1)
    eventually("node 1 holds hints for node 3", lambda: cluster.counter(1, "hints_pending") > 0)
    cluster.take_down(1, "kill")


@case
def an_upgraded_node_replays_the_journal_and_delivers_the_hints_of_the_release():
    global load
    cluster.bring_up(1, True, PINNED + NO_FLUSH)
    eventually("node 1 has replayed journal records", lambda: cluster.counter(1, "store_recovered") > 0)
    eventually("node 1 finds its hints", lambda: cluster.counter(1, "hints_pending") > 0)
    load = Load(cluster)
    cluster.bring_up(3, False)
    eventually("node 1 delivers hints", lambda: cluster.counter(1, "hints_delivered") > 0)
    check_state(1)


@case
def with_protocol_max_all_nodes_upgrade_and_keep_the_released_protocol():
    replace(2, "kill", True, PINNED)
    replace(3, "stop", True, PINNED)
    protocol_is(lambda version: version == RELEASED_PROTOCOL)
    check_database_1_waits(NODES)


@case
def with_protocol_max_all_nodes_go_back_to_the_release():
    replace(1, "kill", False)
    replace(2, "stop", False)
    replace(3, "kill", False)


@case
def without_protocol_max_the_cluster_keeps_the_released_protocol_while_one_node_needs_it():
    replace(3, "stop", True)
    replace(2, "kill", True)
    protocol_is(lambda version: version == RELEASED_PROTOCOL)
    check_database_1_waits((2, 3))


@case
def a_node_can_go_back_until_the_last_one_is_upgraded():
    replace(2, "kill", False)
    replace(2, "stop", True)


@case
def the_cluster_moves_to_the_new_protocol_with_its_last_node():
    replace(1, "kill", True)
    protocol_is(lambda version: version > RELEASED_PROTOCOL)
    Key.reads_first = True
    check_state(2)


@case
def database_1_works_after_the_last_upgrade_and_starts_empty():
    eventually("database 1 answers", lambda: in_database_1(1, "DBSIZE") == 0)
    equal([in_database_1(k, "INCR", "linearizable") for k in NODES], [1, 2, 3])
    with cluster.client(1) as client:
        equal(client("GET", "linearizable"), None, "in database 0:")
        equal([client("INCR", "mergeable"), client("DEL", "mergeable")], [1, 1], "in database 0:")
    compare()


@case
def everything_survives_a_crash_of_the_whole_upgraded_cluster():
    keys = load.stop()
    equal(load.violations(), [])
    for k in NODES:
        cluster.take_down(k, "kill")
    for k in NODES:
        cluster.bring_up(k, True)
    cluster.settle()
    compare("R", len(NODES))
    for k in NODES:
        with cluster.client(k) as client:
            for key in keys:
                key.get(client)
        eventually(f"database 1 answers through node {k}", lambda: in_database_1(k, "GET", "linearizable") == b"3")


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
    compare()


finish()
