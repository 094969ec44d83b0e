#!/usr/bin/env python3
"""clockwise database place: databases move between data centres while they serve, and outlive their home."""
from lib import PATIENCE_S, Error, case, equal, eventually, finish
from lib_placement import KEYS, PlacedCluster, Writer

cluster = PlacedCluster(nodes=6, workers=1, datacenters=3, delay="20ms",
                        options=["partitions=8", "databases=4", "request_timeout=4s"])
tool, place, refused, call, retry = cluster.tool, cluster.place, cluster.refused, cluster.call, cluster.retry
layout, has_layout = cluster.layout, cluster.has_layout
STRETCHED, COPIED, SHARDED = 1, 2, 3
SHARDS = 4


@case
def a_client_of_any_data_centre_uses_a_database_in_the_first():
    for k in range(1, 7):
        retry(k, STRETCHED, "SET", f"from:{k}", k)
    equal(call(6, STRETCHED, "DBSIZE"), 6)
    equal(call(5, STRETCHED, "BLPOP", "nothing", 0.1), None)
    has_layout(STRETCHED, {"dc1": "Lv", "dc2": "n", "dc3": "n"})


@case
def bad_input_is_refused_with_the_reason():
    goal = ["--survive", "zone"]
    refused(1, 64, "place needs --home NAME and --survive", 1, "--home", "dc1")
    refused(1, 64, "--survive takes zone or datacenter", 1, "--home", "dc1", "--survive", "region")
    refused(1, 64, "place takes one database", 16, "--home", "dc1", *goal)
    refused(1, 1, "the cluster has no database 4", 4, "--home", "dc1", *goal)
    refused(1, 1, "database 0 is not linearizable", 0, "--home", "dc1", *goal)
    refused(1, 1, "no data centre 'dc4': use dc1, dc", 1, "--home", "dc4", *goal)
    refused(1, 1, "no data centre ''", 1, "--home", "dc1", *goal, "--replicas-in", "dc2,")
    assert "nothing has changed" in place(1, "all", "dc2", "datacenter", "--dry-run")
    assert "unchanged" in place(3, "all", "dc1", "zone", "--replicas-in", "dc2,dc3")


@case
def databases_move_under_writes():
    equal(tool(5, "database", "shard", SHARDED, SHARDS)[0], 0)
    writers = [Writer(cluster, k, database) for k, database in ((1, STRETCHED), (3, COPIED), (6, SHARDED))]
    place(5, "all", "dc2", "zone", "--replicas-in", "dc1,dc3")
    has_layout(COPIED, {"dc1": "n", "dc2": "Lv", "dc3": "n"})
    has_layout(SHARDED, {"dc1": "n", "dc2": "Lv", "dc3": "n"}, shard=SHARDS - 1)
    for writer in writers:
        writer.advances()
    for database in (STRETCHED, SHARDED):
        assert "dc1: 2 voters, and the leader" in place(3, database, "dc1", "datacenter")
        eventually("2 + 2 + 1", lambda: sorted(layout(database).values()) == ["Lv", "v", "vv"])
    place(1, COPIED, "dc1", "zone", "--replicas-in", "dc3")
    has_layout(COPIED, {"dc1": "Lv", "dc3": "n"})
    for writer in writers:
        writer.stop()


@case
def wait_counts_the_replicas_of_all_data_centres():
    with cluster.redis(4) as r:
        r("SELECT", STRETCHED)
        r("SET", "waited", 1)
        equal(r("WAIT", 4, 1000 * PATIENCE_S), 4)


@case
def a_cut_moves_only_the_leadership_and_that_returns():
    before = eventually("a leader at home", lambda: (now := layout(STRETCHED))["dc1"] == "Lv" and now)
    abroad, at_home = Writer(cluster, 3, STRETCHED), Writer(cluster, 1, COPIED)
    cluster.cut("dc1")
    abroad.advances()
    at_home.advances()
    try:
        raise AssertionError(call(5, COPIED, "GET", KEYS[0]))
    except Error as error:
        assert "CLUSTERDOWN" in str(error) and "data centre dc1" in str(error), error
    refused(5, 1, "has no leader", COPIED, "--home", "dc3", "--survive", "zone")
    eventually("force-recover is refused",
               lambda: "cluster force-remove-datacenter dc1" in cluster.clockwise(5, "force-recover")[1])
    cluster.heal()
    has_layout(STRETCHED, before)
    abroad.stop()
    at_home.stop()
    cluster.await_connected()


@case
def the_loss_of_the_home_loses_no_write_of_a_stretched_database():
    with cluster.redis(1) as r:
        r("SELECT", COPIED)
        r("SET", "copied", "yes")
        equal(r("WAIT", 2, 1000 * PATIENCE_S), 2)
    writers = [Writer(cluster, 3, STRETCHED), Writer(cluster, 5, SHARDED)]
    cluster.destroy_datacenter("dc1")
    for writer in writers:
        writer.advances()
    eventually("the removal is staged", lambda: cluster.clockwise(3, "force-remove-datacenter", "dc1")[0] == 0)
    eventually("it is committed", lambda: cluster.admin(3, "commit", cluster.admin(3, "plan")["plan"]))
    for database in (STRETCHED, SHARDED):
        eventually("2 + 2", lambda: sorted(layout(database).values()) == ["Lv", "vv"])
    for writer in writers:
        writer.stop()


@case
def a_non_voting_replica_restarts_its_database():
    plan = cluster.recovery_plan(3)
    equal([(g["database"], g["empty"]) for g in plan["groups"]], [(COPIED, False)])
    assert plan["groups"][0]["survivor"] in ("node5", "node6"), plan
    cluster.force_recover(3)
    equal(retry(4, COPIED, "GET", "copied"), b"yes")


@case
def with_two_data_centres_the_tool_says_what_is_possible():
    refused(3, 1, "--survive zone --replicas-in dc3", COPIED, "--home", "dc2", "--survive", "datacenter")
    place(3, "all", "dc3", "zone", "--replicas-in", "dc2")
    has_layout(STRETCHED, {"dc2": "n", "dc3": "Lv"})
    equal(call(3, STRETCHED, "GET", "from:1"), b"1")


finish()
