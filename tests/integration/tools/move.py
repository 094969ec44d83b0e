#!/usr/bin/env python3
"""clockwise import and export against real servers: every type, large keys, refusals and failures.

REDIS_SERVERS may list other redis-server or valkey-server programs, separated by colons. The round trips
then run against each of them too."""
import os
import re
import signal
import subprocess

from lib import ROOT, Cluster, Redis, case, equal, eventually, finish, free_base
from lib_move import (BINARY, FAR, FILES, MIB, PROGRAMS, Proxy, contents, database, every_type, fill, knows, launch,
                      library, once_each, outcome, same, server, url)

cluster = Cluster(nodes=1, workers=2, options=["n=1", "r=1", "w=1", "partitions=8", "allow_flush=yes",
                                               'prefix "strict:".mergeable_types=no'])


def ours(number):
    """A database of the node, once it serves."""
    r = database(cluster.port(1), number)
    eventually("the database serves", lambda: r.pipeline([("GET", "absent")]) == [None])
    return r


def start(*words, **options):
    return launch(cluster.port(1), *words, **options)


def tool(status, words, *expected, **options):
    return outcome(start(*words, **options), status, *expected)


def round_trip(program):
    with server(program=program) as port, database(port, 2) as source, database(port, 3) as back, ours(1) as target:
        modern = not source.info("server")["redis_version"].startswith("6.")
        target("FLUSHDB")
        fill(source, every_type())
        if knows(source, "HPEXPIREAT"):
            fill(source,
                 [("HPEXPIREAT", "long hash", FAR, "FIELDS", 1, "f700"), ("HPEXPIREAT", "hash", FAR, "FIELDS", 1, "")])
        want = contents(source, modern)
        tool(0, ["import", url(port, 2), "--db", 1], f"imported {len(want):,} keys", "; 0 not moved", "stream: 5")
        same(contents(target, modern), want)
        tool(0, ["export", url(port, 3), "--db", 1], f"exported {len(want):,} keys")
        same(contents(back, modern), want)
        tool(0, ["import", url(port, 2), "--db", 1, "--verify"], f"compared {len(want):,} keys", "0 differ")
        if knows(source, "HPEXPIREAT"):
            again = ["import", url(port, 2, "narrow:pw@"), "--db", 1, "--replace", "--match", "long h*"]
            source("ACL", "SETUSER", "narrow", "on", ">pw", "~long*", "+@read", "+select")
            for command in ("hpexpiretime", "hpttl", "hexpiretime", "httl"):
                tool(0, again)
                assert abs(target("HPEXPIRETIME", "long hash", "FIELDS", 1, "f700")[0] - FAR) < 600000, command
                source("ACL", "SETUSER", "narrow", "-" + command)
            tool(1, again, "the source's user needs +hpttl")


@case
def every_type_survives_an_import_and_an_export():
    for program in PROGRAMS:
        print(f"# {program}")
        round_trip(program)


def at_every_boundary():
    """Each value has an element at which a length or an integer changes its encoding, and others around it."""
    sizes = [0, 1, 62, 63, 64, 65, *range(124, 129), *range(249, 256), 4095, 4096, *range(16377, 16380), 16383, 16384,
             65535, 65536, *range(2097145, 2097148)]
    integers = [sign * 2 ** bits + step for bits in (7, 12, 15, 23, 31, 63) for sign in (1, -1) for step in (-1, 0)]
    for name, element in [*((f"size {n}", b"x" * n) for n in sizes), *((n, n) for n in [-1, 0, 12, 13, *integers])]:
        yield from [("SET", f"string {name}", element), ("RPUSH", f"list {name}", "a", element, "b", 0),
                    ("HSET", f"hash {name}", "a", element, "b", "c"), ("SADD", f"set {name}", 1, element, 2),
                    ("ZADD", f"zset {name}", 1, element, 2.5, "b"), ("XADD", f"stream {name}", "1-1", "f", element),
                    ("XADD", f"stream {name}", "1-2", "f", "v")]
    for count in (65534, 65536):
        yield ("RPUSH", f"list of {count}", *[7] * count)


def restore_all(source, target, keys):
    target("FLUSHDB")
    dumps = source.pipeline([("DUMP", key) for key in keys], window=20)
    fill(target, [("RESTORE", key, 0, dump) for key, dump in zip(keys, dumps)])


