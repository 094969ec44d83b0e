#!/usr/bin/env python3
"""clockwise import FILE: the files of real servers, and files that this script writes."""
import base64
import gzip
import os
import shutil
import struct
import subprocess
import tempfile
from pathlib import Path

from lib import ROOT, Cluster, Redis, case, equal, eventually, finish
from lib_move import (FAR, FILES, MIB, PROGRAMS, Proxy, contents, database, fill, knows, launch, once_each, outcome,
                      populate, same, server, url, version_of)

cluster = Cluster(nodes=1, workers=1, options=["n=1", "r=1", "w=1", "partitions=8", "databases=3", "allow_flush=yes"])
PATH = os.path.join(FILES.name, "dump.rdb")
MODULE_ID = b"\x81" + bytes.fromhex("45e25238df912c03")  # ReJSON-RL
MODULE_DATA = b"\x02\x05\x04" + bytes(8) + b"\x05\x02{}\x00"


def empty(number):
    cluster.retry(1, number, "FLUSHDB")
    return database(cluster.port(1), number)


def load(status, data, words, *expected, port=cluster.port(1)):
    with open(PATH, "wb") as f:
        f.write(data)
    return outcome(launch(port, "import", PATH, *words), status, *expected)


def piped(status, data, *expected):
    read, write = os.pipe()
    process = launch(cluster.port(1), "import", "-", "--db", 1, stdin=read)
    os.close(read)
    with open(write, "wb") as f:
        f.write(data)
    outcome(process, status, *expected)


def saved(r):
    r("SAVE")
    with open(os.path.join(r("CONFIG", "GET", "dir")[1], b"dump.rdb"), "rb") as f:
        return f.read()


def number(n):
    return bytes([n]) if n < 64 else b"\x80" + struct.pack(">I", n)


def strings(*texts):
    return b"".join(number(len(text)) + text for text in texts)


def file_of(*records, header=b"REDIS0012"):
    return header + b"".join(records) + b"\xff" + bytes(8)


def set_of(key, members):
    return b"\x02" + strings(key) + number(len(members)) + strings(*members)


@case
def every_type_arrives_from_a_file_although_connections_break():
    cluster.retry(1, 2, "DBSIZE")
    cluster.shard(2, 2)
    for program in PROGRAMS:
        print(f"# {program}")
        with server("--maxmemory-policy", "allkeys-lfu", program=program) as port, database(port, 5) as source:
            populate(source)
            modern = version_of(source) >= (7, 0)
            data, want = saved(source), contents(source, modern)
            markers = [b"plain:7\r", b"APPEND", b"RPUSH", b"XSETID", b"RENAME"]
            with empty(2) as target, Proxy(cluster.port(1), once_each(markers, Proxy.CUT)) as proxy:
                load(0, data, ["--file-db", 5, "--db", 2], f"imported {len(want):,} keys", port=proxy.port)
                same(contents(target, modern), want)
                if knows(source, "FUNCTION"):
                    equal(target("FCALL", "moved", 0), 7)
                fill(target, [("SADD", "wide set", 1), ("SET", "extra", 1)])
                load(1, data, ["--file-db", 5, "--db", 2, "--verify"], '"wide set": the values differ',
                     "only the target has: 1", "; 2 differ")


@case
def a_file_takes_the_options_of_a_server():
    wide = [b"%01000d" % i for i in range(300)]
    keys = b"\x00" + strings(b"string", b"new") + set_of(b"small", [b"a"]) + set_of(b"wide", wide)
    data = file_of(keys, b"\x01" + strings(b"list") + b"\x01\x01a", b"\xfe\x01", keys, b"\xfe\x09", keys)
    with empty(0) as available, empty(1) as linearizable:
        load(0, data, ["--db", 1, "--match", "s*", "--rate", "1mb"], "imported 2 keys", "other databases: 6 (in 1, 9)")
        for r in (available, linearizable):
            r("MSET", "string", "old", "small", "old", "wide", "old")
        load(1, data, ["--all-databases"], "imported 0 keys", "because the target has them: 6",
             "not moved: database 9: ", 'not moved: database 0: "list": it is a list')
        load(1, data, ["--all-databases", "--replace"], "imported 6 keys")
        for r in (available, linearizable):
            same(contents(r),
                 {b"string": ("string", b"new", -1), b"small": ("set", [b"a"], -1), b"wide": ("set", wide, -1)})
    load(64, data, ["--follow"], "--follow needs a URL")


