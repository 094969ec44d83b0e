#!/usr/bin/env python3
"""Compression dictionaries on real nodes: the protocol, a damaged copy, a refill and a restore."""
import json
import os
import random
import re
import subprocess
from pathlib import Path

from lib import BUILD, Cluster, case, equal, eventually, finish
from lib_runs import row_files

dice = random.Random(int(os.environ.get("SEED", 1)))
DATABASES = (0, 1)
MAGIC = b"\x37\xa4\x30\xec"  # of a Zstandard dictionary
FIELDS = ["".join(dice.choices("abcdefghijklmnopqrstuvwxyz", k=14)) for _ in range(30)]
VALUES = {f"{{a}}{i:04}": json.dumps({name: dice.randrange(1000) for name in FIELDS}).encode() for i in range(4000)}
SIZE = sum(map(len, VALUES.values()))
OPTIONS = ["partitions=8", "databases=2", "request_timeout=60s", "change_retention=0", "segment_size=1mb",
           "flush_age=1s"]


def run(db, commands, k=1):
    with cluster.redis(k, timeout=120) as r:
        return r.pipeline([("SELECT", db), *commands])[1:]


def tool(k, *words):
    return subprocess.run([os.path.join(BUILD, "clockwise"), "-p", str(cluster.port(k)), *words], check=True,
                          capture_output=True, text=True, timeout=300).stdout


def largest_file(k, db):
    return Path(max(row_files(cluster.data_dir(k), db), key=os.path.getsize))


def copies(k, db):
    """Where the pages begin that start a dictionary."""
    data = largest_file(k, db).read_bytes()
    return [found.start() for found in re.finditer(MAGIC, data) if found.start() % 4096 == 24]


def stored_share(k, db):
    with cluster.redis(k) as r:
        fields = dict(pair.split("=") for pair in r.info("databases")[f"database{db}"].split(","))
    return int(fields["stored_bytes"]) / SIZE


def await_share(k, least, most):
    tool(k, "compact")
    for db in DATABASES:
        eventually(f"database {db} has shrunk", lambda: least < stored_share(k, db) < most)


def fill():
    tool(1, "wait", "--timeout", "200")
    for db in DATABASES:
        equal(set(run(db, [("SET", *pair) for pair in VALUES.items()])), {"OK"})


def check_values(k):
    for db in DATABASES:
        assert run(db, [("GET", key) for key in VALUES], k) == [*VALUES.values()]


@case
def the_last_protocol_has_no_dictionaries():
    global cluster
    cluster = Cluster(nodes=1, workers=1, options=[*OPTIONS, "protocol_max=9"])
    fill()
    await_share(1, 0.65, 1)
    equal([copies(1, db) for db in DATABASES], [[], []])
    cluster.destroy()


@case
def both_engines_get_one():
    global cluster
    cluster = Cluster(nodes=3, workers=1, options=OPTIONS)
    fill()
    for k in (1, 2, 3):
        await_share(k, 0, 0.55)
    check_values(1)


@case
def a_refilled_node_has_the_values_as_small():
    cluster.run("kill", 3)
    cluster.run("wipe", 3)
    cluster.run("start", 3)
    tool(1, "wait", "--timeout", "200")
    await_share(3, 0.1, 0.55)
    check_values(3)


@case
def so_has_a_restored_cluster():
    global cluster
    backup = os.path.join(os.environ.get("TMPDIR", "/tmp"), f"dictionaries-{os.getpid()}")
    try:
        tool(1, "backup", "--quiet", backup)
        cluster.destroy()
        cluster = Cluster(nodes=1, workers=1, options=OPTIONS)
        tool(1, "wait", "--timeout", "200")
        tool(1, "restore", "--quiet", backup)
    finally:
        subprocess.run(["rm", "-rf", backup], check=True)
    await_share(1, 0.1, 0.55)
    check_values(1)


@case
def a_damaged_copy_costs_no_value_and_the_scrub_replaces_it():
    cluster.run("stop", 1)
    for db in DATABASES:
        with largest_file(1, db).open("r+b") as file:
            file.seek(copies(1, db)[0])
            file.write(bytes(1000))
    cluster.run("start", 1)
    tool(1, "wait", "--timeout", "200")
    check_values(1)
    # The scrub of a group begins after a minute.
    eventually("the scrub has replaced both",
               lambda: cluster.log(1).count("replaced a damaged copy") == len(DATABASES), 200)
    assert all(len(copies(1, db)) >= 2 for db in DATABASES)
    check_values(1)


finish()
