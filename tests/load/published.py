"""The published figures: which cases measure them, and where the pages show them."""
from typing import NamedTuple

RUNS = 3


class Case(NamedTuple):
    arguments: str  # of the program
    data: str  # its size
    seconds: int  # roughly, of one run
    needs: tuple[str, ...] = ()  # programs, or FIREWALL
    program: str = "scripts/bench"
    runs: int = RUNS


class Figure(NamedTuple):
    """A field of the one row in a case's results that has all the values of `where`."""
    case: str
    where: dict[str, str]
    field: str
    unit: float
    style: str


MEASURED, COUNTED, EXTRAPOLATED = "measured", "counted", "extrapolated"


def figure(case: str, row: str = "", field: str = "value", unit: float = 1, style: str = MEASURED,
           **where: str) -> Figure:
    return Figure(case, {"row": row, **where} if row else where, field, unit, style)


Table = list[list[str | Figure]]  # the first row has the headings

FIREWALL = "firewall"
VALKEY, ETCD = ("valkey-server",), ("etcd", "etcdctl")

# In the order of measuring, which is that of importance. The runs take the place of a benchmark's rounds.
CASES = {
    "sweep": Case("sweep --jobs 4", "up to 100,000 keys or elements", 180, (*VALKEY, "cc", "openssl", "node", "npm")),
    "latency": Case("latency --seconds 70 --rounds 1", "2 million values of 100 bytes", 270, VALKEY),
    "growth": Case("growth --row new --keys 10000000 --system db0 --system db1 --system kvrocks",
                   "10 million values of 100 bytes", 250, ("kvrocks",)),
    "memory": Case("growth --row new --keys 3000000 --system db0 --system db1 --system kvrocks "
                   "--option write_buffer_total=256mb", "3 million values of 100 bytes", 70, ("kvrocks",)),
    "values": Case("growth --row documents --row space --row large --system db0 --system db1 --system kvrocks",
                   "50 to 450 MB", 185, ("kvrocks",)),
    "cold": Case("cold --keys 200000 --seconds 2",
                 "200,000 values of 1,000 bytes", 180, ("kvrocks", "losetup", "mkfs.ext4")),
    "one-node": Case("peers --row valkey --keys 1000000 --seconds 2 --rounds 1",
                     "1 million values of 100 bytes", 40, VALKEY),
    "three-nodes": Case("peers --row three-nodes --keys 1000000 --seconds 2 --rounds 1",
                        "1 million values of 100 bytes", 55, (*VALKEY, "redis-cli")),
    "leaderboard": Case("mergeable --row leaderboard --rounds 1", "20,000 members", 15),
    "etcd": Case("linearizable --row etcd --keys 100000 --seconds 2 --rounds 1",
                 "100,000 values of 100 bytes", 30, (*ETCD, "redis-server", "redis-cli")),
    "failover": Case("linearizable --row failover --rounds 1",
                     "up to 100,000 values of 100 bytes", 30, (*ETCD, "redis-server", "redis-cli")),
    "second-core": Case("second-core --seconds 1.5 --rounds 1", "50,000 values of 32 bytes", 20),
    "many-cores": Case("many-cores --row quota --row bound-db0 --row bound-shards --row bound-leader --row idle "
                       "--seconds 2 --rounds 1", "up to 100,000 keys", 290, (*VALKEY, "cc", "perf")),
    "shards": Case("shards --row scaling --row syncs --row transfers --keys 100000 --seconds 1 --rounds 1",
                   "100,000 keys or pairs of keys", 25),
    "datacenters": Case("datacenters --row latency --row visibility --row pause --seconds 1 --rounds 1",
                        "10,000 keys; for the pause, up to 200,000", 50),
    "sick-node": Case("outage --row hung-disk --seconds 4",
                      "up to 1 million keys", 50, (*ETCD, "strace", "cc", FIREWALL)),
    "import": Case("move --row file --keys 400000", "400,000 keys", 25, ("redis-server", "redis-cli")),
    "rehearsal": Case("--size 2gb", "2 GB in each of two databases", 1200,
                      program="tests/rehearsal/rehearsal.py", runs=1),
}

