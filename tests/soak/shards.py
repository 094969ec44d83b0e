"""Clients of a sharded database. Their keys are spread over all shards, so most of their transactions span several.

The judge of linear_history.py checks that the history is strictly serializable. Only the order within a connection is
weaker than in an unsharded database. The queues of queues.py pop from several shards, and move jobs between them.
"""
import binascii
import itertools
import random
from collections.abc import Iterator

from linear_clients import NOT_DONE, LinearLoad, words
from linear_history import Edge, Judge, Operation, Outcome, Step
from nodes import Nodes
from queues import POPPED, QueueLoad
from report import Report

SLOTS = 16384
LOCKED = "TRYAGAIN"
POPPED_LISTS = tuple(f"{POPPED}:{{{tag}}}" for tag in "abc")  # in three of four shards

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
    def __init__(self, history: list[Operation], shards: int) -> None:
        super().__init__(history)
        self.shards = shards

    def connection_edges(self) -> Iterator[Edge]:
        """A connection keeps its order within each shard, and around a request across shards. An operation with an
        unknown outcome is only ordered before the later ones if all of them stay within one shard."""
        last_done: dict[tuple[str, int], Operation] = {}
        last_alone: dict[tuple[str, int], Operation] = {}
        for operation in filter(self.effective.__contains__, self.history):
            used = {shard_of(step.key, self.shards) for step in operation.steps}
            alone = len(used) == 1
            for shard in used if alone else range(self.shards):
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

    def __init__(self, nodes: Nodes, report: Report, seed: int, database: int, shards: int) -> None:
        super().__init__(nodes, report, seed, database)
        self.shards = shards
        self.forms = random.Random(f"{seed} forms")

    def judge(self) -> Judge:
        return ShardJudge(self.history, self.shards)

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
