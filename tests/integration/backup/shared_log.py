#!/usr/bin/env python3
"""Shards that share the commit log: followers, restarts, backups, and a lone node that has lost it."""
import json
import os
import struct
import subprocess
from pathlib import Path

from lib import BUILD, Cluster, alive, case, despite_deletions, equal, eventually, finish, kill, kill_together
from lib_backup import path, run, shard, tool, write

OPTIONS = ["partitions=8", "databases=2", "request_timeout=60s", "segment_size=1mb"]
KEYS = [f"key:{i}" for i in range(20)]
node = Cluster(nodes=1, workers=1, options=OPTIONS)
PORT, DATA = node.port(1), Path(node.data_dir(1))
version = 0


def shared_logs():
    return set(DATA.glob("groups/shared-*.log"))


def share(cluster, nodes=(1,)):
    """Write until every worker has synced its shared log again."""
    def syncs():
        return [w["counters"]["group_shared_log_syncs"] for k in nodes for w in cluster.dump(k)["workers"]]

    def attempt():
        global version
        for version in range(version + 1, version + 21):
            write(cluster.port(1), 1, [("SET", key, version) for key in KEYS])
        return all(now > then for now, then in zip(syncs(), before))
    before = syncs()
    eventually("all workers sync a shared log", attempt)


def members(data=DATA):
    """The replicas whose control files name a shared log, with the segment and offset up to which they are synced."""
    controls = despite_deletions(lambda: {file.parent: file.read_bytes() for file in data.glob("groups/*/control")})
    return {folder: struct.unpack_from("<QQ", control, 48) for folder, control in controls.items()
            if any(control[17:24])}


def crash():
    """After a long stall of the machine, the replicas may have left the shared log."""
    for _ in range(5):
        share(node)
        processes = [node.supervisor(1), *node.children(1).values()]
        kill_together(processes)
        eventually("the node is gone", lambda: not any(map(alive, processes)))
        if members():
            return
        node.run("start", 1)
    raise AssertionError("no replica uses a shared log")


def drop_unsynced_writes():
    for folder, (segment, offset) in members().items():
        if (file := folder / f"{segment:012}.log") == max(folder.glob("*.log")):
            os.truncate(file, offset)


def salvage():
    return subprocess.run([os.path.join(BUILD, "clockwise"), "salvage", "--data-dir", DATA, "--yes"],
                          capture_output=True, text=True, timeout=240, check=True).stdout


def compare(port=PORT):
    equal(run(port, 1, [("GET", key) for key in KEYS]), [b"%d" % version] * len(KEYS))


@case
def the_tools_and_other_workers_recover_what_only_the_shared_log_has():
    shard(PORT, 1, 4)
    crash()
    drop_unsynced_writes()
    old = shared_logs()
    equal(salvage(), "No damage found.\n")
    tool(PORT, "backup", "--data-dir", str(DATA), path("backup"))
    conf = Path(node.dir, "cluster.json")
    conf.write_text(json.dumps({**json.loads(conf.read_text()), "workers": 2}))
    node.run("start", 1)
    equal(len(node.dump(1)["workers"]), 2)
    compare()
    eventually("the old shared log is deleted", lambda: not old & shared_logs())
    tool(PORT, "restore", "--replace", path("backup"))
    compare()


@case
def one_worker_restarts_while_the_other_runs():
    share(node)
    name, pid = max((name, pid) for name, pid in node.children(1).items() if "worker" in name)
    kill(pid)
    eventually("the worker restarts", lambda: node.children(1).get(name, pid) != pid and node.ready(1))
    compare()
    assert "new voter id" not in node.log(1)


@case
def a_salvage_brings_back_a_lone_node_that_has_lost_its_shared_logs():
    for starts_first in (False, True):
        crash()
        count = len(members())
        for file in shared_logs():
            file.unlink()
        if starts_first:
            node.run("start", 1)
            eventually("the members give up their votes",
                       lambda: node.log(1).count("new voter id, because the commit log") == count)
            node.run("stop", 1)
        else:
            tool(PORT, "backup", "--data-dir", str(DATA), path("refused"), status=1, says="damaged")
        equal(salvage().count("rebuilt;"), count)
        equal(salvage(), "No damage found.\n")
        node.run("start", 1)
        compare()


@case
def a_stopped_node_needs_no_shared_log():
    share(node)
    node.run("stop", 1)
    equal(members(), {})


@case
def leaders_and_followers_use_it():
    three = Cluster(nodes=3, workers=1, options=OPTIONS)
    shard(three.port(1), 1, 4)
    eventually("all replicas are members", lambda: share(three, (1, 2, 3)) or
               all(len(members(Path(three.data_dir(k)))) == 4 for k in (1, 2, 3)))
    compare(three.port(3))


finish()
