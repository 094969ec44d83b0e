#!/usr/bin/env python3
"""apt upgrades the running package of the last release, as the manual prints it: single nodes, and then a cluster with
a hold and a rollback. Each has keys of every type, users, a function, and a backup unit that writes an archive.
It also replaces the package of the release before that one, on a single node.

usage: upgrade.py OLDER_DEB RELEASED_DEB DEB"""
import json
import os
import re
import sys
import time

import hosts
import lib_backup
from every_type import LATER, LINEARIZABLE_READS, SCRIPT, SHARED_READS
from every_type import expect, linearizable_types, shared_types, with_and_without_ttl
from lib import CRASH, Redis, case, equal, eventually, finish
from lib_backup import call, contents, same, write
from manual_steps import source, steps

OLDER, RELEASED, DEB = sys.argv[1:]
PORT, SPARE_PORT = 7379, 7979
ARCHIVE = "/var/lib/clockwise-backup/main"
WAIT = "clockwise wait --timeout 10m"
UPGRADE, = steps("Upgrade")
HOLD, FINISH = (re.search(f"`(clockwise cluster upgrade {verb})`", source("docs/upgrading.md"))[1]
                for verb in ("hold", "finish"))
NEWEST = int(re.search(r"#define PROTOCOL_NEWEST +(\d+)", source("core/protocol.h"))[1])
SIZES = (10, 300, 20_000)  # of collections; in database 0, the size decides the layout

os.rmdir(lib_backup.ROOT)  # unused, and enter() runs no exit handlers
hosts.enter(OLDER, RELEASED, DEB)


def state(port):
    """All that an upgrade and a restore must keep."""
    found = {"users": sorted(call(port, 0, "ACL", "LIST")), "function": call(port, 1, "FCALL", "step", 0),
             "field TTL": call(port, 1, "HPEXPIRETIME", "hash", "FIELDS", 1, 2)}
    for database in (0, 1):
        for key, (kind, value, expiry) in contents(port, database).items():
            if kind in ("set", "hash"):
                value = sorted(value if kind == "set" else zip(value[::2], value[1::2]))
            found[database, key] = kind, value, expiry
    return found


def check(host, port, wanted):
    with host.network():
        same(state(port), wanted)
        expect(port, 0, SHARED_READS)
        expect(port, 1, [*LINEARIZABLE_READS, (("AUTH", "app", f"password-{wanted['function']}"), "OK")])


def protocol(host):
    return json.loads(host.sh("clockwise --json cluster status"))["protocol"]


def check_programs(host, deb, units):
    """Each process of these units runs a file of that package, and not one that dpkg has replaced."""
    version = hosts.run("dpkg-deb", "--field", deb, "Version")
    for unit in units:
        main = eventually(f"{unit} runs", lambda: int(host.sh(f"systemctl show -P MainPID {unit}")))
        programs = host.sh(f"for p in {main} $(pgrep -P {main}); do readlink /proc/$p/exe; done").splitlines()
        for program in programs:
            assert not program.endswith("(deleted)"), f"{unit} still runs {program}"
            equal(host.sh(f"{program} --version").split()[-1], version, program)
    assert f"clockwise_version:{version}" in host.redis("INFO server").split()


