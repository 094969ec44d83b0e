#!/usr/bin/env python3
"""A user with key patterns or db= changes no other key or database. acl_classes.txt classifies every command."""
import pathlib

from lib import Cluster, case, equal, eventually, finish

cluster = Cluster(nodes=1, workers=2, options=["n=1", "r=1", "w=1", "databases=4", "allow_flush=yes"])
admin = cluster.redis(1)
USERS = {
    "owner": "~* &* +@read +@write",
    "app": "~cart:* &* +@read +@write",
    "tenant": "~cart:* &* +@all -@admin",
    "reader": "%R~* &* +@all -@admin",
    "neighbour": "~* &* +@all -@admin db=1",
}
# Who may run the commands of a class in database 0, on keys outside cart:*.
ALLOWED = {
    "admin": set(),
    "admin and @write, as in Redis": {"owner"},
    "writes keys": {"owner"},
    "reads keys": {"owner", "reader"},
    "writes keys in a script": set(),
    "changes code that others run": set(),
    "reads keys outside @read": {"reader"},
    "database": {"owner", "app", "tenant", "reader"},
    "database outside @read and @write": {"tenant", "reader"},
    "no data": {"tenant", "reader", "neighbour"},
    "login": set(USERS),
}
ARGUMENTS = {"xread": "STREAMS 1 1", "xreadgroup": "GROUP 1 1 STREAMS 1 1", "cw.revision": "1", "sort": "1 STORE 1",
             "bitfield": "1 SET u1 1 1", "georadius": "1 1 1 1 m STORE 1", "georadiusbymember": "1 1 1 m STORE 1",
             **dict.fromkeys(("eval", "evalsha", "eval_ro", "evalsha_ro", "fcall", "fcall_ro"), "1 1 1")}


def classes():
    table = {}
    for line in pathlib.Path(__file__).with_name("acl_classes.txt").read_text().splitlines():
        if line.startswith("["):
            kind = line.strip("[]")
        elif line and not line.startswith("#"):
            table.update(dict.fromkeys(line.split(), kind))
    return table


def login(database, *rules):
    equal(admin("ACL", "SETUSER", "u", "reset", "on", ">p", "+@connection", "+@transaction", "+eval", *rules), "OK")
    r = cluster.redis(1)
    equal(r.pipeline([("AUTH", "u", "p"), ("SELECT", database)]), ["OK", "OK"])
    return r


def use(database):
    admin("SELECT", database)
    eventually("the database serves", lambda: admin.pipeline([("DEL", "absent")]) == [0])


def check_refused(r, *words):
    """Alone, in a transaction and in a script."""
    alone, _, queued, executed, scripted = r.pipeline(
        [words, ("MULTI",), words, ("EXEC",), ("EVAL", "return redis.call(unpack(ARGV))", 0, *words)])
    assert str(alone).startswith("NOPERM"), (words, alone)
    assert "NOPERM" in f"{queued} {executed}" or "sharded database" in str(executed), (words, queued, executed)
    assert isinstance(scripted, Exception), (words, scripted)


@case
def every_command_is_classified_and_allowed_only_to_the_users_of_its_class():
    for user, rules in USERS.items():
        admin("ACL", "SETUSER", user, *rules.split())
    arities = {info[0].decode(): info[1] for top in admin("COMMAND") for info in top[9] or [top]}
    table, wrong = classes(), []
    equal(arities.keys() ^ table.keys(), set(), "commands to add to acl_classes.txt, or to remove:")
    for name, arity in arities.items():
        words = name.split("|")
        words += ARGUMENTS.get(name, "1 " * (abs(arity) - len(words))).split()
        allowed = {user for user in USERS if admin("ACL", "DRYRUN", user, *words) == "OK"}
        if allowed != ALLOWED[table[name]]:
            wrong.append((name, allowed))
    equal(wrong, [])
    equal({name.decode() for name in admin("ACL", "CAT", "admin")}, {name for name in table if "admin" in table[name]})


@case
def only_a_user_with_the_right_to_the_change_stream_sees_deleted_values():
    use(1)
    admin.pipeline([("SET", "token", "deleted-value"), ("DEL", "token")])
    for rules in "+@read", "+@keyspace", "+@all -@dangerous", "+@all -@admin", "+@all -@read", "+@all -@keyspace":
        with login(1, "~*", *rules.split(), "+select") as r:
            assert str(r.pipeline([("CW.CHANGES", 0)])[0]).startswith("NOPERM"), rules
    with login(1, "~*", "+@read", "-@dangerous", "+cw.changes") as r:
        assert "deleted-value" in str(r("CW.CHANGES", 0))


