#!/usr/bin/env python3
"""A backup moves and stores values compressed, fetches each once, and still has what only some replicas hold."""
import contextlib
import glob
import os
import pty
import random
import re
import subprocess

from lib import Cluster, case, equal, eventually, finish
from lib_backup import call, command_line, path, run, same, tool, write
from lib_runs import run_bytes

NODES = (1, 2, 3)
OPTIONS = ["partitions=8", "databases=2", "flush_age=200ms", "change_retention=0", "request_timeout=60s"]

cluster = Cluster(nodes=3, workers=1, options=[*OPTIONS, "hint_bytes=0", "repair_interval=1h"])
target = Cluster(nodes=1, workers=1, options=OPTIONS)
rand = random.Random(1)
LINES = [b'{"sku":"%d","name":"%s","in_stock":true},' % (i, b"widget " * 12) for i in range(20)]
# Some names do not fit into the plain start of a value, and some strings have extents.
ALL = [b"order:%d%s" % (i, b"-" * (90 if i % 5 == 0 else 0)) for i in range(6000)]
model: dict[bytes, bytes] = {}


def put(port: int, keys: list[bytes]) -> None:
    model.update({key: b"".join(rand.choices(LINES, k=rand.choice([0, 4, 400, *[15] * 40]))) for key in keys})
    for database in (0, 1):
        write(port, database, [("SET", key, model[key], "PXAT", 4 * 10**12) for key in keys])


def sent_bytes() -> int:
    counters = [cluster.dump(k)["workers"][0]["counters"] for k in NODES]
    return sum(c.get(name, 0) for c in counters for name in ("client_bytes_out", "peer_bytes_out"))


def restore_and_compare(name: str) -> None:
    tool(target.port(1), "restore", "--replace", path(name))
    for database in (0, 1):
        values = run(target.port(1), database, [("GET", key) for key in ALL])
        same({key: value for key, value in zip(ALL, values) if value is not None}, model)
        equal(call(target.port(1), database, "PEXPIRETIME", ALL[1]), 4 * 10**12)


@case
def each_value_travels_once_and_compressed() -> None:
    put(cluster.port(1), ALL)
    size = 2 * sum(len(key) + len(value) for key, value in model.items())

    def backs_up_cheaply(k: int, name: str) -> bool:
        before = sent_bytes()
        tool(cluster.port(k), "backup", path(name))
        return 0 < sent_bytes() - before < size / 4

    for k in NODES:
        eventually(f"node {k} has sorted runs", lambda: run_bytes(cluster.data_dir(k), 0) > 0)
        eventually("the flushed values are sent", lambda: backs_up_cheaply(k, f"try{rand.random()}"))
    tool(cluster.port(1), "backup", path("whole"))
    assert sum(map(os.path.getsize, glob.glob(path("whole/db*")))) < size / 4
    restore_and_compare("whole")


@case
def the_progress_of_a_restore_follows_its_keys() -> None:
    """The rate makes it last for some frames of the bar. The files are far smaller than the values."""
    for database, rate in (("0", "8mb"), ("1", "1mb")):
        master, terminal = pty.openpty()
        line = command_line(target.port(1), "restore", "--replace", "--db", database, "--rate", rate, path("whole"))
        shown = b""
        with subprocess.Popen(line, stdout=terminal, stderr=terminal, env={**os.environ, "TERM": "xterm"}) as process:
            os.close(terminal)
            with contextlib.suppress(OSError):  # EIO: the tool has exited
                while chunk := os.read(master, 4096):
                    shown += chunk
        os.close(master)
        frames = [(int(percent), 100 * int(keys.replace(b",", b"")) / len(ALL))
                  for percent, keys in re.findall(rb"\rrestore \[[#.]+\] (\d+)%, ([\d,]+) keys", shown)]
        assert process.returncode == 0 and any(0 < keys < 100 for _, keys in frames), shown
        assert all(abs(percent - keys) <= 25 for percent, keys in frames), frames


@case
def the_values_that_a_restore_has_edited_are_backed_up() -> None:
    tool(target.port(1), "backup", path("second"))
    restore_and_compare("second")


@case
def a_backup_has_the_writes_that_its_node_has_missed() -> None:
    cluster.run("stop", 1)
    put(cluster.port(2), ALL[::7])
    for database in (0, 1):
        write(cluster.port(2), database, [("DEL", key) for key in ALL[::11]])
    for key in ALL[::11]:
        del model[key]
    cluster.run("start", 1)
    tool(cluster.port(1), "backup", path("missed"))
    restore_and_compare("missed")


@case
def an_archive_has_the_same_files() -> None:
    tool(cluster.port(2), "backup", "--incremental", path("archive"))
    put(cluster.port(2), ALL[1::13])
    tool(cluster.port(2), "backup", "--incremental", path("archive"))
    restore_and_compare("archive")


@case
def a_cluster_at_the_last_protocol_gets_a_backup_that_its_release_reads() -> None:
    held = Cluster(nodes=1, workers=1, options=[*OPTIONS, "protocol_max=9"])
    model.clear()
    put(held.port(1), ALL[:1000])
    tool(held.port(1), "backup", path("held"))
    with open(path("held/MANIFEST")) as manifest:
        equal(manifest.readline(), "clockwise-backup 1\n")
    restore_and_compare("held")


@case
def a_malformed_filter_is_refused() -> None:
    for argument in (b"", bytes(20), b"\xff" * 20, b"\1" + bytes(22), b"\1" + bytes(19 + 8 * 16385)):
        equal(str(call(cluster.port(1), 0, "CW.BACKUP", "BATCH", 0, bytes(16), argument)), "ERR syntax error")


finish()
