"""Runs the loads of one family on all its servers, and measures each."""
import contextlib
import re
import signal
import statistics
import subprocess
import time
from argparse import Namespace
from collections.abc import Iterator
from functools import cache
from typing import Any

from linearizable import running
from sweep.play import PARTS, Play
from sweep.servers import CLOCKWISE, FLUSH_MS, Mark, Server, Wrong, measure_idle, settle
from sweep.table import DATA, READ, WRITE, Family, Load, Words

# A load ends early after so much CPU time.
CUT_S = {READ: 0.5, WRITE: 3, DATA: 100}
KVROCKS_CUT_S = {READ: 0.1, WRITE: 0.05, DATA: 100}

Row = dict[str, Any]


@contextlib.contextmanager
def profiled(server: Server, load: Load, phase: str) -> Iterator[None]:
    name = re.sub(r"\W+", "-", f"{server.family.name} {load.name} {server.name} {phase}")
    perf = subprocess.Popen(["perf", "record", "-q", "-e", "cpu-clock", "-F", "4000", "-g", "-p",
                             ",".join(map(str, server.pids())), "-o", f"{server.args.profile}/{name}.data"],
                            stderr=subprocess.DEVNULL)
    time.sleep(1)
    try:
        yield
    finally:
        perf.send_signal(signal.SIGINT)
        perf.wait()


class Measurement:
    """Of one load in one phase: data, new or files. Valkey goes first, because it gives the expected replies."""

    def __init__(self, load: Load, words: Words, phase: str, scale: float) -> None:
        self.load, self.words, self.phase = load, words, phase
        self.requests = words.requests(load, load.count if load.kind == DATA else max(1, int(load.count * scale)))
        self.results: dict[str, Row] = {}
        self.unfinished: dict[Server, tuple[Mark, dict[str, int]]] = {}  # their counts before the load
        self.expected: dict[int, tuple[int, int]] = {}

    def compare(self, server: Server, play: Play, sent: int) -> None:
        if server.name == "valkey":
            self.expected = play.totals
        elif not server.diverged and "?" not in self.load.flags and sent in self.expected:
            ours, theirs = play.totals[sent], self.expected[sent]
            only_counts = "~" in self.load.flags or server.name == "kvrocks"
            if ours[0] != theirs[0] or (ours != theirs and not only_counts):
                raise Wrong(f"{ours[0]} values that differ from Valkey's {theirs[0]}")
        server.diverged |= self.load.kind == WRITE and sent < len(self.requests)

    def finish(self, server: Server) -> None:
        (mark, before), result = self.unfinished.pop(server), self.results[server.name]
        result["us"] = server.since(mark) / result["sent"] * 1e6
        after = server.io()
        for name, counter in (("written", "wchar"), ("read", "read_bytes")):
            result[name] = (after[counter] - before[counter]) // result["sent"]

    def send(self, server: Server, stack: contextlib.ExitStack) -> None:
        load, tenth = self.load, len(self.requests) // 10
        limit_s = (KVROCKS_CUT_S if server.name == "kvrocks" else CUT_S)[load.kind]
        if self.phase != "files":
            server.control.call("SET", "ready", "1")  # an idle database would flush its rows
        if load.kind != DATA:
            server.read_files()
        if load.kind != DATA and server.args.profile and server.name in CLOCKWISE:
            stack.enter_context(profiled(server, load, self.phase))
        if load.kind == READ and tenth > 0 and "listeners" not in load.options:
            with contextlib.closing(Play(server, load, self.words, self.requests[-tenth:])) as warm_up:
                warm_up.run(limit_s / 5)
        play = stack.enter_context(contextlib.closing(Play(server, load, self.words, self.requests)))
        before, mark = server.io(), server.mark()
        sent = play.run(limit_s)
        result = self.results[server.name] = {
            "sent": sent, "at_once": server.since(mark) / sent * 1e6, "seconds": time.monotonic() - mark[1],
            "round_us": statistics.median(play.times or [0]) * 1e6}
        self.compare(server, play, sent)
        self.unfinished[server] = mark, before
        if load.kind != WRITE:
            self.finish(server)
            if len(play.parts) > PARTS:
                result["us"] = statistics.median((b[0] - a[0]) / (b[1] - a[1]) * 1e6
                                                 for a, b in zip(play.parts, play.parts[1:]))
        elif server.name == "valkey" and "wait" not in load.options:
            settle([server], 0, self.finish)

    def run(self, servers: list[Server]) -> dict[str, Row]:
        with contextlib.ExitStack() as stack:
            for server in (s for s in servers if s.name != "db0" or "0" in self.load.flags):
                try:
                    self.send(server, stack)
                except (Wrong, OSError) as error:
                    self.results[server.name] = {"wrong": str(error)}
                    self.unfinished.pop(server, None)
                    server.diverged |= self.load.kind != READ
            if self.load.kind == WRITE:
                settle(list(self.unfinished), self.load.number("wait") + FLUSH_MS / 1000, self.finish)
        return self.results


def run_phases(family: Family, servers: list[Server], args: Namespace) -> list[Row]:
    loads, words = family.of(READ, WRITE), Words(args.seed, cache(servers[0].dump))
    rows: list[Row] = [{"family": family.name, "name": load.name, "use": int(load.use)} for load in loads]
    for load in family.of(DATA):
        for name, result in Measurement(load, words, "data", 1).run(servers).items():
            if "wrong" in result and name != "kvrocks":
                raise RuntimeError(f"{name} refuses the data: {result['wrong']}")
    if family.of(READ):
        measure_idle(servers)
    for row, load in zip(rows, family.of(READ)):
        row["new"] = Measurement(load, words, "new", args.scale).run([s for s in servers if s.name != "kvrocks"])
    for server in servers[1:]:
        server.start(restarted=True)
    measure_idle(servers)
    for row, load in zip(rows, loads):
        row["files"] = Measurement(load, words, "files", args.scale).run(servers)
    return rows


def run_family(family: Family, args: Namespace) -> list[Row]:
    wanted = {"valkey": True, "kvrocks": args.kvrocks and not {"tls", "workers", "unix"} & set(family.options),
              "db0": args.db != 1 and any("0" in load.flags for load in family.of(READ, WRITE)), "db1": args.db != 0}
    if not wanted["db0"] and not wanted["db1"]:
        return []
    with contextlib.ExitStack() as stack:
        servers = [stack.enter_context(running(Server(name, family, args))) for name in wanted if wanted[name]]
        for server in servers:
            server.start()
        return run_phases(family, servers, args)
