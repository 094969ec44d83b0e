"""Clients of one linearizable database. They send pipelines through all nodes, and record every reply for the judge."""
import itertools
import random
import threading
import time
import traceback
from collections.abc import Iterator
from typing import Any

from lib import Error, Redis
from linear_history import COUNTER, TOKEN_END, Judge, Operation, Outcome, Step
from nodes import Nodes
from report import Report

CLIENTS = 3
PAUSE_S = 0.02            # between two pipelines of a client
TIMEOUTS_S = (3, 12)      # below and above request_timeout: some clients give up, and others see the node's error
PIPELINES_PER_CONNECTION = 100
DEPTHS = (1, 1, 2, 4, 16)
OPERATIONS_PER_KEY_SET = 200  # then all clients move to new keys, so that values stay short
KEYS_PER_KIND = 2
BALLAST = bytes(100_000)  # written now and then, so that logs are truncated and lagging members need snapshots
PROGRESS_S = 60
WINDOW = 200
STORY_LINES = 16
NOT_DONE = ("CLUSTERDOWN", "EXECABORT")
MAY_BE_DONE = ("UNKNOWN",)


def words(step: Step) -> tuple[str | bytes, ...]:
    if step.verb == "SETNX":
        return "SET", step.key, step.token, "NX"
    return (step.verb, step.key, step.token) if step.token else (step.verb, step.key)


def transaction(steps: list[Step]) -> list[tuple[str | bytes | int, ...]]:
    return [("MULTI",), *map(words, steps), ("EXEC",)]


class LinearLoad:
    name = "linearizable"
    not_done: tuple[str, ...] = NOT_DONE

    def __init__(self, nodes: Nodes, report: Report, seed: int, database: int) -> None:
        self.nodes, self.report, self.database = nodes, report, database
        self.history: list[Operation] = []
        self.done = 0  # about: it only chooses the keys
        self.serial = itertools.count()
        self.stopping = threading.Event()
        self.clients = [Client(self, f"{seed} {database} {number}") for number in range(CLIENTS)]

    def start(self) -> None:
        for client in self.clients:
            client.start()

    def stop(self) -> None:
        self.stopping.set()
        for client in self.clients:
            client.join()

    def write(self, verb: str, key: str) -> Step:
        return Step(verb, key, b"%x%b" % (next(self.serial), TOKEN_END))

    def together(self, steps: list[Step]) -> list[tuple[str | bytes | int, ...]]:
        """Commands that run the steps atomically. The last one returns their replies."""
        return transaction(steps)

    def judge(self) -> Judge:
        return Judge(self.history)

    def check(self) -> None:
        """After the last fault: every node takes a write and returns every key. Then the judge reads the history."""
        if self.done == 0:
            self.report.violation("no progress", f"database {self.database} answered nothing during the faults")
        keys = sorted({step.key for operation in self.history for step in operation.steps})
        for k in self.nodes.numbers():
            reads = [Step("GET", key) for key in [*keys, "healed"]]
            if not self.completes(k, [self.write("APPEND", "healed"), *reads]):
                self.report.violation("no progress", f"node {k} does not serve database {self.database} "
                                      f"{PROGRESS_S} s after the last fault", [str(self.history[-1])])
                return  # without the last values, the judge would report writes as lost
        self.report.say(f"database {self.database}: judging {len(self.history)} operations on {len(keys)} keys")
        for rule, what, operations in self.judge().run():
            self.report.violation(rule, f"database {self.database}: {what}", map(str, operations[:STORY_LINES]))

    def completes(self, k: int, steps: list[Step]) -> bool:
        """Send each step through node k until it is done. A repeated write gets a new token."""
        deadline = time.monotonic() + PROGRESS_S
        while steps and time.monotonic() < deadline:
            try:
                with Session(self, k, max(TIMEOUTS_S)) as session:
                    while steps:
                        tried = [self.write(step.verb, step.key) if step.token else Step(step.verb, step.key)
                                 for step in steps[:WINDOW]]
                        if any(operation.outcome is not Outcome.DONE
                               for operation in session.send([[step] for step in tried])):
                            break
                        del steps[:WINDOW]
            except (OSError, Error):
                pass
            time.sleep(PAUSE_S)
        return not steps


