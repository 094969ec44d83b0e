#!/usr/bin/env python3
"""Data centres bootstrap, join, leave and are removed. A node or command that does not fit is refused."""
from lib import case, equal, eventually, finish
from lib_node import make_nodes, wipe_all

nodes = make_nodes(5)
a1, a2, b1, b2, extra = nodes


def start(node, datacenter, seeds, cluster=""):
    return node.start([seed.seed for seed in seeds], f"datacenter = {datacenter}" if datacenter else "", cluster)


def start_both():
    wipe_all(nodes)
    for node, name in ((a1, "east"), (a2, "east"), (b1, "west"), (b2, "west")):
        start(node, name, nodes[:4])
    for node in nodes[:4]:
        node.serves(2).logs("the linearizable databases are bootstrapped")


def is_refused(node, reason):
    equal(node.exit_status(), 78, node.log()[-600:])
    assert reason in node.log(), node.log()[-600:]


def change(node, *words):
    """Stage, plan and commit. Returns the plan."""
    eventually(f"{words} is staged", lambda: "staged:" in node.cluster(*words))
    plan = node.cluster("plan")
    answer = node.cluster("commit", plan.split()[-1])
    assert "committed" in answer, (plan, answer)
    return plan


def answers(node, words, text):
    answer = node.cluster(*words.split())
    assert text in answer, answer


@case
def a_new_cluster_has_a_ring_for_each_data_centre_and_one_founding():
    start_both()
    equal(len({node.log().split("bootstrapped (ID ")[1][:16] for node in nodes[:4]}), 1)
    answers(a1, "join-datacenter west", "is part of the cluster already")
    answers(a1, "leave-datacenter wset", "there is no data centre 'wset'. The cluster has: east, west")
    answers(a1, "force-remove-datacenter east", "ask a node of one that remains")
    answers(a1, f"force-remove {b1.name}", "is in data centre west, which has its own ring")
    answers(a1, "leave-datacenter west", "staged")
    answers(a1, f"weight {a2.name} 50", "needs a plan of its own")
    answers(a1, "clear", "cleared")


@case
def a_node_that_does_not_fit_is_refused():
    is_refused(start(extra, "wset", [a1, b1]), "no seed and no ring belongs to this node's data centre")
    extra.wipe()
    is_refused(start(extra, "", [a1, b1]), "the cluster has several data centres")
    extra.wipe()
    extra.configure([extra.seed, a1.seed], "datacenter = north")
    with open(extra.conf) as f:
        text = f.read().replace("partitions = 8", "partitions = 16")
    with open(extra.conf, "w") as f:
        f.write(text)
    is_refused(extra.launch(), "another number of partitions")
    extra.wipe()
    b2.stop()
    is_refused(start(b2, "east", nodes[:4]), "this node's data belongs to another data centre")
    start(b2, "west", nodes[:4]).serves(2)


@case
def a_node_joins_the_ring_of_its_own_data_centre():
    start(extra, "west", [a1])
    eventually("east knows it", lambda: "is in data centre west" in a1.cluster("join", extra.name))
    change(b1, "join", extra.name)
    for node, members in ((extra, 3), (b2, 3), (a1, 2)):
        node.serves(members)


@case
def a_removed_data_centre_cannot_return_and_a_new_one_takes_its_name():
    start_both()
    for node in (b1, b2):
        node.crash()
        a1.logs(f"member {node.name} ({node.seed}) is down")
    assert "DATA LOSS: the writes of database 0 that west has not shipped are lost." in change(
        a1, "force-remove-datacenter", "west")
    a2.logs("data centre west was removed")
    for _ in range(2):
        is_refused(start(b1, "west", nodes[:4]), "belongs to a data centre that was removed")
    for node in (b1, b2):
        node.wipe()
        start(node, "west", nodes[:4])
    change(a2, "join-datacenter", "west")
    b1.logs("data centre west is active")


@case
def a_cluster_takes_a_name_and_gains_and_loses_a_data_centre():
    wipe_all(nodes)
    for node in (a1, a2):
        start(node, "", [a1, a2])
    equal(a1.serves(2)("SET", "key", "value"), "OK")
    answers(a1, "join-datacenter west", "this data centre has no name")
    is_refused(start(b1, "west", [b1, a1]), "the cluster's data centre has no name yet")
    for node in (a1, a2):
        node.stop()
        start(node, "east", [a1, a2]).serves(2)
    eventually("the ring has its name", lambda: "The cluster has: east" in a1.cluster("join-datacenter", "west"))
    b1.wipe()
    start(b1, "west", [b1, a1])
    change(a1, "join-datacenter", "west")
    a2.logs("data centre west is active")
    b1.logs("data centre west is active")
    with b1.connect() as r:  # the worker learns it after gossipd has logged it
        eventually("west serves", lambda: r.pipeline([("GET", "key")]) == [b"value"])
    assert "east is the home of" in change(b1, "leave-datacenter", "east")
    equal([node.exit_status() for node in (a1, a2)], [0, 0])
    equal(b1("GET", "key"), b"value")
    answers(b1, "leave-datacenter west", "no other active data centre would remain")


finish()
