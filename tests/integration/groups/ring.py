#!/usr/bin/env python3
"""The groups follow the ring, while a client increments a counter in database 1 without an error or a loss."""
import contextlib
import os
import shutil
import threading

from lib import case, equal, eventually, finish
from lib_founding import SETTINGS, call, commit, connect, dump, founding_id, replicas, voter_ids, wait_for_voters
from lib_node import make_nodes

db1, db2, db3, db4 = make_nodes(4)
# A change of the ring waits for anti-entropy, which otherwise retries only after a minute.
OPTIONS = SETTINGS + "[limits]\nrepair_interval = 500ms\n"


class Counter(threading.Thread):
    """Each reply must be the next number, also across the connections of all cases."""
    value = 0

    def __init__(self, node):
        super().__init__(daemon=True)
        self.client = connect(node)
        self.stopping = threading.Event()
        self.error = None

    def run(self):
        try:
            while not self.stopping.wait(0.005):
                equal(self.client("INCR", "counter"), Counter.value + 1)
                Counter.value += 1
        except Exception as error:
            self.error = error

    def advance(self):
        goal = Counter.value + 3
        eventually("the counter advances", lambda: Counter.value >= goal or self.error)
        if self.error:
            raise self.error


@contextlib.contextmanager
def counting(node):
    counter = Counter(node)
    counter.start()
    try:
        counter.advance()
        yield
        counter.advance()
    finally:
        counter.stopping.set()
        counter.join()
        counter.client.close()
    if counter.error:
        raise counter.error


def start(node, seed):
    return node.start([seed.seed], cluster=OPTIONS)


@case
def one_node_grows_to_three_voters():
    founded = founding_id(db1.start(cluster=OPTIONS).serves(1))
    equal(call(db1, "SET", "first", "1", database=2), "OK")
    with counting(db1):
        for node in (db2, db3):
            start(node, db1)
        commit(db1, "join db2", "join db3")
        wait_for_voters([db1, db2, db3])
    equal([founding_id(node) for node in (db1, db2, db3)], [founded] * 3)


@case
def a_restored_copy_and_a_wiped_node_get_their_groups_again_under_new_voter_ids():
    with counting(db2.serves(3)):
        before = voter_ids(db3)
        db3.stop()
        shutil.copytree(db3.data, db3.data + ".copy")
        start(db3, db1).serves(3)
        wait_for_voters([db1, db2, db3])
        db3.wipe()
        shutil.move(db3.data + ".copy", db3.data)
        start(db3, db1).serves(3)
        wait_for_voters([db1, db2, db3])
        equal(voter_ids(db3) & before, set())

        db1.wipe()
        start(db1, db2).serves(3)
        wait_for_voters([db1, db2, db3])


@case
def a_live_node_that_is_replaced_exits_only_after_its_replicas_have_moved():
    with counting(db2):
        obstacle = os.path.join(db4.data, "groups")  # db4 cannot create a replica while this is a file
        os.mkdir(db4.data, 0o700)
        open(obstacle, "w").close()
        start(db4, db2)
        commit(db2, "replace db1 db4")
        eventually("db1 says what it waits for", lambda: "2 linearizable databases to hand off" in dump(db1))
        os.remove(obstacle)
        equal(db1.exit_status(), 78)
        wait_for_voters([db2, db3, db4])
    equal([group for group in replicas(db1).values() if "voter_id" in group], [])


@case
def a_dead_node_is_force_removed_while_another_joins():
    with counting(db4.serves(3)):
        db1.wipe()
        start(db1, db4)
        db3.crash()
        commit(db4, "join db1", "force-remove db3")
        wait_for_voters([db1, db2, db4])


@case
def a_node_leaves_while_another_joins():
    with counting(db4):
        db3.wipe()
        start(db3, db4)
        commit(db4, "join db3", "leave db2")
        equal(db2.exit_status(), 0)
        wait_for_voters([db1, db3, db4])
    equal(call(db3.serves(3), "GET", "counter"), b"%d" % Counter.value)
    equal(call(db3, "GET", "first", database=2), b"1")


finish()