@case
def dump_and_restore_agree_with_the_servers_at_every_boundary_of_the_encodings():
    for program in PROGRAMS:
        with server(program=program) as port, database(port, 0) as source, database(port, 1) as back, ours(1) as node:
            modern = not source.info("server")["redis_version"].startswith("6.")
            fill(source, [("CONFIG", "SET", "list-max-ziplist-size", -5),
                          ("CONFIG", "SET", "sanitize-dump-payload", "yes"),
                          *(("CONFIG", "SET", f"{kind}-max-ziplist-value", 4 * MIB) for kind in ("hash", "zset"))])
            source.pipeline([("CONFIG", "SET", "set-max-listpack-value", 4 * MIB)])  # since Redis 7.2
            fill(source, list(at_every_boundary()))
            want = contents(source, modern)
            restore_all(source, node, list(want))
            same(contents(node, modern), want)
            # DUMP writes streams as Redis 7.0 does. Older servers read none, and newer ones not these two.
            if not source.info("server")["redis_version"].startswith("7.0."):
                unreadable = rb"stream size (16378|2097146)" if modern else rb"stream"
                want = {key: value for key, value in want.items() if not re.match(unreadable, key)}
            restore_all(node, back, list(want))
            same(contents(back, modern), want)
            node("FLUSHDB")


