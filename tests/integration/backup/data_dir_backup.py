#!/usr/bin/env python3
"""clockwise backup --data-dir: a node that is killed, stopped or damaged, and a copy of some of its replicas."""
import contextlib
import hashlib
import os
import shutil
import threading
from pathlib import Path

from lib import Cluster, Error, alive, case, equal, eventually, finish, kill_together
from lib_backup import call, connect, contents, path, run, same, shard, siblings, tool, write

OPTIONS = ["partitions=8", "databases=4", "request_timeout=60s"]
source = Cluster(nodes=1, workers=2, options=OPTIONS)
target = Cluster(nodes=1, workers=1, options=OPTIONS)
FROM, TO, DATA = source.port(1), target.port(1), source.data_dir(1)
KEYS = [f"key:{i}" for i in range(600)]
GROUPS = [[f"group:{g}:{i}" for i in range(8)] for g in range(16)]
SCRIPT = "return 42"


def fill(keys, value):
    for database in (0, 1, 2):
        write(FROM, database, [("SET", key, f"{value} {key}", "PXAT", 4 * 10**12) for key in keys])
        write(FROM, database, [("HSET", "hash", key, value) for key in keys])


def state(port):
    return {**siblings(port, KEYS), "hash": sorted(call(port, 0, "HGETALL", "hash")),
            **{(database, key): value for database in (1, 2) for key, value in contents(port, database).items()}}


def files():
    return {p: (p.stat().st_mtime_ns, p.is_file() and hashlib.sha1(p.read_bytes()).digest())
            for p in Path(DATA).rglob("*")}


def crash():
    processes = [source.supervisor(1), *source.children(1).values()]
    kill_together(processes)
    eventually("the node is gone", lambda: not any(map(alive, processes)))


def rescue(name, *options, data=DATA):
    tool(FROM, "backup", *options, "--data-dir", data, path(name))
    return tool(TO, "restore", "--replace", path(name))


@case
def a_running_node_and_other_directories_are_refused():
    os.mkdir(path("empty"))
    for data, reason in ((DATA, "a running node"), (path("empty"), "not a data directory"),
                         (path("absent"), "No such file"), ("x/" * 600, "longer than")):
        tool(FROM, "backup", "--data-dir", data, path("refused"), status=1, says=reason)
    tool(FROM, "backup", "--verify", "--data-dir", DATA, path("refused"), status=64)
    assert not os.path.exists(path("refused"))


@case
def a_killed_node_gives_all_its_writes_and_stays_unchanged():
    fill(KEYS[:400], "flushed")
    source.run("stop", 1)
    source.run("start", 1)
    shard(FROM, 2, 4)
    name = call(FROM, 1, "SCRIPT", "LOAD", SCRIPT)
    call(FROM, 1, "FUNCTION", "LOAD", "#!lua name=lib\nredis.register_function('f', function() return 43 end)")
    fill(KEYS[200:], "logged")
    write(FROM, 1, [("SET", "several entries", os.urandom(3 << 20))])
    for database in (0, 1, 2):
        write(FROM, database, [("DEL", key) for key in KEYS[150:250]])
    wanted = state(FROM)
    crash()
    before = files()
    output = rescue("killed")
    assert "partial" not in output, output
    same(files(), before)
    equal(call(TO, 1, "FCALL", "f", 0), 43)
    same(state(TO), wanted)
    equal(call(TO, 3, "EVALSHA", name, 0), 42)


@case
def a_directory_with_some_replicas_says_what_it_lacks():
    whole = contents(TO, 2)
    for group in (18, 50):
        shutil.copytree(f"{DATA}/groups/{group}", path(f"copy/groups/{group}"))
    for file in Path(DATA).glob("groups/shared-*.log"):
        shutil.copy(file, path("copy/groups"))
    output = rescue("some", data=path("copy"))
    for text in ("2 of the 4 shards of database 2; missing or incomplete: 0, 2",
                 "lacks database 1", "lacks database 0"):
        assert text in output, output
    got = contents(TO, 2)
    assert 0 < len(got) < len(whole)
    same(got, {key: whole[key] for key in got})
    record = Path(path("some/MISSING"))
    record.write_text(record.read_text().replace("2 of", "3 of"))
    tool(TO, "backup", "--verify", path("some"), status=1, says="MISSING: the file is truncated, altered")


@case
def a_crash_tears_no_transaction_across_shards():
    def count(g):
        with contextlib.suppress(OSError, EOFError, Error), connect(FROM, 2) as client:
            while True:
                reply, = client.pipeline([("MSET", *(w for key in GROUPS[g] for w in (key, acknowledged[g] + 1)))])
                acknowledged[g] += reply == "OK"

    source.run("start", 1)
    acknowledged = [0] * len(GROUPS)
    writers = [threading.Thread(target=count, args=(g,), daemon=True) for g in range(len(GROUPS))]
    for writer in writers:
        writer.start()
    eventually("all writers have progressed", lambda: min(acknowledged) > 10)
    crash()
    for writer in writers:
        writer.join()
    rescue("busy")
    for values, least in zip(run(TO, 2, [("MGET", *keys) for keys in GROUPS]), acknowledged):
        assert len(set(values)) == 1 and int(values[0]) >= least, (values, least)


@case
def damage_needs_allow_partial_and_is_recorded():
    wanted = contents(TO, 2)
    for file in [Path(DATA, "vnodes/3/data.mdb"), *Path(DATA, "groups/1").glob("*.log")]:
        file.write_bytes(b"\xff" * 8192)
    tool(FROM, "backup", "--data-dir", DATA, path("damaged"), status=1, says="partition 3 of database 0 is damaged")
    output = rescue("damaged", "--allow-partial")
    assert "7 of the 8 partitions" in output and "database 1 was damaged" in output, output
    same(contents(TO, 2), wanted)


finish()
