#!/usr/bin/env python3
"""Backups, recovery points and restores of the large collections of database 0."""
import json
import os
import random
import shutil
import subprocess
from pathlib import Path
from typing import Any, Iterable

from lib import BUILD, Cluster, Error, case, equal, eventually, finish
from lib_backup import Command, call, path, running, same, stored_keys, tool, write

OPTIONS = ["partitions=8", "databases=1", "suspicion_timeout=1s", "probe_interval=200ms"]
SLOW_REPAIR = ["hint_rate=50", "repair_interval=1h"]
MEMBERS = int(os.environ.get("MEMBERS", 6000))
CACHE = os.environ["CACHE_DIRECTORY"] = path("cache")
rng = random.Random(int(os.environ.get("SEED", 1)))

target = Cluster(nodes=1, workers=1, options=OPTIONS)
source = Cluster(nodes=1, workers=2, options=[*OPTIONS, "flush_age=200ms", "compression=no"])
TO, FROM = target.port(1), source.port(1)


def adding(verb: str, key: str, numbers: Iterable[int]) -> list[Command]:
    members = [(n,) if verb == "SADD" else (rng.random(), n) if verb == "ZADD" else (n, rng.randbytes(30))
               for n in numbers]
    return [(verb, key, *(word for member in members[at:at + 500] for word in member))
            for at in range(0, len(members), 500)]


def scan(port: int, verb: str, key: Any) -> list[bytes]:
    cursor, words = None, []
    while cursor != b"0":
        cursor, page = call(port, 0, verb, key, cursor or 0, "COUNT", 2000)
        words += page
    return words


def value_of(port: int, key: Any) -> Any:
    kind = call(port, 0, "TYPE", key)
    if kind == "set":
        return set(map(int, scan(port, "SSCAN", key)))
    if kind == "hash":
        words = scan(port, "HSCAN", key)
        return dict(zip(words[::2], words[1::2]))
    return call(port, 0, "ZRANGE", key, 0, -1, "WITHSCORES") if kind == "zset" else call(port, 0, "GET", key)


def contents(port: int) -> dict[bytes, Any]:
    return {key: (value_of(port, key), call(port, 0, "PEXPIRETIME", key)) for key in call(port, 0, "KEYS", "*")}


def restored(name: str) -> dict[bytes, Any]:
    tool(TO, "restore", "--replace", path(name))
    return contents(TO)


def add_point(port: int = FROM, archive: str = "archive") -> Any:
    tool(port, "backup", "--incremental", path(archive))
    return json.loads(tool(port, "backup", "--list", "--json", path(archive)))["points"][-1]


