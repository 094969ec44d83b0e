"""Clients of a sharded database. Their keys are spread over all shards, so most of their transactions span several.

The judge of linear_history.py checks that the history is strictly serializable. Only the order within a connection is
weaker than in an unsharded database. The queues of queues.py pop from several shards, and move jobs between them.
The database starts unsharded, and an operator splits it during the faults.
"""
import binascii
import itertools
import random
import threading
import time
from collections.abc import Iterator

from checks import wait
from lib import Error
from linear_clients import MAY_BE_DONE, NOT_DONE, LinearLoad, words
from linear_history import Edge, Judge, Operation, Outcome, Step
from nodes import Nodes
from queues import POPPED, QueueLoad
from report import Report

SLOTS = 16384
LOCKED = "TRYAGAIN"
POPPED_LISTS = tuple(f"{POPPED}:{{{tag}}}" for tag in "abc")  # in three of four shards
SPLIT_SHARE = 0.7  # of the faults' time, in which the doublings begin
SPLIT_WAIT_S = 15  # for a reply. The split goes on without its client.
RETRY_S = 0.5

# Each command is its number of words, and the words.
SCRIPT = """local replies, at = {}, 1
while at <= #ARGV do
    replies[#replies + 1] = redis.call(unpack(ARGV, at + 1, at + ARGV[at]))
    at = at + ARGV[at] + 1
end
return replies"""


def shard_of(key: str, count: int) -> int:
    """For a key without a hash tag."""
    return binascii.crc_hqx(key.encode(), 0) % SLOTS * count // SLOTS


class ShardJudge(Judge):
    """`shards` is the final number. The order within one of them always holds, because a split only divides shards.
    `since` says from what time on the database is known to have each number of shards."""

    def __init__(self, history: list[Operation], shards: int, since: dict[int, float]) -> None:
        super().__init__(history)
        self.shards, self.since = shards, since

    def is_barrier(self, operation: Operation) -> bool:
        """With one shard every operation keeps its place, so two is the least number that matters."""
        count = max([2, *(count for count, began in self.since.items() if began <= operation.began)])
        return len({shard_of(step.key, count) for step in operation.steps}) > 1

    def connection_edges(self) -> Iterator[Edge]:
        """A connection keeps its order within each shard, and around a request across shards. An operation with an
        unknown outcome is only ordered before the later ones if all of them stay within one shard."""
        last_done: dict[tuple[str, int], Operation] = {}
        last_alone: dict[tuple[str, int], Operation] = {}
        for operation in filter(self.effective.__contains__, self.history):
            used = {shard_of(step.key, self.shards) for step in operation.steps}
            alone = len(used) == 1
            for shard in range(self.shards) if self.is_barrier(operation) else used:
                place = operation.connection, shard
                if place in last_done:
                    yield last_done[place], operation
                if alone and place in last_alone:
                    yield last_alone[place], operation
                if alone:
                    last_alone[place] = operation
                if operation.outcome is Outcome.DONE:
                    last_done[place] = operation


class ShardLoad(LinearLoad):
    name = "sharded"
    not_done = (*NOT_DONE, LOCKED)

    def __init__(self, nodes: Nodes, report: Report, seed: int, splitter: "Splitter") -> None:
        super().__init__(nodes, report, seed, splitter.database)
        self.splitter = splitter
        self.forms = random.Random(f"{seed} forms")

    def judge(self) -> Judge:
        return ShardJudge(self.history, self.splitter.goal, self.splitter.since)

    def together(self, steps: list[Step]) -> list[tuple[str | bytes | int, ...]]:
        """Reads may become an MGET. Any steps may become a script, which declares all, one or none of its keys."""
        keys = [step.key for step in steps]
        if all(step.verb == "GET" for step in steps):
            return [("MGET", *keys)]
        if self.forms.random() < 0.5:
            return super().together(steps)
        declared = self.forms.choice((keys, keys[:1], keys[:1], []))
        arguments = itertools.chain(*((len(command), *command) for command in map(words, steps)))
        return [("EVAL", SCRIPT, len(declared), *declared, *arguments)]


class ShardQueueLoad(QueueLoad):
    name = "sharded queue"
    not_done = (*QueueLoad.not_done, LOCKED)
    popped_lists = POPPED_LISTS


class Splitter(threading.Thread):
    """Asks for twice as many shards at random times, through any node, and repeats that until it succeeds."""

    def __init__(self, nodes: Nodes, report: Report, seed: int, database: int, shards: int, seconds: float) -> None:
        super().__init__(daemon=True)
        self.nodes, self.report, self.database, self.goal = nodes, report, database, shards
        self.random = random.Random(f"{seed} splits")
        self.times = sorted(self.random.uniform(0, SPLIT_SHARE * seconds) for _ in range(shards.bit_length() - 1))
        self.shards = 1
        self.since: dict[int, float] = {}
        self.stopping = threading.Event()

    def run(self) -> None:
        began = time.monotonic()
        for due in self.times:
            self.stopping.wait(began + due - time.monotonic())
            self.report.say(f"split database {self.database} into {2 * self.shards} shards")
            while not self.stopping.is_set() and not self.splits(2 * self.shards):
                time.sleep(RETRY_S)
            if self.stopping.is_set():
                return

    def splits(self, count: int) -> bool:
        try:
            with self.nodes.connect(self.random.choice(self.nodes.numbers()), SPLIT_WAIT_S) as redis:
                redis("SELECT", self.database)
                redis("CW.SHARD", count)
        except OSError:
            return False
        except Error as error:
            self.report.count(f"split {str(error).split()[0]}")
            if not str(error).startswith((*NOT_DONE, *MAY_BE_DONE, LOCKED)):
                self.report.violation("strange answer", f"CW.SHARD {count}: {error}")
            return False
        self.shards = count
        self.since[count] = time.monotonic() - self.report.monotonic_start
        self.report.say(f"  over: database {self.database} has {count} shards")
        return True

    def stop(self) -> None:
        """Call it after the last fault, while the clients still run."""
        self.stopping.set()
        self.join()
        if self.shards < self.goal and wait(lambda: not self.splits(self.goal)):
            self.report.violation("no progress", f"database {self.database} does not split after the last fault")

    def leftovers(self) -> list[str]:
        return [f"shard {group['shard']} on node {k}: {what}" for k in self.nodes.numbers()
                for group in self.nodes.dump(k)["groups"]
                for what in ("has_split_goal", "has_copy", "has_foreign_keys") if group[what]]

    def check(self) -> None:
        if left := wait(self.leftovers):
            self.report.violation("no progress", "a split has not cleaned up", left)
