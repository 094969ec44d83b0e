#!/usr/bin/env python3
"""Nodes that could serve as separate stores either form one cluster or stop. build/gossip-sim --split
covers the start orders; these cases cover the files, the exit statuses and the messages."""
import contextlib
import os
import shutil
from pathlib import Path

from lib import Error, case, equal, eventually, finish
from lib_node import make_nodes, stop_all, wipe_all

db1, db2, db3, db4 = nodes = make_nodes(4)
founders = nodes[:3]
SEEDS = [node.seed for node in founders]


def start_cluster():
    for node in founders:
        node.start(SEEDS)
    for node in founders:
        node.serves(3)


def share_writes(key):
    for writer, reader in zip(founders, founders[1:] + founders[:1]):
        equal(writer("SET", key, writer.name), "OK")
        equal(reader("GET", key), writer.name.encode())


def stops_without_serving(node, reason):
    equal(node.exit_status(), 78, node.log())
    node.logs(reason)
    assert " is up on " not in node.log(), node.log()


@case
def empty_nodes_that_ran_alone_and_their_clones_form_one_cluster():
    for node in (db1, db2):
        node.start().serves(1)
    db1.stop()
    db2.crash()
    shutil.copytree(db1.data, db3.data)
    start_cluster()
    equal(len({node.info()["node_id"] for node in founders}), 3)
    share_writes("formed")


@case
def a_member_restarted_without_seeds_keeps_its_ring():
    for node, seeds in zip(founders, ([], [db2.seed], [])):
        node.stop()
        node.start(seeds).serves(3)
    share_writes("kept")


@case
def health_names_the_members_without_seeds():
    eventually("the note", lambda: "note: the seeds of db1, db2 and db3 name no other node" in db2.cluster("status"))
    for node in (db2, db3):
        node.reload(SEEDS)
    eventually("the note", lambda: "note: the seeds of db1 name no other node" in db2.cluster("status"))


def wipe_db1_and_read(settings, keeps_runtime_dir):
    """The other members start after db1. A long probe_interval makes db1 wait for that."""
    equal(db2("SET", "wiped", "kept", "W", 3), "OK")
    stop_all(founders)
    db1.wipe()
    if not keeps_runtime_dir:
        shutil.rmtree(db1.run_dir, ignore_errors=True)
    db1.configure(cluster=settings)
    conf = Path(db1.conf)
    conf.write_text(conf.read_text().replace("probe_interval = 200ms", "probe_interval = 20s"))
    db1.launch()
    eventually("db1 starts", lambda: "a member that has lost its disk" in db1.log() or " is up on " in db1.log())
    assert " is up on " not in db1.log(), "db1 serves as a cluster of its own"
    for node in (db2, db3):
        node.start(SEEDS, cluster=settings)

    def reads():
        with contextlib.suppress(Error):
            equal(db1("GET", "wiped"), b"kept")
            return True
    eventually("the key", reads)
    db1.serves(3).stop()
    db1.start(SEEDS, cluster=settings).serves(3)


@case
def a_wiped_member_without_seeds_waits_for_the_others():
    wipe_db1_and_read("", keeps_runtime_dir=True)


@case
def a_clone_of_a_member_stops_before_it_serves_at_every_start():
    db2.stop()
    shutil.copytree(db2.data, db4.data)
    db2.start(SEEDS).serves(3)
    for _ in range(2):
        stops_without_serving(db4.start(SEEDS), f"split brain: db2 ({db2.seed}) has this node's ID")
    share_writes("cloned")


@case
def a_stray_node_is_reported_and_stops_only_itself():
    db4.wipe()
    equal(db4.start().serves(1)("SET", "stray", "1"), "OK")
    db1.reload(SEEDS + [db4.seed])
    db1.logs(f"split brain: db4 ({db4.seed}) runs a different ring")
    db4.logs("split brain: db")
    db4.reload(SEEDS)
    equal(db4.exit_status(), 78)
    share_writes("strayed")
    equal(db4.start().serves(1)("GET", "stray"), b"1")
    db4.stop()


@case
def a_member_that_lost_its_ring_file_does_not_start_alone():
    eventually("db3 has noted its peers", lambda: os.path.exists(os.path.join(db3.data, "in-touch")))
    stop_all(nodes)
    os.remove(os.path.join(db3.data, "ring"))
    db3.start().logs("has lost its saved ring")
    db1.start().serves(3)
    equal(db3.serves(3)("GET", "kept"), b"db3")


@case
def clones_of_a_node_that_was_never_in_a_ring_form_one_cluster():
    wipe_all(nodes)
    db1.start(SEEDS)
    eventually("db1 has saved its state", lambda: os.path.exists(os.path.join(db1.data, "ring")))
    db1.stop()
    for node in (db2, db3):
        shutil.copytree(db1.data, node.data)
    start_cluster()
    share_writes("formed")


@case
def empty_founders_join_the_one_that_has_data():
    wipe_all(nodes)
    db2.start().serves(1).stop()
    for node in (db1, db3):
        shutil.copytree(db2.data, node.data)
    equal(db2.start().serves(1)("SET", "old", "value"), "OK")
    db2.crash()  # so that only the journal has the key
    start_cluster()
    equal([node("GET", "old") for node in founders], [b"value"] * 3)
    share_writes("joined")


@case
def of_nodes_with_data_one_serves_and_the_others_stay_stopped():
    wipe_all(nodes)
    for node in (db1, db2):
        equal(node.start().serves(1)("SET", "mine", node.name), "OK")
    stop_all(nodes)
    shutil.copytree(db2.data, db3.data)
    stops_without_serving(db2.start([db4.seed]), "is not in its own seeds, and no seed has answered")
    db2.start(SEEDS).serves(1)
    stops_without_serving(db1.start(SEEDS), f"split brain: db2 ({db2.seed}) runs a different ring")
    stops_without_serving(db3.start(SEEDS), f"split brain: db2 ({db2.seed}) has this node's ID")
    db1.logs("restart this node with an empty data directory")
    equal(db2("GET", "mine"), b"db2")
    db2.stop()
    stops_without_serving(db1.start(SEEDS), "was stopped for one before")
    equal(db1.start().serves(1)("GET", "mine"), b"db1")


@case
def a_wiped_member_with_a_secret_waits_for_the_others_also_on_a_new_host():
    wipe_all(nodes)
    for node in founders:
        node.start(SEEDS, cluster="secret = shared")
    for node in founders:
        node.serves(3)
    wipe_db1_and_read("secret = shared", keeps_runtime_dir=False)


finish()
