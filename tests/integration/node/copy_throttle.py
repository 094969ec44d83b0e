#!/usr/bin/env python3
"""Each kind of copy charges the throttle at both ends, and ends even at the lowest rate. The test keeps overwriting the
rate that antientropyd has put on the board."""
import contextlib
import os
import random
import struct
import subprocess
import tempfile
import threading

from lib import BUILD, PATIENCE_S, Cluster, case, equal, eventually, finish

NODES = (1, 2, 3)
RATE_AT, BYTES_AT = 64, 72  # of struct copy_budget in struct board
KEYS, SIZE = 500, 4000
DATA = KEYS * SIZE
VALUES = [random.Random(i).randbytes(SIZE) for i in range(KEYS)]
cluster = Cluster(3, 1, ["partitions=8", "databases=4", "flush_age=200ms", "segment_size=1mb", "change_retention=0"])
folder = tempfile.TemporaryDirectory()
ended = threading.Event()


def board(k):
    return open(os.path.join(cluster.run_dir(k), "board"), "r+b", buffering=0)


def keep_rate_low():
    while not ended.wait(0.005):
        for k in NODES:
            with contextlib.suppress(FileNotFoundError), board(k) as f:
                os.pwrite(f.fileno(), struct.pack("=Q", 1), RATE_AT)


def charged(k):
    with board(k) as f:
        return struct.unpack("=Q", os.pread(f.fileno(), 8, BYTES_AT))[0]


def client_requests():
    return sum(worker["latency"].get(kind, {}).get("count", 0)
               for k in NODES for worker in cluster.dump(k)["workers"] for kind in ("get", "put"))


def tool(*words, copies=True):
    """Returns the bytes that each node has charged meanwhile, the fewest first."""
    before, requests = {k: charged(k) for k in NODES}, client_requests()
    done = subprocess.run([os.path.join(BUILD, "clockwise"), "-p", str(cluster.port(1)), *map(str, words)],
                          capture_output=True, text=True, timeout=3 * PATIENCE_S)
    equal(done.returncode, 0, done.stderr)
    assert not copies or client_requests() - requests < 10, "the tool counts as a client"  # but for its probes
    return sorted(charged(k) - before[k] for k in NODES)


def check(database):
    with cluster.redis(1) as r:
        r("SELECT", database)
        assert r.pipeline([("GET", i) for i in range(KEYS)]) == VALUES, f"database {database} differs"


@case
def a_refill_charges_its_senders_and_its_receiver():
    tool("wait", copies=False)
    with cluster.redis(1) as r:
        for database, rounds in (0, 1), (1, 4):  # the log must outgrow the rows
            r("SELECT", database)
            for _ in range(rounds):
                equal(set(r.pipeline([("SET", i, VALUES[i]) for i in range(KEYS)])), {"OK"})
    assert client_requests() >= 5 * KEYS
    threading.Thread(target=keep_rate_low, daemon=True).start()
    for verb in ("kill", "wipe", "start"):
        cluster.run(verb, 3)
    eventually("node 3 has both databases", lambda: charged(3) > 1.8 * DATA)
    tool("wait", copies=False)
    assert charged(1) + charged(2) > 1.8 * DATA
    eventually("the counter", lambda: cluster.dump(3)["repair"]["counters"]["copy_throttle_bytes"] > 1.8 * DATA)


@case
def a_backup_and_a_restore_charge_the_nodes():
    backup = os.path.join(folder.name, "backup")
    assert sum(tool("backup", backup)) > 1.8 * DATA
    assert min(tool("restore", backup, "--db", 1, "--into", 2)) > 0.9 * DATA
    check(2)
    assert sum(tool("restore", backup, "--db", 0, "--replace")) > 0.9 * DATA
    check(0)


@case
def an_export_and_an_import_charge_the_nodes():
    path = os.path.join(folder.name, "dump.rdb")
    assert sum(tool("export", "--db", 0, path)) > 0.9 * DATA
    assert sum(tool("import", "--allow-writes", "--db", 3, path)) > 0.9 * DATA
    check(3)


@case
def a_split_charges_the_nodes():
    charges = tool("database", "shard", 1, 2, copies=False)
    assert sum(charges) > 0.9 * DATA and min(charges) > 0.3 * DATA, charges
    check(1)


ended.set()
finish()