@case
def no_read_command_shows_a_deleted_value_or_element():
    names = [name.decode().split("|") for name in admin("ACL", "CAT", "read")]
    shapes = [(), (0,), (0, -1), ("-", "+"), ("-inf", "+inf"), ("field",), (9,), ("FULL",)]
    for database in 0, 1:
        use(database)
        admin.pipeline([command.split() for command in (
            "SET gone deleted", "DEL gone", "SET string deleted", "SET string kept",
            "HSET hash field deleted other kept", "HDEL hash field",
            "SADD set deleted kept", "SREM set deleted", "ZADD zset 1 deleted 2 kept",
            "ZREM zset deleted", "RPUSH list deleted kept", "LPOP list",
            "XADD stream 1 f kept", "XADD stream 2 f deleted",
            "XGROUP CREATE stream g 0", "XREADGROUP GROUP g c STREAMS stream >", "XDEL stream 2")])
        with login(database, "~*", "+@read") as r:
            reads = [(*name, key, *shape) for name in names for shape in shapes
                     for key in (0, "gone", "string", "hash", "set", "zset", "list", "stream")]
            replies = [str(reply).replace("max-deleted", "") for reply in r.pipeline(reads)]
        equal([words for words, reply in zip(reads, replies) if "deleted" in reply and "help" not in words], [])
        assert sum("kept" in reply for reply in replies) > 10
        admin("FLUSHDB")


@case
def an_application_neither_configures_nor_flushes_a_database():
    use(1)
    admin("SET", "order:1", 1)
    for rules in ("~cart:*", "+@read", "+@write"), ("~*", "+@read", "(~cart:* +@write)"), ("~*", "+@all", "-@write"):
        with login(1, *rules) as r:
            for command in "CW.DATABASE SET maxmemory 1", "FLUSHDB", "FLUSHALL":
                check_refused(r, *command.split())
    equal((admin("GET", "order:1"), admin("CONFIG", "GET", "maxmemory")[1]), (b"1", b"0"))
    for rules in ("~cart:*", "+flushdb"), ("%W~*", "+@write"):
        with login(1, *rules) as r:
            equal((r("FLUSHDB"), r("EVAL", "return redis.call('flushdb')", 0)), ("OK", "OK"))


def lease_with(owner, *commands):
    lease = owner("CW.LEASE", "GRANT", 3600000)
    replies = admin.pipeline([(*command.split(), lease) for command in commands])
    assert all(reply and not isinstance(reply, Exception) for reply in replies), replies
    return lease


@case
def revoking_a_lease_needs_all_of_its_keys_and_locks():
    use(2)
    cluster.shard(2, 2)
    cluster.shard(3, 2, "--ordered")
    lock, key = "CW.LOCK {}", "SET {} v LEASE"
    for database, add, count in (1, key, 9999), (1, lock, 20), (2, lock, 20), (3, lock, 20):
        use(database)
        with login(database, "~*", "+@read", "(~cart:* +@write)") as r:
            own = [add.format(f"cart:{i}") for i in range(count)]
            equal(r("CW.LEASE", "REVOKE", lease_with(r, *own)), "OK")
            lease = lease_with(r, *own, add.format("order:1"))
            size = admin("DBSIZE")
            check_refused(r, "CW.LEASE", "REVOKE", lease)
            equal((admin("DBSIZE"), admin("CW.LEASE", "REVOKE", lease)), (size, "OK"))


def grants(r, sharded):
    """One lease each from a command, a transaction and a script."""
    grant = "CW.LEASE", "GRANT", 3600000
    if sharded:
        return [r(*grant)]
    return [r(*grant), r.pipeline([("MULTI",), grant, ("EXEC",)])[2][0],
            r("EVAL", "return redis.call(unpack(ARGV))", 0, *grant)]


def uses_of(lease, sharded):
    on_keys = [("SET", "cart:2", 1, "LEASE", lease), ("CW.LEASE", "ATTACH", lease, "cart:2"),
               ("COPY", "cart:1", "cart:3", "REPLACE"), ("RENAME", "cart:1", "cart:3"),
               ("RENAMENX", "cart:4", "cart:5")]
    return [("CW.LEASE", "RENEW", lease), ("CW.LOCK", "cart:a", lease), ("CW.LOCK", "cart:b", lease, "WAIT", 0),
            *([] if sharded else on_keys), ("CW.LEASE", "REVOKE", lease)]


