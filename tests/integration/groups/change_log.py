#!/usr/bin/env python3
"""A busy database leaves its change stream in the log. Every later leader must still serve all of it."""
import random
import shutil
from pathlib import Path

from lib import TRANSIENT, Cluster, Error, case, equal, eventually, finish, skip
from lib_failover import NODES, OPTIONS, connect, counter, healthy_leader, others

COUNT = 6000  # of SETs in one write()
WRITES_RETAINED = 3  # they fill more than one segment of the log
NOISE = random.Random(1).randbytes(1 << 16)

cluster = Cluster(nodes=3, workers=1,
                  options=[*OPTIONS, "segment_size=8mb", "flush_age=100ms", "change_retention=18mb"])


def value(i: int) -> bytes:
    return NOISE[i:i + 1000]


def write() -> int:
    """Returns the revision before the writes. It repeats all of them if an election makes one fail."""
    def attempt() -> list[int]:
        with connect(cluster, healthy_leader(cluster)) as r:
            replies = r.pipeline([("CW.REVISION",), *(("SET", i % 4000, value(i)) for i in range(COUNT))], 50)
        errors = [str(reply) for reply in replies if isinstance(reply, Error)]
        equal([error for error in errors if not error.startswith(TRANSIENT)], [])
        return [] if errors else replies[:1]

    return int(eventually("the writes succeed", attempt)[0])


def expect_stream(k: int, revision: int, *options: object) -> None:
    changes: list[list[object]] = []
    while len(changes) < COUNT:
        revision, page = cluster.retry(k, 1, "CW.CHANGES", revision, *options)
        assert page, f"the stream ends after {len(changes)} changes"
        changes += page
    assert [change[1:] for change in changes] == [[b"%d" % (i % 4000), b"set", value(i)] for i in range(COUNT)]


def restart(*nodes: int) -> None:
    for verb in "kill", "start":
        for k in nodes:
            cluster.run(verb, k)


for _ in range(WRITES_RETAINED + 1):
    write()


@case
def a_new_leader_serves_the_stream_from_its_log() -> None:
    start = write()
    leader = healthy_leader(cluster)
    cluster.run("kill", leader)
    expect_stream(others(leader)[0], start, "BLOCK", 0)
    cluster.run("start", leader)


@case
def the_stream_survives_a_kill_of_all_nodes() -> None:
    restart(*NODES)
    start = write()
    restart(*NODES)
    expect_stream(healthy_leader(cluster), start, "SHARD", 0)


@case
def the_receivers_of_snapshots_serve_the_stream() -> None:
    restart(*NODES)
    start = write()
    source = healthy_leader(cluster)
    for k in others(source):
        for verb in "kill", "wipe", "start":
            cluster.run(verb, k)
        healthy_leader(cluster)
        assert counter(cluster, k, "group_snapshots") > 0
    cluster.run("kill", source)
    expect_stream(others(source)[0], start, "COUNT", 100)
    cluster.run("start", source)


def cut_holes(segments: list[Path]) -> None:
    for segment in segments[:-1]:
        with segment.open("r+b") as file:
            for offset in range(1 << 19, segment.stat().st_size, 1 << 19):
                file.seek(offset)
                file.write(bytes(100))


def delete_old(segments: list[Path]) -> None:
    for segment in segments[:-1]:
        segment.unlink()


def a_replica_whose_log_is_damaged_gets_the_stream_from_another() -> None:
    for damage in cut_holes, delete_old:
        restart(*NODES)
        for _ in range(WRITES_RETAINED):
            start = write()
        source = healthy_leader(cluster)
        k = others(source)[0]
        cluster.run("kill", k)
        damage(sorted(Path(cluster.data_dir(k)).glob("groups/1/*.log")))
        cluster.run("start", k)
        eventually("the replica gets a snapshot", lambda: counter(cluster, k, "group_snapshots") > 0)
        source = healthy_leader(cluster)
        cluster.run("kill", source)
        expect_stream(others(source)[0], start, "COUNT", 100)
        cluster.run("start", source)


if shutil.disk_usage(cluster.data_dir(1)).free < 2 << 30:
    skip("a replica whose log is damaged", "with under 2 GiB free, the stream may not stay in the log")
else:
    case(a_replica_whose_log_is_damaged_gets_the_stream_from_another)
finish()
