#!/usr/bin/env python3
"""Archives in object storage: rclone and an S3 server on loopback. It needs weed, of conda-forge's seaweedfs."""
import atexit
import json
import os
import random
import shutil
import subprocess
import time
from pathlib import Path

from lib import Cluster, case, equal, eventually, finish, free_port, skip
from lib_archive import add_point, following, points, strings
from lib_backup import path, same, tool, write

if not (shutil.which("rclone") and shutil.which("weed")):
    skip("archives in object storage", "rclone or weed is not on PATH")
    finish()

PORTS = {f"{server}.port{kind}": free_port()
         for server in ("master", "volume", "filer", "s3") for kind in ("", ".grpc")}
ARCHIVE = "rclone:store:bucket/shop"
rng = random.Random(1)


def rclone(*words: str, data: bytes = b"") -> bytes:
    return subprocess.run(["rclone", *words], input=data, stdout=subprocess.PIPE, check=True, timeout=120).stdout


def configure() -> None:
    for name in [n for n in os.environ if n.startswith(("AWS_", "RCLONE_")) or n.lower().endswith("_proxy")]:
        del os.environ[name]
    os.environ.update(RCLONE_CONFIG=path("rclone.conf"), RCLONE_LOW_LEVEL_RETRIES="1", AWS_EC2_METADATA_DISABLED="true")
    Path(path("rclone.conf")).write_text(
        "[store]\ntype = s3\nprovider = SeaweedFS\nenv_auth = false\naccess_key_id = test\nsecret_access_key = secret\n"
        f"endpoint = http://127.0.0.1:{PORTS['s3.port']}\n"
        f"[vault]\ntype = crypt\nremote = store:bucket/vault\npassword = {rclone('obscure', 'password').decode()}")
    Path(path("s3.json")).write_text(json.dumps({"identities": [
        {"name": "test", "credentials": [{"accessKey": "test", "secretKey": "secret"}], "actions": ["Admin"]}]}))
    os.mkdir(path("weed"))


def start_server() -> "subprocess.Popen[bytes]":
    with open(path("weed.log"), "ab") as log:
        process = subprocess.Popen(
            ["weed", "server", "-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false", "-s3",
             "-s3.ip.bind=127.0.0.1", "-s3.port.iceberg=0", "-s3.config=" + path("s3.json"), "-volume.max=40",
             "-master.volumeSizeLimitMB=256", "-filer.localSocket=filer.sock", "-s3.localSocket=s3.sock",
             *(f"-{name}={port}" for name, port in PORTS.items())], cwd=path("weed"), stdout=log, stderr=log)
    atexit.register(lambda: (process.kill(), process.wait()))

    def serves() -> bool:
        assert process.poll() is None, Path(path("weed.log")).read_text()[-1000:]
        time.sleep(1)
        return subprocess.run(["rclone", "rcat", "--retries=1", "store:bucket/probe"], input=b"x",
                              capture_output=True).returncode == 0
    eventually("the S3 server serves", serves, 180)
    return process


configure()
server = start_server()
cluster = Cluster(nodes=1, workers=1, options=["partitions=8", "databases=3"])
PORT = cluster.port(1)


def change(value: str) -> list[dict[bytes, bytes]]:
    for database in (0, 1):
        write(PORT, database, [("SET", f"key:{rng.randrange(300)}", value) for _ in range(100)])
    return [strings(PORT, 0), strings(PORT, 1)]


def check_restore(archive: str, want: list[dict[bytes, bytes]], *words: str) -> None:
    tool(PORT, "restore", archive, "--replace", *words)
    for database in (0, 1):
        same(strings(PORT, database), want[database])


