#!/usr/bin/env python3
"""The procedures of docs/operations.md as they are printed, on Debian hosts behind firewalls. Each case starts from the
cluster that the one before has left. upgrade.py has the upgrade.

usage: operations.py DEB"""
import re
import sys

import hosts
from lib import case, equal, eventually, finish
from manual_steps import steps

DEB, = sys.argv[1:]
KEYS = 200
INSTALL, CREATE_SECRETS, CONFIGURE, START, CHECK = steps("Install a cluster")
WAIT = "clockwise wait --timeout 10m"
FIREWALL = """nft add table inet filter
nft 'add chain inet filter input { type filter hook input priority filter; policy drop; }'
nft add rule inet filter input iif lo accept
nft add rule inet filter input ct state established,related accept
"""

hosts.enter(DEB)
db1, db2, db3, db4 = everyone = [hosts.Host(name) for name in hosts.NAMES[:4]]
seeds = [db1, db2, db3]


def write_keys(host):
    for database in (0, 1):
        replies = host.redis(f"-n {database} < <(seq {KEYS} | sed 's/.*/SET key& value&/')")
        equal(replies.split(), ["OK"] * KEYS)


def keys_are_there(host):
    for database in (0, 1):
        values = host.redis(f"-n {database} < <(seq {KEYS} | sed 's/.*/GET key&/')")
        equal(values.split(), [f"value{k + 1}" for k in range(KEYS)], f"database {database}:")


def set_up(host):
    for path in ("/etc/clockwise/secret", "/etc/clockwise/password"):
        host.write(path, db1.read(path))
    host.sh(CONFIGURE)
    host.sh(START)


def plan_id(text):
    return re.search(r"commit ([0-9a-f]+)$", text)[1]


def await_member(name):
    eventually(f"db1 knows {name}", lambda: name in db1.sh("clockwise cluster status || true"))


def await_health(text):
    eventually(f"health says {text!r}", lambda: text in db4.sh("clockwise health || true"))


def await_ring_of(count):
    eventually(f"{count} members", lambda: f"OK: {count} of {count} nodes" in db1.sh(WAIT), 600)


@case
def the_package_installs_behind_a_firewall_that_opens_only_the_listed_ports():
    for host in everyone:
        host.sh(FIREWALL + steps("Ports")[0])
        host.receive(DEB)
        host.sh(INSTALL)


@case
def one_host_with_keys_grows_to_three():
    print_settings, stage, commit = steps("Grow from one node to three")
    shipped = db1.read("/etc/clockwise/main.conf")
    try:
        db1.sh("systemctl enable --now clockwised@main; " + WAIT)
        write_keys(db1)
        assert "partitions = " in db1.sh(print_settings)
        db1.sh(CREATE_SECRETS)
        for host in seeds:
            set_up(host)
        eventually("wait names both", lambda: re.findall(r"(\w+) runs outside", db1.sh(WAIT)) in (
            ["db2", "db3"], ["db3", "db2"]))
        equal(db1.sh(commit.replace("PLAN", plan_id(db1.sh(stage)))).splitlines()[-1], "OK: 3 of 3 nodes are up")
        db1.sh("systemctl stop clockwised@main")
        keys_are_there(db2)
    finally:
        for host in seeds:
            host.sh("systemctl disable --now clockwised@main; cd /etc/clockwise\n"
                    "rm -rf /var/lib/clockwise/main secret password")
            host.write("/etc/clockwise/main.conf", shipped)


@case
def three_hosts_form_a_cluster_even_if_one_has_run_alone():
    db2.sh("systemctl enable --now clockwised@main; " + WAIT)
    db1.sh(CREATE_SECRETS)
    for host in seeds:
        set_up(host)
    assert "OK: 3 of 3 nodes" in db3.sh(CHECK)
    write_keys(db1)


@case
def the_nodes_restart_one_at_a_time():
    for host in seeds:
        host.sh(steps("Restart nodes one at a time")[0])
        keys_are_there(host)


@case
def a_changed_configuration_is_reloaded():
    db1.sh(r"sed -i '/^\[node\]/a max_clients = 777' /etc/clockwise/main.conf")
    db1.sh(steps("Change the configuration")[0])
    eventually("the new value", lambda: db1.redis("CONFIG GET maxclients").split()[-1] == "777")


@case
def the_cluster_secret_is_rotated_by_reloads():
    new = db1.sh("head -c 24 /dev/urandom | base64")
    files = "/etc/clockwise/secret", "/etc/clockwise/alternate"
    rotation = [f"cp -p {files[0]} {files[1]}; echo {new} > {files[1]}\n"
                f"sed -i '/^secret_file/a secret_alternate_file = {files[1]}' /etc/clockwise/main.conf",
                f"cp {files[0]} {files[1]}; echo {new} > {files[0]}",
                "sed -i /^secret_alternate_file/d /etc/clockwise/main.conf"]
    for step in rotation:
        for host in seeds:
            reloads = host.log().count("configuration reloaded")
            host.sh(step + "\nsystemctl reload clockwised@main")
            eventually("the reload", lambda: host.log().count("configuration reloaded") > reloads)
            keys_are_there(host)
    db1.sh("systemctl restart clockwised@main; " + WAIT)
    equal([host.name for host in seeds if "different cluster secret" in host.log()], [])


