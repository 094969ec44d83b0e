#!/usr/bin/env python3
"""The same random commands in random pieces, to redis-server and to a node: the replies are the same
bytes. What a node refuses by design is left out. SEED chooses the run."""
import os
import random

import lib_redis_server
from lib import Cluster, Error, Redis, case, equal, eventually, finish, skip

SEED = int(os.environ.get("SEED", "1"))
dice = random.Random(SEED)
FUTURE = 4000000000


def key():
    return dice.choice([b"a", b"b", b"c", b"{t}1", b"{t}2", b"", b"k\r\n\0", b"x" * 200])


def value():
    return dice.choice([b"", b"1", b"-17", b"hello world", dice.randbytes(dice.randrange(300)),
                        b"y" * dice.randrange(70000)])


def number():
    return dice.choice(["0", "1", "-1", "5", "100", "-100", "x", "", "01", "1.5", " 1", "+1",
                        "9223372036854775807", "-9223372036854775808", "9223372036854775808"])


def later():
    return dice.choice([str(FUTURE + dice.randrange(1000)), str(FUTURE)])


def later_ms():
    return later() + dice.choice(["000", "001", "499", "500", "999"])


def late_option():
    return dice.choice([["EXAT", later()], ["PXAT", later_ms()], ["exat", "1"], ["KEEPTTL"],
                        ["EX", dice.choice(["0", "-1", "x", "01", "9223372036854775807"])],
                        ["PXAT", "x"], ["EXAT"], ["FOO"], ["GET"], []])


ACL_RULES = ("on off nopass resetpass allkeys resetkeys >p1 >p2 <p1 <p3 ~a* ~b %R~c %W~d %RW~e %~f %X~g % %R ~* &ch &* "
             "resetchannels allchannels +get -get +@read -@read +@all -@all allcommands nocommands +config|get -config|set "
             "+config -config +client|id -client|list +select|0 -select|1 +foo -foo +@foo +get|a|b +config|get|x +CLIENT|ID "
             "#zz ~ & + - +@ sanitize-payload bad clearselectors ON +acl|list -acl|cat +@dangerous -@admin +@fast").split()
ACL_RULES += ["", "~a b", "#" + "a" * 64, "!" + "a" * 64, "#" + "A" * 64]


def pattern():
    """For a matcher's corners: classes without an end, escapes in them, ranges backwards."""
    return "".join(dice.choice(["a", "b", "c", "d", "-", "*", "?", "[", "]", "^", "\\", "[a-c]", "[^b]", "[c-a]", "[\\a-c]"])
                   for _ in range(dice.randrange(1, 8)))


