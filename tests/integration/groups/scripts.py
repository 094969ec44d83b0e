#!/usr/bin/env python3
"""Lua scripts: the same replies as redis-server, the sandbox, the limits, and a failover."""
import os
import random
import select
from pathlib import Path

import lib_redis_server
from lib import Cluster, Error, Redis, case, despite_deletions, equal, eventually, finish, skip
from lib_failover import OPTIONS, connect, healthy_leader, others

SEED = int(os.environ.get("SEED", "1"))
ROUNDS = int(os.environ.get("ROUNDS", "3000"))
cluster = Cluster(nodes=3, workers=1, options=[*OPTIONS, "databases=16", "script_timeout=300ms", "script_memory=16mb"])

SCRIPTS = [
    "return {1, 2.9, -2.9, 'x', true, false, {ok = 'fine'}, {{}}, nil, 'unseen'}",
    "return {KEYS, ARGV, #KEYS}",
    "return {double = 3.5}", "return {map = {a = 1}}", "return {set = {a = true}}",
    "return {err = 'CODE text'}", "return redis.error_reply('word')", "return redis.error_reply('-MY two')",
    "return redis.status_reply('a\\r\\nb')", "return redis.error_reply(1)",
    "return {verbatim_string = {format = 'txt', string = 'hi'}}",
    "error('raised')", "error({err = 'MINE raised'})", "\n\nreturn missing", "x = 1", "redis.call = 1",
    "rawset(_G, 'x', 1)", "setmetatable(string, {})", "table.insert(cjson, 1)", "return 1 +",
    "return redis.call('set', KEYS[1], 0.1 + 0.2) and redis.call('get', KEYS[1])",
    "redis.call('set', KEYS[1], 2^53) return redis.call('get', KEYS[1])",
    "redis.call('set', KEYS[1], 'x') return redis.call('incr', KEYS[1])",
    "return redis.pcall('incr', KEYS[1])", "return {pcall(redis.call, 'incr', KEYS[1])}",
    "return redis.call('get', 'absent') == false", "redis.setresp(3) return {redis.call('get', 'absent') == nil}",
    "return redis.call('mget', KEYS[1], 'absent')", "return redis.call('nothing')", "return redis.call('get')",
    "return redis.call()", "return redis.call('get', {})", "return redis.call('multi')",
    "return {redis.call('ping'), redis.call('echo', 'x'), #redis.call('time')}",
    "return redis.sha1hex('abc')", "return {redis.acl_check_cmd('get', 'x'), redis.replicate_commands()}",
    "return cjson.encode({1, 'a/b', {x = cjson.null}, {}, 1e100, 0.1})",
    "return cjson.decode('[1, {\"a\": [true]}, \"\\\\u00e9\"]')", "return cjson.decode('[1,')",
    "return cmsgpack.pack(1, -1, 200, -200, 2^40, 0.5, 0.1, 'x', ('y'):rep(40), {}, {1, 2}, {a = 1}, true, nil)",
    "return {cmsgpack.unpack(cmsgpack.pack(-2^33, 2^33, {{1}, 'x'}, 70000, -70000))}",
    "return {cmsgpack.unpack_limit(cmsgpack.pack(1, 2, 3), 2, 0)}", "return cmsgpack.unpack('\\221\\255\\255')",
    "return {cmsgpack.unpack_limit(cmsgpack.pack(1, 2, 3), 0, 0)}",
    "return struct.pack('>bHi3l<Ic2sfd!4bi', -1, 2, -3, 4, 5, 'abc', 'z', 0.5, 0.25, 1, 2)",
    "return {struct.unpack('>hBc0s', '\\255\\254\\2abcd\\0')}", "return struct.size('!8bdxh')",
    "return struct.unpack('i8', 'short')", "return {bit.tohex(255, -4), bit.band(6, 3), bit.lshift(1, 31)}",
    "local t = {3, 1, 2} table.sort(t) table.sort(t, function(a, b) return a > b end) return t",
    "local t = {1, 2} table.insert(t, 3) table.insert(t, 1, 0) table.insert(t, 6, 9) table.insert(t, 0, 7) "
    "return {t[0], t[7], t}",
    "local t = {1, 2, 3, 4} return {table.remove(t), table.remove(t, 1), select('#', table.remove(t, 3)), t}",
    "return select('#', table.remove({}))", "table.insert({})", "table.insert({}, 1, 2, 3)", "table.remove(1)",
    "return {table.maxn({}), table.maxn({1, [7.5] = 1, ['9'] = 1, [-3] = 1}) * 2, (pcall(table.maxn))}",
    "return redis.sha1hex(('x'):rep(1000):rep(70))",
    "return {('ab'):rep(2), (''):rep(3), unpack({1, 2, 3}, 2)}",
    "return {xpcall(function() error('x', 0) end, function(e) return e .. 'y' end)}",
    "return {redis.call('info', 'replication'):match('role:%a+')}",
    "return {redis.call('info', 'nothing'), redis.call('info', 'cpu', 'Clients'):find('redis_version') == nil}",
    "return {rawget(_G, 'absent') == nil, rawget(_G, 'redis') == redis, rawget(redis, 'call') == redis.call}",
    "local t = {} for name in pairs(bit) do t[#t + 1] = name end table.sort(t) return {t, next(struct) ~= nil}",
    "local _, t = pairs(math) t.floor = nil", "for _, t in next, _G do if t == math then t.floor = nil end end",
    "local t = setmetatable({1}, {__readonly = true, __index = 5}) return {rawget(t, 1), next(t)}",
    "local n = 0 for k, v in pairs({1, 2, x = 4}) do n = n + v end return {n, (pcall(pairs)), (pcall(next, 1))}",
    "#!lua flags=no-writes\nreturn redis.call('del', 'x')", "#!lua flags=odd\nreturn 1", "#!js\nreturn 1",
]

