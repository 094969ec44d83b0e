#!/usr/bin/env python3
"""Two sets of database 0 that are too large to be copied together."""
from lib import Cluster, case, equal, finish
from lib_paged import OPTIONS

MEMBERS, STEP, SHIFT = 1_000_000, 200_000, 3
node = Cluster(nodes=1, workers=1, options=OPTIONS)
r = node.redis(1, timeout=300)
for first in range(0, MEMBERS, STEP):
    r("SADD", "a", *range(first, first + STEP))
    r("SADD", "b", *range(first + SHIFT, first + STEP + SHIFT))


@case
def sets_of_equal_size_intersect_in_either_order() -> None:
    equal([r("SINTERCARD", 2, *keys) for keys in ("ab", "ba")], [MEMBERS - SHIFT] * 2)


@case
def one_is_subtracted_from_the_other() -> None:
    equal(r("SDIFF", "a", "b"), [b"%d" % i for i in range(SHIFT)])


@case
def their_union_is_refused_with_the_remedy() -> None:
    assert "SSCAN" in str(r.pipeline([("SUNION", "a", "b")])[0])[:300]


finish()
