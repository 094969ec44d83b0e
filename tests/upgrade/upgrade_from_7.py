#!/usr/bin/env python3
"""A rolling upgrade from release 0.3.0, which speaks protocol 7, and the way back, with sorted runs, half-converted
tables, field TTLs, users, functions and scripts. Every client logs in with a password that is in no file.

CLOCKWISE_RELEASE_7 names the release's source tree, with its programs in build/.
"""
import contextlib
import os
import random
import subprocess
import sys

sys.path += [os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "integration", folder)
             for folder in ("lib", "backup")]

from catalog import FILE_PASSWORD, Catalog, write_acl_file
from every_type import LATER, EveryType, expect
from features import Traffic
from lib import BUILD, Cluster, Redis, case, despite_deletions, equal, eventually, finish
from lib_backup import call, connect, path, run, same, tool, write
from lib_runs import conversions, row_files
from load import Key, Load
from mixed_cluster import NODES, use_password
from rolling import Rolling

RELEASED_PROTOCOL = 7
DATABASES = "databases=5"
BACKUP, ACL_FILE = path("release"), path("users.acl")
CONVERTED, HALF_CONVERTED = 1, 4  # linearizable databases
DOCUMENTS, ZEROS = 100, 3000
STAGES = {0: {"all", "part"}, CONVERTED: {"all"}, HALF_CONVERTED: {"part"}}


class Rows:
    """Tables that are large enough for sorted runs. A hash tag keeps keys of database 0 in one vnode."""

    def __init__(self):
        self.values = {database: {} for database in STAGES}
        self.random = random.Random(int(os.environ.get("SEED", 1)))

    def add(self, database, tag, count, size, zeros=0):
        values = self.values[database]
        added = {f"{{{tag}}}:{len(values) + i}": self.random.randbytes(size) + bytes(zeros) for i in range(count)}
        values.update(added)
        write(cluster.port(1), database, [("SET", *pair) for pair in added.items()])

    def add_until(self, stages, database, *rows):
        """Only a flush converts rows, so each addition waits for the flush of the one before."""
        def is_done():
            if has_stages(database, stages):
                return True
            before = {k: last_flush(k, database) for k in NODES}
            self.add(database, *rows)
            eventually("all nodes flush", lambda: all(last_flush(k, database) != before[k] for k in NODES))
        eventually(f"database {database} has {stages} of its rows in runs", is_done)

    def compare(self, port):
        """READONLY makes the node read its own replica."""
        for database, values in self.values.items():
            replies = run(port, database, [("READONLY",), *(("GET", key) for key in values)])
            same(dict(zip(values, replies[1:])), values)


class FieldTtls:
    """A hash in each kind of table. Checks change only the converted one, so that the other stays half converted."""
    FIELDS = [f"field{i}" for i in range(300)]

    def __init__(self):
        self.deadlines = {database: [-1] * len(self.FIELDS) for database in (CONVERTED, HALF_CONVERTED)}
        for database in self.deadlines:
            write(cluster.port(1), database, [("HSET", "fields", field, field) for field in (*self.FIELDS, "expired")])
            equal(call(cluster.port(1), database, "HPEXPIRE", "fields", 1, "FIELDS", 1, "expired"), [1])
            for i in range(0, len(self.FIELDS), 30):
                self.expire(1, database, i)

    def expire(self, k, database, i):
        equal(call(cluster.port(k), database, "HPEXPIREAT", "fields", LATER + i, "FIELDS", 1, self.FIELDS[i]), [1])
        self.deadlines[database][i] = LATER + i

    def compare(self, port):
        for database, deadlines in self.deadlines.items():
            expect(port, database, [
                (("HPEXPIRETIME", "fields", "FIELDS", len(self.FIELDS) + 1, *self.FIELDS, "expired"), [*deadlines, -2]),
                (("HMGET", "fields", *self.FIELDS), [field.encode() for field in self.FIELDS])])

    def check(self):
        for k in NODES:
            self.expire(k, CONVERTED, self.deadlines[CONVERTED].index(-1))
            self.compare(cluster.port(k))


