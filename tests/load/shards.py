"""scripts/bench shards: a sharded database against an unsharded one. README.md describes the method."""
import binascii
import contextlib
import json
import os
import random
import shutil
import statistics
import subprocess
import time
from argparse import Namespace
from collections.abc import Iterator

from cores import PATIENCE_S, SLOTS, CountedNode, drive, read_profile
from empty import scheduled
from lib import BUILD, Redis
from linearizable import AOF_ALWAYS, MIB, Report, running, show
from systems import LOAD, Clockwise, RedisServer, command, have, installed, wait_for

WHOLE, SHARDED = 1, 2  # database numbers
SCRIPT_LOOPS = 14_000
SCRIPT_CLIENTS = 16
COMPUTE = "local n = 0 for i = 1, tonumber(ARGV[1]) do n = n + i % 7 end return n"
TRANSFER = "redis.call('DECRBY', KEYS[1], 1) return redis.call('INCRBY', KEYS[2], 1)"
# The tags {a} and {b} are in different halves of the slots.
TRANSFER_KEYS = "{a}KEY {b}KEY"
COUNTED_SHARDS, COUNTED_KEYS, COUNTED_REQUESTS = 64, 2048, 16384
COUNTED_CONNECTIONS, COUNTED_DEPTH = 4, 16
IDLE_SHARDS, IDLE_SETTLE_S = 256, 10
BUSY_SHARDS = (1, 4, 32)
SPLITS, SPLIT_RATE, SPLIT_KEYS_FACTOR = 5, 2000, 10
SPLIT_PATIENCE_S = 600
FLUSH_AGE_S = 10


def shard(port: int, database: int, count: int) -> None:
    code, text = command(os.path.join(BUILD, "clockwise"), "-p", port, "database", "shard", database, count)
    if code != 0:
        raise SystemExit(f"bench: clockwise database shard exits {code}: {text}")


class Databases(Clockwise):
    """Nodes with an unsharded database and sharded ones."""

    def __init__(self, nodes: int, workers: int, *options: str) -> None:
        super().__init__("clockwise", nodes, workers, "databases=3", *options)
        self.port = int(self.targets[0].split(":")[1])

    def settle(self) -> None:
        code, text = command(os.path.join(BUILD, "clockwise"), "-p", self.port, "wait", "--timeout", 60)
        if code != 0:
            raise SystemExit(f"bench: clockwise wait exits {code}: {text}")

    def shard(self, database: int, count: int) -> None:
        shard(self.port, database, count)
        self.settle()

    def load_script(self, text: str) -> str:
        with Redis(self.port) as node:
            for database in (WHOLE, SHARDED):
                node("SELECT", database)
                digest = node("SCRIPT", "LOAD", text)
        return str(digest.decode())

    def has_foreign_keys(self) -> bool:
        dumps = (command(os.path.join(BUILD, "clockwise-shmdump"), f"{self.dir}/{k}/run", "--json")[1]
                 for k in range(1, self.nodes + 1))
        return any(group["has_foreign_keys"] for dump in dumps for group in json.loads(dump)["groups"])

    def syncs(self) -> int:
        with Redis(self.port) as node:
            node("INFO", "server")  # the worker publishes its counters
        dump = command(os.path.join(BUILD, "clockwise-shmdump"), f"{self.dir}/1/run", "--json")[1]
        return sum(worker["counters"]["group_log_syncs"] for worker in json.loads(dump)["workers"])


