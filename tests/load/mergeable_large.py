"""The rows of scripts/bench mergeable with one large collection. README.md describes the method."""
import json
import random
import statistics
import time
import uuid
from argparse import Namespace
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from lib import Error, Redis
from lib_gray import Firewall, cluster_ports
from linearizable import MIB, NOT_PAGE_CACHE, Database1, Report, running, show
from systems import Clockwise, command, listens, wait_for

NODES = (1, 2, 3)
SMALL, BOARD, LARGE, HUGE = 100, 20_000, 1_000_000, 10_000_000
FILL_BATCH = 1000
FLUSHED_S = 12  # flush_age and the flush
CHANGES = 100
MEMBER_BYTES = 24  # a name and a score
QUIET_S = 5
LOGGED_SIZES = (10, 30, 50, 70, 100, 400, 1000, 10_000, 100_000)
LOGGED_WRITES = 400

# The command that fills a collection, then the write and the read that are measured.
TYPES = {"hash": ("HSET", "HSET {} KEY RANDOM", "HGET {} KEY"),
         "set": ("SADD", "SADD {} KEY", "SISMEMBER {} KEY"),
         "sorted set": ("ZADD", "ZINCRBY {} 500 KEY", "ZRANK {} KEY")}


def port(system: Clockwise, k: int) -> int:
    return int(system.targets[k - 1].split(":")[1])


def member(i: int) -> str:
    """As bench-load names its keys."""
    return f"key:{i:012}"


def fill(system: Clockwise, verb: str, key: str, members: int, database: int = 0) -> None:
    def words(i: int) -> tuple[object, ...]:
        return (member(i), i) if verb == "HSET" else (i, member(i)) if verb == "ZADD" else (member(i),)

    with Redis(port(system, 1)) as node:
        node("SELECT", database)
        for first in range(0, members, FILL_BATCH):
            try:
                node(verb, key, *(word for i in range(first, min(first + FILL_BATCH, members)) for word in words(i)))
            except Error as error:
                raise SystemExit(f"bench: {verb} failed after {first:,} members: {error}") from error


def replicas_agree(system: Clockwise, key: str) -> bool:
    """CW.EXPLAIN repairs nothing."""
    with Redis(port(system, 1)) as node:
        node("HELLO", 3)
        versions = [replica[b"version"] for replica in node("CW.EXPLAIN", key)[b"preference"]]
    return None not in versions and len({version[b"digest"] for version in versions}) == 1


def await_replicas(system: Clockwise, key: str) -> None:
    wait_for(f"the replication of {key}", lambda: replicas_agree(system, key), 3600, 0.5)


def load(system: Clockwise, args: Namespace, members: int, *commands: str, database: int = 0) -> Any:
    return system.load(args, "--database", database, "--keys", members, "--seconds", args.seconds,
                       "--seed", random.randrange(1, 1 << 30),
                       *(word for text in commands for word in ("--command", text)))


def show_cpu(system: Clockwise, args: Namespace, report: Report, kind: str, members: int) -> None:
    """The time includes the flush of what a load has written, less what the nodes use when idle."""
    def cpu_until_flushed() -> float:
        before = system.cpu()
        time.sleep(FLUSHED_S)
        return float(system.cpu() - before)

    idle = cpu_until_flushed()
    costs_us, errors = [], 0
    for key, size in (("large", members), ("small", SMALL)):
        results = [load(system, args, size, *(text.format(key) for text in TYPES[kind][1:]))
                   for _ in range(args.rounds)]
        seconds = sum(result["cpu_seconds"] for result in results) + max(cpu_until_flushed() - idle, 0)
        costs_us.append(2e6 * seconds / max(sum(result["set"]["ok"] for result in results), 1))
        errors += sum(result["set"]["failed"] for result in results)
    large, small = costs_us
    show(report, f"{kind}: CPU time, times {SMALL} members", large / small, "x", 5, 1.5,
         f"a write and a read: {large:,.0f} us with {members:,} members, {small:,.0f} us with {SMALL}, {errors} errors",
         errors, "mergeable", members=members)


def show_written(system: Clockwise, args: Namespace, report: Report, kind: str, members: int) -> None:
    before = system.written()
    results = [load(system, args, members, TYPES[kind][1].format("large"))["set"] for _ in range(args.rounds)]
    time.sleep(FLUSHED_S)
    written = system.written() - before
    writes, errors = (sum(result[name] for result in results) for name in ("ok", "failed"))
    if written == 0:
        print("# bytes written left out: TMPDIR is not on a disk", flush=True)
        return
    show(report, f"{kind}: written by a node per write", written / len(NODES) / max(writes, 1) / 1024, "KiB", 64, 4,
         f"{writes:,} writes among {members:,} members, {errors} errors", errors, "mergeable", members=members)


