#!/usr/bin/env python3
"""Commands on sets, hashes and geo indexes of a million members."""
from lib import finish
from lib_large import HALF, N, case, copy_and_restore, expect, members, shuffled


@case
def any_command_works_on_a_large_set_or_hash(r):
    expect(r, N, "SADD", "s", *members)
    expect(r, N, "SMEMBERS", "s")
    copy_and_restore(r, "s", "SCARD")
    expect(r, HALF, "SPOP", "copy", HALF)
    expect(r, N - HALF, "SDIFFSTORE", "diff", "s", "copy")
    expect(r, N, "SUNIONSTORE", "union", "diff", "copy")
    expect(r, N, "SINTER", "s", "union")
    expect(r, members, "SORT", "s", "ALPHA")
    expect(r, N, "SREM", "s", *(members[i] for i in shuffled))
    expect(r, N, "HSET", "h", *(word for member in members for word in (member, member)))
    expect(r, 2 * N, "HGETALL", "h")
    expect(r, members, "HMGET", "h", *members)
    expect(r, 2 * (N - 1), "HRANDFIELD", "h", N - 1, "WITHVALUES")
    expect(r, N, "HDEL", "h", *members)
    expect(r, 1, "PFADD", "p", *members)


@case
def a_geo_search_covers_a_large_set(r):
    expect(r, N, "GEOADD", "g", *(word for i in shuffled for word in (i % 1000 / 1000, i / N, members[i])))
    area = ("FROMLONLAT", 0.5, 0.5, "BYRADIUS", 200, "km")
    expect(r, N, "GEOSEARCH", "g", *area, "ASC", "WITHDIST")
    expect(r, N, "GEOSEARCHSTORE", "found", "g", *area, "STOREDIST")


finish()
