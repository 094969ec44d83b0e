#!/usr/bin/env python3
"""CLIENT TRACKING through real nodes."""
import subprocess
import time

from lib import BUILD, Cluster, Error, Redis, case, equal, eventually, finish, kill
from lib_failover import NODES, OPTIONS, connect, healthy_leader, others

cluster = Cluster(nodes=3, workers=2, options=(*OPTIONS, "allow_flush=yes", "total_output=16mb"))
EVERYTHING = None
CONFIRM_S = 1  # a worker waits at least this long for a silent leader before it invalidates everything
INTERRUPTIONS = ("group_elections_won", "group_step_downs", "group_resends", "group_messages_dropped",
                 "peer_link_downs", "out_of_touch")


def interruptions():
    """The counts of the events after which a worker may have missed a change."""
    return [worker["counters"][name] for k in NODES for worker in cluster.dump(k)["workers"] for name in INTERRUPTIONS]


class Tracker(Redis):
    """A RESP3 connection that collects its invalidations."""

    def __init__(self, k, *options, database=1, worker=None, hello=()):
        super().__init__(cluster.port(k) + (0 if worker is None else 1 + worker), timeout=90)
        self.invalidated = []
        self.started, self.interruptions = time.monotonic(), interruptions()
        self("HELLO", 3, *hello)
        equal(self.pipeline([("SELECT", database), ("CLIENT", "TRACKING", "ON", *options)]), ["OK", "OK"])

    def take_push(self):
        kind, keys = super().read()
        self.invalidated += [EVERYTHING] if keys is None else keys if kind == b"invalidate" else [kind]

    def read(self):
        while self.file.peek(1)[:1] == b">":
            self.take_push()
        return super().read()

    def require_interruption(self):
        """Call it for a null invalidation that no flush explains."""
        if time.monotonic() < self.started + CONFIRM_S:
            eventually("an event explains the null invalidation", lambda: interruptions() != self.interruptions, 10)

    def until(self, key):
        """Wait until the key is invalidated. Returns all that has been so far."""
        while key not in self.invalidated and EVERYTHING not in self.invalidated:
            self.take_push()
        found, self.invalidated = self.invalidated, []
        if key not in found:
            self.require_interruption()
        return found


def refusal(client, *words):
    reply, = client.pipeline([words])
    assert isinstance(reply, Error), reply
    return str(reply)


@case
def every_kind_of_change_through_another_node_invalidates():
    with Tracker(1) as reader, connect(cluster, 2) as writer:
        for change in ([("SET", "k", 2)], [("DEL", "k")], [("PEXPIRE", "k", 1)], [("RENAME", "k", "other")],
                       [("FLUSHDB",)], [("MULTI",), ("APPEND", "k", 1), ("EXEC",)],
                       [("EVAL", "return redis.call('INCR', 'k')", 0)]):
            writer("SET", "k", 1)
            equal(reader("GET", "k"), b"1")
            reader("PING")
            reader.invalidated = [key for key in reader.invalidated if key is EVERYTHING]
            writer.pipeline(change)
            reader.until(EVERYTHING if change == [("FLUSHDB",)] else b"k")
        writer("SET", "expiring", 1, "PX", 300)
        if reader("GET", "expiring"):
            reader.until(b"expiring")


@case
def an_eviction_and_the_end_of_a_lease_invalidate():
    with Tracker(1, database=2) as reader, connect(cluster, 2) as writer:
        writer("SELECT", 2)
        lease = writer("CW.LEASE", "GRANT", 600_000)
        writer("CONFIG", "SET", "maxmemory", 1500, "maxmemory-policy", "allkeys-lru")
        writer("SET", "leased", 1, "LEASE", lease)
        writer("SET", "evicted", bytes(1000))
        reader("GET", "evicted")
        writer("SET", "newer", bytes(1000))
        reader.until(b"evicted")
        equal(reader("GET", "leased"), b"1")
        writer("CW.LEASE", "REVOKE", lease)
        reader.until(b"leased")


@case
def a_restore_invalidates_everything():
    def tool(*words):
        subprocess.run([f"{BUILD}/clockwise", "-p", str(cluster.port(2)), *words, "--quiet", "--retry-for", "90s",
                        f"{cluster.dir}/backup"], check=True, stdout=subprocess.DEVNULL)

    tool("backup")
    with Tracker(1) as reader:
        reader("GET", "restored")
        tool("restore", "--replace")
        reader.until(EVERYTHING)


