#!/usr/bin/env python3
"""Send the same random commands on hashes, sets, lists and sorted sets to redis-server 7.0 and to
build/data-driver, and compare the replies. SEED chooses another run. COMMANDS sets the length of each case."""
import os
import re
import struct

from lib import Redis, case, equal, finish
from lib_data_driver import (INT_MAX, INT_MIN, NOT_INTEGERS, ask_driver, ask_redis, commands_in, compare_events, dice,
                             joined, maybe, mismatch, pick, rarely, redis_7_0, several, text_of)

COMMANDS = int(os.environ.get("COMMANDS", 5000))

# Keys by their usual type. The last of each grows large. Ranges by member need equal scores, so only "lex" gets them.
KEYS = {kind: [f"{kind}1", f"{kind}2", f"{kind}3"] for kind in "hslz"}
ALL_KEYS = sum(KEYS.values(), ["string", "absent"])
BLOCKING = {"BLPOP", "BRPOP", "BLMOVE", "BRPOPLPUSH", "BLMPOP", "BZPOPMIN", "BZPOPMAX", "BZMPOP"}
UNORDERED = {"SMEMBERS", "SUNION", "SINTER", "SDIFF"}
# For each random command, the command that lists what it may choose from.
LISTINGS = {"SPOP": ["SMEMBERS"], "SRANDMEMBER": ["SMEMBERS"], "HRANDFIELD": ["HGETALL"],
            "ZRANDMEMBER": ["ZRANGE", 0, -1, "WITHSCORES"]}
LONG = b"x" * 600
USUAL_MEMBERS = ["abcdef", range(-5, 6), range(1500), [f"m{i}" for i in range(1500)]]
ODD_MEMBERS = [b"", b"a\0", b"a\r\n", b"\xff", "007", "-0", INT_MAX, INT_MIN, LONG, LONG + b"\0", LONG + b"a",
               LONG + b"b", LONG[1:] + b"y", b"z" * 5000]
NOT_FLOATS = ["", "x", "nan", " 1", "1 ", "1e999", "1e-999", "1,5", "("]


def key(kind):
    return pick(ALL_KEYS) if rarely() else pick(KEYS[kind])


def keys(kind):
    return several(lambda: key(pick(kind)), 3)


def counted(names):
    return [pick([0, -1, "x", len(names) + 1, len(names) - 1, INT_MAX]) if rarely() else len(names), *names]


def member():
    if rarely(0.1):
        return pick(ODD_MEMBERS)
    return pick(pick(USUAL_MEMBERS))


def element(name):
    """Keys that end in 1 mostly hold integers, which SORT accepts and sets keep in order."""
    return dice.randint(-9, 20) if name.endswith("1") and not rarely(0.01) else member()


def integer():
    return pick(NOT_INTEGERS + [INT_MAX, INT_MIN, -INT_MAX]) if rarely() else dice.randint(-6, 6)


def index():
    return pick([integer(), integer(), dice.randint(-900, 900)])


def count():
    return pick(NOT_INTEGERS + [-1, INT_MAX]) if rarely() else pick([0, 1, 2, 3, dice.randrange(40)])


def score():
    if rarely(0.02):
        return pick(NOT_FLOATS)
    return pick([dice.randint(1, 4), dice.randint(1, 900), -dice.randint(1, 900), dice.uniform(-9, 9),
                 pick(["inf", "-inf", "+inf", "1e300", "0x10", "1e-300", 0, 1 << 53])])


def score_bound():
    return pick(["", "", "("]) + str(pick([score(), score(), "-inf", "+inf"]))


def lex_bound():
    if rarely():
        return pick(["", "a", "+a", "--"])
    text = member()
    text = text if isinstance(text, bytes) else str(text).encode()
    return pick(["-", "+", b"(" + text, b"[" + text])


def timeout():
    return pick(["x", "", -1, "-0.5", "-inf"]) if rarely(0.15) else pick([0, 1, "0.01"])


def side():
    return "x" if rarely() else pick(["LEFT", "right"])


def limit():
    return maybe(["LIMIT", integer(), integer()], ["limit", dice.randrange(99), dice.randrange(-1, 9)])


def with_elements(name, kind):
    target = key(kind)
    return [name, target] + several(lambda: element(target))


def grow(name, kind, make):
    return [name, KEYS[kind][-1]] + joined(make, 400)


def scan(name, kind):
    return [name, key(kind), pick([0] * 9 + ["x"]), "COUNT", 9999] + maybe(
        ["MATCH", pick(["*", "m1*", "?", "[a-c]", "*x"])], ["TYPE", "string"], ["COUNT", pick([0, "x"])])


