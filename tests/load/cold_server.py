"""A server of scripts/bench cold: its configuration, its loads, and what a load costs it."""
import collections
import contextlib
import itertools
import json
import statistics
import subprocess
import tempfile
import time
from argparse import Namespace
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from backup import TOOL, port
from cold_disk import Evictor, SlowDisk, must
from growth_meter import connect
from lib import Redis, despite_deletions
from linearizable import running
from systems import LOAD, Clockwise, Kvrocks, System, wait_for

Result = dict[str, Any]

KEY_BYTES, VALUE_BYTES = 14, 1000
WRITE_BUFFER_MIB = 16
READ_CACHE_MIB = 10  # a worker's caches of page numbers and of a leader's rows, which have fixed sizes
CLOCKWISE = ("databases=2", "partitions=8", "preload_total=0b", "request_timeout=30s", "flush_age=1s",
             "segment_size=8mb", "change_retention=4mb", f"write_buffer_total={WRITE_BUFFER_MIB}mb")
# A worker of Kvrocks blocks in each disk read, so its default of eight would limit the reads in flight.
KVROCKS = ("--workers", 64, "--rocksdb.block_cache_size", READ_CACHE_MIB, "--rocksdb.max_write_buffer_number", 2,
           "--rocksdb.write_buffer_size", WRITE_BUFFER_MIB // 2,
           "--rocksdb.wal_size_limit_mb", 0, "--rocksdb.wal_ttl_seconds", 0)
PENDING_WORK = {"db0": ("write_buffer_bytes", "flushing_bytes"),
                "db1": ("group_log_unflushed_bytes", "group_flushing_bytes"),
                "kvrocks": ("num_running_flushes", "num_running_compactions")}
UNTIL_STOPPED = ("--seconds", 1_000_000)
CACHED_KEY = ("--keys", 1, "--size", 100)  # without --random, so no other load has it
CACHED_GETS_PER_S, CACHED_SETS_PER_S = 1000, 4


class Server:
    def __init__(self, args: Namespace, disk: SlowDisk, system: System) -> None:
        self.args, self.disk, self.system, self.name = args, disk, system, system.name
        self.database = int(self.name == "db1")
        self.evictor, self.seeds = Evictor(system), itertools.count(1)
        self.keys, self.value_bytes = 0, VALUE_BYTES
        self.fill_rate = self.idle_p99_us = 0.0

    def connect(self) -> Redis:
        connection = connect(self.system)
        connection("SELECT", self.database)
        return connection

    def strings(self) -> tuple[object, ...]:
        """The flags of bench-load for the keys that fill() has written."""
        return "--random", "--keys", self.keys, "--size", self.value_bytes, "--clients", self.args.clients

    def megabytes(self) -> float:
        return self.keys * (KEY_BYTES + self.value_bytes) / 1e6

    @contextlib.contextmanager
    def background(self, *flags: object, wait: bool = False) -> Iterator[Result]:
        """Runs bench-load during the block, or with `wait` to its own end. The result is filled in afterwards."""
        words = [LOAD, "--json", "--database", self.database, "--seed", next(self.seeds), "--timeout", 60000,
                 *(() if wait else UNTIL_STOPPED), *flags, self.system.targets[0]]
        result: Result = {}
        with subprocess.Popen(list(map(str, words)), stdout=subprocess.PIPE, text=True) as child:
            try:
                yield result
                if not wait:
                    child.terminate()
                text = child.communicate()[0]
            finally:
                child.kill()
        if child.returncode != 0 or json.loads(text)["get"]["missing"]:
            raise SystemExit(f"bench: {self.name}: requests have failed or found no key: {text}")
        result.update(json.loads(text))
        result["requests"] = result["get"]["ok"] + result["set"]["ok"]
        result["rate"] = result["requests"] / result["seconds"]

    def load(self, *flags: object) -> Result:
        with self.background(*flags, wait=True) as result:
            return result

    def fill(self, keys: int, value_bytes: int = VALUE_BYTES) -> None:
        self.keys, self.value_bytes = keys, value_bytes
        self.fill_rate = keys / self.load(*self.strings(), "--unique", "--clients", 16, "--repeat", 50,
                                          "--command", "MSET EACH KEY VALUE")["seconds"]

    def flush(self) -> None:
        with self.connect() as connection:
            if isinstance(self.system, Kvrocks):
                connection("FLUSHMEMTABLE")
            wait_for(f"the last flush or merge of {self.name}",
                     lambda: set(map(connection.info("all").get, PENDING_WORK[self.name])) == {"0"}, 600)

    @contextlib.contextmanager
    def cached_gets(self) -> Iterator[Result]:
        """The evictor spares no page, so a second client keeps the key in the write buffer."""
        self.load(*CACHED_KEY, "--unique", "--clients", 1)
        with (self.background(*CACHED_KEY, "--clients", 1, "--rate", CACHED_SETS_PER_S),
              self.background(*CACHED_KEY, "--set", 0, "--rate", CACHED_GETS_PER_S) as result):
            time.sleep(0.05)  # both must have started before they get SIGTERM
            yield result

    def measure_idle(self) -> None:
        with self.cached_gets() as result:
            time.sleep(self.args.seconds / 2)
        self.idle_p99_us = result["get"]["p99_us"]

    def major_faults(self) -> collections.Counter[str]:
        """By the name of the thread. An event loop has that of its program."""
        faults: collections.Counter[str] = collections.Counter()
        for pid in self.system.pids():
            for stat in despite_deletions(lambda: [p.read_text() for p in Path(f"/proc/{pid}/task").glob("*/stat")]):
                name, fields = stat.split("(", 1)[1].rsplit(")", 1)
                faults[name] += int(fields.split()[9])
        return faults

    @contextlib.contextmanager
    def metered(self) -> Iterator[Result]:
        """Measures the block while the evictor runs. The result is filled in afterwards."""
        cost: Result = {}
        faults, cpu = self.major_faults(), self.system.cpu()
        with self.cached_gets() as gets:
            first = len(self.evictor.shares)
            self.disk.counts()
            yield cost
            cost.update(self.disk.counts())
        cost.update(cpu_seconds=self.system.cpu() - cpu, faults=dict(self.major_faults() - faults),
                    cached_share=statistics.mean(self.evictor.shares[first:] or self.evictor.shares[-1:]),
                    p50_us=gets["get"]["p50_us"], p99_us=gets["get"]["p99_us"], max_us=gets["get"]["max_us"],
                    idle_p99_us=self.idle_p99_us, p99_ratio=gets["get"]["p99_us"] / self.idle_p99_us)


@contextlib.contextmanager
def serving(args: Namespace, disk: SlowDisk, name: str, *options: str, nodes: int = 1) -> Iterator[Server]:
    tempfile.tempdir = disk.path
    try:
        system = (Kvrocks(name, *KVROCKS) if name == "kvrocks"
                  else Clockwise(name, nodes, 1, *CLOCKWISE, *options, *args.option))
    finally:
        tempfile.tempdir = None
    with running(system):
        if isinstance(system, Clockwise):
            must(TOOL, "-p", port(system), "wait", "--timeout", "2m")
        if name == "db0":
            with connect(system) as node:  # it would read the data during the first rows
                wait_for("the first scrub", lambda: node.info("antientropy")["verify_passes"] != "0")
        yield Server(args, disk, system)
