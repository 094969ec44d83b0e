#!/usr/bin/env python3
"""The judge of linearizable databases in `make soak`. Each rule gets a history that it accepts and one that it
rejects. No cluster is needed."""
import contextlib
import itertools
import os
import random
import sys

from lib import ROOT, Error, case, equal, finish

sys.path.append(os.path.join(ROOT, "tests", "soak"))

import carts  # noqa: E402
import gray  # noqa: E402
import locks  # noqa: E402
from changes import COUNTER, HASH, LEFT, LIST, RIGHT, Replay  # noqa: E402
from linear_history import Judge, Operation, Outcome, Step  # noqa: E402
from queues import MOVED, POPPED, QueueLoad, judge  # noqa: E402
from report import Report  # noqa: E402
from shards import ShardJudge, ShardQueueLoad, shard_of  # noqa: E402

DONE, REFUSED, UNKNOWN = Outcome.DONE, Outcome.REFUSED, Outcome.UNKNOWN
connections = itertools.count()


def op(began, ended, *steps, outcome=DONE, connection=None):
    return Operation(list(steps), connection or str(next(connections)), began, ended, outcome)


def append(token, length=None, key="log"):
    return Step("APPEND", key, token, length)


def get(value, key="log"):
    return Step("GET", key, reply=value)


def lock(token, reply):
    return Step("SETNX", "lock", token, reply)


def incr(reply=None):
    return Step("INCR", "counter:", reply=reply)


def count(value):
    return get(b"%d" % value, "counter:")


def last(*steps):
    return op(100, 101, *steps)


def breaks(rule, *history):
    equal({violation.rule for violation in Judge(list(history)).run()}, {rule})


def passes(*history):
    equal(Judge(list(history)).run(), [])


@case
def an_acknowledged_write_stays():
    write = op(1, 2, append(b"a;", 2))
    passes(write, last(get(b"a;")))
    breaks("lost write", write, last(get(None)))
    passes(op(1, 4, incr(2)), op(2, 3, incr(1)), last(count(2)))
    breaks("lost write", op(1, 4, incr(1)), op(2, 3, incr(1)), last(count(1)))
    breaks("not linearizable", op(1, 2, incr(1)), op(3, 4, incr(2)), last(count(1)))


@case
def a_write_takes_effect_at_most_once():
    write = op(1, 2, append(b"a;"), outcome=UNKNOWN)
    passes(write, last(get(None)))
    passes(write, last(get(b"a;")))
    breaks("done twice", write, last(get(b"a;a;")))
    doubt = op(1, 2, incr(), outcome=UNKNOWN)
    passes(doubt, op(3, 4, incr(1)), last(count(1)))
    passes(doubt, op(3, 4, incr(2)), last(count(2)))
    breaks("counted too often", doubt, op(3, 4, incr(3)), last(count(3)))


@case
def a_refused_write_has_no_effect():
    write = op(1, 2, append(b"a;"), outcome=REFUSED)
    passes(write, last(get(None)))
    breaks("refused but done", write, last(get(b"a;")))
    passes(op(1, 2, incr(), outcome=REFUSED), last(get(None, "counter:")))
    breaks("counted too often", op(1, 2, incr(), outcome=REFUSED), last(count(1)))


@case
def values_and_replies_follow_from_the_writes():
    writes = op(1, 9, append(b"a;"), outcome=UNKNOWN), op(1, 9, append(b"b;"), outcome=UNKNOWN)
    passes(*writes, op(2, 3, get(b"b;")), last(get(b"b;a;")))
    breaks("diverged", *writes, op(2, 3, get(b"a;")), last(get(b"b;a;")))
    breaks("diverged", *writes, op(2, 3, get(b"b")), last(get(b"b;a;")))
    breaks("invented value", *writes, last(get(b"b;c;")))
    passes(writes[0], op(1, 2, append(b"b;", 4)), last(get(b"a;b;")))
    breaks("wrong reply", writes[0], op(1, 2, append(b"b;", 2)), last(get(b"a;b;")))


@case
def a_read_sees_every_write_that_ended_before_it_began():
    write, end = op(1, 3, append(b"a;", 2)), last(get(b"a;"))
    passes(write, op(2, 5, get(None)), end)
    breaks("not linearizable", write, op(4, 5, get(None)), end)


@case
def a_write_with_an_unknown_outcome_may_come_late_but_not_early_and_is_not_undone():
    write, end = op(3, 4, append(b"a;"), outcome=UNKNOWN), last(get(b"a;"))
    passes(write, op(5, 6, get(None)), op(7, 8, get(b"a;")), end)
    breaks("not linearizable", write, op(5, 6, get(b"a;")), op(7, 8, get(None)), end)
    breaks("not linearizable", write, op(1, 2, get(b"a;")), end)
    breaks("not linearizable", op(1, 2, count(1)), op(3, 4, incr(), outcome=UNKNOWN), last(count(1)))


