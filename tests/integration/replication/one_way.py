#!/usr/bin/env python3
"""A firewall drops the packets of some connections, while connections in the other direction work. The nodes must
close the blocked connections, because TCP would retry them ever more rarely. Needs root, for the namespaces."""
import shutil
import subprocess

from lib import Error, case, equal, eventually, finish, skip
from lib_net import NODES, address, inside, possible, start, together

why_not = possible() or (None if shutil.which("nft") else "no nft(8)")
if why_not:
    skip("connections that are blocked in one direction are replaced", why_not)
    finish()

REPAIR_PORT, PEER_PORTS = 17378, (17380, 17381)
net, nodes = start("partitions = 8\ndatabases = 2\n[limits]\nrepair_interval = 1s\n")


def run(k, *words):
    with inside(k):
        return subprocess.run(words, check=True, capture_output=True, text=True).stdout


def connections(k, blocked):
    """The established connections at node k that lead to a cluster port of a blocked node."""
    found = set()
    for line in run(k, "ss", "-Htn", "state", "established").splitlines():
        ends = tuple(line.split()[2:4])
        if any(f"{address(b)}:{port}" in ends for b in blocked for port in (REPAIR_PORT, *PEER_PORTS)):
            found.add(ends)
    return found


def all_connections(blocked):
    return {(k, ends) for k in nodes for ends in connections(k, blocked)}


def serves(k):
    with nodes[k].connect() as r:
        replies = r.pipeline([("SET", "key", k, "W", 3), ("SELECT", 1), ("SET", "key", k)])
    return not any(isinstance(reply, Error) for reply in replies)


@case
def connections_that_are_blocked_in_one_direction_are_replaced():
    rules = {NODES: ("input", "dport"), NODES - 1: ("output", "sport")}  # one loses requests, the other their ACKs
    eventually("a repair connection is open",
               lambda: any(end.endswith(f":{REPAIR_PORT}") for _, ends in all_connections(rules) for end in ends))
    for k, (hook, port) in rules.items():
        run(k, "nft", f"add table ip cut; add chain ip cut cut {{ type filter hook {hook} priority 0; }}; "
                      f"add rule ip cut cut tcp {port} {REPAIR_PORT}-{PEER_PORTS[-1]} drop")
    eventually("both ends have closed every blocked connection", lambda: not all_connections(rules))
    for k in rules:
        run(k, "nft", "delete table ip cut")
    eventually("all nodes are connected", lambda: together(nodes))
    equal([eventually(f"node {k} serves", lambda: serves(k)) for k in nodes], [True] * NODES)


finish()
