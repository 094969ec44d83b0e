"""The judge of one linearizable database: could a single Redis server have given these replies?

The clients use keys whose versions reveal their own order, so the check needs no search:

- A log grows by APPEND of unique tokens. Its longest value lists all its writes in order.
- A lock is written by SET NX of a unique token. It is a log of at most one token.
- A counter grows by INCR, whose reply is the version that it wrote.

Each reply thus places its operation among the versions of a key. Real time and the order within a connection add more
constraints. The history is linearizable if no constraints form a cycle. A transaction is one operation on several
keys, so the same check covers atomicity.

tests/integration/groups/soak_judge.py tests each rule.
"""
import collections
import dataclasses
import enum
import graphlib
import itertools
import math
from collections.abc import Hashable, Iterable, Iterator
from typing import Any, NamedTuple

TOKEN_END = b";"
COUNTER = "counter:"  # the prefix of a counter's key


class Outcome(enum.Enum):
    DONE = "done"
    REFUSED = "refused"  # it did not take effect
    UNKNOWN = "unknown"  # it may take effect at any time after it began, or never


@dataclasses.dataclass(slots=True)
class Step:
    """One command. `verb` is APPEND, SETNX, INCR or GET. `reply` counts only if its operation is done."""

    verb: str
    key: str
    token: bytes = b""
    reply: Any = None

    def __str__(self) -> str:
        reply = self.reply[-30:] if isinstance(self.reply, bytes) else self.reply
        return f"{self.verb} {self.key} {self.token.decode()} -> {reply!r}"


@dataclasses.dataclass(slots=True, eq=False)
class Operation:
    """A command or a transaction. A watched key appears as a first GET step, with the value read after WATCH."""

    steps: list[Step]
    connection: str
    began: float
    ended: float = math.inf
    outcome: Outcome = Outcome.UNKNOWN
    error: str = ""

    def __str__(self) -> str:
        return (f"{self.began:.4f} to {self.ended:.4f}, {self.connection}, {self.outcome.value}: "
                f"{' | '.join(map(str, self.steps))} {self.error}")


class Violation(NamedTuple):
    rule: str
    what: str
    operations: list[Operation]


Use = tuple[Operation, Step]
Edge = tuple[Hashable, Hashable]  # the first comes before the second


def tokens(value: bytes | None) -> list[bytes]:
    return [token + TOKEN_END for token in (value or b"").split(TOKEN_END) if token]


