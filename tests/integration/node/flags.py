#!/usr/bin/env python3
"""Single nodes that are started like redis-server: with flags and without a file."""
import contextlib
import os
import re
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path

from lib import BUILD, ROOT, Redis, case, equal, eventually, finish, free_base, starting

scratch = tempfile.TemporaryDirectory(prefix="cw-")
HOME = Path(scratch.name).resolve()
PORT = free_base(3) + 100
ENV = {"PATH": f"{os.path.abspath(BUILD)}:{os.environ['PATH']}", "HOME": str(HOME), "XDG_RUNTIME_DIR": str(HOME),
       **{name: value for name, value in os.environ.items() if name.endswith("SAN_OPTIONS")}}
SMALL = ("--workers", 2, "--cpu-pin", "no", "--partitions", 8, "--databases", 2, "--request-timeout", "10s")
ENTRYPOINT = os.path.join(ROOT, "packaging/container/entrypoint")


def run(*words, status=0, program="clockwised", **env):
    done = subprocess.run([program, *map(str, words)], cwd=HOME, env={**ENV, **env}, capture_output=True, text=True,
                          timeout=150)
    equal(done.returncode, status, f"{words}: {done.stderr}")
    return done.stdout + done.stderr


def has(text, *parts):
    equal([part for part in parts if part not in text], [], f"missing in {text[-600:]!r}:")


def log(port):
    return (HOME / f"{port}.log").read_text()


@contextlib.contextmanager
def server(port, *words, **env):
    """Gives the process and a connection as soon as the port is open. Ends it as Ctrl-C does."""
    with open(HOME / f"{port}.log", "w") as errors:
        process = subprocess.Popen(["clockwised", *map(str, ("--port", port, *SMALL, *words))], cwd=HOME,
                                   env={**ENV, **env},
                                   stdout=subprocess.PIPE, stderr=errors, text=True, start_new_session=True)
    try:
        eventually("it listens", lambda: "gossip_port is" in log(port) or process.poll() is not None)
        equal(process.poll(), None, log(port))
        starting[port] = lambda: process.poll() is None
        with Redis(port, 120) as client:
            yield process, client
    finally:
        if process.poll() is None:
            os.killpg(process.pid, signal.SIGINT)
        process.communicate(timeout=60)
    equal(process.returncode, 0, log(port))


@case
def every_key_is_a_flag():
    printed, flags = run("-T"), []
    for section, lines in re.findall(r"^\[(\w+)\]\n([^[]*)", printed, re.M):
        flags += [f"--{section}-{key}={value}" for key, value in re.findall(r"^(\w+) = ?(.*)", lines, re.M)]
    assert len(flags) > 100
    equal(run("--print", *flags), printed)
    dashed = [name.replace("_", "-") + "=" + value for name, _, value in (flag.partition("=") for flag in flags)]
    equal(run("--print", *dashed), printed)
    equal(run("--print", *(re.sub(r"^--(node|storage|security|limits)-", "--", flag) for flag in dashed)), printed)


@case
def the_flags_of_redis_are_translated_and_never_weaken_durability():
    has(run("--save", "", "--save", 900, 1, "--save 60 5", "--appendonly", "no", "--appendfsync", "no",
            "--daemonize", "no",
            "--syslog-enabled", "no", "--timeout", 30, "--loglevel", "verbose", "--bind", "127.0.0.1", "-2001:db8::1",
            "--maxclients", 5,
            "--port", 1, "--port", 65535, "--dir", "my data", "--tcp-keepalive", "1m", "-T"),
        "durability = always", "client_idle = 30s", "bind = 127.0.0.1\n", "max_clients = 5\n", "\nport = 65535",
        f"data_dir = {HOME}/my data\n", "--save has no effect", "--appendfsync has no effect")


