#!/usr/bin/env python3
"""Restores random recovery points of a history with faults, and compares them with a model.
SEED chooses another history."""
import contextlib
import os
import random
import signal
import time
from typing import Any

from lib import Cluster, case, equal, eventually, finish
from lib_backup import path, points, running, shard, tool
from lib_model import Writer, read_state

SEED = int(os.environ.get("SEED", "1"))
OPTIONS = ["partitions=8", "databases=4", "allow_flush=yes", "request_timeout=20s"]
PLAIN, SHARDED, SPLITS = 1, 2, 3
ARCHIVE = path("archive")
RANDOM_POINTS = 8

chance = random.Random(SEED)
source = Cluster(nodes=3, workers=1, options=[*OPTIONS, "segment_size=1mb"])
writers = [Writer(source, 3, database, SEED) for database in range(4)]
after_faults: set[int] = set()  # numbers of points


class History(contextlib.ExitStack):
    def start_tool(self) -> None:
        self.follower = self.enter_context(
            running(source.port(chance.randint(1, 3)), "backup", "--follow", "--every", "300ms", "--quiet", ARCHIVE))

    def await_point(self) -> None:
        for writer in writers:
            writer.advance(3)
        now_ms = time.time() * 1000

        def newer() -> list[Any]:
            assert self.follower.poll() is None, self.follower.communicate()[0]
            time.sleep(0.2)
            return [point for point in points(ARCHIVE) if min(point["times_ms"]) > now_ms and not point["gaps"]]
        after_faults.add(eventually("the tool adds a point", newer, 240)[0]["number"])

    def kill_tool(self) -> None:
        for _ in range(4):
            time.sleep(chance.uniform(0, 0.3))
            self.close()
            self.start_tool()

    def kill_each_node(self) -> None:
        """So every group has a failover, and the tool loses its node."""
        for k in chance.sample((1, 2, 3), 3):
            source.run("kill", k)
            for writer in writers:
                writer.advance(5)
            source.run("start", k)
            source.await_connected()
            self.await_point()

    def kill_all_nodes(self) -> None:
        for verb in ("kill", "start"):
            for k in (1, 2, 3):
                source.run(verb, k)
        source.await_connected()

    def split(self) -> None:
        shard(source.port(1), SPLITS, 4)

    def flush(self) -> None:
        for writer in writers:
            writer.planned += [writer.model.flush, writer.model.change, writer.model.fill]


@case
def the_tool_follows_a_cluster_through_faults() -> None:
    shard(source.port(1), SHARDED, 2)
    for writer in writers:
        writer.start()
        writer.advance(2)
    tool(source.port(1), "backup", "--incremental", ARCHIVE)
    with History() as history:
        history.start_tool()
        faults = [history.kill_tool, history.kill_each_node, history.kill_all_nodes, history.split, history.flush]
        for fault in chance.sample(faults, len(faults)):
            history.await_point()
            fault()
        history.await_point()
        for writer in writers:
            writer.stopping.set()
            writer.join()
        history.follower.send_signal(signal.SIGINT)
        output = history.follower.communicate(timeout=240)[0]
        equal(history.follower.returncode, 0, output)
    source.destroy()


@case
def each_point_is_the_database_of_its_time_in_any_number_of_shards() -> None:
    listed = points(ARCHIVE)
    chosen = {*chance.choices(range(len(listed)), k=RANDOM_POINTS), len(listed) - 1}
    chosen |= {i for i, point in enumerate(listed) if point["number"] in after_faults}
    target = Cluster(nodes=1, workers=1, options=OPTIONS)
    for done, i in enumerate(chance.sample(sorted(chosen), len(chosen))):
        if done == len(chosen) // 2:
            for database, count in ((PLAIN, 4), (SHARDED, 2), (SPLITS, 2)):
                shard(target.port(1), database, count)
        tool(target.port(1), "restore", "--replace", "--at", listed[i]["time"], ARCHIVE)
        for writer in writers:
            # The last point begins after all writes.
            began_ms = listed[i]["time_ms"] + 1 if i == len(listed) - 1 else listed[i]["times_ms"][writer.database]
            if writer.database == 0 and "may lack" in str(listed[i]["gaps"]) and i < len(listed) - 1:
                began_ms = 0
            got = read_state(target.port(1), writer.database)
            equal(len(got), listed[i]["keys"][writer.database], f"keys of database {writer.database} at {listed[i]}")
            writer.check(got, began_ms, listed[i]["time_ms"] + 1)


finish()