def large(args: Namespace, report: Report) -> None:
    members = args.members or LARGE
    for kind, (verb, _, _) in TYPES.items():
        with running(Clockwise("clockwise", 3, 1)) as system:
            fill(system, verb, "small", SMALL)
            fill(system, verb, "large", members)
            await_replicas(system, "large")
            time.sleep(FLUSHED_S)
            show_cpu(system, args, report, kind, members)
            show_written(system, args, report, kind, members)


def leaderboard(args: Namespace, report: Report) -> None:
    with running(Database1(3)) as system:
        for database in (0, 1):
            fill(system, "ZADD", "board", BOARD, database)
        rounds = [[load(system, args, BOARD, "ZINCRBY board 500 KEY", database=database)["set"] for database in (0, 1)]
                  for _ in range(args.rounds)]
    errors = sum(result["failed"] for pair in rounds for result in pair)
    ours, theirs = (statistics.median(result["ops"] for result in results) for results in zip(*rounds))
    ratio = statistics.median(a["ops"] / b["ops"] for a, b in rounds)
    show(report, f"ZINCRBY among {BOARD:,}, times database 1", ratio, "x", 0.25, 1,
         f"{ours:,.0f}/s, database 1 {theirs:,.0f}/s, {errors} errors", errors, "mergeable")


def info(system: Clockwise, name: str) -> list[int]:
    values = []
    for k in NODES:
        with Redis(port(system, k)) as node:
            values.append(int(node.info("clockwise")[name]))
    return values


def logged_bytes(system: Clockwise) -> float:
    """The mean of the nodes, once their background work has ended."""
    def read(k: int) -> int:
        with Redis(port(system, k)) as node:
            return int(node.info("persistence")["journal_written_bytes"])

    last = -1
    while (total := sum(map(read, NODES))) != last:
        last = total
        time.sleep(0.5)
    return total / len(NODES)