class LongStrings:
    """Each node sets a string and patches an older one. The release cannot read extents."""

    def __init__(self):
        self.values = {}
        self.random = random.Random(int(os.environ.get("SEED", 1)))

    def check(self):
        for k in NODES:
            new = f"long:{len(self.values)}"
            self.values[new] = self.random.randbytes(40_000)
            old = self.random.choice(list(self.values))
            write(cluster.port(k), CONVERTED, [("SET", new, self.values[new]), ("SETRANGE", old, 0, "patch")])
            self.values[old] = b"patch" + self.values[old][5:]
            same(dict(zip(self.values, call(cluster.port(k), CONVERTED, "MGET", *self.values))), self.values)


class Leaderboard:
    """A sorted set of database 0 that becomes paged after the upgrade. Each node sends it a pipeline."""
    MEMBERS = 2000

    def __init__(self):
        self.round = 0
        call(cluster.port(1), 0, "ZADD", "leaderboard", *(word for i in range(self.MEMBERS) for word in (-1, i)))

    def check(self):
        for k in NODES:
            self.round += 1
            write(cluster.port(k), 0, [("ZADD", "leaderboard", self.round, i) for i in range(5)])
            expect(cluster.port(k), 0, [(("ZCARD", "leaderboard"), self.MEMBERS),
                                        (("ZCOUNT", "leaderboard", self.round, self.round), 5)])

    @staticmethod
    def try_new_features(k):
        with cluster.redis(k) as r:
            return r.pipeline([("ZADD", "leaderboard", "GT", "CH", 0, 99),
                               ("HSET", "outgrown", "a", bytes(1 << 20), "b", bytes(1 << 20))])


def has_stages(database, stages):
    return all(conversions(cluster.data_dir(k), database) == stages for k in NODES)


def last_flush(k, database):
    return despite_deletions(
        lambda: max((os.stat(file).st_mtime_ns for file in row_files(cluster.data_dir(k), database)), default=0))


def check_stages():
    for database, stages in STAGES.items():
        eventually(f"database {database} has {stages} of its rows in runs", lambda: has_stages(database, stages))


def shared_syncs(nodes):
    """Write to several databases at once, and count the syncs of shared logs on these nodes."""
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(connect(cluster.port(1), database)) for database in (1, 2, 3)]
        for _ in range(150):
            for client in clients:
                client.send("EVAL", "redis.call('SET', KEYS[1], 1) redis.call('DEL', KEYS[1])", 1, "overlap")
            for client in clients:
                if error := client.read_inner():
                    cluster.require_fault(error)
    return sum(cluster.counter(k, "group_shared_log_syncs") for k in nodes)


def check_slow_log():
    """Old and new nodes log a long script, whichever of them leads, and its reply has no trailer."""
    def is_logged(k):
        replies = run(cluster.port(k), CONVERTED, [("SLOWLOG", "RESET"), ("EVAL", "for i = 1, 1e7 do end return 7", 0)])
        equal(replies[1], 7)
        return any(entry[3][0] == b"eval" for entry in call(cluster.port(k), CONVERTED, "SLOWLOG", "GET", -1))
    for k in NODES:
        eventually(f"node {k} logs the script", lambda: is_logged(k))


def replace(k, verb, current):
    """The node misses a change of users and functions, and starts on half-converted tables."""
    cluster.take_down(k, verb)
    check_stages()
    rolling.write_dataset(min(cluster.running))
    catalog.change(min(cluster.running))
    cluster.bring_up(k, current)
    rolling.check_state(k)
    rows.compare(cluster.port(k))


write_acl_file(ACL_FILE)
use_password(FILE_PASSWORD)
rolling = Rolling(os.environ["CLOCKWISE_RELEASE_7"], [
    DATABASES, "write_buffer_total=2mb", "segment_size=1mb", "flush_age=100ms", "change_retention=0",
    f"requirepass={FILE_PASSWORD}", f"aclfile={ACL_FILE}"])
cluster = rolling.cluster
every_type, catalog, field_ttls, rows = EveryType(cluster), Catalog(cluster), FieldTtls(), Rows()
rolling.loads += [every_type, catalog, field_ttls, LongStrings(), Leaderboard()]
Key.reads_first = True
load = traffic = None
load_keys = []


