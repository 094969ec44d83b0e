#!/usr/bin/env python3
"""The catalog in two data centres, also while they are cut off from each other."""
from lib import Cluster, case, equal, eventually, finish
from lib_backup import call
from lib_catalog import OPTIONS, Script, await_workers, check, replies

cluster = Cluster(nodes=2, workers=2, datacenters=2, delay="40ms", options=OPTIONS)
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
def both_sides_of_a_cut_go_on_and_the_later_change_wins():
    early, late, here = Script(), Script(), Script()
    cluster.cut()
    equal(replies(REMOTE, 0, early.load), [early.sha])
    equal(replies(HOME, 1, ("SCRIPT", "FLUSH"), here.load, here.evalsha), ["OK", here.sha, here.number])
    equal(replies(REMOTE, 0, late.load), [late.sha])
    for port, name in ((HOME, "home"), (REMOTE, "remote")):
        code = f"#!lua name=lib\nredis.register_function('f', function() return '{name}' end)"
        equal(replies(port, 0, ("FUNCTION", "LOAD", code), ("ACL", "SETUSER", "app", "on", f">{name}")), [b"lib", "OK"])
    cluster.heal()
    eventually("they have synced", lambda: replies(REMOTE, 0, here.exists) == replies(HOME, 0, late.exists) == [[1]])
    for s in (old, early, late, here):
        check(cluster, s, s in (late, here), (1, 2), [1])
    probe = ("FCALL", "f", 0), ("AUTH", "app", "home"), ("AUTH", "app", "remote")
    await_workers(cluster, (1, 2), lambda port: replies(port, 1, *probe) == [b"remote", "WRONGPASS", "OK"])


finish()
