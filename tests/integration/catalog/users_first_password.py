#!/usr/bin/env python3
"""A starting node on loopback demands the password of its files until it has fetched the cluster's users."""
from pathlib import Path

from lib import Error, case, equal, eventually, finish
from lib_node import make_nodes, stop_all

db1, db2, db3 = nodes = make_nodes(3)
SEEDS = [node.seed for node in nodes]
ACLFILE = Path(db1.home, "users")


def start(node, security=""):
    node.start(SEEDS, cluster=f"databases = 1\nsecret = shared\n[security]\n{security}")


def ask(node, *commands):
    """The replies. An error is its prefix."""
    with node.connect() as r:
        return [str(reply).split()[0] if isinstance(reply, Error) else reply for reply in r.pipeline(commands)]


def set_default(login, *rules):
    eventually("the change", lambda: ask(db1, *login, ("ACL", "SETUSER", "default", *rules))[-1] == "OK")


@case
def a_node_that_reaches_nobody_demands_the_password_and_grants_no_withdrawn_right():
    for node in nodes:
        start(node)
    set_default((), "-echo")
    stop_all(nodes)
    ACLFILE.write_text("user default on >first ~* &* +@all\n")
    for security in ("requirepass = first", f"aclfile = {ACLFILE}"):
        start(db1, security)
        equal(ask(db1, ("PING",), ("AUTH", "first"), ("ACL", "WHOAMI"), ("ECHO", 1)),
              ["NOAUTH", "OK", b"default", "NOPERM"])
        db1.stop()


@case
def the_password_holds_while_the_majority_returns_and_takes_the_edit():
    start(db1, "requirepass = first")
    for node in (db2, db3):
        start(node)

    def has_spread():
        equal(ask(db1, ("PING",)), ["NOAUTH"])
        return ask(db2, ("PING",)) == ["NOAUTH"]
    eventually("the password reaches db2", has_spread)


@case
def a_password_that_a_command_has_removed_is_demanded_only_until_the_users_are_fetched():
    set_default([("AUTH", "first")], "nopass")
    stop_all(nodes)
    start(db1, "requirepass = first")
    equal(ask(db1, ("ACL", "WHOAMI")), ["NOAUTH"])
    start(db2)
    eventually("db1 follows the cluster", lambda: ask(db1, ("ACL", "WHOAMI")) == [b"default"])


finish()
