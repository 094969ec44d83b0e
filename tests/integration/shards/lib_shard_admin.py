"""What shards_admin.py and shards_recover.py share."""
import os
import subprocess

from lib import BUILD, PATIENCE_S, eventually

FAST = ["r=1", "w=1", "suspicion_timeout=1s", "probe_interval=200ms"]


def tool_command(cluster, k, *words):
    return [os.path.join(BUILD, "clockwise"), "-p", str(cluster.port(k)), "database", "shard", *map(str, words)]


def tool(cluster, k, *words):
    """clockwise database shard WORDS: its exit status, and what it has printed."""
    done = subprocess.run(tool_command(cluster, k, *words), capture_output=True, text=True, timeout=2 * PATIENCE_S)
    return done.returncode, done.stdout + done.stderr


def finish_sharding(cluster, k, *words):
    """On a busy machine a member may count as down for a moment."""
    def attempt():
        status, text = tool(cluster, k, *words)
        assert status == 0 or " is down" in text, text
        return status == 0 and text
    return eventually(f"database shard {words}", attempt)


def call(cluster, k, database, *command):
    return cluster.retry(k, database, *command)


def shard_map(cluster, k):
    """{database: (shards, announced shards, ordered)} in the node's ring view."""
    return {d["database"]: (d["shards"], d["announced_shards"], d["ordered"])
            for d in cluster.dump(k, "ring")["ring"]["sharded_databases"]}


def replicas(cluster, k, database):
    return [g for g in cluster.dump(k)["groups"] if g["database"] == database]
