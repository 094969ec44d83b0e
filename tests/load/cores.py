"""scripts/bench cores: the work per request of one node as its workers grow in number, counted with callgrind.

Every worker runs under callgrind and gets the same load. README.md describes the method.
If CLOCKWISE_PROFILES names a directory, it gets one worker's profile of each row."""
import argparse
import binascii
import collections
import contextlib
import glob
import json
import os
import random
import resource
import select
import shlex
import shutil
import socket
import subprocess
import time
from typing import Any, Dict, Iterator, List, NamedTuple, Tuple

from lib import BUILD, Redis
from systems import SLOTS, System, have, listens, wait_for

WORKERS = "1,2,4,8,16,32,64"
BASE_WORKERS, FLOOR_WORKERS, FLOOR = 2, 64, 1.2
KEYS_PER_WORKER = 250
PARTITIONS_PER_WORKER = 4
ROUNDS = {1: 8, 16: 2}  # batches that each connection sends, by batch size
PATIENCE_S = 900

# callgrind writes a profile whenever a worker enters the handler of this command.
MARK, MARK_HANDLER = "TIME", "cmd_time"

# Periodic timers cost by the second, and valgrind stretches the seconds. Their cost is reported apart, except for the
# callees that may complete requests. flush_row publishes the groups' status for on_slow_turn.
PERIODIC = {"on_slow_turn", "tick_due", "flush_row"}
REQUEST_WORK = {"collect_store", "tell_durable", "coord_durable"}

COUNTERS = {"wakeups": "mail_wakeups", "iterations": "loop_turns", "syncs": "store_journal_syncs"}


class Client(NamedTuple):
    sock: socket.socket
    keys: List[bytes]


def read_profile(path: str) -> Dict[str, float]:
    """Instructions and system calls in one callgrind dump."""
    total: Dict[str, float] = collections.defaultdict(float)
    function = callee = ""
    is_call = False
    with open(path, errors="replace") as f:
        for line in f:
            if line.startswith("fn="):
                function = line[3:].rstrip().split(".")[0]
            elif line.startswith("cfn="):
                callee = line[4:].rstrip().split(".")[0]
            elif line.startswith("calls="):
                is_call = True
            elif line[0].isdigit():
                instructions, syscalls = [int(word) for word in (line.split() + ["0", "0"])[1:3]]
                if function in PERIODIC and not (is_call and callee in REQUEST_WORK):
                    total["timers"] += instructions
                    total["instructions"] -= instructions
                # Without valgrind the clock is read with no system call.
                if not is_call:
                    total["instructions"] += instructions
                    total["syscalls"] += 0 if "clock_gettime" in function else syscalls
                is_call = False
    return total