@case
def the_release_has_converted_and_half_converted_tables_in_both_engines():
    # The vnode of "large" stays a B-tree, because its values have pages of their own.
    for database, tag in (0, "converted"), (0, "large"), (CONVERTED, "converted"):
        rows.add(database, tag, DOCUMENTS, 500, ZEROS)
    rows.add_until({"all"}, 0, "converted", 800, 500)
    # A vnode converts 1 KiB for each row that it flushes. So the large rows outlast the load of the upgrade.
    rows.add(0, "half", 400, 10_000)
    rows.add(0, "half", 900, 1500)
    rows.add_until({"all"}, CONVERTED, "converted", 800, 1500)
    # A group starts at 4 MiB, and each flush converts a part that depends on write_buffer_total.
    rows.add(HALF_CONVERTED, "half", 700, 4000)
    rows.add_until({"part"}, HALF_CONVERTED, "half", 50, 4000)
    check_stages()


@case
def the_backup_of_the_release_is_verified_and_restored():
    cluster.released_tool(cluster.port(1), "backup", BACKUP)
    tool(1, "backup", "--verify", BACKUP, says="verified")
    target = Cluster(nodes=1, workers=1, options=["partitions=8", DATABASES, f"requirepass={Redis.password}"])
    tool(target.port(1), "restore", BACKUP)
    for data in (every_type, field_ttls, rows):
        data.compare(target.port(1))
    equal(catalog.wrong_code(target.port(1)), [])
    target.destroy()


@case
def users_and_functions_change_through_old_and_new_nodes():
    global load, traffic
    load, traffic = Load(cluster), Traffic(cluster)
    rolling.loads += [load, traffic]
    rolling.write_dataset(1)
    replace(1, "kill", True)
    replace(2, "stop", True)
    rolling.protocol_is(lambda version: version == RELEASED_PROTOCOL)
    check_slow_log()
    best_score, growth = map(str, Leaderboard.try_new_features(1))
    assert "protocol 8" in best_score and growth.startswith("ERR value exceeds"), (best_score, growth)


@case
def a_node_goes_back_while_one_member_is_old():
    equal(shared_syncs((1, 2)), 0)
    replace(1, "kill", False)
    replace(3, "kill", True)
    rolling.protocol_is(lambda version: version == RELEASED_PROTOCOL)


@case
def the_cluster_moves_to_the_new_protocol_with_its_last_node():
    replace(1, "stop", True)
    rolling.protocol_is(lambda version: version > RELEASED_PROTOCOL)
    catalog.compare()
    rolling.check_state(2)
    equal(Leaderboard.try_new_features(1), [1, 2])
    check_slow_log()


@case
def users_and_functions_of_the_release_are_withdrawn_after_the_upgrade():
    load_keys.extend(load.stop())
    traffic.stop()
    for clients in (load, traffic):
        rolling.loads.remove(clients)
    equal(load.violations(), [])
    catalog.set_default_password(2)
    catalog.delete_user(3, "deleted-later")
    catalog.set_user(1, "created")
    catalog.delete_library(2, "deleted_later")
    catalog.await_change()


@case
def the_new_build_completes_the_conversions():
    rows.add_until({"all"}, 0, "half", 2000, 10)
    rows.add_until({"all"}, HALF_CONVERTED, "half", 500, 1500)


@case
def a_compaction_compresses_the_values_of_the_release():
    def saved_bytes(database):
        with cluster.redis(1) as r:
            fields = dict(pair.split("=") for pair in r.info("databases")[f"database{database}"].split(","))
        return int(fields["uncompressed_bytes"]) - int(fields["stored_bytes"])
    subprocess.run([os.path.join(BUILD, "clockwise"), "-p", str(cluster.port(1)), "compact"], stdout=subprocess.DEVNULL,
                   check=True)
    for database, tags in (0, 2), (CONVERTED, 1):
        eventually("the zeros take no space", lambda: saved_bytes(database) > 0.9 * tags * DOCUMENTS * ZEROS)
    rows.compare(cluster.port(1))


@case
def a_crash_of_the_whole_cluster_loses_nothing_and_brings_no_user_or_password_back():
    before = shared_syncs(NODES)
    eventually("a worker syncs a shared log", lambda: shared_syncs(NODES) > before)
    for k in NODES:
        cluster.take_down(k, "kill")
    for k in NODES:
        cluster.bring_up(k, True)
    cluster.settle()
    catalog.compare()
    rolling.check_state(3)
    for k in NODES:
        rows.compare(cluster.port(k))
    with cluster.client(1) as client:
        for key in load_keys:
            key.get(client)
    traffic.compare()


@case
def the_release_refuses_the_upgraded_directory():
    rolling.check_release_refuses(1)


finish()