def compare(args: Namespace, report: Report, row: str, limits: tuple[float, float], system: Databases,
            text: str) -> None:
    results: dict[int, list[dict[str, float]]] = {WHOLE: [], SHARDED: []}
    for _ in range(args.rounds):
        for database in random.sample(list(results), 2):
            result = system.load(args, "--database", database, "--seconds", args.seconds, "--command", text)
            cpu_us = 1e6 * result["cpu_seconds"] / max(result["set"]["ok"], 1)
            results[database].append({**result["set"], "cpu_us": cpu_us})
    ratio = statistics.median(a["ops"] / max(b["ops"], 1) for a, b in zip(results[SHARDED], results[WHOLE]))
    errors = sum(int(result["failed"]) for rounds in results.values() for result in rounds)
    rates = [f"{name} {statistics.median(r['ops'] for r in results[database]):,.0f}/s "
             f"({statistics.median(r['cpu_us'] for r in results[database]):.0f} us of CPU)"
             for name, database in (("sharded", SHARDED), ("unsharded", WHOLE))]
    show(report, row, ratio, "x", *limits, f"{', '.join(rates)}, {errors} errors", errors, case="shards")


def valkey_scaling(args: Namespace, report: Report) -> None:
    """What this machine's second core gives two servers that share nothing."""
    with contextlib.ExitStack() as stack:
        servers = [stack.enter_context(running(RedisServer("Valkey", *AOF_ALWAYS, program="valkey-server")))
                   for _ in range(2)]
        targets = [server.targets[0] for server in servers]
        for target in targets:
            with Redis(int(target.split(":")[1])) as server:
                text = f"EVALSHA {server('SCRIPT', 'LOAD', COMPUTE).decode()} 1 KEY {SCRIPT_LOOPS}"
        rounds = [{count: servers[0].load(args, "--seconds", args.seconds, "--command", text,
                                          targets=targets[:count])["set"] for count in random.sample((1, 2), 2)}
                  for _ in range(args.rounds)]
    ratios = [results[2]["ops"] / max(results[1]["ops"], 1) for results in rounds]
    errors = sum(result["failed"] for results in rounds for result in results.values())
    row, ratio = "the same scripts, two Valkeys times one", statistics.median(ratios)
    print(f"{row:42} {ratio:8.2f} x    {min(ratios):.2f} to {max(ratios):.2f}, {errors} errors", flush=True)
    report.append({"case": "shards", "row": row, "value": ratio, "rounds": ratios, "errors": errors})


def scaling(args: Namespace, report: Report) -> None:
    args = Namespace(**{**vars(args), "clients": SCRIPT_CLIENTS, "rounds": 2 * args.rounds + 1})
    with running(Databases(1, 2)) as system:
        system.shard(SHARDED, 2)
        digest = system.load_script(COMPUTE)
        compare(args, report, f"scripts of {SCRIPT_LOOPS:,} loops, two shards times one", (1.4, 1.8), system,
                f"EVALSHA {digest} 1 KEY {SCRIPT_LOOPS}")
    if installed("valkey-server"):
        valkey_scaling(args, report)


def transfers(args: Namespace, report: Report) -> None:
    with running(Databases(3, 1)) as system:
        system.shard(SHARDED, 2)
        digest = system.load_script(TRANSFER)
        compare(args, report, "transfers across two shards", (0.25, 0.5), system, f"EVALSHA {digest} 2 {TRANSFER_KEYS}")


