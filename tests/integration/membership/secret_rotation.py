#!/usr/bin/env python3
"""The cluster secret is rotated as docs/security.md describes it, with TLS between the nodes."""
import atexit
import json
import os
import re
import shutil
import signal
import subprocess
import tempfile
import threading

from lib import ROOT, Cluster, Error, case, equal, eventually, finish, kill

OLD, NEW = "the-old-secret", "the-new-secret"
NODES = (1, 2, 3)

CERTS = tempfile.mkdtemp(prefix="cw-tls-")
atexit.register(shutil.rmtree, CERTS, ignore_errors=True)
subprocess.run([os.path.join(ROOT, "tests", "certificates"), CERTS], check=True)

cluster = Cluster(nodes=3, workers=1, options=[
    "partitions=8", f"secret={OLD}", "tls_cluster=yes", f"tls_cert={CERTS}/node.crt", f"tls_key={CERTS}/node.key",
    f"tls_ca={CERTS}/ca.crt", "probe_interval=100ms", "suspicion_timeout=30s", "quorum_patience=30s",
    "request_timeout=30s", "repair_interval=500ms"])


def reload(k: int, secret: str, alternate: str) -> None:
    path = os.path.join(cluster.dir, str(k), "node.conf")
    with open(path) as f:
        text = re.sub(r"(?m)^secret\w* *=.*\n", "", f.read())
    with open(path, "w") as f:
        f.write(text.replace("[cluster]\n", f"[cluster]\nsecret = {secret}\nsecret_alternate = {alternate}\n"))
    known = len(cluster.log(k))
    kill(cluster.supervisor(k), signal.SIGHUP)
    eventually(f"node {k} reloads", lambda: re.search(r"worker.*configuration reloaded", cluster.log(k)[known:]))


def restart(k: int, secret: str, alternate: str, *words: str) -> None:
    cluster.run("stop", k)
    path = os.path.join(cluster.dir, "cluster.json")
    with open(path) as f:
        settings = json.load(f)
    settings["added"] = {str(k): [f"secret={secret}", f"secret_alternate={alternate}"]}
    with open(path, "w") as f:
        json.dump(settings, f)
    cluster.run("start", k, *words)


def counter(k: int, segment: str, name: str) -> int:
    return int(cluster.dump(k, segment)[segment]["counters"][name])


def gossips_without_the_alternate(k: int) -> bool:
    """Does the node receive a run of packets, none of them under its alternate secret?"""
    alternate, received = counter(k, "gossip", "gossip_alternate_secret"), counter(k, "gossip", "gossip_received")
    eventually(f"node {k} receives gossip", lambda: counter(k, "gossip", "gossip_received") >= received + 10)
    return counter(k, "gossip", "gossip_alternate_secret") == alternate


def links_work(k: int) -> None:
    def written() -> bool:
        with cluster.redis(k, timeout=60) as r:
            return not isinstance(r.pipeline([("CW.PUT", "everywhere", "v", "PW", 3)])[0], Error)

    eventually("a write reaches all three nodes", written)
    eventually("anti-entropy reaches a peer", lambda: counter(k, "repair", "repair_agreements") > 0, seconds=240)


class Load(threading.Thread):
    def __init__(self, k: int, db: int) -> None:
        super().__init__(daemon=True)
        self.k, self.db, self.count = k, db, 0
        self.failure: Exception | None = None
        self.stopping = threading.Event()
        self.start()

    def run(self) -> None:
        try:
            with cluster.redis(self.k, timeout=60) as r:
                r("SELECT", self.db)
                while not self.stopping.wait(0.002):
                    key = f"key:{self.k}:{self.count}"
                    equal(r("SET", key, self.count), "OK")
                    equal(r("GET", key), b"%d" % self.count)
                    self.count += 1
        except Exception as error:  # the main thread reports it
            self.failure = error

    def goes_on(self) -> None:
        count = self.count
        eventually("requests go on", lambda: self.failure or self.count >= count + 3)
        equal(self.failure, None, f"database {self.db} at node {self.k}:")


@case
def three_reloads_rotate_the_secret_without_a_failed_request() -> None:
    with cluster.redis(2, timeout=60) as r:
        eventually("database 1 has a leader", lambda: r.pipeline([("SELECT", 1), ("SET", "k", "v")]) == ["OK", "OK"])
    loads = [Load(1, 0), Load(2, 1), Load(3, 0)]
    try:
        for secret, alternate in ((OLD, NEW), (NEW, OLD), (NEW, "")):
            for k in NODES:
                reload(k, secret, alternate)
                for load in loads:
                    load.goes_on()
                if (secret, alternate, k) == (NEW, OLD, 1):
                    eventually("node 2 accepts the new secret", lambda: counter(2, "gossip", "gossip_alternate_secret"))
            for k in NODES:
                eventually(f"node {k} hears only one secret", lambda: gossips_without_the_alternate(k))
    finally:
        for load in loads:
            load.stopping.set()
            load.join()
    equal([load.failure for load in loads], [None] * 3)


@case
def commands_neither_show_nor_set_a_secret() -> None:
    reload(1, NEW, OLD)
    with cluster.redis(1) as r:
        shown = repr(r("CONFIG", "GET", "*"))
        assert OLD not in shown and NEW not in shown, shown
        for key in ("secret", "secret_alternate", "cluster.secret", "secret_file"):
            assert isinstance(r.pipeline([("CONFIG", "SET", key, "/x")])[0], Error), key


@case
def new_links_come_up_between_nodes_that_use_different_secrets() -> None:
    reload(2, NEW, OLD)
    restart(3, OLD, NEW)
    links_work(3)


@case
def the_old_secret_is_refused_afterwards() -> None:
    for k in (1, 2):
        reload(k, NEW, "")
        denied = counter(k, "gossip", "gossip_denied")
        eventually(f"node {k} refuses gossip", lambda: counter(k, "gossip", "gossip_denied") > denied)
    known = len(cluster.log(3))
    restart(3, OLD, "", "--no-wait")
    eventually("a peer link is refused", lambda: re.search(r"worker.* failed: .*secret", cluster.log(3)[known:]))
    with cluster.redis(1) as r:
        assert isinstance(r.pipeline([("CW.PUT", "everywhere", "v", "PW", 3, "TIMEOUT", 200)])[0], Error)


@case
def a_reload_lets_a_node_with_the_wrong_secret_back_in() -> None:
    reload(3, NEW, "")
    links_work(3)


finish()
