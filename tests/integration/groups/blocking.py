#!/usr/bin/env python3
"""Blocking commands on three real nodes: order of service, timeouts, disconnects, and failovers."""
import contextlib
import functools
import itertools
import socket
import threading
from collections.abc import Callable, Iterator

from lib import Cluster, Error, Redis, case, equal, eventually, finish
from lib_failover import NODES, OPTIONS, connect, counter, healthy_leader, others, replica, settled_leader

cluster = Cluster(nodes=3, workers=2, options=[*OPTIONS, "allow_flush=yes", "total_input=96mb"])


def flags(k: int, client_id: int) -> str:
    """Empty once the client is gone."""
    with cluster.redis(k) as r:
        return r("CLIENT", "LIST", "ID", client_id).decode().partition(" flags=")[2].partition(" ")[0]


class Waiter:
    """A client that is blocked in the first of its commands."""

    def __init__(self, k: int, *commands: tuple, worker: int | None = None) -> None:
        self.k, self.redis = k, connect(cluster, k, worker)
        self.id = self.redis("CLIENT", "ID")
        self.redis.sock.sendall(b"".join(map(Redis.encode, commands)))
        eventually("the client blocks", lambda: flags(k, self.id) == "b")

    def replies(self, count: int = 1) -> list:
        with self.redis:
            return [self.redis.read_inner() for _ in range(count)]


def run(k: int, *words: object) -> object:
    with connect(cluster, k) as r:
        return r(*words)


@case
def every_pop_waits_for_a_push_through_another_node():
    for command, push, reply in (
            (("BLPOP", "no", "l", 0), ("RPUSH", "l", "a", "b"), [b"l", b"a"]),
            (("BRPOP", "l", 0), ("RPUSH", "l", "a", "b"), [b"l", b"b"]),
            (("BLMPOP", 0, 2, "no", "l", "RIGHT", "COUNT", 5), ("RPUSH", "l", "a", "b"), [b"l", [b"b", b"a"]]),
            (("BLMOVE", "l", "to", "LEFT", "LEFT", 0), ("RPUSH", "l", "a", "b"), b"a"),
            (("BRPOPLPUSH", "l", "to", 0), ("RPUSH", "l", "a", "b"), b"b"),
            (("BZPOPMIN", "z", 0), ("ZADD", "z", 1, "a", 2, "b"), [b"z", b"a", b"1"]),
            (("BZPOPMAX", "z", 0), ("ZADD", "z", 1, "a", 2, "b"), [b"z", b"b", b"2"]),
            (("BZMPOP", 0, 1, "z", "MIN"), ("ZADD", "z", 1, "a"), [b"z", [[b"a", b"1"]]]),
            (("BLPOP", "l", 0), ("EVAL", "redis.call('RPUSH', 'l', 'a')", 0), [b"l", b"a"])):
        waiter = Waiter(1, command)
        run(2, *push)
        equal(waiter.replies(), [reply], command[0])
        run(3, "DEL", "l", "z", "to")


@case
def waiters_are_served_in_order_and_before_the_next_command():
    settled_leader(cluster)  # a new leader may serve other commands while the waiters find it
    waiters = [Waiter(k, ("BLPOP", "order", 0), worker=worker) for worker in (1, 0) for k in NODES]
    with connect(cluster, 2) as r:
        equal(r.pipeline([("RPUSH", "order", *range(7)), ("LRANGE", "order", 0, -1)]), [7, [b"6"]])
    equal([w.replies()[0][1] for w in waiters], [b"%d" % i for i in range(6)])


@case
def a_move_wakes_the_next_waiter_and_a_transaction_wakes_none_before_its_end():
    last, first = Waiter(1, ("BLPOP", "b", 0)), Waiter(2, ("BRPOPLPUSH", "a", "b", 0))
    with connect(cluster, 3) as r:
        r.pipeline([("MULTI",), ("RPUSH", "a", "gone"), ("DEL", "a"), ("EXEC",), ("SET", "a", "string"), ("DEL", "a"),
                    ("RPUSH", "a", "x")])
    equal(first.replies() + last.replies(), [b"x", [b"b", b"x"]])


