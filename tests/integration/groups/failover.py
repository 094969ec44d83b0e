#!/usr/bin/env python3
"""A linearizable database on three real nodes that loses its leader, or its majority."""
import os
import re
import signal

from lib import Cluster, Error, case, equal, eventually, finish, kill
from lib_failover import NODES, OPTIONS, connect, counter, healthy_leader, load, others, replica

cluster = Cluster(nodes=3, workers=2, options=[*OPTIONS, "r=1", "w=1"])


def reload_timeout(k: int, milliseconds: int) -> None:
    path = os.path.join(cluster.dir, str(k), "node.conf")
    with open(path) as f:
        text = re.sub(r"request_timeout = .*", f"request_timeout = {milliseconds}ms", f.read())
    with open(path, "w") as f:
        f.write(text)

    def timeout_of(worker: int) -> object:
        with connect(cluster, k, worker) as r:
            return r("CONFIG", "GET", "request_timeout")

    before = timeout_of(0)
    kill(cluster.supervisor(k), signal.SIGHUP)
    eventually("the reload", lambda: all(timeout_of(worker) != before for worker in range(cluster.workers)))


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
    with connect(cluster, survivor) as r, cluster.redis(survivor, timeout=90) as available:
        equal(r("SET", "n", 0), "OK")
        for k in others(survivor):
            cluster.run("kill", k)
        reload_timeout(survivor, 300)
        write, = r.pipeline([("INCR", "n")])
        read, = r.pipeline([("GET", "n")])
        timed_out = counter(cluster, survivor, "group_unknown") + counter(cluster, survivor, "group_unavailable")
        # Only the first reads of a pipeline wait for a leader. The others must not wait again, batch after batch.
        reads = r.pipeline([("GET", "n")] * 500)
        equal({str(reply) for reply in reads}, {str(read)})
        assert counter(cluster, survivor, "group_unavailable") < 250
        reload_timeout(survivor, 60000)  # the next request waits for a node to start
        assert isinstance(write, Error) and str(write).split()[0] in ("UNKNOWN", "CLUSTERDOWN"), write
        assert isinstance(read, Error) and str(read).startswith("CLUSTERDOWN "), read
        equal(timed_out, 2)

        r.send("INCRBY", "n", 10)
        eventually("the request waits", lambda: counter(cluster, survivor, "group_pending") == 1)
        equal(available("SET", "k", "v"), "OK")
        equal(available("GET", "k"), b"v")
        cluster.run("start", others(survivor)[0], "--no-wait")
        assert r.read() in ((10, 11) if str(write).startswith("UNKNOWN") else (10,))


finish()
