#!/usr/bin/env python3
"""Every node shows the age of an archive's last recovery point, until the archive is retired."""
import json
import os
import re
import subprocess
import time

import lib_http
from lib import BUILD, Error, case, equal, eventually, finish

NAME = "rclone:s3:a/b"
NODES = (1, 2, 3)
cluster = lib_http.Cluster(3, 1, ["partitions=8", "databases=1"])


def until(what, condition):
    return eventually(what, lambda: condition() or time.sleep(0.1))


def report(k, name, age_s, interval_ms):
    with cluster.redis(k) as r:
        return r.pipeline([("CW.BACKUP", "REPORT", name, int((time.time() - age_s) * 1000), interval_ms)])[0]


def overdue(k):
    return {a["archive"]: a["overdue"] for a in cluster.admin(k, "archives")["archives"]}


def health(k):
    with cluster.redis(k) as r:
        return json.loads(r("CW.CLUSTER", "HEALTH", "JSON"))


@case
def a_cluster_without_an_archive_is_healthy():
    until("health is OK", lambda: health(1)["verdict"] == "OK")
    for words in (("", 0, 1), ("x" * 128, 0, 1), ("a\nb", 0, 1), (NAME, 0, -1), (NAME, 1e10, 1)):
        assert isinstance(report(1, *words), Error), words
    equal(cluster.clockwise(1, "archives", "forget", NAME)[0], 1)
    equal(health(1)["archives"], [])


@case
def only_an_overdue_point_degrades_the_cluster():
    equal([report(1, NAME, 7200, 86400000), report(2, "/once", 7200, 0)], [b"OK"] * 2)
    until("all nodes know", lambda: all(overdue(k) == {NAME: False, "/once": False} for k in NODES))
    until("health is OK", lambda: health(3)["verdict"] == "OK")
    assert any(f"point of {NAME} is 2h" in note for note in health(3)["notes"])
    report(2, NAME, 7200, 10000)
    report(2, NAME, 7200, 0)
    until("the metric is set", lambda: f'point_overdue{{archive="{NAME}"}} 1' in cluster.get(3, "/metrics")[1])
    assert int(re.findall(r"point_age_seconds{.*} (\d+)", cluster.get(3, "/metrics")[1])[0]) >= 7200
    assert f"point of {NAME} is 2h" in json.loads(cluster.get(3, "/status.json")[1])["reasons"][-1]
    until("a node may stop", lambda: health(3)["safe_to_stop"])
    equal(health(3)["verdict"], "DEGRADED")


@case
def the_age_survives_restarts_and_a_retired_archive_stays_retired():
    for k in NODES:
        cluster.run("stop", k)
    with open(os.path.join(cluster.data_dir(2), "archives"), "wb") as f:
        f.write(b"damaged")
    for k in (2, 3):
        cluster.run("start", k)
    equal(overdue(3), {NAME: True, "/once": False})
    until("node 2 has the list again", lambda: overdue(2) == overdue(3))
    cluster.admin(2, "archives", "forget", NAME)
    cluster.run("start", 1)
    until("all nodes have forgotten it", lambda: all(overdue(k) == {"/once": False} for k in NODES))


@case
def the_archives_that_have_reported_last_are_kept():
    names = [f"/archive/{i}" for i in range(20)]
    for name in names:
        report(1, name, 0, 0)
    until("all nodes agree", lambda: all(list(overdue(k)) == sorted(names[-16:]) for k in NODES))


@case
def the_tool_reports_its_point():
    until("health is OK", lambda: health(1)["verdict"] == "OK")
    subprocess.run([os.path.abspath(f"{BUILD}/clockwise"), "-p", str(cluster.port(1)), "backup", "--incremental",
                    "points", "--quiet"], cwd=cluster.dir, env={**os.environ, "CACHE_DIRECTORY": cluster.dir},
                   check=True)
    until("another node knows", lambda: os.path.realpath(f"{cluster.dir}/points") in overdue(2))


finish()
