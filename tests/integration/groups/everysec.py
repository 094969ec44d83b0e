#!/usr/bin/env python3
"""Databases with durability everysec beside a durable one and database 0: kills, and power cuts of one to all nodes.

A power cut kills a node, erases what its Raft logs have not synced, and changes its boot ID."""
import ctypes
import fcntl
import glob
import itertools
import os
import re
import select
import shutil
import signal
import struct
import subprocess
import tempfile
import time
import uuid
from collections.abc import Iterable
from typing import Any

from lib import BUILD, ROOT, Cluster, Essential, alive, case, equal, eventually, finish, kill_together, skip
from lib_gray import HUNG_MS, Disks
from lib_small_disks import CLONE_NEWNS

DURABLE, CACHE, SHARDED = 1, 2, 3
ALL_DISKS = 0
EXT4_IOC_SHUTDOWN, EXT4_GOING_FLAGS_NOLOGFLUSH = 0x8004587d, 2
OPTIONS = ["partitions=8", "databases=4", Essential("request_timeout=30s")]
folder = tempfile.TemporaryDirectory()
disks = Disks(folder.name)
numbers = itertools.count()


class Machines:
    def __init__(self, count: int) -> None:
        self.nodes = range(1, count + 1)
        self.cluster = Cluster(nodes=count, workers=1, options=OPTIONS)
        self.keys: dict[int, list[str]] = {database: [] for database in range(4)}
        self.attempts = 0  # a split bootstraps its new shard one era later for each attempt that has failed
        for k in self.nodes:
            self.cluster.run("stop", k)
            self.reboot(k)
        self.start(self.nodes)

    def reboot(self, k: int) -> None:
        with open(f"{self.cluster.dir}/boot{k}", "w") as f:
            f.write(f"{uuid.uuid4()}\n")

    def start(self, nodes: Iterable[int]) -> None:
        for k in nodes:
            with disks.starting(ALL_DISKS):
                os.environ["LD_PRELOAD"] += f" {folder.name}/boot_id.so"
                os.environ["BOOT_ID"] = f"{self.cluster.dir}/boot{k}"
                self.cluster.run("start", k, "--no-wait")
        self.settle()

    def settle(self) -> None:
        self.cluster.await_connected()
        eventually("all replicas vote", lambda: (s := self.cluster.admin(1, "status"))["verdict"] == "OK" and
                   s["safe_to_stop"])

    def kill(self, nodes: Iterable[int]) -> None:
        pids = [pid for k in nodes for pid in (self.cluster.supervisor(k), *self.cluster.children(k).values())]
        kill_together(pids, signal.SIGSTOP)  # so that no process stops cleanly
        kill_together(pids)
        eventually("the processes have ended", lambda: not any(map(alive, pids)))

    def cut_power(self, nodes: Iterable[int]) -> None:
        self.kill(nodes)
        for k in nodes:
            for replica in glob.glob(f"{self.cluster.data_dir(k)}/groups/[0-9]*"):
                erase_unsynced(replica)
            self.reboot(k)

    def set(self, database: int, durability: str) -> None:
        words = ["-p", self.cluster.port(1), "database", "set", database, "durability", durability]
        subprocess.run([f"{BUILD}/clockwise", *map(str, words)], check=True, capture_output=True)

    def force_era(self, database: int, era: int) -> None:
        words = [f"{BUILD}/clockwise", "-p", str(self.cluster.port(1)), "cluster", "force-recover", str(database),
                 "era", str(era)]

        def plan() -> list[str]:
            return re.findall(r"commit \w{16}", subprocess.run(words, capture_output=True, text=True).stdout)
        subprocess.run([*words, *eventually("a plan to recover", plan)[0].split()], check=True, capture_output=True)

    def write(self, *databases: int) -> None:
        for database, _ in itertools.product(databases, range(20)):
            key = f"key:{next(numbers)}"
            equal(self.cluster.retry(1, database, "SET", key, 1), "OK")
            self.keys[database].append(key)

    def lost(self, database: int) -> list[str]:
        """The acknowledged keys that are gone. It forgets them."""
        keys = self.keys[database]
        values = self.cluster.retry(1, database, "MGET", *keys)
        self.keys[database] = [key for key, value in zip(keys, values) if value is not None]
        return [key for key, value in zip(keys, values) if value is None]

    def replicas(self, k: int, database: int) -> list[dict[str, Any]]:
        return [g for g in self.cluster.dump(k)["groups"] if g["database"] == database]

    def expect(self, eras: dict[int, int], *intact: int) -> None:
        for database in intact:
            equal(self.lost(database), [], f"lost keys of database {database}")
        for (database, era), k in itertools.product(eras.items(), self.nodes):
            eventually(f"database {database} is in era {era} on node {k}",
                       lambda: {g["era"] - self.attempts * (g.get("shard", 0) > 0)
                                for g in self.replicas(k, database)} == {era})

    def skip_syncs(self, database: int) -> None:
        """Afterwards every replica acknowledges early, and has synced all keys so far."""
        self.write(database)
        self.settle()
        for k in self.nodes:
            for replica in self.replicas(k, database):
                path = f"{self.cluster.data_dir(k)}/groups/{database + 16 * replica.get('shard', 0)}"
                eventually("a replica syncs by itself", lambda: not any(unsynced(path)[2]))


