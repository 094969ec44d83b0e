#!/usr/bin/env python3
"""clockwise export while clients write at random, nodes die and the database splits. SEED chooses other writes."""
import contextlib
import itertools
import os
import random
import threading
import time

from lib import Cluster, Redis, case, eventually, finish
from lib_move import (FAR, FILES, PROGRAMS, Exporter, contents, database, fill, launch, loaded, outcome, same, server,
                      url)

cluster = Cluster(nodes=3, workers=1, options=["partitions=8", "databases=2", "allow_flush=yes"])
rng = random.Random(int(os.environ.get("SEED", 1)))
numbers = itertools.count(1)
KINDS = ("string", "list", "set", "hash", "zset", "stream")


def random_write():
    """The keys with the number 0 are large and busy, and stay."""
    n, small, k = next(numbers), rng.randrange(5), rng.choice([0, rng.randrange(40)])
    string, queue, members, fields, scores, log = (f"{kind}:{k}" for kind in KINDS)
    kind = rng.choice(KINDS)
    one, other = (f"{kind}:{rng.randrange(1, 40)}" for _ in range(2))
    return rng.choice([
        ("APPEND", string, n), ("SETBIT", string, n % 99999, 1), ("INCR", f"counter:{k}"), ("PFADD", f"hll:{k}", n),
        ("RPUSH", queue, n, small), ("LPOP", queue), ("LSET", queue, small, n), ("LREM", queue, 1, small),
        ("LINSERT", queue, "BEFORE", small, n), ("LMOVE", queue, "list:1", "RIGHT", "LEFT"),
        ("SADD", members, n, small), ("SPOP", members), ("HINCRBY", fields, small, 1), ("HDEL", fields, small),
        ("ZINCRBY", scores, n / 7, n % 50), ("ZREMRANGEBYRANK", scores, 1, 1), ("ZADD", scores, small, n),
        ("XADD", log, "MAXLEN", 5 if k else 3000, "*", "n", n), ("XGROUP", "CREATE", log, small, 0, "MKSTREAM"),
        ("XREADGROUP", "GROUP", small, n % 3, "COUNT", 2, "STREAMS", log, ">"), ("XGROUP", "DESTROY", log, 0),
        ("XAUTOCLAIM", log, small, n % 3, 0, 0), ("PEXPIREAT", one, FAR + n), ("PERSIST", one),
        rng.choice([("DEL", one), ("RENAME", one, other), ("COPY", one, other, "REPLACE"), ("PEXPIRE", one, 30)])])


@contextlib.contextmanager
def writers():
    def write():
        for k in itertools.cycle((1, 2, 3)):
            with contextlib.suppress(OSError, EOFError), database(cluster.port(k), 1) as r:
                while not done.wait(0.002):
                    r.pipeline([random_write() for _ in range(30)])
                return
    done = threading.Event()
    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()


def load():
    cluster.retry(1, 1, "FLUSHDB")
    with database(cluster.port(1), 1) as r:
        fill(r, [("RPUSH", "list:0", *range(20000)), ("SADD", "set:0", *range(5000)), ("HSET", "hash:0", *range(9000)),
                 ("ZADD", "zset:0", *range(9000)), *(("XADD", "stream:0", "*", "n", n) for n in range(3000)),
                 *(("SET", n, n) for n in range(3000))])


def await_writes(k, target):
    """Some more random writes have happened, and the busy list is up to date."""
    goal = next(numbers) + 1500
    eventually("clients write", lambda: time.sleep(0.05) or next(numbers) > goal)
    mark = b"mark %d" % goal
    cluster.retry(k, 1, "LSET", "list:0", 9000, mark)
    eventually("the mark arrives", lambda: time.sleep(0.05) or target("LPOS", "list:0", mark))


def follow(disturb):
    load()
    nodes = ",".join(f"127.0.0.1:{cluster.port(k)}" for k in (1, 2, 3))
    with server(program=PROGRAMS[-1]) as port, Redis(port) as target, contextlib.ExitStack() as stack:
        with writers():
            exporter = stack.enter_context(Exporter(cluster, url(port), "--db", 1, "--nodes", nodes))
            await_writes(1, target)
            disturb(target)
            await_writes(1, target)
        exporter.finish()
        with database(cluster.port(1), 1) as source:
            same(contents(target), contents(source))
        return exporter.text()


@case
def following_survives_the_death_of_each_node():
    def kill_each(target):
        for k in (1, 2, 3):
            cluster.run("kill", k)
            await_writes(k % 3 + 1, target)
            cluster.run("start", k)
            cluster.await_connected()
    assert "copying it again" not in follow(kill_each)


@case
def following_continues_through_splits():
    assert "copying it again" not in follow(lambda target: cluster.shard(1, 4))


@case
def following_survives_a_flush_of_all_shards():
    assert "was flushed" in follow(lambda target: load())


@case
def servers_load_a_file_that_was_written_under_load():
    path = os.path.join(FILES.name, "dump.rdb")
    for words in ([], ["--scan", "--replace"]):
        with writers():
            outcome(launch(cluster.port(1), "export", path, "--db", 1, *words), 0)
        with loaded(path, PROGRAMS[-1]) as r:
            assert {f"{kind}:0".encode() for kind in KINDS} <= set(contents(r))


finish()
