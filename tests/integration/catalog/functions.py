#!/usr/bin/env python3
"""A library is known in every database, shard and node. scripts/redis-units checks most replies."""
from lib import Cluster, case, equal, eventually, finish
from lib_backup import call, connect, path, run, tool
from lib_catalog import OPTIONS, await_workers, replies

cluster = Cluster(nodes=3, workers=2, options=[*OPTIONS, "request_timeout=60s"])
NODES = (1, 2, 3)
PORT = cluster.port(1) + 2
FLUSH, DUMP, FCALL = ("FUNCTION", "FLUSH"), ("FUNCTION", "DUMP"), ("FCALL", "f", 0)
# From Valkey 9.1, with compression: a library whose function returns "a" * 40.
VALKEY_PAYLOAD = bytes.fromhex(
    "f5c3404c40721f23216c7561206e616d653d76616c6b65790a72656469732e72656769737465720d5f66756e6374696f6e282766272ce0"
    "000c0d6b2c61292072657475726e202761e01e00052720656e642950002a3a12a3918a9cd8")
call(PORT, 1, "SET", "key", 1)
cluster.shard(2, 4)


def load(body, library="lib", function="f", flags="", before=""):
    return ("FUNCTION", "LOAD", "REPLACE",
            f"#!lua name={library}\n{before} server.register_function{{flags={{{flags}}}, "
            f"function_name='{function}', callback=function(keys, args) {body} end}}")


def refused(error, *words, port=PORT):
    reply = str(call(port, 1, *words))
    assert error in reply, reply


def converges(want):
    await_workers(cluster, NODES, lambda port: replies(port, 2, FCALL) == [want])


@case
def a_call_after_a_replacement_runs_the_new_code():
    for version, k in enumerate(NODES):
        new = load(f"for _, k in ipairs(keys) do server.call('SET', k, args[1]) end return {version}",
                   before=f"--[[{'x' * 200000 * version}]]")
        equal(replies(cluster.port(k) + 2, version, new), [b"lib"])
        for database in (1, 2):
            calls = [*(("FCALL", "F", 1, key, "one") for key in "abc"), ("FCALL", "f", 3, *"abc", k), ("GET", "c")]
            equal(run(cluster.port(k) + 2, database, calls), [version] * 4 + [b"%d" % k])
        converges(version)


@case
def pipelines_and_transactions_keep_their_order():
    steps = [(FLUSH, "OK"), (FCALL, "ERR"), (load("return 1"), b"lib"), (FCALL, 1), (load("return +"), "ERR"),
             (load("return 2"), b"lib"), (FCALL, 2), (("FUNCTION", "DELETE", "lib"), "OK"), (FCALL, "ERR"),
             (load("return 3"), b"lib")]
    for database in (1, 2):
        equal(replies(PORT, database, *(step[0] for step in steps)), [step[1] for step in steps])
        equal(replies(PORT, database, ("MULTI",), FCALL, load("+"), load("return 4"), ("EXEC",), FCALL)[-2:],
              [[3, "ERR", b"lib"], 4])
        equal(replies(PORT, database, ("MULTI",), load("return 5"), FCALL, ("EXEC",), FCALL)[2:],
              ["ERR", "EXECABORT", 4])


@case
def bad_input_changes_nothing():
    before = call(PORT, 0, *DUMP)
    for error, code in (("LOAD timeout", "while true do end"), ("global variable 'call'", "redis.call('PING')"),
                        ("script_memory", "local s = ('x'):rep(2^31)"), ("readonly table", "x = 1"),
                        ("in the library", "redis.register_function('f', function() end)")):
        refused(error, *load("", before=code))
    refused("Function F already exists", *load("", "other", "F"))
    refused("1024 bytes", *load("", function="f" * 1025))
    for name in ('"other', "it's"):
        refused("Invalid library metadata", *load("", name, "g"))
    refused("unknown flag", *load("", flags="'fast'"))
    refused("Library lib already exists", "FUNCTION", "RESTORE", before, port=cluster.port(1))
    refused("checksum", "FUNCTION", "RESTORE", before[1:], "FLUSH")
    for error, tail in (("not a function", b"\0"), ("metadata", b"\xf5\1x"), ("payload", b"\xf5\2x")):
        refused(error, "FUNCTION", "RESTORE", VALKEY_PAYLOAD[:-10] + tail + b"\x0a" + bytes(9), "FLUSH")
    equal(call(PORT, 0, *DUMP), before)


