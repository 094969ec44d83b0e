#!/usr/bin/env python3
"""A non-voting replica serves the READONLY clients of its data centre, also during a cut."""
from lib import Error, case, equal, eventually, finish
from lib_placement import KEYS, PlacedCluster

cluster = PlacedCluster(nodes=4, workers=1, datacenters=2, delay="40ms", options=["partitions=8", "databases=3"])
PLAIN, SHARDED = 1, 2
HOME, REMOTE = 1, (3, 4)


def connect(k, database, *first):
    client = cluster.redis(k)
    equal(client.pipeline([("SELECT", database), *first]), ["OK"] * (1 + len(first)))
    return client


def served(k):
    return cluster.dump(k)["workers"][0]["counters"]["group_follower_reads"]


def reads_locally(k, database, value, *first):
    def attempt():
        before = served(k)
        with connect(k, database, ("READONLY",), *first) as client:
            replies = client.pipeline([("GET", key) for key in KEYS])
        return replies == [value] * len(KEYS) and served(k) == before + len(KEYS)
    eventually(f"replicas serve node {k}", attempt)


def write(database, value):
    """Returns the token of the writer."""
    def attempt():
        with connect(HOME, database) as client:
            replies = client.pipeline([("MSET", *(word for key in KEYS for word in (key, value))), ("CW.TOKEN",)])
            return replies[0] == "OK" and replies[1]
    return eventually("a write at home", attempt)


@case
def place_sets_the_bound_of_all_databases():
    cluster.refused(1, 64, "--max-staleness: argument must be", 1, "--home", "dc1", "--survive", "zone",
                    "--max-staleness", "5")
    cluster.shard(SHARDED, 2)
    cluster.place(3, "all", "dc1", "zone", "--replicas-in", "dc2", "--max-staleness", "10m")
    for database in (PLAIN, SHARDED):
        equal(cluster.retry(3, database, "CONFIG", "GET", "max-staleness"), [b"max-staleness", b"10m"])


@case
def a_token_carries_writes_to_the_other_data_centre():
    for database in (PLAIN, SHARDED):
        for n in range(10):
            with connect(REMOTE[n % 2], database, ("READONLY",), ("CW.AFTER", write(database, n))) as client:
                equal(client.pipeline([("GET", key) for key in KEYS]), [b"%d" % n] * len(KEYS))


@case
def every_node_of_a_data_centre_reads_through_a_cut():
    tokens = {database: write(database, "old") for database in (PLAIN, SHARDED)}
    for database, token in tokens.items():
        reads_locally(REMOTE[0], database, b"old", ("CW.AFTER", token))
    cluster.cut()
    newer = write(PLAIN, "new")
    for k in REMOTE:
        for database, token in tokens.items():
            reads_locally(k, database, b"old", ("CW.AFTER", token))
    with connect(REMOTE[0], PLAIN, ("READONLY",)) as client:
        assert str(client.pipeline([("CW.AFTER", newer)])[0]).startswith("CLUSTERDOWN")
    cluster.heal()
    cluster.await_connected()
    reads_locally(REMOTE[1], PLAIN, b"new")


@case
def reads_fail_once_the_cut_has_outlasted_the_bound():
    cluster.place(1, PLAIN, "dc1", "zone", "--replicas-in", "dc2", "--max-staleness", "2s")
    reads_locally(REMOTE[0], PLAIN, b"last", ("CW.AFTER", write(PLAIN, "last")))
    cluster.cut()
    with connect(REMOTE[0], PLAIN, ("READONLY",)) as client:
        eventually("the read fails", lambda: isinstance(client.pipeline([("GET", KEYS[0])])[0], Error))
    cluster.heal()
    reads_locally(REMOTE[0], PLAIN, b"last")


finish()
