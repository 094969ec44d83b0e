#!/usr/bin/env python3
"""The Debian package on one host under a real systemd: install, the unit's behaviour, upgrade, remove and purge.
Also make install, make uninstall and the tarball.

usage: package.py DEB TARBALL"""
import glob
import os
import re
import sys

import hosts
from hosts import run
from lib import ROOT, case, equal, eventually, finish
from manual_steps import steps

DEB, TARBALL = sys.argv[1:]
UNIT = "clockwised@main"
BACKUP_UNIT = "clockwise-backup@main"
UNIT_FILE = "/lib/systemd/system/clockwised@.service"
WORKER = "pgrep -f '^[^ ]*clockwise-worker .*--index 0 '"
SET_PROFILE, = (line for line in steps("The Debian package", "docs/install.md")[0].splitlines() if "profile" in line)

hosts.enter(DEB)
NEXT = hosts.next_version(DEB)
host = hosts.Host("db1")


def all_processes_are_ready():
    eventually("all processes are ready", lambda: re.search(r"\b(\d+) of \1 processes ready", host.unit("StatusText")))


def keys_are_there():
    eventually("database 0 has the key", lambda: host.redis("GET greeting") == "hello")
    eventually("database 1 has the key", lambda: host.redis("-n 1 GET lock") == "alice")


def restarted_by_systemd():
    eventually("a restart", lambda: host.unit("NRestarts") == "1" and host.unit("ActiveState") == "active")
    all_processes_are_ready()


@case
def lintian_finds_no_error_and_no_warning():
    run("lintian", "--fail-on", "error,warning", DEB)


@case
def installing_starts_no_node():
    host.receive(DEB)
    host.sh("apt-get install -y ./clockwise_*.deb; getent passwd clockwise")
    equal(host.unit("ActiveState"), "inactive")


@case
def the_steps_of_the_manual_give_a_serving_node():
    build, rest = steps("The Debian package", "docs/install.md")[0].split("\n", 1)
    equal(build, "make deb")
    host.sh("mkdir build; cp *.deb build/")
    equal(host.sh(rest).splitlines()[-1], "OK")
    equal(host.redis("-n 1 SET lock alice NX"), "OK")
    all_processes_are_ready()


@case
def the_package_has_man_pages_completion_and_the_manual():
    host.sh("man -w clockwise; man -w clockwised; man -w clockwise-shmdump")
    for program in ("clockwise", "clockwised", "clockwise-shmdump"):
        host.sh(f"bash -c '. /usr/share/bash-completion/bash_completion; __load_completion {program} && "
                f"complete -p {program}'")
    wanted = [*glob.glob("**/*.md", root_dir=f"{ROOT}/docs", recursive=True), "clockwise.conf.example",
              "CHANGELOG.md", "monitoring/alerts.yml", "monitoring/dashboard.json"]
    equal([path for path in wanted if not host.exists(f"/usr/share/doc/clockwise/{path}")], [])
    equal(host.sh("dpkg-query -W -f '${Conffiles}' clockwise").split()[0], "/etc/clockwise/main.conf")


@case
def the_unit_is_valid_and_confined():
    equal(host.sh(f"systemd-analyze verify --man=yes {UNIT_FILE}"), "")
    equal(host.sh("systemd-analyze verify --man=yes clockwise-backup@main.service"), "")
    report = host.sh(f"systemd-analyze security --offline=true {UNIT_FILE}")
    exposure = float(re.search(r"Overall exposure level.*: ([0-9.]+) ", report)[1])
    assert exposure <= 2.0, exposure
    equal(host.sh(f"stat -c %U /proc/{host.supervisor_pid()}"), "clockwise")


@case
def the_system_call_filter_lets_a_worker_pin_itself():
    eventually("worker 0 runs on one CPU",
               lambda: host.succeeds(rf"grep -E '^Cpus_allowed_list:\s*[0-9]+$' /proc/$({WORKER})/status"))