def words():
    """One command. Times that are left to run are not asked for, only those of clocks."""
    return dice.choice([
        lambda: ["GET", key()], lambda: ["SET", key(), value()],
        lambda: ["SET", key(), value()] + late_option() + dice.choice([[], late_option()]),
        lambda: ["DEL"] + [key() for _ in range(dice.randrange(4))],
        lambda: ["UNLINK", key(), key()], lambda: ["EXISTS"] + [key() for _ in range(dice.randrange(5))],
        lambda: ["TOUCH", key(), key()], lambda: ["MGET"] + [key() for _ in range(dice.randrange(6))],
        lambda: ["MSET"] + [w for _ in range(dice.randrange(4)) for w in (key(), value())],
        lambda: ["MSET", key(), value(), key()],
        lambda: ["STRLEN", key()], lambda: ["TYPE", key()], lambda: ["GETDEL", key()],
        lambda: ["GETRANGE", key(), number(), number()], lambda: ["SUBSTR", key(), number(), number()],
        lambda: ["GETEX", key()] + dice.choice([[], ["PERSIST"], ["EXAT", later()], ["EX"],
                                                ["PERSIST", "EX", "1"], ["FOO"],
                                                ["PX", dice.choice(["0", "-1", "x", "", "01", "9223372036854775808"])]]),
        lambda: ["EXPIREAT", key(), later()] + dice.choice([[], ["NX"], ["XX"], ["GT"], ["LT"], ["XX", "GT"],
                                                            ["NX", "XX"], ["GT", "LT"], ["FOO"], ["a\r\nb\r\n"]]),
        lambda: ["PEXPIREAT", key(), later_ms()] + dice.choice([[], ["GT"], ["LT"]]),
        lambda: ["EXPIRE", key(), dice.choice(["-1", "x", "9223372036854775807", "-9223372036854775808"])],
        lambda: ["EXPIREAT", key(), "1"], lambda: ["EXPIRETIME", key()], lambda: ["PEXPIRETIME", key()],
        lambda: ["PERSIST", key()], lambda: ["SETEX", key(), dice.choice(["0", "-1", "x"]), "v"],
        lambda: ["PSETEX", key(), dice.choice(["0", "", "9223372036854775807"]), "v"],
        lambda: ["GETSET", key(), value()], lambda: ["OBJECT", "ENCODING", key()],
        lambda: ["OBJECT", dice.choice(["FOO", "ENCODING", "FREQ"])] + [key()] * dice.randrange(2),
        lambda: ["DUMP"] + [key() for _ in range(dice.choice([0, 2]))],
        lambda: ["RESTORE", key(), dice.choice(["0", "-1", "x"]), dice.choice([b"", b"\0\1a\6\0" + b"x" * 8]),
                 "REPLACE"] + dice.choice([[], ["ABSTTL"], ["FREQ", "256"], ["IDLETIME", "-1"], ["FREQ", "1", "IDLETIME", "1"],
                                               ["IDLETIME", "1", "IDLETIME", "1"], ["FOO"], ["FREQ"]]),
        lambda: ["SCAN", dice.choice(["x", "-1", "1x", "0"]), "COUNT", dice.choice(["0", "x", "-1"])],
        lambda: ["SCAN", "0", dice.choice(["MATCH", "COUNT", "FOO"])], lambda: ["SCAN"],
        lambda: ["KEYS"] + dice.choice([[], ["a", "b"], ["nosuch*"], ["[^a-z{]"]]),
        lambda: ["CLIENT", "KILL", dice.choice(["1.2.3.4:5", "ID"])],
        lambda: ["CLIENT", "KILL"] + dice.choice([["ID", "0"], ["ID", "-1"], ["ID", "x"], ["ID", "123456789"], ["TYPE", "foo"],
                                                  ["TYPE", "pubsub"], ["SKIPME", "maybe"], ["ADDR"], ["FOO", "x"],
                                                  ["USER", "nobody"]]),
        lambda: ["CLIENT"] + dice.choice([["PAUSE"], ["PAUSE", "x"], ["PAUSE", "-1"], ["PAUSE", "1", "FOO"], ["UNPAUSE"],
                                          ["GETREDIR"], ["TRACKINGINFO"], ["TRACKING", "OFF"], ["TRACKING", "x"], ["TRACKING", "OFF", "x"],
                                          ["TRACKING", "OFF", "BCAST"],
                                          ["CACHING", "YES"], ["UNBLOCK", "999999"], ["UNBLOCK", "x"],
                                          ["UNBLOCK", "1", "FOO"],
                                          ["UNBLOCK", "x", "FOO"], ["unblock", "1", "ERROR", "x"], ["PAUSE", "1", "ALL", "x"], ["NO-EVICT", "ON"], ["NO-EVICT", "x"],
                                          ["LIST", "TYPE", "foo"], ["LIST", "FOO"], ["LIST", "ID", "x"],
                                          ["LIST", "ID"], ["REPLY", "x"], ["REPLY", "ON"]]),
        lambda: ["CONFIG", "SET"] + dice.choice([[], ["x"], ["nosuch", "1"], ["maxclients"],
                                                 ["slowlog-max-len", "x"], ["slowlog-max-len", "1", "x"], ["slowlog-max-len", "100", "nosuch", "1"],
                                                 ["slowlog-max-len", "1", "slowlog-max-len", "2"]]),
        lambda: ["ACL", "SETUSER", "u", "reset"] + [dice.choice(ACL_RULES) for _ in range(dice.randrange(1, 6))],
        lambda: ["ACL"] + dice.choice([["FOO"], ["CAT", "foo"], ["GENPASS", "0"], ["GENPASS", "x"], ["LOG", "x"], ["LOG", "1", "2"],
                                       ["GETUSER", "nosuch"], ["DELUSER", "nosuch"], ["DELUSER", "default"], ["LOAD"], ["SAVE"],
                                       ["DRYRUN", "nosuch", "get", "x"], ["DRYRUN", "default", "nosuch"], ["WHOAMI", "x"]]),
        lambda: ["CONFIG", "GET", dice.choice(["nosuch", "save", "databases"])],
        lambda: ["SLOWLOG", "GET", dice.choice(["-2", "x"])], lambda: ["SLOWLOG", dice.choice(["GET", "get"]), "1", "2"], lambda: ["LATENCY", "HISTORY", "nosuch"],
        lambda: ["LATENCY", "RESET", "nosuch"], lambda: ["LATENCY", dice.choice(["FOO", "HISTORY"])],
        lambda: ["MEMORY", "USAGE", key(), dice.choice(["FOO", "SAMPLES"])],
        lambda: ["MEMORY", "USAGE", key(), "SAMPLES", dice.choice(["x", "-1"])],
        lambda: ["MEMORY", "USAGE", key(), "SAMPLES", "0", "samples", dice.choice(["x", "-1"])],
        lambda: ["COMMAND", "GETKEYS"] + dice.choice([["GET", "k"], ["MGET", "k", "l"], ["PING", "x"], ["nosuch", "x"], ["DEL", "a", "b"],
                                                      ["OBJECT", "ENCODING", "k"], ["SET", "a", "b", "EX", "1"]]),
        lambda: ["COMMAND", "GETKEYSANDFLAGS", "SET", "a", "b"] + dice.choice([[], ["EX", "1"], ["GET"], ["EX", "1", "get"]]),
        lambda: ["KEYS", dice.choice(["*?" * 3000, "nosuch" * 1000, "*a" * 3000])],
        lambda: ["COMMAND", "INFO", "nosuch"], lambda: ["COMMAND", "LIST", "FILTERBY", "MODULE", "x"],
        lambda: ["COMMAND", "LIST", dice.choice(["FILTERBY", "FOO"])], lambda: ["COMMAND", "FOO"], lambda: ["LATENCY", "GRAPH", "x"], lambda: ["LOLWUT", "VERSION"] + dice.choice([["x"], ["5", "66", "x"], ["6", "x"]]),
        lambda: ["READONLY", "x"], lambda: ["RESET"] if dice.random() < 0.1 else ["PING"],
        lambda: ["FLUSHALL", dice.choice(["FOO", "ASYNC", "SYNC"])], lambda: ["FLUSHDB"],
        lambda: ["DBSIZE", "x"], lambda: ["RANDOMKEY", "x"], lambda: ["TIME", "x"], lambda: ["ROLE", "x"],
        lambda: ["ECHO", value()], lambda: ["PING"], lambda: ["PING", value()], lambda: ["PING", "a", "b"],
        lambda: ["SELECT", dice.choice(["0", "x", "99", "-1", "99999999999"])],
        lambda: ["CLIENT", dice.choice(["GETNAME", "FOO", "SETNAME"])],
        lambda: ["CLIENT", "SETNAME", dice.choice(["name", "a b", ""])],
        lambda: [dice.choice(["nosuch", "NO\r\nSUCH", "", "x" * 200])] + [value() for _ in range(dice.randrange(3))],
        lambda: [dice.choice(["get", "set", "del", "mget", "expire", "getex", "ttl", "strlen", "echo"])],
        lambda: [dice.choice(["CONFIG|GET", "config|set", "client|id"]), "maxclients", "x"],
        lambda: ["CONFIG", "FOO"], lambda: ["COMMAND", "GETKEYS", "MSET", "a", "1", "b", "2"],
        lambda: ["HELLO", "2", "x" * 200],
        lambda: ["HELLO", dice.choice(["1", "4", "x", "99999999999"])], lambda: ["QUIT"] if dice.random() < 0.05 else ["PING"],
    ])()


