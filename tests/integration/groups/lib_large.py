"""What the tests at production sizes share: three nodes with the default limits and timeouts. During each case, other
clients get no error, and the database keeps its leader. SCALE=0.1 runs a tenth of each size, and ONLY=WORD the matching
cases. A tenth is the default under sanitizers, where the full sizes miss those timeouts."""
import gc
import os
import random
import threading
import time

import lib
from lib import SANITIZED, Cluster, Error, Redis, equal
from lib_failover import NODES, healthy_leader, others, replica, settled_leader

SCALE = float(os.environ.get("SCALE", 0.1 if SANITIZED else 1))
N = int(1_000_000 * SCALE)
HALF = N // 2
MIB = int((1 << 20) * SCALE)
PATIENCE_S = 900

gc.disable()  # it would scan the millions of lists in a reply again and again

cluster = Cluster(nodes=3, workers=1, options=["partitions=8", "databases=3", "request_timeout=2s", "allow_flush=yes",
                                               *([] if SCALE == 1 else [f"request_memory={1024 * MIB}"])])
healthy_leader(cluster)
members = [b"m%07d" % i for i in range(N)]
shuffled = random.Random(1).sample(range(N), N)


def connect(k, database=1):
    r = Redis(cluster.port(k), timeout=PATIENCE_S)
    r("SELECT", database)
    return r


class Bystander(threading.Thread):
    """Its small requests wait behind the large ones."""

    def __init__(self, k, *command):
        super().__init__(daemon=True)
        self.client, self.command = connect(k), command
        self.errors, self.stopping = [], threading.Event()
        self.start()

    def run(self):
        while not self.stopping.wait(0.1):
            try:
                self.client(*self.command)
            except Error as error:
                self.errors.append(str(error))


def case(function):
    """The function gets a connection to a follower."""
    def run():
        leader = settled_leader(cluster)
        term = replica(cluster, leader)["term"]
        bystanders = [*(Bystander(k, "DEL", "absent") for k in NODES), Bystander(leader, "BLPOP", "absent", 0.2)]
        try:
            with connect(others(leader)[0]) as r:
                r("FLUSHDB")
                function(r)
        finally:
            for bystander in bystanders:
                bystander.stopping.set()
                bystander.join()
        equal([error for bystander in bystanders for error in bystander.errors][:3], [], "errors of other clients")
        equal(replica(cluster, leader)["term"], term, "the leader's term")

    run.__name__ = function.__name__
    if os.environ.get("ONLY", "") in function.__name__:
        lib.case(run)


def expect(r, want, *command):
    """If `want` is a number and the reply is a list, its length counts."""
    started = time.monotonic()
    reply = r(*command)
    print(f"# {time.monotonic() - started:5.1f} s  {str(command[:5])[:90]}", flush=True)
    got = len(reply) if isinstance(reply, list) and isinstance(want, int) else reply
    assert want is None or got == want, f"{command[0]} gave {str(got)[:100]}"
    return reply


def copy_and_restore(r, key, size_command):
    expect(r, 1, "COPY", key, "copy")
    expect(r, "OK", "RENAME", "copy", "renamed")
    expect(r, "OK", "RESTORE", "copy", 0, expect(r, None, "DUMP", "renamed"))
    equal(r(size_command, "copy"), N)
    r("DEL", "renamed")
