"""Large requests in a linearizable database: they travel in pieces, are logged in parts, and outlast faults.

One client replaces a long string and a sorted set in one transaction, and reads both in another. A read must show one
whole version: the last one that was acknowledged, or one whose outcome is unknown.
"""
import itertools
import random
import threading
from typing import Any

from checks import wait
from lib import Error, Redis
from nodes import Nodes
from report import Report

STRING, MEMBERS = "large:string", "large:members"
STRING_BYTES = (5 << 20, 20 << 20)
MEMBER_COUNT = 20_000
PAUSE_S = 2
SOCKET_TIMEOUT_S = 60
NOT_DONE, MAY_BE_DONE = ("CLUSTERDOWN", "EXECABORT"), "UNKNOWN"


def string_of(version: int) -> bytes:
    return b"%015d," % version * (random.Random(version).randrange(*STRING_BYTES) // 16)


def members_of(version: int) -> list[bytes]:
    return [b"%d:%d" % (version, i) for i in range(MEMBER_COUNT)]


def transaction(redis: Redis, *commands: tuple[Any, ...]) -> list[Any]:
    reply = redis.pipeline([("MULTI",), *commands, ("EXEC",)])[-1]
    if isinstance(reply, Error):
        raise reply
    return list(reply)


class LargeLoad:
    def __init__(self, nodes: Nodes, report: Report, seed: int, database: int) -> None:
        self.nodes, self.report, self.database = nodes, report, database
        self.random = random.Random(f"{seed} large")
        self.versions = itertools.count(1)
        self.acknowledged = 0
        self.uncertain: set[int] = set()
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self.run, daemon=True)

    def start(self) -> None:
        self.thread.start()

    def stop(self) -> None:
        self.stopping.set()
        self.thread.join()

    def check(self) -> None:
        if wait(lambda: not self.attempt(read_first=True)):
            self.report.violation("no progress", f"database {self.database} serves no large request")

    def run(self) -> None:
        while not self.stopping.wait(PAUSE_S):
            self.attempt(read_first=self.random.random() < 0.5)

    def attempt(self, read_first: bool) -> bool:
        try:
            with self.nodes.connect(self.random.choice(self.nodes.numbers()), SOCKET_TIMEOUT_S) as redis:
                redis("SELECT", self.database)
                for step in (self.read, self.write) if read_first else (self.write, self.read):
                    step(redis)
            self.report.count("large done")
            return True
        except Error as error:
            self.report.count(f"large {str(error).split()[0]}")
            if not str(error).startswith((*NOT_DONE, MAY_BE_DONE)):
                self.report.violation("strange answer", f"database {self.database}: {error}")
        except OSError as error:
            self.report.count(f"large ended by {type(error).__name__}")
        return False

    def write(self, redis: Redis) -> None:
        version = next(self.versions)
        scored = itertools.chain.from_iterable(enumerate(members_of(version)))
        self.uncertain.add(version)
        try:
            transaction(redis, ("DEL", MEMBERS), ("SET", STRING, string_of(version)), ("ZADD", MEMBERS, *scored))
        except Error as error:
            if str(error).startswith(NOT_DONE):
                self.uncertain.remove(version)
            raise
        self.uncertain.remove(version)
        self.acknowledged = version

    def read(self, redis: Redis) -> None:
        string, members = transaction(redis, ("GET", STRING), ("ZRANGE", MEMBERS, 0, -1))
        version = int(string[:15]) if string else 0
        if version != self.acknowledged and version not in self.uncertain:
            self.report.violation("large write lost", f"read version {version} after {self.acknowledged}")
        elif (string, members) != ((string_of(version), members_of(version)) if version else (None, [])):
            self.report.violation("large write torn", f"version {version} is not whole")
