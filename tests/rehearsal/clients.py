"""The data and the clients of a rehearsal. bench-load writes the bulk of each database once, and then only reads it, so
that no later write hides a loss. Each Writer overwrites keys of its own, and knows which versions they may have."""
import collections
import json
import os
import random
import subprocess
import threading
import time
import zlib

from lib import BUILD, PATIENCE_S, TRANSIENT, Error, Redis, eventually

BULK_VALUE_BYTES = 1000
BULK_READS_PER_S = 50
WRITER_VALUE_BYTES = 16384
NOISE = random.Random(1).randbytes(1 << 22)


class Tally:
    """What the clients have seen in one step. An error was retried, and a wrong reply fails the rehearsal."""

    def __init__(self):
        self.requests, self.slowest_s, self.errors, self.wrong = 0, 0.0, collections.Counter(), []

    def add(self, other):
        self.requests += other.requests
        self.slowest_s = max(self.slowest_s, other.slowest_s)
        self.errors += other.errors
        self.wrong += other.wrong


class Bulk:
    """One run of bench-load, which compares each value that it reads."""
    FILL = ("--unique", "--clients", 8, "--depth", 32)
    VERIFY = ("--verify", "--clients", 8, "--depth", 32)
    READ = ("--set", 0, "--clients", 3, "--rate", BULK_READS_PER_S, "--seconds", 10 ** 7)

    def __init__(self, ports, database, size, mode):
        self.database, self.keys, self.mode = database, size // BULK_VALUE_BYTES, mode
        words = ["--json", "--random", "--size", BULK_VALUE_BYTES, "--keys", self.keys, "--database", database,
                 "--retry", "--timeout", 30000, "--patience", 1000 * PATIENCE_S, "--seed", random.randrange(1 << 30),
                 *mode, *(f"127.0.0.1:{port}" for port in ports)]
        self.process = subprocess.Popen([os.path.join(BUILD, "bench-load"), *map(str, words)], stdout=subprocess.PIPE)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()

    def take_tally(self):
        """Waits for the end. A reader has none, so this stops it."""
        if self.mode == self.READ:
            self.process.terminate()
        report, tally = json.loads(self.process.communicate()[0]), Tally()
        writes, reads = report["set"], report["get"]
        tally.requests = self.keys if self.mode == self.VERIFY else writes["ok"] + reads["ok"]
        tally.slowest_s = max(writes["max_us"], reads["max_us"]) / 1e6
        tally.errors += {**report["reasons"], "connection": report["broken"]}
        faults = {"keys are lost or changed": reads["missing"] + max(report["lost"], 0),
                  "requests have failed, or have read a wrong value": writes["failed"] + reads["failed"]}
        tally.wrong = [f"database {self.database}: {count} {what}" for what, count in faults.items() if count]
        return tally


def value_of(key, version):
    """Incompressible. Version 0 is the absent key."""
    head = f"{version} {key} ".encode()
    at = zlib.crc32(head) % (len(NOISE) - WRITER_VALUE_BYTES)
    return head + NOISE[at:at + WRITER_VALUE_BYTES - len(head)] if version else None


class Writer(threading.Thread):
    """Reads a key and overwrites it, `rate` times a second. After an error it repeats the request at the next node."""

    def __init__(self, ports, database, number, keys, rate):
        super().__init__(daemon=True)
        self.ports, self.database, self.node, self.rate = ports, database, number, rate
        self.acknowledged = {f"writer{number}:{i}": 0 for i in range(keys)}
        self.uncertain = collections.defaultdict(set)  # a failed attempt may take effect after a later write
        self.connection, self.tally, self.rounds = None, Tally(), 0
        self.lock, self.stopping = threading.Lock(), threading.Event()

    def connect(self, ports, database):
        if self.connection:
            self.connection.close()
        self.ports, self.database, self.connection = ports, database, None

    def attempt(self, words):
        if not self.connection:
            self.connection = Redis(self.ports[self.node % len(self.ports)])
            self.connection("SELECT", self.database)
        return self.connection(*words)

    def request(self, *words):
        """Returns the reply, and whether an attempt has failed. The request's time includes all attempts."""
        tally, started = Tally(), time.monotonic()
        try:
            while True:
                try:
                    return self.attempt(words), bool(tally.errors)
                except (OSError, Error) as error:
                    kind = "connection" if isinstance(error, OSError) else str(error).split()[0]
                    tally.errors[kind] += 1
                    if kind not in (*TRANSIENT, "connection") or time.monotonic() - started > PATIENCE_S:
                        raise
                self.node += 1
                self.connect(self.ports, self.database)
                time.sleep(0.02)
        finally:
            tally.requests, tally.slowest_s = 1, time.monotonic() - started
            with self.lock:
                self.tally.add(tally)

    def report(self, text):
        with self.lock:
            self.tally.wrong.append(f"database {self.database}: {text}")

    def check(self, key, oldest, newest):
        value, _ = self.request("GET", key)
        if not any(value == value_of(key, version) for version in (*range(oldest, newest + 1), *self.uncertain[key])):
            self.report(f"{key} is {value and value[:24]!r}, but version {oldest} was acknowledged")

    def overwrite(self, key):
        version = self.acknowledged[key] + 1
        self.uncertain[key].add(version)
        reply, has_failed = self.request("SET", key, value_of(key, version))
        if reply != "OK":
            self.report(f"SET {key} has replied {reply!r}")
        if not has_failed:
            self.uncertain[key].remove(version)
        self.acknowledged[key] = version

    def run(self):
        keys, due = list(self.acknowledged), time.monotonic()
        while not self.stopping.wait(due - time.monotonic()):
            key = random.choice(keys)
            try:
                self.check(key, self.acknowledged[key], self.acknowledged[key])
                self.overwrite(key)
            except (OSError, Error) as error:
                self.report(f"a request for {key} has failed: {error}")
            self.rounds += 1
            due = max(due + 1 / self.rate, time.monotonic())

    def await_round(self):
        """Waits for the request in flight."""
        rounds = self.rounds
        eventually("a writer goes on", lambda: self.rounds > rounds or self.stopping.is_set(), 3 * PATIENCE_S)

    def versions(self):
        self.await_round()
        return dict(self.acknowledged)

    def take_tally(self):
        self.await_round()
        with self.lock:
            tally, self.tally = self.tally, Tally()
        return tally
