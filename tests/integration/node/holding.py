#!/usr/bin/env python3
"""/readyz/replicas: an orchestrator that waits only for it may destroy one disk after another."""
import os
import re
import shutil
import subprocess
import time

import lib_http
from lib import BUILD, NoAnswer, case, equal, eventually, finish

PATH = "/readyz/replicas"
NODES = (1, 2, 3)
DATABASES = (0, 1, 2)  # available, linearizable, sharded
KEYS = 200
VALUE = os.urandom(20000)

cluster = lib_http.Cluster(3, 1, ["partitions=8", "databases=3", "repair_bandwidth=64mb"], spare=1)


def get(k, path=PATH):
    try:
        return cluster.get(k, path)
    except OSError as error:
        raise NoAnswer(error) from error


def await_holding(*nodes):
    def holds(k):
        status, text = get(k)
        if status != 200:
            raise NoAnswer(text)
        return True
    for k in nodes:
        eventually(f"node {k} holds its replicas", lambda: holds(k))


def await_lack(k, reason):
    eventually(f"node {k} says: {reason}", lambda: get(k)[0] == 503 and reason in get(k)[1])


def set_bandwidth(size, nodes=NODES):
    for k in nodes:
        path = os.path.join(cluster.dir, str(k), "node.conf")
        with open(path) as f:
            text = re.sub(r"(?m)^repair_bandwidth.*", f"repair_bandwidth = {size}", f.read())
        with open(path, "w") as f:
            f.write(text)
        subprocess.run([os.path.join(BUILD, "clockwised"), "--reload", str(cluster.supervisor(k))], check=True)


def replace_disk(k):
    cluster.run("kill", k)
    cluster.run("wipe", k)
    cluster.run("start", k, "--no-wait")


def nothing_is_lost(k):
    for database in DATABASES:
        for i in range(KEYS):
            assert cluster.retry(k, database, "GET", i) == VALUE, f"key {i} of database {database}"


@case
def a_first_start_finishes():
    await_holding(*NODES)
    cluster.shard(2, 4)
    for database in DATABASES:
        for i in range(KEYS):
            cluster.retry(1, database, "SET", i, VALUE)


@case
def an_emptied_node_serves_but_does_not_hold_its_replicas_while_they_are_copied():
    set_bandwidth("64kb")
    replace_disk(3)
    eventually("node 3 serves", lambda: get(3, "/readyz")[0] == 200)
    await_lack(3, "replicas of database 0")
    await_holding(1, 2)
    set_bandwidth("64mb")
    await_holding(3)


@case
def all_keys_survive_if_each_disk_goes_as_soon_as_all_nodes_hold_their_replicas():
    for k in NODES:
        replace_disk(k)
        await_holding(*NODES)
    nothing_is_lost(1)
    equal(cluster.retry(1, 0, "ACL", "SETUSER", "app"), "OK")


@case
def a_node_that_has_lost_only_its_groups_holds_them_when_it_votes_again():
    for k in NODES[:2]:
        cluster.run("kill", k)
        shutil.rmtree(os.path.join(cluster.data_dir(k), "groups"))
        cluster.run("start", k, "--no-wait")
        await_holding(*NODES)
    nothing_is_lost(1)


@case
def a_start_of_all_nodes_finishes_and_two_do_not_wait_for_the_third():
    for k in NODES:
        cluster.run("kill", k)
    for k in NODES[:2]:
        cluster.run("start", k, "--no-wait")
    await_holding(1, 2)
    cluster.run("start", 3, "--no-wait")
    await_holding(*NODES)


@case
def a_new_node_holds_its_replicas_only_after_its_join():
    set_bandwidth("64kb")
    cluster.run("add", "--no-wait")
    await_lack(4, "has not joined")
    cluster.join(4)
    await_lack(4, "replicas of database 0")
    await_holding(*NODES)
    set_bandwidth("64mb")
    await_holding(4)
    eventually("the ring change ends", lambda: cluster.admin(1, "status")["safe_to_stop"])


@case
def the_nodes_that_take_over_replicas_stay_in_service():
    for i in range(KEYS):  # the nodes may still have their old copies of node 4's partitions
        cluster.retry(1, 0, "SET", f"new{i}", VALUE)
    set_bandwidth("64kb", (*NODES, 4))
    cluster.admin(1, "leave", "node4")
    cluster.admin(1, "commit", cluster.admin(1, "plan")["plan"])

    def receives_and_holds(k):
        status, text = get(k)
        time.sleep(0.1)
        return status == 200 and re.search(f"out of sync on[^;]*node{k}", text)
    eventually("a node that receives replicas passes", lambda: any(map(receives_and_holds, NODES)))


finish()
