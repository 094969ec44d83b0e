"""scripts/bench linearizable: database 1 beside etcd and Redis. README.md describes the method."""
import concurrent.futures
import contextlib
import math
import os
import random
import select
import signal
import statistics
import time
from argparse import Namespace
from collections.abc import Iterator, Sequence
from typing import Any

from lib import Error, Redis, despite_deletions
from systems import Clockwise, Etcd, RedisServer, System, can_speak_etcd, wait_for

Report = list[dict[str, Any]]

MIB = 1 << 20
AOF_ALWAYS = ("--appendonly", "yes", "--appendfsync", "always")
SETTLE_S = 2
FAULT_AT_S = 0.5
LOAD_AFTER_FAULT_S = 1  # requests that are in flight then are still awaited
HAND_BACK_S = 1.5  # a leader hands over to the preferred one no sooner than a second after its election
PAUSE_LIMITS_MS = {"killed": (300, 50), "frozen": (700, 250)}  # floor and aim
ETCD_ATTEMPT_MS = 100
UNUSED_LIMIT_MIB = 16
MANY_KEYS = 5_000_000
MANY_KEYS_ALLOWANCE_MIB = 200
ELEMENT_MIB = 100
NOT_PAGE_CACHE = ("Pss_Anon:", "Pss_Shmem:")
# The command that fills the collection, then those that are measured.
SIZE_COMMANDS = {"hash": ["HSET c KEY 1", "HINCRBY c KEY 1"],
                 "set": ["SADD c KEY", "SREM c KEY", "SADD c KEY"],
                 "sorted set": ["ZADD c NUMBER KEY", "ZINCRBY c 500 KEY", "ZRANK c KEY"],
                 "list": ["RPUSH c KEY", "LPUSH c KEY", "RPOP c"],
                 "stream": ["XADD c * f KEY", "XADD c MAXLEN SIZE * f KEY"]}

ZEROS = "local a = ('\\0'):rep(2^10):rep(2^13) "  # 8 MiB
NUMBERS = "local t = {} for i = 1, 1e6 do t[i] = i end "
# All but the last few repeat one operation until the time limit stops them.
HEAVY_SCRIPTS = {
    "empty loop": "while true do end",
    "commands": "while true do redis.call('GET', 'k') end",
    "compare 8 MiB": ZEROS + "while a <= a do end",
    "compare 250 KB, commands": "local a = ('\\0'):rep(1e3):rep(250) while a <= a do redis.call('PING') end",
    "string to number": "local a = ('0'):rep(2^10):rep(2^14) while a + 0 do end",
    "concatenate": ZEROS + "while true do local _ = a .. a end",
    "upper, reverse, format": ZEROS + "while true do a:upper() a:reverse() string.format('%s', a) end",
    "sha1hex": ZEROS + "while true do redis.sha1hex(a) end",
    "table.remove, insert": NUMBERS + "while true do table.insert(t, 1, table.remove(t, 1)) end",
    "table.concat": NUMBERS + "while true do table.concat(t) end",
    "table.sort": NUMBERS + "while true do table.sort(t) end",
    "unpack": "local t = {} while true do unpack(t, 1, 7000) end",
    "rehash": "while true do local t = {} for i = 1, 5e5 do t[i + 0.5] = i end end",
    "collect": "local t = {} for i = 1, 4e5 do t[i] = {} end while true do collectgarbage() end",
    "cjson": NUMBERS + "while true do cjson.decode(cjson.encode(t)) end",
    "cmsgpack": NUMBERS + "while true do cmsgpack.unpack(cmsgpack.pack(t)) end",
    "fill the memory": "local t = {} while true do t = {t} end",
    "compile 2 MB": "local a return a" + " and a" * 330_000,
    "table.maxn, commands": "local t = {} for i = 1, 1e5 do t[i] = i end while table.maxn(t) do redis.call('PING') end",
    "LRANGE of 100,000": "while true do redis.call('LRANGE', 'list', 0, -1) end",
    "SORT of 100,000": "while true do redis.call('SORT', 'list', 'LIMIT', 0, 1) end",
    "GET of 8 MB": "while true do redis.call('GET', 'string') end",
    "100,000 PUBLISHes": "for i = 1, 1e5 do redis.call('PUBLISH', 'channel', i) end",
    "reply of 500,000 numbers": "local t = {} for i = 1, 5e5 do t[i] = i end return t",
}
ZADDS = "redis.call('DEL', 'z') for i = 1, 60000 do redis.call('ZADD', 'z', math.random(), i) end "
WRITING_SCRIPTS = {
    "60,000 ZADDs": ZADDS,
    "100,000 SETs": "for i = 1, 1e5 do redis.call('SET', 'k' .. i, i) end",
    "300 SETs of 100 KB": "local v = ('x'):rep(1e5) for i = 1, 300 do redis.call('SET', 'v' .. i, v) end",
    "SORT and STORE of 100,000": "redis.call('SORT', 'list', 'STORE', 'sorted')",
    "SET of 8 MB": "redis.call('SET', 'string', ('x'):rep(1e3):rep(8e3))",
    "60,000 ZADDs, undone": ZADDS + "while true do end",
}
SCRIPT_DELAY_LIMITS_MS = (10, 5)


