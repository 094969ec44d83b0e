"""scripts/bench commands: what the commands of applications cost in database 1. README.md describes the method."""
import collections
import csv
import json
import os
import random
import shutil
import signal
import statistics
import subprocess
import time
from argparse import Namespace

import apps
from cores import CountedNode, read_profile
from lib import BUILD, Redis
from linearizable import AOF_ALWAYS, SETTLE_S, Database1, Report, await_leader, running, show
from systems import Clockwise, RedisServer, System, command, have, wait_for

Result = dict[str, float]

# The tests of redis-benchmark, and how many times fewer requests each sends. GET reads what SET has written.
TESTS = {"SET": 1, "GET": 1, "INCR": 1, "LPUSH": 1, "RPOP": 1, "SADD": 1, "HSET": 1, "ZADD": 1, "LRANGE_100": 8,
         "MSET": 4, "HSETEX": 1}
DEPTH = 16
MEAN_LIMITS, LOWEST_LIMITS = (0.95, 1.3), (0.7, 1.0)  # floor and aim
HSETEX_LIMITS = (0.5, 1.0)  # it is not one of redis-benchmark's ten, and does not count in their mean
COUNTED_KEYS = 8000
JOBS = 10000
LONE_WRITES = 1000


def start_peer(args: Namespace) -> RedisServer:
    program = shutil.which(args.server or "valkey-server") or (None if args.server else shutil.which("redis-server"))
    if program is None:
        raise SystemExit(f"bench: {args.server or 'redis-server'} is not installed")
    version = command(program, "--version")[1].split(" sha=")[0]
    print(f"# compared with {program}: {version}", flush=True)
    return RedisServer(version.split()[0], *AOF_ALWAYS, program=program)


def send(port: object, args: Namespace, test: str, keys: int, requests: int, database: int = 1) -> float:
    """Run one test of redis-benchmark, which exits at the first error reply. Returns its requests per second."""
    # Its own test of LRANGE would fill the list first.
    words = ["LRANGE", "mylist", 0, 99] if test == "LRANGE_100" else ["-t", test]
    if test == "HSETEX":
        words = [test, "sessions", "EX", 3600, "FIELDS", 1, "element:__rand_int__", "x" * args.size]
    code, text = command("redis-benchmark", "-p", port, "--dbnum", database, "--csv", "-c", args.clients, "-P", DEPTH,
                         "-d", args.size, "-r", keys, "-n", requests, *words)
    rows = [row for row in csv.reader(text.splitlines()) if row and row[0].startswith(test.split("_")[0])]
    if code != 0 or len(rows) != 1:
        raise SystemExit(f"bench: redis-benchmark {test} exits {code}: {text}")
    return float(rows[0][1])