@case
def with_a_file_or_seeds_or_no_arguments_auto_ports_keep_their_meaning():
    (HOME / "conf").write_text("[node]\nport = 7000\n[security]\nrequirepass_file = /missing\n")
    has(run("-T", "-c", "conf", "--port", 8000, "--requirepass", "x"), "gossip_port = 18000")
    has(run("-T", "--port", 8000, "--seeds", "127.0.0.1:18000"), "gossip_port = 18000")
    has(run("-T"), "gossip_port = 17379", f"runtime_dir = {HOME}/clockwise\n")


@case
def bad_flags_are_explained_without_their_secrets():
    for words, status, reason in (
            (["--prot", 1], 2, "did you mean --port?"), (["--apendonly", "no"], 2, "--appendonly?"),
            (["--movd"], 2, "--moved?"),
            (["--requirepas=hunter2"], 2, "--requirepass?"), (["--requirepasshunter2"], 2, "--requirepass?"),
            (["--requirepass", "--port=1"], 2, "needs a value"), (["--save", "--port", 1], 0, "ok"),
            (["--" + "x" * 500], 2, "unknown flag"), (["--port"], 2, "needs a value"), (["--dir", ""], 2, "one value"),
            (["--port", 1, "hunter2"], 2, "one value"), (["--requirepass", "hunter2\nport = 1"], 2, "line break"),
            (["--user", "a", "on", ">hunter2"], 2, "not supported"), (["--daemonize", "maybe"], 2, "yes or no"),
            (["--replicaof", "no", "one"], 0, "no effect"), (["--replicaof", "db1", 6379], 2, "not supported"),
            (["--port", 0], 78, "needs --unixsocket"), (["-v"], 0, "clockwised "),
            (["--dir", "x" * 5000], 2, "too long"), (["--port", 70000], 78, "--port: "),
            (["--w", 5], 78, "command line: w: "),
            (["--requirepass", "hunter2" * 30], 78, "longer than"), (["--bind", "0.0.0.0"], 78, "requirepass"),
            (["--bind", "0.0.0.0", "--protected-mode", "no"], 0, "ok"),
            (["--bind", "*", "--requirepass", "hunter2"], 0, "ok")):
        output = run("-t", *words, status=status)
        assert reason in output and "hunter2" not in output, output


@case
def no_flag_swallows_the_words_after_it():
    ignored = {"appendonly": "yes", "save": "60 1", "maxmemory": "1gb", "maxmemory-policy": "allkeys-lru", "hz": "10",
               "dbfilename": "dump.rdb", "appendfsync": "no", "masterauth": "x", "replicaof": "no one", "tls-port": "0",
               "client-output-buffer-limit": "normal 0 0 0", "supervised": "no", "cluster-enabled": "no"}
    for name, value in {**ignored, "dir": "d", "logfile": "l", "secret": "s", "bind": "127.0.0.1", "port": "1"}.items():
        has(run("-t", f"--{name.upper()}\t{value}"), "ok")
        for words in ((f"--{name}", *value.split(), "\u2013requirepass", "hunter2"),
                      (f"--{name}", *value.split(), " --requirepass hunter2"),
                      (f"--{name}", f"{value} \u2014requirepass hunter2"),
                      (f"--{name} {value} --requirepass hunter2",), (f"--{name}={value} --requirepass=hunter2",)):
            assert "hunter2" not in run("-t", *words, status=2)
        if name != "bind":
            run("-t", f"--{name}", *value.split(), "requirepass", "hunter2", status=2)
    for flag in "--appendonly maybe", "--appendfsync alwys", "--save 60", "--maxmemory lots", "--hz x", "--include no":
        run("-t", flag, status=2)


