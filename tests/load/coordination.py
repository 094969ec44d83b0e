"""scripts/bench coordination: locks, the change stream and leases. README.md describes the method."""
import contextlib
import http.client
import json
import os
import random
import resource
import signal
import statistics
import time
from argparse import Namespace
from collections.abc import Iterator
from typing import Any

from lib import Redis
from linearizable import Database1, LinearEtcd, Report, await_leader, fill, running, show
from systems import can_speak_etcd

HOUR_S = 3600
NAMES = 100_000_000  # more than any round can lock
READERS = 1000
READER_KEYS = 10_000
# The row's name, the pattern of reader N, and the writing clients (None: --clients). One client gets no batching.
READER_ROWS = (("prefixes", "other:{}:*", None), ("prefixes, one writer", "other:{}:*", 1),
               ("infixes", "*ther:{}:*", None))
LEASES = 10_000
LEASE_MS = 10_000
RENEW_S = 5
BATCHES = 100  # of renewals in each RENEW_S
KILL_AT_S = 6
LEASES_END_S = KILL_AT_S + LEASE_MS // 1000 + 4  # a lease that the new leader does not renew has ended by then


def connect(system: Database1, i: int) -> Redis:
    client = system.connect(i)
    client("SELECT", 1)
    return client


def grant_etcd(etcd: LinearEtcd) -> int:
    with contextlib.closing(http.client.HTTPConnection(etcd.targets[0], timeout=60)) as gateway:
        gateway.request("POST", "/v3/lease/grant", json.dumps({"TTL": HOUR_S}))
        return int(json.load(gateway.getresponse())["ID"])


def locks(args: Namespace, report: Report) -> None:
    if not can_speak_etcd():
        return
    with running(Database1(3)) as ours, running(LinearEtcd()) as etcd:
        with connect(ours, 0) as client:
            leases = {ours: [client("CW.LEASE", "GRANT", 1000 * HOUR_S) for _ in range(args.clients)],
                      etcd: [grant_etcd(etcd) for _ in range(args.clients)]}
        results: dict[Any, list[dict[str, int]]] = {ours: [], etcd: []}
        for _ in range(args.rounds):
            for system in random.sample([ours, etcd], 2):
                results[system].append(system.load(args, "--seconds", args.seconds, "--unique", "--keys", NAMES,
                                                   "--lock", ",".join(map(str, leases[system])))["set"])
    ratio = statistics.median(a["ops"] / max(b["ops"], 1) for a, b in zip(results[ours], results[etcd]))
    errors = sum(result["failed"] + result["missing"] for rounds in results.values() for result in rounds)
    rates = [f"{system.name} {statistics.median(r['ops'] for r in rounds):,.0f} pairs/s "
             f"(p99 {statistics.median(r['p99_us'] for r in rounds) / 1000:.1f} ms)"
             for system, rounds in results.items()]
    show(report, "lock and unlock, times etcd", ratio, "x", 2, 5, f"{', '.join(rates)}, {errors} errors", errors)


@contextlib.contextmanager
def blocked_readers(system: Database1, pattern: str, errors: list[object]) -> Iterator[None]:
    """Afterwards each reader must get the one change that matches, which proves that it was waiting."""
    with contextlib.ExitStack() as stack:
        writer = stack.enter_context(connect(system, 0))
        revision = writer("CW.REVISION")
        readers = [stack.enter_context(connect(system, i % system.nodes)) for i in range(READERS)]
        for i, reader in enumerate(readers):
            reader.send("CW.CHANGES", revision, "MATCH", pattern.format(i), "BLOCK", 0)
        time.sleep(0.5)
        yield
        keys = [b"other:%d:key" % i for i in range(READERS)]
        for reader, key, written in zip(readers, keys, writer.pipeline([("SET", key, 1) for key in keys])):
            reply = reader.read_inner() if written == "OK" else written
            if not isinstance(reply, list) or [change[1] for change in reply[1]] != [key]:
                errors.append(reply)


def readers(args: Namespace, report: Report) -> None:
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    args = Namespace(**{**vars(args), "keys": READER_KEYS})
    with running(Database1(3)) as ours:
        fill(args, ours)
        for name, pattern, clients in READER_ROWS:
            cost: dict[bool, list[float]] = {False: [], True: []}
            errors = 0
            wrong: list[object] = []
            for _ in range(args.rounds):
                for blocked in random.sample([False, True], 2):
                    with blocked_readers(ours, pattern, wrong) if blocked else contextlib.nullcontext():
                        result = ours.load(args, "--seconds", args.seconds, "--clients", clients or args.clients)
                    cost[blocked].append(1e6 * result["cpu_seconds"] / max(result["set"]["ok"], 1))
                    errors += result["set"]["failed"]
            show(report, f"SET's CPU, {READERS:,} readers: {name}",
                 statistics.median(a / b for a, b in zip(cost[True], cost[False])), "", 2, None,
                 f"{statistics.median(cost[True]):.1f} us with them, {statistics.median(cost[False]):.1f} us without; "
                 f"{errors} errors; {len(wrong)} readers were not woken", errors + len(wrong))


def leases(_: Namespace, report: Report) -> None:
    with running(Database1(3)) as ours, contextlib.ExitStack() as stack:
        leader = await_leader(ours)
        victims = ours.processes(leader)
        clients = [stack.enter_context(connect(ours, i)) for i in range(ours.nodes) if i != leader]
        batches: list[list[int]] = []
        errors, slowest = 0, 0.0
        began = time.monotonic()
        # The first round grants the leases at the pace of the renewals, so that each is renewed every RENEW_S.
        for step in range(LEASES_END_S * BATCHES // RENEW_S):
            due = step * RENEW_S / BATCHES
            time.sleep(max(0.0, began + due - time.monotonic()))
            while due >= KILL_AT_S and victims:
                os.kill(victims.pop(0), signal.SIGKILL)
            client = clients[step % len(clients)]
            if step < BATCHES:
                batches.append(client.pipeline([("CW.LEASE", "GRANT", LEASE_MS)] * (LEASES // BATCHES)))
                replies = client.pipeline([("SET", f"member:{lease}", 1, "LEASE", lease) for lease in batches[-1]])
                errors += sum(reply != "OK" for reply in replies)
            else:
                sent = time.monotonic()
                replies = client.pipeline([("CW.LEASE", "RENEW", lease) for lease in batches[step % BATCHES]])
                errors += sum(reply != LEASE_MS for reply in replies)
                slowest = max(slowest, time.monotonic() - sent)
        alive = sum(clients[0]("EXISTS", *(f"member:{lease}" for lease in batch)) for batch in batches)
    show(report, f"{LEASES:,} leases, leader killed: lost", LEASES - alive, "", 0, None,
         f"slowest batch of renewals {1000 * slowest:.0f} ms; {errors} errors", errors)


ROWS = {"locks": locks, "readers": readers, "leases": leases}


def coordination(args: Namespace, report: Report) -> None:
    first = len(report)
    for name in [name for name in args.row or ROWS if name in ROWS]:
        ROWS[name](args, report)
    for row in report[first:]:
        row["case"] = "coordination"
