#!/usr/bin/env python3
"""Runs real libraries, unmodified, against database 1 of a new cluster of three nodes.

usage: tests/apps/run.py [--shards N | --relaxed | --ports PORT OTHER_PORT] [SCENARIO...]

A scenario is a file in node/, php/, python/ or ruby/. It passes if it exits with 0. --ports uses running servers on
127.0.0.1 instead, and leaves keys there. Give the port of a redis-server twice to check a scenario itself.
--shards gives the new cluster's database N shards.
--relaxed uses database 0 with relaxed = yes, and by default the scenarios that suit it.
"""
import argparse
import contextlib
import os
import signal
import subprocess
import tempfile

import apps
from lib import Cluster, case, finish

LIMIT_S = 120
LINES_SHOWN = 25
RELAXED = ["connect-redis", "django-cache", "django-sessions", "flask-cache", "keyv-redis", "php-session",
           "rack-attack", "rails-cache", "rate-limit-redis", "rate-limiter-flexible", "redis-exporter", "redis-rack",
           "redispy-pipeline", "socketio-adapter", "unstorage"]


def run(path, port, other_port):
    with tempfile.TemporaryFile("w+", errors="replace") as output:
        child = apps.start(path, port, other_port, stdin=subprocess.DEVNULL, stdout=output, stderr=output,
                           start_new_session=True)
        try:
            status = child.wait(LIMIT_S)
        except subprocess.TimeoutExpired:
            status = None
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(child.pid, signal.SIGKILL)
            child.wait()
        if status != 0:
            output.seek(0)
            for line in output.read().splitlines()[-LINES_SHOWN:]:
                print(f"# {line}")
            raise AssertionError(f"no result in {LIMIT_S} s" if status is None else f"exit status {status}")


def main():
    scenarios = apps.scenarios()
    parser = argparse.ArgumentParser(description=__doc__, usage=argparse.SUPPRESS,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    servers = parser.add_mutually_exclusive_group()
    servers.add_argument("--shards", type=int, help=argparse.SUPPRESS)
    servers.add_argument("--relaxed", action="store_true", help=argparse.SUPPRESS)
    servers.add_argument("--ports", type=int, nargs=2, help=argparse.SUPPRESS)
    parser.add_argument("names", nargs="*", help=argparse.SUPPRESS)
    args = parser.parse_args()
    for name in set(args.names) - scenarios.keys():
        parser.error(f"no scenario {name}; choose from {', '.join(scenarios)}")
    if args.relaxed:
        apps.DATABASE = 0
        args.names = args.names or RELAXED
    if args.ports:
        ports = args.ports
    else:
        cluster = Cluster(3, options=["partitions=16", *(["relaxed=yes"] if args.relaxed else [])])
        if args.shards:
            cluster.shard(apps.DATABASE, args.shards)
        ports = [cluster.port(k) for k in (1, 2, 3)]
    for turn, name in enumerate(args.names or scenarios):
        def scenario():
            run(scenarios[name], ports[turn % len(ports)], ports[(turn + 1) % len(ports)])
        scenario.__name__ = name
        case(scenario)
    finish()


main()
