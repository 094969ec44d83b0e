#!/usr/bin/env python3
"""The only node of a data centre learns from another data centre that its disk has been reverted."""
import os
import shutil
import subprocess
import tempfile

from lib import Cluster, case, equal, eventually, finish

SOURCE = os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "dummy", "birth_time.c")
scratch = tempfile.TemporaryDirectory()
LIBRARY, SNAPSHOT = (os.path.join(scratch.name, name) for name in ("birth_time.so", "snapshot"))
subprocess.run(["cc", "-shared", "-fPIC", "-o", LIBRARY, SOURCE], check=True)
# A copy then looks like the original, as the files of a reverted volume do.
os.environ.update(LD_PRELOAD=LIBRARY, TEST_BIRTH="none", TEST_SAME_INODE="1")
cluster = Cluster(nodes=2, workers=1, datacenters=2, delay="20ms", options=["partitions=8", "databases=1"])
KEYS = [f"key:{i}" for i in range(20)]


def write_and_ship(value: bytes) -> None:
    for key in KEYS:
        cluster.retry(2, 0, "SET", key, value)
    eventually("the other data centre has the writes",
               lambda: all(cluster.retry(1, 0, "GET", key) == value for key in KEYS))


@case
def writes_of_a_reverted_data_centre_reach_the_other_one() -> None:
    write_and_ship(b"first")
    cluster.run("stop", 2)
    shutil.copytree(cluster.data_dir(2), SNAPSHOT)
    cluster.run("start", 2)
    for value in (b"second", b"third"):
        write_and_ship(value)
    cluster.run("stop", 2)
    shutil.rmtree(cluster.data_dir(2))
    shutil.copytree(SNAPSHOT, cluster.data_dir(2))
    cluster.run("start", 2)
    write_and_ship(b"new")
    equal([cluster.log(k).count("is marked as rolled back") for k in (1, 2)], [0, 1])


finish()
