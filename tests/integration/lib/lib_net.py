"""Nodes in network namespaces of their own, one half behind one bridge and one behind another, for tests that take
the link between the bridges down, or that of a node. Needs root; namespaces and processes are removed at the end."""
import atexit
import contextlib
import ctypes
import json
import os
import re
import shutil
import subprocess
import tempfile

import lib_node
from lib import BUILD, Redis, eventually

NODES = 4
PASSWORD = "cart-password"
CLONE_NEWNET = 0x40000000
TAG = f"cw{os.getpid()}"
libc = ctypes.CDLL(None, use_errno=True)


def ip(*words):
    subprocess.run(["ip", *words], check=True, capture_output=True, text=True)


def enter(name):
    fd = os.open(name, os.O_RDONLY)
    try:
        if libc.setns(fd, CLONE_NEWNET) != 0:
            raise OSError(ctypes.get_errno(), "setns")
    finally:
        os.close(fd)


@contextlib.contextmanager
def inside(k):
    """This thread is in the namespace of a node meanwhile, and the processes that it starts stay there."""
    home = os.open("/proc/thread-self/ns/net", os.O_RDONLY)
    try:
        enter(f"/var/run/netns/{TAG}-{k}")
        yield
    finally:
        if libc.setns(home, CLONE_NEWNET) != 0:
            os._exit(70)  # no test may go on in a wrong namespace
        os.close(home)


class Net:
    """A namespace for each node, and a hub with two bridges and one link between them."""

    def __init__(self, nodes=NODES):
        self.names = []
        atexit.register(self.remove)
        self.hub = self.add("hub")
        for side in "ab":
            ip("-n", self.hub, "link", "add", f"br{side}", "type", "bridge")
            ip("-n", self.hub, "link", "set", f"br{side}", "up")
        ip("-n", self.hub, "link", "add", "name", "xa", "type", "veth", "peer", "name", "xb")
        for side in "ab":
            self.plug(f"x{side}", side)
        for k in range(1, nodes + 1):
            name = self.add(str(k))
            ip("-n", name, "link", "set", "lo", "up")
            ip("-n", name, "link", "add", "eth0", "type", "veth", "peer", "name", f"p{k}", "netns", self.hub)
            ip("-n", name, "addr", "add", f"{address(k)}/24", "dev", "eth0")
            ip("-n", name, "link", "set", "eth0", "up")
            self.plug(f"p{k}", "a" if k <= nodes // 2 else "b")

    def add(self, what):
        name = f"{TAG}-{what}"
        self.names.append(name)
        ip("netns", "add", name)
        return name

    def plug(self, port, side):
        ip("-n", self.hub, "link", "set", port, "master", f"br{side}")
        ip("-n", self.hub, "link", "set", port, "up")

    def link(self, state):
        """up or down: between the two halves."""
        ip("-n", self.hub, "link", "set", "xa", state)

    def link_of(self, k, state):
        """up or down: between a node and all others."""
        ip("-n", self.hub, "link", "set", f"p{k}", state)

    def remove(self):
        for name in self.names:
            subprocess.run(["ip", "netns", "del", name], capture_output=True)


def address(k):
    return f"10.99.77.{k}"


class Node(lib_node.Node):
    def __init__(self, k, directory, cluster):
        super().__init__(os.path.join(directory, str(k)), f"node{k}", 7379)
        self.k = k
        seeds = ", ".join(f"{address(i)}:{self.gossip_port}" for i in range(1, NODES + 1))
        self.write_conf(f"name = {self.name}\nworkers = 2\ncpu_pin = no\nbind = {address(k)}\n"
                        f"[cluster]\nname = apart\nseeds = {seeds}\nsecret = between-nodes\nn = 3\nr = 2\nw = 2\n"
                        f"request_timeout = 10s\n{cluster}[security]\nrequirepass = {PASSWORD}")
        self.launch(wrapper=["ip", "netns", "exec", f"{TAG}-{k}"])

    def connect(self, host=None, timeout=60):
        """A connection from inside the node's namespace, as of a client on its side. The host is always its own."""
        with inside(self.k):
            r = Redis(self.port, timeout, address(self.k))
        r("HELLO", "3", "AUTH", "default", PASSWORD)
        return r


def possible():
    """None, or why there can be no partition here."""
    if os.getuid() != 0:
        return "not root, no network namespaces"
    if shutil.which("ip") is None:
        return "no ip(8)"
    try:
        ip("netns", "add", f"{TAG}-try")
        ip("-n", f"{TAG}-try", "link", "add", "br0", "type", "bridge")
        ip("-n", f"{TAG}-try", "link", "add", "name", "va", "type", "veth", "peer", "name", "vb")
    except subprocess.CalledProcessError as error:
        return error.stderr.strip()
    finally:
        subprocess.run(["ip", "netns", "del", f"{TAG}-try"], capture_output=True)
    return None


def start(cluster=""):
    """Net and {number: Node}, all in touch; `cluster`: more lines of that section. Both end with the process."""
    directory = tempfile.mkdtemp(prefix="cw-net-")
    net, nodes = Net(), {}

    def clean():
        for node in nodes.values():
            node.kill()
        shutil.rmtree(directory, ignore_errors=True)

    atexit.register(clean)
    for number in range(1, NODES + 1):
        nodes[number] = Node(number, directory, cluster)
    eventually("a ring of four", lambda: together(nodes))
    return net, nodes


def together(nodes):
    infos = [node.info() for node in nodes.values()]
    return all(i.get("ring_ready") == "1" and i.get("ring_members_alive") == str(NODES) for i in infos)


def per_worker(name, nodes):
    """A counter of each worker of these nodes, as last published."""
    dumps = (subprocess.check_output([os.path.join(BUILD, "clockwise-shmdump"), node.run_dir, "--json"])
             for node in nodes)
    return [worker["counters"][name] for dump in dumps for worker in json.loads(dump)["workers"]]


def total(name, nodes):
    return sum(per_worker(name, nodes))


def received_bytes(nodes):
    """All that these nodes' workers have received from others by now. Each publishes its counter with a delay, and
    heartbeats keep raising it."""
    stale = per_worker("peer_bytes_in", nodes)
    eventually("each worker has published its counters",
               lambda: all(new > old for new, old in zip(per_worker("peer_bytes_in", nodes), stale)))
    return total("peer_bytes_in", nodes)


def peer_sockets(node, other, port="dport"):
    """The bytes that each open connection from a worker of `node` to one of `other` has received, by its addresses.
    With "sport", those that `other` has opened."""
    first = node.gossip_port + 1
    text = subprocess.check_output(["ss", "-N", f"{TAG}-{node.k}", "-tinHO", "state", "established",
                                    f"dst {address(other)} {port} >= :{first} {port} <= :{first + 1}"], text=True)
    return {ends: int(n) for ends, n in re.findall(r"(\S+:\d+ +\S+:\d+) .*bytes_received:(\d+)", text)}


def cut(net, nodes):
    """Part the halves. A suspect node still gets writes while its connection lasts, and their outcome is unknown."""
    net.link("down")
    eventually("both sides know", lambda: all(node.info().get("ring_members_alive") == "2" for node in nodes.values()))
    eventually("no write waits in an old connection",
               lambda: total("peer_links_ready", nodes.values()) == 2 * len(nodes))
    eventually("nor in one that was opened on demand",
               lambda: not any(peer_sockets(nodes[a], b) or peer_sockets(nodes[b], a) for a in (1, 2) for b in (3, 4)))
