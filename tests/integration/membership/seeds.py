#!/usr/bin/env python3
"""Host names in seeds and announce, and what gossipd logs about seeds, members and their settings."""
import os
import subprocess

from lib import case, equal, finish
from lib_node import make_nodes, stop_all, wipe_all

db1, db2, db3, unused = nodes = make_nodes(4)
HOSTS, LIBRARY = os.path.join(db1.home, "hosts"), os.path.join(db1.home, "resolver.so")
SOURCE = os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "dummy", "resolver.c")
subprocess.run(["cc", "-shared", "-fPIC", "-o", LIBRARY, SOURCE], check=True)
ENV = {"LD_PRELOAD": LIBRARY, "TEST_HOSTS": HOSTS}
NAMES = [f"{node.name}.test:{node.gossip_port}" for node in (db1, db2)]


def set_hosts(**addresses):
    with open(HOSTS + ".new", "w") as f:
        f.writelines(f"{name}.test {address}\n" for name, text in addresses.items() for address in text.split())
    os.replace(HOSTS + ".new", HOSTS)


def start_named(node, address):
    node.start(NAMES, node=f"bind = {address}\nannounce = {node.name}.test", env=ENV)


@case
def a_node_that_waits_for_its_name_can_be_stopped():
    set_hosts()
    start_named(db2, "127.0.0.1")
    db2.logs("announce: cannot resolve db2.test")
    db2.stop()
    equal(db2.exit_status(), 0)
    assert "sending signal" not in db2.log(), db2.log()


@case
def founders_wait_for_names_that_do_not_resolve_yet():
    set_hosts(db1="127.0.0.1")
    start_named(db1, "127.0.0.1")
    start_named(db2, "127.0.0.1")
    db1.logs(f"seed {NAMES[1]} does not answer: cannot resolve the name")
    set_hosts(db1="::1 127.0.0.1", db2="127.0.0.1")
    db2.serves(2)
    equal(db1.serves(2)("SET", "key", "value"), "OK")
    equal(db2("GET", "key"), b"value")


@case
def a_member_is_logged_suspect_down_and_back_while_the_resolver_hangs():
    set_hosts(db1="hang", db2="hang")
    db2.stop()
    db1.logs(f"member db2 ({db2.seed}) is suspect")
    db1.logs(f"member db2 ({db2.seed}) is down")
    db2.start()
    db1.logs(f"member db2 ({db2.seed}) is back after")


@case
def members_find_each_other_when_all_come_back_at_new_addresses():
    stop_all(nodes)
    set_hosts(db1="127.0.0.2", db2="127.0.0.1")  # the record of db2 is stale when db1 starts
    start_named(db1, "127.0.0.2")
    db1.logs(f"member db2 ({db2.seed}) is down")
    set_hosts(db1="127.0.0.2", db2="127.0.0.3")
    db2.start(node="bind = 127.0.0.3")  # without seeds, so db1 has to find it
    db1.logs(f"member db2 (127.0.0.3:{db2.gossip_port}) is back")
    db2.logs(f"member db1 (127.0.0.2:{db1.gossip_port}) is back")
    equal(db2.serves(2, host="127.0.0.3")("GET", "key", host="127.0.0.3"), b"value")


@case
def one_name_for_several_nodes_does_not_bootstrap_a_cluster():
    wipe_all(nodes)
    set_hosts(all="127.0.0.1 127.0.0.2")
    db1.start([f"all.test:{db1.gossip_port}"], env=ENV).logs("has several addresses")
    assert "ring epoch" not in db1.log(), db1.log()
    db1.stop()


@case
def silent_seeds_are_named_with_the_cause():
    db2.start().serves(1)
    db3.start([db1.seed], cluster="secret = other")
    db1.start([db1.seed, f"localhost:{db2.port}", db3.seed, unused.seed])
    db1.logs(f"seed localhost:{db2.port} does not answer: that is a client port")
    db1.logs(f"seed {unused.seed} does not answer: nothing listens there")
    db1.logs(f"seed {db3.seed} does not answer: it has a different cluster secret")
    db1.logs(f"ignoring gossip from {db3.seed}: it has a different cluster secret")
    db3.logs(f"ignoring gossip from {db1.seed}: it has a different cluster secret")
    lines = db1.log().count("ignoring gossip")
    assert lines < 20, f"{lines} lines: the peer sends 50 datagrams a second"


@case
def differing_settings_are_named_in_both_logs():
    wipe_all(nodes)
    seeds = [db1.seed, db2.seed]
    db1.start(seeds, cluster="w = 1")
    db2.start(seeds)
    db1.logs("the settings of db2 differ: w is 1 here and 2 there. ")
    db2.logs("the settings of db1 differ: w is 2 here and 1 there. ")
    db2.stop()
    db2.start(seeds, cluster='w = 1\n[prefix "cart:"]\nr = 1')
    db1.logs('the settings of db2 differ: [prefix "cart:"] is not set here and n=3 r=1 w=1')
    db2.logs('the settings of db1 differ: [prefix "cart:"] is n=3 r=1 w=1')
    equal(db1.log().count("w is 1 here"), 1)


finish()
