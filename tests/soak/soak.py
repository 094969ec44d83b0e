#!/usr/bin/env python3
"""Random faults against real processes while clients write and read, and a check of what these were promised: no
acknowledged write is lost, no deleted or overwritten value is back, replicas become equal. Other clients use the
linearizable databases. Their histories must be linearizable, and every node must serve them after the last fault.
Database 1 also holds job queues, whose consumers block: every acknowledged job must be delivered, and only once.
It has locks too: never two holders, rising tokens, and no lease that ends early. Readers replay its change stream.
The last database also gets transactions and replies of many megabytes: none may be lost or torn.
One more database is split meanwhile. Transactions, scripts with undeclared keys and blocking pops cross its shards.
Database 0 also holds mergeable hashes: every acknowledged update must count, and only once.
Meanwhile, plans replace any number of nodes at once.
Disks hang or are slow, and with root, links lose packets or break. Clients of the healthy majority must succeed.

All of this runs twice: in one data centre, and then in two with clients on both sides. Cuts part these, also for longer
than hint_age. Both sides must serve database 0 meanwhile, and must converge afterwards.

`make soak` builds and runs it. The seed decides what is tried; since processes and clients run as they like, the same
seed finds the same mistake often, not always. Exit code 1: something was violated. To see that happen, give the nodes
quorums that do not meet: -o w=1 -o r=1.
"""
import argparse
import os
import random
import shlex
import shutil
import signal
import sys
import time

sys.path.append(os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "integration/lib"))

import gray
import lib_net
from carts import CartLoad
from changes import ChangeLoad
from checks import check, wait
from clients import Load
from datacenters import HINT_AGE_S, Wan
from faults import Faults
from large import LargeLoad
from linear_clients import LinearLoad
from locks import LockLoad
from nodes import Nodes
from queues import QueueLoad
from report import Report
from shards import ShardLoad, ShardQueueLoad, Splitter

REPLICAS = 3  # of each key, as scripts/cluster has it
QUIET_S = 1   # of load before the first fault and after the last


def arguments():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32), help="of all choices; else a new one")
    parser.add_argument("--seconds", type=float, default=60, help="of faults in each run, 60 by default; the check comes after")
    parser.add_argument("--nodes", type=int, default=3, choices=range(3, 10), metavar="3-9",
                        help="of each data centre, 3 by default")
    parser.add_argument("--datacenters", type=int, choices=(1, 2), help="only the run with so many data centres")
    parser.add_argument("--workers", type=int, default=2, metavar="N", help="of each node, 2 by default")
    parser.add_argument("--strict", action="store_true", help="strict quorums: with more than 3 nodes, too, each read "
                        "during faults is checked")
    parser.add_argument("--cut", action="store_true", help="cut nodes off from the others, too; needs root, and "
                        "implies --datacenters 1")
    parser.add_argument("--changes", action="store_true", help="change the ring, too: partitions move meanwhile")
    parser.add_argument("--databases", type=int, default=2, choices=range(16), metavar="0-15",
                        help="how many linearizable databases get clients, 2 by default")
    parser.add_argument("--shards", type=int, default=4, choices=[0, *(2 << bits for bits in range(8))], metavar="N",
                        help="that the next database grows to, 4 by default; 0: it gets no clients")
    parser.add_argument("--logs", metavar="DIR", help="copy the logs of the last run's nodes there")
    parser.add_argument("-o", "--option", action="append", default=[], metavar="key=value",
                        help="a configuration key of the nodes, as for scripts/cluster")
    args = parser.parse_args()
    if args.shards and args.databases == 15:
        parser.error("--databases 15 leaves no database for the shards: add --shards 0")
    if args.cut and args.datacenters == 2:
        parser.error("--cut works only in one data centre: two are cut off from each other without it")
    return args


def command(args):
    """What does the same again."""
    words = ["tests/soak/soak.py", "--seed", args.seed, "--seconds", f"{args.seconds:g}", "--nodes", args.nodes,
             "--workers", args.workers, "--databases", args.databases, "--shards", args.shards,
             "--datacenters", args.datacenters]
    words += [f"--{name}" for name in ("strict", "cut", "changes") if getattr(args, name)]
    for option in args.option:
        words += ["-o", option]
    return shlex.join(map(str, words))


def soak(nodes, args, report):
    if wait(lambda: not nodes.is_calm()):
        raise AssertionError("the cluster does not come up")
    load = Load(nodes, report, args.seed, exact=args.strict or args.nodes == REPLICAS)
    loads = [LinearLoad(nodes, report, args.seed, database) for database in range(1, args.databases + 1)]
    if args.databases > 0:
        loads += [kind(nodes, report, args.seed) for kind in (QueueLoad, LockLoad, ChangeLoad)]
        loads.append(LargeLoad(nodes, report, args.seed, args.databases))
    if args.shards:
        splitter = Splitter(nodes, report, args.seed, args.databases + 1, args.shards, args.seconds)
        loads += [splitter, ShardLoad(nodes, report, args.seed, splitter),
                  ShardQueueLoad(nodes, report, args.seed, args.databases + 1)]
    wan = Wan(nodes, report, args.seed) if args.datacenters > 1 else None
    if wan:
        wan.place(range(1, args.databases + bool(args.shards) + 1))
    carts = CartLoad(nodes, report, args.seed)
    for each in (*loads, load, carts):
        each.start()
    time.sleep(QUIET_S)
    Faults(nodes, report, args.seed, args.changes, wan).run(args.seconds)
    gray.check_progress(nodes, report, args.seed, range(args.databases + bool(args.shards) + 1))
    time.sleep(QUIET_S)
    for each in (*loads, load, carts):
        each.stop()
    for linear in loads:
        linear.check()
    check(nodes, load, report, gray.KEYS + carts.keys + (wan.keys if wan else []))
    carts.check()
    if wan:
        wan.check()


def copy_logs(nodes, folder):
    os.makedirs(folder, exist_ok=True)
    for k in nodes.all_numbers():
        with open(os.path.join(folder, f"node{k}.log"), "w") as f:
            f.write(nodes.log(k))


def run(args):
    """One cluster. Returns whether it kept all promises."""
    report = Report()
    report.say(command(args))
    options = ["sloppy=no"] * args.strict + [f"hint_age={HINT_AGE_S}s"] * (args.datacenters > 1) + args.option
    nodes = Nodes(args.nodes, args.workers, options, args.cut, args.datacenters)
    if not nodes.firewall:
        report.say(f"no packet loss or broken links: {nodes.no_firewall}")
    passed = False
    try:
        soak(nodes, args, report)
        passed = not report.violations
    except KeyboardInterrupt:
        report.say("interrupted")
    finally:
        if args.logs:
            copy_logs(nodes, args.logs)
    nodes.destroy()
    report.summary()
    report.say(f"again: {command(args)}")
    return passed


def main():
    os.environ["CLOCKWISE_CHECK_CACHE"] = "1"
    args = arguments()
    why_not = lib_net.possible() if args.cut else None
    if why_not:
        sys.exit(f"soak: no --cut: {why_not}")
    if signal.getsignal(signal.SIGHUP) != signal.SIG_IGN:  # nohup
        signal.signal(signal.SIGHUP, lambda *_: sys.exit(1))  # the cluster is removed then, as with SIGTERM
    for args.datacenters in [args.datacenters] if args.datacenters else [1] if args.cut else [1, 2]:
        if not run(args):
            sys.exit(1)


main()
