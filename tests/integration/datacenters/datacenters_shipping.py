#!/usr/bin/env python3
"""Database 0 in two data centres: writes are shipped, also after a cut with crashes. Anti-entropy is frozen where
it could stand in for shipping."""
import re
import signal
from pathlib import Path

from lib import Cluster, Error, alive, case, equal, eventually, finish, kill

EAST, WEST = (1, 2, 3), (4, 5, 6)
cluster = Cluster(nodes=6, workers=2, datacenters=2, delay="20ms", spare=2,
                  options=("partitions=8", "databases=1", "datacenter_bandwidth=0", "hint_bytes=1gb",
                           "allow_flush=yes", "watchdog_timeout=15m"))  # antientropyd stays frozen for many cases


def signal_repair(number, nodes=EAST + WEST):
    for k in nodes:
        kill(cluster.children(k)["antientropyd"], number)


def ask(k, *commands):
    with cluster.redis(k) as r:
        return r.pipeline(list(commands))


def write(k, *commands):
    replies = ask(k, *commands)
    assert not any(isinstance(reply, Error) for reply in replies), replies
    return replies


def arrives(nodes, commands, wanted):
    for k in nodes:
        eventually(f"node {k} has {commands[0]}", lambda: ask(k, *commands) == wanted)


def counter(name, nodes=WEST):
    return sum(worker["counters"][name] for k in nodes
               for worker in cluster.dump(k, "worker-0", "worker-1")["workers"])


def held():
    """Hints of all kinds."""
    return sum(vnode["hints"] for k in EAST + WEST for worker in cluster.dump(k, "worker-0", "worker-1")["workers"]
               for vnode in worker["vnodes"])


def configure(key, value):
    """Change a key of [limits] in the east, with a reload."""
    for k in EAST:
        reloads = cluster.log(k).count("configuration reloaded\n")
        path = Path(cluster.dir, str(k), "node.conf")
        path.write_text(re.sub(rf"(?m)^{key} = .*$", f"{key} = {value}", path.read_text()))
        kill(cluster.supervisor(k), signal.SIGHUP)
        eventually("the workers reload", lambda: cluster.log(k).count("configuration reloaded\n") >= reloads + 2)


def change(*words):
    eventually(f"{words} is staged", lambda: cluster.clockwise(1, *words)[0] == 0)
    plan = cluster.clockwise(1, "plan")[1]
    equal(cluster.clockwise(1, "commit", plan.split()[-1])[0], 0, plan)


def crash(k):
    cluster.run("kill", k)
    cluster.run("start", k)
    signal_repair(signal.SIGSTOP, [k])


signal_repair(signal.SIGSTOP)


@case
def every_kind_of_write_is_shipped():
    write(1, ("SET", "plain", "v"), ("MSET", "gone", 1, "timed", 2), ("DEL", "gone"), ("PEXPIREAT", "timed", 1 << 42),
          ("INCRBY", "number", 5), ("HSET", "hash", "f", "v"), ("CW.PUT", "once", "v", "ID", "first"))
    arrives(WEST, [("MGET", "plain", "gone", "number", "once"), ("PEXPIRETIME", "timed"), ("HGET", "hash", "f")],
            [[b"v", None, b"5", b"v"], 1 << 42, b"v"])
    write(5, ("CW.PUT", "once", "v", "ID", "first"))
    equal(ask(5, ("CW.GET", "once"))[0][3], [b"v"], "a retry in the other data centre")
    write(5, ("FLUSHALL",))
    arrives(EAST, [("KEYS", "*")], [[]])


@case
def a_write_crosses_once():
    eventually("nothing is in flight", lambda: held() == 0)
    before = cluster.traffic()["dc1", "dc2"]
    write(2, *(("SET", f"large:{i}", "x" * 1000) for i in range(2000)))
    arrives([4], [("EXISTS", *(f"large:{i}" for i in range(2000)))], [2000])
    crossed = cluster.traffic()["dc1", "dc2"] - before
    assert crossed < 2 * 2000 * 1000, crossed


@case
def only_the_changes_of_large_collections_cross():
    names = [f"player:{i:040}" for i in range(2000)]
    write(1, ("SADD", "players", *names), ("HSET", "levels", *(word for name in names for word in (name, 0))),
          ("ZADD", "scores", *(word for name in names for word in (0, name))))
    arrives(WEST, [("SCARD", "players"), ("HLEN", "levels"), ("ZCARD", "scores")], [2000] * 3)
    before = sum(cluster.traffic().values())
    for i in range(20):
        for k in (EAST[i % 3], WEST[i % 3]):
            write(k, ("SADD", "players", f"{k}:{i}"), ("HINCRBY", "levels", names[7], 1),
                  ("ZINCRBY", "scores", 1, names[9]))
        arrives((1, 4), [("SCARD", "players"), ("HGET", "levels", names[7]), ("ZSCORE", "scores", names[9])],
                [2002 + 2 * i] + [b"%d" % (2 + 2 * i)] * 2)
    crossed = sum(cluster.traffic().values()) - before
    assert crossed < 120 * len("".join(names)) // 3, crossed


