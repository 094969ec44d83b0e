#!/usr/bin/env python3
"""The groups are founded once. build/gossip-sim --founding covers the orders of events; these cases cover the files,
the exit statuses and the messages."""
import os
import shutil
import subprocess

from lib import BUILD, case, equal, finish
from lib_founding import SETTINGS, call, founding_id, voter_ids, wait_for_voters
from lib_node import make_nodes, stop_all, wipe_all

db1, db2, db3, db4 = nodes = make_nodes(4)
members = nodes[:3]
SEEDS = [node.seed for node in members]
LINEARIZABLE = SETTINGS + "db0_mode = linearizable\n"


def exits_with(node, reason):
    equal(node.exit_status(), 78, node.log())
    node.logs(reason)


def mark_rolled_back(node):
    command = [os.path.join(BUILD, "clockwised"), "-c", os.path.join(node.home, "conf"), "--rolled-back"]
    return subprocess.run(command, capture_output=True, timeout=60).returncode


def restart_without(node, name):
    node.stop()
    shutil.move(os.path.join(node.data, name), os.path.join(node.home, name))
    node.start(SEEDS, cluster=SETTINGS).serves(3)


@case
def a_single_node_founds_its_groups_and_keeps_them():
    equal(call(db1.start(cluster=SETTINGS).serves(1), "SET", "alone", "1"), "OK")
    founded = founding_id(db1)
    db1.crash()
    equal(call(db1.start(cluster=SETTINGS).serves(1), "GET", "alone"), b"1")
    equal(founding_id(db1), founded)
    db1.stop()


@case
def a_single_node_keeps_its_keys_if_its_record_is_damaged():
    founded = founding_id(db1)
    with open(os.path.join(db1.data, "founding"), "r+b") as f:
        f.write(bytes(24))
    equal(call(db1.start(cluster=SETTINGS).serves(1), "GET", "alone"), b"1")
    equal(founding_id(db1), founded)
    db1.stop()


@case
def a_node_whose_file_contradicts_the_founded_settings_exits():
    exits_with(db1.start(cluster="databases = 4"), "bootstrapped with databases = 3, but the configuration says 4")
    exits_with(db1.start(cluster=LINEARIZABLE), "bootstrapped with db0_mode = available")


@case
def a_single_node_takes_another_profile_until_it_has_had_a_key():
    def mode_after_start(settings):
        founding_id(db4.start(cluster=settings).serves(1))
        with db4.connect() as client:
            return client.info("groups")["db0_mode"]
    profile = SETTINGS + "profile = redis\n"
    equal(mode_after_start(SETTINGS), "available")
    script = call(db4, "SCRIPT", "LOAD", "return 7")
    call(db4, "ACL", "SETUSER", "app", "on", ">word")
    call(db4, "ACL", "SETUSER", "edited", "on", ">old")
    db4.stop()
    with open(os.path.join(db4.home, "users"), "w") as users:
        users.write("user edited on >new\n")
    equal(mode_after_start(f"{profile}[security]\naclfile = {users.name}\n"), "linearizable")
    equal(call(db4, "AUTH", "edited", "new"), "OK")
    equal(call(db4, "SCRIPT", "EXISTS", script), [1])
    equal(call(db4, "AUTH", "app", "word"), "OK")
    db4.stop()
    for name in ("node-id", "journal", "founding"):  # as a crash during a reset leaves it
        shutil.move(os.path.join(db4.data, name), os.path.join(db4.data, "standalone", name))
    equal(mode_after_start(profile), "linearizable")
    equal([call(db4, "RPUSH", "jobs", 1), call(db4, "DEL", "jobs")], [1, 1])
    db4.stop()
    exits_with(db4.start(cluster=SETTINGS), "empty data_dir")
    db4.wipe()


