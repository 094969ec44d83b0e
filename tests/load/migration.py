"""The case `move` of scripts/bench: clockwise import and export against pipelined SET."""
import argparse
import contextlib
import os
import signal
import subprocess
import time

from lib import BUILD, Error, Redis
from systems import Clockwise, RedisServer, wait_for

FLOOR = 0.5  # of the rate of pipelined SET


def start(*words):
    return subprocess.Popen([os.path.join(BUILD, "clockwise"), *map(str, words), "--quiet"], stdout=subprocess.DEVNULL)


def timed(*words):
    """Runs the tool. Returns its seconds, its CPU seconds and its peak memory in bytes."""
    return await_tool(start(*words))


def await_tool(child):
    began, peak = time.monotonic(), 0
    # The peak in the child's resource usage would include this process, from which it was forked.
    while (ended := os.wait4(child.pid, os.WNOHANG))[0] == 0:
        with contextlib.suppress(OSError), open(f"/proc/{child.pid}/status") as f:
            peak = max([peak, *(int(line.split()[1]) * 1024 for line in f if line.startswith("VmHWM:"))])
        time.sleep(0.02)
    child.returncode = os.waitstatus_to_exitcode(ended[1])
    if child.returncode != 0:
        raise SystemExit(f"bench: {' '.join(child.args)} exits {child.returncode}")
    return time.monotonic() - began, ended[2].ru_utime + ended[2].ru_stime, peak


@contextlib.contextmanager
def fresh_cluster(database):
    system = Clockwise("clockwise x3", 3, 1)
    port = int(system.targets[0].split(":")[1])

    def serves():
        with contextlib.suppress(OSError, Error), Redis(port) as r:
            return r("SELECT", database) and r("GET", "absent") is None
    try:
        wait_for(f"database {database}", serves)
        yield system, port
    finally:
        system.stop()


def scan(args, report):
    source = RedisServer("redis")
    try:
        source.load(args, "--fill", "--depth", 16, "--requests", 1)
        url = f"redis://{source.targets[0]}"
        for database in (0, 1):
            with fresh_cluster(database) as (system, port):
                sets = system.load(args, "--database", database, "--depth", 16, "--requests", args.keys)["set"]["ops"]
            with fresh_cluster(database) as (system, port):
                runs = {"import": timed("-p", port, "import", url, "--db", database),
                        "export": timed("-p", port, "export", f"{url}/{database + 1}", "--db", database)}
            for name, (seconds, cpu, peak) in runs.items():
                rate = args.keys / seconds
                floor = f" (floor {FLOOR})" if name == "import" else ""
                print(f"move             {name} database {database}  {rate:>9,.0f} keys/s  {rate / sets:.2f} x SET x16 "
                      f"at {sets:,.0f}/s{floor}  tool: cpu {cpu / args.keys * 1e6:.2f} us/key, "
                      f"memory {peak / 1e6:.1f} MB", flush=True)
                report.append({"case": "move", "test": name, "database": database, "ops": rate, "set_ops": sets,
                               "ratio": rate / sets, "cpu_seconds": cpu, "memory": peak})
    finally:
        source.stop()


@contextlib.contextmanager
def filled_source(args, hashes=False):
    source = RedisServer("redis", "--repl-diskless-sync-delay", 0, "--client-output-buffer-limit", "replica 0 0 0")
    try:
        with Redis(int(source.targets[0].split(":")[1]), timeout=600) as r:
            if hashes:
                r("EVAL", "for i = 1, ARGV[1] do redis.call('HSET', 'user:' .. i, "
                          "'id', i, 'name', 'n' .. i, 'text', ARGV[2]) end", 0, args.keys, "x" * 50)
            else:
                source.load(args, "--fill", "--depth", 16, "--requests", 1)
            yield source, r
    finally:
        source.stop()


def tenth(args):
    return argparse.Namespace(**{**vars(args), "keys": args.keys // 10})


def show(report, name, rate, base_name, base, bounds):
    print(f"move             {name:18} {rate:>9,.0f}/s  {rate / base:.2f} x {base_name} at {base:,.0f}/s ({bounds})",
          flush=True)
    report.append({"case": "move", "test": name, "ops": rate, "base_ops": base, "ratio": rate / base})


def show_memory(report, name, peak, small_peak):
    print(f"move             {name + ' memory':18} {peak / 1e6:9.1f} MB  {peak / small_peak:.2f} x that of a tenth "
          "of the keys (at most 1.2, aim 1)", flush=True)
    report.append({"case": "move", "test": name + " memory", "memory": peak, "ratio": peak / small_peak})


def import_once(source):
    with fresh_cluster(1) as (_, port):
        return timed("-p", port, "import", source, "--db", 1)


def import_saved(r):
    r("SAVE")
    return import_once(os.path.join(r("CONFIG", "GET", "dir")[1].decode(), "dump.rdb"))


def file(args, report):
    for kind in ("hashes", "strings"):
        with filled_source(args, kind == "hashes") as (source, r):
            scan_seconds = import_once(f"redis://{source.targets[0]}")[0]
            seconds, _, peak = import_saved(r)
        show(report, f"file of {kind}", args.keys / seconds, "the scan", args.keys / scan_seconds, "floor 1, aim 2")
    with filled_source(tenth(args)) as (_, r):
        show_memory(report, "file", peak, import_saved(r)[2])


def follow_once(args):
    """The tool is stopped while the source takes its writes, so that the load generator has no share in the time.
    Returns the writes per second, the peak memory, and the rate of SET on the same keys of the same cluster."""
    writes = ("--depth", 16, "--requests", args.keys)
    with filled_source(args) as (source, r), fresh_cluster(1) as (system, port):
        child = start("-p", port, "import", f"redis://{source.targets[0]}", "--db", 1, "--follow")
        try:
            wait_for("the snapshot", lambda: "state=online" in r.info("replication").get("slave0", ""))
            r("SET", "loaded", 1)
            if r("WAIT", 1, 590000) != 1:
                raise SystemExit("bench: the import does not catch up")
            child.send_signal(signal.SIGSTOP)
            count = source.load(args, *writes)["set"]["ok"]
            child.send_signal(signal.SIGINT)
            child.send_signal(signal.SIGCONT)
            seconds, _, peak = await_tool(child)
        finally:
            child.kill()
        return count / seconds, peak, system.load(args, "--database", 1, *writes)["set"]["ops"]


def follow(args, report):
    rate, peak, sets = follow_once(args)
    show(report, "writes followed", rate, "SET x16", sets, "floor 0.4, aim 0.8")
    show_memory(report, "follow", peak, follow_once(tenth(args))[1])


ROWS = {"scan": scan, "file": file, "follow": follow}


def move(args, report):
    for name, row in ROWS.items():
        if not args.row or name in args.row:
            row(args, report)