def module_data(name, *values):
    """What a module saves beside the keys."""
    def tagged(value):
        if isinstance(value, bytes):
            return b"\x05" + strings(value)
        return b"\x04" + struct.pack("<d", value) if isinstance(value, float) else bytes([2, value])
    return b"\xf7\x81" + base64.urlsafe_b64decode(name + "AA=") + b"".join(map(tagged, (1, *values))) + b"\0"


@case
def search_indexes_are_listed():
    def index(name, *end):
        return (name + b"\0", 19, 1, b"city\0", 0, 1, 0, 1.0, b"HASH\0", 1, b"user:\0", 0, 0, 0, 0, 1.0, 0, *end)

    key, words = set_of(b"kept", [b"a"]), ["--db", 1, "--replace"]
    stop_words, synonyms, aliases = (2, b"a", b"the"), (2, b"boy\0", 1, b"g\0", b"kid\0", 1, b"g\0"), (1, b"alias\0")
    data = file_of(module_data("ft_index0", 3, *index(b"one", *stop_words, *synonyms, 0, *aliases),
                               *index(b"two", 0, 0), *index(b"three", 0, 0)),
                   key, module_data("Vk-Search", 1, 1, b"\x08\x01\x10\x02\x1a\x06\x0a\x04four", b"\x08\x01\x12\0"))
    listed = [f'not moved: search index "{name}"' for name in ("one", "two", "three", "four")]
    load(1, data, words, *listed, "imported 1 key ", "search indexes not moved: 4")
    load(0, data, [*words, "--match", "*"], *listed)
    load(0, file_of(module_data("ft_index0", 0), key), words)
    with empty(1):
        load(1, data + Redis.encode(("SET", "appended", 1)), ["--db", 1], *listed)
    with server() as port, Proxy(port, once_each([b"FT._LIST"], b"*2\r\n+one\r\n+two\r\n")) as proxy:
        outcome(launch(cluster.port(1), "import", url(proxy.port), *words), 1, *listed[:2])


@case
def modules_and_oversized_elements_are_listed_and_expired_keys_are_left_out():
    data = file_of(b"\xf7" + MODULE_ID + b"\x02\x02" + MODULE_DATA,
                   b"\x07" + strings(b"json") + MODULE_ID + MODULE_DATA,
                   b"\xfc" + struct.pack("<q", 5) + set_of(b"expired", [b"a"]), set_of(b"empty", []),
                   set_of(b"oversized", [bytes(MIB), bytes(128 * MIB + 1)]),
                   b"\xfc" + struct.pack("<q", FAR) + b"\xf8\x05\xf3\x01meta" + MODULE_DATA + set_of(b"kept", [b"a"]))
    with empty(1) as target:
        load(1, data, ["--db", 1], "imported 1 key ", '"json": Clockwise has no type ReJSON-RL',
             '"oversized": an element exceeds')
        same(contents(target), {b"kept": ("set", [b"a"], FAR)})


@case
def field_ttls_arrive_in_the_formats_of_redis_and_valkey():
    for value in (b"small", bytes(100000)):
        times = {b"past": 5, b"never": 0, b"far": FAR}
        redis = struct.pack("<q", 5) + b"\x03" + b"".join(
            b"\x81" + struct.pack(">q", time and time - 4) + strings(field, value) for field, time in times.items())
        valkey = b"\x03" + b"".join(strings(field, value) + struct.pack("<q", time or -1)
                                    for field, time in times.items())
        for data in (file_of(b"\x18\x01h" + redis), file_of(b"\x16\x01h" + valkey, header=b"VALKEY080")):
            with empty(1) as target:
                load(0, data, ["--db", 1])
                same(contents(target), {b"h": ("hash", {b"never": value, b"far": (value, FAR)}, -1)})
                load(0, data, ["--db", 1, "--verify"])


