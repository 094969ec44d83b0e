#!/usr/bin/env python3
"""The node that is asked leaves, and nothing is waited for that does not matter to it; its machine takes the
place of a dead one under a new id; and the one that was replaced does not come back."""
import os
import subprocess

from lib import BUILD, Cluster, alive, case, equal, eventually, finish

KEYS = 1500
# Replicas that agree are compared again after an hour: who leaves must not wait for its turn.
cluster = Cluster(nodes=4, workers=1, options=[
    "suspicion_timeout=2s", "probe_interval=300ms", "limits.repair_interval=1h"])


def status(k):
    return cluster.admin(k, "status")


def member(k, name):
    return next(m for m in status(k)["members"] if m["name"] == name and m["state"] != "left")


def carry_out(k, *words):
    equal(cluster.clockwise(k, *words)[0], 0)
    equal(cluster.clockwise(k, "commit", cluster.admin(k, "plan")["plan"])[0], 0)


def nothing_is_missing(k):
    with cluster.redis(k, timeout=60) as r:
        got = r.pipeline([("GET", f"key:{i}") for i in range(KEYS)])
    equal([i for i in range(KEYS) if got[i] != b"first:%d" % i], [])


@case
def the_node_that_is_asked_leaves_and_ends_soon():
    cluster.write(1, "first", range(KEYS))
    leaver = cluster.supervisor(2)
    carry_out(2, "leave")
    eventually("node 2 ends", lambda: not alive(leaver))
    assert "left the ring" in cluster.log(2), cluster.log(2)[-500:]
    for k in (1, 3, 4):
        equal(status(k)["changing"], False)
        nothing_is_missing(k)


@case
def its_machine_takes_the_place_of_a_dead_node():
    cluster.run("wipe", 2)
    cluster.run("start", 2)
    cluster.run("kill", 1)
    eventually("node 1 is faulty", lambda: member(3, "node1")["state"] == "faulty")
    eventually("node 2 is known", lambda: cluster.clockwise(3, "replace", "node1", "node2")[0] == 0)
    carry_out(4, "replace", "node1", "node2")
    eventually("node 2 has taken over", lambda: not any(status(k)["changing"] for k in (2, 3, 4)))
    equal(sorted(m["name"] for m in status(2)["members"] if m["in_ring"]), ["node2", "node3", "node4"])
    for k in (2, 3, 4):
        nothing_is_missing(k)


@case
def the_one_that_was_replaced_cannot_come_back():
    back = subprocess.run([os.path.join(BUILD, "clockwised"), "-c", os.path.join(cluster.dir, "1", "node.conf")],
                          capture_output=True, text=True, timeout=60)
    equal(back.returncode, 78, back.stdout[-500:])
    assert "cannot be reused" in back.stdout + back.stderr, (back.stdout + back.stderr)[-500:]
    equal(status(3)["changing"], False)


def scale(*words):
    done = subprocess.run([os.path.join(BUILD, "clockwise"), "-p", str(cluster.port(3)), "cluster", *words],
                          capture_output=True, text=True, timeout=120)
    return done.returncode, done.stderr


@case
def grow_and_shrink_change_nothing_for_a_goal_that_is_wrong_or_reached():
    epoch = status(3)["epoch"]
    for words, reason in ((("shrink", "nod", "3"), "no member's name"), (("shrink", "node", "0"), "the count"),
                          (("grow", "node", "99999"), "the count"), (("grow", "node"), "number of arguments"),
                          (("shrink", "node", "4"), "fewer than now"),
                          (("shrink", "node", "1"), "no node would remain")):
        code, text = scale(*words)
        assert code == 1 and reason in text, (words, code, text)
    eventually("grow names the missing node",
               lambda: "node0 is not running" in scale("grow", "node", "5", "--timeout=0")[1])
    equal(scale("shrink", "node", "5")[0], 0)
    equal(status(3)["epoch"], epoch)


finish()
