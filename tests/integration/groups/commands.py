#!/usr/bin/env python3
"""Commands and transactions in linearizable databases, through real nodes. SEED and COMMANDS vary the comparison with
redis-server."""
import concurrent.futures
import contextlib
import os
import random

from lib import Cluster, Error, Redis, case, equal, eventually, finish, kill
from lib_valkey import RECORDED_SEED, RECORDS, Redis70

SEED = int(os.environ.get("SEED", 1))
OPTIONS = ["partitions=8", "databases=3", "allow_flush=yes", "request_timeout=15s"]


def serves(port, database):
    with contextlib.suppress(Error, OSError), Redis(port, timeout=60) as r:
        return r("SELECT", database) == "OK" and r("DBSIZE") >= 0
    return False


def connect(port, database=1):
    r = Redis(port, timeout=60)
    equal(r("SELECT", database), "OK")
    return r


def prefix(reply):
    return str(reply).split()[0] if isinstance(reply, Error) else reply


cluster = Cluster(nodes=3, workers=2, options=[*OPTIONS, "client_input=9mb"])
PORTS = [cluster.port(k) + offset for k in (1, 2, 3) for offset in (0, 1, 2)]
for number in (1, 2):
    eventually(f"database {number} serves", lambda: all(serves(port, number) for port in PORTS))


@case
def every_port_serves_every_key_without_redirection():
    for count, port in enumerate(PORTS, 1):
        with connect(port) as r:
            equal(r.pipeline([("INCR", "ports"), ("MSET", "foo", port, "bar", port), ("RENAME", "foo", "baz"),
                              ("MGET", "foo", "bar", "baz")]), [count, "OK", "OK", [None, *[b"%d" % port] * 2]])


@case
def a_pipeline_takes_effect_in_order_across_databases():
    commands, replies = [], []
    for i in range(1, 101):
        commands += [("SELECT", 1), ("APPEND", "order", "x"), ("STRLEN", "order"), ("SELECT", 2), ("INCR", "order"),
                     ("SELECT", 0), ("SET", "order", i), ("GET", "order")]
        replies += ["OK", i, i, "OK", i, "OK", "OK", b"%d" % i]
    with connect(cluster.port(2)) as r:
        equal(r.pipeline(commands), replies)


def increment_with_watch(port):
    with connect(port) as r:
        done = 0
        while done < 15:
            _, (a, b) = r.pipeline([("WATCH", "left"), ("MGET", "left", "right")])
            equal(a, b)
            new = int(a or 0) + 1
            done += r.pipeline([("MULTI",), ("SET", "left", new), ("INCR", "right"), ("EXEC",)])[-1] is not None


@case
def watch_loses_no_update_of_clients_on_different_nodes():
    with concurrent.futures.ThreadPoolExecutor(3) as pool:
        list(pool.map(increment_with_watch, [cluster.port(k) for k in (1, 2, 3)]))
    with connect(cluster.port(1)) as r:
        equal(r("MGET", "left", "right"), [b"45", b"45"])


@case
def a_transaction_may_hold_commands_that_ask_other_workers():
    with connect(cluster.port(3)) as r:
        replies = r.pipeline([("MULTI",), ("INFO",), ("INCR", "mixed"), ("CLIENT", "LIST"), ("TIME",),
                              ("INCR", "mixed"), ("EXEC",), ("GET", "mixed")])
    info, first, clients, time, second = replies[-2]
    equal([b"# Server" in info, first, b" db=1 " in clients, len(time), second, replies[-1]],
          [True, 1, True, 2, 2, b"2"])


@case
def a_large_value_passes_and_a_transaction_beyond_client_input_is_refused_whole():
    value = random.Random(SEED).randbytes(8 << 20)
    with connect(cluster.port(1), 2) as r, connect(cluster.port(2), 2) as other:
        equal(r.pipeline([("MULTI",), ("SET", "large", value), ("EXEC",)])[-1], ["OK"])
        equal(other("GET", "large") == value, True)
        replies = r.pipeline([("MULTI",), ("DEL", "large"), ("SET", "a", value), ("SET", "b", value), ("EXEC",)])
        equal([prefix(reply) for reply in replies], ["OK", "QUEUED", "QUEUED", "ERR", "EXECABORT"])
        equal(r("DEL", "large", "a", "b"), 1)


@case
def dump_and_restore_move_a_key_between_the_modes():
    with connect(cluster.port(1), 0) as available, connect(cluster.port(2)) as r:
        available("SET", "moved", "value")
        equal(r("RESTORE", "moved", 1000000, available("DUMP", "moved")), "OK")
        replies = r.pipeline([("RESTORE", "moved", 0, r("DUMP", "moved")), ("APPEND", "moved", "s"),
                              ("OBJECT", "ENCODING", "moved"), ("PERSIST", "moved"), ("MEMORY", "USAGE", "absent")])
        equal([prefix(reply) for reply in replies], ["BUSYKEY", 6, b"embstr", 1, None])
        equal(r("MEMORY", "USAGE", "moved") > len("moved" + "values"), True)
        available("RESTORE", "moved", 0, r("DUMP", "moved"), "REPLACE")
        equal(available("GET", "moved"), b"values")


