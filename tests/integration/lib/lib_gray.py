"""Gray failures of nodes on 127.0.0.1: slow or hung disks, packet loss and broken links. Clients lose no packets."""
import contextlib
import ctypes
import os
import shutil
import subprocess
import threading
from collections.abc import Callable, Iterable, Iterator

from lib import ROOT

CLONE_NEWNET = 0x40000000
FIRST_GID = 73000
MAX_NODES = 256
HUNG_MS = 3_600_000
RELAY_HOSTS = "{ 127.0.1.0/24, 127.1.0.0/16 }"  # tests/wan/wan.h; its port has the number of one of node 1
RESET = "reject with tcp reset"
_starting = threading.RLock()  # all threads share the environment and the group ID


class Disks:
    """Delays the syncs of the nodes that were started under starting()."""

    def __init__(self, folder: str) -> None:
        self.folder, self.library = folder, os.path.join(folder, "slow_disk.so")
        source = os.path.join(ROOT, "tests", "integration", "dummy", "slow_disk.c")
        subprocess.run(["cc", "-shared", "-fPIC", "-o", self.library, source], check=True)

    @contextlib.contextmanager
    def starting(self, k: int) -> Iterator[None]:
        with _starting:
            os.environ.update(LD_PRELOAD=self.library, SYNC_DELAY=f"{self.folder}/sync{k}")
            try:
                yield
            finally:
                del os.environ["LD_PRELOAD"], os.environ["SYNC_DELAY"]

    def delay(self, k: int, ms: int) -> None:
        with open(f"{self.folder}/sync.new", "w") as f:
            f.write(str(ms))
        os.replace(f.name, f"{self.folder}/sync{k}")

    def heal(self, k: int) -> None:
        os.unlink(f"{self.folder}/sync{k}")


def nft(script: str) -> None:
    subprocess.run(["nft", "-f", "-"], input=script, text=True, check=True, capture_output=True)


def cluster_ports(front_port: int) -> str:
    """The repair, gossip and peer ports of a node."""
    return f"{front_port + 9999}-{front_port + 10064}"


class Firewall:
    """Moves this thread into a new network namespace, or raises OSError. ports(k) are the peer ports of node k.
    Each node runs under its own group ID, which marks the connections that it opens."""

    def __init__(self, ports: Callable[[int], object]) -> None:
        self.ports = ports
        if not all(map(shutil.which, ("ip", "nft"))) or ctypes.CDLL(None).unshare(CLONE_NEWNET) != 0:
            raise OSError("network faults need root, ip and nft")
        subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
        marks = ", ".join(f"{gid}: {gid}" for gid in range(FIRST_GID, FIRST_GID + MAX_NODES))  # nft has no casts
        try:
            nft("table ip owners { chain c { type filter hook output priority 0; "
                f"ct state new ct mark set meta skgid map {{ {marks} }}; }}; }}")
        except subprocess.CalledProcessError as error:
            raise OSError(f"network faults need connection tracking: {error.stderr.splitlines()[0]}") from error

    @staticmethod
    @contextlib.contextmanager
    def starting(k: int) -> Iterator[None]:
        with _starting:
            before = os.getgid()
            os.setgid(FIRST_GID + k)
            try:
                yield
            finally:
                os.setgid(before)

    def drop(self, k: int, peers: Iterable[int], percent: int = 100, one_way: bool = False,
             action: str = "drop") -> None:
        """Drop packets between node k and the peers, or only those that k sends."""
        share = f"numgen random mod 100 < {percent}" if percent < 100 else ""
        pairs = [pair for peer in peers for pair in ([(k, peer)] if one_way else [(k, peer), (peer, k)])]
        rules, udp_action = ("tcp flags rst accept; ", "reject") if action == RESET else ("", action)
        rules += f"ip saddr {RELAY_HOSTS} accept; ip daddr {RELAY_HOSTS} accept; "
        for a, b in pairs:
            rules += (f"ct mark {FIRST_GID + a} tcp dport {self.ports(b)} {share} {action}; "
                      f"ct mark {FIRST_GID + b} tcp sport {self.ports(a)} {share} {action}; "
                      f"udp sport {self.ports(a)} udp dport {self.ports(b)} {share} {udp_action}; ")
        # The output hook would tell the sender of each loss.
        nft(f"table ip node{k} {{ chain c {{ type filter hook input priority 0; {rules}}}; }}")

    def heal(self, k: int) -> None:
        nft(f"delete table ip node{k}")
