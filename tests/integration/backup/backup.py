#!/usr/bin/env python3
"""clockwise backup and restore, from three nodes with 8 partitions to one node with 16. tests/backup/ has the
cases that take longer."""
import contextlib
import os
import pty
import re
import resource
import shutil
import socket
import subprocess
from typing import Callable

from lib import BUILD, Cluster, Error, case, equal, eventually, finish
from lib_backup import (MARKER, Command, Ledger, call, command_line, connect, contents, path, revision, run, running,
                        same, siblings, stored_keys, tool, write)

source = Cluster(nodes=3, workers=2, options=["partitions=8", "databases=4"])
target = Cluster(nodes=1, workers=1, options=["partitions=16", "databases=3"])
FROM, TO = source.port(1), target.port(1)
BACKUP = path("backup")
LATER = 4 * 10**12
SCRIPT = "return 'restored'"
PLAIN = [b"key:%d" % i for i in range(2000)]
KEYS = [*PLAIN, b"", b"\0\xff\r\n", b"k" * 65536, b"cart", b"timed", b"large", b"counter", b"deleted"]
DATABASE_0_KEYS = len(KEYS)  # one of them is deleted, and there is a hash too


def fill() -> None:
    write(FROM, 0, [("SET", key, key * 20) for key in PLAIN[:1000]] + [("SET", key, "") for key in KEYS[1000:2003]])
    write(FROM, 0, [("CW.PUT", "cart", "milk", "ID", 1), ("CW.PUT", "cart", "eggs", "PXAT", LATER + 1, "ID", 2),
                    ("CW.PUT", "cart", "bread", "ID", 3), ("SET", "timed", "t", "PXAT", LATER),
                    ("SET", "large", os.urandom(700000)), ("SET", "deleted", "x"), ("DEL", "deleted")])
    write(FROM, 0, [("SET", "counter", 10), ("INCR", "counter"), ("DEL", "profile"),
                    ("HSET", "profile", "z", "first", "a", 1), ("HINCRBY", "profile", "a", 2),
                    ("PEXPIREAT", "profile", LATER)])
    commands: list[Command] = [
        ("DEL", "list", "stream", "small"), ("SET", "", "empty name"), ("SET", "timed", "t", "PXAT", LATER),
        ("SET", "large", os.urandom(300000)), ("RPUSH", "list", *range(3000)), ("RPUSH", "small", "", "b"),
        ("SADD", "set", "", *range(2000)), ("HSET", "hash", *range(4000)), ("PEXPIREAT", "hash", LATER),
        ("ZADD", "zset", *range(3000)), ("PFADD", "hll", *range(500)), ("SCRIPT", "LOAD", SCRIPT)]
    commands += [("XADD", "stream", f"{n}-1", "n", n) for n in range(1, 400)]
    commands += [("XGROUP", "CREATE", "stream", "group", 0),
                 ("XREADGROUP", "GROUP", "group", "ann", "COUNT", 30, "STREAMS", "stream", ">"),
                 ("XACK", "stream", "group", "2-1"), ("XDEL", "stream", "3-1", "200-1")]
    write(FROM, 1, commands)


def health_says(port: int, text: str) -> None:
    command = [os.path.join(BUILD, "clockwise"), "-p", str(port), "health"]
    eventually(f"health says {text}", lambda: text in subprocess.run(command, capture_output=True, text=True).stdout)


def target_is_empty() -> None:
    equal([call(TO, database, "DBSIZE") for database in range(3)], [0, 0, 0])


def target_equals_source() -> None:
    same(siblings(TO, KEYS), siblings(FROM, KEYS))
    equal(call(TO, 0, "DBSIZE"), DATABASE_0_KEYS)
    equal(call(TO, 0, "HVALS", "profile"), [b"first", b"3"])
    equal(call(TO, 0, "PEXPIRETIME", "profile"), LATER)
    same(contents(TO, 1), contents(FROM, 1))
    Ledger.check(TO, 2, ACKNOWLEDGED[0])


ACKNOWLEDGED = [0]


