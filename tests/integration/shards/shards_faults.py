#!/usr/bin/env python3
"""Sharded databases while nodes are killed."""
from lib import Cluster, case, equal, eventually, finish
from lib_failover import OPTIONS
from lib_shard_clients import Teller
from lib_shards import connect, keys, outcome, shard


@case
def transfers_keep_the_sum_while_each_node_is_killed() -> None:
    cluster = Cluster(nodes=3, workers=1, options=(*OPTIONS, "databases=2"))
    shard(cluster, 1, 4)
    tellers = [Teller(cluster, k) for k in (1, 2, 3)]
    try:
        for victim in tellers:
            victim.advance()
            cluster.run("kill", victim.k)
            for teller in tellers:
                if teller is not victim:
                    teller.advance()
            cluster.run("start", victim.k)
            victim.advance()
    finally:
        for teller in tellers:
            teller.stopping.set()
    for teller in tellers:
        teller.join()
        equal(teller.error, None)
    cluster.run("down")


@case
def a_shard_without_a_majority_fails_only_what_needs_it() -> None:
    """With one replica of each shard, a dead node takes only its own shards along."""
    cluster = Cluster(nodes=2, workers=1, options=("partitions=8", "databases=2", "n=1", "r=1", "w=1"))
    shard(cluster, 1, 4)
    names = keys("key")

    def local_shards() -> list[int]:
        lines = [line for line in r.info("groups").values() if line.startswith("db=1,")]
        settled = 0 < len(lines) < 4 and all("role=leader" in line and "voters=1,learners=0" in line for line in lines)
        return [int(line.rsplit("=", 1)[1]) for line in lines] if settled else []

    with connect(cluster, 1) as r, connect(cluster, 1) as stuck:
        here = eventually("each node has some shards", local_shards)
        away = next(number for number in range(4) if number not in here)
        good, bad = [names[number] for number in here], names[away]
        equal(r("MSET", *(word for name in names for word in (name, 0))), "OK")
        equal(r("MGET", *names), [b"0"] * 4)
        cluster.run("kill", 2)
        commands = [("GET", bad), ("SET", bad, 0), ("MSET", good[0], 1, bad, 1), ("DBSIZE",)] + [("GET", bad)] * 3000
        stuck.sock.sendall(b"".join(map(stuck.encode, commands)))
        equal(r("SET", good[-1], 0), "OK")
        equal(r("MGET", *good), [b"0"] * len(good))
        eventually("INFO counts the other shards", lambda: "db1" in r.info("keyspace"))
        r("CONFIG", "SET", "request_timeout", "1s")  # only failures remain
        read, write, across, count, *rest = (str(stuck.read_inner()) for _ in commands)
        assert read.startswith(f"CLUSTERDOWN shard {away} of database 1 has no leader"), read
        assert write.startswith("UNKNOWN") or write.endswith("nothing was written"), write
        assert across.startswith("CLUSTERDOWN a shard of database 1") and across.endswith("nothing was written"), across
        assert count.startswith("CLUSTERDOWN") and set(rest) == {read}, (count, set(rest))
        cluster.run("start", 2)
        eventually("the failed transaction has left nothing", lambda: outcome(r, "MGET", *names) == [b"0"] * 4)


finish()
