"""Three nodes, each of which runs either the released programs or the current ones."""
import json
import os
import subprocess
import sys
from pathlib import Path

from lib import BUILD, ROOT, Cluster, NoAnswer, Redis, equal, eventually

NODES = (1, 2, 3)
WORKERS = 2
CLOSE_SOON = "limits.peer_idle=1s"  # so that links close and open during the test


def use_password(password):
    Redis.password = os.environ["CLOCKWISE_PASSWORD"] = password


class MixedCluster(Cluster):
    """The release's scripts/cluster starts all nodes, so the current programs get the release's configuration."""

    def __init__(self, release, options, nodes=NODES, secure=True):
        """secure: the nodes have a secret, and speak TLS to each other."""
        self.nodes, self.secure = nodes, secure
        self.release = release
        self.released_build = os.path.join(release, "build")
        self.build = dict.fromkeys(self.nodes, self.released_build)
        self.running = set(self.nodes)
        super().__init__(nodes=len(self.nodes), workers=WORKERS, options=options, spare=1)

    def up(self, nodes, workers, options=()):
        if not self.secure:
            super().up(nodes, workers, options)
            return
        certificates = os.path.join(self.dir, "certificates")
        subprocess.run([os.path.join(ROOT, "tests", "certificates"), certificates], check=True)
        super().up(nodes, workers, [
            "secret=upgrade-test", "tls_cluster=yes", f"tls_cert={certificates}/node.crt",
            f"tls_key={certificates}/node.key", f"tls_ca={certificates}/ca.crt", *options])

    def await_connected(self, nodes=None):
        """The current clockwise-shmdump cannot read a release's node."""
        self.settle()

    def run(self, verb, *words):
        build = self.build[words[0]] if verb in ("start", "stop", "kill") else self.released_build
        command = [sys.executable, "-S", os.path.join(self.release, "scripts", "cluster"), verb, "-d", self.dir,
                   *map(str, words)]
        done = subprocess.run(command, capture_output=True, text=True, timeout=180,
                              env=dict(os.environ, CLOCKWISE_BUILD=build))
        if done.returncode != 0:
            raise AssertionError(f"cluster {verb}: {done.stdout}{done.stderr}".rstrip())
        return done.stdout

    def take_down(self, k, verb):
        """verb: "stop" or "kill"."""
        self.running = self.running - {k}
        self.run(verb, k)

    def bring_up(self, k, current, options=()):
        """Start node k with the current programs or the released ones, and with options of its own."""
        self.build[k] = BUILD if current else self.released_build
        path = os.path.join(self.dir, "cluster.json")
        with open(path) as f:
            info = json.load(f)
        info.setdefault("added", {})[str(k)] = [*options, CLOSE_SOON] if current else list(options)
        with open(path, "w") as f:
            json.dump(info, f)
        if not current:  # the first release's clockwise-shmdump fails on a segment that it does not know
            Path(self.run_dir(k), "status.seg").unlink(missing_ok=True)
        self.run("start", k)
        self.running = (self.running | {k}) & set(self.nodes)
        program = os.readlink(f"/proc/{self.children(k)['worker-0']}/exe")
        equal(program, os.path.realpath(os.path.join(self.build[k], "clockwise-worker")), f"node {k}'s worker:")

    def log_in_with(self, password):
        """Clients, tools and scripts/cluster use this password from now on. The nodes' files keep their requirepass:
        scripts/cluster logs in with the first such option, and writes the last."""
        use_password(password)
        path = os.path.join(self.dir, "cluster.json")
        with open(path) as f:
            info = json.load(f)
        first = next(i for i, option in enumerate(info["options"]) if option.startswith("requirepass="))
        info["options"].insert(first, f"requirepass={password}")
        with open(path, "w") as f:
            json.dump(info, f)

    def released_tool(self, port, verb, directory, *flags):
        """The release's backup or restore."""
        subprocess.run([os.path.join(self.released_build, "clockwise"), "-p", str(port), verb, "--quiet",
                        "--retry-for", "90s", *flags, directory], check=True)

    def succeeds(self, k, *words):
        """Repeat a command of the current tool until it succeeds."""
        line = [os.path.join(BUILD, "clockwise"), "-p", str(self.port(k)), *map(str, words)]
        eventually(f"clockwise {words}", lambda: subprocess.run(line, capture_output=True).returncode == 0)

    def client(self, k):
        connection = Redis(self.port(k), timeout=30)
        connection("HELLO", "3")
        return connection

    def dump(self, k, *words):
        """Only the tool of a node's own build can read its shared memory. The other build's segments remain until the
        node's processes have replaced them."""
        def read():
            done = subprocess.run(line, capture_output=True, timeout=30)
            if done.returncode != 0:
                raise NoAnswer(done.stderr)
            return json.loads(done.stdout)
        line = [os.path.join(self.build[k], "clockwise-shmdump"), self.run_dir(k), "--json", *words]
        return eventually(f"node {k}'s segments are readable", read) if k in self.running else read()

    def counter(self, k, name):
        return sum(worker["counters"][name] for worker in self.dump(k)["workers"])

    def protocol(self, k):
        """The protocol version that all members speak, as node k sees it."""
        return self.admin(k, "status")["protocol"]

    def settle(self):
        """Wait until all links are up, all hints are delivered and all replicas are in sync."""
        for k in self.nodes:
            on_demand = "peer_links_ready" in self.dump(k)["workers"][0]["counters"]
            name, links = ("peer_links_ready", WORKERS) if on_demand else ("peer_links_up", WORKERS ** 2)
            eventually(f"node {k}'s links are up",
                       lambda: self.counter(k, name) == links * (len(self.nodes) - 1))
        for k in self.nodes:
            eventually(f"node {k}'s hints are delivered", lambda: self.counter(k, "hints_pending") == 0)
            eventually(f"node {k}'s replicas are in sync", lambda: self.counter(k, "store_not_whole") == 0)

    def check_peers_understood(self):
        """A node that cannot decode a message closes the link and reconnects, which clients may never notice."""
        for k in self.nodes:
            for name in ("peer_frames_bad", "peer_corrupt"):
                equal(self.counter(k, name), 0, f"node {k}'s {name}:")
