#!/usr/bin/env python3
"""The users in a backup: who may copy and restore them, and what a restore does with the operator's own login."""
import hashlib
import os
import shlex
import shutil
import subprocess
from pathlib import Path
from typing import Any

from lib import BUILD, Cluster, Error, Redis, case, equal, eventually, finish
from lib_backup import MARKER, path, running, tool

OPTIONS = ["partitions=8", "databases=2", "requirepass=old", "request_timeout=60s"]
source = Cluster(nodes=1, workers=1, options=OPTIONS)
target = Cluster(nodes=1, workers=2, options=OPTIONS)
FROM, TO = source.port(1), target.port(1)
BACKUP = path("with users")
ALL = ["~*", "&*", "+@all"]
SHOP = ["on", ">secret", "db=0,1", "~cart:*", "%R~it's", "&news", "+@read", "+select|0", "(~a* +set)", "(+ping)"]


def log_in(port: int, user: str, password: str) -> Redis:
    client = Redis(port, timeout=120)
    equal(client("AUTH", user, password), "OK")
    return client


# Open connections survive all changes of their user's password.
origin, admin = log_in(FROM, "default", "old"), log_in(TO, "default", "old")


def admits(user: str, password: str) -> bool:
    with Redis(TO) as client:
        client.send("AUTH", user, password)
        return not isinstance(client.read_inner(), Error)


def users(client: Redis) -> dict[str, str]:
    return dict(line.decode().split(" ", 2)[1:] for line in client("ACL", "LIST"))


def clear(client: Redis) -> None:
    """As after a start with only the configuration file."""
    client("ACL", "SETUSER", "default", "reset", "on", ">old", *ALL)
    client("ACL", "DELUSER", "nobody", *(set(users(client)) - {"default"}))
    for database in (1, 0):
        client("SELECT", database)
        client("DEL", "private")


def restore(*words: str, **expected: Any) -> str:
    return tool(TO, "restore", "-a", "old", *words, **expected)


def back_up(name: str, *default: str) -> str:
    """A backup in which the default user has these rules."""
    origin("ACL", "SETUSER", "default", "reset", *default)
    return tool(FROM, "backup", "--user", "boss", "-a", "chief", path(name))


def follow_advice(output: str, password: str) -> None:
    """Run the last command that the tool has printed."""
    words = shlex.split([line for line in output.splitlines() if line.startswith("  CLOCKWISE_PASSWORD")][-1])
    done = subprocess.run([os.path.join(BUILD, words[1]), *words[2:]], capture_output=True, text=True, timeout=240,
                          env={**os.environ, "CLOCKWISE_PASSWORD": password})
    equal(done.returncode, 0, done.stderr)


@case
def a_backup_has_the_users_in_files_that_only_its_owner_reads() -> None:
    origin("SET", "private", "data")
    origin("ACL", "SETUSER", "shop", *SHOP)
    origin("ACL", "SETUSER", "boss", "on", ">chief", *ALL)
    origin("ACL", "SETUSER", "keeper", "on", ">keeps", "+cw.backup")
    origin("CONFIG", "SET", "requirepass", "new")
    tool(FROM, "backup", "-a", "new", BACKUP, says="users: 4\n", umask=0)
    tool(1, "backup", "--verify", BACKUP, says="users: 4\n")
    equal(Path(BACKUP, "users.acl").read_bytes().splitlines(), origin("ACL", "LIST"))
    equal({file.stat().st_mode & 0o777 for file in Path(BACKUP).iterdir()}, {0o600})


@case
def a_restore_keeps_the_operators_password_until_the_printed_command_has_run() -> None:
    output = restore(BACKUP, says="user default still accepts the password that you logged in with")
    assert "users: 4 restored" in output and "at the backup: boss, default, keeper, shop." in output, output
    equal([admits("shop", "secret"), admits("default", "new"), admits("default", "old")], [True, True, True])
    equal([admin("GET", "private"), admin("EXISTS", MARKER)], [b"data", 0])
    follow_advice(output, "new")
    equal(users(admin), users(origin))
    assert not admits("default", "old")
    tool(TO, "restore", "-a", "new", "--users-only", BACKUP, says="users: 0 restored, 4 already the same")


@case
def a_restore_into_a_cluster_with_keys_revives_no_password() -> None:
    admin("ACL", "SETUSER", "shop", "resetpass", ">rotated")
    admin("ACL", "DELUSER", "keeper")
    before = users(admin)
    output = tool(TO, "restore", "-a", "new", "--replace", "--quiet", BACKUP, says="To restore keeper, shop all")
    equal(users(admin), before)
    follow_advice(output, "new")
    equal(users(admin), users(origin))