class Database1(Clockwise):
    """Nodes of one worker, whose clients select database 1."""

    def __init__(self, nodes: int, *options: str, up: Sequence[str] = ()) -> None:
        super().__init__("clockwise", nodes, 1, *options, up=up)
        self.flags += ["--database", 1]

    def connect(self, i: int) -> Redis:
        return Redis(int(self.targets[i].split(":")[1]))

    def status(self, i: int) -> dict[str, str]:
        """What node i reports about its replica of database 1, after a write through that node."""
        with contextlib.suppress(OSError, Error), self.connect(i) as node:
            node("SELECT", 1)
            node("SET", "ready", 1)
            for value in node.info("groups").values():
                if value.startswith("db=1,"):
                    return dict(field.split("=") for field in value.split(","))
        return {}

    def settled_leader(self) -> int | None:
        """The leader's index, if all nodes serve and all of them vote."""
        states = [self.status(i) for i in range(self.nodes)]
        if all(state.get("voters") == str(self.nodes) and state["lag"] == "0" for state in states):
            return next((i for i, state in enumerate(states) if state["role"] == "leader"), None)
        return None

    def processes(self, i: int) -> list[int]:
        return sorted(self.pids([i + 1]), reverse=True)  # the supervisor last, so that no worker exits in order

    def restart(self, i: int) -> None:
        self.script("kill", i + 1)
        self.script("start", i + 1)


class LinearEtcd(Etcd):
    def __init__(self) -> None:
        super().__init__("etcd")
        self.flags.append("--linearizable")

    def settled_leader(self) -> int | None:
        pid = self.leader()
        return next((i for i, child in enumerate(self.children) if child.pid == pid), None)

    def processes(self, i: int) -> list[int]:
        return [self.children[i].pid]

    def restart(self, i: int) -> None:
        self.children[i].wait()
        self.spawn(*self.children[i].args)
        self.children[i] = self.children.pop()


def await_leader(system: Database1 | LinearEtcd) -> int:
    """A leader that has stayed for a while: leadership may move when a member returns."""
    seen = []

    def stays() -> bool:
        seen.append(system.settled_leader())
        return seen[-1] is not None and seen[-5:] == seen[-1:] * 5
    wait_for(f"a settled leader of {system.name}", stays)
    return seen[-1]


@contextlib.contextmanager
def running(system: Any) -> Iterator[Any]:
    try:
        if isinstance(system, Database1):
            await_leader(system)
        yield system
    finally:
        system.stop()


def show(report: Report, row: str, value: float, unit: str, floor: float | None, aim: float | None, detail: str,
         errors: int = 0, case: str = "linearizable", **figures: float) -> None:
    """A ratio or a rate must reach its floor, unless its aim is lower. Any other figure must stay within it. A failed
    request misses the floor. `figures` go only into the report."""
    rises = unit in ("x", "/s") and (aim is None or floor is None or aim >= floor)

    def meets(limit: float | None) -> bool:
        return errors == 0 and limit is not None and (value >= limit if rises else value <= limit)

    missed = "MISSES FLOOR" if floor is not None else "misses aim" if aim is not None else ""
    verdict = "meets aim" if meets(aim) else "meets floor" if meets(floor) else missed
    limits = f"floor {'-' if floor is None else format(floor, 'g'):<4} aim {aim or '-':<4}"
    print(f"{row:42} {value:8.2f} {unit:3}  {limits} {verdict:12}  {detail}", flush=True)
    report.append({"case": case, "row": row, "value": value, "unit": unit, "floor": floor, "aim": aim,
                   "errors": errors, "verdict": verdict, "detail": detail, **figures})


