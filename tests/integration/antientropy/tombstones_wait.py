#!/usr/bin/env python3
"""No tombstone is purged while a member is down, so the writes of fallbacks survive an outage of any length."""
import os
import re
import subprocess

from lib import BUILD, Cluster, Error, case, equal, eventually, finish

cluster = Cluster(nodes=5, workers=1, options=(
    "cluster.partitions=8", "cluster.databases=1", "limits.hint_age=1s", "limits.repair_interval=500ms",
    "limits.surplus_after=1s", "storage.flush_age=200ms"))
ORDERS = [f"{{shop}}order:{i}" for i in range(50)]
CANCELLED = [f"{{shop}}cancelled:{i}" for i in range(20)]
ADMINS = "{shop}admins"


def call(k, *words):
    with cluster.redis(k) as r:
        r("HELLO", "3")
        return r.pipeline([words])[0]


def write(k, *words):
    eventually(f"{words[0]} at node {k}", lambda: not isinstance(call(k, *words), Error))


def nodes_with(role):
    return [int(entry[b"name"][4:]) for entry in call(1, "CW.EXPLAIN", ADMINS)[b"preference"] if entry[b"role"] == role]


def run(verb, nodes):
    for k in nodes:
        cluster.run(verb, k)


def health():
    return subprocess.run([os.path.join(BUILD, "clockwise"), "-p", str(cluster.port(PRIMARIES[0])), "health"],
                          capture_output=True, text=True).stdout


def tombstones():
    with cluster.redis(PRIMARIES[0]) as r:
        return int(r.info("antientropy")["tombstones"])


def await_finding(nodes, count, duration):
    """Health names the nodes, at least `count` tombstones, and a duration that matches."""
    def is_named():
        found = re.search(rf"([^;:]*) held back the purging of (\d+) tombstones for {duration}: start .* force-remove",
                          health())
        return found and set(re.findall(r"node\d", found[1])) == {f"node{k}" for k in nodes} and int(found[2]) >= count
    eventually("the finding", is_named)


PRIMARIES, FALLBACKS = nodes_with(b"primary"), nodes_with(b"fallback")


@case
def health_names_the_dead_members_that_hold_tombstones_back():
    first, second, third = PRIMARIES
    run("kill", (second, third))
    write(first, "SADD", ADMINS, "mallory")
    run("kill", (first,))
    for key in ORDERS:
        write(FALLBACKS[0], "SET", key, "paid")
    write(FALLBACKS[0], "SADD", ADMINS, "alice")
    run("kill", FALLBACKS)
    run("start", PRIMARIES)
    eventually("the set", lambda: call(second, "SISMEMBER", ADMINS, "mallory") == 1)
    write(first, "DEL", ADMINS)
    for key in CANCELLED:
        write(first, "SET", key, 1, "W", 3)
        write(first, "DEL", key)
    await_finding(FALLBACKS, 3 * len(CANCELLED), r"(\d+m )?\d\ds")  # ten times hint_age
    equal(tombstones(), len(CANCELLED) + 1)


@case
def their_writes_arrive_and_what_was_deleted_stays_deleted():
    run("start", FALLBACKS)
    eventually("the orders", lambda: call(PRIMARIES[0], "EXISTS", *ORDERS) == len(ORDERS))
    eventually("the purge", lambda: tombstones() == 0)
    equal(call(PRIMARIES[0], "EXISTS", *ORDERS), len(ORDERS))
    equal(call(PRIMARIES[0], "EXISTS", *CANCELLED), 0)
    equal(set(call(PRIMARIES[0], "SMEMBERS", ADMINS)), {b"alice"})
    eventually("no finding", lambda: "tombstones" not in health())


@case
def a_forced_removal_releases_the_tombstones():
    run("kill", FALLBACKS[:1])
    write(PRIMARIES[0], "DEL", *ORDERS)
    await_finding(FALLBACKS[:1], len(ORDERS), "[^:]+")
    cluster.admin(PRIMARIES[0], "force-remove", f"node{FALLBACKS[0]}")
    cluster.admin(PRIMARIES[0], "commit", cluster.admin(PRIMARIES[0], "plan")["plan"])
    eventually("the purge", lambda: tombstones() == 0)


finish()
