"""A held upgrade from the last release under load, the way back, and its end without a restart. The data includes
compressed values, users and an archive.

Usage: held_upgrade.py PROTOCOL. CLOCKWISE_RELEASE_<PROTOCOL> names the release's sources, with its programs in build/.
"""
import contextlib
import os
import re
import sys

sys.path += [os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "integration", folder)
             for folder in ("lib", "backup")]

from catalog import FILE_PASSWORD, Catalog, write_acl_file
from every_type import EveryType
from features import Traffic
from layouts import SMALL_BUFFERS, Documents, Leaderboards
from lib import Cluster, Redis, case, equal, eventually, finish
from lib_backup import connect, path, tool
from load import Load
from mixed_cluster import NODES, use_password
from rolling import Rolling

released = int(sys.argv[1])
DATABASES = "databases=5"
ARCHIVE, ACL_FILE = path("archive"), path("users.acl")


def shared_syncs(cluster, counter):
    """Write to several databases at once, and return a counter of node 1."""
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(connect(cluster.port(1), database)) for database in range(5)]
        for _ in range(50):
            for client in clients:
                client.send("SET", "overlap", 1, "PX", 1)
            for client in clients:
                if isinstance(error := client.read_inner(), Exception):
                    cluster.require_fault(error)
    return cluster.counter(1, counter)


def replace(k, verb, current):
    documents.add(300)
    rolling.replace(k, verb, current)
    documents.compare(cluster.port(k))


write_acl_file(ACL_FILE)
use_password(FILE_PASSWORD)
rolling = Rolling(os.environ[f"CLOCKWISE_RELEASE_{released}"], [
    DATABASES, *SMALL_BUFFERS, f"requirepass={FILE_PASSWORD}", f"aclfile={ACL_FILE}"])
cluster = rolling.cluster
every_type, catalog, documents = EveryType(cluster), Catalog(cluster), Documents(cluster)
leaderboards = Leaderboards(cluster)
rolling.loads += [every_type, catalog, leaderboards]
load = traffic = None
load_keys = []


@case
def the_release_compresses_values_and_begins_an_archive():
    documents.fill_runs()
    cluster.released_tool(cluster.port(1), "backup", ARCHIVE, "--incremental")


@case
def the_hold_keeps_the_protocol_while_all_nodes_are_upgraded():
    global load, traffic
    load, traffic = Load(cluster), Traffic(cluster)
    rolling.loads += [load, traffic]
    rolling.order(2, "hold")
    replace(1, "kill", True)
    eventually("finish names the old nodes",
               lambda: "node2 and node3 cannot speak" in cluster.clockwise(1, "upgrade", "finish")[1])
    replace(2, "stop", True)
    replace(3, "kill", True)
    rolling.protocol_is(lambda version: version == released)


@case
def a_majority_goes_back_to_the_release_and_forward_again():
    eventually("the replicas use the commit log", lambda: shared_syncs(cluster, "group_shared_log_syncs"))
    for current in (False, True):
        replace(1, "kill", current)
        replace(2, "stop", current)
    rolling.protocol_is(lambda version: version == released)
    for k in NODES:
        equal(re.findall(r".*journal.* (?:are missing|is gone).*", cluster.log(k)), [])


@case
def the_upgrade_ends_without_a_restart():
    before = [cluster.children(k) for k in NODES]
    rolling.order(3, "finish")
    rolling.protocol_is(lambda version: version > released)
    eventually("a journal uses the commit log", lambda: shared_syncs(cluster, "store_journal_shared_syncs"))
    documents.add(1500)
    rolling.check_state(2)
    equal([cluster.children(k) for k in NODES], before)
    load_keys.extend(load.stop())
    traffic.stop()
    for clients in (load, traffic):
        rolling.loads.remove(clients)
    equal(load.violations(), [])


@case
def the_archive_of_the_release_is_continued_and_restored():
    tool(cluster.port(1), "backup", "--incremental", ARCHIVE)
    target = Cluster(nodes=1, workers=1, options=["partitions=8", DATABASES, f"requirepass={Redis.password}"])
    tool(target.port(1), "restore", ARCHIVE)
    for data in (every_type, documents, leaderboards):
        data.compare(target.port(1))
    equal(catalog.wrong_code(target.port(1)), [])
    target.destroy()


@case
def a_compaction_and_a_crash_of_the_whole_cluster_lose_nothing():
    catalog.set_default_password(2)
    catalog.delete_user(3, "deleted-later")
    catalog.await_change()
    cluster.succeeds(1, "compact")
    for k in NODES:
        cluster.take_down(k, "kill")
    for k in NODES:
        cluster.bring_up(k, True)
    rolling.check_state(3)
    for k in NODES:
        documents.compare(cluster.port(k))
    with cluster.client(1) as client:
        for key in load_keys:
            key.get(client)
    traffic.compare()


@case
def the_release_refuses_the_upgraded_directory():
    rolling.check_release_refuses(1)


finish()
