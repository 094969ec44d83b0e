#!/usr/bin/env python3
"""Settings of databases that files and flags declare, and SHUTDOWN."""
import contextlib
import ctypes
import hashlib
import os
import subprocess
import tempfile
from pathlib import Path

from lib import BUILD, Cluster, Error, Redis, case, equal, eventually, finish, free_base, starting

scratch = tempfile.TemporaryDirectory(prefix="cw-")
HOME = Path(scratch.name).resolve()
PORT = free_base(1) + 100
REDIS_CONF = f"port {PORT}\ndir data\ndatabases 3\npidfile pid\nsave 60 1\nappendfsync everysec\n"
SMALL = ["--workers", "2", "--cpu-pin", "no", "--partitions", "8", "--request-timeout", "30s"]


def tool(name, *words):
    return subprocess.run([os.path.join(BUILD, name), *map(str, words)], capture_output=True, text=True, timeout=120)


def refusal(r, *words):
    try:
        return f"no error: {r(*words)}"
    except Error as error:
        return str(error)


def limit(port, database=0):
    with Redis(port, 120) as r:
        r("SELECT", database)
        return int(r("CONFIG", "GET", "maxmemory")[1])


def health(port):
    return tool("clockwise", "-p", port, "health").stdout


@contextlib.contextmanager
def server(lines, *flags):
    """A node on a redis.conf, which SHUTDOWN stops."""
    (HOME / "redis.conf").write_text(REDIS_CONF + lines)
    with open(HOME / "log", "w") as log:
        process = subprocess.Popen([os.path.join(os.path.abspath(BUILD), "clockwised"), "redis.conf", *SMALL, *flags],
                                   cwd=HOME, env={**os.environ, "XDG_RUNTIME_DIR": str(HOME)}, stdout=log, stderr=log)
    try:
        eventually("it listens", lambda: "gossip_port is" in (HOME / "log").read_text() or process.poll() is not None)
        starting[PORT] = lambda: process.poll() is None
        with Redis(PORT, 120) as r:
            equal([r("PING"), len(list(HOME.glob("*/pid")))], ["PONG", 1])
            yield process, r
            r.sock.sendall(b"SET last 1\r\nSHUTDOWN NOSAVE NOW FORCE\r\nDEL last\r\n")
            equal([r.read(), r.sock.recv(1), list(HOME.glob("*/pid"))], ["OK", b"", []])
        equal(process.wait(60), 0, (HOME / "log").read_text())
    finally:
        process.kill()
        process.wait()


