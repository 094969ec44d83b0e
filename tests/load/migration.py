"""The case `move` of scripts/bench: clockwise import and export against pipelined SET."""
import contextlib
import os
import subprocess
import time

from lib import BUILD, Error, Redis
from systems import Clockwise, RedisServer, wait_for

FLOOR = 0.5  # of the rate of pipelined SET


def timed(*words):
    """Runs the tool. Returns its seconds, its CPU seconds and its peak memory in bytes."""
    began, peak = time.monotonic(), 0
    child = subprocess.Popen([os.path.join(BUILD, "clockwise"), *map(str, words), "--quiet"], stdout=subprocess.DEVNULL)
    # The peak in the child's resource usage would include this process, from which it was forked.
    while (ended := os.wait4(child.pid, os.WNOHANG))[0] == 0:
        with contextlib.suppress(OSError), open(f"/proc/{child.pid}/status") as f:
            peak = max([peak, *(int(line.split()[1]) * 1024 for line in f if line.startswith("VmHWM:"))])
        time.sleep(0.02)
    child.returncode = os.waitstatus_to_exitcode(ended[1])
    if child.returncode != 0:
        raise SystemExit(f"bench: clockwise {' '.join(map(str, words))} exits {child.returncode}")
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


def move(args, report):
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