@case
def monitor_shows_the_database_and_the_commands_of_a_transaction():
    with connect(cluster.port(1) + 1, 2) as r, Redis(cluster.port(1) + 1) as monitor:
        equal(monitor("MONITOR"), "OK")
        r.pipeline([("MULTI",), ("INCR", "seen"), ("EXEC",)])
        lines = [monitor.read().split() for _ in range(3)]
    equal([(line[1], line[3]) for line in lines], [("[2", '"MULTI"'), ("[2", '"INCR"'), ("[2", '"EXEC"')])


def random_command(dice):
    key = dice.choice("abcd")
    return dice.choice([
        ("MULTI",), ("MULTI",), ("EXEC",), ("EXEC",), ("EXEC",), ("WATCH", key), ("WATCH", key, "d"), ("INCR", key),
        ("SET", key, dice.choice([1, "x"]), dice.choice(["NX", "XX", "GET"])), ("GET", key), ("DEL", "d"),
        ("MGET", "a", "d"), ("RENAME", "d", key), ("PING",), ("ECHO", key), ("CLIENT", "SETNAME", key),
        ("CLIENT", "GETNAME"), ("BITFIELD", "bits", "INCRBY", "u4", 0, 1), ("DBSIZE",),
        dice.choice([("DISCARD",), ("UNWATCH",), ("GET",), ("NOSUCH", key), ("EXEC", "x"), ("MULTI", "x"), ("WATCH",),
                     ("CLIENT", "NOSUCH"), ("SELECT", 99), ("MSET", "a", 1, "b")])])


def replies_of(r, protocol, commands):
    r("HELLO", protocol)
    r("FLUSHDB")
    r("MSET", "a", 0, "b", 0, "c", 0)
    return [repr(reply) for reply in r.pipeline(commands, window=50)]


def replies_of_redis(port, protocol, commands):
    with Redis(port) as r:
        return replies_of(r, protocol, commands)


@case
def transactions_reply_as_in_redis():
    reference = Redis70("transactions", 2000)
    seed = SEED if reference.version and not RECORDS else RECORDED_SEED
    dice = random.Random(seed)
    with reference.running():
        for protocol in (2, 3):
            commands = [random_command(dice) for _ in range(reference.commands // 2)]
            with connect(cluster.port(protocol), 2) as ours:
                pairs = zip(replies_of(ours, protocol, commands), reference.ask(replies_of_redis, protocol, commands))
                for at, (got, want) in enumerate(pairs):
                    equal(got, want, f"SEED={seed}, after {commands[max(0, at - 10):at + 1]}:")


@case
def flushdb_empties_one_database_and_flushall_all():
    def sizes():
        return r.pipeline([command for n in (0, 1, 2) for command in (("SELECT", n), ("DBSIZE",))])[1::2]

    with connect(cluster.port(1)) as r:
        for port, database in ((cluster.port(2), 0), (cluster.port(3) + 2, 1)):
            r.pipeline([command for n in (0, 1, 2) for command in (("SELECT", n), ("MSET", "foo", 1, "bar", 2))])
            equal(r("FLUSHDB"), "OK")
            equal([size > 0 for size in sizes()], [True, True, False])
            equal(r("SET", "again", 1), "OK")
            with connect(port, database) as flusher:
                equal(flusher("FLUSHALL"), "OK")
            equal(sizes(), [0, 0, 0])


cluster.destroy()
cluster = Cluster(nodes=3, workers=1, options=[*OPTIONS, "databases=1", "db0_mode=linearizable"])


def master_port(k):
    """The port that node k names for all slots."""
    with cluster.redis(k) as r:
        (first, last, master, *_), = r("CLUSTER", "SLOTS")
        equal((first, last), (0, 16383))
        return master[1]


def leader_port(nodes):
    """The worker port of the node that leads database 0, if all these nodes name it."""
    ports = {master_port(k) for k in nodes}
    for k in nodes:
        with cluster.redis(k) as r:
            if ports == {cluster.port(k) + 1} and "role=leader" in r.info("groups").get("group0", ""):
                return cluster.port(k) + 1
    return None


@case
def the_slots_of_a_linearizable_database_0_follow_the_leader():
    eventually("database 0 serves", lambda: all(serves(cluster.port(k), 0) for k in (1, 2, 3)))
    port = eventually("all nodes name the leader", lambda: leader_port((1, 2, 3)))
    survivors = [k for k in (1, 2, 3) if cluster.port(k) + 1 != port]
    with Redis(cluster.port(survivors[0]) + 1, timeout=60) as r:
        equal(r.pipeline([("INCR", "foo"), ("WATCH", "foo", "bar")]), [1, "OK"])
        kill(cluster.supervisor(6 - sum(survivors)))
        eventually("the survivors name the new leader", lambda: leader_port(survivors))
        equal(r.pipeline([("MULTI",), ("INCR", "foo"), ("INCR", "bar"), ("EXEC",)])[-1], [2, 1])


finish()