def logged(args: Namespace, report: Report) -> None:
    members, dice, costs = args.members or LARGE, random.Random(1), {}

    def add(key: str, count: int) -> None:
        node("SADD", key, *(str(uuid.UUID(int=dice.getrandbits(128))) for _ in range(count)))

    with running(Clockwise("clockwise", 3, 1)) as system, Redis(port(system, 1)) as node:
        for size in [size for size in LOGGED_SIZES if size < members] + [members]:
            keys = [f"set:{size}:{i}" for i in range(max(5 * LOGGED_WRITES // size, 1))]
            for key in keys:
                for first in range(0, size, 50 * FILL_BATCH):
                    add(key, min(50 * FILL_BATCH, size - first))
            await_replicas(system, keys[-1])
            before = logged_bytes(system)
            for i in range(LOGGED_WRITES):
                add(keys[i % len(keys)], 1)
            costs[size] = (logged_bytes(system) - before) / LOGGED_WRITES
    show(report, "logged for one SADD, at the worst size", max(costs.values()), "B", 4096, 600,
         "; ".join(f"{size:,} members: {cost:,.0f}" for size, cost in costs.items()), case="mergeable")


def bulk(args: Namespace, report: Report) -> None:
    members = args.members or LARGE
    with running(Clockwise("clockwise", 3, 1)) as system, Redis(port(system, 1)) as node:
        before = system.written()
        for first in range(0, members, FILL_BATCH):
            node.pipeline([("SADD", "bulk", member(i)) for i in range(first, min(first + FILL_BATCH, members))],
                          FILL_BATCH)
        await_replicas(system, "bulk")
        time.sleep(FLUSHED_S)
        written, missing = system.written() - before, members - node("SCARD", "bulk")
    if written == 0:
        print("# bytes written left out: TMPDIR is not on a disk", flush=True)
        return
    row, cost = "written by a node per pipelined member", written / len(NODES) / members
    print(f"{row:42} {cost:8.2f} B    aim 400  {members:,} members, {missing} missing", flush=True)
    report.append({"case": "mergeable", "row": row, "value": cost, "unit": "B", "aim": 400, "errors": missing})


def link_bytes(system: Clockwise) -> int:
    """What the workers and antientropyd of all nodes have sent."""
    sent = 0
    for k in NODES:
        dump = json.loads(command(f"{system.build}/clockwise-shmdump", f"{system.dir}/{k}/run", "--json")[1])
        sent += dump["workers"][0]["counters"]["peer_bytes_out"] + dump["repair"]["counters"]["repair_bytes_out"]
    return sent


def heal_partition(system: Clockwise, firewall: Firewall, members: int) -> tuple[int, int]:
    """Returns the bytes on the links, and how often a node lacks a change afterwards."""
    changed = random.Random(1).sample(range(members), 2 * CHANGES)
    firewall.drop(3, (1, 2))
    wait_for("the partition", lambda: info(system, "ring_members_alive") == [2, 2, 1])
    for k, numbers in ((1, changed[:CHANGES]), (3, changed[CHANGES:])):
        with Redis(port(system, k)) as node:
            for i in numbers:
                node("ZINCRBY", "large", 500, member(i))
    before = link_bytes(system)
    firewall.heal(3)
    wait_for("the end of the partition", lambda: info(system, "ring_members_alive") == [3, 3, 3], 600)
    wait_for("the delivery of the hints", lambda: not any(info(system, "hints_pending")), 3600)
    await_replicas(system, "large")
    with Redis(port(system, 1)) as node:
        node("ZADD", "large", 0, "joined")  # it stores and replicates the join of both sides
    await_replicas(system, "large")
    missing = 0
    for k in NODES:
        with Redis(port(system, k)) as node:
            scores = node("ZMSCORE", "large", *map(member, changed))
        missing += sum(score != b"%d" % (i + 500) for i, score in zip(changed, scores))
    time.sleep(QUIET_S)
    return link_bytes(system) - before, missing


def heal_in_namespace(args: Namespace, report: Report) -> None:
    members = args.members or LARGE
    try:
        firewall = Firewall(lambda k: cluster_ports(port(system, k)))
    except OSError as error:
        print(f"# left out: {error}", flush=True)
        return
    options = ("r=1", "w=1", "databases=1")
    with running(Clockwise("clockwise", 3, 1, *options, up=["--no-start"])) as system:
        for k in NODES:
            with firewall.starting(k):
                system.script("start", k, "--no-wait")
        wait_for("the nodes' start", lambda: all(listens(port(system, k)) for k in NODES))
        wait_for("the ring", lambda: all(info(system, "ring_ready")) and min(info(system, "ring_members_alive")) == 3)
        fill(system, "ZADD", "large", members)
        await_replicas(system, "large")
        before = link_bytes(system)
        time.sleep(QUIET_S)
        idle = (link_bytes(system) - before) / QUIET_S
        sent, missing = heal_partition(system, firewall, members)
    show(report, "bytes to heal, share of the members", 100 * sent / (members * MEMBER_BYTES), "%", 10, 1,
         f"{sent:,} bytes for {members:,} members, idle links send {idle:,.0f} a second, {missing} changes missing",
         missing, "mergeable", members=members)


def heal(args: Namespace, report: Report) -> None:
    # Only this thread enters the network namespace, so that later rows run outside it.
    with ThreadPoolExecutor(1) as pool:
        pool.submit(heal_in_namespace, args, report).result()


def wipe(args: Namespace, report: Report) -> None:
    members = args.members or HUGE
    peaks = dict.fromkeys(NODES, 0.0)

    def is_rebuilt() -> bool:
        for k in NODES:
            peaks[k] = max(peaks[k], system.memory(NOT_PAGE_CACHE, system.pids([k])) / MIB)
        return replicas_agree(system, "huge")

    with running(Clockwise("clockwise", 3, 1, "r=1")) as system:
        began = time.monotonic()
        fill(system, "SADD", "huge", members)
        await_replicas(system, "huge")
        load_s = time.monotonic() - began
        print(f"loaded {members:,} members in {load_s:,.1f} s", flush=True)
        system.script("kill", 3)
        system.script("wipe", 3)
        began = time.monotonic()
        system.script("start", 3)
        wait_for("the rebuild of node 3", is_rebuilt, 3600, 0.2)
        seconds = time.monotonic() - began
        with Redis(port(system, 3)) as node:
            wait_for("the end of the repair", lambda: node.info("antientropy")["vnodes_not_whole"] == "0", 600)
            for k in (1, 2):
                system.script("kill", k)
            count = node("SCARD", "huge")
            missing = sum(node("SISMEMBER", "huge", member(random.randrange(members))) == 0 for _ in range(1000))
    print(f"a wiped node has {count:,} members again after {seconds:,.1f} s; peak memory {peaks[3]:,.0f} MiB, "
          f"{max(peaks[1], peaks[2]):,.0f} MiB on the others; {missing} of 1,000 samples missing", flush=True)
    report.append({"case": "mergeable", "row": "wipe", "members": members, "load_seconds": load_s, "seconds": seconds,
                   "peak_mib": list(peaks.values()), "errors": missing + abs(members - count)})