def compare(args: Namespace, report: Report, row: str, limits: tuple[float, float], ours: System, theirs: System,
            test: str, *flags: object) -> None:
    results: dict[System, list[dict[str, int]]] = {ours: [], theirs: []}
    for _ in range(args.rounds):
        for system in random.sample([ours, theirs], 2):
            result = system.load(args, "--seconds", args.seconds, "--set", 100 if test == "set" else 0, *flags)
            results[system].append(result[test])
    ratio = statistics.median(a["ops"] / max(b["ops"], 1) for a, b in zip(results[ours], results[theirs]))
    errors = sum(result["failed"] + result["missing"] for rounds in results.values() for result in rounds)
    ops = {system: statistics.median(r["ops"] for r in rounds) for system, rounds in results.items()}
    rates = [f"{system.name} {ops[system]:,.0f}/s "
             f"(p99 {statistics.median(r['p99_us'] for r in rounds) / 1000:.1f} ms)"
             for system, rounds in results.items()]
    show(report, row, ratio, "x", *limits, f"{', '.join(rates)}, {errors} errors", errors,
         ops=ops[ours], peer_ops=ops[theirs])


def fill(args: Namespace, *systems: System) -> None:
    for system in systems:
        system.load(args, "--unique", "--depth", 16)
    time.sleep(SETTLE_S)


def against_etcd(args: Namespace, report: Report) -> None:
    if not can_speak_etcd():
        return
    with running(Database1(3)) as ours, running(LinearEtcd()) as etcd:
        fill(args, ours, etcd)
        compare(args, report, "SET, times etcd", (4, 8), ours, etcd, "set")
        compare(args, report, "GET, times etcd's linearizable reads", (5, 12), ours, etcd, "get")


def incr(args: Namespace, report: Report) -> None:
    with running(Database1(3)) as ours, \
            running(RedisServer("redis", *AOF_ALWAYS, replicas=2, flags=["--wait", "1"])) as redis:
        compare(args, report, "INCR x16 of one key, times Redis, WAIT 1", (0.5, 1.2), ours, redis, "set",
                "--incr", "--keys", 1, "--depth", 16)


def sizes(args: Namespace, report: Report) -> None:
    """The server's CPU time per operation, on a collection whose size stays within a factor of two."""
    for name, (add, *commands) in SIZE_COMMANDS.items():
        cost, errors = [], 0
        for size in (1000, 1_000_000):
            with running(Database1(1)) as ours:
                ours.load(args, "--command", add, "--unique", "--keys", size, "--depth", 16)
                time.sleep(SETTLE_S)
                result = ours.load(args, "--keys", size, "--seconds", args.seconds,
                                   *(f"--command={command.replace('SIZE', str(size))}" for command in commands))
                cost.append(1e6 * result["cpu_seconds"] / (result["set"]["ok"] + result["set"]["missing"]))
                errors += result["set"]["failed"]
        show(report, f"{name}: cost at 1,000,000 / at 1,000", cost[1] / cost[0], "", 5, None,
             f"{cost[1]:.1f} and {cost[0]:.1f} us of CPU; {errors} errors", errors)


def longest_delay_ms(system: Database1, script: str) -> tuple[float, bool]:
    """The slowest read of database 0 at the leader's node, during a script and its cleanup. Did the script fail?"""
    leader = await_leader(system)
    with system.connect(leader) as busy, system.connect(leader) as reader:
        busy("SELECT", 1)
        busy.send("EVAL", script, 0)
        longest, until = 0.0, math.inf
        while (start := time.monotonic()) < until:
            with contextlib.suppress(Error):  # a timeout counts as a delay
                reader("GET", "k")
            longest = max(longest, time.monotonic() - start)
            if until == math.inf and select.select([busy.sock], [], [], 0)[0]:
                until = start + 0.2
            time.sleep(0.0005)
        return 1000 * longest, busy.sock.recv(1) == b"-"


