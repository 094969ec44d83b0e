#!/usr/bin/env python3
"""The commit log of a node with several workers: dead and frozen processes, power cuts, and a lost log."""
import json
import os
import signal
import struct
import subprocess
import tempfile
from pathlib import Path
from unittest import mock

from lib import BUILD, ROOT, Cluster, alive, case, equal, eventually, finish, kill, kill_together
from lib_backup import path, run, tool, write
from lib_gray import Disks

WORKERS = 4
KEYS = [f"key:{i}" for i in range(40)]
folder = tempfile.TemporaryDirectory()
disks = Disks(folder.name)
disks.delay(1, 3)  # the syncs must overlap, also on a tmpfs
with disks.starting(1):
    node = Cluster(nodes=1, workers=WORKERS, options=[
        "partitions=8", "databases=2", "request_timeout=60s", "watchdog_timeout=300s", "segment_size=4mb",
        "flush_age=600s"])
PORT, DATA = node.port(1), Path(node.data_dir(1))
version = 0


def start(workers=WORKERS):
    conf = Path(node.dir, "cluster.json")
    conf.write_text(json.dumps({**json.loads(conf.read_text()), "workers": workers}))
    with disks.starting(1):
        node.run("start", 1)


def files():
    return set(DATA.glob("groups/shared-*.log"))


def members():
    """The journals that name a commit log, with its file and their member numbers."""
    found = {file.parent: struct.unpack("<16xQQ", file.read_bytes()) for file in DATA.glob("journal/*/member")}
    return {journal: (DATA / f"groups/shared-{file:014x}.log", number) for journal, (file, number) in found.items()}


def new_ids():
    return sum(worker["counters"]["store_new_vnode_ids"] for worker in node.dump(1)["workers"])


def write_all():
    global version
    version += 1
    write(PORT, 0, [("SET", key, version) for key in KEYS])


def share():
    """Write until every journal has synced through the commit log again."""
    def syncs():
        return [worker["counters"]["store_journal_shared_syncs"] for worker in node.dump(1)["workers"]]

    def attempt():
        for _ in range(20):
            write_all()
        return all(now > then for now, then in zip(syncs(), before))
    before = syncs()
    eventually("all journals share their syncs", attempt)


def compare():
    equal(run(PORT, 0, [("GET", key) for key in KEYS]), [b"%d" % version] * len(KEYS))


def drop_unsynced_writes():
    """Erase all that has a copy from the segments. Returns the number of such writes."""
    dropped = 0
    for journal, (file, number) in members().items():
        content = file.read_bytes()
        capacity, position, end = struct.unpack_from("<16xQQQ", content)
        ring = content[4096:] * 2
        while position < end:
            length, member, segment, offset = struct.unpack_from("<8xI4xQQQ", ring, position % capacity)
            position += 16 + length
            if member == number and (wal := journal / f"{segment:012}.wal").exists():
                with wal.open("r+b") as f:
                    dropped += os.pwrite(f.fileno(), bytes(length - 24), offset) > 0
    return dropped


def cut_power():
    """After a long stall of the machine, the journals may have left the commit log."""
    for _ in range(5):
        share()
        processes = [node.supervisor(1), *node.children(1).values()]
        kill_together(processes)
        eventually("the node is gone", lambda: not any(map(alive, processes)))
        if drop_unsynced_writes():
            return
        start()
    raise AssertionError("no journal uses a commit log")


def lose_commit_log():
    """Returns the number of its members."""
    cut_power()
    for file in files():
        file.unlink()
    return len(members())


def salvage():
    return subprocess.run([os.path.join(BUILD, "clockwise"), "salvage", "--data-dir", DATA, "--yes"],
                          capture_output=True, text=True, timeout=240).stdout


@case
def a_lone_writer_needs_no_commit_log():
    with node.redis(1) as client:
        for i in range(100):
            client("SET", "lone", i)
    equal(files(), set())


@case
def a_killed_committer_or_worker_costs_no_write_and_no_id():
    for role in ("committer", "worker-1"):
        share()
        old, before = files(), node.children(1)
        pid = before.pop(role)
        kill(pid)
        eventually(f"a new {role}", lambda: node.children(1).get(role, pid) != pid and node.ready(1))
        compare()
        share()
        eventually("the old file is deleted", lambda: not old & files())
        assert before.items() <= node.children(1).items()
    equal(new_ids(), 0)


@case
def writes_go_on_while_the_committer_is_frozen():
    share()
    pid = node.children(1)["committer"]
    os.kill(pid, signal.SIGSTOP)
    try:
        eventually("the journals leave", lambda: write_all() or not list(DATA.glob("journal/*/member")))
        compare()
    finally:
        os.kill(pid, signal.SIGCONT)
    share()


@case
def the_tools_and_other_workers_recover_what_only_the_commit_log_has():
    cut_power()
    equal(salvage(), "No damage found.\n")
    tool(PORT, "backup", "--data-dir", str(DATA), path("backup"))
    start(WORKERS + 1)
    compare()
    tool(PORT, "restore", "--replace", path("backup"))
    compare()
    assert "damaged or missing" not in node.log(1)


@case
def a_node_starts_on_a_full_copy_on_write_disk_and_loses_nothing():
    cut_power()
    library, full = Path(folder.name, "failing_disk.so"), Path(folder.name, "full")
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, Path(ROOT, "tests/integration/dummy/failing_disk.c")],
                   check=True)
    full.touch()
    with mock.patch.dict(os.environ, LD_PRELOAD=str(library), DISK_FAULTS=folder.name):
        node.run("start", 1)
    compare()
    full.unlink()
    node.run("kill", 1)
    start()
    compare()


@case
def a_stopped_node_needs_no_commit_log():
    share()
    node.run("stop", 1)
    equal(members(), {})
    start()


@case
def a_lost_commit_log_is_reported_once_and_costs_the_vnodes_their_ids():
    count = lose_commit_log()
    start()
    eventually("new IDs", lambda: new_ids() >= count)
    lose_commit_log()
    tool(PORT, "backup", "--data-dir", str(DATA), path("refused"), status=1, says="damaged")
    assert "journal" in salvage()
    start()
    write_all()
    compare()
    equal(node.log(1).count("the commit log with its last records is damaged or missing"), count)


finish()
