#!/usr/bin/env python3
"""Files of a stopped node are deleted. A cluster repairs the loss from an intact replica, or else reports it."""
import glob
import os
import re
import shutil

from lib import Cluster, Error, case, equal, eventually, finish

OPTIONS = ("partitions=8", "databases=2", "flush_age=1h", "segment_size=1mb", "repair_interval=1s")
KEYS = [f"order:{i}" for i in range(800)]
VALUE = os.urandom(4000)
LOSS = "may have lost acknowledged writes of database 0"


def write(cluster, database=0, keys=KEYS):
    with cluster.redis(1) as r:
        equal(r("SELECT", database), "OK")
        eventually("all keys are written", lambda: set(r.pipeline([("SET", key, VALUE) for key in keys])) == {"OK"})


def read(cluster, k=1):
    with cluster.redis(k) as r:
        return r.pipeline([("GET", key) for key in KEYS])


def files(cluster, pattern):
    return sorted(glob.glob(os.path.join(cluster.data_dir(1), pattern)))


def segments(cluster):
    """Those with records, oldest first."""
    def has_records(path):
        with open(path, "rb") as f:
            return any(f.read(48)[40:])
    return list(filter(has_records, files(cluster, "journal/0/0*.wal")))


def restart_without(cluster, verb, choose):
    cluster.run(verb, 1)
    paths = choose(cluster)
    assert paths, "nothing to delete"
    for path in paths:
        (shutil.rmtree if os.path.isdir(path) else os.unlink)(path)
    cluster.run("start", 1)


def health(cluster):
    return cluster.clockwise(1, "health")[1]


def await_ok(cluster):
    eventually("health is OK", lambda: health(cluster).startswith("OK"))


def accept_loss(cluster):
    """Run the command that health prints."""
    text = health(cluster)
    assert LOSS in text, text
    verb = re.search(r"run there: clockwise cluster ([\w-]+)", text)[1]
    eventually("the loss is accepted", lambda: cluster.clockwise(1, verb)[0] == 0)
    await_ok(cluster)


def named(*patterns):
    return lambda cluster: [path for pattern in patterns for path in files(cluster, pattern)]


LOSSES = {
    "the oldest segment": lambda cluster: segments(cluster)[:1],
    "a middle segment": lambda cluster: segments(cluster)[1:2],
    "the newest segment": lambda cluster: segments(cluster)[-1:],
    "all segments with records": segments,
    "the oldest segment and commits": lambda cluster: segments(cluster)[:1] + files(cluster, "journal/0/commits"),
    "the journal's folder": named("journal/0"),
    "a vnode's file": named("vnodes/3/data.mdb"),
    "a vnode's folder": named("vnodes/3"),
    "a vnode's folder and ID": named("vnodes/3", "vnodes/3.id"),
    "all vnodes and journals": named("vnodes/?", "vnodes/?.id", "journal"),
}

one = Cluster(nodes=1, workers=1, options=OPTIONS)


@case
def restarts_and_files_without_data_raise_no_alarm():
    write(one)
    for verb in ("kill", "stop"):
        for choose in (named("journal/0/commits"), named("journal/0/needs-*", "vnodes/3.id")):
            restart_without(one, verb, choose)
            await_ok(one)
            equal(set(read(one)), {VALUE})


@case
def a_single_node_reports_each_missing_file():
    for what, choose in LOSSES.items():
        for verb in ("kill", "stop"):
            write(one)
            restart_without(one, verb, choose)
            assert LOSS in health(one), f"{what}, after {verb}: {health(one)}"
            accept_loss(one)


@case
def the_report_outlasts_restarts_and_so_does_its_acceptance():
    write(one)
    restart_without(one, "kill", LOSSES["the oldest segment"])
    for verb in ("kill", "stop"):
        one.run(verb, 1)
        one.run("start", 1)
        assert LOSS in health(one), health(one)
    accept_loss(one)
    one.run("kill", 1)
    one.run("start", 1)
    await_ok(one)
    one.destroy()


@case
def a_linearizable_database_does_not_serve_without_its_files():
    for choose in (lambda cluster: files(cluster, "groups/1/*.log")[:1],
                   lambda cluster: files(cluster, "groups/1/*.log")[-1:], named("groups/1"), named("groups")):
        node = Cluster(nodes=1, workers=1, options=(*OPTIONS, "request_timeout=300ms"))
        write(node, 1, KEYS[:200])
        node.run("kill", 1)
        for path in choose(node):
            (shutil.rmtree if os.path.isdir(path) else os.unlink)(path)
        node.run("start", 1, "--no-wait")
        eventually("health names the remedy", lambda: "force-recover" in health(node))
        with node.redis(1) as r:
            reply = r.pipeline([("SELECT", 1), ("GET", KEYS[0])])[1]
        assert isinstance(reply, Error), reply
        node.destroy()


@case
def a_cluster_repairs_the_loss_without_an_operator():
    three = Cluster(nodes=3, workers=1, options=(*OPTIONS, "w=3", "r=1"))
    write(three)
    restart_without(three, "kill", LOSSES["the oldest segment"])
    assert "are missing" in three.log(1)
    await_ok(three)
    eventually("the notice is deleted", lambda: not files(three, "data-loss*"))
    for k in (2, 3):
        three.run("kill", k)
    eventually("node 1 has every key", lambda: all(reply == VALUE for reply in read(three)))
    three.destroy()


@case
def a_cluster_reports_a_file_that_all_replicas_have_lost():
    three, nodes = Cluster(nodes=3, workers=1, options=OPTIONS), (1, 2, 3)
    write(three)
    for k in nodes:
        three.run("kill", k)
        for path in glob.glob(os.path.join(three.data_dir(k), "journal/0/0*.wal")):
            os.unlink(path)
    for k in nodes:
        three.run("start", k, "--no-wait")
    eventually("health reports the loss", lambda: LOSS in health(three))
    eventually("the loss is accepted",
               lambda: all([three.clockwise(k, "accept-loss")[0] == 0 for k in nodes]) and health(three)[:2] == "OK")


finish()
