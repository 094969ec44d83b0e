"""scripts/bench start: the time to a new node's first write, and its disk use. README.md describes the method."""
import os
import socket
import statistics
import subprocess
import tempfile
import time
from argparse import Namespace
from pathlib import Path

from linearizable import Report
from systems import BUILD, installed
from lib import despite_deletions, free_port

SETTLE_S = 2  # for files that are prepared in the background
AIM_MS, FLOOR_MIB, AIM_MIB = 100, 24, 4


def write(server: "subprocess.Popen[bytes]", port: int) -> bytes:
    while server.poll() is None:
        try:
            with socket.create_connection(("127.0.0.1", port), timeout=60) as client:
                client.sendall(b"SET key value\r\n")
                return client.recv(200)
        except ConnectionRefusedError:
            time.sleep(0.001)
    return b"the server has exited"


def measure(command: list[str], port: int) -> tuple[float, float]:
    """Milliseconds and MiB."""
    with tempfile.TemporaryDirectory(prefix="cw-start-") as folder:
        began = time.monotonic()
        with subprocess.Popen([*command, "--bind", "127.0.0.1", "--port", str(port), "--dir", folder],
                              stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as server:
            try:
                reply, took = write(server, port), time.monotonic() - began
                if reply != b"+OK\r\n":
                    raise RuntimeError(f"the first write to {command[0]} has failed: {reply!r}")
                time.sleep(SETTLE_S)
                blocks = despite_deletions(lambda: sum(path.lstat().st_blocks for path in Path(folder).rglob("*")))
                return took * 1000, blocks / 2048
            finally:
                server.terminate()


def first_write(args: Namespace, report: Report) -> None:
    commands = {"clockwise": [os.path.join(BUILD, "clockwised"), "--profile", "redis"]}
    if installed("valkey-server"):
        commands["Valkey"] = ["valkey-server", "--appendonly", "yes", "--appendfsync", "always"]
    port = free_port()
    rounds = [{name: measure(command, port) for name, command in commands.items()} for _ in range(args.rounds)]
    for name in commands:
        times, sizes = zip(*(results[name] for results in rounds))
        ms, mib = statistics.median(times), statistics.median(sizes)
        goals = f" (aim {AIM_MS} ms; floor {FLOOR_MIB} MiB, aim {AIM_MIB})" if name == "clockwise" else ""
        print(f"{'start':16} {name:12} first write {ms:.0f} ms ({min(times):.0f}-{max(times):.0f}), "
              f"disk {mib:.2f} MiB{goals}", flush=True)
        report.append({"case": "start", "system": name, "first_write_ms": ms, "disk_mib": mib})
