#!/usr/bin/env python3
"""A fallback returns on an old copy of its data directory, with a value that the primaries have deleted and purged."""
import os
import shutil
import time

from lib import Cluster, Error, case, equal, eventually, finish

cluster = Cluster(nodes=4, workers=1, options=(
    "cluster.partitions=8", "limits.hint_age=1s", "limits.repair_interval=500ms", "limits.surplus_after=1s",
    "storage.flush_age=200ms"))
PRIMARIES, FALLBACK = (1, 2, 3), 4


def call(k, *words):
    with cluster.redis(k) as r:
        r("HELLO", "3")
        return r.pipeline([words])[0]


def replica(k, key):
    """What node k says about its own copy."""
    return next(entry for entry in call(k, "CW.EXPLAIN", key)[b"preference"] if entry[b"name"] == b"node%d" % k)


def version(k, key, field):
    return (replica(k, key)[b"version"] or {}).get(field)


def key_with_role(k, role):
    return next(key for key in map("key:{}".format, range(1000)) if replica(k, key)[b"role"] == role)


def touch_file(k):
    return os.path.join(cluster.data_dir(k), "in-touch")


def write_with_fallback(value):
    cluster.run("kill", 3)
    eventually("a copy at the fallback", lambda: not isinstance(call(1, "SET", KEY, value, "W", 3), Error))


KEY, OWN_KEY = key_with_role(FALLBACK, b"fallback"), key_with_role(FALLBACK, b"primary")


@case
def a_returning_fallback_does_not_serve_a_purged_value():
    eventually("a note of the last contact", lambda: os.path.exists(touch_file(FALLBACK)))
    write_with_fallback("deleted")
    cluster.run("kill", FALLBACK)
    folder = cluster.data_dir(FALLBACK)
    shutil.copytree(folder, folder + ".old")
    cluster.run("start", 3)
    cluster.run("start", FALLBACK)
    eventually("the delete", lambda: not isinstance(call(1, "DEL", KEY), Error))
    eventually("the purge", lambda: all(version(k, KEY, b"siblings") == 0 for k in PRIMARIES))
    for k in (*PRIMARIES, FALLBACK):
        cluster.run("kill", k)
    shutil.rmtree(folder)
    os.rename(folder + ".old", folder)
    assert time.time() - os.path.getmtime(touch_file(FALLBACK)) > 1
    cluster.run("start", FALLBACK)
    eventually("its own replicas, alone", lambda: version(FALLBACK, OWN_KEY, b"standing") == b"missing")
    reply = call(FALLBACK, "CW.GET", KEY, "R", 1)
    assert isinstance(reply, Error), reply
    equal(version(FALLBACK, KEY, b"standing"), b"away")


@case
def it_drops_the_value_and_stands_in_again():
    deleted = version(FALLBACK, KEY, b"digest")
    equal(version(FALLBACK, KEY, b"siblings"), 1)
    for k in PRIMARIES:
        cluster.run("start", k)
    eventually("an empty fallback", lambda: version(FALLBACK, KEY, b"siblings") == 0)
    eventually("primaries in sync", lambda: all(version(k, KEY, b"standing") == b"whole" for k in PRIMARIES))
    assert deleted not in [version(k, KEY, b"digest") for k in PRIMARIES]
    # A journal's replay can restore the tombstone.
    eventually("the second purge", lambda: all(version(k, KEY, b"siblings") == 0 for k in PRIMARIES))
    write_with_fallback("new")
    equal(call(1, "CW.GET", KEY)[b"values"], [b"new"])


@case
def a_lone_replica_without_a_watermark_serves_but_is_not_in_sync():
    for k in (1, 2, FALLBACK):
        cluster.run("kill", k)
    folder = cluster.data_dir(1)
    os.rename(folder, folder + ".original")
    shutil.copytree(folder + ".original", folder)
    cluster.run("start", 1)
    eventually("its service", lambda: version(1, KEY, b"standing") in (b"missing", b"whole"))
    equal(version(1, KEY, b"standing"), b"missing")
    equal(call(1, "CW.GET", KEY, "R", 1)[b"values"], [b"new"])


finish()
