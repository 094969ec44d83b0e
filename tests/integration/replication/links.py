#!/usr/bin/env python3
"""Links between workers open on demand and close when idle, and clients notice neither."""
import signal

from lib import Cluster, Redis, case, equal, eventually, finish, kill

WORKERS = 4
NODES = (1, 2, 3)
KEYS = [f"key:{i}" for i in range(40)]
cluster = Cluster(nodes=len(NODES), workers=WORKERS, options=[
    "partitions=16", "databases=2", "limits.peer_idle=100ms", "suspicion_timeout=1m"])


def counters(k, name):
    dump = cluster.dump(k, *(f"worker-{i}" for i in range(WORKERS)))
    return [worker["counters"][name] for worker in dump["workers"]]


def await_only_permanent_links():
    for k in NODES:
        eventually(f"node {k} closes its idle links",
                   lambda: counters(k, "peer_links_up") == counters(k, "peer_links_ready") == [2] * WORKERS)


def delete_all(k):
    """DEL goes straight to a worker of the key's first primary."""
    with cluster.redis(k) as r:
        return r.pipeline([("DEL", key) for key in KEYS])


@case
def requests_open_links_which_close_again():
    for k in NODES:
        await_only_permanent_links()
        before = sum(counters(k, "peer_links_closed"))
        cluster.write(k, "value", range(len(KEYS)))
        equal(delete_all(k), [1] * len(KEYS))
        eventually("links have closed", lambda: sum(counters(k, "peer_links_closed")) > before)
        assert cluster.ready(k)


@case
def an_idle_subscriber_keeps_no_link_open_and_misses_nothing():
    with Redis(cluster.port(1) + 2) as subscriber:
        subscriber("SUBSCRIBE", "news")
        for worker in (0, 2, 3):
            await_only_permanent_links()
            with Redis(cluster.port(2) + 1 + worker) as r:
                equal(r("PUBLISH", "news", worker), 0)  # a worker port counts only its own subscribers
            equal(subscriber.read(), [b"message", b"news", b"%d" % worker])


@case
def a_killed_node_fails_no_write_that_needs_a_new_link():
    await_only_permanent_links()
    cluster.run("kill", 3)
    equal(delete_all(1), [0] * len(KEYS))
    cluster.run("start", 3)
    cluster.await_connected()


@case
def every_idle_worker_notices_frozen_nodes_before_gossip_does():
    await_only_permanent_links()
    frozen = [pid for k in (2, 3) for pid in cluster.children(k).values()]
    for pid in frozen:
        kill(pid, signal.SIGSTOP)
    try:
        eventually("no worker sees a quorum", lambda: counters(1, "partitions_unavailable") == [16] * WORKERS)
    finally:
        for pid in frozen:
            kill(pid, signal.SIGCONT)
    await_only_permanent_links()
    eventually("every worker sees its quorums", lambda: counters(1, "partitions_unavailable") == [0] * WORKERS)


finish()
