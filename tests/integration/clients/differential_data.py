#!/usr/bin/env python3
"""Send the same random commands on strings and keys to redis-server 7.0 and to build/data-driver, and compare
the replies byte for byte. SEED chooses another run. COMMANDS sets the length of each case."""
import os
import random
import re
import time

from lib import Redis, case, equal, finish
from lib_data_driver import (INT_MAX, INT_MIN, MAX_VALUE, NOT_INTEGERS, SEED, ask_driver, ask_redis, commands_in,
                             mismatch, redis_7_0)

COMMANDS = int(os.environ.get("COMMANDS", 20000))
dice = random.Random(SEED)
pick = dice.choice

CHUNK = 4032
FUTURE_S = int(time.time()) + 2_000_000_000
PAST_MS = 10 ** 9  # a command that is cut short takes it for a TTL, which must then outlast the test
# The driver's clock stands still, so remaining times only have to agree this closely.
TTL_SLACK_S = 3600
KEYS = [b"a", b"b", b"c", b"n", b"", b"k\r\n\0", b"x" * 511, b"x" * 600 + b"1", b"x" * 600 + b"2"]
# From Redis's DUMP: a plain, an integer and a compressed string. The last one has a wrong checksum.
PAYLOADS = [bytes.fromhex(text) for text in (
    "000268690a00af6b9fe88e311b14", "00c1d4fe0a00c6c48623febede2e", "00c30a2802616261e01a010161620a00f727ec340732c3b6",
    "000268690a00af6b9fe88e311b01")]
FLOATS = ["0.1", "-0.1", "1e3", "3.0e-5", "1e-20", "-1e-20", ".5", "5.", "0x1p4", "1e400", "inf", "-inf", "nan",
          "1e5000", "1e-5000", "1.1e4932", "-1.1e4932", "1e", "1,5", "0" * 5118 + "1", "0" * 5119 + "1"]


def rarely(chance=0.08):
    return dice.random() < chance


def key():
    return pick(KEYS)


def several(make, most=4):
    return [make() for _ in range(dice.randint(1, most))]


def integer():
    if rarely():
        return pick(NOT_INTEGERS)
    return pick([0, 1, -1, dice.randint(-300, 300), dice.randint(-300, 300), INT_MAX, INT_MIN, INT_MAX - 1,
                 dice.randint(INT_MIN, INT_MAX)])


def length():
    """Mostly small, or close to the end of a chunk."""
    return pick([dice.randrange(4), dice.randrange(20), dice.randrange(20), dice.randrange(3 * CHUNK),
                 CHUNK * dice.randint(1, 3) + dice.randint(-9, 2)])


def value():
    return pick([integer, integer, lambda: pick(FLOATS), lambda: dice.randbytes(length()),
                 lambda: dice.randbytes(length()), lambda: pick([b"\0", b"\xff"]) * length()])()


def index(scale=1):
    return integer() if rarely(0.2) else pick([1, -1]) * (length() * scale + dice.randrange(scale))


def bit_offset():
    if rarely():
        return pick(NOT_INTEGERS + [-1, MAX_VALUE * 8, INT_MAX, "#", "#-1", "#x", f"#{MAX_VALUE * 8}"])
    return length() * 8 + dice.randrange(8)


def bit():
    return integer() if rarely() else pick([0, 1])


def bit_range():
    unit = pick(["BIT", "bit", "BYTE", "x"])
    scale = 8 if unit.upper() == "BIT" else 1
    return [index(scale), index(scale), unit, "x"][:pick([0, 1, 2, 2, 3, 3, 3, 4])]


def field():
    width = pick([1, 2, 7, 8, 9, 32, 62, 63, 64, dice.randint(1, 64)])
    kind = pick(["", "i", "u0", "i65", "I8", "U8", "x8", "i08", "i-1"]) if rarely(0.03) else pick("iu") + str(width)
    offset = pick([bit_offset(), dice.randrange(20), f"#{dice.randrange(4)}"])
    edge = pick([1, -1]) * (1 << (width - pick([0, 1]))) + dice.randint(-1, 1)
    operand = pick([integer(), edge])
    if kind[:1] == "i" and isinstance(operand, int) and operand < INT_MIN + (1 << width) and width < 64:
        # Redis's own arithmetic overflows here: under SAT, a SET far below the minimum gives the maximum.
        operand = -(1 << (width - 1))
    return pick([["GET", kind, offset], ["SET", kind, offset, operand], ["incrby", kind, offset, operand],
                 ["OVERFLOW", pick(["WRAP", "SAT", "sat", "FAIL", "fail", "x"]), pick(["SET", "INCRBY"]), kind, offset,
                  operand]])


def time_argument(unit):
    """A time that is invalid, long past or far ahead, so that the two clocks do not matter."""
    if rarely(0.15):
        return pick(NOT_INTEGERS + [0, -1, INT_MIN] + ([] if unit == "PXAT" else [INT_MAX, INT_MAX - 1000]))
    if unit == "EXAT":
        return pick([1, FUTURE_S, FUTURE_S + dice.randrange(3)])
    if unit == "PXAT":
        return pick([1, FUTURE_S * 1000, FUTURE_S * 1000 + pick([1, 499, 500, 999])])
    return dice.randint(1, 1000) * 100_000 * (1000 if unit == "PX" else 1)


