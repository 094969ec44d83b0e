#!/usr/bin/env python3
"""The judge of `make soak`: histories of keys, and which answers they allow. No cluster is needed."""
import os
import sys

from lib import ROOT, Error, case, equal, finish

sys.path.append(os.path.join(ROOT, "tests", "soak"))

from checks import are_equal
from datacenters import has_caught_up, has_served
from histories import CLOCK_S, Gathering, History, Lineage

LATER = 1000  # when all that can expire has expired


def history(*writes, exact=True):
    """Writes (value, seconds that it lives, outcome) that begin at 10, 20, ... and are answered one second later.
    Outcome: True or False, what a delete says that it found; None: acknowledged; "doubt": nobody knows."""
    made = History("key", exact)
    for i, (value, lives, outcome) in enumerate(writes, 1):
        write = made.begin("DEL" if value is None else "SET", value, lives, 1, 10 * i)
        if outcome == "doubt":
            made.doubt(write, "NOQUORUM")
        else:
            made.acknowledge(write, 10 * i + 1, outcome)
    return made


def allowed(made, *values, at=LATER):
    return [value for value in values if made.allows(value, at, at)]


@case
def an_older_sibling_is_listed_alone_only_below_a_value_that_has_expired():
    expiring = history((b"a", None, None), (b"b", 5, None))
    equal([expiring.allows_siblings([value], LATER, LATER) for value in (b"a", b"b", b"c")], [True, False, False])
    equal([expiring.allows_siblings(values, 22, 22) for values in ([b"a"], [b"a", b"b"])], [False, True])
    equal(history((b"a", None, None), (b"b", None, None)).allows_siblings([b"a"], LATER, LATER), False)


@case
def only_the_last_acknowledged_value_is_allowed():
    equal(allowed(history(), None, b"a"), [None])
    equal(allowed(history((b"a", None, None)), None, b"a"), [b"a"])
    equal(allowed(history((b"a", None, None), (b"b", None, None)), None, b"a", b"b"), [b"b"])
    equal(allowed(history((b"a", None, None), (None, None, True)), None, b"a"), [None])


@case
def a_value_that_was_cut_or_changed_is_not_allowed():
    made = history((b"x" * 1000, None, None))
    equal(allowed(made, b"x" * 999, b"x" * 999 + b"y", b"x" * 1000), [b"x" * 1000])


@case
def a_write_in_doubt_may_have_taken_effect_or_may_yet():
    equal(allowed(history((b"a", None, None), (b"b", None, "doubt")), None, b"a", b"b"), [b"a", b"b"])
    equal(allowed(history((b"a", None, None), (None, None, "doubt")), None, b"a"), [None, b"a"])
    made = history((b"a", None, "doubt"), (b"b", None, None), (None, None, True))
    equal(allowed(made, None, b"a", b"b"), [None, b"a"])


@case
def a_read_beside_a_write_may_answer_either_value():
    made = history((b"a", None, None))
    newest = made.newest
    write = made.begin("SET", b"b", None, 1, 20)
    equal(allowed(made, None, b"a", b"b", at=20), [b"a", b"b"])
    made.acknowledge(write, 21)
    equal(made.allows(b"a", 20, 22, newest), True, "a read that had begun before the answer:")
    equal(made.allows(b"a", 22, 22), False, "a read that began after it:")


@case
def a_value_expires_between_beginning_and_answer_plus_its_life():
    made = history((b"a", None, None), (b"b", 5, None))  # begun at 20, answered at 21
    equal(allowed(made, None, b"a", b"b", at=24), [b"b"])
    equal(allowed(made, None, b"a", b"b", at=25), [None, b"b"])
    equal(allowed(made, None, b"a", b"b", at=26 + CLOCK_S), [None, b"b"])
    equal(allowed(made, None, b"a", b"b", at=27), [None])
    equal(made.allows(b"b", 25, 40), True, "a read that took long:")
    equal(made.allows(None, 20, 40), True, "a read that took long:")


@case
def an_expiring_value_in_doubt_may_come_late():
    equal(allowed(history((b"a", None, None), (b"b", 5, "doubt")), None, b"a", b"b"), [None, b"a", b"b"])


@case
def an_expiry_keeps_the_value_for_its_time():
    made = history((b"a", None, None))
    equal(made.is_settled(), True)
    made.acknowledge(made.begin_expiry("PEXPIRE", 3, 1, 20), 21, True)
    equal(made.is_settled(), False)
    equal(allowed(made, None, b"a", at=22), [b"a"])
    equal(allowed(made, None, b"a", at=25), [None])


@case
def an_expiry_brings_nothing_back():
    made = history((b"a", None, None), (None, None, True))
    write = made.begin_expiry("PEXPIRE", 3, 1, 30)
    equal([made.may_find(write, found, 31) for found in (False, True)], [True, False])
    made.acknowledge(write, 31, False)
    equal(allowed(made, None, b"a", at=32), [None])


