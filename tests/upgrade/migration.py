"""A release writes data and is killed. The current build migrates its directories, and restores its backups.

Usage: migration.py PROTOCOL. CLOCKWISE_RELEASE_<PROTOCOL> names the release's sources, with its programs in build/.
A release that speaks the oldest protocol of this build is held one protocol below it.
"""
import hashlib
import json
import os
import subprocess
import sys
from pathlib import Path

sys.path += [os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "integration", folder)
             for folder in ("lib", "backup", "shards")]

import unfinished
from catalog import FILE_PASSWORD, Catalog, write_acl_file
from dataset import Dataset
from every_type import CHANGED, KEPT, SHA, Coordination, EveryType
from features import Values
from layouts import SMALL_BUFFERS, Documents, FieldTtls, Leaderboards, LongStrings, OrderedHash, Rows, SmallCollections
from lib import BUILD, PATIENCE_S, Cluster, Redis, case, equal, eventually, finish
from lib_backup import call, contents, path, run, same, shard, tool, write
from lib_shard_admin import replicas
from mixed_cluster import NODES, MixedCluster, use_password
from rolling import Rolling

OLDEST = 9  # PROTOCOL_OLDEST
# The first protocol with each feature.
GROUPS, BACKUPS, SHARDS, DATACENTERS, CATALOG, RUNS, DEGRADED_NODES, ARCHIVES = 3, 3, 6, 6, 7, 7, 7, 8
# By protocol: the options, and the data besides the strings of database 0.
RELEASES = {
    2: ([], []),
    3: ([], [EveryType, Leaderboards, OrderedHash, LongStrings, SmallCollections]),
    4: ([], [EveryType, Leaderboards, OrderedHash, LongStrings, SmallCollections, Coordination]),
    5: ([], [EveryType, Leaderboards, OrderedHash, LongStrings, SmallCollections, Coordination]),
    6: (SMALL_BUFFERS[:3], [EveryType, Leaderboards, OrderedHash, LongStrings, Coordination, Documents]),
    7: (SMALL_BUFFERS, [EveryType, Leaderboards, OrderedHash, LongStrings, Catalog, FieldTtls, Rows]),
    8: (SMALL_BUFFERS, [EveryType, Leaderboards, OrderedHash, LongStrings, Catalog, FieldTtls, Documents]),
}

released = int(sys.argv[1])
protocol = min(released, OLDEST - 1)
RELEASE = os.environ[f"CLOCKWISE_RELEASE_{released}"]
LIMIT = [f"protocol_max={protocol}"] if released >= OLDEST else []
BACKUP, ARCHIVE, ACL_FILE = path("backup"), path("archive"), path("users.acl")
REMOTE = 4  # the only node of the second data centre
DATABASES = "databases=5"

options, kinds = RELEASES[protocol]
write_acl_file(ACL_FILE)
if protocol >= GROUPS:
    options = [*options, DATABASES, f"aclfile={ACL_FILE}"]
if protocol >= DATACENTERS:
    options += ["datacenter=east"]
if protocol >= CATALOG:
    options += [f"requirepass={FILE_PASSWORD}"]
    use_password(FILE_PASSWORD)
rolling = Rolling(RELEASE, [*options, *LIMIT])
cluster = rolling.cluster
WEST = ["datacenter=west", "n=1", "r=1", "w=1",
        "seeds=" + ", ".join(f"127.0.0.1:{cluster.port(k) + 10000}" for k in (REMOTE, *NODES))]
data = {}  # by class


class West:
    """Database 0 is shipped both ways, and the standby of database 3 follows."""

    def __init__(self):
        self.rounds = 0
        cluster.run("add", "--no-wait", *(f"--option={option}" for option in WEST))
        cluster.build[REMOTE] = cluster.released_build
        cluster.succeeds(1, "cluster", "join-datacenter", "west")
        cluster.succeeds(1, "cluster", "commit", cluster.admin(1, "plan")["plan"])
        cluster.succeeds(1, "database", "place", CHANGED, "--home", "east", "--survive", "zone",
                         "--replicas-in", "west")
        cluster.succeeds(1, "wait")
        self.check()

    def check(self):
        self.rounds += 1
        for source, target in ((1, REMOTE), (REMOTE, 1)):
            write(cluster.port(source), 0, [("SET", f"from:{source}", self.rounds)])
            eventually(f"node {target} has the write",
                       lambda: call(cluster.port(target), 0, "GET", f"from:{source}") == b"%d" % self.rounds)
        write(cluster.port(REMOTE), CHANGED, [("SET", f"west:{self.rounds}", 1)])
        eventually("the standby has every key", lambda: call(cluster.port(1), CHANGED, "DBSIZE") == sum(
            replica["keys"] for replica in replicas(cluster, REMOTE, CHANGED)))


