#!/usr/bin/env python3
"""Send the same pipelines of commands on large collections to redis-server 7.0 and to database 1, and compare the
replies. The commands of one batch share tree nodes and prefetch their members, which build/data-driver does not."""
import itertools
import os

from lib import Cluster, Error, Redis, case, equal, finish
from lib_data_driver import dice, pick, rarely, redis_7_0, shard_if_selected

COMMANDS = int(os.environ.get("COMMANDS", 8000))
SIZE = 17000  # the leader prefetches members from 16,384 on
DEPTH = 100
READS = {"list": ["LRANGE", 0, -1], "copy": ["LRANGE", 0, -1], "zset": ["ZRANGE", 0, -1, "WITHSCORES"],
         "hash": ["HGETALL"], "set": ["SMEMBERS"], "stream": ["XRANGE", "-", "+"]}
entry_ids = itertools.count(1)


def member():
    number = dice.randrange(4 * SIZE)
    return f"{number:0{100 if number % 5 == 0 else 5}}"


def members():
    return [member() for _ in range(40 if rarely() else 1)]


def score():
    return dice.randrange(SIZE)


def on_list():
    if rarely(0.001):
        return ["COPY", "list", "copy", "REPLACE"]
    return pick([["LPUSH", "list", *members()], ["RPUSH", "list", *members()], ["LPOP", "list", len(members())],
                 ["RPOP", "list", len(members())], ["LRANGE", "list", 0, 9], ["LINDEX", "list", score()],
                 ["LSET", "list", dice.randrange(20), member()], ["RPOPLPUSH", "list", "list"]])


def on_queue():
    return [pick(["LPOP", "RPOP"]), "list"]


def on_scores():
    return ["ZADD", "zset", score() / pick([1, 1, 8]), f"{dice.randrange(4 * SIZE):05}"]


def on_zset():
    return pick([["ZADD", "zset", score(), member()], ["ZINCRBY", "zset", 7, member()], ["ZREM", "zset", member()],
                 ["ZRANK", "zset", member()], ["ZCOUNT", "zset", 5, score()], ["ZPOPMIN", "zset"]])


def on_hash():
    return pick([["HSET", "hash", member(), member()], ["HDEL", "hash", member()], ["HGET", "hash", member()]])


def on_set():
    return pick([["SADD", "set", *members()], ["SREM", "set", *members()], ["SISMEMBER", "set", member()]])


def on_stream():
    last = next(entry_ids)
    return pick([["XADD", "stream", last, "field", member()]] * 4 +
                [["XDEL", "stream", dice.randrange(last)], ["XRANGE", "stream", dice.randrange(last), "+", "COUNT", 2]])


def compare(commands, replies):
    for command, mine, theirs in zip(commands, replies, redis.pipeline(commands), strict=True):
        equal(mine, theirs, str(command[:4]))


def fill():
    for start in range(0, 4 * SIZE, SIZE):
        names = [f"{number:05}" for number in range(start, start + SIZE, 3)]
        commands = [["RPUSH", "list", *names], ["SADD", "set", *names],
                    ["HSET", "hash", *(word for name in names for word in (name, "value"))],
                    ["ZADD", "zset", *(word for name in names for word in (score(), name))]]
        compare(commands, node.pipeline(commands))


def pipelines_give_the_replies_of_redis_around_transactions_that_are_undone():
    fill()
    # It changes the trees, and then takes more than request_memory.
    undone = [["MULTI"], ["LPUSH", "list", *range(50)], ["ZPOPMIN", "zset", 50], ["SPOP", "set", 50],
              ["MGET", *["large"] * 20], ["EXEC"]]
    node("SET", "large", bytes(1 << 20))
    kinds = [on_list, on_queue, on_scores, on_zset, on_hash, on_set, on_stream]
    for _ in range(COMMANDS // DEPTH):
        chosen = pick([kinds, [pick(kinds)]])
        commands, at = [pick(chosen)() for _ in range(DEPTH)], dice.randrange(DEPTH)
        inserted = undone if rarely(0.2) else []
        replies = node.pipeline(commands[:at] + inserted + commands[at:])
        if inserted:
            assert isinstance(replies[at + len(inserted) - 1], Error)
        compare(commands, replies[:at] + replies[at + len(inserted):])
    for key, (name, *arguments) in READS.items():
        order = sorted if key in ("hash", "set") else list
        equal(order(node(name, key, *arguments)) == order(redis(name, key, *arguments)), True, key)


with redis_7_0("pipelines on large collections") as PORT, Redis(PORT) as redis:
    cluster = shard_if_selected(Cluster(1, 1, ["partitions=8", "databases=2", "request_memory=16mb"]), 1)
    node = cluster.redis(1)
    node("SELECT", 1)
    case(pipelines_give_the_replies_of_redis_around_transactions_that_are_undone)
finish()
