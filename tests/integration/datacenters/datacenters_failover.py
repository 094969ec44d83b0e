#!/usr/bin/env python3
"""Databases fail over from a home that is cut off and goes on serving, and then from one that is dead."""
import glob
import os

from lib import PATIENCE_S, Error, NoAnswer, case, equal, eventually, finish
from lib_backup import tool
from lib_placement import KEYS, PlacedCluster, Writer

cluster = PlacedCluster(nodes=3, workers=2, datacenters=3, delay="4ms",
                        options=["partitions=8", "databases=3", "db0_mode=linearizable", "request_timeout=4s"])
call, retry = cluster.call, cluster.retry
PLAIN, SHARDED, HOME_ONLY = 0, 1, 2


def write(k, database, value):
    retry(k, database, "MSET", *(word for key in KEYS for word in (key, value)))


def has(k, database, value):
    return retry(k, database, "MGET", *KEYS) == [b"%d" % value] * len(KEYS)


def says(k, status, reason, *words):
    def answer():
        got, text = cluster.clockwise(k, *words)
        if got != status or reason not in text:
            raise NoAnswer(text)
        return text
    return eventually(f"{words} says {reason}", answer)


def fail_over(k, *words):
    says(k, 0, "FAILOVER", "force-recover", *words)
    cluster.force_recover(k, *words)


def await_standbys():
    equal(cluster.tool(1, "wait", "--timeout", PATIENCE_S)[0], 0)


def kept(k):
    """The groups of which the node has a superseded replica."""
    return sorted(int(os.path.basename(path)) for path in glob.glob(cluster.data_dir(k) + "/superseded/*/groups/*"))


@case
def a_failover_away_from_a_site_that_answers_is_refused():
    await_standbys()
    cluster.place(1, HOME_ONLY, "dc1", "zone")
    cluster.shard(SHARDED, 2)
    for database in (PLAIN, SHARDED):
        cluster.place(1, database, "dc1", "zone", "--replicas-in", "dc2")
    for database in (PLAIN, SHARDED, HOME_ONLY):
        write(2, database, 1)
    await_standbys()
    says(2, 1, "dc1, the home of database 1, answers", "force-recover", "1", "to", "dc2")
    says(2, 1, "a majority of the voters is running", "force-recover", "1")
    says(2, 1, "no data centre 'dc9'", "force-recover", "1", "to", "dc9")
    says(2, 1, "usage", "force-recover", "to", "dc2")
    says(2, 1, "usage", "superseded", "delete")
    says(2, 1, "no database 3", "superseded", "delete", "3")


@case
def a_failover_to_a_site_without_a_copy_is_refused():
    cluster.cut("dc1")
    says(2, 1, "dc2 has no copy of database 2", "force-recover", "0-2")
    says(3, 1, "There is one in dc2", "force-recover", "0")
    says(2, 1, "dc1 does not answer", "force-recover", "0", "to", "dc1")
    says(2, 1, "name it", "force-recover")


@case
def both_sides_serve_after_a_failover():
    cluster.run("kill", 3)
    cluster.run("start", 3, "--no-wait")
    fail_over(3, "0-1", "to", "dc2", "era", "3")
    for database in (PLAIN, SHARDED):
        assert has(3, database, 1)
        write(3, database, 2)
        write(1, database, 99)


@case
def the_new_era_wins_although_the_old_home_has_split_the_database():
    retry(1, SHARDED, "CW.SHARD", 8)
    write(1, SHARDED, 99)
    processes, writer = cluster.children(1), Writer(cluster, 2, SHARDED)
    waiters = [cluster.redis(1) for _ in range(8)]
    for i, r in enumerate(waiters):
        r("SELECT", SHARDED)
        r.send("BLPOP", f"list:{i}", 0)
    cluster.heal()
    eventually("dc1 keeps its replicas", lambda: kept(1) == [PLAIN] + [SHARDED + 16 * shard for shard in range(8)])
    writer.stop()
    assert has(1, PLAIN, 2) and has(1, SHARDED, writer.count) and has(2, HOME_ONLY, 1)
    for i, r in enumerate(waiters):
        call(2, SHARDED, "RPUSH", f"list:{i}", "new")
        try:
            equal(r.read()[1], b"new")
        except Error as error:
            assert str(error).startswith(("UNKNOWN", "CLUSTERDOWN")), error
    equal(cluster.children(1), processes)
    await_standbys()
    cluster.shard(SHARDED, 4)
    assert has(1, SHARDED, writer.count)


@case
def a_superseded_copy_can_be_backed_up_while_its_node_runs():
    copy, = glob.glob(f"{cluster.data_dir(1)}/superseded/db{SHARDED}-*")
    output = tool(cluster.port(1), "backup", "--data-dir", copy, cluster.dir + "/backup", says="keys from 8 shards")
    assert "missing or incomplete" not in output, output


@case
def a_second_failover_leaves_a_dead_home_and_survives_restarts():
    write(2, SHARDED, 3)
    await_standbys()
    cluster.run("kill", 2)
    says(1, 0, "FAILOVER", "force-recover", "1")
    says(1, 1, "may be its last", "superseded", "delete", "1")
    fail_over(1, "1")
    assert has(3, SHARDED, 3)
    write(3, SHARDED, 4)
    cluster.run("kill", 1)
    for k in (2, 1):
        cluster.run("start", k, "--no-wait")
    eventually("dc2 keeps its replicas", lambda: len(kept(2)) == 4)
    assert has(2, SHARDED, 4) and has(1, PLAIN, 2)


@case
def only_the_named_copies_are_deleted():
    await_standbys()
    eventually("the copies are listed", lambda: {
        n["name"]: n["databases"] for n in cluster.admin(3, "superseded")["nodes"]} == {"node1": [0, 1], "node2": [1]})
    says(3, 0, "node1 keeps a superseded copy of database 0", "superseded", "delete", "1")
    equal((kept(1), kept(2)), ([PLAIN], []))
    assert has(2, SHARDED, 4)


finish()
