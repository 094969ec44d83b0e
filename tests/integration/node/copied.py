#!/usr/bin/env python3
"""A copy of a single node serves as another node. Neither it nor the original votes in the other's place."""
import os
import re
import shutil
import subprocess
from pathlib import Path

from lib import BUILD, Error, case, equal, eventually, finish
from lib_node import make_nodes, stop_all, wipe_all

db1, db2, db3 = nodes = make_nodes(3)
LIBRARY = "#!lua name=lib\nredis.register_function('one', function() return 1 end)"


def start(node, seeds=()):
    return node.start(seeds, cluster="databases = 3")


def call(node, database, *words):
    with node.connect() as r:
        r("SELECT", database)
        return r(*words)


def tool(node, *words):
    done = subprocess.run([f"{BUILD}/clockwise", "-p", str(node.port), *words], capture_output=True, text=True,
                          timeout=150)
    equal(done.returncode, 0, done.stdout + done.stderr)


def settle(node):
    tool(node, "wait", "--timeout", "2m")


def ids(node):
    """The node's ID, and those under which its vnodes issue dots."""
    return {node.info()["node_id"], *(path.read_text().split()[3] for path in Path(node.data).glob("vnodes/*.id"))}


def token(node, name):
    return call(node, 1, "CW.LOCK", name, call(node, 1, "CW.LEASE", "GRANT", 600000))


@case
def copies_serve_keys_shards_users_and_functions_beside_the_original():
    settle(start(db1))
    tool(db1, "database", "shard", "2", "2")
    for database in range(3):
        call(db1, database, "MSET", "a", 1, "b", 2)
    call(db1, 1, "FUNCTION", "LOAD", LIBRARY)
    db1("ACL", "SETUSER", "alice", "on", ">secret")
    for original, copy, end in ((db1, db2, db1.stop), (db2, db3, db2.crash)):
        end()
        shutil.copytree(original.data, copy.data)
        later = token(start(original).serves(1), copy.name)
        start(copy).serves(1)
        equal([call(copy, database, "MGET", "a", "b") for database in range(3)], [[b"1", b"2"]] * 3)
        equal([call(copy, database, "INCR", copy.name) for database in range(3)], [1] * 3)
        equal(call(copy, 1, "FCALL", "one", 0), 1)
        equal([copy("AUTH", "alice", "secret"), copy("ACL", "SETUSER", copy.name)], ["OK", "OK"])
        assert token(copy, copy.name) > later
        equal(ids(copy) & ids(original), set())
        settle(copy)


@case
def a_damaged_replica_of_a_copy_waits_for_the_operator():
    stop_all(nodes)
    db2.wipe()
    shutil.copytree(db1.data, db2.data)
    control = Path(db2.data, "groups/1/control")
    control.write_bytes(b"x" * control.stat().st_size)
    equal(call(start(db2).serves(1), 2, "GET", "a"), b"1")
    eventually("a plan to recover", lambda: "to apply this plan" in db2.cluster("force-recover", "1"))


@case
def copies_of_copies_do_not_use_up_the_eras():
    plan = re.search(r"commit (\w{16})", db2.cluster("force-recover", "1", "era", "47"))[1]
    tool(db2, "cluster", "force-recover", "1", "era", "47", "commit", plan)
    for generation, (original, copy) in enumerate(((db2, db3), (db3, db2), (db2, db3)), 1):
        before = ids(original)
        lease = call(original, 1, "CW.LEASE", "GRANT", 600_000)
        original.stop()
        copy.wipe()
        shutil.copytree(original.data, copy.data)
        equal(call(start(copy).serves(1), 1, "INCR", "generation"), generation)
        revision = call(copy, 1, "CW.REVISION")
        assert revision > lease + 2**36
        equal(revision >> 46, 47, "the era")
        with copy.connect() as client:
            assert "NOLEASE" in str(client.pipeline([("SELECT", 1), ("CW.LEASE", "RENEW", lease)]))
        equal(ids(copy) & before, set())
        equal(re.findall(r"Z E .*copy.*", copy.log()), [])


def swap(other):
    """Renaming keeps the inodes."""
    for old, new in ((db1.data, other + ".swap"), (other, db1.data), (other + ".swap", other)):
        os.rename(old, new)


def check_twin_has_no_vote(copy_grows, has_keys):
    """db3 misses a write. With a twin of db1 it would be a majority that loses this write."""
    wipe_all(nodes)
    settle(start(db1))
    if has_keys:
        call(db1, 1, "SET", "key", "old")
    db1.stop()
    twin = shutil.copytree(db1.data, f"{db1.data}.{copy_grows}")
    if copy_grows:
        swap(twin)
    start(db1).serves(1)
    for node in (db2, db3):
        start(node, [db1.seed])
        eventually("the join is staged", lambda: db1.cluster("join", node.name) and node.name in db1.cluster("plan"))
    tool(db1, "cluster", "commit", re.search(r"commit (\w{16})", db1.cluster("plan"))[1])
    settle(db3.serves(3))
    db3.stop()
    equal(call(db1, 1, "SET", "key", "new"), "OK")
    stop_all(nodes)
    swap(twin)
    start(db1).serves(1)
    start(db3, [db1.seed])
    equal(db1.exit_status(), 78, db1.log())
    db1.logs("the cluster grew from another copy of this node")
    start(db2, [db1.seed]).serves(3)

    def read():
        try:
            return [call(db3, 1, "GET", "key")]
        except Error:
            return None
    equal(eventually("db2 and db3 elect a leader", read), [b"new"])
    swap(twin)
    settle(start(db1))
    equal(call(db1, 1, "GET", "key"), b"new")


@case
def a_copy_has_no_vote_in_the_cluster_of_the_original():
    check_twin_has_no_vote(copy_grows=False, has_keys=False)


@case
def the_original_has_no_vote_in_the_cluster_of_its_copy():
    check_twin_has_no_vote(copy_grows=True, has_keys=True)


@case
def a_copy_from_after_the_growth_stays_a_member_and_loses_its_votes():
    before = db1.info()["node_id"]
    stop_all(nodes)
    swap(shutil.copytree(db1.data, db1.data + ".late"))
    equal(start(db1).serves(3).info()["node_id"], before)
    db1.logs("takes a new voter id")


@case
def a_restore_over_the_existing_files_loses_its_votes_too():
    def keeps_node_id(members):
        db2.stop()
        backup = shutil.copytree(db2.data, db2.data + ".backup")
        before = start(db2).serves(members).info()["node_id"]
        db2.stop()
        shutil.copytree(backup, db2.data, dirs_exist_ok=True)
        shutil.rmtree(backup)
        return start(db2).serves(members).info()["node_id"] == before

    db1.stop()
    assert keeps_node_id(3)
    db2.logs("takes a new voter id")
    wipe_all(nodes)
    call(start(db2).serves(1), 1, "SET", "key", "kept")
    assert not keeps_node_id(1)
    equal(call(db2, 1, "GET", "key"), b"kept")


finish()
