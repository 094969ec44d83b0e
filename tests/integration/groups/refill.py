#!/usr/bin/env python3
"""A node with a new disk refills a linearizable database, despite interruptions and damage.

It prints the bytes that an interrupted refill takes. MEGABYTES sets the size of the database."""
import os
import random
from pathlib import Path

from lib import TRANSIENT, Cluster, Error, case, equal, eventually, finish, say
from lib_failover import DATABASE, connect, counter, healthy_leader, others, settled_leader

SIZE = 20000
COUNT = int(os.environ.get("MEGABYTES", 40)) * 1000000 // SIZE
DATA = COUNT * SIZE
NOISE = random.Random(1).randbytes(1 << 20)
SLOW, MODERATE, FAST = 512 << 10, DATA // 5, 1 << 30
MARK = b"a row that the test finds in the file"

cluster = Cluster(nodes=3, workers=1, options=["partitions=8", "databases=2", "segment_size=1mb", "flush_age=100ms",
                                               "change_retention=0", "compression=no", "avoid_degraded=no",
                                               f"snapshot_rate={SLOW}"])
versions = [0] * COUNT


def value(i: int) -> bytes:
    at = (i * 7919 + versions[i] * 104729) % (len(NOISE) - SIZE)
    return MARK + NOISE[at:at + SIZE - len(MARK)]


def overwrite(k: int, numbers: range) -> None:
    """Elections are among the faults, and a SET can be repeated."""
    def attempt() -> bool:
        with connect(cluster, k) as r:
            errors = [str(e) for e in r.pipeline([("SET", i, value(i)) for i in numbers], 100) if isinstance(e, Error)]
        equal([error for error in errors if not error.startswith(TRANSIENT)], [])
        return not errors

    for i in numbers:
        versions[i] += 1
    eventually("the writes succeed", attempt)


def set_rate(rate: int) -> None:
    for k in others(receiver):
        with cluster.redis(k) as r:
            equal(r("CONFIG", "SET", "snapshot_rate", rate), "OK")


def received() -> int:
    return counter(cluster, receiver, "peer_bytes_in")


def sent() -> int:
    return sum(counter(cluster, k, "peer_bytes_out") for k in others(receiver))


def saved_bytes() -> int:
    """By the receiver's checkpoint on disk."""
    try:
        return int.from_bytes((folder / "staged").read_bytes()[72:80], "little")
    except FileNotFoundError:
        return 0


def begin_refill() -> None:
    set_rate(SLOW)
    for verb in "kill", "wipe", "start":
        cluster.run(verb, receiver)


def advance_to(share: float) -> None:
    set_rate(MODERATE)
    eventually(f"{share:.0%} of the rows arrive", lambda: saved_bytes() >= share * DATA
               or counter(cluster, receiver, "group_snapshots") > 0)
    set_rate(SLOW)


def end_refill() -> None:
    set_rate(FAST)
    healthy_leader(cluster)


def read_at_receiver(numbers: range) -> bool:
    """Have followers served all the reads? The receiver's own replica goes first, if it is usable."""
    before = counter(cluster, receiver, "group_follower_reads")
    with connect(cluster, receiver) as r:
        r("READONLY")
        replies = r.pipeline([("GET", i) for i in numbers], 100)
    equal([i for i, reply in zip(numbers, replies)
           if reply != value(i) and not (isinstance(reply, Error) and str(reply).startswith(TRANSIENT))], [])
    return counter(cluster, receiver, "group_follower_reads") >= before + len(numbers)


def stops_halfway() -> bool:
    begin_refill()
    advance_to(0.1)
    read_at_receiver(range(0, COUNT, 20))
    cluster.run("kill", receiver)
    return 0 < saved_bytes() < DATA / 2


healthy_leader(cluster)
leader = settled_leader(cluster)
receiver = others(leader)[0]
folder = Path(cluster.data_dir(receiver), "groups", str(DATABASE))
overwrite(leader, range(COUNT))
cluster.retry(leader, DATABASE, "CONFIG", "SET", "max-staleness", "60s")
healthy_leader(cluster)


@case
def a_refill_goes_on_after_a_kill_of_its_receiver_a_handover_and_a_kill_of_its_leader() -> None:
    begin_refill()
    end_refill()
    undisturbed, total = received(), -sent()
    begin_refill()
    for step, (verb, k) in enumerate([("kill", receiver), ("stop", leader), ("kill", leader)], 1):
        advance_to(step / 4)
        overwrite(leader, range(step, COUNT, 200))
        cluster.run(verb, k)
        total += sent() if k == receiver else 0  # a kill resets a node's own counters
        cluster.run("start", k)
    end_refill()
    total += received()
    say(f"# with three interruptions {total:,} bytes, without {undisturbed:,}: {total / undisturbed:.2f} times")
    assert total < 1.3 * undisturbed
    eventually("the receiver serves every row", lambda: read_at_receiver(range(COUNT)))


@case
def a_partial_copy_serves_no_read_and_is_discarded_if_it_is_damaged() -> None:
    eventually("the receiver is killed during its refill", stops_halfway)
    for path in folder.glob("rows-*/data.mdb"):
        path.write_bytes(path.read_bytes().replace(MARK, MARK.upper()))
    cluster.run("start", receiver)
    end_refill()
    assert "the snapshot starts over" in cluster.log(receiver)
    eventually("the receiver serves every row", lambda: read_at_receiver(range(COUNT)))
    equal(counter(cluster, receiver, "group_damaged"), 0)


@case
def a_partial_copy_is_discarded_if_the_disk_has_lost_its_last_commits() -> None:
    def older_files() -> dict[Path, bytes]:
        eventually("the receiver is killed during its refill", stops_halfway)
        files, saved = {path: path.read_bytes() for path in folder.glob("rows-*/data.mdb")}, saved_bytes()
        cluster.run("start", receiver)
        advance_to(saved / DATA + 0.2)
        cluster.run("kill", receiver)
        return files if saved < saved_bytes() < 0.8 * DATA and all(path.exists() for path in files) else {}

    for path, content in eventually("it is killed again in the same refill", older_files).items():
        path.write_bytes(content)
    cluster.run("start", receiver)
    end_refill()
    eventually("the receiver serves every row", lambda: read_at_receiver(range(COUNT)))


finish()
