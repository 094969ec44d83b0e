#!/usr/bin/env python3
"""Sharded databases as clients see them. Databases 0 and 1 have four shards, and database 2 has two and is ordered."""
import contextlib
import itertools
import select
import threading
import time
from typing import Any

from lib import PATIENCE_S, Cluster, Error, Redis, case, equal, eventually, finish
from lib_failover import OPTIONS, despite_failovers, leader_changes
from lib_shards import SLOTS, connect, keys, outcome, refused, shard, slot_of

TURN_S = 0.05  # a woken client keeps its place for a quarter of election_timeout

cluster = Cluster(nodes=3, workers=2, options=(*OPTIONS, "db0_mode=linearizable", "allow_flush=yes"))


def encoded(names: list[str]) -> list[bytes]:
    return sorted(name.encode() for name in names)


def scan(client: Redis, *options: Any) -> list[bytes]:
    cursor, found = client("SCAN", 0, *options)
    while cursor != b"0":
        cursor, page = client("SCAN", cursor, *options)
        found += page
    return sorted(found)


def blocked(k: int, count: int) -> None:
    with cluster.redis(k) as r:
        eventually("the client blocks", lambda: r.info("clients")["blocked_clients"] == str(count))


class Tracker(Redis):
    """Collects invalidations. None stands for all keys."""

    def __init__(self, k: int, *options: str) -> None:
        super().__init__(cluster.port(k), timeout=90)
        self.invalidated: list[bytes | None] = []
        self("HELLO", 3)
        equal(self.pipeline([("SELECT", 1), ("CLIENT", "TRACKING", "ON", *options)]), ["OK", "OK"])

    def take_push(self) -> None:
        self.invalidated += super().read()[1] or [None]

    def read(self) -> Any:
        while self.file.peek(1)[:1] == b">":
            self.take_push()
        return super().read()

    def until(self, key: str) -> None:
        while key.encode() not in self.invalidated and None not in self.invalidated:
            self.take_push()


@case
def a_database_is_sharded_into_a_power_of_two() -> None:
    with connect(cluster, 2) as r:
        equal(r("CW.SHARD"), [1, 0])
        for count in (0, 3, 512, -4, "many"):
            refused(r, "power of two", "CW.SHARD", count)
        refused(r, "syntax", "CW.SHARD", 4, "SORTED")
        refused(r, "not allowed from script", "EVAL", "return redis.call('cw.shard', 4)", 0)
        assert isinstance(r.pipeline([("MULTI",), ("CW.SHARD", 4), ("DISCARD",)])[1], Error)
        r("SET", "k", 1)
        shard(cluster, 1, 4)
        equal(r.pipeline([("GET", "k"), ("DEL", "k")]), [b"1", 1])
        equal(r.pipeline([("CW.SHARD", 4), ("CW.SHARD",)]), ["OK", [4, 0]])
        refused(r, "ERR", "CW.SHARD", 2)
    shard(cluster, 0, 4)
    shard(cluster, 2, 2, "ORDERED")


@case
def commands_work_on_keys_of_several_shards() -> None:
    a, b, c, d = keys("plain")
    with connect(cluster, 1) as r, connect(cluster, 2) as other:
        equal(r("MSET", a, 1, b, 2, c, 3), "OK")
        equal([other("GET", key) for key in (a, b, c, d)], [b"1", b"2", b"3", None])
        equal(other("MGET", d, c, b, a), [None, b"3", b"2", b"1"])
        equal(r.pipeline([("MSETNX", d, 4, a, 0), ("EXISTS", a, b, c, d)]), [0, 3])
        equal(r.pipeline([("BITOP", "OR", d, a, b), ("GET", d)]), [1, b"3"])
        refused(r, "WRONGTYPE", "SUNIONSTORE", d, a, b)
        equal(r.pipeline([("DEL", a, b, c, d), ("RPUSH", a, b, c), ("MSET", b, 2, c, 1)]), [4, 2, "OK"])
        equal(r("SORT", a, "BY", "*", "GET", "*"), [b"1", b"2"])


