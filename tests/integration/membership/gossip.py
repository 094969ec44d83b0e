#!/usr/bin/env python3
"""Membership alone in virtual time: what build/gossip-sim holds to be good, and that planted faults are found."""
import os
import subprocess

from lib import BUILD, Error, case, finish

SIM = os.path.join(BUILD, "gossip-sim")
QUICK = ["--no-fit", "--check", "--kills", "0", "--changes", "0", "--hours", "0"]
# For each injected bug, the message of the checker that must find it.
CHECKERS = {
    "NOBODY_REFUTES": "false failure reports",
    "PAUSE_UNFORGIVEN": "false failure reports",
    "NEVER_FAULTY": "changes not known everywhere",
    "NOT_CHECKED": "the same in a larger cluster, p50",
    "SHORT_SUSPICION": "false failure reports",
    "NOBODY_HELPS": "suspicions in a node-hour",
    "NEWS_NOT_SPREAD": "seconds until all know of a change, p99",
    "EXCHANGE_OF_ALL": "bytes a node sends in a second",
    "FOUNDS_WHILE_LOADING": "a node dropped its saved ring",
    "SPLIT_TOLERATED": "several nodes serve separate stores",
    "CLONES_IGNORED": "the clone serves",
    "STOPS_FOR_ANY_RING": "the stray node must stop if and only if it has the cluster's seeds",
    "STOP_FORGOTTEN": "the survivor has changed",
    "HOST_NAME_IGNORED": "a pod has not taken its place",
    "LIVE_HOST_REPLACED": "the wrong node has the place",
    "REUSED_ADDRESS_HIDES": "a node has dropped a member",
    "SAVED_ADDRESS_KEPT": "a node still uses a saved address",
    "STALE_SEED_COUNTS": "a ring was bootstrapped without a seed",
    "OWN_INCARNATION_STAYS_AHEAD": "an incarnation is still out of its owner's reach",
    "INCARNATIONS_STAY_AHEAD": "an incarnation is still out of its owner's reach",
    "SAVED_AHEAD_DROPPED": "a member has not rejoined",
    "FOUNDING_STALE_ECHO": "a first voter with an intact disk has no replica",
    "FOUNDING_NO_PROMISES": "a first voter with an intact disk has no replica",
    "FOUNDING_NO_REPLICAS": "a first voter with an intact disk has no replica",
    "FOUNDING_PUBLISHED_EARLY": "the id is published although a member has not synced the record",
    "FOUNDING_SECOND_RECORD": "a member creates replicas although it has accepted a record",
    "FOUNDING_KEEPS_OWN": "one cluster has published two founding ids",
    "FOUNDING_DROPS_KEYS": "a node gives up groups that hold keys",
    "FOUNDING_FORMER_IGNORED": "the record counts as lost although its holders run",
    "FOUNDING_RING_UNMARKED": "one cluster has published two founding ids",
    "FOUNDING_NO_WITNESS": "one cluster has published two founding ids",
    "REMOTE_REPORT_BELIEVED": "a running local node is suspected",
    "REMOTE_REPORT_DROPPED": "a node cannot refute what its neighbours have heard from another data centre",
    "REMOTE_IN_ROUND": "remote nodes slow the local failure detection",
    "REMOTE_TIMEOUT_SHORT": "the cluster does not start",
    "REMOTE_RELAYS": "a cut goes unnoticed",
    "REMOTE_CONFIRMERS": "remote nodes slow the local failure detection",
    "CUT_SLOWS_PROBES": "a remote failure has lengthened the local timeouts",
    "CUT_NEVER_ENDS": "a data centre returns slowly",
    "REMOVED_SITE_HEARD": "a data centre obeys the list of one that was removed",
    "SITE_STEPS_ALONE": "a data centre's state rose before all its nodes were done",
    "LEAVER_EXITS_UNHEARD": "a member exits before another has saved its finish",
    "UNSAVED_FINISH_COUNTS": "a member exits before another has saved its finish",
    "NEW_RING_DROPS_LEAVERS": "a node has forgotten a finish",
    "LEAVERS_STAY_LOCAL": "a finish does not reach every node",
    "HOLD_NOT_SPREAD": "a member has not stored the hold",
    "SAVED_OFFERS_COUNT": "a held cluster has moved on",
    "IN_FORCE_UNSTORED": "a member has not stored the version in force",
    "PROTOCOL_FALLS": "an old build has rejoined",
}


def run(*args):
    done = subprocess.run([SIM, *args], capture_output=True, text=True)
    return done.returncode, done.stdout + done.stderr


def good(*args):
    status, text = run("--check", *args)
    if status != 0:
        raise Error(f"gossip-sim {' '.join(args)}: exit {status}: {text}")


def found(bug, *args):
    status, text = run("--bug", bug, *QUICK, *args)
    if status != 1 or not any(line.startswith("FAILED: ") and CHECKERS[bug] in line for line in text.splitlines()):
        raise Error(f"{bug} does not fail with '{CHECKERS[bug]}' in {' '.join(args)}: exit {status}: {text}")