@case
def the_argument_of_a_flag_is_split_as_in_redis():
    for words, folder in ((['--dir "a b"'], "a b"), (["--dir  'a\\'b' "], "a'b"), (['--dir "\\x41\\"b"'], 'A"b'),
                          (["--dir", '"a"'], '"a"'), (["--dir ", "a"], "a"), (["--dir=a b"], "a b")):
        has(run("-T", *words), f"data_dir = {HOME}/{folder}\n")
    for flag in "--dir a b", '--dir "a', '--dir "a"b', '--dir "a\\x00b"', '--dir "a\\nb"', '--requirepass="a"':
        run("-t", flag, status=2)
    with server(PORT, "--dir", "split", '--requirepass "hunter2 \\x21"', "--masterauth=hunter2", "--secret", "hunter2",
                "--bind 127.0.0.1 -127.0.0.2 -192.0.2.1") as (process, _), Redis(PORT, host="127.0.0.2") as client:
        equal(client("AUTH", "hunter2 !"), "OK")
        assert "hunter2" not in Path(f"/proc/{process.pid}/cmdline").read_text()


@case
def an_optional_address_is_bound_if_the_host_has_it():
    has(run("-T", "--bind", "-fd00:db8::1", "-127.0.0.2", "-fd00:db8::2"), "\nbind = 127.0.0.2\n")
    has(run("-T", "--bind", "127.0.0.1", "-::1"), "\nsecret =\n")
    has(run("-T", "--bind", "-*", "--requirepass", "x"), "\nbind = 0.0.0.0\n", "announce = 127.0.0.1\n")
    has(run("-T", "--bind * -::*", "--requirepass", "x"), "\nbind = 0.0.0.0", "announce = 127.0.0.1\n")
    has(run("-t", "--bind", "-*", status=78), "requirepass")
    has(run("-t", "--bind", "-192.0.2.1", status=78), "none of the addresses")


@case
def a_new_node_overwrites_no_file_of_the_user():
    for name in ("lock", "identity"):
        folder = HOME / f"with-{name}"
        folder.mkdir()
        (folder / name).write_text("my notes\n")
        has(run("--port", PORT, "--dir", folder, status=1), f"would overwrite {folder}/{name}")
        equal({path.name: path.read_text() for path in folder.iterdir()}, {name: "my notes\n"})


def write_files(folder, files):
    for name, content in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(content)


@case
def a_new_node_names_the_files_that_redis_would_load():
    rdb, aof = b"REDIS0010\xff" + bytes(8), Redis.encode(("SELECT", 0))
    both = {"dump.rdb": rdb, "appendonlydir/appendonly.aof.1.incr.aof": aof}
    for i, (files, words, found) in enumerate((
            ({"dump.rdb": rdb}, [], "dump.rdb"), ({"appendonly.aof": aof}, [], "appendonly.aof"),
            ({"snapshot": rdb}, [], "snapshot"), ({"log/x.1.base.rdb": rdb}, [], "log"),
            ({"dump.rdb": rdb, "mine": rdb}, ["--dbfilename", "mine"], "mine"),
            (both, ["--appendonly", "yes"], "appendonlydir"), (both, ["--appendonly", "no"], "dump.rdb"),
            ({"notes": b"text", "appendonly.aof": b"", "temp-1.rdb": rdb}, [], None))):
        folder = HOME / f"redis{i}"
        write_files(folder, files)
        has(run("-t", "--dir", folder, *words, status=78 if found else 0),
            f" import {folder}/{found} --db 1\n" if found else "ok")
    write_files(HOME, {"here.rdb": rdb})
    has(run("-t", "--dbfilename", "here.rdb", status=78), f" import {HOME}/here.rdb ")
    run("-t", "--dbfilename", "here.rdb", "--dir", "elsewhere")
    run("-t")
    has(run("redis-server", "--protected-mode", "no", "-t", program=ENTRYPOINT, status=78,
            RUNTIME_DIRECTORY=f"{HOME}/image", CLOCKWISE_ANNOUNCE="127.0.0.1", CLOCKWISE_REDIS_DIR=f"{HOME}/redis0"),
        f" import {HOME}/redis0/dump.rdb --all-databases\n")


