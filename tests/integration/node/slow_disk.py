#!/usr/bin/env python3
"""A disk that takes its time: no process waits for a sync in its event loop while the ring changes, and what an
administrator is told has happened has happened."""
import atexit
import os
import shutil
import signal
import subprocess
import tempfile

from lib import Cluster, alive, case, equal, eventually, finish, skip

KEYS = 500
HERE = os.path.dirname(os.path.abspath(__file__))

if shutil.which("cc") is None:
    skip("syncs", "there is no compiler")
    finish()

notes_dir = tempfile.mkdtemp(prefix="cw-")
atexit.register(shutil.rmtree, notes_dir, ignore_errors=True)
NOTES, LIBRARY = os.path.join(notes_dir, "notes"), os.path.join(notes_dir, "slow_disk.so")
subprocess.run(["cc", "-shared", "-fPIC", "-o", LIBRARY, os.path.join(HERE, "..", "dummy", "slow_disk.c")], check=True)
DELAY = os.path.join(notes_dir, "delay")
os.environ.update(LD_PRELOAD=LIBRARY, SYNC_NOTES=NOTES, SYNC_DELAY=DELAY)
cluster = Cluster(nodes=3, workers=1, spare=1, options=[
    "cluster.partitions=32", "storage.flush_age=200ms", "limits.repair_interval=2s", "limits.surplus_after=1s"])


def syncs_take(ms):
    with open(DELAY + ".new", "w") as f:
        f.write(str(ms))
    os.replace(DELAY + ".new", DELAY)


def noted():
    """Which process has waited in its event loop, for what."""
    with open(NOTES) as f:
        return f.read().splitlines()


def changing(*nodes):
    return any(cluster.admin(k, "status")["changing"] for k in nodes)


def carry_out(k):
    equal(cluster.clockwise(k, "commit", cluster.admin(k, "plan")["plan"])[0], 0)


@case
def a_node_joins_and_another_leaves():
    syncs_take(30)
    cluster.write(1, "first", range(KEYS))
    place = cluster.run("add").strip()
    open(NOTES, "w").close()
    cluster.admin(1, "join", place)
    carry_out(1)
    eventually("the fourth has joined", lambda: not changing(1, 2, 3, 4))
    leaver = cluster.supervisor(2)
    cluster.admin(1, "leave", "node2")
    carry_out(1)
    eventually("node 2 ends", lambda: not alive(leaver))
    eventually("the others have taken over", lambda: not changing(1, 3, 4))
    with cluster.redis(4, timeout=60) as r:
        got = r.pipeline([("GET", f"key:{i}") for i in range(KEYS)])
    equal([i for i in range(KEYS) if got[i] != b"first:%d" % i], [])
    equal([line for line in noted() if cluster.data_dir(2) not in line], [])  # that one has stopped, and waited then
    os.unlink(NOTES)


@case
def a_committed_change_survives_the_death_of_who_was_asked():
    for sync_ms, weight in ((700, 50), (4000, 70)):
        cluster.admin(1, "weight", "node3", weight)
        plan = cluster.admin(1, "plan")["plan"]
        syncs_take(sync_ms)
        status, text = cluster.clockwise(1, "commit", plan)
        os.kill(cluster.children(1)["gossipd"], signal.SIGKILL)
        syncs_take(0)
        # An answer comes within five seconds. Saving takes two syncs: with four seconds for each it cannot be a good one.
        equal("committed" in text, status == 0, text)
        equal(status == 0 and sync_ms == 4000, False, text)
        eventually("gossipd is back", lambda: cluster.clockwise(1, "status")[0] == 0)
        if status == 0:
            eventually("all know of it", lambda: [m["weight"] for k in (1, 3, 4) for m in cluster.admin(k, "status")["members"]
                                                  if m["name"] == "node3"] == [weight] * 3)
        eventually("nothing moves", lambda: not changing(1, 3, 4))


finish()