@case
def a_lease_belongs_to_the_user_who_was_granted_it():
    admin("ACL", "SETUSER", "shop", "on", ">p", "~cart:*", "+@all")
    for database, sharded in (1, False), (2, True), (3, True):
        use(database)
        shop = cluster.redis(1)
        equal(shop.pipeline([("AUTH", "shop", "p"), ("SELECT", database)]), ["OK", "OK"])
        for i, lease in enumerate([*grants(shop, sharded), *grants(shop, sharded), *grants(admin, sharded)]):
            if not sharded:
                equal(admin.pipeline([("SET", key, 1, "LEASE", lease) for key in ("cart:1", "cart:4")]), ["OK", "OK"])
            for rules in ("~cart:*", "+@all"), ("~*", "+@read", "(~cart:* +@write)"), ("%R~*", "~cart:*", "+@all"):
                with login(database, *rules) as r:
                    for words in uses_of(lease, sharded):
                        check_refused(r, *words)
                    if rules[0] == "~cart:*":
                        check_refused(r, "CW.LEASE", "TTL", lease)
                    else:
                        assert r("CW.LEASE", "TTL", lease) > 0
            with login(database, "~cart:*", "+@read", "+eval", "(~* +@write)") as keeper:
                r = shop if i < (1 if sharded else 3) else keeper
                if not sharded:
                    equal(r("EVAL", "return redis.call('cw.lease', 'renew', ARGV[1])", 0, lease), 3600000)
                    equal(r.pipeline([("MULTI",), ("CW.LEASE", "RENEW", lease), ("EXEC",)])[2], [3600000])
                for words in uses_of(lease, sharded):
                    assert r(*words), words


def scan(call, *options):
    cursor, found = call("SCAN", 0, *options)
    while cursor != b"0":
        cursor, page = call("SCAN", cursor, *options)
        found += page
    return sorted(found)


def ways_to_call(r, database):
    def queued(*words):
        return r.pipeline([("MULTI",), words, ("EXEC",)])[-1][0]

    def scripted(*words):
        return r("EVAL", "return redis.call(unpack(ARGV))", 0, *words)
    return (r, queued, scripted) if database else (r,)


@case
def a_listing_has_only_the_keys_that_the_user_may_read():
    """Database 2 has shards."""
    own, logs = [b"cart:%d" % i for i in range(3)], [b"log:1"]
    users = {("~cart:*", "+@read"): own, ("%R~cart:*", "%W~*", "+@read"): own, ("~none:*", "+@read"): [],
             ("~cart:*", "+@read", "(~log:* +@read)", "(~* +get)", "(~* +@read db=3)"): own + logs}
    for database in 0, 1, 2:
        use(database)
        admin("FLUSHDB")
        admin.pipeline([("SET", name, 1) for name in own + logs + [f"session:{i}" for i in range(5000)]])
        for rules, visible in users.items():
            with login(database, *rules) as r:
                r("READONLY")
                for call in ways_to_call(r, database):
                    equal((sorted(call("KEYS", "*")), scan(call, "COUNT", 1000)), (visible, visible), (database, rules))
                    equal(call("KEYS", "session:1*"), [])
                    assert {call("RANDOMKEY") for _ in range(3)} <= set(visible or [None]), (database, rules)
                equal(r("DBSIZE"), 5004)
    use(0)
    with login(0, "~cart:*", "+cluster") as r:
        for name in b"cart:1", b"session:1":
            equal(name in r("CLUSTER", "GETKEYSINSLOT", r("CLUSTER", "KEYSLOT", name), 100), name in own)


@case
def a_complete_scan_fails_instead_of_hiding_a_key():
    for database in 0, 1, 2:
        with login(database, "~cart:*", "~l?g:*", "%W~*", "+@read") as r:
            for options in (), ("MATCH", "c*"), ("MATCH", "absent"), ("MATCH", "cart:*", "MATCH", "*"):
                check_refused(r, "SCAN", 0, *options, "COMPLETE")
            for pattern, count in ("cart:*", 3), ("cart:[12]", 2), ("l?g:*", 1):
                equal(len(scan(r, "COMPLETE", "MATCH", pattern, "COUNT", 1000)), count)
        with login(database, "%R~*", "+@read") as r:
            equal(len(scan(r, "COUNT", 1000, "COMPLETE")), 5004)


@case
def the_administrator_of_one_database_changes_no_other():
    with login(1, "~*", "+@all", "db=1", "(db=2 +select)") as r:
        for command in "CONFIG SET allow_flush no", "CW.CLUSTER FORCE-RECOVER", "CW.CLUSTER PLACE 2 a b", "FLUSHALL":
            check_refused(r, *command.split())
        assert r("CW.CLUSTER", "STATUS")
        equal(r("CONFIG", "SET", "maxmemory", "1gb", "notify-keyspace-events", "KEA"), "OK")
        r("SELECT", 2)
        assert isinstance(r.pipeline([("EVAL", "return redis.call('set', 'a', 1)", 0)])[0], Exception)
        for container in "CONFIG", "CW.DATABASE":
            check_refused(r, container, "SET", "maxmemory", 1)
    admin("HELLO", 3)
    for database in 1, 2:
        use(database)
        info = admin("CW.DATABASE", "INFO")
        equal([bool(int(info[b"maxmemory"])), bool(info[b"notify-keyspace-events"])], [database == 1] * 2)


finish()
