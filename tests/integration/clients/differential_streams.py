#!/usr/bin/env python3
"""Send the same random commands on streams, HyperLogLogs and geo indexes to redis-server 7.0 and to
build/data-driver, and compare the replies. SEED chooses another run. COMMANDS sets the length of each case."""
import itertools
import os
import re
import time
from typing import Any, Callable, Iterable

from lib import Redis, case, equal, finish
from lib_data_driver import (INT_MAX, NOT_INTEGERS, SHARDS, ask_driver, ask_redis, commands_in, compare_events, dice,
                             joined, maybe, mismatch, pick, rarely, redis_7_0, several, text_of, with_short_scores)
from lib_stream_lag import ask_with_lag_of_redis_8, position

COMMANDS = int(os.environ.get("COMMANDS", 4000))
Words = list[Any]
ID_MAX = (1 << 64) - 1
# The clocks of the two servers differ by the test's run time. Times are compared in this unit, which is days.
AGE_MS = 10 ** 9
NOW_MS = int(time.time() * 1000)
# Redis keeps a block that MINID has emptied if a deleted entry at its end is not below that ID. New entries would join
# it, and `~` would then remove other entries than in Clockwise.
DROP_EMPTY_BLOCK = "if redis.call('xlen', KEYS[1]) == 0 then redis.call('xtrim', KEYS[1], 'minid', ARGV[1]) end"
STREAMS = ["x1", "x2", "x3"]
ODD_IDS = ["", "x", "-", "+", "$", ">", "(", "1-", "-1", "1-2-3", "1-*", "01-02", "+1", "0", "0-0", "1.5", ID_MAX + 1,
           f"1-{ID_MAX}", f"{ID_MAX}-{ID_MAX}", "0" * 130]


class Clock:
    """The milliseconds of explicit IDs. They rise slowly, so that most random IDs name an entry."""
    ms = 1


def count() -> Any:
    return pick(NOT_INTEGERS + [-1, INT_MAX]) if rarely() else pick([0, 1, 2, 3, dice.randrange(40)])


def stream() -> str:
    return pick(["string", "absent", "auto"]) if rarely(0.03) else pick(STREAMS)


def group() -> str:
    return pick(["g", "g", "g", "h", "", "g" * 150])


def consumer() -> str:
    return pick(["a", "b", "c", "", "ab", "c" * 700])


def entry_id() -> Any:
    if rarely(0.03):
        return pick(ODD_IDS)
    ms = max(0, Clock.ms - int(dice.expovariate(0.2)))
    return pick([ms, f"{ms}-0", f"{ms}-{dice.randrange(3)}"])


def bound(usual: str) -> str:
    return pick(["", "", "("]) + str(entry_id()) if rarely(0.6) else usual


def fields() -> Words:
    return joined(lambda: [pick(["f", "g", "", 1]), pick(["v", 12, -5000, b"\0\r\n", "", "w" * 600, 1 << 40])], 3)


def trimming() -> Words:
    """Redis's approximate MINID counts deleted entries, so only the case on blocks uses it."""
    words = pick([["MAXLEN", *maybe(["="], ["~"]), pick([count(), 60, 200])], ["minid", *maybe(["="]), entry_id()]])
    return words + (pick([["LIMIT", count()], ["MAXLEN", 5]]) if rarely(0.15) else [])


def xadd() -> Words:
    Clock.ms += rarely(0.15)
    if rarely(0.03):
        return ["XADD", "auto", "*"] + fields()
    new_id = pick([i for i in ODD_IDS if str(ID_MAX) not in str(i)]) if rarely() else pick(
        [f"{Clock.ms}-*"] * 4 + [f"{Clock.ms}-{dice.randrange(3)}"])
    return ["XADD", stream()] + (["NOMKSTREAM"] if rarely() else []) + (trimming() if rarely(0.03) else []) + [
        new_id] + fields()