@case
def a_node_is_rebuilt_on_a_new_disk():
    stop, start = steps("Replace a disk")
    old_id = db2.sh("cat /var/lib/clockwise/main/node-id")
    db2.sh(stop)
    db2.sh("mount -t tmpfs -o mode=755 new-disk /var/lib/clockwise")
    db2.sh(start)
    assert db2.sh("cat /var/lib/clockwise/main/node-id") != old_id
    keys_are_there(db2)


@case
def a_node_rejoins_after_it_is_told_of_a_snapshot():
    db1.sh("systemctl stop clockwised@main")
    db1.sh(steps("Revert a volume or a virtual machine")[0])
    db1.sh("systemctl start clockwised@main; " + WAIT)
    assert re.search(r"new ids?", db1.log(), re.I)
    keys_are_there(db1)


@case
def a_node_joins_and_leaves():
    set_up(db4)
    await_member("db4")
    for change, count in (("join", 4), ("leave", 3)):
        plan = plan_id(db1.sh(f"clockwise cluster {change} db4; clockwise cluster plan"))
        db1.sh(f"clockwise cluster commit {plan}")
        await_ring_of(count)
        keys_are_there(db1)
    eventually("db4 exits", lambda: db4.unit("ActiveState") == "inactive", 600)
    equal(db4.unit("Result"), "success")
    db4.sh("systemctl disable clockwised@main; rm -r /var/lib/clockwise/main")


@case
def a_dead_host_is_replaced_by_one_of_another_name():
    stage, commit, update_seeds = steps("Replace a host")
    db3.power_off()
    set_up(db4)
    await_member("db4")
    db1.sh(commit.replace("PLAN", plan_id(db1.sh(stage))))
    for host in (db1, db2, db4):
        host.sh(update_seeds)
        assert "db3" not in host.read("/etc/clockwise/main.conf")
    await_ring_of(3)
    keys_are_there(db4)


@case
def a_database_is_recovered_from_its_last_replica():
    for host in (db2, db4):
        host.sh("systemctl stop clockwised@main; rm -r /var/lib/clockwise/main")
    eventually("a plan", lambda: db1.succeeds("clockwise cluster force-recover | grep 'to apply this plan'"))
    db1.sh(db1.sh("clockwise cluster force-recover").split("to apply this plan: ")[1])
    for host in (db2, db4):
        host.sh("systemctl start clockwised@main")
    await_ring_of(3)
    keys_are_there(db4)


@case
def a_backup_is_restored_into_an_empty_cluster():
    back_up, restore = steps("Back up and restore")
    members = (db1, db2, db4)
    db1.sh(back_up)
    for host in members:
        host.sh("systemctl stop clockwised@main; rm -r /var/lib/clockwise/main")
    for host in members:
        host.sh("systemctl start clockwised@main")
    await_ring_of(3)
    equal(db1.redis("DBSIZE"), "0")
    db1.sh(restore)
    keys_are_there(db2)


@case
def the_backup_unit_writes_through_rclone_and_adds_a_last_point_when_it_stops():
    settings, start, restore = steps("With systemd", "docs/unattended-backups.md")
    db2.write("/etc/clockwise/backup-main.env",
              settings.replace("secret", db2.read("/etc/clockwise/password").strip()) + "EVERY=1h\n")
    # Debian has no small S3 server. This one starts after the unit, so systemd must start the tool again.
    db2.write("/etc/clockwise/rclone.conf", "[s3]\ntype = webdav\nurl = http://localhost:8080\n")
    db2.sh(start)
    eventually("a failure", lambda: db2.succeeds("journalctl -u clockwise-backup@main | grep 'cannot list it'"))
    await_health("the first recovery point of rclone:s3:backups/clockwise has been missing")
    db2.sh("systemd-run rclone serve webdav --addr localhost:8080 /srv")
    await_health("the last recovery point of rclone:s3:backups/clockwise")
    equal(db1.redis("-n 1 SET last write"), "OK")
    equal(db2.sh("systemctl stop clockwise-backup@main; systemctl show -P Result clockwise-backup@main"), "success")
    last, = eventually("the last point", lambda: db2.recovery_points()[1:])
    db2.sh(restore.replace("10m ago", last))
    equal(db1.redis("-n 3 MGET key1 last").split(), ["value1", "write"])
    db2.sh("ls -d /var/cache/clockwise-backup/main/backup-*")
    db2.sh(steps("Retire an archive", "docs/unattended-backups.md")[0])
    assert "recovery point" not in db2.sh("clockwise health || true")


finish()