MATCH = """
local s, p, out = ARGV[1], ARGV[2], {}
local function try(f) local r = {pcall(f)} out[#out + 1] = r[1] and r or 'error' end
try(function() return s:find(p, tonumber(ARGV[4])) end)
try(function() return s:match(p) end)
try(function() return s:gsub(p, ARGV[3]) end)
try(function() return s:gsub(p, {a = 'T', [1] = 'one'}, 2) end)
try(function() local all = {} for a, b in s:gmatch(p) do all[#all + 1] = {a, b} end return all end)
return out
"""
PIECES = [*"aab1 ..()()*+-?^$", "%a", "%D", "%s", "%.", "%z", "[ab]", "[^a]", "[a-c%d]", "[]]", "[", "%", "%b()",
          "%f[%w]", "%1", "%2", "()", "(a)", "(.-)"]


def outcome(r, *words):
    try:
        return r(*words)
    except Error as error:
        return "error", str(error)


def refused(r, text, *words):
    reply = outcome(r, *words)
    assert isinstance(reply, tuple) and text in reply[1], f"{words[:2]}: {reply!r:.200}"


def scripts_reply_as_in_redis():
    for protocol in (2, 3):
        with connect(cluster, 1) as ours, Redis(PORT) as theirs:
            for r in (ours, theirs):
                r("HELLO", protocol)
            for script in SCRIPTS:
                words = ("EVAL", script, 1, "key", "argument")
                got, want = outcome(ours, *words), outcome(theirs, *words)
                if "readonly table" in str(want):  # Redis's own Lua names no line for some of these
                    got = want if "readonly table" in str(got) else got
                equal(got, want, script)


def patterns_match_as_in_lua():
    rng = random.Random(SEED)
    commands = [("EVAL", MATCH, 0, "".join(rng.choices("aaabbc1 .()]\0", k=rng.randrange(9))),
                 "".join(rng.choices(PIECES, k=rng.randrange(6))), rng.choice(["x", "<%0>", "%1%%", "%2"]),
                 rng.randrange(-10, 11)) for _ in range(ROUNDS)]
    with connect(cluster, 2) as ours, Redis(PORT) as theirs:
        for words, got, want in zip(commands, ours.pipeline(commands), theirs.pipeline(commands)):
            equal(got, want, repr(words[3:]))


if lib_redis_server.installed():
    with lib_redis_server.running() as PORT:
        case(scripts_reply_as_in_redis)
        case(patterns_match_as_in_lua)
else:
    skip("scripts against Redis", "redis-server is not installed")


@case
def a_script_reads_the_major_version_of_redis_7():
    with connect(cluster, 1) as r:
        for protocol in (2, 3):
            r("HELLO", protocol)
            equal(r("EVAL", "return redis.call('info'):match('redis_version:(%d+)')", 0), b"7")


