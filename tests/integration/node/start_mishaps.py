#!/usr/bin/env python3
"""A node loses its runtime files, and a member starts slowly."""
import os
import shutil
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from lib import BUILD, ROOT, Cluster, case, equal, eventually, finish, kill, skip

SOCKETS = tempfile.TemporaryDirectory()
cluster = Cluster(2, 2, ["partitions=8", "databases=2", f"unixsocket={SOCKETS.name}/{{k}}"])
RUN = Path(cluster.run_dir(1))


def count() -> list[int]:
    return [cluster.retry(1, database, "SCARD", "set") for database in (0, 1)]


def check_reload_and_crash() -> None:
    subprocess.run([f"{BUILD}/clockwised", "--reload", str(cluster.supervisor(1))], check=True, capture_output=True)
    worker = cluster.children(1)["worker-0"]
    kill(worker)
    eventually("the worker returns", lambda: cluster.children(1).get("worker-0", worker) != worker and cluster.ready(1))
    equal(count(), [2, 2])


def check_survives(mishap: Callable[[], object]) -> None:
    starts, children = cluster.starts(1), cluster.children(1)
    mishap()
    eventually("the node is up again", lambda: cluster.starts(1) > starts and cluster.ready(1))
    equal(set(children.values()) & set(cluster.children(1).values()), set())
    check_reload_and_crash()
    equal(len(cluster.dump(1)["workers"]), 2)
    equal(cluster.starts(1), starts + 1)


@case
def a_cleaner_of_tmp_spares_a_running_node() -> None:
    for database in (0, 1):
        cluster.retry(1, database, "SADD", "set", "a", "b")
    if shutil.which("systemd-tmpfiles") is None:
        return skip("a cleaner of /tmp", "no systemd-tmpfiles")
    stale, rule = Path(cluster.dir, "1/stale"), Path(cluster.dir, "tmpfiles.conf")
    stale.touch()
    kept = [RUN / "effective.conf", Path(cluster.data_dir(1), "node-id")]
    for path in (stale, *kept):
        os.utime(path, (0, 0))
    rule.write_text(f"d {cluster.dir}/1 - - - m:1d\n")
    subprocess.run(["systemd-tmpfiles", "--clean", rule], check=True)
    equal([path.exists() for path in (stale, *kept)], [False, True, True])


@case
def a_node_recreates_a_deleted_file() -> None:
    check_survives((RUN / "effective.conf").unlink)


@case
def a_node_recreates_the_socket_of_its_clients() -> None:
    check_survives(Path(SOCKETS.name, "1").unlink)
    equal(subprocess.check_output(["redis-cli", "-s", f"{SOCKETS.name}/1", "SCARD", "set"]), b"2\n")


@case
def a_node_recreates_its_runtime_directory_although_a_worker_dies_at_once() -> None:
    def mishap() -> None:
        worker = cluster.children(1)["worker-1"]
        RUN.rename(RUN.with_name("deleted"))
        kill(worker)
    check_survives(mishap)


def is_refused(port: int) -> bool:
    with socket.socket() as s:
        return s.connect_ex(("127.0.0.1", port)) != 0


@case
def a_member_refuses_clients_until_it_can_serve() -> None:
    library, delay = Path(cluster.dir, "slow.so"), Path(cluster.dir, "delay")
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, f"{ROOT}/tests/integration/dummy/slow_disk.c"], check=True)
    cluster.run("kill", 1)
    delay.write_text("200")
    os.environ.update(LD_PRELOAD=str(library), SYNC_DELAY=str(delay))
    try:
        cluster.run("start", 1, "--no-wait")
    finally:
        del os.environ["LD_PRELOAD"]
    worker = eventually("a worker starts", lambda: cluster.children(1).get("worker-0"))
    kill(worker, signal.SIGSTOP)
    delay.write_text("0")
    try:
        for _ in range(20):
            equal([is_refused(cluster.port(1) + i) for i in range(3)], [True] * 3)
            time.sleep(0.05)
        with socket.socket() as other:
            try:
                other.bind(("127.0.0.1", cluster.port(1)))
            except OSError:
                pass
            equal(other.getsockname()[1], 0, "the port of another program:")
    finally:
        kill(worker, signal.SIGCONT)
    equal(count(), [2, 2])


finish()