class Deployment:
    """Running nodes of the release. The first host writes the archive."""

    def __init__(self, *members):
        self.members, self.first = members, members[0]
        self.history = []  # (recovery point, state)

    def fill(self):
        self.released_protocol = protocol(self.first)
        with self.first.network():
            for database, types in enumerate((shared_types, linearizable_types)):
                write(PORT, database, with_and_without_ttl(types))
                write(PORT, database, [("SET", f"document:{n}", f"line {n}\n" * n) for n in range(500)])
                for size in SIZES:
                    for verb, words in (("HSET", 2 * size), ("SADD", size), ("ZADD", 2 * size)):
                        write(PORT, database, [(verb, f"{verb}:{size}", *range(words))])
            write(PORT, 1, [("SCRIPT", "LOAD", SCRIPT), ("HPEXPIREAT", "hash", LATER, "FIELDS", 1, 2)])
        login = f"CLOCKWISE_PASSWORD={Redis.password}\n" if Redis.password else ""
        self.first.write("/etc/clockwise/backup-main.env", "EVERY=2s\n" + login)
        self.first.sh("systemctl enable --now clockwise-backup@main")
        eventually("the full copy", self.first.recovery_points)
        self.change(self.first)

    def points(self):
        return json.loads(self.first.sh(f"clockwise backup --list --json {ARCHIVE}"))["points"]

    def await_point(self):
        """A point with all earlier writes. The next one to end may have begun before them."""
        now_ms = time.time() * 1000

        def complete():
            later = [point for point in self.points() if point["time_ms"] > now_ms][1:]
            return [p for p in later if not p.get("gaps") and all(ms > now_ms for ms in p.get("times_ms", [])[:2])]
        return eventually("the archive continues", complete)[0]

    def change(self, host):
        """Change keys, users and the function, and note the recovery point that must have the result."""
        n = len(self.history)
        with host.network():
            for database in (0, 1):
                expect(PORT, database, [(("INCR", "steps"), n + 1), (("DEL", f"document:{n}"), 1)])
                for size in SIZES:
                    expect(PORT, database, [(("HSET", f"HSET:{size}", f"new{n}", n), 1),
                                            (("SREM", f"SADD:{size}", n), 1),
                                            (("ZINCRBY", f"ZADD:{size}", 1, 1), b"%d" % (n + 1))])
            write(PORT, 1, [
                ("ACL", "SETUSER", "app", "on", "resetpass", f">password-{n}", "~app:*", "+@read", "-keys"),
                ("ACL", "SETUSER", f"visitor{n}", "on", ">password", "+ping"), ("ACL", "DELUSER", f"visitor{n - 1}"),
                ("FUNCTION", "LOAD", "REPLACE",
                 f"#!lua name=app\nredis.register_function('step', function() return {n} end)")])
            wanted = state(PORT)
        self.history.append((self.await_point(), wanted))

    def check_and_change(self, host):
        check(host, PORT, self.history[-1][1])
        self.change(host)
        host.sh(f"{WAIT}; clockwise health | grep -F 'the last recovery point of {ARCHIVE}'; clockwise health")

    def install(self, host, deb, command=UPGRADE):
        kept = "cat /etc/clockwise/main.conf /var/lib/clockwise/main/node-id"
        before = host.sh(kept)
        host.receive(deb)
        host.sh(command)
        equal(host.sh(kept), before)
        self.check_and_change(host)
        check_programs(host, deb, ["clockwised@main", *["clockwise-backup@main"] * (host is self.first)])

    def await_newest_protocol(self):
        eventually(f"protocol {NEWEST}", lambda: all(protocol(host) == NEWEST for host in self.members))

    def restore_points(self):
        """Each into an empty node, and the oldest also beside the live data."""
        host = self.first
        numbers = [point["number"] for point in self.points()]
        equal(numbers, list(range(1, len(numbers) + 1)))
        host.sh(f"clockwise backup --verify {ARCHIVE}")
        host.sh(rf"sed -nE '/^(\[|profile|requirepass)/p; /^\[node]/a port = {SPARE_PORT}' "
                "/etc/clockwise/main.conf > /etc/clockwise/spare.conf")
        for point, wanted in self.history:
            host.sh(f"systemctl start clockwised@spare; clockwise -p {SPARE_PORT} wait --timeout 5m\n"
                    f"clockwise -p {SPARE_PORT} restore {ARCHIVE} --at {point['time']}")
            check(host, SPARE_PORT, wanted)
            host.sh("systemctl stop clockwised@spare; rm -r /var/lib/clockwise/spare")
        host.sh(f"clockwise restore {ARCHIVE} --at {self.history[0][0]['time']} --db 1 --into 3")
        equal(host.redis("-n 3 GET steps"), "1")

    def check_logs(self):
        for host in self.members:
            log = host.sh("journalctl --no-pager -o cat -u 'clockwise*'")
            equal(CRASH.findall(log) + re.findall(r".*Failed with result.*", log), [], host.name)