def requests_of(test: str, args: Namespace, keys: int) -> int:
    """Whole pipelines. LPUSH leaves elements for LRANGE_100."""
    return (keys // TESTS[test] // (DEPTH * args.clients) + 1 + (test == "LPUSH")) * DEPTH * args.clients


def measure(system: System, args: Namespace, test: str) -> Result:
    requests, before = requests_of(test, args, 2 * args.keys), system.cpu()
    rate = send(system.targets[0].split(":")[1], args, test, args.keys, requests)
    return {"ops": rate, "cpu_us": 1e6 * (system.cpu() - before) / requests}


def knows(system: System, name: str) -> bool:
    with Redis(int(system.targets[0].split(":")[1])) as server:
        return server("COMMAND", "INFO", name) != [None]


def median(rounds: list[Result], key: str) -> float:
    return statistics.median(result[key] for result in rounds)


def pipelines(args: Namespace, report: Report) -> None:
    if not have("redis-benchmark"):
        return
    ratios = {}
    peer = Clockwise("baseline", 1, 1, build=args.baseline) if args.baseline else start_peer(args)
    with running(peer), running(Database1(1)) as ours:
        for test in args.test or TESTS:
            if test == "HSETEX" and not knows(peer, test):
                print(f"# {peer.name} has no {test}", flush=True)
                continue
            rounds: dict[System, list[Result]] = {ours: [], peer: []}
            for _ in range(args.rounds):
                for system in random.sample([ours, peer], 2):
                    rounds[system].append(measure(system, args, test))
            ratios[test] = statistics.median(a["ops"] / b["ops"] for a, b in zip(rounds[ours], rounds[peer]))
            print(f"{test:10} x{DEPTH} {ratios[test]:6.2f} x   " + ", ".join(
                f"{system.name} {median(results, 'ops'):9,.0f}/s ({median(results, 'cpu_us'):5.2f} us of CPU)"
                for system, results in rounds.items()), flush=True)
            report.append({"case": "commands", "row": test, "ratio": ratios[test],
                           "ops": median(rounds[ours], "ops"), "peer_ops": median(rounds[peer], "ops"),
                           "cpu_us": median(rounds[ours], "cpu_us"), "peer_cpu_us": median(rounds[peer], "cpu_us"),
                           "rounds": {system.name: results for system, results in rounds.items()}})
    if args.test:
        return
    hsetex = ratios.pop("HSETEX", None)
    lowest = min(ratios, key=ratios.__getitem__)
    mean = statistics.geometric_mean(ratios.values())
    if args.baseline:
        print(f"times the baseline: geometric mean {mean:.2f}, lowest {ratios[lowest]:.2f} ({lowest})", flush=True)
        report.append({"case": "commands", "row": "times the baseline", "mean": mean, "lowest": ratios[lowest]})
        return
    show(report, f"geometric mean, times {peer.name}", mean, "x", *MEAN_LIMITS, "")
    show(report, f"lowest, times {peer.name}", ratios[lowest], "x", *LOWEST_LIMITS, lowest)
    if hsetex is not None:
        show(report, f"HSETEX, times {peer.name}", hsetex, "x", *HSETEX_LIMITS, "")


def instructions(args: Namespace, report: Report) -> None:
    if not have("redis-benchmark", "valgrind", "strip", "chrt"):
        return
    for database, tests in enumerate((["SET", "GET"], list(TESTS))):
        if args.system and f"db{database}" not in args.system:
            continue
        with running(CountedNode(1, databases=2)) as node:
            node.start()
            for test in tests:
                if not args.test or test in args.test:
                    count_instructions(args, report, node, database, test)


def count_instructions(args: Namespace, report: Report, node: CountedNode, database: int, test: str) -> None:
    requests = requests_of(test, args, COUNTED_KEYS)
    if test not in ("GET", "RPOP", "LRANGE_100"):  # most keys exist, as in the later rounds of `pipelines`
        send(node.port, args, test, COUNTED_KEYS, requests, database)
    node.mark()
    send(node.port, args, test, COUNTED_KEYS, requests, database)
    path = node.mark()[0]
    count = read_profile(path)["instructions"] / requests
    row = test if database == 1 else f"{test}-db0"
    print(f"{row:10} x{DEPTH} {count:9,.0f} instructions per request", flush=True)
    report.append({"case": "commands", "row": row, "instructions": count})
    if "CLOCKWISE_PROFILES" in os.environ:
        shutil.copy(path, os.path.join(os.environ["CLOCKWISE_PROFILES"], row))


def messages_sent(system: Database1) -> int:
    total = 0
    for i in range(system.nodes):
        with system.connect(i) as node:
            node("INFO", "server")  # the worker publishes its counters
        dump = command(os.path.join(BUILD, "clockwise-shmdump"), f"{system.dir}/{i + 1}/run", "--json")[1]
        total += sum(worker["counters"].get("group_messages_sent", 0) for worker in json.loads(dump)["workers"])
    return total


def is_traced(pid: int) -> bool:
    with open(f"/proc/{pid}/status") as f:
        return "TracerPid:\t0\n" not in f.read()


def count_lone_writes(system: Database1, through: int) -> Result:
    """Messages and system calls of all workers per SET, when each SET follows the reply to the last."""
    workers = [pid for pid in system.pids() if os.readlink(f"/proc/{pid}/exe").endswith("clockwise-worker")]
    path = os.path.join(system.dir, "calls")
    tracer = system.spawn("strace", "-f", "-c", "-U", "name,calls", "-o", path, *(f"-p{pid}" for pid in workers))
    wait_for("strace's attaching to the workers", lambda: all(map(is_traced, workers)))
    before = messages_sent(system)
    with system.connect(through) as node:
        node("SELECT", 1)
        for i in range(LONE_WRITES):
            node("SET", f"key:{i}", i)
    counts = collections.Counter(messages=messages_sent(system) - before)
    tracer.send_signal(signal.SIGINT)
    tracer.wait()
    with open(path) as f:
        counts.update({words[0]: int(words[1]) for words in map(str.split, f) if words[-1].isdigit()})
    return {name: count / LONE_WRITES for name, count in counts.most_common()}


def replication(args: Namespace, report: Report) -> None:
    if not have("strace"):
        return
    with running(Database1(3)) as ours:
        for name, distance in (("leader", 0), ("follower", 1)):
            counts = count_lone_writes(ours, (await_leader(ours) + distance) % 3)
            report.append({"case": "commands", "row": f"one SET through the {name}", **counts})
            print(f"one SET through the {name:8} {counts.pop('messages'):5.1f} messages, "
                  f"{counts['fdatasync']:.1f} syncs, {counts.pop('total'):.1f} system calls: "
                  + ", ".join(f"{call} {count:.1f}" for call, count in counts.items() if count >= 0.1), flush=True)
        time.sleep(SETTLE_S)
        before = messages_sent(ours)
        result = ours.load(args, "--seconds", args.seconds)
        writes = result["set"]["ok"]
        row = {"messages": (messages_sent(ours) - before) / writes, "cpu_us": 1e6 * result["cpu_seconds"] / writes}
        print(f"SET of {args.clients} clients on all nodes {row['messages']:5.2f} messages, "
              f"{row['cpu_us']:.1f} us of CPU, {result['set']['ops']:,.0f}/s", flush=True)
        report.append({"case": "commands", "row": "SET on three nodes", **row})


def run_jobs(system: System, node: int, args: Namespace) -> Result:
    port, before = system.targets[node].split(":")[1], system.cpu()
    child = apps.start(apps.HERE / "load" / "bullmq-rate.js", port, port,
                       {"APP_JOBS": JOBS, "APP_CONCURRENCY": args.clients}, stdout=subprocess.PIPE)
    output, _ = child.communicate()
    if child.returncode != 0:
        raise SystemExit(f"bench: BullMQ has failed on {system.name}")
    return {**json.loads(output), "cpu_us": 1e6 * (system.cpu() - before) / JOBS}


def bullmq(args: Namespace, report: Report) -> None:
    if not have("node", "npm"):
        return
    with running(start_peer(args)) as peer, running(Database1(3)) as ours:
        runs = {f"one {peer.name}": lambda: run_jobs(peer, 0, args),
                "three nodes, through the leader": lambda: run_jobs(ours, await_leader(ours), args),
                "three nodes, through a follower": lambda: run_jobs(ours, (await_leader(ours) + 1) % 3, args)}
        results: dict[str, list[Result]] = {name: [] for name in runs}
        for _ in range(args.rounds):
            for name in random.sample(list(runs), len(runs)):
                results[name].append(runs[name]())
    base = results[f"one {peer.name}"]
    for name, rounds in results.items():
        rates = (f"{phase} {median(rounds, phase):6,.0f}/s {median(rounds, phase) / median(base, phase):5.2f} x"
                 for phase in ("added", "processed"))
        print(f"BullMQ, {name:32} {', '.join(rates)}, {median(rounds, 'cpu_us'):.0f} us of CPU per job", flush=True)
        report.append({"case": "commands", "row": f"BullMQ, {name}", "rounds": rounds})


ROWS = {"pipelines": pipelines, "instructions": instructions, "replication": replication, "bullmq": bullmq}


def commands(args: Namespace, report: Report) -> None:
    for name in args.row or ROWS:
        if name in ROWS:
            ROWS[name](args, report)
