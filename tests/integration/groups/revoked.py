#!/usr/bin/env python3
"""A withdrawn right ends for clients that are blocked or paused, on every node, with and without shards."""
import itertools

from lib import Cluster, Error, Redis, case, equal, eventually, finish

cluster = Cluster(nodes=3, workers=2, options=["partitions=8", "databases=3"])
cluster.retry(1, 1, "SET", "ready", 1)
cluster.retry(1, 2, "SET", "ready", 1)
cluster.shard(2, 4)
DATABASES = (1, 2)
nodes = itertools.cycle((1, 2, 3))  # so most waiters are not on their leader's node
NO_KEY = "NOPERM No permissions to access a key"


def run(database, *words):
    with cluster.redis(1) as r:
        r("SELECT", database)
        return r(*words)


def change(*rules):
    run(0, "ACL", "SETUSER", "worker", *rules)


class Client:
    """A connection of the user "worker", who has all rights at first."""

    def __init__(self, database, *rules):
        change("reset", "on", ">secret", "~*", "&*", "+@all", *rules)
        self.k = next(nodes)
        self.redis = cluster.redis(self.k)
        self.redis("AUTH", "worker", "secret")
        self.id = self.redis("CLIENT", "ID")
        self.redis("SELECT", database)

    def admin(self, *words):
        with cluster.redis(self.k) as r:
            return r(*words)

    def listing(self):
        return self.admin("CLIENT", "LIST", "ID", self.id).decode()

    def block(self, *commands):
        self.redis.sock.sendall(b"".join(map(Redis.encode, commands)))
        eventually("the client blocks", lambda: " flags=b " in self.listing())
        return self

    def replies(self, count=1):
        with self.redis:
            got = [self.redis.read_inner() for _ in range(count)]
        return [str(reply) if isinstance(reply, Error) else reply for reply in got]


@case
def every_blocked_command_ends_with_the_right_to_its_keys():
    to_list = (("RPUSH", "l", "job"), ("LLEN", "l"))
    to_set = (("ZADD", "z", 1, "job"), ("ZCARD", "z"))
    to_stream = (("XADD", "s", "*", "job", 1), ("XLEN", "s"))
    for database in DATABASES:
        for command, (push, count) in (
                (("BLPOP", "l", 0), to_list), (("BRPOP", "a", "b", "c", "l", 0), to_list),
                (("BLMPOP", 0, 2, "a", "l", "LEFT"), to_list), (("BLMOVE", "l", "a", "LEFT", "LEFT", 0), to_list),
                (("BRPOPLPUSH", "l", "a", 0), to_list), (("BZPOPMIN", "z", 0), to_set),
                (("BZPOPMAX", "a", "z", 0), to_set), (("BZMPOP", 0, 1, "z", "MIN"), to_set),
                (("XREAD", "BLOCK", 0, "STREAMS", "s", "$"), to_stream),
                (("XREAD", "BLOCK", 0, "STREAMS", "a", "b", "s", "$", "$", "$"), to_stream),
                (("XREADGROUP", "GROUP", "g", "c", "BLOCK", 0, "STREAMS", "s", ">"), to_stream)):
            run(database, "XGROUP", "CREATE", "s", "g", "$", "MKSTREAM")
            client = Client(database).block(command)
            change("resetkeys", "~a", "~b", "~c")
            equal(client.replies(), [NO_KEY], command)
            run(database, *push)
            equal([run(database, *count), run(database, "XPENDING", "s", "g")[0]], [1, 0], command)
            run(database, "DEL", "l", "z", "s")
    assert b"worker" in client.admin("ACL", "LOG", 1)[0]


@case
def every_kind_of_right_counts():
    no_command = "NOPERM User worker has no permissions to run the 'blmove' command"
    for database in DATABASES:
        for before, after, error in (
                ((), ("-blmove",), no_command), ((), ("-@blocking",), no_command),
                ((), ("db=0",), "NOPERM No permissions to access database"),
                ((), ("resetkeys", "~l"), NO_KEY), ((), ("resetkeys", "%R~l", "~to"), NO_KEY),
                (("resetkeys", "(+blmove ~l ~to)"), ("clearselectors",), NO_KEY)):
            client = Client(database, *before).block(("BLMOVE", "l", "to", "LEFT", "LEFT", 0))
            change(*after)
            equal(client.replies(), [error], after)


@case
def a_waiter_that_keeps_its_right_keeps_waiting():
    for database in DATABASES:
        client = Client(database).block(("BLPOP", "l", 0), ("GET", "ready"), ("ECHO", "still here"))
        change("off", "resetkeys", "-@all", "+echo", "+get", "(+blpop ~l)")
        run(database, "RPUSH", "l", "job")
        equal(client.replies(3), [[b"l", b"job"], NO_KEY, b"still here"])


@case
def a_waiter_for_a_lock_leaves_the_queue():
    for database in DATABASES:
        first, second, third = (run(database, "CW.LEASE", "GRANT", 600000) for _ in range(3))
        assert run(database, "CW.LOCK", "lock", first)
        client = Client(database).block(("CW.LOCK", "lock", second, "WAIT", 600000))
        change("resetkeys")
        equal(client.replies(), [NO_KEY])
        client = Client(database).block(("CW.LOCK", "lock", second, "WAIT", 600000))
        change("resetkeys", "~lock")  # which no longer covers the lease of another user
        assert client.replies()[0].startswith("UNBLOCKED the ACL rules")
        run(database, "CW.LEASE", "REVOKE", first)
        assert run(database, "CW.LOCK", "lock", third)


@case
def a_deleted_user_takes_nothing():
    for database in DATABASES:
        client = Client(database).block(("BLPOP", "a", "l", 0))
        run(0, "ACL", "DELUSER", "worker")
        with client.redis:
            equal(client.redis.file.read(), b"")
        run(database, "RPUSH", "l", "job")
        equal(run(database, "LPOP", "l"), b"job")


@case
def a_paused_command_is_checked_again():
    for database in (0, 1):
        client = Client(database)
        client.admin("CLIENT", "PAUSE", 600000, "WRITE")
        client.redis.send("SET", "paused", 1)
        eventually("the client waits", lambda: " cmd=set " in client.listing())
        change("resetkeys")
        client.admin("CLIENT", "UNPAUSE")
        equal([client.replies(), run(database, "GET", "paused")], [[NO_KEY], None])


@case
def a_monitor_ends_with_its_right():
    client = Client(1)
    client.redis("MONITOR")
    change("-get")
    assert client.listing()
    change("-monitor")
    eventually("the client is disconnected", lambda: not client.listing())
    client.redis.close()


finish()