def choose(name, kind, option):
    amount = pick([INT_MIN, INT_MAX, "x"]) if rarely() else pick([integer(), dice.randint(-50, 700)])
    if isinstance(amount, int) and INT_MIN < amount < -1000 and not option:
        amount = -1  # Redis would reply forever
    return [name, key(kind)] + ([amount, option] if option else maybe([amount]))


def zrange(words, source, bound, by):
    return words + [source, bound(), bound()] + by + maybe(["REV"]) + (limit() if by or rarely() else []) + (
        maybe(["WITHSCORES"]) if words == ["ZRANGE"] or rarely() else [])


def combine_options(inputs):
    def weight():
        return pick([1, 2, 0.5, "inf", 3]) if not rarely() else "x"
    return maybe(["WEIGHTS"] + [weight() for _ in inputs]) + maybe(["AGGREGATE", pick(["SUM", "min", "MAX", "x"])])


def combine(words):
    inputs = keys("zzs")
    plain = "DIFF" in words[0] and not rarely()
    return words + counted(inputs) + ([] if plain else combine_options(inputs)) + (
        maybe(["WITHSCORES"]) if len(words) == 1 or rarely() else [])


def sort():
    by = pick([[], [], ["ALPHA"], ["ALPHA"], ["BY", "w*"], ["BY", "w*x->f"], ["BY", "nosort"]])
    source = pick(KEYS[pick("lzs")][:2] + ["lex", "text", "string"])
    if "ALPHA" in by:
        source = "text"  # Redis compares with strcoll(), which stops at a zero byte
    # Redis leaves the order open for a set that is neither sorted nor stored.
    store = ["STORE", key("l")] if ("nosort" in by and source not in ("lex", "text")) or rarely(0.2) else []
    gets = joined(lambda: maybe(["GET", pick(["#", "w*", "w*x->f", "w*x->", "w*x->g", "x", "l*"])]), 2)
    return [pick(["SORT", "SORT_RO"]), source] + by + maybe(["DESC"], ["asc"]) + limit() + gets + store


