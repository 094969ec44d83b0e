#!/usr/bin/env python3
"""Pipelined reads go to the owners of their keys in batches, and survive a split and the loss of a worker."""
import concurrent.futures
import contextlib
import signal

from lib import Cluster, Error, case, equal, eventually, finish, kill

cluster = Cluster(nodes=3, workers=2, options=["request_timeout=60s", "quorum_patience=60s"])
KEYS = [b"key:%d" % i for i in range(200)]
READS = [("GET", key) for key in KEYS]


def read_all(r):
    equal(r.pipeline(READS), KEYS)


@contextlib.contextmanager
def batch_at_stopped_worker():
    with cluster.redis(1) as r:
        pid = cluster.children(1)[f"worker-{1 - int(r.info('server')['worker'])}"]
        kill(pid, signal.SIGSTOP)
        try:
            r.sock.sendall(b"".join(map(r.encode, READS)))
            yield pid
            equal([r.read() for _ in READS], KEYS)
        finally:
            with contextlib.suppress(ProcessLookupError):
                kill(pid, signal.SIGCONT)


with cluster.redis(1) as writer:
    for name in KEYS:
        eventually("all primaries have the key",
                   lambda: not isinstance(writer.pipeline([("CW.PUT", name, name, "PW", 3)])[0], Error))


@case
def a_pipeline_needs_fewer_messages_than_it_has_reads():
    def is_batched():
        with cluster.redis(1) as r:
            def sent():
                worker = int(r.info("server")["worker"])  # it publishes its counters
                return cluster.dump(1)["workers"][worker]["counters"]["mail_frames_sent"]
            before = sent()
            read_all(r)
            return sent() - before < len(KEYS) / 10
    eventually("a batch ends before its timeout", is_batched)


@case
def every_type_and_size_is_read_as_it_is_alone():
    with cluster.redis(1) as r:
        r.pipeline([("HSET", "hash", "f", "v"), ("INCR", "counter"), ("SET", "large", "x" * 1000000),
                    ("SET", "", "empty")])
        reads = [("HGET", "hash", "f"), ("GET", "hash"), ("GET", "counter"), ("TYPE", "hash"), ("TTL", "counter"),
                 ("GET", ""), ("GET", "none"), ("GETRANGE", KEYS[0], 1, 2), ("HGETALL", "hash")]
    for odd in (("GET", "none"), ("GET", "large"), ("GET", "a", "b"), ("CW.GET", "none", "R", 1), ("GET", "k" * 65536)):
        with cluster.redis(1) as r:
            commands = 5 * reads + [odd] + reads
            equal(repr(r.pipeline(commands)), repr([r.pipeline([command])[0] for command in commands]), odd[0])


@case
def gets_see_exactly_the_earlier_writes_while_their_database_splits():
    def write(version):
        return ("MSET", *(word for key in KEYS for word in (key, version)))

    with cluster.redis(1) as r, concurrent.futures.ThreadPoolExecutor() as pool:
        r("SELECT", 1)
        cluster.retry(1, 1, *write(0))
        split, version, is_last = pool.submit(cluster.shard, 1, 4), 0, False
        while not is_last:
            is_last = split.done()
            *values, written = r.pipeline(READS + [write(version + 1)])
            for reply, wanted in [*((value, b"%d" % version) for value in values), (written, "OK")]:
                if not isinstance(reply, Error):
                    equal(reply, wanted)
                elif not str(reply).startswith("TRYAGAIN"):  # a split may cause that
                    cluster.require_fault(reply)
            version += 1
            if written != "OK":
                cluster.retry(1, 1, *write(version))
        split.result()


@case
def other_replicas_answer_if_the_worker_stands_still():
    with batch_at_stopped_worker():
        pass


@case
def other_replicas_answer_if_the_worker_dies():
    with batch_at_stopped_worker() as pid:
        kill(pid)


finish()