@case
def the_tools_find_the_shared_memory_of_the_unit():
    assert "worker" in host.sh("clockwise-shmdump")


@case
def the_supervisor_replaces_a_killed_worker():
    old = host.sh(WORKER)
    host.sh(f"kill -9 {old}")
    eventually("a new worker", lambda: host.sh(WORKER + " || true") not in ("", old))
    all_processes_are_ready()
    equal(host.unit("NRestarts"), "0")
    eventually("the crash report", lambda: re.search(r"worker 0 \(pid \d+\) died of signal 9", host.log()))
    keys_are_there()


@case
def a_reload_reads_the_configuration_again():
    host.sh(f"systemctl reload {UNIT}")
    eventually("the reload", lambda: "configuration reloaded" in host.log())
    equal(host.unit("ActiveState"), "active")


@case
def a_refused_reload_fails_systemctl_and_leaves_the_node_running():
    host.sh("cp /etc/clockwise/main.conf /root/main.conf; echo nonsense >> /etc/clockwise/main.conf")
    equal(host.sh(f"systemctl reload {UNIT} 2>/dev/null || echo failed"), "failed")
    equal(host.unit("ActiveState"), "active")
    assert "the last reload" in host.sh("clockwise health || true")
    host.sh(f"cp /root/main.conf /etc/clockwise/main.conf; systemctl reload {UNIT}")
    assert "the last reload" not in host.sh("clockwise health || true")


@case
def systemd_restarts_a_killed_supervisor():
    host.sh(f"kill -9 {host.supervisor_pid()}")
    restarted_by_systemd()
    keys_are_there()


@case
def the_watchdog_restarts_a_hung_supervisor_and_spares_a_healthy_one():
    drop_in = f"/run/systemd/system/{UNIT}.d"
    host.sh(f"mkdir {drop_in}; printf '[Service]\\nWatchdogSec=5\\n' > {drop_in}/watchdog.conf\n"
            f"systemctl daemon-reload; systemctl restart {UNIT}")
    started = int(host.unit("ActiveEnterTimestampMonotonic"))
    eventually("keep-alives for more than one period",
               lambda: int(host.unit("WatchdogTimestampMonotonic")) > started + 6_000_000)
    equal(host.unit("NRestarts"), "0")
    host.sh(f"kill -STOP {host.supervisor_pid()}")
    restarted_by_systemd()
    host.sh(f"rm -r {drop_in}; systemctl daemon-reload")


@case
def no_vnode_has_lost_its_id_in_these_crashes():
    equal(re.findall(r".*takes? (?:a )?new ids?.*", host.log(), re.I), [])


@case
def a_stop_leaves_only_the_data():
    host.sh(f"systemctl stop {UNIT}")
    equal(host.unit("Result"), "success")
    equal(host.sh("pgrep -a clockwise || true"), "")
    host.sh("test ! -e /run/clockwise/main; test -e /var/lib/clockwise/main/node-id")


@case
def a_wrong_configuration_fails_with_78_and_is_not_tried_again():
    host.write("/etc/clockwise/wrong.conf", "[node]\nprot = 7379\n")
    assert not host.succeeds("systemctl start clockwised@wrong")
    equal([host.unit(name, "wrong") for name in ("ExecMainStatus", "NRestarts", "ActiveState")], ["78", "0", "failed"])


@case
def the_node_starts_at_boot():
    host.power_off()
    host.boot()
    keys_are_there()


@case
def the_backup_unit_needs_no_settings_and_starts_at_boot():
    host.sh(f"systemctl enable --now {BACKUP_UNIT}")
    eventually("a recovery point", host.recovery_points)
    host.power_off()
    host.boot()
    before = host.recovery_points()
    eventually("another point", lambda: host.recovery_points() != before)
    host.sh("clockwise restore /var/lib/clockwise-backup/main --db 1 --into 3")
    equal(host.redis("-n 3 GET lock"), "alice")


