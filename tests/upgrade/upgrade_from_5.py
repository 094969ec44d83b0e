#!/usr/bin/env python3
"""A rolling upgrade from release 0.1.0, which speaks protocol 5, and the way back. The release writes data of every
type, leases, locks and a backup. Last, the upgraded cluster splits these databases.

CLOCKWISE_RELEASE_5 names the release's source tree, with its programs in build/.
"""
import os
import subprocess
import sys

sys.path += [os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "integration", folder)
             for folder in ("lib", "backup")]

from every_type import CHANGED, KEPT, LEASE_MS, Coordination, EveryType, expect
from features import Traffic, Values
from lib import BUILD, Cluster, case, equal, eventually, finish
from lib_backup import call, contents, path, run, same, tool
from load import Key, Load
from mixed_cluster import NODES, MixedCluster
from rolling import Rolling

RELEASED_PROTOCOL = 5
PINNED = [f"protocol_max={RELEASED_PROTOCOL}"]
DATABASES = "databases=4"
BACKUP = path("release")
LARGE = bytes(9 << 20)
FIELDS = [b"%030d" % n for n in range(60)]
SMALL = [("HSET", "small:hash", *FIELDS), ("SADD", "small:set", *FIELDS), ("RPUSH", "small:list", *FIELDS),
         ("ZADD", "small:zset", *FIELDS)]
SMALL_READS = [("HGETALL", "small:hash"), ("SMEMBERS", "small:set"), ("LRANGE", "small:list", 0, -1),
               ("ZRANGE", "small:zset", 0, -1, "WITHSCORES")]

rolling = Rolling(os.environ["CLOCKWISE_RELEASE_5"], [DATABASES])
cluster = rolling.cluster
values, every_type, coordination = Values(cluster), EveryType(cluster), Coordination(cluster)
rolling.loads += [values, every_type, coordination]
lease = call(cluster.port(1), KEPT, "CW.LEASE", "GRANT", LEASE_MS)
token = call(cluster.port(1), KEPT, "CW.LOCK", "held", lease, "VALUE", "owner")
Key.reads_first = True
load = traffic = listener = None


def change_small_collections(port):
    """Write each, and leave it as it was. Returns their contents."""
    run(port, CHANGED, [("HSET", "small:hash", "x", 1), ("HDEL", "small:hash", "x"), ("SADD", "small:set", "x"),
                        ("SREM", "small:set", "x"), ("LPUSH", "small:list", "x"), ("LPOP", "small:list"),
                        ("ZADD", "small:zset", 7, "x"), ("ZREM", "small:zset", "x")])
    return run(port, CHANGED, SMALL_READS)


@case
def the_release_writes_data_of_every_type_and_a_backup():
    rolling.check_state(1)
    equal(run(cluster.port(1), CHANGED, SMALL), [30, 60, 60, 30])
    cluster.released_tool(cluster.port(1), "backup", BACKUP)


@case
def the_backup_of_the_release_is_verified_and_restored():
    tool(1, "backup", "--verify", BACKUP, says="verified")
    target = Cluster(nodes=1, workers=1, options=["partitions=8", DATABASES])
    tool(target.port(1), "restore", BACKUP)
    every_type.compare(target.port(1))
    with target.redis(1) as client:
        client("HELLO", 3)
        rolling.datasets[0].compare(client)
    equal(call(target.port(1), CHANGED, "EXISTS", "leased"), 0, "a key with a lease:")
    target.destroy()


@case
def with_protocol_max_all_nodes_upgrade_under_load_and_keep_the_released_protocol():
    global load, traffic
    load, traffic = Load(cluster), Traffic(cluster)
    rolling.loads += [load, traffic]
    for k, verb in zip(NODES, ("stop", "kill", "stop")):
        rolling.replace(k, verb, True, PINNED)
    rolling.protocol_is(lambda version: version == RELEASED_PROTOCOL)
    assert "protocol 6" in rolling.in_database_1(1, "CONFIG", "SET", "maxmemory", "1gb")
    equal(rolling.in_database_1(1, "CONFIG", "SET", "maxmemory", 0, "notify-keyspace-events", "Ee"), "OK")
    equal(rolling.in_database_1(1, "CONFIG", "GET", "notify-keyspace-events"), {b"notify-keyspace-events": b"eE"})


@case
def with_protocol_max_all_nodes_go_back_to_the_release():
    for k, verb in zip(NODES, ("kill", "stop", "kill")):
        rolling.replace(k, verb, False)


@case
def without_protocol_max_a_node_can_go_back_until_the_last_one_is_upgraded():
    rolling.replace(3, "stop", True)
    rolling.replace(2, "kill", True)
    rolling.protocol_is(lambda version: version == RELEASED_PROTOCOL)
    rolling.replace(2, "stop", False)
    rolling.replace(2, "kill", True)


@case
def large_values_are_refused_while_a_node_runs_the_release():
    for k in NODES:
        with cluster.redis(k) as client:
            replies = client.pipeline([("SELECT", 3), ("SET", "large", LARGE), ("SETBIT", "large", 100_000_000, 1),
                                       ("MSET", *["large", LARGE[:8 << 20]] * 3), ("EXISTS", "large")])
            assert all(str(reply).startswith("ERR") for reply in replies[1:-1]) and replies[-1] == 0, (k, replies)


