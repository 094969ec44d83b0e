#!/usr/bin/env python3
"""Pipelined commands on one key of database 0 share their quorums, and behave as if each ran alone."""
import random
from typing import Any

from lib import Cluster, Error, case, equal, eventually, finish
from lib_failover import total

Command = tuple[Any, ...]

cluster = Cluster(nodes=3, workers=2, options=("partitions=8", "databases=1"))
r = cluster.redis(1)


def quorums() -> int:
    return total(cluster, "puts_coordinated") + total(cluster, "gets_coordinated")


def shared(commands: list[Command]) -> list[Any]:
    """The replies of a pipeline, which must need far fewer quorums than it has commands."""
    before = quorums()
    replies: list[Any] = r.pipeline(commands)
    used = quorums() - before
    assert 0 < used <= len(commands) // 8, f"{len(commands)} commands used {used} quorums"
    return replies


def comparable(reply: Any) -> Any:
    if isinstance(reply, list):
        return [comparable(element) for element in reply]
    return str(reply) if isinstance(reply, Error) else reply


@case
def writes_to_one_key_share_their_quorums() -> None:
    equal(shared([("INCR", "n")] * 1000), list(range(1, 1001)))
    equal(cluster.redis(2)("GET", "n"), b"1000")


@case
def so_do_interleaved_keys() -> None:
    equal(shared([("HINCRBY", f"h{i % 5}", "f", 1) for i in range(1000)]), [i // 5 + 1 for i in range(1000)])


@case
def so_do_reads_expiries_and_transactions_between_the_writes() -> None:
    commands: list[Command] = [("ZINCRBY", "z", 1, "m"), ("EXPIRE", "z", 1000), ("ZSCORE", "z", "m"), ("TYPE", "z"),
                               ("MULTI",), ("ZADD", "z", 0, "x"), ("ZREM", "z", "x"), ("EXEC",)]
    equal(shared(commands * 125), [reply for i in range(1, 126)
                                   for reply in (b"%d" % i, 1, b"%d" % i, "zset", "OK", "QUEUED", "QUEUED", [1, 1])])


@case
def so_do_connections_and_each_keeps_its_order() -> None:
    clients = [cluster.redis(1) for _ in range(60)]
    for client in clients:
        client("PING")
    r("HSET", "hot", "n", 0)
    before = total(cluster, "puts_coordinated")
    r("CLIENT", "PAUSE", 60_000, "WRITE")  # so that the writes start together
    for i, client in enumerate(clients):
        client.send(*(("SADD", "hot", "m") if i % 20 == 19 else ("HINCRBY", "hot", "n", 1)))
        client.send("HGET", "hot", "n")
    r("CLIENT", "UNPAUSE")
    replies = [(client.read_inner(), int(client.read())) for client in clients]
    counts = [(own, seen) for own, seen in replies if not isinstance(own, Error)]
    equal(sorted(own for own, _ in counts), list(range(1, 58)))
    assert all(own <= seen for own, seen in counts), counts
    assert total(cluster, "puts_coordinated") - before <= 20


@case
def replies_and_statistics_equal_those_of_single_commands() -> None:
    choices: list[Command] = [
        *[("HINCRBY", "f", 1), ("HSET", "g", "x"), ("HINCRBY", "g", 1), ("HDEL", "f", "g"), ("HGETALL",)] * 3,
        ("INCR",), ("GET",), ("MGET",), ("DEL",), ("GETDEL",), ("EXISTS",), ("SET", 5), ("EXPIRE", 1000), ("PERSIST",),
        ("STRLEN",), ("TYPE",), ("SADD", "m"), ("SUNION",), ("HSET", "odd", 1, 2)]
    picked = random.Random(1).choices(choices, k=500)

    def run(key: str, window: int) -> Any:
        with cluster.redis(3) as node:
            node("CONFIG", "RESETSTAT")
            replies = node.pipeline([(name, key, *rest) for name, *rest in picked], window)
            stats = node.info("commandstats")
            lines = [stats[f"cmdstat_{name.lower()}"].split(",") for name, *_ in choices]
            return comparable(replies), [(line[0], line[-1]) for line in lines], node.info("errorstats")

    for batched, single in zip(run("batched", 100), run("single", 1)):
        equal(batched, single)


@case
def a_command_above_a_limit_fails_alone() -> None:
    count: list[Command] = [("HINCRBY", "limited", "n", 1)] * 20
    r("HSET", "limited", "n", 0)
    excessive = ("HRANDFIELD", "limited", -(1 << 40))
    replies = r.pipeline([*count, excessive, *count])
    assert isinstance(replies.pop(20), Error)
    equal(replies, list(range(1, 41)))


@case
def long_replies_end_a_batch_early() -> None:
    value = b"v" * 100_000
    r("HSET", "long", "v", value)
    equal(r.pipeline([("HINCRBY", "long", "n", 1), ("HGET", "long", "v")] * 20),
          [reply for i in range(1, 21) for reply in (i, value)])
    equal(r.pipeline([("HINCRBY", "long", "m", 1), ("HMGET", "long", *"vvv")] * 5),
          [reply for i in range(1, 6) for reply in (i, [value] * 3)])


@case
def the_slow_log_charges_a_long_command_and_not_its_neighbours() -> None:
    r("SADD", "slow", *range(500))
    r.pipeline([("CONFIG", "SET", "slowlog-log-slower-than", 0), ("SLOWLOG", "RESET")], 1)
    quick: list[Command] = [("SADD", "slow", 1)] * 10
    r.pipeline([*quick, ("SRANDMEMBER", "slow", -20_000), *quick])
    entries = r("SLOWLOG", "GET", -1)
    r("CONFIG", "SET", "slowlog-log-slower-than", 10_000)
    short, long = ([entry[2] for entry in entries if entry[3][0] == name] for name in (b"sadd", b"srandmember"))
    equal((len(short), len(long)), (20, 1))
    assert long[0] > min(short[10:19]), entries  # the newest come first


@case
def a_denied_command_does_not_join_a_batch() -> None:
    eventually("users can change", lambda: r.pipeline([("ACL", "SETUSER", "up", "on", ">pw", "~*", "+incr")]) == ["OK"])
    with cluster.redis(1) as node:
        node("AUTH", "up", "pw")
        replies = node.pipeline([("INCR", "guarded"), ("DECR", "guarded")] * 50)
    equal(replies[::2], list(range(1, 51)))
    assert all(str(reply).startswith("NOPERM") for reply in replies[1::2]), replies


@case
def an_expiry_behind_a_failed_write_keeps_the_siblings_of_a_string() -> None:
    r.pipeline([("CW.PUT", "plain", "a"), ("CW.PUT", "plain", "b")], 1)
    r.pipeline([("SADD", "plain", "m"), ("EXPIRE", "plain", 1000)] * 5)
    equal(sorted(r("CW.GET", "plain")[3]), [b"a", b"b"])


@case
def the_writes_of_a_closed_connection_take_effect_once() -> None:
    for i in range(10):
        with cluster.redis(1 + i % 3) as node:
            node("PING")
            node.sock.sendall(b"".join(map(node.encode, [("PING",), *[("INCR", "left"), ("GET", "left")] * 7])))
    eventually("all increments arrive", lambda: r("GET", "left") == b"70")


finish()