@case
def a_read_after_a_write_in_the_other_data_centre_sees_it():
    configure("datacenter_bandwidth", 1)  # shipping stalls after one object for each worker
    try:
        write(1, *(("SET", f"filler:{i}", "x" * 1000) for i in range(50)))
        for i, k in enumerate(WEST * 4):
            context = write(1, ("CW.PUT", f"session:{i}", i))[0][1]
            plain, after = ask(k, ("GET", f"session:{i}"), ("CW.GET", f"session:{i}", "AFTER", context))
            equal(after[3], [b"%d" % i], f"the plain read got {plain}, the other")
        assert counter("remote_reads") > 0
        for key, bad in (("other", context), ("session:11", context[:-1]), ("session:11", "x" * 10000)):
            assert str(ask(4, ("CW.GET", key, "AFTER", bad))[0]).startswith("BADCTX"), key
        equal(str(ask(4, ("CW.GET", "other", "AFTER"))[0]), "ERR syntax error")
    finally:
        configure("datacenter_bandwidth", 0)


@case
def both_sides_write_through_a_cut_with_crashes():
    write(1, ("SET", "counter", 10), ("SADD", "set", "old", "kept"), ("MSET", "east:doomed", 1, "west:doomed", 1))
    arrives([4], [("SCARD", "set"), ("EXISTS", "counter", "east:doomed", "west:doomed")], [2, 3])
    cluster.cut()
    for side, nodes in (("east", EAST), ("west", WEST)):
        write(nodes[0], ("DEL", f"{side}:doomed"), ("CW.PUT", "cart", side), ("SADD", "set", side))
        for k in nodes:
            write(k, *(("SET", f"key:{k}:{i}", i) for i in range(1000)), *[("INCR", "counter")] * 5)
    write(4, ("SREM", "set", "old"))
    context = write(1, ("CW.PUT", "unshipped", "v"))[0][1]
    assert str(ask(4, ("CW.GET", "unshipped", "AFTER", context, "TIMEOUT", 3000))[0]).startswith("TRYAGAIN")
    equal(ask(1, ("GET", "counter"), ("EXISTS", "west:doomed", "key:4:0")), [b"25", 1])
    for k in (1, 2, 3, 5):
        crash(k)
    cluster.heal()
    eventually("no hint is left", lambda: ask(4, ("EXISTS", "unshipped")) == [1] and held() == 0)
    keys = [f"key:{k}:{i}" for k in EAST + WEST for i in range(1000)]
    arrives(EAST + WEST, [("EXISTS", *keys), ("GET", "counter"), ("EXISTS", "east:doomed", "west:doomed")],
            [6000, b"40", 0])
    for k in EAST + WEST:
        members, cart = ask(k, ("SMEMBERS", "set"), ("CW.GET", "cart"))
        equal((sorted(members), sorted(cart[3])), ([b"east", b"kept", b"west"], [b"east", b"west"]))


@case
def another_primary_relays_for_one_that_is_down():
    cluster.run("kill", 4)
    write(1, *(("SET", f"relayed:{i}", i) for i in range(200)))
    arrives([5, 6], [("EXISTS", *(f"relayed:{i}" for i in range(200)))], [200])
    cluster.run("start", 4)
    cluster.await_connected()


@case
def anti_entropy_carries_what_exceeds_hint_bytes():
    configure("hint_bytes", "100kb")
    cluster.cut()
    write(1, *(("SET", f"overflow:{i}", "x" * 1000) for i in range(1000)))
    assert "the backlog for data centre dc2 has exceeded limits.hint_bytes" in cluster.log(1)
    signal_repair(signal.SIGCONT)
    cluster.heal()
    arrives(WEST, [("EXISTS", *(f"overflow:{i}" for i in range(1000)))], [1000])
    configure("hint_bytes", "1gb")


@case
def a_data_centre_refuses_clients_until_it_has_joined_and_takes_shipped_writes():
    def refuses(reason):
        commands = (("GET", "a"), ("SET", "a", 1), ("INCR", "a"), ("MGET", "a", "b"), ("SCAN", 0), ("DBSIZE",),
                    ("FLUSHALL",), ("CW.BACKUP", "SOURCES", 0))
        return all(str(reply).startswith(f"CLUSTERDOWN data centre dc3 {reason}") for reply in ask(7, *commands))

    cluster.add_datacenter(nodes=1)
    eventually("it says that it waits", lambda: refuses("has not joined"))
    signal_repair(signal.SIGSTOP, [7])
    change("join-datacenter", "dc3")
    eventually("it says that it joins", lambda: refuses("is joining"))
    eventually("it relays", lambda: write(1, ("SET", "news", "v")) and counter("writes_relayed", [7]) > 0)
    signal_repair(signal.SIGCONT, [7])
    arrives([7], [("MGET", "news", "counter")], [[b"v", b"40"]])


@case
def a_node_that_leaves_during_a_cut_hands_its_backlog_to_its_neighbours():
    cluster.await_connected()
    address = cluster.run("add").strip()
    eventually("a fourth node is staged", lambda: cluster.clockwise(1, "join", address)[0] == 0)
    cluster.cut()
    write(3, *(("SET", f"parting:{i}", i) for i in range(500)))
    supervisor = cluster.supervisor(3)
    change("leave", "node3")
    eventually("node 3 has exited", lambda: not alive(supervisor))
    signal_repair(signal.SIGSTOP, (1, 2, 8))
    cluster.heal()
    arrives([4, 7], [("EXISTS", *(f"parting:{i}" for i in range(500)))], [500])


finish()