@case
def optin_tracks_the_reads_of_the_next_transaction_or_script():
    with Tracker(1, "OPTIN") as reader, connect(cluster, 3) as writer:
        reader.pipeline([("CLIENT", "CACHING", "YES"), ("MULTI",), ("PTTL", "a"), ("GET", "a"), ("EXEC",),
                         ("GET", "untracked")])
        writer("MSET", "untracked", 1, "a", 1)
        assert b"untracked" not in reader.until(b"a")
        reader.pipeline([("CLIENT", "CACHING", "YES"), ("EVAL", "return redis.call('GET', 'undeclared')", 0)])
        writer("SET", "undeclared", 1)
        reader.until(b"undeclared")
        reader.pipeline([("MULTI",), ("CLIENT", "CACHING", "YES"), ("GET", "a"), ("EXEC",)])
        writer("SET", "a", 2)
        reader.until(b"a")


@case
def a_write_that_races_with_a_read_invalidates_after_the_reply():
    with Tracker(1) as reader, connect(cluster, 2) as writer:
        for i in range(200):
            key = b"race%d" % i
            reader.send("GET", key)
            writer.send("SET", key, 1)
            value = reader.read()
            reader.invalidated.clear()
            writer.read()
            if value is None:
                reader.until(key)


@case
def an_invalidation_passes_a_blocked_command():
    with Tracker(1) as reader, connect(cluster, 2) as writer:
        reader.sock.sendall(reader.encode(("GET", "b")) + reader.encode(("BLPOP", "never", 0)))
        reader.read()
        writer("SET", "b", 1)
        reader.until(b"b")


@case
def bcast_names_only_keys_with_a_prefix_that_the_user_may_read():
    with connect(cluster, 1) as admin, connect(cluster, 2) as writer:
        admin("ACL", "SETUSER", "limited", "on", ">secret", "+@all", "%R~p*:public*", "%W~*")
        with Tracker(1, "BCAST", "PREFIX", "p*:", "NOLOOP", hello=("AUTH", "limited", "secret")) as reader:
            reader("SET", "p*:public-own", 1)
            writer("MSET", "p*:private", 1, "px:public", 1, "p*:public", 1)
            assert set(reader.until(b"p*:public")) <= {b"p*:public", EVERYTHING}
            assert b" flags=tB " in reader("CLIENT", "INFO")
            assert "exceed a limit" in refusal(reader, "CLIENT", "TRACKING", "ON", "BCAST",
                                               *(word for i in range(2000) for word in ("PREFIX", f"{i}:")))
            equal(reader.pipeline([("RESET",), ("CLIENT", "GETREDIR")]), ["RESET", -1])


@case
def a_target_on_another_worker_gets_the_invalidations_until_it_has_gone():
    with connect(cluster, 1, 0) as target, connect(cluster, 2) as writer:
        number = target("CLIENT", "ID")
        target("SUBSCRIBE", "__redis__:invalidate")
        with Tracker(1, "REDIRECT", number, worker=1) as reader:
            reader("GET", "r")
            writer("SET", "r", 1)
            message = target.read()
            if message != [b"message", b"__redis__:invalidate", [b"r"]]:
                equal(message, [b"message", b"__redis__:invalidate", EVERYTHING])
                reader.require_interruption()
            equal(reader("CLIENT", "KILL", "ID", number), 1)
            reader("GET", "r")
            writer("SET", "r", 2)
            reader.until(b"tracking-redir-broken")
            assert b" flags=tR " in reader("CLIENT", "INFO")
            assert "does not exist" in refusal(reader, "CLIENT", "TRACKING", "ON", "REDIRECT", number)


@case
def in_database_0_an_invalidation_follows_each_read():
    for options in ((), ("BCAST",)):
        with Tracker(1, *options, database=0) as reader:
            for commands in ([("GET", "z")], [("MULTI",), ("PTTL", "z"), ("GET", "z"), ("EXEC",)],
                             [("MULTI",), ("GET", "z"), ("EXEC",)]):
                reader("PING")
                reader.invalidated.clear()
                assert not any(isinstance(reply, Error) for reply in reader.pipeline(commands))
                assert b"z" not in reader.invalidated
                reader("PING")
                assert {b"z", EVERYTHING} & set(reader.invalidated), commands
                reader.until(b"z")


