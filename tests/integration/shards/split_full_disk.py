#!/usr/bin/env python3
"""Another program fills the disks during the copy of a split."""
import contextlib
import subprocess

from lib import Error, case, eventually, finish
from lib_failover import NODES
from lib_small_disks import DISK, cluster_with_small_disks, require_mounts, take_last_byte
from lib_split import SLOW, Scene

require_mounts()

# While the first 8 MiB are flushed, a leader wants room for four times as much. The split must not meet that limit.
DATA_MIB, SIZE = 8, 2 * DISK


def fill_during_the_copy(full: tuple[int, ...]) -> None:
    with (cluster_with_small_disks(len(NODES), NODES, ("databases=2", *SLOW), SIZE) as cluster,
          contextlib.closing(Scene(cluster, DATA_MIB)) as s):
        s.advance()
        if len(full) > 1:  # a full majority refuses the clients' writes too
            s.check(1)
        order = s.order(1, 2)
        s.await_copy()
        for k in full:
            take_last_byte(cluster.data_dir(k))
        reply = order.read_inner()
        assert isinstance(reply, Error) and str(reply).startswith("DISKFULL the split has stopped"), reply
        if len(full) == 1:
            s.check(1)
        s.check_data(1)
        for k in NODES:  # a fast copy also needs room for its log and its memory tables
            subprocess.run(["mount", "-o", f"remount,size={4 * DISK}", cluster.data_dir(k)], check=True)
        s.forget_copies()
        s.hurry()
        eventually("the split succeeds", lambda: s.order(2, 2).read_inner() == "OK")
        s.check_data(2)
        s.await_space()


@case
def a_split_is_undone_when_one_disk_fills_and_clients_go_on() -> None:
    fill_during_the_copy((3,))


@case
def a_split_is_undone_when_all_disks_fill() -> None:
    fill_during_the_copy(NODES)


finish()
