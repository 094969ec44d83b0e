#!/usr/bin/env python3
"""A node that misses a whole ring change still serves strict quorums, with the lists that the replicas send it."""
import signal

from lib import Cluster, case, equal, eventually, finish, kill

KEYS = range(300)
cluster = Cluster(nodes=4, workers=2, options=[
    "sloppy=no", "suspicion_timeout=1s", "probe_interval=200ms", "node.watchdog_timeout=600s"])


def each_key(k, command, prefix, *words):
    with cluster.redis(k) as r:
        return r.pipeline([(command, f"{prefix}:{i}", *words) for i in KEYS])


def repeated(k):
    return sum(worker["counters"]["requests_repeated"] for worker in cluster.dump(k)["workers"])


@case
def a_node_whose_gossip_has_stopped_repeats_its_requests_with_the_newer_ring():
    cluster.await_connected()
    each_key(2, "SET", "string", "old")
    equal(set(each_key(2, "INCR", "counter")), {1})
    gossipd = cluster.children(1)["gossipd"]
    kill(gossipd, signal.SIGSTOP)
    try:
        equal(cluster.clockwise(4, "leave")[0], 0)
        eventually("node 2 has the staged change", lambda: cluster.admin(2, "status")["staged"])
        equal(cluster.clockwise(2, "commit", cluster.admin(2, "plan")["plan"])[0], 0)
        eventually("node 4 has left", lambda: all(
            sum(m["in_ring"] for m in cluster.admin(k, "status")["members"]) == 3 for k in (2, 3)))
        equal(set(each_key(1, "GET", "string")), {b"old"})
        equal(set(each_key(1, "GETSET", "string", "new")), {b"old"})
        equal(set(each_key(1, "INCR", "counter")), {2})
        assert repeated(1) > 0
        equal(set(each_key(2, "GET", "string")), {b"new"})
        equal(set(each_key(3, "GET", "counter")), {b"2"})
    finally:
        kill(gossipd, signal.SIGCONT)


finish()
