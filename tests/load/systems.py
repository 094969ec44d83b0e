"""The systems that scripts/bench measures: how each one starts, takes load, fails and stops."""
import collections
import contextlib
import json
import os
import shutil
import signal
import socket
import subprocess
import tempfile
import time

from lib import BUILD, ROOT, Redis

LOAD = os.path.join(BUILD, "bench-load")
TICKS = os.sysconf("SC_CLK_TCK")
SLOTS = 16384


def free_ports(count):
    sockets = [socket.socket() for _ in range(count)]
    for s in sockets:
        s.bind(("127.0.0.1", 0))
    ports = [s.getsockname()[1] for s in sockets]
    for s in sockets:
        s.close()
    return ports


def wait_for(what, condition, seconds=60, interval=0.05):
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            raise SystemExit(f"bench: {what} did not happen")
        time.sleep(interval)


def listens(port):
    with contextlib.suppress(OSError):
        socket.create_connection(("127.0.0.1", port), timeout=1).close()
        return True
    return False


def command(*words, env=None):
    done = subprocess.run([str(w) for w in words], capture_output=True, text=True, env=env)
    return done.returncode, done.stdout + done.stderr


def replication(port):
    return command("redis-cli", "-p", port, "info", "replication")[1]


def tree(pids):
    """The processes and all that descend from them."""
    parents = {}
    for name in filter(str.isdigit, os.listdir("/proc")):
        with contextlib.suppress(OSError), open(f"/proc/{name}/stat") as f:
            parents[int(name)] = int(f.read().rsplit(")", 1)[1].split()[1])
    found = set(pids)
    while True:
        more = {pid for pid, parent in parents.items() if parent in found} - found
        if not more:
            return found
        found |= more


class System:
    """A system under test in a directory of its own: `targets` are host:port, `flags` for bench-load."""

    def __init__(self, name, flags=()):
        self.name, self.flags, self.targets, self.children = name, list(flags), [], []
        self.dir = tempfile.mkdtemp(prefix="cw-bench-")

    def spawn(self, *words):
        with open(os.path.join(self.dir, f"log{len(self.children)}"), "w") as log:
            child = subprocess.Popen([str(w) for w in words], stdout=log, stderr=log, cwd=self.dir)
        self.children.append(child)
        return child

    def pids(self):
        return tree(c.pid for c in self.children if c.poll() is None)

    def cpu(self):
        total = 0
        for pid in self.pids():
            with contextlib.suppress(OSError), open(f"/proc/{pid}/stat") as f:
                words = f.read().rsplit(")", 1)[1].split()
                total += sum(map(int, words[11:15]))  # with children that have exited, such as a rewrite of the AOF
        return total / TICKS

    def memory(self, kinds=("Pss:",), pids=None):
        """Proportional set size of all processes, in bytes. `kinds` are lines of smaps_rollup."""
        total = 0
        for pid in pids or self.pids():
            with contextlib.suppress(OSError), open(f"/proc/{pid}/smaps_rollup") as f:
                total += sum(int(line.split()[1]) * 1024 for line in f if line.startswith(kinds))
        return total

    def io(self):
        """The sums of the processes' counters in /proc/PID/io."""
        total = collections.Counter()
        for pid in self.pids():
            with contextlib.suppress(OSError), open(f"/proc/{pid}/io") as f:
                total.update({name: int(count) for name, count in (line.split(": ") for line in f)})
        return total

    def written(self):
        """Bytes that the processes have sent to the disk, or have left in the page cache for it."""
        counts = self.io()
        return counts["write_bytes"] - counts["cancelled_write_bytes"]

    def generate(self, args, *more, targets=None, under=()):
        """Runs bench-load, as an argument of the command `under` if there is one."""
        code, text = command(*under, LOAD, "--json", "--clients", args.clients, "--size", args.size,
                             "--keys", args.keys, *self.flags, *more, *(targets or self.targets))
        try:
            return json.loads(text.strip().splitlines()[-1])
        except (ValueError, IndexError):
            raise SystemExit(f"bench: {self.name}: bench-load exits {code}: {text}")

    def load(self, args, *more, targets=None):
        before = self.cpu()
        result = self.generate(args, *more, targets=targets)
        result["cpu_seconds"] = self.cpu() - before
        return result

    def kill_all(self):
        for pid in self.pids():
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        for child in self.children:
            child.wait()

    def start_all(self):
        """After kill_all(). It does not wait until the system serves."""
        killed, self.children = self.children, []
        for child in killed:
            self.spawn(*child.args)

    def stop(self):
        for child in self.children:
            with contextlib.suppress(ProcessLookupError):
                child.send_signal(signal.SIGCONT)
                child.terminate()
        for child in self.children:
            try:
                child.wait(timeout=20)
            except subprocess.TimeoutExpired:
                child.kill()
                child.wait()
        shutil.rmtree(self.dir, ignore_errors=True)


