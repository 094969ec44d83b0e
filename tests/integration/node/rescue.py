#!/usr/bin/env python3
"""clockwised --rescue: the way back in for an operator who has access to a node's host."""
import contextlib
import hashlib
import os
import re
import subprocess
import time
from pathlib import Path
from typing import Any

from lib import BUILD, Cluster, Error, Redis, case, equal, eventually, finish
from lib_node import make_nodes

NAME = b"(rescue)\x7f"
cluster = Cluster(nodes=3, workers=2, options=["partitions=8", "databases=2", "requirepass=secret"])
FILE = Path(cluster.run_dir(1), "rescue")
lone, absent = make_nodes(2)


def run(*words: str, status: int = 0, **env: str) -> "subprocess.CompletedProcess[str]":
    inherited = {name: value for name, value in os.environ.items() if name != "RUNTIME_DIRECTORY"}
    done = subprocess.run([os.path.join(BUILD, words[0]), *words[1:]], capture_output=True, text=True, timeout=120,
                          env={**inherited, **env})
    equal(done.returncode, status, done.stdout + done.stderr)
    return done


def issue(*words: str, **env: str) -> str:
    return run("clockwised", "--rescue", *words, status=0, **env).stdout.rstrip("\n")


def rescue() -> str:
    """As in the container image, where the environment names the directory."""
    return issue(RUNTIME_DIRECTORY=cluster.run_dir(1))


def log_in(password: str, port: int = cluster.port(1)) -> Redis:
    client = Redis(port)
    equal(client("AUTH", password), "OK")
    return client


def is_refused(*words: Any, port: int = cluster.port(1)) -> bool:
    with Redis(port) as client:
        client.send("AUTH", *words)
        return str(client.read_inner()).startswith("WRONGPASS")


def expire_in(seconds: float) -> None:
    """time.monotonic() is the node's clock too."""
    text = re.sub(r"expires_us \d+", f"expires_us {int((time.monotonic() + seconds) * 1e6)}", FILE.read_text())
    FILE.write_text(text)


@case
def the_password_has_all_rights_at_every_worker_of_one_node() -> None:
    password = rescue()
    assert re.fullmatch(r"clockwise-rescue-[0-9a-f]{32}", password), password
    equal(FILE.stat().st_mode & 0o777, 0o600)
    assert password not in FILE.read_text() and hashlib.sha256(password.encode()).hexdigest() in FILE.read_text()
    for worker in range(3):
        for words in (["AUTH", password], ["AUTH", "default", password], ["HELLO", 3, "AUTH", "default", password]):
            with Redis(cluster.port(1) + worker) as client:
                client(*words)
                equal(client("ACL", "WHOAMI"), NAME)
    equal(cluster.log(1).count("has logged in with the password of clockwised --rescue"), 9)
    assert password not in cluster.log(1)
    assert is_refused(password, port=cluster.port(2)) and is_refused("other", password) and is_refused(NAME, password)
    assert is_refused(password[:-1]) and is_refused(password + "0")
    with log_in(password) as client:
        client("SELECT", 1)
        equal(client("EVAL", "return redis.call('INCR', KEYS[1])", 1, "n"), 1)


@case
def its_user_is_in_no_list_and_cannot_be_changed() -> None:
    with log_in(rescue()) as client:
        equal(client("ACL", "USERS"), [b"default"])
        equal(client("ACL", "DELUSER", NAME), 0)
        assert isinstance(client.pipeline([("ACL", "SETUSER", NAME, "off")])[0], Error)
        equal(dict(field.split(b"=", 1) for field in client("CLIENT", "INFO").split())[b"user"], NAME)


@case
def it_repairs_a_default_user_that_is_off_or_has_no_rights() -> None:
    password = rescue()
    with log_in(password) as earlier:
        for rules in (["off"], ["-@all"], ["nopass", "-@all"]):
            earlier("ACL", "SETUSER", "default", *rules)
            for words in (["AUTH", password], ["AUTH", "default", password]):
                with cluster.redis(1) as client:
                    client(*words)
                    equal(client("ACL", "WHOAMI"), NAME)
            earlier("ACL", "SETUSER", "default", "reset", "on", ">secret", "~*", "&*", "+@all")
            log_in("secret", cluster.port(2)).close()


