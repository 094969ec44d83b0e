#!/usr/bin/env python3
"""A linearizable database on three real nodes that loses its leader, or its majority."""
import os
import signal

from lib import Cluster, Error, case, equal, eventually, finish, kill
from lib_failover import NODES, OPTIONS, TIMEOUT, connect, counter, healthy_leader, load, others, replica

cluster = Cluster(nodes=3, workers=2, options=[*OPTIONS, "r=1", "w=1"])


@case
def every_worker_of_every_node_serves_the_same_database():
    total = 0
    for k in NODES:
        for worker in range(cluster.workers):
            with connect(cluster, k, worker) as r:
                total += 1
                equal(r("INCR", "everywhere"), total)


@case
def values_of_8_mib_pass_through_nodes_that_do_not_lead():
    value = os.urandom(8 << 20)
    writer, reader = others(healthy_leader(cluster))
    with connect(cluster, writer, 0) as r:
        equal(r("SET", "large", value), "OK")
    for worker in range(cluster.workers):
        with connect(cluster, reader, worker) as r:
            assert r("MGET", "large", "large") == [value, value], "the value has changed"
    with connect(cluster, reader) as r:
        equal(r("DEL", "large"), 1)


@case
def clients_of_other_nodes_see_no_error_when_the_leader_is_killed():
    leader = healthy_leader(cluster)
    try:
        with load(cluster, others(leader)):
            cluster.run("kill", leader)
    finally:
        cluster.run("start", leader)


@case
def nor_when_it_is_frozen_and_later_resumes():
    leader = healthy_leader(cluster)
    with connect(cluster, leader) as stale, connect(cluster, others(leader)[0]) as r:
        equal(stale("SET", "lock", "old"), "OK")
        try:
            with load(cluster, others(leader)):
                cluster.run("pause", leader)
                equal(r("SET", "lock", "new"), "OK")
            stale.send("GET", "lock")
        finally:
            cluster.run("resume", leader)
        equal(stale.read(), b"new", "a read at the deposed leader:")


@case
def nor_when_only_its_worker_is_killed():
    leader = healthy_leader(cluster)
    owner = replica(cluster, leader)["worker"]
    pid = cluster.children(leader)[f"worker-{owner}"]
    with load(cluster, others(leader)), load(cluster, [leader], worker=1 - owner):
        kill(pid, signal.SIGKILL)
        eventually("a new worker", lambda: cluster.children(leader).get(f"worker-{owner}", pid) != pid)
        eventually("it serves", lambda: cluster.ready(leader))


@case
def nor_when_it_is_stopped():
    leader = healthy_leader(cluster)
    try:
        with load(cluster, others(leader)):
            cluster.run("stop", leader)
    finally:
        cluster.run("start", leader)


@case
def without_a_majority_requests_fail_and_database_0_serves():
    survivor = healthy_leader(cluster)
    with connect(cluster, survivor) as r, cluster.redis(survivor) as available:
        equal(r("SET", "n", 0), "OK")
        for k in others(survivor):
            cluster.run("kill", k)
        equal(r("CONFIG", "SET", "request_timeout", "300ms"), "OK")
        write, = r.pipeline([("INCR", "n")])
        read, = r.pipeline([("GET", "n")])
        equal(r("CONFIG", "SET", "request_timeout", TIMEOUT), "OK")
        assert isinstance(write, Error) and str(write).split()[0] in ("UNKNOWN", "CLUSTERDOWN"), write
        assert isinstance(read, Error) and str(read).startswith("CLUSTERDOWN "), read
        eventually("both are counted",
                   lambda: sum(counter(cluster, survivor, name) for name in ("group_unknown", "group_unavailable")) == 2)

        r.send("INCRBY", "n", 10)
        eventually("the request waits", lambda: counter(cluster, survivor, "group_pending") == 1)
        equal(available("SET", "k", "v"), "OK")
        equal(available("GET", "k"), b"v")
        cluster.run("start", others(survivor)[0], "--no-wait")
        assert r.read() in ((10, 11) if str(write).startswith("UNKNOWN") else (10,))


finish()
