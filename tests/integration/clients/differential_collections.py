#!/usr/bin/env python3
"""Send the same random commands on hashes, sets, lists and sorted sets to redis-server 7.0 and to
build/data-driver, and compare the replies. SEED chooses another run. COMMANDS sets the length of each case."""
import os
import re
import struct

from lib import Redis, case, equal, finish
from lib_collections import ALL_KEYS, LISTINGS, agree, command, contents, leaves, with_listing
from lib_data_driver import (BLOCKING, INT_MIN, ask_driver, ask_redis, commands_in, compare_events, dice, mismatch,
                             pick, redis_7_0, text_of)

COMMANDS = int(os.environ.get("COMMANDS", 5000))

# Redis 7.0 reads a stale errno in SORT. Parsing a valid score clears it.
CLEAR_ERRNO = ["ZADD", "absent", "XX", 1, "x"]


def for_redis(words, ours):
    """The commands that have the same effect in Redis, and the index of the one whose reply counts."""
    if words[0] in BLOCKING:
        return [["MULTI"], words, ["EXEC"]], 1
    if words[0].startswith("SORT"):
        return [CLEAR_ERRNO, words], 1
    popped = [text_of(leaf) for leaf in leaves(ours) if re.match(rb"\$\d", leaf)] if words[0] == "SPOP" else []
    if popped:
        return [["COPY", words[1], "copy"], ["SPOP", "copy", *words[2:]], ["DEL", "copy"],
                ["SREM", words[1], *popped]], 1
    return [words], 0


def compare(commands, protocol):
    replies = ask_driver(commands, protocol)
    translated = [for_redis(words, ours) for words, ours in zip(commands, replies)]
    answers = iter(ask_redis(PORT, [words for group, _ in translated for words in group], protocol))
    for at, (ours, (group, counts)) in enumerate(zip(replies, translated)):
        group_answers = [next(answers) for _ in group]
        theirs = group_answers[counts]
        if theirs == b"+QUEUED\r\n":
            theirs = group_answers[-1][1]
        if not agree(commands[at], ours, theirs, replies[at - 1]):
            raise mismatch(commands, at, ours, theirs)
    return replies


def random_commands():
    return [words for _ in range(COMMANDS) for words in with_listing(command())] + contents()


def configure(**settings):
    with Redis(PORT) as r:
        for name, value in settings.items():
            equal(r("CONFIG", "SET", name.replace("_", "-"), value), "OK")


def replies_equal_redis_in_resp2():
    commands = random_commands()
    unsent = commands_in("collection") - {words[0].lower() for words in commands}
    equal(unsent, set(), "commands that are never sent")
    compare(commands, 2)


def replies_equal_redis_in_resp3():
    compare(random_commands(), 3)


