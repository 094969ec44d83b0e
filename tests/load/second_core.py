"""scripts/bench second-core: deep pipelines, two workers against one. README.md describes the method."""
import contextlib
import random
import select
import statistics
import time
from argparse import Namespace

from lib import Redis
from linearizable import Report, running, show
from shards import Databases

KEYS, DEPTH, CONNECTIONS, PIPELINES = 50_000, 256, 32, 200
VALUE = b"v" * 32
TESTS = {"GET": ((), b"$%d\r\n%s\r\n" % (len(VALUE), VALUE)), "SET": ((VALUE,), b"+OK\r\n")}


def key(number: int) -> bytes:
    return b"k%07d" % number


def fill(system: Databases, database: int) -> None:
    with Redis(system.port) as node:
        node("SELECT", database)
        node.pipeline([("SET", key(number), VALUE) for number in range(KEYS)])


def rate(system: Databases, database: int, pipelines: list[bytes], reply: bytes, seconds: float) -> float:
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(Redis(system.port)) for _ in range(CONNECTIONS)]
        for client in clients:
            client("SELECT", database)
        received = {client.sock: b"" for client in clients}
        done, began = 0, time.monotonic()
        for sock in received:
            sock.settimeout(None)  # a timeout costs a system call per operation
            sock.sendall(random.choice(pipelines))
        while time.monotonic() < began + seconds:
            for sock in select.select(list(received), [], [], 1)[0]:
                data = sock.recv(1 << 16)
                received[sock] += data
                if not data or not reply.startswith(received[sock]):
                    raise SystemExit(f"bench: unexpected reply {data[-200:]!r}")
                if len(received[sock]) == len(reply):
                    received[sock], done = b"", done + 1
                    sock.sendall(pipelines[done % len(pipelines)])
        return done * DEPTH / (time.monotonic() - began)


def second_core(args: Namespace, report: Report) -> None:
    with running(Databases(1, 1)) as one, running(Databases(1, 2)) as two:
        one.settle()
        two.settle()
        two.shard(1, 2)
        for database in (0, 1):
            fill(one, database)
            fill(two, database)
            for test, (rest, reply) in TESTS.items():
                pipelines = [b"".join(Redis.encode((test, key(random.randrange(KEYS)), *rest)) for _ in range(DEPTH))
                             for _ in range(PIPELINES)]
                rounds = [[rate(system, database, pipelines, reply * DEPTH, args.seconds) for system in (one, two)]
                          for _ in range(args.rounds)]
                show(report, f"{test} in database {database}, two workers times one",
                     statistics.median(b / max(a, 1) for a, b in rounds), "x", 1.1, 1.6,
                     ", ".join(f"{b:,.0f}/s against {a:,.0f}/s" for a, b in rounds), case="second-core")
