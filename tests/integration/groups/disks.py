#!/usr/bin/env python3
"""A linearizable database on three real nodes: all are killed, or a disk is wiped, lags, is damaged or fills."""
import atexit
import glob
import os
import shutil
import signal
import subprocess
import tempfile

from lib import Cluster, Error, Redis, case, equal, eventually, finish, kill, skip
from lib_failover import (BATCH, DATABASE, NODES, OPTIONS, Incrementer, connect, counter, healthy_leader, load, others,
                          replica)

# With these, at most 16 MiB of log are kept for a follower.
SMALL = [*OPTIONS, "segment_size=1mb", "flush_age=100ms"]
MARK = b"a value that the test finds in the file"
VALUES = {f"key:{i}": MARK + os.urandom(200) for i in range(500)}
HERE = os.path.dirname(os.path.abspath(__file__))

cluster = Cluster(nodes=3, workers=1, options=SMALL)


def assert_intact(k):
    with connect(cluster, k) as r:
        replies = r.pipeline([("GET", key) for key in VALUES])
    equal([(key, reply) for key, reply in zip(VALUES, replies) if reply != VALUES[key]][:1], [])


def rows_files(k):
    found = glob.glob(os.path.join(cluster.data_dir(k), "groups", str(DATABASE), "rows-*", "**"), recursive=True)
    return [path for path in found if os.path.isfile(path)]


@case
def what_was_acknowledged_survives_a_kill_of_all_nodes():
    with connect(cluster, 1) as r:
        equal(set(r.pipeline([("SET", key, value) for key, value in VALUES.items()])), {"OK"})
    clients = [Incrementer(connect(cluster, k), f"killed:{k}") for k in NODES]
    for client in clients:
        client.advance()
    for pid in [cluster.children(k)["worker-0"] for k in NODES]:
        kill(pid, signal.SIGSTOP)  # so that no two nodes outlive the third
    for k in NODES:
        cluster.run("kill", k)
    for client in clients:
        client.join()
        assert isinstance(client.error, OSError), client.error
    for k in NODES:
        cluster.run("start", k, "--no-wait")
    eventually("all nodes serve", lambda: all(cluster.ready(k) for k in NODES))
    healthy_leader(cluster)
    with connect(cluster, 1) as r:
        for client in clients:
            found = int(r("GET", client.key))
            assert client.acknowledged <= found <= client.acknowledged + BATCH, (client.acknowledged, found)
    assert_intact(2)


@case
def a_follower_that_has_missed_more_than_the_kept_log_gets_a_snapshot():
    leader = healthy_leader(cluster)
    lagging = others(leader)[0]
    cluster.run("kill", lagging)

    def log_is_truncated():
        with connect(cluster, leader) as r:
            equal(set(r.pipeline([("SET", "filler", os.urandom(128 << 10)) for _ in range(32)])), {"OK"})
        return not any(map(os.path.exists, segments))

    segments = [path for k in others(lagging)
                for path in glob.glob(os.path.join(cluster.data_dir(k), "groups", str(DATABASE), "*.log"))]
    try:
        eventually("the others discard their old log", log_is_truncated)
    finally:
        cluster.run("start", lagging)
    cluster.await_connected()
    with load(cluster, [lagging]):
        eventually("a snapshot", lambda: counter(cluster, lagging, "group_snapshots") > 0)


@case
def damaged_rows_are_never_served_and_are_reloaded():
    damaged = healthy_leader(cluster)
    cluster.run("stop", damaged)
    hits = 0
    for path in rows_files(damaged):
        with open(path, "r+b") as f:
            data = f.read()
            hits += data.count(MARK)
            f.seek(0)
            f.write(data.replace(MARK, MARK.upper()))
    cluster.run("start", damaged)
    assert hits >= len(VALUES), f"only {hits} values were in the file"

    def reloaded():
        assert_intact(damaged)
        return counter(cluster, damaged, "group_snapshots") > 0

    eventually("the damage is found and repaired", reloaded)
    assert counter(cluster, damaged, "group_damaged") > 0
    healthy_leader(cluster)
    assert_intact(damaged)


@case
def the_data_outlives_all_three_disks_if_they_are_wiped_one_at_a_time():
    for k in NODES:
        healthy_leader(cluster)
        with load(cluster, others(k)[:1]):
            cluster.run("kill", k)
            cluster.run("wipe", k)
            cluster.run("start", k)
    healthy_leader(cluster)
    assert_intact(1)


@case
def a_replica_moves_to_another_worker_when_their_number_changes():
    cluster.run("down")
    cluster.up(3, 2, SMALL)
    healthy_leader(cluster)
    assert_intact(3)
    with load(cluster, list(NODES)):
        pass


def a_leader_whose_disk_fills_hands_over_and_its_clients_go_on():
    faults = tempfile.mkdtemp(prefix="cw-")
    atexit.register(shutil.rmtree, faults, ignore_errors=True)
    library = os.path.join(faults, "failing_disk.so")
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, os.path.join(HERE, "..", "dummy", "failing_disk.c")],
                   check=True)
    try:
        for k in NODES:
            cluster.run("stop", k)
            os.mkdir(os.path.join(faults, str(k)))
            os.environ.update(LD_PRELOAD=library, DISK_FAULTS=os.path.join(faults, str(k)))
            cluster.run("start", k)
    finally:
        del os.environ["LD_PRELOAD"]
    k = healthy_leader(cluster)
    full = os.path.join(faults, str(k), "full")
    count = 0

    def increments(r: Redis) -> bool:
        """Until it has handed over, the leader may refuse a write. That write has no effect."""
        nonlocal count
        reply, = r.pipeline([("INCR", "while full")])
        if isinstance(reply, Error) and str(reply).startswith("DISKFULL "):
            return False
        count += 1
        equal(reply, count)
        return True

    open(full, "w").close()
    for node in (*others(k), k):
        with connect(cluster, node) as r:
            eventually(f"a write through node {node}", lambda: increments(r))
    eventually("another leader", lambda: replica(cluster, k)["role"] != "leader")
    os.unlink(full)
    healthy_leader(cluster)
    assert_intact(k)


if shutil.which("cc") is None:
    skip("a full disk", "there is no compiler")
else:
    case(a_leader_whose_disk_fills_hands_over_and_its_clients_go_on)

finish()