@case
def a_waiter_for_two_keys_does_not_overtake_an_older_one():
    old, new = Waiter(1, ("BLPOP", "a", 0)), Waiter(2, ("BLPOP", "a", "b", 0))
    with connect(cluster, 3) as r:
        r.pipeline([("MULTI",), ("RPUSH", "b", "1"), ("RPUSH", "a", "2"), ("EXEC",)])
    equal(old.replies() + new.replies(), [[b"a", b"2"], [b"b", b"1"]])


@case
def every_stream_reader_gets_a_new_entry_but_only_one_consumer_of_a_group():
    run(1, "XADD", "x", "1-0", "f", "old")
    run(1, "XGROUP", "CREATE", "x", "g", "$")
    readers = [Waiter(k, ("XREAD", "BLOCK", 0, "STREAMS", "x", "$")) for k in (1, 2)]
    consumers = [Waiter(k, ("XREADGROUP", "GROUP", "g", k, "BLOCK", 0, "STREAMS", "x", ">")) for k in NODES]
    run(3, "XADD", "x", "2-0", "f", "new")
    for waiter in (*readers, consumers[0]):
        equal(waiter.replies(), [[[b"x", [[b"2-0", [b"f", b"new"]]]]]])
    run(3, "XADD", "x", "3-0", "f", "newer")
    equal(consumers[1].replies(), [[[b"x", [[b"3-0", [b"f", b"newer"]]]]]])
    run(3, "XGROUP", "DESTROY", "x", "g")
    equal(str(consumers[2].replies()[0]).split()[0], "NOGROUP")
    equal(run(1, "XREAD", "BLOCK", 10, "STREAMS", "x", "$"), None)


@contextlib.contextmanager
def crowd(commands: list[tuple]) -> Iterator[list[Redis]]:
    """Blocked clients of one worker. They have arrived in no particular order."""
    def blocked() -> int:
        with cluster.redis(1) as r:
            return int(r.info("clients")["blocked_clients"])

    eventually("no client is blocked", lambda: blocked() == 0)
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(connect(cluster, 1, 0)) for _ in commands]
        for client, command in zip(clients, commands):
            client.sock.sendall(Redis.encode(command))
        eventually("the clients block", lambda: blocked() == len(commands))
        yield clients


def retries(*commands: tuple) -> int:
    """How many blocked commands the leader executes because of these commands."""
    def total() -> int:
        return sum(counter(cluster, k, "group_waiter_retries") for k in NODES)

    before = total()
    with connect(cluster, 1, 0) as r:
        equal([reply for reply in r.pipeline([*commands, ("DBSIZE",)]) if isinstance(reply, Error)], [])
    return total() - before


def without_failover(test: Callable[[], None]) -> Callable[[], None]:
    """A stall of the machine can cause an election, which adds to the counts. The test then starts again."""
    def resends() -> int:
        return sum(counter(cluster, k, "group_resends") + counter(cluster, k, "group_elections_won") for k in NODES)

    @functools.wraps(test)
    def repeat() -> None:
        for attempt in range(3):
            run(1, "FLUSHDB")
            before = resends()
            try:
                return test()
            except AssertionError:
                if attempt == 2 or resends() == before:
                    raise

    return repeat


@case
@without_failover
def blocked_readers_add_nothing_to_the_log():
    def last_index() -> int:
        return replica(cluster, healthy_leader(cluster))["last_index"]

    run(1, "XADD", "news", "1-0", "f", "old")
    before = last_index()
    for turn in range(2, 12):
        with crowd([("XREAD", "BLOCK", 0, "STREAMS", "news", "$")] * 10) as readers:
            run(2, "XADD", "news", turn, "f", "v")
            equal([r.read_inner() for r in readers], [[[b"news", [[b"%d-0" % turn, [b"f", b"v"]]]]]] * 10)
        equal(run(3, "XREAD", "BLOCK", 1, "STREAMS", "news", "$"), None)
    # Beside the ten XADDs, there may be the clean-up after earlier cases. Logged readers take 30 entries more.
    assert last_index() - before < 20, last_index() - before


