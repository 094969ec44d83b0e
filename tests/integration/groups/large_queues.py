#!/usr/bin/env python3
"""Commands and scripts on lists and streams of a million elements."""
from lib import equal, finish
from lib_large import HALF, N, case, copy_and_restore, expect, members, shuffled


@case
def any_command_works_on_a_large_list(r):
    expect(r, N, "LPUSH", "l", *(i % 2 for i in range(N)))
    copy_and_restore(r, "l", "LLEN")
    expect(r, HALF, "LPOS", "l", 0, "COUNT", 0)
    expect(r, -1, "LINSERT", "l", "BEFORE", "absent", 1)
    expect(r, N, "SORT", "l", "BY", "weight:*", "GET", "#", "STORE", "sorted")
    expect(r, HALF, "LREM", "l", 0, 1)
    expect(r, "OK", "LTRIM", "copy", N // 4, N // 4 + HALF)
    expect(r, HALF, "RPOP", "sorted", HALF)


@case
def any_command_works_on_a_large_stream(r):
    expect(r, None, "EVAL", "for i = 1, ARGV[1] do redis.call('XADD', KEYS[1], i .. '-0', 'f', i) end", 1, "x", N)
    expect(r, N, "XRANGE", "x", "-", "+")
    equal(len(expect(r, 1, "XREAD", "BLOCK", 0, "STREAMS", "x", 0)[0][1]), N)
    r("XGROUP", "CREATE", "x", "g", 0)
    equal(len(expect(r, 1, "XREADGROUP", "GROUP", "g", "a", "BLOCK", 0, "STREAMS", "x", ">")[0][1]), N)
    expect(r, N, "XPENDING", "x", "g", "-", "+", N)
    copy_and_restore(r, "x", "XLEN")
    equal(len(expect(r, 3, "XAUTOCLAIM", "x", "g", "b", 0, 0, "COUNT", N)[1]), N)
    expect(r, N, "XGROUP", "DELCONSUMER", "x", "g", "b")
    expect(r, N, "XACK", "copy", "g", *(f"{i + 1}-0" for i in shuffled))
    expect(r, HALF, "XDEL", "copy", *(f"{i + 1}-0" for i in shuffled[:HALF]))
    expect(r, HALF, "XTRIM", "x", "MAXLEN", N - HALF)


@case
def a_script_runs_for_seconds_and_moves_a_large_collection(r):
    expect(r, 0, "EVAL", "local n = 0 for i = 1, ARGV[1] do n = n + 1 end return 0", 0, 600 * N)
    expect(r, N, "ZADD", "delayed", *(word for i in range(N) for word in (i, members[i])))
    expect(r, N, "EVAL", """local due = redis.call('ZRANGEBYSCORE', KEYS[1], '-inf', '+inf')
        redis.call('ZREMRANGEBYRANK', KEYS[1], 0, #due - 1)
        for i = 1, #due, 100 do redis.call('RPUSH', KEYS[2], unpack(due, i, math.min(i + 99, #due))) end
        return #due""", 2, "delayed", "ready")
    expect(r, N, "EVAL", """for _, job in ipairs(redis.call('LRANGE', KEYS[1], 0, -1)) do
        redis.call('SADD', KEYS[2], job) end return redis.call('SCARD', KEYS[2])""", 2, "ready", "seen")


finish()
