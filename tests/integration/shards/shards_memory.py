#!/usr/bin/env python3
"""Requests across shards wait for memory, and stay within the bound of docs/operations.md. Listings load no values."""
import fnmatch
from concurrent.futures import ThreadPoolExecutor, wait

from lib import SANITIZED, Cluster, case, equal, eventually, finish
from lib_shards import connect, keys, shard

SHARDS, BUFFER_MIB, INPUT_MIB, OUTPUT_MIB = 4, 8, 16, 64
BOUND_MIB = 2 * BUFFER_MIB + INPUT_MIB + OUTPUT_MIB + 32 * 2 + 12 * SHARDS
PAGE, PAGES = b"p" * 100_000, [f"page:{i}" for i in range(30)]
ROW, ROWS = b"r" * 4000, [f"row:{i}" for i in range(6000)]  # such a value is in its key's head row
cluster = Cluster(1, 2, ["partitions=8", "databases=3", "request_timeout=30s", "segment_size=4mb", "allow_flush=yes",
                         "request_memory=16mb", f"write_buffer_total={BUFFER_MIB}mb", f"total_input={INPUT_MIB}mb",
                         f"total_output={OUTPUT_MIB}mb"])
shard(cluster, 1, SHARDS)
processes = [cluster.supervisor(1), *cluster.children(1).values()]
r = connect(cluster, 1)
r.pipeline([("SET", key, PAGE) for key in PAGES] + [("SET", key, ROW) for key in ROWS])


def memory_mib():
    kib = 0
    for pid in processes:
        with open(f"/proc/{pid}/status") as f:
            kib += sum(int(line.split()[1]) for line in f if line.startswith("RssAnon:"))
    return kib >> 10


def together(clients, commands, wanted):
    """Client i sends the pipeline commands(i), whose last reply must be `wanted`."""
    def send(i):
        with connect(cluster, 1, worker=0) as client:
            reply = client.pipeline(commands(i))[-1]
            assert reply == wanted, repr(reply)[:200]

    r("MEMORY", "PURGE")
    peak = before = memory_mib()
    with ThreadPoolExecutor(clients) as pool:
        sent = [pool.submit(send, i) for i in range(clients)]
        while wait(sent, timeout=0.005).not_done:
            peak = max(peak, memory_mib())
        for each in sent:
            each.result()
    print(f"# from {before} to {peak} MiB, bound {BOUND_MIB} MiB")
    assert peak <= BOUND_MIB or SANITIZED


def scan(*options):
    cursor, pages = 0, []
    while not pages or int(cursor) != 0:
        cursor, names = r("SCAN", cursor, *options)
        pages.append(names)
    return pages


@case
def reads_of_large_values_take_turns():
    together(60, lambda i: [("MGET", *PAGES)], [PAGE] * len(PAGES))


@case
def transactions_over_many_heads_take_turns():
    together(150, lambda i: [("MULTI",), *(("STRLEN", key) for key in ROWS[:400]), ("EXEC",)], [len(ROW)] * 400)


@case
def set_operations_take_turns():
    sets = keys("set")
    for key in sets:
        r("SADD", key, *(b"%2000d" % i for i in range(300)))
    together(60, lambda i: [("SINTERCARD", len(sets), *sets)], 300)


@case
def writes_take_turns():
    together(150, lambda i: [("MSET", *(word for key in keys(f"w{i}") for word in (key, PAGE[:60_000])))], "OK")


@case
def scripts_take_turns_and_each_takes_effect_once():
    script = """redis.call('INCR', KEYS[1])
                local kept = {}
                for i = 1, 200 do kept[i] = redis.call('GET', KEYS[2 + i % 30]) .. i end
                return #kept"""
    together(20, lambda i: [("EVAL", script, 1 + len(PAGES), "runs", *PAGES)], 200)
    equal(r("GET", "runs"), b"20")


@case
def interpreters_count_although_their_scripts_read_little():
    script = """local kept = {}
                for i = 1, 200 do kept[i] = i .. ARGV[1] end
                for i = 1, 20 do redis.call('GET', 'undeclared:' .. i) end
                return #kept"""
    together(20, lambda i: [("EVAL_RO", script, SHARDS, *keys("none"), PAGE)], 200)


@case
def replies_of_replicas_do_not_pile_up_between_workers():
    value, names = PAGE * 9, keys("large")
    r.pipeline([("SET", key, value) for key in names])
    equal(r("CONFIG", "SET", "max-staleness", "1h"), "OK")
    with connect(cluster, 1) as reader:
        reader("READONLY")
        eventually("replicas serve", lambda: reader("GET", names[0]) and b"follower_reads:0" not in r("INFO", "stats"))
    together(400, lambda i: [("READONLY",), *[("GET", names[i % SHARDS])] * 2], value)


# The values of ROWS exceed request_memory, so a command that loaded them would fail.

@case
def listings_load_no_values():
    wanted = sorted(key.encode() for key in fnmatch.filter(ROWS, "row:1?"))
    equal(sorted(r("KEYS", "row:1?")), wanted)
    equal(sorted(sum(scan("MATCH", "row:1?", "COUNT", 10**6), [])), wanted)
    equal(sorted(r.pipeline([("MULTI",), ("KEYS", "row:1?"), ("EXEC",)])[-1][0]), wanted)
    equal(r("EVAL", """local cursor, found = '0', 0
                       repeat
                           local page = redis.call('SCAN', cursor, 'MATCH', 'row:*', 'COUNT', 200)
                           cursor, found = page[1], found + #page[2]
                       until cursor == '0'
                       return found""", 0), len(ROWS))


@case
def scan_keeps_its_count_and_its_filters():
    pages = scan("COUNT", 100)
    equal({len(names) for names in pages[:-1]}, {100})
    equal(sum(pages, []), r("KEYS", "*"))
    equal(sum(map(len, pages)), r("DBSIZE"))
    equal(sorted(sum(scan("TYPE", "SET", "COUNT", 500), [])), sorted(key.encode() for key in keys("set")))
    equal(r("KEYS", ""), [])


@case
def a_listing_sees_the_writes_of_its_transaction():
    replies = r.pipeline([("MULTI",), ("DEL", "page:1", "page:2"), ("RPUSH", "page:2", 1), ("SET", "page:x", 1),
                          ("KEYS", "page:[123x]"), ("SCAN", 0, "TYPE", "list", "COUNT", 10**6), ("EXEC",)])[-1]
    equal(sorted(replies[-2]), [b"page:2", b"page:3", b"page:x"])
    equal(replies[-1], [b"0", [b"page:2"]])
    equal(r("EVAL", """local deleted = 0
                       for _, key in ipairs(redis.call('KEYS', 'w*')) do deleted = deleted + redis.call('DEL', key) end
                       return {deleted, #redis.call('KEYS', 'w*')}""", 0), [600, 0])


@case
def counting_and_deleting_keys_loads_no_values():
    r("HSET", "hash", "field", 1)
    equal([r(name, "hash", *ROWS) for name in ("EXISTS", "TOUCH")], [len(ROWS) + 1] * 2)
    equal(r.pipeline([("MULTI",), ("EXISTS", *ROWS[:9]), ("PING",), ("GET", ROWS[0]), ("EXEC",)])[-1], [9, "PONG", ROW])
    equal([r(name, "hash", *ROWS) for name in ("DEL", "UNLINK")], [len(ROWS) + 1, 0])
    equal(r.pipeline([("MULTI",), ("FLUSHDB",), ("SET", "only", 1), ("KEYS", "*"), ("EXEC",)])[-1][-1], [b"only"])


finish()