@case
def five_nodes_find_a_killed_one_in_time_and_blame_no_frozen_one():
    good("--loss", "10", "--pause", "1500", "--hours", "100", "--kills", "200")


@case
def nor_one_whose_machine_was_frozen_and_heard_nothing():
    good("--loss", "10", "--pause", "6000", "--deaf", "--hours", "100", "--kills", "100", "--no-fit")


@case
def two_hundred_nodes_send_no_more_than_five():
    good("--nodes", "200", "--hours", "0", "--kills", "20")


@case
def the_same_seed_gives_the_same_figures():
    args = ["--loss", "10", "--pause", "1500", "--hours", "10", "--kills", "20", "--json", "--seed", "7"]
    if run(*args) != run(*args):
        raise Error("two runs differ")


@case
def planted_faults_are_found():
    found("NOBODY_REFUTES", "--loss", "10", "--pause", "1500", "--hours", "50")
    found("PAUSE_UNFORGIVEN", "--loss", "10", "--pause", "6000", "--deaf", "--hours", "120")
    found("NEVER_FAULTY", "--kills", "2")
    found("NOT_CHECKED", "--nodes", "200", "--kills", "20")
    found("SHORT_SUSPICION", "--loss", "10", "--pause", "1500", "--hours", "50")
    found("NOBODY_HELPS", "--loss", "10", "--hours", "50")
    found("NEWS_NOT_SPREAD", "--nodes", "100", "--changes", "5")
    found("EXCHANGE_OF_ALL", "--nodes", "200")


@case
def no_start_order_ends_in_a_split_brain():
    good("--split", "100")


@case
def injected_split_brain_bugs_are_found():
    for bug in ("FOUNDS_WHILE_LOADING", "SPLIT_TOLERATED", "CLONES_IGNORED", "STOPS_FOR_ANY_RING", "STOP_FORGOTTEN"):
        found(bug, "--split", "10")


@case
def injected_bugs_about_changing_addresses_are_found():
    for bug in ("HOST_NAME_IGNORED", "LIVE_HOST_REPLACED", "REUSED_ADDRESS_HIDES", "SAVED_ADDRESS_KEPT",
                "STALE_SEED_COUNTS"):
        found(bug, "--split", "10")


@case
def injected_bugs_that_keep_a_node_out_after_a_wrong_clock_are_found():
    for bug in ("OWN_INCARNATION_STAYS_AHEAD", "INCARNATIONS_STAY_AHEAD", "SAVED_AHEAD_DROPPED"):
        found(bug, "--split", "30")


@case
def no_fault_founds_the_groups_twice_or_stalls_the_founding():
    good("--founding", "20")


@case
def injected_founding_bugs_are_found():
    for bug in ("STALE_ECHO", "NO_PROMISES", "NO_REPLICAS", "PUBLISHED_EARLY", "SECOND_RECORD"):
        found("FOUNDING_" + bug, "--founding", "50")
    for bug in ("KEEPS_OWN", "DROPS_KEYS", "FORMER_IGNORED", "RING_UNMARKED", "NO_WITNESS"):
        found("FOUNDING_" + bug, "--founding", "10")


@case
def data_centres_survive_cuts_and_come_and_go_under_faults():
    good("--datacenters", "30")


@case
def injected_data_centre_bugs_are_found():
    for bug in ("REMOTE_REPORT_BELIEVED", "REMOTE_REPORT_DROPPED", "REMOTE_IN_ROUND", "REMOTE_TIMEOUT_SHORT",
                "REMOTE_RELAYS", "REMOTE_CONFIRMERS", "CUT_SLOWS_PROBES", "CUT_NEVER_ENDS", "REMOVED_SITE_HEARD",
                "SITE_STEPS_ALONE"):
        found(bug, "--datacenters", "10")


@case
def injected_bugs_about_members_that_leave_are_found():
    for bug in ("LEAVER_EXITS_UNHEARD", "UNSAVED_FINISH_COUNTS", "NEW_RING_DROPS_LEAVERS", "LEAVERS_STAY_LOCAL"):
        found(bug, "--datacenters", "5")


@case
def upgrades_are_held_and_finished_under_faults():
    good("--upgrades", "100")
    for bug in ("HOLD_NOT_SPREAD", "SAVED_OFFERS_COUNT", "IN_FORCE_UNSTORED", "PROTOCOL_FALLS"):
        found(bug, "--upgrades", "20", "--seed", "5")


@case
def what_it_does_not_understand_is_refused():
    for args in (["--nodes", "0"], ["--nodes", "x"], ["--loss", "101"], ["--bug", "NONE_SUCH"], ["--what"], ["more"]):
        status, text = run(*args)
        if status != 2 or not text:
            raise Error(f"{args}: exit {status}: {text}")


finish()
