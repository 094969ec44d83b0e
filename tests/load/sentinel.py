"""scripts/bench sentinel: the pause of a Sentinel client whose node fails. README.md describes the method."""
import contextlib
import itertools
import os
import signal
import statistics
import threading
import time
from argparse import Namespace

from lib import Error, Redis
from linearizable import Report, running, show
from systems import Clockwise, wait_for

NODES = (1, 2, 3)
FAILOVERS = 5
STEADY_S = 1
SETTLE_S = 3  # until the preferred leader has taken over
RETRY_S = 0.01
TIMEOUT_S = 0.25  # the client's, for the master and for each Sentinel
PAUSE_LIMITS_MS = {"killed": (2000, 200), "frozen": (5000, 1000)}  # floor and aim


def master_port(sentinel_port: int) -> int | None:
    with contextlib.suppress(OSError, Error), Redis(sentinel_port, timeout=TIMEOUT_S) as sentinel:
        address = sentinel("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")
        return int(address[1]) if address else None
    return None


def write(sentinel_ports: list[int], successes: list[float], stop: threading.Event) -> None:
    """Redis's algorithm for Sentinel clients: after any error, ask the Sentinels in order. It subscribes to nothing."""
    while not stop.is_set():
        port = next(filter(None, map(master_port, sentinel_ports)), None)
        if port is not None:
            with contextlib.suppress(OSError, Error), Redis(port, timeout=TIMEOUT_S) as master:
                master("SELECT", 1)
                while not stop.is_set():
                    master("SET", "sentinel", 1)
                    successes.append(time.monotonic())
        time.sleep(RETRY_S)


def pause_ms(system: Clockwise, ports: list[int], fault: str) -> float:
    """The master is also the client's first Sentinel, which is the worst order."""
    time.sleep(SETTLE_S)
    wait_for("all nodes name one master", lambda: len({master_port(port) or -port for port in ports}) == 1)
    master = next(filter(None, map(master_port, ports)))
    victim = ports.index(master) + 1
    pids = system.pids([victim])
    successes: list[float] = []
    stop = threading.Event()
    order = sorted(ports, key=lambda port: port != master)
    client = threading.Thread(target=write, args=(order, successes, stop), daemon=True)
    client.start()
    wait_for("the client writes", lambda: successes)
    time.sleep(STEADY_S)
    began = time.monotonic()
    for pid in pids:
        os.kill(pid, signal.SIGKILL if fault == "killed" else signal.SIGSTOP)
    try:
        wait_for("the client writes again", lambda: successes[-1] > began + STEADY_S)
    finally:
        stop.set()
        client.join()
        system.script("start" if fault == "killed" else "resume", victim)
    return 1000 * max(b - a for a, b in itertools.pairwise(successes) if b > began)


def sentinel(args: Namespace, report: Report) -> None:
    system = Clockwise("clockwise", len(NODES), 1)
    with running(system):
        ports = [int(target.rpartition(":")[2]) for target in system.targets]
        for fault, limits in PAUSE_LIMITS_MS.items():
            pauses = [pause_ms(system, ports, fault) for _ in range(FAILOVERS)]
            show(report, f"pause of a Sentinel client, {fault}", statistics.median(pauses), "ms", *limits,
                 "each: " + " ".join(f"{pause:.0f}" for pause in pauses))
            report[-1]["case"] = "sentinel"
