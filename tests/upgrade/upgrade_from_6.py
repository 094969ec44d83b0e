#!/usr/bin/env python3
"""A rolling upgrade from release 0.2.0, which speaks protocol 6, and the way back, with shards, a cache and a second
data centre. Another cluster is upgraded in the middle of a commit across shards and of a split. A third has
files that are large enough for sorted runs.

CLOCKWISE_RELEASE_6 names the release's source tree, with its programs in build/.
"""
import os
import signal
import subprocess
import sys
from pathlib import Path

sys.path += [os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "integration", folder)
             for folder in ("lib", "backup", "shards")]

from every_type import KEPT, Coordination, EveryType
from features import Traffic
from lib import BUILD, Cluster, NoAnswer, case, despite_deletions, equal, eventually, finish, kill
from lib_backup import call, connect, contents, path, run, same, shard, tool, write
from lib_runs import row_files, run_bytes
from lib_shard_admin import replicas
from lib_shard_clients import Teller
from lib_shards import keys
from mixed_cluster import NODES, MixedCluster
from rolling import Rolling

RELEASE = os.environ["CLOCKWISE_RELEASE_6"]
RELEASED_PROTOCOL = 6
PINNED = [f"protocol_max={RELEASED_PROTOCOL}"]
DATABASES = "databases=5"
CACHE, MAXMEMORY, PAGE = 4, 1 << 20, bytes(2000)
REMOTE = 4  # the only node of the second data centre
BACKUP = path("release")

rolling = Rolling(RELEASE, [DATABASES, "datacenter=east"])
cluster = rolling.cluster
every_type = EveryType(cluster)
rolling.loads += [every_type, Coordination(cluster)]
WEST = ["datacenter=west", "n=1", "r=1", "w=1",
        "seeds=" + ", ".join(f"127.0.0.1:{cluster.port(k) + 10000}" for k in (REMOTE, *NODES))]
transfers = traffic = None


def succeeds(k, *words):
    line = [os.path.join(BUILD, "clockwise"), "-p", str(cluster.port(k)), *map(str, words)]
    eventually(f"clockwise {words}", lambda: subprocess.run(line, capture_output=True).returncode == 0)


class Transfers:
    """Transactions across the shards of database 1, through every node of its home."""

    def __init__(self):
        self.tellers = [Teller(cluster, k) for k in NODES]

    def check(self):
        for teller in self.tellers:
            teller.advance()

    def stop(self):
        self.check()
        for teller in self.tellers:
            teller.stopping.set()
            teller.join()