@case
def the_printed_command_imports_the_files_of_redis():
    folder, commands = HOME / "old redis", (("SELECT", 0), ("RPUSH", "jobs", "a", "b"), ("SELECT", 1), ("SET", "k", 1))
    write_files(folder, {"appendonly.aof": b"".join(map(Redis.encode, commands))})
    words = ("--dir", folder, "--profile", "redis", "--appendonly", "yes")
    command = re.search(r"clockwise -h .*", run("--port", PORT, *words, status=78))[0]
    equal(os.listdir(folder), ["appendonly.aof"])
    with server(PORT, *words, "--ignore-redis-files"):
        run("-c", command, program="sh")
    with server(PORT, *words) as (_, client):
        equal(client.pipeline([("LLEN", "jobs"), ("SELECT", 1), ("GET", "k")]), [2, "OK", b"1"])


@case
def a_node_outlives_a_logout():
    session = HOME / "session"
    session.mkdir(0o700)
    with server(PORT, "--dir", "logout", "--profile", "redis", XDG_RUNTIME_DIR=str(session)) as (process, client):
        equal(client("SET", "key", "kept"), "OK")
        eventually("it is up", lambda: " is up on " in log(PORT))
        process.send_signal(signal.SIGSTOP)
        shutil.rmtree(session)
        session.touch()  # nobody can create the directory again
        process.send_signal(signal.SIGCONT)
        eventually("it is up again", lambda: log(PORT).count(" is up on ") == 2)
        run("--reload", process.pid)
        with Redis(PORT) as again:
            equal(again("GET", "key"), b"kept")
    assert not os.path.exists(re.findall(r"runtime_dir is (.*),", log(PORT))[-1])


@case
def a_node_serves_from_a_relative_folder_and_hides_its_password():
    (HOME / "data").mkdir()
    (HOME / "data").chmod(0o775)
    for length in (1, 2):
        with server(PORT, "--dir", "data", "--profile", "redis", "--requirepass", "hunter2") as (process, client):
            equal(client("AUTH", "hunter2"), "OK")
            equal(client("RPUSH", "jobs", "a"), length)
            has(process.stdout.readline(), "* Ready to accept connections")
            eventually("it is up", lambda: " is up on " in log(PORT))
            run("--reload", process.pid)
            equal(client("AUTH", "hunter2"), "OK")
            assert "hunter2" not in log(PORT) + Path(f"/proc/{process.pid}/cmdline").read_text()
        has("".join(log(PORT).splitlines()[:2]), f"127.0.0.1:{PORT}", f"{HOME}/data")
    equal(os.listdir(HOME / "clockwise"), [])


@case
def neighbours_do_not_collide_and_what_is_in_use_is_named():
    with server(PORT) as (_, first), server(PORT + 1, "--dir", "second", XDG_RUNTIME_DIR="/dev/null") as (_, second):
        equal([first("INCR", "jobs"), second("INCR", "jobs")], [1, 1])
        has(run("--port", PORT, "--dir", "third", status=1), f"127.0.0.1:{PORT}", "in use")
        assert not (HOME / "third").exists()
        has(run("--port", PORT + 2, "--dir", "second", status=1), f"uses the data directory {HOME}/second")
        equal(first("AUTH", run("--rescue", "--port", PORT).split()[0]), "OK")
        equal(second("AUTH", run("--rescue", "--dir", "second", XDG_RUNTIME_DIR="/dev/null").split()[0]), "OK")
        has(run("--rescue", "--dir", "third", status=1), "no running node")


@case
def a_daemon_serves_only_its_unix_socket_and_reports_a_failed_start():
    words = (*SMALL, "--port", 0, "--unixsocket", "socket", "--daemonize", "yes", "--pidfile", "pid", "--dir", "daemon")
    run(*words, "--profile", "redis", "--worker-port", PORT)
    pid = (HOME / "pid").read_text()
    try:
        equal(run("-s", "socket", "RPUSH", "jobs", "a", program="redis-cli"), "1\n")
        has(run("-p", PORT, "PING", program="redis-cli", status=1), "refused")
        has(run(*words, "--dir", "third", status=1), f"{HOME}/socket", "another process")
        equal([(HOME / "third").exists(), (HOME / "pid").read_text()], [False, pid])
    finally:
        os.kill(int(pid), signal.SIGTERM)
    eventually("it has stopped", lambda: not (HOME / "pid").exists())
    has((HOME / "daemon/clockwised.log").read_text(), "stopped")
    has(run(*words, "--logfile", "missing/log", status=1), "cannot open the log")
    run(*words, "--logfile", "refusal", status=78)
    has((HOME / "refusal").read_text(), "start with --profile redis")