@case
def a_tracked_name_belongs_to_no_database():
    with Tracker(1) as reader, Tracker(3, "BCAST", "PREFIX", "shared") as listener, connect(cluster, 2) as writer:
        writer.pipeline([("SELECT", 2), ("CONFIG", "SET", "maxmemory", 0)])
        reader("GET", "shared")
        reader.pipeline([("SELECT", 2), ("GET", "selected")])
        writer("SET", "shared", 1)
        listener.until(b"shared")
        if EVERYTHING not in reader.until(b"shared"):
            reader.pipeline([("SELECT", 1), ("DBSIZE",)])
            writer.pipeline([("SELECT", 1), ("SET", "selected", 1)])
            reader.until(b"selected")
        with Tracker(3) as idle:
            writer.pipeline([("SELECT", 2), ("FLUSHDB",)])
            for client in (reader, listener, idle):
                client.until(EVERYTHING)


@case
def a_user_learns_no_names_from_a_database_that_it_may_not_use():
    with connect(cluster, 1) as admin:
        admin("ACL", "SETUSER", "tenant", "on", ">secret", "+@all", "~*", "db=1")
        with Tracker(1, "BCAST", hello=("AUTH", "tenant", "secret")) as listener:
            admin.pipeline([("SELECT", 2), ("SET", "foreign", 1), ("SELECT", 1), ("SET", "own", 1)])
            assert b"foreign" not in listener.until(b"own")


@case
def a_client_id_names_no_connection_of_another_node_or_an_earlier_worker():
    def new_id(k, worker):
        with connect(cluster, k, worker) as client:
            return client("CLIENT", "ID")

    ids = {k: [new_id(k, i % 2) for i in range(50)] for k in (1, 2, 3)}
    kill(cluster.children(3)["worker-0"])
    ids[3].append(eventually("the worker is back", lambda: new_id(3, 0)))
    cluster.await_connected()
    everyone = [number for row in sorted(ids.values()) for number in row]
    equal(everyone, sorted(set(everyone)))
    assert everyone[-1] < 2 ** 53
    with connect(cluster, 1) as target, connect(cluster, 2) as stranger:
        number = target("CLIENT", "ID")
        assert "does not exist" in refusal(stranger, "CLIENT", "TRACKING", "ON", "REDIRECT", number)
        equal(stranger.pipeline([("CLIENT", "KILL", "ID", number), ("CLIENT", "UNBLOCK", number)]), [0, 0])


@case
def long_names_and_prefixes_count_toward_total_output():
    with Tracker(3) as reader:
        for batch in range(100):
            reader("EXISTS", *(b"%010000d" % (10 * batch + i) for i in range(10)))
        assert int(reader.info("stats")["tracking_total_keys"]) * 10000 <= 4 << 20
        reader.until(b"%010000d" % 0)
    with connect(cluster, 3) as client:
        prefixes = [word for i in range(1000) for word in ("PREFIX", b"%01000d" % i)]
        assert "total_output" in refusal(client, "CLIENT", "TRACKING", "ON", "BCAST", *prefixes)
        equal(client("CLIENT", "GETREDIR"), -1)


@case
def the_table_is_bounded():
    with Tracker(3) as reader:
        reader("CONFIG", "SET", "tracking-table-max-keys", 100)
        reader("MGET", *(f"many{i}" for i in range(1000)))
        reader.until(b"many949")
        eventually("the table is trimmed", lambda: int(reader.info("stats")["tracking_total_keys"]) <= 50)
        reader("CLIENT", "TRACKING", "OFF")
        eventually("the table is empty", lambda: reader.info("stats")["tracking_total_items"] == "0")


@case
def a_failover_invalidates_everything_and_tracking_goes_on():
    leader = healthy_leader(cluster)
    first, second = others(leader)
    with Tracker(first) as reader, Tracker(second, "BCAST") as listener, connect(cluster, second) as writer:
        reader("GET", "f")
        cluster.run("kill", leader)
        reader.until(EVERYTHING)
        listener.until(EVERYTHING)
        reader("GET", "f")
        writer("SET", "f", 1)
        reader.until(b"f")
        listener.until(b"f")


finish()
