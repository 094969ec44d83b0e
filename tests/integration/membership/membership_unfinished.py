#!/usr/bin/env python3
"""A member that has left the ring holds tombstones back until it has handed off its data, also while it is down."""
import itertools
import os
import subprocess
import time

from lib import BUILD, Cluster, alive, case, equal, eventually, finish

KEYS, HINT_AGE_S = 200, 4
NODES = range(1, 7)
cluster = Cluster(nodes=len(NODES), workers=1, options=[
    "partitions=8", "suspicion_timeout=1s", "probe_interval=200ms", f"hint_age={HINT_AGE_S}s", "repair_interval=1s",
    "flush_age=500ms", "surplus_after=2s"])
visits = itertools.count()


def stage(k, verb, *nodes):
    for node in nodes:
        equal(cluster.clockwise(k, verb, f"node{node}")[0], 0)


def commit(k):
    equal(cluster.clockwise(k, "commit", cluster.admin(k, "plan")["plan"])[0], 0)


def share_no_partition(pair):
    """Only then can both leave while they are down."""
    stage(1, "leave", *pair)
    moves = cluster.admin(1, "plan")["moves"]
    cluster.admin(1, "clear")
    return not any({f"node{k}" for k in pair} <= set(move["from"]) for move in moves)


leavers = next(filter(share_no_partition, itertools.combinations(reversed(NODES), 2)))
staying = [k for k in NODES if k not in leavers]


def await_former(unfinished):
    """All remaining nodes show these former members: {node: whether it is unfinished}."""
    def shown(k):
        return {m["name"]: m["unfinished"] for m in cluster.admin(k, "status")["members"] if m["state"] == "left"}
    want = {f"node{k}": value for k, value in unfinished.items()}
    eventually(f"all show {want}", lambda: all(shown(k) == want for k in staying))


def delete_and_count_purged():
    keys = [f"visit:{next(visits)}" for _ in range(20)]
    with cluster.redis(staying[0]) as r:
        r.pipeline([command for key in keys for command in (("SET", key, 1), ("DEL", key))])
    time.sleep(0.2)
    return sum(w["counters"]["store_tombstones_purged"] for k in staying for w in cluster.dump(k)["workers"])


@case
def two_members_leave_while_they_are_down_with_the_only_copies():
    for k in staying:
        cluster.run("kill", k)
    cluster.write(leavers[0], "paid", range(KEYS))
    for k in leavers:
        cluster.run("kill", k)
    for k in staying:
        cluster.run("start", k)
    stage(staying[0], "leave", *leavers)
    commit(staying[0])
    await_former(dict.fromkeys(leavers, True))
    equal(cluster.clockwise(staying[0], "status")[1].count("left, down with data to hand off"), 2)
    shrink = subprocess.run([os.path.join(BUILD, "clockwise"), "-p", str(cluster.port(staying[0])), "cluster", "shrink",
                             "node", str(max(leavers)), "--timeout=0"], capture_output=True, text=True, timeout=60)
    assert shrink.returncode != 0 and f"node{max(leavers)} is down" in shrink.stderr, shrink


@case
def they_return_late_and_nothing_is_lost():
    end = time.monotonic() + 3 * HINT_AGE_S
    while time.monotonic() < end:
        purged = delete_and_count_purged()
    for k in leavers:
        cluster.run("start", k)
    supervisors = [cluster.supervisor(k) for k in leavers]
    eventually("both exit", lambda: not any(map(alive, supervisors)))
    with cluster.redis(staying[0]) as r:
        got = r.pipeline([("GET", f"key:{i}") for i in range(KEYS)])
    equal(sum(got[i] != b"paid:%d" % i for i in range(KEYS)), 0, "lost writes")
    equal(purged, 0, "tombstones purged while they were down")
    await_former(dict.fromkeys(leavers, False))
    equal(cluster.clockwise(staying[0], "force-remove", f"node{leavers[0]}")[0], 1)


@case
def a_forced_removal_gives_up_an_unfinished_member():
    dead = staying.pop()
    cluster.run("kill", dead)
    stage(staying[0], "leave", dead)
    commit(staying[0])
    await_former({**dict.fromkeys(leavers, False), dead: True})
    stage(staying[0], "force-remove", dead)
    assert f"node{dead} has left, but has not handed off all its data" in cluster.clockwise(staying[0], "plan")[1]
    commit(staying[0])
    await_former(dict.fromkeys((*leavers, dead), False))
    before = delete_and_count_purged()
    eventually("none of the three holds tombstones back", lambda: delete_and_count_purged() > before)


finish()
