#!/usr/bin/env python3
"""One of three nodes is neither up nor down: its disk hangs, it loses packets, or its links are broken."""
import contextlib
import select
import sys
import time

import lib_http
from lib import PATIENCE_S, SLOW_WATCHDOG, Error, NoAnswer, background_case, case, equal, eventually, finish, skip
from lib_gray import HUNG_MS, RESET, Disks, Firewall, cluster_ports

NODES = (1, 2, 3)
DATABASES = (0, 1, 2)
SHARDED = 2
KEYS = [f"key{i}" for i in range(16)]

try:
    Firewall(str)
except OSError as error:
    skip("gray failures", error)
    sys.exit(77)


class Gray(lib_http.Cluster):
    """Each has a network namespace, so only the thread that has started it can use it."""

    def __init__(self):
        self.firewall = Firewall(lambda k: cluster_ports(self.port(k)))
        super().__init__(len(NODES), 1, ("partitions=8", "databases=3", SLOW_WATCHDOG))

    def up(self, nodes, workers, options=()):
        self.workers, self.disks = workers, Disks(self.dir)
        self.run("up", "--no-start", "-n", nodes, "-w", workers, "-b", self.base, *(f"--option={o}" for o in options))
        for k in NODES:
            with self.firewall.starting(k), self.disks.starting(k):
                self.run("start", k, "--no-wait")
        self.recovers()
        self.shard(SHARDED, 4)

    def client(self, k, database, *words):
        r = self.redis(k, timeout=PATIENCE_S)
        r("HELLO", 3)
        r("SELECT", database)
        if words:
            r.send(*words)
        return r

    def info(self, k, section):
        with self.redis(k) as r:
            return r.info(section)

    def serves(self, k):
        for database in DATABASES:
            with self.client(k, database) as r:
                for reply in r.pipeline([("INCR", key) for key in KEYS]):
                    if isinstance(reply, Error):
                        raise reply
        return True

    def delivers(self, source, target):
        with self.client(target, 0, "SUBSCRIBE", f"to{target}") as subscriber, self.redis(source) as r:
            subscriber.read()
            r("PUBLISH", f"to{target}", "hello")
            return select.select([subscriber.sock], [], [], 1)[0] and subscriber.read()[-1] == b"hello"

    def master(self, nodes=NODES):
        """The node that all of these name, or None."""
        ports = set()
        for k in nodes:
            with self.redis(k) as r:
                ports.add(int((r("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster") or (0, 0))[1]))
        return next((k for k in NODES if ports == {self.port(k)}), None)

    def says(self, k, status, text, path="/readyz"):
        got = self.get(k, path)
        if got[0] != status or text not in got[1]:
            raise NoAnswer(f"node {k}: {got}")
        return True

    def recovers(self):
        until("all serve and are ready", lambda: all(self.serves(k) and self.says(k, 200, "") for k in NODES))

    def avoids(self, sick, cause, finding):
        well = others(sick)
        until("the others serve", lambda: all(self.serves(k) and self.says(k, 200, finding) for k in well))
        until("it leads nothing", lambda: all(group["role"] != "leader" for group in self.dump(sick)["groups"]))
        until("another node is the master", lambda: self.master(well) in well)
        until("it is not ready", lambda: self.says(sick, 503, finding))
        until("INFO has the cause", lambda: self.info(sick, "clockwise")["degraded"] == cause)
        until("the metric has it",
              lambda: self.metrics(well[0]).sum("member_degraded", member=f"node{sick}", cause=cause))
        until("the status has it", lambda: any((m["name"], m.get("degraded")) == (f"node{sick}", cause)
                                               for m in self.admin(well[0], "status")["members"]))


def others(*nodes):
    return [k for k in NODES if k not in nodes]


def until(what, condition):
    def attempt():
        try:
            return condition()
        except (OSError, Error) as error:
            raise NoAnswer(error) from error
    return eventually(what, attempt)


def is_closed(client):
    """Only pushes may come before the end."""
    deadline = time.monotonic() + PATIENCE_S
    with contextlib.suppress(ConnectionError):
        while client.read()[0] == b"invalidate" and time.monotonic() < deadline:
            pass
        return False
    return True