@case
def a_backup_is_taken_while_clients_write() -> None:
    fill()
    with Ledger(source.port(2), 2) as ledger:
        ACKNOWLEDGED[0] = ledger.acknowledged
        tool(FROM, "backup", "--rate", "3mb", BACKUP, says=f"database 0: {DATABASE_0_KEYS:,} keys")
    tool(1, "backup", "--verify", BACKUP, says="verified")
    equal(os.stat(BACKUP).st_mode & 0o077, 0)


@case
def a_terminal_of_80_columns_gets_a_progress_bar() -> None:
    master, terminal = pty.openpty()  # it has no size, which counts as 80 columns
    shown = b""
    with subprocess.Popen(command_line(FROM, "backup", path("shown")), stdout=terminal, stderr=terminal,
                          env={**os.environ, "TERM": "xterm"}) as process:
        os.close(terminal)
        with contextlib.suppress(OSError):  # EIO: the tool has exited
            while chunk := os.read(master, 4096):
                shown += chunk
    os.close(master)
    shutil.rmtree(path("shown"), ignore_errors=True)
    assert process.returncode == 0 and re.search(rb"database \d \[[#.]{10,}\] \d+%", shown), shown


@case
def a_port_that_closes_the_connection_may_need_tls() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        server.settimeout(120)
        for words in (["backup", path("none")], ["restore", "-a", "secret", BACKUP], ["compact"]):
            line = [os.path.join(BUILD, "clockwise"), "-p", str(server.getsockname()[1]), *words]
            with subprocess.Popen(line, stderr=subprocess.PIPE, text=True) as process:
                with server.accept()[0] as connection:
                    connection.recv(1)
                errors = process.communicate(timeout=120)[1]
            assert process.returncode == 2 and "needs --tls" in errors, (words, errors)


@case
def a_backup_overwrites_nothing() -> None:
    tool(FROM, "backup", BACKUP, status=1, says="already holds a backup")
    tool(FROM, "backup", os.path.dirname(BACKUP), status=1, says="contains 'backup'")
    tool(1, "backup", "--verify", BACKUP)


@case
def a_full_disk_leaves_no_files() -> None:
    tool(FROM, "backup", path("full"), status=1, says=".objects: cannot write it",
         preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_FSIZE, (100000, 100000)))
    assert not os.path.exists(path("full"))


@case
def an_interrupted_backup_is_incomplete_and_can_be_repeated() -> None:
    with running(FROM, "backup", "--rate", "1kb", path("other")):
        eventually("the first file", lambda: os.path.exists(path("other/db0-0.objects")))
    tool(1, "backup", "--verify", path("other"), status=1, says="MANIFEST: the file is missing")
    tool(TO, "restore", path("other"), status=1, says="incomplete")
    tool(FROM, "backup", path("other"))


@case
def a_truncated_altered_or_foreign_file_is_refused_by_name_before_anything_is_written() -> None:
    def flip(offset: int) -> Callable[[str], object]:
        def change(file: str) -> None:
            with open(file, "r+b") as f:
                f.seek(offset % os.path.getsize(file))
                byte = f.read(1)[0]
                f.seek(-1, os.SEEK_CUR)
                f.write(bytes([byte ^ 1]))
        return change

    changes: list[Callable[[str], object]] = [
        os.remove, lambda file: os.truncate(file, 0), lambda file: os.truncate(file, os.path.getsize(file) - 1),
        lambda file: os.truncate(file, os.path.getsize(file) + 1), *map(flip, (0, 9, 17, 33, 40, 100, -1)),
        lambda file: shutil.copy(os.path.join(path("other"), os.path.basename(file)), file),
        lambda file: shutil.copy(os.path.join(BACKUP, "db0-0.objects"), file)]
    shutil.copytree(BACKUP, path("bad"))
    for name in ("MANIFEST", "db0-7.objects", "db2.rows", "SCRIPTS", "cluster.scripts"):
        for change in changes:
            change(os.path.join(path("bad"), name))
            tool(1, "backup", "--verify", path("bad"), status=1, says=name)
            tool(TO, "restore", path("bad"), status=1, says=name)
            shutil.copy(os.path.join(BACKUP, name), path("bad"))
    target_is_empty()


