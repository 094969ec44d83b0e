"""The rows of scripts/bench growth for documents and large values. README.md describes the method."""
import contextlib
import random
import statistics
from argparse import Namespace
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from growth_meter import DRAIN_S, Meter, cache_rows, connect, drain, file_bytes
from lib import BUILD, despite_deletions
from linearizable import Report, running, show
from systems import Clockwise, Kvrocks, System, command, wait_for

Row = dict[str, Any]

DOCUMENT_BYTES = 2250  # the mean of bench-load --documents
KEYS_PER_DOCUMENT = 50
RANDOM_SIZES = (1000, 1400, 2100, 4100, 10_000, 100_000, 1_000_000)
SPACE_BYTES_PER_KEY = 5
LARGE_BYTES, KEYS_PER_LARGE, READS_PER_LARGE = 100 << 10, 5000, 8
TIMEOUT_MS = 600_000
ZSTANDARD = ("--rocksdb.compression", "zstd", "--rocksdb.compression_start_level", 0)
EARLY_FLUSH, EARLY_QUIET_S = "flush_age=1s", 2
SMALL_NODE = ("partitions=8", EARLY_FLUSH)


def send(args: Namespace, system: System, database: int, keys: int, *words: object) -> Row:
    result = system.load(args, "--random", "--database", database, "--timeout", TIMEOUT_MS, "--keys", keys, *words)
    errors = sum(result[kind]["failed"] + result[kind]["missing"] for kind in ("set", "get"))
    return {"rate": result["set"]["ops"] + result["get"]["ops"], "cpu_seconds": result["cpu_seconds"],
            "errors": errors + max(result["lost"], 0)}


def compact(system: System) -> None:
    if isinstance(system, Clockwise):
        code, text = command(Path(system.build, "clockwise"), "-p", system.targets[0].split(":")[1], "compact")
        if code != 0:
            raise SystemExit(f"bench: clockwise compact: {text}")
        return
    with connect(system) as server:
        server("COMPACT")
        drain(system, quiet_s=1)
        wait_for("the compaction of Kvrocks", lambda: server.info("rocksdb")["is_compacting"] == "no", DRAIN_S)


def stored_bytes(system: System, database: int) -> int:
    if isinstance(system, Kvrocks):
        return file_bytes(system, "*.sst")
    folder = Path(system.dir, "1", "data", f"groups/{database}" if database else "vnodes")
    return despite_deletions(lambda: sum(path.stat().st_blocks * 512 for path in folder.rglob("data.mdb")))


def database_of(name: str) -> int:
    return 1 if name.endswith("1") else 0


def start_for_documents(args: Namespace, name: str) -> System:
    if name == "kvrocks":
        return Kvrocks(name, *ZSTANDARD)
    if name.startswith("baseline"):
        return Clockwise(name, 1, 1, EARLY_FLUSH, *args.option, build=args.baseline)
    return Clockwise(name, 1, 1, *args.option, build=BUILD)


def await_database(system: System, database: int) -> None:
    with connect(system) as server:
        server("SELECT", database)
        wait_for(f"the first read of {system.name}", lambda: server.pipeline([("GET", "absent")]) == [None])


def write_documents(args: Namespace, system: System, count: int) -> Row:
    database = database_of(system.name)
    await_database(system, database)
    with Meter(system) as meter:
        result = send(args, system, database, count, "--documents", "--unique", "--clients", 16, "--depth", 16)
        drain(system, linearizable=database != 0, quiet_s=None if system.name.startswith("db") else EARLY_QUIET_S)
    flushed = stored_bytes(system, database)
    compact(system)
    return {"case": "growth", "system": system.name, "row": "documents", **result,
            "cpu_us": 1e6 * meter.cost["cpu_seconds"] / count, "flushed_per_byte": flushed / (count * DOCUMENT_BYTES),
            "compacted_per_byte": stored_bytes(system, database) / (count * DOCUMENT_BYTES)}


