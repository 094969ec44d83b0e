#!/usr/bin/env python3
"""A rolling upgrade from release 0.1.0, which speaks protocol 5, and the way back. The release writes data of every
type, leases, locks and a backup.

CLOCKWISE_RELEASE_5 names the release's source tree, with its programs in build/.
"""
import os
import subprocess
import sys

sys.path += [os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "integration", folder)
             for folder in ("lib", "backup")]

from every_type import CHANGED, Coordination, EveryType
from features import Traffic, Values
from lib import BUILD, Cluster, case, equal, eventually, finish
from lib_backup import call, path, tool
from load import Key, Load
from mixed_cluster import NODES, MixedCluster
from rolling import Rolling

RELEASED_PROTOCOL = 5
PINNED = [f"protocol_max={RELEASED_PROTOCOL}"]
DATABASES = "databases=4"
BACKUP = path("release")

rolling = Rolling(os.environ["CLOCKWISE_RELEASE_5"], [DATABASES])
cluster = rolling.cluster
values, every_type, coordination = Values(cluster), EveryType(cluster), Coordination(cluster)
rolling.loads += [values, every_type, coordination]
Key.reads_first = True
load = traffic = None


def released_tool(port, verb, directory):
    subprocess.run([os.path.join(cluster.released_build, "clockwise"), "-p", str(port), verb, "--quiet",
                    "--retry-for", "90s", directory], check=True)


@case
def the_release_writes_data_of_every_type_and_a_backup():
    rolling.check_state(1)
    released_tool(cluster.port(1), "backup", BACKUP)


@case
def the_backup_of_the_release_is_verified_and_restored():
    tool(1, "backup", "--verify", BACKUP, says="verified")
    target = Cluster(nodes=1, workers=1, options=["partitions=8", DATABASES])
    tool(target.port(1), "restore", BACKUP)
    every_type.compare(target.port(1))
    with target.redis(1) as client:
        client("HELLO", 3)
        rolling.datasets[0].compare(client)
    equal(call(target.port(1), CHANGED, "EXISTS", "leased"), 0, "a key with a lease:")
    target.destroy()


@case
def with_protocol_max_all_nodes_upgrade_under_load_and_keep_the_released_protocol():
    global load, traffic
    load, traffic = Load(cluster), Traffic(cluster)
    rolling.loads += [load, traffic]
    for k, verb in zip(NODES, ("stop", "kill", "stop")):
        rolling.replace(k, verb, True, PINNED)
    rolling.protocol_is(lambda version: version == RELEASED_PROTOCOL)


@case
def with_protocol_max_all_nodes_go_back_to_the_release():
    for k, verb in zip(NODES, ("kill", "stop", "kill")):
        rolling.replace(k, verb, False)


@case
def without_protocol_max_a_node_can_go_back_until_the_last_one_is_upgraded():
    rolling.replace(3, "stop", True)
    rolling.replace(2, "kill", True)
    rolling.protocol_is(lambda version: version == RELEASED_PROTOCOL)
    rolling.replace(2, "stop", False)
    rolling.replace(2, "kill", True)


@case
def the_cluster_moves_to_the_new_protocol_with_its_last_node():
    rolling.replace(1, "stop", True)
    rolling.protocol_is(lambda version: version > RELEASED_PROTOCOL)
    rolling.check_state(2)


@case
def everything_survives_a_crash_of_the_whole_upgraded_cluster():
    keys = load.stop()
    traffic.stop()
    equal(load.violations(), [])
    for k in NODES:
        cluster.take_down(k, "kill")
    for k in NODES:
        cluster.bring_up(k, True)
    cluster.settle()
    rolling.compare("R", len(NODES))
    for stored in (values, every_type, coordination):
        stored.check()
    traffic.compare()
    with cluster.client(1) as client:
        for key in keys:
            key.get(client)
    health = [os.path.join(BUILD, "clockwise"), "-p", str(cluster.port(1)), "health"]
    eventually("health is OK", lambda: subprocess.run(health, capture_output=True).returncode == 0)


@case
def a_lease_of_the_release_still_deletes_its_key_and_releases_its_lock():
    coordination.revoke()


@case
def the_release_restores_a_backup_of_the_upgraded_cluster():
    tool(cluster.port(1), "backup", path("upgraded"))
    target = MixedCluster(cluster.release, ["partitions=8", DATABASES])
    released_tool(target.port(1), "restore", path("upgraded"))
    every_type.compare(target.port(1))


finish()