def options(words):
    result = []
    for _ in range(pick([0, 1, 1, 1, 2, 2, 3])):
        word = pick(words + ["EX", "PX", "EXAT", "PXAT"])
        result += [word.lower() if rarely(0.3) else word] + ([] if word in words else [time_argument(word)])
    return result


def expire(name, unit):
    conditions = ["NX", "XX", "gt", "LT", "NX", "xx", "GT", "lt", "", "a\r\nb\n"]
    return [name, key(), time_argument(unit)] + [pick(conditions) for _ in range(pick([0, 1, 2]))]


def pattern():
    return "".join(several(lambda: pick(["*", "*", "?", "a", "x", "1", "[a-c]", "[^b]", "[", "\\", "k"]), 3))


def scan():
    words = ["SCAN", pick([0, 0, 0, "", "00", "+0", "-0", "x", " 0", "0 ", "-", 1 << 64]), "COUNT", 1000]
    for _ in range(dice.randrange(3)):
        words += pick([["MATCH", pattern()], ["match", pattern()], ["TYPE", pick(["string", "STRING", "hash", "x"])],
                       ["COUNT", pick([0, -1, "x", 2000, INT_MAX])], ["x", "y"], ["MATCH"]])
    return words


def pairs():
    return [word for _ in range(dice.randint(1, 3)) for word in (key(), value())]


MAKERS = [
    lambda: ["SET", key(), value()],
    lambda: ["SET", key(), value()] + options(["NX", "XX", "GET", "KEEPTTL", "PERSIST"]),
    lambda: ["SET", key(), value()] + options(["NX", "XX", "GET", "KEEPTTL"]),
    lambda: ["GETEX", key()] + options(["PERSIST", "PERSIST", "KEEPTTL", "NX"]),
    lambda: ["SETEX", key(), time_argument("EX"), value()],
    lambda: ["PSETEX", key(), time_argument("PX"), value()],
    lambda: [pick(["SETNX", "GETSET", "APPEND", "APPEND"]), key(), value()],
    lambda: [pick(["MSET", "MSETNX"])] + pairs(),
    lambda: [pick(["GET", "get", "GETDEL", "STRLEN", "TYPE", "INCR", "DECR", "PERSIST"]), key()],
    lambda: [pick(["TTL", "PTTL", "EXPIRETIME", "PEXPIRETIME"]), key()],
    lambda: [pick(["MGET", "MGET", "DEL", "UNLINK", "EXISTS", "TOUCH"])] + several(key),
    lambda: [pick(["INCRBY", "DECRBY"]), key(), integer()],
    lambda: ["INCRBYFLOAT", key(), pick([integer(), pick(FLOATS), dice.uniform(-1e6, 1e6)])],
    lambda: [pick(["GETRANGE", "SUBSTR"]), key(), index(), index()],
    lambda: ["SETRANGE", key(), pick([length(), length(), index(), MAX_VALUE]), value()],
    lambda: ["SET", key(), "".join(dice.choices("abc", k=dice.randrange(30)))],
    lambda: ["LCS", key(), key()] + sum(several(lambda: pick([[], [], ["IDX"], ["idx", "WITHMATCHLEN"], ["LEN"],
                                                              ["MINMATCHLEN", pick([2, 3, integer()])]]), 2), []),
    lambda: ["SETBIT", key(), bit_offset(), bit()],
    lambda: ["GETBIT", key(), bit_offset()],
    lambda: ["BITCOUNT", key()] + bit_range(),
    lambda: ["BITPOS", key(), bit()] + bit_range(),
    lambda: ["BITOP", pick(["AND", "or", "XOR", "NOT", "x"]), key()] + several(key, 3),
    lambda: ["BITFIELD", key()] + sum(several(field), []),
    lambda: ["BITFIELD", key()] + field(),
    lambda: ["BITFIELD_RO", key()] + sum(several(field, 2), []),
    lambda: expire(*pick([("EXPIRE", "EX"), ("PEXPIRE", "PX"), ("EXPIREAT", "EXAT"), ("PEXPIREAT", "PXAT")])),
    lambda: [pick(["RENAME", "RENAMENX"]), key(), key()],
    lambda: ["COPY", key(), key()] + pick([[], ["REPLACE"], ["db", 0, "replace"], ["DB", integer()], ["x"]]),
    lambda: ["RESTORE", key(), pick([0, 0, -1, "x", PAST_MS, FUTURE_S * 1000]), pick(PAYLOADS), "ABSTTL"] + pick(
        [[], ["REPLACE"], ["replace", "IDLETIME", integer()], ["FREQ", integer()], ["FREQ", 1, "IDLETIME", 1]]),
    lambda: pick([["DUMP", key()], ["OBJECT", pick(["ENCODING", "REFCOUNT", "FREQ"]), key()],
                  ["MEMORY", "USAGE", key()] + pick([[], ["SAMPLES", integer()]])]),
    lambda: pick([["KEYS", pattern()], scan(), ["DBSIZE"], ["RANDOMKEY"]]),
    lambda: ["FLUSHDB"] + pick([[], ["ASYNC"], ["sync"], ["x"]]) if rarely(0.2) else ["GET", key()],
]