@case
def a_cluster_with_a_key_in_any_database_is_refused() -> None:
    for database in (0, 2):
        write(TO, database, [("SET", "mine", 1)])
        tool(TO, "restore", BACKUP, status=1, says=f"database {database} has keys")
        equal(call(TO, database, "GETDEL", "mine"), b"1")
    target_is_empty()


@case
def a_cluster_with_too_few_databases_is_refused() -> None:
    write(FROM, 3, [("SET", "third", 1)])
    tool(FROM, "backup", path("wide"))
    tool(TO, "restore", path("wide"), status=1, says="keys in database 3")
    target_is_empty()


@case
def an_interrupted_restore_shows_no_half_database_and_can_be_repeated() -> None:
    with connect(TO, 1) as waiter:
        waiter.send("BLPOP", "queue", 0)
        with running(TO, "restore", "--rate", "1kb", BACKUP):
            eventually("restored keys", lambda: stored_keys(TO) > 1)
        assert str(waiter.read_inner()).startswith("LOADING")
    for words in (("GET", "timed"), ("SET", "lock", 1, "NX"), ("EVAL", "return redis.call('DBSIZE')", 0)):
        assert "LOADING" in str(call(TO, 1, *words)), words
    health_says(TO, "UNAVAILABLE: the restore of database")
    tool(TO, "backup", path("half"), status=1, says="restore of this cluster is unfinished")
    tool(TO, "restore", path("other"), status=1, says="unfinished restore of another backup")
    tool(TO, "restore", BACKUP, says="restored")
    target_equals_source()
    health_says(TO, "OK: ")
    equal(call(TO, 0, "EXISTS", MARKER), 0)
    equal(call(TO, 1, "EVALSHA", call(FROM, 1, "SCRIPT", "LOAD", SCRIPT), 0), b"restored")


@case
def revisions_continue_above_all_that_the_source_has_issued() -> None:
    recorded = re.search(r"database 2: .* revision (\d+)", tool(1, "backup", "--verify", BACKUP))
    assert recorded and ACKNOWLEDGED[0] < int(recorded[1]) <= revision(FROM, 2) < revision(TO, 2)


@case
def replace_deletes_what_the_backup_lacks_and_breaks_a_watch() -> None:
    tool(TO, "restore", BACKUP, status=1, says="not empty")
    write(TO, 0, [("SET", "extra", 1), ("CW.PUT", "cart", "butter", "ID", 9), ("DEL", "key:1")])
    write(TO, 1, [("SET", "extra", 1), ("RPUSH", "list", "more"), ("DEL", "timed")])
    before = revision(TO, 1)
    with connect(TO, 1) as watcher:
        equal(watcher("WATCH", "list"), "OK")
        tool(TO, "restore", "--replace", BACKUP)
        equal(watcher.pipeline([("MULTI",), ("DEL", "list"), ("EXEC",)])[-1], None)
    assert revision(TO, 1) > before
    target_equals_source()


@case
def a_restore_survives_the_loss_of_its_idle_connection() -> None:
    """The first connection is idle while four others load database 0. The test closes it, as client_idle would."""
    def close_first_connection() -> bool:
        ids = sorted(map(int, re.findall(rb"(?m)^id=(\d+) .* cmd=cw\.restore", call(TO, 0, "CLIENT", "LIST"))))
        if len(ids) >= 5:
            call(TO, 0, "CLIENT", "KILL", "ID", ids[0])
        return len(ids) >= 5

    with running(TO, "restore", "--replace", "--rate", "2mb", BACKUP) as restore:
        eventually("database 0 loads", lambda: close_first_connection() or restore.poll() is not None)
        output = restore.communicate(timeout=240)[0]
    assert restore.returncode == 0, output
    equal(call(TO, 0, "EXISTS", MARKER), 0)


