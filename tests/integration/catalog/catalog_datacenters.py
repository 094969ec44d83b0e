#!/usr/bin/env python3
"""The catalog in two data centres, also while they are cut off from each other."""
import subprocess

from lib import BUILD, PATIENCE_S, Cluster, case, equal, eventually, finish
from lib_backup import call
from lib_catalog import OPTIONS, Script, await_workers, check, replies

cluster = Cluster(nodes=2, workers=2, datacenters=2, delay="40ms", options=[*OPTIONS, "repair_interval=2s"])
HOME, REMOTE = cluster.port(1), cluster.port(2)
old = Script()


@case
def the_other_data_centre_knows_a_script_right_after_its_reply():
    call(HOME, 1, "SET", "key", 1)
    equal(replies(HOME, 1, old.eval), [old.number])
    check(cluster, old, True, [2], [1])
    s = Script()
    equal(replies(REMOTE, 1, s.load, s.evalsha), [s.sha, s.number])


@case
def both_sides_of_a_cut_change_scripts_and_only_the_voters_side_changes_users():
    early, late, here = Script(), Script(), Script()
    cluster.cut()
    equal(replies(REMOTE, 0, early.load), [early.sha])
    equal(replies(HOME, 1, ("SCRIPT", "FLUSH"), here.load, here.evalsha), ["OK", here.sha, here.number])
    equal(replies(REMOTE, 0, late.load), [late.sha])
    for port, name, wanted in ((HOME, "home", [b"lib", "OK"]), (REMOTE, "remote", ["CLUSTERDOWN"] * 2)):
        code = f"#!lua name=lib\nredis.register_function('f', function() return '{name}' end)"
        equal(replies(port, 0, ("FUNCTION", "LOAD", code), ("ACL", "SETUSER", "app", "on", f">{name}")), wanted)
    cluster.heal()
    eventually("they have synced", lambda: replies(REMOTE, 0, here.exists) == replies(HOME, 0, late.exists) == [[1]])
    for s in (old, early, late, here):
        check(cluster, s, s in (late, here), (1, 2), [1])
    probe = ("FCALL", "f", 0), ("AUTH", "app", "remote"), ("AUTH", "app", "home")
    await_workers(cluster, (1, 2), lambda port: replies(port, 1, *probe) == [b"home", "WRONGPASS", "OK"])


@case
def the_failover_of_another_database_leaves_the_users_alone():
    call(HOME, 2, "SET", "key", 1)
    equal(replies(HOME, 0, ("ACL", "SETUSER", "leaked")), ["OK"])
    subprocess.run([f"{BUILD}/clockwise", "-p", str(HOME), "wait", "--timeout", str(PATIENCE_S)],
                   check=True, capture_output=True)
    assert "have not lost their majority" in cluster.clockwise(1, "force-recover", "users")[1]
    cluster.cut()
    equal(replies(HOME, 0, ("ACL", "DELUSER", "leaked")), [1])
    equal(cluster.recovery_plan(2, "users", wanted=lambda plan: plan.get("catalog"))["groups"], [])
    assert "catalog" not in cluster.recovery_plan(2, "2")
    cluster.force_recover(2, "2")
    cluster.heal()
    await_workers(cluster, (1, 2), lambda port: replies(port, 0, ("ACL", "USERS")) == [[b"app", b"default"]])


@case
def a_failover_lets_the_other_side_change_users_and_replaces_the_changes_of_the_old_home():
    cluster.cut()
    equal(replies(HOME, 0, ("ACL", "SETUSER", "lost", "on", ">lost")), ["OK"])
    cluster.force_recover(2, "1", "to", "dc2", wanted=lambda plan: plan.get("catalog"))
    eventually("dc2 changes users", lambda: replies(REMOTE, 0, ("ACL", "DELUSER", "app")) in ([0], [1]))
    cluster.heal()
    await_workers(cluster, (1, 2), lambda port: replies(port, 0, ("ACL", "USERS")) == [[b"default"]])


finish()
