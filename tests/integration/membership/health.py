#!/usr/bin/env python3
"""CLUSTER INFO, clockwise health, wait and cluster status, and the log, while nodes fail and return."""
import json
import os
import signal
import subprocess

from lib import BUILD, Cluster, Error, Redis, case, equal, eventually, finish, kill
from lib_node import make_nodes, wipe_all

FAST = ["partitions=16", "suspicion_timeout=2s", "probe_interval=300ms"]
KEYS = 300


def tool(k, *words):
    """k is a node's number in the cluster, or a node of lib_node."""
    port = cluster.port(k) if isinstance(k, int) else k.port
    done = subprocess.run([os.path.join(BUILD, "clockwise"), "-p", str(port), *words],
                          capture_output=True, text=True, timeout=90)
    return done.returncode, done.stdout + done.stderr


def becomes(k, status, *texts):
    seen = []

    def matches():
        seen[:] = tool(k, "health")
        return seen[0] == status and all(text in seen[1] for text in texts)
    try:
        eventually("the verdict", matches)
    except AssertionError:
        raise AssertionError(f"wanted {status} {texts}, last got {seen}") from None


def cluster_info(k):
    with cluster.redis(k) as r:
        return dict(line.split(":") for line in r("CLUSTER", "INFO").decode().split())


def members(k):
    return {m["name"]: m for m in cluster.admin(k, "status")["members"]}


def hints_pending(k):
    with cluster.redis(k) as r:
        return int(r.info("clockwise")["hints_pending"])


cluster = Cluster(nodes=3, workers=1, options=[*FAST, "limits.hint_rate=100"])


@case
def a_healthy_cluster_is_ok():
    becomes(1, 0, "OK: 3 of 3 nodes are up\n")
    equal(cluster_info(1)["cluster_state"], "ok")
    health = eventually("OK", lambda: (h := json.loads(tool(2, "--json", "health")[1]))["verdict"] == "OK" and h)
    equal((health["reasons"], health["notes"], health["copies"], health["safe_to_stop"]), ([], [], 3, True))
    equal(tool(2, "--json", "wait")[0], 0)
    eventually("exit status 0 with JSON", lambda: tool(2, "--json", "health")[0] == 0)


@case
def wrong_usage_is_not_mistaken_for_a_verdict():
    for words in (["wait", "--timeout", "soon"], ["wait", "--timeout", "-1"], ["wait", "--timeout", "1e3"],
                  ["health", "--timeout", "1"], ["health", "now"], ["--cert", "x", "health"],
                  ["-s", "x", "--tls", "health"]):
        equal(tool(1, *words)[0], 64, words)


@case
def wait_does_not_pass_while_a_worker_is_frozen():
    worker = cluster.children(3)["worker-0"]
    kill(worker, signal.SIGSTOP)
    try:
        equal(tool(1, "wait", "--timeout", "0")[0], 1)
        becomes(1, 1, "node3 has a worker that does not respond")
    finally:
        kill(worker, signal.SIGCONT)
    becomes(1, 0)


@case
def one_dead_node_degrades_the_cluster_at_once():
    cluster.run("kill", 3)
    status, text = tool(1, "health")
    assert status == 1 and text.startswith("DEGRADED: node3 "), text
    equal(tool(3, "health")[0], 2)
    equal(tool(3, "wait", "--timeout", "100ms")[0], 2)
    cluster.write(2, "missed", range(KEYS))
    becomes(1, 1, "node3 is down", f"{KEYS} hints are pending for node3")
    equal(cluster_info(1)["cluster_state"], "ok")
    # If node 1 has stalled, node 2 holds hints for it too, for a moment.
    rows = eventually("node 2 reports its hints",
                      lambda: (m := members(1))["node2"]["reported"] and m["node2"]["hints_held"] == KEYS and m)
    equal((rows["node3"]["hints_pending"], rows["node3"]["reported"]), (KEYS, False))
    eventually("the log has it", lambda: "storing hints for node3" in cluster.log(2))
    assert "quorum lost" not in cluster.log(1)


@case
def two_dead_nodes_make_it_unavailable():
    cluster.run("kill", 2)
    becomes(1, 2, "UNAVAILABLE: node", " are down; reads and writes fail\n", "note: users and function libraries")
    assert cluster.clockwise(1, "status")[1].startswith("UNAVAILABLE: ")
    info = eventually("the worker knows", lambda: (i := cluster_info(1))["cluster_state"] == "fail" and i)
    equal((info["cluster_state"], info["cluster_slots_ok"], info["cluster_slots_fail"]), ("fail", "0", "16384"))
    eventually("the log has it", lambda: "quorum lost: reads fail in 16 and writes in 16 of 16" in cluster.log(1))


@case
def cluster_state_follows_the_configured_quorums():
    with cluster.redis(1) as r:
        r("CONFIG", "SET", "w", 1)
        equal((r("SET", "alone", 1), cluster_info(1)["cluster_state"]), ("OK", "fail"))
        r("CONFIG", "SET", "r", 1)
        equal((r("GET", "alone"), cluster_info(1)["cluster_state"]), (b"1", "ok"))
        r("CONFIG", "SET", "r", 2, "w", 2)


@case
def wait_returns_only_after_the_hints_of_every_node_are_delivered():
    cluster.run("start", 2, "--no-wait")
    cluster.run("start", 3, "--no-wait")
    status, text = tool(3, "wait", "--timeout", "1m")
    equal(status, 0, text)
    equal((hints_pending(1), hints_pending(2), cluster_info(1)["cluster_state"]), (0, 0, "ok"))
    eventually("the log has it", lambda: "quorum regained" in cluster.log(1))
    eventually("the log has it", lambda: f"delivered {KEYS} hints to node3" in cluster.log(2))


