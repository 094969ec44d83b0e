#!/usr/bin/env python3
"""A node with many workers: what it costs when idle, where its memory is, and the warning about too few partitions."""
import glob
import json
import os
import shutil
import signal
import subprocess
import time
from pathlib import Path

from lib import (BUILD, SANITIZED, Cluster, background_case, case, despite_deletions, equal, eventually,
                 finish, kill, skip)

WORKERS = 16
ALONE = ["n=1", "r=1", "w=1"]
WARNING = "8 partitions are too few for 16 workers: 8 of them have no vnode. Use partitions = 128."
cluster = Cluster(1, WORKERS, [*ALONE, "partitions=8", "databases=1", "flush_age=100ms", "cpu_pin=yes"])


def counters(node, name):
    return [worker["counters"][name] for worker in node.dump(1)["workers"]]


def sleeps(pid):
    with open(f"/proc/{pid}/status") as f:
        return next(int(line.split()[1]) for line in f if line.startswith("voluntary_ctxt_switches"))


def await_idle(node):
    """A worker that does its housekeeping every 100 ms goes to sleep ten times a second."""
    workers = [pid for name, pid in node.children(1).items() if name.startswith("worker")]

    def is_idle():
        began, before = time.monotonic(), list(map(sleeps, workers))
        time.sleep(1)
        most = max(sleeps(pid) - count for pid, count in zip(workers, before))
        return most <= 3 * (time.monotonic() - began)
    eventually("no worker wakes more than three times a second", is_idle)


@background_case
def a_hung_idle_worker_is_reported_and_replaced():
    node = Cluster(1, 2, [*ALONE, "partitions=8", "databases=1", "segment_size=1mb"])
    await_idle(node)
    hung = node.children(1)["worker-1"]
    kill(hung, signal.SIGSTOP)
    eventually("health reports it", lambda: "does not respond" in node.clockwise(1, "health")[1])
    with open(os.path.join(node.dir, "1", "node.conf")) as f:
        text = f.read()
    with open(os.path.join(node.dir, "1", "node.conf"), "w") as f:
        f.write(text.replace("watchdog_timeout = 60s", "watchdog_timeout = 3s"))
    kill(node.supervisor(1), signal.SIGHUP)
    eventually("the watchdog replaces it", lambda: node.children(1).get("worker-1", hung) != hung)
    assert f"worker 1 (pid {hung}) does not answer" in node.log(1)
    node.destroy()


@background_case
def a_plan_warns_if_the_ring_outgrows_its_partitions():
    pair = Cluster(1, 6, [*ALONE, "partitions=8", "databases=1", "segment_size=1mb"], spare=1)
    address = pair.run("add").split()[-1]
    eventually("the join is staged", lambda: pair.clockwise(1, "join", address)[0] == 0)
    balance = pair.admin(1, "plan")["worker_balance"]
    equal((balance["workers"], balance["uneven"], balance["recommended_partitions"]), (12, True, 128))
    assert balance["workers_without_vnodes"] >= 4, balance
    assert f"warning: {balance['warning']}\n" in pair.clockwise(1, "plan")[1]
    pair.destroy()


@case
def bootstrap_and_status_name_a_better_partition_count():
    eventually("the log warns", lambda: WARNING in cluster.log(1))
    eventually("the verdict is unaffected", lambda: cluster.clockwise(1, "health")[0] == 0)
    assert f"note: {WARNING}" in cluster.clockwise(1, "status")[1]
    balance = cluster.admin(1, "status")["worker_balance"]
    assert balance.pop("warning").startswith(WARNING)
    equal(balance, {"workers": 16, "workers_without_vnodes": 8, "least_even_node": "node1", "vnodes_min": 0,
                    "vnodes_max": 1, "uneven": True, "recommended_partitions": 128})
    equal(counters(cluster, "store_vnodes").count(0), 8)
    equal(cluster.log(1).count(WARNING), 1)


@case
def the_configuration_check_warns_before_the_bootstrap():
    path = os.path.join(cluster.dir, "other.conf")
    for partitions in (8, 128):
        with open(path, "w") as f:
            f.write(f"[node]\nworkers = 16\ndata_dir = {cluster.dir}/none\n[cluster]\npartitions = {partitions}\n")
        done = subprocess.run([os.path.join(BUILD, "clockwised"), "-t", "-c", path], capture_output=True, text=True)
        equal(done.returncode, 0)
        assert WARNING in done.stderr if partitions == 8 else "too few" not in done.stderr, done.stderr


