#!/usr/bin/env python3
"""Health, clockwise wait and the metrics show the copies to a wiped node."""
import os
import random
import re
import signal
import subprocess
import time
from pathlib import Path

import lib_http
from lib import BUILD, PATIENCE_S, case, equal, eventually, finish

KEYS, SIZE = 3000, 4000
cluster = lib_http.Cluster(3, 1, ["partitions=8", "databases=2", "snapshot_rate=64kb", "repair_bandwidth=64kb",
                                  "flush_age=200ms", "segment_size=1mb", "change_retention=0", "watchdog_timeout=10m"])


def until(what, condition):
    return eventually(what, lambda: condition() or time.sleep(0.2))


def copy_of(k, database):
    return next((c for c in cluster.admin(k, "status")["transfers"] if c["database"] == database), {})


def waiting():
    return subprocess.run([os.path.join(BUILD, "clockwise"), "-p", str(cluster.port(2)), "wait", "--timeout", "0.1"],
                          capture_output=True, text=True, timeout=PATIENCE_S).stderr


@case
def every_node_shows_both_kinds_of_copy():
    dice = random.Random(1)
    with cluster.redis(1) as r:
        for database, rounds in (0, 1), (1, 4):  # the log must outgrow the rows
            r("SELECT", database)
            for _ in range(rounds):
                equal(set(r.pipeline([("SET", i, dice.randbytes(SIZE)) for i in range(KEYS)])), {"OK"})
    for verb in ("kill", "wipe", "start"):
        cluster.run(verb, 3)
    for database, kind in (0, "partitions"), (1, "snapshot"):
        for k in (1, 2, 3):
            copy = until(f"node {k} has a time for the {kind}", lambda: (c := copy_of(k, database)).get("eta_s") and c)
            equal((copy["kind"], copy["to"], copy["restarts"]), (kind, "node3", 0))
            assert 0.5 < (copy["done_bytes"] + copy["left_bytes"]) / (KEYS * SIZE) < 2, copy
        line = f"copying database {database} to node3: [^;]* done, [^;]* left, [^;]*/s, about [^;]* to go, 0 restarts"
        until("health shows it", lambda: re.search(line, cluster.health(1)))
        until("wait shows it", lambda: re.search(line, waiting()))
        until("the metrics have it", lambda: cluster.metrics(1).sum("copy_left_seconds", kind=kind, to="node3"))


@case
def health_names_a_receiver_that_hangs():
    worker = cluster.children(3)["worker-0"]
    os.kill(worker, signal.SIGSTOP)
    try:
        until("the reason", lambda: "node3 receives its copy of database 1 too slowly" in cluster.health(1))
    finally:
        os.kill(worker, signal.SIGCONT)


@case
def finished_copies_disappear():
    for k in (1, 2, 3):
        conf = Path(cluster.dir, str(k), "node.conf")
        conf.write_text(conf.read_text().replace("64kb", "64mb"))
        os.kill(cluster.supervisor(k), signal.SIGHUP)
    until("all is well", lambda: (h := cluster.admin(1, "status"))["verdict"] == "OK" and not h["transfers"])


finish()