def unsynced(replica: str) -> tuple[str, int, bytes]:
    """The last segment, and its bytes beyond the bound in the control file."""
    with open(f"{replica}/control", "rb") as f:
        segment, offset = struct.unpack_from("<QQ", f.read(), 48)
    path = max(glob.glob(f"{replica}/*.log"))
    with open(path, "rb") as f:
        return path, offset, f.read()[offset:] if path.endswith(f"{segment:012}.log") else b""


def erase_unsynced(replica: str) -> None:
    path, offset, rest = unsynced(replica)
    with open(path, "r+b") as f:
        os.pwrite(f.fileno(), bytes(len(rest)), offset)


def write_without_syncs(m: Machines, *databases: int) -> list[str]:
    """Returns the keys that the first database has acknowledged while no sync ended. Syncs stay held."""
    before = len(m.keys[databases[0]])

    def attempt() -> bool:
        disks.delay(ALL_DISKS, HUNG_MS)
        for database in databases:
            with m.cluster.redis(1) as r:
                r("SELECT", database)
                r.send("SET", key := f"key:{next(numbers)}", 1)
                if not select.select([r.sock], [], [], 1)[0]:  # an election or a new segment needs a sync
                    disks.heal(ALL_DISKS)
                    return False
                equal(r.read(), "OK")
                m.keys[database].append(key)
        return True
    eventually("a write waits for no sync", attempt)
    return m.keys[databases[0]][before:]


subprocess.run(["cc", "-shared", "-fPIC", "-o", f"{folder.name}/boot_id.so",
                f"{ROOT}/tests/integration/dummy/boot_id.c"], check=True)
three = Machines(3)


@case
def only_the_chosen_databases_skip_syncs_and_a_kill_loses_nothing() -> None:
    three.set(CACHE, "everysec")
    three.set(SHARDED, "everysec")
    three.cluster.shard(SHARDED, 2)
    three.settle()
    three.attempts = max(g["era"] for k in three.nodes for g in three.replicas(k, SHARDED)) - 1
    for database in (CACHE, SHARDED):
        equal(three.cluster.retry(2, database, "CW.DATABASE", "INFO")[-2:], [b"durability", b"everysec"])
    equal(three.cluster.retry(1, CACHE, "CONFIG", "GET", "durability"), [b"durability", b"always"])
    for database, expected in (CACHE, b"everysec"), (DURABLE, b"always"):
        equal(three.cluster.retry(1, database, "CONFIG", "GET", "appendfsync"), [b"appendfsync", expected])
    three.write(0, DURABLE, CACHE, SHARDED)
    write_without_syncs(three, CACHE, SHARDED)
    with three.cluster.redis(1) as r:
        r("SELECT", DURABLE)
        r.send("SET", "held", 1)
        time.sleep(0.2)
        equal(select.select([r.sock], [], [], 0)[0], [], "a durable write without a sync")
    three.kill(three.nodes)
    disks.heal(ALL_DISKS)
    three.start(three.nodes)
    three.expect({DURABLE: 1, CACHE: 1, SHARDED: 1}, 0, DURABLE, CACHE, SHARDED)