def replies_equal_redis_while_collections_move_between_one_row_and_many():
    commands = []
    for step in range(COMMANDS // 20):
        # The bound is on items in some rounds, and on bytes in others.
        names = [str(dice.randrange(450)).zfill(step // 60 % 3 * 12) for _ in range(dice.randrange(1, 90))]
        if step // 15 % 2 == 0:
            commands += [[pick(["LPUSH", "RPUSH"]), "l", *names], ["SADD", "s", *names],
                         ["HSET", "h"] + [word for name in names for word in (name, "v" * dice.randrange(9))],
                         ["ZADD", "z"] + [word for name in names for word in (dice.randrange(99), name)]]
        else:
            rank = dice.randrange(200)
            commands += [["LTRIM", "l", len(names) // 2, -len(names) // 2], ["SREM", "s", *names],
                         ["HDEL", "h", *names], ["ZREMRANGEBYRANK", "z", rank, rank + len(names) // 2]]
        commands += [["LSET", "l", dice.randrange(99), "x" * pick([1, 9, 900])],
                     ["ZINCRBY", "z", pick([-9, 1]), names[0]],
                     ["LRANGE", "l", 0, -1], ["SMEMBERS", "s"], ["HGETALL", "h"], ["ZRANGE", "z", 0, -1, "WITHSCORES"],
                     ["ZRANK", "z", names[-1]], ["ZCOUNT", "z", dice.randrange(50), dice.randrange(99)]]
    compare(commands, 2)


def the_same_commands_break_a_watch():
    commands = []
    for _ in range(COMMANDS // 3):
        words = command()
        if words[0] not in BLOCKING | set(LISTINGS):
            names = [word for word in words[1:] if word in ALL_KEYS] or ["lex"]
            commands += [["WATCH", pick(names)], words, ["CHECK"]]
    outcomes = {reply[0] for words, reply in zip(commands, compare(commands, 2)) if words == ["CHECK"]}
    equal(outcomes, {b"*0\r\n", b"*-1\r\n"}, "outcomes of EXEC")


def keyspace_events_equal_redis():
    commands = [command() for _ in range(COMMANDS // 2)]
    # The servers would pop different members, and then differ in which keys exist.
    compare_events(PORT, [words for words in commands if words[0] not in BLOCKING | set(LISTINGS) and
                          not words[0].startswith("SORT")] + [
        CLEAR_ERRNO,
        ["SADD", "a", 1, 2], ["SORT", "a", "STORE", "b"], ["SORT", "absent", "STORE", "b"], ["SPOP", "a", 0],
        ["SPOP", "a"], ["SPOP", "a", 5], ["RPUSH", "a", 1, 2, 3], ["BLPOP", "a", 0], ["BRPOPLPUSH", "a", "a", 0],
        ["BLMPOP", 0, 1, "a", "RIGHT", "COUNT", 5], ["ZADD", "a", 1, "x"], ["BZPOPMAX", "a", 0],
        ["RESTORE", "a", 0, payload(2, b"\1\1x")], ["RESTORE", "a", 1, payload(2, b"\1\1x"), "ABSTTL", "REPLACE"]])


def samples():
    """Commands that create a key of each type in each of Redis's encodings, and commands that read them."""
    numbers = [0, 12, 13, 127, 128, -1, 4095, -4096, 4096, -32768, 32768, -(1 << 23), 1 << 23, 1 << 31, INT_MIN]
    groups = [numbers[:9], numbers[:13], numbers, numbers + ["", "a", "b" * 63, "c" * 64], range(600),
              [dice.randbytes(n) for n in (125, 126, 4095, 4096, 16377, 16378, 16379, 70000)] + ["y" * 9000]]
    writes, reads = [], []
    for i, group in enumerate(groups):
        writes += [["RPUSH", f"l{i}", *group], ["SADD", f"s{i}", *group],
                   ["HSET", f"h{i}"] + [word for text in group for word in (text, text)],
                   ["ZADD", f"z{i}"] + [word for text in group for word in (pick([1, -2.5, "inf", "-inf", 1e9]), text)]]
        reads += [["LRANGE", f"l{i}", 0, -1], ["SMEMBERS", f"s{i}"], ["HMGET", f"h{i}", *group],
                  ["ZRANGE", f"z{i}", 0, -1, "WITHSCORES"]]
    return writes, reads


def object_encoding_names_what_redis_would_use():
    writes, _ = samples()
    compare(writes + [["OBJECT", "ENCODING", words[1]] for words in writes], 2)


def each_server_restores_the_dumps_of_the_other():
    writes, reads = samples()
    dumps = [["DUMP", words[1]] for words in writes]
    expected = compare(writes + reads, 2)[len(writes):]
    for replies in (ask_driver(writes + dumps, 2), ask_redis(PORT, writes + dumps, 2)):
        restores = [["RESTORE", words[1], 0, text_of(reply)] for words, reply in zip(dumps, replies[len(writes):])]
        restored = compare(restores + reads, 2)[len(restores):]
        for words, got, want in zip(reads, restored, expected):
            equal(agree(words, got, want, None), True, f"{words[:2]} after RESTORE")


def payload(type_byte, body):
    data = bytes([type_byte]) + body + b"\x09\0"
    crc = 0
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x95ac9329ac4bc9b5 if crc & 1 else 0)
    return data + struct.pack("<Q", crc)


def ziplist(*entries):
    """An RDB string that holds a ziplist of encoded entries."""
    body, previous = b"", 0
    for entry in entries:
        entry = (bytes([previous]) if previous < 254 else b"\xfe" + struct.pack("<I", previous)) + entry
        body, previous = body + entry, len(entry)
    whole = struct.pack("<IIH", len(body) + 11, len(body) + 10 - previous, len(entries)) + body + b"\xff"
    return b"\x80" + struct.pack(">I", len(whole)) + whole


def dumps_of_older_versions_are_restored():
    pack = ziplist(b"\x01a", b"\xf1", b"\x41\x2c" + b"b" * 300, b"\xfd", b"\x80\0\0\x40\0" + b"c" * 16384, b"\xfe\x80",
                   b"\xc0\0\x80", b"\xf0\1\2\x83", b"\xd0\1\2\3\x84", b"\xe0\1\2\3\4\5\6\7\x08")
    scores = ziplist(b"\x01a", b"\x04-1.5", b"\x01b", b"\xf3")
    old = {"l1": payload(10, pack), "l2": payload(14, b"\2" + pack + scores), "h1": payload(13, pack),
           "z1": payload(12, scores), "z2": payload(3, b"\3\1a\xfe\1b\xff\1c\x032.5")}
    replies = compare([["RESTORE", name, 0, data] for name, data in old.items()] + contents(), 2)
    equal(replies[:len(old)], [b"+OK\r\n"] * len(old))


with redis_7_0("collections against Redis") as PORT:
    case(object_encoding_names_what_redis_would_use)
    case(each_server_restores_the_dumps_of_the_other)
    # Now Redis keeps every hash in insertion order, as Clockwise does.
    configure(hash_max_listpack_entries=100_000, hash_max_listpack_value=100_000)
    case(dumps_of_older_versions_are_restored)
    case(replies_equal_redis_in_resp2)
    case(replies_equal_redis_in_resp3)
    case(replies_equal_redis_while_collections_move_between_one_row_and_many)
    case(the_same_commands_break_a_watch)
    case(keyspace_events_equal_redis)
finish()