class Cache:
    """Each check writes twice maxmemory."""

    def __init__(self):
        self.rounds = 0
        equal(call(cluster.port(1), CACHE, "CONFIG", "SET", "maxmemory", MAXMEMORY, "maxmemory-policy", "allkeys-lru"),
              "OK")

    def check(self):
        self.rounds += 1
        port = cluster.port(NODES[self.rounds % len(NODES)])
        write(port, CACHE, [("SET", f"page:{self.rounds}:{i}", PAGE) for i in range(2 * MAXMEMORY // len(PAGE))])
        eventually("the cache is about full",
                   lambda: MAXMEMORY / 2 < call(port, CACHE, "DBSIZE") * len(PAGE) <= MAXMEMORY)


class West:
    """Database 0 is shipped both ways, and the standby of database 1 follows."""

    def __init__(self):
        self.rounds = 0

    def check(self):
        self.rounds += 1
        for source, target in ((1, REMOTE), (REMOTE, 1)):
            write(cluster.port(source), 0, [("SET", f"from:{source}", self.rounds)])
            eventually(f"node {target} has the write",
                       lambda: call(cluster.port(target), 0, "GET", f"from:{source}") == b"%d" % self.rounds)
        write(cluster.port(REMOTE), 1, [("MSET", *(word for key in keys(f"west{self.rounds}") for word in (key, 1)))])
        eventually("the standby has every key", lambda: call(cluster.port(1), 1, "DBSIZE") == sum(
            replica["keys"] for replica in replicas(cluster, REMOTE, 1)))


def replace_remote(current, options=()):
    cluster.take_down(REMOTE, "kill")
    cluster.bring_up(REMOTE, current, [*WEST, *options])
    rolling.check_state(1)


@case
def the_release_runs_shards_a_cache_and_two_data_centres():
    global transfers, traffic
    for database, count in ((1, 2), (KEPT, 4), (CACHE, 2)):
        shard(cluster.port(1), database, count)
    cluster.run("add", "--no-wait", *(f"--option={option}" for option in WEST))
    cluster.build[REMOTE] = cluster.released_build
    succeeds(1, "cluster", "join-datacenter", "west")
    succeeds(1, "cluster", "commit", cluster.admin(1, "plan")["plan"])
    succeeds(1, "database", "place", 1, "--home", "east", "--survive", "zone", "--replicas-in", "west")
    transfers, traffic = Transfers(), Traffic(cluster)
    rolling.loads += [transfers, traffic, Cache(), West()]
    rolling.check_state(1)


@case
def the_backup_of_the_release_is_verified_and_restored():
    cluster.released_tool(cluster.port(1), "backup", BACKUP)
    tool(1, "backup", "--verify", BACKUP, says="verified")
    target = Cluster(nodes=1, workers=1, options=["partitions=8", DATABASES])
    tool(target.port(1), "restore", BACKUP)
    every_type.compare(target.port(1))
    target.destroy()


@case
def a_database_splits_while_both_builds_run():
    rolling.replace(1, "kill", True)
    shard(cluster.port(1), 1, 4)
    rolling.check_state(1)


def node2_votes_everywhere():
    for group in cluster.admin(1, "status")["groups"]:
        seats = [(member["name"], member["role"], member["state"]) for member in group["members"]]
        if ("node2", "voter", "ok") not in seats or group["state"] != "ok":
            raise NoAnswer(f"a group is {group['state']}: {seats}")
    return True


@case
def a_seed_node_that_has_lost_its_disk_returns_with_the_new_build():
    cluster.take_down(2, "stop")
    cluster.run("wipe", 2)
    cluster.bring_up(2, True)
    eventually("it votes in every group", node2_votes_everywhere)
    rolling.check_state(2)


@case
def the_protocol_waits_for_the_other_data_centre():
    rolling.replace(3, "stop", True)
    rolling.protocol_is(lambda version: version == RELEASED_PROTOCOL)


@case
def with_protocol_max_on_the_last_node_a_majority_can_go_back():
    replace_remote(True, PINNED)
    for current in (False, True):
        rolling.replace(2, "kill", current)
        rolling.replace(3, "stop", current)


@case
def the_cluster_moves_to_the_new_protocol_and_raises_its_minimum_and_keeps_its_placement():
    replace_remote(True)
    rolling.protocol_is(lambda version: version > RELEASED_PROTOCOL)
    rolling.check_state(2)
    equal({cluster.admin(k, "status")["protocol_min"] for k in (*NODES, REMOTE)}, {cluster.protocol(1)})
    equal({replica["database"] for replica in cluster.dump(REMOTE)["groups"]}, {1})


@case
def an_upgraded_node_opens_no_replica_port():
    with cluster.redis(1) as r:
        equal(r("CONFIG", "GET", "replica_port")[1], b"0")
        equal(r("SENTINEL", "REPLICAS", "mymaster"), [])


@case
def everything_survives_a_crash_of_the_whole_upgraded_cluster():
    for load in (transfers, traffic):
        load.stop()
        rolling.loads.remove(load)
    before = contents(cluster.port(1), 1)
    for k in (*NODES, REMOTE):
        cluster.take_down(k, "kill")
    for k in (*NODES, REMOTE):
        cluster.bring_up(k, True, WEST if k == REMOTE else ())
    same(contents(cluster.port(2), 1), before)
    rolling.check_state(3)
    traffic.compare()


cluster.run("down")
# A leader must outlast the pause of its followers, and a copy the staging of the transaction.
cluster = MixedCluster(RELEASE, ["partitions=8", "databases=3", "election_timeout=10s", "request_timeout=60s",
                                 "script_timeout=60s", "split_bandwidth=1mb"])
PAIR = keys("prepared", 2)
# It holds its locks for a while before it commits.
SLOW_WRITE = """redis.log(redis.LOG_WARNING, 'the keys are locked') for i = 1, 3e8 do end
                redis.call('HSET', KEYS[1], 'a', 1) redis.call('RPUSH', KEYS[2], unpack(ARGV))"""
PAGES = {f"page:{i}": b"%05d" % i * 10_000 for i in range(600)}


def home_leader():
    """The node that leads shard 0 of database 1, and its replica."""
    return eventually("a leader", lambda: next(((k, replica) for k in NODES for replica in replicas(cluster, k, 1)
                                                if (replica["shard"], replica["role"]) == (0, "leader")), None))


def has_logged_commit(k):
    """Only the commit names the key. The script's request is not logged."""
    folder = Path(cluster.data_dir(k), "groups", "1")
    return despite_deletions(
        lambda: any(PAIR[0].encode() in file.read_bytes() for file in folder.rglob("*") if file.is_file()))


@case
def the_release_crashes_with_a_prepared_transaction_and_a_split_in_progress():
    shard(cluster.port(1), 1, 2)
    write(cluster.port(1), 2, [("SET", *pair) for pair in PAGES.items()])
    succeeds(1, "wait")
    with connect(cluster.port(1), 2) as operator:
        operator.send("CW.SHARD", 2)
        eventually("a copy has begun", lambda: any(replica["has_copy"] for replica in replicas(cluster, 1, 2)))
    leader, home = home_leader()
    followers = [k for k in NODES if k != leader]
    with connect(cluster.port(leader), 1) as client:
        workers = [cluster.children(k)[f"worker-{home['worker']}"] for k in followers]
        client.send("EVALSHA", client("SCRIPT", "LOAD", SLOW_WRITE), 2, *PAIR, *range(5000))
        eventually("the script runs", lambda: "the keys are locked" in cluster.log(leader))
        for pid in workers:
            kill(pid, signal.SIGSTOP)
        # The home logs the commit only after the other shard has prepared, and now lacks a majority for it.
        eventually("the home has logged the commit", lambda: has_logged_commit(leader))
        equal([replica["keys"] for replica in replicas(cluster, leader, 1)], [0, 0])
        assert replicas(cluster, leader, 2)[0]["has_split_goal"]
        for k in (*followers, leader):
            cluster.take_down(k, "kill")
    # Of the first two, only the old leader can be elected. So the commit survives.
    for k in (leader, *followers):
        cluster.bring_up(k, True, ["election_timeout=500ms", "split_bandwidth=1gb"])
        if k == followers[0]:
            call(cluster.port(k), 1, "EXISTS", PAIR[0])


@case
def the_new_build_completes_the_transaction():
    equal(call(cluster.port(1), 1, "HGET", PAIR[0], "a"), b"1")
    equal(call(cluster.port(2), 1, "LRANGE", PAIR[1], 0, -1), [b"%d" % i for i in range(5000)])


@case
def the_new_build_completes_the_split():
    eventually("database 2 has two shards", lambda: call(cluster.port(1), 2, "CW.SHARD")[0] == 2)
    same(dict(zip(PAGES, call(cluster.port(2), 2, "MGET", *PAGES))), PAGES)
    equal(call(cluster.port(3), 2, "DBSIZE"), len(PAGES))


cluster.run("down")
cluster = MixedCluster(RELEASE, ["partitions=8", "databases=2", "write_buffer_total=8mb", "flush_age=200ms",
                                 "segment_size=1mb", "change_retention=0", "request_timeout=60s"])
ROW_KEYS = [f"row:{i}" for i in range(8000)]
rows = {0: {}, 1: {}}


def write_rows(step, databases=(0, 1)):
    for database in databases:
        changed = {key: os.urandom(1500) for key in ROW_KEYS[::step]}
        rows[database].update(changed)
        write(cluster.port(1), database, [("SET", *pair) for pair in changed.items()])


def flush_rows(step):
    """After the upgrade, the compaction would also convert every file."""
    write_rows(step)
    succeeds(1, "compact")


def compare_rows():
    for database, expected in rows.items():
        same(dict(zip(ROW_KEYS, run(cluster.port(1), database, [("GET", key) for key in ROW_KEYS]))), expected)


def has_runs():
    return [run_bytes(cluster.data_dir(1), database) > 0 for database in (0, 1)]


def restart(k, current):
    cluster.take_down(k, "kill")
    cluster.bring_up(k, current)
    cluster.settle()


@case
def large_files_get_no_runs_while_a_node_can_roll_back():
    flush_rows(1)
    restart(1, True)
    flush_rows(3)
    equal(has_runs(), [False, False])
    restart(1, False)
    compare_rows()


FIELDS = [f"field{i}" for i in range(1000)]
NEW_COMMANDS = [("HEXPIREAT", "hash", 4 * 10**9, "FIELDS", 1, FIELDS[500]),
                ("FUNCTION", "LOAD", "REPLACE",
                 "#!lua name=one\nredis.register_function('one', function() return 1 end)")]


@case
def field_ttls_and_functions_wait_for_the_new_protocol():
    write(cluster.port(1), 1, [("HSET", "hash", field, field) for field in FIELDS])
    restart(1, True)
    with connect(cluster.port(1), 1) as r:
        for reply in r.pipeline(NEW_COMMANDS):
            assert "protocol 7" in str(reply), reply


def release_refuses(database):
    def files():
        return {file: Path(file).read_bytes() for file in row_files(cluster.data_dir(1), database)}

    cluster.take_down(1, "stop")
    before, logged = files(), len(cluster.log(1))
    cluster.build[1] = cluster.released_build
    cluster.run("start", 1, "--no-wait")
    eventually("the release says why", lambda: "run the build that wrote it" in cluster.log(1)[logged:])
    cluster.take_down(1, "stop")
    same(files(), before)
    cluster.bring_up(1, True)
    compare_rows()
    equal(list(Path(cluster.data_dir(1)).glob("quarantine/*")), [])


@case
def after_the_upgrade_writes_convert_a_replica_which_the_release_then_leaves_alone():
    for k in NODES:
        restart(k, True)
    eventually("the new protocol", lambda: cluster.protocol(1) > RELEASED_PROTOCOL)
    write_rows(3, [1])
    eventually("the replica has runs", lambda: has_runs()[1])
    equal(has_runs(), [False, True])
    release_refuses(1)


@case
def writes_convert_vnodes_which_the_release_then_leaves_alone():
    write_rows(3, [0])
    eventually("the vnodes have runs", lambda: has_runs() == [True, True])
    release_refuses(0)


@case
def a_hash_of_the_release_gets_a_field_ttl_and_functions_run():
    write(cluster.port(1), 1, NEW_COMMANDS)
    equal(call(cluster.port(2), 1, "HEXPIRETIME", "hash", "FIELDS", 2, *FIELDS[499:501]), [-1, 4 * 10**9])
    equal(sorted(call(cluster.port(2), 1, "HKEYS", "hash")), sorted(field.encode() for field in FIELDS))
    equal(call(cluster.port(1), 1, "FCALL", "one", 0), 1)


finish()
