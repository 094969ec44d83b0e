#!/usr/bin/env python3
"""The primaries of some keys are far away. Reads still see every acknowledged write, and writes need no fallback."""
import contextlib
import queue
import signal
import socket
import threading
import time

from lib import Cluster, case, equal, eventually, finish, kill

NODES = range(1, 6)
PUBLIC = "127.0.0.2"  # the nodes announce this address, and listen on 127.0.0.1
REPAIR, GOSSIP, PEER = 9999, 10000, 10001
KEYS = [f"{{far}}:{i}" for i in range(4)]
one_way_s = {}  # by peer port


def spawn(function, *args):
    threading.Thread(target=function, args=args, daemon=True).start()


def copy_late(source, sink, port):
    chunks = queue.SimpleQueue()

    def write():
        with contextlib.suppress(OSError):
            for due, chunk in iter(chunks.get, None):
                time.sleep(max(0, due - time.monotonic()))
                sink.sendall(chunk)
            sink.shutdown(socket.SHUT_WR)

    sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    spawn(write)
    with contextlib.suppress(OSError):
        while chunk := source.recv(65536):
            chunks.put((time.monotonic() + one_way_s.get(port, 0), chunk))
    chunks.put(None)


def relay_streams(listener, port):
    while True:
        caller = listener.accept()[0]
        try:
            called = socket.create_connection(("127.0.0.1", port))
        except OSError:
            caller.close()
            continue
        spawn(copy_late, caller, called, port)
        spawn(copy_late, called, caller, port)


def relay_datagrams(ports, port):
    """A datagram leaves from its sender's public port, so that the answer is relayed too."""
    while True:
        packet, (_, sender) = ports[port].recvfrom(65536)
        ports.get(sender, ports[port]).sendto(packet, ("127.0.0.1", port))


class RelayedCluster(Cluster):
    def up(self, nodes, workers, options=()):
        gossip = {self.port(k) + GOSSIP: socket.socket(type=socket.SOCK_DGRAM) for k in NODES}
        for port, datagrams in gossip.items():
            datagrams.bind((PUBLIC, port))
            spawn(relay_datagrams, gossip, port)
        for port in (self.port(k) + offset for k in NODES for offset in (REPAIR, GOSSIP, PEER)):
            spawn(relay_streams, socket.create_server((PUBLIC, port)), port)
        seeds = ", ".join(f"{PUBLIC}:{port}" for port in gossip)
        super().up(nodes, workers, [*options, f"announce={PUBLIC}", f"seeds={seeds}"])


cluster = RelayedCluster(nodes=len(NODES), workers=1, options=["partitions=8", "databases=1", "suspicion_timeout=1m"])
with cluster.redis(1) as explainer:
    explained = explainer("CW.EXPLAIN", KEYS[0])
preference = explained[explained.index(b"preference") + 1]
walk = [int(replica[replica.index(b"name") + 1][len("node"):]) for replica in preference]
primaries, outsider = walk[:3], walk[3]


def total(name):
    return sum(cluster.dump(k, "worker-0")["workers"][0]["counters"][name] for k in NODES)


def move_primaries(round_trip_s):
    one_way_s.update({cluster.port(k) + PEER: round_trip_s / 2 for k in primaries})


def on_all_keys(k, command, *words):
    with cluster.redis(k) as r:
        return r.pipeline([(command, key, *words) for key in KEYS])


@case
def fallbacks_take_writes_while_two_primaries_are_frozen():
    frozen = [cluster.children(k)["worker-0"] for k in primaries[1:]]
    for pid in frozen:
        kill(pid, signal.SIGSTOP)
    try:
        equal(on_all_keys(primaries[0], "SET", "old"), ["OK"] * len(KEYS))
    finally:
        for pid in frozen:
            kill(pid, signal.SIGCONT)


@case
def the_first_reads_over_a_slower_network_ignore_the_copies_of_fallbacks():
    def read_without_failures():
        """None if a stall of the machine has taken a link down, because fallbacks then rightly count."""
        downs = total("peer_link_downs")
        move_primaries(0)
        for k in NODES:
            eventually("all primaries are reached", lambda: isinstance(on_all_keys(k, "CW.GET", "PR", 3)[0], list))
        equal(on_all_keys(primaries[0], "SET", "new"), ["OK"] * len(KEYS))
        move_primaries(0.3)
        values = on_all_keys(outsider, "GET")
        time.sleep(0.2)  # the workers publish their counters
        return values if total("peer_link_downs") == downs else None

    equal(eventually("no link fails", read_without_failures), [b"new"] * len(KEYS))


@case
def far_primaries_take_writes_without_fallbacks():
    def writes_leave_no_hint():
        before = total("hints_stored")
        replies = on_all_keys(outsider, "SET", "far", "W", 3) + on_all_keys(outsider, "GETDEL")
        return replies == ["OK"] * len(KEYS) + [b"far"] * len(KEYS) and total("hints_stored") == before

    move_primaries(0.3)
    eventually("the distance has been measured", writes_leave_no_hint)


finish()
