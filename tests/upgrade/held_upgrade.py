"""A held upgrade under load, the way back, and its end without a restart. The data includes compressed values, users
and an archive. It suits the releases from 0.4.0 on."""
import contextlib
import os
import random
import re
import subprocess

from catalog import FILE_PASSWORD, Catalog, write_acl_file
from every_type import EveryType
from features import Traffic
from lib import BUILD, Cluster, Redis, case, equal, eventually, finish
from lib_backup import connect, path, run, same, tool, write
from lib_runs import conversions
from load import Key, Load
from mixed_cluster import NODES, use_password
from rolling import Rolling

PROTOCOL_UPGRADE_HOLD = PROTOCOL_COMMIT_LOG = 9
DATABASES = "databases=5"
ARCHIVE, ACL_FILE = path("archive"), path("users.acl")


class Documents:
    """Values that compress, in sorted runs of both engines. The hash tag keeps them in one vnode."""
    DATABASES = (0, 4)

    def __init__(self, cluster):
        self.cluster = cluster
        self.values = {}
        self.random = random.Random(int(os.environ.get("SEED", 1)))

    def add(self, count):
        added = {f"{{document}}:{len(self.values) + i}": self.random.randbytes(200) * self.random.randrange(3, 15)
                 for i in range(count)}
        self.values.update(added)
        for database in self.DATABASES:
            write(self.cluster.port(1), database, [("SET", *pair) for pair in added.items()])

    def are_in_runs(self):
        return all("all" in conversions(self.cluster.data_dir(k), database)
                   for k in NODES for database in self.DATABASES)

    def compare(self, port):
        """READONLY makes the node read its own replica."""
        for database in self.DATABASES:
            keys, _, *values = run(port, database, [("KEYS", "{document}:*"), ("READONLY",),
                                                    *(("GET", key) for key in self.values)])
            equal({key.decode() for key in keys} ^ set(self.values), set())
            same(dict(zip(self.values, values)), self.values)


class Leaderboards:
    """Sorted sets of database 0. The upgrade pages the small one, and gives the large one smaller pages."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.random = random.Random(int(os.environ.get("SEED", 1)))
        self.scores = {f"leaderboard:{size}": [0] * size for size in (200, 3000)}
        for key, scores in self.scores.items():
            self.change(1, key, len(scores))

    def change(self, k, key, count):
        scores = self.scores[key]
        members = self.random.sample(range(len(scores)), count)
        for member in members:
            scores[member] = self.random.randrange(1000)
        write(self.cluster.port(k), 0,
              [("ZADD", key, *(word for member in members for word in (scores[member], member)))])

    def check(self):
        for k in NODES:
            for key in self.scores:
                self.change(k, key, 20)
            self.compare(self.cluster.port(k))

    def compare(self, port):
        for key, scores in self.scores.items():
            ranked = sorted((score, b"%d" % member) for member, score in enumerate(scores))
            equal(run(port, 0, [("ZRANGE", key, 0, -1)]), [[member for _, member in ranked]])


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


def main(released):
    """Upgrade from the release with this protocol. CLOCKWISE_RELEASE_<protocol> names its source tree, with its
    programs in build/."""
    def replace(k, verb, current):
        documents.add(300)
        rolling.replace(k, verb, current)
        documents.compare(cluster.port(k))

    write_acl_file(ACL_FILE)
    use_password(FILE_PASSWORD)
    rolling = Rolling(os.environ[f"CLOCKWISE_RELEASE_{released}"], [
        DATABASES, "write_buffer_total=2mb", "segment_size=1mb", "flush_age=100ms", "change_retention=0",
        f"requirepass={FILE_PASSWORD}", f"aclfile={ACL_FILE}"])
    cluster = rolling.cluster
    every_type, catalog, documents = EveryType(cluster), Catalog(cluster), Documents(cluster)
    leaderboards = Leaderboards(cluster)
    rolling.loads += [every_type, catalog, leaderboards]
    Key.reads_first = True
    load = traffic = None
    load_keys = []

    @case
    def the_release_compresses_values_and_begins_an_archive():
        eventually("the documents are in runs", lambda: documents.are_in_runs() or documents.add(500))
        cluster.released_tool(cluster.port(1), "backup", ARCHIVE, "--incremental")

    @case
    def the_hold_keeps_the_protocol_while_all_nodes_are_upgraded():
        nonlocal load, traffic
        load, traffic = Load(cluster), Traffic(cluster)
        rolling.loads += [load, traffic]
        if released >= PROTOCOL_UPGRADE_HOLD:
            rolling.order(2, "hold")
        replace(1, "kill", True)
        if released < PROTOCOL_UPGRADE_HOLD:
            rolling.order(1, "hold")
        eventually("finish names the old nodes",
                   lambda: "node2 and node3 cannot speak" in cluster.clockwise(1, "upgrade", "finish")[1])
        replace(2, "stop", True)
        replace(3, "kill", True)
        rolling.protocol_is(lambda version: version == released)

    @case
    def a_majority_goes_back_to_the_release_and_forward_again():
        eventually("the replicas use the commit log", lambda: shared_syncs(cluster, "group_shared_log_syncs"))
        if released < PROTOCOL_COMMIT_LOG:
            equal(shared_syncs(cluster, "store_journal_shared_syncs"), 0)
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
        subprocess.run([os.path.join(BUILD, "clockwise"), "-p", str(cluster.port(1)), "compact"],
                       stdout=subprocess.DEVNULL, check=True)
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
