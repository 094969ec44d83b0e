#!/usr/bin/env python3
"""A rolling upgrade from the release that speaks protocol 4, and the way back. Protocol 5 changes how large replies are
sent and logged. The way back stays open up to protocol 5.

CLOCKWISE_RELEASE_4 names the release's source tree, with its programs in build/.
"""
import itertools
import os
import sys

sys.path.append(os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "integration/lib"))

from features import Values
from lib import case, equal, finish
from mixed_cluster import NODES
from rolling import Rolling


class LargeReplies:
    """Each GETSET returns the value of the one before, so its reply is logged."""

    def __init__(self):
        self.numbers, self.value = itertools.count(), None

    def check(self):
        for k in NODES:
            value = b"%7d," % next(self.numbers) * 100_000
            assert rolling.in_database_1(k, "GETSET", "large", value) == self.value, k
            self.value = value


rolling = Rolling(os.environ["CLOCKWISE_RELEASE_4"], ["databases=3"])
cluster = rolling.cluster
rolling.loads += [Values(cluster), LargeReplies()]


@case
def upgraded_nodes_exchange_large_replies_with_the_release():
    rolling.check_state(1)
    rolling.replace(1, "stop", True)
    rolling.replace(2, "kill", True)
    rolling.protocol_is(lambda version: version == 4)


@case
def the_cluster_moves_to_protocol_5_with_its_last_node():
    rolling.replace(3, "stop", True, ["protocol_max=5"])
    rolling.protocol_is(lambda version: version == 5)
    rolling.check_coordination_works()
    rolling.check_state(3)


@case
def all_nodes_move_on_with_replies_that_were_logged_in_pieces():
    rolling.check_release_refuses(3)
    rolling.cluster.bring_up(3, True)
    rolling.check_state(3)
    rolling.protocol_is(lambda version: version > 5)
    equal(rolling.in_database_1(1, "STRLEN", "large"), 800_000)


finish()
