#!/usr/bin/env python3
"""A limit that Redis lacks never leaves a script or transaction half done, with or without shards."""
from lib import Cluster, Error, Redis, case, equal, finish

OPTIONS = ["databases=3", "relaxed=yes", "allow_flush=no"]
cluster = Cluster(nodes=1, workers=2, options=OPTIONS)
# Its elements have at most 8 MiB, which is far cheaper to exceed. large_elements.py exceeds the usual limit.
held = Cluster(nodes=1, workers=2, options=[*OPTIONS, "protocol_max=9"])
LARGE, LONG = "('x'):rep(9 * 2^20)", "('x'):rep(70000)"
LIMITS = {
    f"redis.call('hset', KEYS[2], 'result', {LARGE})": "exceeds", f"redis.call('rpush', KEYS[2], {LARGE})": "exceeds",
    f"redis.call('xadd', KEYS[2], '*', 'f', {LARGE})": "exceeds", f"redis.call('set', {LONG}, 1)": "exceeds",
    f"redis.call('sort', KEYS[2], 'store', {LONG})": "exceeds", f"redis.call('publish', {LONG}, 1)": "exceeds",
    f"redis.call('publish', 'channel', {LARGE})": "exceeds", f"cjson.encode({{{LARGE}, {LARGE}}})": "16 MiB",
    f"cmsgpack.pack({LARGE}, {LARGE})": "16 MiB", "(('a'):rep(5000)):find(('a?'):rep(5000))": "too complex"}
UNSUPPORTED = {
    "redis.call('json.get', KEYS[2])": "Unknown Redis command", "redis.call('select', 0)": "another database",
    "redis.call('copy', KEYS[1], KEYS[2], 'db', 0)": "another database", "redis.call('flushdb')": "disabled",
    "loadstring('')": "nonexistent global", "cjson.new()": "'new'", "string.dump(type)": "'dump'",
    "redis.call('object', 'idletime', KEYS[1])": "idle times"}


def databases(code: str = "") -> list[Redis]:
    connections = [(held if LARGE in code and "redis.call" in code else cluster).redis(1) for _ in (1, 2)]
    for number, r in enumerate(connections, 1):
        r("SELECT", number)
    return connections


def after_write(r: Redis, code: str) -> object:
    return r.pipeline([("EVAL", f"redis.call('incr', KEYS[1]) {code}", 2, "done", "job")])[0]


def expect_undone(r: Redis, reply: object, text: str) -> None:
    assert isinstance(reply, Error) and text in str(reply), (text, reply)
    equal(r("EXISTS", "done"), 0)


@case
def a_limit_undoes_a_script_even_under_pcall() -> None:
    cluster.shard(2, 4)
    held.shard(2, 4)
    for code, text in LIMITS.items():
        for r in databases(code):
            for script in (f"return {code}", f"pcall(function() return {code} end)"):
                expect_undone(r, after_write(r, script), text)


@case
def an_unsupported_feature_undoes_a_script_that_does_not_catch_it() -> None:
    for r in databases():
        for code, text in UNSUPPORTED.items():
            expect_undone(r, after_write(r, code), text)
            equal(after_write(r, f"return pcall(function() {code} end)"), None)
            assert "mine" in str(after_write(r, f"pcall(function() {code} end) error('mine')"))
            equal(r("GETDEL", "done"), b"2")


@case
def a_transaction_fails_as_a_whole() -> None:
    for command, text in ((("COPY", "a", "b", "DB", 0), "another database"),
                          (("PUBLISH", "x" * 70000, 1), "EXECABORT"),
                          (("SORT", "job", "STORE", "x" * 70000), "ERR"),
                          (("EVAL", f"redis.call('sadd', KEYS[1], {LARGE})", 1, "job"), "exceeds")):
        for r in databases(command[1]):
            reply = r.pipeline([("MULTI",), ("INCR", "done"), command, ("EXEC",)])[-1]
            expect_undone(r, reply, "EXECABORT" if command[0] == "SORT" else text)


@case
def a_write_whose_reply_is_too_large_is_undone_or_unknown() -> None:
    small = Cluster(nodes=1, workers=2, options=[*OPTIONS, "client_output=1mb"])
    small.shard(2, 4)
    job = b"j" * (5 << 20)
    for database in (1, 2):
        with small.redis(1) as r:
            r("SELECT", database)
            for _ in range(2):
                r("RPUSH", "job", job)
            for commands in ([("MULTI",), ("INCR", "done"), ("LRANGE", "job", 0, -1), ("EXEC",)],
                             [("LPOP", "job", 2)], [("BLMPOP", 0, 2, "job", "done", "LEFT", "COUNT", 2)],
                             [("EVAL", "return redis.call('lpop', KEYS[2], 2)", 2, "done", "job")]):
                expect_undone(r, r.pipeline(commands)[-1], "nothing was changed")
                equal(r("LLEN", "job"), 2)
    with small.redis(1) as r:
        r("HSET", "done", "job", job[:200000])
        reply = r.pipeline([("MULTI",), ("HSET", "done", "new", 1), *[("HGET", "done", "job")] * 50, ("EXEC",)])[-1]
        assert isinstance(reply, Error) and "exceeds" in str(reply), str(reply)[:99]
        equal(r("HEXISTS", "done", "new"), int(str(reply).startswith("UNKNOWN")), reply)


@case
def database_0_does_the_same() -> None:
    with cluster.redis(1) as r, cluster.redis(1) as subscriber:
        for code, text in ((f"redis.pcall('hset', KEYS[1], 'f', {LARGE})", "exceeds"),
                           ("redis.call('json.get')", "Unknown")):
            reply = r.pipeline([("EVAL", f"redis.call('hset', KEYS[1], 'a', 1) {code}", 1, "done")])[0]
            expect_undone(r, reply, text)
        replies = r.pipeline([("MULTI",), ("SET", "done", 1), ("PUBLISH", "x" * 70000, 1), ("EXEC",)])
        expect_undone(r, replies[-1], "EXECABORT")
        subscriber("SUBSCRIBE", "channel")
        half = "x" * (2**22 + 1000)
        reply = r.pipeline([("MULTI",), ("HSET", "done", 1, half, 2, half), ("PUBLISH", "channel", 1), ("EXEC",)])[-1]
        expect_undone(r, reply, "EXECABORT")
        equal(subscriber("PING"), [b"pong", b""])


finish()