HASHES = [
    lambda: [pick(["HSET", "HSET", "HMSET"]), key("h")] + joined(lambda: [member(), member()]),
    lambda: grow("HSET", "h", lambda: [member(), member()]) if rarely(0.1) else ["HLEN", key("h")],
    lambda: ["HSETNX", key("h"), member(), member()],
    lambda: [pick(["HGET", "HEXISTS", "HSTRLEN"]), key("h"), member()],
    lambda: [pick(["HMGET", "HDEL", "HDEL"]), key("h")] + several(member, pick([3, 3, 200])),
    lambda: [pick(["HGETALL", "HKEYS", "HVALS"]), key("h")],
    lambda: ["HINCRBY", key("h"), pick("abc"), integer()],
    lambda: ["HINCRBYFLOAT", key("h"), pick("cde"), pick([score(), "1.1e4932"])],
    lambda: pick([scan("HSCAN", "h"), choose("HRANDFIELD", "h", pick([None, None, "WITHVALUES", "x"]))]),
]
SETS = [
    lambda: with_elements("SADD", "s"),
    lambda: grow("SADD", "s", lambda: [member()]) if rarely(0.1) else ["SCARD", key("s")],
    lambda: with_elements(pick(["SREM", "SMISMEMBER"]), "s"),
    lambda: pick([["SISMEMBER", key("s"), member()], ["SMEMBERS", key("s")]]),
    lambda: ["SMOVE", key("s"), key("s"), element("1")],
    lambda: [pick(["SUNION", "SINTER", "SDIFF"])] + keys("s"),
    lambda: [pick(["SUNIONSTORE", "SINTERSTORE", "SDIFFSTORE"]), pick(["s2", "s2", key("s")])] + keys("s"),
    lambda: ["SINTERCARD"] + counted(keys("s")) + maybe(["LIMIT", count()]),
    lambda: pick([scan("SSCAN", "s"), choose("SRANDMEMBER", "s", None), ["SPOP", key("s")] + maybe([count()])]),
]
LISTS = [
    lambda: with_elements(pick(["LPUSH", "RPUSH"]), "l"),
    lambda: with_elements(pick(["LPUSH", "RPUSH", "LPUSHX", "RPUSHX"]), "l"),
    lambda: grow(pick(["LPUSH", "RPUSH"]), "l", lambda: [member()]) if rarely(0.2) else ["LLEN", key("l")],
    lambda: [pick(["LPOP", "RPOP"]), key("l")] + maybe([count()]),
    lambda: pick([["LINDEX", key("l"), index()], ["LSET", key("l"), index(), element("1")]]),
    lambda: ["LTRIM" if rarely(0.15) else "LRANGE", key("l"), index(), index()],
    lambda: ["LINSERT", key("l"), pick(["BEFORE", "after", "AFTER", "x"]), member(), element("1")],
    lambda: ["LREM", key("l"), integer(), member()],
    lambda: ["LPOS", key("l"), member()] + joined(lambda: maybe(
        ["RANK", pick([dice.randint(-3, 3), INT_MAX, "x"])], ["COUNT", count()], ["MAXLEN", count()]), 3),
    lambda: pick([["LMOVE", key("l"), key("l"), side(), side()], ["RPOPLPUSH", key("l"), key("l")],
                  ["BLMOVE", key("l"), key("l"), side(), side(), timeout()],
                  ["BRPOPLPUSH", key("l"), key("l"), timeout()]]),
    lambda: [pick(["BLPOP", "BRPOP"])] + keys("l") + [timeout()],
    lambda: pick([["LMPOP"], ["BLMPOP", timeout()]]) + counted(keys("l")) + [side()] + maybe(["COUNT", count()]),
]
SORTED_SETS = [
    lambda: ["ZADD", key("z")] + joined(lambda: [score(), member()]),
    lambda: ["ZADD", "z1"] + joined(lambda: [score(), element("1")]),
    lambda: ["ZADD", key("z")] + several(lambda: pick(["NX", "xx", "GT", "lt", "CH", "INCR"]), 2) + joined(
        lambda: [score(), pick("abcdef")], 2),
    lambda: grow("ZADD", "z", lambda: [dice.randint(1, 900), member()]) if rarely(0.3) else ["ZCARD", key("z")],
    lambda: ["ZINCRBY", key("z"), score(), member()],
    lambda: [pick(["ZSCORE", "ZRANK", "ZREVRANK"]), key("z"), member()],
    lambda: [pick(["ZREM", "ZMSCORE"]), key("z")] + several(member, pick([3, 3, 200])),
    lambda: [pick(["ZPOPMIN", "ZPOPMAX"]), key("z")] + maybe([count()]),
    lambda: [pick(["BZPOPMIN", "BZPOPMAX"])] + keys("z") + [timeout()],
    lambda: pick([["ZMPOP"], ["BZMPOP", timeout()]]) + counted(keys("z")) + [pick(["MIN", "max", "MAX", "x"])] + maybe(
        ["COUNT", count()]),
    lambda: zrange(pick([["ZRANGE"], ["ZRANGESTORE", "z2"]]), *pick(
        [(key("z"), index, []), (key("z"), score_bound, ["BYSCORE"]), ("lex", lex_bound, ["bylex"])])),
    lambda: ["ZREVRANGE", key("z"), index(), index()] + maybe(["WITHSCORES"], ["REV"]),
    lambda: [pick(["ZRANGEBYSCORE", "ZREVRANGEBYSCORE"]), key("z"), score_bound(), score_bound()] + limit() + maybe(
        ["WITHSCORES"]),
    lambda: ["ZREMRANGEBYSCORE" if rarely(0.15) else "ZCOUNT", key("z"), score_bound(), score_bound()],
    lambda: ["ZREMRANGEBYRANK", key("z"), index(), index()] if rarely(0.2) else scan("ZSCAN", "z"),
    lambda: ["ZADD", "lex"] + joined(lambda: [0, member()], 40),
    lambda: [pick(["ZRANGEBYLEX", "ZREVRANGEBYLEX"]), "lex", lex_bound(), lex_bound()] + limit(),
    lambda: ["ZREMRANGEBYLEX" if rarely(0.15) else "ZLEXCOUNT", "lex", lex_bound(), lex_bound()],
    lambda: combine(pick([["ZUNION"], ["ZINTER"], ["ZDIFF"], ["ZUNIONSTORE", "z2"], ["ZINTERSTORE", "z2"],
                          ["ZDIFFSTORE", key("z")]])),
    lambda: ["ZINTERCARD"] + counted(keys("zzs")) + maybe(["LIMIT", count()], ["WITHSCORES"]),
    lambda: choose("ZRANDMEMBER", "z", pick([None, None, "WITHSCORES", "x"])),
]
OTHERS = [
    sort,
    sort,
    lambda: pick([["SET", f"w{element('1')}", pick([score(), dice.randrange(9)])], ["SET", "string", "x"],
                  ["HSET", f"w{element('1')}x", "f", dice.randrange(9)], ["RPUSH", "text", pick("abcd") * pick([1, 2])],
                  ["LTRIM", "text", -20, -1]]),
    lambda: [pick(["TYPE", "TYPE", "EXPIRETIME", "EXPIRETIME", "STRLEN", "DEL"]), pick(ALL_KEYS)],
    lambda: pick([["EXPIREAT", pick(ALL_KEYS), 1 << 33], ["DEL", pick(ALL_KEYS[:2] + ["h1", "s1", "l1", "z1"])]]),
    lambda: (lambda kind: pick([["COPY", key(kind), f"{kind}2", "REPLACE"], ["RENAME", f"{kind}2", key(kind)]]))(
        pick("hslz")),
]


