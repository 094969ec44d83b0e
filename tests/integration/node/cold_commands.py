#!/usr/bin/env python3
"""Every command of the table runs on stored rows under CLOCKWISE_STRICT_READS, which aborts a worker whose event loop
could wait for the disk. A node without that mode gives the expected replies."""
import os
import re
import time

from lib import PATIENCE_S, Cluster, Error, case, equal, eventually, finish

LATER = 4000000000
LONG = [letter * 1400 for letter in "xyz"]  # with these, a collection has rows of its own
MEMBERS = ["a", "b", "c", *LONG]
LIBRARY = """#!lua name=cold
redis.register_function{function_name='get', flags={'no-writes'},
                        callback=function(keys) return redis.call('GET', keys[1]) end}"""
GET_SCRIPT = "return redis.call('GET', KEYS[1])"

# In an example, @name or @name2 is a key of its own that these commands have filled.
KEYS = {
    "none": [],
    "number": [("SET", "@", 10)],
    "string": [("SET", "@", "text" * 2100, "EXAT", LATER)],
    "hash": [("HSET", "@", "a", 1, "b", 2, "c", 3, "d", "".join(LONG)), ("HEXPIREAT", "@", LATER, "FIELDS", 1, "b")],
    "set": [("SADD", "@", *MEMBERS)],
    "list": [("RPUSH", "@", *MEMBERS)],
    "zset": [("ZADD", "@", *(word for pair in enumerate(MEMBERS) for word in pair))],
    "geo": [("GEOADD", "@", *(word for i, member in enumerate(MEMBERS) for word in (i, i, member)))],
    "log": [("PFADD", "@", "a", "b"), ("PFDEBUG", "TODENSE", "@")],
    "stream": [*(("XADD", "@", i + 1, "f", member) for i, member in enumerate(MEMBERS[1:5])),
               ("XGROUP", "CREATE", "@", "g", 0), ("XREADGROUP", "GROUP", "g", "c", "COUNT", 3, "STREAMS", "@", ">")],
}

# Database 0 keeps such collections in pages.
MANY = ["a", "b", "c", *(f"m{i:03}" for i in range(600))]
PAGED_KEYS = {
    "hash": [("HSET", "@", *(word for i, member in enumerate(MANY) for word in (member, i)))],
    "set": [("SADD", "@", *MANY)],
    "zset": [("ZADD", "@", *(word for pair in enumerate(MANY) for word in pair))],
}

