"""What failover.py and disks.py share: a view of database 1's replicas, and a client that checks every reply."""
import contextlib
import threading
from collections.abc import Callable, Iterator
from typing import Any

from lib import Cluster, Redis, equal, eventually

NODES = (1, 2, 3)
DATABASE = 1
TIMEOUT_MS = 2000  # the default, within which a failover must end
OPTIONS = ("partitions=8", "databases=3", f"request_timeout={TIMEOUT_MS}ms")
BATCH = 20


def connect(cluster: Cluster, k: int, worker: int | None = None) -> Redis:
    """A connection to node K's front port, or to the port of one of its workers."""
    client = Redis(cluster.port(k) + (0 if worker is None else 1 + worker), timeout=90)
    equal(client("SELECT", DATABASE), "OK")
    return client


def replica(cluster: Cluster, k: int) -> dict[str, Any]:
    """What node K publishes about its replica; empty if it has none."""
    return next((group for group in cluster.dump(k)["groups"] if group["database"] == DATABASE), {})


def counter(cluster: Cluster, k: int, name: str) -> int:
    return sum(worker["counters"][name] for worker in cluster.dump(k)["workers"])


def total(cluster: Cluster, name: str) -> int:
    return sum(counter(cluster, k, name) for k in NODES)


def leader_changes(cluster: Cluster) -> int:
    """It rises whenever a replica of any group starts or stops leading."""
    return total(cluster, "group_elections_won") + total(cluster, "group_step_downs")


def despite_failovers(cluster: Cluster, check: Callable[[], None]) -> None:
    """Run a check that holds only under stable leaders. It is repeated only if a leader has changed meanwhile."""
    def passes() -> bool:
        before = leader_changes(cluster)
        try:
            check()
        except (AssertionError, TimeoutError):
            if leader_changes(cluster) == before:
                raise
            return False
        return True

    eventually(f"{check.__name__} runs without a failover", passes)


def healthy_leader(cluster: Cluster) -> int:
    """Wait until all three nodes are voters and have applied the whole log. Returns the leader."""
    def find() -> int:
        replicas = {k: replica(cluster, k) for k in NODES}
        leader = next((k for k in NODES if replicas[k].get("role") == "leader"), 0)
        if leader == 0:
            return 0
        lead = replicas[leader]
        voters = {member["voter_id"] for member in lead["members"] if member["role"] == "voter"}
        healthy = all(r.get("voter_id") in voters and r["condition"] == "ok" and r["term"] == lead["term"]
                      and r["applied"] == lead["last_index"] for r in replicas.values())
        return leader if healthy else 0

    return eventually("three voters that agree", find)


def settled_leader(cluster: Cluster) -> int:
    """Wait until the preferred leader leads, because any other would soon hand over. The replicas need not be idle."""
    def find() -> int:
        preferred = int(replica(cluster, 1)["members"][0]["name"].removeprefix("node"))
        return preferred if replica(cluster, preferred)["role"] == "leader" else 0

    return eventually("the preferred leader leads", find)


def others(k: int) -> list[int]:
    return [other for other in NODES if other != k]


class Incrementer(threading.Thread):
    """Pipelines INCR and GET of one key through one connection. Each reply must be exactly the next number, so an
    error, a lost or repeated INCR, and a GET that sees a later INCR all fail."""

    def __init__(self, client: Redis, key: str) -> None:
        super().__init__(daemon=True)
        self.client, self.key = client, key
        self.acknowledged = int(self.client("GET", key) or 0)
        self.error: Exception | None = None
        self.stopping = threading.Event()
        self.start()

    def run(self) -> None:
        try:
            while not self.stopping.wait(0.001):
                numbers = range(self.acknowledged + 1, self.acknowledged + 1 + BATCH)
                replies = self.client.pipeline([("INCR", self.key), ("GET", self.key)] * BATCH)
                equal(replies, [reply for n in numbers for reply in (n, b"%d" % n)], self.key)
                self.acknowledged += BATCH
        except Exception as error:
            self.error = error
        finally:
            self.client.close()

    def advance(self) -> None:
        """Wait until a batch that is sent after this call has succeeded."""
        goal = self.acknowledged + 3 * BATCH
        eventually(f"{self.key} advances", lambda: self.acknowledged >= goal or self.error)
        if self.error:
            raise self.error


@contextlib.contextmanager
def load(cluster: Cluster, nodes: list[int], worker: int | None = None) -> Iterator[None]:
    """Clients of these nodes must make progress before and after the block, and see no error during it."""
    clients = [Incrementer(connect(cluster, k, worker), f"counter:{k}") for k in nodes]
    try:
        for client in clients:
            client.advance()
        yield
        for client in clients:
            client.advance()
    finally:
        for client in clients:
            client.stopping.set()
    for client in clients:
        client.join()
        if client.error:
            raise client.error
