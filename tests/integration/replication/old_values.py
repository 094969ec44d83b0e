#!/usr/bin/env python3
"""Commands that depend on the old value, on real nodes: races, a killed node, restarts and expiry."""
import itertools
import time

from lib import Cluster, case, equal, eventually, finish

KEYS = 300
# Hints are slow, so that restarted nodes stay behind.
cluster = Cluster(nodes=5, workers=2, options=(
    "partitions=16", "flush_age=100ms", "limits.repair_interval=1h", "limits.hint_rate=100"))


def each(node, kind, verb, *words):
    """One command for each key of a kind, in a pipeline."""
    with cluster.redis(node) as r:
        return r.pipeline([(verb, f"{kind}:{i}", *words) for i in range(KEYS)])


def await_primaries(kind):
    eventually("all primaries have the keys", lambda: all(
        isinstance(reply, list) for reply in each(2, kind, "CW.GET", "PR", 3)))


def race(kind, *commands):
    """Each key gets all commands at once, through different nodes. Returns the replies by key."""
    equal(set(each(1, kind, "SET", "old", "EX", 1000, "W", 3)), {"OK"})
    await_primaries(kind)
    links = [cluster.redis(node) for node in range(1, 6)]
    replies = []
    for i in range(KEYS):
        chosen = [links[(i + n) % 5] for n in range(len(commands))]
        for link, (verb, *words) in zip(chosen, commands):
            link.send(verb, f"{kind}:{i}", *words)
        replies.append([link.read() for link in chosen])
    for link in links:
        link.close()
    return replies


@case
def a_change_of_expiry_undoes_neither_a_delete_nor_a_set():
    touches = (("EXPIRE", 2000), ("GETEX", "EX", 2000), ("PERSIST",))
    for n, (touch, write) in enumerate(itertools.product(touches, (("DEL",), ("SET", "new")))):
        race(f"touch{n}", touch, write)
        equal(set(each(3, f"touch{n}", "GET")), {b"new" if write[0] == "SET" else None}, f"{touch} and {write}")
        equal(set(each(4, f"touch{n}", "TTL")) - {-1, -2, *range(1900, 2001)}, set(), "expiries")


@case
def one_of_several_deletes_wins():
    equal({replies.count(b"old") for replies in race("token", *[("GETDEL",)] * 4)}, {1})
    equal({sum(replies) for replies in race("lock", *[("DEL",)] * 4)}, {1})


@case
def concurrent_getsets_form_a_chain():
    replies = race("chain", ("GETSET", "a"), ("SET", "b", "GET"), ("GETSET", "c"))
    for seen, last in zip(replies, each(2, "chain", "GET")):
        equal(sorted([*seen, last]), [b"a", b"b", b"c", b"old"])


@case
def a_pipeline_keeps_its_order_after_its_client_has_gone():
    """Closing a socket with unread replies resets the connection, and a reset discards the input that the node has
    not read. So the client leaves only when its last command has run. Each DEL waits for the write before it."""
    keys = [f"gone:{i}" for i in range(20)]
    commands = [command for key in keys for command in [("SET", key, "first"), ("DEL", key)] * 10]
    commands += [*(("SET", key, "last") for key in keys), ("CLIENT", "SETNAME", "leaving")]
    with cluster.redis(1) as observer, cluster.redis(1) as r:
        r.sock.sendall(b"".join(map(r.encode, commands)))
        eventually("the node has read the pipeline", lambda: b"name=leaving" in observer("CLIENT", "LIST"))
    with cluster.redis(2) as r:
        eventually("the last values", lambda: set(r("MGET", *keys)) == {b"last"})


@case
def with_two_nodes_killed_deletes_find_their_keys_and_stay_true_after_the_restart():
    kinds = ("getdel", "getset", "getex")
    for kind in kinds:
        equal(set(each(1, kind, "SET", "v", "W", 3)), {"OK"})
        await_primaries(kind)
    cluster.run("kill", 3)
    cluster.run("kill", 4)
    for kind in kinds:
        equal(set(each(1, kind, "GET")), {b"v"})
        equal(set(each(1, kind, "DEL")), {1})
    cluster.run("start", 3)
    cluster.run("start", 4)
    equal(set(each(3, "getdel", "GETDEL")), {None})
    equal(set(each(3, "getset", "GETSET", "new")), {None})
    equal(set(each(3, "getex", "GETEX", "EX", 100)), {None})


@case
def an_overwritten_value_stays_hidden_when_its_successor_has_expired():
    equal({type(reply) for reply in each(1, "hidden", "CW.PUT", "old")}, {list})
    time.sleep(0.01)  # the second write gets a later time at every coordinator
    equal({type(reply) for reply in each(2, "hidden", "CW.PUT", "new", "PX", 1)}, {list})
    for _ in range(2):  # before the flush thread drops the expired values, and after
        time.sleep(0.01)
        equal(set(each(3, "hidden", "GET")), {None})
        equal(set(each(3, "hidden", "EXISTS")), {0})
        equal({tuple(reply[3]) for reply in each(4, "hidden", "CW.GET")}, {(b"old",)})
        time.sleep(1)


finish()
