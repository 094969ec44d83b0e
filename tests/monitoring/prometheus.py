#!/usr/bin/env python3
"""promtool checks the metrics of a real node, the alert rules, and the queries of the dashboard."""
import json
import os
import subprocess

import lib
import lib_http
from lib import case

cluster = lib_http.Cluster(1, 2, ["partitions=8", "databases=2"])
RULES = os.path.join(lib_http.MONITORING, "alerts.yml")


def promtool(*words, text=None):
    done = subprocess.run(["promtool", *words], input=text, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr


@case
def the_metrics_follow_the_conventions():
    lib.eventually("the node is ready", lambda: cluster.get(1, "/readyz")[0] == 200)
    promtool("check", "metrics", text=cluster.get(1, "/metrics")[1])


@case
def the_rules_are_valid():
    promtool("check", "rules", RULES)


@case
def the_rules_pass_their_unit_tests():
    promtool("test", "rules", os.path.join(lib.ROOT, "tests", "monitoring", "alerts_test.yml"))


@case
def the_queries_of_the_dashboard_are_valid():
    with open(os.path.join(lib_http.MONITORING, "dashboard.json")) as f:
        queries = [target["expr"] for panel in json.load(f)["panels"] for target in panel.get("targets", [])]
    rules = [{"record": f"query{i}", "expr": q.replace("$__rate_interval", "1m")} for i, q in enumerate(queries)]
    assert rules
    path = os.path.join(cluster.dir, "queries.yml")
    with open(path, "w") as f:
        json.dump({"groups": [{"name": "dashboard", "rules": rules}]}, f)
    promtool("check", "rules", path)


lib.finish()
