#!/usr/bin/env python3
"""CLIENT PAUSE covers a cluster that poses as one server, or fails."""
import contextlib
import signal
import threading

from lib import Cluster, case, equal, eventually, finish, kill, kill_together

NODES = (1, 2, 3)
LONG_MS = 600_000
OPTIONS = ["partitions=8", "databases=1", "profile=redis"]
SLOW_WRITE = "for i = 1, 5e6 do end return redis.call('incr', KEYS[1])"
cluster = Cluster(3, 2, OPTIONS)


def run(k, *words, on=cluster):
    with on.redis(k) as r:
        return r.pipeline([words])[0]


@contextlib.contextmanager
def paused(mode="WRITE", on=cluster):
    equal(run(1, "CLIENT", "PAUSE", LONG_MS, mode, on=on), "OK")
    try:
        yield
    finally:
        equal(run(2, "CLIENT", "UNPAUSE", on=on), "OK")


def waiting(k, *words, on=cluster):
    """A connection whose command is known to wait."""
    r = on.redis(k)
    client_id = r("CLIENT", "ID")
    r.send(*words)
    eventually(f"{words} waits at node {k}", lambda: b" flags=b " in run(k, "CLIENT", "LIST", "ID", client_id, on=on))
    return r


def succeed(connections):
    for r in connections:
        with r:
            assert r.read() is not None


@case
def no_write_takes_effect_after_the_ok():
    done = threading.Event()

    def write(k, words):
        with cluster.redis(k) as r:
            while not done.is_set():
                r.pipeline([words] * 5)

    commands = (["INCR", "n"], ["EVAL", SLOW_WRITE, 1, "n"])
    threads = [threading.Thread(target=write, args=(k, words)) for k, words in zip((1, 2, 3, 3), commands * 2)]
    for thread in threads:
        thread.start()
    try:
        count = None
        for _ in range(2):
            eventually("the clients write", lambda: run(1, "GET", "n") != count)
            with paused():
                count = run(1, "GET", "n")
                eventually("all writers wait", lambda: len(threads) == sum(
                    run(k, "CLIENT", "LIST").count(b" flags=b ") for k in NODES))
                equal(run(1, "GET", "n"), count)
    finally:
        done.set()
        for thread in threads:
            thread.join()


@case
def info_shows_the_pause_at_every_node():
    def pause_of(k):
        with cluster.redis(k) as r:
            info = r.info("clients")
        return info["paused_actions"], int(info["paused_timeout_milliseconds"]) > 0

    with paused():
        equal([pause_of(k) for k in NODES], [("write", True)] * 3)
    equal([pause_of(k) for k in NODES], [("none", False)] * 3)


@case
def the_write_of_a_client_that_has_given_up_is_dropped():
    with paused():
        for k in NODES:
            with waiting(k, "INCR", "abandoned"):
                pass
            eventually("the client is gone", lambda k=k: b" flags=b " not in run(k, "CLIENT", "LIST"))
    equal(run(1, "INCR", "abandoned"), 1)


@case
def a_pause_of_all_commands_holds_reads_and_a_short_one_ends_by_itself():
    with paused("ALL"):
        readers = [waiting(k, "EXISTS", "n") for k in NODES]
    succeed(readers)
    with cluster.redis(1) as r:
        equal(r.pipeline([["CLIENT", "PAUSE", 50, "WRITE"], ["SET", "a", 1]]), ["OK", "OK"])
        equal(r.pipeline([["MULTI"], ["SET", "a", 2], ["CLIENT", "PAUSE", 50, "WRITE"], ["EXEC"]])[-1], ["OK", "OK"])
    equal(run(3, "SET", "a", 3), "OK")


@case
def a_blocked_client_is_no_obstacle_and_its_next_write_waits():
    with waiting(3, "BLPOP", "jobs", 0) as blocked:
        blocked.send("SET", "after", 1)
        with paused():
            client_id = run(3, "CLIENT", "LIST").split(b" flags=b ")[0].splitlines()[-1].split()[0][3:]
            equal(run(3, "CLIENT", "UNBLOCK", client_id), 1)
            equal(blocked.read(), None)
            eventually("its write waits", lambda: b" flags=b " in run(3, "CLIENT", "LIST", "ID", client_id))
            equal(run(3, "GET", "after"), None)
        equal(blocked.read(), "OK")


@case
def keys_are_neither_expired_nor_evicted():
    run(1, "FLUSHALL")
    with cluster.redis(1) as r:
        r.pipeline([["SET", f"key{i}", "x" * 20_000] for i in range(100)])
        r("SET", "brief", 1, "PX", 1000)
        with paused():
            keys, ends = r("DBSIZE"), int(r("TIME")[0]) + 3
            r("CONFIG", "SET", "maxmemory-policy", "allkeys-random", "maxmemory", 1 << 20)
            eventually("the TTL is long over", lambda: int(r("TIME")[0]) >= ends)
            equal(r("DBSIZE"), keys)
        eventually("keys are evicted", lambda: r("DBSIZE") < 100)
        r("CONFIG", "SET", "maxmemory", 0)


@case
def workers_and_nodes_that_start_join_the_pause():
    cluster.run("stop", 3)
    with paused():
        cluster.run("start", 3)
        writers = [waiting(3, "INCR", "started") for _ in range(4)]
        old = cluster.children(2)
        kill_together([old["worker-0"], old["worker-1"]])
        eventually("new workers", lambda: len(set(cluster.children(2).values()) - set(old.values())) == 2)
        cluster.await_connected()
        writers += [waiting(2, "INCR", "started") for _ in range(4)]
        equal(cluster.retry(1, 0, "GET", "started"), None)
    succeed(writers)


@case
def a_node_that_does_not_answer_makes_it_fail_and_nothing_is_paused():
    frozen = [pid for role, pid in cluster.children(3).items() if role.startswith("worker")]
    kill_together(frozen, signal.SIGSTOP)
    try:
        refusal = str(run(1, "CLIENT", "PAUSE", LONG_MS, "WRITE"))
    finally:
        for pid in frozen:
            kill(pid, signal.SIGCONT)
    assert refusal.startswith("CLUSTERDOWN node3 "), refusal
    cluster.await_connected()
    equal([cluster.retry(k, 0, "SET", "a", 1) for k in NODES], ["OK"] * 3)


@case
def an_option_limits_it_to_one_node():
    run(1, "CONFIG", "SET", "client_pause", "node")
    equal(run(1, "CLIENT", "PAUSE", LONG_MS, "WRITE"), "OK")
    writer = waiting(1, "INCR", "a")
    equal(cluster.retry(2, 0, "SET", "a", 1), "OK")
    equal(run(1, "CLIENT", "UNPAUSE"), "OK")
    succeed([writer])
    cluster.destroy()


@case
def it_covers_other_data_centres():
    sites = Cluster(2, 1, ["partitions=8", "databases=1", "client_pause=cluster", "n=1", "r=1", "w=1"], datacenters=2)
    with paused(on=sites):
        writer = waiting(2, "SET", "a", 1, on=sites)
    succeed([writer])
    sites.destroy()


finish()
