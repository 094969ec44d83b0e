#!/usr/bin/env python3
"""What database list, cluster status, health, plans, the metrics, the status page's data and top say about shards."""
import binascii
import collections
import json
import os
import re
import shutil
import subprocess

import lib
import lib_http
from lib import case, equal

FEW, MANY = 4, 64  # shards of the databases 1 and 2. The reports of MANY take two blocks.
KEYS = [f"key:{i}" for i in range(200)]
cluster = lib_http.Cluster(3, 1, ["partitions=8", "databases=4", "r=1", "w=1", "suspicion_timeout=2s",
                                  "probe_interval=200ms"], spare=1)


def tool(k, *words):
    where = [] if words[0] == "top" else ["-p", cluster.port(k)]
    done = subprocess.run([os.path.join(lib.BUILD, "clockwise"), *map(str, (*where, *words))], capture_output=True,
                          text=True, timeout=2 * lib.PATIENCE_S)
    return done.returncode, done.stdout + done.stderr


def until(what, get, wanted):
    """The first result of get() that is wanted. A busy machine may hold an election at any time."""
    seen = []

    def matches():
        seen[:] = [get()]
        return wanted(seen[0])
    try:
        lib.eventually(what, matches)
    except AssertionError:
        raise AssertionError(f"never happened: {what}; last got {seen}") from None
    return seen[0]


def text_with(k, words, *patterns):
    return until(f"{words} shows {patterns}", lambda: tool(k, *words.split())[1],
                 lambda text: all(re.search(pattern, text, re.M) for pattern in patterns))


def listed(k, *words):
    status, text = tool(k, "--json", "database", "list", *words)
    if status != 0:
        raise lib.NoAnswer(text)
    return json.loads(text)


def database_when(k, number, wanted):
    return until(f"database {number}", lambda: listed(k)["databases"][number], wanted)


def slot(key):
    return binascii.crc_hqx(key.encode(), 0) % 16384


def shard_of(key, shards):
    return next(s["shard"] for s in shards if s["first_slot"] <= slot(key) <= s["last_slot"])


def run(k, number, commands):
    with cluster.redis(k) as r:
        r("SELECT", number)
        return until("the commands succeed", lambda: r.pipeline(commands),
                     lambda got: not any(isinstance(reply, Exception) for reply in got))


@case
def the_list_has_the_slots_leader_and_size_of_every_shard():
    for number, count in ((1, FEW), (2, MANY)):
        cluster.shard(number, count)
        run(1, number, [("SET", key, "value") for key in KEYS])
        size = sum(len(key) + len("value") for key in KEYS)
        database = database_when(2, number, lambda d: (d["state"], d.get("keys"), d.get("bytes"))
                                 == ("ok", len(KEYS), size))
        shards = database["shard_list"]
        equal((database["shards"], database["shards_serving"], database["ordered"]), (count, count, False))
        equal([s["shard"] for s in shards], list(range(count)))
        width = 16384 // count
        equal(sorted((s["first_slot"], s["last_slot"]) for s in shards),
              [(first, first + width - 1) for first in range(0, 16384, width)])
        keys = collections.Counter(shard_of(key, shards) for key in KEYS)
        equal([s["keys"] for s in shards], [keys[shard] for shard in range(count)])
        equal(sum(s["bytes"] for s in shards), size)
        assert {s["leader"] for s in shards} <= {"node1", "node2", "node3"}, shards
    assert "shard_list" not in listed(1)["databases"][3]


@case
def few_shards_are_listed_and_many_are_summed_up():
    few, many = rf"^database 1 has {FEW} shards: {FEW} ok$", rf"^database 2 has {MANY} shards: {MANY} ok$"
    text = text_with(3, "database list", few, many, r"^ +2 +linearizable +ok +3 nodes +64 +200 ",
                     r"^ +1 +8192-12287 +ok +node\d ", "to list every shard: clockwise database list 2")
    equal(len(re.findall(r"^ +\d+ +\d+-\d+ ", text, re.M)), FEW)
    text = text_with(3, "database list 2", many)
    equal(len(re.findall(r"^ +\d+ +\d+-\d+ +ok .* node\d, node\d, node\d$", text, re.M)), MANY)
    equal([g["shard"] for g in listed(3, 2)["groups"]], list(range(MANY)))
    text = text_with(3, "cluster status", "^OK", r"^ +1 shard 3 +ok +node\d ", rf"^ +2 +ok .* {MANY} shards: {MANY} ok")
    assert "2 shard " not in text, text


@case
def a_bad_database_is_refused():
    equal([tool(1, "database", "list", *words)[0] for words in (["x"], [16], [1, 2], [9])], [64, 64, 64, 1])
    text_with(1, "database list 9", "there is no database 9")


