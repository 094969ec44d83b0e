#!/usr/bin/env python3
"""Fifteen busy linearizable databases stay within the memory bound of docs/operations.md, on leaders and followers."""
from concurrent.futures import ThreadPoolExecutor, wait

from lib import PATIENT, SANITIZED, Cluster, case, equal, eventually, finish
from lib_failover import NODES, TIMEOUT_MS

DATABASES = range(1, 16)
BUFFER_MIB, INPUT_MIB, OUTPUT_MIB = 16, 8, 1
BOUND_MIB = 2 * BUFFER_MIB + INPUT_MIB + OUTPUT_MIB + 32 + 12 * len(DATABASES)
IDLE_MIB = 2 * BUFFER_MIB + 3 * len(DATABASES)
cluster = Cluster(nodes=3, workers=1, options=[
    "partitions=8", "databases=16", PATIENT if SANITIZED else f"request_timeout={TIMEOUT_MS}ms", "segment_size=16mb",
    f"write_buffer_total={BUFFER_MIB}mb", f"total_input={INPUT_MIB}mb", f"total_output={OUTPUT_MIB}mb"])
processes = {k: [cluster.supervisor(k), *cluster.children(k).values()] for k in NODES}


def memory_mib(k):
    kib = 0
    for pid in processes[k]:
        with open(f"/proc/{pid}/status") as f:
            kib += sum(int(line.split()[1]) for line in f if line.startswith("RssAnon:"))
    return kib >> 10


def write(database, size, count):
    with cluster.redis(1 + database % len(NODES), timeout=300) as r:
        equal(r("SELECT", database), "OK")
        value = b"%d" % (database % 10) * size
        equal(r.pipeline([("SET", f"{size}:{i}", value) for i in range(count)]), ["OK"] * count)
        equal(r("GET", f"{size}:{count - 1}") == value, True)


def peak_mib(size, count):
    peak = 0
    with ThreadPoolExecutor(len(DATABASES)) as pool:
        writers = [pool.submit(write, database, size, count) for database in DATABASES]
        while wait(writers, timeout=0.05).not_done:
            peak = max(peak, *map(memory_mib, NODES))
        for writer in writers:
            writer.result()
    print(f"# values of {size} bytes: peak {peak} MiB, bound {BOUND_MIB} MiB")
    return peak


@case
def many_small_values_stay_within_the_bound():
    assert peak_mib(3000, 5000) <= BOUND_MIB or SANITIZED


@case
def large_values_stay_within_the_bound_and_their_memory_is_returned():
    assert peak_mib(1 << 20, 10) <= BOUND_MIB or SANITIZED
    eventually("the nodes return memory", lambda: max(map(memory_mib, NODES)) < IDLE_MIB or SANITIZED)


finish()