GROWTH_HEADINGS = ["", "database 0", "database 1", "Kvrocks"]
SYSTEMS = ("db0", "db1")
FAMILIES = ("strings", "values", "keys", "scan", "hashes", "sets", "zsets", "transactions", "pubsub", "tls")
LINEARIZABLE_FAMILIES = ("lists", "streams", "bitmaps", "hyperloglog", "geo", "scripts", "blocking", "shards")
LOADS = [(test, depth) for test in ("SET", "GET") for depth in (1, 16)]
COLD_REQUESTS = {"reads": "Random `GET`s", "overwrites": "Random overwrites",
                 "skewed": "Half of each, with skewed keys"}
COLD_BULK = {"backup": "Backup", "refill": "Refill of a replica"}
COLD_LOADS = {**COLD_REQUESTS, "zrange": "`ZRANGE`", **COLD_BULK, "expiry": "Writes while cold keys expire"}
COLD_VALUES = (100, 1000)
REHEARSAL_STEPS = {
    "only the load": "Only the load", "stop node 1": "A node stops, and stays down", "start node 1": "It catches up",
    "kill node 3": "A node is killed, and stays down", "start node 3": "It recovers and catches up",
    "wipe and refill node 2": "A node refills an empty disk", "add node 4": "A fourth node joins",
    "split database 1": "Database 1 splits into two shards", "back up in full": "A full backup",
    "add a recovery point": "The next recovery point",
    "restore database 1 into a spare": "A restore of database 1 into a spare database"}


def sweep(family: str, systems: tuple[str, ...] = SYSTEMS) -> list[str | Figure]:
    return [figure("sweep", family, field, system=system) if system in systems else ""
            for system in SYSTEMS for field in ("mean", "worst")]


def latency(percentile: str, test: str, field: str = "value", unit: float = 1) -> list[Figure]:
    return [figure("latency", f"{percentile} of {test}, {system}, times Valkey", field, unit) for system in SYSTEMS]


def growth(row: str, field: str, unit: float = 1, case: str = "growth") -> list[Figure]:
    return [figure(case, row, field, unit, system=system) for system in ("db0", "db1", "kvrocks")]


def documents(field: str, unit: float = 1) -> list[Figure]:
    return [figure("values", "documents", field, unit, system=system) for system in ("db0", "db1", "kvrocks")]


def space(values: str) -> list[str | Figure]:
    return [*(figure("values", f"space of {values}, db{database}") for database in (0, 1)), ""]


def cold(row: str, field: str, unit: float = 1, style: str = MEASURED) -> list[Figure]:
    return [figure("cold", row, field, unit, style, system=system) for system in ("db0", "db1")]


def cold_with_peer(row: str, field: str, unit: float = 1) -> list[str | Figure]:
    has_peer = row in (*COLD_REQUESTS, "zrange") and field != "ratio"
    return [*cold(row, field, unit), figure("cold", row, field, unit, system="kvrocks") if has_peer else ""]


def cold_rates(row: str) -> Table:
    return [[f"{COLD_REQUESTS[row]}, from {source}, thousand/s", *cold_with_peer(row, field, 1000)]
            for source, field in (("memory", "memory_rate"), ("disk", "rate"))]


def rates(case: str, row: str, ratio: str = "value") -> list[Figure]:
    """Thousands of requests a second of Clockwise and of its peer, and their ratio."""
    return [figure(case, row, "ops", 1000), figure(case, row, "peer_ops", 1000), figure(case, row, ratio)]


def rate_headings(peer: str) -> list[str]:
    return ["Clockwise, thousand/s", f"{peer}, thousand/s", f"times {peer}"]


def summary(load: str, peer: str, ratio: Figure) -> list[str | Figure]:
    return [load, CASES[ratio.case].data, peer, ratio]


def sick(fault: str, ours: str, etcds: str) -> list[Figure]:
    return [*(figure("sick-node", f"{fault}, database {database}: {ours}") for database in (0, 1)),
            figure("sick-node", fault, etcds, system="etcd")]


# Parts that describe the measurement, and have no table here.
SETUP, COMMAND_LINES = "setup", "command lines"
PLOT_PAGE, PLOT_CASE = "docs/growth.svg", "growth"