@case
def a_password_of_the_default_user_wins() -> None:
    password = rescue()
    with log_in(password) as client:
        client("ACL", "SETUSER", "default", ">" + password)
        with log_in(password) as other:
            equal(other("ACL", "WHOAMI"), b"default")
        client("ACL", "SETUSER", "default", "<" + password)


@case
def a_second_call_replaces_the_password() -> None:
    first, second = rescue(), rescue()
    assert is_refused(first)
    log_in(second).close()


@case
def a_damaged_file_admits_nobody() -> None:
    password = rescue()
    good = FILE.read_text()
    for text in ("", good[:-1], good[:40], good + "more\n", good.replace("sha256", "sha512")):
        FILE.write_text(text)
        assert is_refused(password), text
    FILE.write_text(good)
    expire_in(3600)
    assert is_refused(password)


@case
def each_connection_ends_at_its_own_expiry_even_if_it_is_blocked() -> None:
    worker = cluster.port(1) + 1
    with log_in(password := rescue(), worker) as later:
        def block() -> list[Redis]:
            expire_in(1)
            client = Redis(worker)
            try:
                client.pipeline([("AUTH", password), ("SELECT", 1)])
                if client("ACL", "WHOAMI") == NAME:
                    return [client]
            except (OSError, Error):  # a stall has outlasted the password
                pass
            client.close()
            return []
        with eventually("a login", block)[0] as client:
            with contextlib.suppress(ConnectionError):  # also the end of the connection, unlike a timeout
                client.send("BLPOP", "nothing", 0)
                equal(client.file.read(), b"")
        assert is_refused(password)
        equal(later("ACL", "WHOAMI"), NAME)


@case
def it_needs_no_majority_and_may_force_a_recovery() -> None:
    for k in (2, 3):
        cluster.run("kill", k)
    os.environ["CLOCKWISE_PASSWORD"] = password = rescue()
    try:
        cluster.force_recover(1, wanted=lambda plan: any(group["database"] == 1 for group in plan["groups"]))
    finally:
        del os.environ["CLOCKWISE_PASSWORD"]
    with log_in(password) as client:
        client("SELECT", 1)
        eventually("database 1 serves", lambda: client.pipeline([("SET", "after", 1)]) == ["OK"])


def start_lone() -> None:
    lone.launch()
    lone.logs(" is up on ")


@case
def it_works_before_a_join_and_a_restart_voids_it() -> None:
    lone.configure([absent.seed], cluster="secret = shared\n[security]\nrequirepass = secret")
    start_lone()
    password = issue("-c", lone.conf)
    with log_in(password, lone.port) as client:
        equal([client("ACL", "WHOAMI"), client.info("clockwise")["ring_ready"]], [NAME, "0"])
    lone.crash()
    assert "found no running node" in run("clockwised", "--rescue", "-c", lone.conf, status=1).stderr
    start_lone()
    with lone.connect() as client:
        assert isinstance(client.pipeline([("AUTH", password)])[0], Error)
    lone.stop()


@case
def it_finds_an_instance_of_a_unit_without_the_environment_or_a_valid_configuration() -> None:
    conf, home = Path(lone.conf), Path(lone.home)
    (home / "password").write_text("secret\n")
    conf.write_text(conf.read_text().replace(f"runtime_dir = {lone.run_dir}\n", "")
                    .replace("requirepass = secret", "requirepass_file = password"))
    lone.launch({"RUNTIME_DIRECTORY": f"{home}/clockwise/main", "CREDENTIALS_DIRECTORY": lone.home})
    lone.logs(" is up on ")
    log_in(issue("-c", lone.conf, XDG_RUNTIME_DIR=lone.home), lone.port).close()
    (home / "other.conf").write_text("")
    run("clockwised", "--rescue", "-c", f"{home}/other.conf", status=1, RUNTIME_DIRECTORY=f"{home}/clockwise")
    conf.write_text("this is no configuration\n")
    log_in(issue("-c", lone.conf, XDG_RUNTIME_DIR=lone.home), lone.port).close()


@case
def it_excludes_the_other_modes() -> None:
    for words in (["-t"], ["--moved"], ["--rolled-back"], ["--reload", "1"], ["operand"]):
        run("clockwised", "--rescue", *words, status=2, RUNTIME_DIRECTORY=cluster.run_dir(1))


finish()