def upgrade_alone(name, installation):
    host = hosts.Host(name)
    try:
        host.receive(RELEASED)
        host.sh(installation.replace("make deb", "mkdir build; cp *.deb build/"))
        node = Deployment(host)
        node.fill()
        check_programs(host, RELEASED, ["clockwised@main", "clockwise-backup@main"])
        node.install(host, DEB)
        node.await_newest_protocol()
        node.restore_points()
        node.check_logs()
    finally:
        host.power_off()


@case
def a_single_node_with_the_redis_profile_keeps_its_data_and_its_archive():
    upgrade_alone("db4", steps("The Debian package", "docs/install.md")[0])


@case
def a_single_node_with_the_shipped_configuration_keeps_its_data_and_its_archive():
    upgrade_alone("db5", re.sub(r".*profile.*", "", steps("The Debian package", "docs/install.md")[0]))


@case
def a_stopped_and_a_running_node_of_the_older_release_open_their_data():
    host = hosts.Host("db6")
    try:
        host.receive(OLDER)
        host.sh("apt-get install -y ./clockwise_*.deb\n"
                f"printf '[node]\\nport = {SPARE_PORT}\\n' > /etc/clockwise/spare.conf")
        for unit, port in (("main", PORT), ("spare", SPARE_PORT)):
            host.sh(f"systemctl start clockwised@{unit}; clockwise -p {port} wait --timeout 5m")
            with host.network():
                for database, types in enumerate((shared_types, linearizable_types)):
                    write(port, database, with_and_without_ttl(types))
                write(port, 1, [("SCRIPT", "LOAD", SCRIPT)])
        host.receive(DEB)
        host.sh("systemctl stop clockwised@main; apt-get install -y ./clockwise_*.deb\n"
                "! systemctl is-active clockwised@main && systemctl start clockwised@main")
        for port in (PORT, SPARE_PORT):
            host.sh(f"clockwise -p {port} wait --timeout 5m")
            with host.network():
                expect(port, 0, SHARED_READS)
                expect(port, 1, LINEARIZABLE_READS)
        check_programs(host, DEB, ["clockwised@main", "clockwised@spare"])
        eventually(f"protocol {NEWEST}", lambda: protocol(host) == NEWEST)
    finally:
        host.power_off()


cluster = Deployment(*map(hosts.Host, hosts.NAMES[:3]))
db1, db2, db3 = cluster.members


@case
def a_cluster_of_the_release_stores_data_and_writes_an_archive():
    install, create_secrets, configure, start, wait = steps("Install a cluster")
    for host in cluster.members:
        host.receive(RELEASED)
        host.sh(install)
    db1.sh(create_secrets)
    for host in cluster.members:
        for path in ("/etc/clockwise/secret", "/etc/clockwise/password"):
            host.write(path, db1.read(path))
        host.sh(configure + start)
    db1.sh(wait)
    Redis.password = db1.read("/etc/clockwise/password").strip()
    cluster.fill()


@case
def the_hosts_upgrade_one_at_a_time_and_the_first_holds_the_protocol():
    cluster.install(db2, DEB)
    db2.sh(HOLD)
    for host in (db1, db3):
        cluster.install(host, DEB)
    equal([protocol(host) for host in cluster.members], [cluster.released_protocol] * 3)


@case
def the_host_with_the_archive_goes_back_to_the_release_and_forward_again():
    cluster.install(db1, RELEASED, UPGRADE.replace("apt-get install", "apt-get install --allow-downgrades"))
    cluster.install(db1, DEB)


@case
def the_upgrade_finishes_without_a_restart():
    before = [host.sh("pgrep clockwise") for host in cluster.members]
    db3.sh(FINISH)
    cluster.await_newest_protocol()
    cluster.check_and_change(db3)
    equal([host.sh("pgrep clockwise") for host in cluster.members], before)


@case
def points_from_before_during_and_after_the_upgrade_restore():
    cluster.restore_points()


@case
def no_process_has_crashed_and_no_unit_has_failed():
    cluster.check_logs()


@case
def the_upgraded_nodes_and_the_backup_unit_start_at_boot():
    for host in cluster.members:
        host.power_off()
    for host in cluster.members:
        host.boot()
    db2.sh(WAIT)
    cluster.check_and_change(db2)


finish()
