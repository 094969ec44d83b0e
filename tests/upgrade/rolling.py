"""The steps of a rolling upgrade. After each replacement of a node they write more data, and compare everything written
so far through every node."""
import re
import subprocess
from pathlib import Path

from dataset import Dataset
from lib import equal, eventually
from mixed_cluster import NODES, MixedCluster

OPTIONS = ["partitions=16", "probe_interval=200ms", "suspicion_timeout=2s", "flush_age=500ms", "repair_interval=2s"]
REFUSAL = "run the build that wrote it|workers: Is a dir|has reached protocol"


class Rolling:
    def __init__(self, release, options=(), secure=True):
        self.cluster = MixedCluster(release, [*OPTIONS, *options], secure=secure)
        self.datasets = []
        self.loads = []  # each has check()

    def write_dataset(self, k):
        with self.cluster.client(k) as client:
            self.datasets.append(Dataset(f"set{len(self.datasets)}", client))

    def compare(self, *quorum):
        for k in NODES:
            with self.cluster.client(k) as client:
                for dataset in self.datasets:
                    dataset.compare(client, *quorum)

    def check_state(self, k):
        """Everything that must hold after node k has been replaced."""
        self.cluster.settle()
        for load in self.loads:
            load.check()
        with self.cluster.client(k) as client:
            for dataset in self.datasets:
                dataset.use_saved_context(client)
                dataset.retry_request(client)
        self.write_dataset(k)
        self.compare()
        self.cluster.check_peers_understood()

    def replace(self, k, verb, current, options=()):
        self.cluster.take_down(k, verb)
        self.write_dataset(min(self.cluster.running))  # node k gets this one as hints
        self.cluster.bring_up(k, current, options)
        self.check_state(k)

    def protocol_is(self, wanted):
        for k in NODES:
            eventually(f"node {k} reports the cluster's protocol version", lambda: wanted(self.cluster.protocol(k)))

    def order(self, k, step):
        """A stalled member makes the command fail, and ask to be repeated."""
        eventually(f"all members confirm {step}", lambda: self.cluster.clockwise(k, "upgrade", step)[0] == 0)

    def check_release_refuses(self, k):
        """It changes no file but the lock. The node stays down."""
        def files():
            return {file: file.stat().st_mtime_ns for file in Path(self.cluster.data_dir(k)).rglob("*")
                    if file.name != "lock"}
        self.cluster.take_down(k, "kill")
        conf = Path(self.cluster.dir, str(k), "node.conf")
        conf.write_text(re.sub(r"(?m)^(peer_idle|protocol_max).*", "", conf.read_text()))
        before = files()
        done = subprocess.run([Path(self.cluster.released_build, "clockwised"), "-c", conf], capture_output=True,
                              text=True, timeout=60)
        assert done.returncode != 0 and re.search(REFUSAL, done.stderr), done
        equal(files(), before)