@case
def of_nodes_that_ran_alone_the_empty_ones_adopt_the_groups_of_the_one_with_keys():
    founded = founding_id(db1)
    for node in (db2, db3):
        node.start(cluster=SETTINGS)
    for node in (db2, db3):
        assert founding_id(node.serves(1)) != founded
    stop_all(nodes)
    for node in members:
        node.start(SEEDS, cluster=SETTINGS)
    for node in members:
        equal(call(node.serves(3), "GET", "alone"), b"1")
        equal(founding_id(node), founded)
    wait_for_voters(members)


@case
def a_node_that_ran_alone_and_has_keys_does_not_join():
    equal(call(db4.start(cluster=SETTINGS).serves(1), "SET", "own", "1"), "OK")
    db4.stop()
    exits_with(db4.start(SEEDS, cluster=SETTINGS), "its data cannot be merged")
    equal(call(db4.start(cluster=SETTINGS).serves(1), "GET", "own"), b"1")
    db4.stop()


@case
def a_new_node_with_other_settings_exits():
    for settings, reason in (("databases = 5", "correct [cluster] databases"),
                             (LINEARIZABLE, "correct [cluster] db0_mode")):
        db4.wipe()
        exits_with(db4.start(SEEDS, cluster=settings), reason)


@case
def a_member_that_lost_its_record_learns_it_and_stays_a_voter():
    before = voter_ids(db2)
    restart_without(db2, "founding")
    equal(founding_id(db2), founding_id(db1))
    wait_for_voters(members)
    equal(voter_ids(db2), before)


@case
def a_member_that_lost_its_replicas_does_not_reuse_their_voter_ids():
    before = voter_ids(db1)
    restart_without(db1, "groups")
    wait_for_voters(members)
    equal(voter_ids(db1) & before, set())
    equal(call(db1, "GET", "alone"), b"1")


@case
def a_disk_that_is_marked_as_rolled_back_gets_new_voter_ids_and_vnode_ids():
    before = voter_ids(db3)
    equal(mark_rolled_back(db3), 1, "while the node runs:")
    db4.wipe()
    equal(mark_rolled_back(db4), 1, "without a data directory:")
    db3.stop()
    equal(mark_rolled_back(db3), 0)
    db3.start(SEEDS, cluster=SETTINGS).serves(3).logs("the journal of worker 0 is a copy")
    wait_for_voters(members)
    equal(voter_ids(db3) & before, set())


@case
def a_wiped_member_without_seeds_gives_up_its_own_groups_only_if_they_are_empty():
    founded = founding_id(db2)
    stop_all(nodes)
    db1.wipe()
    equal(call(db1.start(cluster=SETTINGS).serves(1), "SET", "own", "1"), "OK")
    for node in (db2, db3):
        node.start(SEEDS, cluster=SETTINGS)
    exits_with(db1, "the keys in its linearizable databases cannot be merged")
    stop_all(nodes)
    equal(call(db1.start(cluster=SETTINGS).serves(1), "GET", "own"), b"1")

    db1.wipe()
    assert founding_id(db1.start(cluster=SETTINGS).serves(1)) != founded
    for node in (db2, db3):
        node.start(SEEDS, cluster=SETTINGS)
    equal(call(db1.serves(3), "GET", "alone"), b"1")
    equal(founding_id(db1), founded)
    wait_for_voters(members)


@case
def seed_nodes_make_no_ring_until_they_agree_on_the_mode_of_database_0():
    wipe_all(nodes)
    for node in members:
        node.start(SEEDS, cluster=SETTINGS if node is db3 else LINEARIZABLE)
    db3.logs("db0_mode is available here and linearizable there")
    assert "ring epoch" not in db1.log() + db3.log()
    db3.stop()
    db3.start(SEEDS, cluster=LINEARIZABLE)
    equal(len({founding_id(node) for node in members}), 1)
    equal(call(db3.serves(3), "SET", "lock", "1", database=0), "OK")
    equal(call(db1.serves(3), "SETNX", "lock", "2", database=0), 0)


finish()
