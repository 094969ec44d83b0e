#!/usr/bin/env python3
"""Send the same random commands on counters, hashes, sets and sorted sets to redis-server 7.0 and to database 0 of
three nodes, and compare the replies. Each command goes through a random node. SEED chooses another run. COMMANDS sets
the length of each case. In the last case, most collections are large enough to be paged."""
import contextlib
import os

from lib import Cluster, Redis, case, equal, finish
from lib_collections import ALL_KEYS, HASHES, SETS, SORTED_SETS, agree, contents, integer, score, with_listing
from lib_data_driver import ask_redis, dice, maybe, mismatch, pick, rarely, read_reply, redis_7_0, several

COMMANDS = int(os.environ.get("COMMANDS", 1000))
NEED_ONE_ORDER = ("HSETNX", "SMOVE", "SPOP", "ZPOP", "BZ", "ZMPOP", "LRANGE")
COUNTERS = ["string", "n1", "n2"]
PAGED_MEMBERS = 600
REFILL_EVERY = 250


def any_key():
    return pick(ALL_KEYS + COUNTERS * 3)


def on_counter(name):
    return pick([[pick(["INCR", "DECR", "GET", "STRLEN"]), name], [pick(["INCRBY", "DECRBY"]), name, integer()],
                 [pick(["INCR", "GET"]), name], ["INCRBYFLOAT", name, pick([score(), 0.5, 0.1])],
                 ["SET", name, pick([integer(), score()])] + maybe(["KEEPTTL"], ["GET"], ["EXAT", 1 << 33])])


def on_key(name):
    return pick([[pick(["TYPE", "EXISTS", "EXPIRETIME", "EXPIRETIME", "PERSIST", "GET"]), name],
                 ["EXPIREAT", name, pick([1, 1 << 33, 1 << 34])] + maybe(["NX"], ["GT"]),
                 [pick(["DEL", "GETDEL"]), name], ["GETRANGE", name, 0, 1], ["GETEX", name, "PERSIST"]])


def is_offered(words):
    options = {str(word).upper() for word in words[2:4]} if words[0] == "ZADD" else set()
    return not (words[0].startswith(NEED_ONE_ORDER) or "STORE" in words[0] or options & {"NX", "XX"})


def command():
    words = pick(HASHES + SETS + SORTED_SETS + [lambda: on_counter(any_key() if rarely() else pick(COUNTERS))] * 10 + [
        lambda: on_key(any_key()), lambda: on_key(any_key()), lambda: ["MGET"] + several(any_key)])()
    return words if is_offered(words) else command()


def transaction():
    name = pick(COUNTERS + ["h1"])
    steps = [lambda: on_counter(name), lambda: on_key(name), lambda: ["PING"], lambda: ["HGETALL", name],
             lambda: ["HSET", name, pick("abc"), integer()], lambda: ["HINCRBY", name, pick("abc"), integer()],
             lambda: ["HDEL", name, pick("abc")]]
    return [["MULTI"]] + several(lambda: pick(steps)(), 6) + [["EXEC"]]


def pipeline():
    """Its commands on one key share their quorums."""
    return [words for _ in range(8) for words in with_listing(command())]


def refill():
    def members():
        return dice.sample([*range(1500), *(f"m{i}" for i in range(1500))], PAGED_MEMBERS)

    def scored(name, scores):
        return ["ZADD", name, *(word for member in members() for word in (dice.choice(scores), member))]

    return [["DEL", "lex", *(kind + pick("23") for kind in "hsz")], scored("lex", [0]),
            *(["HSET", name, *members(), *members()] for name in ("h1", "h2", "h3")),
            *(["SADD", name, *members()] for name in ("s2", "s3")),
            *(scored(name, range(-900, 900)) for name in ("z2", "z3"))]


def best_score():
    return [["ZADD", pick(["z1", "z2", "z3"]), pick(["GT", "LT"]), *maybe(["CH"], ["INCR"]), score(), pick("abc")]]


def step():
    if rarely(0.2):
        return pick([transaction, transaction, transaction, best_score, best_score, pipeline])()
    return with_listing(command())


def compare(protocol, paged=False):
    batches = [refill() if paged and i % REFILL_EVERY == 0 else step() for i in range(COMMANDS)]
    batches += [[words] for words in contents() if is_offered(words)]
    commands, replies = [words for batch in batches for words in batch], []
    with contextlib.ExitStack() as stack:
        nodes = [stack.enter_context(cluster.redis(k)) for k in (1, 2, 3)]
        for node in nodes:
            node("HELLO", protocol)
        nodes[0]("DEL", *ALL_KEYS, *COUNTERS, "lex")
        for batch in batches:
            node = dice.choice(nodes)
            node.sock.sendall(b"".join(map(Redis.encode, batch)))
            replies += [read_reply(node.file) for _ in batch]
    for at, (ours, theirs) in enumerate(zip(replies, ask_redis(PORT, commands, protocol))):
        if not agree(commands[at], ours, theirs, replies[at - 1]):
            raise mismatch(commands, at, ours, theirs)


def replies_equal_redis_in_resp2():
    compare(2)


def replies_equal_redis_in_resp3():
    compare(3)


def so_do_those_of_paged_collections():
    compare(pick([2, 3]), paged=True)


with redis_7_0("database 0 against Redis") as PORT:
    cluster = Cluster(3, 2, ["partitions=8", "databases=2"])
    with Redis(PORT) as server:
        # Now Redis keeps every hash in insertion order, as Clockwise does.
        equal(server("CONFIG", "SET", "hash-max-listpack-entries", 100_000, "hash-max-listpack-value", 100_000), "OK")
    case(replies_equal_redis_in_resp2)
    case(replies_equal_redis_in_resp3)
    case(so_do_those_of_paged_collections)
finish()