@case
def a_cluster_client_may_send_a_change_to_every_master():
    create, delete = ("FUNCTION", "LOAD", load("return 6")[-1]), ("FUNCTION", "DELETE", "lib")
    restore = ("FUNCTION", "RESTORE", call(PORT, 0, *DUMP))
    front = cluster.port(1)
    for change, reply in ((delete, "OK"), (create, b"lib"), (delete, "OK"), (restore, "OK")):
        for k in NODES:
            for worker in (1, 2):
                equal(replies(cluster.port(k) + worker, 0, change), [reply])
        # redis-cli --cluster call takes the front port for one of the masters.
        equal(replies(front, 0, change, ("CLUSTER", "NODES"), change)[::2], ["ERR", reply])
    refused("Library 'lib' already exists", *create)
    refused("Library not found", "FUNCTION", "DELETE", "misspelt")


@case
def a_function_has_its_flags_and_the_rights_of_its_caller():
    call(PORT, 0, *load("return redis.call(unpack(args))", flags="'no-writes'"))
    refused("read-only scripts", *FCALL, "DEL", "key")
    equal(call(PORT, 1, "FCALL_RO", "f", 0, "GET", "key"), b"1")
    for rules, allowed in (("~a* +@all", False), ("~* db=1 +@all +function", False), ("~* +@write +@scripting", False),
                           ("~* +@read +fcall (~a* +function)", False), ("~* +@scripting +function", True)):
        got = replies(PORT, 1, ("ACL", "SETUSER", "u", "reset", "on", ">p", *rules.split()), ("AUTH", "u", "p"),
                      (*FCALL, "GET", "key"), load("return KEYS"))
        equal(got[2:], [b"1" if "db=" in rules or "@read" in rules else "ERR", b"lib" if allowed else "NOPERM"], rules)
    refused("write flag", "FCALL_RO", "f", 0)
    call(PORT, 1, "EVAL", "return 1", 1, "secret")
    refused("global variable 'KEYS'", *FCALL)


@case
def not_even_a_large_library_is_loaded_for_each_call():
    for size in (1, 5 << 20):
        call(PORT, 0, *load("calls = calls + 1 return big and calls",
                            before=f"local calls, big = 0, ('x'):rep({size})"))
        eventually("its variables last", lambda: call(PORT, 1, *FCALL) > 3)


@case
def function_kill_undoes_a_function_and_spares_scripts():
    body = "redis.call('DEL', 'key') while true do end"
    call(PORT, 0, *load(body))
    with connect(PORT, 1) as busy:
        busy.send(*FCALL, "secret")
        for k in NODES:
            running = eventually("it runs", lambda k=k: call(cluster.port(k), 1, "FUNCTION", "STATS")[1])
            equal(running[:5], [b"name", b"f", b"command", [b"fcall", b"f"], b"duration_ms"])
        eventually("it is killed", lambda: replies(cluster.port(2), 1, ("FUNCTION", "KILL")) == ["OK"])
        assert "FUNCTION KILL" in str(busy.read_inner())
        busy.send("EVAL", body, 0)
        eventually("it is killed",
                   lambda: "OK" in replies(cluster.port(3), 1, ("FUNCTION", "KILL"), ("SCRIPT", "KILL")))
        assert "SCRIPT KILL" in str(busy.read_inner())
    equal(call(PORT, 1, "GET", "key"), b"1")


@case
def payloads_and_backups_bring_libraries_back():
    equal(replies(PORT, 1, ("FUNCTION", "RESTORE", VALKEY_PAYLOAD, "FLUSH"), FCALL), ["OK", b"a" * 40])
    dump = call(PORT, 0, *DUMP)
    tool(PORT, "backup", path("all"))
    equal(replies(PORT, 0, FLUSH, load("return 0")), ["OK", b"lib"])
    tool(PORT, "restore", "--replace", path("all"))
    converges(b"a" * 40)
    equal(replies(PORT, 0, FLUSH, ("FUNCTION", "RESTORE", dump), DUMP), ["OK", "OK", dump])


@case
def a_node_that_was_down_brings_no_deleted_library_back():
    cluster.run("kill", 3)
    equal(replies(PORT, 0, FLUSH, load("return 7")), ["OK", b"lib"])
    dump = call(PORT, 0, *DUMP)
    for verb, k in (("kill", 1), ("kill", 2), ("start", 3), ("start", 1), ("start", 2)):
        cluster.run(verb, k)
    await_workers(cluster, NODES, lambda port: replies(port, 0, DUMP) == [dump])
    converges(7)


finish()
