#!/usr/bin/env python3
"""Backup and restore with failing nodes, hinted writes, ring changes, huge values and other cluster settings."""
import os
import signal
from typing import Any

from lib import Cluster, case, equal, eventually, finish
from lib_backup import Ledger, call, contents, path, revision, running, same, siblings, stored_keys, tool, write

# Hints and repairs are slow, so that replicas stay different while a case looks at them.
SLOW_REPAIR = ["hint_rate=50", "repair_interval=1h"]
FAST_FAILURES = ["suspicion_timeout=1s", "probe_interval=200ms"]
KEYS = [b"key:%d" % i for i in range(20000)]


def cluster(nodes: int, *options: str, spare: int = 0) -> Cluster:
    return Cluster(nodes=nodes, workers=1, options=["partitions=8", "databases=2", *FAST_FAILURES, *options],
                   spare=spare)


def values(port: int, keys: list[bytes]) -> dict[bytes, Any]:
    return {key: found[0] for key, found in siblings(port, keys).items()}


def leader(nodes: Cluster) -> int:
    def find() -> int:
        roles = [[g.get("role") for g in nodes.dump(k)["groups"] if g["database"] == 1] for k in (1, 2, 3)]
        return roles.index(["leader"]) + 1 if ["leader"] in roles else 0
    k: int = eventually("a leader", find)
    return k


def finishes(process: Any, status: int = 0) -> str:
    output: str = process.communicate(timeout=240)[0]
    equal(process.returncode, status, output)
    return output


target = cluster(1)
TO = target.port(1)


@case
def writes_that_only_a_fallback_has_and_deletes_that_a_replica_missed_are_respected() -> None:
    source = cluster(4, "databases=1", *SLOW_REPAIR)
    keys = KEYS[:600]
    write(source.port(1), 0, [("SET", key, "old") for key in keys])
    source.run("stop", 3)
    source.run("stop", 4)
    write(source.port(1), 0, [("SET", key, "new") for key in keys[:400]] + [("DEL", key) for key in keys[400:500]])
    source.run("kill", 2)
    source.run("start", 3)
    source.run("start", 4)
    tool(source.port(3), "backup", path("hinted"))
    source.destroy()
    tool(TO, "restore", "--replace", path("hinted"))
    got = {key: found[1] for key, found in siblings(TO, keys).items()}
    same(got, dict(zip(keys, [b"new"] * 400 + [None] * 100 + [b"old"] * 100)))


@case
def a_node_that_joins_and_one_that_leaves_during_a_backup_lose_no_key() -> None:
    source = cluster(3, "repair_interval=500ms", spare=1)
    write(source.port(1), 0, [("SET", key, key * 10) for key in KEYS])
    source.run("add")
    source.count += 1
    with running(source.port(1), "backup", "--rate", "1mb", path("moving")) as process:
        eventually("the second file", lambda: os.path.exists(path("moving/db0-1.objects")))
        process.send_signal(signal.SIGSTOP)
        epoch = source.admin(1, "status")["epoch"]
        for change in (("join", "node4"), ("leave", "node3")):
            eventually(f"{change} is staged", lambda: source.clockwise(1, *change)[0] == 0)
        source.admin(1, "commit", source.admin(1, "plan")["plan"])
        tool(source.port(2), "backup", path("meanwhile"), says=f"database 0: {len(KEYS):,} keys")
        eventually("the change is complete", lambda: source.admin(1, "status")["epoch"] >= epoch + 3, 240)
        process.send_signal(signal.SIGCONT)
        finishes(process)
    source.destroy()
    tool(TO, "restore", "--replace", path("moving"))
    same(values(TO, KEYS), {key: [key * 10] for key in KEYS})


three = cluster(3, "partitions=32")


@case
def a_restore_survives_a_killed_node_and_is_repeated_after_its_own_node_is_killed() -> None:
    write(TO, 0, [("CW.PUT", key, "sibling", "ID", 1) for key in KEYS[::10]])
    with Ledger(TO, 1):
        tool(TO, "backup", path("mixed"))
    with running(three.port(1), "restore", "--rate", "200kb", path("mixed")) as process:
        eventually("restored keys", lambda: stored_keys(three.port(2)) > 100)
        three.run("kill", 1)
        assert "run the same command again" in finishes(process, 1)
    three.run("start", 1)
    victim = leader(three)
    port = three.port(victim % 3 + 1)
    with running(port, "restore", "--rate", "1mb", path("mixed")) as process:
        eventually("most keys", lambda: stored_keys(port) > len(KEYS) * 0.9)
        three.run("kill", victim)
        finishes(process)
    three.run("start", victim)
    same(values(three.port(victim), KEYS), values(TO, KEYS))
    Ledger.check(three.port(victim), 1, 100)