def every_thread_of_a_worker_prefers_the_memory_of_its_cpu():
    for worker in cluster.dump(1)["workers"]:
        pid = cluster.children(1)[f"worker-{worker['index']}"]
        node = glob.glob(f"/sys/devices/system/cpu/cpu{worker['cpu']}/node*")[0].rsplit("node", 1)[1]
        texts = despite_deletions(lambda: [path.read_text() for path in Path(f"/proc/{pid}/task").glob("*/numa_maps")])
        threads = list(filter(None, texts))  # a thread that is exiting has no memory
        assert len(threads) > 1
        for text in threads:
            maps = [line.split() for line in text.splitlines()]
            equal({words[1] for words in maps}, {f"prefer:{node}"})
            own = next(words for words in maps if f"/worker-{worker['index']}.seg " in " ".join(words))
            assert any(word.startswith(f"N{node}=") for word in own), own


with open("/proc/self/status") as status:
    if "Seccomp:\t0" not in status.read() or not os.path.exists("/proc/self/numa_maps"):
        skip("NUMA policy", "the kernel has no NUMA support, or a seccomp filter may refuse set_mempolicy")
    else:
        case(every_thread_of_a_worker_prefers_the_memory_of_its_cpu)


def journals(node):
    return despite_deletions(lambda: sorted(map(os.path.getsize, glob.glob(f"{node.data_dir(1)}/journal/*/*.wal"))))


@case
def an_idle_worker_has_little_private_memory():
    with open(f"/proc/{cluster.children(1)['worker-1']}/smaps_rollup") as f:
        kib = {words[0]: int(words[1]) for words in map(str.split, f) if words[-1] == "kB"}
    assert SANITIZED or kib["Anonymous:"] - kib["AnonHugePages:"] < 6 << 10, kib


def only_workers_with_data_preallocate_their_journals():
    equal(journals(cluster), [1 << 20] * WORKERS)
    equal(cluster.retry(1, 0, "SET", "first", "v"), "OK")
    eventually("one worker has its next segment and its reserve",
               lambda: journals(cluster) == [1 << 20] * WORKERS + [8 << 20] * 2)


def a_linearizable_database_0_needs_no_preallocated_journal():
    node = Cluster(1, 2, [*ALONE, "partitions=8", "databases=1", "profile=redis"])
    equal(node.retry(1, 0, "SET", "key", "v"), "OK")
    equal(journals(node), [64 << 10] * 2)
    node.destroy()


if shutil.disk_usage(cluster.dir).free < 2 << 30:
    skip("unused journals", "a node preallocates them on a disk with so little free space")
else:
    case(only_workers_with_data_preallocate_their_journals)
    case(a_linearizable_database_0_needs_no_preallocated_journal)


@case
def fewer_workers_keep_the_data_and_have_a_reserve_for_deleting_it():
    node = Cluster(1, 3, [*ALONE, "partitions=8", "databases=3", "segment_size=1mb"])
    keys = [(database, f"key:{i}") for database in range(3) for i in range(20)]
    for database, key in keys:
        node.retry(1, database, "SET", key, key)
    node.run("stop", 1)
    conf = Path(node.dir, "cluster.json")
    conf.write_text(json.dumps({**json.loads(conf.read_text()), "workers": 1}))
    node.run("start", 1)
    eventually("the worker has its reserve", lambda: journals(node) == [256 << 10, 1 << 20, 1 << 20])
    for database, key in keys:
        equal(node.retry(1, database, "GET", key), key.encode())
    node.destroy()


@case
def idle_workers_sleep_and_still_expire_keys():
    with cluster.redis(1) as r:
        equal(r.pipeline([("SET", f"key:{i}", "v", "PX", 5000) for i in range(40)]), ["OK"] * 40)
    await_idle(cluster)
    eventually("sleeping workers count as healthy", lambda: cluster.clockwise(1, "health")[0] == 0)
    eventually("the keys expire without a request", lambda: sum(counters(cluster, "store_expired")) == 40)


finish()
