#!/usr/bin/env python3
"""What operators see of data centres: status, health, INFO, the metrics, top and shmdump."""
import json
import os
import re
import subprocess
import time

import lib
import lib_http
from lib import case, equal

cluster = lib_http.Cluster(6, 1, ["partitions=8", "databases=3", "probe_interval=200ms", "suspicion_timeout=2s",
                                  "repair_interval=1s", "hint_age=30s"], spare=2, datacenters=2, delay="20ms")


def until(what, condition):
    return lib.eventually(what, lambda: condition() or time.sleep(0.2))


def run(program, *words):
    done = subprocess.run([os.path.join(lib.BUILD, program), *map(str, words)], capture_output=True, text=True,
                          timeout=2 * lib.PATIENCE_S)
    return done.returncode, done.stdout + done.stderr


def tool(k, *words):
    return run("clockwise", "-p", cluster.port(k), *words)


def says(k, pattern):
    last = [""]

    def matches():
        last[0] = cluster.health(k)
        return re.search(pattern, last[0])
    try:
        until(f"health says {pattern}", matches)
    except AssertionError as error:
        raise AssertionError(f"{error}: {last[0]}") from None


def datacenter(k, name):
    return next((d for d in cluster.admin(k, "status").get("datacenters", []) if d["name"] == name), None)


def database(k, db):
    return json.loads(tool(k, "--json", "database", "list")[1])["databases"][db]


def info(k, field):
    with cluster.redis(k) as r:
        return dict(pair.split("=") for pair in r.info("datacenters")[field].split(","))


def is_safe(k):
    status, text = tool(k, "wait", "--timeout", lib.PATIENCE_S)
    equal(status, 0, text)


def commit(*change):
    until("it is staged", lambda: cluster.clockwise(1, *change)[0] == 0)
    cluster.admin(1, "commit", cluster.admin(1, "plan")["plan"])


@case
def both_sides_show_both_data_centres_and_the_replicas_of_a_remote_home():
    for k in (1, 4):
        says(k, r"\AOK: 6 of 6 nodes are up in 2 data centres\n\Z")
    with cluster.redis(1) as r:
        r.pipeline([("SELECT", 1), ("SET", "a", 1)])
    until("dc2 knows the size", lambda: database(4, 1).get("keys") == 1)
    status = cluster.admin(4, "status")
    equal([m["name"] for m in status["members"]], ["node4", "node5", "node6"])
    equal([(d["name"], d["state"], d["local"], d["nodes_up"], d["cut_off"]) for d in status["datacenters"]],
          [("dc2", "active", True, 3, False), ("dc1", "active", False, 3, False)])
    equal({m["datacenter"] for m in status["groups"][0]["members"]}, {"dc1", "dc2"})
    until("the standby is in place", lambda: database(4, 1)["placement"] == {
        "home": "dc1", "survive": "zone", "replicas_in": ["dc2"], "state": "reached", "reached": True})
    until("the list says so", lambda: re.search(r"1 +linearizable +ok +node[123] .* dc1 +zone +dc2 +reached",
                                                tool(4, "database", "list")[1]))
    assert re.search(r"\n +dc1 +active +3 of 3 .* hints +ok\n", cluster.clockwise(4, "status")[1])
    cluster.write(1, "first", range(50))
    until("the writes are shipped", lambda: sum(
        cluster.metrics(k).sum("datacenter_shipped_objects_total") for k in (1, 2, 3)) >= 50)


@case
def the_shards_of_a_remote_home_are_reported():
    cluster.shard(2, 4)
    seen = until("dc2 sees them serve", lambda: (now := database(4, 2)).get("shards_serving") == 4 and now)
    assert all(shard["leader"] for shard in seen["shard_list"])


@case
def a_cut_shows_everywhere_and_leaves_every_node_ready():
    cluster.cut()
    cluster.write(1, "cut", range(100))
    says(1, r"\ADEGRADED: data centre dc2 is cut off; dc2 lags by .*\nnote: tombstone removal is suspended since 2")
    says(4, r"\ADEGRADED: data centre dc1 is cut off;.* unavailable from here, because their home dc1 is cut off\n")
    says(2, r"\ADEGRADED: data centre dc2 is cut off; dc2 lags by .*\nnote: tombstone removal is suspended")
    far = datacenter(2, "dc2")
    assert far["cut_off"] and far["lag_ms"] >= 5000 and far["tombstone_removal_suspended"], far
    assert far["backlog_overflowed"] or (far["backlog_objects"] == 100 and far["backlog_bytes"] > 0), far
    equal((database(4, 1)["state"], database(4, 1)["placement"]["state"]), ("cut off", "reached"))
    for k in (1, 4):
        is_safe(k)
        equal(cluster.get(k, "/readyz")[0], 200)
        until("the cut is published", lambda: cluster.metrics(k).sum("datacenter_cut_off") == 1 and
              info(k, "datacenter1")["cut_off"] == "1")
        equal([d.get("cut_off") for d in cluster.dump(k)["datacenters"]], [None, True])
    assert max(cluster.metrics(k).sum("datacenter_lag_seconds") for k in (1, 2, 3)) >= 5
    assert "! data centre dc2 is cut off" in run("clockwise", "top", "--batch", "--count", 1, cluster.run_dir(1))[1]


