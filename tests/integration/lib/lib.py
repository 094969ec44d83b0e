"""What the integration tests share: a cluster on free ports in a temporary directory, a small RESP
client, and the lines that scripts/test counts. Nothing here asserts on wall-clock time."""
import atexit
import contextlib
import json
import os
import random
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
import traceback

ROOT = os.path.normpath(os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "..", ".."))
BUILD = os.environ.get("CLOCKWISE_BUILD", os.path.join(ROOT, "build"))
SANITIZED = re.search("address|thread", os.path.basename(os.path.normpath(BUILD))) is not None
PROTOCOL_GUARD = "99999"  # the folder in vnodes/ that is no vnode: store/fs/protocol_file.h
PATIENCE_S = 360 if SANITIZED else 120
RECOVERY_S = 30  # a fault explains failed requests for so long
PATIENT = "cluster.request_timeout=10s"  # a machine that is busy with other tests may stand still for seconds
TRANSIENT = ("CLUSTERDOWN", "UNKNOWN", "TIMEOUT", "NOQUORUM", "BUSY", "TRYAGAIN")
# These errors need no other evidence of their cause.
NAMES_ITS_CAUSE = re.compile("has just been sharded|shards has just changed|after a forced recovery|is joining|"
                             "is not bootstrapped yet|does not know the version of every member yet")

# A test may freeze a process for longer than the default, and expects to find it again.
SLOW_WATCHDOG = "node.watchdog_timeout=60s"
# Scripts lengthen these for a busy machine, or shorten them to save time. make test-defaults undoes both.
TIMEOUTS = ("request_timeout", "watchdog_timeout", "quorum_patience", "election_timeout", "suspicion_timeout",
            "probe_timeout", "probe_interval")
_failed = 0
_reporting = threading.Lock()
_background = []  # threads of background_case()
_clusters = []  # those that have been started and not destroyed
LOG_LINES = 15
LINE_CHARS = 300
REPLICA_OFFSET = 256  # of the default replica_port, above the front port

# ASan would refuse to start after a library that a test preloads.
os.environ["ASAN_OPTIONS"] = os.environ.get("ASAN_OPTIONS", "") + ":verify_asan_link_order=0"


class Essential(str):
    """An option that sets one of the TIMEOUTS because the test's own faults need it. It always applies."""


def effective(option):
    """The option "key=value" as this run applies it."""
    key = option.split("=")[0]
    name = key.split(".")[-1]
    if "TEST_DEFAULT_TIMEOUTS" not in os.environ or name not in TIMEOUTS or isinstance(option, Essential):
        return option
    with open(os.path.join(ROOT, "conf", "conf.def")) as f:
        return key + "=" + re.search(rf', {name}, DURATION, "(\w+)"', f.read())[1]


class Error(Exception):
    """An error reply."""


class NoAnswer(AssertionError):
    """A tool could not query a node, for example because one of its processes is restarting."""


def case(function):
    """Run a test now; print its line. The name is the function's, as a sentence."""
    global _failed
    name = function.__name__.replace("_", " ")
    try:
        function()
    except Exception as error:  # every failure becomes a line
        lines = [f.lineno for f in traceback.extract_tb(error.__traceback__)
                 if os.path.basename(f.filename) == os.path.basename(sys.argv[0])]
        where = f"line {lines[-1]}" if lines else "no line of this file"
        with _reporting:
            _failed += 1
            say(f"not ok {name}: {type(error).__name__}: {error} ({where})")
            last_words()
    else:
        say(f"ok {name}")
    return function


def say(line):
    """Print a line with one write, so that cases in other threads cannot split it."""
    print(line + "\n", end="", flush=True)


def background_case(function):
    """A case that mostly waits and shares nothing with the others. It runs beside the cases that follow it."""
    _background.append(threading.Thread(target=case, args=(function,), daemon=True))
    _background[-1].start()
    return function


def last_words():
    """What the nodes of all clusters have said last, for whoever reads of a failure."""
    for cluster in list(_clusters):
        for k in range(1, (cluster.added if cluster.wan else cluster.count) + 1):
            try:
                lines = cluster.log(k).splitlines()[-LOG_LINES:]
            except OSError:
                lines = ["has no log"]
            for line in lines:
                say(f"# node {k}: {line[:LINE_CHARS]}")


