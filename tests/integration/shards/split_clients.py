#!/usr/bin/env python3
"""What clients hold across a split, from one shard to two and then to eight. split_clients_long.py has more."""
import itertools
from collections.abc import Iterator
from typing import Any

from lib import Cluster, Redis, case, equal, eventually, finish
from lib_failover import OPTIONS
from lib_shards import connect, keys, refused, shard_of
from lib_split_clients import Scenario, across_split, await_blocked, await_database, repeating

cluster = Cluster(nodes=3, workers=2, options=OPTIONS)
await_database(cluster, 1)
r = connect(cluster, 2, worker=0)
LATER = 4 * 10**12
SCENARIOS: list[Scenario] = []


def scenario(function: Scenario) -> Scenario:
    SCENARIOS.append(function)
    return function


def block(*commands: tuple[Any, ...]) -> tuple[list[Redis], list[int]]:
    """A connection that waits in each command, and their IDs."""
    clients = [connect(cluster, 2, worker=0) for _ in commands]
    ids = [client("CLIENT", "ID") for client in clients]
    for client, command in zip(clients, commands):
        client.send(*command)
    await_blocked(r, ids)
    return clients, ids


@case
def keys_with_a_lease_refuse_the_split() -> None:
    lease = r("CW.LEASE", "GRANT", 600000)
    r("SET", "leased", 1, "LEASE", lease)
    refused(r, "keys with a lease", "CW.SHARD", 2)
    equal(r.pipeline([("CW.SHARD",), ("GET", "leased"), ("CW.LEASE", "REVOKE", lease)]), [[1, 0], b"1", "OK"])


@scenario
def expiry_times_stay(count: int) -> Iterator[None]:
    names = keys(f"ttl{count}", count)
    r.pipeline([("SET", name, 1, "PXAT", LATER + i) for i, name in enumerate(names)])
    yield
    equal([r("PEXPIRETIME", name) for name in names], [LATER + i for i in range(count)])


def come_and_go(prefix: str) -> None:
    """Create and delete so many keys that some share their deletion row with a watched key."""
    r.pipeline([command for i in range(2000) for command in (("SET", f"{prefix}:{i}", 1), ("DEL", f"{prefix}:{i}"))])


@scenario
def a_watch_fails_only_if_its_key_has_changed(count: int) -> Iterator[None]:
    watchers = []
    for present, change in itertools.product((True, False), ("never", "before", "after")):
        for name in keys(f"watch{count}{present}{change}", count):
            if present:
                r("SET", name, 1)
            client = connect(cluster, 3)
            client("WATCH", name)
            watchers.append((client, name, change))
    # A key that was absent is absent again.
    for _, name, change in watchers:
        if change == "before":
            r.pipeline([("SET", name, 2), ("DEL", name)])
    come_and_go(f"early{count}")
    yield
    come_and_go(f"late{count}")
    for client, name, change in watchers:
        if change == "after":
            r("SET", name, 2)
        with client:
            reply = client.pipeline([("MULTI",), ("SET", name, 3), ("EXEC",)])[-1]
        equal(reply, ["OK"] if change == "never" else None, name)


@scenario
def a_scan_goes_on(count: int) -> Iterator[None]:
    names = [b"scan%d:%d" % (count, i) for i in range(300)]
    r.pipeline([("SET", name, 1) for name in names])
    scanner = connect(cluster, 2)
    cursor, found = scanner("SCAN", 0, "MATCH", f"scan{count}:*", "COUNT", 100)
    assert cursor != b"0"
    yield
    while cursor != b"0":
        cursor, page = scanner("SCAN", cursor, "MATCH", f"scan{count}:*", "COUNT", 50)
        found += page
    scanner.close()
    equal(sorted(found), sorted(names))


@scenario
def blocked_pops_get_their_elements(count: int) -> Iterator[None]:
    lists, sources, either = (keys(f"{name}{count}", count) for name in ("pop", "move", "either"))
    targets = keys(f"target{count}", count)[::-1]
    clients, _ = block(*(("BLPOP", name, 0) for name in lists),
                       *(("BLMOVE", source, target, "LEFT", "LEFT", 0) for source, target in zip(sources, targets)),
                       ("BLPOP", *either, 0))
    yield
    r.pipeline([("RPUSH", name, "first", "second") for name in (*lists, *sources, either[-1])])
    equal([client.read() for client in clients],
          [*([name.encode(), b"first"] for name in lists), *[b"first"] * count, [either[-1].encode(), b"first"]])
    equal([r("LRANGE", name, 0, -1) for name in (*lists, *sources, *targets)],
          [[b"second"]] * 2 * count + [[b"first"]] * count)


@scenario
def blocked_stream_readers_get_only_new_entries(count: int) -> Iterator[None]:
    streams = keys(f"stream{count}", count)
    for name in streams:
        r.pipeline([("XADD", name, "1-1", "n", 1), ("XGROUP", "CREATE", name, "group", "$")])
    clients, _ = block(*(("XREAD", "BLOCK", 0, "STREAMS", name, "$") for name in streams),
                       *(("XREADGROUP", "GROUP", "group", "ann", "BLOCK", 0, "STREAMS", name, ">") for name in streams))
    yield
    r.pipeline([("XADD", name, "2-1", "n", 2) for name in streams])
    equal([client.read() for client in clients], [[[name.encode(), [[b"2-1", [b"n", b"2"]]]]] for name in streams] * 2)