with server() as PORT:
    def redis(number):
        return database(PORT, number)

    @case
    def database_0_takes_and_returns_its_mergeable_types():
        with redis(10) as source, ours(0) as target, redis(11) as back:
            fill(source, [words for words in every_type()
                          if words[0] in ("HSET", "SADD", "ZADD", "GEOADD", "PEXPIREAT")])
            fill(source, [("SET", "counter", 10), ("SADD", "", ""), ("PEXPIREAT", "long zset", FAR),
                          ("SADD", "longest set", *range(65536))])
            fill(target, [("SET", "hash", "old"), ("SADD", "long set", "old"), ("PEXPIREAT", "long set", FAR)])
            tool(1, ["import", url(PORT, 10), "--db", 0], "because the target has them: 2")
            equal([target("GET", "hash"), target("SMEMBERS", "long set")], [b"old", [b"old"]])
            tool(0, ["import", url(PORT, 10), "--db", 0, "--replace"], "imported 10 keys", "zset: 3")
            for r in (source, target):
                fill(r, [("INCR", "counter"), ("HINCRBY", "long hash", "f7", 1), ("ZINCRBY", "zset", 0.2, "c")])
            want = contents(source)
            same(contents(target), want)
            tool(0, ["export", url(PORT, 11), "--db", 0], "exported 10 keys")
            same(contents(back), want)
            target("FLUSHDB")

    @case
    def collections_that_database_0_cannot_hold_leave_the_old_value():
        with redis(12) as source, ours(0) as target:
            fill(source, [("HSET", "wide", "f", b"v" * (8 * MIB + 1)), ("XADD", "stream", "*", 1, 2),
                          ("SADD", "fits", *range(1100)),
                          ("HSET", "strict:small", 1, 2), ("SADD", "strict:long", *range(1100))])
            fill(target, [("SET", key, "old") for key in source("KEYS", "*")])
            want = {**contents(target), b"fits": ("set", sorted(source("SMEMBERS", "fits")), -1)}
            tool(1, ["import", url(PORT, 12), "--db", 0, "--replace"], "imported 1 key ", "; 4 not moved",
                 '"wide": an element has', '"stream": it is a stream',
                 '"strict:small": the target replied: ERR HSET is not supported: mergeable_types is off',
                 '"strict:long": the target replied: ERR SADD is not supported: mergeable_types is off')
            same(contents(target), want)
            target("FLUSHDB")
            source("FLUSHDB")

    @case
    def database_0_takes_strings_and_lists_the_lists():
        with redis(0) as source, ours(0) as target:
            fill(source, [("SET", "a", 1, "PXAT", FAR), ("SET", "b", 2), ("RPUSH", BINARY, 1)])
            tool(1, ["import", url(PORT)], "imported 2 keys", "; 1 not moved",
                 r'not moved: "\x00\xff\x0d\x0a \"key\"": it is a list, and database 0 has no such type')
            same(contents(target), {b"a": ("string", b"1", FAR), b"b": ("string", b"2", -1)})
            target("SET", "b", "newer")
            tool(1, ["import", url(PORT), "--match", "b"], 'not moved: "b": the target has this key')
            equal(target("GET", "b"), b"newer")

    @case
    def an_export_copies_the_newest_sibling_and_says_so():
        with ours(0) as source, redis(1) as target:
            fill(source, [("CW.PUT", "cart", "milk"), ("CW.PUT", "cart", "tea")])
            tool(1, ["export", url(PORT, 1), "--db", 0], 'partly moved: "cart": it has siblings', "exported 3 keys")
            same(contents(target), contents(source))
            tool(1, ["-p", cluster.port(1) + 1, "export", url(PORT, 1), "--db", 0], "this is a worker port")

    @case
    def existing_keys_stay_unless_replace_is_given():
        with redis(2) as source, ours(2) as target:
            fill(source, [("SET", "s", "new"), ("SADD", "small", "new"), ("RPUSH", "long", *range(1100)),
                          ("SET", "fresh", 1)])
            fill(target, [("HSET", "s", "old", 1), ("SADD", "small", "old"), ("SET", "long", "old", "PXAT", FAR)])
            before = contents(target)
            tool(1, ["import", url(PORT, 2)], "imported 1 key ", "because the target has them: 3")
            same(contents(target), {**before, b"fresh": ("string", b"1", -1)})
            tool(0, ["import", url(PORT, 2), "--replace"], "imported 4 keys")
            same(contents(target), contents(source))

    @case
    def keys_beyond_the_limits_are_listed_and_leave_nothing_behind():
        with redis(3) as source, ours(3) as target:
            fill(source, [("SET", "k" * 65537, 1), ("SET", "k" * 65536, 1),
                          ("SETRANGE", "fits", 8 * MIB, "x"), ("RPUSH", "list", *range(50), b"x" * (128 * MIB + 1)),
                          ("XADD", "stream", "*", "a", b"x" * 65 * MIB, "b", b"x" * 65 * MIB)])
            tool(1, ["import", url(PORT, 3)], "imported 2 keys", "; 3 not moved",
                 f'"{"k" * 64}"..."{"k" * 64}" (65537 bytes): the key has 65537 bytes',
                 '"list": an element has 134217729 bytes', '"stream": ', "stream entry exceeds")
            equal(sorted(target("KEYS", "*")), [b"fits", b"k" * 65536])
            source("FLUSHDB")

    def staging(number, source, address):
        """A slow import of a long list, once a part of it has arrived."""
        source("RPUSH", "long", *(f"{i:0100}" for i in range(20000)))
        with ours(number) as target:
            process = start("import", address, "--rate", "10kb")
            key = eventually("a staging key appears", lambda: target("KEYS", "*[0-9]"))[0]
            assert key.startswith(b"long:clockwise-partial:"), key
            eventually("it has a TTL", lambda: target("PTTL", key) > 0)
        return process

    @case
    def an_interrupted_import_leaves_no_partial_key():
        with redis(4) as source, ours(4) as target:
            process = staging(4, source, url(PORT, 4))
            process.send_signal(signal.SIGINT)
            outcome(process, 1, "interrupted", "the import is incomplete")
            equal(target("KEYS", "*"), [])

    @case
    def a_source_that_is_lost_or_replaced_ends_the_import_with_status_2():
        with server() as other, redis(5) as source, ours(5) as target:
            fill(source, [("ACL", "SETUSER", "plain", "on", ">pw", "~*", "+@read", "+select")])
            for _ in range(50):  # without INFO, only lower client IDs reveal another process
                redis(5).close()
            with Redis(other) as r:
                fill(r, [("ACL", "SETUSER", "plain", "on", ">pw", "~*", "+@read", "+select")])
            for login, successor, reason in (("", other, "it has restarted"), ("plain:pw@", other, "it has restarted"),
                                             ("", free_base(1) + 100, "")):
                with Proxy(PORT) as proxy:
                    process = staging(5, source, url(proxy.port, 5, login))
                    proxy.upstream = successor
                    proxy.cut(listener=not reason)
                    outcome(process, 2, f"lost the source, 127.0.0.1:{proxy.port}: {reason}", "import is incomplete")
                equal(target("KEYS", "*"), [])

    @case
    def a_list_that_keeps_rotating_never_arrives_torn():
        with redis(9) as source, ours(9) as target:
            source("RPUSH", "queue", *range(1100))
            source("ACL", "SETUSER", "unwatching", "on", ">pw", "~*", "+@read", "+select")

            def rotate(data):
                if b"LRANGE" in data:
                    source("RPOPLPUSH", "queue", "queue")
            for login in ("", "unwatching:pw@"):
                with Proxy(PORT, rotate) as proxy:
                    tool(1, ["import", url(proxy.port, 9, login)], '"queue": the list changed while it was read')
                equal(target("KEYS", "*"), [])

    @case
    def a_write_with_an_unknown_outcome_is_repeated_and_counted_once():
        with redis(6) as source, ours(6) as target:
            source("SET", "key", "the-value")
            markers = [b"the-value"]
            with Proxy(cluster.port(1), once_each(markers, b"-UNKNOWN no leader confirmed the write\r\n")) as proxy:
                tool(0, ["-p", proxy.port, "import", url(PORT, 6)], "imported 1 key ", "; 0 not moved")
            equal(markers, [])
            same(contents(target), contents(source))

    @case
    def a_connection_that_breaks_after_a_write_duplicates_nothing():
        with redis(13) as source, ours(13) as target:
            fill(source, [("RPUSH", "small", "a", "b"), ("RPUSH", "long", *range(1100), "near-the-end"),
                          ("XADD", "stream", "1-1", "f", "v"), ("SET", "string", "v")])
            target("SET", "unrelated", 1)
            writes = [b"EXISTS", b"RENAMENX", b"near-the-end", b"XADD", b"PERSIST"]
            reads = [b"$4\r\n1000\r\n", b"LLEN", b"WATCH", b"XRANGE", b"EXEC"]
            with Proxy(cluster.port(1), once_each(writes, Proxy.CUT)) as node, \
                    Proxy(PORT, once_each(reads, Proxy.CUT)) as remote:
                tool(0, ["-p", node.port, "import", url(remote.port, 13)], "imported 4 keys")
            equal(writes + reads, [])
            same(contents(target), {**contents(source), b"unrelated": ("string", b"1", -1)})

    @case
    def a_copy_survives_idle_timeouts_on_every_connection():
        """Each large element causes a pause that is longer than the timeouts."""
        large = b"x" * 40000
        with redis(14) as source, ours(0) as available, ours(14) as linearizable, redis(15) as back:
            fill(source, [("SET", "string", large), ("SADD", "set", *range(1100), large)])
            fill(linearizable, [("RPUSH", "list", large, *range(1100)), ("XADD", "stream", "1-1", "f", large)])
            available("FLUSHDB")
            for r in (available, back):
                r("SET", "unrelated", 1)
            with Proxy(cluster.port(1), idle=0.4) as node, Proxy(PORT, idle=0.4) as remote:
                processes = [start("-p", node.port, "import", url(remote.port, 14), "--db", 0, "--rate", "40kb"),
                             start("-p", node.port, "export", url(remote.port, 15), "--db", 14, "--rate", "40kb")]
                for process in processes:
                    outcome(process, 0, "ed 2 keys")
            assert node.timeouts and remote.timeouts
            for r, origin in ((available, source), (back, linearizable)):
                r("DEL", "unrelated")
                same(contents(r), contents(origin))
            available("FLUSHDB")

    @case
    def a_full_target_stops_the_export():
        with redis(7) as target:
            target("CONFIG", "SET", "maxmemory", 1)
            try:
                tool(1, ["export", url(PORT, 7), "--db", 2], "the target replied: OOM", "the export is incomplete")
            finally:
                target("CONFIG", "SET", "maxmemory", 0)
            equal(target("KEYS", "*"), [])

    @case
    def wrong_arguments_are_refused_without_printing_the_password():
        login = "me:hunter2@"
        for words in ([], [f"http://{login}127.0.0.1"], [f"redis://{login}127.0.0.1:0"], [url(PORT, "x", login)],
                      [url(PORT, 16, login)], [url(PORT, 0, login), "--db", 16], [url(PORT), "--rate", "fast"],
                      [url(PORT), "--url-insecure"], [url(PORT), url(PORT, 0, login)], [url(PORT), "--json"],
                      [url(PORT, 1), "--all-databases"], [url(PORT), "--all-databases", "--db", 1]):
            assert "hunter2" not in tool(64, ["import", *words], "see clockwise import --help")
        tool(1, ["import", url(PORT, 99), "--db", 1], "cannot select database 99")
        tool(1, ["-p", PORT, "import", url(PORT)], "is not a Clockwise node")
        tool(2, ["import", url(free_base(1) + 100)], "(source): Connection refused")


