#!/usr/bin/env python3
"""A new cluster takes its own protocol version as its minimum."""
import contextlib
import os
import socket
import ssl
import subprocess
import tempfile

from lib import BUILD, PATIENCE_S, ROOT, Cluster, alive, case, equal, eventually, finish

FILES = tempfile.mkdtemp(prefix="cw-certificates-")
subprocess.run([os.path.join(ROOT, "tests", "certificates"), FILES], check=True)
cluster = Cluster(nodes=2, workers=1, spare=2, options=[
    "partitions=8", "databases=2", "suspicion_timeout=1s", "probe_interval=200ms", "secret=shared", "tls_cluster=yes",
    f"tls_cert={FILES}/node.crt", f"tls_key={FILES}/node.key", f"tls_ca={FILES}/ca.crt"])
NEWEST = cluster.admin(1, "status")["protocol"]


def minimum(k):
    return cluster.admin(k, "status")["protocol_min"]


def refuses_unbound(k, process, offset):
    """Connect with a node's certificate, but without channel binding."""
    context = ssl.create_default_context(cafile=f"{FILES}/ca.crt")
    context.check_hostname = False
    context.load_cert_chain(f"{FILES}/node.crt", f"{FILES}/node.key")
    with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", cluster.port(k) + offset), 1) as plain:
        context.wrap_socket(plain).recv(1)
    return any(process in line and "requires TLS channel binding" in line for line in cluster.log(k).splitlines())


def check_binding_is_required(k):
    for process, offset in (("antientropyd", 9999), ("gossipd", 10000), ("worker", 10001)):
        eventually(f"{process} of node {k} refuses", lambda: refuses_unbound(k, process, offset))


@case
def the_seed_nodes_require_their_own_version_and_channel_binding():
    equal([minimum(1), minimum(2)], [NEWEST, NEWEST])
    check_binding_is_required(1)


@case
def a_reload_keeps_the_minimum():
    subprocess.run([os.path.join(BUILD, "clockwised"), "--reload", str(cluster.supervisor(2))], check=True,
                   timeout=PATIENCE_S, stdout=subprocess.DEVNULL)
    check_binding_is_required(2)


@case
def an_older_node_is_refused():
    cluster.run("add", "--no-wait", "-o", f"protocol_max={NEWEST - 1}")
    eventually("it exits", lambda: not alive(cluster.supervisor(3)))
    assert "no protocol version in common" in cluster.log(3), cluster.log(3)[-1000:]


@case
def a_later_node_learns_the_minimum():
    cluster.run("add")
    eventually("it has the minimum", lambda: minimum(4) == NEWEST)


@case
def the_minimum_survives_a_restart_of_all_nodes():
    for k in (1, 2, 4):
        cluster.run("kill", k)
    cluster.run("start", 1)
    equal(minimum(1), NEWEST)


finish()