# A leading ~ ignores the order within the reply. With ?, the reply depends on the time, the node or chance, and only
# its structure counts. With !, only its type counts, or the prefix of its error.
DATA_EXAMPLES = f"""
~keys string:1*; ~scan 0 match string:1* count 100000; ?randomkey; dbsize
get @string; getdel @string; getex @string persist; getrange @string 4000 4100; getset @string v; strlen @string
mget @string @number @none @string2; mset @string v @number w; msetnx @none v @string w; substr @string 0 9
set @string v get; setex @string 9999 v; psetex @string 9999999 v; setnx @string v; setrange @string 4030 abcd
append @string v; decr @number; decrby @number 2; incr @number; incrby @number 2; incrbyfloat @number 0.5
delex @number ifeq 10; delifeq @number 10; lcs @string @number
bitcount @string; bitfield @string incrby u8 0 1 get u8 40000; bitfield_ro @string get u8 0 get u8 40000
bitop xor @none @string @string2; bitpos @string 1 5000; getbit @string 40001; setbit @string 40000 1
del @string @hash; unlink @zset; exists @string @none; touch @set; type @zset; persist @string
expire @string 9999; expireat @string {LATER + 1}; pexpire @string 9999999; pexpireat @string {LATER}001
expiretime @string; pexpiretime @string; ?ttl @string; ?pttl @string
copy @zset @none; copy @stream @none; rename @hash @string; renamenx @list @none
dump @string; dump @zset; ?dump @stream; restore @string 0 $dump replace; ?memory usage @hash
object encoding @set; !object freq @set; !object idletime @set; object refcount @set
hdel @hash a b; hexists @hash a; hget @hash d; ~hgetall @hash; hincrby @hash a 1; hincrbyfloat @hash a 0.5; ~hkeys @hash
hlen @hash; hmget @hash a d e; hmset @hash a 2 e 3; ?hrandfield @hash 2; ~hscan @hash 0; hset @hash a 2 e 3
hsetnx @hash a 2; hstrlen @hash d; ~hvals @hash; hgetdel @hash fields 2 a d; hgetex @hash persist fields 2 a b
hexpire @hash 9999 fields 2 a d; hexpireat @hash {LATER} fields 2 a d; hpexpire @hash 9999999 fields 2 a d
hpexpireat @hash 1 fields 2 a d; hexpiretime @hash fields 2 a b; hpexpiretime @hash fields 2 a b
?httl @hash fields 2 a b; ?hpttl @hash fields 2 a b; hpersist @hash fields 2 a b; hsetex @hash keepttl fields 2 a 1 b 1
sadd @set a d; scard @set; sismember @set a; ~smembers @set; smismember @set a d; smove @set @set2 a; srem @set a b
?spop @set 2; ?srandmember @set -3; ~sscan @set 0; ~sdiff @set @set2; sdiffstore @none @set @set2; ~sinter @set @set2
sintercard 2 @set @set2; sinterstore @none @set @set2; ~sunion @set @set2; sunionstore @none @set @set2
blmove @list @list2 left right 0; blmpop 0 2 @none @list left; blpop @none @list 0; brpop @list 0
brpoplpush @list @list2 0; lindex @list 4; linsert @list before c v; llen @list; lmove @list @list2 left right
lmpop 1 @list right count 2; lpop @list 2; lpos @list c; lpush @list v; lpushx @list v; lrange @list 0 -1
lrem @list 0 b; lset @list 3 v; ltrim @list 1 4; rpop @list; rpoplpush @list @list2; rpush @list v; rpushx @list v
sort @list alpha desc store @none; sort_ro @set by weight:* get # get value:*
bzmpop 0 1 @zset min; bzpopmax @zset 0; bzpopmin @zset 0; zadd @zset 9 a 1 d; zcard @zset; zcount @zset 1 3
zdiff 2 @zset @zset2; zdiffstore @none 2 @zset @set; zincrby @zset 3 a; zinter 2 @zset @set; zintercard 2 @zset @zset2
zinterstore @none 2 @zset @zset2; zlexcount @zset [b +; zmpop 1 @zset max count 2; zmscore @zset a c d; zpopmax @zset
zpopmin @zset 2; ?zrandmember @zset 2; zrange @zset 0 -1; zrangebylex @zset [b +; zrangebyscore @zset 1 4
zrangestore @none @zset 1 -1; zrank @zset c; zrem @zset a c; zremrangebylex @zset - [b; zremrangebyrank @zset 1 2
zremrangebyscore @zset 1 4; zrevrange @zset 0 -1; zrevrangebylex @zset + [b; zrevrangebyscore @zset 4 1
zrevrank @zset c; ~zscan @zset 0; zscore @zset c; zunion 2 @zset @set; zunionstore @none 2 @zset @zset2
geoadd @geo 7 7 a 8 8 d; geodist @geo a b; geohash @geo a b; geopos @geo a b; georadius @geo 0 0 900 km store @none
georadius_ro @geo 0 0 900 km; georadiusbymember @geo a 900 km; georadiusbymember_ro @geo a 900 km
geosearch @geo frommember a bybox 900 900 km; geosearchstore @none @geo frommember a byradius 900 km
pfadd @log c; pfcount @log @log2; pfdebug encoding @log; pfmerge @log @log2
xack @stream g 1 2; xadd @stream maxlen 2 9 f v; xautoclaim @stream g d 0 0; xclaim @stream g d 0 1 3; xdel @stream 1 3
xgroup create @stream h 0; xgroup createconsumer @stream g d; xgroup delconsumer @stream g c; xgroup destroy @stream g
xgroup setid @stream g 1; ?xinfo consumers @stream g; xinfo groups @stream; ?xinfo stream @stream full; xlen @stream
xpending @stream g; xrange @stream - +; xread streams @stream @stream2 1 2; xrevrange @stream + -; xsetid @stream 9
xreadgroup group g c streams @stream @stream2 > 0; xtrim @stream minid 4
eval $script 1 @string; eval_ro $script 1 @string; evalsha $sha 1 @string; evalsha_ro $sha 1 @string
fcall get 1 @string; fcall_ro get 1 @string; watch @string @none
?cw.get @string; ?cw.put @string v; ?cw.del @string; !cw.explain @string; ?cw.revision @string; !cw.changes 1 count 5
?cw.lease of @string
?cw.holder lock; ?cw.lease ttl $lease; cw.lease attach $lease @string; cw.lease renew $lease; ?cw.lock other $lease
cw.unlock lock $token; cw.lease revoke $lease; ?cw.lease grant 9999999; ?cw.copies 0
cw.database torn; cw.database clear-torn; ?cw.database info; cw.database set maxmemory 0; cw.import status
!cw.import advance 0 1 1 position; !cluster countkeysinslot 1; !cluster getkeysinslot 1 10
"""

