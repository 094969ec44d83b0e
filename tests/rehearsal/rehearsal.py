#!/usr/bin/env python3
"""Rehearses the routine work of an operator on three nodes with the default settings, under a load that is checked.
CONTRIBUTING.md explains the output. The exit status is 1 if a step fails, a reply is wrong, or a key is lost."""
import argparse
import contextlib
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time

sys.dont_write_bytecode = True
sys.path.insert(1, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "integration", "lib"))

from clients import WRITER_VALUE_BYTES, Bulk, Tally, Writer  # noqa: E402
from lib import BUILD, CRASH, Cluster, NoAnswer, eventually, say  # noqa: E402
from lib_gray import Disks  # noqa: E402

DATABASES = (0, 1)
SPARE_DATABASE = 2
WRITERS = 2  # of each database
WRITERS_SHARE = 0.05  # of its size
DISK_FACTOR = 18  # free space for each byte of --size: three databases on three nodes, the archive, and garbage
SLOW_SYNC_MS = 3000  # a follower then takes less than 1 MB/s
SLOW_S = 40
ROW = "{:<34}{:>9}{:>10}{:>10}{:>11}{:>12}  {}"


class Nodes(Cluster):
    """Without the long timeouts of the tests. As in the package, the runtime directories are on a tmpfs."""

    def __init__(self, disk, workers):
        self.disk, self.sent, self.counters = disk, 0, {}
        os.mkdir(disk)
        super().__init__(3, workers, spare=1)

    def up(self, nodes, workers, options=()):
        self.workers = workers
        self.run("up", "-n", nodes, "-w", workers, "-b", self.base, "-o", f"node.data_dir={self.data_dir('{k}')}")

    def data_dir(self, k):
        return os.path.join(self.disk, str(k))

    def numbers(self):
        return range(1, self.added + 1)

    def ports(self):
        return [self.port(k) for k in self.numbers()]

    def count_traffic(self):
        """Adds to `sent` what the nodes have sent to each other. Call it before a node stops."""
        for k in self.numbers():
            with contextlib.suppress(NoAnswer):
                dump, run = self.dump(k), (k, self.starts(k))
                total = (sum(worker["counters"].get("peer_bytes_out", 0) for worker in dump["workers"]) +
                         dump["repair"]["counters"].get("repair_bytes_out", 0))
                self.sent += max(total - self.counters.get(run, 0), 0)
                self.counters[run] = total


def disk_bytes(folder):
    """du complains of files that vanish, and still prints the sum."""
    return int(subprocess.run(["du", "-sB1", folder], capture_output=True).stdout.split()[0])


