#!/usr/bin/env python3
"""What cluster status, health, wait, INFO and clockwise-shmdump say about the linearizable databases."""
import json
import os
import re
import subprocess

from lib import BUILD, Cluster, case, equal, eventually, finish

FAST = ["partitions=16", "r=1", "w=1", "suspicion_timeout=1s", "probe_interval=200ms"]
NODES = ["node1", "node2", "node3"]
cluster = Cluster(nodes=3, workers=2, options=FAST)


def tool(k, *words, program="clockwise"):
    where = ["-p", str(cluster.port(k))] if program == "clockwise" else [cluster.run_dir(k)]
    done = subprocess.run([os.path.join(BUILD, program), *where, *words], capture_output=True, text=True, timeout=150)
    return done.returncode, done.stdout + done.stderr


def until(what, get, wanted):
    """The first result of get() that is wanted. A busy machine may hold an election at any time."""
    seen = []

    def matches():
        seen[:] = [get()]
        return wanted(seen[0])
    try:
        eventually(what, matches)
    except AssertionError:
        raise AssertionError(f"never happened: {what}; last got {seen}") from None
    return seen[0]


def status_when(k, verdict, wanted=lambda _: True):
    return until(verdict, lambda: cluster.admin(k, "status"), lambda s: s["verdict"] == verdict and wanted(s))


def healthy_rows(k):
    text = until("OK", lambda: cluster.clockwise(k, "status")[1], lambda text: text.startswith("OK"))
    return [re.split(r" {2,}", line.strip()) for line in text.split("linearizable databases:\n")[1].splitlines()]


def group(status, database):
    return next(g for g in status["groups"] if g["database"] == database)


def member(status, database, name):
    return next(m for m in group(status, database)["members"] if m["name"] == name)


def info(k, section):
    with cluster.redis(k) as r:
        return r.info(section)


def write(k, *commands):
    with cluster.redis(k) as r:
        r("SELECT", 1)
        until("the writes succeed", lambda: r.pipeline(commands), lambda got: set(got) == {"OK"})


def wait(k):
    status, text = tool(k, "wait", "--timeout", "2m")
    equal(status, 0, text)


@case
def a_new_cluster_has_fifteen_groups_of_three_voters():
    status = status_when(1, "OK")
    equal([g["database"] for g in status["groups"]], list(range(1, 16)))
    equal((status["groups_founded"], status["databases_unavailable"], status["databases_degraded"]), (True, [], []))
    for g in status["groups"]:
        equal((g["state"], g["era"], g["written"], g["leader"] in NODES), ("ok", 1, False, True))
        equal(sorted((m["name"], m["role"], m["state"]) for m in g["members"]), [(n, "voter", "ok") for n in NODES])


@case
def unused_databases_share_rows():
    rows = until("a row for each order of the members", lambda: healthy_rows(2), lambda rows: len(rows) <= 7)
    equal(rows[0], ["database", "state", "leader", "era", "term", "keys", "lag", "members"])
    equal({(row[1], row[5]) for row in rows[1:]}, {("ok", "unused")})


@case
def a_database_is_in_use_as_soon_as_its_first_write_is_acknowledged():
    lone = Cluster(nodes=1, workers=1, options=["partitions=8"])
    with lone.redis(1) as r:
        for database in range(1, 16):
            eventually("the write succeeds", lambda: r.pipeline([("SELECT", database), ("SET", "a", 1)])[1] == "OK")
            equal(group(lone.admin(1, "status"), database)["written"], True, f"database {database}:")
    lone.destroy()


@case
def a_written_database_shows_its_keys_everywhere():
    write(2, ("SET", "a", 1), ("SET", "b", 2, "EX", 10000))
    until("its own row", lambda: healthy_rows(3), lambda rows: (rows[1][0], rows[1][5]) == ("1", "2"))
    for k in (1, 2, 3):
        until("INFO keyspace", lambda: info(k, "keyspace"),
              lambda got: got == {"db1": "keys=2,expires=1,avg_ttl=0,subexpiry=0"})
    groups = until("INFO groups", lambda: info(1, "groups"), lambda got: got["groups_leaderless"] == "0")
    equal((groups["groups_founded"], groups["group_replicas"], groups["db0_mode"]), ("1", "15", "available"))
    assert re.fullmatch(r"db=1,role=(leader|follower),condition=\w+,leader=node\d,era=1,term=\d+,voters=3,learners=0,"
                        r"commit=\d+,applied=\d+,lag=\d+", groups["group1"]), groups["group1"]
    dumped = group(cluster.dump(3), 1)
    equal((dumped["keys"], dumped["expires"], sorted(m["name"] for m in dumped["members"])), (2, 1, NODES))
    text = tool(3, program="clockwise-shmdump")[1]
    assert re.search(r"^GROUPS\n +database +worker +role .*\n +1 +1 +(leader|follower|candidate) ", text, re.M), text