# These read no key, or come last. All count as marked with !. Each HELP runs without an example.
OTHER_EXAMPLES = """
asking; auth nobody wrong; echo v; hello 2; ping; quit; readonly; readwrite; reset; select 1; wait 0 1; waitaof 0 0 1
discard; exec; multi; unwatch; info everything; lastsave; lolwut; monitor; role; shutdown abort; time; pfselftest
client caching yes; client getname; client getredir; client id; client info; client kill id 999999999; client list
client no-evict on; client no-touch on; client pause 0; client reply on; client setinfo lib-name v; client setname v
client tracking on; client trackinginfo; client unblock 999999999; client unpause
acl cat; acl setuser u; acl dryrun u get k; acl getuser u; acl deluser u; acl genpass; acl list; acl load; acl log
acl save; acl users; acl whoami; command count; command docs get; command getkeys get k; command getkeysandflags get k
command info get; command list; config get maxmemory; config resetstat; config rewrite; config set maxmemory 0
latency doctor; latency graph command; latency histogram get; latency history command; latency latest; latency reset
memory doctor; memory malloc-stats; memory purge; memory stats; slowlog get; slowlog len; slowlog reset
module list; module load none; module loadex none; module unload none
cw.import gate enter 1 1
cw.after none; cw.backup none; cw.restore none none; cw.cluster plan; cw.compact status; cw.help; cw.shard; cw.token
cluster addslots 1; cluster addslotsrange 1 2; cluster bumpepoch; cluster count-failure-reports none; cluster delslots 1
cluster delslotsrange 1 2; cluster failover; cluster flushslots; cluster forget none; cluster info; cluster keyslot k
cluster links; cluster meet 127.0.0.1 $port; cluster myid; cluster myshardid; cluster nodes; cluster replicas none
cluster replicate none; cluster reset; cluster saveconfig; cluster set-config-epoch 1; cluster setslot 1 stable
cluster shards; cluster slaves none; cluster slots
psubscribe c; publish c v; punsubscribe; spublish c v; ssubscribe c; subscribe c; sunsubscribe; unsubscribe
pubsub channels; pubsub numpat; pubsub numsub c; pubsub shardchannels; pubsub shardnumsub c
sentinel ckquorum none; sentinel config get none; sentinel failover none; sentinel flushconfig; sentinel masters
sentinel get-master-addr-by-name none; sentinel is-master-down-by-addr 127.0.0.1 $port 0 *; sentinel master none
sentinel monitor none 127.0.0.1 $port 1; sentinel myid; sentinel pending-scripts; sentinel remove none
sentinel replicas none; sentinel reset none; sentinel sentinels none; sentinel set none quorum 1; sentinel slaves none
function dump; function kill; function list; function stats; function load replace $library; function restore none
function delete cold; function flush; script debug no; script exists $sha; script kill; script load $script
script flush; flushdb; flushall
"""

DATABASES, SHARDED, SCRIPTED = range(5), (3, 4), (2, 4)


class Example:
    def __init__(self, number, text, fills=KEYS):
        self.text, self.mark = text, text[0] if text[0] in "~?!" else ""
        words = text.removeprefix(self.mark).split()
        self.words = [f"{word[1:]}:{number}" if word[0] == "@" else word for word in words]
        self.keys = {key: fills[word.strip("@2")] for word, key in zip(words, self.words) if word[0] == "@"}


def split(examples):
    return re.split("; |\n", examples.strip())


DATA = [Example(number, text) for number, text in enumerate(split(DATA_EXAMPLES))]
PAGED = [Example(f"paged{number}", text, KEYS | PAGED_KEYS) for number, text in enumerate(split(DATA_EXAMPLES))
         if re.search("@(hash|set|zset)", text)]
OTHERS = [Example(0, "!" + text) for text in split(OTHER_EXAMPLES)]


class Node:
    def __init__(self, mode):
        os.environ["CLOCKWISE_STRICT_READS"] = mode
        self.cluster = Cluster(nodes=1, workers=1, options=[
            "partitions=8", "databases=5", "request_timeout=100s", "allow_flush=yes", "segment_size=4mb",
            "flush_age=1s", "script_timeout=100s"])
        for db in DATABASES:
            self.cluster.retry(1, db, "DBSIZE")
        for db in SHARDED:
            self.cluster.shard(db, 2)
        self.cluster.retry(1, 1, "FUNCTION", "LOAD", "REPLACE", LIBRARY)
        self.values = [self.fill(db) for db in DATABASES]

    def connect(self, db):
        r = self.cluster.redis(1, timeout=PATIENCE_S)
        r("SELECT", db)
        return r

    def fill(self, db):
        """Returns the values of the words with a $."""
        self.cluster.retry(1, db, "MSET", "weight:a", 2, "value:a", 1)
        with self.connect(db) as r:
            replies = r.pipeline([[key if word == "@" else word for word in command] for example in DATA
                                  for key, commands in example.keys.items() for command in commands])
            equal([reply for reply in replies if isinstance(reply, Error) and db != 0], [])
            lease = r("CW.LEASE", "GRANT", 9999999) if db != 0 else 1
            return {"$lease": lease, "$token": r("CW.LOCK", "lock", lease) if db != 0 else 1, "$library": LIBRARY,
                    "$script": GET_SCRIPT, "$sha": r("SCRIPT", "LOAD", GET_SCRIPT), "$dump": r("DUMP", "value:a"),
                    "$port": self.cluster.port(1)}

    def run(self, db, example):
        words = [self.values[db].get(word, word) for word in example.words]
        if db in SCRIPTED:
            words = ["EVAL", "return redis.pcall(unpack(ARGV))", len(example.keys), *example.keys, *words]
        with self.connect(db) as r:
            reply = r.pipeline([words])[0]
            while words[0] == "scan" and reply[0] != b"0":  # a page may end early
                cursor, keys = r("scan", reply[0], *words[2:])
                reply = [cursor, reply[1] + keys]
            return reply

    def total(self, *names):
        with self.connect(0) as r:
            info = r.info("all")
        return sum(int(info[name]) for name in names)

    def await_flush(self):
        eventually("all rows are in the files", lambda: self.total(
            "write_buffer_bytes", "flushing_bytes", "group_log_unflushed_bytes", "group_flushing_bytes") == 0)


