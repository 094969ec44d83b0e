"""scripts/bench cache: eviction's hit rate and cost, and writes without a sync. README.md describes the method."""
import contextlib
import itertools
import random
import statistics
import tempfile
from argparse import Namespace

from lib import Redis
from lib_gray import Disks
from linearizable import Database1, Report, compare, running, show
from systems import RedisServer, installed

SHARE = 10  # the cache has room for one in so many keys
ZIPF_EXPONENT = 0.99
BATCH = 100
WARM_UP_ROUNDS = 10
SYNC_MS = 2
ROUND_KEYS = 10_000_000  # more than any round can write


def name(number: int) -> bytes:
    return b"key:%09d" % number


def look_aside(client: Redis, numbers: list[int], size: int) -> float:
    """GET each key, and SET those that are missing. Returns the share of hits."""
    misses = 0
    for at in range(0, len(numbers), BATCH):
        keys = [name(number) for number in numbers[at:at + BATCH]]
        missing = [key for key, value in zip(keys, client.pipeline([("GET", key) for key in keys])) if value is None]
        if set(client.pipeline([("SET", key, bytes(size)) for key in missing])) - {"OK"}:
            raise SystemExit("bench: a cache has refused a write")
        misses += len(missing)
    return 1 - misses / len(numbers)


def hit_rate(args: Namespace, report: Report) -> None:
    room = args.keys // SHARE
    weights = list(itertools.accumulate(rank ** -ZIPF_EXPONENT for rank in range(1, args.keys + 1)))
    dice = random.Random(1)

    def draw(count: int) -> list[int]:
        return dice.choices(range(args.keys), cum_weights=weights, k=count)

    with running(Database1(1)) as ours, running(RedisServer("redis")) as theirs, ours.connect(0) as client, \
            Redis(int(theirs.targets[0].split(":")[1])) as redis:
        client("SELECT", 1)
        client("CONFIG", "SET", "maxmemory", room * (len(name(0)) + args.size), "maxmemory-policy", "allkeys-lru")
        look_aside(redis, list(range(room)), args.size)
        redis("CONFIG", "SET", "maxmemory", redis.info("memory")["used_memory"], "maxmemory-policy", "allkeys-lru")
        for _ in range(WARM_UP_ROUNDS):
            numbers = draw(room)
            for cache in (client, redis):
                look_aside(cache, numbers, args.size)
            # Redis counts its overhead too, so its bound is adjusted until it holds as many keys.
            missing = (room - redis("DBSIZE")) * (args.size + 64)
            redis("CONFIG", "SET", "maxmemory", int(redis.info("memory")["maxmemory"]) + missing)
        numbers = draw(3 * args.keys)
        rates = [look_aside(cache, numbers, args.size) for cache in (client, redis)]
        show(report, "hit rate, times Redis's allkeys-lru", rates[0] / rates[1], "x", 0.9, 1.0,
             f"clockwise {rates[0]:.1%} with {client('DBSIZE'):,} keys, redis {rates[1]:.1%} with {redis('DBSIZE'):,}")


def set_while_evicting(args: Namespace, report: Report) -> None:
    with running(Database1(1)) as bounded, running(Database1(1)) as unbounded, bounded.connect(0) as client:
        bounded.name, unbounded.name = "evicting", "without a bound"
        for system in (bounded, unbounded):
            system.load(args, "--unique", "--depth", 16)
        client("SELECT", 1)
        client("CONFIG", "SET", "maxmemory", "1000gb", "maxmemory-policy", "allkeys-lru")
        client("CONFIG", "SET", "maxmemory", client.info("memory")["used_memory"])
        starts = itertools.count(args.keys, ROUND_KEYS)
        for depth in (1, 16):
            rounds: dict[Database1, list[dict[str, int]]] = {bounded: [], unbounded: []}
            for start in itertools.islice(starts, args.rounds):
                for system in random.sample(list(rounds), 2):
                    rounds[system].append(system.load(args, "--seconds", args.seconds, "--depth", depth, "--unique",
                                                      "--from", start, "--keys", start + ROUND_KEYS)["set"])
            ratio = statistics.median(a["ops"] / max(b["ops"], 1) for a, b in zip(*rounds.values()))
            errors = sum(result["failed"] for results in rounds.values() for result in results)
            rates = [f"{system.name} {statistics.median(r['ops'] for r in results):,.0f}/s"
                     for system, results in rounds.items()]
            show(report, f"SET x{depth} while evicting, times unbounded", ratio, "x", 0.4, 0.8,
                 f"{', '.join(rates)}, {client.info('stats')['evicted_keys']} evicted so far, {errors} errors", errors)


def set_without_syncs(args: Namespace, report: Report) -> None:
    if not installed("valkey-server"):
        return
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
        disks = Disks(folder)
        with disks.starting(0):
            ours = stack.enter_context(running(Database1(1)))
            theirs = stack.enter_context(running(RedisServer(
                "valkey", "--appendonly", "yes", "--appendfsync", "everysec", program="valkey-server")))
        with ours.connect(0) as client:
            client("SELECT", 1)
            client("CW.DATABASE", "SET", "durability", "everysec")
        disks.delay(0, SYNC_MS)
        compare(args, report, "SET with everysec, times Valkey's", (0.5, 1.0), ours, theirs, "set", "--clients", 1)


ROWS = {"hits": hit_rate, "evicting": set_while_evicting, "everysec": set_without_syncs}


def cache(args: Namespace, report: Report) -> None:
    for row, measure in ROWS.items():
        if not args.row or row in args.row:
            measure(args, report)
