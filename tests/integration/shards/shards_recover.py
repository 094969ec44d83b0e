#!/usr/bin/env python3
"""clockwise cluster force-recover on a sharded database."""
import os
import shutil

from lib import Cluster, case, equal, eventually, finish
from lib_shard_admin import FAST, call, finish_sharding, replicas

cluster = Cluster(nodes=3, workers=2, options=[*FAST, "partitions=8", "databases=2"])
KEYS = [f"key:{i}" for i in range(32)]
SCRIPT = "return redis.call('get', KEYS[1])"


def plan():
    def attempt():
        status, text = cluster.clockwise(1, "force-recover")
        return status == 0 and text
    return eventually("a plan", attempt)


def await_copies():
    def complete():
        found = [replicas(cluster, k, 1) for k in (1, 2, 3)]
        return all(len(node) == 4 and sum(r["keys"] for r in node) == len(KEYS) for node in found) and all(
            [m["role"] for m in r["members"]] == ["voter"] * 3
            and r["applied"] == r["synced"] == max(other[r["shard"]]["last_index"] for other in found)
            for node in found for r in node)
    eventually("every node has all keys", complete)


def fill():
    call(cluster, 1, 1, "MSET", *(word for key in KEYS for word in (key, key)))
    await_copies()


def lose_replica(k, shard):
    shutil.rmtree(os.path.join(cluster.data_dir(k), "groups", str(1 + 16 * shard)))


@case
def only_the_shard_without_a_majority_is_recovered():
    finish_sharding(cluster, 1, 1, 4)
    fill()
    for k in (2, 3):
        cluster.run("kill", k)
        lose_replica(k, 2)
    for k in (2, 3):
        cluster.run("start", k)
    made = cluster.recovery_plan(1, wanted=lambda p: len(p["groups"]) == 1)
    equal([(g["database"], g["shard"], g["survivor"], g["empty"]) for g in made["groups"]], [(1, 2, "node1", False)])
    equal((made["may_be_half_applied"], made["next_steps"]), ([1], []))
    text = eventually("the same as text", lambda: "of shard 2 of database 1\n" in (got := plan()) and got)
    assert "across shards of database 1 may be left half applied" in text, text
    cluster.force_recover(1, wanted=lambda p: len(p["groups"]) == 1)
    equal(call(cluster, 2, 1, "MGET", *KEYS), [key.encode() for key in KEYS])
    equal([r["shard"] for r in replicas(cluster, 1, 1) if r["era"] >= made["era"]], [2])
    await_copies()


def recover_without(shard):
    """Lose two nodes, and the third one's replica of a shard."""
    sha = call(cluster, 1, 1, "SCRIPT", "LOAD", SCRIPT)
    call(cluster, 1, 1, "CW.DATABASE", "SET", "maxmemory", 1 << 30)
    fill()
    lost = next(r["keys"] for r in replicas(cluster, 1, 1) if r["shard"] == shard)
    for k in (1, 2, 3):
        cluster.run("kill", k)
    lose_replica(1, shard)
    cluster.run("start", 1)
    made = cluster.recovery_plan(1, wanted=lambda p: len(p["groups"]) == 4)
    equal([(g["shard"], g["empty"]) for g in made["groups"]], [(i, i == shard) for i in range(4)])
    equal(made["next_steps"], ["clockwise database shard 1 4"])
    assert f"shard {shard} of database 1 will be EMPTY" in plan()
    cluster.force_recover(1)
    equal(call(cluster, 1, 1, "MGET", *KEYS).count(None), lost)
    finish_sharding(cluster, 1, 1, 4)
    values = [call(cluster, 1, 1, "EVALSHA", sha, 1, key) for key in KEYS]
    equal(values.count(None), lost)
    assert all(value in (None, key.encode()) for key, value in zip(KEYS, values)), values
    assert str(1 << 30).encode() in call(cluster, 1, 1, "CONFIG", "GET", "maxmemory")
    for k in (2, 3):
        cluster.run("start", k)
        eventually("it is reloaded", lambda: [r["era"] >= made["era"] for r in replicas(cluster, k, 1)] == [True] * 4)


@case
def an_emptied_shard_gets_its_settings_and_scripts_back():
    recover_without(3)


@case
def the_other_shards_keep_their_keys_if_shard_0_is_emptied():
    recover_without(0)


finish()
