#!/usr/bin/env python3
"""A data directory that was moved, or whose birth times have changed, keeps its IDs. A copy does not."""
import glob
import os
import pathlib
import signal
import subprocess
import tempfile

from lib import BUILD, case, equal, eventually, finish
from lib_founding import DATABASES, SETTINGS, call, replicas, voter_ids, wait_for_voters
from lib_node import make_nodes, wipe_all

db1, db2, db3 = nodes = make_nodes(3)
SEEDS = [node.seed for node in nodes]
MOVED = ("--moved",)
LIBRARY = os.path.join(db1.home, "birth_time.so")
SOURCE = os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "dummy", "birth_time.c")
subprocess.run(["cc", "-shared", "-fPIC", "-o", LIBRARY, SOURCE], check=True)


def births(how, **more):
    return {"LD_PRELOAD": LIBRARY, "TEST_BIRTH": how, **more}


def start(*options, env=None, seeds=()):
    return db1.start(seeds, cluster=SETTINGS, options=options, env=env).serves(1)


def start_fresh(env=None):
    db1.wipe()
    equal(call(start(env=env), "SET", "key", "value"), "OK")
    equal(call(db1, "SET", "key", "zero", database=0), "OK")
    return ids(db1)


def move(node):
    """The original stays, so that the copy cannot reuse its inodes."""
    original = os.path.join(tempfile.mkdtemp(dir=node.home), "data")
    os.rename(node.data, original)
    subprocess.run(["cp", "-a", original, node.data], check=True)


def ids(node):
    """The voter IDs and the vnode IDs."""
    eventually("the replicas are open", lambda: all(replicas(node).get(d, {}).get("members") for d in DATABASES))
    vnodes = set()
    for path in glob.glob(os.path.join(node.data, "vnodes", "*.id")):
        with open(path) as f:
            vnodes.add(f.read().split()[3])
    return voter_ids(node) | vnodes


def serves_as(before):
    equal(call(db1, "GET", "key"), b"value")
    equal(call(db1, "GET", "key", database=0), b"zero")
    equal(ids(db1), before)


def takes_new_ids(before, env=None):
    start(env=env, seeds=SEEDS)  # without other seeds, the copy would become a new node: node/copied.py
    db1.logs("its directory is a copy (see clockwised --moved)")
    eventually("all IDs are new", lambda: not ids(db1) & before)


def files(node):
    """Each file and folder with its change time."""
    return {path: path.stat().st_ctime_ns for path in pathlib.Path(node.data).rglob("*")}


def is_refused(reason):
    before = files(db1)
    equal(db1.start(cluster=SETTINGS, options=MOVED).exit_status(), 78, db1.log())
    db1.logs(reason)
    equal(files(db1), before)


@case
def a_moved_single_node_keeps_its_keys_its_ids_and_its_locks():
    before = start_fresh()
    lease = call(db1, "CW.LEASE", "GRANT", 600000)
    token = call(db1, "CW.LOCK", "door", lease)
    for _ in range(2):
        db1.stop()
        move(db1)
        start(*MOVED)
        serves_as(before)
    equal(call(db1, "CW.LOCK", "door", call(db1, "CW.LEASE", "GRANT", 600000)), None)
    equal(call(db1, "CW.LOCK", "door", lease), token)
    assert call(db1, "CW.LOCK", "gate", lease) > token
    db1.stop()
    start()
    serves_as(before)


@case
def a_start_that_crashes_after_the_adoption_is_repeated_with_or_without_the_option():
    before = start_fresh()
    for options in ((), MOVED):
        db1.stop()
        move(db1)
        db1.start(cluster=SETTINGS, options=MOVED, env={"CLOCKWISE_PROGRAMS": db1.home}).logs("--moved: adopted")
        db1.crash()  # no worker has run
        start(*options)
        serves_as(before)
    db1.crash()
    start(*MOVED)
    serves_as(before)


@case
def an_adoption_does_not_cover_a_later_copy_but_a_forgotten_option_can_be_given_later():
    before = ids(db1)
    voters = voter_ids(db1)
    db1.stop()
    move(db1)
    takes_new_ids(before)
    db1.stop()
    equal(call(start(*MOVED), "GET", "key"), b"value")
    eventually("the former voter IDs", lambda: voter_ids(db1) == voters)


@case
def a_directory_that_was_not_stopped_cleanly_is_never_adopted():
    before = start_fresh()
    children = subprocess.check_output(["cat", *glob.glob(f"/proc/{db1.process.pid}/task/*/children")]).split()
    db1.process.send_signal(signal.SIGSTOP)  # so that it restarts nobody
    for pid in children:
        os.kill(int(pid), signal.SIGKILL)
    db1.crash()
    move(db1)
    is_refused("was not stopped cleanly")
    takes_new_ids(before)
    db1.stop()
    equal(ids(start(*MOVED)) & before, set())


@case
def a_directory_that_is_missing_or_marked_as_rolled_back_is_refused():
    db1.stop()
    command = [os.path.join(BUILD, "clockwised"), "-c", os.path.join(db1.home, "conf"), "--rolled-back"]
    equal(subprocess.run([*command, *MOVED], capture_output=True, timeout=60).returncode, 2)
    subprocess.run(command, capture_output=True, timeout=60, check=True)
    is_refused("is marked as rolled back")
    db1.wipe()
    is_refused("is not the data directory of a node")


@case
def an_option_that_stays_in_the_command_vouches_for_no_further_copy():
    before = start_fresh()
    db1.stop()
    move(db1)
    start(*MOVED).stop()
    start(*MOVED).logs("--moved has no effect")
    db1.stop()
    move(db1)
    is_refused("may be left over from an earlier move")
    os.remove(os.path.join(db1.data, "moved"))
    start(*MOVED, env={"NOTIFY_SOCKET": os.path.join(db1.home, "notify")})
    serves_as(before)
    db1.stop()
    move(db1)
    is_refused("may be left over from an earlier move")  # a unit file is stored, so one start is enough


@case
def birth_times_may_appear_change_and_disappear():
    before = start_fresh(births("none"))
    for how, end in (("1", db1.stop), ("3600", db1.crash), ("none", db1.stop)):
        end()
        start(env=births(how))
        equal(call(db1, "GET", "key"), b"value")
        assert "is a copy" not in db1.log(), db1.log()
    eventually("the same voter IDs", lambda: voter_ids(db1) <= before)


@case
def birth_times_may_appear_in_a_directory_of_an_older_build():
    before = start_fresh(births("none"))
    db1.stop()
    os.remove(os.path.join(db1.data, "identity"))
    start(env=births("1"))
    serves_as(before)


@case
def a_copy_that_reuses_the_inodes_is_detected_even_if_birth_times_appear():
    before = start_fresh(births("none", TEST_SAME_INODE="1"))
    db1.stop()
    move(db1)
    takes_new_ids(before, births("1", TEST_SAME_INODE="1"))


@case
def all_nodes_of_a_cluster_move_and_keep_their_ids():
    wipe_all(nodes)
    for node in nodes:
        node.start(SEEDS, cluster=SETTINGS)
    for node in nodes:
        node.serves(3)
    equal(call(db1, "SET", "key", "value"), "OK")
    wait_for_voters(nodes)
    before = [ids(node) for node in nodes]
    for node in nodes:
        node.stop()
        move(node)
    for node in nodes:
        node.start(SEEDS, cluster=SETTINGS, options=MOVED)
    equal([ids(node.serves(3)) for node in nodes], before)
    equal(call(db2, "GET", "key"), b"value")


finish()