class CountedNode(System):
    """One node whose workers all run under callgrind. Partitions and buffers grow with the workers."""

    def __init__(self, workers: int, databases: int = 1, build: str = BUILD) -> None:
        super().__init__(f"{workers} workers")
        self.workers, self.databases, self.marks = workers, databases, 0
        self.build = build
        self.port = next(port for port in range(12000, 20000, 300)
                         if not any(listens(port + i) for i in range(workers + 1)))
        self.controls: List[Redis] = []

    def write_programs(self) -> str:
        programs = os.path.join(self.dir, "programs")
        os.mkdir(programs)
        for name in ("clockwise-gossipd", "clockwise-antientropyd", "clockwise-committer"):
            os.symlink(os.path.abspath(os.path.join(self.build, name)), os.path.join(programs, name))
        worker, wrapper = os.path.join(programs, "worker"), os.path.join(programs, "clockwise-worker")
        subprocess.run(["strip", "--strip-debug", "-o", worker, os.path.join(self.build, "clockwise-worker")],
                       check=True)
        # A worker that preempted the load generator would get its requests one by one, and so another load.
        words = ["chrt", "--batch", "0", "nice", "-n", "19", "valgrind", "--tool=callgrind", "--quiet", "--vgdb=no",
                 "--collect-systime=yes", "--dump-line=no", "--separate-threads=yes",
                 "--compress-strings=no", "--compress-pos=no", f"--dump-before={MARK_HANDLER}",
                 f"--log-file={self.dir}/valgrind.%p", f"--callgrind-out-file={self.dir}/profile.%p", worker]
        with open(wrapper, "w") as f:
            f.write(f'#!/bin/sh\nexec {shlex.join(words)} "$@"\n')
        os.chmod(wrapper, 0o700)
        return programs

    def start(self) -> None:
        partitions = max(8, 1 << (PARTITIONS_PER_WORKER * self.workers - 1).bit_length())
        buffers_mib = 16 * self.workers if self.databases == 1 else 256
        conf = os.path.join(self.dir, "node.conf")
        with open(conf, "w") as f:
            f.write(f"[node]\ndata_dir = {self.dir}/data\nruntime_dir = {self.dir}/run\nport = {self.port}\n"
                    f"workers = {self.workers}\ncpu_pin = no\nmax_clients = 1000000\n"
                    f"ready_timeout = {PATIENCE_S}s\nwatchdog_timeout = {PATIENCE_S}s\n"
                    f"[cluster]\npartitions = {partitions}\ndatabases = {self.databases}\nn = 1\nr = 1\nw = 1\n"
                    f"request_timeout = 600s\nfallback_after = 60s\nelection_timeout = 8s\n"
                    f"[storage]\nwrite_buffer_total = {buffers_mib}mb\nsegment_size = 8mb\nmap_size = 64mb\n"
                    f"flush_age = 3600s\n"
                    f"[limits]\ntotal_input = {128 * self.workers}mb\ntotal_output = {256 * self.workers}mb\n")
        self.spawn("env", f"CLOCKWISE_PROGRAMS={self.write_programs()}",
                   os.path.join(self.build, "clockwised"), "-c", conf)
        wait_for("the node's start", lambda: self.children[0].poll() is not None or listens(self.port + self.workers))
        if self.children[0].poll() is not None:
            with open(os.path.join(self.dir, "log0")) as f:
                raise SystemExit(f"bench: {f.read()}")
        self.controls = [Redis(self.port + 1 + i, timeout=PATIENCE_S) for i in range(self.workers)]
        self.ask_all("PING")
        while self.controls[0].info("clockwise")["ring_ready"] != "1":
            time.sleep(0.5)
        self.controls[0]("CONFIG", "SET", "slowlog-log-slower-than", "-1")  # or it would take every request

    def ask_all(self, *words: str) -> None:
        for control in self.controls:
            control.send(*words)
        for control in self.controls:
            control.read()

    def counters(self) -> Dict[str, float]:
        self.ask_all("INFO", "server")  # each worker publishes its counters
        dump = subprocess.run([os.path.join(self.build, "clockwise-shmdump"), f"{self.dir}/run", "--json"],
                              capture_output=True, check=True)
        workers = json.loads(dump.stdout)["workers"]
        return {name: sum(w["counters"].get(counter, 0) for w in workers) for name, counter in COUNTERS.items()}

    def mark(self) -> List[str]:
        """The profiles of the workers' event-loop threads since the last mark."""
        self.ask_all(MARK)
        self.marks += 1
        paths = glob.glob(f"{self.dir}/profile.*.{self.marks}-01")
        if len(paths) != self.workers:
            raise SystemExit(f"bench: {len(paths)} of {self.workers} workers wrote a profile")
        return paths

    def keys_by_worker(self) -> List[List[bytes]]:
        owner = [0] * SLOTS
        for first, last, (_, port, *_), *_ in self.controls[0]("CLUSTER", "SLOTS"):
            owner[first:last + 1] = [port - self.port - 1] * (last + 1 - first)
        keys: List[List[bytes]] = [[] for _ in range(self.workers)]
        for number in range(8 * KEYS_PER_WORKER * self.workers):
            key = b"key:%012d" % number
            keys[owner[binascii.crc_hqx(key, 0) % SLOTS]].append(key)
        if min(map(len, keys)) < KEYS_PER_WORKER:
            raise SystemExit("bench: a worker owns too few slots")
        return [own[:KEYS_PER_WORKER] for own in keys]

    def connect_front(self, each: int) -> List[socket.socket]:
        """The same number of connections to each worker, through the front port."""
        held: List[List[socket.socket]] = [[] for _ in range(self.workers)]
        for _ in range(1000):
            lacking = sum(each - len(socks) for socks in held)
            if lacking == 0:
                return [sock for socks in held for sock in socks]
            fresh = [Redis(self.port, timeout=PATIENCE_S) for _ in range(max(min(lacking, 256), self.workers))]
            for connection in fresh:
                connection.send("CLIENT", "ID")
            for connection in fresh:
                socks = held[connection.read() % 256]
                connection.file.close()
                if len(socks) < each:
                    socks.append(connection.sock)
                else:
                    connection.sock.close()
        raise SystemExit("bench: the front port does not reach every worker")

    @contextlib.contextmanager
    def clients(self, port: str, each: int, keys: List[List[bytes]]) -> Iterator[List[Client]]:
        if port == "front":
            every_key = [key for own in keys for key in own]
            clients = [Client(sock, every_key) for sock in self.connect_front(each)]
        else:
            clients = [Client(socket.create_connection(("127.0.0.1", self.port + 1 + i), PATIENCE_S), own)
                       for _ in range(each) for i, own in enumerate(keys)]
        try:
            yield clients
        finally:
            for client in clients:
                client.sock.close()


