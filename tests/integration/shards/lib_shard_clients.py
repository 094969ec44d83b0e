"""Clients of database 1 that check every reply. Only the death of a client's own worker may fail a request."""
import random
import threading
import time

from lib import Cluster, Redis, equal, eventually
from lib_shards import connect, keys

ACCOUNTS = keys("account", 8)
TRANSFER = ("redis.call('decrby', KEYS[1], ARGV[2]) redis.call('incrby', ARGV[1], ARGV[2]) "
            "return redis.call('incr', KEYS[2])")
# The queue moves in each doubling up to eight shards, the counter in the first, and the hash in the last.
QUEUE, SUBMITTED, RUNS = keys("queue", 8)[7], keys("submitted", 8)[1], keys("runs", 8)[4]
SUBMIT = "local job = redis.call('incr', KEYS[1]) redis.call('rpush', KEYS[2], job) return job"
RUN = ("if redis.call('lrem', KEYS[1], 1, ARGV[1]) == 0 then return 0 end "
       "return redis.call('hincrby', KEYS[2], ARGV[1], 1)")
BACKLOG = 4  # jobs


class Client(threading.Thread):
    """It connects to its node again and again. After a break, its last request may still take effect."""

    def __init__(self, cluster: Cluster, k: int) -> None:
        super().__init__(daemon=True, name=f"{type(self).__name__} of node {k}")
        self.cluster, self.k = cluster, k
        self.random = random.Random(k)
        self.done = self.breaks = 0
        self.error: Exception | None = None
        self.stopping = threading.Event()
        self.start()

    def serve(self, r: Redis) -> None:
        raise NotImplementedError

    def run(self) -> None:
        while not self.stopping.is_set() and self.error is None:
            try:
                with connect(self.cluster, self.k) as r:
                    self.serve(r)
            except OSError:
                self.breaks += 1
                time.sleep(0.05)
            except Exception as error:
                self.error = AssertionError(f"{self.name}: {error!r}")

    def advance(self) -> None:
        goal = self.done + 5
        eventually(f"{self.name} advances", lambda: self.done >= goal or self.error)
        if self.error:
            raise self.error


class Teller(Client):
    """Transfers between accounts, and counts the transfers in the same transaction."""

    def serve(self, r: Redis) -> None:
        counter, lost = f"transfers:{self.k}", min(self.breaks, 1)
        while not self.stopping.wait(0.002):
            (source, target), amount = self.random.sample(ACCOUNTS, 2), self.random.randrange(1, 100)
            if amount % 2:
                count = r("EVAL", TRANSFER, 2, source, counter, target, amount)
            else:
                reply = r.pipeline([("MULTI",), ("DECRBY", source, amount), ("INCRBY", target, amount),
                                    ("INCR", counter), ("EXEC",)])[-1]
                assert isinstance(reply, list), reply
                count = reply[2]
            assert self.done < count <= self.done + 1 + lost, (self.done, count)
            lost -= count - self.done - 1
            self.done = count
            equal(sum(int(value or 0) for value in r("MGET", *ACCOUNTS)), 0, "the sum")


class Producer(Client):
    """Submits the jobs 1, 2, 3 and so on."""

    def serve(self, r: Redis) -> None:
        lost = min(self.breaks, 1)
        while not self.stopping.wait(0.005):
            if r("LLEN", QUEUE) < BACKLOG:
                job = r("EVAL", SUBMIT, 2, SUBMITTED, QUEUE)
                assert self.done < job <= self.done + 1 + lost, (self.done, job)
                lost -= job - self.done - 1
                self.done = job


class Consumer(Client):
    """A reliable queue's worker. Its own list also has the jobs whose replies it has missed."""

    def serve(self, r: Redis) -> None:
        active = f"active:{self.k}"
        while not self.stopping.is_set():
            moved = r("BLMOVE", QUEUE, active, "LEFT", "RIGHT", 0.3)
            jobs = r("LRANGE", active, 0, -1)
            assert moved in (None, *jobs) and (self.breaks or jobs == [moved] * bool(moved)), (moved, jobs)
            for job in jobs:
                runs = r("EVAL", RUN, 2, active, RUNS, job)
                assert runs == 1 or (runs == 0 and self.breaks), f"job {job!r} has run {runs} times"
                self.done += runs
