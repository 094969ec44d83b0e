#!/usr/bin/env python3
"""Backup and restore cover all data centres, or name the one that they cannot reach."""
import re

from lib import Cluster, alive, case, equal, eventually, finish
from lib_backup import call, path, tool, write

OPTIONS = ["partitions=8", "databases=2", "request_timeout=2s"]
cluster = Cluster(nodes=2, workers=2, datacenters=2, options=OPTIONS)
HERE, THERE = cluster.port(1), cluster.port(2)
IMPATIENT = ("--retry-for", "200ms")


def keys(prefix):
    return [f"{prefix}:{i}" for i in range(100)]


def fill(port, prefix, database=0):
    write(port, database, [("SET", key, prefix) for key in keys(prefix)])


@case
def a_backup_has_the_writes_of_both_sites():
    fill(HERE, "here")
    fill(HERE, "here", 1)
    fill(THERE, "there")
    assert "partial" not in tool(HERE, "backup", path("whole"), says="database 0: 200 keys")


@case
def an_unreachable_site_is_named():
    cluster.cut()
    fill(THERE, "cut")
    write(THERE, 0, [("HSET", "cut:hash", "field", 1), ("INCR", "cut:counter")])
    tool(HERE, "backup", *IMPATIENT, path("cut"), status=1, says="data centre dc2")
    output = tool(HERE, "restore", *IMPATIENT, "--replace", path("whole"), status=1, says="data centre dc2")
    assert "nothing was written" in output, output
    tool(HERE, "backup", *IMPATIENT, "--allow-partial", path("cut"))
    tool(HERE, "backup", "--verify", path("cut"), says="writes that data centre dc2 had acknowledged")
    equal(open(path("cut/MISSING")).read().splitlines()[1:-1],
          ["it may lack writes that data centre dc2 had acknowledged"])


@case
def a_restore_replaces_the_keys_of_both_sites():
    cluster.heal()
    output = tool(HERE, "restore", "--replace", path("whole"))
    assert "warning" not in output, output
    equal(call(THERE, 0, "EXISTS", *keys("here"), *keys("cut")), 100)
    wanted = sorted(key.encode() for key in keys("here") + keys("there"))
    eventually("dc2 has only the backup's keys", lambda: sorted(call(THERE, 0, "KEYS", "*")) == wanted)


@case
def a_removed_node_says_how_to_save_its_standby():
    eventually("the standby is complete", lambda: any(
        (loss["db"], loss["loss"]) == (1, "nothing") for loss in cluster.admin(1, "status")["losses"]))
    cluster.run("kill", 2)
    eventually("dc2 can be removed", lambda: cluster.admin(1, "force-remove-datacenter", "dc2"))
    eventually("the removal is committed", lambda: cluster.admin(1, "commit", cluster.admin(1, "plan")["plan"]))
    cluster.run("start", 2, "--no-wait")
    advice = eventually("the advice", lambda: re.search(r"clockwise (backup --data-dir \S+) TARGET", cluster.log(2)))
    eventually("the node has exited", lambda: not alive(cluster.supervisor(2)))
    output = tool(THERE, *advice[1].split(), path("removed"), says="the files of one node")
    assert "database 0: 200 keys" in output and "database 1: 100 keys" in output, output
    cluster.destroy()


finish()
