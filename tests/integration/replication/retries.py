#!/usr/bin/env python3
"""Writes with an ID that come again when their key has long forgotten them, at nodes that have restarted, were away
or have lost their disk."""
from lib import Cluster, case, equal, eventually, finish

KEYS, NEWER = 4, 150
LAST = [b"%d" % (NEWER - 1)]
cluster = Cluster(nodes=3, workers=2, options=("partitions=16", "limits.repair_interval=1h"))


def requests(name):
    return ([("CW.PUT", f"{name}:put:{i}", "first", "ID", "first") for i in range(KEYS)] +
            [("CW.DEL", f"{name}:del:{i}", "ID", "first") for i in range(KEYS)])


def write_and_bury(name):
    with cluster.redis(1) as r:
        r("HELLO", 3)
        replies = r.pipeline(requests(name))
        for n in range(NEWER):
            replies = r.pipeline([("CW.PUT", words[1], n, "CTX", reply[b"context"], "ID", n)
                                  for words, reply in zip(requests(name), replies)])


def retry(name, k):
    with cluster.redis(k) as r:
        r("HELLO", 3)
        for i, words in enumerate(requests(name)):
            if i % 2 == 0:  # the node has the newest value, but not what came before
                equal(r("CW.GET", words[1])[b"values"], LAST, words[1])
            r(*words)
            equal(r("CW.GET", words[1])[b"values"], LAST, words[1])


@case
def nodes_remember_requests_when_all_have_been_killed():
    write_and_bury("killed")
    for verb in ("kill", "start"):
        for k in (1, 2, 3):
            cluster.run(verb, k)
    for k in (1, 2, 3):
        retry("killed", k)


@case
def a_node_that_was_away_makes_no_second_sibling_and_deletes_nothing_newer():
    cluster.run("kill", 2)
    write_and_bury("away")
    cluster.run("start", 2)
    retry("away", 2)


@case
def receipts_are_no_keys():
    with cluster.redis(1) as r:
        equal(sorted(r("KEYS", "*")), sorted(words[1].encode() for words in requests("killed") + requests("away")))
        equal(r("DBSIZE"), 4 * KEYS)


@case
def a_node_that_has_been_filled_knows_old_requests_by_itself():
    mark = len(cluster.log(3))
    for verb in ("kill", "wipe", "start"):
        cluster.run(verb, 3)
    said = "all replicas on this node are in sync"
    eventually("node 3 is whole", lambda: said in cluster.log(3)[mark:])
    for k in (1, 2):
        cluster.run("kill", k)
    with cluster.redis(3) as r:
        r("HELLO", 3)
        for words in requests("away")[:KEYS]:
            r(*words, "W", 1)
            equal(r("CW.GET", words[1], "R", 1)[b"values"], LAST, words[1])


finish()