@case
def an_upgrade_restarts_running_nodes_only_and_keeps_a_changed_configuration():
    host.write("/etc/clockwise/spare.conf", "[node]\nport = 7579\n")
    host.sh("systemctl enable clockwised@spare; echo '# mine' >> /etc/clockwise/main.conf")
    before, configuration = host.supervisor_pid(), host.read("/etc/clockwise/main.conf")
    backup_pid = host.sh(f"systemctl show -P MainPID {BACKUP_UNIT}")
    host.receive(NEXT)
    host.sh(steps("Upgrade")[0])
    assert host.sh("dpkg-query -W clockwise").endswith("+next")
    assert host.supervisor_pid() != before
    eventually("a new tool", lambda: host.sh(f"systemctl show -P MainPID {BACKUP_UNIT}") not in ("0", backup_pid))
    equal(host.unit("ActiveState", "spare"), "inactive")
    equal(host.read("/etc/clockwise/main.conf"), configuration)
    keys_are_there()


@case
def an_upgrade_obeys_the_local_policy_for_services():
    before = host.supervisor_pid()
    host.sh("printf '#!/bin/sh\\nexit 101\\n' > /usr/sbin/policy-rc.d; chmod +x /usr/sbin/policy-rc.d\n"
            "dpkg -i *.deb; rm /usr/sbin/policy-rc.d")
    equal(host.supervisor_pid(), before)


@case
def removing_stops_the_node_and_keeps_its_configuration():
    host.sh("apt-get remove -y clockwise")
    equal(host.sh("pgrep -a clockwise || true"), "")
    assert host.exists("/etc/clockwise/main.conf") and not host.exists("/usr/sbin/clockwised")


@case
def purging_disables_the_node_and_keeps_its_data():
    assert "/var/lib/clockwise is kept" in host.sh("apt-get purge -y clockwise")
    equal(host.sh("find /etc /usr /lib/ -name '*clockwise*' -o -path '/etc/clockwise/*' | sort").split(),
          ["/etc/clockwise", "/etc/clockwise/spare.conf", "/etc/clockwise/wrong.conf"])
    host.sh(f"apt-get install -y ./clockwise_*.deb\n{SET_PROFILE}\nsystemctl start {UNIT}")
    keys_are_there()
    host.sh("clockwise backup --verify /var/lib/clockwise-backup/main; test ! -e /var/cache/clockwise-backup")


def make(goal):
    """Run make in the unpacked tarball that the package was built from."""
    tree = os.path.join(ROOT, "build", "deb", os.path.basename(TARBALL).removesuffix(".tar.gz"))
    assert not os.path.exists(f"{tree}/.git")
    return run("make", "-s", "-C", tree, goal, f"DESTDIR={host.root}", env=hosts.ENVIRONMENT)


@case
def the_steps_that_make_install_prints_give_a_serving_node():
    host.sh("apt-get purge -y clockwise; userdel clockwise; rm -r /etc/clockwise /var/lib/clockwise")
    host.sh("\n".join(re.findall(r"^    (.*)", make("install"), re.M)))
    host.sh("clockwise wait --timeout 1m")
    equal(host.redis("SET greeting hello"), "OK")


@case
def a_node_that_never_held_a_key_takes_another_profile():
    restart = f"systemctl restart {UNIT}; clockwise wait --timeout 5m"
    host.sh(f"systemctl stop {UNIT}; rm -r /var/lib/clockwise/main; sed -i /^profile/d /etc/clockwise/main.conf")
    host.sh("\n".join((restart, SET_PROFILE, restart)))
    equal(host.redis("RPUSH jobs first"), "1")


@case
def make_uninstall_removes_every_installed_file():
    host.sh(f"systemctl disable --now {UNIT}")
    make("uninstall")
    equal(host.sh("find /usr/local -type f -o -name '*clockwise*'"), "")
    assert host.exists("/var/lib/clockwise/main/node-id")


finish()
