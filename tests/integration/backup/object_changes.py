#!/usr/bin/env python3
"""The recovery points of database 0, when the tool's index or the nodes' change logs cannot be used."""
import glob
import json
import os
import shutil
from typing import Any

from lib import Cluster, Error, case, equal, eventually, finish
from lib_backup import call, path, same, siblings, tool, write

OPTIONS = ["partitions=8", "databases=1", "suspicion_timeout=1s", "probe_interval=200ms", "flush_age=200ms"]
KEYS = [b"key:%d" % i for i in range(1500)]
CACHE = os.environ["CACHE_DIRECTORY"] = path("cache")

target = Cluster(nodes=1, workers=1, options=OPTIONS)
source = Cluster(nodes=1, workers=2, options=[*OPTIONS, "hint_age=1s", "repair_interval=200ms"])
TO, FROM = target.port(1), source.port(1)


def add_point(port: int = FROM, archive: str = "archive", rebuilds: bool = False) -> Any:
    output = tool(port, "backup", "--incremental", path(archive))
    equal("rebuilding it from the archive" in output, rebuilds, output)
    return json.loads(tool(port, "backup", "--list", "--json", path(archive)))["points"][-1]


def add_small_point(rebuilds: bool = False) -> None:
    point = add_point(rebuilds=rebuilds)
    equal((point["bases"], point["keys"]), ([], [len(call(FROM, 0, "KEYS", "*"))]))
    assert point["bytes"] < base["bytes"] / 20, (point, base)


def restores_equal() -> None:
    tool(TO, "restore", "--replace", path("archive"))
    keys = sorted(call(FROM, 0, "KEYS", "*"))
    equal(sorted(call(TO, 0, "KEYS", "*")), keys)
    equal(call(TO, 0, "MGET", *keys), call(FROM, 0, "MGET", *keys))
    untagged = [key for key in keys if key.startswith(b"key:")]
    same(siblings(TO, untagged), siblings(FROM, untagged))


def change_some() -> None:
    write(FROM, 0, [("DEL", KEYS.pop()), ("SET", KEYS.pop(), "new"), ("SET", KEYS.pop() + b":added", 1),
                    ("CW.PUT", KEYS.pop(), "sibling", "ID", 1), ("PEXPIREAT", KEYS.pop(), 4 * 10**12)])


write(FROM, 0, [("SET", key, os.urandom(400)) for key in KEYS])
base = add_point()


@case
def a_key_that_expires_leaves_the_count_without_a_write() -> None:
    change_some()
    write(FROM, 0, [("SET", "brief", 1, "PX", 1500)])
    add_point()
    eventually("the expiry", lambda: call(FROM, 0, "GET", "brief") is None)
    add_small_point()


@case
def changes_and_purged_deletes_from_before_a_restart_are_found() -> None:
    change_some()
    write(FROM, 0, [("DEL", gone := KEYS.pop())])
    nothing = call(FROM, 0, "CW.GET", "never written")
    eventually("the purge", lambda: len(call(FROM, 0, "CW.GET", gone)[1]) == len(nothing[1]))
    change_some()
    source.run("kill", 1)
    source.run("start", 1)
    add_small_point()
    restores_equal()


@case
def a_lost_outdated_or_damaged_index_is_rebuilt_without_a_full_copy() -> None:
    shutil.move(CACHE, path("outdated"))
    change_some()
    add_small_point(rebuilds=True)
    shutil.rmtree(CACHE)
    shutil.move(path("outdated"), CACHE)
    change_some()
    add_small_point(rebuilds=True)
    for name in glob.glob(CACHE + "/*/7.keys.?"):
        os.truncate(name, 100)
    write(FROM, 0, [("DEL", KEYS.pop()) for _ in range(100)])
    add_small_point(rebuilds=True)
    change_some()
    add_small_point()
    restores_equal()


@case
def more_changes_than_a_request_or_a_log_holds_are_all_found() -> None:
    write(FROM, 0, [("SET", f"{{tag}}{i}", 0) for i in range(8000)])
    add_point()
    write(FROM, 0, [("SET", f"{{tag}}{i}", 1) for i in range(2500)])
    equal(add_point()["keys"], [len(call(FROM, 0, "KEYS", "*"))])
    write(FROM, 0, [("SET", "{tag}2499", "overwritten in the log")])
    write(FROM, 0, [("MSET", *(word for i in range(at, at + 500) for word in (f"{{tag}}{i}", n)))
                    for n in range(18) for at in range(0, 2000, 500)])
    equal(add_point()["bases"], [])
    restores_equal()


@case
def malformed_requests_are_refused() -> None:
    low, high = bytes(16), b"\1" * 16
    for verb, argument in (("RANGES", low), ("RANGES", high + low), ("RANGES", high * 2 + low * 2),
                           ("CHANGES", low * 2)):
        reply = call(FROM, 0, "CW.BACKUP", verb, 0, low, argument)
        assert isinstance(reply, Error) and "syntax" in str(reply), reply


@case
def changes_that_only_a_fallback_has_are_found() -> None:
    nodes = Cluster(nodes=4, workers=1, options=[*OPTIONS, "hint_rate=50", "repair_interval=1h"])
    keys = KEYS[:300]
    write(nodes.port(1), 0, [("SET", key, "old") for key in keys])
    add_point(nodes.port(1), "hinted")
    nodes.run("stop", 3)
    nodes.run("stop", 4)
    write(nodes.port(1), 0, [("SET", key, "new") for key in keys[:100]] + [("DEL", key) for key in keys[100:200]])
    nodes.run("kill", 2)
    nodes.run("start", 3)
    nodes.run("start", 4)
    equal(add_point(nodes.port(3), "hinted")["bases"], [])
    nodes.destroy()
    tool(TO, "restore", "--replace", path("hinted"))
    equal(call(TO, 0, "MGET", *keys), [b"new"] * 100 + [None] * 100 + [b"old"] * 100)


finish()