def without_last_id(words: Words) -> Words:
    """Redis 7.0 lacks the ID "+", and the error with which XREADGROUP refuses it."""
    return ["$" if word == "+" else word for word in words]


def xread(name: str) -> Words:
    def position() -> Any:
        return pick([">", ">", ">", 0, entry_id()] if name == "XREADGROUP" else ["$", entry_id(), entry_id()])
    names = several(stream, pick([1, 1, 3]))
    options = [maybe(["COUNT", count()], ["count", 2]), ["BLOCK", pick([0, 5, -1, "x"])] if rarely(0.1) else []]
    if (name == "XREADGROUP") != rarely(0.02):
        options += [["GROUP", group(), consumer()], ["NOACK"] if rarely(0.1) else []]
    dice.shuffle(options)
    return [name] + sum(options, []) + ["STREAMS"] + names + [position() for _ in names]


def min_idle() -> Any:
    return pick([0, 0, 0, -1, AGE_MS // 2, AGE_MS * 3 // 2]) if not rarely() else "x"


def claim_option() -> Words:
    return maybe(["FORCE"], ["JUSTID"], ["IDLE", pick([0, AGE_MS, 2 * AGE_MS, -5, INT_MAX, "x"])],
                 ["TIME", pick([NOW_MS - AGE_MS, -1, INT_MAX, "x"])], ["RETRYCOUNT", count()], ["LASTID", entry_id()])


def entries_read() -> Words:
    return ["ENTRIESREAD", pick([-2, -1, 0, 3, 50, "x"])] if rarely(0.3) else []


def xgroup() -> Words:
    start = pick(["$", 0, entry_id()])
    return ["XGROUP"] + pick([
        ["CREATE", stream(), group(), start] + maybe(["MKSTREAM"]) + entries_read(),
        ["create", stream(), group(), start] + (["x"] if rarely() else []),
        ["SETID", stream(), group(), start] + entries_read() + (["MKSTREAM"] if rarely() else []),
        ["CREATECONSUMER", stream(), group(), consumer()],
        ["DELCONSUMER", stream(), group(), consumer()] if rarely(0.7) else ["DESTROY", stream(), group()]])


def key_command(names: list[str]) -> Words:
    return pick([["TYPE", pick(names)], ["SET", "string", "x"], ["EXPIREAT", pick(names), 1 << 33],
                 ["EXPIRETIME", pick(names)], ["COPY", pick(names), names[1], "REPLACE"],
                 pick([["DEL", pick(names)], ["RENAME", names[1], pick(names)], ["TYPE", "absent"]])])


STREAM_COMMANDS: list[Callable[[], Words]] = [xadd] * 8 + [
    lambda: ["XRANGE", stream(), bound("-"), bound("+")] + maybe(["COUNT", count()]),
    lambda: ["XREVRANGE", stream(), bound("+"), bound("-")] + maybe(["COUNT", count()]),
    lambda: ["XDEL", stream()] + several(entry_id, 2) if rarely(0.5) else ["XLEN", stream()],
    lambda: ["XTRIM", stream()] + trimming() if rarely(0.3) else key_command(STREAMS),
    lambda: without_last_id(xread("XREAD")),
    lambda: without_last_id(xread("XREADGROUP")),
    lambda: without_last_id(xread("XREADGROUP")),
    xgroup,
    lambda: ["XACK", stream(), group()] + several(entry_id),
    lambda: ["XPENDING", stream(), group()] + maybe(
        maybe(["IDLE", min_idle()]) + [bound("-"), bound("+"), count()] + maybe([consumer()])),
    lambda: ["XCLAIM", stream(), group(), consumer(), min_idle()] + several(entry_id) + joined(claim_option, 3),
    lambda: ["XAUTOCLAIM", stream(), group(), consumer(), min_idle(), bound("-")] + maybe(
        ["COUNT", count()], ["COUNT", 1]) + maybe(["JUSTID"]),
    lambda: ["XINFO"] + pick([["GROUPS", stream()], ["CONSUMERS", stream(), group()], ["STREAM", stream()] + maybe(
        ["FULL"], ["full", "COUNT", count()], ["x"], ["FULL", "COUNT"])]),
    lambda: ["XSETID", stream(), pick([Clock.ms + 1, Clock.ms - 1, 0, "x"])] + maybe(["ENTRIESADDED", count()]) + maybe(
        ["MAXDELETEDID", entry_id()]) if rarely(0.3) else ["XINFO", "GROUPS", stream()],
]

COUNTERS = ["p1", "p2", "p3", "p4"]


def counter() -> str:
    return pick(["string", "absent", "list"]) if rarely(0.03) else pick(COUNTERS)


COUNTER_COMMANDS: list[Callable[[], Words]] = [
    lambda: ["PFADD", counter()] + [dice.randbytes(dice.randrange(20)) for _ in range(pick([0, 1, 2, 5, 90]))],
    lambda: ["PFADD", counter()] + several(lambda: dice.randrange(99)),
    lambda: ["PFADD", "p4"] + several(lambda: dice.random(), 1000) if rarely(0.1) else ["GET", counter()],
    lambda: ["PFCOUNT"] + several(counter, pick([1, 3])),
    lambda: ["PFMERGE"] + several(counter, 3) if rarely(0.2) else ["DEL", pick(COUNTERS[:3] + ["absent"] * 9)],
    lambda: ["PFDEBUG", pick(["GETREG", "todense"] if rarely(0.01) else ["ENCODING", "DECODE", "x"]), counter()],
    lambda: key_command(COUNTERS) if rarely(0.3) else ["RPUSH", "list", "x"],
]

PLACES = ["g1", "g2", "g3"]
# Both sides of the date line, and the latitudes at which the size of a search's cells changes.
REGIONS = [(13.4, 38.1), (179.9, 0), (-179.9, 0.1), (0, 0), (-70, -66), (20, 80), (100, -84.9)]
LATITUDE_MAX = 85.05112878
MEMBER_OF_ROW: dict[int, str] = {}


def place() -> str:
    return pick(["string", "absent"]) if rarely(0.03) else pick(PLACES)


def name() -> str:
    return f"m{int(dice.expovariate(0.02))}"


def point() -> Words:
    if rarely(0.004):
        return pick([[181, 0], [0, 85.06], ["x", 0], [0, "nan"], ["-inf", 0],
                     [-180, -LATITUDE_MAX], [180, LATITUDE_MAX]])
    (longitude, latitude), spread = pick(REGIONS), pick([0.001, 0.1, 5, 90])
    latitude += dice.uniform(-spread, spread)
    return [(longitude + dice.uniform(-spread, spread) + 180) % 360 - 180,
            latitude if abs(latitude) < 85 else dice.uniform(-85, 85)]


def located_member() -> Words:
    """A row of geohash cells always gets the same member. Two of its cells can be at the same distance from a third,
    and Redis returns such members in no defined order."""
    position, member = point(), name()
    if any(isinstance(degrees, str) for degrees in position):
        return position + [member]
    row = int((position[1] + LATITUDE_MAX) / LATITUDE_MAX * 2 ** 25)
    return position + [MEMBER_OF_ROW.setdefault(row, member)]


def length() -> Any:
    return pick([0, -1, "x", "1e300"]) if rarely(0.04) else 10 ** dice.uniform(0, 4.5)


def unit() -> str:
    return "x" if rarely(0.02) else pick(["m", "KM", "km", "ft", "mi"])


def search_options(stores: Words) -> Words:
    details = joined(lambda: maybe(["WITHDIST"], ["WITHCOORD"], ["withhash"]), 3) if not stores or rarely() else []
    return details + maybe(["ASC"], ["DESC"]) + maybe(["COUNT", count()], ["COUNT", 3, "ANY"], []) + stores + (
        ["ANY"] if rarely(0.02) else [])


def shape() -> Words:
    def center() -> Words:
        return pick([["FROMMEMBER", name()], ["FROMLONLAT", *point()]])

    def extent() -> Words:
        return pick([["BYRADIUS", length(), unit()], ["BYBOX", length(), length(), unit()]])
    return pick([center, extent])() + pick([center, extent])() if rarely(0.1) else center() + extent()


def radius(command: str, center: Words) -> Words:
    stores = [pick(["STORE", "STOREDIST"]), "found"] if rarely(0.3) else []
    return [command + pick(["", "", "_RO"]), place()] + center + [length(), unit()] + search_options(stores)


GEO_COMMANDS: list[Callable[[], Words]] = [
    lambda: ["GEOADD", place()] + joined(located_member, 12),
    lambda: ["GEOADD", place()] + several(lambda: pick(["NX", "xx", "CH"]), 3) + joined(located_member),
    lambda: [pick(["GEOPOS", "GEOHASH"]), place()] + several(name),
    lambda: ["GEODIST", place(), name(), name()] + maybe([unit()]),
    lambda: radius("GEORADIUS", point()),
    lambda: radius("GEORADIUSBYMEMBER", [name()]),
    lambda: ["GEOSEARCH", place()] + shape() + search_options([]),
    lambda: ["GEOSEARCHSTORE", "found", place()] + shape() + search_options(pick([["ASC"], ["STOREDIST"]])),
    lambda: key_command(PLACES) if rarely(0.1) else ["ZRANGE", "found", 0, -1, "WITHSCORES"],
]


def create_consumers(words: Words) -> list[Words]:
    """A node creates a consumer that gets no entry, as Redis 7.2 does. The driver and Redis 7.0 do not."""
    if words[0] in ("XCLAIM", "XAUTOCLAIM") and len(words) > 3:
        return [["XGROUP", "CREATECONSUMER", *words[1:4]]]
    if words[0] == "XREADGROUP" and "GROUP" in words and "STREAMS" in words:
        at = words.index("GROUP") + 1
        return [["XGROUP", "CREATECONSUMER", name, *words[at:at + 2]] for name in words[words.index("STREAMS") + 1:]]
    return []


def field(reply: Any, title: bytes) -> Any:
    return reply[position(reply, title)]


def resets_of_counts(name: str, info: Any, words: Words) -> Iterable[Words]:
    def id_of(reply: Any, title: bytes) -> tuple[int, ...]:
        return tuple(map(int, text_of(field(reply, title)).split(b"-")))

    groups = field(info, b"groups") if isinstance(info, list) else None
    for group in groups[1:] if isinstance(groups, list) else []:
        group_name, last = text_of(field(group, b"name")).decode(), id_of(group, b"last-delivered-id")
        # The IDs of "auto" differ in the next run.
        if group_name in words and (name == "auto" or last < id_of(info, b"recorded-first-entry-id") or
                                    last <= id_of(info, b"max-deleted-entry-id")):
            yield ["XGROUP", "SETID", name, group_name, "%d-%d" % last]


def without_excess_counts(commands: list[Words]) -> list[Words]:
    """Redis 7.0 stores an ENTRIESREAD above the stream's entries-added. Redis 8 and Clockwise lower it."""
    def sets_count(words: Words) -> bool:
        return words[0] == "XGROUP" and "ENTRIESREAD" in words

    probed = [[["XINFO", "STREAM", words[2]], words] if sets_count(words) else [words] for words in commands]
    replies = iter(ask_driver(list(itertools.chain(*probed)), 2))
    result = []
    for words, sent in zip(commands, probed):
        info = [next(replies) for _ in sent][0]
        if sets_count(words) and isinstance(words[at := words.index("ENTRIESREAD") + 1], int):
            added = int(field(info, b"entries-added")[1:]) if isinstance(info, list) else 0
            words = [*words[:at], min(words[at], added), *words[at + 1:]]
        result.append(words)
    return result


def without_missed_entries(commands: list[Words]) -> list[Words]:
    """Redis 7.0 miscounts entries-read when a group reads past removed entries, unless SETID has reset the count.
    differential_valkey.py compares such reads without the reset."""
    commands = without_excess_counts(commands)
    probes = [[["XINFO", "STREAM", name, "FULL", "COUNT", 1] for name in words[words.index("STREAMS") + 1:]]
              if words[0] == "XREADGROUP" and "STREAMS" in words else [] for words in commands]
    if not any(probes):
        return commands
    replies = iter(ask_driver([sent for words, before in zip(commands, probes) for sent in (*before, words)], 2))
    result: list[Words] = []
    for words, before in zip(commands, probes):
        for probe in before:
            result += resets_of_counts(str(probe[2]), next(replies), words)
        next(replies)
        result.append(words)
    return result


def random_commands(generators: list[Callable[[], Words]], length: int = COMMANDS) -> list[Words]:
    commands = []
    for _ in range(length):
        words = pick(generators)()
        # A worker checks the arity of subcommands before core/ sees them.
        if rarely(0.03) and words[0] not in ("XGROUP", "XINFO"):
            words = pick([words[:dice.randint(1, len(words))], words + [pick(["x", "", "-1"])]])
        commands += [*(create_consumers(words) if SHARDS else []), words]
    return commands


def for_redis(words: Words, ours: Any) -> list[Words]:
    if words[0] in ("XREAD", "XREADGROUP") and "BLOCK" in words and not str(ours).startswith("b\"-ERR wrong number"):
        return [["MULTI"], words, ["EXEC"]]
    if words[:3] == ["XADD", "auto", "*"] and re.match(rb"\$\d", ours):
        return [words[:2] + [text_of(ours)] + words[3:]]
    if words[0] == "XTRIM" and "minid" in words and ours.startswith(b":"):
        return [["MULTI"], words, ["EVAL", DROP_EMPTY_BLOCK, 1, words[1], ID_MAX], ["EXEC"]]
    return [words]


def without_times(words: Words, reply: Any, previous: Any = None) -> Any:
    """Round times and idle times to AGE_MS, and drop the sizes of Redis's radix tree and the fields of Redis 7.2."""
    if isinstance(reply, list):
        for field in (b"$8\r\ninactive\r\n", b"$11\r\nactive-time\r\n"):
            if words[0] == "XINFO" and field in reply:
                at, fewer = reply.index(field), 1 if reply[0].startswith(b"%") else 2
                reply = [b"%c%d\r\n" % (reply[0][0], int(reply[0][1:]) - fewer)] + reply[1:at] + reply[at + 2:]
        if words[0] == "XPENDING" and len(words) > 3 and reply[0] == b"*4\r\n" and not isinstance(reply[1], list):
            return reply[:3] + [round(int(reply[3][1:]) / AGE_MS), reply[4]]
        return [without_times(words, part, before) for before, part in zip([None] + reply, reply)]
    if words[0] != "XINFO" or not reply.startswith(b":"):
        return reply
    if b"radix-tree" in previous:
        return None
    number = int(reply[1:])
    if previous == b"$4\r\nidle\r\n":
        return round(number / AGE_MS)
    return round((NOW_MS - number) / AGE_MS) if NOW_MS // 2 < number < NOW_MS * 2 else reply


def compare(commands: list[Words], protocol: int) -> list[Any]:
    replies = ask_driver(commands, protocol)
    groups = [for_redis(words, ours) for words, ours in zip(commands, replies)]
    answers = iter(ask_with_lag_of_redis_8(PORT, list(itertools.chain(*groups)), protocol))
    for at, (words, ours, sent) in enumerate(zip(commands, replies, groups)):
        theirs = [next(answers) for _ in sent][-1]
        theirs = with_short_scores(words, ours, theirs[1] if len(sent) > 1 else theirs)
        if ours != theirs and (words[0] not in ("XINFO", "XPENDING") or
                               without_times(words, ours) != without_times(words, theirs)):
            raise mismatch(commands, at, ours, theirs)
    return replies


def compare_random(folder: str, generators: list[Callable[[], Words]], untried: Iterable[str] = ()) -> None:
    for protocol in (2, 3):
        commands = without_missed_entries(random_commands(generators))
        succeeded = {words[0].lower() for words, reply in zip(commands, compare(commands, protocol))
                     if reply[:1] != b"-"}
        equal(commands_in(folder) - succeeded, set(untried), "commands that never succeeded")


def streams_equal_redis() -> None:
    compare_random("stream", STREAM_COMMANDS)


def hyperloglogs_equal_redis_byte_for_byte() -> None:
    compare_random("hyperloglog", COUNTER_COMMANDS, ["pfselftest"])
    equal(ask_driver([["PFSELFTEST"]], 2), [b"+OK\r\n"])  # Redis takes seconds for its own


def geo_indexes_equal_redis() -> None:
    compare_random("geo", GEO_COMMANDS)


def approximate_trimming_removes_the_same_blocks() -> None:
    commands: list[Words] = []
    for ms in range(1, COMMANDS):
        trim = pick([["MAXLEN", "~", dice.randrange(900)], ["MINID", "~", max(0, ms - dice.randrange(900))]]) + maybe(
            ["LIMIT", dice.randrange(250)])
        commands.append(["XADD", "x", *(trim if rarely(0.01) else []), ms, "f", "v"])
        if rarely(0.01):
            commands += [["XTRIM", "x", *pick([trim, trim, trim[:1] + trim[2:3]])], ["XLEN", "x"]]
    compare(commands + [["XRANGE", "x", "-", "+"]], 2)


def the_highest_ids_behave_the_same() -> None:
    last = f"{ID_MAX}-{ID_MAX}"
    compare([["XADD", "x", f"5-{ID_MAX}", "f", 1], ["XADD", "x", f"{ID_MAX}-*", "f", 1],
             ["XADD", "x", "*", "f", 1], ["XADD", "x", last, "f", 1], ["XADD", "x", "*", "f", 1],
             ["XGROUP", "CREATE", "x", "g", 0], ["XREADGROUP", "GROUP", "g", "a", "STREAMS", "x", ">"],
             ["XREADGROUP", "GROUP", "g", "a", "STREAMS", "x", 0], ["XPENDING", "x", "g"],
             ["XAUTOCLAIM", "x", "g", "b", 0, "-"], ["XREVRANGE", "x", f"({last}", f"(5-{ID_MAX}"],
             ["XREAD", "STREAMS", "x", last], ["XDEL", "x", last], ["XINFO", "STREAM", "x", "FULL"]], 2)


def a_hyperloglog_of_redis_has_the_same_count_here() -> None:
    writes = [["PFADD", f"p{size}", *range(at, min(at + 2000, size))]
              for size in (1, 900, 5000, 200_000) for at in range(0, size, 2000)]
    names = sorted({words[1] for words in writes})
    dumps = ask_redis(PORT, writes + [["DUMP", key] for key in names], 2)[len(writes):]
    restores = [["RESTORE", key, 0, text_of(dump)] for key, dump in zip(names, dumps)]
    compare(restores + [[command, key] for key in names for command in ("PFCOUNT", "PFADD", "GET")], 2)


def without_empty_blocks(commands: list[Words]) -> list[Words]:
    """For the cases that send the same commands to both servers. Only XTRIM MINID can leave Redis an empty block. If
    the stream is empty afterwards, one more XTRIM drops that block, and changes nothing else."""
    def trims(words: Words) -> bool:
        return words[0] == "XTRIM" and "minid" in words

    probed = [[words, ["XLEN", words[1]]] if trims(words) else [words] for words in commands]
    replies = iter(ask_driver(list(itertools.chain(*probed)), 2))
    result = []
    for words, sent in zip(commands, probed):
        result.append(words)
        if [next(replies) for _ in sent][1:] == [b":0\r\n"]:
            result.append(["XTRIM", words[1], "MINID", f"{ID_MAX}-{ID_MAX}"])
    return result


def streams_with_history() -> list[Words]:
    """Commands that leave streams with groups, gaps, extreme IDs and each length of a listpack element."""
    commands = without_missed_entries(without_empty_blocks(
        [words for words in random_commands(STREAM_COMMANDS, COMMANDS // 4) if "BLOCK" not in words]))
    commands += [["XADD", "long", f"{i * i * 7}-{i % 3 * 40_000}", f"f{i // 40}", i] for i in range(1, 350)]
    commands += [["XDEL", "long", "28-80000"], ["XTRIM", "long", "MAXLEN", 340], ["XGROUP", "CREATE", "long", "g", 0],
                 ["XREADGROUP", "GROUP", "g", "a", "COUNT", 150, "STREAMS", "long", ">"],
                 ["XREADGROUP", "GROUP", "g", "b", "STREAMS", "long", ">"], ["XDEL", "long", "70000-40000"],
                 ["XGROUP", "CREATECONSUMER", "long", "g", "idle"], ["XGROUP", "CREATE", "empty", "g", "$", "MKSTREAM"]]
    commands += [["XADD", "sizes", size + 1, "f", dice.randbytes(size)]
                 for size in (0, 63, 64, 122, 123, 4095, 4096, 16377, 16378, 16379, 70_000)]
    return commands + [["XADD", "ends", f"0-{ID_MAX}", "f", 1], ["XADD", "ends", f"{ID_MAX}-0", "g", 1, "g", 2]]


def each_server_restores_the_streams_of_the_other() -> None:
    writes = streams_with_history()
    names = STREAMS + ["long", "empty", "sizes", "ends"]
    dumps = [["DUMP", name] for name in names]
    reads = [words for name in names for words in (["XINFO", "STREAM", name, "FULL", "COUNT", 0],
                                                   ["XTRIM", name, "MAXLEN", "~", 120])]
    for replies in (ask_driver(writes + dumps, 2), ask_redis(PORT, writes + dumps, 2)):
        restores = [["RESTORE", name, 0, text_of(reply)] for name, reply in zip(names, replies[len(writes):])
                    if reply != b"$-1\r\n"]
        equal(compare(restores + reads, 2)[:len(restores)], [b"+OK\r\n"] * len(restores))
        for words, got, want in zip(reads, ask_driver(restores + reads, 2)[len(restores):],
                                    ask_with_lag_of_redis_8(PORT, writes + reads, 2)[len(writes):]):
            if words[0] == "XINFO":
                equal(without_times(words, got), without_times(words, want), f"{words} after RESTORE")


def keyspace_events_equal_redis() -> None:
    commands = random_commands(STREAM_COMMANDS + COUNTER_COMMANDS + GEO_COMMANDS, COMMANDS // 2)
    compare_events(PORT, without_empty_blocks([words for words in commands if not {"BLOCK", "auto"} & set(words)]))


with redis_7_0("streams, HyperLogLogs and geo indexes against Redis") as PORT:
    # Now a block of Redis ends only by its number of entries, as in Clockwise.
    with Redis(PORT) as server:
        equal(server("CONFIG", "SET", "stream-node-max-bytes", 0, "sanitize-dump-payload", "yes"), "OK")
    case(streams_equal_redis)
    case(approximate_trimming_removes_the_same_blocks)
    case(the_highest_ids_behave_the_same)
    case(each_server_restores_the_streams_of_the_other)
    case(hyperloglogs_equal_redis_byte_for_byte)
    case(a_hyperloglog_of_redis_has_the_same_count_here)
    case(geo_indexes_equal_redis)
    case(keyspace_events_equal_redis)
finish()
