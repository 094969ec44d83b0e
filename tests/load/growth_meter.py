"""What a load of scripts/bench growth costs a server: CPU time, I/O, memory and files."""
import contextlib
import fnmatch
import os
import threading
import time
from pathlib import Path

from lib import Redis, despite_deletions
from lib_evict import evict_files
from peers import QUIET_S, is_flushed
from systems import Clockwise, Kvrocks, System, wait_for

SAMPLE_S = 0.1
POLL_S = 0.5
BUSY_BYTES, BUSY_CPU_S = 256 << 10, 0.05  # in one poll
GROUP_QUIET_S = 12  # a linearizable database flushes after ten idle seconds
DRAIN_S = 3600


class Meter:
    """Measures a `with` block, and leaves the figures in `cost`."""

    def __init__(self, system: System) -> None:
        self.system, self.memory = system, 0
        self.cost: dict[str, float] = {}
        self.done, self.sampler = threading.Event(), threading.Thread(target=self.sample)

    def counters(self) -> dict[str, float]:
        io = self.system.io()
        return {"cpu_seconds": self.system.cpu(), "written_bytes": self.system.written(),
                "write_call_bytes": io["wchar"], "read_bytes": io["read_bytes"]}

    def sample(self) -> None:
        # A child that Valkey has forked shares its parent's pages, which must not count twice.
        pids = [child.pid for child in self.system.children] or list(self.system.pids())
        while True:
            self.memory = max(self.memory, anonymous_memory(pids))
            if self.done.wait(SAMPLE_S):
                return

    def __enter__(self) -> "Meter":
        self.before = self.counters()
        self.sampler.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.done.set()
        self.sampler.join()
        self.cost = {name: count - self.before[name] for name, count in self.counters().items()}
        self.cost.update(memory_bytes=self.memory, file_bytes=file_bytes(self.system, "*"),
                         row_file_bytes=file_bytes(self.system, row_files(self.system)))


def anonymous_memory(pids: list[int]) -> int:
    """Shared memory counts once. System.memory() would walk the page tables of all mapped files at each sample."""
    private = shared = 0
    for pid in pids:
        with contextlib.suppress(OSError, KeyError), open(f"/proc/{pid}/status") as f:
            kib = {line.split()[0]: int(line.split()[1]) for line in f if line.startswith("Rss")}
            private, shared = private + kib["RssAnon:"], max(shared, kib["RssShmem:"])
    return (private + shared) * 1024


def row_files(system: System) -> str:
    """Valkey has only its append-only files."""
    return "data.mdb" if isinstance(system, Clockwise) else "*.sst" if isinstance(system, Kvrocks) else "appendonly.*"


def file_bytes(system: System, pattern: str) -> int:
    total = 0
    for folder, _, names in os.walk(system.dir):
        for name in fnmatch.filter(names, pattern):
            with contextlib.suppress(FileNotFoundError):
                total += Path(folder, name).stat().st_blocks * 512
    return total


def connect(system: System) -> Redis:
    return Redis(int(system.targets[0].split(":")[1]))


def drain(system: System, linearizable: bool = False, quiet_s: float | None = None) -> None:
    """Wait for the flushes and merges that a load has deferred. `quiet_s` is for a short flush_age."""
    if isinstance(system, Kvrocks):
        with connect(system) as server:
            server("FLUSHMEMTABLE")  # RocksDB never flushes by age
    written, cpu, busy_at = system.written(), system.cpu(), time.monotonic()

    def is_quiet() -> bool:
        nonlocal written, cpu, busy_at
        last_written, last_cpu = written, cpu
        written, cpu = system.written(), system.cpu()
        if written - last_written > BUSY_BYTES or cpu - last_cpu > BUSY_CPU_S or not is_flushed(system):
            busy_at = time.monotonic()
        return time.monotonic() > busy_at + (quiet_s or (GROUP_QUIET_S if linearizable else QUIET_S))
    wait_for(f"the last flush or merge of {system.name}", is_quiet, DRAIN_S, POLL_S)


def evict_rows(system: System) -> None:
    if isinstance(system, Kvrocks):
        with connect(system) as server:
            server("FLUSHBLOCKCACHE")
    evict_files(system.pids(), system.dir, row_files(system))


def cache_rows(system: System) -> None:
    buffer = bytearray(1 << 20)
    for path in despite_deletions(lambda: list(Path(system.dir).rglob(row_files(system)))):
        with contextlib.suppress(FileNotFoundError), open(path, "rb", buffering=0) as f:
            # Readahead may create large folios, and a later write of one page would count as the whole folio.
            os.posix_fadvise(f.fileno(), 0, 0, os.POSIX_FADV_RANDOM)
            while f.readinto(buffer):
                pass