def outside(kind, error, trace):
    """A failure that is in no case, such as a cluster that does not start, is reported like one in a case."""
    line = trace.tb_lineno
    print(f"not ok {os.path.basename(sys.argv[0])}, line {line}: {kind.__name__}: {error}", flush=True)
    last_words()


sys.excepthook = outside
signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # so that clusters are removed then as well


def skip(name, reason):
    print(f"skip {name}: {reason}", flush=True)


# What no process may come to by itself, whatever is done to it: a supervisor replaces it, and nobody would notice.
CRASH = re.compile(r"^.*(?:died of signal (?:4|6|8|11)\b|runtime error: |AddressSanitizer).*$", re.M)


def finish():
    """The end of a script. The logs of all clusters that are still there are looked at."""
    global _failed
    for thread in _background:
        thread.join()
    for cluster in _clusters:
        for k in range(1, (cluster.added if cluster.wan else cluster.count) + 1):
            with contextlib.suppress(OSError):
                start, end = cluster.judged.get(k, (0, 0))
                log = cluster.log(k)
                crash = CRASH.search(log[:start] + log[end:])
                if crash:
                    _failed += 1
                    print(f"not ok no process crashes: node {k}: {crash.group()[:LINE_CHARS]}", flush=True)
    sys.exit(1 if _failed else 0)


def eventually(what, condition, seconds=PATIENCE_S):
    """Wait until condition() is true; the result. Patience is generous: it decides only failures.
    NoAnswer counts as false. The pauses grow, because many conditions start programs, which take the nodes' CPU."""
    started = time.monotonic()
    while True:
        reason = ""
        try:
            if result := condition():
                return result
        except NoAnswer as error:
            reason = f" ({error})"
        waited = time.monotonic() - started
        if waited > seconds:
            raise AssertionError(f"never happened: {what}{reason}")
        time.sleep(min(0.005 + waited / 5, 0.2))


def despite_deletions(read):
    """The result of read(), which lists and then uses the files or threads of a running process. If one of them
    vanishes, read() starts again: skipping it would miss a renamed file. Path.rglob() alone can fail that way too."""
    def attempt():
        try:
            return [read()]
        except (FileNotFoundError, ProcessLookupError, shutil.Error) as error:
            raise NoAnswer(error) from error
    return eventually("all listed files are read", attempt)[0]


def equal(got, want, what=""):
    if got != want:
        raise AssertionError(f"{what} got {got!r}, want {want!r}")


def ports_free(base, nodes):
    """Could nodes listen there now? Connections that have ended do not hinder them, so nor do they here."""
    for k in range(1, nodes + 1):
        for offset in (-1, 0, 1, 2, 3, 4, REPLICA_OFFSET, 9999, 10000, 10001, 10002, 10003, 10004):
            for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
                with socket.socket(socket.AF_INET, kind) as s:
                    if kind == socket.SOCK_STREAM:
                        s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                    try:
                        s.bind(("127.0.0.1", base + 100 * k + offset))
                    except OSError:
                        return False
    return True


_reserved = []  # sockets whose abstract names say that ports are taken


