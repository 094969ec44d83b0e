#!/usr/bin/env python3
"""The status page in Chromium, against real nodes. With an argument, it saves screenshots in that folder."""
import json
import os
import signal
import sys

import lib
import lib_browser
import lib_http
from lib import case, equal

HOSTILE = "<img src=x onerror=window.injected=1></script><script>window.injected=1</script>\"'&amp;"
cluster = lib_http.Cluster(3, 1, ["partitions=16", "databases=4", "zone=rack{k}", "watchdog_timeout=10m",
                                  "suspicion_timeout=2s"], spare=1)
browser = lib_browser.Browser()
CLIPPED = """[document.documentElement, ...document.querySelectorAll("#databases div, #databases td, .charts section")]
    .filter(e => e.scrollWidth > e.clientWidth).map(e => e.textContent.slice(0, 40))"""


def keep(name):
    """Also checks that no figure is cut off, on a phone and on a desktop."""
    for width in (360, 1240):
        folder = sys.argv[1] if len(sys.argv) > 1 else cluster.dir
        browser.screenshot(os.path.join(folder, f"{name}-{width}.png"), width)
        equal(browser.evaluate(CLIPPED), [], f"clipped at {width} pixels")


@case
def a_healthy_cluster_shows_its_ring_nodes_and_databases():
    browser.open(cluster.http_port(1))
    cluster.write(1, "value", range(500))
    browser.wait_for("#reasons", "3 of 3 nodes are up")
    equal(len(browser.texts("#ring .partition")), 16)
    equal(browser.texts("#nodes td b"), ["node1", "node2", "node3"])
    equal(browser.texts("#ring .failed"), [])
    with cluster.redis(1) as r:
        r.pipeline([("SELECT", 1)] + [("SET", i, i) for i in range(1234)])
    browser.wait_for(".database [data-label=Keys]", "1,234")
    equal(browser.texts(".database b"), ["db 0", "db 1", "db 2–3"])
    equal(len(browser.texts(".chart")) * 3, len(browser.texts(".scale span")))
    equal(browser.errors(), [])
    keep("healthy")


@case
def a_hung_gossipd_makes_the_verdict_unknown():
    pid = cluster.children(1)["gossipd"]
    lib.kill(pid, signal.SIGSTOP)
    try:
        browser.wait_for("#reasons", "gossipd has not reported")
        equal((browser.texts("#verdict"), browser.texts("#nodes td")), (["UNKNOWN"], []))
    finally:
        lib.kill(pid, signal.SIGCONT)
    browser.wait_for("#verdict", "OK")


@case
def a_ring_change_shows_its_transfers():
    cluster.run("add")
    cluster.count = 4
    cluster.run("pause", 2)  # without these two, the change cannot finish
    cluster.run("pause", 3)
    cluster.join(4)
    browser.wait_for(".transfer", "to node4")
    assert browser.texts("#ring .moving")
    keep("transfer")


@case
def a_failing_cluster_shows_the_reasons():
    for k in (2, 3, 4):
        cluster.run("kill", k)
    browser.wait_for("#reasons", "reads and writes fail")
    browser.wait_for("#reasons", "are down")
    equal(browser.texts("#verdict"), ["UNAVAILABLE"])
    assert browser.texts("#ring .down")
    equal(len(browser.texts("#ring .failed")), 16)
    browser.wait_for(".database.bad", "no majority")
    equal(browser.errors(), [])
    keep("failing")


@case
def hostile_names_stay_text():
    """A node's configuration refuses such names, so they are put into a real answer."""
    text = cluster.get(1, "/status.json")[1]
    for name in ("node1", "node2", "node3", "node4", "rack1", "local"):
        text = text.replace(name, json.dumps(HOSTILE)[1:-1])
    browser.evaluate(f"void (window.fetch = async () => new Response({json.dumps(text)}))")
    for selector in ("#where", "#reasons", "#nodes td b", "#nodes td:nth-child(3)", "#ring title", "#transfers"):
        browser.wait_for(selector, HOSTILE)
    equal((browser.texts("img"), len(browser.texts("script")), browser.evaluate("window.injected")), ([], 1, None))
    equal(browser.errors(), [])


@case
def a_shard_without_a_majority_looks_failed():
    """Each shard has one voter, so one node takes about half of them along."""
    pair = lib_http.Cluster(2, 1, ["partitions=8", "databases=3", "n=1", "r=1", "w=1", "suspicion_timeout=2s"])
    pair.shard(1, 4)
    pair.shard(2, 64)
    browser.open(pair.http_port(1))
    browser.wait_for(".sharded", "64 shards")
    browser.wait_for("#verdict", "OK")
    equal((len(browser.texts(".cell")), len(browser.texts(".shard"))), (4 + 64, 4 + 8))
    keep("shards")
    lost = [shard["db"] for shard in pair.status(1)["shards"] if shard["leader"] != "node1"]
    pair.run("kill", 2)
    browser.wait_for(".sharded", f"{lost.count(2)} shards without a leader")
    browser.wait_for(".shard.bad", "no majority")
    equal((len(browser.texts(".cell.bad")), len(browser.texts(".database.bad")) >= 2), (len(lost), True))
    equal(browser.errors(), [])
    keep("shards-failing")


@case
def a_cut_between_data_centres_shows_its_lag():
    dcs = lib_http.Cluster(2, 1, ["partitions=8", "databases=3", "suspicion_timeout=2s"], datacenters=2)
    browser.open(dcs.http_port(2))
    browser.wait_for("#reasons", "2 of 2 nodes are up in 2 data centres")
    equal(browser.texts(".datacenter b"), ["dc2", "dc1"])
    browser.wait_for(".loss", "nothing")
    dcs.cut()
    dcs.write(2, "value", range(100))
    browser.wait_for("#reasons", "dc1 lags by")
    browser.wait_for(".loss", "the writes of the last")
    browser.wait_for(".datacenter", "suspended for")
    browser.wait_for(".database.bad", "cut off")
    equal((browser.texts("#verdict"), browser.errors()), (["DEGRADED"], []))
    keep("datacenters")


@case
def the_page_says_when_its_node_is_gone():
    browser.open(cluster.http_port(1))
    browser.wait_for("#verdict", "UNAVAILABLE")
    cluster.run("kill", 1)
    browser.wait_for("#reasons", "this node does not answer")
    equal(browser.texts("#verdict"), ["UNKNOWN"])


lib.finish()
