#!/usr/bin/env python3
"""The worker that a write is forwarded to stands still: the outcome of that write is unknown, the next ones go to others."""
import contextlib
import pathlib
import signal
import time

from lib import Cluster, Error, case, equal, eventually, finish, kill

cluster = Cluster(nodes=4, workers=2)


def pairs(flat):
    return dict(zip(flat[::2], flat[1::2]))


def find_key(r, wanted):
    """A key and its primaries as (node, worker)."""
    for i in range(1000):
        walk = [pairs(replica) for replica in pairs(r("CW.EXPLAIN", f"k{i}"))[b"preference"]]
        primaries = [(int(replica[b"name"][len("node"):]), replica[b"worker"]) for replica in walk[:3]]
        if wanted(primaries):
            return f"k{i}", primaries
    raise AssertionError("no such key")


@contextlib.contextmanager
def frozen(node, worker):
    pid = cluster.children(node)[f"worker-{worker}"]
    kill(pid, signal.SIGSTOP)
    try:
        eventually("it has stopped", lambda: pathlib.Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()[0] == "T")
        yield
    finally:
        kill(pid, signal.SIGCONT)


def only_one_write_is_unknown(r, key, coordinator):
    eventually("all replicas are reached", lambda: not isinstance(r.pipeline([("CW.PUT", key, "0", "PW", 3)])[0], Error))
    with frozen(*coordinator):
        r.pipeline([("CW.PUT", key, "1", "TIMEOUT", 100)])  # unknown, unless a busy machine has had it doubted before
        time.sleep(0.05)  # for a sign of life
        equal(r.pipeline([("SET", key, i) for i in range(20)] + [("GET", key)]), ["OK"] * 20 + [b"19"])


@case
def a_sibling_that_stands_still_is_waited_for_once():
    with cluster.redis(1) as r:
        sibling = (1, 1 - int(r.info("server")["worker"]))
        key, _ = find_key(r, lambda primaries: sibling in primaries)
        only_one_write_is_unknown(r, key, sibling)


@case
def a_primary_that_stands_still_is_waited_for_once():
    with cluster.redis(2) as r:
        key, primaries = find_key(r, lambda primaries: all(node != 2 for node, _ in primaries))
        only_one_write_is_unknown(r, key, primaries[0])


finish()