@case
def a_transaction_checks_watches_in_all_shards() -> None:
    a, b, c, d = keys("multi")
    transfer = [("MULTI",), ("DECR", a), ("PING",), ("INCR", b), ("EXEC",)]
    with connect(cluster, 1) as r, connect(cluster, 3) as other:
        equal(r.pipeline([("WATCH", c, d), *transfer])[-1], [-1, "PONG", 1])
        for commands in (transfer, [("MULTI",), ("INCR", a), ("EXEC",)]):
            r("WATCH", c, d)
            other("INCR", d)
            equal(r.pipeline(commands)[-1], None)
        first, second = r.pipeline([("MULTI",), ("LPOP", a), ("INCR", b), ("EXEC",)])[-1]
        assert "WRONGTYPE" in str(first) and second == 2, (first, second)
        equal(other("MGET", a, b), [b"-1", b"2"])


@case
def a_script_may_use_keys_that_it_has_not_declared() -> None:
    names = keys("script")
    script = ("local n = redis.call('incr', KEYS[1]) "
              "for _, key in ipairs(ARGV) do n = n + redis.call('incr', key) end return n")
    with connect(cluster, 2) as r:
        equal(r.pipeline([("EVAL", script, 1, *names), ("GET", names[3])] * 3), [4, b"1", 8, b"2", 12, b"3"])
        equal(r("EVAL_RO", "return redis.call('mget', unpack(ARGV))", 0, *names), [b"3"] * 4)
        equal(r("EVAL", "return redis.call('dbsize')", 0), r("DBSIZE"))


@case
def stored_scripts_are_in_every_shard() -> None:
    with connect(cluster, 1) as r, connect(cluster, 3) as other:
        sha = r("SCRIPT", "LOAD", "return redis.call('incr', KEYS[1])")
        equal([other("EVALSHA", sha, 1, key) for key in keys("stored")], [1] * 4)
        equal(other("SCRIPT", "EXISTS", sha, "0" * 40), [1, 0])
        equal(r("SCRIPT", "FLUSH"), "OK")
        for key in keys("stored"):
            refused(other, "NOSCRIPT", "EVALSHA", sha, 1, key)


@case
def script_kill_stops_a_script_in_one_shard_and_across_shards() -> None:
    _, b, c, _ = keys("killed")
    script = "for _, key in ipairs(KEYS) do redis.call('set', key, 1) end while #KEYS > 0 do end"

    def kills() -> bool:
        reply = outcome(admin, "SCRIPT", "KILL")
        assert reply == "OK" or str(reply).startswith("NOTBUSY"), reply
        return bool(reply == "OK")

    def has_ended() -> bool:
        if leader_changes(cluster) != changes:
            kills()  # a new leader runs the script again
        return bool(select.select([busy.sock], [], [], 0)[0])

    with connect(cluster, 1) as busy, connect(cluster, 2) as admin:
        sha = busy("SCRIPT", "LOAD", script)
        for names in ([b], [b, c]):
            changes = leader_changes(cluster)
            busy.send("EVALSHA", sha, len(names), *names)
            eventually("SCRIPT KILL finds the script", kills)
            eventually("the script ends", has_ended)
            assert "Script killed" in str(busy.read_inner())
            equal(admin("EXISTS", b, c), 0)
        refused(admin, "NOTBUSY", "SCRIPT", "KILL")


@case
def large_values_move_between_shards() -> None:
    a, b, c, d = keys("large")
    text, members = bytes(range(256)) * 8192, [b"member %d" % i for i in range(3000)]
    with connect(cluster, 1) as r:
        equal(r.pipeline([("SET", a, text, "EX", 5000), ("RENAME", a, b), ("COPY", b, c)]), ["OK", "OK", 1])
        assert r("MGET", a, b, c) == [None, text, text] and r("TTL", c) > 0
        r.pipeline([("DEL", b, c), ("RPUSH", a, *members), ("RENAME", a, b)])
        equal(r("LMOVE", b, c, "RIGHT", "LEFT"), members[-1])
        assert r("LRANGE", b, 0, -1) + r("LRANGE", c, 0, -1) == members
        r.pipeline([("DEL", b, c), ("SADD", a, *members[:2000]), ("SADD", b, *members[1000:])])
        equal(r.pipeline([("SUNIONSTORE", c, a, b), ("ZINTERSTORE", d, 2, a, b)]), [3000, 1000])
        assert sorted(r("SMEMBERS", c)) == sorted(members)
        equal(r.pipeline([("COPY", d, a, "REPLACE"), ("ZRANK", a, members[1500])]), [1, 500])
        equal(r("DEL", a, b, c, d), 4)


