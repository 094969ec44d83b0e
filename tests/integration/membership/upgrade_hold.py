#!/usr/bin/env python3
"""The protocol version in force: it can be held, it rises without a restart, and it never falls."""
import os
import re
import subprocess
import time
from pathlib import Path

from lib import BUILD, PATIENCE_S, Cluster, case, equal, eventually, finish

OLD, NODES = 9, (1, 2, 3)
cluster = Cluster(nodes=3, workers=2, spare=1, options=[
    "partitions=8", "databases=2", "suspicion_timeout=2s", "probe_interval=200ms", f"protocol_max={OLD}"])
OPEN_GATE = ("CW.RESTORE", "GATE", "OPEN", 0, 1)
NEWEST = cluster.admin(1, "upgrade")["protocol_newest"]


def run(program, *words):
    done = subprocess.run([os.path.join(BUILD, program), *map(str, words)], capture_output=True, text=True,
                          timeout=PATIENCE_S)
    return done.returncode, done.stdout + done.stderr


def set_maximum(file, value):
    file.write_text(re.sub(r"(protocol_max ?= ?)\w+", rf"\g<1>{value}", file.read_text()))


def conf(k):
    return Path(cluster.dir, str(k), "node.conf")


def reload_with(k, maximum):
    set_maximum(conf(k), maximum)
    return run("clockwised", "--reload", cluster.supervisor(k))


def states():
    return {(s["protocol"], s["protocol_held"]) for s in (cluster.admin(k, "status") for k in NODES)}


def order(k, step):
    """A stalled member makes the command fail, and ask to be repeated."""
    eventually(f"all members confirm {step}", lambda: cluster.clockwise(k, "upgrade", step)[0] == 0)


def finish_fails(k, reason):
    def names_reason():
        status, said = cluster.clockwise(k, "upgrade", "finish")
        assert status == 1 and "nothing was changed" in said, said
        return reason in said
    eventually(reason, names_reason)


def edit_record(k, index, value):
    file = Path(cluster.data_dir(k), "protocol")
    fields = file.read_text().splitlines()[0].split()
    fields[index] = str(value)
    file.write_text(" ".join(fields) + "\n")


@case
def finish_names_the_members_that_cannot_follow():
    equal(reload_with(1, "auto")[0], 0)
    finish_fails(1, f"node2 and node3 cannot speak protocol {NEWEST}")
    assert "usage" in cluster.clockwise(1, "upgrade", "now")[1]


@case
def a_reload_alone_raises_nothing():
    for k in (2, 3):
        equal(reload_with(k, "auto")[0], 0)
    eventually("nothing blocks the upgrade", lambda: not cluster.admin(1, "upgrade")["waits_for"])
    equal(states(), {(OLD, False)})


@case
def the_hold_outlasts_a_member_that_is_down_and_health_notes_it_after_a_day():
    order(2, "hold")
    set_maximum(Path(cluster.dir, "cluster.json"), "auto")
    cluster.run("kill", 2)
    finish_fails(3, "no answer from node2")
    edit_record(2, 4, int((time.time() - 25 * 3600) * 1000))
    cluster.run("start", 2)
    cluster.await_connected()
    equal(states(), {(OLD, True)})
    note = f"the upgrade from protocol {OLD} to {NEWEST} has been unfinished .*cluster upgrade finish"
    eventually("the note", lambda: re.search(note, str(cluster.admin(2, "status")["notes"])))
    assert "has been unfinished" not in str(cluster.admin(1, "status"))


@case
def finish_turns_the_new_features_on_without_a_restart():
    before = [cluster.children(k) for k in NODES]
    equal(cluster.retry(1, 0, *OPEN_GATE), b"UNSUPPORTED")
    order(1, "finish")
    eventually("all have the new version", lambda: states() == {(NEWEST, False)})
    for k in NODES:
        with cluster.redis(k) as r:
            eventually("gates are supported", lambda: r.pipeline([OPEN_GATE]) == [b"OK"])
    equal([cluster.children(k) for k in NODES], before)
    assert "has been unfinished" not in str(cluster.admin(2, "status"))


@case
def a_lower_maximum_is_refused_with_both_versions():
    results = [reload_with(3, OLD)]
    cluster.run("stop", 3)
    results += [run("clockwised", "-t", "-c", conf(3)), run("clockwised", "-c", conf(3))]
    Path(cluster.data_dir(3), "protocol").write_bytes(bytes(40))
    results += [run("clockwised", "-c", conf(3))]
    equal([status for status, _ in results], [1, 78, 78, 78])
    for _, said in results:
        assert f"reached protocol {NEWEST}" in said and f"protocol_max = {OLD}" in said, said
    cluster.run("start", 3)
    equal(states(), {(NEWEST, False)})


@case
def an_empty_node_with_a_lower_maximum_is_refused():
    cluster.run("add", "--no-wait", "-o", f"protocol_max={OLD}")
    eventually("it exits", lambda: f"reached protocol {NEWEST}, and this node speaks at most {OLD}" in cluster.log(4))
    equal(states(), {(NEWEST, False)})


@case
def the_server_and_the_tools_leave_the_directory_of_a_later_release_alone():
    def files():
        return {file: file.stat().st_mtime_ns for file in Path(cluster.data_dir(3)).rglob("*")}
    cluster.run("kill", 3)
    edit_record(3, 0, NEWEST + 1)
    before = files()
    for words in (("clockwised", "-c", conf(3)), ("clockwise", "salvage", "--yes", "--data-dir", cluster.data_dir(3))):
        status, said = run(*words)
        assert status != 0 and re.search(f"reached protocol {NEWEST + 1}, .* at most protocol {NEWEST}", said), said
    equal(files(), before)


finish()