@case
def an_interrupted_replace_remembers_whether_the_cluster_had_keys() -> None:
    for had_keys in (True, False):
        clear(admin)
        if had_keys:
            admin("SET", "private", "live")
        with running(TO, "restore", "-a", "old", "--replace", "--rate", "1", BACKUP):
            eventually("the marker", lambda: admin("CW.RESTORE", "GET", MARKER))
        restore("--replace", BACKUP)
        equal(admits("shop", "secret"), not had_keys)


@case
def other_users_stay_unless_they_are_to_be_replaced() -> None:
    clear(admin)
    admin("ACL", "SETUSER", "operator", "on", ">mine", *ALL)
    extra = [f"extra{i}" for i in range(2)]
    for name in extra:
        admin("ACL", "SETUSER", name)
    login = ["--user", "operator", "-a", "mine"]
    tool(TO, "restore", *login, BACKUP, says="not in the backup, and stay: extra0, extra1, operator")
    equal(set(users(admin)), {*users(origin), *extra, "operator"})
    assert not admits("default", "old")
    output = tool(TO, "restore", *login, "--replace", "--replace-users", BACKUP, says="2 deleted")
    assert admits("operator", "mine")
    follow_advice(output, "chief")
    equal(users(admin), users(origin))


@case
def the_users_can_be_skipped() -> None:
    clear(admin)
    before = users(admin)
    restore("--skip-users", BACKUP, says="users: left out")
    equal([users(admin), admin("GET", "private")], [before, b"data"])
    for words in (["--skip-users", "--users-only"], ["--skip-users", "--replace-users"], ["--users-only", "--replace"]):
        restore(*words, BACKUP, status=64)


@case
def restoring_the_users_needs_acl_setuser_and_no_other_right() -> None:
    clear(admin)
    admin("ACL", "SETUSER", "loader", "on", ">loads", "+cw.backup", "+cw.restore")
    admin("ACL", "SETUSER", "setter", "on", ">sets", "+acl|setuser")
    before = users(admin)
    loader, setter = ["--user", "loader", "-a", "loads"], ["--user", "setter", "-a", "sets"]
    assert "--users-only" in tool(TO, "restore", *loader, BACKUP, status=1, says="loader may not run ACL SETUSER")
    equal(admin("GET", "private"), b"data")
    tool(TO, "restore", *loader, "--replace", "--skip-users", BACKUP)
    tool(TO, "restore", *loader, "--users-only", BACKUP, status=1, says="+acl|setuser")
    tool(TO, "restore", *setter, "--users-only", "--replace-users", BACKUP, status=1, says="+acl|deluser")
    tool(TO, "restore", "--users-only", BACKUP, status=2, says="NOAUTH")
    equal([users(admin), admin("GET", "private")], [before, b"data"])
    tool(TO, "restore", *setter, "--users-only", BACKUP, says="users: 4 restored")
    equal(users(admin), {**before, **users(origin)})


@case
def a_backup_without_users_says_so_at_each_step() -> None:
    denied, old = path("denied"), path("old")
    tool(FROM, "backup", "--user", "keeper", "-a", "keeps", denied, status=1, says="+acl|list")
    assert not Path(denied, "users.acl").exists()
    shutil.copytree(BACKUP, old, ignore=shutil.ignore_patterns("USERS", "users.acl"))
    for backup, reason in ((denied, "the users are left out of this backup"), (old, "this backup has no users")):
        clear(admin)
        tool(1, "backup", "--verify", backup, says=reason)
        restore("--users-only", backup, status=1, says=reason)
        restore("--quiet", backup, says=reason)
        equal([list(users(admin)), admin("GET", "private")], [["default"], b"data"])


@case
def a_backup_that_skips_the_users_succeeds() -> None:
    for name, login in (("skipped", ["--user", "keeper", "-a", "keeps"]), ("unwanted", ["-a", "new"])):
        assert "warning" not in tool(FROM, "backup", *login, "--skip-users", path(name), says="users: left out")
        assert not Path(path(name), "users.acl").exists()


@case
def an_archive_without_users_fails_and_health_says_so() -> None:
    keeper, archive = ["backup", "--user", "keeper", "-a", "keeps"], path("archive")

    def is_reported() -> bool:
        return b"its users or scripts are out of date" in origin("CW.CLUSTER", "HEALTH")

    for _ in range(2):
        tool(FROM, *keeper, "--incremental", archive, status=1, says="is stored, but without the users")
        assert is_reported()
    tool(FROM, *keeper, "--incremental", "--skip-users", archive)
    assert not is_reported()
    with running(FROM, *keeper, "--follow", "--every", "100ms", "--quiet", archive) as follower:
        eventually("health names the users", is_reported)
        origin("ACL", "SETUSER", "keeper", "+acl|list")
        eventually("a point has the users", lambda: not is_reported())
        follower.terminate()
        equal(follower.wait(120), 0)
    origin("ACL", "SETUSER", "keeper", "reset", "on", ">keeps", "+cw.backup")