class RedisServer(System):
    def __init__(self, name, *options, replicas=0, flags=(), program="redis-server"):
        super().__init__(name, flags)
        ports = free_ports(1 + replicas)
        for i, port in enumerate(ports):
            os.mkdir(os.path.join(self.dir, str(port)))
            words = [program, "--port", port, "--bind", "127.0.0.1", "--save", "", "--dir",
                     os.path.join(self.dir, str(port)), *options]
            if i > 0:
                words += ["--replicaof", f"127.0.0.1 {ports[0]}"]
            self.spawn(*words)
            wait_for(f"{name} on port {port}", lambda p=port: listens(p))
        self.targets = [f"127.0.0.1:{ports[0]}"]
        if replicas:
            wait_for("replication", lambda: replication(ports[0]).count("state=online") == replicas)


class Kvrocks(System):
    """Syncs its write-ahead log before each reply. Compression is off unless `options` turn it on."""

    def __init__(self, name, *options):
        super().__init__(name)
        port = free_ports(1)[0]
        self.spawn("kvrocks", "--port", port, "--bind", "127.0.0.1", "--dir", self.dir, "--log-dir", "stdout",
                   "--pidfile", os.path.join(self.dir, "pid"), "--rocksdb.write_options.sync", "yes",
                   "--rocksdb.compression", "no", *options)
        wait_for(f"{name} on port {port}", lambda: listens(port))
        self.targets = [f"127.0.0.1:{port}"]