def keys_by_shard() -> list[list[bytes]]:
    """The same number of keys for each shard, without hash tags."""
    shards: list[list[bytes]] = [[] for _ in range(COUNTED_SHARDS)]
    for number in range(4 * COUNTED_KEYS):
        key = b"key:%012d" % number
        shards[binascii.crc_hqx(key, 0) % SLOTS * COUNTED_SHARDS // SLOTS].append(key)
    return [keys[:COUNTED_KEYS // COUNTED_SHARDS] for keys in shards]


def count_requests(node: CountedNode, database: int, mixed: bool, value: bytes) -> Iterator[tuple[str, float]]:
    """Instructions of a SET of a key that exists, and of a GET. Unless it is `mixed`, a round uses one shard."""
    shards, choices = keys_by_shard(), random.Random(1)
    everything = [key for keys in shards for key in keys]
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(Redis(node.port, timeout=PATIENCE_S)) for _ in range(COUNTED_CONNECTIONS)]
        for client in clients:
            client("SELECT", database)
        clients[0].pipeline([("SET", key, value) for key in everything])
        for test, rest, reply in (("SET", (value,), b"+OK\r\n"), ("GET", (), b"$%d\r\n%s\r\n" % (len(value), value))):
            # The first pass allocates the buffers.
            for rounds in (COUNTED_SHARDS, COUNTED_REQUESTS // COUNTED_CONNECTIONS // COUNTED_DEPTH):
                node.mark()
                for number in range(rounds):
                    keys = everything if mixed else shards[number % COUNTED_SHARDS]
                    drive([(client.sock, [b"".join(Redis.encode((test, key, *rest))
                                                   for key in choices.sample(keys, COUNTED_DEPTH))])
                           for client in clients], reply * COUNTED_DEPTH)
            path = node.mark()[0]
            if "CLOCKWISE_PROFILES" in os.environ:
                shutil.copy(path, os.path.join(os.environ["CLOCKWISE_PROFILES"], f"{test}-{mixed}-db{database}"))
            yield test, read_profile(path)["instructions"] / COUNTED_REQUESTS


def overhead(args: Namespace, report: Report) -> None:
    if not have("valgrind", "strip", "chrt"):
        return
    with running(CountedNode(1, databases=3)) as node:
        node.start()
        value = b"v" * args.size
        whole = dict(count_requests(node, WHOLE, False, value))
        shard(node.port, SHARDED, COUNTED_SHARDS)  # only now, so that the baseline pays nothing for the idle shards
        for test, count in count_requests(node, SHARDED, False, value):
            show(report, f"instructions of {test}, batches of one size", count / whole[test], "x", 1.15, 1.05,
                 f"{count:,.0f} with {COUNTED_SHARDS} shards, {whole[test]:,.0f} unsharded", case="shards")
        for test, count in count_requests(node, SHARDED, True, value):
            print(f"instructions of {test}, each batch spread over all shards: "
                  f"{count / whole[test]:.2f} x, {count:,.0f}", flush=True)
            report.append({"case": "shards", "row": f"instructions of {test}, spread", "ratio": count / whole[test]})


def at_rest(system: Databases, seconds: float) -> tuple[float, float]:
    """MiB of memory and percent of a core, per node."""
    before, began = scheduled(system)[0], time.monotonic()
    time.sleep(seconds)
    percent = (scheduled(system)[0] - before) / 1e7 / (time.monotonic() - began)
    return system.memory() / MIB / system.nodes, percent / system.nodes


def idle(args: Namespace, report: Report) -> None:
    with running(Databases(3, 2)) as system:
        system.settle()
        time.sleep(IDLE_SETTLE_S)
        before = at_rest(system, args.seconds * args.rounds)
        system.shard(SHARDED, IDLE_SHARDS)
        time.sleep(IDLE_SETTLE_S)
        after = at_rest(system, args.seconds * args.rounds)
    for (what, unit, *limits), old, new in zip((("memory", "MiB", 128, 32), ("CPU", "%", 5, 1)), before, after):
        show(report, f"{what} of {IDLE_SHARDS} idle shards, per node", new - old, unit, limits[0], limits[1],
             f"the whole node: {old:.1f} {unit} before, {new:.1f} after", case="shards")


def measure_sets(args: Namespace, system: Databases) -> dict[str, float]:
    before = system.syncs()
    result = system.load(args, "--database", SHARDED, "--seconds", args.seconds)
    writes = max(result["set"]["ok"], 1)
    return {**result["set"], "cpu_us": 1e6 * result["cpu_seconds"] / writes,
            "syncs": (system.syncs() - before) / writes}


def syncs(args: Namespace, report: Report) -> None:
    """Each count has a node of its own, so that the unsharded database pays nothing for the others' shards."""
    results: dict[int, list[dict[str, float]]] = {count: [] for count in BUSY_SHARDS}
    with contextlib.ExitStack() as stack:
        systems = {count: stack.enter_context(running(Databases(1, 1))) for count in BUSY_SHARDS}
        for count, system in systems.items():
            system.shard(SHARDED, count)
        for _ in range(args.rounds):
            for count in random.sample(BUSY_SHARDS, len(BUSY_SHARDS)):
                results[count].append(measure_sets(args, systems[count]))
    for count, rounds in results.items():
        ratio = statistics.median(a["cpu_us"] / b["cpu_us"] for a, b in zip(rounds, results[1]))
        median = {key: statistics.median(result[key] for result in rounds) for key in ("cpu_us", "syncs", "ops")}
        row = f"CPU time per SET, {count} shard{'s' * (count > 1)} on one worker"
        errors = sum(result["failed"] for result in rounds)
        print(f"{row:42} {ratio:8.2f} x    {median['cpu_us']:.1f} us, {median['syncs']:.2f} syncs, "
              f"{median['ops']:,.0f}/s, {errors} errors", flush=True)
        report.append({"case": "shards", "row": row, "ratio": ratio, "errors": errors, **median})
    most = BUSY_SHARDS[-1]
    failed = sum(int(result["failed"]) for result in results[most] + results[1])
    for what, key, floor, aim in (("syncs per SET", "syncs", 2, 1), ("rate of SET", "ops", 0.5, 0.9)):
        ratios = [a[key] / b[key] for a, b in zip(results[most], results[1])]
        show(report, f"{what}, {most} shards times one", statistics.median(ratios), "x", floor, aim,
             f"{min(ratios):.2f} to {max(ratios):.2f}, {failed} errors", failed, case="shards")


def split_under_load(args: Namespace, system: Databases, count: int) -> tuple[float, float, int]:
    """The seconds of one split, the slowest request in milliseconds, and the errors."""
    words = [LOAD, "--json", "--database", SHARDED, "--clients", args.clients, "--size", args.size, "--keys", args.keys,
             "--set", 50, "--rate", SPLIT_RATE, "--seconds", 3 * SPLIT_PATIENCE_S, *system.targets]
    with (subprocess.Popen(list(map(str, words)), stdout=subprocess.PIPE) as load,
          Redis(system.port, timeout=SPLIT_PATIENCE_S) as node):
        try:
            node("SELECT", SHARDED)
            time.sleep(0.5)  # the clients connect
            began = time.monotonic()
            node("CW.SHARD", count)
            seconds = time.monotonic() - began
            wait_for("the deletion of the moved keys", lambda: not system.has_foreign_keys(), SPLIT_PATIENCE_S, 0.5)
            system.settle()
        finally:
            load.terminate()
        result = json.loads(load.communicate()[0])
        errors = abs(node("DBSIZE") - args.keys) + result["broken"]
    errors += sum(result[test]["failed"] + result[test]["missing"] for test in ("set", "get"))
    return seconds, max(result[test]["max_us"] for test in ("set", "get")) / 1000, errors


def split(args: Namespace, report: Report) -> None:
    args = Namespace(**{**vars(args), "keys": SPLIT_KEYS_FACTOR * args.keys})
    with running(Databases(3, 1)) as system:
        system.settle()
        system.load(args, "--database", SHARDED, "--unique", "--depth", 32, "--seconds", SPLIT_PATIENCE_S)
        time.sleep(FLUSH_AGE_S)
        seconds, pauses, errors = zip(*(split_under_load(args, system, 2 << bits) for bits in range(SPLITS)))
    rates = [args.keys / each for each in seconds]
    for row, values, unit, floor, aim in ((f"split of {args.keys:,} keys", rates, "/s", 20_000, 100_000),
                                          ("longest pause of a client in a split", pauses, "ms", 1000, 100)):
        each = " ".join(f"{value:,.0f}" for value in values)
        show(report, row, statistics.median(values), unit, floor, aim,
             f"to 2, 4, ... {1 << SPLITS} shards: {each}; {sum(errors)} errors", sum(errors), case="shards")


ROWS = {"scaling": scaling, "overhead": overhead, "transfers": transfers, "idle": idle, "syncs": syncs, "split": split}


def shards(args: Namespace, report: Report) -> None:
    for name in args.row or ROWS:
        if name in ROWS:
            ROWS[name](args, report)
