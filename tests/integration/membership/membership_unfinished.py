#!/usr/bin/env python3
"""A member that has left the ring counts until it has handed off its data, also while it is down."""
import subprocess

from lib import BUILD, Cluster, alive, case, equal, eventually, finish

STAYING, LEAVING = (1, 2, 3), (4, 5)
cluster = Cluster(nodes=5, workers=1, options=[
    "partitions=16", "suspicion_timeout=1s", "probe_interval=200ms", "hint_age=4s", "repair_interval=1s",
    "flush_age=500ms", "surplus_after=2s"])


def former(k):
    """{name: whether it is unfinished}"""
    return {m["name"]: m["unfinished"] for m in cluster.admin(k, "status")["members"] if m["state"] == "left"}


def commit():
    equal(cluster.clockwise(1, "commit", cluster.admin(1, "plan")["plan"])[0], 0)


@case
def members_that_die_after_the_ring_change_are_unfinished():
    for k in LEAVING:
        equal(cluster.clockwise(1, "leave", f"node{k}")[0], 0)
    commit()
    for k in LEAVING:
        eventually(f"node {k} has left", lambda: len(former(k)) == 2)
    eventually("the others know", lambda: all(len(former(k)) == 2 for k in STAYING))
    for k in LEAVING:
        cluster.run("kill", k)
    eventually("status says so", lambda: cluster.clockwise(1, "status")[1].count("left, down with data to hand off") == 2)
    shrink = subprocess.run([f"{BUILD}/clockwise", "-p", str(cluster.port(1)), "cluster", "shrink", "node", "4", "--timeout=0"],
                            capture_output=True, text=True, timeout=60)
    assert shrink.returncode != 0 and "node4 is down" in shrink.stderr, shrink


@case
def one_returns_and_finishes_while_a_member_is_down():
    cluster.run("kill", 3)
    cluster.run("start", 4)
    leaver = cluster.supervisor(4)
    eventually("node 4 exits", lambda: not alive(leaver))
    for k in (1, 2):
        cluster.run("kill", k)
    for k in STAYING:
        cluster.run("start", k)
    eventually("all know", lambda: all(former(k) == {"node4": False, "node5": True} for k in STAYING))


@case
def the_other_is_given_up():
    equal(cluster.clockwise(1, "force-remove", "node4")[0], 1)
    equal(cluster.clockwise(1, "force-remove", "node5")[0], 0)
    assert "node5 has left, but has not handed off all its data" in cluster.clockwise(1, "plan")[1]
    commit()
    eventually("all know", lambda: all(former(k) == {"node4": False, "node5": False} for k in STAYING))


finish()
