#!/usr/bin/env python3
"""Failure detection, publish/subscribe, tracking and Sentinel in two data centres that are 80 ms apart."""
import contextlib
import select
import time

from lib import case, equal, eventually, finish
from lib_http import Cluster

cluster = Cluster(nodes=6, workers=1, datacenters=2, delay="80ms", spare=1, options=["partitions=8", "databases=2"])
DC1, DC2 = cluster.datacenters().values()


def ask(k, *words):
    with cluster.redis(k) as r:
        return r(*words)


def states(k):
    """{node: state}, as node k sees the members of all data centres."""
    return {int(m["name"].removeprefix("node")): m["state"] for m in cluster.dump(k, "gossip")["gossip"]["members"]}


@contextlib.contextmanager
def cut_and_noticed():
    cluster.cut()
    try:
        for here, there in ((DC1, DC2), (DC2, DC1)):
            eventually("the cut is noticed", lambda: all(states(k)[far] == "faulty" for k in here for far in there))
        yield
    finally:
        cluster.heal()
    eventually("all nodes are back", lambda: all(set(states(k).values()) == {"alive"} for k in DC1 + DC2))
    cluster.await_connected()


@contextlib.contextmanager
def subscriber(k, channel):
    with cluster.redis(k) as r:
        equal(r("SUBSCRIBE", channel), [b"subscribe", channel, 1])
        yield r


def await_subscribers(k, channel, count):
    eventually("the subscriptions are known", lambda: ask(k, "PUBSUB", "NUMSUB", channel) == [channel, count])


def await_reports_of_losses(k, publishers):
    """After a cut, node k learns what it has missed with each publisher's next message at the latest. It then also
    disconnects subscribers that came after the cut."""
    def hears(publisher):
        def publish_and_poll():
            ask(publisher, "PUBLISH", channel, "")
            return select.select([r.sock], [], [], 0.2)[0]

        channel = b"healed:%d" % publisher
        with contextlib.suppress(ConnectionError), subscriber(k, channel) as r:
            eventually("a message or the end of the connection", publish_and_poll)
            return r.read()[0] == b"message"

    for publisher in publishers:
        eventually(f"node {k} hears node {publisher}", lambda: hears(publisher))


def agreed_master(nodes):
    """The node that all these name, once it is one of them."""
    def master():
        named = {(int(ask(k, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")[1]) - cluster.base) // 100
                 for k in nodes}
        assert named <= set(nodes), f"{nodes} name {named}"
        return len(named) == 1 and named.pop()
    return eventually("the nodes name the same master", master)


def set_in_database_1(k, key, value):
    with cluster.redis(k) as r:
        return eventually("database 1 serves", lambda: r.pipeline([("SELECT", 1), ("SET", key, value)]) == ["OK"] * 2)


@case
def a_write_at_a_remote_leader_takes_the_round_trip_and_its_bytes_are_counted():
    set_in_database_1(DC2[0], "key", "")
    before, started = cluster.traffic()["dc2", "dc1"], time.monotonic()
    set_in_database_1(DC2[0], "key", "x" * 5000000)
    assert time.monotonic() - started >= 0.08
    assert cluster.traffic()["dc2", "dc1"] - before >= 5000000
    eventually("the node has counted them",
               lambda: cluster.metrics(DC2[0]).sum("datacenter_peer_sent_bytes_total") >= 5000000)
    assert cluster.metrics(DC2[0]).sum("datacenter_round_trip_seconds") >= 0.08


@case
def messages_and_keyspace_events_cross_in_order():
    with subscriber(DC2[1], b"news") as far:
        await_subscribers(DC1[0], b"news", 1)
        with cluster.redis(DC1[0]) as r:
            r.pipeline([("PUBLISH", "news", i) for i in range(1000)])
        equal([int(far.read()[2]) for _ in range(1000)], list(range(1000)))
    equal(ask(DC2[0], "CONFIG", "SET", "notify-keyspace-events", "K$"), "OK")
    with subscriber(DC2[2], b"__keyspace@1__:watched") as far:
        for k in DC1:
            await_subscribers(k, b"__keyspace@1__:watched", 1)
        set_in_database_1(DC1[0], "watched", 1)
        equal(far.read()[2], b"set")


@case
def a_remote_write_invalidates_a_tracked_key():
    with cluster.redis(DC2[0]) as r:
        def names_the_key():
            """After a stall, everything is invalidated instead."""
            set_in_database_1(DC1[0], "cached", 1)
            return r.read() == [b"invalidate", [b"cached"]]

        r.pipeline([("HELLO", 3), ("SELECT", 1), ("CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", "cached")])
        eventually("the key is invalidated", names_the_key)


@case
def the_slot_map_and_sentinel_name_only_local_nodes():
    for nodes in (DC1, DC2):
        agreed_master(nodes)
        ports = {cluster.port(k) + 1 for k in nodes}
        assert {node[1] for entry in ask(nodes[0], "CLUSTER", "SLOTS") for node in entry[2:]} <= ports
        equal(len(ask(nodes[0], "CLUSTER", "NODES").splitlines()) % len(nodes), 0)
        equal(len(ask(nodes[0], "SENTINEL", "SENTINELS", "mymaster")), len(nodes) - 1)


@case
def each_side_of_a_cut_stays_ready_and_serves_its_own_subscribers():
    logs = {k: len(cluster.log(k)) for k in DC1 + DC2}
    with subscriber(DC2[0], b"before") as missing, subscriber(DC2[0], b"quiet"):
        await_subscribers(DC1[0], b"before", 1)
        with cut_and_noticed():
            for nodes in (DC1, DC2):
                eventually("all nodes are ready", lambda: all(map(cluster.ready, nodes)))
                agreed_master(nodes)
                with subscriber(nodes[1], b"local") as near:
                    equal(ask(nodes[2], "PUBLISH", "local", "hello"), 1)
                    equal(near.read()[2], b"hello")
            equal(ask(DC1[0], "PUBLISH", "before", "lost"), 0)
        equal(missing.file.read(), b"", "the subscriber that missed a message is disconnected:")
    for nodes in (DC1, DC2):
        for k in nodes:
            down = [line for line in cluster.log(k)[logs[k]:].splitlines()
                    if " is down" in line and any(f"node node{near} " in line for near in nodes)]
            equal(down, [], f"node {k}")


@case
def links_and_subscriptions_survive_the_growth_of_a_ring():
    await_reports_of_losses(DC2[2], DC1)
    with subscriber(DC2[2], b"growth") as far:
        await_subscribers(DC1[0], b"growth", 1)
        equal(ask(DC1[0], "PUBLISH", "growth", "before"), 1)
        equal(far.read()[2], b"before")
        address = cluster.run("add", "--datacenter", "dc1").strip()
        eventually("the join is staged", lambda: cluster.clockwise(1, "join", address)[0] == 0)
        cluster.admin(1, "commit", cluster.admin(1, "plan")["plan"])
        cluster.await_connected()
        for k in (DC1[0], cluster.added):
            await_subscribers(k, b"growth", 1)
            equal(ask(k, "PUBLISH", "growth", k), 1)
            equal(int(far.read()[2]), k)


finish()
