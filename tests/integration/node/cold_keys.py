#!/usr/bin/env python3
"""Commands that need only keys read no values of database 0. A value that a worker reads shows in its maps."""
import os
import re
import subprocess

from lib import BUILD, Cluster, case, equal, eventually, finish

NODES = (1, 2)
EXPIRY = 4000000000
VALUE = os.urandom(500000)
STRINGS = [b"string:%d" % i for i in range(32)]
HASHES = [b"hash:%d" % i for i in range(32)]
KEYS = STRINGS + HASHES

cluster = Cluster(nodes=2, workers=1, options=[
    "n=2", "r=2", "w=2", "partitions=8", "databases=1", "request_timeout=60s", "repair_interval=1h",
    "preload_total=0b", "segment_size=8mb"])


def pipeline(commands):
    with cluster.redis(1, timeout=120) as r:
        return r.pipeline(commands)


def call(*words):
    return pipeline([words])[0]


def agreements(k):
    with cluster.redis(k) as r:
        return int(r.info("antientropy")["repair_agreements"])


def mapped_values(k):
    with open(f"/proc/{cluster.children(k)['worker-0']}/smaps") as f:
        sizes = re.findall(r"vnodes/\d+/data.mdb$.*?^Rss: +(\d+)", f.read(), re.M | re.S)
    return sum(map(int, sizes)) * 1024 // len(VALUE)


def assert_no_values_were_read():
    # The kernel also maps the neighbours of the pages with the keys.
    mapped = [mapped_values(k) for k in NODES]
    print("# as much is mapped as", mapped, "values take")
    assert max(mapped) < len(HASHES), mapped


@case
def scans_read_no_values():
    eventually("the first exchanges, which could read values, have ended", lambda: min(map(agreements, NODES)) >= 8)
    for string, hash_key in zip(STRINGS, HASHES):
        equal(pipeline([("SET", string, VALUE, "EXAT", EXPIRY), ("HSET", hash_key, "f", VALUE)]), ["OK", 1])
    for k in NODES:
        subprocess.run([os.path.join(BUILD, "clockwise"), "-p", str(cluster.port(k)), "compact", "--space-only"],
                       check=True, capture_output=True, timeout=300)
    equal(call("DBSIZE"), len(KEYS))
    equal(sorted(call("KEYS", "*")), sorted(KEYS))
    equal(sorted(call("SCAN", 0, "COUNT", 10000, "TYPE", "hash")[1]), sorted(HASHES))
    assert call("RANDOMKEY") in KEYS
    assert_no_values_were_read()


@case
def commands_on_single_keys_read_no_values_even_in_a_pipeline():
    equal(pipeline([("TYPE", key) for key in KEYS]), ["string"] * len(STRINGS) + ["hash"] * len(HASHES))
    equal([call("EXPIRETIME", key) for key in KEYS], [EXPIRY] * len(STRINGS) + [-1] * len(HASHES))
    equal(call("EXISTS", "absent", *KEYS), len(KEYS))
    assert_no_values_were_read()


@case
def a_get_between_them_reads_its_value():
    assert pipeline([(name, key) for key in STRINGS for name in ("TYPE", "GET")]) == ["string", VALUE] * len(STRINGS)


finish()
