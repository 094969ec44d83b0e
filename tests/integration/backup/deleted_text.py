#!/usr/bin/env python3
"""The text of deleted values is in no later backup."""
import ctypes
import json
import random
import struct
from pathlib import Path

from lib import Cluster, case, equal, eventually, finish
from lib_backup import path, run, tool, write

OPTIONS = ["partitions=8", "databases=2", "request_timeout=60s", "flush_age=1s"]
SECRET = b"tok_9f3Kq7ZxW1pLm84RtYb2Nc6V"
MAGIC = b"\x37\xa4\x30\xec"  # of a Zstandard dictionary
DATABASES = (0, 1)
dice = random.Random(1)
FIELDS = ["".join(dice.choices("abcdefghijklmnopqrstuvwxyz", k=14)) for _ in range(30)]


def order(token: str) -> bytes:
    return json.dumps({**{name: dice.randrange(1000) for name in FIELDS}, "token": token}).encode()


ORDERS = {f"{{a}}{i:04}": order(SECRET.decode() if i % 4 == 0 else dice.randbytes(14).hex()) for i in range(6000)}
LIVE = {key: value for key, value in ORDERS.items() if SECRET not in value}

source = Cluster(nodes=1, workers=1, options=OPTIONS)
target = Cluster(nodes=1, workers=1, options=OPTIONS)
FROM, TO = source.port(1), target.port(1)


def files_with(text: bytes, folder: str, pattern: str = "*") -> list[str]:
    return sorted(str(file.relative_to(folder)) for file in Path(folder).rglob(pattern)
                  if file.is_file() and text in file.read_bytes())


def plain_bytes(archive: str) -> bytes:
    """An archive's packs are frames, each behind its plain and its stored length."""
    zstd, plain = ctypes.CDLL("libzstd.so.1"), b""
    for pack in Path(archive, "packs").iterdir():
        rest = pack.read_bytes()
        while rest:
            size, stored = struct.unpack_from("<II", rest)
            frame, rest, out = rest[8:8 + stored], rest[8 + stored:], ctypes.create_string_buffer(size)
            if stored < size:
                equal(zstd.ZSTD_decompress(out, ctypes.c_size_t(size), frame, ctypes.c_size_t(stored)), size)
            plain += out.raw if stored < size else frame
    return plain


def check_values(port: int) -> None:
    for db in DATABASES:
        assert run(port, db, [("GET", key) for key in ORDERS]) == [LIVE.get(key) for key in ORDERS]


def restore_and_check(name: str) -> None:
    tool(TO, "restore", "--replace", path(name))
    check_values(TO)


@case
def the_dictionaries_of_a_node_hold_text_that_many_values_share() -> None:
    for db in DATABASES:
        write(FROM, db, [("SET", *pair) for pair in ORDERS.items()])
    eventually("both engines have a dictionary", lambda: len(files_with(MAGIC, source.data_dir(1), "data.mdb")) == 2)
    for db in DATABASES:
        write(FROM, db, [("DEL", key) for key in ORDERS if key not in LIVE])
    equal(len(files_with(SECRET, source.data_dir(1), "data.mdb")), 2)


@case
def a_backup_has_dictionaries_of_its_own() -> None:
    tool(FROM, "backup", path("single"))
    equal([files_with(SECRET, path("single")), len(files_with(MAGIC, path("single")))], [[], 2])
    restore_and_check("single")


@case
def so_has_the_full_copy_of_an_archive() -> None:
    tool(FROM, "backup", "--incremental", path("archive"))
    plain = plain_bytes(path("archive"))
    equal([SECRET in plain, MAGIC in plain], [False, True])
    restore_and_check("archive")


@case
def the_backup_of_a_data_directory_lacks_a_large_value_that_awaits_its_sweep() -> None:
    write(FROM, 1, [("HSET", "large", *(word for k in range(100) for word in (f"{i}.{k}", SECRET * 20)))
                    for i in range(200)])
    write(FROM, 1, [("DEL", "large")])
    source.run("kill", 1)
    tool(TO, "backup", "--data-dir", source.data_dir(1), path("offline"))
    equal(files_with(SECRET, path("offline")), [])
    restore_and_check("offline")


finish()
