#!/usr/bin/env python3
"""A real node on several addresses and a Unix socket, with its password in a file."""
import hashlib
import os
import signal
import socket
import stat
import subprocess

from lib import BUILD, Cluster, Error, Redis, case, equal, eventually, finish, free_base

cluster = Cluster(1, 2, ["partitions=8"])
SOCKET = os.path.join(cluster.dir, "clients.sock")
PASSWORD = os.path.join(cluster.dir, "password")


class Local(Redis):
    def __init__(self):
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(20)
        self.sock.connect(SOCKET)
        self.file = self.sock.makefile("rb")


def restart(*options):
    cluster.run("down")
    cluster.up(1, 2, ["partitions=8", *options])


def second_node(path):
    """Start another node with this unixsocket; it is expected to fail."""
    conf = os.path.join(cluster.dir, "second.conf")
    with open(conf, "w") as f:
        f.write(f"[node]\nport = {free_base(1) + 100}\nworkers = 1\nunixsocket = {path}\n"
                f"data_dir = {cluster.dir}/second/data\nruntime_dir = {cluster.dir}/second/run\n")
    done = subprocess.run([os.path.join(BUILD, "clockwised"), "-c", conf], capture_output=True, text=True, timeout=30)
    equal(done.returncode, 1, done.stderr)
    return done.stderr


def accepts(password):
    with Local() as r:
        return r.pipeline([("AUTH", password)]) == ["OK"]


def set_password(text):
    with open(os.open(PASSWORD, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "w") as f:
        f.write(text + "\n")


@case
def clients_are_served_on_every_address_and_on_the_unix_socket():
    restart("bind=localhost, 127.0.0.2", f"unixsocket={SOCKET}", "unixsocketperm=660")
    equal(stat.S_IMODE(os.stat(SOCKET).st_mode), 0o660)
    with Local() as r:
        equal(r.pipeline([("SET", f"k{i}", i) for i in range(20)]), ["OK"] * 20)
    for host in ("127.0.0.1", "127.0.0.2"):
        with cluster.redis(1, host=host) as r:
            equal(r("GET", "k7"), b"7")
        for worker in (1, 2):
            with Redis(cluster.port(1) + worker, host=host) as r:
                equal(r("PING"), "PONG")


@case
def a_socket_in_use_and_other_files_are_left_alone():
    assert "another process is listening" in second_node(SOCKET)
    set_password("kept")
    assert "not a socket" in second_node(PASSWORD)
    equal(os.path.getsize(PASSWORD), len("kept\n"))
    with Local() as r:
        equal(r("PING"), "PONG")


@case
def a_stale_socket_is_replaced_and_a_clean_stop_removes_it():
    cluster.run("kill", 1)
    equal(os.path.exists(SOCKET), True)
    cluster.run("start", 1)
    with Local() as r:
        equal(r("GET", "k7"), b"7")
    cluster.run("stop", 1)
    equal(os.path.exists(SOCKET), False)


@case
def sighup_reads_the_password_file_again():
    set_password("first ;word")
    cluster.run("up", "-n", 1, "-b", cluster.base, "--no-start", "-o", "partitions=8", "-o", f"unixsocket={SOCKET}",
                "-o", f"requirepass_file={PASSWORD}")
    starts = cluster.log(1).count(" is up on ")
    cluster.run("start", 1, "--no-wait")
    eventually("the node is up", lambda: cluster.log(1).count(" is up on ") > starts)
    equal((accepts("first ;word"), accepts("first")), (True, False))
    set_password("#" + hashlib.sha256(b"second").hexdigest().upper())
    os.kill(cluster.supervisor(1), signal.SIGHUP)
    eventually("the new password holds", lambda: accepts("second"))
    set_password("")
    os.kill(cluster.supervisor(1), signal.SIGHUP)
    eventually("the empty file is refused", lambda: "the file is empty" in cluster.log(1))
    with Local() as r:
        refused, _, changed = r.pipeline([("GET", "k7"), ("AUTH", "second"),
                                          ("CONFIG", "SET", "requirepass_file", "/x")])
        equal((str(refused).split()[0], isinstance(changed, Error)), ("NOAUTH", True))


finish()