def reserve(base, nodes):
    """Take the ports of some nodes for as long as this process lives: tests run beside each other.
    An abstract socket's name goes away with its process; a lock file would stay."""
    taken = []
    for port in (base + 100 * k + ten for k in range(1, nodes + 1) for ten in (0, 10, REPLICA_OFFSET // 10 * 10)):
        s = socket.socket(socket.AF_UNIX)
        taken.append(s)
        try:
            s.bind(f"\0clockwise-ports-{port}")
        except OSError:
            for s in taken:
                s.close()
            return False
    _reserved.extend(taken)
    return True


def free_base(nodes):
    """Where the ports of some nodes begin, as scripts/cluster counts them. A node may use its front port - 1 to + 18,
    and its replica port."""
    for _ in range(1000):
        # Peers' ports are 10000 above: nobody's clients' ports may lie among them.
        base = random.randrange(10000, 20000 - 100 * (nodes + 1) - REPLICA_OFFSET, 10)
        if reserve(base, nodes) and ports_free(base, nodes):
            return base
    raise AssertionError(f"no free ports for {nodes} nodes between 10000 and 20000")


def free_port():
    """A port that is reserved for this process. Nothing listens on it."""
    return free_base(1) + 100


starting = {}  # {front port: is that node still starting?}, for nodes that a test has started without waiting


def connect_once_started(host, port, timeout):
    """A member refuses connections until it can serve."""
    deadline = time.monotonic() + (timeout or PATIENCE_S)
    while True:
        may_open = port in starting and starting[port]() and time.monotonic() < deadline
        try:
            return socket.create_connection((host, port), timeout=timeout)
        except ConnectionRefusedError:
            if not may_open:
                raise
            time.sleep(0.02)


class Redis:
    """One connection. Strings come back as bytes, maps as dicts, errors are raised."""

    password = None  # if set, every new connection logs in as the default user

    def __init__(self, port, timeout=60, host="127.0.0.1"):
        self.sock = connect_once_started(host, port, timeout)
        self.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.file = self.sock.makefile("rb")
        if self.password:
            self("AUTH", self.password)

    def close(self):
        self.file.close()
        self.sock.close()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    @staticmethod
    def encode(words):
        out = [b"*%d\r\n" % len(words)]
        for word in words:
            if not isinstance(word, bytes):
                word = str(word).encode()
            out.append(b"$%d\r\n%s\r\n" % (len(word), word))
        return b"".join(out)

    def send(self, *words):
        self.sock.sendall(self.encode(words))

    def read(self):
        line = self.file.readline()
        if not line.endswith(b"\r\n"):
            raise ConnectionError("closed")
        kind, rest = line[:1], line[1:-2]
        if kind == b"+":
            return rest.decode()
        if kind == b"-":
            raise Error(rest.decode(errors="replace"))
        if kind == b":":
            return int(rest)
        if kind == b"_":
            return None
        if kind == b"#":
            return rest == b"t"
        if kind == b",":
            return float(rest)
        if kind in b"$=":
            if rest == b"-1":
                return None
            data = self.file.read(int(rest) + 2)
            if len(data) != int(rest) + 2:
                raise ConnectionError("closed")
            return data[:-2]
        if kind in b"*~>":
            return None if rest == b"-1" else [self.read_inner() for _ in range(int(rest))]
        if kind == b"%":
            return {self.read_inner(): self.read_inner() for _ in range(int(rest))}
        raise AssertionError(f"not RESP: {line!r}")

    def read_inner(self):
        try:
            return self.read()
        except Error as error:
            return error

    def __call__(self, *words):
        self.send(*words)
        return self.read()

    def info(self, section):
        """What INFO tells, as text by name."""
        lines = self("INFO", section).decode().splitlines()
        return dict(line.split(":", 1) for line in lines if ":" in line)

    def pipeline(self, commands, window=500):
        """Replies to many commands; an error reply stands in its place as an Error."""
        replies = []
        for at in range(0, len(commands), window):
            part = commands[at:at + window]
            self.sock.sendall(b"".join(self.encode(c) for c in part))
            replies += [self.read_inner() for _ in part]
        return replies


class Cluster:
    """A cluster through scripts/cluster; stopped and removed at exit."""

    def __init__(self, nodes=3, workers=2, options=(), spare=0, datacenters=0, delay="0"):
        """spare: ports for so many nodes more are kept free, for `add` and add_datacenter().
        datacenters: the nodes are divided among dc1, dc2, ..., with the round trip `delay`, such as "80ms"."""
        self.wan = ["--datacenters", datacenters, "--delay", delay] if datacenters else []  # words for `up`
        self.base = free_base(nodes + spare)
        self.capacity = nodes + spare
        self.dir = tempfile.mkdtemp(prefix="cw-")
        self.count = nodes
        self.added = nodes  # the highest number of a node
        self.judged = {}  # {node: (start, end)}: the part of its log whose crashes a test has judged itself
        self.known_faults, self.recovery_ends = set(), 0
        _clusters.append(self)
        atexit.register(self.destroy)
        self.up(nodes, workers, options)

    def up(self, nodes, workers, options=()):
        self.workers = workers
        words = ["up", "-n", nodes, "-w", workers, "-b", self.base, *self.wan]
        for option in (PATIENT, SLOW_WATCHDOG, *options):
            words += ["-o", effective(option)]
        self.run(*words)
        self.await_connected(nodes)
        # That counter also counts a worker's start and its first links.
        self.known_faults |= {fault for fault in self.faults() if "out_of_touch" in fault}

    def run(self, verb, *words):
        """scripts/cluster VERB WORDS. It returns when the workers of a new node serve. This also waits for the
        node's other processes, unless the node exits."""
        nodes = [] if "--no-start" in words else {
            "up": range(1, self.count + 1), "start": words[:1], "add": [self.added + 1]}.get(verb, [])
        starts = {k: self.starts(k) for k in nodes}
        # -S halves the time that Python needs to start.
        command = [sys.executable, "-S", os.path.join(ROOT, "scripts", "cluster"), verb, "-d", self.dir,
                   *map(str, words)]
        done = subprocess.run(command, capture_output=True, text=True, timeout=180)
        if done.returncode != 0:
            raise AssertionError(f"cluster {verb}: {done.stdout}{done.stderr}".rstrip())
        self.added += verb == "add"
        for k, before in starts.items():
            def is_starting(k=k, before=before):
                return self.starts(k) <= before and alive(self.supervisor(k))
            if "--no-wait" in words:
                starting[self.port(int(k))] = is_starting
            else:
                eventually(f"node {k} is up", lambda: not is_starting())
        return done.stdout

    def starts(self, k):
        """How often all processes of the node have come up."""
        try:
            return self.log(k).count(" is up on ")
        except FileNotFoundError:
            return 0

    def await_connected(self, nodes=None, datacenters=()):
        """Wait until all permanent links are up and no member is suspected. A node serves before that, with hints.
        `datacenters` limits that to the named ones."""
        rings = [ring for name, ring in self.datacenters().items() if name in datacenters or not datacenters]
        rings = rings or [range(1, (nodes or self.count) + 1)]
        names = {f"node{k}" for ring in rings for k in ring}

        def connected(k, ring):
            dump = self.dump(k, "ring", *(f"worker-{i}" for i in range(self.workers)))
            local, remote = (sum(worker["counters"].get(name, 0) for worker in dump["workers"])
                             for name in ("peer_links_ready", "peer_remote_links_ready"))
            return (local == self.workers * (len(ring) - 1) and remote >= self.workers * (len(names) - len(ring)) and
                    all(member["state"] == "alive" for member in dump["ring"]["members"]
                        if not self.wan or member["name"] in names))
        eventually("all nodes are connected", lambda: all(connected(k, ring) for ring in rings for k in ring))

    def datacenters(self):
        """{"dc1": [1, 2, 3], ...}, without the destroyed ones."""
        with open(os.path.join(self.dir, "cluster.json")) as f:
            return {d["name"]: d["nodes"] for d in json.load(f).get("datacenters", []) if not d.get("destroyed")}

    def cut(self, *name):
        """Drop all packets between the named data centre and the others, or between all of them."""
        self.run("cut", *name)

    def heal(self, *name):
        self.run("heal", *name)

    def set_delay(self, round_trip):
        self.run("delay", round_trip)

    def traffic(self):
        """{("dc1", "dc2"): bytes, ...}: the TCP and UDP payload since the start."""
        return {(a, b): int(count) for a, b, count in re.findall(r"(\S+) -> (\S+): (\d+)", self.run("traffic"))}

    def add_datacenter(self, *name, nodes=3, options=()):
        """Start one more data centre, which then waits for join-datacenter. Returns its name."""
        name = self.run("add-datacenter", *name, "-n", nodes, *(f"--option={effective(o)}" for o in options)).strip()
        self.added += nodes
        for k in self.datacenters()[name]:
            eventually(f"node {k} is up", lambda: self.starts(k) > 0 or not alive(self.supervisor(k)))
        return name

    def destroy_datacenter(self, name):
        """Cut it off for good, kill its nodes and delete their data."""
        self.run("destroy", name)

    def destroy(self):
        if self not in _clusters:
            return
        for k in range(1, self.added + 1):  # an orderly stop takes up to a second for each node
            with contextlib.suppress(OSError, ValueError), open(f"/proc/{self.supervisor(k)}/cmdline") as f:
                if self.dir in f.read():
                    kill(self.supervisor(k))
        with contextlib.suppress(Exception):
            self.run("down")
        _clusters.remove(self)
        for k in range(1, self.added + 1):
            starting.pop(self.port(k), None)
        shutil.rmtree(self.dir, ignore_errors=True)

    def port(self, k):
        return self.base + 100 * k

    def redis(self, k, **options):
        return Redis(self.port(k), **options)

    def run_dir(self, k):
        return os.path.join(self.dir, str(k), "run")

    def data_dir(self, k):
        return os.path.join(self.dir, str(k), "data")

    def log(self, k):
        with open(os.path.join(self.dir, str(k), "log"), errors="replace") as f:
            return f.read()

    def supervisor(self, k):
        with open(os.path.join(self.dir, str(k), "pid")) as f:
            return int(f.read())

    def children(self, k):
        """{"worker-0": pid, "gossipd": pid, ...} of a running node."""
        found = {}
        parent = self.supervisor(k)
        for name in filter(str.isdigit, os.listdir("/proc")):
            try:
                with open(f"/proc/{name}/stat") as f:
                    words = f.read().rsplit(")", 1)[1].split()
                if int(words[1]) != parent or words[0] == "Z":
                    continue
                with open(f"/proc/{name}/cmdline", "rb") as f:
                    command = f.read().split(b"\0")
            except OSError:
                continue
            role = os.path.basename(command[0].decode()).replace("clockwise-", "")
            if role == "worker":
                role += "-" + command[command.index(b"--index") + 1].decode()
            found[role] = int(name)
        return found

    def ready(self, k):
        """Does every worker of the node serve? (The front port answers as soon as one of them does.)"""
        try:
            for i in range(self.workers):
                with Redis(self.port(k) + 1 + i, timeout=2) as r:
                    if b"ring_ready:1" not in r("INFO", "clockwise"):
                        return False
        except (OSError, Error):
            return False
        return True

    def clockwise(self, k, *words):
        """clockwise cluster WORDS at a node: exit status and what it said."""
        options = [w for w in words if str(w).startswith("-")]
        words = [w for w in words if not str(w).startswith("-")]
        done = subprocess.run([os.path.join(BUILD, "clockwise"), "-p", str(self.port(k)), *options, "cluster", *map(str, words)],
                              capture_output=True, text=True, timeout=60)
        return done.returncode, done.stdout + done.stderr

    def admin(self, k, *words):
        """The same as a value; it must succeed."""
        status, text = self.clockwise(k, "--json", *words)
        if status != 0:
            raise NoAnswer(f"clockwise cluster {' '.join(map(str, words))}: {status}: {text}")
        return json.loads(text)

    def shard(self, database, count, *options):
        """clockwise database shard. It returns when the shards serve."""
        words = ["-p", self.port(1), "database", "shard", database, count, *options]
        done = subprocess.run([os.path.join(BUILD, "clockwise"), *map(str, words)], capture_output=True, text=True,
                              timeout=PATIENCE_S)
        equal(done.returncode, 0, f"clockwise database shard: {done.stderr.strip()}: exit status")

    def faults(self):
        """What the nodes show of restarts, joins, broken links, stalls and slow disks. Each further event adds an
        element. A new leader alone is no fault, because requests wait for it."""
        found = set()
        for k in filter(self.starts, range(1, self.capacity + 1)):
            starts = self.starts(k)
            if starts > 1 or k > self.count:
                found.add((k, starts))
            with contextlib.suppress(NoAnswer, subprocess.CalledProcessError):
                dump = self.dump(k)
                for i, process in enumerate([*dump["workers"], dump.get("gossip") or {}]):
                    found |= {(k, starts, i, *event) for event in fault_counts(process.get("counters", {}))}
        return found

    def require_fault(self, failure):
        """Call it before a retry. It fails unless the nodes show a fault that it has known for less than RECOVERY_S."""
        def is_recovering():
            if new := self.faults() - self.known_faults:
                self.known_faults |= new
                self.recovery_ends = time.monotonic() + RECOVERY_S
            return time.monotonic() < self.recovery_ends
        if not NAMES_ITS_CAUSE.search(str(failure)):
            eventually(f"a restart, a join, a broken link or a stall explains: {failure}", is_recovering, 10)

    def retry(self, k, database, *words):
        """The reply to an idempotent command. After a fault, it repeats the command."""
        def attempt():
            try:
                with self.redis(k, timeout=PATIENCE_S) as r:
                    r("SELECT", database)
                    return [r(*words)]
            except Error as error:
                if not str(error).startswith(TRANSIENT):
                    raise
                self.require_fault(error)
                raise NoAnswer(error) from error
        return eventually(f"node {k} answers {words[0]}", attempt)[0]

    def recovery_plan(self, k, *words, wanted=bool):
        """Wait until force-recover WORDS shows a wanted plan. The node may not know yet which members are down."""
        def attempt():
            if not wanted(plan := self.admin(k, "force-recover", *words)):
                raise NoAnswer(plan)
            return plan
        return eventually("a plan to recover", attempt)

    def force_recover(self, k, *words, wanted=bool):
        """Commit a wanted plan. It commits again only if the plan has changed, or a node shows a new fault."""
        faults, plan = self.faults(), self.recovery_plan(k, *words, wanted=wanted)
        status, text = self.clockwise(k, "force-recover", *words, "commit", plan["plan"])

        def has_begun(group):
            return any((r["database"], r["shard"]) == (group["database"], group["shard"]) and r["era"] >= plan["era"]
                       for r in self.dump(int(group["survivor"].removeprefix("node")))["groups"])

        def is_done():
            nonlocal faults, plan
            waiting = [group for group in plan["groups"] if not has_begun(group)]
            if waiting:
                now, other = self.faults(), self.admin(k, "force-recover", *words)
                if group_ids(other["groups"]) == group_ids(waiting) and (other["plan"] != plan["plan"] or now - faults):
                    faults, plan = now, other
                    self.clockwise(k, "force-recover", *words, "commit", plan["plan"])
            return not waiting
        if status != 0:
            eventually(f"the recovery begins after: {text.strip()}", is_done)

    def write(self, k, value, numbers):
        """SET key:N to value:N through a node. After a fault, it repeats the writes that have failed."""
        left = list(numbers)

        def attempt():
            with self.redis(k) as r:
                got = r.pipeline([("SET", f"key:{i}", f"{value}:{i}") for i in left])
            left[:] = [i for i, x in zip(left, got) if x != "OK"]
            if left:
                self.require_fault(next(x for x in got if x != "OK"))
            return not left
        eventually(f"node {k} acknowledges all writes", attempt)

    def dump(self, k, *words):
        """clockwise-shmdump --json of a node as a value."""
        done = subprocess.run([os.path.join(BUILD, "clockwise-shmdump"), self.run_dir(k), "--json", *words],
                              capture_output=True, text=True, timeout=30)
        if done.returncode != 0:
            raise NoAnswer(f"shmdump: {done.stderr}")
        return json.loads(done.stdout)


def fault_counts(counters):
    """Pairs of a name and a number that rises with each such fault of one process."""
    names = ("peer_link_downs", "out_of_touch", "gossip_own_pauses", "gossip_suspicions")
    counts = {name: counters.get(name, 0) for name in names}
    if counters.get("store_slow"):
        counts["slow syncs"] = counters["store_journal_syncs"] + counters.get("group_log_syncs", 0)
    return [(name, count) for name, count in counts.items() if count > 0]


def group_ids(groups):
    return {(group["database"], group["shard"]) for group in groups}


def cluster_at(port):
    """The cluster that has this client port."""
    return next(c for c in _clusters for k in range(1, c.capacity + 1) if 0 <= port - c.port(k) <= c.workers)


def alive(pid):
    """A process keeps its ports and locks until its last thread has exited."""
    with contextlib.suppress(OSError):
        for task in os.listdir(f"/proc/{pid}/task"):
            with contextlib.suppress(OSError), open(f"/proc/{pid}/task/{task}/stat") as f:
                if f.read().rsplit(")", 1)[1].split()[0] not in "ZX":
                    return True
    return False


def kill(pid, number=signal.SIGKILL):
    os.kill(pid, number)


def kill_together(pids, number=signal.SIGKILL):
    """A child exits when it loses its supervisor, so it may be gone before its own signal."""
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            kill(pid, number)
