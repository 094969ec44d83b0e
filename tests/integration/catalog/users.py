#!/usr/bin/env python3
"""Users belong to the cluster, and the edit of a file takes effect once."""
import contextlib
import os
import re
import subprocess
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from lib import BUILD, Cluster, Redis, case, equal, eventually, finish, kill
from lib_catalog import await_workers, plain, replies

FOLDER = tempfile.TemporaryDirectory()
FILES = {k: Path(FOLDER.name, str(k)) for k in (1, 2, 3, 4)}
for file in FILES.values():
    file.write_text("user app on >old +ping\nuser gone on >old +ping\nuser root on >root ~* +@all\n")
cluster = Cluster(nodes=3, workers=2, spare=1,
                  options=["partitions=8", "databases=1", "request_timeout=60s", f"aclfile={FOLDER.name}/{{k}}"])
NODES = (1, 2, 3)


def admin(k, *words, worker=1):
    return replies(cluster.port(k) + 1 + worker, 0, ("AUTH", "root", "root"), words)[1]


def accepts(port, user, password):
    with Redis(port) as r:
        return plain(r.pipeline([("AUTH", user, password)])) == ["OK"]


def try_old_password(port):
    with contextlib.suppress(ConnectionRefusedError):
        return [accepts(port, "app", "old")]


def await_password(nodes, user, new, old):
    await_workers(cluster, nodes, lambda port: accepts(port, user, new) and not accepts(port, user, old))


def reload(k, status=0):
    done = subprocess.run([os.path.join(BUILD, "clockwised"), "--reload", str(cluster.supervisor(k))],
                          capture_output=True, text=True, timeout=100)
    equal(done.returncode, status, done.stderr)
    return done.stderr


def restart(k, requirepass=None):
    cluster.run("kill", k)
    if requirepass:
        conf = Path(cluster.dir, "cluster.json")
        conf.write_text(re.sub('"databases=1"(, "requirepass=[a-z]*")?', f'"databases=1", "requirepass={requirepass}"',
                               conf.read_text()))
    cluster.run("start", k)


def check_first_change(nodes):
    await_password(nodes, "app", "first secret", "old")
    await_workers(cluster, nodes, lambda port: not accepts(port, "gone", "old"))


@case
def a_change_reaches_all_nodes_and_closes_only_a_deleted_users_connections():
    equal(admin(1, "ACL", "DELUSER", "nobody"), 0)
    cluster.await_connected()
    cluster.run("kill", 3)
    with Redis(cluster.port(2) + 2) as stays, Redis(cluster.port(2) + 2) as goes:
        equal([stays("AUTH", "app", "old"), goes("AUTH", "gone", "old")], ["OK", "OK"])
        equal(admin(1, "ACL", "SETUSER", "app", "resetpass", ">first secret"), "OK")
        equal(admin(1, "ACL", "DELUSER", "gone", "nobody"), 1)
        check_first_change((1, 2))
        equal([goes.sock.recv(1), stays("PING")], [b"", "PONG"])
    assert b"first secret" not in Path(cluster.data_dir(1), "catalog").read_bytes()


@case
def a_lone_node_applies_its_stored_users_before_its_first_client():
    cluster.run("kill", 2)
    cluster.run("kill", 1)
    cluster.run("start", 1, "--no-wait")
    for port in (cluster.port(1) + 2, cluster.port(1) + 1):
        equal(eventually("a reply", lambda port=port: try_old_password(port)), [False])
    for k in (3, 2):
        cluster.run("start", k)
    check_first_change(NODES)


@case
def neither_a_reload_nor_a_new_node_brings_an_old_file_back():
    FILES[2].write_text(FILES[2].read_text() + "user extra on >extra\n")
    reload(2)
    cluster.run("add")
    eventually("node4 is staged", lambda: cluster.clockwise(1, "join", "node4")[0] == 0)
    cluster.admin(1, "commit", eventually("a plan", lambda: cluster.admin(1, "plan")["plan"]))
    await_password((4, *NODES), "extra", "extra", "")
    check_first_change((4, *NODES))


@case
def an_edit_of_one_file_is_a_change():
    FILES[2].write_text(FILES[2].read_text().replace("app on >old", "app on >edited").replace("user extra", "#"))
    reload(2)
    await_password(NODES, "app", "edited", "first secret")
    await_workers(cluster, NODES, lambda port: not accepts(port, "extra", "extra"))


@case
def acl_save_is_no_edit_but_acl_load_applies_the_whole_file():
    equal([admin(1, "ACL", "SAVE"), admin(1, "ACL", "SETUSER", "app", "resetpass", ">unsaved")], ["OK", "OK"])
    await_password(NODES, "app", "unsaved", "edited")
    restart(1)
    await_password(NODES, "app", "unsaved", "edited")
    equal(admin(1, "ACL", "LOAD"), "OK")
    await_password(NODES, "app", "edited", "unsaved")