@case
@without_failover
def a_write_executes_only_the_waiters_that_it_may_serve():
    def consumer(group: int, name: int) -> tuple:
        return "XREADGROUP", "GROUP", group, name, "COUNT", 1, "BLOCK", 0, "STREAMS", "jobs", ">"

    for group in range(5):
        run(1, "XGROUP", "CREATE", "jobs", group, "$", "MKSTREAM")
    later = [("XREAD", "BLOCK", 0, "STREAMS", "jobs", 100 + i * 7 % 30) for i in range(30)]
    with crowd([consumer(group, name) for group in range(5) for name in range(10)] + later):
        # In each group, one consumer gets the entry and the next finds nothing.
        assert retries(("XADD", "jobs", 1, "f", "v")) <= 10
        equal(retries(("XDEL", "jobs", 1), ("EXPIRE", "jobs", 1000), ("XGROUP", "CREATE", "jobs", "new", "$")), 0)
        assert retries(("XADD", "jobs", 103, "f", "v")) <= 13
    with crowd([("BLPOP", "k", 0), ("BLMOVE", "k", "to", "LEFT", "LEFT", 0), ("BZPOPMIN", "k", 0),
                ("XREAD", "BLOCK", 0, "STREAMS", "k", "$")] * 20):
        equal(retries(("SET", "k", 1), ("DEL", "k"), ("SADD", "k", 1), ("DEL", "k")), 0)
        assert retries(("RPUSH", "k", "a", "b"), ("ZADD", "k", 1, "a")) <= 3
    leases = [run(1, "CW.LEASE", "GRANT", 600000) for _ in range(21)]
    lock = f"lock-{leases[0]}"
    token = run(1, "CW.LOCK", lock, leases[0])
    with crowd([("CW.LOCK", lock, lease, "WAIT", 0) for lease in leases[1:]]):
        assert retries(("CW.UNLOCK", lock, token)) <= 2
    run(1, "FLUSHDB")


@case
def a_consumer_is_told_when_its_stream_is_gone():
    for command in (("DEL", "y"), ("SET", "y", "string"), ("PEXPIRE", "y", 1), ("FLUSHDB",)):
        run(1, "DEL", "y")
        run(1, "XGROUP", "CREATE", "y", "g", "$", "MKSTREAM")
        waiter = Waiter(1, ("XREADGROUP", "GROUP", "g", "c", "BLOCK", 0, "STREAMS", "y", ">"))
        run(2, *command)
        equal(str(waiter.replies()[0]), "UNBLOCKED the stream key no longer exists", command[0])


@case
def a_timeout_gives_null_and_pipelined_commands_wait_for_it():
    with connect(cluster, 1) as r:
        equal(r.pipeline([("BLPOP", "t", 0.05), ("RPUSH", "t", "a"), ("BLPOP", "t", 0.05), ("BZPOPMIN", "t", 0.01)]),
              [None, 1, [b"t", b"a"], None])
        error, = r.pipeline([("BLPOP", *["k" * 1000] * 1100, 0)])
        assert "blocking command exceeds" in str(error), error


@case
def client_unblock_ends_a_wait_in_any_worker():
    quiet, loud = Waiter(1, ("BLPOP", "u", 0), ("PING",), worker=0), Waiter(1, ("BLPOP", "u", 0), worker=1)
    with connect(cluster, 1) as r:
        eventually("INFO counts them", lambda: int(r.info("clients")["blocked_clients"]) == 2)
        equal([r("CLIENT", "UNBLOCK", quiet.id), r("CLIENT", "UNBLOCK", loud.id, "ERROR")], [1, 1])
        equal(r("CLIENT", "UNBLOCK", r("CLIENT", "ID")), 0)
        equal(quiet.replies(2), [None, "PONG"])
        error, = loud.replies()
        assert isinstance(error, Error) and str(error).startswith("UNBLOCKED "), error
        equal(r.pipeline([("RPUSH", "u", "a"), ("LLEN", "u")]), [1, 1])
        eventually("INFO counts none", lambda: int(r.info("clients")["blocked_clients"]) == 0)


