#!/usr/bin/env python3
"""A node leaves the ring while another one, which should take over from it, is dead: it ends by itself, nothing
is missing, and the dead one is filled when it comes back."""
from lib import Cluster, alive, case, equal, eventually, finish, kill

KEYS = 1500
cluster = Cluster(nodes=3, workers=1, spare=1, options=[
    "suspicion_timeout=2s", "probe_interval=300ms", "storage.flush_age=200ms", "limits.repair_interval=2s",
    "limits.surplus_after=1s"])


def status(k):
    return cluster.admin(k, "status")


def member(k, name):
    return next(m for m in status(k)["members"] if m["name"] == name)


def write(k, value, count=KEYS):
    cluster.write(k, value, range(count))


def nothing_is_missing(k, newest):
    """newest: how many of the first keys have been written once more."""
    with cluster.redis(k, timeout=60) as r:
        got = r.pipeline([("GET", f"key:{i}") for i in range(KEYS)])
    wrong = [i for i in range(KEYS) if got[i] != (b"newer" if i < newest else b"first") + b":%d" % i]
    equal(len(wrong), 0, f"missing at node {k}: {wrong[:5]} {[got[i] for i in wrong[:2]]}")


def carry_out(k):
    equal(cluster.clockwise(k, "commit", cluster.admin(k, "plan")["plan"])[0], 0)


@case
def a_node_leaves_and_ends_although_one_that_should_take_over_is_dead():
    write(1, "first")
    place = cluster.run("add").strip()
    cluster.admin(2, "join", place)
    carry_out(2)
    eventually("the fourth has joined", lambda: not any(status(k)["changing"] for k in (1, 2, 3, 4)))
    leaver = cluster.supervisor(2)
    cluster.run("kill", 1)
    eventually("node 1 is faulty", lambda: all(member(k, "node1")["state"] == "faulty" for k in (2, 3, 4)))
    # Some of it is now owed to node 1 by the node that leaves.
    write(2, "newer", 300)
    cluster.admin(3, "leave", "node2")
    carry_out(3)
    seen = []
    eventually("node 2 ends", lambda: seen.append(cluster.clockwise(3, "status")[1]) or not alive(leaver))
    assert any("continuing without node1" in text for text in seen), seen[-1]
    eventually("the change is complete", lambda: not any(status(k)["changing"] for k in (3, 4)))
    assert "left the ring" in cluster.log(2), cluster.log(2)[-500:]
    node1 = member(4, "node1")
    equal((node1["state"], node1["in_ring"]), ("faulty", True))
    assert not member(4, "node2")["in_ring"]
    for k in (3, 4):
        nothing_is_missing(k, 300)


@case
def the_dead_one_is_filled_when_it_comes_back():
    cluster.run("start", 1)
    eventually("node 1 is back", lambda: all(member(k, "node1")["state"] == "alive" for k in (1, 3, 4)))
    nothing_is_missing(1, 300)

    def whole():
        with cluster.redis(1) as r:
            return b"vnodes_not_whole:0\r\n" in r("INFO", "antientropy")

    eventually("all of its replicas are whole", whole)
    # Now it can stand in for another.
    cluster.run("kill", 3)
    eventually("node 3 is faulty", lambda: member(1, "node3")["state"] == "faulty")
    for k in (1, 4):
        nothing_is_missing(k, 300)


def lose_two_of_five():
    """Two replicas of each key, and two nodes that are dead: some keys have no other."""
    global cluster
    cluster.destroy()
    cluster = Cluster(nodes=5, workers=1, options=[
        "n=2", "r=1", "w=2", "auto_remove_after=3s", "suspicion_timeout=2s", "probe_interval=300ms",
        "storage.flush_age=200ms", "limits.repair_interval=2s", "limits.surplus_after=1s"])
    write(1, "first")
    for k in (4, 5):  # at the same moment: a node that is dead alone would be removed
        kill(cluster.supervisor(k))
    eventually("both are faulty", lambda: all(member(1, n)["state"] == "faulty" for n in ("node4", "node5")))
    write(1, "newer", 300)  # what is owed to the two is kept by others


@case
def nobody_is_removed_by_itself_whose_keys_would_be_lost():
    lose_two_of_five()
    eventually("it is said", lambda: any(
        "auto_remove_after cannot remove node5: all replicas" in cluster.log(k) for k in (1, 2, 3)))
    equal([member(1, n)["in_ring"] for n in ("node4", "node5")], [True, True])


@case
def who_removes_all_replicas_of_a_partition_is_told_and_the_change_completes():
    equal(cluster.clockwise(1, "force-remove", "node4")[0], 0)
    plan = cluster.admin(1, "plan")
    equal(plan["partitions_lost"], [])
    equal(cluster.clockwise(1, "commit", plan["plan"])[0], 0)
    eventually("what only node 5 may have is waited for", lambda: "waiting for node5" in cluster.clockwise(2, "status")[1])
    equal(cluster.clockwise(1, "force-remove", "node5")[0], 0)
    plan = cluster.admin(1, "plan")
    equal(plan["sound"], True)
    lost = plan["partitions_lost"]
    assert 0 < len(lost) < plan["partitions"] / 2, lost
    assert f"DATA LOSS: {len(lost)} of " in cluster.clockwise(1, "plan")[1]
    equal(cluster.clockwise(1, "commit", plan["plan"])[0], 0)
    eventually("the change is complete", lambda: not any(status(k)["changing"] for k in (1, 2, 3)))
    with cluster.redis(1, timeout=60) as r:
        eventually("what others kept is back", lambda: r.pipeline([("GET", f"key:{i}") for i in range(300)]) == [
            b"newer:%d" % i for i in range(300)])
        got = r.pipeline([("GET", f"key:{i}") for i in range(300, KEYS)])
        lost = got.count(None)
        equal([x for i, x in enumerate(got, 300) if x not in (None, b"first:%d" % i)], [])
        assert 0 < lost < KEYS / 2, lost
        eventually("keys can be counted", lambda: isinstance(r.pipeline([("DBSIZE",)])[0], int))
    write(2, "newer", KEYS)


@case
def a_new_disk_in_a_machine_that_is_being_removed_makes_a_new_node():
    cluster.run("kill", 3)
    eventually("node 3 is faulty", lambda: all(member(k, "node3")["state"] == "faulty" for k in (1, 2)))
    cluster.run("wipe", 3)
    equal(cluster.clockwise(1, "force-remove", "node3")[0], 0)
    carry_out(1)
    cluster.run("start", 3)
    eventually("the change is complete", lambda: not any(status(k)["changing"] for k in (1, 2)))
    equal([m["in_ring"] for m in status(1)["members"] if m["name"] == "node3"], [False])
    cluster.admin(1, "join", f"127.0.0.1:{cluster.port(3) + 10000}")
    carry_out(1)
    eventually("it has joined", lambda: not any(status(k)["changing"] for k in (1, 2)) and any(
        m["in_ring"] for m in status(1)["members"] if m["name"] == "node3"))
    # Of the old one nobody knows more than the id, which says nothing to anybody.
    equal(sorted(m["name"] for m in status(1)["members"]), [f"node{k}" for k in (1, 2, 3, 4, 5)])


finish()