def case_if(applies):
    return case if applies else lambda function: None


def replace_limit_by_hold(nodes):
    """The hold is stored in the directories. The current build refuses the limit in the configuration."""
    if not LIMIT:
        return
    eventually("all members confirm the hold", lambda: nodes.clockwise(1, "upgrade", "hold")[0] == 0)
    settings = Path(nodes.dir, "cluster.json")
    info = json.loads(settings.read_text())
    info["options"].remove(*LIMIT)
    settings.write_text(json.dumps(info))
    for conf in Path(nodes.dir).glob("*/node.conf"):
        conf.write_text(conf.read_text().replace(f"protocol_max = {protocol}", ""))


def files(k):
    return {file: (file.stat().st_mtime_ns, file.is_file() and hashlib.sha1(file.read_bytes()).digest())
            for file in (Path(cluster.data_dir(k)), *Path(cluster.data_dir(k)).rglob("*"))}


def fails_to_start(k, status, *texts):
    done = subprocess.run([Path(BUILD, "clockwised"), "-c", Path(cluster.dir, str(k), "node.conf")],
                          capture_output=True, text=True, timeout=PATIENCE_S)
    assert done.returncode == status and all(text in done.stderr for text in texts), done


def check_refusal(k, *texts):
    before = files(k)
    fails_to_start(k, 78, f"runs protocol {protocol}", "Nothing was changed", "stop all nodes", *texts)
    same(files(k), before)


def check_restore(backup):
    login = [f"requirepass={Redis.password}"] if Redis.password else []
    target = Cluster(nodes=1, workers=1, options=["partitions=8", DATABASES, *login])
    tool(target.port(1), "backup", "--verify", backup)
    tool(target.port(1), "restore", backup)
    with target.redis(1) as client:
        client("HELLO", 3)
        rolling.datasets[0].compare(client)
    for kind, stored in data.items():
        if kind is Catalog:
            equal(stored.wrong_code(target.port(1)), [])
        elif kind is not Coordination:
            stored.compare(target.port(1))
    equal(call(target.port(1), 1, "SCRIPT", "EXISTS", SHA), [1], "a script of another database:")
    target.destroy()


@case
def the_release_writes_data_of_every_kind():
    cluster.settle()
    rolling.write_dataset(1)
    data.update((kind, kind(cluster)) for kind in kinds)
    rolling.loads += data.values()
    if Documents in data and protocol >= RUNS:
        data[Documents].fill_runs()
    if protocol >= SHARDS:
        shard(cluster.port(1), KEPT, 4)
    if protocol >= DATACENTERS:
        rolling.loads.append(West())
    replace_limit_by_hold(cluster)
    rolling.protocol_is(lambda version: version == protocol)


@case_if(protocol >= BACKUPS)
def its_backup_is_restored():
    tool(cluster.port(1), "backup", BACKUP, status=1, says="use the clockwise of its release")
    cluster.released_tool(cluster.port(1), "backup", BACKUP)
    check_restore(BACKUP)


@case_if(protocol >= ARCHIVES)
def its_archive_is_restored():
    cluster.released_tool(cluster.port(1), "backup", ARCHIVE, "--incremental")
    data[Documents].add(100)
    cluster.released_tool(cluster.port(1), "backup", ARCHIVE, "--incremental")
    check_restore(ARCHIVE)


@case
def a_node_changes_nothing_while_an_old_member_runs():
    cluster.take_down(3, "kill")
    check_refusal(3)


@case
def the_release_is_killed_with_hints():
    rolling.write_dataset(1)
    eventually("node 1 holds hints for node 3", lambda: cluster.counter(1, "hints_pending") > 0)
    for k in (1, 2):
        cluster.take_down(k, "kill")


@case_if(protocol >= DATACENTERS)
def an_old_member_in_another_data_centre_counts_too():
    check_refusal(1, f"node{REMOTE} at")
    cluster.take_down(REMOTE, "kill")


