#!/usr/bin/env python3
"""The background jobs of database 0 with CLOCKWISE_STRICT_READS: every page is cold until the read pool has fetched it,
and a worker whose event loop could wait for the disk aborts."""
import os
import re
import signal
import subprocess
from pathlib import Path

from lib import BUILD, Cluster, Error, alive, case, equal, eventually, finish, kill
from lib_runs import padded

KEYS = [f"key:{i}" for i in range(600)]
SAMPLE = KEYS[::20]

os.environ["CLOCKWISE_STRICT_READS"] = "1"
cluster = Cluster(nodes=2, workers=1, datacenters=1, spare=2, options=[
    "n=2", "r=1", "w=1", "partitions=8", "databases=1", "request_timeout=10s", "repair_interval=1s", "flush_age=200ms",
    "hint_age=1h", "allow_flush=yes", "write_buffer_total=32mb", "segment_size=4mb"])


def value(version, key):
    return padded(f"{version}:{key}".encode(), 3000)


def ask(k, commands):
    """All these commands may be repeated."""
    def attempt():
        with cluster.redis(k, timeout=120) as r:
            replies = r.pipeline(commands)
        errors = [reply for reply in replies if isinstance(reply, Error)]
        if errors:
            cluster.require_fault(errors[0])
        return not errors and replies
    return eventually(f"{commands[0][0]} succeeds", attempt)


def tool(k, *words):
    done = subprocess.run([os.path.join(BUILD, "clockwise"), "-p", str(cluster.port(k)), *words], capture_output=True,
                          text=True, timeout=300)
    equal(done.returncode, 0, done.stdout + done.stderr)


def write(version):
    """Through node 1, and into its files."""
    ask(1, [("SET", key, value(version, key)) for key in KEYS])
    tool(1, "compact", "--space-only")


def arrives(k, version, keys=KEYS):
    for some in (keys[::20], keys):
        eventually(f"node {k} has version {version}",
                   lambda: ask(k, [("GET", key) for key in some]) == [value(version, key) for key in some])


def worker(k):
    return cluster.dump(k, "worker-0")["workers"][0]


def counter(k, name):
    return worker(k)["counters"][name]


def hints(k):
    return sum(vnode["hints"] for vnode in worker(k)["vnodes"])


def set_hint_age(k, age):
    reloads = cluster.log(k).count("configuration reloaded\n")
    path = Path(cluster.dir, str(k), "node.conf")
    path.write_text(re.sub(r"(?m)^hint_age = .*$", f"hint_age = {age}", path.read_text()))
    kill(cluster.supervisor(k), signal.SIGHUP)
    eventually("the worker reloads", lambda: cluster.log(k).count("configuration reloaded\n") > reloads)


def change(*words):
    eventually(f"{words} is staged", lambda: cluster.clockwise(1, *words)[0] == 0)
    eventually("the plan is committed",
               lambda: cluster.clockwise(1, "commit", cluster.clockwise(1, "plan")[1].split()[-1])[0] == 0)


@case
def hints_are_counted_once_and_delivered_after_a_restart():
    write(1)
    arrives(2, 1)
    cluster.run("stop", 2)
    write(2)
    write(3)
    eventually("each key has one hint", lambda: hints(1) == len(KEYS))
    cluster.run("kill", 1)
    cluster.run("start", 1)
    eventually("the hints are counted", lambda: hints(1) == len(KEYS))
    cluster.run("start", 2)
    eventually("the hints are delivered", lambda: hints(1) == 0)
    arrives(2, 3)


@case
def explain_reads_both_replicas():
    eventually("both answer", lambda: str(ask(1, [("CW.EXPLAIN", KEYS[0])])).count("'ok'") == 2)


@case
def hints_expire_and_repairs_bring_their_writes():
    tool(2, "compact", "--space-only")
    cluster.run("stop", 2)
    write(4)
    set_hint_age(1, "1s")
    eventually("the hints expire", lambda: counter(1, "hints_expired") >= len(KEYS) and hints(1) == 0)
    set_hint_age(1, "1h")
    repairer = cluster.children(1)["antientropyd"]
    kill(repairer, signal.SIGSTOP)
    cluster.run("start", 2)
    cluster.await_connected()

    def read_repair():
        for k in (1, 2):
            ask(k, [("CW.GET", key, "R", 2) for key in SAMPLE[k - 1::2]])
        return ask(2, [("GET", key) for key in SAMPLE]) == [value(4, key) for key in SAMPLE]
    eventually("reads repair node 2", read_repair)
    if alive(repairer):
        kill(repairer, signal.SIGCONT)
    arrives(2, 4)


@case
def a_backup_is_restored_after_flushdb():
    tool(1, "backup", cluster.dir + "/backup")
    ask(1, [("FLUSHDB",)])
    for k in (1, 2):
        eventually("the database is empty", lambda: ask(k, [("EXISTS", *KEYS)]) == [0])
        tool(k, "compact", "--space-only")
    tool(1, "restore", cluster.dir + "/backup")
    arrives(1, 4)
    arrives(2, 4)


@case
def values_expire_and_their_tombstones_are_collected_and_their_files_compacted():
    ask(1, [("SET", "timed:" + key, value(0, key) * 2, "PX", 1000) for key in KEYS])
    eventually("both replicas have them", lambda: hints(1) == 0)
    for k in (1, 2):
        set_hint_age(k, "1s")
    eventually("the tombstones are purged",
               lambda: sum(counter(k, "store_tombstones_purged") for k in (1, 2)) >= len(KEYS))
    for k in (1, 2):
        set_hint_age(k, "1h")
    tool(1, "compact", "--space-only")
    assert "compacted its file" in cluster.log(1)
    arrives(1, 4)


@case
def a_node_joins_and_gets_its_partitions():
    change("join", cluster.run("add").strip())
    eventually("node 3 has keys", lambda: counter(3, "store_whole_keys") > 0)
    arrives(3, 4)


@case
def a_data_centre_is_filled_and_gets_the_writes_of_a_cut():
    change("join-datacenter", cluster.add_datacenter(nodes=1))
    with cluster.redis(4) as r:
        eventually("it serves", lambda: r.pipeline([("GET", KEYS[0])]) == [value(4, KEYS[0])])
    arrives(4, 4)
    cluster.run("stop", 4)
    write(5)
    eventually("there is a backlog", lambda: hints(1) > 0)
    cluster.run("start", 4)
    eventually("it is shipped", lambda: hints(1) == 0)
    arrives(4, 5)


@case
def no_event_loop_has_waited_for_the_disk():
    for k in (1, 2, 3, 4):
        assert "CLOCKWISE_STRICT_READS is set" in cluster.log(k)
        assert "can wait for the disk" not in cluster.log(k), cluster.log(k)


finish()