@case
def a_read_only_user_imports_over_tls_and_the_password_is_never_printed():
    subprocess.run([os.path.join(ROOT, "tests", "certificates"), FILES.name], check=True)
    ca, cert, key = (os.path.join(FILES.name, name) for name in ("ca.crt", "node.crt", "node.key"))
    tls = free_base(1) + 100
    with server("--tls-port", tls, "--tls-cert-file", cert, "--tls-key-file", key, "--tls-ca-cert-file", ca) as port, \
            Redis(port) as source, ours(7) as target:
        fill(source, [("SET", "app:1", 1), ("RPUSH", "app:2", *range(1100)), ("SET", "other", 1),
                      ("ACL", "SETUSER", "me", "on", ">hunter2@/:", "~app:*", "+@read"),
                      ("CONFIG", "SET", "requirepass", "another")])
        place = f"127.0.0.1:{tls}"
        files = ["--db", 7, "--replace", "--url-cacert", ca, "--url-cert", cert, "--url-key", key]
        text = tool(1, ["import", f"rediss://me:hunter2%40%2f:@{place}", *files], "imported 2 keys",
                    'not moved: "other": the source replied: NOPERM')
        equal(sorted(target("KEYS", "*")), [b"app:1", b"app:2"])
        text += tool(0, ["import", f"rediss://{place}", *files], "imported 3 keys",
                     env=dict(os.environ, CLOCKWISE_URL_PASSWORD="another"))
        source("SELECT", 1)
        fill(source, [("RPUSH", "app:3", *range(1100)), ("ACL", "SETUSER", "me", "+select")])
        with Proxy(tls) as proxy:
            process = start("import", f"rediss://me:hunter2%40%2f:@127.0.0.1:{proxy.port}/1", *files, "--rate", "2kb")
            eventually("a staging key appears", lambda: target("KEYS", "app:3") + target("KEYS", "app:3*[0-9]"))
            proxy.cut()
            text += outcome(process, 0, "imported 1 key ")
        equal(target("LRANGE", "app:3", 0, -1), source("LRANGE", "app:3", 0, -1))
        text += tool(2, ["import", f"rediss://me:hunter2@{place}", *files], "WRONGPASS")
        text += tool(2, ["import", f"rediss://me:hunter2@{place}"], "certificate verify failed", "--url-cacert")
        text += tool(2, ["import", f"redis://me:hunter2@{place}"], "needs rediss://")
        text += tool(2, ["import", url(port)], "requires a password")
        assert not re.search("hunter2|another", text), text


