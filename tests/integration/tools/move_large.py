#!/usr/bin/env python3
"""clockwise import, export and --verify with large collections of the available database 0."""
import os
import threading

from lib import Cluster, Redis, case, equal, finish
from lib_move import FAR, FILES, MIB, Proxy, contents, fill, launch, loaded, once_each, outcome, same, server, url

OPTIONS = ["n=1", "r=1", "w=1", "partitions=8", "databases=1", "allow_flush=yes"]
cluster = Cluster(nodes=1, workers=1, options=OPTIONS)
PATH, EXPORTED = (os.path.join(FILES.name, name) for name in ("dump.rdb", "exported.rdb"))


def tool(status, words, *expected, port=cluster.port(1)):
    outcome(launch(port, *words), status, *expected)


with server("--dir", FILES.name) as PORT, Redis(PORT) as source, cluster.redis(1) as target:
    fill(source, [("SADD", "many", *range(70000)), ("PEXPIREAT", "many", FAR),
                  ("ZADD", "wider", *(word for i in range(2500) for word in (i / 7, b"%04000d" % i))),
                  ("HSET", "wide", *(word for i in range(10) for word in (i, b"v" * MIB))),
                  ("SADD", "heavy", *(b"%01500d" % i for i in range(1500))), ("SAVE",)])
    want = contents(source)

    @case
    def large_collections_come_from_a_server_and_a_file():
        for origin in (url(PORT), PATH):
            fill(target, [("SET", key, "old") for key in want])
            tool(0, ["import", origin, "--replace"], "imported 4 keys")
            tool(0, ["import", origin, "--verify"], "compared 4 keys")

    @case
    def they_go_to_a_server_and_a_file():
        tool(0, ["export", url(PORT, 1), "--db", 0], "exported 4 keys")
        tool(0, ["export", EXPORTED], "exported 4 keys")
        source("SELECT", 1)
        same(contents(source), want)
        with loaded(EXPORTED) as r:
            same(contents(r), want)
        target("SREM", "many", 69999)
        tool(1, ["import", PATH, "--verify", "--match", "many"], '"many": the values differ')

    def at_first(marker, action):
        """A proxy that runs the action before it passes on the first request with the marker."""
        actions = [action]
        return Proxy(cluster.port(1), lambda data: actions.pop()() if marker in data and actions else None)

    @case
    def the_part_that_a_killed_import_leaves_expires():
        for origin in (url(PORT), PATH):
            target("DEL", "wider")
            reached = threading.Event()
            with at_first(b"PERSIST", lambda: reached.set() or threading.Event().wait()) as proxy:
                process = launch(proxy.port, "import", origin, "--match", "wider", "--allow-writes")
                assert reached.wait(240)
                process.kill()
                process.communicate()
            assert 0 < (ttl := target("PTTL", "wider")) <= 3600000, ttl
            tool(1, ["import", origin, "--match", "wider"], "--replace overwrites it")
            tool(0, ["import", origin, "--match", "wider", "--replace"], "imported 1 key ")
            equal([target("ZCARD", "wider"), target("PTTL", "wider")], [2500, -1])

    @case
    def a_partial_key_that_has_expired_is_started_again():
        def expire():
            equal(target("PEXPIREAT", "wider", 1), 1)
        for marker in b"\r\nXX\r\n", b"PERSIST":
            with at_first(marker, expire) as proxy:
                tool(0, ["import", url(PORT), "--match", "wider", "--replace", "--allow-writes"], port=proxy.port)
            equal([target("ZCARD", "wider"), target("PTTL", "wider")], [2500, -1])

    @case
    def a_partial_key_is_started_again_or_deleted():
        target("DEL", "wider")
        markers = [b"PERSIST"]
        with Proxy(cluster.port(1), once_each(markers, Proxy.CUT)) as proxy:
            tool(0, ["import", PATH, "--match", "wider"], "imported 1 key ", port=proxy.port)
        equal((markers, target("ZCARD", "wider")), ([], 2500))
        target("ACL", "SETUSER", "narrow", "on", ">pw", "~*", "+@all", "-persist")
        tool(1, ["--user", "narrow", "-a", "pw", "import", PATH, "--match", "wider", "--replace"], 'not moved: "wider"')
        equal(target("EXISTS", "wider"), 0)


finish()
