#!/usr/bin/env python3
"""In a healthy cluster, a plain SET takes effect before or after a command that races with it on its key."""
import os
import random
import select

from lib import Cluster, Error, case, equal, finish

RACES, END = int(os.environ.get("RACES", "60")), 4_000_000_000
random.seed(int(os.environ.get("SEED", "1")))
cluster = Cluster(nodes=3, workers=2, options=("relaxed=yes",))
clients = [cluster.redis(k) for k in (1, 2, 3)]
SCRIPT = "local old = redis.call('GET', KEYS[1]); redis.call('SET', KEYS[1], 'b'); return old"


def plain(reply):
    if isinstance(reply, Error):
        return str(reply).split()[0]
    return reply.decode() if isinstance(reply, bytes) else reply


def race(name, old, setter, other, orders):
    """`orders` has the reply to `other`, the value and the expiry, for each order. None stands for the key."""
    delay = 0.001
    for i in range(RACES):
        key = f"{name}:{i}"
        a, b = clients[i % 3], clients[(i + 1 + i // 3 % 2) % 3]
        if old is not None:
            a("SET", key, old, "W", 3)
        b.send(*(key if word is None else word for word in other))
        # The SET leaves while the other command usually runs.
        delay *= 0.8 if select.select([b.sock], [], [], random.random() * delay)[0] else 1.05
        equal(a(*(key if word is None else word for word in setter)), "OK")
        outcome = tuple(map(plain, (b.read_inner(), *a.pipeline([("GET", key), ("EXPIRETIME", key)]))))
        assert outcome in orders, f"{key}: {outcome}"


@case
def a_write_that_has_read_first_overwrites_no_set_that_it_has_missed():
    race("getset", "old", ("SET", None, "a"), ("GETSET", None, "b"), {("a", "b", -1), ("old", "a", -1)})
    race("keepttl", "old", ("SET", None, "a", "EXAT", END), ("SET", None, "b", "KEEPTTL"),
         {("OK", "b", END), ("OK", "a", END)})
    race("nx", None, ("MSET", None, "a"), ("SET", None, "b", "NX"), {(None, "a", -1), ("OK", "a", -1)})
    race("script", "old", ("SET", None, "a"), ("EVAL", SCRIPT, 1, None), {("a", "b", -1), ("old", "a", -1)})


@case
def the_first_update_of_a_key_does_not_merge_with_a_set():
    race("incr", 10, ("SET", None, 100), ("INCR", None), {(101, "101", -1), (11, "100", -1)})
    race("float", None, ("SET", None, "1.5"), ("INCRBYFLOAT", None, 1), {("2.5", "2.5", -1), ("1", "1.5", -1)})
    race("hset", None, ("SET", None, "a"), ("HSET", None, "f", "v"), {("WRONGTYPE", "a", -1), (1, "a", -1)})


@case
def the_sets_of_a_pipeline_keep_their_order_although_numbers_take_another_path():
    for i in range(RACES // 4):
        values = [random.choice(("", "text")) + str(n) for n in range(20)]
        clients[0]("SET", f"mixed:{i}", "x", "NX")  # for a while, the primaries now redirect numbers
        replies = clients[i % 3].pipeline([("SET", f"mixed:{i}", value) for value in values] + [("GET", f"mixed:{i}")])
        equal(plain(replies[-1]), values[-1])


finish()
