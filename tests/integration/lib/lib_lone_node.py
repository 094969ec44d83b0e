"""One node from a configuration of its own, for more workers than scripts/cluster has ports for."""
import contextlib
import socket
import tempfile

import lib
from lib_node import Node

PORTS = 600  # of one node: clients from its first port on, then HTTP, anti-entropy, gossip and peers


def is_free(port):
    with socket.socket() as s, contextlib.suppress(OSError):
        s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        s.bind(("127.0.0.1", port))
        return True
    return False


def free_range():
    for first in range(2000, 7000 - PORTS, PORTS):
        if lib.reserve(first, 1) and all(map(is_free, range(first, first + PORTS))):
            return first
    raise AssertionError(f"no {PORTS} free ports between 2000 and 7000")


class LoneNode(Node):
    """Use it in a with statement. `node` and `cluster` are further lines of these sections."""

    def __init__(self, workers, node="", cluster=""):
        super().__init__(tempfile.mkdtemp(prefix="cw-"), "the node", free_range())
        self.http_port, self.gossip_port = self.port + 297, self.port + 299
        self.write_conf(f"workers = {workers}\nhttp_port = {self.http_port}\nrepair_port = {self.port + 298}\n"
                        f"gossip_port = {self.gossip_port}\npeer_port = {self.port + 300}\ncpu_pin = no\n"
                        f"ready_timeout = 900s\nwatchdog_timeout = 120s\n{node}\n"
                        f"[cluster]\nrequest_timeout = 60s\n{cluster}\n"
                        "[storage]\nsegment_size = 1mb\nmap_size = 64mb")
        self.launch()

    def worker(self, index):
        return lib.Redis(self.port + 1 + index, timeout=lib.PATIENCE_S)
