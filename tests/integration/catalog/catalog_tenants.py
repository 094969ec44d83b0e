#!/usr/bin/env python3
"""The scripts of one database cannot stop SCRIPT LOAD in another."""
import os

from lib import Cluster, case, equal, eventually, finish
from lib_catalog import OPTIONS, Script, replies

cluster = Cluster(nodes=2, workers=2, options=OPTIONS)
FLUSH = ("SCRIPT", "FLUSH")
MIB = (1 << 20) - 1024  # of padding, so that a script counts as just under 1 MiB
for number in (1, 2):
    rules = ("on", ">secret", "~*", "+@all", f"db={number}")
    equal(replies(cluster.port(1), 0, ("ACL", "SETUSER", f"app{number}", *rules)), ["OK"])


def tenant(number, *commands, node=1, database=None):
    login = ("AUTH", f"app{number}", "secret")
    return replies(cluster.port(node), number if database is None else database, login, *commands)[1:]


def loads(number, count, **where):
    """How many of so many new scripts are accepted."""
    got = tenant(number, *(Script(MIB).load for _ in range(count)), **where)
    assert all(reply == "OOM" or isinstance(reply, bytes) for reply in got), got
    return count - got.count("OOM")


@case
def a_tenant_that_never_flushes_leaves_the_others_their_shares():
    equal(loads(1, 32) + loads(1, 33, database=0), 64)
    equal(loads(2, 5, node=2), 4)


@case
def a_tenant_frees_its_own_scripts_after_a_restart_and_no_others():
    shared = Script()
    equal(tenant(2, FLUSH, shared.load) + tenant(1, FLUSH, shared.load), ["OK", shared.sha] * 2)
    equal(loads(1, 40), 40)
    for k in (1, 2):
        cluster.run("stop", k)
    for k in (1, 2):
        cluster.run("start", k)
    cluster.await_connected()
    equal(tenant(1, FLUSH, node=2), ["OK"])
    equal(loads(1, 30), 30)
    equal(tenant(2, shared.exists), [[1]])


@case
def the_file_has_the_loaders():
    equal(replies(cluster.port(1), 0, FLUSH), ["OK"])
    script = Script()
    equal(tenant(1, script.load), [script.sha])

    def has_loaders():
        """A record of loaders ends with the script's `loaded` as a varint, before the record of the script."""
        with open(os.path.join(cluster.data_dir(1), "catalog"), "rb") as file:
            content = file.read()
        at = content.rindex(bytes.fromhex(script.sha.decode()))
        loaded = int.from_bytes(content[at + 28:at + 36], "little")
        varint = bytes(loaded >> shift & 127 | (128 if loaded >> shift + 7 else 0)
                       for shift in range(0, loaded.bit_length(), 7))
        return content[:at - 1].endswith(b"\x06\x02" + varint)

    eventually("the file has the loaders", has_loaders)


finish()