def inline(command):
    """The command as an inline one, if it can be."""
    def quote(word):
        word = word if isinstance(word, bytes) else word.encode()
        return b'"' + b"".join(b"\\x%02x" % c if c < 32 or c > 126 or c in b'"\\' else bytes([c]) for c in word) + b'"'
    line = b" ".join(quote(w) for w in command)
    return line + dice.choice([b"\r\n", b"\n"]) if len(line) < 60000 else Redis.encode(command)


def garbage():
    return dice.choice([b"*1\r\n$x\r\n", b"*1\r\nfoo\r\n", b"*x\r\n", b'get "\r\n', b"*1\r\n$-5\r\n", b"\r\n",
                        b"*0\r\n", b"*-3\r\n", b"  \r\n"])


def session():
    data = []
    for _ in range(dice.randrange(1, 120)):
        command = words()
        data.append(inline(command) if dice.random() < 0.2 else Redis.encode(command))
        if dice.random() < 0.01:
            data.append(garbage())
    return b"".join(data)


def converse(port, protocol, data, cuts):
    """All that comes back when the data is sent in the given pieces and the sending side is closed."""
    with Redis(port, timeout=30) as r:
        r("HELLO", protocol)
        s, got, at = r.sock, b"", 0
        marker = Redis.encode(["ECHO", "that was all"])
        end = b"$12\r\nthat was all\r\n"
        try:
            for cut in cuts + [len(data)]:
                s.sendall(data[at:cut])
                at = cut
            s.sendall(marker)
        except ConnectionResetError:
            return None  # as below: a reset is told once, and what it has cut short would seem whole
        except OSError:
            pass
        try:
            while not got.endswith(end):
                part = s.recv(1 << 16)
                if not part:
                    return got + b"[closed]"
                got += part
        except ConnectionResetError:
            # A server that closes on garbage may lose replies to what it had not read: compare no more.
            return None
        return got


