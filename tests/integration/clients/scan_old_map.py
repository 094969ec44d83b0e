#!/usr/bin/env python3
"""A cluster client scans the workers that it knows, and nothing tells it that a node has come back meanwhile."""
from lib import Cluster, Redis, case, equal, eventually, finish

KEYS = 2000
WANTED = sorted(b"key:%d" % i for i in range(KEYS))
cluster = Cluster(nodes=3, workers=2)


def workers(*nodes):
    return [Redis(cluster.port(k) + 1 + i) for k in nodes for i in range(2)]


def all_name(connections, count):
    """Has the map of each so many workers?"""
    return all(len({master[1] for _, _, master in r("CLUSTER", "SLOTS")}) == count for r in connections)


def scan(connections):
    found = []
    for r in connections:
        cursor = None
        while cursor != b"0":
            cursor, keys = r("SCAN", cursor or 0, "COUNT", 200)
            found += keys
    return sorted(found)


@case
def a_scan_by_the_map_of_an_outage_misses_nothing_after_it():
    cluster.write(1, "v", range(KEYS))
    cluster.run("kill", 2)
    old = workers(1, 3)
    eventually("the node is left out", lambda: all_name(old, 4))
    equal(scan(old), WANTED)
    cluster.run("start", 2)
    eventually("it is back", lambda: all_name(workers(1, 2, 3), 6))
    equal(scan(old), WANTED)


@case
def a_scan_by_the_newest_map_tells_each_key_once():
    eventually("each key once", lambda: scan(workers(1, 2, 3)) == WANTED)


finish()
