#!/usr/bin/env python3
"""Archives in an object store that fails, hangs and garbles. SEED chooses the random faults."""
import itertools
import os
import random
import shutil
import signal
import time
from pathlib import Path

from lib import Cluster, case, equal, eventually, finish, skip
from lib_archive import add_point, following, strings
from lib_backup import path, running, same, shard, tool, write
from lib_store import FAULTS, Bucket

if not shutil.which("rclone"):
    skip("a store that fails", "rclone is not on PATH")
    finish()

bucket = Bucket()
cluster = Cluster(nodes=1, workers=1, options=["partitions=8", "databases=4", "change_retention=0"])
PORT = cluster.port(1)
STORE = "rclone:store:bucket/"
rng = random.Random(int(os.environ.get("SEED", 1)))


def heal() -> None:
    bucket.fault = lambda method, key: ""


def change() -> list[dict[bytes, bytes]]:
    for database in (0, 1):
        write(PORT, database, [("SET", f"key:{rng.randrange(300)}", rng.randbytes(100)) for _ in range(50)])
    return [strings(PORT, 0), strings(PORT, 1)]


def check_restore(archive: str, want: list[dict[bytes, bytes]], *words: str, says: str = "") -> None:
    tool(PORT, "restore", archive, "--replace", *words, says=says)
    for database in (0, 1):
        same(strings(PORT, database), want[database])


@case
def wrong_credentials_or_a_missing_bucket_are_not_retried() -> None:
    for mode in ("--incremental", "--follow"):
        tool(PORT, "backup", mode, "rclone:store:typo/a", "--retry-for", "1h", status=1, says="NoSuchBucket")
        tool(PORT, "backup", mode, STORE + "a", "--retry-for", "1h", status=1, says="403",
             env={**os.environ, "RCLONE_CONFIG_STORE_ACCESS_KEY_ID": "wrong"})


@case
def only_wrong_bytes_and_absent_files_are_damage() -> None:
    for archive, prefix in [(STORE + "plain", "plain"), ("rclone:vault:", "vault")]:
        change()
        moment, want = add_point(PORT, archive), change()
        add_point(PORT, archive)
        pack = bucket.keys(prefix + "/packs/")[-1]
        for fault in ("throttle", "deny", "truncate" if prefix == "plain" else "reset"):
            bucket.fault = lambda method, key: fault if key == pack else ""
            output = tool(PORT, "restore", archive, "--replace", "--retry-for", "1s", status=1, says="cannot read it")
            assert "damage" not in output and "--at" not in output, output
        reads = itertools.count()
        bucket.fault = lambda method, key: "garble" if (method, key) == ("GET", pack) and next(reads) < 3 else ""
        check_restore(archive, want)
        heal()
        bucket.objects[pack] = bucket.garble(bucket.objects[pack])
        assert moment in tool(PORT, "restore", archive, "--retry-for", "1s", status=1, says="the file is damaged")
        del bucket.objects[pack]
        assert moment in tool(PORT, "restore", archive, "--replace", status=1, says="the file is missing")


@case
def a_store_that_forbids_deletes_takes_points_and_one_that_forbids_writes_restores() -> None:
    bucket.fault = lambda method, key: "deny" if method == "DELETE" else ""
    add_point(PORT, STORE + "immutable")
    want = change()
    add_point(PORT, STORE + "immutable")
    bucket.fault = lambda method, key: "deny" if method in ("PUT", "DELETE") else ""
    check_restore(STORE + "immutable", want, says="cannot protect")
    heal()


@case
def an_rclone_that_hangs_is_killed() -> None:
    os.mkdir(path("bin"))
    Path(path("bin/rclone")).write_text("#!/bin/sh\nexec sleep 1000\n")
    os.chmod(path("bin/rclone"), 0o755)
    tool(PORT, "backup", "--list", STORE + "a", "--retry-for", "1s", status=1, says="made no progress",
         env={**os.environ, "PATH": path("bin") + ":" + os.environ["PATH"], "RCLONE_TIMEOUT": "1s"})


@case
def random_faults_fail_no_command_and_lose_no_point() -> None:
    faults, kinds = random.Random(rng.random()), itertools.cycle(FAULTS)
    bucket.fault = lambda method, key: next(kinds) if faults.random() < 0.2 else ""
    os.environ["RCLONE_TIMEOUT"] = "2s"
    archive = STORE + "random"
    history = [(change(), add_point(PORT, archive)) for _ in range(2)]
    with following(PORT, archive, "1s", "--keep", "1h") as follower:
        history += [(change(), follower.await_point()) for _ in range(2)]
        assert "copies again" not in follower.output(), follower.output()
        follower.stop(signal.SIGTERM)
    tool(PORT, "backup", "--verify", archive)
    for want, moment in history:
        check_restore(archive, want, "--at", moment)
    del os.environ["RCLONE_TIMEOUT"]
    heal()
    assert all(bucket.injected[kind] > 0 for kind in FAULTS), bucket.injected


@case
def an_outage_that_outlasts_the_lease_keeps_the_uploads_unless_another_writer_came() -> None:
    want, down = change(), set()

    def fault(method: str, key: str) -> str:
        if method == "PUT" and key.endswith(".manifest"):
            down.add(key.split("/")[0])
        return "throttle" if key.split("/")[0] in down else ""

    bucket.fault = fault
    with running(PORT, "backup", "--incremental", STORE + "kept", "--retry-for", "10m") as kept, \
            running(PORT, "backup", "--incremental", STORE + "taken", "--retry-for", "10m") as taken:
        eventually("both have uploaded their packs", lambda: len(down) == 2, 240)
        packs = bucket.keys("kept/packs/")
        time.sleep(95)  # a lease is trusted for 80 s
        for lease in bucket.keys("taken/locks/"):
            del bucket.objects[lease]
        heal()
        output = kept.communicate(timeout=240)[0]
        assert kept.returncode == 0 and "keeps trying" in output, output
        assert "lost its lock" in taken.communicate(timeout=240)[0]
    equal(bucket.keys("taken/points/"), [])
    equal([bucket.served["PUT", key] for key in packs], [1] * len(bucket.keys("kept/packs/")))
    check_restore(STORE + "kept", want)


@case
def a_restore_into_other_shards_downloads_each_pack_at_most_twice() -> None:
    """The archive is larger than the tool's cache."""
    shard(PORT, 2, 4)
    for point, batches in enumerate([13, 4, 4, 4]):
        for batch in range(batches):
            write(PORT, 2, [("SET", f"{point}:{batch}:{i}", rng.randbytes(100000)) for i in range(100)])
        add_point(PORT, STORE + "large")
    bucket.served.clear()
    tool(PORT, "restore", STORE + "large", "--db", "2", "--into", "3", says="restored 2,500 keys")
    equal(max(bucket.served["GET", key] for key in bucket.keys("large/packs/")), 2)


finish()