def command():
    words = pick(HASHES + SETS + LISTS + SORTED_SETS + OTHERS)()
    # Cutting an option off these would leave Redis a choice of order, or an endless reply.
    if rarely(0.03) and not words[0].startswith(("SORT", "HRAND", "ZRAND")) and not words[0].endswith("SCAN"):
        words = pick([words[:dice.randint(1, len(words))], words + [pick(["x", "", "-1"])]])
    return words


def contents():
    return [words for h, s, li, z in zip(*KEYS.values()) for words in (
        ["HGETALL", h], ["SMEMBERS", s], ["LRANGE", li, 0, -1], ["ZRANGE", z, 0, -1, "WITHSCORES"])]


def leaves(reply):
    return [leaf for part in reply[1:] for leaf in leaves(part)] if isinstance(reply, list) else [reply]


def grouped(texts, size):
    return list(zip(*[iter(texts)] * size))


def for_redis(words, ours):
    """The commands that have the same effect in Redis, and the index of the one whose reply counts."""
    if words[0] in BLOCKING:
        return [["MULTI"], words, ["EXEC"]], 1
    if words[0].startswith("SORT"):
        # Redis 7.0 reads a stale errno in SORT. Parsing a valid score clears it.
        return [["ZADD", "absent", "XX", 1, "x"], words], 1
    popped = [text_of(leaf) for leaf in leaves(ours) if re.match(rb"\$\d", leaf)] if words[0] == "SPOP" else []
    if popped:
        return [["COPY", words[1], "copy"], ["SPOP", "copy", *words[2:]], ["DEL", "copy"],
                ["SREM", words[1], *popped]], 1
    return [words], 0


def is_a_valid_choice(words, ours, theirs, listing):
    if not isinstance(ours, list):
        return re.match(rb"\$\d", theirs) and ours in leaves(listing)
    size = len(words) - 2
    step = 1 if words[0].startswith("S") else 2
    chosen = grouped(leaves(ours), size)
    return ([part[0] if isinstance(part, list) else None for part in ours] ==
            [part[0] if isinstance(part, list) else None for part in theirs] and ours[0] == theirs[0] and
            set(chosen) <= {item[:size] for item in grouped(leaves(listing), step)} and
            (int(words[2]) < 0 or len(set(chosen)) == len(chosen)))


def same_members(ours, theirs):
    """Any order will do, but a small set of integers must be sorted."""
    texts = [text_of(bulk) for bulk in ours[1:]]
    integers = len(texts) <= 512 and all(re.fullmatch(rb"0|-?[1-9]\d*", text) for text in texts)
    return sorted(ours) == sorted(theirs) and (not integers or texts == sorted(texts, key=int))


def agree(words, ours, theirs, previous):
    name = words[0]
    if ours == theirs:
        return True
    if type(ours) is not type(theirs):
        return False
    if name in LISTINGS:
        return is_a_valid_choice(words, ours, theirs, previous)
    if not isinstance(ours, list):
        return False
    if name in UNORDERED:
        return same_members(ours, theirs)
    if name.endswith("SCAN"):
        # Redis prints a score in several ways here.
        def page(reply):
            items = grouped(reply[2][1:], 1 if name == "SSCAN" else 2)
            return reply[1], sorted((item[0], float(text_of(item[1]))) if name == "ZSCAN" else item for item in items)
        return page(ours) == page(theirs)
    return False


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


def with_listing(words):
    if words[0] in LISTINGS and len(words) > 1:
        name, *options = LISTINGS[words[0]]
        return [[name, words[1], *options], words]
    return [words]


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
    case(the_same_commands_break_a_watch)
    case(keyspace_events_equal_redis)
finish()
