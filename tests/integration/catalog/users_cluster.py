#!/usr/bin/env python3
"""A node that waits to be joined follows the cluster's users. Health and force-recover cover their lost majority."""
import hashlib
import os
import re
import subprocess
from pathlib import Path

from lib import BUILD, PATIENCE_S, Cluster, case, equal, eventually, finish, kill
from lib_catalog import replies

cluster = Cluster(nodes=3, workers=1, spare=1,
                  options=["partitions=8", "databases=1", "request_timeout=60s", "secret=shared"])
COPY = Path(cluster.run_dir(4), "cluster-users")


def clockwise(k, *words):
    done = subprocess.run([os.path.join(BUILD, "clockwise"), "-p", str(cluster.port(k)), *words],
                          capture_output=True, text=True, timeout=2 * PATIENCE_S)
    return done.returncode, done.stdout


def set_user(k, name, *rules):
    equal(replies(cluster.port(k), 0, ("ACL", "SETUSER", name, *rules)), ["OK"])


def copy_number():
    return cluster.dump(4, "ring")["ring"]["users_copy"]


def await_copy(password):
    line = rf"^\d+ user app on #{hashlib.sha256(password.encode()).hexdigest()} "
    eventually("node 4 has the password", lambda: copy_number() > 1 and re.search(line, COPY.read_text(), re.M))


@case
def wait_returns_once_the_changes_have_an_order():
    equal(clockwise(1, "wait", "--timeout", str(PATIENCE_S))[0], 0)
    catalog = cluster.admin(1, "status")["catalog"]
    equal([catalog["era"], sorted(catalog["voters"]), catalog["blocked"]], [1, ["node1", "node2", "node3"], False])
    assert "users and function libraries: era 1" in cluster.clockwise(1, "status")[1]
    assert cluster.clockwise(1, "force-recover")[0] != 0


@case
def a_waiting_node_fetches_several_pages_without_the_deleted_users():
    set_user(1, "app", "on", ">first", "+ping")
    for name in ("gone", "large1", "large2", "large3", "large4", "large5"):
        set_user(1, name, *(f"~{i:0200}" for i in range(200)))
    equal(replies(cluster.port(1), 0, ("ACL", "DELUSER", "gone")), [1])
    cluster.run("add", "--no-wait")
    eventually("node 4 is up", lambda: cluster.starts(4))
    await_copy("first")
    eventually("the copy has the last change", lambda: " user gone " not in COPY.read_text())
    equal([COPY.read_text().count(" user large"), COPY.stat().st_mode & 0o777], [5, 0o600])


@case
def each_reload_of_a_waiting_node_fails_until_its_edit_is_undone():
    eventually("its worker uses the copy", lambda: replies(cluster.port(4), 0, ("AUTH", "app", "first")) == ["OK"])
    conf = Path(cluster.dir, "4", "node.conf")
    text, edit = conf.read_text(), "[security]\nrequirepass = new\n"
    for tail in (edit, edit, ""):
        conf.write_text(text + tail)
        done = subprocess.run([os.path.join(BUILD, "clockwised"), "--reload", str(cluster.supervisor(4))],
                              capture_output=True, text=True, timeout=PATIENCE_S)
        equal((done.returncode, "has not joined" in done.stderr), (1, True) if tail else (0, False), done.stderr)


@case
def the_copy_follows_changes_without_one_member_and_outlives_gossipd():
    cluster.run("kill", 3)
    before = copy_number()
    set_user(2, "app", "resetpass", ">second")
    await_copy("second")
    eventually("the number changes", lambda: copy_number() != before)
    cluster.run("kill", 1)
    cluster.run("kill", 2)
    gossipd = cluster.children(4)["gossipd"]
    kill(gossipd)
    eventually("node 4 says so", lambda: "this node cannot reach the cluster" in clockwise(4, "health")[1])
    await_copy("second")


@case
def a_copy_from_an_earlier_run_does_not_count():
    cluster.run("kill", 4)
    starts = cluster.starts(4)
    cluster.run("start", 4, "--no-wait")
    eventually("node 4 is up", lambda: cluster.starts(4) > starts)
    eventually("no copy is pending", lambda: copy_number() == 0)
    assert not COPY.exists()


@case
def a_lone_member_reports_its_users_and_recovers_them():
    cluster.run("start", 2)
    eventually("health says so", lambda: "users and function libraries cannot be changed" in clockwise(2, "health")[1])
    assert "this node's users were last confirmed" in clockwise(2, "health")[1]
    plan = cluster.recovery_plan(2, wanted=lambda p: sorted(p["catalog"]["missing"]) == ["node1", "node3"])
    equal([plan["groups"], plan["catalog"]["era"]], [[], 2])
    assert cluster.clockwise(2, "force-recover", "commit", "1")[0] != 0
    status, text = cluster.clockwise(2, "force-recover", "commit", plan["plan"])
    assert ("recovered users and function libraries in era 2" if status == 0 else "not yet confirmed") in text, text
    eventually("era 2 begins", lambda: cluster.admin(2, "status")["catalog"]["era"] == 2)
    set_user(2, "app", "resetpass", ">third")
    await_copy("third")


finish()
