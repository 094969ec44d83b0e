"""What the tests of splits share: database 1 with data, a job queue and transfers, and a view of its replicas."""
import contextlib
import random
import re
import signal
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from lib import Cluster, Redis, equal, eventually, kill
from lib_failover import NODES, OPTIONS
from lib_shard_admin import replicas
from lib_shard_clients import ACCOUNTS, QUEUE, RUNS, SUBMITTED, Client, Consumer, Producer, Teller
from lib_shards import connect

TIMEOUT_MS = 60000  # requests wait while a majority of the nodes restarts
# Until hurry(), a copy takes a second for each MiB. So it is still running when a fault strikes.
SLOW = ("split_bandwidth=1mb", "flush_age=500ms", "change_retention=0", "repair_interval=500ms")
VALUE_BYTES, FIELD_BYTES, FIELDS = 20_000, 1000, 50
LATER = 4 * 10**12
Replica = dict[str, Any]


class Scene:
    """`mib` of keys that never change, and clients of all three nodes. A quarter of the bytes are in hashes."""

    def __init__(self, cluster: Cluster, mib: int) -> None:
        self.cluster, self.nodes = cluster, list(NODES)
        self.victims: set[int] = set()  # nodes whose clients may lose their connections
        choices = random.Random(1)
        self.strings = {f"string:{i}": choices.randbytes(VALUE_BYTES) for i in range((mib * 3 << 18) // VALUE_BYTES)}
        self.hashes = {f"hash:{i}": [word for field in range(FIELDS)
                                     for word in (b"%02d" % field, choices.randbytes(FIELD_BYTES))]
                       for i in range((mib << 18) // FIELDS // FIELD_BYTES)}
        self.bytes = mib << 20
        with connect(cluster, 1) as r:
            equal(set(r.pipeline([("SET", *pair, "PXAT", LATER) for pair in self.strings.items()], 50)), {"OK"})
            equal(set(r.pipeline([("HSET", key, *words) for key, words in self.hashes.items()], 20)), {FIELDS})
        self.await_voters(1)
        self.producer = Producer(cluster, 1)
        self.clients: list[Client] = [self.producer, *(kind(cluster, k) for kind in (Teller, Consumer) for k in NODES)]
        self.orders = contextlib.ExitStack()

    def replicas(self) -> list[tuple[int, Replica]]:
        return [(k, replica) for k in self.nodes for replica in replicas(self.cluster, k, 1)]

    def leader(self, shard: int) -> tuple[int, Replica]:
        found: tuple[int, Replica] = eventually(f"shard {shard} has a leader", lambda: max(
            ((k, r) for k, r in self.replicas() if r["shard"] == shard and r["role"] == "leader"),
            key=lambda pair: (pair[1]["era"], pair[1]["term"]), default=None))
        return found

    def await_voters(self, shards: int) -> None:
        eventually(f"{shards} shards have three voters", lambda: shards == len(
            {r["shard"] for _, r in self.replicas()
             if r["role"] == "leader" and [m["role"] for m in r["members"]] == ["voter"] * 3}))

    def call(self, *words: Any) -> Any:
        with connect(self.cluster, self.nodes[0]) as r:
            return r(*words)

    def shards(self) -> int:
        return int(self.call("CW.SHARD")[0])

    def order(self, k: int, count: int) -> Redis:
        """Send CW.SHARD, and return the connection that gets its reply."""
        r = self.orders.enter_context(connect(self.cluster, k))
        r.send("CW.SHARD", count)
        return r

    def await_copy(self, share: float = 0.02, first_shard: int = 1) -> None:
        """Wait until a new shard has a copy of that share of the data."""
        eventually("a copy is in progress", lambda: any(
            r["has_copy"] and r["shard"] >= first_shard and r["row_bytes"] > share * self.bytes
            for _, r in self.replicas()))

    def configure(self, key: str, value: str) -> None:
        for k in self.nodes:
            reloads = self.cluster.log(k).count("configuration reloaded\n")
            path = Path(self.cluster.dir, str(k), "node.conf")
            path.write_text(re.sub(rf"(?m)^{key} = .*$", f"{key} = {value}", path.read_text()))
            kill(self.cluster.supervisor(k), signal.SIGHUP)
            eventually(f"node {k} reloads", lambda: self.cluster.log(k).count("configuration reloaded\n") > reloads)

    def hurry(self) -> None:
        self.configure("split_bandwidth", "1gb")

    def await_shards(self, count: int) -> None:
        self.hurry()
        eventually(f"the database has {count} shards", lambda: self.shards() == count)

    def kill_node(self, k: int) -> None:
        self.victims.add(k)
        self.nodes.remove(k)
        self.cluster.run("kill", k)

    def start_node(self, k: int) -> None:
        self.cluster.run("start", k)
        self.nodes.append(k)

    def kill_leader(self, shard: int) -> None:
        """Only its worker, which the supervisor starts again."""
        k, replica = self.leader(shard)
        self.victims.add(k)
        kill(self.cluster.children(k)[f"worker-{replica['worker']}"])

    def advance(self) -> None:
        """Wait until the clients of all running nodes have made progress. Consumers need the producer."""
        for client in self.clients:
            if client.k in self.nodes and (self.producer.k in self.nodes or not isinstance(client, Consumer)):
                client.advance()

    def stop(self, clients: list[Client]) -> None:
        for client in clients:
            client.stopping.set()
        for client in clients:
            client.join()
            if client.error:
                raise client.error
            assert client.breaks == 0 or client.k in self.victims, f"{client.name} has lost its connection"

    def check(self, shards: int) -> None:
        """Stop the clients, and check the data."""
        self.advance()
        self.stop([self.producer])
        eventually("the queue is empty", lambda: any(client.error for client in self.clients)
                   or self.call("EXISTS", QUEUE, *(f"active:{k}" for k in NODES)) == 0)
        self.stop(self.clients)
        self.check_data(shards)

    def check_data(self, shards: int) -> None:
        """Every job has run once, the sum is unchanged, and every key is there once."""
        names = sorted([*self.strings, *self.hashes, *ACCOUNTS, RUNS, SUBMITTED, *(f"transfers:{k}" for k in NODES)])
        with connect(self.cluster, self.nodes[-1]) as r:
            # The reply comes from this node's ring view, which gossip updates.
            eventually(f"the node knows of {shards} shards", lambda: r("CW.SHARD")[0] == shards)
            runs = r("HGETALL", RUNS)
            equal(dict(zip(map(int, runs[::2]), runs[1::2])), dict.fromkeys(range(1, self.producer.done + 1), b"1"))
            equal(sum(map(int, r("MGET", *ACCOUNTS))), 0, "the sum")
            equal((r("DBSIZE"), sorted(map(bytes.decode, r("KEYS", "*")))), (len(names), names))
            reads = [("GET", key) for key in self.strings] + [("HGETALL", key) for key in self.hashes]
            wanted = [*self.strings.values(), *self.hashes.values()]
            equal([read for read, got, want in zip(reads, r.pipeline(reads, 50), wanted) if got != want], [])
            equal(set(r.pipeline([("PEXPIRETIME", key) for key in self.strings])), {LATER})

    def await_space(self) -> None:
        """No copy and no foreign key is left, and the rows take about as much as before: 1.3 times the data in each of
        three replicas. A whole copy doubles that."""
        def is_clean() -> bool:
            found = [replica for _, replica in self.replicas()]
            return (not any(r["has_split_goal"] or r["has_copy"] or r["has_foreign_keys"] for r in found)
                    and sum(r["row_bytes"] for r in found) < 3 * 1.6 * self.bytes)

        eventually("the space has come back", is_clean)

    def forget_copies(self) -> None:
        """A shard drops an abandoned copy after ten times request_timeout."""
        self.configure("request_timeout", "300ms")
        self.await_space()
        self.configure("request_timeout", f"{TIMEOUT_MS}ms")

    def close(self) -> None:
        for client in self.clients:
            client.stopping.set()
        self.orders.close()


@contextlib.contextmanager
def scene(mib: int = 16, workers: int = 1) -> Iterator[Scene]:
    """After a failure the cluster stays, so that its logs are shown."""
    cluster = Cluster(nodes=len(NODES), workers=workers, spare=1,
                      options=(*OPTIONS, "databases=2", f"request_timeout={TIMEOUT_MS}ms", *SLOW))
    with contextlib.closing(Scene(cluster, mib)) as made:
        made.advance()
        yield made
    cluster.run("down")