@case
def an_edit_takes_effect_once_however_late_another_node_reads_it():
    for k in (2, 3):
        FILES[k].write_text("user app on >leaked +ping\nuser late on >late\nuser root on >root ~* +@all\n")
    reload(2)
    await_password(NODES, "app", "leaked", "edited")
    equal([admin(1, "ACL", "SETUSER", "app", "resetpass", ">latest"), admin(1, "ACL", "DELUSER", "late")], ["OK", 1])
    restart(3)
    eventually("node 3 skips it", lambda: "the edit of user late in this node's files is skipped" in cluster.log(3))
    await_password(NODES, "app", "latest", "leaked")
    await_workers(cluster, NODES, lambda port: not accepts(port, "late", "late"))


@case
def a_conflict_fails_each_reload_until_the_printed_command_has_run():
    before = FILES[1].read_text()
    FILES[1].write_text(before + "user shop on >shop ~* db=0 +@read -@dangerous (~a +del)\n")
    reload(1)
    equal(admin(2, "ACL", "SETUSER", "shop", "+ping"), "OK")
    FILES[1].write_text(before + "user shop on >shop ~k +@read +@write -@dangerous\n")
    for _ in range(2):
        text = reload(1, status=1)
    eventually("health names it", lambda: cluster.admin(1, "status")["catalog"]["refused"] == "shop")
    equal(admin(1, "ACL", "GETUSER", "shop")[5], b"-@all +@read -@dangerous +ping")
    equal(admin(1, *text.split('"')[1].split()), "OK")
    reload(1)
    equal(admin(1, "ACL", "GETUSER", "shop")[5], b"-@all +@read +@write -@dangerous")


@case
def a_damaged_file_changes_nothing_even_if_worker_0_restarts():
    good, before = FILES[2].read_text(), admin(2, "ACL", "LIST")
    FILES[2].write_text("user app on >damaged +nonsense\n")
    kill(cluster.children(2)["worker-0"])
    eventually("it says so", lambda: "the present users stay in force" in cluster.log(2))
    equal([admin(2, "ACL", "LOAD"), admin(2, "ACL", "LIST", worker=0), admin(1, "ACL", "LIST")],
          ["ERR", before, before])
    FILES[2].write_text(good)


@case
def concurrent_changes_on_all_nodes_end_as_on_one_server():
    def load(i):
        code = f"#!lua name=lib\nredis.register_function('f', function() return {i} end)"
        return replies(cluster.port(1 + i), 0, ("AUTH", "root", "root"), ("FUNCTION", "LOAD", code))[1]
    cluster.await_connected(4)
    with ThreadPoolExecutor(6) as pool:
        added = pool.map(lambda i: admin(1 + i % 3, "ACL", "SETUSER", "busy", f"~{i}", worker=i % 2), range(60))
        equal(set(added), {"OK"})
        equal(admin(1, "ACL", "GETUSER", "busy")[7].count(b"~"), 60)
        equal(sorted(pool.map(lambda k: admin(k, "ACL", "DELUSER", "busy"), NODES)), [0, 0, 1])
        equal(sorted(map(str, pool.map(load, range(3)))), ["ERR", "ERR", "b'lib'"])


@case
def of_two_administrators_who_delete_each_other_one_remains():
    for name in "ab":
        equal(admin(1, "ACL", "SETUSER", name, "on", ">word", "+acl"), "OK")
    await_workers(cluster, NODES, lambda port: accepts(port, "b", "word"))
    with cluster.redis(1) as a, cluster.redis(2) as b:
        equal([a("AUTH", "a", "word"), b("AUTH", "b", "word")], ["OK", "OK"])
        a.send("ACL", "DELUSER", "b")
        with contextlib.suppress(OSError):
            b.send("ACL", "DELUSER", "a")
        for r in (a, b):
            with contextlib.suppress(OSError):
                r.sock.recv(1)
    equal(admin(3, "ACL", "DELUSER", "a", "b"), 1)


@case
def config_set_changes_the_password_of_all_nodes_for_good():
    equal(admin(1, "CONFIG", "SET", "requirepass", "one", "maxclients", 500), "OK")
    await_password(NODES, "default", "one", "")
    equal(admin(2, "CONFIG", "SET", "requirepass", "two"), "OK")
    reload(2)
    await_password(NODES, "default", "two", "one")


@case
def a_new_requirepass_changes_only_the_password():
    equal(admin(1, "ACL", "SETUSER", "default", "-flushdb"), "OK")
    restart(2, "three")
    await_password(NODES, "default", "three", "two")
    equal(admin(3, "ACL", "GETUSER", "default")[5], b"+@all -flushdb")


@case
def a_restart_with_a_new_requirepass_ends_a_lockout():
    equal([admin(3, "ACL", "SETUSER", "default", "reset"), admin(3, "ACL", "DELUSER", "root")], ["OK", 1])
    await_workers(cluster, NODES, lambda port: not accepts(port, "root", "root"))
    restart(3, "rescue")
    await_password(NODES, "default", "rescue", "three")
    equal(replies(cluster.port(1), 0, ("AUTH", "rescue"), ("ACL", "SETUSER", "root")), ["OK", "OK"])


finish()