@case
def pipelines_keep_their_order_beside_scans_and_a_large_rename() -> None:
    names, fields = keys("beside"), 20000
    large, counters = names[:2], [f"{{{name}}}:count" for name in names]
    with connect(cluster, 1) as r, connect(cluster, 2) as mover, connect(cluster, 3) as scanner:
        equal(r("HSET", large[0], *range(2 * fields)), fields)
        mover.send("RENAME", *large)
        scanner.sock.sendall(scanner.encode(("KEYS", "absent:*")) * 20)
        replies = r.pipeline([("HLEN", large[1]), *[("INCR", key) for key in counters]] * 300)
        assert replies[::5] == sorted(replies[::5]) and set(replies[::5]) <= {0, fields}
        assert all(replies[i::5] == list(range(1, 301)) for i in range(1, 5))
        equal((mover.read(), [scanner.read() for _ in range(20)]), ("OK", [[]] * 20))
        assert sorted(map(int, r("HGETALL", large[1]))) == list(range(2 * fields))
        equal(r("DEL", *large, *counters), 5)


@case
def a_request_may_name_so_many_keys_that_its_worker_announces_a_pause() -> None:
    names = [f"many:{i}" for i in range(9000)]
    with connect(cluster, 1) as r:
        equal(r("SET", names[-1], 1), "OK")
        equal(r("MGET", *names), [None] * 8999 + [b"1"])
        equal(r("DEL", *names), 1)


@case
def a_pipeline_keeps_its_order_in_each_shard_and_around_a_request_across_shards() -> None:
    names = keys("pipeline")
    commands: list[tuple[str, ...]] = []
    replies: list[Any] = []
    for n in range(1, 201):
        commands += [(verb, key) for verb in ("INCR", "GET") for key in names]
        replies += [n] * 4 + [b"%d" % n] * 4
        if n % 20 == 0:
            commands.append(("MGET", *names))
            replies.append([b"%d" % n] * 4)
    with connect(cluster, 3) as r:
        assert r.pipeline(commands) == replies
        equal(r("WAIT", 2, 0), 2)


@case
def a_blocking_command_does_not_pass_a_long_request_that_meets_a_lock() -> None:
    queue, elsewhere = keys("passed")[:2]
    large, locked = f"{{{queue}}}:large", f"{{{queue}}}:locked"
    hold_locks = "redis.call('LLEN', KEYS[1]) for i = 1, ARGV[1] do end"
    with connect(cluster, 1) as r, connect(cluster, 2) as holder:
        for _ in range(3):  # the transaction may come before the lock
            equal(r("RPUSH", queue, "deleted"), 1)
            holder.send("EVAL", hold_locks, 2, locked, elsewhere, 30_000_000)
            replies = r.pipeline([("MULTI",), ("SADD", large, *range(20000)), ("DEL", large, locked, queue),
                                  ("EXEC",), ("BLPOP", queue, 0.01)])
            equal((holder.read(), replies[-2:]), (None, [[20000, 2], None]))


@case
def an_ordered_database_keeps_the_order_of_a_pipeline_across_shards() -> None:
    first, second = keys("ordered", 2)
    with connect(cluster, 1, 2) as writer, connect(cluster, 2, 2) as reader:
        equal(writer("CW.SHARD"), [2, 1])
        writer.sock.sendall((writer.encode(("INCR", first)) + writer.encode(("INCR", second))) * 50)
        seen = [0, 0]
        while seen != [50, 50]:
            seen = [int(value or 0) for value in reader("MGET", first, second)]
            assert seen[0] - seen[1] in (0, 1), seen


