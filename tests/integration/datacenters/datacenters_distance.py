#!/usr/bin/env python3
"""Pipelines and copies between data centres, and the ways out of a cut and of a dead node."""
import time

from lib import Error, alive, case, equal, eventually, finish
from lib_placement import KEYS, PlacedCluster, Writer
from lib_repair import change

cluster = PlacedCluster(nodes=4, workers=1, datacenters=2, delay="20ms", options=[
    "partitions=8", "databases=3", "client_output=64mb", "suspicion_timeout=2s", "request_timeout=3s"])
PLAIN, SHARDED = 1, 2
REMOTE = 3
LARGE = b"x" * (1 << 20)


def connect(database):
    """A remote client whose replies have been small so far."""
    r = cluster.redis(REMOTE)
    r("SELECT", database)
    r("GET", "small")
    return r


@case
def a_whole_pipeline_leaves_before_its_first_reply():
    cluster.retry(REMOTE, PLAIN, "SET", "small", 0)
    reads, mixed = connect(PLAIN), connect(PLAIN)
    cluster.set_delay("800ms")
    reads.sock.sendall(reads.encode(("GET", "small")) * 400 + reads.encode(("GET", "counter")))
    for _ in range(100):  # each write arrives after the read before it has left
        mixed.send("INCR", "counter")
        mixed.send("GET", "counter")
        time.sleep(0.001)
    equal([reads.read() for _ in range(401)], [b"0"] * 400 + [None], "the reads are before the first write:")
    cluster.set_delay("20ms")
    equal([int(mixed.read()) for _ in range(200)], [1 + i // 2 for i in range(200)])


@case
def a_slow_client_is_throttled_when_its_replies_grow():
    cluster.call(1, PLAIN, "SET", "large", LARGE)
    with connect(PLAIN) as r:
        r.sock.sendall(r.encode(("GET", "large")) * 120)
        for _ in range(120):
            assert r.read() == LARGE
            time.sleep(0.025)


@case
def a_standby_is_copied_under_writes():
    cluster.place(1, PLAIN, "dc1", "zone")
    cluster.has_layout(PLAIN, {"dc1": "Lv"})
    for number in range(20):
        cluster.call(1, PLAIN, "SET", f"large:{number}", LARGE)
    writer = Writer(cluster, 1, PLAIN)
    cluster.place(1, PLAIN, "dc1", "zone", "--replicas-in", "dc2")
    cluster.place(1, PLAIN, "dc2", "zone", "--replicas-in", "dc1")
    writer.stop()
    assert all(cluster.call(REMOTE, PLAIN, "GET", f"large:{number}") == LARGE for number in range(20))


@case
def a_known_cut_refuses_requests_without_sending_them():
    cluster.shard(SHARDED, 2)
    cluster.retry(REMOTE, SHARDED, "MGET", *KEYS)
    cluster.cut()
    eventually("the cut is known", lambda: cluster.admin(REMOTE, "status")["datacenters"][1]["nodes_up"] == 0)
    requests = [("GET", "a"), ("SET", "a", 1), ("MGET", *KEYS), ("BLPOP", "a", 0), ("EVAL", "return 1", 1, "a")]
    with cluster.redis(REMOTE) as r:
        r("SELECT", SHARDED)
        for mode in ("READWRITE", "READONLY"):
            r(mode)
            for request in requests * 100:  # their timeouts would outlast the test
                reply, = r.pipeline([request])
                assert isinstance(reply, Error) and str(reply).startswith("CLUSTERDOWN"), (request, reply)
    equal(cluster.call(REMOTE, PLAIN, "GET", "small"), b"0")
    cluster.heal()
    equal(cluster.retry(REMOTE, SHARDED, "MGET", "a"), [None])
    cluster.await_connected()


@case
def a_data_centre_leaves_with_a_dead_node():
    cluster.place(1, PLAIN, "dc1", "zone", "--replicas-in", "dc2")
    cluster.write(REMOTE, "last", range(100))
    cluster.run("kill", 4)
    eventually("it is down", lambda: "node4 in dc2 is down" in cluster.tool(1, "health")[1])
    assert "force-remove them" in change(cluster, REMOTE, "leave-datacenter", "dc2")
    change(cluster, REMOTE, "force-remove", "node4")
    eventually("the other node exits", lambda: not alive(cluster.supervisor(REMOTE)))
    equal(cluster.call(1, 0, "MGET", *(f"key:{i}" for i in range(100))), [b"last:%d" % i for i in range(100)])


finish()