class Rehearsal:
    def __init__(self, args, folder):
        self.args, self.folder, self.archive = args, folder, os.path.join(folder, "archive")
        self.nodes = Nodes(os.path.join(folder, "first"), args.workers)
        self.writers, self.is_loaded = [], False  # pairs of a database and a Writer
        self.tally, self.failures, self.rows = Tally(), [], []

    def tool(self, *words):
        done = subprocess.run([os.path.join(BUILD, "clockwise"), "-p", str(self.nodes.port(1)), *map(str, words)],
                              capture_output=True, text=True, timeout=self.args.timeout + 60)
        if done.returncode != 0:
            raise AssertionError(f"clockwise {words[0]} exits with {done.returncode}: "
                                 f"{(done.stdout + done.stderr)[-2000:]}")

    def await_health(self):
        self.tool("wait", "--timeout", f"{self.args.timeout}s")

    def bulk(self, database, mode):
        return Bulk(self.nodes.ports(), database, self.args.size, mode)

    def fail(self, text):
        self.failures.append(text)
        say(f"FAILED: {text}")

    def step(self, name, action, *arguments):
        """A wrong reply does not end the rehearsal, but an action that fails does."""
        self.tally, self.nodes.sent, started = Tally(), 0, time.monotonic()
        with contextlib.ExitStack() as stack:
            readers = [stack.enter_context(self.bulk(database, Bulk.READ)) for database in DATABASES if self.is_loaded]
            try:
                result = action(*arguments)
            except (AssertionError, subprocess.TimeoutExpired):
                self.print_step(f"{name}: FAILED", time.monotonic() - started, readers)
                raise
            self.print_step(name, time.monotonic() - started, readers)
        return result

    def print_step(self, name, seconds, readers):
        tally = self.tally
        self.nodes.count_traffic()
        for client in [writer for _, writer in self.writers] + readers:
            tally.add(client.take_tally())
        self.rows.append({"row": name, "seconds": seconds, "sent_bytes": self.nodes.sent, "requests": tally.requests,
                          "slowest_s": tally.slowest_s, "failed_attempts": sum(tally.errors.values()),
                          "data_rate": len(DATABASES) * self.args.size / seconds})
        say(ROW.format(name, f"{seconds:,.1f}", f"{self.nodes.sent / 1e6:,.0f}",
                       f"{disk_bytes(self.folder) / 1e6:,.0f}", f"{tally.requests:,}",
                       f"{1000 * tally.slowest_s:,.0f}",
                       ", ".join(f"{count:,} {kind}" for kind, count in tally.errors.most_common()) or 0))
        if tally.wrong:
            self.fail(f"{name}: {len(tally.wrong)} findings, first " + "; ".join(tally.wrong[:5]))

    def start_load(self):
        keys = int(self.args.size * WRITERS_SHARE / WRITERS / WRITER_VALUE_BYTES) + 1
        rate = self.args.writes / WRITERS / WRITER_VALUE_BYTES
        self.writers = [(database, Writer(self.nodes.ports(), database, number, keys, rate))
                        for database in DATABASES for number in range(WRITERS)]
        for _, writer in self.writers:
            writer.start()
        self.is_loaded = True

    def stop_load(self):
        for _, writer in self.writers:
            writer.stopping.set()
        for _, writer in self.writers:
            writer.join()
        self.is_loaded = False

    def versions(self):
        return {writer: writer.versions() for _, writer in self.writers}

    def remove_nodes(self):
        """Keeps their logs."""
        for k in self.nodes.numbers() if os.path.exists(self.nodes.dir) else ():
            with open(f"{self.nodes.disk}-node{k}.log", "w") as f:
                f.write(log := self.nodes.log(k))
            if crash := CRASH.search(log):
                self.fail(f"a process of node {k} has crashed: {crash.group()}")
        self.nodes.destroy()
        shutil.rmtree(self.nodes.disk, ignore_errors=True)

    # The actions.

    def run_bulk(self, database, mode):
        with self.bulk(database, mode) as bulk:
            self.tally.add(bulk.take_tally())

    def stop(self, verb, k):
        """The node misses writes of 4 % of each database, or of a minute."""
        self.nodes.count_traffic()
        self.nodes.run(verb, k)
        time.sleep(min(0.04 * self.args.size / self.args.writes, 60))

    def start(self, k):
        self.nodes.run("start", k)
        self.await_health()

    def wipe(self, k):
        self.nodes.run("stop", k)
        shutil.rmtree(self.nodes.data_dir(k))
        self.start(k)

    def prepare_slow_disk(self, k):
        disks = Disks(self.folder)
        self.nodes.count_traffic()
        self.nodes.run("stop", k)
        with disks.starting(k):
            self.nodes.run("start", k)
        self.await_health()
        return disks

    def slow_down(self, disks, k):
        """Every writer must get on in each quarter of the time."""
        disks.delay(k, SLOW_SYNC_MS)
        for _ in range(4):
            before = self.versions()
            time.sleep(SLOW_S / 4)
            for database, writer in self.writers:
                if writer.versions() == before[writer]:
                    self.fail(f"a slow disk on node {k} stops a writer of database {database}")

    def speed_up(self, disks, k):
        disks.heal(k)
        self.await_health()

    def add_node(self):
        self.nodes.run("add")
        eventually("the join is staged", lambda: self.nodes.admin(1, "join", f"node{self.nodes.added}"))
        self.tool("cluster", "commit", self.nodes.admin(1, "plan")["plan"])
        self.await_health()

    def split(self):
        self.tool("database", "shard", 1, 2)
        self.await_health()

    def add_point(self):
        """Returns the oldest and the newest versions that the point may have."""
        oldest = self.versions()
        self.tool("backup", "--incremental", self.archive)
        return oldest, self.versions()

    def check(self, places, oldest, newest):
        """Reads every key. `places` says which database now holds the data of each original one."""
        for place in places.values():
            self.run_bulk(place, Bulk.VERIFY)
        for database, writer in self.writers:
            if database in places:
                writer.connect(self.nodes.ports(), places[database])
                for key, version in oldest[writer].items():
                    writer.check(key, version, newest[writer][key])

    def restore_into_new_cluster(self):
        self.remove_nodes()
        self.nodes = Nodes(os.path.join(self.folder, "second"), self.args.workers)
        self.await_health()
        self.tool("restore", self.archive)

    def run(self):
        in_place = {database: database for database in DATABASES}
        say(ROW.format("step", "seconds", "MB sent", "MB disk", "requests", "slowest ms", "errors"))
        self.await_health()
        for database in DATABASES:
            self.step(f"fill database {database}", self.run_bulk, database, Bulk.FILL)
        self.await_health()
        self.start_load()
        self.step("only the load", time.sleep, 5)
        for k, verb in enumerate(("stop", "stop", "kill"), 1):
            self.step(f"{verb} node {k}", self.stop, verb, k)
            self.step(f"start node {k}", self.start, k)
        disks = self.step("restart node 2", self.prepare_slow_disk, 2)
        self.step("slow down the disk of node 2", self.slow_down, disks, 2)
        self.step("let node 2 catch up", self.speed_up, disks, 2)
        self.step("wipe and refill node 2", self.wipe, 2)
        self.step("add node 4", self.add_node)
        self.step("split database 1", self.split)
        self.step("back up in full", self.add_point)
        point = self.step("add a recovery point", self.add_point)
        self.step("restore database 1 into a spare", self.tool, "restore", self.archive, "--db", 1,
                  "--into", SPARE_DATABASE)
        self.stop_load()
        self.step("check all data", self.check, in_place, self.versions(), self.versions())
        self.step("check the spare", self.check, {1: SPARE_DATABASE}, *point)
        self.step("restore into a new cluster", self.restore_into_new_cluster)
        self.step("check the new cluster", self.check, in_place, *point)