# Each page's generated parts. A part stands between the lines <!-- figures: NAME --> and <!-- end of figures -->.
PAGES: dict[str, dict[str, Table | str]] = {
    "README.md": {
        "breadth": [
            ["times Valkey's; lower is better", *GROWTH_HEADINGS[1:3]],
            *([f"CPU time, all families of commands: {label}",
               *(figure("sweep", "all", field, system=system) for system in SYSTEMS)]
              for field, label in (("mean", "geometric mean"), ("worst", "the worst load"))),
            *([f"p99.9 of `{test}` at 8,000 requests/s, among 2 million keys", *latency("p99.9", test)]
              for test in ("SET", "GET"))],
        "summary": [
            ["load", "data", "compared with", "times its rate"],
            *(summary(f"Database 0, one node: `{test}`{', pipelined' if depth > 1 else ''}", "Valkey",
                      figure("one-node", f"{test} x{depth}, times Valkey")) for test, depth in LOADS),
            *(summary(f"Database 0, three nodes: `{test}`{', pipelined' if depth > 1 else ''}", "Valkey, two replicas",
                      figure("three-nodes", f"{test} x{depth}, times replicated Valkey")) for test, depth in LOADS),
            summary("Database 1, three nodes: `SET`", "etcd", figure("etcd", "SET, times etcd")),
            *(summary(f"Database 1, one node: {row} from a simulated disk, a tenth cached", "Kvrocks",
                      figure("cold", row, "ratio", system="db1")) for row in ("reads", "overwrites"))],
        "copies": [
            [f"three nodes on one machine, with {CASES['rehearsal'].data}", "MB of values per second"],
            *([label, figure("rehearsal", step, "data_rate", 1e6)]
              for label, step in (("A node refills an empty disk, under load", "wipe and refill node 2"),
                                  ("A restore into a new cluster", "restore into a new cluster")))],
        "setup": SETUP,
    },
    "docs/operations.md": {
        "sizing": [
            ["extrapolated from at most 400,000 keys", *GROWTH_HEADINGS[1:3]],
            *([f"A billion keys with values of {size:,} bytes: {label}, GB",
               *cold(f"memory {size}", field, style=EXTRAPOLATED)]
              for size in COLD_VALUES for label, field in (("data files", "files_gb"), ("memory", "total_gb"))),
            ["Hours to refill a terabyte of keys and values", *cold("refill", "hours_per_tb", style=EXTRAPOLATED)],
            ["Hours to back it up, with `--rate 0`", *cold("backup", "hours_per_tb", style=EXTRAPOLATED)]],
        "setup": SETUP,
    },
    "docs/performance.md": {
        "setup": SETUP,
        "sweep": [
            ["family", "database 0, mean", "worst", "database 1, mean", "worst"],
            *([f"`{family}`", *sweep(family)] for family in FAMILIES),
            *([f"`{family}`", *sweep(family, ("db1",))] for family in LINEARIZABLE_FAMILIES),
            ["All, with those not shown", *sweep("all")]],
        "latency": [
            ["ms", *GROWTH_HEADINGS[1:3], "Valkey"],
            *([f"`{test}`, {percentile}", *latency(percentile, test, "us", 1000),
               latency(percentile, test, "peer_us", 1000)[0]]
              for test in ("SET", "GET") for percentile in ("median", "p99", "p99.9"))],
        "growth": [
            [*GROWTH_HEADINGS],
            ["Thousand keys/s, the whole fill", *growth("new, all", "rate", 1000)],
            ["Thousand keys/s, fourth to tenth million", *growth("new, last 70%", "rate", 1000)],
            ["Slowest request among those, ms", *growth("new, last 70%", "max_us", 1000)],
            ["Bytes passed to write calls, including the log, per byte of keys and values",
             *growth("new, all", "write_calls_per_byte")],
            ["Bytes of data files, without the log, per byte of keys and values",
             *growth("new, all", "row_files_per_byte")],
            ["Peak memory besides the page cache, MiB", *growth("new, all", "memory_bytes", 1 << 20)],
            ["The same with 256 MiB of write buffers each, and 3 million keys",
             *growth("new, all", "memory_bytes", 1 << 20, "memory")]],
        "values": [
            [*GROWTH_HEADINGS],
            ["Thousand documents written/s", *documents("rate", 1000)],
            ["Thousand unpipelined `GET`s of flushed documents/s", *documents("get_rate", 1000)],
            ["Bytes of data files per byte of documents", *documents("flushed_per_byte")],
            ["The same after a compaction", *documents("compacted_per_byte")],
            ["Compacted, without the change stream: bytes per byte of documents", *space("documents")],
            *([f"The same for random values of {size:,} bytes", *space(f"{size:,} random bytes")]
              for size in (1000, 2100, 10_000, 1_000_000)),
            *([f"CPU time of a `{test}` of 100 KiB, µs",
               *(figure("values", f"CPU of {test} of 100 KiB, db1 times db0", f"db{n}_us") for n in (0, 1)), ""]
              for test in ("SET", "GET"))],
        "cold": [
            [*GROWTH_HEADINGS],
            *(line for row, label in COLD_REQUESTS.items()
              for line in (*cold_rates(row), [f"{label}, from disk, times Kvrocks", *cold_with_peer(row, "ratio")])),
            ["Disk reads for a `ZRANGE` of 2,000 members", *cold_with_peer("zrange", "reads_each")],
            *([f"{label}, {unit}", *cold_with_peer(row, field)] for row, label in COLD_BULK.items()
              for unit, field in (("MB/s", "rate"), ("times its rate from memory", "ratio"))),
            ["Writes while cold keys expire, times their usual rate", *cold_with_peer("expiry", "ratio")],
            ["Expired keys removed meanwhile, thousand/s", *cold_with_peer("expiry", "expiry_rate", 1000)]],
        "cold-latency": [
            ["p99 of a cached `GET` beside this load, ms", *GROWTH_HEADINGS[1:]],
            ["None", *cold_with_peer("reads", "idle_p99_us", 1000)],
            *([label, *cold_with_peer(row, "p99_us", 1000)] for row, label in COLD_LOADS.items())],
        "database-0": [
            ["load", *rate_headings("Valkey")],
            *([f"One node, `{test}` x{depth}", *rates("one-node", f"{test} x{depth}, times Valkey")]
              for test, depth in LOADS),
            *([f"Three nodes, `{test}` x{depth}", *rates("three-nodes", f"{test} x{depth}, times replicated Valkey")]
              for test, depth in LOADS)],
        "leaderboard": [
            ["load", "times the rate of database 1"],
            ["`ZINCRBY` x1", figure("leaderboard", "ZINCRBY among 20,000, times database 1")]],
        "etcd": [
            ["load", *rate_headings("etcd")],
            ["`SET` x1", *rates("etcd", "SET, times etcd")],
            ["`GET` x1", *rates("etcd", "GET, times etcd's linearizable reads")]],
        "failover": [
            ["fault", "Clockwise, ms", "etcd, ms"],
            *([f"The leader is {fault}", figure("failover", f"pause, leader {fault}"),
               figure("failover", f"etcd's pause, leader {fault}")] for fault in ("killed", "frozen"))],
        "second-core": [
            ["load", "rate of two workers, times that of one"],
            *([f"`{test}` in database {database}",
               figure("second-core", f"{test} in database {database}, two workers times one")]
              for database in (0, 1) for test in ("GET", "SET"))],
        "shards": [
            ["figure", "times unsharded"],
            ["Rate of scripts that loop 14,000 times, from 16 clients: two shards on two workers",
             figure("shards", "scripts of 14,000 loops, two shards times one")],
            ["Rate of scripts that change a key in each of two shards, on three nodes",
             figure("shards", "transfers across two shards")],
            *([f"CPU time of a `SET`: {count} shards on one worker",
               figure("shards", f"CPU time per SET, {count} shards on one worker", "ratio")] for count in (4, 32))],
        "bounds": [
            ["load", "bound by CPU time", "16 Valkeys", "bound by system calls", "16 Valkeys"],
            *([f"{label}: `{test}` x{depth}",
               *(figure("many-cores", f"bound by {work}, {test} x{depth}, {load}", field)
                 for work in ("CPU time", "system calls") for field in ("value", "valkeys"))]
              for label, load, depth in (("Database 0", "database 0", 16), ("16 shards", "sharded", 16),
                                         ("One unsharded database", "unsharded", 1)) for test in ("GET", "SET"))],
        "many-workers": [
            ["figure", "result"],
            *([f"Rate of `SET` under the quota with 32 workers, times that with one: {label}",
               figure("many-cores", f"SET under a sync quota, {load}")]
              for label, load in (("database 0", "database 0"), ("32 shards", "sharded"))),
            ["Private memory of an idle worker, MiB", figure("many-cores", "private memory of an idle worker")],
            ["CPU time of an idle node with 64 workers, % of a core", figure("many-cores", "CPU of an idle node")]],
        "datacenters": [
            ["figure", "result"],
            *([f"Median latency of `{test}` in database 0, {words}, times that with one data centre",
               figure("datacenters", f"median of {test}, {state}, times alone")]
              for state, words in (("connected", "connected"), ("cut", "cut off")) for test in ("SET", "GET", "INCR")),
            ["Median time until a write is visible in the other data centre, ms",
             figure("datacenters", "median until a write is visible remotely")],
            ["Pause of a database with `--survive datacenter` when its home is lost, s",
             figure("datacenters", "pause when the home is lost")]],
        "sick-node": [
            ["", "database 0", "database 1", "etcd"],
            ["Recovery time, s", *sick("hung-disk", "usual speed after", "seconds")],
            ["Rate afterwards, times that with the node killed", *sick("hung-disk", "rate, times killed", "ratio")]],
        "import": [
            ["keys", "from an RDB file, thousand/s", "by scanning a server, thousand/s"],
            *([kind.capitalize(), *(figure("import", field=field, unit=1000, test=f"file of {kind}")
                                    for field in ("ops", "base_ops"))] for kind in ("strings", "hashes"))],
        "rehearsal": [
            [f"step, with {CASES['rehearsal'].data}", "seconds", "MB between nodes",
             "slowest request, ms", "failed attempts"],
            *([label, figure("rehearsal", step, "seconds"), figure("rehearsal", step, "sent_bytes", 1e6),
               figure("rehearsal", step, "slowest_s", 0.001),
               figure("rehearsal", step, "failed_attempts", style=COUNTED)] for step, label in REHEARSAL_STEPS.items()),
            ["A restore of both into a new cluster, without load",
             figure("rehearsal", "restore into a new cluster", "seconds"), "", "", ""]],
        "command-lines": COMMAND_LINES,
    },
    "tests/load/README.md": {
        "setup": SETUP,
        "costs": [
            ["case", "figure", "result"],
            *(["`growth`", f"CPU time per new key in {name}, µs", cost]
              for name, cost in zip(GROWTH_HEADINGS[1:], growth("new, all", "cpu_us"))),
            *(["`shards`", f"Syncs per `SET` with {count} on one worker",
               figure("shards", f"CPU time per SET, {count} on one worker", "syncs")]
              for count in ("1 shard", "4 shards", "32 shards")),
            ["`import`", "Peak memory of the tool for a file of strings, MiB",
             figure("import", field="memory", unit=1 << 20, test="file memory")]],
        "cold": [
            ["the case `cold`", *GROWTH_HEADINGS[1:]],
            *([f"{label}: {words}", *cold_with_peer(row, field, unit)]
              for words, field, unit, loads in (("% of the files cached", "cached_share", 0.01, COLD_LOADS),
                                                ("p99 of a cached `GET`, times idle", "p99_ratio", 1, COLD_LOADS),
                                                ("disk reads per request", "reads_each", 1, COLD_REQUESTS),
                                                ("CPU time per request, µs", "cpu_us", 1, COLD_REQUESTS))
              for row, label in loads.items()),
            *([f"Filters, indexes and trees with values of {size:,} bytes, bytes per key",
               *cold_with_peer(f"memory {size}", "index_gb")] for size in COLD_VALUES),
            ["Memory of the processes, MiB", *cold_with_peer("memory 1000", "process_bytes", 1 << 20)]],
    },
}


def figures_of(case: str) -> list[Figure]:
    tables = [part for parts in PAGES.values() for part in parts.values() if isinstance(part, list)]
    return [cell for table in tables for row in table for cell in row if isinstance(cell, Figure) and cell.case == case]
