#!/usr/bin/env python3
"""A replica whose disk is full or refuses it: the others stand in, and do not keep sending what it cannot keep."""
import contextlib
import ctypes
import os
import signal
import subprocess
import sys

from lib import Cluster, Error, case, equal, eventually, finish, skip

KEYS = 20000
CLONE_NEWNS = 0x20000
NAME = "a full replica is left alone until it has room"


def mount(*words):
    return subprocess.run(["mount", *words], capture_output=True).returncode == 0


# In a namespace of its own, so that nothing stays mounted whatever happens.
if ctypes.CDLL(None).unshare(CLONE_NEWNS) != 0 or not mount("--make-rprivate", "/"):
    skip(NAME, "it takes root to mount a small disk")
    sys.exit(77)

cluster = Cluster(nodes=3, workers=2, options=(
    "limits.repair_interval=1s", "storage.flush_age=200ms", "limits.hint_bytes=0"))


def counters(k, name):
    return sum(w["counters"][name] for w in cluster.dump(k, "worker-0", "worker-1")["workers"])


def repair(k, name):
    return cluster.dump(k, "repair")["repair"]["counters"][name]


def signal_givers(number):
    for k in (1, 2):
        os.kill(cluster.children(k)["antientropyd"], number)


@contextlib.contextmanager
def small_disk(size):
    """Node 3 begins anew on a disk of this size."""
    cluster.run("wipe", 3)
    os.makedirs(cluster.data_dir(3), mode=0o700, exist_ok=True)
    equal(mount("-t", "tmpfs", "-o", f"size={size},mode=700", "small", cluster.data_dir(3)), True, "mounted:")
    try:
        cluster.run("start", 3)
        yield
    finally:
        cluster.run("kill", 3)
        subprocess.run(["umount", cluster.data_dir(3)], check=True)


def is_filled_when_it_has_room():
    equal(counters(3, "store_keys") < KEYS, True, "the disk is too small:")
    equal(mount("-o", "remount,size=1g", cluster.data_dir(3)), True, "grown:")
    eventually("it has everything", lambda: counters(3, "store_not_whole") == 0 and
               counters(3, "store_keys") == KEYS, 120)


@case
def others_stand_in_for_a_vnode_until_it_can_be_opened():
    cluster.run("stop", 1)  # before anything is written: with writes for it in the journal, its worker would not start
    vnode = os.path.join(cluster.data_dir(1), "vnodes", "3")
    equal(mount("--bind", "-o", "ro", vnode, vnode), True, "mounted:")
    try:
        cluster.run("start", 1)
        eventually("its other vnodes", lambda: counters(1, "store_whole") == 127)
        with cluster.redis(1) as r:
            got = r.pipeline([("GET", f"absent:{i}") for i in range(KEYS)])
        equal([x for x in got if x is not None][:3], [], "answers for keys that are not there")
        equal(cluster.log(1).count("cannot open") < 50, True, "the log is not told for each request:")
    finally:
        subprocess.run(["umount", "--lazy", vnode], check=True)
    eventually("it to be opened", lambda: counters(1, "store_whole") == 128)


@case
def a_full_replica_is_left_alone_until_it_has_room():
    with cluster.redis(1) as r:
        got = r.pipeline([("SET", f"key:{i}", os.urandom(200)) for i in range(KEYS)])
    equal([x for x in got if isinstance(x, Error)][:3], [], "errors")
    cluster.run("kill", 3)
    signal_givers(signal.SIGSTOP)  # so that the disk is full before anything comes
    with small_disk("128m"):
        eventually("its vnodes", lambda: counters(3, "store_vnodes") == 128)
        subprocess.run(["cp", "/dev/zero", os.path.join(cluster.data_dir(3), "ballast")], capture_output=True)
        signal_givers(signal.SIGCONT)
        # Each of its 128 partitions has been compared with each of the others some times.
        eventually("others to have tried", lambda: repair(3, "repair_failures") > 1000)
        refused = counters(3, "store_disk_full")
        equal(refused < KEYS, True, f"{refused} objects were refused:")
        is_filled_when_it_has_room()


@case
def vnodes_that_found_no_room_are_made_when_there_is_some():
    with small_disk("8m"):  # too small whether or not the groups take their share first
        eventually("all replicas to count as not whole",
                   lambda: counters(3, "store_not_whole") == repair(3, "repair_not_whole") == 128)
        equal(counters(3, "store_vnodes") < 128, True, "the disk is too small for the vnodes:")
        is_filled_when_it_has_room()


finish()
