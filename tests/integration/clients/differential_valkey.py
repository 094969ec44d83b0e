#!/usr/bin/env python3
"""Compare with Valkey what Redis 7.0 lacks: conditional writes, XREAD with "+", and the text of doubles. Also compare
hits, misses and the lag of groups. With valkey-server, SEED chooses another run and COMMANDS its length."""
import math
import struct

import lib_collections
from lib import Cluster, Error, Redis, case, equal, finish
from lib_data_driver import (BLOCKING, ask_driver, dice, expect_events, joined, mismatch, pick, published_events,
                             rarely, several, shard_if_selected)
from lib_stream_lag import ask_with_lag_of_redis_8
from lib_valkey import Valkey

valkey = Valkey("valkey", commands=2000)
COMMANDS = valkey.commands


def key():
    return pick("abc")


def value():
    return pick(["", 1, "01", "w", "get", "nx", "x" * 9000, "x" * 8999 + "y"])


def conditional():
    def option():
        return pick([["IFEQ", value()]] * 4 + [["GET"], ["KEEPTTL"], ["EXAT", 1 << 33], [pick(["NX", "XX", "ifeq"])]])
    if rarely():
        return pick([["SADD", key(), 1], ["DELIFEQ", key()], ["SETRANGE", key(), 8999, "y"]])
    return pick([["SET", key(), value()], ["SET", key(), value(), *joined(option, 2)], ["DELIFEQ", key(), value()],
                 [pick(["GET", "EXPIRETIME"]), key()]])


def compare(commands):
    for protocol in (2, 3):
        wanted = valkey.ask(ask_with_lag_of_redis_8, commands, protocol)
        for at, (ours, theirs) in enumerate(zip(ask_driver(commands, protocol), wanted)):
            if ours != theirs:
                raise mismatch(commands, at, ours, theirs)


def conditional_writes_equal_valkey():
    commands = [conditional() for _ in range(COMMANDS)]
    compare(commands)
    first = commands[:COMMANDS // 4]
    expect_events(first, valkey.ask(published_events, first))


def xread_gives_the_last_entry_as_in_valkey():
    def command(n):
        names = several(key, 3)
        read = ["STREAMS", *names, *(pick(["+", "+", "$", n // 2]) for _ in names)]
        return pick([["XADD", key(), f"{n}-{n % 2}", "f", n], ["XREAD", *read], ["XREAD", "COUNT", 2, *read],
                     pick([["DEL", key()], ["XTRIM", key(), "MAXLEN", n % 2], ["XGROUP", "CREATE", key(), "g", 0]]),
                     ["XREADGROUP", "GROUP", "g", "c", "STREAMS", key(), "+"]])
    compare([command(n) for n in range(1, COMMANDS)])


def a_group_counts_the_entries_that_it_missed_as_in_valkey():
    commands = [["XGROUP", "CREATE", "x", "g", 0, "MKSTREAM"]]
    for n in range(1, COMMANDS):
        near = max(0, n - dice.randrange(6))
        commands.append(["XADD", "x", n, "f", n])
        if rarely(0.3):
            commands.append(pick([["XDEL", "x", near], ["XTRIM", "x", "MAXLEN", n % 5],
                                  ["XGROUP", "SETID", "x", "g", near, *pick([[], ["ENTRIESREAD", near]])]]))
        if rarely(0.3):
            commands += [["XREADGROUP", "GROUP", "g", "c", "COUNT", dice.randrange(5), "STREAMS", "x", ">"],
                         ["XGROUP", "DELCONSUMER", "x", "g", "c"], ["XINFO", "GROUPS", "x"]]
    compare(commands)


def doubles_have_the_text_of_valkey():
    def double():
        return pick([struct.unpack("d", dice.randbytes(8))[0], dice.uniform(-1000, 1000),
                     float(f"{dice.randrange(10 ** dice.randint(1, 17))}e{dice.randint(-25, 25)}")])
    numbers = [2.0 ** n for n in range(-1074, 1024)] + [double() for _ in range(COMMANDS)]
    compare([words for n in numbers if not math.isnan(n) for words in (["ZADD", "z", n, "m"], ["ZSCORE", "z", "m"])])


def valkey_differs_from_redis(words):
    """Valkey 9.1 stores members despite a negative offset, and cuts the index of LSET to 32 bits."""
    if words[0] == "ZRANGESTORE":
        return any(str(word).upper() == "LIMIT" and str(offset)[:1] == "-" for word, offset in zip(words, words[1:]))
    return words[0] == "LSET" and any(isinstance(index, int) and not -1 << 31 <= index < 1 << 31
                                      for index in words[2:3])


def hits_and_misses(client, words):
    client("CONFIG", "RESETSTAT")
    reply = client.pipeline([words])[0]
    stats = client.info("stats")
    return None if isinstance(reply, Error) else (stats["keyspace_hits"], stats["keyspace_misses"])


def hits_and_misses_of_each(port, commands):
    with Redis(port) as client:
        client("FLUSHALL")
        return [hits_and_misses(client, words) for words in commands]


def hits_and_misses_equal_valkey():
    drawn = [conditional() if rarely(0.2) else lib_collections.command() for _ in range(COMMANDS // 2)]
    commands = [words for words in drawn
                if words[0] not in BLOCKING | {"SPOP"} and not valkey_differs_from_redis(words)]
    cluster = shard_if_selected(Cluster(1, 1, ["partitions=8", "databases=1", "profile=redis"]), 0)
    with cluster.redis(1) as ours:
        for words, wanted in zip(commands, valkey.ask(hits_and_misses_of_each, commands), strict=True):
            # A command that fails changes nothing. Valkey refuses some that Redis takes, such as a hexadecimal score.
            if wanted:
                equal(hits_and_misses(ours, words), wanted, str(words)[:200])


with valkey.running():
    case(conditional_writes_equal_valkey)
    case(xread_gives_the_last_entry_as_in_valkey)
    case(a_group_counts_the_entries_that_it_missed_as_in_valkey)
    case(doubles_have_the_text_of_valkey)
    case(hits_and_misses_equal_valkey)
finish()
