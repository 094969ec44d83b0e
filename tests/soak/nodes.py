"""The nodes of a run: a cluster of tests/integration/lib/lib.py whose nodes are started without waiting for them, and are
in network namespaces of their own where they are to be cut off from each other."""
import contextlib
import json
import os
import re
import subprocess

import lib_net
from lib import BUILD, CRASH, PATIENCE_S, Cluster, Error, Redis, alive
from lib_gray import Disks, Firewall, cluster_ports

PASSWORD = "soak-password"
SECRET = "soak-between-nodes"
INFO_S = 3
ROUND_TRIP = "80ms"  # between data centres
SPARE = 30  # new nodes that one run can add
# Beside what the user says. Repair looks for differences often: a run is short. A split is slow, so that faults hit it.
OPTIONS = (f"requirepass={PASSWORD}", f"secret={SECRET}", "repair_interval=5s", "split_bandwidth=1mb")
# A process that was stopped for long is put down by its supervisor, with a signal that else means a crash.
PUT_DOWN = re.compile(r"\(pid (\d+)\) (?:does not answer|was not ready in time)")


class Nodes(Cluster):
    def __init__(self, nodes, workers, options, cut, datacenters):
        """`nodes` counts those of one data centre. A single data centre has no name."""
        self.ring_size = nodes
        nodes *= datacenters
        self.datacenter_of = {k: f"dc{(k - 1) // self.ring_size + 1}" if datacenters > 1 else ""
                              for k in range(1, nodes + 1)}
        self.net = lib_net.Net(nodes + SPARE) if cut else None
        self.firewall, self.no_firewall = None, "--cut has its own network"
        try:
            self.firewall = None if cut else Firewall(lambda k: cluster_ports(self.port(k)))
        except OSError as error:
            self.no_firewall = str(error)
        self.members = list(range(1, nodes + 1))  # replaced nodes stay here until they have exited
        super().__init__(nodes, workers, options, spare=SPARE, datacenters=datacenters if datacenters > 1 else 0,
                         delay=ROUND_TRIP)

    def up(self, nodes, workers, options=()):
        self.workers, self.disks = workers, Disks(self.dir)
        words = ["up", "--no-start", "-n", nodes, "-w", workers, "-b", self.base, *self.wan]
        for option in (*OPTIONS, *(self.addresses(nodes) if self.net else ()), *options):
            words += ["-o", option]
        self.run(*words)
        for k in self.numbers():
            self.start(k)

    def destroy(self):
        """At once: nodes whose processes are stopped would not end in an orderly way."""
        for k in self.all_numbers():
            self.kill_rest(k)
        super().destroy()

    def kill_rest(self, k):
        """Kill the processes that are left of a node. scripts/cluster fails if there are none."""
        with contextlib.suppress(Exception):
            self.run("kill", k)

    def addresses(self, nodes):
        """Options of nodes that are not on one host; a client is on that of its node, and uses the loopback."""
        seeds = ", ".join(f"{lib_net.address(k)}:{self.port(k) + 10000}" for k in range(1, nodes + 1))
        return "bind=0.0.0.0", f"announce={lib_net.address('{k}')}", f"seeds={seeds}"

    def numbers(self):
        return self.members

    def rings(self):
        """The members of each data centre, by its name."""
        members = self.members
        return {name: [k for k in members if self.datacenter_of[k] == name]
                for name in sorted({self.datacenter_of[k] for k in members})}

    def ring_of(self, k):
        return self.rings()[self.datacenter_of[k]]

    def all_numbers(self):
        """Also those of the nodes that have been replaced."""
        return range(1, self.added + 1)

    def spare(self):
        return self.count + SPARE - self.added

    def add(self, beside):
        """Start a new node outside the ring, in the data centre of another. Return its number."""
        name = self.datacenter_of[self.added + 1] = self.datacenter_of[beside]
        host = lib_net.address if self.net else lambda _: "127.0.0.1"
        seeds = ", ".join(f"{host(k)}:{self.port(k) + 10000}" for k in self.ring_of(beside))
        with self.starting(self.added + 1):
            self.run("add", "-o", f"seeds={seeds}", *(("--datacenter", name) if name else ()))
        return self.added

    def has_exited(self, k):
        """Has the node shut down because it is no longer in the ring?"""
        return not alive(self.supervisor(k)) and re.search(
            "has left the ring and handed off|its node ID cannot be reused", self.log(k)) is not None

    def place(self, k):
        """Where a node and its clients are."""
        return lib_net.inside(k) if self.net else contextlib.nullcontext()

    @contextlib.contextmanager
    def starting(self, k):
        marked = self.firewall.starting(k) if self.firewall else contextlib.nullcontext()
        with self.place(k), self.disks.starting(k), marked:
            yield

    def start(self, k):
        with self.starting(k):
            self.run("start", k, "--no-wait")

    def connect(self, k, timeout):
        with self.place(k):
            connection = Redis(self.port(k), timeout=timeout)
        try:
            connection("HELLO", "3", "AUTH", "default", PASSWORD)
        except BaseException:
            connection.close()
            raise
        return connection

    def info(self, k, section="clockwise"):
        """A section of INFO; nothing if the node does not answer."""
        try:
            with self.connect(k, INFO_S) as connection:
                return connection.info(section)
        except (OSError, Error):
            return {}

    def is_whole(self, k):
        """Has every vnode of the node all that it should have?"""
        try:
            workers = self.dump(k, *(f"worker-{i}" for i in range(self.workers)))["workers"]
        except AssertionError:
            return False
        return len(workers) == self.workers and not any(w["counters"]["store_not_whole"] for w in workers)

    def administer(self, k, *words):
        """What a node answers to a command about the ring; an exception if it refuses or does not answer."""
        with self.connect(k, INFO_S) as connection:
            answer = connection("CW.CLUSTER", *words, "JSON")
        if isinstance(answer, Error):
            raise answer
        return json.loads(answer.removeprefix(b"txt:"))

    def is_settled(self, k):
        """Does the node know of no change of the ring that is under way?"""
        try:
            return not self.administer(k, "status")["changing"]
        except (OSError, Error):
            return False

    def is_calm(self):
        return all(self.is_calm_around(ring[0]) for ring in self.rings().values())

    def is_calm_around(self, k):
        """Do all in k's data centre know that all are there, and does nobody owe anybody anything?"""
        ring = self.ring_of(k)
        wanted = {"ring_ready": "1", "ring_members_alive": str(self.ring_size), "hints_pending": "0"}
        return (len(ring) == self.ring_size and all(wanted.items() <= self.info(member).items() for member in ring) and
                all(self.is_whole(member) and self.is_settled(member) for member in ring) and self.passes_wait(ring[0]))

    def passes_wait(self, k):
        """Does `clockwise wait` allow the loss of a node? It also waits for the members of the Raft groups."""
        return self.run_tool("wait", "--timeout", INFO_S, at=k).returncode == 0

    def run_tool(self, *words, at=None):
        k = at or self.members[0]
        command = [os.path.join(BUILD, "clockwise"), "-p", str(self.port(k)), *map(str, words)]
        with self.place(k):
            return subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_S,
                                  env={**os.environ, "CLOCKWISE_PASSWORD": PASSWORD})

    def crashes(self, k):
        """Lines of a node's log that tell of a process that ended by a mistake of its own."""
        log = self.log(k)
        put_down = set(PUT_DOWN.findall(log))
        lines = [match.group() for match in CRASH.finditer(log)]
        return [line for line in lines if not put_down & set(re.findall(r"\(pid (\d+)\)", line))]


def replicas(explained):
    """A line for each node of a key's preference list, of what CW.EXPLAIN says."""
    lines = []
    for node in explained[b"preference"]:
        version = node.get(b"version") or {}
        lines.append(b"%b (%b, %b) answers %b: %d siblings, digest %b, %b; hints for it: %d" % (
            node[b"name"], node[b"role"], node[b"state"], node[b"answer"], version.get(b"siblings", 0),
            version.get(b"digest", b"-"), version.get(b"standing", b"-"), node[b"hinted"]))
    return [line.decode() for line in lines]
