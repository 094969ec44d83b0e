"""What the tests of sharded databases share."""
import binascii
import itertools
from typing import Any

from lib import Cluster, Error, Redis, equal, eventually

SLOTS = 16384


def connect(cluster: Cluster, k: int, database: int = 1, worker: int | None = None) -> Redis:
    client = Redis(cluster.port(k) + (0 if worker is None else 1 + worker), timeout=90)
    equal(client("SELECT", database), "OK")
    return client


def outcome(client: Redis, *words: Any) -> Any:
    """The reply, or the Error."""
    return client.pipeline([words])[0]


def refused(client: Redis, part: str, *words: Any) -> None:
    reply = outcome(client, *words)
    assert isinstance(reply, Error) and part in str(reply), reply


def shard(cluster: Cluster, database: int, count: int, *options: str) -> None:
    """Shard a database, and wait until every worker knows it."""
    equal(cluster.retry(1, database, "CW.SHARD", count, *options), "OK")
    for k, worker in itertools.product(range(1, cluster.count + 1), range(cluster.workers)):
        with connect(cluster, k, database, worker) as client:
            eventually(f"node {k} knows the shards", lambda: client("CW.SHARD")[0] == count)


def slot_of(tag: str) -> int:
    return binascii.crc_hqx(tag.encode(), 0) % SLOTS


def shard_of(tag: str, count: int) -> int:
    """A shard's number is the position of its range of slots, with the bits reversed."""
    bits = count.bit_length() - 1
    return int(f"{slot_of(tag) * count // SLOTS:0{bits}b}"[::-1], 2)


def keys(name: str, count: int = 4) -> list[str]:
    """One key for each shard, by the shard's number."""
    return [next(key for i in itertools.count() if shard_of(key := f"{name}:{i}", count) == number)
            for number in range(count)]