@case
def a_script_that_passes_a_limit_has_no_effect():
    leader = healthy_leader(cluster)
    with connect(cluster, others(leader)[0]) as r:
        for text, script in [
            ("script_timeout", "while true do end"),
            ("script_timeout", "while true do pcall(function() while true do end end) end"),
            ("script_timeout", "while true do xpcall(error, function() while true do end end) end"),
            ("script_timeout", "return (('a'):rep(200)):find(('a*'):rep(30) .. 'b')"),
            ("script_timeout", "table.insert({}, -2^31, 1)"),
            ("script_timeout", "local a = ('x'):rep(2^21) while a <= a do redis.call('incr', 'partial') end"),
            ("script_", "local t = {} for i = 1, 1e9 do t[i] = {i} end"),
            ("script_memory", "pcall(string.rep, 'x', 2^40)"),
            ("script_memory", "local s = 'x' while true do pcall(function() s = s .. s end) end"),
            ("script_", "local t = {} for i = 1, 100 do t = {t, t} end return t"),
        ]:
            refused(r, text, "EVAL", "redis.call('set', 'partial', 1) " + script, 0)
            equal(r("GET", "partial"), None, script)


@case
def libraries_refuse_what_they_cannot_bound():
    with connect(cluster, 1) as r:
        for text, script in [
            ("excessive nesting", "local t = {} t[1] = t return cjson.encode(t)"),
            ("more than", "local t = {('x'):rep(1e5)} for i = 1, 100 do t = {t, t} end return cjson.encode(t)"),
            ("nested", "return cjson.decode(('['):rep(1e5))"),
            ("nested", "return cmsgpack.unpack(('\\145'):rep(1e5))"),
            ("Missing bytes", "return cmsgpack.unpack('\\221\\255\\255\\255\\255')"),
            ("too many results", "return unpack({}, -2^31, 2^31 - 1)"),
            ("too complex", "return (('a'):rep(5000)):find(('a?'):rep(5000))"),
            ("precompiled", "\x1bLua"),
            *(("nonexistent global", f"return {name}") for name in
              "loadstring load dofile require package io debug setfenv getfenv newproxy coroutine".split()),
        ]:
            refused(r, text, "EVAL", script, 0)
        equal(r("EVAL", "local t = {} for name in pairs(os) do t[#t + 1] = name end return t", 0), [b"clock"])
        equal(r("EVAL", "return bit.tohex(65535, -2^31)", 0), b"0000FFFF")


@case
def a_script_leaves_nothing_for_the_next():
    with connect(cluster, 1) as r:
        r("EVAL", "cjson.encode_number_precision(1)", 0)
        equal(r("EVAL", "return cjson.encode(1.25)", 0), b"1.25")
        for script in ("getmetatable('').__index.len = nil", "getmetatable('').__index = {}", "_G.KEYS = 1"):
            refused(r, "user_script", "EVAL", script, 0)
        equal(r("EVAL", "return ('abc'):len()", 0), 3)


@case
def a_script_that_raises_an_error_keeps_its_writes_also_inside_multi():
    with connect(cluster, 1) as r:
        script = "redis.call('incr', 'kept') error('stop')"
        replies = r.pipeline([("MULTI",), ("EVAL", script, 0), ("INCR", "kept"), ("EXEC",)])[-1]
        assert isinstance(replies[0], Error), replies
        equal(replies[1], 2)
        refused(r, "read-only scripts", "EVAL_RO", script, 0)


@case
def a_score_of_minus_zero_reads_back_as_zero_in_both_kinds_of_database():
    with connect(cluster, 1) as linearizable, cluster.redis(1) as available:
        linearizable("EVAL", "redis.call('zadd', 'zeros', -1 * ARGV[1], 'a')", 0, 0)
        available("ZADD", "zeros", "-0", "a")
        for r in (linearizable, available):
            equal(r("ZINCRBY", "zeros", "-0", "b"), b"-0")
            equal(r("ZRANGE", "zeros", 0, -1, "WITHSCORES"), [b"a", b"0", b"b", b"0"])


@case
def a_script_runs_under_its_callers_rules_on_another_node():
    with connect(cluster, others(healthy_leader(cluster))[0]) as r:
        r("ACL", "SETUSER", "narrow", "on", ">secret", "~mine:*", "+@scripting", "+set")
        r("AUTH", "narrow", "secret")
        equal(r("EVAL", "return redis.call('set', 'mine:1', 1)", 0), "OK")
        refused(r, "can't access", "EVAL", "return redis.call('set', 'yours', 1)", 0)
        refused(r, "can't run", "EVAL", "return redis.call('get', 'mine:1')", 0)
    with connect(cluster, 1) as r:
        equal(r("EVAL", "return redis.call('get', 'mine:1')", 0), b"1")