write(FROM, 0, adding("HSET", "hash", range(MEMBERS)) + adding("ZADD", "zset", range(MEMBERS // 3)) +
      adding("SADD", "set", range(MEMBERS // 3)) +
      [("HSET", "hash", "", "", "long", "v" * 100000), ("HINCRBY", "hash", "count", 7),
       ("PEXPIREAT", "set", 4 * 10**12), ("ZADD", "zset", "-inf", "low"), ("ZADD", "small", "GT", 5, "best")])


@case
def an_interrupted_restore_of_large_collections_is_repeated() -> None:
    tool(FROM, "backup", path("full"), says="database 0: 4 keys")
    tool(FROM, "backup", "--verify", path("full"), says="database 0: 4 keys")
    with running(TO, "restore", "--rate", "10kb", path("full")):
        eventually("some keys", lambda: stored_keys(TO) > 1)
    eventually("it is open, as during an upgrade", lambda: call(TO, 0, "CW.RESTORE", "GATE", "OPEN", 0, 1) == b"OK")
    write(TO, 0, adding("ZADD", "small", range(700)) + [("HSET", "hash", "stray", 1)])
    tool(TO, "restore", path("full"))
    same(contents(TO), contents(FROM))


@case
def hashes_and_sets_keep_their_order_in_backups_and_points() -> None:
    def order(port: int) -> list[Any]:
        return [call(port, 0, "HKEYS", "fields"), call(port, 0, "SMEMBERS", "members")]

    def append(port: int, numbers: list[int]) -> None:
        write(port, 0, [("HDEL", "fields", *numbers), ("HSET", "fields", *(word for n in numbers for word in (n, n))),
                        ("SREM", "members", *numbers), ("SADD", "members", *numbers)])
    append(FROM, rng.sample(range(2000), 2000))
    for step in range(3):
        append(FROM, rng.sample(range(2500), 40))  # most of them change only their place
        write(FROM, 0, [("HINCRBY", "fields", step, 1)])
        if step == 2:
            shutil.rmtree(CACHE)
        add_point(archive="ordered-points")
    tool(FROM, "backup", path("ordered"))
    append(FROM, [-1])
    want = order(FROM)
    write(FROM, 0, [("DEL", "fields", "members")])
    for name in ("ordered", "ordered-points"):
        tool(TO, "restore", "--replace", path(name))
        append(TO, [-1])
        assert order(TO) == want, name


@case
def a_point_adds_only_the_changed_members_also_after_the_loss_of_its_index() -> None:
    base = add_point()
    for step in range(5):
        a, b, c = rng.sample(range(MEMBERS // 3), 3)
        write(FROM, 0, adding("HSET", "hash", rng.sample(range(2 * MEMBERS), 40)) +
              [("HDEL", "hash", a, b), ("ZINCRBY", "zset", 1, a), ("ZREM", "zset", c),
               ("PEXPIREAT", "set", 5 * 10**12 + step)])
        if step == 2:
            shutil.rmtree(CACHE)
        point = add_point()
        assert point["keys"] == [4] and point["bytes"] < base["bytes"] / 30, (point, base)
    same(restored("archive"), contents(FROM))


@case
def points_follow_deletes_other_types_and_an_expiry_that_was_lifted() -> None:
    for key in ("deleted", "string", "retyped", "shrunk", "kept"):
        write(FROM, 0, adding("SADD", key, range(700)) + [("PEXPIREAT", key, 4 * 10**12)])
    write(FROM, 0, [("PEXPIRE", "kept", 3000), ("SET", "clock", 1, "PX", 3000)])
    add_point()
    write(FROM, 0, [("PERSIST", "kept"), ("DEL", "deleted", "retyped"), ("SET", "string", 1),
                    ("SREM", "shrunk", *range(600)), ("SREM", "set", *range(0, MEMBERS // 3, 3))] +
          adding("HSET", "retyped", range(700)) + adding("ZADD", "small", range(700)))
    eventually("the expiry", lambda: call(FROM, 0, "GET", "clock") is None)
    want = contents(FROM)
    equal(add_point()["keys"], [len(want)])
    same(restored("archive"), want)


@case
def a_busy_key_is_saved_as_of_one_moment() -> None:
    fields = range(0, MEMBERS, MEMBERS // 200)

    def stamp() -> None:
        value = rng.random()
        write(FROM, 0, [("HSET", "hash", *(word for field in fields for word in (field, value)))])
    stamp()
    with running(FROM, "backup", "--rate", str(MEMBERS * 40), path("busy")) as process:
        while process.poll() is None:
            stamp()
        equal(process.returncode, 0, process.communicate()[0])
    saved = restored("busy")[b"hash"][0]
    equal(len({saved[b"%d" % field] for field in fields}), 1)
    equal(len(saved), call(FROM, 0, "HLEN", "hash"))


@case
def a_small_paged_collection_costs_about_one_request() -> None:
    def requests() -> int:
        with source.redis(1) as r:
            return int(r.info("commandstats")["cmdstat_cw.backup"].split(",")[0].split("=")[1])

    def backup(name: str) -> int:
        before = requests()
        tool(FROM, "backup", path(name))
        return requests() - before
    others = backup("others")
    keys = [f"{{cart}}{i}" for i in range(100)]
    write(FROM, 0, [command for i, key in enumerate(keys) for numbers in (range(400), [-1])
                    for command in adding(("HSET", "SADD", "ZADD")[i % 3], key, numbers)] +
          [("HSET", keys[0], "too long for one reply", "v" * 200000)])
    assert backup("carts") - others < 2 * len(keys)
    same(restored("carts"), contents(FROM))
    write(FROM, 0, [("DEL", *keys)])


@case
def a_restore_runs_no_other_commands() -> None:
    for words in (("HGETALL", "hash"), ("DEL", "a", "b"), ("HDEL",), ("nonsense", "a")):
        reply = call(TO, 0, "CW.RESTORE", "UPDATE", *words)
        assert isinstance(reply, Error) and "syntax" in str(reply), reply


@case
def a_wrong_insert_changes_nothing() -> None:
    before = call(TO, 0, "HGETALL", "hash")
    for words in ((), ("HASH", 1, "a"), ("HASH", 1, "a", "v", -1, "b", "v"), ("HASH", "x", "a", "v"),
                  ("ZSET", 1, "a", "v"), ("SET", 1, "a", "v"), ("SET", 1, "a", "")):
        reply = call(TO, 0, "CW.RESTORE", "INSERT", "hash", *words)
        assert isinstance(reply, Error) and ("WRONGTYPE" if "" in words else "syntax") in str(reply), reply
    assert call(TO, 0, "HGETALL", "hash") == before


@case
def the_files_of_a_stopped_node_are_saved_and_a_lost_page_needs_allow_partial() -> None:
    needle = b"a value in the page that is lost"
    write(FROM, 0, [("HSET", "hash", "needle", needle)] + adding("HSET", "hash", range(300)))
    want = contents(FROM)
    subprocess.run([os.path.join(BUILD, "clockwise"), "-p", str(FROM), "compact", "--space-only"], check=True,
                   capture_output=True)
    source.run("stop", 1)
    tool(FROM, "backup", "--data-dir", source.data_dir(1), path("files"))
    same(restored("files"), want)
    shutil.rmtree(Path(source.data_dir(1), "journal"))  # it has a copy of the page
    for file in Path(source.data_dir(1)).glob("vnodes/*/data.mdb"):
        file.write_bytes(file.read_bytes().replace(needle, needle.upper()))
    tool(FROM, "backup", "--data-dir", source.data_dir(1), "--allow-partial", path("lost"),
         says="members of the key hash")
    source.run("start", 1)
    tool(FROM, "backup", path("online"), status=1, says="members of the key hash")
    tool(FROM, "backup", "--allow-partial", path("online"), says="members of the key hash")
    for name in ("lost", "online"):
        saved, whole = restored(name)[b"hash"][0], want[b"hash"][0]
        assert saved.items() < whole.items() and len(saved) > len(whole) * 0.9, (len(saved), len(whole))
    source.destroy()


def fill_sets(port: int, keys: list[str]) -> None:
    write(port, 0, [command for key in keys for command in adding("SADD", key, range(1000))])


def await_replicas(nodes: Cluster, keys: list[str]) -> None:
    """Hints are slow in these clusters, and a replica without a key's pages cannot take its writes."""
    def agree(key: str) -> bool:
        client("SCARD", key)  # for its read repair
        primaries = [p for p in client("CW.EXPLAIN", key)[b"preference"] if p[b"role"] == b"primary"]
        return len({(p.get(b"version") or {}).get(b"context") for p in primaries}) == 1
    with nodes.redis(1) as client:
        client("HELLO", 3)
        eventually("equal replicas", lambda: all([agree(key) for key in keys]))


def delay_handoff(port: int) -> None:
    write(port, 0, [("SET", f"filler:{i}", 1) for i in range(600)])


@case
def concurrent_siblings_are_joined() -> None:
    nodes = Cluster(nodes=2, workers=1, options=[*OPTIONS, *SLOW_REPAIR, "n=2", "r=1", "w=1"])
    keys = ["joined", "deleted", "emptied", "retyped", "string"]
    fill_sets(nodes.port(1), keys)
    add_point(nodes.port(1), "sides")
    sides: dict[int, list[Command]] = {
        1: [("SADD", "joined", *range(1000, 1200)), ("SREM", "joined", 1), ("SADD", "deleted", -1),
            ("SREM", "emptied", *range(500)), ("SADD", "retyped", -1), ("SADD", "string", -1)],
        2: [("SADD", "joined", -1), ("SREM", "joined", 2), ("DEL", "deleted", "retyped"),
            ("SREM", "emptied", *range(500, 1000)), ("HSET", "retyped", "f", "v"), ("SET", "string", "s")]}
    await_replicas(nodes, keys)
    for k, commands in sides.items():
        nodes.run("stop", 3 - k)
        if k == 2:
            nodes.run("start", 2)
        delay_handoff(nodes.port(k))
        write(nodes.port(k), 0, commands)
    nodes.run("start", 1)
    tool(nodes.port(1), "backup", path("joined"))
    equal(add_point(nodes.port(1), "sides")["keys"], [604])
    nodes.destroy()
    for name in ("joined", "sides"):
        tool(TO, "restore", "--replace", path(name))
        same({key: value_of(TO, key) for key in keys},
             {"joined": set(range(-1, 1200)) - {1, 2}, "deleted": {-1}, "retyped": {b"f": b"v"}, "string": b"s"})


@case
def writes_that_only_the_patch_of_a_fallback_holds_are_saved() -> None:
    nodes = Cluster(nodes=4, workers=1, options=[*OPTIONS, *SLOW_REPAIR])
    ballast = {10**3999 + i for i in range(600)}  # fallbacks copy smaller sets
    keys = [f"set:{i}" for i in range(8)]
    fill_sets(nodes.port(1), keys)
    write(nodes.port(1), 0, [("SADD", key, *sorted(ballast)[i::6]) for key in keys for i in range(6)])
    await_replicas(nodes, keys)
    add_point(nodes.port(1), "patches")
    nodes.run("stop", 3)
    nodes.run("stop", 4)
    delay_handoff(nodes.port(1))
    write(nodes.port(1), 0, [command for key in keys for command in
                             (("SADD", key, *range(1000, 1200)), ("SREM", key, 0), ("SADD", key, -1))])
    nodes.run("kill", 2)
    nodes.run("stop", 1)
    tool(FROM, "backup", "--data-dir", nodes.data_dir(1), path("fallback"))
    for k in (1, 3, 4):
        nodes.run("start", k)
    tool(nodes.port(3), "backup", path("patched"))
    add_point(nodes.port(3), "patches")
    write(nodes.port(3), 0, [("SADD", key, 5) for key in keys])
    add_point(nodes.port(3), "patches")
    nodes.destroy()
    for name in ("patched", "patches"):
        tool(TO, "restore", "--replace", path(name))
        equal([value_of(TO, key) ^ ballast ^ set(range(-1, 1200)) for key in keys], [{0}] * len(keys))
    tool(TO, "restore", "--replace", path("fallback"))
    assert all(value_of(TO, key) >= {-1, *range(1000, 1200)} for key in keys)


finish()