@case
def a_dead_member_degrades_its_groups_and_lags():
    cluster.run("kill", 3)
    write(1, *[("SET", i, i) for i in range(100)])
    status = status_when(1, "DEGRADED", lambda s: s["databases_degraded"] == list(range(1, 16))
                         and member(s, 1, "node3")["state"] == "down" and member(s, 1, "node3").get("lag", 0) > 0)
    equal((group(status, 1)["state"], status["safe_to_stop"]), ("degraded", False))


@case
def wait_returns_only_when_a_wiped_member_votes_under_its_new_id():
    before = status_when(1, "DEGRADED")
    cluster.run("wipe", 3)
    cluster.run("start", 3, "--no-wait")
    wait(1)
    replicas, leaders = cluster.dump(3), cluster.dump(1)
    for database in range(1, 16):
        own = group(replicas, database)["voter_id"]
        assert own != member(before, database, "node3")["voter_id"]
        listed = [(m["voter_id"], m["role"]) for m in group(leaders, database)["members"]]
        assert len(listed) == 3 and (own, "voter") in listed, (database, own, listed)
    equal(group(replicas, 1)["keys"], 102)


@case
def a_database_in_use_without_a_majority_is_unavailable_while_database_0_serves():
    cluster.run("kill", 2)
    cluster.run("kill", 3)
    with cluster.redis(1) as r:
        status = status_when(1, "UNAVAILABLE", lambda s: "database 1 has no majority" in s["reasons"]
                             and s["nodes_up"] == 1 and s["partitions_unwritable"] == 0)
        equal((status["databases_unavailable"], group(status, 1)["leader"]), (list(range(1, 16)), ""))
        equal(r("SET", "k", "v"), "OK")
        assert b"cluster_state:ok" in r("CLUSTER", "INFO")
    equal(tool(1, "health")[0], 2)


def databases(k):
    return json.loads(tool(k, "--json", "database", "list")[1])["databases"]


cluster.destroy()
cluster = Cluster(nodes=2, workers=1, options=[*FAST, "n=1", "databases=2"])


@case
def a_node_without_a_replica_lists_the_size_of_a_database():
    def sizes(k):
        return [(d.get("keys"), d.get("bytes")) for d in databases(k)[1:]]
    holder = int(until("a leader", lambda: databases(1)[1]["leader"], bool)[-1])
    other = 3 - holder
    with cluster.redis(other) as r:
        equal(r.pipeline([("SELECT", 1), ("SET", "key", "value")]), ["OK", "OK"])
        assert r.info("databases")["database1"].startswith("mode=linearizable,replicas=0,requests=1,")
    until("the size", lambda: sizes(other), lambda got: got == [(1, 8)])
    cluster.run("kill", holder)
    until("an unknown size", lambda: sizes(other), lambda got: got == [(None, None)])


cluster.destroy()
cluster = Cluster(nodes=2, workers=1, options=[*FAST, "db0_mode=linearizable", "databases=1"])


@case
def a_linearizable_database_0_is_judged_by_its_majority_not_by_r_and_w():
    status_when(1, "OK", lambda s: any("database 0 has fewer than 3 voters" in note for note in s["notes"]))
    equal([(d["db"], d["mode"], d["shards"], d["keys"]) for d in databases(1)], [(0, "linearizable", 1, 0)])
    cluster.run("kill", 2)
    status_when(1, "UNAVAILABLE", lambda s: "database 0 has no majority" in s["reasons"])
    assert "no leader in database 0" in tool(1, "database", "list")[1]
    with cluster.redis(1) as r:
        until("cluster_state fails", lambda: r("CLUSTER", "INFO"), lambda text: b"cluster_state:fail" in text)


finish()