@case
def a_client_that_has_disconnected_takes_nothing():
    for more in ([], [("PING",)]):
        waiter = Waiter(1, ("BLPOP", "d", 0), *more)
        waiter.redis.close()
        eventually("the connection is closed", lambda: flags(1, waiter.id) == "")
        with connect(cluster, 2) as r:
            equal(r.pipeline([("RPUSH", "d", "a"), ("LPOP", "d")]), [1, b"a"])


def filler(size: int) -> bytes:
    return Redis.encode(("ECHO", "x" * 1000)) * (size // 1000)


@case
def a_client_that_has_disconnected_takes_nothing_however_much_it_has_pipelined():
    run(1, "XGROUP", "CREATE", "dx", "g", "$", "MKSTREAM")
    holder, rival = (run(1, "CW.LEASE", "GRANT", 600_000) for _ in range(2))
    token = run(1, "CW.LOCK", "dl", holder)
    for size, command, offer, check, left in (
            (400_000, ("BLPOP", "dp", 0), ("RPUSH", "dp", "a"), ("LLEN", "dp"), 1),
            (30_000_000, ("BLMOVE", "dm", "to", "LEFT", "LEFT", 0), ("RPUSH", "dm", "a"), ("LLEN", "dm"), 1),
            (5_000, ("BZPOPMIN", "dz", 0), ("ZADD", "dz", 1, "a"), ("ZCARD", "dz"), 1),
            (3_000_000, ("XREADGROUP", "GROUP", "g", "c", "BLOCK", 0, "STREAMS", "dx", ">"),
             ("XADD", "dx", "*", "f", "v"), ("XPENDING", "dx", "g", "-", "+", 1), []),
            (3_000_000, ("CW.LOCK", "dl", rival, "WAIT", 0), ("CW.UNLOCK", "dl", token), ("CW.HOLDER", "dl"), None)):
        waiter = Waiter(1, command)
        waiter.redis.sock.sendall(filler(size) + Redis.encode(command))
        waiter.redis.close()
        eventually("the connection is closed", lambda: flags(1, waiter.id) == "")
        run(2, *offer)
        equal(run(2, *check), left, command[0])


@case
def a_blocking_command_does_not_start_after_its_client_has_closed():
    run(2, "RPUSH", "held", "a")
    with cluster.redis(1) as admin, connect(cluster, 1) as r:
        client_id = r("CLIENT", "ID")
        admin("CLIENT", "PAUSE", 600_000, "WRITE")
        try:
            pipeline = Redis.encode(("SET", "before", 1)) + filler(3_000_000) + Redis.encode(("BLPOP", "held", 0))
            r.sock.sendall(pipeline)
            r.sock.shutdown(socket.SHUT_WR)
            eventually("the node has read it all", lambda: f"qbuf={len(pipeline)} " in admin(
                "CLIENT", "LIST", "ID", client_id).decode())
        finally:
            admin("CLIENT", "UNPAUSE")
        equal(r.file.read(), b"+OK\r\n" + b"$1000\r\n%s\r\n" % (b"x" * 1000) * 3000)
    equal(run(2, "LLEN", "held"), 1)


@case
def a_live_client_gets_every_reply_of_a_large_pipeline_behind_a_blocking_command():
    waiter = Waiter(1, ("BLPOP", "live", 0))
    waiter.redis.sock.sendall(filler(20_000_000) + Redis.encode(("BLPOP", "live", 0)))
    run(2, "RPUSH", "live", "a", "b")
    assert waiter.replies(20_002) == [[b"live", b"a"], *[b"x" * 1000] * 20_000, [b"live", b"b"]]


@case
def the_blocked_client_that_holds_the_most_is_disconnected_at_total_input():
    large, small = (Waiter(1, ("BLPOP", "bound", 0), worker=0) for _ in range(2))
    small.redis.sock.sendall(filler(1_000_000))
    with contextlib.suppress(ConnectionError):
        large.redis.sock.sendall(filler(100_000_000))
    eventually("the connection is closed", lambda: flags(1, large.id) == "")
    assert "exceed limits.total_input: disconnecting client" in cluster.log(1)
    run(2, "RPUSH", "bound", "a")
    equal(small.replies(1001)[0], [b"bound", b"a"])


@case
def waiters_keep_their_order_when_the_leader_is_killed():
    leader = healthy_leader(cluster)
    waiters = [Waiter(k, ("BLPOP", "kept", 0)) for k in others(leader) * 2]
    reader = Waiter(others(leader)[0], ("XREAD", "BLOCK", 0, "STREAMS", "log", "$"))
    run(leader, "XGROUP", "CREATE", "work", "g", "$", "MKSTREAM")
    consumers = [Waiter(k, ("XREADGROUP", "GROUP", "g", k, "COUNT", 1, "BLOCK", 0, "STREAMS", "work", ">"))
                 for k in others(leader) * 2]
    try:
        cluster.run("kill", leader)
        run(others(leader)[1], "XADD", "log", "1-0", "f", "v")
        equal(reader.replies(), [[[b"log", [[b"1-0", [b"f", b"v"]]]]]])
        # A worker's answers show that its waiters have resumed: their requests were in the same stream before.
        for k, worker in itertools.product(others(leader), (0, 1)):
            with connect(cluster, k, worker) as r:
                equal([r("LLEN", "kept"), r("LLEN", "kept")], [0, 0])
        run(others(leader)[0], "RPUSH", "kept", *range(4))
        equal([w.replies()[0][1] for w in waiters], [b"%d" % i for i in range(4)])
        for i in range(1, 5):
            run(others(leader)[0], "XADD", "work", i, "f", "v")
        equal([w.replies()[0][0][1][0][0] for w in consumers], [b"%d-0" % i for i in range(1, 5)])
    finally:
        cluster.run("start", leader)


@contextlib.contextmanager
def jobs(nodes: list[int]) -> Iterator[None]:
    """Jobs flow before and after the block, and each is delivered exactly once."""
    taken: list[int] = []
    pushed: list[int] = []
    errors: list[Exception] = []
    stopping = threading.Event()

    def consume(k: int, timeout: float) -> None:
        with connect(cluster, k) as r:
            while (job := r("BLPOP", "jobs", timeout)) is None or job[1] != b"stop":
                taken.extend([int(job[1])] if job else [])

    def produce(k: int) -> None:
        with connect(cluster, k) as r:
            while not stopping.wait(0.002):
                r("RPUSH", "jobs", len(pushed))
                pushed.append(len(pushed))
            r("RPUSH", "jobs", *["stop"] * 2 * len(nodes))

    def advance() -> None:
        goal = len(pushed) + 20
        eventually("jobs are delivered", lambda: len(taken) >= goal or errors)

    threading.excepthook = lambda failure: errors.append(failure.exc_value)
    threads = [threading.Thread(target=consume, args=(k, t), daemon=True) for k in nodes for t in (0, 0.003)]
    threads.append(threading.Thread(target=produce, args=(nodes[0],), daemon=True))
    for thread in threads:
        thread.start()
    try:
        advance()
        yield
        advance()
    finally:
        stopping.set()
    eventually("the clients end", lambda: errors or not any(thread.is_alive() for thread in threads))
    equal(errors, [])
    equal(sorted(taken), pushed)


@case
def no_job_is_lost_or_delivered_twice_when_the_leader_is_frozen():
    leader = healthy_leader(cluster)
    try:
        with jobs(others(leader)):
            cluster.run("pause", leader)
    finally:
        cluster.run("resume", leader)


@case
def a_node_that_stops_disconnects_its_waiters_and_takes_nothing():
    k, other = others(healthy_leader(cluster))
    waiter = Waiter(k, ("BLPOP", "s", 0))
    cluster.run("stop", k)
    equal(waiter.redis.sock.recv(1), b"")
    with connect(cluster, other) as r:
        equal(r.pipeline([("RPUSH", "s", "a"), ("LPOP", "s")]), [1, b"a"])


finish()
