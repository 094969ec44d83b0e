#!/usr/bin/env python3
"""The replicas of linearizable databases follow the nodes and data centres that come and go."""
import os
import threading

from lib import Error, alive, case, equal, eventually, finish
from lib_placement import KEYS, PlacedCluster, Writer
from lib_repair import change

cluster = PlacedCluster(nodes=4, workers=2, datacenters=2, delay="20ms", spare=3,
                        options=["partitions=8", "databases=3", "script_timeout=100s", "allow_flush=yes"])
PLAIN, SHARDED = 1, 2


def has_exited(k):
    eventually(f"node {k} exits", lambda: not alive(cluster.supervisor(k)))
    cluster.gone.add(k)


@case
def a_remote_client_tracks_keys_blocks_and_stops_a_script():
    cluster.retry(3, PLAIN, "SET", "cached", 1)
    with cluster.redis(3) as r:
        r("HELLO", 3)
        r("SELECT", PLAIN)
        r("CLIENT", "TRACKING", "ON")
        equal(r("GET", "cached"), b"1")
        cluster.call(1, PLAIN, "SET", "cached", 2)
        equal(r.read()[0], b"invalidate")
    with cluster.redis(4) as r:
        r("SELECT", PLAIN)
        r.send("BLPOP", "queue", 0)
        cluster.call(2, PLAIN, "RPUSH", "queue", "job")
        equal(r.read(), [b"queue", b"job"])

    def kills():
        try:
            return cluster.call(3, PLAIN, "SCRIPT", "KILL")
        except Error:
            return False
    killer = threading.Thread(target=eventually, args=("the script is stopped", kills), daemon=True)
    killer.start()
    try:
        raise AssertionError(cluster.call(4, PLAIN, "EVAL", "while true do end", 0))
    except Error as error:
        assert "SCRIPT KILL" in str(error), error


@case
def a_new_data_centre_uses_the_databases_and_gets_voters():
    equal(cluster.tool(3, "database", "shard", SHARDED, 2)[0], 0)
    writers = [Writer(cluster, 1, PLAIN), Writer(cluster, 3, SHARDED)]
    name = cluster.add_datacenter(nodes=2)
    cluster.refused(1, 1, f"no data centre '{name}'", PLAIN, "--home", name, "--survive", "zone")
    change(cluster, 1, "join-datacenter", name)
    equal(cluster.retry(5, PLAIN, "GET", "cached"), b"2")
    eventually("it is active", lambda: cluster.tool(5, "database", "place", "all", "--home", name, "--survive",
                                                    "datacenter")[0] == 0)
    eventually("2 + 2 + 1", lambda: sorted(cluster.layout(SHARDED, 1).values()) == ["Lv", "v", "vv"])
    for writer in writers:
        writer.stop()


@case
def a_backup_at_any_node_has_the_remote_databases():
    folder = os.path.join(cluster.dir, "backup")
    counts = [cluster.call(1, database, "MGET", *KEYS) for database in (PLAIN, SHARDED)]
    status, text = cluster.tool(1, "backup", folder)
    equal(status, 0, text)
    for database in (PLAIN, SHARDED):
        cluster.call(1, database, "FLUSHDB")
    status, text = cluster.tool(3, "restore", folder)
    equal(status, 0, text)
    equal([cluster.call(1, database, "MGET", *KEYS) for database in (PLAIN, SHARDED)], counts)


@case
def a_node_is_replaced_although_its_leaders_are_remote():
    writers = [Writer(cluster, 3, PLAIN), Writer(cluster, 5, SHARDED)]
    change(cluster, 1, "replace", "node2", cluster.run("add", "--datacenter", "dc1").strip())
    has_exited(2)
    for writer in writers:
        writer.stop()


@case
def a_data_centre_that_leaves_hands_over_its_voters():
    writers = [Writer(cluster, 1, PLAIN), Writer(cluster, 3, SHARDED)]
    change(cluster, 1, "leave-datacenter", "dc3")
    has_exited(5)
    has_exited(6)
    for writer in writers:
        writer.stop()
    eventually("2 + 2", lambda: sorted(cluster.layout(PLAIN).values()) == ["Lv", "vv"])


finish()