def compare(theirs, ours, rounds):
    checked = 0
    for i in range(rounds):
        data = session()
        cuts = sorted(dice.randrange(len(data)) for _ in range(dice.randrange(8)))
        protocol = dice.choice((2, 3))
        want, got = (converse(port, protocol, data, cuts) for port in (theirs, ours))
        if want is None or got is None:
            continue
        checked += 1
        if want != got:
            at = next((j for j, (a, b) in enumerate(zip(want, got)) if a != b), min(len(want), len(got)))
            raise AssertionError(f"SEED={SEED} round {i}, protocol {protocol}: redis {want[max(0, at - 60):at + 80]!r}, "
                                 f"node {got[max(0, at - 60):at + 80]!r}; sent {data[:400]!r}")
    if checked < rounds // 3:
        raise AssertionError(f"only {checked} of {rounds} sessions could be compared")


# What libraries take apart in both protocols, with values of its own on each side.
DESCRIPTIONS = [["HELLO"], ["CLUSTER", "SLOTS"], ["CLUSTER", "SHARDS"], ["CLUSTER", "NODES"], ["CLUSTER", "INFO"], ["CLUSTER", "LINKS"],
                ["CLUSTER", "MYID"], ["CLUSTER", "KEYSLOT", "a"], ["COMMAND", "INFO", "get", "mget", "client", "ping", "nosuch"],
                ["COMMAND", "LIST"], ["COMMAND", "LIST", "FILTERBY", "PATTERN", "get"], ["COMMAND", "COUNT"],
                ["COMMAND", "GETKEYSANDFLAGS", "GET", "a"], ["CONFIG", "GET", "maxclients"],
                ["ACL", "GETUSER", "default"], ["ACL", "LIST"], ["ACL", "CAT"], ["ACL", "LOG"], ["CLIENT", "TRACKINGINFO"],
                ["CLIENT", "INFO"], ["CLIENT", "LIST"], ["CLIENT", "ID"], ["SLOWLOG", "GET", "1"], ["LATENCY", "HISTOGRAM", "ping"],
                ["LATENCY", "LATEST"], ["LATENCY", "DOCTOR"], ["MEMORY", "STATS"], ["MEMORY", "DOCTOR"], ["MEMORY", "USAGE", "a"],
                ["INFO"], ["ROLE"], ["TIME"], ["LOLWUT"], ["SCAN", "0"], ["KEYS", "a"], ["RANDOMKEY"], ["DBSIZE"]]


def shape(r):
    """The types that a reply is made of, of a map by key; with the strings in it."""
    line = r.file.readline()
    kind, count = line[:1], line[1:-2]
    if kind in b"$=" and count != b"-1":
        return kind, r.file.read(int(count) + 2)[:-2]
    if kind == b"%":
        return kind, {shape(r)[1]: shape(r) for _ in range(int(count))}
    if kind in b"*~":
        return kind, [shape(r) for _ in range(int(count))]
    return kind, None


