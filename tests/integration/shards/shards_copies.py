#!/usr/bin/env python3
"""Short commands that write large values stay within the memory bound of docs/operations.md."""
from concurrent.futures import ThreadPoolExecutor, wait

from lib import SANITIZED, Cluster, case, equal, finish
from lib_shards import keys, shard

SHARDS, BUFFER_MIB, INPUT_MIB, OUTPUT_MIB, VALUE_MIB = 8, 8, 8, 8, 10
BOUND_MIB = 2 * BUFFER_MIB + INPUT_MIB + OUTPUT_MIB + 64 + 12 * SHARDS
TAGS = keys("t", SHARDS)
cluster = Cluster(1, 1, ["partitions=8", "databases=2", "request_timeout=60s", "segment_size=4mb",
                         f"write_buffer_total={BUFFER_MIB}mb", f"total_input={INPUT_MIB}mb",
                         f"total_output={OUTPUT_MIB}mb"])
shard(cluster, 1, SHARDS)
processes = [cluster.supervisor(1), *cluster.children(1).values()]


def memory_mib():
    kib = 0
    for pid in processes:
        with open(f"/proc/{pid}/status") as f:
            kib += sum(int(line.split()[1]) for line in f if line.startswith("RssAnon:"))
    return kib >> 10


def send(*command):
    with cluster.redis(1, timeout=300) as r:
        return r.pipeline([("SELECT", 1), command])[-1]


def together(commands, wanted):
    """The manual allows one large request seven times its value."""
    send("MEMORY", "PURGE")
    peak, bound = 0, BOUND_MIB + 7 * VALUE_MIB
    with ThreadPoolExecutor(len(commands)) as pool:
        sent = [pool.submit(send, *command) for command in commands]
        while wait(sent, timeout=0.01).not_done:
            peak = max(peak, memory_mib())
    equal({each.result() for each in sent}, {wanted})
    print(f"# peak {peak} MiB, bound {bound} MiB")
    assert peak <= bound or SANITIZED


@case
def copies_within_shards_take_turns():
    for tag in TAGS:
        equal(send("SETRANGE", tag, (VALUE_MIB << 20) - 1, "x"), VALUE_MIB << 20)
    together([("BITOP", "NOT", f"{{{tag}}}a", tag) for tag in TAGS], VALUE_MIB << 20)


@case
def moves_across_shards_take_turns():
    together([("RENAME", f"{{{TAGS[i]}}}a", f"{{{TAGS[i + 1]}}}b") for i in range(4)], "OK")


finish()
