#!/usr/bin/env python3
"""A node within the limits of its host: open files, and room in the runtime directory."""
import os
import resource
import subprocess
import tempfile

from lib import BUILD, Cluster, Error, Redis, case, equal, eventually, finish, free_base

ALONE = ["n=1", "r=1", "w=1", "cpu_pin=no"]
FULL = "ERR max number of clients reached"


def limit_files(cluster, limit):
    """Lower the limit of the running workers; the number of clients that they then have room for."""
    def capacity():
        with cluster.redis(1) as r:
            return int(r.info("clients")["client_capacity"])

    workers = [pid for name, pid in cluster.children(1).items() if name.startswith("worker")]
    for pid in workers:
        resource.prlimit(pid, resource.RLIMIT_NOFILE, (limit, limit))
    eventually("the workers apply the limit", lambda: capacity() < limit * len(workers))
    return capacity()


def connect(cluster):
    """A client that is served, or the reason why not."""
    r = cluster.redis(1)
    try:
        r("PING")
        return r
    except (Error, ConnectionError) as error:
        r.close()
        return str(error)


@case
def surplus_clients_are_turned_away_and_the_store_keeps_its_descriptors():
    cluster = Cluster(1, 2, [*ALONE, "partitions=16", "segment_size=1mb", "flush_age=100ms"])
    workers = cluster.children(1)
    capacity = limit_files(cluster, 128)
    with cluster.redis(1) as writer:
        eventually("only the writer is connected", lambda: writer.info("clients")["connected_clients"] == "1")
        idle = [connect(cluster) for _ in range(capacity - 1)]
        equal([r for r in idle if not isinstance(r, Redis)], [], "rejected although a worker had room:")
        surplus = [cluster.redis(1) for _ in range(200)]
        equal({str(r.read_inner()) for r in surplus}, {FULL})
        for i in range(60):  # several journal segments
            equal(writer("SET", f"key:{i}", bytes(100000)), "OK")
        equal({r("PING") for r in idle}, {"PONG"})
        idle.pop().close()
        eventually("there is room again", lambda: isinstance(connect(cluster), Redis))
    equal(cluster.children(1), workers, "processes")
    equal("limit of open files" in cluster.log(1), True)
    for r in idle + surplus:
        r.close()
    cluster.destroy()


@case
def idle_clients_are_disconnected_when_the_store_needs_their_descriptors():
    cluster = Cluster(1, 1, [*ALONE, "partitions=8"])
    idle = [connect(cluster) for _ in range(70)]
    limit = 128 + 15 * 7  # the worker also reserves seven descriptors for each linearizable database
    resource.prlimit(cluster.children(1)["worker-0"], resource.RLIMIT_NOFILE, (limit, limit))
    equal(idle[0].sock.recv(1), b"", "the client that has been idle longest")
    equal(idle[-1]("SET", "key", "value"), "OK")
    for r in idle:
        r.close()
    cluster.destroy()


@case
def a_seed_node_with_too_few_descriptors_for_its_share_does_not_start():
    port = free_base(3) + 100
    for host in ("127.0.0.1", "localhost"):
        with tempfile.TemporaryDirectory() as folder:
            seeds = ", ".join(f"{host}:{port + 100 * k + 10000}" for k in range(3))
            with open(f"{folder}/node.conf", "w") as f:
                f.write(f"[node]\nport = {port}\nworkers = 1\ndata_dir = {folder}/d\n"
                        f"runtime_dir = {folder}/r\n[cluster]\npartitions = 128\nseeds = {seeds}\n")
            done = subprocess.run([os.path.join(BUILD, "clockwised"), "-c", f"{folder}/node.conf"], text=True,
                                  capture_output=True, timeout=60,
                                  preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_NOFILE, (256, 256)))
            equal((done.returncode, "128 of 128 partitions" in done.stderr), (78, True), done.stderr)


@case
def sixteen_workers_take_at_most_48_mib_and_pass_large_values():
    cluster = Cluster(1, 16, [*ALONE, "partitions=16", "segment_size=1mb"])
    used = sum(entry.stat().st_blocks * 512 for entry in os.scandir(cluster.run_dir(1)))
    equal(used <= 48 << 20, True, f"{used} bytes:")
    value = os.urandom(8 << 20)
    with cluster.redis(1) as r:
        for key in "abc":
            equal(r("SET", key, value), "OK")
            equal(r("GET", key) == value, True, key)


finish()
