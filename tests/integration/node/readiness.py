#!/usr/bin/env python3
"""A firewall blocks the peer ports in one direction, while gossip passes. The node that is cut off is not ready.
The others stay ready, and their requests succeed. Runs in a network namespace of its own."""
import ctypes
import os
import subprocess
import sys
import time

import lib_http
from lib import Error, case, equal, eventually, finish, skip

CLONE_NEWNET = 0x40000000
NODES = (1, 2, 3, 4)  # more than N, so that nodes forward requests
ODD, ODD_GROUP = 3, 7379  # the firewall knows this node's sockets by their group ID
KEYS = 24

if ctypes.CDLL(None).unshare(CLONE_NEWNET) != 0:
    skip("readiness", "it takes root to make a network namespace")
    sys.exit(77)
subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
cluster = lib_http.Cluster(len(NODES), 1, ["partitions=8", "databases=2", "request_timeout=2s", "quorum_patience=0"])


def peer_ports(nodes):
    return "{" + ", ".join(str(cluster.port(k) + 10001) for k in nodes) + "}"


def firewall(*rules):
    chain = "".join(f"{rule} drop; " for rule in rules)
    table = f"table inet t {{ chain c {{ type filter hook output priority 0; {chain}}}; }}"
    subprocess.run(["nft", "-f", "-"], check=True, text=True, input=f"flush ruleset\n{table}\n")


def start_odd():
    home = os.getgid()
    os.setgid(ODD_GROUP)
    try:
        cluster.run("start", ODD, "--no-wait")
    finally:
        os.setgid(home)


def writes(k, database, keys=1):
    try:
        with cluster.redis(k) as r:
            r("SELECT", database)
            return all(r("SET", f"key{i}", "value") == "OK" for i in range(keys))
    except (OSError, Error):
        return False


def until(what, condition):
    return eventually(what, lambda: condition() or time.sleep(0.1))


def is_ready(k):
    until(f"requests through node {k} succeed", lambda: writes(k, 0, KEYS) and writes(k, 1))
    until(f"node {k} is ready", lambda: cluster.get(k, "/readyz")[0] == 200)


def is_cut_off(k, *reasons):
    def says_so():
        status, text = cluster.get(k, "/readyz")
        return status == 503 and "\nUNAVAILABLE: " in text and all(reason in text for reason in reasons)
    until(f"node {k} is not ready, because of {reasons}", says_so)


def only_the_odd_node_is_cut_off(cause):
    is_cut_off(ODD, cause, "reads and writes fail", "this node is cut off from the leader of database 1")
    equal(writes(ODD, 0), False)
    for k in NODES:
        if k != ODD:
            is_ready(k)


@case
def a_node_that_restarts_behind_closed_peer_ports_is_not_ready():
    is_ready(1)
    cluster.run("stop", ODD)
    firewall(f"tcp dport {peer_ports([ODD])}")
    start_odd()
    until("it serves HTTP", lambda: cluster.ready(ODD))
    only_the_odd_node_is_cut_off("cannot reach the peer ports of node3")
    firewall()
    is_ready(ODD)


@case
def a_running_node_whose_outgoing_links_are_blocked_is_not_ready():
    firewall(f"meta skgid {ODD_GROUP} tcp dport {peer_ports(NODES)}")
    only_the_odd_node_is_cut_off("node3 cannot reach the peer ports of")
    firewall()
    is_ready(ODD)


@case
def voters_that_reach_each_other_in_one_direction_only_have_no_leader():
    firewall(f"tcp dport {peer_ports(NODES[1:])}")
    for k in NODES:
        is_cut_off(k, "database 1 has no leader, because the voters cannot reach each other")


finish()