def byte_count(text):
    if not (match := re.fullmatch(r"([1-9]\d*)([kmgt])b", text.lower())):
        raise argparse.ArgumentTypeError(f"{text} is not a size such as 30mb or 2gb")
    return int(match[1]) * 1000 ** ("kmgt".index(match[2]) + 1)


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("--size", type=byte_count, default="2gb", help="of the values in each kind of database")
    parser.add_argument("--writes", type=byte_count, default="2mb", help="per second to each database")
    parser.add_argument("--dir", default="/var/tmp", help="a folder on the disk for the data")
    parser.add_argument("--workers", type=int, choices=range(1, 17), metavar="N",
                        default=min(len(os.sched_getaffinity(0)), 16), help="of each node")
    parser.add_argument("--timeout", type=int, default=3600, help="seconds that a copy may take")
    parser.add_argument("--json", type=argparse.FileType("w"), metavar="FILE", help="for the steps, if all pass")
    args = parser.parse_args()
    if not os.path.isdir(args.dir) or subprocess.check_output(["stat", "-fc%T", args.dir]).strip() == b"tmpfs":
        parser.error(f"{args.dir} is not a folder on a disk")
    if shutil.disk_usage(args.dir).free < DISK_FACTOR * args.size:
        parser.error(f"{args.dir} needs {DISK_FACTOR * args.size / 1e9:.1f} GB of free space")
    return args


def main():
    args = parse_arguments()
    tempfile.tempdir = "/dev/shm"
    folder = tempfile.mkdtemp(prefix="clockwise-rehearsal-", dir=os.path.abspath(args.dir))
    rehearsal = Rehearsal(args, folder)
    say(f"{args.size / 1e6:,.0f} MB in each database, {args.workers} workers on each node; data in {folder}, "
        f"logs in {rehearsal.nodes.dir}, ports {rehearsal.nodes.ports()}")
    try:
        rehearsal.run()
    except Exception as error:  # every failure keeps the logs
        rehearsal.fail(f"{type(error).__name__}: {error}")
    finally:
        rehearsal.remove_nodes()
        shutil.rmtree(rehearsal.archive, ignore_errors=True)
    if rehearsal.failures:
        sys.exit(f"the rehearsal has failed; the nodes' logs are in {folder}")
    shutil.rmtree(folder)
    if args.json:
        with args.json:
            json.dump(rehearsal.rows, args.json)
    say("the rehearsal has passed: no reply was wrong, and no key is lost")


if __name__ == "__main__":
    main()