def read_documents(args: Namespace, systems: list[System], rows: dict[str, Row], count: int) -> None:
    rounds: dict[str, list[Row]] = {system.name: [] for system in systems}
    for system in systems:
        cache_rows(system)
        # This maps the pages, or fills the block cache.
        rows[system.name]["errors"] += send(args, system, database_of(system.name), count, "--documents", "--verify",
                                            "--depth", 16)["errors"]
    for seed in range(args.rounds):
        for system in random.sample(systems, len(systems)):
            rounds[system.name].append(send(args, system, database_of(system.name), count, "--documents", "--set", 0,
                                            "--requests", count // 4, "--seed", seed))
    for name, results in rounds.items():
        rows[name]["get_rate"] = statistics.median(result["rate"] for result in results)
        rows[name]["errors"] += sum(result["errors"] for result in results)


def documents(args: Namespace, report: Report, names: list[str]) -> None:
    count, systems, rows = args.keys // KEYS_PER_DOCUMENT, [], {}
    with contextlib.ExitStack() as stack:
        for name in [name for name in names if name != "valkey"]:
            systems.append(stack.enter_context(running(start_for_documents(args, name))))
            rows[name] = write_documents(args, systems[-1], count)
        read_documents(args, systems, rows, count)
    for name, row in rows.items():
        report.append(row)
        print(f"{name:9} {count:,} documents: {row['rate']:,.0f} SET/s at {row['cpu_us']:.1f} us of CPU, "
              f"{row['get_rate']:,.0f} GET/s; {row['flushed_per_byte']:.2f} B/B flushed, "
              f"{row['compacted_per_byte']:.2f} compacted{'; ERRORS' if row['errors'] else ''}", flush=True)
    for name in [name for name in rows if name.startswith("db")]:
        for test, field, other, floor, aim in (("SET", "rate", "kvrocks", 1, 2),
                                               ("GET", "get_rate", f"baseline{name[-1]}", 0.75, 1)):
            if other in rows:
                show(report, f"{test} of documents, {name} times {other}", rows[name][field] / rows[other][field], "x",
                     floor, aim, "", rows[name]["errors"] + rows[other]["errors"], "growth")


def measure_space(args: Namespace, system: System, databases: list[int], size: int) -> dict[int, Row]:
    """The size DOCUMENT_BYTES stands for documents."""
    count = max(args.keys * SPACE_BYTES_PER_KEY // size, 1)
    values = ("--documents",) if size == DOCUMENT_BYTES else ("--size", size)
    rows = {}
    for database in databases:
        await_database(system, database)
        rows[database] = send(args, system, database, count, *values, "--unique", "--clients", 4,
                              "--depth", max(LARGE_BYTES // size, 1))
    drain(system, quiet_s=EARLY_QUIET_S)
    for database, row in rows.items():
        row["flushed"] = stored_bytes(system, database) / (count * size)
    compact(system)
    for database, row in rows.items():
        row["compacted"] = stored_bytes(system, database) / (count * size)
    return rows


def space(args: Namespace, report: Report, names: list[str]) -> None:
    """No figure is a time, so the servers run side by side."""
    databases = [database_of(name) for name in names if name.startswith("db")]
    sizes = (DOCUMENT_BYTES, *RANDOM_SIZES) if databases else ()
    options = (*SMALL_NODE, "change_retention=0", "segment_size=8mb", "request_timeout=60s", *args.option)
    with contextlib.ExitStack() as stack, ThreadPoolExecutor() as pool:
        results = [pool.submit(measure_space, args, stack.enter_context(running(Clockwise("space", 1, 1, *options))),
                               databases, size) for size in sizes]
        for size, result in zip(sizes, results):
            label, floor, aim = (f"{size:,} random bytes", 1.3, 1.05) if size in RANDOM_SIZES else \
                ("documents", 0.47, 0.35)
            for database, row in result.result().items():
                show(report, f"space of {label}, db{database}", row["compacted"], "B/B", floor, aim,
                     f"{row['flushed']:.2f} before the compaction", row["errors"], "growth")


def measure_large(args: Namespace, database: int) -> Row:
    count, words = args.keys // KEYS_PER_LARGE, ("--size", LARGE_BYTES, "--clients", 16)
    with running(Clockwise("large", 1, 1, *SMALL_NODE, *args.option)) as system:
        await_database(system, database)
        with Meter(system) as meter:
            writes = [send(args, system, database, count, *words, "--unique", "--seed", seed) for seed in (1, 2)]
            drain(system, quiet_s=EARLY_QUIET_S)
        cache_rows(system)
        reads = send(args, system, database, count, *words, "--set", 0, "--requests", READS_PER_LARGE * count)
    return {"SET": 1e6 * meter.cost["cpu_seconds"] / (len(writes) * count),
            "GET": 1e6 * reads["cpu_seconds"] / (READS_PER_LARGE * count),
            "errors": sum(result["errors"] for result in (*writes, reads))}


def large(args: Namespace, report: Report, names: list[str]) -> None:
    if not {"db0", "db1"} <= set(names):
        print("# the row large is left out: it needs the systems db0 and db1", flush=True)
        return
    db0, db1 = (measure_large(args, database) for database in (0, 1))
    for test in ("SET", "GET"):
        show(report, f"CPU of {test} of 100 KiB, db1 times db0", db1[test] / max(db0[test], 1), "x", 1.6, 1,
             f"{db1[test]:.0f} us against {db0[test]:.0f} us", db0["errors"] + db1["errors"], "growth",
             db0_us=db0[test], db1_us=db1[test])


ROWS = {"documents": documents, "space": space, "large": large}
