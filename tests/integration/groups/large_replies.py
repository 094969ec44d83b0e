#!/usr/bin/env python3
"""A reply that is the only copy of an element survives the stop of its leader, whatever its length."""
import contextlib
import os
import signal
from collections.abc import Iterator

from lib import Cluster, Essential, case, equal, eventually, finish, kill_together
from lib_failover import NODES, connect, others, settled_leader

# It is longer than the window of a session, and than a reply that is logged without an effect.
JOB = os.urandom(10 << 20)
POPS = [[("BLPOP", "awaited", 0)], [("GETDEL", "string")], [("MULTI",), ("LPOP", "queued"), ("EXEC",)],
        [("EVAL", "return redis.call('lpop', KEYS[1])", 1, "scripted")]]

# A worker's session stops at its first large reply, so each pop has a worker of its own.
cluster = Cluster(nodes=3, workers=len(POPS),
                  options=["partitions=8", "databases=2", "avoid_degraded=no", Essential("election_timeout=2s")])
PIDS = {k: [worker["pid"] for worker in cluster.dump(k)["workers"]] for k in NODES}


@contextlib.contextmanager
def frozen(k: int) -> Iterator[None]:
    workers = PIDS[k]
    kill_together(workers, signal.SIGSTOP)
    try:
        yield
    finally:
        kill_together(workers, signal.SIGCONT)


@case
def the_next_leader_sends_the_replies_of_one_that_has_stopped() -> None:
    leader = settled_leader(cluster)
    forwarder = others(leader)[0]
    clients = [connect(cluster, forwarder, worker) for worker in range(len(POPS))]
    probes = [connect(cluster, forwarder, worker) for worker in range(len(POPS))]
    with connect(cluster, leader) as r:
        r("SET", "string", JOB)
        for key in ("staged", "queued", "scripted"):
            r("RPUSH", key, JOB)
        for client in clients:
            equal(client("EXISTS", "staged"), 1)  # its worker now has a link to the leader
        clients[-1](*POPS[-1][0][:-1], "absent")  # a new script would wait for the catalog
        clients[0].send(*POPS[0][0])
        with cluster.redis(forwarder) as node:
            eventually("the client is blocked", lambda: node.info("clients")["blocked_clients"] == "1")
        with contextlib.ExitStack() as stuck:
            with frozen(leader):
                for client, commands in zip(clients[1:], POPS[1:]):
                    for command in commands:
                        client.send(*command)
                for probe in probes * 2:  # the second reply follows the iteration that has forwarded the pop
                    probe("PING")
                stuck.enter_context(frozen(forwarder))
            r("RENAME", "staged", "awaited")
            eventually("the leader has popped all jobs", lambda: r("DBSIZE") == 0)
            cluster.run("stop", leader)
    replies = [[client.read() for _ in commands][-1] for client, commands in zip(clients, POPS)]
    equal([got == want for got, want in zip(replies, ([b"awaited", JOB], JOB, [JOB], JOB))], [True] * len(POPS))


finish()