@case
def a_redis_cluster_is_imported_from_all_its_primaries():
    options = ("--cluster-enabled", "yes", "--cluster-node-timeout", 60000)
    with server(*options) as one, server(*options) as two, Redis(one) as a, Redis(two) as b, ours(8) as target:
        a("CLUSTER", "ADDSLOTSRANGE", 0, 8191)
        tool(1, ["import", url(one), "--db", 8], "only 8192 of the 16384 slots")
        b("CLUSTER", "ADDSLOTSRANGE", 8192, 16383)
        a("CLUSTER", "MEET", "127.0.0.1", two)
        eventually("the cluster serves", lambda: all(b"cluster_state:ok" in r("CLUSTER", "INFO") for r in (a, b)))
        for r in (a, b):
            r.pipeline([("SET", f"key:{i}", i) for i in range(100)])
        tool(0, ["import", url(two), "--db", 8], "imported 100 keys")
        same(contents(target), {**contents(a), **contents(b)})
        tool(1, ["export", url(one), "--db", 8], "the target is a Redis Cluster")
        for r in (a, b):
            fill(r, [("ACL", "SETUSER", "reader", "on", ">pw", "~*", "+@read"),
                     ("ACL", "SETUSER", "narrow", "on", ">pw", "~key:*", "+@read")])
        tool(1, ["import", url(two, 0, "narrow:pw@"), "--db", 8], "the user needs +cluster|slots")
        for login, words in (("reader:pw@", []), ("narrow:pw@", ["--match", "key:*"])):
            target("FLUSHDB")
            tool(0, ["import", url(two, 0, login), "--db", 8, *words], "imported 100 keys")
            same(contents(target), {**contents(a), **contents(b)})
        tool(1, ["export", url(one, 0, "reader:pw@"), "--db", 8], "the target is a Redis Cluster")


