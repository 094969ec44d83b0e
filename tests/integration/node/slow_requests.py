#!/usr/bin/env python3
"""SLOWLOG and commandstats show what was slow to execute. top, the page and the metrics show what requests wait for.

A stall of the machine can make any one command slow, so the checks of fast commands allow for exceptions."""
import contextlib
import os
import re
import socket
import struct
import subprocess
import tempfile

import lib_http
from lib import BUILD, Redis, case, equal, eventually, finish
from lib_gray import Disks

NODES = (1, 2, 3)
AVAILABLE, WHOLE, SHARDED = 0, 1, 2
CAUSES = ("queue", "lock", "disk_read", "sync", "replicas", "forwarded")
SLOW_US = 1000  # the lowest threshold at which commands are sampled
SPIN = "for i = 1, 3e6 do end"
ACROSS = ("{a}", "{b}")  # in different shards

folder = tempfile.TemporaryDirectory()
disks = Disks(folder.name)
cluster = lib_http.Cluster(3, 2, ["partitions=8", "databases=3"])
for node in NODES:
    cluster.run("stop", node)
    with disks.starting(node):
        cluster.run("start", node)
cluster.await_connected()
cluster.shard(SHARDED, 2)


def connect(k, database, worker=None):
    client = Redis(cluster.port(k) + (0 if worker is None else 1 + worker))
    client("SELECT", database)
    return client


def reset(client, slow_us=SLOW_US):
    client("CONFIG", "SET", "slowlog-log-slower-than", slow_us)
    client("CONFIG", "RESETSTAT")
    client("SLOWLOG", "RESET")


def logged(client):
    return [entry[3][0].decode() for entry in client("SLOWLOG", "GET", -1)]


def field(client, section, line, name):
    return float(dict(pair.split("=") for pair in client.info(section)[line].split(","))[name])


def usec(client, command):
    return field(client, "commandstats", f"cmdstat_{command}", "usec")


@contextlib.contextmanager
def slow_syncs(ms, nodes=NODES):
    for k in nodes:
        disks.delay(k, ms)
    try:
        yield
    finally:
        for k in nodes:
            disks.heal(k)


@case
def the_log_has_a_script_and_not_the_reads_behind_it():
    def is_right(client, script, keys):
        reset(client)
        client.pipeline([("EVAL", script, len(keys), *keys), *[("GET", "{a}")] * 200])
        return "eval" in logged(client)[:10] and usec(client, "eval") > usec(client, "get") > 0
    for k in NODES:
        for worker in (0, 1):
            with connect(k, WHOLE, worker) as client:
                eventually(f"worker {worker} of node {k} logs it", lambda: is_right(client, SPIN, ()))
    with connect(1, SHARDED) as client:
        for script, keys in ((SPIN, ACROSS[:1]), (SPIN, ACROSS), (SPIN + " error('x')", ACROSS)):
            eventually(f"{script} on {keys} is logged", lambda: is_right(client, script, keys))


@case
def a_script_is_logged_although_it_is_killed_and_its_client_is_gone():
    def is_logged():
        with connect(1, WHOLE) as client:
            client.sock.sendall(Redis.encode(["PING"]) + Redis.encode(["EVAL", "while true do end", 0]))
            client.read()
            client.sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        eventually("the script ends", lambda: admin.pipeline([("SCRIPT", "KILL")]) == ["OK"] or "eval" in logged(admin))
        admin("GET", "key")
        return "eval" in logged(admin)
    with connect(1, WHOLE) as admin:
        reset(admin)
        eventually("the log has it", is_logged)


@case
def the_commands_of_a_transaction_have_their_own_times():
    def is_right():
        reset(client)
        client.pipeline([("MULTI",), ("SET", "{a}", 1), ("EVAL", SPIN, 0), ("GET", "{b}"), ("PING",), ("EXEC",)])
        return "exec" in logged(client) and usec(client, "exec") >= usec(client, "eval") > 2 * usec(client, "get")
    for database in (WHOLE, SHARDED):
        with connect(2, database) as client:
            eventually(f"the script has the time in database {database}", is_right)


@case
def a_long_call_among_short_ones_is_logged():
    for database in (AVAILABLE, WHOLE):
        for first in range(0, 60000, 3000):
            cluster.retry(1, database, "ZADD", "large", *(word for i in range(first, first + 3000) for word in (-i, i)))
        with connect(1, database) as client:
            reset(client)
            client.pipeline([("ZUNION", 1, "none") if database else ("ZRANGE", "none", 0, -1)] * 300)
            for _ in range(3):
                client(*(("ZUNION", 2, "large", "large") if database else ("ZRANGE", "large", 0, -1)), "WITHSCORES")
            assert logged(client).count("zunion" if database else "zrange") >= 3, logged(client)


@case
def a_long_read_of_a_small_collection_is_logged():
    cluster.retry(1, AVAILABLE, "HSET", "hash", "field", 1)
    with connect(1, AVAILABLE) as client:
        reset(client)
        for _ in range(100):
            client("HRANDFIELD", "hash", 1)
        for _ in range(2):
            client("HRANDFIELD", "hash", -100_000)
        assert logged(client).count("hrandfield") >= 2, logged(client)