@case
def concurrent_transfers_keep_the_sum() -> None:
    names, sums = keys("account"), []

    def transfer(k: int) -> None:
        with connect(cluster, k) as r:
            for i in range(20):
                source, target = names[(i + k) % 4], names[(i * k + 1) % 4]
                equal(len(r.pipeline([("MULTI",), ("DECRBY", source, k), ("INCRBY", target, k), ("EXEC",)])[-1]), 2)
                sums.append(sum(int(value or 0) for value in r("MGET", *names)))

    threads = [threading.Thread(target=transfer, args=(k,)) for k in (1, 2, 3)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    equal(sums, [0] * 60)


@case
def a_client_blocks_on_keys_of_several_shards() -> None:
    a, b, c, d = keys("queue")
    with connect(cluster, 1) as r, connect(cluster, 2) as other:
        for command, change, reply in [
                (("BLPOP", d, 0), ("RPUSH", d, "x"), [d.encode(), b"x"]),
                (("BLPOP", a, b, c, 0), ("RPUSH", c, "x"), [c.encode(), b"x"]),
                (("BLMOVE", a, b, "LEFT", "LEFT", 0), ("RPUSH", a, "y"), b"y"),
                (("BLPOP", d, 0), ("RENAME", b, d), [d.encode(), b"y"]),
                (("XREAD", "BLOCK", 0, "STREAMS", a, b, "$", "$"), ("XADD", b, "1-1", "f", "v"),
                 [[b.encode(), [[b"1-1", [b"f", b"v"]]]]])]:
            r.send(*command)
            blocked(1, 1)
            other(*change)
            equal(r.read(), reply)
            blocked(1, 0)
        equal(r.pipeline([("BLPOP", c, d, 0.02), ("BLPOP", d, 0.02)]), [None, None])
        with connect(cluster, 1) as gone:
            gone.send("BLPOP", c, d, 0)
            blocked(1, 1)
        blocked(1, 0)


@case
def clients_within_and_across_shards_get_elements_in_the_order_of_blocking() -> None:
    queue, *others = keys("turns")
    commands = [("BLPOP", queue, 0), *(("BLPOP", other, queue, 0) for other in others)]

    def is_kept(order: tuple[Any, ...]) -> bool:
        blocked(1, 0)
        changes = leader_changes(cluster)
        with contextlib.ExitStack() as stack:
            r, *clients = [stack.enter_context(connect(cluster, 1)) for _ in range(len(order) + 1)]
            for count, (client, command) in enumerate(zip(clients, order), 1):
                client.send(*command)
                blocked(1, count)
                r("EXISTS", queue, *others)
            kept = True
            for number in range(len(order)):
                pushed = time.monotonic()
                r("RPUSH", queue, number)
                ready, = select.select([client.sock for client in clients], [], [], PATIENCE_S)[0]
                stalled = time.monotonic() - pushed >= TURN_S
                place = [client.sock for client in clients].index(ready)
                equal(clients.pop(place).read(), [queue.encode(), b"%d" % number])
                if kept and place != 0:
                    assert stalled or leader_changes(cluster) != changes, f"client {number} was passed in {order}"
                    kept = False
            return kept

    for order in itertools.permutations(commands):
        assert any(is_kept(order) for _ in range(5)), f"a client always loses its place in {order}"


@case
def the_consumers_of_a_group_take_turns_across_shards() -> None:
    a, b, _, _ = keys("jobs")
    with contextlib.ExitStack() as stack:
        r, *consumers, auditor = [stack.enter_context(connect(cluster, 1, worker=0)) for _ in range(10)]
        for key, group in itertools.product((a, b), ("work", "audit")):
            r("XGROUP", "CREATE", key, group, 0, "MKSTREAM")
        for number, client in enumerate([*consumers, auditor], 1):
            group = "audit" if client is auditor else "work"
            client.send("XREADGROUP", "GROUP", group, number, "COUNT", 1, "BLOCK", 0, "STREAMS", a, b, ">", ">")
            blocked(1, number)
        r.pipeline([("XADD", a, number, "f", "v") for number in range(1, 4)])
        equal(auditor.read(), [[a.encode(), [[b"1-0", [b"f", b"v"]]]]])
        for number, client in enumerate(consumers[:6], 1):
            key = a if number < 4 else b
            if key == b:
                r("XADD", b, number, "f", "v")
            equal(client.read(), [[key.encode(), [[b"%d-0" % number, [b"f", b"v"]]]]])
        r("XGROUP", "DESTROY", b, "work")
        for client in consumers[6:]:
            assert str(client.read_inner()).startswith("NOGROUP")
        r("DEL", a, b)


@case
def a_blocking_read_is_not_taken_for_a_read_of_the_next_connection() -> None:
    with connect(cluster, 1, worker=0) as reader, connect(cluster, 1, worker=0) as writer:
        for number in range(1, 101):
            reader.send("XREAD", "BLOCK", 0, "STREAMS", "raced", number - 1)
            writer("XADD", "raced", number, "f", "v")
            equal(reader.read(), [[b"raced", [[b"%d-0" % number, [b"f", b"v"]]]]])
        writer("DEL", "raced")


@case
def commands_on_all_keys_cover_all_shards() -> None:
    names = [f"all:{i}" for i in range(200)]
    with connect(cluster, 1) as r, connect(cluster, 2) as other:
        equal(r.pipeline([("FLUSHDB",), ("DBSIZE",), ("RANDOMKEY",)]), ["OK", 0, None])
        other("WATCH", "flushed")
        r.pipeline([("MULTI",), ("SET", "flushed", 1), ("FLUSHDB",), ("EXEC",)])
        equal(other.pipeline([("MULTI",), ("GET", "flushed"), ("EXEC",)])[-1], None)
        r.pipeline([("SET", name, 1) for name in names] + [("EXPIRE", name, 5000) for name in names[:10]])
        equal((other("DBSIZE"), sorted(other("KEYS", "*"))), (200, encoded(names)))
        equal(scan(other, "COUNT", 30), encoded(names))
        equal(scan(other, "MATCH", "all:7?", "COUNT", 100), encoded(names[70:80]))
        assert other("RANDOMKEY").decode() in names
        eventually("INFO counts all",
                   lambda: other.info("keyspace").get("db1") == "keys=200,expires=10,avg_ttl=0,subexpiry=0")
        assert ",shards=4,cross_shard_requests=" in other.info("databases")["database1"]
        equal(other.info("groups")["group_replicas"], "10")
        equal(r.pipeline([("FLUSHALL",), ("DBSIZE",), ("SELECT", 2), ("DBSIZE",)]), ["OK", 0, "OK", 0])


@case
def a_script_does_not_count_a_key_that_it_has_found_expired() -> None:
    script = "redis.call('DBSIZE') return {redis.call('EXISTS', ARGV[1]), redis.call('DBSIZE')}"
    with connect(cluster, 1) as r:
        for name in keys("overdue") * 25:
            r("SET", name, 1, "PX", 1)
            exists, count = r("EVAL", script, 0, name)
            equal(count, exists)
            r("DEL", name)


@case
def keys_expire_and_notify_in_every_shard() -> None:
    attempts = itertools.count()

    def all_events_arrive() -> None:
        a, b, c, d = names = keys(f"expiring{next(attempts)}")
        missing = {("rename_from", a), ("rename_to", c), *itertools.product(("expire", "expired"), (b, c, d))}
        with cluster.redis(3, timeout=10) as listener:
            listener("PSUBSCRIBE", "__keyevent@1__:*")
            r.pipeline([("MSET", a, 1, b, 1), ("RENAME", a, c), ("SET", d, 1, "PX", 20),
                        ("MULTI",), ("PEXPIRE", b, 20), ("PEXPIRE", c, 20), ("EXEC",)])
            while missing:
                _, _, channel, key = listener.read()
                if key.decode() in names:
                    missing.remove((channel.decode().split(":")[1], key.decode()))
            equal(r("EXISTS", *names), 0)

    with connect(cluster, 1) as r:
        equal(r("CONFIG", "SET", "notify-keyspace-events", "Egx"), "OK")
        despite_failovers(cluster, all_events_arrive)
        equal(r("CONFIG", "SET", "notify-keyspace-events", ""), "OK")


@case
def maxmemory_bounds_the_sum_of_the_shards() -> None:
    with connect(cluster, 2, 2) as r:
        equal(r("CONFIG", "SET", "maxmemory", 20000, "maxmemory-policy", "allkeys-lru"), "OK")
        equal(r.pipeline([("SET", f"cached:{i}", bytes(1000)) for i in range(60)]), ["OK"] * 60)
        eventually("the shards have evicted", lambda: r("DBSIZE") < 20)
        eventually("INFO counts all", lambda: int(r.info("stats")["evicted_keys"]) + r("DBSIZE") == 60)
        memory = r.info("memory")
        assert memory["maxmemory"] == "20000" and 15000 < int(memory["used_memory"]) <= 20000, memory
        refused(r, "OOM", "SET", "huge", bytes(20000))


@case
def tracking_follows_reads_and_writes_across_shards() -> None:
    with connect(cluster, 2) as writer:
        for i in range(12):
            names = keys(f"tracked{i}")
            with Tracker(1) as reader:
                reader.send(*(("MGET", *names) if i % 2 else ("GET", names[i % 4])))
                writer(*(("MSET", names[i % 4], 1, names[(i + 1) % 4], 1) if i % 3 else ("SET", names[i % 4], 1)))
                reply = reader.read()
                reader.invalidated = []  # one that came before the reply would be of no use
                if (reply[i % 4] if i % 2 else reply) is None:
                    reader.until(names[i % 4])
        with Tracker(2) as reader:
            names = keys("undeclared")
            for key in names:
                reader("EVAL_RO", "return redis.call('mget', unpack(ARGV))", 0, *names)
                writer("SET", key, 1)
                reader.until(key)
        with Tracker(3, "BCAST", "PREFIX", "broadcast") as reader:
            for key in keys("broadcast"):
                writer("SET", key, 1)
                reader.until(key)


@case
def locks_work_but_keys_have_no_leases() -> None:
    name = keys("lock")[3]
    with connect(cluster, 1) as r, connect(cluster, 2) as other:
        mine, theirs = r("CW.LEASE", "GRANT", 600_000), other("CW.LEASE", "GRANT", 600_000)
        token = r("CW.LOCK", name, mine)
        other.send("CW.LOCK", name, theirs, "WAIT", 600_000)
        blocked(2, 1)
        r("CW.LEASE", "REVOKE", mine)
        assert other.read() > token
        for key in keys("lock"):
            refused(r, "cannot have a lease", "SET", key, 1, "LEASE", theirs)
            r("SET", key, 1)
            refused(r, "cannot have a lease", "CW.LEASE", "ATTACH", theirs, key)
        assert "ERR" in str(r.pipeline([("MULTI",), ("CW.LEASE", "TTL", theirs), ("EXEC",)])[-1])
        revision = r("CW.REVISION", name)
        equal(r.pipeline([("SET", name, 2, "IFREV", revision), ("SET", name, 3, "IFREV", revision)]), ["OK", None])


@case
def cluster_clients_get_the_leader_of_each_shard() -> None:
    names = [f"slot:{i}" for i in range(40)]

    def leaders() -> dict[int, int]:
        found = {}
        for k in (1, 2, 3):
            with cluster.redis(k) as r:
                found.update({int(line.rsplit("=", 1)[1]): cluster.port(k) for line in r.info("groups").values()
                              if line.startswith("db=0,role=leader")})
        return found

    def is_consistent() -> bool:
        """A leader may move meanwhile."""
        ranges = r("CLUSTER", "SLOTS")
        equal(sum(end - start + 1 for start, end, _ in ranges), SLOTS)
        ports = [port for key in keys("any") for start, end, (_, port, _) in ranges if start <= slot_of(key) <= end]
        if {number: port // 10 * 10 for number, port in enumerate(ports)} != leaders() or len(set(ports)) < 3:
            return False
        count, listed, scanned = 0, [], []
        for port in set(ports):
            with Redis(port) as master:
                equal(master("MGET", *names), [b"1"] * 40)
                count, listed, scanned = count + master("DBSIZE"), listed + master("KEYS", "*"), scanned + scan(master)
        return (count, sorted(listed), sorted(scanned)) == (40, encoded(names), encoded(names))

    with cluster.redis(1) as r:
        r.pipeline([("SET", name, 1) for name in names])
        eventually("the masters are the leaders, and share the keys", is_consistent)
        bounds = [bound for entry in r("CLUSTER", "SHARDS") for bound in entry[1]]
        equal(sum(end - start + 1 for start, end in zip(bounds[::2], bounds[1::2])), SLOTS)
        equal(r("CLUSTER", "NODES").count(b"master"), 6)


finish()