@case
def a_server_that_hides_what_it_is_is_asked_in_other_ways():
    hidden = [word for name in ("INFO", "HELLO", "CLUSTER") for word in ("--rename-command", name, "")]
    with server(*hidden) as port, Redis(port) as source, ours(10):
        fill(source, [("SET", "app:1", 1), ("ACL", "SETUSER", "narrow", "on", ">pw", "~app:*", "+@read")])
        tool(0, ["import", url(port), "--db", 10], "imported 1 key ")
        tool(1, ["import", url(port, 0, "narrow:pw@"), "--db", 10], "whether the source is a Redis Cluster", "+info")
    with server(*hidden, "--cluster-enabled", "yes") as port:
        tool(1, ["import", url(port), "--db", 10], "cannot list the primaries of this Redis Cluster")


@case
def a_hash_is_not_moved_if_its_field_ttls_cannot_be_read():
    """The proxies make Redis 7.0 look like a newer server that forbids the commands or has renamed them."""
    def forbid(data):
        return b"-NOPERM User u has no permissions to run the command\r\n" if b"FIELDS" in data else None

    def newer(data):
        return re.sub(rb"redis_version:\d\.\d", b"redis_version:7.4", data).replace(b"subexpiry=", b"subexpirx=")
    with server() as port, Redis(port) as source, ours(11) as target:
        fill(source, [("HSET", "hash", "f", "v"), ("SET", "string", 1)])
        for substitute in (forbid, lambda data: forbid(data) and b"-ERR unknown command\r\n"):
            with Proxy(port, substitute, rewrite=newer) as proxy:
                tool(1, ["import", url(proxy.port), "--db", 11, "--replace"], "imported 1 key ",
                     '"hash": cannot tell whether its fields have TTLs', "+hpttl")
        equal(target("KEYS", "*"), [b"string"])


@case
def a_user_who_sees_only_some_keys_neither_exports_nor_overwrites_silently():
    for number in 0, 12:
        with server() as port, Redis(port) as theirs, ours(number) as r:
            r("FLUSHDB")
            fill(r, [("SET", "app:1", 1), ("SET", "other", "kept")])
            r("ACL", "SETUSER", "app", "reset", "on", ">pw", "~app:*", "%W~*", "+@all", "-@admin")
            login = ["--user", "app", "--password", "pw"]
            tool(1, [*login, "export", url(port), "--db", number], "may not read all of them", "--match")
            tool(0, [*login, "export", url(port), "--db", number, "--match", "app:*"], "exported 1 key ")
            tool(1, ["-p", cluster.port(1) + 2, "export", url(port, 1), "--db", number], "this is a worker port")
            r("DEL", "app:1")
            theirs("SET", "other", "new")
            tool(1, [*login, "import", url(port), "--db", number], '"other": the target has this key')
            equal(r("GET", "other"), b"kept")


@case
def users_with_only_the_documented_permissions_make_an_exact_copy():
    writer = ("on", ">pw", "~*", "+@read", "+@write", "+@transaction", "+select")
    with server() as port, database(port, 0) as source, database(port, 1) as back, ours(0) as target:
        target("FLUSHDB")
        fill(source, [("SET", f"key:{i}", i, "PXAT", FAR) for i in range(50)])
        source("ACL", "SETUSER", "reader", "on", ">pw", "~*", "+@read")
        source("ACL", "SETUSER", "writer", *writer)
        target("ACL", "SETUSER", "writer", *writer)
        target("ACL", "SETUSER", "narrow", "on", ">pw", "~key:*", "+@read")
        login = ["--user", "writer", "--password", "pw"]
        tool(0, [*login, "import", url(port, 0, "reader:pw@")], "imported 50 keys",
             "cannot tell whether the source has keys in other databases", "+info or +select")
        same(contents(target), contents(source))
        export = ["export", url(port, 1, "writer:pw@"), "--db", 0]
        tool(1, ["-p", cluster.port(1) + 1, *login, *export], "this is a worker port")
        tool(1, ["--user", "narrow", "--password", "pw", *export], "whether the source is a worker port", "+info")
        tool(0, [*login, *export], "exported 50 keys")
        same(contents(back), contents(source))
        source("ACL", "SETUSER", "writer", "-exec")
        tool(1, [*login, *export], "the target refuses EXEC")
        tool(1, ["import", url(port, 0, "reader:pw@"), "--all-databases"], "cannot list the databases", "+select")