@case
def a_local_fault_still_counts_during_a_cut():
    cluster.run("kill", 3)
    says(1, "node3 is down")
    assert not cluster.admin(1, "status")["safe_to_stop"]
    cluster.run("start", 3)
    is_safe(3)


@case
def a_backlog_beyond_the_hint_window_shows_until_it_is_repaired():
    says(1, "anti-entropy has to carry the backlog")
    is_safe(1)
    cluster.heal()
    for k in (1, 4):
        says(k, r"\AOK: 6 of 6 nodes are up in 2 data centres\n\Z")
    equal(datacenter(1, "dc2")["backlog_objects"], 0)


@case
def a_remote_node_that_is_down_does_not_hold_up_this_data_centre():
    cluster.run("kill", 6)
    says(1, r"\ADEGRADED: node6 in dc2 is down\nnote: tombstone removal is suspended")
    is_safe(1)
    says(4, "node6 is down")
    assert not cluster.admin(4, "status")["safe_to_stop"]
    cluster.run("start", 6)
    says(1, r"\AOK")


@case
def a_new_data_centre_is_shown_from_waiting_until_it_is_gone():
    cluster.add_datacenter("dc3", nodes=1)
    says(1, r"\AOK: 6 of 6 .*\nnote: data centre dc3 waits .* join-datacenter dc3, then plan and commit\n\Z")
    says(7, r"\AUNAVAILABLE: data centre dc3 has not joined the cluster: .* join-datacenter dc3, then plan and commit")
    equal((datacenter(1, "dc3")["state"], len(cluster.admin(1, "status")["members"])), ("waiting", 3))
    until("its state is published", lambda: cluster.dump(7).get("datacenters"))
    equal((cluster.get(7, "/readyz")[0], info(7, "datacenter0")["state"]), (503, "waiting"))
    commit("join-datacenter", "dc3")
    is_safe(1)
    equal(datacenter(1, "dc3")["state"], "active")
    until("it is ready", lambda: cluster.get(7, "/readyz")[0] == 200)
    cluster.destroy_datacenter("dc3")
    says(1, "data centre dc3 is cut off")
    commit("force-remove-datacenter", "dc3")
    says(1, r"\AOK: 6 of 6 nodes are up in 2 data centres\n\Z")
    assert not re.search("node7|dc3 ", cluster.clockwise(1, "status")[1])


@case
def a_plan_moves_only_the_replicas_of_its_data_centre():
    equal(tool(1, "database", "place", "all", "--home", "dc1", "--survive", "zone")[0], 0)
    until("dc2 knows it", lambda: not any(database(4, db)["placement"]["replicas_in"] for db in (1, 2)))
    cluster.run("add", "--datacenter", "dc2")
    says(4, "node8 runs outside the ring")
    assert "node8" not in cluster.health(1)
    until("it is staged", lambda: cluster.clockwise(4, "join", "node8")[0] == 0)
    equal(cluster.admin(4, "plan")["database_moves"], [])
    equal(tool(1, "database", "place", 2, "--home", "dc2", "--survive", "zone", "--replicas-in", "dc1")[0], 0)
    until("both sides agree", lambda: all(database(k, 2)["placement"] == {
        "home": "dc2", "survive": "zone", "replicas_in": ["dc1"], "state": "reached", "reached": True} for k in (1, 4)))
    equal([(move["database"], move["to"]) for move in cluster.admin(4, "plan")["database_moves"]], [(2, ["node8"])])
    assert re.search(r"node[123] \(non-voting\)", cluster.clockwise(1, "status")[1])
    says(1, r"\AOK")
    cluster.admin(4, "clear")
    cluster.run("kill", 8)


@case
def a_data_centre_that_leaves_says_so_and_then_vanishes():
    cluster.run("pause", 6)  # the leave waits for it
    commit("leave-datacenter", "dc2")
    says(4, r"\AUNAVAILABLE: .*data centre dc2 is leaving.*, and no longer serves database 0")
    says(1, r"\ADEGRADED: .*data centre dc2 is leaving")
    cluster.run("resume", 6)
    says(1, r"\AOK: 3 of 3 nodes are up\n\Z")
    assert "datacenters" not in cluster.admin(1, "status")


@case
def a_cluster_with_one_data_centre_says_nothing_about_it():
    alone = lib_http.Cluster(1, 1, ["partitions=8", "databases=2"], datacenters=1)
    until("it is healthy", lambda: alone.health(1).startswith("OK: 1 of 1 node is up\n"))
    with alone.redis(1) as r:
        assert b"# Datacenters" not in r("INFO")
    assert not re.search("datacenter|data centre|placement", json.dumps(alone.admin(1, "status")) +
                         alone.clockwise(1, "status")[1])
    assert "datacenters" not in alone.dump(1)
    equal(alone.metrics(1).sum("datacenter_info"), None)


lib.finish()