@case
def a_new_node_is_a_cache_from_its_first_reply():
    with server("maxmemory 1gb\nmaxmemory-policy allkeys-lru\n", "--maxmemory", "100kb") as (_, r):
        equal([limit(PORT), limit(PORT, 1)], [102400, 102400])
        equal(set(r.pipeline([("SET", i, "x" * 1000) for i in range(300)])), {"OK"})
        assert r("DBSIZE") <= 102
        equal(int(r.info("memory")["total_system_memory"]), os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGESIZE"))
        equal([master[1] for master in r("SENTINEL", "MASTERS")], [b"mymaster"])


@case
def an_edit_applies_until_a_command_has_changed_the_setting():
    with server("maxmemory 200kb\n") as (process, r):
        equal([limit(PORT), r("GET", "last")], [204800, b"1"])
        equal(r("CONFIG", "GET", "maxmemory-policy")[1], b"allkeys-lru")
        eventually("it is up", lambda: " is up on " in (HOME / "log").read_text())
        for line, status in ("maxmemory lots\n", 1), ("maxmemory 300kb\n", 0):
            (HOME / "redis.conf").write_text(REDIS_CONF + line)
            equal(tool("clockwised", "--reload", process.pid).returncode, status)
        eventually("the reload applies", lambda: limit(PORT) == 307200)
        r("CONFIG", "SET", "maxmemory", 0)
    for size in 307200, 409600:
        with server(f"maxmemory {size}\n"):
            equal(limit(PORT), 0)
            eventually("health tells", lambda: f"clockwise database set 0 maxmemory {size}" in health(PORT))


@case
def a_node_without_memory_of_its_declarations_evicts_nothing():
    (HOME / "data/declared").unlink()
    for _ in range(2):
        with server("maxmemory 1kb\nmaxmemory-policy allkeys-lru\n") as (_, r):
            assert limit(PORT) == 0 and r("DBSIZE") > 50


@case
def after_an_upgrade_maxmemory_spreads_only_to_empty_databases():
    """Release 0.6.0 declared it only for database 0, and wrote no mark after the founding ID."""
    with server("", "--dir", "upgraded") as (_, r):
        r("SELECT", 1)
        r.pipeline([("SET", i, "x" * 1000) for i in range(50)])
        eventually("it remembers", (memory := HOME / "upgraded/declared").exists)
    saved = memory.read_bytes()
    lines = saved[16:].replace(b" all\n", b"\n")
    checksum = ctypes.CDLL("libxxhash.so.0").XXH3_64bits
    checksum.restype = ctypes.c_uint64
    memory.write_bytes(saved[:8] + checksum(lines, ctypes.c_size_t(len(lines))).to_bytes(8, "little") + lines)
    for _ in range(2):
        with server("maxmemory 10kb\nmaxmemory-policy allkeys-lru\n", "--dir", "upgraded") as (_, r):
            equal([limit(PORT, database) for database in range(3)], [10240, 0, 10240])
            r("SELECT", 1)
            equal(r("DBSIZE"), 51)
            eventually("it remembers", lambda: b" all\n" in memory.read_bytes())


@case
def a_password_that_looks_like_a_hash_is_literal_as_in_redis():
    password = "#" + hashlib.sha256(b"other").hexdigest()
    with server("") as (process, r):
        eventually("it is up", lambda: " is up on " in (HOME / "log").read_text())
        (HOME / "redis.conf").write_text(f"{REDIS_CONF}requirepass {password}\n")
        equal(tool("clockwised", "--reload", process.pid).returncode, 0)
        eventually("the other password is wrong", lambda: refusal(r, "AUTH", "other").startswith("WRONGPASS"))
        equal(r("AUTH", password), "OK")
        r("CONFIG", "SET", "requirepass", "")


@case
def shutdown_is_refused_where_redis_refuses_it():
    with server("") as (_, r), Redis(PORT) as user:
        for words in "SAVE NOSAVE", "ABORT NOW", "LATER":
            equal(refusal(r, "SHUTDOWN", *words.split()), "ERR syntax error")
        equal(refusal(r, "SHUTDOWN", "ABORT"), "ERR No shutdown in progress.")
        assert "not allowed from script" in refusal(r, "EVAL", "return redis.call('SHUTDOWN')", 0)
        r("MULTI")
        equal(refusal(r, "SHUTDOWN"), "ERR Command not allowed inside a transaction")
        assert refusal(r, "EXEC").startswith("EXECABORT")
        r("ACL", "SETUSER", "app", "on", ">x", "~*", "+@all", "-@admin")
        user("AUTH", "app", "x")
        assert refusal(user, "SHUTDOWN").startswith("NOPERM")
        assert "clockwise backup" in refusal(r, "BGSAVE")


@case
def among_nodes_that_differ_the_first_edit_wins_in_all_shards():
    cluster = Cluster(workers=1, options=["partitions=8", "databases=2"])
    cluster.retry(1, 1, "SET", "key", "kept")
    cluster.shard(1, 2)
    for k in 1, 2:
        with open(os.path.join(cluster.dir, str(k), "node.conf"), "a") as f:
            f.write(f"\n[database 1]\nmaxmemory = {k}000\n")
        equal(tool("clockwised", "--reload", cluster.supervisor(k)).returncode, 0)
        eventually("the first edit applies", lambda: limit(cluster.port(3), 1) == 1000)
    eventually("the loser tells", lambda: "database 1 has maxmemory 1000" in health(cluster.port(2)))
    eventually("the winner tells", lambda: "[database 1] maxmemory is 1000 here and 2000" in health(cluster.port(1)))
    equal(limit(cluster.port(3), 1), 1000)
    with cluster.redis(1) as r:
        assert "not supported in a cluster" in refusal(r, "SHUTDOWN", "FORCE")


finish()
