#!/usr/bin/env python3
"""What health advises about a busy leader."""
import contextlib
import itertools
import threading
from collections.abc import Iterator

import lib_http
from lib import case, eventually, finish
from lib_failover import NODES, OPTIONS
from lib_shards import connect, slot_of

cluster = lib_http.Cluster(3, 1, [*OPTIONS, "busy_leader_after=2s"])
SPIN = "for i = 1, 50000 do end return redis.call('exists', KEYS[1])"


@contextlib.contextmanager
def busy(keys: Iterator[str]) -> Iterator[None]:
    """Two connections, so that the leader has work while one waits for its replies."""
    stop = threading.Event()

    def run() -> None:
        with connect(cluster, 1) as r:
            while not stop.is_set():
                r.pipeline([("EVAL", SPIN, 1, key) for key in itertools.islice(keys, 200)])
    threads = [threading.Thread(target=run) for _ in range(2)]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        stop.set()
        for thread in threads:
            thread.join()


def noted(part: str) -> tuple[int, str]:
    """A node whose health says this, and all that it says. A busy machine may hold an election at any time."""
    found = eventually(f"health says {part}", lambda: [(k, text) for k in NODES if part in (text := cluster.health(k))])
    return int(found[0][0]), str(found[0][1])


@case
def a_hot_key_is_named_only_to_an_administrator_at_the_leader() -> None:
    key = "secret\n\"" + "x" * 100
    with busy(itertools.cycle([key, key, key, "other"])):
        leader, text = noted('use the key "secret\\x0a\\x22' + "x" * 40 + '"..., which shards cannot help')
        assert "note: the leader of database 1 keeps using" in text and "database shard" not in text, text
        assert "secret" not in noted(f"use one key in slot {slot_of(key)}, which shards cannot help")[1]
        page = eventually("the page has the note", lambda: "one key in slot" in (
            body := cluster.get(leader, "/status.json")[1]) and body)
        assert "secret" not in page, page


@case
def a_hot_tag_is_named() -> None:
    with busy(map("{jobs}:%d".__mod__, itertools.count())):
        noted('use the hash tag "jobs", which shards cannot help')


@case
def many_keys_get_the_command_until_the_load_ends() -> None:
    with busy(map(str, itertools.count())):
        noted("of a core; to use more cores, run clockwise database shard 1 2\n")
    eventually("the note is gone", lambda: (text := cluster.health(1)).startswith("OK") and "core" not in text)


finish()