@case
def one_run_copies_all_databases_and_lists_those_that_the_target_lacks():
    for number in range(16):
        with ours(number) as r:
            r("FLUSHDB")
    with server("--databases", 32) as port, server("--databases", 8) as small:
        for number in (0, 3, 15, 20):
            with database(port, number) as r:
                fill(r, [("SET", "string", number), ("RPUSH", "list", number)])
                r("ACL", "SETUSER", "reader", "on", ">pw", "~*", "+@read", "+select")
        for login in ("", "reader:pw@"):
            tool(0, ["import", url(port, 3, login), "--quiet", "--replace"], "other databases: 6 (in 0, 15, 20)")
            tool(1, ["import", url(port, 0, login), "--all-databases", "--replace"], "imported 5 keys",
                 'not moved: database 0: "list": it is a list', "not moved: database 20: ", "  database 15: 2")
        tool(0, ["export", url(small, 3)], "other databases: 3 (in 0, 15)")
        tool(1, ["export", url(small), "--all-databases", "--replace"], "exported 3 keys", "not moved: database 15: ")
        with database(port, 0) as r:
            r("FLUSHALL")
        tool(0, ["export", url(port), "--all-databases"], "exported 5 keys")
        for number in (0, 3, 15):
            with database(port, number) as r, ours(number) as node:
                equal(r("GET", "string"), b"%d" % number)
                same(contents(r), contents(node))


@case
def field_ttls_and_functions_come_along():
    with server() as port, Redis(port) as other, ours(1) as source, ours(2) as target:
        fill(source, [("FLUSHALL",), ("HSET", "plain", "a", 1), ("HSET", "short", "a", 1, "b", 2),
                      ("HSET", "long", *range(3000)),
                      ("HPEXPIREAT", "short", FAR, "FIELDS", 1, "b"),
                      ("HPEXPIREAT", "long", FAR, "FIELDS", 2, 0, 2998)])
        own = ["import", url(cluster.port(1), 1)]
        tool(0, [*own, "--db", 2], "imported 3 keys")
        same(contents(target), contents(source))
        target("HPEXPIREAT", "long", FAR + 1, "FIELDS", 1, 0)
        tool(1, [*own, "--db", 2, "--verify"], 'differs: "long": the TTLs of fields differ', "1 differs")
        tool(1, [*own, "--db", 0], "imported 1 key ", '"short": the hash has fields with TTLs, which database 0 lacks')
        source("FUNCTION", "LOAD", library("both", 1))
        for _ in range(2):
            tool(0, ["export", url(port), "--db", 3], "function libraries: 1")
        equal(other("FCALL", "both", 0), 1)
        other("FUNCTION", "LOAD", "REPLACE", library("both", 2))
        tool(1, ["import", url(port), "--db", 3], 'not moved: function library "#!lua name=both"', "--replace")
        tool(1, ["import", url(port), "--db", 3, "--verify"], "differs: function library")
        tool(0, ["import", url(port), "--db", 3, "--replace"])
        equal(source("FCALL", "both", 0), 2)


@case
def verify_lists_each_kind_of_difference_and_writes_nothing():
    with server() as port, Redis(port) as source, ours(4) as target:
        fill(source, every_type())
        tool(0, ["import", url(port), "--db", 4])
        fill(target, [("DEL", "plain:1"), ("SET", "extra", 1), ("SET", "set", 1), ("SETRANGE", "large", 2 * MIB, "w"),
                      ("LMOVE", "long list", "long list", "LEFT", "RIGHT"), ("ZINCRBY", "long zset", 1, "m9"),
                      ("HSET", "long hash", "f1", 2, "f2", 1), ("PERSIST", "hash"),
                      ("XACK", "stream", "workers", "21-0"),
                      ("XADD", "drained stream", "MAXLEN", 0, "6-6", "f", "v"), ("PFCOUNT", "hll")])
        revision = target("CW.REVISION")
        tool(1, ["import", url(port), "--db", 4, "--verify"], "; 10 differ", '"plain:1": the target lacks it',
             '"extra": only the target has it', '"set": the types differ', '"hash": the TTLs differ',
             '"stream": the consumer groups differ', '"large": the values differ')
        equal(target("CW.REVISION"), revision)


finish()