@case
def the_saved_files_of_other_versions_are_read():
    foreign = ['"arr": Clockwise has no type array', '"v": Clockwise has no type vectorset']
    for name, expiry, listed in (("redis-6.2", -1, []), ("redis-8.8", FAR, foreign), ("valkey-9.1", FAR, [])):
        with open(os.path.join(ROOT, "tests", "fuzz", "corpus", "rdb_file", name), "rb") as f, empty(1) as target:
            data = f.read()
            load(0, data, ["--db", 1], "imported 9 keys")
            load(0, data, ["--db", 1, "--verify"])
            load(1 if listed else 0, data, ["--file-db", 1], "imported 1 key ", *listed)
            equal([target("HPEXPIRETIME", key, "FIELDS", 2, "a", "b") for key in "hH"], [[expiry, -1]] * 2)
            equal(target("XPENDING", "x", "g")[0], 1)


@case
def the_parts_of_an_append_only_file_are_not_taken_for_the_whole():
    empty(1).close()
    for flag in (0, 1):
        data = file_of(b"\xfa" + strings(b"aof-base") + bytes([0xc0, flag]), set_of(b"a", [b"x"]))
        equal("lacks the writes" in load(flag, data, ["--db", 1, "--replace"], "imported 1 key "), bool(flag))
        load(flag, data, ["--db", 1, "--verify"], "0 differ")
        load(0, data, ["--db", 1, "--replace", "--base-only"])
        with tempfile.TemporaryDirectory(dir=FILES.name) as folder:
            Path(folder, "a.aof").write_bytes(data)
            Path(folder, "a.aof.manifest").write_text("file a.aof seq 1 type b\nfile a.aof.1.incr.aof seq 1 type i\n")
            for status, commands in ((1, None), (0, b""), (1, Redis.encode(["SET", "late", 1]))):
                if commands is not None:
                    Path(folder, "a.aof.1.incr.aof").write_bytes(commands)
                outcome(launch(cluster.port(1), "import", Path(folder, "a.aof"), "--db", 1, "--replace"), status,
                        "imported 1 key ", *["--base-only"] * status)
    empty(1).close()
    piped(1, data, "imported 1 key ", "--base-only")
    for data in (b"*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n", b"file appendonly.aof.1.base.rdb seq 1 type b\n"):
        load(1, data, ["--db", 1], "append-only file", "import from a running server")


@case
def a_damaged_file_is_refused_with_its_offset_and_writes_nothing():
    with server() as port, database(port, 0) as source, empty(1) as target:
        fill(source, [("MSET", *range(20)), ("RPUSH", "list", "a" * 100, 1), ("XADD", "stream", "1-1", "f", "v")])
        data = saved(source)
        places = [*range(0, len(data), 23), len(data) - 9, len(data) - 1]
        for bad in (*(data[:at] for at in places),
                    *(data[:at] + bytes([data[at] ^ 0x41]) + data[at + 1:] for at in places),
                    data + b"*1\r\n", file_of(header=b"REDIS0099")):
            load(1, bad, ["--db", 1], "offset ", "nothing was written")
        load(1, file_of(set_of(b"a", [b"x"]), set_of(b"b", [b"x", b"x"])), ["--db", 1], "damaged at offset 19")
        for path, reason in ((FILES.name, "not a regular file"), (PATH + ".absent", "No such file")):
            outcome(launch(cluster.port(1), "import", path), 1, reason)
        equal(target("DBSIZE"), 0)