@case
def waitaof_counts_a_copy_only_after_its_sync_and_wait_needs_none() -> None:
    for database in (CACHE, SHARDED):
        with three.cluster.redis(1) as r:
            r("SELECT", database)

            def write_early() -> bool:
                disks.delay(ALL_DISKS, HUNG_MS)
                r.send("MSET", "a", 1, "b", 1, "c", 1)
                is_early = bool(select.select([r.sock], [], [], 1)[0])
                if not is_early:
                    disks.heal(ALL_DISKS)
                equal(r.read(), "OK")
                return is_early
            eventually("a write waits for no sync", write_early)
            assert r("WAIT", 1, 0) >= 1
            equal(r("WAITAOF", 1, 0, 100), [0, 0])
            disks.heal(ALL_DISKS)
            equal(r("WAITAOF", 1, 2, 0), [1, 2])


@case
def the_power_cut_of_one_node_loses_nothing() -> None:
    three.write(0, DURABLE, CACHE, SHARDED)
    write_without_syncs(three, CACHE, SHARDED)
    three.cut_power([2])
    disks.heal(ALL_DISKS)
    three.start([2])
    assert "while the database had durability everysec" in three.cluster.log(2)
    three.expect({DURABLE: 1, CACHE: 1, SHARDED: 1}, 0, DURABLE, CACHE, SHARDED)


@case
def after_two_power_cuts_the_third_node_starts_an_era() -> None:
    for database in (CACHE, SHARDED):
        three.skip_syncs(database)
    three.write(0, DURABLE)
    with three.cluster.redis(2) as r:
        equal(r.pipeline([("SELECT", CACHE), ("SET", "unconfirmed", 1)]), ["OK", "OK"])
        three.cut_power([1, 3])
        three.start([1, 3])
        three.expect({DURABLE: 1, CACHE: 2, SHARDED: 2}, 0, DURABLE, CACHE, SHARDED)
        replies = r.pipeline([("WAITAOF", 1, 0, 0), ("SET", "confirmed", 1), ("WAITAOF", 1, 2, 0)])
        assert str(replies[0]).startswith(f"UNKNOWN database {CACHE} has started a new era"), replies
        equal(replies[1:], ["OK", [1, 2]])


def lose_only_unsynced_writes(m: Machines, era: int) -> None:
    m.skip_syncs(CACHE)
    m.write(0, DURABLE)
    latest = write_without_syncs(m, CACHE)
    m.cut_power(m.nodes)
    disks.heal(ALL_DISKS)
    m.start(m.nodes)
    assert set(m.lost(CACHE)) <= set(latest)
    m.write(CACHE)
    m.expect({DURABLE: 1, CACHE: era}, 0, DURABLE, CACHE)
    equal(sum(m.cluster.log(k).count(f"database {CACHE}: power cuts have left no majority, so this node's replica "
                                     f"starts era {era};") for k in m.nodes), 1)


@case
def after_a_power_cut_of_all_nodes_the_databases_return_by_themselves() -> None:
    three.skip_syncs(SHARDED)
    lose_only_unsynced_writes(three, 3)
    three.expect({SHARDED: 3}, SHARDED)


@case
def a_database_that_is_durable_again_loses_nothing() -> None:
    for database in (CACHE, SHARDED):
        three.write(database)
        three.set(database, "always")
        three.write(database)
    three.cut_power(three.nodes)
    three.start(three.nodes)
    three.expect({DURABLE: 1, CACHE: 3, SHARDED: 3}, 0, DURABLE, CACHE, SHARDED)
    three.cluster.destroy()


@case
def a_single_node_and_its_copy_return_too_and_a_clean_stop_needs_no_era() -> None:
    one = Machines(1)
    one.set(CACHE, "everysec")
    lose_only_unsynced_writes(one, 2)
    one.cluster.run("stop", 1)
    one.reboot(1)
    one.start([1])
    one.expect({CACHE: 2}, CACHE)
    one.skip_syncs(CACHE)
    one.cut_power([1])
    os.rename(data := one.cluster.data_dir(1), f"{data}.original")
    shutil.copytree(f"{data}.original", data)
    one.start([1])
    one.expect({CACHE: 3}, CACHE)
    one.cluster.destroy()


