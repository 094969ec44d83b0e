#!/usr/bin/env python3
"""Replies of many megabytes through real workers: they arrive whole, or are refused by name."""
from lib import Cluster, Error, case, equal, finish

LARGEST = 8 << 20
KEYS = [f"large:{i}" for i in range(6)]
VALUES = [bytes([65 + i]) * LARGEST for i in range(len(KEYS))]

# Each worker has the shares that the default totals give to one of 64 workers.
cluster = Cluster(nodes=1, workers=8, options=[
    "n=1", "r=1", "w=1", "partitions=8", "cpu_pin=no", "total_input=32mb", "total_output=64mb"])


def refusal(r, *words):
    r.send(*words)
    reply = r.read_inner()
    return str(reply) if isinstance(reply, Error) else "no error"


@case
def the_largest_value_passes_between_workers_in_both_directions():
    with cluster.redis(1) as r:
        for key, value in zip(KEYS, VALUES):
            equal(r("SET", key, value), "OK")
            equal(r("GET", key) == value, True, key)


@case
def one_client_may_use_more_than_its_workers_share_of_total_output():
    with cluster.redis(1) as r:
        equal(r("MGET", *KEYS) == VALUES, True, "MGET")
        equal(r.pipeline([("GET", key) for key in KEYS]) == VALUES, True, "a pipeline")


@case
def replies_beyond_client_output_are_refused_and_the_connection_lives():
    with cluster.redis(1) as r:
        equal(r("CONFIG", "SET", "client_output", "64kb"), "OK")
        names = [b"%d" % i + b"k" * 1000 for i in range(200)]
        equal(r("MSET", *[word for name in names for word in (name, name)]), "OK")
        for words in (("MGET", *KEYS[:2]), ("MGET", *names), ("KEYS", "*")):
            equal("limits.client_output" in refusal(r, *words), True, words[0])
        equal(r("MGET", KEYS[0]) == VALUES[:1], True, "one value")
        equal(r("ECHO", VALUES[0]) == VALUES[0], True, "ECHO")
        cursor, found = r("SCAN", 0, "COUNT", 10)
        while cursor != b"0":
            cursor, more = r("SCAN", cursor, "COUNT", 10)
            found += more
        equal(len(set(found)), len(names) + len(KEYS))


finish()