def blocked(cluster, k, database, *words):
    """A client that waits at the leader. A stall of the machine can make the command fail before that."""
    def attempt():
        r = cluster.client(k, database)
        number = r("CLIENT", "ID")
        r.send(*words)
        with cluster.redis(k) as admin:
            while not select.select([r.sock], [], [], 0.02)[0]:
                if b" flags=b " in admin("CLIENT", "LIST", "ID", number):
                    return r
        raise NoAnswer(r.read_inner())
    return until(f"{words[0]} waits", attempt)


@background_case
def a_node_with_a_hung_disk_is_avoided_until_it_recovers():
    cluster = Gray()
    sick = until("one master", cluster.master)
    cluster.disks.delay(sick, HUNG_MS)
    cluster.avoids(sick, "disk", f"node{sick} has a hung or slow disk")
    cluster.disks.heal(sick)
    cluster.recovers()

    # No node is worse than the others now, but none can write.
    for k in NODES:
        cluster.disks.delay(k, HUNG_MS)
    with cluster.client(1, 0, "SET", "hangs", 1):
        until("no node is ready", lambda: all(cluster.says(k, 503, "UNAVAILABLE") for k in NODES))


@background_case
def a_node_that_loses_packets_is_avoided_until_it_recovers():
    cluster = Gray()
    sick = until("one master", cluster.master)
    cluster.firewall.drop(sick, others(sick), percent=8)
    cluster.avoids(sick, "network", f"node{sick} loses or delays packets")
    cluster.firewall.heal(sick)
    cluster.recovers()


@background_case
def every_node_serves_despite_a_broken_link():
    cluster = Gray()
    for one_way in (False, True):
        a = until("one master", cluster.master)
        b, third = others(a)
        cluster.firewall.drop(a, [b], one_way=one_way)
        finding = f"the link between node{min(a, b)} and node{max(a, b)} is broken"
        until("all name the link", lambda: all(cluster.says(k, 200, finding) for k in NODES))
        cluster.recovers()
        until("all name the third node", lambda: cluster.master() == third)
        until("published messages go around it", lambda: cluster.delivers(a, b) and cluster.delivers(b, a))
        cluster.firewall.heal(a)


def cut_off_master(cluster, action):
    cut = until("one master", cluster.master)
    holder, waiter = (cluster.retry(cut, 1, "CW.LEASE", "GRANT", HUNG_MS) for _ in range(2))
    cluster.retry(cut, 1, "CW.LOCK", action, holder)
    leaving = {words: blocked(cluster, cut, *words) for words in (
        (1, "BLPOP", "list", 0), (1, "XREAD", "BLOCK", 0, "STREAMS", "stream", "$"),
        (1, "CW.LOCK", action, waiter, "WAIT", 0),
        (1, "CW.CHANGES", cluster.retry(cut, 1, "CW.REVISION"), "MATCH", "none", "BLOCK", 0),
        (SHARDED, "BLPOP", "list", 0), (SHARDED, "BLPOP", *"abcdef", 0))}
    for words in ((0, "SUBSCRIBE", "news"), (1, "CLIENT", "TRACKING", "ON"), (0, "CLIENT", "TRACKING", "ON", "BCAST")):
        leaving[words] = cluster.client(cut, *words)
        leaving[words].read()
    idle, other = cluster.client(cut, 1), others(cut)[0]
    cluster.firewall.drop(cut, others(cut), action=action)
    staying = blocked(cluster, other, 1, "BLPOP", "other", 0)

    equal([words for words, client in leaving.items() if not is_closed(client)], [])
    equal(idle("PING"), "PONG")
    paths = ("/readyz", "/readyz/1")
    until("it is not ready", lambda: all(cluster.says(cut, 503, "UNAVAILABLE", path) for path in paths))
    until("the others are", lambda: all(cluster.says(other, 200, "DEGRADED", path) for path in paths))
    equal([cluster.get(other, f"/readyz/{name}")[0] for name in (3, 16, -1, "")], [503, 404, 404, 404])
    cluster.retry(other, 1, "RPUSH", "other", "job")
    try:
        equal(staying.read(), [b"other", b"job"])
    except ConnectionError:  # the machine has stalled the last other voter
        assert "this node is cut off from" in cluster.log(other) and "quorum lost" in cluster.log(other)
    cluster.firewall.heal(cut)


@case
def a_node_that_is_cut_off_disconnects_only_the_clients_that_wait():
    cluster = Gray()
    cut_off_master(cluster, RESET)
    cluster.recovers()
    cluster.retry(1, 1, "DEL", "other")
    cut_off_master(cluster, "reject")


finish()
