#!/usr/bin/env python3
"""A member notices that its disk has been reverted below the file system, and raises no false alarm."""
import os
import re
import shutil
import signal
import struct
import subprocess
import time
from collections.abc import Sequence
from pathlib import Path

from lib import BUILD, Error, case, equal, eventually, finish
from lib_founding import DATABASES, SETTINGS, call, replicas, voter_ids, wait_for_voters
from lib_node import Node, make_nodes, stop_all, wipe_all

db1, db2, db3 = nodes = make_nodes(3)
SEEDS = [node.seed for node in nodes]
KEYS = [f"key:{i}" for i in range(40)]
ALARM = "has been reverted to an earlier state"
LIBRARY = os.path.join(db1.home, "birth_time.so")
SOURCE = os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "dummy", "birth_time.c")
subprocess.run(["cc", "-shared", "-fPIC", "-o", LIBRARY, SOURCE], check=True)
# A copy then looks like the original, as the files of a reverted volume do.
SAME_FILES = {"LD_PRELOAD": LIBRARY, "TEST_BIRTH": "none", "TEST_SAME_INODE": "1"}


def start(*some: Node, settings: str = SETTINGS) -> None:
    for node in some:
        node.start(SEEDS, cluster=settings, env=SAME_FILES)
    for node in some:
        node.serves(3)


def signal_children(node: Node, number: int, name: str = "") -> None:
    assert node.process is not None
    for pid in Path(f"/proc/{node.process.pid}/task/{node.process.pid}/children").read_text().split():
        if name in Path(f"/proc/{pid}/cmdline").read_text():
            os.kill(int(pid), number)


def take_snapshot(node: Node) -> None:
    shutil.rmtree(node.data + ".snapshot", ignore_errors=True)
    shutil.copytree(node.data, node.data + ".snapshot")


def revert(node: Node) -> None:
    shutil.rmtree(node.data)
    os.rename(node.data + ".snapshot", node.data)


def vnode_ids(node: Node) -> set[str]:
    return {path.read_text().split()[3] for path in Path(node.data).glob("vnodes/*.id")}


def ids(node: Node) -> set[str]:
    eventually("the replicas are open", lambda: all(replicas(node).get(d, {}).get("members") for d in DATABASES))
    return {*voter_ids(node), *vnode_ids(node)}


def newest_mark(data: str) -> bytes:
    """See store/fs/starts_file.h."""
    history = Path(data, "start-history").read_bytes()
    return history[24 + 24 * struct.unpack_from("<I", history, 40)[0]:][:24]


def await_marks(node: Node, others: Sequence[Node]) -> None:
    """Wait until the others have stored a later mark than that of the node's snapshot."""
    def is_stored() -> bool:
        mark = newest_mark(node.data)
        return mark != newest_mark(node.data + ".snapshot") and all(
            mark in Path(other.data, "start-history").read_bytes() for other in others)
    eventually(f"the others remember the writes of {node.name}", is_stored)


def write(node: Node, value: str, *quorum: str) -> None:
    for key in KEYS:
        call(node, *(("CW.PUT", key, value, *quorum) if quorum else ("SET", key, value)), database=0)


def everyone_reads(value: str) -> None:
    for node in nodes:
        eventually(f"{node.name} reads {value}",
                   lambda: all(call(node, "GET", key, database=0) == value.encode() for key in KEYS))


def read_all_replicas(key: str) -> str:
    """Empty while one of them does not answer."""
    try:
        return repr(call(db1, "CW.GET", key, "R", 3, database=0))
    except Error as error:
        assert str(error).startswith("NOQUORUM"), error
        return ""


def recovers(node: Node, before: set[str]) -> None:
    node.logs(ALARM)
    eventually("all IDs are new", lambda: not ids(node.serves(3)) & before)
    wait_for_voters(nodes)
    node.logs("all replicas on this node are in sync")
    equal(node.log().count("is marked as rolled back"), 1)


def restart_after_snapshot(node: Node) -> None:
    node.stop()
    take_snapshot(node)
    start(node)
    for value in ("lost 1", "lost 2"):
        write(node, value)
    await_marks(node, [other for other in nodes if other is not node])


@case
def crashes_and_restarts_keep_all_ids_also_beside_a_dead_member() -> None:
    start(*nodes)
    wait_for_voters(nodes)
    write(db1, "first")
    before = [ids(node) for node in nodes]
    for node in nodes:
        node.crash()
    start(*nodes)
    wait_for_voters(nodes)
    db1.stop()
    take_snapshot(db1)
    start(db1)
    await_marks(db1, [db2])
    db3.crash()
    for end in (db1.crash, db1.stop):
        end()
        start(db1)
        equal(call(db1, "SET", "key", "value"), "OK")
        write(db1, "second")
    start(db3)
    equal([ids(node) for node in nodes], before)
    assert not any(ALARM in node.log() for node in nodes)