def script_delays(args: Namespace, report: Report, row: str, nodes: int, cases: dict[str, str]) -> None:
    """One worker serves both databases. Each script's figure is the median of the rounds."""
    with running(Database1(nodes, "script_timeout=1s", "script_memory=64mb")) as ours:
        with ours.connect(0) as node:
            node("SELECT", 1)
            node("RPUSH", "list", *random.sample(range(100_000), 100_000))
            node("SET", "string", "x" * 8_000_000)
        time.sleep(SETTLE_S)
        delays = {}
        for name, script in cases.items():
            rounds, failed = zip(*(longest_delay_ms(ours, script) for _ in range(args.rounds)))
            delays[name] = statistics.median(rounds)
            print(f"  {name:40} {delays[name]:8.2f} ms   stopped in {sum(failed)} of {args.rounds}", flush=True)
        worst = max(delays, key=delays.__getitem__)
        show(report, row, delays[worst], "ms", *SCRIPT_DELAY_LIMITS_MS, worst)


def scripts(args: Namespace, report: Report) -> None:
    script_delays(args, report, "database 0's delay by a script's work", 1, HEAVY_SCRIPTS)


def script_writes(args: Namespace, report: Report) -> None:
    script_delays(args, report, "one node: the delay by a script's writes", 1, WRITING_SCRIPTS)
    script_delays(args, report, "database 0's delay by a script's writes", 3, WRITING_SCRIPTS)


def fail_leader(args: Namespace, system: Database1 | LinearEtcd, fault: str, *flags: object) -> dict[str, Any]:
    """Write through the other members while the leader fails. Then bring it back."""
    await_leader(system)
    time.sleep(HAND_BACK_S)
    leader = await_leader(system)
    pids, targets = system.processes(leader), system.targets
    system.targets = targets[:leader] + targets[leader + 1:]
    strike = f"kill -{'KILL' if fault == 'killed' else 'STOP'} {' '.join(map(str, pids))}"
    try:
        result = system.load(args, "--seconds", FAULT_AT_S + LOAD_AFTER_FAULT_S, "--at", f"{FAULT_AT_S}:{strike}",
                             *flags)
    finally:
        system.targets = targets
        for pid in pids if fault == "frozen" else ():
            os.kill(pid, signal.SIGCONT)
    if fault == "killed":
        system.restart(leader)
    return result


def median_ms(results: list[dict[str, Any]], field: str) -> float:
    return statistics.median(result[field] for result in results) / 1000


def failover(args: Namespace, report: Report) -> None:
    failovers = 2 * args.rounds - 1
    beside = dict.fromkeys(PAUSE_LIMITS_MS, "")
    if can_speak_etcd():
        with running(LinearEtcd()) as etcd:
            for fault in PAUSE_LIMITS_MS:
                # etcd drops a write that it forwarded to a lost leader, so its clients must retry.
                results = [fail_leader(args, etcd, fault, "--retry", "--timeout", ETCD_ATTEMPT_MS)
                           for _ in range(failovers)]
                # A gap ends with a successful write. So one below an attempt means that none followed the fault.
                report.append({"case": "linearizable", "row": f"etcd's pause, leader {fault}", "unit": "ms",
                               "value": median_ms(results, "gap_us"),
                               "errors": sum(result["gap_us"] < 1000 * ETCD_ATTEMPT_MS for result in results)})
                beside[fault] = f"; etcd, with retries: no write for {median_ms(results, 'gap_us'):.0f} ms"
    with running(Database1(3)) as ours:
        for fault, limits in PAUSE_LIMITS_MS.items():
            results = [fail_leader(args, ours, fault) for _ in range(failovers)]
            errors = sum(result["set"]["failed"] for result in results)
            each = " ".join(f"{result['lane_gap_us'] / 1000:.0f}" for result in results)
            show(report, f"pause, leader {fault}", median_ms(results, "lane_gap_us"), "ms", *limits,
                 f"each: {each}; {errors} errors; no write for {median_ms(results, 'gap_us'):.0f} ms{beside[fault]}",
                 errors)


