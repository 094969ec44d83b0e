"""scripts/bench links: the sockets and heartbeats between the workers of three nodes. README.md describes the
method. It reads only released counters, so CLOCKWISE_BUILD may name an older build."""
import contextlib
import json
import os
import subprocess
import time
from argparse import Namespace
from concurrent.futures import ThreadPoolExecutor

from lib import BUILD, Redis
from linearizable import Report, running
from systems import Clockwise

NODES = 3
WORKERS = 16
PEER_PORT_OFFSET = 10001  # from the front port, as scripts/cluster assigns it
IDLE_S = 63               # the default of peer_idle, and time to close
WINDOW_S = 8
ESTABLISHED = "01"


def front_ports(system: Clockwise) -> list[int]:
    return [int(target.split(":")[1]) for target in system.targets]


def sockets_per_worker(system: Clockwise) -> float:
    """Both ends of a link are on this machine. The table may repeat a line while it changes."""
    ports = {port + PEER_PORT_OFFSET + worker for port in front_ports(system) for worker in range(WORKERS)}
    with open("/proc/net/tcp") as table:
        lines = [line.split() for line in table][1:]
    accepted = {(words[1], words[2]) for words in lines
                if words[3] == ESTABLISHED and int(words[1].split(":")[1], 16) in ports}
    return 2 * len(accepted) / (NODES * WORKERS)


def frames(system: Clockwise) -> tuple[int, int]:
    """The frames that all workers have sent to other nodes, and the messages of the groups."""
    workers = []
    for k in range(1, NODES + 1):
        command = [os.path.join(BUILD, "clockwise-shmdump"), os.path.join(system.dir, str(k), "run"), "--json"]
        workers += [worker["counters"] for worker in json.loads(subprocess.check_output(command))["workers"]]
    return sum(w["peer_frames_sent"] for w in workers), sum(w["group_messages_sent"] for w in workers)


def show(report: Report, row: str, sockets: float, pings: float | None = None, groups: float | None = None) -> None:
    rates = "".join(f"{'':>18}" if rate is None else f"{rate:18,.0f}" for rate in (pings, groups))
    print(f"{row:<38}{sockets:16.1f}{rates}", flush=True)
    report.append(dict(case="links", row=row, sockets_per_worker=sockets, heartbeats_per_node=pings,
                       group_messages_per_node=groups))


def measure_idle(system: Clockwise, report: Report, row: str) -> None:
    (all_before, groups_before), started = frames(system), time.monotonic()
    time.sleep(WINDOW_S)
    (all_after, groups_after), node_seconds = frames(system), NODES * (time.monotonic() - started)
    groups = groups_after - groups_before
    pings = all_after - all_before - groups
    show(report, row, sockets_per_worker(system), pings / node_seconds, groups / node_seconds)


def measure_load(system: Clockwise, args: Namespace, report: Report, row: str, *flags: object) -> None:
    with ThreadPoolExecutor(1) as pool:
        load = pool.submit(system.load, args, "--seconds", 3, "--keys", 10000, "--clients", 3 * NODES * WORKERS, *flags)
        most = 0.0
        while not load.done():
            most = max(most, sockets_per_worker(system))
            time.sleep(0.5)
        failed = load.result()["set"]["failed"]
    show(report, row + (f" ({failed} failed)" if failed else ""), most)


def links(args: Namespace, report: Report) -> None:
    title = f"{NODES} nodes x {WORKERS} workers"
    print(f"{title:<38}{'sockets/worker':>16}{'heartbeats/s/node':>18}{'Raft msgs/s/node':>18}")
    with running(Clockwise("clockwise", NODES, WORKERS)) as system, contextlib.ExitStack() as subscribers:
        time.sleep(WINDOW_S)
        measure_idle(system, report, "idle, after the start")
        measure_load(system, args, report, "SET and GET", "--set", 50)
        measure_load(system, args, report, "INCR", "--incr")
        for port in front_ports(system):
            for worker in range(WORKERS):
                subscribers.enter_context(Redis(port + 1 + worker))("SUBSCRIBE", "news")
        time.sleep(IDLE_S)
        measure_idle(system, report, "idle again, subscribers on all workers")
