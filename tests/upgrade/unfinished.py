"""A release crashes with a prepared transaction and a split in progress, and the current build completes both."""
import signal
from pathlib import Path

from lib import despite_deletions, equal, eventually, kill
from lib_backup import call, connect, same, shard, write
from lib_shard_admin import replicas
from lib_shards import keys
from mixed_cluster import NODES

# A leader must outlast the pause of its followers, and a copy the staging of the transaction.
OPTIONS = ["partitions=8", "databases=3", "election_timeout=10s", "request_timeout=60s", "script_timeout=60s",
           "split_bandwidth=1mb"]
PAIR = keys("prepared", 2)
# It holds its locks for a while before it commits.
SLOW_WRITE = """redis.log(redis.LOG_WARNING, 'the keys are locked') for i = 1, 3e8 do end
                redis.call('HSET', KEYS[1], 'a', 1) redis.call('RPUSH', KEYS[2], unpack(ARGV))"""
PAGES = {f"page:{i}": b"%05d" % i * 10_000 for i in range(600)}


def home_leader(cluster):
    """The node that leads shard 0 of database 1, and its replica."""
    return eventually("a leader", lambda: next(((k, replica) for k in NODES for replica in replicas(cluster, k, 1)
                                                if (replica["shard"], replica["role"]) == (0, "leader")), None))


def has_logged_commit(cluster, k):
    """Only the commit names the key. The script's request is not logged."""
    folder = Path(cluster.data_dir(k), "groups", "1")
    return despite_deletions(
        lambda: any(PAIR[0].encode() in file.read_bytes() for file in folder.rglob("*") if file.is_file()))


def crash_and_migrate(cluster):
    shard(cluster.port(1), 1, 2)
    write(cluster.port(1), 2, [("SET", *pair) for pair in PAGES.items()])
    cluster.succeeds(1, "wait")
    with connect(cluster.port(1), 2) as operator:
        operator.send("CW.SHARD", 2)
        eventually("a copy has begun", lambda: any(replica["has_copy"] for replica in replicas(cluster, 1, 2)))
    leader, home = home_leader(cluster)
    followers = [k for k in NODES if k != leader]
    with connect(cluster.port(leader), 1) as client:
        workers = [cluster.children(k)[f"worker-{home['worker']}"] for k in followers]
        client.send("EVALSHA", client("SCRIPT", "LOAD", SLOW_WRITE), 2, *PAIR, *range(5000))
        eventually("the script runs", lambda: "the keys are locked" in cluster.log(leader))
        for pid in workers:
            kill(pid, signal.SIGSTOP)
        # The home logs the commit only after the other shard has prepared, and now lacks a majority for it.
        eventually("the home has logged the commit", lambda: has_logged_commit(cluster, leader))
        equal([replica["keys"] for replica in replicas(cluster, leader, 1)], [0, 0])
        assert replicas(cluster, leader, 2)[0]["has_split_goal"]
        for k in (*followers, leader):
            cluster.take_down(k, "kill")
    # Of the first two, only the old leader can be elected. So the commit survives.
    for k in (leader, *followers):
        cluster.bring_up(k, True, ["election_timeout=500ms", "split_bandwidth=1gb"])
        if k == followers[0]:
            call(cluster.port(k), 1, "EXISTS", PAIR[0])


def check_transaction(cluster):
    equal(call(cluster.port(1), 1, "HGET", PAIR[0], "a"), b"1")
    equal(call(cluster.port(2), 1, "LRANGE", PAIR[1], 0, -1), [b"%d" % i for i in range(5000)])


def check_split(cluster):
    eventually("database 2 has two shards", lambda: call(cluster.port(1), 2, "CW.SHARD")[0] == 2)
    same(dict(zip(PAGES, call(cluster.port(2), 2, "MGET", *PAGES))), PAGES)
    equal(call(cluster.port(3), 2, "DBSIZE"), len(PAGES))
