#!/usr/bin/env python3
"""A reader can try docs/security.md on a local cluster. The users of a newer release are left alone."""
import re
import subprocess
from pathlib import Path

from lib import BUILD, ROOT, Cluster, case, equal, finish

UNKNOWN_BLOCK = bytes.fromhex("01000000 0b69fe195f30728b 3f")  # the length, XXH3-64 and batch
cluster = Cluster(nodes=1, workers=1, options=["partitions=8", "databases=3", "request_timeout=60s"])


@case
def the_users_of_the_examples_reach_their_keys():
    for line in re.findall(r"^    (ACL SETUSER .*)", Path(ROOT, "docs", "security.md").read_text(), re.M):
        equal(cluster.retry(1, 0, *line.split()), "OK")
    with cluster.redis(1) as r:
        equal([r("AUTH", "carts", "a-password"), r("SELECT", 2), r("SET", "cart:1", "tea")], ["OK"] * 3)
    with cluster.redis(1) as r:
        equal([r("AUTH", "report", "another"), r("SELECT", 2), r("GET", "cart:1")], ["OK", "OK", b"tea"])


@case
def the_script_starts_a_node_whose_password_it_does_not_know():
    equal(cluster.retry(1, 0, "CONFIG", "SET", "requirepass", "changed"), "OK")
    cluster.run("stop", 1)
    cluster.run("start", 1)
    with cluster.redis(1) as r:
        equal(r("AUTH", "changed"), "OK")


@case
def no_program_changes_a_catalog_with_an_unknown_record():
    cluster.run("stop", 1)
    data = cluster.data_dir(1)
    file = Path(data, "catalog")
    file.write_bytes(newer := file.read_bytes() + UNKNOWN_BLOCK)
    for program, *words in (("clockwised", "-c", f"{cluster.dir}/1/node.conf"),
                            ("clockwise", "salvage", "--data-dir", data, "--yes"),
                            ("clockwise", "backup", "--data-dir", data, "--allow-partial", f"{cluster.dir}/backup")):
        done = subprocess.run([Path(BUILD, program), *words], capture_output=True, text=True, timeout=100)
        assert done.returncode != 0 and "has records of a newer version" in done.stderr, done
        equal(file.read_bytes(), newer)


finish()
