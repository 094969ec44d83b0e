#!/usr/bin/env python3
"""Deletes, expiries and looks at all keys through a node that has missed something: they go by what the others
know, too."""
import time

from lib import Cluster, case, equal, finish

KEYS = 500
# What the node has missed does not come to it by other ways meanwhile.
cluster = Cluster(nodes=3, workers=2, options=(
    "limits.hint_rate=100", "limits.repair_interval=1h", "limits.repair_bandwidth=64kb"))


def every(k, *words):
    """The command for each key of a kind; how many replies are what the first one is, and that one."""
    with cluster.redis(k) as r:
        replies = r.pipeline([(words[0], f"{words[1]}:{i}", *words[2:]) for i in range(KEYS)])
    return replies.count(replies[0]), replies[0]


def away(command):
    """Node 2 is away while new values are written."""
    for kind in ("expired", "deleted", "kept"):
        equal(every(1, "SET", kind, "old", "EX", 5000), (KEYS, "OK"))
    time.sleep(0.5)  # the third copies
    cluster.run("kill", 2)
    if command == "wipe":
        cluster.run("wipe", 2)
    for kind in ("expired", "deleted"):
        equal(every(3, "SET", kind, "new"), (KEYS, "OK"))
    equal(every(3, "SET", "kept", "new", "EX", 9000), (KEYS, "OK"))
    cluster.run("start", 2)


def check():
    equal(every(2, "EXPIRE", "expired", 7000), (KEYS, 1), "EXPIRE")
    equal(every(2, "DEL", "deleted"), (KEYS, 1), "DEL")
    equal(every(2, "SET", "kept", "newer", "KEEPTTL"), (KEYS, "OK"), "SET")
    for k in (1, 2, 3):
        equal(every(k, "GET", "expired"), (KEYS, b"new"), "what has been given an expiry")
        equal(every(k, "GET", "deleted"), (KEYS, None), "what has been deleted")
        equal(every(k, "GET", "kept"), (KEYS, b"newer"), "what has been overwritten")
    with cluster.redis(1) as r:
        times = r.pipeline([("TTL", f"{kind}:{i}") for kind in ("expired", "kept") for i in range(KEYS)])
    equal([t for t in times[:KEYS] if not 6000 < t <= 7000], [], "expiries given")
    equal([t for t in times[KEYS:] if not 8000 < t <= 9000], [], "expiries kept")


def scanned(r, pattern):
    cursor, found = b"0", []
    while True:
        cursor, keys = r("SCAN", cursor, "MATCH", pattern, "COUNT", 100)
        found += keys
        if cursor == b"0":
            return found


@case
def all_keys_are_told_as_reads_would_find_them():
    """Each way of asking has keys of its own: what one has looked at is repaired."""
    ways = {"keys": lambda r, pattern: r("KEYS", pattern), "scan": scanned}
    for way in ways:
        equal(every(1, "SET", f"gone-{way}", "v", "W", 3), (KEYS, "OK"))
    cluster.run("kill", 2)
    for way in ways:
        equal(every(1, "DEL", f"gone-{way}"), (KEYS, 1))
        equal(every(3, "SET", f"late-{way}", "v"), (KEYS, "OK"))
    cluster.run("start", 2)
    for k, (way, ask) in enumerate(ways.items(), 1):
        with cluster.redis(k) as r:
            equal(len(set(ask(r, f"late-{way}:*"))), KEYS, f"{way}: written meanwhile")
            equal(len(ask(r, f"gone-{way}:*")), 0, f"{way}: deleted meanwhile")


@case
def a_node_that_was_away_brings_no_old_value_back_and_deletes_the_new_one():
    away("kill")
    check()


@case
def a_node_that_lost_its_disk_deletes_what_only_others_have():
    away("wipe")
    check()


finish()
