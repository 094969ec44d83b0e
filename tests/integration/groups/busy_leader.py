#!/usr/bin/env python3
"""Leases and INFO while a leader is busy. Each database has one replica, so no failover can save a lease."""
import contextlib
import signal
import subprocess
import time

from lib import BUILD, Cluster, Error, case, equal, eventually, finish, kill
from lib_failover import OPTIONS, connect, replica

# A renewal must wait for a leader that is paused for longer than the lease.
cluster = Cluster(nodes=2, workers=1,
                  options=(*OPTIONS, "n=1", "r=1", "w=1", "script_timeout=60s", "request_timeout=60s"))
LEADER = eventually("a leader", lambda: next((k for k in (1, 2) if replica(cluster, k).get("role") == "leader"), 0))
OTHER = 3 - LEADER
TTL_MS = 2000
ENDLESS = "while true do end"


def outlast_lease():
    time.sleep(TTL_MS / 1000 + 0.3)


def kill_script(client):
    eventually("a script is killed", lambda: client.pipeline([("SCRIPT", "KILL")]) == ["OK"])


@contextlib.contextmanager
def long_script(database=1, keys=()):
    with connect(cluster, LEADER) as runner, connect(cluster, LEADER) as killer:
        runner("SELECT", database)
        killer("SELECT", database)
        runner.send("EVAL", ENDLESS, len(keys), *keys)
        time.sleep(0.1)
        try:
            yield
        finally:
            kill_script(killer)
            assert isinstance(runner.read_inner(), Error)


def send_all(client, commands):
    client.sock.sendall(b"".join(map(client.encode, commands)))


@case
def a_renewal_keeps_its_lease_wherever_it_waits_for_a_script():
    with contextlib.ExitStack() as stack:
        plain, scripted, after_read, crowded, *crowd = (stack.enter_context(connect(cluster, k))
                                                        for k in (LEADER, OTHER, LEADER, *[OTHER] * 5))
        abandoned, *leases = plain.pipeline([("CW.LEASE", "GRANT", TTL_MS)] * 5)
        for client in crowd:
            client("INCR", "n")
        with long_script():
            plain.send("CW.LEASE", "RENEW", leases[0])
            scripted.send("EVAL", "return redis.call('CW.LEASE', 'RENEW', ARGV[1])", 0, leases[1])
            after_read.send("GET", "absent")
            for client in crowd:  # more than their worker sends to one leader
                send_all(client, [("INCR", "n")] * 1000)
            time.sleep(0.1)
            after_read.send("CW.LEASE", "RENEW", leases[2])
            crowded.send("CW.LEASE", "RENEW", leases[3])
            outlast_lease()
        equal(after_read.read(), None)
        equal([client.read_inner() for client in (plain, scripted, after_read, crowded)], [TTL_MS] * 4)
        eventually("a lease without renewals ends",
                   lambda: "NOLEASE" in str(plain.pipeline([("CW.LEASE", "TTL", abandoned)])))


@case
def a_lease_counts_from_a_reply_that_a_script_of_its_batch_has_delayed():
    with connect(cluster, OTHER) as holder, connect(cluster, LEADER) as killer:
        lease = holder("CW.LEASE", "GRANT", TTL_MS)
        send_all(holder, [("CW.LEASE", "RENEW", lease), ("EVAL", ENDLESS, 0)])
        outlast_lease()
        kill_script(killer)
        equal(holder.read(), TTL_MS)
        holder.read_inner()
        time.sleep(0.2)
        equal(holder("CW.LEASE", "RENEW", lease), TTL_MS)


@case
def a_renewal_outlasts_a_paused_leader():
    worker = cluster.children(LEADER)["worker-0"]
    with connect(cluster, OTHER) as holder:
        lease = holder("CW.LEASE", "GRANT", TTL_MS)
        kill(worker, signal.SIGSTOP)
        holder.send("CW.LEASE", "RENEW", lease)
        outlast_lease()
        kill(worker, signal.SIGCONT)
        equal(holder.read(), TTL_MS)
    cluster.await_connected()


@case
def a_renewal_outlasts_client_pause_at_another_node():
    with connect(cluster, OTHER) as holder:
        lease = holder("CW.LEASE", "GRANT", TTL_MS)
        equal(holder.pipeline([("CLIENT", "PAUSE", TTL_MS + 300, "WRITE"), ("CW.LEASE", "RENEW", lease)]),
              ["OK", TTL_MS])


@case
def info_ping_and_health_answer_during_a_script():
    cluster.shard(2, 4)
    for database, keys in ((1, ()), (2, ("a",)), (2, ("a", "b", "c", "d"))):
        with connect(cluster, LEADER) as near, connect(cluster, OTHER) as far, connect(cluster, OTHER) as crowd:
            for client in (near, far, crowd):
                client.pipeline([("SELECT", database), ("CONFIG", "SET", "maxmemory", 1 << 20), ("INCR", "a")])
            with long_script(database, keys):
                send_all(crowd, [("INCR", "a")] * 1500)  # so INFO finds no room for its question
                time.sleep(0.1)
                for client in (near, far):
                    send_all(client, [("INFO", "everything"), ("PING",), ("INCR", "a")])
                for client in (near, far):
                    assert b"connected_clients" in client.read()
                    equal(client.read(), "PONG")
                health = subprocess.run([f"{BUILD}/clockwise", "-p", str(cluster.port(LEADER)), "health"],
                                        capture_output=True, text=True, timeout=50)
                assert health.returncode in (0, 1), health
            assert near.read() > 0 and far.read() > 0
            eventually("a node without a replica shows the leader's figures",
                       lambda: far.info("memory")["maxmemory"] == str(1 << 20))


finish()
