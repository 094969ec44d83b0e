"""Random commands on hashes, sets, lists and sorted sets, and when two servers' replies to them agree."""
import re

from lib_data_driver import (INT_MAX, INT_MIN, NOT_INTEGERS, dice, joined, maybe, pick, rarely, several, text_of,
                             with_short_scores)

# Keys by their usual type. The last of each grows large. Ranges by member need equal scores, so only "lex" gets them.
KEYS = {kind: [f"{kind}1", f"{kind}2", f"{kind}3"] for kind in "hslz"}
ALL_KEYS = sum(KEYS.values(), ["string", "absent"])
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
    # Redis 7.0 lacks the option of ZRANK and ZREVRANK.
    whole = ("SORT", "HRAND", "ZRAND", "ZRANK", "ZREVRANK")
    if rarely(0.03) and not words[0].startswith(whole) and not words[0].endswith("SCAN"):
        words = pick([words[:dice.randint(1, len(words))], words + [pick(["x", "", "-1"])]])
    return words


def contents():
    return [words for h, s, li, z in zip(*KEYS.values()) for words in (
        ["HGETALL", h], ["SMEMBERS", s], ["LRANGE", li, 0, -1], ["ZRANGE", z, 0, -1, "WITHSCORES"])]


def leaves(reply):
    return [leaf for part in reply[1:] for leaf in leaves(part)] if isinstance(reply, list) else [reply]


def grouped(texts, size):
    return list(zip(*[iter(texts)] * size))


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
    if ours == with_short_scores(words, ours, theirs):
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


def with_listing(words):
    if words[0] in LISTINGS and len(words) > 1:
        name, *options = LISTINGS[words[0]]
        return [[name, words[1], *options], words]
    return [words]
