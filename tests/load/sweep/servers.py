"""The servers of one family, their CPU time, and connections that count and hash their replies."""
import contextlib
import ctypes
import glob
import os
import re
import socket
import ssl
import tempfile
import time
from argparse import Namespace
from collections.abc import Callable
from functools import cache
from pathlib import Path

from lib import free_port
from linearizable import AOF_ALWAYS
from sweep.table import SCRIPTS, Family, encode
from systems import SLOTS, System, command

FLUSH_MS = 1500  # a linearizable database flushes at six times flush_age
START_S, SETTLE_S, REPLY_S = 90, 60, 100
CLOCKWISE = ("db0", "db1")

Mark = tuple[float, float]  # CPU time and wall-clock time


class Wrong(Exception):
    """A reply is an error, is missing, or differs from Valkey's."""


class Scan(ctypes.Structure):
    """As in scan.c."""
    _fields_ = [*((name, ctypes.c_int64) for name in ("replies", "pushes", "values", "errors", "sum", "hash", "open",
                                                      "bulk", "hashed", "len", "push")),
                ("line", ctypes.c_char * 160), ("error", ctypes.c_char * 160)]


def run(*words: object) -> None:
    code, text = command(*words)
    if code != 0:
        raise RuntimeError(f"{words[0]} exits {code}: {text}")


@cache
def scanner() -> ctypes.PyDLL:
    with tempfile.TemporaryDirectory() as folder:
        run("cc", "-O2", "-shared", "-fPIC", "-o", f"{folder}/scan.so", Path(__file__).with_name("scan.c"))
        library = ctypes.PyDLL(f"{folder}/scan.so")
    library.scan_feed.argtypes = [ctypes.c_void_p, ctypes.c_char_p, ctypes.c_int64]
    return library


class Connection:
    def __init__(self, server: "Server", port: int = 0) -> None:
        if "unix" in server.family.options:
            self.socket = socket.socket(socket.AF_UNIX)
            self.socket.connect(server.socket_path)
        else:
            self.socket = socket.create_connection(("127.0.0.1", port or server.port))
            self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket.settimeout(REPLY_S)
        if server.tls:
            self.socket = server.tls.wrap_socket(self.socket)
        self.scan, self.expected, self.feed = Scan(), 0, scanner().scan_feed
        self.scan_address = ctypes.byref(self.scan)
        if server.database:
            self.call("SELECT", str(server.database))

    def read(self) -> bytes:
        data = self.socket.recv(1 << 17)
        if not data:
            raise Wrong("the server closed the connection")
        self.feed(self.scan_address, data, len(data))
        return data

    def messages(self) -> int:
        return int(self.scan.replies + self.scan.pushes)

    def forget_values(self) -> None:
        self.scan.values = self.scan.sum = 0

    def send(self, data: bytes, replies: int) -> None:
        self.expected = self.scan.replies + replies
        self.socket.sendall(data)

    def wait(self) -> None:
        while self.scan.replies < self.expected:
            self.read()

    def call(self, *words: str) -> bytes:
        self.send(encode(words), 1)
        reply = b""
        while self.scan.replies < self.expected:
            reply += self.read()
        return reply