class RedisCluster(System):
    def __init__(self, name, replicas, primaries=3, timeout_ms=15000):
        super().__init__(name, ["--cluster"])
        self.ports = []
        base = 20000
        while len(self.ports) < primaries * (1 + replicas):  # the cluster bus listens 10000 above
            if not listens(base) and not listens(base + 10000):
                self.ports.append(base)
            base += 1
        for port in self.ports:
            os.mkdir(os.path.join(self.dir, str(port)))
            self.spawn("redis-server", "--port", port, "--bind", "127.0.0.1", "--save", "", "--dir",
                       os.path.join(self.dir, str(port)), "--cluster-enabled", "yes", "--appendonly", "yes",
                       "--appendfsync", "always", "--cluster-node-timeout", timeout_ms,
                       "--cluster-announce-ip", "127.0.0.1")
        for port in self.ports:
            wait_for(f"{name} on port {port}", lambda p=port: listens(p))
        self.targets = [f"127.0.0.1:{p}" for p in self.ports]
        self.found(replicas)
        for port in self.ports:
            wait_for("cluster state",
                     lambda p=port: "cluster_state:ok" in command("redis-cli", "-p", p, "cluster", "info")[1])
        if replicas:
            wait_for("replicas", lambda: sum("master_link_status:up" in replication(p) for p in self.ports)
                     == primaries * replicas)

    def found(self, replicas):
        if replicas:
            code, text = command("redis-cli", "--cluster", "create", *self.targets, "--cluster-replicas", replicas,
                                 "--cluster-yes")
            if code != 0:
                raise SystemExit(f"bench: redis-cli --cluster create: {text}")
            return
        count = len(self.ports)
        for i, port in enumerate(self.ports):  # redis-cli makes no cluster of fewer than three
            with Redis(port) as node:
                node("CLUSTER", "ADDSLOTSRANGE", SLOTS * i // count, SLOTS * (i + 1) // count - 1)
                if i > 0:
                    node("CLUSTER", "MEET", "127.0.0.1", self.ports[0])

    def victim(self):
        return next(self.children[i].pid for i, p in enumerate(self.ports) if "role:master" in replication(p))

    def break_it(self, how):
        return f"kill -{how} {self.victim()}"

    def mend(self):
        return "true"


class Etcd(System):
    def __init__(self, name):
        super().__init__(name, ["--protocol", "etcd"])
        ports = free_ports(6)
        cluster = ",".join(f"m{i}=http://127.0.0.1:{ports[3 + i]}" for i in range(3))
        self.clients, self.peers = ports[:3], ports[3:]
        for i in range(3):
            self.spawn("etcd", "--name", f"m{i}", "--data-dir", os.path.join(self.dir, f"m{i}"), "--listen-client-urls",
                       f"http://127.0.0.1:{ports[i]}", "--advertise-client-urls", f"http://127.0.0.1:{ports[i]}",
                       "--listen-peer-urls", f"http://127.0.0.1:{ports[3 + i]}", "--initial-advertise-peer-urls",
                       f"http://127.0.0.1:{ports[3 + i]}", "--initial-cluster", cluster, "--log-level", "error")
        self.targets = [f"127.0.0.1:{p}" for p in self.clients]
        wait_for("etcd's leader", lambda: self.leader() is not None)

    def status(self, i):
        text = command("etcdctl", "--endpoints", f"http://127.0.0.1:{self.clients[i]}", "endpoint", "status",
                       "-w", "json", env=dict(os.environ, ETCDCTL_API="3"))[1]
        return json.loads(text)[0]["Status"]

    def leader(self):
        for i in range(len(self.clients)):
            with contextlib.suppress(ValueError, KeyError, IndexError):
                status = self.status(i)
                if status.get("leader") and status["leader"] == status["header"]["member_id"]:
                    return self.children[i].pid
        return None

    def break_it(self, how):
        return f"kill -{how} {self.leader()}"

    def mend(self):
        return "true"


class Clockwise(System):
    base = 21000

    def __init__(self, name, nodes, workers, *options, cluster=False, up=(), build=BUILD):
        """`options` are configuration keys, and `up` has more words for scripts/cluster up."""
        super().__init__(name, ["--cluster"] if cluster else [])
        self.nodes, self.workers, self.build = nodes, workers, os.path.abspath(build)
        Clockwise.base = Clockwise.base - 1000 if Clockwise.base > 2000 else 20000
        while any(listens(Clockwise.base + 100 * k) for k in range(1, nodes + 2)):
            Clockwise.base -= 1000
        words = ["up", "-b", Clockwise.base, "-n", nodes, "-w", workers, *up]
        for option in options:
            words += ["-o", option]
        code, text = self.script(*words)
        if code != 0:
            raise SystemExit(f"bench: {text}")
        self.targets = [f"127.0.0.1:{Clockwise.base + 100 * k}" for k in range(1, nodes + 1)]

    def script(self, *words):
        return command(os.path.join(ROOT, "scripts", "cluster"), words[0], "-d", self.dir, *words[1:],
                       env=dict(os.environ, CLOCKWISE_BUILD=self.build))

    def kill_all(self):
        for k in range(1, self.nodes + 1):
            self.script("kill", k)

    def start_all(self):
        for k in range(1, self.nodes + 1):
            self.script("start", k, "--no-wait")

    def pids(self, nodes=None):
        roots = []
        for k in nodes or range(1, self.nodes + 1):
            with contextlib.suppress(OSError, ValueError), open(os.path.join(self.dir, str(k), "pid")) as f:
                roots.append(int(f.read()))
        return tree(roots)

    def break_it(self, how):
        return f"{ROOT}/scripts/cluster {'kill' if how == 'KILL' else 'pause'} 2 -d {self.dir}"

    def mend(self):
        return f"{ROOT}/scripts/cluster resume 2 -d {self.dir}"

    def stop(self):
        self.script("down")
        shutil.rmtree(self.dir, ignore_errors=True)


def have(*programs):
    missing = [p for p in programs if shutil.which(p) is None]
    if missing:
        print(f"# left out: {', '.join(missing)} not installed (scripts/install-deps --bench)", flush=True)
    return not missing


def installed(program):
    """For a peer that scripts/install-deps does not install."""
    if shutil.which(program) is None:
        print(f"# left out: {program} is not on the PATH (micromamba create -p DIR -c conda-forge {program} "
              "installs it in DIR/bin)", flush=True)
    return shutil.which(program) is not None


def can_speak_etcd():
    if subprocess.run([LOAD, "--protocol", "etcd", "--help"], capture_output=True).returncode == 77:
        print("# etcd left out: bench-load was built without libnghttp2-dev; "
              "run scripts/install-deps --bench, then make")
        return False
    return have("etcd", "etcdctl")
