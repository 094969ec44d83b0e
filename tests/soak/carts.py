"""Mergeable hashes in database 0. Each update adds a new item and counts it, in one transaction, through any node.
Every other cart is large enough to be kept in pages.

In the end a cart must have every acknowledged item, no item that was never sent, and a count that equals its items.
"""
import itertools
import random
import threading
import time

from checks import ask
from lib import Error, Redis
from nodes import Nodes
from report import Report

CARTS = 16
CLIENTS = 2
LARGE_ITEMS = 3000
PAUSE_S = 0.02
SOCKET_TIMEOUT_S = 15
UPDATES_PER_CONNECTION = 100
FAILURES = ("NOQUORUM", "UNKNOWN", "TIMEOUT", "CLUSTERDOWN", "BUSY", "CORRUPT", "DISKFULL")
COUNT = b"count"


def judge(cart: dict[bytes, bytes], sent: set[bytes], acknowledged: set[bytes]) -> dict[str, str]:
    """The broken rules, each with its evidence."""
    items, count = cart.keys() - {COUNT}, int(cart.get(COUNT, 0))
    rules = {"item lost": sorted(acknowledged - items), "item from nowhere": sorted(items - sent),
             "wrong count": [] if count == len(items) else [b"%d for %d items" % (count, len(items))]}
    return {rule: repr(evidence[:16]) for rule, evidence in rules.items() if evidence}


class CartLoad:
    def __init__(self, nodes: Nodes, report: Report, seed: int) -> None:
        self.nodes, self.report = nodes, report
        self.keys = [f"hash-cart:{i}" for i in range(CARTS)]
        self.sent: dict[str, set[bytes]] = {key: set() for key in self.keys}
        self.acknowledged: dict[str, set[bytes]] = {key: set() for key in self.keys}
        self.serial = itertools.count()
        self.stopped = threading.Event()
        self.threads = [threading.Thread(target=self.shop, args=(random.Random(f"{seed} cart {i}"),), daemon=True)
                        for i in range(CLIENTS)]

    def start(self) -> None:
        with self.nodes.connect(self.nodes.numbers()[0], SOCKET_TIMEOUT_S) as redis:
            for key in self.keys[::2]:
                self.add(redis, key, LARGE_ITEMS)
        for thread in self.threads:
            thread.start()

    def stop(self) -> None:
        self.stopped.set()
        for thread in self.threads:
            thread.join()

    def shop(self, choices: random.Random) -> None:
        while not self.stopped.wait(PAUSE_S):
            try:
                with self.nodes.connect(choices.choice(self.nodes.numbers()), SOCKET_TIMEOUT_S) as redis:
                    for _ in range(choices.randrange(1, UPDATES_PER_CONNECTION)):
                        time.sleep(choices.choice((0, PAUSE_S)))
                        self.add(redis, choices.choice(self.keys))
            except (OSError, Error) as error:
                self.report.count(f"cart ended by {type(error).__name__}")

    def add(self, redis: Redis, key: str, count: int = 1) -> None:
        items = [b"%d" % next(self.serial) for _ in range(count)]
        self.sent[key].update(items)
        pairs = (word for item in items for word in (item, 1))
        replies = redis.pipeline([("MULTI",), ("HSET", key, *pairs), ("HINCRBY", key, COUNT, count), ("EXEC",)])
        # The first error says why EXEC discarded the transaction.
        reply = next((r for r in replies if isinstance(r, Error)), replies[-1])
        if isinstance(reply, list):
            self.acknowledged[key].update(items)
            self.report.count("cart item added")
        elif not str(reply).startswith(FAILURES):
            self.report.violation("strange answer", f"{key}: {reply}")

    def check(self) -> None:
        """The replicas must have converged."""
        for k in self.nodes.numbers():
            for key, cart in zip(self.keys, ask(self.nodes, k, [("HGETALL", key) for key in self.keys])):
                broken = judge(cart, self.sent[key], self.acknowledged[key]) if isinstance(cart, dict) else {
                    "strange answer": str(cart)}
                for rule, evidence in broken.items():
                    self.report.violation(rule, f"{key} through node {k}: {evidence}")