@case
def nothing_stays_cached_while_a_node_runs_the_release():
    global listener
    with cluster.redis(2) as client:
        client.pipeline([("HELLO", 3), ("SELECT", 3), ("CLIENT", "TRACKING", "ON"), ("GET", "cached")])
        equal(client.read(), [b"invalidate", [b"cached"]])
    listener = cluster.redis(3)
    listener.pipeline([("HELLO", 3), ("SELECT", 3), ("CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", "cached")])
    equal(listener.read(), [b"invalidate", None])


@case
def the_cluster_moves_to_the_new_protocol_with_its_last_node():
    rolling.replace(1, "stop", True)
    rolling.protocol_is(lambda version: version > RELEASED_PROTOCOL)
    rolling.check_state(2)
    for k in NODES:
        with cluster.redis(k) as client:
            commands = [("SELECT", 3), ("SET", "large", LARGE), ("DEL", "large")]
            eventually(f"node {k} takes a large value", lambda: client.pipeline(commands) == ["OK", "OK", 1])


@case
def a_connection_that_tracked_before_the_last_upgrade_gets_the_changed_keys():
    def named():
        call(cluster.port(1), 3, "SET", "cached", 1)
        return listener.read() == [b"invalidate", [b"cached"]]

    with listener:
        eventually("an invalidation names the key", named)


@case
def everything_survives_a_crash_of_the_whole_upgraded_cluster():
    keys = load.stop()
    traffic.stop()
    equal(load.violations(), [])
    for k in NODES:
        cluster.take_down(k, "kill")
    for k in NODES:
        cluster.bring_up(k, True)
    cluster.settle()
    rolling.compare("R", len(NODES))
    for stored in (values, every_type, coordination):
        stored.check()
    traffic.compare()
    with cluster.client(1) as client:
        for key in keys:
            key.get(client)
    health = [os.path.join(BUILD, "clockwise"), "-p", str(cluster.port(1)), "health"]
    eventually("health is OK", lambda: subprocess.run(health, capture_output=True).returncode == 0)


@case
def a_lease_of_the_release_still_deletes_its_key_and_releases_its_lock():
    coordination.revoke()


@case
def small_collections_of_the_release_become_one_row_when_they_are_written():
    def sizes():
        return run(port, CHANGED, [("MEMORY", "USAGE", words[1]) for words in SMALL])

    port = cluster.port(1)
    with cluster.client(1) as client:
        client("SELECT", CHANGED)
        eventually("the count is complete", lambda: client("CW.DATABASE", "INFO")[b"counting"] == 0)
    before, small = sizes(), run(port, CHANGED, SMALL_READS)
    equal(change_small_collections(port), small)
    assert max(sizes()) < 2000 and min(before) > 3000, (before, sizes())


@case
def the_bytes_of_old_keys_are_counted_like_those_of_new_ones():
    def usage(client):
        return client("CW.DATABASE", "INFO")

    with cluster.client(1) as client:
        client("SELECT", CHANGED)
        eventually("the count is complete", lambda: usage(client)[b"counting"] == 0)
        for key in client("KEYS", "*"):
            before = usage(client)[b"bytes"]
            client("RESTORE", key, max(client("PTTL", key), 0), client("DUMP", key), "REPLACE")
            equal(usage(client)[b"bytes"], before, key)
        equal(client("CONFIG", "SET", "maxmemory", "1gb"), "OK")


@case
def the_release_restores_a_backup_of_the_upgraded_cluster():
    tool(cluster.port(1), "backup", path("upgraded"))
    target = MixedCluster(cluster.release, ["partitions=8", DATABASES])
    cluster.released_tool(target.port(1), "restore", path("upgraded"))
    every_type.compare(target.port(1))
    small = run(cluster.port(1), CHANGED, SMALL_READS)
    equal(run(target.port(1), CHANGED, SMALL_READS), small)
    equal(change_small_collections(target.port(1)), small)
    # The upgraded cluster has written some nodes of this sorted set, with scores.
    equal(*(call(port, CHANGED, "ZRANGE", "zset", 0, -1, "WITHSCORES") for port in (target.port(1), cluster.port(1))))


@case
def the_databases_of_the_release_are_split_and_keep_their_keys_scripts_and_locks():
    port = cluster.port(1)
    for database, count in ((1, 2), (KEPT, 4), (CHANGED, 2)):
        before = contents(port, database)
        equal(call(port, database, "CW.SHARD", count), "OK")
        same(contents(cluster.port(2), database), before)
        equal(call(cluster.port(3), database, "DBSIZE"), len(before))
    eventually("the moved keys are deleted",
               lambda: not any(group["has_foreign_keys"] for k in NODES for group in cluster.dump(k)["groups"]))
    values.check()
    every_type.check()
    every_type.change(port, KEPT, 1)
    rival = call(port, KEPT, "CW.LEASE", "GRANT", LEASE_MS)
    expect(port, KEPT, [(("CW.HOLDER", "held"), [b"owner", token]), (("CW.LOCK", "held", rival), None),
                        (("CW.LEASE", "REVOKE", lease), "OK")])
    assert call(port, KEPT, "CW.LOCK", "held", rival) > token


finish()