@case
def a_streamed_or_gzipped_snapshot_is_read_from_a_file_or_a_pipe_unless_it_is_cut_short():
    with server("--repl-diskless-sync-delay", 0) as port, database(port, 0) as source:
        fill(source, [("MSET", *range(200)), ("RPUSH", "list", *range(100))])
        data = subprocess.run(["redis-cli", "-p", str(port), "--rdb", "-"], capture_output=True, check=True).stdout
        members = gzip.compress(data[:500]) + gzip.compress(data[500:])
        for whole in (data, gzip.compress(data), members):
            with empty(1) as target:
                for length in (0, len(whole) // 2, len(whole) - 1):
                    load(1, whole[:length], ["--db", 1], "nothing was written")
                    piped(1, whole[:length], "standard input: ", "nothing was written")
                equal(target("DBSIZE"), 0)
                piped(0, whole, "imported 101 keys")
                same(contents(target), contents(source))
                load(0, whole, ["--db", 1, "--verify"], "0 differ")
        load(1, members[:-5] + bytes([members[-5] ^ 1]) + members[-4:], ["--db", 1], "gzip stream is damaged")


def rewrite(source):
    source("BGREWRITEAOF")
    eventually("the rewrite ends", lambda: (info := source.info("persistence"))["aof_rewrite_in_progress"]
               == info["aof_rewrite_scheduled"] == "0")


@case
def an_append_only_directory_is_replayed_only_if_it_is_whole():
    options = ("--appendonly", "yes", "--appendfsync", "always", "--aof-timestamp-enabled", "yes",
               "--auto-aof-rewrite-percentage", 0, "--appendfilename", "my file.aof")
    folder = os.path.join(FILES.name, "appendonlydir")
    for program, preamble in [("redis-server", "no"), *((program, "yes") for program in PROGRAMS)]:
        with server(program=program) as port, database(port, 0) as r:
            if version_of(r) < (7, 0):
                continue  # it has no such directory
        with (server(*options, "--aof-use-rdb-preamble", preamble, program=program) as port,
              database(port, 4) as source, empty(1) as target):
            fill(source, [("MSET", *range(200)), ("XADD", "stream", "1-1", "f", "v"), ("SADD", "set", *range(50)),
                          ("XGROUP", "CREATE", "stream", "g", 0),
                          ("XREADGROUP", "GROUP", "g", "c", "STREAMS", "stream", ">")])
            rewrite(source)
            fill(source, [("SET", "renewed", 1), ("MULTI",), ("PEXPIRE", "renewed", 1), ("PERSIST", "renewed"),
                          ("EXEC",), ("DEL", 0), ("SPOP", "set", 5), ("SET", "large", bytes(MIB), "PXAT", FAR),
                          ("XADD", "stream", "*", "f", "v"), ("MULTI",), ("INCR", 2), ("INCR", 4), ("EXEC",)])
            shutil.rmtree(folder, ignore_errors=True)
            shutil.copytree(os.path.join(source("CONFIG", "GET", "dir")[1].decode(), "appendonlydir"), folder)
            words = ["--file-db", 4, "--db", 1]
            base, commands, manifest = (os.path.join(folder, name) for name in sorted(os.listdir(folder)))
            with open(manifest, "r+b") as f:
                lines = f.readlines()
                f.seek(0)
                f.truncate(f.write(b"".join(lines[1:])))
            outcome(launch(cluster.port(1), "import", folder, *words), 1, "does not list", ".base.")
            with open(manifest, "wb") as f:
                f.writelines(lines)
            with open(os.path.join(FILES.name, "empty.aof.gz"), "wb") as f:
                outcome(launch(cluster.port(1), "import", f.name, *words), 1, "nothing was written")
            for path in (base, commands, manifest):
                with open(path, "rb") as f:
                    data = f.read()
                for length in (len(data) - 3, data.rfind(b"*1\r\n$4\r\nEXEC"), data.rfind(b"file ")):
                    if length > 0:
                        os.truncate(path, length)
                        outcome(launch(cluster.port(1), "import", folder, *words), 1, "nothing was written")
                os.remove(path)
                outcome(launch(cluster.port(1), "import", folder, *words), 1, "nothing was written")
                with open(path, "wb") as f:
                    f.write(data)
            equal(target("DBSIZE"), 0)
            outcome(launch(cluster.port(1), "import", folder, *words), 0, "writes followed",
                    f"imported {source('DBSIZE')} keys")
            same(contents(target), contents(source))
            equal(target("CW.IMPORT", "STATUS")[1], 0)
            outcome(launch(cluster.port(1), "import", manifest, *words), 1, "database 1 is not empty")
            outcome(launch(cluster.port(1), "import", folder, *words, "--verify"), 1, "cannot compare")


@case
def a_single_append_only_file_is_replayed_unless_a_command_cannot_be():
    data = file_of(set_of(b"a", [b"x"])) + Redis.encode(["SADD", "a", "y"])
    with empty(1) as target:
        load(1, data + Redis.encode(["MOVE", "a", 2]), ["--db", 1], "cannot replay MOVE", "nothing was written")
        piped(0, gzip.compress(data))
        same(contents(target), {b"a": ("set", [b"x", b"y"], -1)})


finish()