@case
def wait_returns_only_after_a_wiped_node_is_rebuilt():
    cluster.run("kill", 3)
    cluster.run("wipe", 3)
    cluster.run("start", 3, "--no-wait")
    status, text = tool(1, "wait", "--timeout", "60")
    equal(status, 0, text)
    with cluster.redis(3) as r:
        equal(r.info("antientropy")["vnodes_not_whole"], "0")


cluster.destroy()
cluster = Cluster(nodes=4, workers=1, options=[
    *FAST, "sloppy=no", "quorum_patience=100ms", "limits.hint_bytes=0", "limits.repair_interval=1s"])


@case
def the_failing_slots_are_those_whose_requests_fail():
    cluster.run("kill", 3)
    cluster.run("kill", 4)
    becomes(1, 2, " are down", "of 16 partitions")
    failing = set()
    with cluster.redis(1) as r:
        keys = {r("CLUSTER", "KEYSLOT", key) // 1024: key for key in map(str, range(200))}
        equal(len(keys), 16)
        for partition, reply in zip(keys, r.pipeline([("GET", key) for key in keys.values()])):
            if isinstance(reply, Error):
                failing.add(partition)
    assert 0 < len(failing) < 16, failing
    eventually(f"the slots of {len(failing)} partitions fail",
               lambda: cluster_info(1)["cluster_slots_fail"] == str(1024 * len(failing)))


@case
def dropped_hints_are_a_reason_until_anti_entropy_has_run():
    with cluster.redis(1) as r:
        assert "OK" in r.pipeline([("SET", key, "x") for key in range(50)])
    becomes(1, 2, "hints were dropped")
    cluster.run("start", 3)
    becomes(1, 1, "DEGRADED: node4 is down; hints were dropped")


@case
def a_removed_member_is_not_counted():
    cluster.admin(1, "force-remove", "node4")
    cluster.admin(1, "commit", cluster.admin(1, "plan")["plan"])
    becomes(1, 0, "OK: 3 of 3 nodes are up")
    with cluster.redis(1) as r:
        eventually("INFO counts three", lambda: r.info("clockwise")["ring_members"] == "3")


cluster.destroy()
cluster = Cluster(nodes=2, workers=1, options=[*FAST, "n=3"])


@case
def a_small_ring_says_how_many_copies_there_are():
    becomes(1, 0, "each key has 2 copies, not N=3", "requests fail while a node is stopped")


cluster.destroy()
db1, db2, stray = make_nodes(3)
SEEDS = [db1.seed, db2.seed]


@case
def a_node_without_a_ring_names_the_silent_seed():
    path = os.path.join(db1.home, "client.sock")
    db1.start(SEEDS, node=f"unixsocket = {path}", cluster="w = 1")
    becomes(db1, 2, "UNAVAILABLE: there is no ring yet", f"; seed {db2.seed} does not answer")
    status, text = tool(stray, "-s", path, "health")  # the socket overrides the port, on which nothing listens
    assert status == 2 and text.startswith("UNAVAILABLE: there is no ring yet"), text


@case
def differing_settings_degrade_but_do_not_hold_up_a_rolling_change():
    db2.start(SEEDS)
    becomes(db1, 1, "DEGRADED: the settings of db2 differ: w is 1 here and 2 there")
    equal(tool(db1, "wait", "--timeout", "60")[0], 0)


@case
def a_failed_reload_shows_on_every_member_until_one_succeeds():
    db2.reload(SEEDS, cluster="secret_file = /nowhere/secret")
    becomes(db2, 1, "the last reload of db2 failed: ", "/nowhere/secret")
    becomes(db1, 1, "the last reload of db2 failed: clockwise health there says why")
    db2.reload(SEEDS)
    eventually("it is forgotten", lambda: "reload" not in tool(db1, "health")[1])


@case
def a_split_brain_is_named():
    equal(stray.start().serves(1)("SET", "stray", "1"), "OK")
    db1.reload(SEEDS + [stray.seed])
    becomes(db1, 1, f"split brain: db3 ({stray.seed}) runs a different ring")
    equal(tool(db1, "wait", "--timeout", "0")[0], 1)


@case
def one_node_grows_to_three_and_wait_names_those_outside():
    nodes = [db1, db2, stray]
    wipe_all(nodes)
    db1.start(cluster="databases = 2").serves(1)
    equal(tool(db1, "wait", "--timeout", "60")[0], 0)
    for database in (0, 1):
        with Redis(db1.port) as r:
            equal((r("SELECT", database), r("SET", "old", database)), ("OK", "OK"))
    db1.stop()
    for node in nodes:
        node.start([other.seed for other in nodes], cluster="databases = 2")
    becomes(db1, 0, "db2 runs outside the ring", "db3 runs outside the ring")
    status, text = tool(db1, "wait", "--timeout", "60")
    assert status == 0 and "cluster join db2" in text and "cluster join db3" in text, text
    db1.cluster("join", "db2")
    db1.cluster("join", "db3")
    db1.cluster("commit", db1.cluster("plan").split()[-1])
    eventually("three members", lambda: tool(db1, "wait", "--timeout", "60") == (0, "OK: 3 of 3 nodes are up\n"))
    db1.stop()
    for database in (0, 1):
        with Redis(db2.port) as r:
            equal((r("SELECT", database), r("GET", "old")), ("OK", str(database).encode()))


finish()
