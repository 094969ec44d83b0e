"""Clusters whose data directories are small file systems."""
import contextlib
import ctypes
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator, Sequence

from lib import Cluster, skip
from lib_failover import OPTIONS

CLONE_NEWNS = 0x20000
DISK = int(os.environ.get("DISK_MIB", 64)) << 20
SMALL = [*OPTIONS, f"segment_size={DISK >> 24}mb"]  # the journal of database 0 takes two segments


def require_mounts() -> None:
    """Enter a mount namespace of its own, so that nothing stays mounted whatever happens."""
    if ctypes.CDLL(None).unshare(CLONE_NEWNS) != 0 or subprocess.run(["mount", "--make-rprivate", "/"]).returncode != 0:
        skip("a full disk", "it takes root to mount a small disk")
        sys.exit(77)


def take_last_byte(data_dir: str) -> None:
    """Fill the disk as another program would."""
    with open(os.path.join(data_dir, "ballast"), "ab", buffering=0) as f, contextlib.suppress(OSError):
        while True:
            f.write(bytes(1 << 20))


@contextlib.contextmanager
def cluster_with_small_disks(nodes: int, small: Sequence[int], options: Sequence[str] = (),
                             size: int = DISK) -> Iterator[Cluster]:
    cluster = Cluster(nodes=nodes, workers=1, options=[*SMALL, *options])
    mounted = []
    try:
        cluster.run("down")
        for k in range(1, nodes + 1):
            shutil.rmtree(cluster.data_dir(k))
            os.mkdir(cluster.data_dir(k), 0o700)
        for k in small:
            subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={size},mode=700", "small", cluster.data_dir(k)],
                           check=True)
            mounted.append(cluster.data_dir(k))
        cluster.up(nodes, 1, [*SMALL, *options])
        yield cluster
    finally:
        for path in mounted:
            subprocess.run(["umount", "--lazy", path], check=True)
        cluster.destroy()
