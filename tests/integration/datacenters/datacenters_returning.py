#!/usr/bin/env python3
"""A standby that was down catches up from the log, also after the leader has restarted."""
import os

from lib import case, equal, eventually, finish
from lib_placement import PlacedCluster

cluster = PlacedCluster(nodes=2, workers=1, datacenters=2, delay="5ms",
                        options=["profile=redis", "partitions=8", "databases=1", "request_timeout=60s",
                                 "segment_size=1mb", "write_buffer_total=4mb", "change_retention=1mb",
                                 "failover_check_timeout=0"])  # the leader restarts while its standby is down
LEADER, STANDBY = 1, 2
KEYS, SIZE = 800, 25000


def write(keys):
    cluster.retry(LEADER, 0, "DBSIZE")
    with cluster.redis(LEADER) as client:
        equal(client.pipeline([("SET", i, os.urandom(SIZE)) for i in range(keys)], 20), ["OK"] * keys)


def applied(k):
    return [group["applied"] for group in cluster.dump(k)["groups"]]


@case
def a_standby_that_returns_needs_no_snapshot():
    cluster.has_layout(0, {"dc1": "L", "dc2": "n"})
    write(KEYS)
    eventually("the standby is up to date", lambda: applied(LEADER) == applied(STANDBY))
    cluster.run("kill", STANDBY)
    for _ in range(2):
        write(KEYS // 4)
        cluster.run("kill", LEADER)
        cluster.run("start", LEADER)
    write(1)
    cluster.run("start", STANDBY)
    eventually("the standby has caught up", lambda: applied(LEADER) == applied(STANDBY))
    equal(cluster.dump(STANDBY)["workers"][0]["counters"]["group_snapshots"], 0)


finish()
