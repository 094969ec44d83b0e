#!/usr/bin/env python3
"""Commands on sorted sets of a million members."""
from lib import equal, finish
from lib_large import HALF, N, case, copy_and_restore, expect, members, shuffled


@case
def any_command_works_on_a_large_sorted_set(r):
    expect(r, N, "ZADD", "z", *(word for i in shuffled for word in (i, members[i])))
    expect(r, members, "ZRANGE", "z", 0, -1)
    expect(r, 2 * N, "ZREVRANGEBYSCORE", "z", "+inf", "-inf", "WITHSCORES")
    expect(r, N, "ZMSCORE", "z", *members)
    expect(r, N, "ZRANDMEMBER", "z", -N)
    copy_and_restore(r, "z", "ZCARD")
    expect(r, N, "ZINTERCARD", 2, "z", "copy")
    expect(r, 0, "ZDIFF", 2, "z", "copy")
    expect(r, N, "ZUNIONSTORE", "union", 2, "z", "copy")
    expect(r, N, "ZINTERSTORE", "inter", 2, "z", "copy")
    expect(r, N, "ZRANGESTORE", "range", "z", 0, -1)
    expect(r, N, "ZADD", "z", "CH", *(word for i in range(N) for word in (shuffled[i] + 0.5, members[i])))
    expect(r, HALF, "ZREMRANGEBYSCORE", "copy", "-inf", HALF - 1)
    expect(r, HALF + 1, "ZREMRANGEBYRANK", "union", 0, HALF)
    expect(r, N, "ZPOPMIN", "inter", HALF)
    equal(len(expect(r, 2, "BZMPOP", 0, 1, "range", "MAX", "COUNT", HALF)[1]), HALF)
    expect(r, N, "ZREM", "z", *members)


finish()
