#!/usr/bin/env python3
"""Compressed values on real nodes: their space, what clients and operators see, the setting, and a salvage."""
import json
import os
import random
import re
import subprocess
from pathlib import Path

from lib import BUILD, Cluster, case, despite_deletions, equal, eventually, finish
from lib_runs import row_files

dice = random.Random(int(os.environ.get("SEED", 1)))
DATABASES = (0, 1)


def document(lines):
    return json.dumps([{"sku": dice.randrange(10**6), "currency": "EUR", "warehouse": "north", "gift_wrap": False}
                       for _ in range(lines)]).encode()


VALUES = {f"order:{i:04}": document(3000 if i % 200 == 0 else dice.randint(10, 50)) for i in range(1200)}
SIZE = sum(map(len, VALUES.values()))
FIELD = document(20)
cluster = Cluster(nodes=2, workers=1, options=[
    "n=2", "r=2", "w=2", "partitions=8", "databases=2", "request_timeout=60s", "change_retention=0",
    "segment_size=1mb", "compression=no"])


def run(db, commands, k=1):
    with cluster.redis(k, timeout=120) as r:
        return r.pipeline([("SELECT", db), *commands])[1:]


def tool(k, *words):
    return subprocess.run([os.path.join(BUILD, "clockwise"), "-p", str(cluster.port(k)), *words], check=True,
                          capture_output=True, text=True, timeout=300).stdout


def sizes(k, db):
    with cluster.redis(k) as r:
        fields = dict(pair.split("=") for pair in r.info("databases")[f"database{db}"].split(","))
    return int(fields["uncompressed_bytes"]), int(fields["stored_bytes"])


def disk_bytes(db):
    return despite_deletions(lambda: sum(os.stat(file).st_blocks * 512 for file in row_files(cluster.data_dir(1), db)))


def replies():
    return [run(db, [*(("GET", key) for key in VALUES), ("HGETALL", "hash")]) for db in DATABASES] + run(
        1, [("XRANGE", "stream", "-", "+"), ("MEMORY", "USAGE", "order:0000"), ("MEMORY", "USAGE", "hash")])


def start(k):
    cluster.run("start", k)
    tool(k, "wait", "--timeout", "200")


@case
def the_setting_turns_compression_off():
    global wanted
    tool(1, "wait", "--timeout", "200")
    for db in DATABASES:
        equal(set(run(db, [*(("SET", *pair) for pair in VALUES.items()), ("HSET", "hash", "f", FIELD)])), {"OK", 1})
    equal(run(1, [("XADD", "stream", "1-1", "f", FIELD)]), [b"1-1"])
    wanted = replies()
    assert wanted[0] == wanted[1] == [*VALUES.values(), [b"f", FIELD]]
    for k in (1, 2):
        eventually("the node has all values", lambda: all(sizes(k, db)[1] > SIZE for db in DATABASES))
        tool(k, "compact")
        for db in DATABASES:
            equal(*sizes(k, db))


@case
def a_compaction_compresses_one_replica_and_clients_notice_nothing():
    cluster.run("stop", 1)
    conf = Path(cluster.dir, "cluster.json")
    conf.write_text(re.sub(r"(compression\W+)no", r"\1yes", conf.read_text()))
    start(1)
    tool(1, "compact")
    for db in DATABASES:
        eventually("INFO has both sizes", lambda: 3 * sizes(1, db)[1] < SIZE < sizes(1, db)[0] < 1.3 * SIZE)
        assert disk_bytes(db) < 0.75 * SIZE
        equal(*sizes(2, db))
    assert replies() == wanted


@case
def the_list_of_databases_has_both_sizes():
    cluster.run("stop", 2)
    start(2)
    tool(2, "compact")
    eventually("the list has both sizes", lambda: all(
        3 * db.get("stored_bytes", SIZE) < SIZE < db["uncompressed_bytes"]
        for db in json.loads(tool(1, "database", "list", "--json"))["databases"]))
    assert re.search("bytes +uncompressed +stored", tool(1, "database", "list"))
    assert replies() == wanted


@case
def a_salvage_names_the_lost_key_and_keeps_the_others_compressed():
    global cluster
    cluster.destroy()
    cluster = Cluster(nodes=1, workers=1, options=[
        "partitions=8", "databases=2", "request_timeout=60s", "change_retention=0", "segment_size=1mb"])
    # The large values push the first two out of the journal. Uncompressed, they would not fit the new file's map.
    values = {"{a}flipped": FIELD, "{a}ruined": FIELD, **{f"{{a}}{i}": bytes(1 << 20) for i in range(12)}}
    for db in DATABASES:
        equal(set(run(db, [("SET", *pair) for pair in values.items()])), {"OK"})
    tool(1, "compact")
    assert row_files(cluster.data_dir(1), 1), "the command has not flushed database 1"
    cluster.run("stop", 1)
    # Both rows share a block, in which only one bit can be corrected.
    for name, mask, lost in (b"flipped", 1, []), (b"ruined", 0xff, [("0", "{a}ruined"), ("1", "{a}ruined")]):
        for file in [Path(file) for db in DATABASES for file in row_files(cluster.data_dir(1), db)]:
            data = bytearray(file.read_bytes())
            for found in re.finditer(name + rb".{0,64}?\x28\xb5\x2f\xfd", bytes(data), re.S):
                data[found.end() + 20] ^= mask
            file.write_bytes(data)
        output = tool(1, "salvage", "--data-dir", cluster.data_dir(1), "--yes")
        equal(output.count(": rebuilt"), len(DATABASES), output)
        equal(re.findall(r'database (\d+).*dropping "(.*)"', output), lost, output)
    del values["{a}ruined"]
    start(1)
    for db in DATABASES:
        assert run(db, [("GET", key) for key in values]) == [*values.values()]
        assert disk_bytes(db) < 4 << 20


finish()