def differences(ours, theirs, where):
    """Where the types differ, as far as both have something to compare."""
    if ours[0] != theirs[0]:
        yield where, ours[0], theirs[0]
    elif isinstance(ours[1], dict):
        for key in ours[1].keys() & theirs[1].keys():
            yield from differences(ours[1][key], theirs[1][key], f"{where} {key}")
    elif isinstance(ours[1], list):
        for i, (a, b) in enumerate(zip(ours[1], theirs[1])):
            yield from differences(a, b, f"{where} {i}")


def with_redis_server():
    cluster = Cluster(nodes=1, workers=2, options=["n=1", "r=1", "w=1", "allow_flush=yes", "databases=1"])
    with lib_redis_server.running() as port:
        @case
        def a_node_answers_random_commands_as_redis_does():
            compare(port, cluster.port(1), int(os.environ.get("ROUNDS", "200")))

        @case
        def patterns_match_what_they_match_in_redis():
            letters = "abcd-*?[]^" + chr(92)
            keys = [a + b for a in letters for b in ("", *letters)]
            with Redis(port) as theirs, Redis(cluster.port(1)) as ours:
                for r in (theirs, ours):
                    r("FLUSHALL")
                    r("MSET", *[word for key in keys for word in (key, "")])
                for _ in range(500):
                    wanted = pattern()
                    equal(sorted(ours("KEYS", wanted)), sorted(theirs("KEYS", wanted)), f"SEED={SEED} {wanted}")

        @case
        def descriptions_have_the_shape_that_those_of_a_redis_cluster_have():
            found = []
            with lib_redis_server.as_cluster() as cluster_port:
                for protocol in (2, 3):
                    with Redis(cluster_port) as theirs, Redis(cluster.port(1)) as ours:
                        for r in (theirs, ours):
                            r("HELLO", protocol)
                            r("CONFIG", "SET", "slowlog-log-slower-than", "0")
                        if protocol == 2:
                            theirs("CLUSTER", "ADDSLOTSRANGE", "0", "16383")
                        eventually("the cluster is ready", lambda: b"state:ok" in theirs("CLUSTER", "INFO"))
                        for r in (theirs, ours):
                            r("SET", "a", "1")
                            r("PING")
                        for command in DESCRIPTIONS:
                            ours.send(*command)
                            theirs.send(*command)
                            found += differences(shape(ours), shape(theirs), f"protocol {protocol}: {' '.join(command)}")
            equal(found, [])

        @case
        def strings_are_dumped_here_and_restored_there_and_back():
            values = [b"", b"0", b"-1", b"127", b"-128", b"32767", b"-40000", b"2147483647", b"2147483648", b"0x1",
                      b"abc" * 5000, dice.randbytes(63), dice.randbytes(64), dice.randbytes(16383),
                      dice.randbytes(16384), b"a" * 100000, b"ab" * 10 + dice.randbytes(50) * 40]
            with Redis(port) as theirs, Redis(cluster.port(1)) as ours:
                for value in values:
                    for a, b in ((theirs, ours), (ours, theirs)):
                        a("SET", "dumped", value)
                        equal(b("RESTORE", "restored", 0, a("DUMP", "dumped"), "REPLACE"), "OK")
                        equal(b("GET", "restored"), value)
                payload = theirs("DUMP", "dumped")
                equal(ours("RESTORE", "soon", 100000, payload, "REPLACE"), "OK")
                equal(0 < ours("TTL", "soon") <= 100, True)
                for at in range(len(payload)):
                    damaged = payload[:at] + bytes([payload[at] ^ 1]) + payload[at + 1:]
                    try:
                        ours("RESTORE", "damaged", 0, damaged, "REPLACE")
                    except Error:
                        continue
                    raise AssertionError(f"byte {at} may be damaged")
                theirs("RPUSH", "list", "x")
                try:
                    ours("RESTORE", "list", 0, theirs("DUMP", "list"), "REPLACE")
                except Error as error:
                    equal("RESTORE of a list or stream is not supported" in str(error), True, str(error))


if not lib_redis_server.installed():
    skip("a node answers random commands as redis does", "redis-server is not installed")
else:
    with_redis_server()
finish()
