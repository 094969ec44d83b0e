#!/usr/bin/env python3
"""An administrator who wants a node to join that cannot is told why, at any node, whether it still runs or has given up."""
import os
import shutil
import subprocess

from lib import BUILD, Cluster, Error, case, despite_deletions, equal, eventually, finish, free_port

NEW = 4
cluster = Cluster(nodes=3, workers=1, spare=1, options=[
    "suspicion_timeout=1s", "probe_interval=200ms", "probe_timeout=100ms", "secret=shared", "protocol_min=10"])
place = cluster.run("add").strip()
cluster.run("stop", NEW)
cluster.run("wipe", NEW)
conf = os.path.join(cluster.dir, str(NEW), "node.conf")
with open(conf) as f:
    good = f.read()
eventually("it is gone", lambda: all(m["state"] == "faulty" for m in cluster.admin(1, "status")["members"]
                                     if m["name"] == f"node{NEW}"))


def start(text):
    with open(conf, "w") as f:
        f.write(text)
    return subprocess.Popen([os.path.join(BUILD, "clockwised"), "-c", conf], stdout=subprocess.DEVNULL,
                            stderr=subprocess.DEVNULL)


def joining_says(reason, who=(1, 3)):
    """Asked without the patience of the command line tool, which tries for some seconds."""
    def said():
        try:
            with cluster.redis(k) as r:
                r("CW.CLUSTER", "JOIN", place)
        except Error as error:
            return reason in str(error)
        return False

    for k in who:
        eventually(f"node {k} says: {reason}", said)
        equal(cluster.admin(k, "status")["staged"], [])


def is_refused(reason, old, new, gives_up=True):
    assert old in good, good
    child = start(good.replace(old, new))
    try:
        joining_says(reason)
        if gives_up:
            equal(child.wait(timeout=60), 78)
            joining_says(reason, who=(2,))
    finally:
        child.terminate()
        child.wait(timeout=60)
        cluster.run("wipe", NEW)


@case
def one_with_another_number_of_partitions():
    # It ends at once; before, it may have been seen as a member for a moment.
    child = start(good.replace("[cluster]", "[cluster]\npartitions = 64"))
    equal(child.wait(timeout=60), 78)
    joining_says("a different number of partitions; this cluster has 128", who=(1, 2, 3))
    cluster.run("wipe", NEW)


@case
def one_that_speaks_no_common_version():
    is_refused("no protocol version in common", "protocol_min = 10", "protocol_max = 9")


@case
def one_with_the_name_of_another():
    is_refused("another member is called 'node1'", f"name = node{NEW}", "name = node1")


@case
def one_with_a_copy_of_anothers_data():
    shutil.rmtree(cluster.data_dir(NEW), ignore_errors=True)
    despite_deletions(lambda: shutil.copytree(cluster.data_dir(2), cluster.data_dir(NEW), dirs_exist_ok=True))
    is_refused("it has the node ID of 'node2'", "[node]", "[node]")


@case
def one_of_another_cluster():
    is_refused("a different cluster name", "name = local", "name = elsewhere", gives_up=False)


@case
def one_with_another_secret():
    is_refused("a different secret", "secret = shared", "secret = other", gives_up=False)


@case
def one_that_does_not_run():
    code, text = cluster.clockwise(1, "join", f"127.0.0.1:{free_port()}")
    assert code == 1 and "Its log shows" in text, text


@case
def without_the_difference_it_joins():
    cluster.run("start", NEW)
    eventually("it can join", lambda: cluster.clockwise(2, "join", place)[0] == 0)
    equal(cluster.admin(2, "status")["staged"], [f"join node{NEW}"])


finish()