@case_if(protocol == CATALOG)
def the_backup_of_a_directory_says_that_it_has_only_the_changed_users():
    tool(1, "backup", "--allow-partial", "--data-dir", cluster.data_dir(1), path("directory"),
         says="lacks the users that only requirepass")


@case
def a_migration_that_fails_at_its_last_step_is_repeated():
    obstacle = Path(cluster.data_dir(1), "protocol.tmp")
    obstacle.mkdir()
    fails_to_start(1, 1, "cannot migrate")
    obstacle.rmdir()
    cluster.bring_up(1, True)
    assert f"is migrated to protocol {OLDEST}" in cluster.log(1)
    eventually("node 1 finds its hints", lambda: cluster.counter(1, "hints_pending") > 0)


@case
def the_migrated_cluster_has_all_data_and_reaches_the_newest_protocol():
    for k in (2, 3):
        cluster.bring_up(k, True)
    if protocol >= DATACENTERS:
        cluster.bring_up(REMOTE, True, WEST)
    rolling.protocol_is(lambda version: version > OLDEST)
    eventually("node 1 delivers hints", lambda: cluster.counter(1, "hints_delivered") > 0)
    cluster.succeeds(1, "wait")
    rolling.loads.append(Values(cluster))
    rolling.check_state(3)
    rolling.compare("R", len(NODES))


@case_if(GROUPS <= protocol < CATALOG)
def the_users_of_the_file_and_the_scripts_of_the_rows_belong_to_the_cluster():
    equal(run(cluster.port(2), 0, [("AUTH", "untouched", "in-file"), ("GET", "untouched:key")]), ["OK", None])
    eventually("another database knows the script", lambda: call(cluster.port(3), 1, "SCRIPT", "EXISTS", SHA) == [1])


@case_if(protocol >= ARCHIVES)
def the_archive_is_continued():
    tool(cluster.port(1), "backup", "--incremental", ARCHIVE)
    check_restore(ARCHIVE)


@case_if(protocol >= GROUPS)
def the_old_layouts_are_converted_and_split():
    if Coordination in data:
        data[Coordination].revoke()
    if Documents in data:
        data[Documents].fill_runs()
    for kind in data.keys() & {Rows, SmallCollections}:
        data[kind].finish()
    before = contents(cluster.port(1), KEPT)
    shard(cluster.port(1), KEPT, 8)
    same(contents(cluster.port(2), KEPT), before)
    data[EveryType].check()


@case_if(GROUPS <= protocol < CATALOG)
def a_flushed_script_of_the_rows_does_not_return_with_a_later_backup():
    write(cluster.port(1), 0, [("SCRIPT", "FLUSH")])
    tool(cluster.port(1), "backup", path("flushed"))
    target = Cluster(nodes=1, workers=1, options=["partitions=8", DATABASES])
    tool(target.port(1), "restore", path("flushed"))
    equal([call(port, KEPT, "SCRIPT", "EXISTS", SHA) for port in (cluster.port(1), target.port(1))], [[0], [0]])
    target.destroy()


@case
def the_release_refuses_the_migrated_directory():
    rolling.check_release_refuses(1)


cluster.destroy()
Redis.password = None
os.environ.pop("CLOCKWISE_PASSWORD", None)


@case
def a_killed_single_node_is_migrated():
    single = MixedCluster(RELEASE, ["partitions=8", "n=1", "r=1", "w=1", *LIMIT], nodes=(1,), secure=False)
    with single.client(1) as client:
        dataset = Dataset("single", client)
    replace_limit_by_hold(single)
    single.take_down(1, "kill")
    single.bring_up(1, True, ["protocol_min=1"])
    eventually("the newest protocol is in force", lambda: single.protocol(1) > OLDEST)
    with single.client(1) as client:
        dataset.compare(client)
    single.destroy()


@case_if(protocol >= SHARDS)
def a_prepared_transaction_and_a_split_in_progress_are_completed():
    # The paused workers must not make the release move its leaders.
    steady = ["avoid_degraded=no"] if protocol >= DEGRADED_NODES else []
    nodes = MixedCluster(RELEASE, [*unfinished.OPTIONS, *steady, *LIMIT])
    replace_limit_by_hold(nodes)
    unfinished.crash_and_migrate(nodes)
    unfinished.check_transaction(nodes)
    unfinished.check_split(nodes)


finish()
