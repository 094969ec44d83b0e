#!/usr/bin/env python3
"""A worker that executes most of a node's commands leaves new connections to the other workers."""
import contextlib

from lib import Cluster, Redis, case, equal, eventually, finish

WORKERS = 8
LEADER = 1  # the worker of database 1
cluster = Cluster(nodes=1, workers=WORKERS, options=["n=1", "r=1", "w=1", "partitions=8", "cpu_pin=no", "databases=2"])


def acceptors_after_reads(database):
    """The workers that get some of many new connections."""
    with contextlib.ExitStack() as stack:
        reader = stack.enter_context(cluster.redis(1))
        reader("SELECT", database)
        reader.pipeline([("GET", i) for i in range(5000)])
        return {stack.enter_context(cluster.redis(1))("CLIENT", "ID") % 256 for _ in range(8 * WORKERS)}


@case
def the_leader_of_a_busy_database_gets_no_new_connections_but_serves_its_own_port():
    others = set(range(WORKERS)) - {LEADER}
    eventually("only the others accept", lambda: set().union(*(acceptors_after_reads(1) for _ in range(3))) == others)
    with Redis(cluster.port(1) + 1 + LEADER) as own:
        equal(own("CLIENT", "ID") % 256, LEADER)


@case
def it_accepts_again_when_the_load_is_spread():
    eventually("the leader accepts", lambda: LEADER in acceptors_after_reads(0))


finish()
