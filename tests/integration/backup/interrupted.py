#!/usr/bin/env python3
"""Backups through a connection that is reset, and backups and splits that the writers would outrun."""
import contextlib
import os
import select
import socket
import struct
import threading
import time
from typing import Iterator

from lib import Cluster, case, equal, eventually, finish
from lib_backup import Ledger, call, connect, contents, path, same, shard, siblings, tool, write

OPTIONS = ["partitions=8", "databases=4", "allow_flush=yes", "request_timeout=60s", "change_retention=1mb"]
source, target = (Cluster(nodes=1, workers=1, options=OPTIONS) for _ in range(2))
FROM, TO = source.port(1), target.port(1)
PLAIN, SHARDED, BUSY = 1, 2, 3
KEYS = [f"key:{i}" for i in range(1000)]


class Firewall:
    """A proxy to the source. It resets connections after so many bytes of replies, and at the first reply to a CUT."""

    def __init__(self, reset_after: float, bytes_per_second: float = 1e10) -> None:
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port = self.listener.getsockname()[1]
        self.reset_after, self.bytes_per_second = reset_after, bytes_per_second
        self.cuts = 0
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        while True:
            threading.Thread(target=self.forward, args=(self.listener.accept()[0],), daemon=True).start()

    def forward(self, client: socket.socket) -> None:
        left = self.reset_after
        with client, socket.create_connection(("127.0.0.1", FROM)) as node, contextlib.suppress(ConnectionError):
            client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            for end in client, node:
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while True:
                sender = select.select([client, node], [], [])[0][0]
                data = sender.recv(1 << 18)
                if sender is node:
                    left -= len(data)
                    time.sleep(len(data) / self.bytes_per_second)
                elif b"\nCUT\r" in data:
                    self.cuts += 1
                    left = 0 if self.cuts == 1 else left
                if not data or left < 0:
                    return
                (client if sender is node else node).sendall(data)


def back_up_with_resets(*words: str) -> None:
    """No connection lasts for a whole database, so a backup that started again would never end."""
    for database in (0, PLAIN, SHARDED):
        write(FROM, database, [("SET", key, os.urandom(10000)) for key in KEYS])
    firewall = Firewall(7_000_000)
    output = tool(firewall.port, "backup", *words)
    assert output.count("reconnected") >= 3 and firewall.cuts > 1 and "starts again" not in output, output
    tool(TO, "restore", "--replace", words[-1])
    same(siblings(TO, KEYS), siblings(FROM, KEYS))
    for database in (PLAIN, SHARDED):
        same(contents(TO, database), contents(FROM, database))


@case
def a_backup_goes_on_after_resets() -> None:
    shard(FROM, SHARDED, 2)
    with Ledger(FROM, BUSY) as ledger:
        acknowledged = ledger.acknowledged
        back_up_with_resets(path("single"))
    Ledger.check(TO, BUSY, acknowledged)


@case
def the_base_and_the_changes_of_an_archive_go_on_after_resets() -> None:
    for _ in range(2):
        back_up_with_resets("--incremental", path("archive"))


@contextlib.contextmanager
def heavy_load() -> Iterator[None]:
    """Overwrites all keys as fast as the node allows."""
    stopping, rounds = threading.Event(), []
    commands = [("SET", key, os.urandom(20000)) for key in KEYS]

    def overwrite() -> None:
        with connect(FROM, BUSY) as client:
            while not stopping.is_set():
                rounds.append(client.pipeline(commands) == ["OK"] * len(KEYS))

    writer = threading.Thread(target=overwrite, daemon=True)
    writer.start()
    try:
        eventually("all keys are written", lambda: rounds)
        yield
    finally:
        stopping.set()
        writer.join()
    assert all(rounds)


@case
def a_backup_overtakes_faster_writers() -> None:
    for database in (0, PLAIN, SHARDED, BUSY):
        equal(call(FROM, database, "FLUSHDB"), "OK")
    with heavy_load():
        tool(Firewall(float("inf"), 30e6).port, "backup", "--rate", "5mb", path("busy"))
    tool(TO, "restore", "--replace", path("busy"))
    same(contents(TO, BUSY), contents(FROM, BUSY))


@case
def a_split_ends_under_a_heavy_load() -> None:
    with heavy_load():
        shard(FROM, BUSY, 4)
    equal(call(FROM, BUSY, "DBSIZE"), len(KEYS))


finish()