@case
def damaged_files_of_users_are_refused_before_any_change() -> None:
    clear(admin)
    bad = shutil.copytree(BACKUP, path("bad"))
    for name in ("USERS", "users.acl"):
        file, good = Path(bad, name), Path(BACKUP, name).read_bytes()
        for text in (None, b"", good[:-1], good + b"user evil on nopass +@all\n", good.replace(b"all", b"alL"),
                     Path(path("denied"), "USERS").read_bytes()):
            if text is None:
                file.unlink()
            else:
                file.write_bytes(text)
            tool(1, "backup", "--verify", bad, status=1, says=name)
            restore(bad, status=1, says=name)
            restore("--users-only", bad, status=1, says=name)
        file.write_bytes(good)
    equal([list(users(admin)), admin("EXISTS", "private")], [["default"], 0])


@case
def the_operators_user_is_restored_only_if_it_can_still_change_users() -> None:
    rule_sets = [["+@all", "-@admin"], ["+@all", "-@dangerous"], ["+@all", "-@slow"], ["+@all", "-acl"], ["+@read"],
                 ["+@all", "-acl|setuser"], ["+@all", "-acl", "+acl|setuser"], ["+@all", "-@write", "-@fast"],
                 ["+acl", "db=1"], ["+@slow"], ["(+acl)"], ["(+@all -@admin)"], ["(+get)", "(~a +acl|setuser)"],
                 ["+@all", "-acl|list"], ["+@all", "off"]]
    with log_in(FROM, "boss", "chief") as boss:
        for number, rules in enumerate(rule_sets):
            boss("ACL", "SETUSER", "me", "reset", "on", ">mine", *rules)
            allowed = boss("ACL", "DRYRUN", "me", "ACL", "SETUSER", "x") == "OK" and "off" not in rules
            tool(FROM, "backup", "--user", "boss", "-a", "chief", backup := path(f"rules{number}"))
            clear(admin)
            admin("ACL", "SETUSER", "me", "on", ">mine", *ALL)
            before = users(admin)["me"]
            output = tool(TO, "restore", "--user", "me", "-a", "mine", backup)
            equal(users(admin)["me"], users(boss)["me"] if allowed else before, str(rules))
            equal("user me is not restored" in output, not allowed, output)
            equal(admin("EXISTS", MARKER), 0)
        follow_advice(output, "chief")
        equal(users(admin), users(boss))
        boss("ACL", "DELUSER", "me")


@case
def a_restore_never_removes_the_password_of_default() -> None:
    back_up("open", "on", "nopass", *ALL)
    clear(admin)
    restore(path("open"), says="user default is not restored, because the backup's needs no password")
    equal([admits("default", "any"), admits("default", "old"), admits("shop", "secret")], [False, True, True])


@case
def an_operator_without_a_password_is_not_locked_out() -> None:
    clear(admin)
    admin("ACL", "SETUSER", "default", "nopass")
    output = tool(TO, "restore", BACKUP, says="still needs no password")
    assert admits("default", "any")
    follow_advice(output, "new")
    equal([admits("default", "any"), admits("default", "new")], [False, True])


@case
def too_many_users_are_refused_before_any_change() -> None:
    clear(admin)
    equal(set(admin.pipeline([("ACL", "SETUSER", f"user{i}") for i in range(997)])), {"OK"})
    restore(BACKUP, status=1, says="the cluster would have 1001 users")
    equal([len(users(admin)), admin("EXISTS", "private")], [998, 0])
    restore("--replace-users", BACKUP, says="997 deleted")
    equal(set(users(admin)), set(users(origin)))


@case
def a_stopped_node_gives_the_users_of_its_catalog() -> None:
    back_up("last", "on", ">newest", *ALL)
    origin("ACL", "DELUSER", "keeper")
    lines = origin("ACL", "LIST")
    source.run("stop", 1)
    output = tool(1, "backup", "--data-dir", source.data_dir(1), path("stopped"), says="users: 3\n")
    assert "lacks the users" not in output, output
    equal(sorted(Path(path("stopped"), "users.acl").read_bytes().splitlines()), lines)
    clear(admin)
    restore(path("stopped"))
    equal([admits("shop", "secret"), admits("default", "newest"), admits("keeper", "keeps")], [True, True, False])


@case
def a_damaged_catalog_gives_no_users() -> None:
    catalog = Path(source.data_dir(1), "catalog")
    digest = hashlib.sha256(b"secret").hexdigest().encode()
    catalog.write_bytes(catalog.read_bytes().replace(digest, b"x" * len(digest)))
    tool(1, "backup", "--allow-partial", "--data-dir", source.data_dir(1), path("damaged"), says="users: left out")
    tool(1, "backup", "--verify", path("damaged"), says="catalog file was damaged")


finish()