def comparable(reply, mark):
    if isinstance(reply, Error):
        return "-" + str(reply).split()[0]
    if isinstance(reply, list) and mark != "!":
        items = [comparable(item, mark) for item in reply]
        return sorted(items, key=repr) if mark == "~" else items
    return type(reply) if mark in ("?", "!") else reply


def compare(example):
    """Returns the replies by database."""
    replies = [plain.run(db, example) for db in DATABASES]
    for db, wanted in enumerate(replies):
        got = strict.run(db, example)
        assert comparable(got, example.mark) == comparable(wanted, example.mark), \
            f"{example.text} in database {db}: got {got!r:.200}, want {wanted!r:.200}"
    return replies


strict, plain = Node(os.environ.get("CLOCKWISE_STRICT_READS") or "1"), Node("")
TABLE = {name.decode() for name in plain.cluster.retry(1, 0, "COMMAND", "LIST")}
OTHERS += [Example(0, "!" + name.replace("|", " ")) for name in sorted(TABLE) if name.endswith("|help")]


@case
def every_command_of_the_table_has_an_example():
    covered = {"|".join(example.words[:count]) for example in DATA + OTHERS for count in (1, 2)}
    assert {"get", "xgroup|create"} < TABLE
    equal(sorted(TABLE - covered), [])


@case
def commands_on_stored_keys_reply_as_from_memory():
    strict.await_flush()
    before = strict.total("cold_fetches")
    for example in DATA:
        time.sleep(0.012)  # the fetched pages become cold again
        replies = compare(example)
        assert example.mark == "!" or not all(isinstance(reply, Error) for reply in replies), (example.text, replies)
    fetches = strict.total("cold_fetches") - before
    print(f"# {len(DATA)} examples, {fetches} fetches")
    assert fetches > 2 * len(DATA)


@case
def so_do_commands_on_the_paged_collections_of_database_0():
    examples = [example for example in PAGED if "not supported" not in str(plain.run(0, Example("none", example.text)))]
    for node in (strict, plain):
        with node.connect(0) as r:
            for key, commands in (item for example in examples for item in example.keys.items()):
                r.pipeline([[key if word == "@" else word for word in command] for command in commands])
    strict.await_flush()
    before = strict.total("cold_fetches")
    for example in examples:
        time.sleep(0.012)
        got, wanted = strict.run(0, example), plain.run(0, example)
        assert example.mark == "!" or not isinstance(got, Error), (example.text, got)
        equal(comparable(got, example.mark), comparable(wanted, example.mark), example.text)
    assert strict.total("cold_fetches") - before > 2 * len(examples) > 100


@case
def their_writes_leave_the_same_values():
    """SPOP and the times in DUMP's hashes and streams differ between the nodes."""
    reads = {"hash": ("HGETALL",), "stream": ("XRANGE", "-", "+")}
    commands = [(name, key, *rest) for example in DATA if not example.mark and example.words[0] != "copy"
                for key in example.keys for name, *rest in [reads.get(key.split(":")[0].rstrip("2"), ("DUMP",))]]
    for db in DATABASES[1:]:
        with strict.connect(db) as got, plain.connect(db) as wanted:
            for command, a, b in zip(commands, got.pipeline(commands), wanted.pipeline(commands)):
                assert comparable(a, "~") == comparable(b, "~"), (db, command)


@case
def the_other_commands_reply_alike():
    for example in OTHERS:
        replies = compare(example)
        assert "wrong number of arguments" not in str(replies[0])[:100], example.text


@case
def no_event_loop_has_waited_for_the_disk():
    log = strict.cluster.log(1)
    assert "CLOCKWISE_STRICT_READS is set" in log and "can wait for the disk" not in log


finish()