@case
def a_backup_survives_the_loss_of_a_leader_and_fails_with_its_own_node() -> None:
    eventually("a healthy cluster", lambda: three.admin(1, "status")["safe_to_stop"], 240)
    victim = leader(three)
    port = three.port(victim % 3 + 1)
    with running(port, "backup", "--rate", "500kb", path("failover")) as process:
        eventually("rows", lambda: os.path.exists(path("failover/db1.rows")))
        three.run("kill", victim)
        finishes(process)
    three.run("start", victim)
    tool(TO, "restore", "--replace", path("failover"))
    same(contents(TO, 1), contents(port, 1))
    with running(three.port(victim), "backup", "--rate", "500kb", "--retry-for", "1s", path("cut")) as process:
        eventually("objects", lambda: os.path.exists(path("cut/db0-0.objects")))
        three.run("kill", victim)
        assert "lost the connection" in finishes(process, 1)
    assert not os.path.exists(path("cut"))
    three.run("start", victim)


@case
def a_partial_backup_says_so_and_a_forced_recovery_after_a_restore_starts_a_new_era() -> None:
    eventually("a healthy cluster", lambda: three.admin(1, "status")["safe_to_stop"], 240)
    before = revision(three.port(1), 1)
    three.run("kill", 2)
    three.run("kill", 3)
    tool(three.port(1), "backup", "--allow-partial", "--retry-for", "1s", path("partial"), says="1 is left out")
    tool(1, "backup", "--verify", path("partial"), says="this backup is partial")
    three.force_recover(1)
    assert revision(three.port(1), 1) >> 46 > before >> 46 > 0
    three.destroy()


@case
def the_largest_values_and_siblings_come_back() -> None:
    source = cluster(1)
    port, most = source.port(1), 8 << 20
    write(port, 0, [("CW.PUT", "k" * 65536, os.urandom(size), "ID", size) for size in (most, 5, 3 << 20, most - 1)])
    write(port, 1, [("SET", "string", os.urandom(most)), ("SCRIPT", "LOAD", "return 1 --" + "x" * (most - 11)),
                    ("EVAL", f"redis.call('HSET', 'hash', string.rep('f', {most}), string.rep('v', {most}))", 0)])
    write(port, 1, [("ZADD", "zset", *range(at, at + 4000)) for at in range(0, 400000, 4000)])
    tool(port, "backup", path("huge"))
    tool(TO, "restore", "--replace", path("huge"))
    same(siblings(TO, ["k" * 65536]), siblings(port, ["k" * 65536]))
    same(contents(TO, 1), contents(port, 1))
    source.destroy()


@case
def database_0_is_restored_only_in_its_own_mode() -> None:
    source, other = cluster(1, "db0_mode=linearizable"), cluster(1, "db0_mode=linearizable", "databases=1")
    write(source.port(1), 1, [("SET", "one", 1)])
    tool(source.port(1), "backup", path("no-db0"))
    tool(TO, "restore", "--replace", path("no-db0"))
    equal([call(TO, database, "DBSIZE") for database in (0, 1)], [0, 1])
    write(source.port(1), 1, [("DEL", "one")])
    write(source.port(1), 0, [("SADD", "set", *range(5000))])
    tool(source.port(1), "backup", path("db0"))
    tool(TO, "restore", "--replace", path("db0"), status=1, says="needs db0_mode = linearizable")
    tool(other.port(1), "restore", path("moving"), status=1, says="needs db0_mode = available")
    with running(other.port(1), "restore", "--rate", "1kb", path("db0")):
        eventually("the restore has begun", lambda: "LOADING" in str(call(other.port(1), 0, "DBSIZE")))
    tool(other.port(1), "restore", path("db0"))
    same(contents(other.port(1), 0), contents(source.port(1), 0))


finish()
