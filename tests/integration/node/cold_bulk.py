#!/usr/bin/env python3
"""Scans, copies, ranges, expiry and handoff of data that is not in memory. Each needs thousands of pages, fetches them
in batches, and leaves the event loops nearly no page faults."""
import contextlib
import hashlib
import os
import random
import subprocess
import tempfile
import time

from lib import BUILD, Cluster, case, equal, eventually, finish
from lib_evict import evict_files
from lib_runs import padded

COUNT = 3000
KEYS = [b"key:%d" % i for i in range(COUNT)]
SHUFFLED = random.Random(1).sample(KEYS, COUNT)

tempfile.tempdir = "/var/tmp"  # on a disk: tmpfs has no page cache to drop
cluster = Cluster(nodes=2, workers=1, options=[
    "n=2", "r=2", "w=1", "partitions=8", "databases=4", "preload_total=0b", "request_timeout=60s", "script_timeout=60s",
    "election_timeout=2s", "repair_interval=1h", "change_retention=0", "write_buffer_total=32mb", "segment_size=4mb"])


def page(key):
    return padded(key, 3000)


def call(db, *words):
    return pipeline(db, [words])[0]


def pipeline(db, commands):
    with cluster.redis(1, timeout=120) as r:
        return r.pipeline([("SELECT", db), *commands])[1:]


def tool(k, *words):
    done = subprocess.run([os.path.join(BUILD, "clockwise"), "-p", str(cluster.port(k)), *words], capture_output=True,
                          text=True, timeout=300)
    equal(done.returncode, 0, done.stdout + done.stderr)


def info(k, name):
    with cluster.redis(k) as r:
        return int(r.info("all")[name])


def flush(nodes=(1, 2)):
    for k in nodes:
        tool(k, "compact", "--space-only")


def costs(nodes):
    faults = 0
    for pid in (cluster.children(k)["worker-0"] for k in nodes):
        with open(f"/proc/{pid}/task/{pid}/stat") as f:
            faults += int(f.read().rsplit(")", 1)[1].split()[9])
    return faults, sum(info(k, "cold_fetches") for k in nodes), sum(info(k, "cold_reads") for k in nodes)


@contextlib.contextmanager
def from_disk(nodes=(1, 2)):
    evict_files([pid for k in nodes for pid in cluster.children(k).values()], cluster.dir)
    before = costs(nodes)
    yield
    faults, fetches, reads = (new - old for new, old in zip(costs(nodes), before))
    print(f"# {reads} pages in {fetches} fetches, and {faults} faults")
    # A loop learns of an eviction only by its first faults.
    assert faults < COUNT / 5 and fetches < COUNT / 5, (faults, fetches)


def scan(db, *command, options=()):
    cursor, found, calls = 0, [], 0
    with cluster.redis(1, timeout=120) as r:
        r("SELECT", db)
        while cursor != b"0":
            cursor, more = r(*command, cursor, *options)
            found, calls = found + more, calls + 1
    return found, calls


@case
def a_scan_of_database_0_passes_many_tombstones_in_one_call():
    pipeline(0, [("SET", key, 1) for key in KEYS] + [("DEL", key) for key in KEYS[10:]])
    found, calls = scan(0, "SCAN")
    equal(sorted(found), KEYS[:10])
    assert calls < 20, calls


@case
def scans_of_database_0_return_each_key_once():
    for db in (0, 1):
        equal(set(pipeline(db, [("SET", key, page(key)) for key in KEYS])), {"OK"})
    pipeline(2, [("ZADD", "board", int(key[4:]), page(key)) for key in SHUFFLED])
    pipeline(2, [("HSET", "hash", key, page(key)) for key in SHUFFLED])
    flush()
    with from_disk():
        equal(call(0, "DBSIZE"), COUNT)
    with from_disk():
        equal(sorted(scan(0, "SCAN", options=("COUNT", 100))[0]), sorted(KEYS))
    for count in range(112, 122):  # steps that end at their limit of bytes
        equal(len(scan(0, "SCAN", options=("COUNT", count))[0]), COUNT)


def assert_keys_are_read_without_values():
    def evicted_reads():
        evict_files([pid for k in (1, 2) for pid in cluster.children(k).values()], cluster.dir)
        faults, _, reads = costs((1, 2))
        return (faults + reads) * os.sysconf("SC_PAGE_SIZE")

    before = evicted_reads()
    equal(sorted(call(1, "KEYS", "key:*")), sorted(KEYS))
    equal(sorted(scan(1, "SCAN", options=("MATCH", "key:*", "COUNT", 500))[0]), sorted(KEYS))
    equal(call(1, "EXISTS", *KEYS), COUNT)
    equal(pipeline(1, [(name, key) for key in KEYS for name in ("TYPE", "TTL", "STRLEN")]),
          ["string", -1, 3000] * COUNT)
    share = (evicted_reads() - before) / (COUNT * len(page(b"")))
    print(f"# the event loops have read {share:.2f} times the bytes of the values")
    assert share < 0.5, share
    script = "redis.call('TYPE', KEYS[1]) return redis.call('GET', KEYS[1])"
    assert call(1, "EVAL", script, 1, KEYS[0]) == page(KEYS[0])


@case
def commands_on_keys_read_no_values_in_a_linearizable_database():
    assert_keys_are_read_without_values()