def disk_bytes(folder: str) -> int:
    return despite_deletions(lambda: sum(os.lstat(os.path.join(parent, name)).st_blocks * 512
                                         for parent, folders, files in os.walk(folder) for name in folders + files))


def footprints(databases: int) -> list[tuple[int, int]]:
    """Memory and disk of each node of an idle cluster."""
    with running(Clockwise("clockwise", 3, 1, f"databases={databases}")) as system:
        time.sleep(2 * SETTLE_S)
        return [(system.memory(pids=system.pids([k])), disk_bytes(os.path.join(system.dir, str(k), "data")))
                for k in (1, 2, 3)]


def unused(args: Namespace, report: Report) -> None:
    without, default = footprints(1), footprints(16)
    for i, what in enumerate(("memory", "disk")):
        after, before = max(((a[i] / MIB, b[i] / MIB) for a, b in zip(default, without)), key=lambda x: x[0] - x[1])
        show(report, f"15 unused databases: {what} of a node", after - before, "MiB", UNUSED_LIMIT_MIB, None,
             f"{after:.1f} MiB with them, {before:.1f} MiB without")


def in_mib(size: str) -> float:
    """A size as the configuration writes it, such as 256mb."""
    number = size.rstrip("kmgtb")
    return int(number) * 1024.0 ** ["", "kb", "mb", "gb", "tb"].index(size[len(number):]) / MIB


def memory(args: Namespace, report: Report) -> None:
    with running(Database1(3)) as ours, concurrent.futures.ThreadPoolExecutor(1) as pool:
        with ours.connect(0) as node:
            buffers = in_mib(node("CONFIG", "GET", "write_buffer_total")[1].decode())
        nodes = [ours.pids([k]) for k in (1, 2, 3)]
        peak = 0
        for flags in (("--unique",), ("--set", 0, "--requests", MANY_KEYS // 5)):
            load = pool.submit(ours.load, args, "--keys", MANY_KEYS, "--depth", 16, *flags)
            while concurrent.futures.wait([load], timeout=0.5).not_done:
                peak = max(peak, *(ours.memory(NOT_PAGE_CACHE, pids) for pids in nodes))
            errors = sum(load.result()[test][count] for test in ("set", "get") for count in ("failed", "missing"))
            if errors:
                break
        show(report, f"{MANY_KEYS:,} keys: memory of a node", peak / MIB, "MiB", buffers + MANY_KEYS_ALLOWANCE_MIB,
             None, f"peak beyond the page cache; write_buffer_total is {buffers:.0f} MiB; {errors} errors", errors)


def element(args: Namespace, report: Report) -> None:
    value = os.urandom(ELEMENT_MIB * MIB)

    def use(r: Redis) -> bool:
        return bool(r.pipeline([("SELECT", 1), ("RPUSH", "list", value), ("LPOP", "list")])[-1] == value)

    for place, offset in (("the leader", 0), ("a follower", 1)):
        with running(Database1(3)) as ours, concurrent.futures.ThreadPoolExecutor(1) as pool:
            leader = await_leader(ours)
            pids = ours.pids([leader + 1])
            peak = idle = ours.memory(NOT_PAGE_CACHE, pids)
            with ours.connect((leader + offset) % 3) as r:
                load, ends = pool.submit(use, r), math.inf
                while time.monotonic() < ends:
                    peak = max(peak, ours.memory(NOT_PAGE_CACHE, pids))
                    ends = min(ends, time.monotonic() + SETTLE_S) if load.done() else ends
                    time.sleep(0.005)
            errors = int(not load.result() or ours.settled_leader() not in (leader, None))
            show(report, f"{ELEMENT_MIB} MiB element through {place}", (peak - idle) / len(value), "x", 8, 3,
                 f"the leader's peak beyond the page cache and its idle {idle / MIB:.0f} MiB; {errors} errors", errors)


ROWS = {"etcd": against_etcd, "incr": incr, "failover": failover, "unused": unused, "scripts": scripts,
        "script-writes": script_writes, "sizes": sizes, "memory": memory, "element": element}


def linearizable(args: Namespace, report: Report) -> None:
    for name in args.row or [name for name in ROWS if name not in ("sizes", "memory")]:
        if name in ROWS:  # --row also names the rows of other cases
            ROWS[name](args, report)