@case
def one_client_gets_a_lock_and_the_others_see_it_held():
    winner, end = op(3, 6, lock(b"a;", "OK")), last(get(b"a;", "lock"))
    passes(winner, op(4, 5, lock(b"b;", None)), end)
    breaks("lost write", winner, op(4, 5, lock(b"b;", "OK")), end)
    breaks("not linearizable", winner, op(1, 2, lock(b"b;", None)), end)
    breaks("wrong reply", op(1, 2, lock(b"a;", None)), end)
    breaks("lost write", op(1, 2, lock(b"a;", None)), last(get(None, "lock")))


@case
def a_pipeline_takes_effect_in_order():
    def pipeline(*steps):
        return [op(1, 2, step, connection="one") for step in steps]

    passes(*pipeline(append(b"a;", 2), append(b"b;", 4)), last(get(b"a;b;")))
    breaks("out of order", *pipeline(append(b"a;", 4), append(b"b;", 2)), last(get(b"b;a;")))
    passes(*pipeline(get(None), append(b"a;", 2)), last(get(b"a;")))
    breaks("out of order", *pipeline(get(b"a;"), append(b"a;", 2)), last(get(b"a;")))
    doubt = op(1, 2, append(b"a;"), outcome=UNKNOWN, connection="one")
    passes(doubt, *pipeline(append(b"b;", 2)), last(get(b"b;")))
    breaks("out of order", doubt, *pipeline(append(b"b;", 2)), last(get(b"b;a;")))


@case
def a_transaction_takes_effect_whole_and_at_one_moment():
    both = op(1, 9, append(b"a;"), append(b"b;", key="other"), outcome=UNKNOWN)
    end = last(get(b"a;"), get(b"b;", "other"))
    passes(both, op(2, 3, get(None), get(None, "other")), end)
    breaks("not atomic", both, last(get(b"a;"), get(None, "other")))
    breaks("not atomic", both, op(2, 3, get(b"a;"), get(None, "other")), end)
    passes(op(1, 9, incr(1), count(1), incr(2)), op(1, 9, incr(3)), last(count(3)))
    breaks("not atomic", op(1, 9, incr(1), incr(3)), op(1, 9, incr(2)), last(count(3)))
    breaks("not atomic", op(1, 9, incr(1), incr(2)), op(1, 9, count(1)), last(count(2)))


@case
def exec_succeeds_only_if_the_watched_key_is_unchanged():
    guarded, end = op(5, 6, get(None), append(b"b;", 2, "other")), last(get(b"a;"), get(b"b;", "other"))
    passes(op(3, 7, append(b"a;", 2)), guarded, end)
    breaks("not linearizable", op(3, 4, append(b"a;", 2)), guarded, end)
    breaks("not atomic", op(3, 7, append(b"a;", 2)), op(5, 6, get(None), append(b"b;", 4)), last(get(b"a;b;")))


def on_shards(*history, split_at=0):
    """The broken rules. The keys b and f share one of four shards, and a and c have one each."""
    equal([shard_of(key, 4) for key in "bfac"], [0, 0, 3, 1])
    return {violation.rule for violation in ShardJudge(list(history), 4, {4: split_at}).run()}


def overtaken(first, second, outcome=DONE, split_at=0):
    """One connection appends to the keys `first`, then to `second`. Another sees only the second write."""
    writes = [op(1, 9, *(append(key.encode() + b";", 2, key) for key in keys), connection="one", outcome=result)
              for keys, result in ((first, outcome), (second, DONE))]
    return on_shards(*writes, op(2, 3, get(None, first[0]), get(second[0].encode() + b";", second[0])),
                     last(*(get(key.encode() + b";", key) for key in first + second)), split_at=split_at)


@case
def a_pipeline_keeps_its_order_within_a_shard_and_around_a_request_across_shards():
    equal(overtaken("b", "a"), set())
    for first, second in (("b", "f"), ("b", "ac"), ("ac", "b"), ("ab", "cf")):
        equal(overtaken(first, second), {"out of order"}, f"{first}, then {second}:")


@case
def a_request_is_a_barrier_only_once_a_split_has_parted_its_keys():
    equal(overtaken("a", "bc"), {"out of order"})
    equal(overtaken("a", "bc", split_at=5), set())
    for first, second in (("f", "bc"), ("c", "ab")):
        equal(overtaken(first, second, split_at=5), {"out of order"}, f"{first}, then {second}:")