class Session:
    """One connection to one node."""

    def __init__(self, load: LinearLoad, k: int, timeout: float) -> None:
        self.load, self.report = load, load.report
        self.name = f"connection {next(load.serial)} to node {k}"
        self.redis: Redis = load.nodes.connect(k, timeout)
        try:
            self.redis("SELECT", load.database)
        except BaseException:
            self.redis.close()
            raise

    def __enter__(self) -> "Session":
        return self

    def __exit__(self, *_: object) -> None:
        self.redis.close()

    def now(self) -> float:
        return time.monotonic() - self.report.monotonic_start

    def send(self, pipeline: list[list[Step]], watched: Step | None = None) -> list[Operation]:
        """Send operations in one write. Several steps form a transaction, as does any step after a WATCH. If the
        connection fails, the outcomes of the unanswered operations stay unknown."""
        operations = [Operation(steps, self.name, self.now()) for steps in pipeline]
        commands = [transaction(steps) if watched else self.load.together(steps) if len(steps) > 1
                    else [words(steps[0])] for steps in pipeline]
        self.load.history += operations
        self.redis.sock.sendall(b"".join(map(Redis.encode, itertools.chain(*commands))))
        for operation, sent in zip(operations, commands):
            reply = [self.redis.read_inner() for _ in sent][-1]
            single = len(operation.steps) == 1 and watched is None and not isinstance(reply, Error)
            self.record(operation, [reply] if single else reply, watched)
        return operations

    def record(self, operation: Operation, replies: Any, watched: Step | None) -> None:
        operation.ended = self.now()
        if isinstance(replies, Error) and str(replies).startswith(self.load.not_done + MAY_BE_DONE):
            operation.error = str(replies)
            operation.outcome = Outcome.REFUSED if operation.error.startswith(self.load.not_done) else Outcome.UNKNOWN
        elif replies is None and watched is not None:
            operation.error, operation.outcome = "ABORTED by WATCH", Outcome.REFUSED
        elif isinstance(replies, list) and len(replies) == len(operation.steps) and not any(
                isinstance(reply, Error) for reply in replies):
            for step, reply in zip(operation.steps, replies):
                step.reply = reply
            operation.steps = [watched, *operation.steps] if watched else operation.steps
            operation.outcome = Outcome.DONE
            self.load.done += 1
        else:
            operation.error = "STRANGE"
            self.report.violation("strange answer", f"database {self.load.database}: {replies!r}", [str(operation)])
        self.report.count(f"{self.load.name} {operation.error.split(' ')[0] or 'done'}")


class Client(threading.Thread):
    """It keeps its connection after an error, because later commands must not overtake the one that failed."""

    def __init__(self, load: LinearLoad, seed: str) -> None:
        super().__init__(daemon=True)
        self.load = load
        self.random = random.Random(seed)

    def run(self) -> None:
        load = self.load
        while not load.stopping.wait(PAUSE_S):
            try:
                with Session(load, self.random.choice(load.nodes.numbers()), self.random.choice(TIMEOUTS_S)) as session:
                    for _ in range(self.random.randrange(1, PIPELINES_PER_CONNECTION)):
                        if load.stopping.wait(PAUSE_S):
                            return
                        self.random.choices((self.pipeline, self.watch, self.ballast), (80, 18, 2))[0](session)
            except Error as error:
                load.report.count(f"{load.name} {str(error).split()[0]}")
            except OSError as error:
                load.report.count(f"{load.name} ended by {type(error).__name__}")
            except Exception as error:  # a reply that is not RESP
                load.report.violation("strange answer", repr(error), traceback.format_exc().splitlines()[-STORY_LINES:])

    def key(self, prefix: str) -> str:
        return f"{prefix}{self.load.done // OPERATIONS_PER_KEY_SET}:{self.random.randrange(KEYS_PER_KIND)}"

    def steps(self) -> Iterator[Step]:
        while True:
            verb, prefix = self.random.choices(
                (("APPEND", "log:"), ("GET", "log:"), ("INCR", COUNTER), ("GET", COUNTER), ("SETNX", "lock:"),
                 ("GET", "lock:")), (30, 25, 20, 10, 10, 5))[0]
            key = self.key(prefix)
            yield self.load.write(verb, key) if verb in ("APPEND", "SETNX") else Step(verb, key)

    def pipeline(self, session: Session) -> None:
        session.send([list(itertools.islice(self.steps(), self.random.choice((1, 1, 1, 2, 5))))
                      for _ in range(self.random.choice(DEPTHS))])

    def watch(self, session: Session) -> None:
        """Check and set. The pause lets other clients, or a failover, come between the read and EXEC."""
        key = self.key(self.random.choice(("log:", COUNTER)))
        session.redis("WATCH", key)
        read = session.send([[Step("GET", key)]])[0]
        if read.outcome is not Outcome.DONE:
            session.redis("UNWATCH")
            return
        time.sleep(self.random.choice((0, 0, PAUSE_S)))
        session.send([[self.load.write("APPEND", self.key("log:")), next(self.steps())]], watched=read.steps[0])

    def ballast(self, session: Session) -> None:
        session.redis("SET", f"ballast:{self.random.randrange(100)}", BALLAST)