@case
def a_base_of_several_packs_and_its_changes_need_no_local_state() -> None:
    write(PORT, 1, [("SET", f"large:{i}", rng.randbytes(1 << 20)) for i in range(40)])
    first, moment = change("first"), add_point(PORT, ARCHIVE)
    write(PORT, 1, [("DEL", f"large:{i}") for i in range(40)])
    second = change("second")
    shutil.rmtree(path("cache"))
    add_point(PORT, ARCHIVE)
    equal([p["bases"] for p in points(ARCHIVE)], [[0, 1], []])
    check_restore(ARCHIVE, first, "--at", moment)
    check_restore(ARCHIVE, second)
    add_point(PORT, ARCHIVE)
    tool(PORT, "backup", "--keep", "1ms", ARCHIVE, says="removed 2 ")
    assert json.loads(rclone("size", "--json", "store:bucket/shop"))["bytes"] < 1 << 20
    tool(PORT, "backup", "--verify", ARCHIVE, says="verified 1 ")


@case
def a_second_writer_is_refused_until_the_first_is_dead() -> None:
    with following(PORT, ARCHIVE, "1h") as follower:
        follower.await_text("point ")
        lease = rclone("lsf", "store:bucket/shop/locks")
        eventually("the lease is renewed",
                   lambda: time.sleep(3) or lease not in rclone("lsf", "store:bucket/shop/locks"))
        tool(PORT, "backup", "--incremental", ARCHIVE, status=1, says="another backup is writing")
    add_point(PORT, ARCHIVE)
    live, expired = (f"store:bucket/shop/locks/{int(time.time() - age) * 1000}-1-2-elsewhere" for age in (0, 121))
    rclone("touch", live)
    tool(PORT, "backup", "--incremental", ARCHIVE, status=1, says="on host elsewhere")
    rclone("moveto", live, expired)
    add_point(PORT, ARCHIVE)
    equal(rclone("lsf", "store:bucket/shop/locks"), b"")


@case
def the_writer_outlasts_an_unreachable_store() -> None:
    with following(PORT, ARCHIVE, "3s") as follower:
        before, moment = change("before"), follower.await_point()
        server.kill()
        server.wait()
        during = change("during")
        follower.await_text("keeps trying")
        tool(PORT, "restore", ARCHIVE, "--retry-for", "1s", status=1, says="cannot list it")
        start_server()
        follower.await_point()
        follower.stop()
    tool(PORT, "backup", "--verify", ARCHIVE)
    check_restore(ARCHIVE, before, "--at", moment)
    check_restore(ARCHIVE, during)


@case
def rclone_encrypts_and_a_damaged_object_is_named() -> None:
    vault = "rclone:vault:"
    want, moment = change("secret"), add_point(PORT, vault)
    change("later"), add_point(PORT, vault)
    assert b"CWPOINTS" not in rclone("cat", "store:bucket/vault")
    pack = max(json.loads(rclone("lsjson", "--encrypted", "vault:")), key=lambda f: f["Name"] == "packs")
    last = max(json.loads(rclone("lsjson", "--encrypted", "vault:packs")), key=lambda f: f["Name"])
    stored = f"store:bucket/vault/{pack['Encrypted']}/{last['Encrypted']}"
    rclone("rcat", stored, data=rclone("cat", stored)[:-8] + bytes(8))
    assert moment in tool(PORT, "restore", vault, "--retry-for", "1s", status=1, says=last["Name"])
    check_restore(vault, want, "--at", moment)


@case
def a_wrong_setup_is_explained() -> None:
    tool(PORT, "backup", "--incremental", "rclone:typo:bucket", status=1, says="config file")
    tool(PORT, "backup", "--list", "rclone:store:bucket/none", status=1, says="no recovery point")
    tool(PORT, "backup", "--list", ARCHIVE, status=1, says="install the package rclone", env={"PATH": path("weed")})
    tool(PORT, "backup", "--incremental", ARCHIVE, status=1, says="SignatureDoesNotMatch",
         env={**os.environ, "RCLONE_CONFIG_STORE_SECRET_ACCESS_KEY": "wrong"})


finish()
