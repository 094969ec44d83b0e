#!/usr/bin/env python3
"""Writes that only fallbacks hold, and that have no hints, keep health from OK. They reach the primaries without
waiting for surplus_after."""
import os
import signal
import subprocess

from lib import BUILD, PATIENCE_S, Cluster, Error, case, equal, eventually, finish, kill

ORDERS = [f"{{shop}}order:{i}" for i in range(50)]


def call(cluster, k, *words):
    with cluster.redis(k) as r:
        r("HELLO", "3")
        return r.pipeline([words])[0]


def tool(cluster, k, *words):
    return subprocess.run([os.path.join(BUILD, "clockwise"), "-p", str(cluster.port(k)), *words],
                          capture_output=True, text=True)


def counter(cluster, k, name):
    with cluster.redis(k) as r:
        return int(r.info("clockwise")[name])


def write_to_fallbacks(option):
    """A new cluster whose primaries of the orders are down, and these primaries and the fallbacks."""
    cluster = Cluster(nodes=5, workers=1, options=(
        "partitions=8", "databases=1", "repair_interval=1s", "surplus_after=1h", "flush_age=1h", option))
    places = call(cluster, 1, "CW.EXPLAIN", ORDERS[0])[b"preference"]
    primaries, fallbacks = ([int(place[b"name"][4:]) for place in places if place[b"role"] == role]
                            for role in (b"primary", b"fallback"))
    for k in primaries:
        cluster.run("kill", k)
    for key in ORDERS:
        eventually(f"SET {key}", lambda: not isinstance(call(cluster, fallbacks[0], "SET", key, "paid"), Error))
    return cluster, primaries, fallbacks


def assert_readable_after_wait(cluster, k):
    done = tool(cluster, k, "wait", "--timeout", str(PATIENCE_S))
    equal(done.returncode, 0, done.stdout + done.stderr)
    equal(call(cluster, k, "EXISTS", *ORDERS), len(ORDERS))


@case
def health_names_the_fallbacks_whose_hints_have_expired_until_they_have_handed_over():
    cluster, primaries, fallbacks = write_to_fallbacks("hint_age=2s")
    daemons = [cluster.children(k)["antientropyd"] for k in fallbacks]
    for k in fallbacks:
        eventually(f"the hints of node {k} expire", lambda: counter(cluster, k, "hints_pending") == 0)
    for pid in daemons:
        kill(pid, signal.SIGSTOP)
    for k in primaries:
        cluster.run("start", k)
    first, second = sorted(fallbacks)
    finding = f"2 fallback vnodes on node{first} and node{second} may hold writes that the primaries lack"
    eventually("the finding", lambda: finding in tool(cluster, primaries[0], "health").stdout)
    for pid in daemons:
        kill(pid, signal.SIGCONT)
    assert_readable_after_wait(cluster, primaries[0])
    for k in fallbacks:
        equal(counter(cluster, k, "handovers_pending"), 0)
        equal(cluster.dump(k, "repair")["repair"]["counters"].get("repair_vnodes_dropped", 0), 0)
    cluster.destroy()


@case
def wait_covers_the_hints_that_were_dropped_before_a_restart():
    cluster, primaries, fallbacks = write_to_fallbacks("hint_bytes=0")
    for k in fallbacks:
        cluster.run("kill", k)
    for k in primaries + fallbacks:
        cluster.run("start", k)
    assert_readable_after_wait(cluster, primaries[0])


finish()