@case
def pong_waits_until_a_slow_disk_has_the_databases():
    run("-shared", "-fPIC", "-o", "slow.so", f"{ROOT}/tests/integration/dummy/slow_disk.c", program="cc")
    (HOME / "delay").write_text("40")
    with server(PORT, "--dir", "slow", "--databases", 16, LD_PRELOAD=f"{HOME}/slow.so",
                SYNC_DELAY=f"{HOME}/delay") as (_, client):
        equal(client("PING"), "PONG")
        assert (HOME / "slow/founding").exists()
        equal(set(client.pipeline([("SET", "a", 1), ("SELECT", 15), ("SET", "a", 1)])), {"OK"})
        (HOME / "delay").write_text("0")


@case
def a_node_grows_into_a_cluster():
    words = ("--dir", "seed", "--profile", "redis")
    with contextlib.ExitStack() as others:
        with server(PORT, *words) as (_, first):
            equal(first("SET", "key", "kept"), "OK")
            gossip = re.search(r"gossip_port is (\d+)", log(PORT))[1]
            _, second = others.enter_context(server(PORT + 100, "--profile", "redis", "--name", "db2",
                                                    "--seeds", f"127.0.0.1:{gossip}"))
            eventually("they have met", lambda: " db2 " in log(PORT))
            run("-p", PORT, "cluster", "join", "db2", program="clockwise")
            plan = re.search(r"commit (\w{16})", run("-p", PORT, "cluster", "plan", program="clockwise"))[1]
            run("-p", PORT, "cluster", "commit", plan, program="clockwise")
            run("-p", PORT + 100, "wait", "--timeout", "2m", program="clockwise")
            equal(second("GET", "key"), b"kept")


@case
def a_node_with_peers_keeps_the_ports_of_its_last_start():
    """This is the second node: any connection of the host could take the ports that the kernel chose for the first."""
    with server(PORT + 100, "--profile", "redis", "--name", "db2"):
        has(log(PORT + 100), f"gossip_port is {PORT + 10100}")


@case
def the_entry_point_of_the_image_takes_flags_and_needs_a_password_or_the_switch():
    def entry(*words, **more):
        return run(*words, "-T", program=ENTRYPOINT, RUNTIME_DIRECTORY=f"{HOME}/image", CLOCKWISE_ANNOUNCE="127.0.0.1",
                   **more)

    has(entry("--port", 6379, status=78), "set CLOCKWISE_PASSWORD")
    has(entry("--protected-mode", "yes", status=78), "requirepass")
    has(entry(CLOCKWISE_PROTECTED_MODE="yes", status=78), "requirepass")
    has(entry(CLOCKWISE_PROTECTED_MODE="no"), "requirepass =\n", "bind = 0.0.0.0")
    has(entry("redis-server", "--port", 6379, "--protected-mode", "no"), "\nport = 6379", "profile = redis")
    (HOME / "redis.conf").write_text("port 6380\nrequirepass x\nmaxmemory 1kb\nmaxclients 5\n")
    has(entry("redis-server", "redis.conf", "--maxclients", 6), "\nport = 6380", "maxmemory = 1024", "max_clients = 6")
    has(entry("--requirepass", "x", CLOCKWISE_PASSWORD="y"), "requirepass = *", "requirepass_file =\n")


@case
def install_deps_lists_the_packages_on_an_unknown_system():
    (HOME / "bin").mkdir()
    (HOME / "bin/fold").symlink_to(shutil.which("fold"))
    has(run("--demo", program=f"{ROOT}/scripts/install-deps", PATH=f"{HOME}/bin"), "liblmdb-dev", "Containerfile")


finish()
