#!/usr/bin/env python3
"""A rolling upgrade from the release that speaks protocol 3, and the way back, with all its features in use.

CLOCKWISE_RELEASE_3 names the release's source tree, with its programs in build/.
"""
import os
import sys

sys.path.append(os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "integration/lib"))

from features import Traffic, Values
from lib import case, equal, eventually, finish
from lib_lone_node import check_refused_by
from load import Key, Load
from mixed_cluster import NODES, WORKERS
from rolling import Rolling

rolling = Rolling(os.environ["CLOCKWISE_RELEASE_3"], ["databases=3"])
cluster = rolling.cluster
values = Values(cluster)
rolling.loads.append(values)
Key.reads_first = True
load = traffic = None


@case
def the_release_writes_data_of_every_kind():
    rolling.check_state(1)


@case
def the_release_refuses_a_node_with_more_than_64_workers():
    certificates = os.path.join(cluster.dir, "certificates")
    check_refused_by(cluster, "secret = upgrade-test\npartitions = 16\ndatabases = 3\n[security]\ntls_cluster = yes\n"
                              f"tls_cert = {certificates}/node.crt\ntls_key = {certificates}/node.key\n"
                              f"tls_ca = {certificates}/ca.crt")


@case
def upgraded_nodes_close_their_idle_links_but_not_those_to_the_release():
    rolling.replace(1, "stop", True)
    rolling.replace(2, "kill", True)
    for k in (1, 2):
        eventually(f"node {k} has all links to node 3, and only the permanent ones to the other node",
                   lambda: cluster.counter(k, "peer_links_older") == WORKERS ** 2 and
                   cluster.counter(k, "peer_links_up") == WORKERS ** 2 + WORKERS)
    assert cluster.counter(1, "peer_links_closed") > 0


@case
def leases_locks_and_the_change_stream_wait_for_the_last_node():
    rolling.protocol_is(lambda version: version == 3)
    rolling.check_coordination_waits((1, 2), 3)


@case
def with_protocol_max_on_one_node_the_others_can_go_back_under_load():
    global load, traffic
    load, traffic = Load(cluster), Traffic(cluster)
    rolling.loads += [load, traffic]
    rolling.replace(3, "stop", True, ["protocol_max=3"])
    rolling.protocol_is(lambda version: version == 3)
    rolling.check_coordination_waits(NODES, 3)
    rolling.replace(1, "kill", False)
    rolling.replace(3, "kill", True)


@case
def the_cluster_moves_to_the_new_protocol_with_its_last_node():
    rolling.check_coordination_waits((2, 3), 1)
    rolling.replace(1, "stop", True)
    rolling.protocol_is(lambda version: version > 3)
    rolling.check_coordination_works()
    values.check()


@case
def everything_survives_a_crash_of_the_whole_upgraded_cluster():
    keys = load.stop()
    traffic.stop()
    equal(load.violations(), [])
    for k in NODES:
        cluster.take_down(k, "kill")
    for k in NODES:
        cluster.bring_up(k, True)
    cluster.settle()
    rolling.compare("R", len(NODES))
    values.check()
    traffic.compare()
    with cluster.client(1) as client:
        for key in keys:
            key.get(client)
    assert rolling.in_database_1(2, "CW.HOLDER", "lock") is not None


finish()
