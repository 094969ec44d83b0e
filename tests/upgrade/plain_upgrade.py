"""An upgrade from the last release under load, without a hold. The cluster runs on loopback with a password, and
without TLS. It has a secret only if its release needs one to admit the nodes.

Usage: plain_upgrade.py PROTOCOL. CLOCKWISE_RELEASE_<PROTOCOL> names the release's sources, with its programs in build/.
"""
import os
import sys

sys.path += [os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "integration", folder)
             for folder in ("lib", "backup")]

from features import Traffic, Values
from lib import case, equal, finish
from load import Load
from mixed_cluster import use_password
from rolling import Rolling

released = int(sys.argv[1])
use_password("password")
rolling = Rolling(os.environ[f"CLOCKWISE_RELEASE_{released}"], ["databases=2", "requirepass=password"], secure=False)
cluster = rolling.cluster
values = Values(cluster)
values.check()
load, traffic = Load(cluster), Traffic(cluster)
rolling.loads += [values, load, traffic]


@case
def the_protocol_stays_while_one_node_runs_the_release():
    rolling.replace(1, "kill", True)
    rolling.replace(2, "stop", True)
    rolling.protocol_is(lambda version: version == released)
    with cluster.redis(1) as client:
        equal(client("CONFIG", "GET", "tls_cluster")[1], b"no")
    with open(os.path.join(cluster.run_dir(1), "effective.conf")) as f:
        equal("\nsecret =\n" in f.read(), released < 10, "the node has no secret:")


@case
def the_protocol_rises_with_the_last_node():
    rolling.replace(3, "stop", True)
    rolling.protocol_is(lambda version: version > released)
    rolling.check_state(1)
    load.stop()
    traffic.stop()
    equal(load.violations(), [])
    traffic.compare()


finish()