@case
def other_databases_are_served_while_a_script_runs():
    leader = healthy_leader(cluster)
    for script in ("while true do end", "while true do redis.call('ping') end",
                   "local a = ('\\0'):rep(2^10):rep(2^12) while a <= a do end"):
        with connect(cluster, leader) as busy, cluster.redis(leader) as r:
            served = 0
            busy.send("EVAL", script, 0)
            while not select.select([busy.sock], [], [], 0)[0]:
                served += r("PING") == "PONG"
            assert served > 3, (script, served)


def set_script_timeout(value):
    for k in (1, 2, 3):
        with cluster.redis(k) as r:
            equal(r("CONFIG", "SET", "script_timeout", value), "OK")


@case
def script_kill_stops_and_undoes_a_script_from_any_node():
    leader = healthy_leader(cluster)
    set_script_timeout("60s")
    for k, database, loop in [(leader, 1, ""), (others(leader)[0], 0, "pcall(redis.call, 'incr', 'partial')"),
                              (others(leader)[1], 1, "pcall(function() while true do end end)")]:
        with connect(cluster, k) as busy, connect(cluster, k) as behind, cluster.redis(k) as admin:
            busy.send("EVAL", f"redis.call('set', 'partial', 1) while true do {loop} end", 0)
            behind.send("GET", "partial")
            equal(admin("SELECT", 2), "OK")
            refused(admin, "NOTBUSY", "SCRIPT", "KILL")
            equal(admin("SELECT", database), "OK")
            eventually("the script is killed", lambda: outcome(admin, "SCRIPT", "KILL") == "OK")
            refused(lambda: busy.read(), "Script killed by user")
            equal((behind.read(), busy("GET", "partial")), (None, None))
            refused(admin, "NOTBUSY", "SCRIPT", "KILL")
            replies = busy.pipeline([("EVAL", "for i = 1, 1e6 do end return 1", 0), ("SCRIPT", "KILL")])
            assert replies[0] == 1 and "NOTBUSY" in str(replies[1]), replies
    set_script_timeout("300ms")


def unnamed_threads():
    names = [despite_deletions(lambda: [path.read_text() for path in Path(f"/proc/{pid}/task").glob("*/comm")])
             for k in (1, 2, 3) for role, pid in cluster.children(k).items() if role.startswith("worker")]
    equal(len(names), 3)
    return sum(threads.count(threads[0]) for threads in names)


@case
def databases_share_script_threads_and_run_scripts_side_by_side():
    clients = [cluster.redis(1) for _ in range(15)]
    before = unnamed_threads()
    for database, r in enumerate(clients, 1):
        equal(r("SELECT", database), "OK")
        eventually("a leader", lambda: outcome(r, "EVAL", "return 1", 0) == 1)
    assert unnamed_threads() - before < 8
    script = "redis.call('set', KEYS[1], ARGV[1]) for i = 1, 3e5 do end return redis.call('get', KEYS[1])"
    for database, r in enumerate(clients, 1):
        r.send("EVAL", script, 1, "whose", database)
    for database, r in enumerate(clients, 1):
        with r:
            equal(int(r.read()), database)


@case
def scripts_that_only_read_need_no_sync():
    leader, runs, value = healthy_leader(cluster), 500, b"v" * 1500

    def syncs():
        return cluster.dump(leader)["workers"][0]["counters"]["group_log_syncs"]
    with connect(cluster, leader) as r:
        r("SET", "read", value)
        before = syncs()
        for _ in range(runs):
            equal(r("EVAL", "return redis.call('get', KEYS[1])", 1, "read"), value)
    assert syncs() - before < runs / 4


@case
def a_stored_script_and_its_effects_survive_the_leader():
    leader = healthy_leader(cluster)
    with connect(cluster, others(leader)[0]) as r:
        sha = r("SCRIPT", "LOAD", "for i = 1, 2e5 do end return redis.call('incr', KEYS[1])")
        r.sock.sendall(r.encode(("EVALSHA", sha, 1, "runs")) * 200)
        equal(r.read(), 1)
        cluster.run("kill", leader)
        equal([r.read() for _ in range(199)], list(range(2, 201)))
        equal(r("SCRIPT", "EXISTS", sha, "0" * 40), [1, 0])
        equal(r("SCRIPT", "FLUSH"), "OK")
        refused(r, "NOSCRIPT", "EVALSHA", sha, 1, "runs")


finish()
