"""Cases that begin before a split and end after it, and clients that run during one."""
import contextlib
import threading
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from lib import Cluster, Redis, case, equal, eventually
from lib_shards import connect, outcome

# It gets the new number of shards, and yields once. The split happens there.
Scenario = Callable[[int], Iterator[None]]


def split(cluster: Cluster, database: int, count: int) -> None:
    """It does not wait for the other workers to learn of it."""
    with connect(cluster, 1, database) as client:
        equal(client("CW.SHARD", count), "OK")


def await_database(cluster: Cluster, database: int) -> None:
    for k in range(1, cluster.count + 1):
        with connect(cluster, k, database) as client:
            eventually(f"node {k} serves database {database}", lambda: isinstance(outcome(client, "DBSIZE"), int))


def across_split(cluster: Cluster, database: int, count: int, scenarios: Sequence[Scenario],
                 do_split: Callable[[Cluster, int, int], None] = split) -> None:
    """All scenarios share one split. They end in reverse order, and each is reported as a case."""
    runs = [scenario(count) for scenario in scenarios]
    for run in runs:
        next(run)
    do_split(cluster, database, count)
    for scenario, run in reversed(list(zip(scenarios, runs))):
        def end() -> None:
            equal(list(run), [])
        end.__name__ = f"{scenario.__name__} ({count} shards)"
        case(end)


@contextlib.contextmanager
def repeating(*steps: Callable[[int], Any]) -> Iterator[list[int]]:
    """A thread for each step calls it with 1, 2, 3 and so on. Each has had some calls before the block begins, and
    some more after it. The value holds their numbers of finished calls."""
    stopping = threading.Event()
    calls = [0] * len(steps)
    errors: list[Exception] = []

    def repeat(i: int) -> None:
        try:
            while not stopping.wait(0.001):
                steps[i](calls[i] + 1)
                calls[i] += 1
        except Exception as error:
            errors.append(error)

    def await_calls() -> None:
        wanted = [n + 5 for n in calls]
        eventually("the clients go on", lambda: errors or all(n >= least for n, least in zip(calls, wanted)))

    threads = [threading.Thread(target=repeat, args=(i,), daemon=True) for i in range(len(steps))]
    for thread in threads:
        thread.start()
    try:
        await_calls()
        yield calls
        await_calls()
    finally:
        stopping.set()
        for thread in threads:
            thread.join()
    if errors:
        raise errors[0]


def await_blocked(client: Redis, ids: Sequence[int]) -> None:
    """Of connections to the client's worker."""
    def all_wait() -> bool:
        lines = client("CLIENT", "LIST", "ID", *ids).decode().splitlines()
        return sum("b" in line.split(" flags=")[1].split()[0] for line in lines) == len(ids)
    eventually("the clients block", all_wait)