def drive(batches: List[Tuple[socket.socket, List[bytes]]], reply: bytes) -> None:
    """A closed loop: each connection sends its next batch when it has the whole reply to the last."""
    state = {sock.fileno(): (sock, rest, bytearray()) for sock, rest in batches}
    with select.epoll() as poll:
        for sock, rest in random.Random(1).sample(batches, len(batches)):
            poll.register(sock, select.EPOLLIN)
            sock.sendall(rest.pop())
        while state:
            ready = poll.poll(PATIENCE_S)
            if not ready:
                raise SystemExit("bench: the node does not reply")
            for fd, _ in ready:
                sock, rest, got = state[fd]
                data = sock.recv(1 << 16)
                got += data
                if not data or not reply.startswith(got):
                    raise SystemExit(f"bench: unexpected reply {bytes(got[-200:])!r}")
                if len(got) < len(reply):
                    continue
                got.clear()
                if rest:
                    sock.sendall(rest.pop())
                else:
                    poll.unregister(fd)
                    del state[fd]


def measure(node: CountedNode, clients: List[Client], test: str, depth: int, value: bytes) -> Dict[str, float]:
    rand = random.Random(depth)
    words = (lambda key: ("SET", key, value)) if test == "set" else (lambda key: ("GET", key))
    reply = (b"+OK\r\n" if test == "set" else b"$%d\r\n%s\r\n" % (len(value), value)) * depth

    def batches(rounds: int) -> List[Tuple[socket.socket, List[bytes]]]:
        return [(c.sock, [b"".join(Redis.encode(words(key)) for key in rand.sample(c.keys, depth))
                          for _ in range(rounds)]) for c in clients]
    drive(batches(1), reply)  # buffers are allocated once
    load = batches(ROUNDS[depth])
    before = node.counters()
    node.mark()
    drive(load, reply)
    paths = node.mark()
    total = {name: count - before[name] for name, count in node.counters().items()}
    for path in paths:
        for name, count in read_profile(path).items():
            total[name] = total.get(name, 0) + count
    if "CLOCKWISE_PROFILES" in os.environ:
        shutil.copy(paths[0], f"{os.environ['CLOCKWISE_PROFILES']}/{node.workers}-{node.marks}-{test}-{depth}")
    return {"timers": 0, **{name: count / (len(clients) * ROUNDS[depth] * depth) for name, count in total.items()}}


def count_node(workers: int, args: argparse.Namespace) -> Iterator[Dict[str, Any]]:
    node, value = CountedNode(workers), b"v" * args.size
    try:
        node.start()
        keys = node.keys_by_worker()
        drive([(control.sock, [b"".join(Redis.encode(("SET", key, value)) for key in own)])
               for control, own in zip(node.controls, keys)], b"+OK\r\n" * KEYS_PER_WORKER)
        for port in args.port or ("worker", "front"):
            with node.clients(port, args.clients, keys) as clients:
                for test in ("get", "set"):
                    for depth in ROUNDS:
                        yield dict(measure(node, clients, test, depth, value), case="cores", workers=workers, port=port,
                                   test=test, depth=depth)
    finally:
        node.stop()


def cores(args: argparse.Namespace, report: List[Dict[str, Any]]) -> None:
    if not have("valgrind", "strip", "chrt"):
        return
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    print(f"cores: per request, with {args.clients} connections per worker. The instructions exclude the timers.\n"
          f"workers  port    request  instructions  timers  system calls  wake-ups  iterations   syncs  "
          f"against {BASE_WORKERS} workers", flush=True)
    base: Dict[Tuple[str, str, int], float] = {}
    alone: Dict[Tuple[str, str, int], float] = {}
    for workers in sorted(int(word) for word in (args.workers or WORKERS).split(",")):
        for row in count_node(workers, args):
            load, verdict = (row["port"], row["test"], row["depth"]), ""
            if workers == BASE_WORKERS:
                base[load] = row["instructions"]
            elif load in base:
                row["ratio"] = row["instructions"] / base[load]
                verdict = f"{row['ratio']:.2f} x"
                if workers == FLOOR_WORKERS:
                    verdict += f", floor {FLOOR} {'met' if row['ratio'] <= FLOOR else 'MISSED'}"
            if workers == 1:
                alone[load] = row["instructions"]
            elif load in alone:
                row["ratio_to_one"] = row["instructions"] / alone[load]
                verdict += f" ({row['ratio_to_one']:.2f} x one worker)"
            print(f"{workers:7}  {row['port']:6}  {row['test'].upper()} x{row['depth']:<2}  "
                  f"{row['instructions']:12,.0f}  {row['timers']:6,.0f}  {row['syscalls']:12.3f}  "
                  f"{row['wakeups']:8.3f}  {row['iterations']:10.3f}  {row['syncs']:6.3f}  {verdict}", flush=True)
            report.append(row)
