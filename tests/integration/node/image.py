#!/usr/bin/env python3
"""A single node starts from a container's image: an overlay whose lower layers hold its data directory."""
import contextlib
import os
import subprocess
import tempfile
from collections.abc import Iterator
from typing import Any

from lib import case, equal, finish, skip
from lib_node import Node, make_nodes
from lib_small_disks import require_mounts

require_mounts()
builder, first, second = make_nodes(3)
DATABASES = range(3)
KEYS = [f"key:{i}" for i in range(20)]


def call(node: Node, database: int, *words: object) -> Any:
    with node.connect() as r:
        r("SELECT", database)
        return r(*words)


def start(node: Node, workers: int) -> None:
    node.write_conf(f"name = db\nworkers = {workers}\ncpu_pin = no\n"
                    "[cluster]\npartitions = 8\ndatabases = 3\nrequest_timeout = 10s")
    node.launch().serves(1)


@contextlib.contextmanager
def overlay(node: Node, layers: str, upper: str) -> Iterator[None]:
    os.makedirs(node.data, 0o700, exist_ok=True)
    options = f"lowerdir={layers},upperdir={upper},workdir={tempfile.mkdtemp(dir=node.home)}"
    if subprocess.run(["mount", "-t", "overlay", "-o", options, "overlay", node.data]).returncode != 0:
        skip("an image", "the file system of TMPDIR cannot hold an overlay")
        raise SystemExit(77)
    try:
        yield
    finally:
        node.stop()
        subprocess.run(["umount", "--lazy", node.data], check=True)


def count(node: Node, expected: int) -> None:
    for database in DATABASES:
        equal([call(node, database, "INCR", key) for key in KEYS], [expected] * len(KEYS))
    equal(call(node, 1, "ACL", "SETUSER", f"user{expected}"), "OK")
    equal(len(call(node, 1, "ACL", "USERS")), expected + 1)


def check_containers(is_killed: bool) -> None:
    builder.wipe()
    start(builder, 2)
    count(builder, 1)
    (builder.crash if is_killed else builder.stop)()
    upper, other, top = (tempfile.mkdtemp(dir=builder.home) for _ in range(3))
    with overlay(first, builder.data, upper), overlay(second, builder.data, other):
        for node, workers in ((first, 2), (second, 1)):
            start(node, workers)
            count(node, 2)
        node_id = first.info()["node_id"]
        assert node_id != second.info()["node_id"]
        first.crash()
    with overlay(first, builder.data, upper):  # the container restarts
        start(first, 2)
        count(first, 3)
        equal(first.info()["node_id"], node_id)
    with overlay(second, f"{upper}:{builder.data}", top):  # it has become a layer of another image
        start(second, 2)
        count(second, 4)


@case
def containers_serve_the_data_of_a_node_that_was_stopped() -> None:
    check_containers(False)


@case
def containers_serve_the_data_of_a_node_that_was_killed() -> None:
    check_containers(True)


finish()