@case
def a_delete_says_truly_whether_it_found_a_value():
    def may_say(*writes):
        made = history(*writes)
        write = made.begin("DEL", None, None, 1, 100)
        return [found for found in (False, True) if made.may_find(write, found, 101)]

    equal(may_say(), [False])
    equal(may_say((b"a", None, None)), [True])
    equal(may_say((b"a", None, None), (None, None, True)), [False])
    equal(may_say((b"a", 5, None)), [False])
    equal(may_say((b"a", 90, None)), [False, True])
    equal(may_say((b"a", None, "doubt")), [False, True])
    equal(may_say((b"a", None, None), (None, None, "doubt")), [False, True])


@case
def where_reads_may_be_stale_a_delete_takes_away_what_it_has_surely_seen():
    def after(*writes):
        return allowed(history(*writes, exact=False), None, b"a", b"b")

    equal(after((b"a", None, None), (None, None, True)), [None])
    equal(after((b"a", None, None), (None, None, False)), [None, b"a"])
    equal(after((b"a", None, None), (b"b", None, None)), [b"b"])
    equal(after((b"a", None, None), (b"b", None, None), (None, None, True)), [None, b"a", b"b"])
    equal(after((b"a", None, None), (b"b", 5, None)), [None, b"a"])
    equal(after((b"a", None, None), (None, None, True), (b"b", 5, None)), [None])
    # The second delete may have found what the first one had taken away elsewhere.
    equal(after((b"a", None, None), (None, None, True), (b"b", None, None), (None, None, True)), [None, b"b"])


@case
def each_version_of_a_lineage_takes_the_place_of_the_one_before():
    lineage = Lineage("key")
    for value in (b"1", b"2"):
        lineage.begin("CW.PUT", value, 1)
        lineage.acknowledge(b"context")
    wrong = ([], [b"1"], [b"1", b"2"], [b"2", b"2"])
    equal([lineage.allows(values) for values in ([b"2"], *wrong)], [True, False, False, False, False])
    lineage.begin("CW.PUT", b"3", 1)
    lineage.doubt("UNKNOWN")  # it may have taken the place of 2
    equal([lineage.allows(values) for values in ([b"2"], [b"3"], *wrong)], [True, True, False, False, False, False])
    lineage.begin("CW.PUT", b"4", 1)
    lineage.acknowledge(b"context")  # of 2: 3 stays beside it
    equal([lineage.allows(values) for values in ([b"4"], [b"3", b"4"])], [True, True])
    equal([lineage.allows(values) for values in ([b"3"], [b"2", b"4"])], [False, False])
    lineage.begin("CW.DEL", None, 1)
    lineage.doubt("UNKNOWN")
    equal([lineage.allows(values) for values in ([], [b"4"], [b"3"], [b"2"])], [True, True, True, False])


@case
def no_acknowledged_element_of_a_gathering_is_missing():
    gathering = Gathering("key")
    gathering.acknowledged = {b"1": "", b"2": ""}
    equal(gathering.missing([b"1 3", b"2"]), [])
    equal(gathering.missing([b"1 3"]), [b"2"])


@case
def another_data_centre_may_lag_but_invents_nothing():
    made = history((b"a", None, None), (b"b", None, "doubt"), (b"c", None, None))
    equal([made.allows_remote(value) for value in (None, b"a", b"b", b"c", b"d", b"")], [True] * 4 + [False] * 2)
    equal(allowed(made, None, b"a", b"c"), [b"c"], "the writer's data centre:")


@case
def data_centres_that_each_agree_must_also_agree_with_each_other():
    def side(digest, siblings=1):
        version = {b"digest": digest, b"siblings": siblings}
        return {b"preference": [{b"role": b"primary", b"answer": b"ok", b"version": version}] * 3}

    equal(are_equal([side(b"1"), side(b"1")]), True)
    equal(are_equal([side(b"1", 0), side(b"2", 0)]), True, "a tombstone that one side has purged:")
    equal([are_equal([side(b"1"), other]) for other in (side(b"2"), side(b"1", 0), Error("BUSY"))], [False] * 3)


@case
def a_side_of_a_cut_serves_only_if_it_writes_reads_and_counts():
    equal(has_served(["OK", b"7", 1], b"7"), True)
    down = Error("CLUSTERDOWN")
    equal([has_served(replies, b"7") for replies in ([down, b"7", 1], ["OK", None, 1], ["OK", b"7", down])], [False] * 3)


@case
def no_cut_and_no_backlog_remain_in_the_end():
    good = "name=dc2,cut_off=0,lag_ms=0,backlog_objects=0,backlog_overflowed=0"
    equal(has_caught_up(good), True)
    bad = [good.replace(f"{field}=0", f"{field}=1") for field in ("cut_off", "backlog_objects", "backlog_overflowed")]
    equal([has_caught_up(line) for line in (*bad, "")], [False] * 4)


finish()