@case
def a_write_with_an_unknown_outcome_keeps_its_place_only_within_one_shard():
    equal(overtaken("b", "f", UNKNOWN), {"out of order"})
    for first, second in (("b", "a"), ("b", "ac"), ("ac", "b")):
        equal(overtaken(first, second, UNKNOWN), set(), f"{first}, then {second}:")


@case
def a_transaction_across_shards_is_atomic_and_in_real_time():
    write, end = op(1, 4, append(b"x;", 2, "a"), append(b"y;", 2, "b")), last(get(b"x;", "a"), get(b"y;", "b"))
    equal(on_shards(write, op(2, 3, get(None, "a"), get(None, "b")), end), set())
    equal(on_shards(write, op(2, 3, get(b"x;", "a"), get(None, "b")), end), {"not atomic"})
    equal(on_shards(write, op(2, 2.5, get(b"x;", "a")), op(3, 3.5, get(None, "b")), end), {"not linearizable"})
    skew = [op(1, 4, get(None, read), append(token, 2, key))
            for read, token, key in (("b", b"x;", "a"), ("a", b"y;", "b"))]
    equal(on_shards(*skew, end), {"not atomic"})


def queue_history(*turns, kind=QueueLoad):
    """The broken rules. A turn is a client of the workload and the server's replies to it, which may be errors."""
    load = kind(None, Report(), 0)
    steps = {"jobs": load.push, "popp": load.pop, "move": load.move}
    for client, *replies in turns:
        def server(*_):
            reply = replies.pop(0)
            if isinstance(reply, Exception):
                raise reply
            return reply
        with contextlib.suppress(Error, ConnectionError):
            steps[client[:4]](server, client, random.Random(0))
        equal(replies, [], "unused replies")
    return judge(load.acknowledged, load.uncertain, load.deliveries, load.uncertain_pops)


def pops(job, client="popper 0"):
    return client, [POPPED, b"%d" % job]


def moves(job, client="mover 0", removal=1):
    return client, b"%d" % job, [b"%d" % job], removal


@case
def an_acknowledged_job_is_delivered():
    equal(queue_history((MOVED, 1), (POPPED, 1), moves(0), pops(1)), {})
    equal(queue_history((MOVED, 1), (MOVED, 2), moves(1)), {"job lost by BLMOVE": {0}})
    equal(queue_history((MOVED, 1), ("mover 0", Error("UNKNOWN"))), {"job lost by BLMOVE": {0}})
    equal(queue_history((POPPED, 1), ("popper 0", None)), {"job lost by BLPOP": {0}})
    equal(queue_history((POPPED, 1), ("popper 0", Error("CLUSTERDOWN"))), {"job lost by BLPOP": {0}})


@case
def a_request_that_meets_a_lock_of_another_shard_has_no_effect():
    equal(queue_history((POPPED, 1), ("popper 0", Error("TRYAGAIN")), kind=ShardQueueLoad), {"job lost by BLPOP": {0}})
    equal(queue_history((POPPED, Error("TRYAGAIN")), pops(0), kind=ShardQueueLoad), {"refused job delivered": {0}})


@case
def a_pop_without_an_outcome_excuses_one_missing_job():
    for error in (Error("UNKNOWN"), ConnectionError()):
        equal(queue_history((POPPED, 1), ("popper 0", error)), {})
        equal(queue_history((POPPED, 1), (POPPED, 2), ("popper 0", error)), {"job lost by BLPOP": {0, 1}})


@case
def a_job_is_delivered_at_most_once():
    twice = {"job delivered twice": {0}}
    for other in (0, 1):
        equal(queue_history((POPPED, 1), pops(0), pops(0, f"popper {other}")), twice)
        equal(queue_history((MOVED, 1), moves(0), moves(0, f"mover {other}")), twice)
    still_listed = "mover 0", None, [b"0"], 1
    equal(queue_history((MOVED, 1), moves(0, removal=Error("UNKNOWN")), still_listed), {})
    equal(queue_history((MOVED, 1), moves(0), still_listed), twice)


@case
def only_a_push_that_may_have_happened_is_delivered():
    equal(queue_history((POPPED, Error("UNKNOWN"))), {})
    equal(queue_history((POPPED, Error("UNKNOWN")), pops(0)), {})
    equal(queue_history((POPPED, Error("CLUSTERDOWN")), pops(0)), {"refused job delivered": {0}})
    equal(queue_history(pops(7)), {"refused job delivered": {7}})


@case
def a_cart_has_each_acknowledged_item_and_counts_it_once():
    sent, acknowledged = {b"1", b"2"}, {b"1"}
    for cart, rules in (({b"1": b"1", b"count": b"1"}, []), ({b"1": b"1", b"2": b"1", b"count": b"2"}, []),
                        ({b"2": b"1", b"count": b"1"}, ["item lost"]), ({b"1": b"1", b"count": b"2"}, ["wrong count"]),
                        ({b"1": b"1", b"3": b"1", b"count": b"2"}, ["item from nowhere"])):
        equal(list(carts.judge(cart, sent, acknowledged)), rules, cart)