@case
def only_administrators_may_back_up_and_restore() -> None:
    write(TO, 0, [("ACL", "SETUSER", "app", "on", ">secret", "~*", "+@all", "-@admin"),
                  ("ACL", "SETUSER", "keeper", "on", ">secret", "+cw.backup")])
    for verb in ("backup", "restore"):
        tool(TO, verb, "--user", "app", "-a", "secret", BACKUP, status=2, says="NOPERM")
    tool(TO, "restore", "--user", "keeper", "-a", "secret", "--replace", BACKUP, status=1, says="NOPERM")
    tool(TO, "backup", "--user", "keeper", "-a", "secret", "--skip-users", path("again"))


@case
def wrong_arguments_of_the_commands_are_errors() -> None:
    wrong: list[Command] = [
        ("CW.BACKUP", "SOURCES", 16), ("CW.BACKUP", "PAGE", 1, bytes(16)), ("CW.BACKUP", "PAGE", 0, "short"),
        ("CW.BACKUP", "DATABASE", 0, 1, 0), ("CW.BACKUP", "DATABASE", 3, 1, 0), ("CW.BACKUP", "DATABASE", 1, "x", 0),
        ("CW.RESTORE", "PUT", "k", 32, 0, "v"), ("CW.RESTORE", "PUT", "k", 0, -2, "v"), ("CW.RESTORE", "PUT", "k", 0),
        ("CW.RESTORE", "PUT", "k", 0, *[0, "v"] * 1025), ("CW.RESTORE", "DATABASE", 1),
        ("CW.RESTORE", "DATABASE", 1, "BEGIN", 1, 1, 1, 0), ("CW.RESTORE", "DATABASE", 1, "LOAD", 1, 0, "rows"),
        ("CW.RESTORE", "DATABASE", 1, "BEGIN", 1, 1, -1, 1), ("CW.RESTORE", "DATABASE", 1, *range(9))]
    for words, reply in zip(wrong, run(TO, 0, wrong)):
        assert isinstance(reply, Error) and str(reply).startswith("ERR"), (words[:6], reply)
    same(contents(TO, 1), contents(FROM, 1))


@case
def one_node_may_be_down_but_not_two() -> None:
    source.run("kill", 3)
    write(FROM, 0, [("SET", "late", "write"), ("DEL", "key:1")])
    tool(FROM, "backup", path("degraded"), says=f"database 0: {DATABASE_0_KEYS:,} keys")
    tool(TO, "restore", "--replace", path("degraded"), status=1, says="keys in database 3")
    source.run("kill", 2)
    tool(FROM, "backup", "--retry-for", "0", path("none"), status=1, says="cannot read every acknowledged write")
    assert not os.path.exists(path("none"))


@case
def verify_and_restore_name_the_databases_that_a_partial_backup_lacks() -> None:
    partial, record = path("partial"), path("partial/PARTIAL")
    lacks = "it lacks databases 1, 2, 3\n"
    tool(FROM, "backup", "--allow-partial", "--retry-for", "0", partial, says=lacks)
    output = tool(TO, "backup", "--verify", partial, says=lacks)
    assert "database 0 may lack acknowledged writes" in output and "database 2: left out\n" in output, output
    tool(TO, "restore", "--replace", "--quiet", partial, says=lacks)
    with open(record, "r+") as file:
        text = file.read()
        file.seek(0)
        file.write(text.replace(" 2 ", " 4 "))
    tool(TO, "backup", "--verify", partial, status=1, says="PARTIAL: the file is truncated, altered")
    os.unlink(record)  # as in a backup of version 0.1
    tool(TO, "backup", "--verify", partial, says="it has no data of databases 1, 2, 3, and does not record")


@case
def every_node_reports_an_unfinished_restore() -> None:
    for k in (2, 3):
        source.run("start", k)
    source.await_connected(3)
    eventually("it begins", lambda: isinstance(call(FROM, 0, "CW.RESTORE", "DATABASE", 3, "BEGIN", 3, 1, 0, 1), int))
    for k in (1, 2, 3):
        health_says(source.port(k), "the restore of database 3 is unfinished")


finish()