class Server(System):
    """`name` is valkey, kvrocks, db0 or db1."""

    def __init__(self, name: str, family: Family, args: Namespace) -> None:
        super().__init__(name)
        self.family, self.args, self.port, self.database = family, args, free_port(), int(name == "db1")
        self.data, self.socket_path, self.pem = (f"{self.dir}/{file}" for file in ("data", "socket", "tls.pem"))
        self.idle = 0.0  # its share of a CPU without load
        self.diverged = False  # its data differs from Valkey's, because a write has ended early
        self.processes: set[int] = set()
        self.tls = ssl._create_unverified_context() if "tls" in family.options else None
        os.mkdir(self.data, 0o700)

    def words(self, restarted: bool) -> list[object]:
        words: list[object] = ["--dir", self.data, "--bind", "127.0.0.1"]
        if "unix" in self.family.options:
            words += ["--unixsocket", self.socket_path]
        if self.name == "kvrocks":
            return ["kvrocks", *words, "--port", self.port, "--workers", 1,
                    "--rocksdb.write_options.sync", "yes" if restarted else "no"]
        if self.name == "valkey":
            words += ["--port", 0, "--tls-port", self.port, "--tls-cert-file", self.pem, "--tls-key-file", self.pem,
                      "--tls-auth-clients", "no"] if self.tls else ["--port", self.port]
            return ["valkey-server", *words, "--save", "", *AOF_ALWAYS, "--auto-aof-rewrite-percentage", 0]
        if self.tls:
            words += ["--tls", "yes", "--tls-cert", self.pem, "--tls-key", self.pem]
        return [f"{self.args.build}/clockwised", *words, "--port", self.port, "--worker-port", self.port + 1,
                "--cpu-pin", "no", "--workers", self.family.options.get("workers", 1), "--partitions", 8,
                "--request-timeout", "30s",
                "--flush-age", f"{FLUSH_MS // 6 if self.database else FLUSH_MS}ms" if restarted else "1h",
                *(f"--{option}" for option in self.args.option)]

    def start(self, restarted: bool = False) -> None:
        if restarted:
            self.children[-1].terminate()
            self.children[-1].wait(SETTLE_S)
        elif self.tls:
            run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes",
                "-subj", "/CN=localhost", "-keyout", self.pem, "-out", self.pem)
        child, deadline = self.spawn(*self.words(restarted)), time.monotonic() + START_S
        while not self.connect():
            if child.poll() is not None or time.monotonic() > deadline:
                log = Path(self.dir, f"log{len(self.children) - 1}").read_text()
                raise RuntimeError(f"{self.name} does not start: {log[-300:]}")
            time.sleep(0.1)
        self.processes = super().pids()
        if self.name == "db1" and "shards" in self.family.options and not restarted:
            run(f"{self.args.build}/clockwise", "-p", self.port, "database", "shard", 1, self.family.options["shards"])
        for text in SCRIPTS.values() if self.name != "db0" else ():
            self.control.call("SCRIPT", "LOAD", text)

    def connect(self) -> bool:
        with contextlib.suppress(OSError, Wrong):
            self.control = Connection(self)
            return self.control.call("SET", "ready", "1") == b"+OK\r\n"
        return False

    def pids(self) -> set[int]:
        """A search of /proc would empty the CPU's caches just before a load."""
        return self.processes

    def cpu(self) -> float:
        """From the CPU clock of each process, which is finer than its ticks, and includes threads that have ended."""
        return sum(time.clock_gettime(~pid << 3 | 2) for pid in self.processes)

    def mark(self) -> Mark:
        return self.cpu(), time.monotonic()

    def since(self, mark: Mark) -> float:
        cpu, now = self.mark()
        return max(cpu - mark[0] - self.idle * (now - mark[1]), (cpu - mark[0]) / 4)

    def is_running(self) -> bool:
        for path in (path for pid in self.processes for path in glob.glob(f"/proc/{pid}/task/*/stat")):
            with contextlib.suppress(OSError):
                if Path(path).read_text().rsplit(")")[-1][1] in "RD":
                    return True
        return False

    def read_files(self) -> None:
        """A host may drop idle files from its page cache."""
        for path in glob.glob(f"{self.data}/**/*.mdb", recursive=True) + glob.glob(f"{self.data}/db/*.sst"):
            with contextlib.suppress(OSError), open(path, "rb", buffering=0) as f:
                while f.read(1 << 17):
                    pass

    def ports_of_slots(self) -> list[int]:
        """The worker port of each slot. A server that is no cluster has all of them."""
        ports = [self.port] * SLOTS
        if self.name in CLOCKWISE:
            pattern = rb":(\d+)\r\n:(\d+)\r\n\*\d+\r\n\$\d+\r\n[^\r]*\r\n:(\d+)"
            for first, last, port in re.findall(pattern, self.control.call("CLUSTER", "SLOTS")):
                ports[int(first):int(last) + 1] = [int(port)] * (int(last) + 1 - int(first))
        return ports

    def dump(self, key: str) -> str:
        return self.control.call("DUMP", key).split(b"\r\n", 1)[1][:-2].decode("latin-1")


def settle(servers: list[Server], at_least_s: float, done: Callable[[Server], None] = lambda server: None) -> None:
    """Wait until each server is idle, and call done() for it then."""
    time.sleep(at_least_s)
    deadline = time.monotonic() + SETTLE_S
    while servers:
        before = {s: s.cpu() for s in servers}
        time.sleep(0.2)
        for s, cpu in before.items():
            if s.cpu() - cpu < 0.0015 + 0.4 * s.idle and not s.is_running() or time.monotonic() > deadline:
                done(s)
                servers = [other for other in servers if other is not s]


def measure_idle(servers: list[Server]) -> None:
    settle(servers, FLUSH_MS / 1000)
    marks = [s.mark() for s in servers]
    time.sleep(1.2)
    for s, (cpu, began) in zip(servers, marks):
        s.idle = min((s.cpu() - cpu) / (time.monotonic() - began), 0.005)