def tenure(token, granted, promised, lease=None, name="lock", **times):
    times.setdefault("requested", 0)
    return locks.Tenure(lease or next(connections), name, promised, granted=granted, tokens={token}, **times)


def lock_rules(*tenures):
    return {rule for rule, _ in locks.judge(list(tenures))}


@case
def a_lock_has_one_holder_until_its_release_or_the_end_of_the_promise():
    equal(lock_rules(tenure(1, 1, 5), tenure(2, 6, 9)), set())
    equal(lock_rules(tenure(1, 1, 5), tenure(2, 4, 9)), {"two holders"})
    equal(lock_rules(tenure(1, 1, 5, released=3), tenure(2, 4, 9)), set())
    equal(lock_rules(tenure(1, 1, 5), tenure(2, 4, 9, name="other")), set())
    equal(lock_rules(tenure(1, 1, 5), tenure(2, 8, 3), tenure(3, 4, 9)), {"two holders"})
    equal(lock_rules(tenure(1, 7, 5), tenure(2, 6, 9)), set(), "a reply that arrives late")


@case
def tokens_rise_and_a_lease_keeps_its_token():
    equal(lock_rules(tenure(1, 1, 2), tenure(2, 4, 5, requested=3)), set())
    equal(lock_rules(tenure(2, 1, 2), tenure(1, 4, 5, requested=3)), {"token did not rise"})
    equal(lock_rules(tenure(1, 1, 2), tenure(1, 4, 5, requested=3)), {"token did not rise"})
    twice = tenure(1, 1, 2)
    twice.tokens.add(2)
    equal(lock_rules(twice), {"token changed"})
    equal(lock_rules(tenure(1, 1, 2, lease=-1), tenure(2, 4, 5, lease=-1)), {"lease ID reused"})


@case
def a_lease_lasts_as_long_as_it_was_promised():
    equal(lock_rules(tenure(1, 1, 5, ended=6)), set())
    equal(lock_rules(tenure(1, 1, 5, ended=4)), {"lease ended early"})
    equal(lock_rules(tenure(1, 1, 5, released=3, ended=4)), set())


def stream_rules(*pages):
    replay = Replay(10)
    return {rule for page in pages for rule in replay.take(page)}


def sets(revision, key, value=b"v"):
    return [revision, key, b"set", value]


@case
def each_page_of_changes_continues_the_one_before():
    equal(stream_rules([10, []], [12, [sets(11, b"a"), sets(11, b"b")]], [13, [sets(13, b"a")]]), set())
    for page in ([9, []], [11, [sets(10, b"a")]], [11, [sets(12, b"a")]], [12, [sets(12, b"a"), sets(11, b"b")]]):
        equal(stream_rules(page), {"changes out of order"}, page)


@case
def the_stream_has_each_change_once_and_each_transaction_whole():
    first = [11, [sets(11, COUNTER, b"1")]]
    equal(stream_rules(first, [12, [sets(12, COUNTER, b"2")]]), set())
    for value in (b"1", b"3"):
        equal(stream_rules(first, [12, [sets(12, COUNTER, value)]]), {"change missed or repeated"})
    equal(stream_rules([12, [sets(11, LEFT), sets(12, RIGHT)]]), set())
    equal(stream_rules([11, [sets(11, LEFT)]], [12, [sets(12, RIGHT)]]), {"transaction split"})


@case
def a_replay_must_give_the_stored_keys():
    replay = Replay(0)
    equal(list(replay.take([6, [[1, LIST, b"rpush", b"a", b"b"], [2, LIST, b"lpop", b"1"],
                                [3, HASH, b"hset", b"f", b"1", b"g", b"2"], [4, HASH, b"hdel", b"f"],
                                sets(5, b"gone"), [6, b"gone", b"expired"]]])), [])
    state = {LIST: [b"b"], HASH: {b"g": b"2"}}
    equal(replay.differences(state), [])
    for wrong in ({**state, b"gone": b"v"}, {**state, LIST: [b"a", b"b"]}, {LIST: [b"b"]}):
        equal(len(replay.differences(wrong)), 1, wrong)


@case
def progress_must_begin_in_time_and_last():
    def judged(failures):
        return gray.await_progress(iter(failures).__next__, 5, 3, itertools.count().__next__)
    equal(judged(["down", "", "down", "", "", ""]), (3, ""))
    equal(judged(itertools.repeat("down")), (6, "down"))
    equal(judged(itertools.cycle(["", "", "down"])), (6, "down"))


finish()
