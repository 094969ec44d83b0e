#!/usr/bin/env python3
"""A follower whose disk stays slow is released, is named by health, and gets a snapshot instead of its backlog."""
import os
import shutil
import tempfile
import time

from lib import Essential, case, equal, eventually, finish, skip
from lib_failover import NODES, connect, counter, healthy_leader, settled_leader
from lib_gray import Disks
from lib_http import Cluster

KEYS, SIZE = 40, 50000
SYNC_MS = 1500  # the follower then takes one round of writes per sync, at most


def a_slow_follower_is_released_and_still_makes_a_majority():
    healthy_leader(cluster)
    leader = settled_leader(cluster)
    slow, other = (k for k in NODES if k != leader)
    report = f"node{slow} is too slow for the writes to database 1, which no longer wait for it"
    value = b""

    def overwrite():
        nonlocal value
        value = os.urandom(SIZE)
        equal(set(r.pipeline([("SET", key, value) for key in range(KEYS)])), {"OK"})
        time.sleep(0.1)

    with connect(cluster, leader) as r:
        disks.delay(slow, SYNC_MS)
        eventually("health names the follower", lambda: overwrite() or report in cluster.health(other))
        transfers = cluster.admin(leader, "status")["transfers"]
        equal([copy["to"] for copy in transfers if copy["released"]], [f"node{slow}"])
        eventually("it gets a snapshot", lambda: overwrite() or counter(cluster, slow, "group_snapshots"))
        cluster.run("kill", other)
        eventually("the two nodes commit", lambda: r.pipeline([("SET", "job", 1)]) == ["OK"])
    disks.heal(slow)
    cluster.run("start", other)
    healthy_leader(cluster)
    eventually("health forgets the follower", lambda: not cluster.admin(leader, "status")["transfers"])
    with connect(cluster, slow) as r:
        equal(r("READONLY"), "OK")
        equal({r("GET", key) for key in range(KEYS)}, {value})


if shutil.which("cc") is None:
    skip("slow follower", "there is no compiler")
    finish()

with tempfile.TemporaryDirectory() as folder:
    disks = Disks(folder)
    cluster = Cluster(3, 1, ["partitions=8", "databases=2", "change_retention=1mb", Essential("request_timeout=60s")])
    for k in NODES:
        cluster.run("stop", k)
        with disks.starting(k):
            cluster.run("start", k)
    case(a_slow_follower_is_released_and_still_makes_a_majority)
    finish()