def command():
    words = pick(MAKERS)()
    if rarely(0.04) and words[0] not in ("OBJECT", "MEMORY"):  # the client's worker checks their subcommands
        words = pick([words[:dice.randint(1, len(words))], words + [pick(["x", "", "-1"])]])
    return words


def with_fixed_times(words):
    """A command, and those around it that hide the clocks and the timing of active expiry."""
    if words[0] in ("DBSIZE", "RANDOMKEY", "MEMORY"):
        return [["EXISTS"] + KEYS, words]
    if len(words) > 1 and (words[0] in ("SETEX", "PSETEX", "EXPIRE", "PEXPIRE") or
                           (words[0] == "RESTORE" and "ABSTTL" not in words) or
                           any(word in ("EX", "PX", "ex", "px") for word in words)):
        return [words, ["PTTL", words[1]], ["PEXPIREAT", words[1], FUTURE_S * 1000, "XX"]]
    return [words]


def agree(name, ours, theirs):
    if name in ("DUMP", "OBJECT", "MEMORY") and all(re.match(rb"[$:]\d", reply) for reply in (ours, theirs)):
        return True  # they describe how each server stores the value
    if ours == theirs:
        return True
    if type(ours) is not type(theirs):
        return False
    if name == "KEYS" and isinstance(ours, list):
        return sorted(ours) == sorted(theirs)
    if name == "SCAN" and isinstance(ours, list):
        return ours[:2] == theirs[:2] and sorted(ours[2]) == sorted(theirs[2])
    if name == "RANDOMKEY":
        return {ours, theirs} <= {Redis.encode([k])[4:] for k in KEYS}
    if name in ("TTL", "PTTL") and re.fullmatch(rb"(:\d+\r\n){2}", ours + theirs):
        return abs(int(ours[1:]) - int(theirs[1:])) < TTL_SLACK_S * (1000 if name == "PTTL" else 1)
    return False


def compare(commands, protocol):
    replies = ask_driver(commands, protocol)
    for at, (words, ours, theirs) in enumerate(zip(commands, replies, ask_redis(PORT, commands, protocol))):
        if not agree(words[0], ours, theirs):
            raise mismatch(commands, at, ours, theirs)
    return replies


def random_commands():
    commands = [words for _ in range(COMMANDS) for words in with_fixed_times(command())]
    return commands + [["MGET"] + KEYS]


def replies_equal_redis_in_resp2():
    commands = random_commands()
    equal(commands_in("data") - {words[0].lower() for words in commands}, set(), "commands not sent")
    compare(commands, 2)


def replies_equal_redis_in_resp3():
    compare(random_commands(), 3)


def the_same_commands_break_a_watch():
    commands = []
    for _ in range(COMMANDS // 5):
        # Two cases may break a watch here but not in Redis: FLUSHDB with an absent key, and a BITFIELD
        # that lengthens the string and then fails with an overflow.
        between = [words for words in several(command, 3) if not {"FLUSHDB", "FAIL", "fail"} & set(words)]
        commands += [["WATCH", k] for k in several(key, 3)] + sum(map(with_fixed_times, between), [])
        commands += [["CHECK"], ["EXISTS"] + KEYS]
    outcomes = {reply[0] for words, reply in zip(commands, compare(commands, 2)) if words == ["CHECK"]}
    equal(outcomes, {b"*0\r\n", b"*-1\r\n"}, "outcomes of EXEC")


def the_longest_string_behaves_as_in_redis():
    last_bit = MAX_VALUE * 8 - 1
    compare([["SETBIT", "a", last_bit, 1], ["SETBIT", "a", last_bit + 1, 1], ["STRLEN", "a"], ["BITPOS", "a", 1, -9],
             ["APPEND", "a", "x"], ["APPEND", "a", ""], ["SETRANGE", "a", MAX_VALUE - 2, "yz"],
             ["SETRANGE", "a", MAX_VALUE - 1, "yz"], ["SETBIT", "d", 70_000_000, 1], ["BITOP", "NOT", "b", "d"],
             ["BITCOUNT", "b"], ["COPY", "b", "c"],
             ["BITFIELD", "a", "GET", "i64", last_bit, "INCRBY", "u8", last_bit - 7, 3],
             ["INCR", "c"], ["GET", "c"]], 2)


with redis_7_0("data commands against Redis") as PORT:
    case(replies_equal_redis_in_resp2)
    case(replies_equal_redis_in_resp3)
    case(the_same_commands_break_a_watch)
    case(the_longest_string_behaves_as_in_redis)
finish()