class Judge:
    """`history` lists the operations of each connection in the order in which they were sent. It must end with a GET
    of every key."""

    def __init__(self, history: list[Operation]) -> None:
        self.history = history
        self.violations: list[Violation] = []
        self.effective = {operation for operation in history if operation.outcome is Outcome.DONE}
        self.data_edges: list[Edge] = []
        self.logged: set[bytes] = set()  # the tokens that were read

    def run(self) -> list[Violation]:
        uses: dict[str, list[Use]] = collections.defaultdict(list)
        for operation in self.history:
            for step in operation.steps:
                uses[step.key].append((operation, step))
        for key, of_key in uses.items():
            if key.startswith(COUNTER):
                self.check_counter(key, of_key)
            else:
                self.check_log(key, of_key)
        self.check_all_or_nothing()
        self.check_order()
        return self.violations

    def violate(self, rule: str, what: str, *operations: Operation) -> None:
        self.violations.append(Violation(rule, what, list(operations)))

    def place_all(self, key: str, placed: list[tuple[Operation, int, bool]]) -> None:
        """Order the accesses (operation, version, writes) of a key. A version is a period: its write comes before its
        start, its reads lie inside it, and the next write comes after its end. A transaction is placed as a whole."""
        for operation, group in itertools.groupby(placed, lambda entry: entry[0]):
            accesses = [(version, writes) for _, version, writes in group]
            first = now = accesses[0][0] - accesses[0][1]
            for version, writes in accesses:
                now += writes
                if version != now:
                    self.violate("not atomic", f"{key} changed inside a transaction or after its WATCH", operation)
                    break
            else:
                if now == first:
                    self.data_edges += [((key, now, "start"), operation), (operation, (key, now, "end"))]
                else:
                    self.data_edges += [((key, first, "end"), operation), (operation, (key, now, "start")),
                                        ((key, now, "start"), (key, now, "end"))]
                for hidden in range(first + 1, now):  # another operation that reads it closes a cycle
                    self.data_edges += [(operation, (key, hidden, "start")), ((key, hidden, "end"), operation)]

    def check_log(self, key: str, uses: list[Use]) -> None:
        reads = [(operation, step) for operation, step in uses
                 if step.verb == "GET" and operation.outcome is Outcome.DONE]
        longest = max((step.reply or b"" for _, step in reads), key=len, default=b"")
        order = tokens(longest)
        versions = {token: version for version, token in enumerate(order, 1)}
        lengths = [0, *itertools.accumulate(map(len, order))]
        writers = {step.token: operation for operation, step in uses if step.token}
        for token, count in collections.Counter(order).items():
            if token not in writers:
                self.violate("invented value", f"{key} holds {token!r}, which no client wrote")
            elif count > 1:
                self.violate("done twice", f"{key} holds {token!r} {count} times", writers[token])
        self.logged.update(order)

        placed = []
        for operation, step in uses:
            done, version = operation.outcome is Outcome.DONE, versions.get(step.token)
            if step.verb == "GET":
                if done and (not longest.startswith(step.reply or b"") or len(step.reply or b"") not in lengths):
                    self.violate("diverged", f"{key} was read with a value that does not lead to its last", operation)
                elif done:
                    placed.append((operation, lengths.index(len(step.reply or b"")), False))
            elif version is None:
                if done and step.verb == "SETNX" and step.reply is None and order:
                    placed.append((operation, 1, False))
                elif done:
                    self.violate("lost write", f"{key} lacks the write that this reply implies", operation)
            elif operation.outcome is Outcome.REFUSED:
                self.violate("refused but done", f"{key} holds {step.token!r}", operation)
            elif done and step.reply != ("OK" if step.verb == "SETNX" else lengths[version]):
                self.violate("wrong reply", f"{step.token!r} ends at byte {lengths[version]} of {key}", operation)
            else:
                self.effective.add(operation)
                placed.append((operation, version, True))
        self.place_all(key, placed)

    def check_counter(self, key: str, uses: list[Use]) -> None:
        placed = [(operation, int(step.reply or 0), step.verb == "INCR") for operation, step in uses
                  if operation.outcome is Outcome.DONE]
        writers: dict[int, Operation] = {}
        for operation, version, writes in placed:
            if writes and version in writers:
                self.violate("lost write", f"two INCRs of {key} returned {version}", writers[version], operation)
            elif writes:
                writers[version] = operation
        # An INCR with an unknown outcome must have written each version that no reply names. Which one did is
        # unknown. The earliest ones explain the most, so they are assumed.
        last = max((version for _, version, _ in placed), default=0)
        doubts = sorted(operation.began for operation, step in uses
                        if step.verb == "INCR" and operation.outcome is Outcome.UNKNOWN)
        if last > len(writers) + len(doubts):
            self.violate("counted too often", f"{key} reached {last} by {len(writers)} acknowledged INCRs and "
                         f"{len(doubts)} with an unknown outcome")
            return
        for version, began in zip((n for n in range(1, last + 1) if n not in writers), doubts):
            assumed = Operation([Step("INCR", key, reply=version)], "assumed", began)
            self.effective.add(assumed)
            placed.append((assumed, version, True))
        self.place_all(key, placed)

    def check_all_or_nothing(self) -> None:
        for operation in self.history:
            appends = [step for step in operation.steps if step.verb == "APPEND"]
            if any(step.token in self.logged for step in operation.steps) and any(
                    step.token not in self.logged for step in appends):
                self.violate("not atomic", "only a part of a transaction took effect", operation)

    def time_edges(self) -> Iterator[Edge]:
        """An operation precedes all that began after it ended. A chain of moments keeps the number of edges linear."""
        events = [(operation.began, False, operation) for operation in self.effective]
        events += [(operation.ended, True, operation) for operation in self.effective
                   if operation.outcome is Outcome.DONE]
        moment = 0
        for _, ends, operation in sorted(events, key=lambda event: event[:2]):
            if ends:
                yield from ((moment, moment + 1), (operation, moment + 1))
                moment += 1
            else:
                yield moment, operation

    def connection_edges(self) -> Iterator[Edge]:
        previous: dict[str, Operation] = {}
        for operation in filter(self.effective.__contains__, self.history):
            if operation.connection in previous:
                yield previous[operation.connection], operation
            previous[operation.connection] = operation

    def check_order(self) -> None:
        """The first kind of constraint that closes a cycle names the rule."""
        edges: list[Edge] = []
        for rule, what, more in (("not atomic", "the versions that they saw", self.data_edges),
                                 ("not linearizable", "real time", self.time_edges()),
                                 ("out of order", "the order in their connection", self.connection_edges())):
            edges += more
            if cycle := find_cycle(edges):
                self.violate(rule, f"no order of these operations agrees with {what}",
                             *(node for node in cycle if isinstance(node, Operation)))
                return


def find_cycle(edges: Iterable[Edge]) -> list[Hashable]:
    """The nodes of a short cycle, in order. Empty if there is no cycle."""
    after: dict[Hashable, list[Hashable]] = collections.defaultdict(list)
    for first, second in edges:
        after[first].append(second)
    try:
        graphlib.TopologicalSorter(after).prepare()
        return []
    except graphlib.CycleError as error:
        return shortest_cycle(after, error.args[1][0])


def shortest_cycle(after: dict[Hashable, list[Hashable]], start: Hashable) -> list[Hashable]:
    came_from: dict[Hashable, Hashable] = {}
    queue = collections.deque([start])
    while start not in came_from:
        node = queue.popleft()
        for successor in after[node]:
            if successor not in came_from:
                came_from[successor] = node
                queue.append(successor)
    cycle = [start]
    while came_from[cycle[-1]] != start:
        cycle.append(came_from[cycle[-1]])
    return cycle[::-1]