@case
def the_busiest_shard_and_the_requests_across_shards_are_shown():
    shards = listed(1)["databases"][2]["shard_list"]
    hot = next(key for key in KEYS if shard_of(key, shards) >= MANY // 2)
    other = next(key for key in KEYS if shard_of(key, shards) < MANY // 2)

    def under_load(get):
        run(2, 2, [("GET", hot)] * 500 + [("MGET", hot, other)] * 10)
        return get()
    until("the load", lambda: under_load(lambda: listed(3)["databases"][2]), lambda d: (
        max(d["shard_list"], key=lambda s: s["requests_per_s"])["shard"] == shard_of(hot, shards)
        and 0 < d["recent_cross_shard_requests"] < d["recent_requests"] / 10 and d["cross_shard_percent"] < 10))
    until("its text", lambda: under_load(lambda: tool(1, "database", "list")[1]),
          lambda text: f"busiest: shard {shard_of(hot, shards)}," in text and "recent requests crossed shards" in text)
    assert cluster.metrics(2).sum("database_cross_shard_requests_total", database="2") >= 20
    until("the leader's count", lambda: sum(
        cluster.metrics(k).sum("raft_leader_requests_total", database="2", shard=str(shard_of(hot, shards))) or 0
        for k in (1, 2, 3)), lambda count: count >= 1000)


@case
def the_metrics_the_page_and_top_have_every_shard():
    m = until("the metrics", lambda: cluster.metrics(1), lambda m: m.sum("shard_available") == FEW + MANY
              and m.sum("shard_keys", database="2") == len(KEYS) and len(m.values("raft_term", database="2")) == MANY)
    equal(m.values("database_shards"), [FEW, MANY, 1])
    equal((m.sum("database_keys", database="2"), m.sum("shard_transactions_in_doubt")), (len(KEYS), 0))
    equal({labels for name, labels in m.samples if name == "clockwise_raft_term" and ("database", "3") in labels},
          {(("database", "3"),)})
    status = until("the page's data", lambda: cluster.status(1), lambda s: s["verdict"] == "OK")
    equal([(s["db"], s["shard"]) for s in status["shards"]],
          [(1, i) for i in range(FEW)] + [(2, i) for i in range(MANY)])
    text_with(1, f"top {cluster.run_dir(1)} --count 1 --interval 100ms", rf"^ +db2 +{MANY} shards +200 ",
              rf"^db2: this node leads \d+ of {MANY} shards", "of its 69 Raft groups")


@case
def a_ring_change_is_complete_only_when_all_shards_have_moved():
    cluster.run("add")
    obstacle = os.path.join(cluster.data_dir(4), "groups")  # node4 cannot create a replica while this is a file
    shutil.rmtree(obstacle, ignore_errors=True)
    open(obstacle, "w").close()
    lib.eventually("node4 is known", lambda: cluster.clockwise(1, "join", "node4")[0] == 0)
    plan = cluster.admin(1, "plan")
    moves = {move["database"]: move for move in plan["database_moves"]}
    equal((moves[2]["to"], moves[2]["replicas"]), (["node4"], moves[2]["shards"]))
    assert MANY // 2 <= moves[2]["shards"] < MANY, moves
    text_with(1, "cluster plan", rf"^database 2: {moves[2]['shards']} of {MANY} shards move$")
    cluster.admin(1, "commit", plan["plan"])
    status = until("only shards move", lambda: cluster.admin(1, "status"), lambda s: s["epoch"] > plan["epoch"]
                   and s["phases"]["settled"] == 8 and s["shards_moving"] == moves[1]["shards"] + moves[2]["shards"])
    equal((status["changing"], status["safe_to_stop"]), (True, False))
    text_with(1, "cluster status", "ring change in progress$", r"^\d+ shards are still moving")
    os.remove(obstacle)
    until("the change is complete", lambda: cluster.admin(4, "status"),
          lambda s: not s["changing"] and s["verdict"] == "OK")
    database_when(4, 2, lambda d: d.get("keys") == len(KEYS))


@case
def shards_without_a_majority_are_named_and_look_failed():
    lost = {number: [g["shard"] for g in until("all are ok", lambda: listed(1, number),
                                               lambda got: got["databases"][0]["state"] == "ok")["groups"]
                     if {"node3", "node4"} <= {m["name"] for m in g["members"]}] for number in (1, 2)}
    assert 0 < len(lost[1]) < FEW, lost
    cluster.run("kill", 3)
    cluster.run("kill", 4)
    for number in (1, 2):
        database = database_when(1, number, lambda d: [s["state"] for s in d["shard_list"]] == [
            "no majority" if shard in lost[number] else "degraded" for shard in range(d["shards"])])
        equal((database["state"], database["serving"], database["leader"]), ("no majority", False, ""))
    until("the verdict", lambda: cluster.admin(1, "status"), lambda s: s["verdict"] == "UNAVAILABLE"
          and s["shards_unavailable"] == [{"db": number, "shards": lost[number]} for number in (1, 2)])
    text_with(1, "health",
              r"^UNAVAILABLE: .*shards? [-,\d]+ of database 1 and .*shards .*of database 2.* have no majority")
    text = text_with(1, "database list", rf"^ +{lost[1][0]} +\d+-\d+ +no majority +no leader ",
                     rf"^database 2 has {MANY} shards: {len(lost[2])} with no majority, \d+ degraded$",
                     r"^no leader in shards? [-,\d]+ of database 1")
    assert len(text.splitlines()) < 60, text
    until("the metrics", lambda: cluster.metrics(2), lambda m: m.values("shard_available", database="1")
          == [shard not in lost[1] for shard in range(FEW)] and m.values("raft_group_available", database="1") == [0])
    until("not ready", lambda: cluster.get(2, "/readyz/1"), lambda got: got[0] == 503 and "of database 1" in got[1])
    until("ready for the other shards", lambda: cluster.get(2, "/readyz"), lambda got: got[0] == 200)
    text_with(1, f"top {cluster.run_dir(1)} --count 1 --interval 100ms", r"^! shards of db2 without a leader: \d+, ")


lib.finish()
