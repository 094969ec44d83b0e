#!/usr/bin/env python3
"""clockwise cluster force-recover: its plan, its refusals, and the return of members of the old era."""
import select
import signal
import subprocess

from lib import BUILD, Cluster, case, equal, eventually, finish, kill_together

FAST = ["partitions=8", "databases=3", "r=1", "w=1", "suspicion_timeout=1s", "probe_interval=200ms"]
cluster = Cluster(nodes=3, workers=2, options=FAST)


def call(k, *command):
    return cluster.retry(k, 1, *command)


def status_when(k, what, wanted):
    return eventually(what, lambda: wanted(status := cluster.admin(k, "status")) and status)


def healthy(k):
    return status_when(k, "a healthy cluster", lambda s: s["verdict"] == "OK" and s["safe_to_stop"])


def refused(k, reason, *words):
    seen = []

    def matches():
        seen[:] = cluster.clockwise(k, "force-recover", *words)
        return seen[0] == 0 or reason in seen[1]
    try:
        eventually(reason, matches)
    finally:
        assert seen[0] == 1 and reason in seen[1], (words, seen)


def plan(k, *words):
    return cluster.recovery_plan(k, *words)


def replica(k):
    return next((g for g in cluster.dump(k)["groups"] if g["database"] == 1), {})


@case
def a_group_with_a_majority_is_refused():
    call(1, "SET", "kept", "old")
    healthy(1)
    refused(1, "no database has lost its majority")
    refused(1, "a majority of the voters is running for database 1", 1)


@case
def wrong_arguments_are_refused():
    for words in (["1,"], ["2-1"], ["16"], ["all"], ["commit"], ["1", "2"]):
        refused(1, "usage: force-recover", *words)
    refused(1, "not linearizable: databases 0,3", "0-3")
    refused(1, "an era is a number from 2 to 127", "era", 128)
    refused(1, "is not a plan ID", "commit", "xyz")


@case
def the_plan_names_the_survivor_and_the_stopped_nodes():
    eventually("node 1 has the key", lambda: replica(1)["keys"] == 1)
    cluster.run("kill", 1)
    call(2, "MSET", "kept", "newer", "lost", 1, "also lost", 2)
    cluster.run("kill", 2)
    cluster.run("kill", 3)
    cluster.run("start", 1, "--no-wait")
    made = plan(1)
    equal((made["era"], sorted(made["must_be_stopped"])), (2, ["node2", "node3"]))
    equal([(g["database"], g["survivor"], g["empty"]) for g in made["groups"]],
          [(1, "node1", False), (2, "node1", False)])
    text = eventually("the plan as text", lambda: (got := cluster.clockwise(1, "force-recover", 1))[0] == 0 and got[1])
    assert "DATA LOSS" in text and f"clockwise cluster force-recover 1 commit {plan(1, 1)['plan']}\n" in text, text
    equal(replica(1)["era"], 1)


@case
def a_plan_holds_only_for_its_own_arguments():
    refused(1, "is out of date", "commit", plan(1, 1)["plan"])
    refused(1, "is out of date", "era", 7, "commit", plan(1)["plan"])


@case
def the_survivor_serves_what_it_had():
    cluster.force_recover(1, 1)
    equal(call(1, "MGET", "kept", "lost"), [b"old", None])
    call(1, "SET", "new", "era 2")


@case
def a_lost_majority_of_an_unused_database_only_degrades_the_cluster():
    status = status_when(1, "database 2 alone fails",
                         lambda s: s["databases_unavailable"] == [2] and s["verdict"] == "DEGRADED")
    assert "database 2 (unused) has no majority" in status["reasons"], status["reasons"]


@case
def members_of_the_old_era_are_refused_and_reloaded():
    old = {k: replica(k) for k in (2, 3)}
    equal([old[k]["era"] for k in old], [1, 1])
    # The old majority starts together, while the survivor's node is up but does not answer.
    workers = [pid for name, pid in cluster.children(1).items() if name.startswith("worker")]
    kill_together(workers, signal.SIGSTOP)
    try:
        for k in old:
            cluster.run("start", k, "--no-wait")
        with cluster.redis(2) as reader, cluster.redis(3) as admin:
            reader("SELECT", 1)
            reader.send("GET", "lost")
            admin.send("ACL", "SETUSER", "late")
            for ready in select.select([reader.sock, admin.sock], [], [], 4)[0]:  # both should wait
                assert (reply := ready.recv(100)).startswith(b"-"), f"the old era answers {reply}"
    finally:
        kill_together(workers, signal.SIGCONT)
    for k in old:
        eventually("it is reloaded", lambda: (now := replica(k)).get("era") == 2 and now["keys"] == 2)
        assert replica(k)["voter_id"] != old[k]["voter_id"]
    equal([g["era"] for g in healthy(2)["groups"]], [2, 1])
    cluster.run("kill", 1)
    equal(call(3, "MGET", "kept", "lost", "new"), [b"old", None, b"era 2"])


@case
def a_plan_lapses_when_a_node_returns():
    cluster.run("kill", 3)
    made = plan(2)
    cluster.run("wipe", 3)
    cluster.run("start", 3, "--no-wait")
    eventually("node 3 is back", lambda: "node3" not in plan(2)["must_be_stopped"])
    refused(2, "is out of date", "commit", made["plan"])


@case
def any_node_recovers_from_the_most_advanced_survivor_in_a_later_era():
    made = eventually("node 3 sees node 2", lambda: "node2" not in (p := plan(3))["must_be_stopped"] and p)
    equal((made["era"], [g["survivor"] for g in made["groups"]]), (3, ["node2", "node2"]))
    refused(3, "the new era must be above 2", "era", 2)
    cluster.force_recover(3)
    equal(call(3, "MGET", "kept", "new"), [b"old", b"era 2"])


cluster.destroy()
cluster = Cluster(nodes=1, workers=1, options=FAST)


@case
def a_single_node_whose_disk_was_rolled_back_says_that_it_needs_recovery():
    call(1, "SET", "kept", "copied")
    cluster.run("stop", 1)
    subprocess.run([f"{BUILD}/clockwised", "-c", f"{cluster.dir}/1/node.conf", "--rolled-back"], capture_output=True,
                   check=True)
    cluster.run("start", 1, "--no-wait")
    equal(plan(1)["must_be_stopped"], [])
    status = status_when(1, "all are restored",
                         lambda s: [g["members"][0]["state"] for g in s["groups"]] == ["restored"] * 2)
    equal(status["verdict"], "UNAVAILABLE")  # although the write may only be in the log
    reasons = "; ".join(status["reasons"])
    assert "force-recover" in reasons and "after a restore" in reasons, reasons
    cluster.force_recover(1)
    equal(call(1, "GET", "kept"), b"copied")


finish()
