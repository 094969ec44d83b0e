#!/usr/bin/env python3
"""The table of concurrent commands in docs/consistency.md, on paged keys and on both sides of a real partition. Of each
key's three primaries, one is alone with a fallback. Needs root."""
import time
from typing import Any

from lib import Redis, case, equal, eventually, finish, skip
from lib_net import cut, possible, start, together
from lib_paged import PAGED, Command, await_agreement, await_replies, fill, run

FAR = 4 * 10**9
FIRST = {"HSET": "HSET f 10", "SADD": "SADD m", "ZADD": "ZADD 10 m"}
# How the key is filled, the earlier side, the later side, the reads, and their replies.
TABLE: list[tuple[str, str, str, str, list[Any]]] = [
    ("HSET", "HINCRBY f 2", "HINCRBY f 3", "HGET f; HLEN", [b"15", PAGED + 1]),
    ("HSET", "HINCRBY f 2", "HSET f 100", "HGET f", [b"102"]),
    ("HSET", "HINCRBY f 2", "HDEL f", "HGET f", [b"2"]),
    ("HSET", "HINCRBY f 5; HINCRBY f 2", "DEL", "HGETALL", [{b"f": b"7"}]),
    ("ZADD", "ZINCRBY 2 m", "ZINCRBY 3 m", "ZSCORE m; ZRANK m", [15, 15]),
    ("ZADD", "ZINCRBY 2 m", "ZADD 100 m", "ZSCORE m", [102]),
    ("ZADD", "ZINCRBY 2 m", "ZREM m", "ZSCORE m", [2]),
    ("HSET", "HSET f b", "HSET f c", "HGET f", [b"c"]),
    ("ZADD", "ZADD 30 m", "ZADD 20 m", "ZSCORE m; ZCOUNT 30 30", [20, 1]),
    ("ZADD", "ZADD GT 900 m", "ZADD GT 20 m", "ZSCORE m; ZREVRANK m", [900, 0]),
    ("ZADD", "ZADD LT 1 m", "ZADD LT 5 m", "ZSCORE m", [1]),
    ("ZADD", "ZADD GT 900 m", "ZADD 20 m", "ZSCORE m", [20]),
    ("HSET", "HSET f b", "HDEL f", "HGET f", [b"b"]),
    ("HSET", "HSET f b", "DEL", "HGETALL", [{b"f": b"b"}]),
    ("HSET", "DEL", "HSET g b", "HGETALL", [{b"g": b"b"}]),
    ("SADD", "SADD m", "SREM m", "SISMEMBER m; SCARD", [1, PAGED + 1]),
    ("ZADD", "ZADD 10 m", "ZREMRANGEBYSCORE 0 99", "ZRANK m; ZCARD", [0, PAGED - 99]),
    ("SADD", "SREM m", "SREM m", "SISMEMBER m; SCARD", [0, PAGED]),
    ("SADD", "SADD " + " ".join(f"a{i}" for i in range(900)), "SADD " + " ".join(f"b{i}" for i in range(900)), "SCARD",
     [PAGED + 1801]),
    ("HSET", "HSET g b", "DEL; SADD m", "TYPE; SMEMBERS", ["set", [b"m"]]),
    ("HSET", "HSET g b", "SET text", "GET", [b"text"]),
    ("HSET", f"EXPIREAT {FAR + 1}", f"EXPIREAT {FAR}", "EXPIRETIME; HLEN", [FAR, PAGED + 1]),
    ("HSET", "HSET g b", "EXPIRE 5", "EXISTS; HLEN", [0, 0]),
    ("HSET", "PEXPIRE 1", "HSET g b", "HGETALL", [{b"g": b"b"}]),
]
ROWS = {f"row:{i}:{copy}": row for i, row in enumerate(TABLE) for copy in range(3)}

if why_not := possible():
    skip("concurrent commands on paged keys", why_not)
    finish()

net, nodes = start("partitions = 8\ndatabases = 1\n")
clients: dict[int, Redis] = {k: node.connect() for k, node in nodes.items()}


def commands(key: str, text: str) -> list[Command]:
    return [(name, key, *rest) for name, *rest in map(str.split, text.split(";"))]


@case
def both_sides_take_writes() -> None:
    for key, (kind, *_) in ROWS.items():
        fill(clients[1], kind, key)
        run(clients[1], *commands(key, FIRST[kind]))
    await_agreement(clients[1], *ROWS)
    cut(net, nodes)
    for key, (_, earlier, later, *_) in ROWS.items():
        run(clients[1], *commands(key, earlier))
        time.sleep(0.005)  # for the order of the timestamps
        run(clients[3], *commands(key, later))


@case
def all_nodes_get_the_results_of_the_table() -> None:
    net.link("up")
    eventually("the partition has healed", lambda: together(nodes))
    await_agreement(clients[1], *ROWS)
    for key, (*_, reads, wanted) in ROWS.items():
        await_replies(clients[1], commands(key, reads), wanted)
        for r in clients.values():
            equal(run(r, *commands(key, reads)), wanted, key)


finish()
