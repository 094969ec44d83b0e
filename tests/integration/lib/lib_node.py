"""Single nodes whose configuration a test writes itself, for cases that scripts/cluster cannot set up."""
import atexit
import contextlib
import os
import shutil
import signal
import subprocess
import tempfile

from lib import BUILD, Error, Redis, eventually, free_base, ports_free, starting

# A node serves before its links are up, so a request right after a start may have to wait for its quorum.
FAST = ("partitions = 8\nsuspicion_timeout = 1s\nprobe_interval = 200ms\nprobe_timeout = 100ms\n"
        "request_timeout = 10s\nquorum_patience = 10s\n")


class Node:
    """A supervisor and its directory. A subclass writes another configuration in configure()."""

    def __init__(self, home, name, port):
        self.home, self.name, self.port = home, name, port
        self.gossip_port = port + 10000
        self.seed = f"127.0.0.1:{self.gossip_port}"
        self.data, self.run_dir, self.conf = (os.path.join(home, entry) for entry in ("data", "run", "conf"))
        self.process = None
        os.makedirs(home, exist_ok=True)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.kill()
        shutil.rmtree(self.home, ignore_errors=True)

    def write_conf(self, lines):
        """The lines continue the section [node]."""
        with open(self.conf, "w") as f:
            f.write(f"[node]\nport = {self.port}\ndata_dir = {self.data}\nruntime_dir = {self.run_dir}\n{lines}\n")

    def configure(self, seeds=(), node="", cluster=""):
        self.write_conf(f"name = {self.name}\nworkers = 1\ncpu_pin = no\n{node}\n"
                        f"[cluster]\n{FAST}seeds = {', '.join(seeds)}\n{cluster}")

    def launch(self, env=None, options=(), wrapper=()):
        """Start with the configuration as it is, and an empty log."""
        with open(os.path.join(self.home, "log"), "w") as log:
            self.process = subprocess.Popen(
                [*wrapper, os.path.join(BUILD, "clockwised"), "-c", self.conf, *options],
                stdin=subprocess.DEVNULL, stdout=log, stderr=log, env={**os.environ, **(env or {})})
        starting[self.port] = lambda: self.process.poll() is None and " is up on " not in self.log()
        return self

    def start(self, seeds=(), node="", cluster="", env=None, options=()):
        self.configure(seeds, node, cluster)
        return self.launch(env, options)

    def reload(self, seeds=(), node="", cluster=""):
        self.configure(seeds, node, cluster)
        self.process.send_signal(signal.SIGHUP)

    def stop(self):
        if self.process is not None and self.process.poll() is None:
            self.process.terminate()
            self.process.wait(timeout=60)

    def kill(self):
        if self.process is not None:
            self.process.kill()
            self.process.wait()

    def crash(self):
        """Kill the supervisor. Its children hold the ports until they notice and exit."""
        self.kill()
        eventually(f"the ports of {self.name} are free", lambda: ports_free(self.port - 100, 1))

    def exit_status(self):
        return self.process.wait(timeout=60)

    def wipe(self):
        self.stop()
        shutil.rmtree(self.data, ignore_errors=True)

    def log(self):
        with open(os.path.join(self.home, "log"), errors="replace") as f:
            return f.read()

    def logs(self, text):
        try:
            eventually(text, lambda: text in self.log())
        except AssertionError:
            raise AssertionError(f"{self.name} never logged {text!r}: {self.log()[-1500:]!r}") from None

    def connect(self, host="127.0.0.1", timeout=60):
        return Redis(self.port, timeout, host)

    def __call__(self, *words, host="127.0.0.1"):
        with self.connect(host) as r:
            return r(*words)

    def info(self, host="127.0.0.1"):
        try:
            with self.connect(host, timeout=2) as r:
                return r.info("clockwise")
        except (OSError, Error):
            return {}

    def serves(self, members, host="127.0.0.1"):
        """Wait until the node serves a ring of this size."""
        def ready():
            assert self.process.poll() is None, f"{self.name} has exited: {self.log()[-1500:]!r}"
            info = self.info(host)
            return info.get("ring_ready") == "1" and info.get("ring_members") == str(members)
        eventually(f"{self.name} serves a ring of {members}", ready)
        return self

    def cluster(self, *words):
        """What `clockwise cluster WORDS` prints."""
        with contextlib.suppress(OSError):
            Redis(self.port).close()  # waits for a starting node
        done = subprocess.run([os.path.join(BUILD, "clockwise"), "-p", str(self.port), "cluster", *words],
                              capture_output=True, text=True, timeout=60)
        return done.stdout + done.stderr


def make_nodes(count):
    """Nodes db1, db2, ... on free ports, not started. They are stopped and removed at exit."""
    base, root = free_base(count), tempfile.mkdtemp(prefix="cw-")
    nodes = [Node(os.path.join(root, str(k)), f"db{k}", base + 100 * k) for k in range(1, count + 1)]
    atexit.register(shutil.rmtree, root, ignore_errors=True)
    atexit.register(stop_all, nodes)
    return nodes


def stop_all(nodes):
    running = [node.process for node in nodes if node.process is not None and node.process.poll() is None]
    for process in running:
        process.terminate()
    for process in running:
        process.wait(timeout=60)


def wipe_all(nodes):
    stop_all(nodes)
    for node in nodes:
        node.wipe()