@case
def the_coordinator_of_an_update_reports_its_time():
    def is_right():
        times = []
        for key, count in (("small", 1), ("large", 400), ("large", 2000)):  # the last becomes a job
            reset(client)
            client("ZADD", key, *(word for i in range(count) for word in (1, f"m{i}")))
            times.append(usec(client, "zadd"))
        return min(times[1:]) > max(100, 3 * times[0])
    for k in NODES:
        with connect(k, AVAILABLE) as client:
            eventually(f"node {k} has the time", is_right)


@case
def a_sync_counts_only_as_latency():
    for database in (AVAILABLE, WHOLE):
        with connect(1, database) as client, slow_syncs(40):
            reset(client, 20_000)
            client.pipeline([("SET", i, i) for i in range(20)])
            assert logged(client).count("set") < 10, logged(client)
            assert field(client, "latencystats", "latency_percentiles_usec_set", "p50") > 20_000


@case
def the_node_keeps_its_newest_entries_up_to_the_maximum():
    with connect(1, WHOLE, 0) as first, connect(1, WHOLE, 1) as second:
        reset(first, 0)
        for most in (300, 5):
            first("CONFIG", "SET", "slowlog-max-len", most)
            equal(first("CONFIG", "GET", "slowlog-max-len")[1], b"%d" % most)
            for i in range(400):
                (first if i % 3 else second)("ECHO", i)
            entries = first("SLOWLOG", "GET", 1000)
            equal([int(entry[3][1]) for entry in entries], list(range(399, 399 - most, -1)))
            equal([entries[0][0] - entry[0] for entry in entries], list(range(most)), "the IDs, from the newest")
            equal(second("SLOWLOG", "LEN"), most)
        reset(first, -1)


def waited(database, nodes):
    scrapes = [cluster.metrics(k) for k in nodes]
    return {cause: sum(m.sum("database_wait_seconds_total", database=str(database), cause=cause) or 0 for m in scrapes)
            for cause in CAUSES}


def growth(database, load, nodes=NODES):
    before = waited(database, nodes)
    load()
    return {cause: seconds - before[cause] for cause, seconds in waited(database, nodes).items()}


def expect_mostly(cause, database, load, nodes=NODES):
    """A forwarded request also counts at the other node."""
    def holds():
        added = growth(database, load, nodes)
        return 2 * added[cause] > sum(added.values()) - added["forwarded"]
    eventually(f"requests to database {database} wait for {cause}", holds)


def send(database, commands, nodes=NODES):
    """One connection for each element of `nodes`, all at once."""
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(connect(k, database)) for k in nodes]
        for client in clients:
            client.sock.sendall(b"".join(map(Redis.encode, commands)))
        for client in clients:
            for _ in commands:
                client.read_inner()


@case
def writes_wait_for_a_slow_sync():
    writes = [("SET", i, i) for i in range(10)]
    with slow_syncs(150):
        for database in (AVAILABLE, WHOLE, SHARDED):
            expect_mostly("sync", database, lambda: send(database, writes))
        eventually("followers forward", lambda: growth(WHOLE, lambda: send(WHOLE, writes))["forwarded"] > 0)


@case
def top_and_the_page_have_the_shares():
    def top_shows():
        words = [os.path.join(BUILD, "clockwise"), "top", "--count", "1", "--interval", "500ms", cluster.run_dir(1)]
        with subprocess.Popen(words, stdout=subprocess.PIPE, text=True) as top:
            while top.poll() is None:
                write()
            heading, row = re.search(r"waits (.*)\n +in db0 (.*)", top.stdout.read()).groups()
        return int(dict(zip(heading.split(), row.split()))["sync"].strip("%-") or 0) > 50

    def write():
        send(AVAILABLE, [("SET", "key", 1)], [1])
    with slow_syncs(150):
        eventually("top shows the syncs", top_shows)
        eventually("the page does",
                   lambda: write() or cluster.status(1)["node"]["traffic"][0]["wait_percent"]["sync"] > 50)


@case
def requests_queue_behind_a_script_and_at_a_busy_worker():
    expect_mostly("queue", WHOLE, lambda: send(WHOLE, [("EVAL", SPIN, 0), ("INCR", "n")] * 3))
    expect_mostly("queue", AVAILABLE, lambda: send(AVAILABLE, [("PING",)] * 2000, [1] * 10), [1])


@case
def requests_wait_for_the_locks_of_a_transaction_across_shards():
    with slow_syncs(20):
        expect_mostly("lock", SHARDED, lambda: send(SHARDED, [("MSET", "{a}", 1, "{b}", 1)], NODES * 4))


@case
def nothing_waits_at_rest():
    eventually("the page shows no wait", lambda: not any(
        traffic["waited_us"] for k in NODES for traffic in cluster.status(k)["node"]["traffic"]))


@case
def writes_wait_for_slower_replicas():
    def leads(k):
        with cluster.redis(k) as client:
            return any(line.startswith("db=1,") and "role=leader" in line for line in client.info("groups").values())

    def write():
        leader = eventually("database 1 has a leader", lambda: next(filter(leads, NODES), None))
        with slow_syncs(150, set(NODES) - {leader}):
            send(database, [("SET", i, i) for i in range(10)], [leader])
    for database in (AVAILABLE, WHOLE):
        expect_mostly("replicas", database, write)


finish()