@scenario
def a_moved_client_can_be_unblocked_or_go_away(count: int) -> Iterator[None]:
    name = keys(f"unblock{count}", count)[-1]
    (timed_out, failed, gone), ids = block(*[("BLPOP", name, 0)] * 3)
    yield
    equal(r.pipeline([("CLIENT", "UNBLOCK", ids[0]), ("CLIENT", "UNBLOCK", ids[1], "ERROR")]), [1, 1])
    equal(timed_out.read(), None)
    assert str(failed.read_inner()).startswith("UNBLOCKED")
    gone.close()
    eventually("the worker has seen the client go", lambda: not r("CLIENT", "LIST", "ID", ids[2]))
    equal(timed_out.pipeline([("BLPOP", name, 0.01), ("RPUSH", name, "kept"), ("LPOP", name)]), [None, 1, b"kept"])


@scenario
def consumer_groups_keep_their_pending_entries(count: int) -> Iterator[None]:
    streams = keys(f"group{count}", count)
    for name in streams:
        r.pipeline([*(("XADD", name, f"{n}-1", "n", n) for n in range(1, 201)), ("XGROUP", "CREATE", name, "group", 0),
                    ("XREADGROUP", "GROUP", "group", "ann", "COUNT", 150, "STREAMS", name, ">"),
                    ("XACK", name, "group", "1-1")])
    yield
    for name in streams:
        equal(r("XPENDING", name, "group"), [149, b"2-1", b"150-1", [[b"ann", b"149"]]])
        equal(r("XCLAIM", name, "group", "bob", 0, "2-1", "JUSTID"), [b"2-1"])
        equal(r("XREADGROUP", "GROUP", "group", "bob", "COUNT", 1, "STREAMS", name, ">")[0][1][0][0], b"151-1")


@scenario
def stored_scripts_run_in_every_shard(count: int) -> Iterator[None]:
    sha = r("SCRIPT", "LOAD", f"return redis.call('INCRBY', KEYS[1], {count})")
    yield
    equal([r("EVALSHA", sha, 1, name) for name in keys(f"script{count}", count)], [count] * count)


@scenario
def locks_stay_held_and_tokens_and_revisions_rise(count: int) -> Iterator[None]:
    name = keys(f"lock{count}", count)[-1]
    holder, waiter = (r("CW.LEASE", "GRANT", 600000) for _ in range(2))
    token = r("CW.LOCK", name, holder, "VALUE", "mine")
    (client,), _ = block(("CW.LOCK", name, waiter, "WAIT", 0))
    _, revision = r.pipeline([("SET", name, 1), ("CW.REVISION", name)])
    yield
    equal(r.pipeline([("CW.HOLDER", name), ("CW.LEASE", "RENEW", holder), ("CW.UNLOCK", name, token)]),
          [[b"mine", token], 600000, "OK"])
    assert client.read() > token
    equal(r("SET", name, 2, "IFREV", revision), "OK")
    assert r("CW.REVISION", name) > revision


@scenario
def the_change_stream_says_where_to_go_on(count: int) -> Iterator[None]:
    pattern, names = f"change{count}:*", keys(f"change{count}", count)
    shards = r("CW.SHARD")[0]
    positions = {n: r("CW.REVISION", "SHARD", n) for n in range(shards)}
    start = positions[0]
    r.pipeline([("SET", name, "before") for name in names])
    yield
    r.pipeline([("SET", name, "after") for name in names])
    seen: dict[str, list[bytes]] = {name: [] for name in names}
    for n in range(count):
        for _, key, op, *arguments in r("CW.CHANGES", positions[n], "MATCH", pattern, "COUNT", 10**6, "SHARD", n)[1]:
            if op == b"split":
                positions[int(arguments[0])] = int(arguments[1])
            else:
                seen[key.decode()] += arguments
                assert arguments == [b"before"] or shard_of(key.decode(), count) == n
    equal(seen, {name: [b"before", b"after"] for name in names})
    if shards == 1:
        end, changes = r("CW.CHANGES", start, "MATCH", pattern)
        equal(changes[count:], [[end, b"", b"split", b"1", b"%d" % positions[1]]])
        refused(r, "has 2 shards", "CW.CHANGES", end)


@scenario
def a_blocked_reader_of_changes_gets_the_record(count: int) -> Iterator[None]:
    shards = r("CW.SHARD")[0]
    option = ("SHARD", shards - 1) if shards > 1 else ()
    (client,), _ = block(("CW.CHANGES", r("CW.REVISION", *option), "MATCH", "none", "BLOCK", 0, *option))
    yield
    equal(client.read()[1][0][1:4], [b"", b"split", b"%d" % (2 * shards - 1)])


@scenario
def pipelines_get_no_error_and_take_effect_once(count: int) -> Iterator[None]:
    def pipeline_of(k: int, worker: int) -> Any:
        client, names = connect(cluster, k, worker=worker), keys(f"counter{count}.{k}.{worker}", 8)

        def step(n: int) -> None:
            equal(client.pipeline([*((verb, name) for name in names for verb in ("INCR", "GET")), ("MGET", *names)]),
                  [n, b"%d" % n] * 8 + [[b"%d" % n] * 8])
        return step

    with repeating(*(pipeline_of(k, worker) for k in (1, 2, 3) for worker in (0, 1))):
        yield


for shard_count in (2, 8):
    across_split(cluster, 1, shard_count, SCENARIOS)
finish()
