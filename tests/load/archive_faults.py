#!/usr/bin/env python3
"""Two rows of scripts/bench backup, as lines of JSON: ROW INTERVAL_SECONDS. tests/load/README.md has the method.

It is a program of its own, because the test kit that it uses changes the environment."""
import json
import os
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "backup"))
from lib import Cluster  # noqa: E402
from lib_archive import add_point, following, points  # noqa: E402
from lib_backup import call, path, tool, write  # noqa: E402
from lib_store import Bucket  # noqa: E402

OPTIONS = ["partitions=8", "databases=3", "request_timeout=2s"]
INTERVALS = 6
POINTS = 1800


def show(row: str, value: float, unit: str, floor: float | None, aim: float) -> None:
    verdict = ("meets aim" if value <= aim else "reported" if floor is None else
               "meets floor" if value <= floor else "MISSES FLOOR")
    print(json.dumps({"row": row, "value": value, "unit": unit, "floor": floor, "aim": aim, "verdict": verdict}))


def fill(cluster: Cluster, database: int, keys: int) -> None:
    write(cluster.port(1), database, [("SET", f"key:{i}", os.urandom(1000)) for i in range(keys)])


def gap(name: str, every_s: float, cluster: Cluster, fault: Callable[[Cluster], object],
        serving: Sequence[int] = range(3)) -> None:
    archive = path(name)
    for database in range(3):
        fill(cluster, database, 1000)
    add_point(cluster.port(1), archive)
    rate = f"{1e6 / (INTERVALS / 2 * every_s):.0f}"
    with following(cluster.port(1), archive, f"{every_s * 1000:.0f}ms", "--rate", rate, "--retry-for", "20s") as writer:
        writer.await_text("point 2 ")
        fault(cluster)
        time.sleep(INTERVALS * every_s)
        end_ms = time.time() * 1000
    cluster.destroy()
    longest_ms = 0.0
    for database in serving:
        first_with = {point["times_ms"][database]: point["time_ms"] for point in reversed(points(archive)[1:])}
        times = sorted([*first_with.values(), end_ms])
        longest_ms = max(longest_ms, *(later - earlier for earlier, later in zip(times, times[1:])))
    show(f"longest time without a point: {name}", round(longest_ms / 1000 / every_s, 2), "intervals", 6, 2)


def gaps(every_s: float) -> None:
    gap("full copy", every_s, Cluster(1, 1, OPTIONS), lambda cluster: fill(cluster, 2, 1100))
    gap("lost data centre", every_s, Cluster(2, 1, OPTIONS, datacenters=2), lambda cluster: cluster.run("kill", 2))
    gap("two of three nodes lost", every_s, Cluster(3, 1, OPTIONS),
        lambda cluster: [cluster.run("kill", k) for k in (2, 3)], serving=[0])
    gap("the tool's node frozen", every_s, Cluster(3, 1, OPTIONS), lambda cluster: cluster.run("pause", 1))


def requests() -> None:
    cluster, archive, bucket = Cluster(1, 1, OPTIONS[:2]), path("archive"), Bucket()
    port = cluster.port(1)
    fill(cluster, 1, 1000)
    for point in range(POINTS):
        write(port, 1, [("SET", f"order:{point}", point)])
        add_point(port, archive)
    for file in Path(archive).glob("*/[0-9]*"):
        bucket.objects[f"shop/{file.relative_to(archive)}"] = file.read_bytes()
    tool(port, "restore", "rclone:store:bucket/shop", "--db", "1", "--into", "2")
    if call(port, 2, "DBSIZE") != 1000 + POINTS:
        raise SystemExit("not all keys were restored")
    show(f"restore of the newest of {POINTS:,} points", bucket.injected.total(), "requests", None, 400)


if sys.argv[1] == "point-gap":
    gaps(float(sys.argv[2]))
else:
    requests()