@case
def power_cuts_of_a_single_node_do_not_use_up_the_eras() -> None:
    one = Machines(1)
    one.write(CACHE)
    one.cluster.run("stop", 1)
    with open(f"{one.cluster.data_dir(1)}/groups/{CACHE}/control", "r+b") as f:
        f.write(b"x" * 64)  # only a database without a leader can be recovered
    one.cluster.run("start", 1, "--no-wait")
    one.force_era(CACHE, 31)
    one.set(CACHE, "everysec")
    for _ in range(2):
        one.skip_syncs(CACHE)
        lease = one.cluster.retry(1, CACHE, "CW.LEASE", "GRANT", 600_000)
        one.skip_syncs(CACHE)
        latest = write_without_syncs(one, CACHE)
        revision = one.cluster.retry(1, CACHE, "CW.REVISION")
        one.cut_power([1])
        disks.heal(ALL_DISKS)
        one.start([1])
        assert set(one.lost(CACHE)) <= set(latest)
        assert one.cluster.retry(1, CACHE, "CW.REVISION") > revision
        with one.cluster.redis(1) as r:
            replies = r.pipeline([("SELECT", CACHE), ("CW.LEASE", "RENEW", lease), ("CW.CHANGES", revision)])
        equal([str(reply).split()[0] for reply in replies[1:]], ["NOLEASE", "COMPACTED"])
    lease = one.cluster.retry(1, CACHE, "CW.LEASE", "GRANT", 600_000)
    one.kill([1])
    one.start([1])
    one.cluster.retry(1, CACHE, "CW.LEASE", "RENEW", lease)
    one.expect({CACHE: 31}, CACHE)

    one.cluster.shard(CACHE, 2)  # the first shard cannot take a step, so it syncs
    one.write(CACHE)
    one.cut_power([1])
    one.start([1])
    one.lost(CACHE)
    equal([g["era"] for g in one.replicas(1, CACHE) if g.get("shard", 0) == 0], [31])
    one.cluster.destroy()


def mount(*words: str) -> bool:
    return subprocess.run(["mount", *words], capture_output=True).returncode == 0


def detach_by_force(path: str) -> None:
    """The file system drops what it has not written."""
    fd = os.open(path, os.O_RDONLY)
    fcntl.ioctl(fd, EXT4_IOC_SHUTDOWN, struct.pack("I", EXT4_GOING_FLAGS_NOLOGFLUSH))
    os.close(fd)
    subprocess.run(["umount", path], check=True)


@case
def a_detached_volume_counts_as_a_power_cut_but_a_new_bind_mount_does_not() -> None:
    one, image, volume = Machines(1), f"{folder.name}/image", f"{folder.name}/volume"
    data = one.cluster.data_dir(1)
    one.cluster.run("stop", 1)
    os.mkdir(volume)
    if not (ctypes.CDLL(None).unshare(CLONE_NEWNS) == 0 and mount("--make-rprivate", "/") and shutil.which("mkfs.ext4")
            and subprocess.run(["mkfs.ext4", "-q", image, "1G"], capture_output=True).returncode == 0
            and mount("-o", "loop", image, volume)):
        return skip("a detached volume", "it takes root, mkfs.ext4 and a loop device")
    shutil.copytree(data, f"{volume}/data")

    def start_container() -> None:
        assert mount("--bind", f"{volume}/data", data)
        one.start([1])

    def kill_container() -> None:
        one.kill([1])
        subprocess.run(["umount", data], check=True)
    start_container()
    one.set(CACHE, "everysec")
    one.skip_syncs(CACHE)
    era = one.replicas(1, CACHE)[0]["era"]
    write_without_syncs(one, CACHE)
    kill_container()
    disks.heal(ALL_DISKS)
    start_container()
    one.expect({CACHE: era}, CACHE)

    one.skip_syncs(CACHE)
    write_without_syncs(one, CACHE)
    revision = one.cluster.retry(1, CACHE, "CW.REVISION")
    kill_container()
    detach_by_force(volume)
    disks.heal(ALL_DISKS)
    assert mount("-o", "loop", image, volume)
    start_container()
    assert one.cluster.retry(1, CACHE, "CW.REVISION") > revision
    assert "so the newest records may be lost; its vnodes take new ids" in one.cluster.log(1)
    kill_container()
    subprocess.run(["umount", volume], check=True)


finish()
