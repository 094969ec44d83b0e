#!/usr/bin/env python3
"""A cluster client keeps its slot map while the masters change. Its listings are complete or fail, and it gets
each keyspace event once."""
import contextlib

from lib import Cluster, Error, Redis, case, equal, eventually, finish
from lib_failover import despite_failovers

KEYS = 200
WANTED = {b"key:%d" % i for i in range(KEYS)}
OPTIONS = ["partitions=8", "databases=1", "allow_flush=yes"]


def await_masters(cluster, nodes, count):
    """The ports of the masters, once these nodes agree on so many."""
    def agreed():
        maps = []
        for k in nodes:
            with Redis(cluster.port(k) + 1) as r:
                maps.append(r("CLUSTER", "SLOTS"))
        ports = {run[2][1] for run in maps[0]}
        return all(one == maps[0] for one in maps) and len(ports) == count and ports
    return eventually(f"{count} masters", agreed)


def answer(r, *words):
    def attempt():
        with contextlib.suppress(Error):
            return [r(*words)]
    return eventually(f"an answer to {words}", attempt)[0]


def check_listings(masters):
    equal({key for r in masters for key in answer(r, "KEYS", "*")}, WANTED, "KEYS:")
    found = set()
    for r in masters:
        cursor = None
        while cursor != b"0":
            cursor, keys = answer(r, "SCAN", cursor or 0, "COUNT", 100)
            found.update(keys)
    equal(found, WANTED, "SCAN:")


def check_count_fails(masters):
    replies = [r.pipeline([("DBSIZE",)])[0] for r in masters]
    assert any(str(reply).startswith("CLUSTERDOWN") for reply in replies), replies


def check_outage(cluster):
    """Returns the connections of a client that has the map of the outage."""
    cluster.run("stop", 3)
    old = [Redis(port) for port in await_masters(cluster, (1, 2), 2)]
    cluster.run("start", 3)
    await_masters(cluster, (1, 2, 3), 3)
    check_listings(old)
    check_count_fails(old)
    with Redis(cluster.port(3) + 1) as third:
        eventually("the new map counts each key once", lambda: sum(answer(r, "DBSIZE") for r in (*old, third)) == KEYS)
    return old


def subscribe(port):
    r = Redis(port)
    r("SUBSCRIBE", "__keyevent@0__:set")
    return r


def check_events(*clients):
    """A client is a list of subscribers. MSET crosses shards, so the client's worker emits its events."""
    keys = sorted(WANTED)
    with sharded.redis(2) as r:
        r.pipeline([*(("SET", key, "v") for key in keys[50:]), ("MSET", *(w for key in keys[:50] for w in (key, "v")))])
    for k in 1, 2, 3:  # a node's own message follows the events that it has emitted
        sharded.retry(k, 0, "PUBLISH", "__keyevent@0__:set", "end")
    heard = [[key for r in client for _ in range(3) for key in iter(lambda: r.read()[2], b"end")] for client in clients]
    for events in heard:
        equal(sorted(events), keys)


@case
def the_available_database_is_listed_and_flushed_by_the_map_of_an_outage():
    cluster = Cluster(workers=1, options=OPTIONS)
    cluster.write(1, "v", range(KEYS))
    for r in check_outage(cluster):
        answer(r, "FLUSHDB")
    with cluster.redis(1) as r:
        eventually("no key is left", lambda: answer(r, "KEYS", "*") == [])
    cluster.destroy()


sharded = Cluster(workers=1, options=[*OPTIONS, "db0_mode=linearizable", "notify_keyspace_events=E$"])


@case
def shards_are_listed_by_the_map_from_before_a_split():
    sharded.write(1, "v", range(KEYS))
    old = [Redis(port) for port in await_masters(sharded, (1, 2, 3), 1)]
    with subscribe(old[0].sock.getpeername()[1]) as subscriber:
        sharded.shard(0, 4)
        await_masters(sharded, (1, 2, 3), 3)
        check_listings(old)
        check_count_fails(old)
        despite_failovers(sharded, lambda: check_events([subscriber]))


@case
def the_masters_together_report_each_event_and_each_key_once():
    ports = [sharded.port(k) + 1 for k in (1, 2, 3)]
    with contextlib.ExitStack() as stack:
        front, *subscribers = (stack.enter_context(subscribe(port)) for port in (sharded.port(1), *ports))
        despite_failovers(sharded, lambda: check_events(subscribers, [front]))
        masters = [stack.enter_context(Redis(port)) for port in ports]
        eventually("INFO adds up", lambda: KEYS == sum(
            int(r.info("keyspace").get("db0", "keys=0").split(",")[0].removeprefix("keys=")) for r in masters))


@case
def shards_are_listed_by_the_map_of_an_outage():
    check_outage(sharded)


@case
def a_restarted_worker_learns_an_old_map_from_the_keys_that_it_gets():
    with Redis(sharded.port(3) + 1) as reader, Redis(sharded.port(3) + 1) as lister:
        reader.pipeline([("GET", key) for key in WANTED])
        check_listings([lister])
        check_count_fails([reader])


finish()