@case
def a_range_fetches_its_members_together():
    with from_disk():
        assert call(2, "ZRANGE", "board", 100, 2099) == [page(key) for key in KEYS[100:2100]]
    with from_disk():
        assert call(2, "ZPOPMAX", "board", 1000)[::2] == [page(key) for key in KEYS[:-1001:-1]]


@case
def hmget_and_hscan_fetch_their_fields_together():
    with from_disk():
        assert call(2, "HMGET", "hash", *KEYS[:2000]) == [page(key) for key in KEYS[:2000]]
    with from_disk():
        equal(sorted(scan(2, "HSCAN", "hash", options=("COUNT", 200))[0][::2]), sorted(KEYS))


@case
def a_script_fetches_keys_and_fields_that_it_does_not_declare_together():
    def is_batched(db, read):
        """A machine that stalls for long makes a script too costly to repeat."""
        evict_files([pid for k in (1, 2) for pid in cluster.children(k).values()], cluster.dir)
        before = costs((1, 2))[1]
        script = f"local n = 0 for i = 0, 499 do n = n + #redis.call({read}, 'key:' .. i) end return n"
        equal(call(db, "EVAL", script, 0), 500 * 3000)
        return costs((1, 2))[1] - before < 150

    eventually("the keys are fetched together", lambda: is_batched(1, "'GET'"))
    eventually("the fields are fetched together", lambda: is_batched(2, "'HGET', 'hash'"))


@case
def predicted_replies_leave_no_trace():
    call(1, "FUNCTION", "LOAD", """#!lua name=cold
        local cache = {}
        redis.register_function('count', function(_, digests)
            for i = 0, 99 do
                local key = 'key:' .. i
                cache[key] = cache[key] or redis.call('GET', key) or ''
                local right = redis.sha1hex(cache[key]) == digests[i + 1]
                if not right then redis.log(redis.LOG_WARNING, 'a wrong reply') end
                redis.call('INCR', right and 'right' or 'wrong')
            end
        end)""")
    with from_disk():
        call(1, "FCALL", "count", 0, *(hashlib.sha1(page(key)).hexdigest() for key in KEYS[:100]))
    equal(call(1, "MGET", "right", "wrong"), [b"100", None])
    assert "a wrong reply" not in cluster.log(1) + cluster.log(2)


@case
def a_backup_reads_ahead_and_is_complete():
    with from_disk():
        tool(1, "backup", cluster.dir + "/backup")
    tool(1, "restore", "--replace", cluster.dir + "/backup")
    for db in (0, 1):
        assert pipeline(db, [("GET", key) for key in KEYS]) == [page(key) for key in KEYS]


@case
def expiry_fetches_its_keys_together():
    due = time.time() + 8
    pipeline(3, [("SET", key, page(key), "PXAT", int(due * 1000) + i // 10) for i, key in enumerate(KEYS)])
    flush()
    with from_disk():
        eventually("the keys are deleted", lambda: call(3, "DBSIZE") == 0 or time.sleep(0.2))


@case
def a_split_reads_ahead_and_is_complete():
    with from_disk():
        cluster.shard(1, 2)
    assert pipeline(1, [("GET", key) for key in KEYS]) == [page(key) for key in KEYS]


@case
def a_request_across_shards_fetches_its_keys_together():
    flush()
    with from_disk():
        assert call(1, "MGET", *KEYS) == [page(key) for key in KEYS]
    assert_keys_are_read_without_values()
    call(1, "RPUSH", "names", *SHUFFLED)
    with from_disk():
        assert call(1, "SORT", "names", "BY", "nosort", "GET", "*") == [page(key) for key in SHUFFLED]
    with from_disk():
        assert call(1, "SORT", "names", "BY", "*", "ALPHA") == sorted(KEYS, key=page)
    with from_disk():
        equal(call(1, "DEL", *KEYS), COUNT)
        equal(call(1, "EXISTS", *KEYS), 0)


@case
def a_page_of_a_linearizable_scan_passes_a_bounded_number_of_deleted_keys():
    keys = [b"%d" % i for i in range(20000)]
    call(3, "MSET", *(word for key in keys for word in (key, 1)))
    flush()
    # One transaction, so that no flush drops the deleted rows first.
    script = """local cursor, pages = '0', {}
        repeat cursor, pages[#pages + 1] = unpack(redis.call('SCAN', cursor)) until cursor == '0'
        return pages"""
    pages = pipeline(3, [("MULTI",), ("DEL", *keys[5:]), ("EVAL", script, 0), ("EXEC",)])[-1][1]
    equal(sorted(sum(pages, [])), keys[:5])
    assert 3 <= len(pages) <= 20, pages


@case
def handoff_fetches_its_objects_together():
    cluster.run("kill", 2)
    eventually("a write succeeds", lambda: call(0, "SET", "first", 1) == "OK")
    equal(set(pipeline(0, [("SET", b"hinted:" + key, page(key)) for key in KEYS])), {"OK"})
    flush([1])
    assert info(1, "hints_pending") >= COUNT, (info(1, "hints_pending"), info(1, "hints_overflowed"))
    with from_disk([1]):
        cluster.run("start", 2, "--no-wait")
        eventually("the hints are delivered", lambda: info(1, "hints_pending") == 0 or time.sleep(0.2))


@case
def info_shows_how_long_the_fetches_took():
    assert info(1, "cold_wait_us") >= info(1, "cold_fetches") > 0


finish()