@case
def a_reverted_node_takes_new_ids_and_its_writes_count() -> None:
    restart_after_snapshot(db3)
    before = ids(db3)
    db3.stop()
    revert(db3)
    start(db3)
    recovers(db3, before)
    write(db3, "third")
    everyone_reads("third")


@case
def a_snapshot_of_a_running_node_is_noticed_too() -> None:
    signal_children(db3, signal.SIGSTOP)
    take_snapshot(db3)
    signal_children(db3, signal.SIGCONT)
    equal(call(db3, "SET", "key", "after the snapshot"), "OK")
    await_marks(db3, [db1])
    before = ids(db3)
    db3.crash()
    revert(db3)
    start(db3)
    recovers(db3, before)
    equal(call(db3, "GET", "key"), b"after the snapshot")


@case
def writes_that_precede_every_answer_are_kept() -> None:
    restart_after_snapshot(db3)
    before = ids(db3)
    stop_all(nodes)
    revert(db3)
    start(db3)
    write(db3, "alone", "W", "1")
    assert ALARM not in db3.log()
    start(db1, db2)
    recovers(db3, before)
    for key in KEYS:
        eventually(f"{key} has the write", lambda: "'alone'" in read_all_replicas(key))


@case
def a_damaged_history_raises_no_alarm() -> None:
    before = ids(db2)
    db2.stop()
    Path(db2.data, "start-history").write_bytes(bytes(2000))
    start(db2)
    equal(call(db2, "SET", "key", "value"), "OK")
    wait_for_voters(nodes)
    equal(ids(db2), before)


@case
def a_new_node_at_the_address_of_a_member_raises_no_alarm() -> None:
    stop_all(nodes)
    db3.wipe()
    start(db1, db2)  # they keep asking for the old db3, with its mark
    start(db3)
    wait_for_voters(nodes)
    assert ALARM not in db3.log()


@case
def an_update_on_a_reverted_node_revives_no_purged_key() -> None:
    def purged(node: Node) -> int:
        return int(re.search(rb"tombstones_purged:(\d+)", call(node, "INFO", "antientropy", database=0))[1])
    settings = SETTINGS + "[limits]\nhint_age = 1s\nrepair_interval = 500ms\n[storage]\nflush_age = 200ms\n"
    wipe_all(nodes)
    start(*nodes, settings=settings)
    for key in KEYS:
        call(db3, "HSET", key, "old", 1, database=0)
    db3.stop()
    take_snapshot(db3)
    Path(db3.data + ".snapshot", "in-touch").unlink(missing_ok=True)  # so the snapshot's age is unknown
    start(db3, settings=settings)
    for key in KEYS:
        call(db3, "DEL", key, database=0)
    await_marks(db3, [db1, db2])
    eventually("the tombstones are purged", lambda: min(map(purged, (db1, db2))) >= len(KEYS))
    db3.stop()
    revert(db3)
    db3.start(SEEDS, cluster=settings, env=SAME_FILES)
    db3.logs("is marked as rolled back")
    db3.logs("is up on")
    for key in KEYS:
        call(db3, "HSET", key, "new", 1, database=0)
    for node in nodes:
        equal([call(node, "HKEYS", key, database=0) for key in KEYS], [[b"new"]] * len(KEYS))


@case
def a_reverted_node_does_not_serve_its_old_values_alone() -> None:
    wipe_all(nodes)
    start(*nodes)
    write(db3, "old")
    eventually("the node has noted its ring", Path(db3.data, "in-touch").exists)
    restart_after_snapshot(db3)
    stop_all([db2, db3])
    revert(db3)
    signal_children(db1, signal.SIGSTOP, "antientropyd")  # db1 still answers gossip, but repairs nothing
    db3.start(SEEDS, cluster=SETTINGS, env=SAME_FILES)
    db3.logs("is marked as rolled back")
    db1.crash()
    time.sleep(18)  # longer than a node that was merely offline waits for a primary
    with db3.connect() as r:
        replies = r.pipeline([("CW.GET", key, "R", 1) for key in KEYS])
    assert all(str(reply).startswith("NOQUORUM") for reply in replies), replies
    start(db1, db2)
    everyone_reads("lost 2")


@case
def a_rollback_also_takes_the_votes_on_users_and_functions() -> None:
    wipe_all(nodes)
    SAME_FILES.clear()  # this voter belongs to the inode of node-id
    start(*nodes)
    eventually("all nodes vote", lambda: "era 1, revision 1, 3 of 3 voters up" in db3.cluster("status"))
    stop_all(nodes)
    for node in (db1, db2):
        subprocess.run([f"{BUILD}/clockwised", "-c", node.conf, "--rolled-back"], capture_output=True, check=True)
    start(*nodes)
    eventually("all members replace the lost majority", lambda: "libraries: era 2" in db3.cluster("status"))
    assert not any(ALARM in node.log() for node in nodes)


finish()
