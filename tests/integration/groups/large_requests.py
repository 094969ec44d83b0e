#!/usr/bin/env python3
"""Millions of keys, large strings, transactions and replies, and requests beyond the limits."""
import os
import random
import subprocess
import tempfile

from lib import BUILD, Cluster, Error, equal, finish
from lib_failover import NODES
from lib_large import MIB, SCALE, N, case, cluster, connect, expect, members


def refusal(r, *command):
    try:
        return f"no error from {command[0]}: {str(r(*command))[:100]}"
    except Error as error:
        return str(error)


def transaction(r, commands):
    replies = r.pipeline([("MULTI",), *commands, ("EXEC",)], window=2000)
    assert isinstance(replies[-1], list), next(reply for reply in replies if isinstance(reply, Error))
    return replies[-1]


@case
def keys_and_transactions_cover_millions_of_keys(r):
    revision = r("CW.REVISION")
    expect(r, "OK", "MSET", *(word for member in members for word in (member, 1)))
    equal(len(expect(r, 2, "CW.CHANGES", revision, "BLOCK", 0)[1]), N)
    equal(len(transaction(r, [("SET", b"k%d" % i, "v" * 20) for i in range(N)])), N)
    expect(r, [b"k12345"], "KEYS", "k12345*" if N <= 100_000 else "k1234[5]")
    expect(r, 2 * N, "KEYS", "*")
    expect(r, N, "DEL", *members)


@case
def a_transaction_and_a_reply_have_128_mib(r):
    values = [bytes([i]) * MIB for i in range(128)]
    equal(transaction(r, [("SET", i, value) for i, value in enumerate(values)]), ["OK"] * 128)
    for k in NODES:
        with connect(k) as reader:
            expect(reader, values, "MGET", *range(128))
    expect(r, values, "EVAL", "return redis.call('MGET', unpack(KEYS))", 128, *range(128))
    assert transaction(r, [("GETDEL", i) for i in range(128)]) == values


@case
def a_string_has_64_mib(r):
    value = random.Random(2).randbytes(64 * MIB)
    expect(r, "OK", "SET", "s", value)
    expect(r, value, "GET", "s")
    expect(r, len(value) + 1, "APPEND", "s", "!")
    expect(r, value[1:], "GETRANGE", "s", 1, -2)
    expect(r, "OK", "RESTORE", "restored", 0, expect(r, None, "DUMP", "s"))
    expect(r, 1, "COPY", "restored", "copy")
    expect(r, value + b"!", "GETDEL", "restored")
    expect(r, len(value) + 1, "BITOP", "XOR", "zeros", "s", "copy")
    expect(r, 0, "BITCOUNT", "zeros")
    expect(r, value, "EVAL", "return redis.call('SET', KEYS[1], ARGV[1]) and redis.call('GET', KEYS[1])", 1, "t", value)
    for offset in (100_000_000, 2**32 - 1):
        expect(r, 0, "SETBIT", "bits", offset, 1)
    expect(r, 100_000_000, "BITPOS", "bits", 1)


def tool(port, *words):
    subprocess.run([os.path.join(BUILD, "clockwise"), "-p", str(port), *words, "--quiet"], check=True)


@case
def the_tools_copy_a_large_string(r):
    value = random.Random(3).randbytes(70 * MIB)
    r("SET", "s", value)
    target = Cluster(nodes=1, workers=1, options=["partitions=8", "databases=3"])
    with tempfile.TemporaryDirectory() as folder:
        tool(cluster.port(1), "backup", f"{folder}/backup")
        tool(target.port(1), "restore", f"{folder}/backup")
    tool(target.port(1), "export", f"redis://127.0.0.1:{cluster.port(1)}/2", "--db", "1")
    tool(target.port(1), "import", f"redis://127.0.0.1:{cluster.port(1)}/2", "--db", "2")
    with target.redis(1) as copy:
        assert copy.pipeline([("SELECT", 2), ("GET", "s")]) == ["OK", value]
    target.destroy()


@case
def a_request_beyond_the_limits_has_no_effect_and_names_the_key(r):
    r("SET", "s", bytes(8 << 20))
    r("SADD", "set", "a")
    assert "request_memory" in refusal(r, "SRANDMEMBER", "set", -10**10)
    assert "request_memory" in refusal(r, "EVAL", "for i = 1, 1000 do redis.call('COPY', 's', i) end", 0)
    assert ("client_output" if SCALE == 1 else "limits.") in refusal(r, "MGET", *["s"] * 1000)
    equal(r("DBSIZE"), 2)


finish()
