#!/usr/bin/env python3
"""Real nodes on a disk that fails a sync, is too full to overwrite anything, or holds another LMDB format; and a
partition that reaches storage.map_size."""
import atexit
import contextlib
import glob
import os
import pathlib
import shutil
import signal
import struct
import subprocess
import tempfile

from lib import BUILD, Cluster, Error, case, equal, eventually, finish, skip

KEYS = 100
HERE = os.path.dirname(os.path.abspath(__file__))

if shutil.which("cc") is None:
    skip("disk faults", "there is no compiler")
    finish()

faults = tempfile.mkdtemp(prefix="cw-")
atexit.register(shutil.rmtree, faults, ignore_errors=True)
LIBRARY = os.path.join(faults, "failing_disk.so")
subprocess.run(["cc", "-shared", "-fPIC", "-o", LIBRARY, os.path.join(HERE, "..", "dummy", "failing_disk.c")],
               check=True)
FULL, SYNC = os.path.join(faults, "full"), os.path.join(faults, "sync")


def start_on_failing_disk(cluster, k):
    os.environ.update(LD_PRELOAD=LIBRARY, DISK_FAULTS=faults)
    try:
        cluster.run("start", k)
    finally:
        del os.environ["LD_PRELOAD"]


def ask(cluster, k, *words):
    """The reply, or the error as text."""
    try:
        with cluster.redis(k) as r:
            return r(*words)
    except (Error, OSError) as error:
        return str(error)


def assert_readable(cluster, k):
    with cluster.redis(k) as r:
        equal(r.pipeline([("GET", f"key:{i}") for i in range(KEYS)]), [b"old:%d" % i for i in range(KEYS)])
        equal(r("GET", "absent"), None)


@contextlib.contextmanager
def running(nodes, *options):
    cluster = Cluster(nodes=nodes, workers=1, options=["cluster.partitions=8", "storage.segment_size=1mb", *options])
    try:
        yield cluster
    finally:
        with contextlib.suppress(FileNotFoundError):
            os.unlink(FULL)
    cluster.destroy()


@case
def a_write_after_a_failed_sync_does_not_replace_what_it_has_not_seen():
    with running(3) as cluster:
        cluster.run("stop", 1)
        start_on_failing_disk(cluster, 1)
        eventually("a write", lambda: isinstance(ask(cluster, 1, "CW.PUT", "warm", "up", "W", 3), list))
        context = ask(cluster, 1, "CW.PUT", "cart", "bread", "W", 3)[1]
        worker = cluster.children(1)["worker-0"]
        open(SYNC, "w").close()
        ask(cluster, 1, "CW.PUT", "cart", "bread+milk", "CTX", context)
        eventually("the worker restarts", lambda: cluster.children(1).get("worker-0", worker) != worker)
        eventually("node 1 serves", lambda: cluster.ready(1))
        equal(os.path.exists(SYNC), False)
        eventually("a write", lambda: isinstance(ask(cluster, 1, "CW.PUT", "cart", "eggs", "W", 3), list))
        values = ask(cluster, 2, "CW.GET", "cart", "R", 3)[3]
        assert b"eggs" in values and any(v.startswith(b"bread") for v in values), values


@case
def a_node_starts_and_serves_reads_when_nothing_can_be_overwritten():
    with running(1) as cluster:
        for end in ("stop", "kill"):
            cluster.write(1, "old", range(KEYS))
            cluster.run(end, 1)
            open(FULL, "w").close()
            for _ in range(2):
                start_on_failing_disk(cluster, 1)
                assert_readable(cluster, 1)
                equal(ask(cluster, 1, "SET", "key:0", "new")[:8], "DISKFULL")
                equal(ask(cluster, 1, "DEL", "key:0")[:8], "DISKFULL")
                cluster.run(end, 1)
            start_on_failing_disk(cluster, 1)
            os.unlink(FULL)
            for i in range(KEYS):
                eventually("writes resume", lambda: ask(cluster, 1, "SET", f"key:{i}", "new") == "OK")
        equal(glob.glob(cluster.data_dir(1) + "/quarantine/*"), [])


@case
def nodes_serve_reads_when_overwrites_begin_to_fail_while_they_run():
    with running(3) as cluster:
        for k in (1, 2, 3):
            cluster.run("stop", k)
            start_on_failing_disk(cluster, k)
        cluster.write(1, "old", range(KEYS))
        open(FULL, "w").close()
        for k in (1, 2, 3):
            eventually("writes are refused", lambda: ask(cluster, k, "SET", "other", "1")[:8] == "DISKFULL")
        for k in (1, 2, 3):
            eventually("the node serves", lambda: cluster.ready(k) and ask(cluster, k, "GET", "key:0") == b"old:0")
            assert_readable(cluster, k)
        os.unlink(FULL)
        eventually("writes resume", lambda: ask(cluster, 1, "SET", "other", "2") == "OK")
        assert_readable(cluster, 2)


def files_of(directory):
    paths = glob.glob(directory + "/**", recursive=True)
    return {path: (os.stat(path).st_mtime_ns, os.stat(path).st_size) for path in paths}


def set_lmdb_version(path, version):
    with open(path, "r+b") as f:
        for page in (0, 1):
            f.seek(page * 4096 + 20)
            f.write(struct.pack("=I", version))


@case
def a_node_with_a_file_of_another_lmdb_format_exits_78_and_changes_nothing():
    with running(1) as cluster:
        cluster.write(1, "old", range(KEYS))
        cluster.run("stop", 1)
        path = cluster.data_dir(1) + "/vnodes/5/data.mdb"
        set_lmdb_version(path, 3)
        before = files_of(cluster.data_dir(1))
        done = subprocess.run([os.path.join(BUILD, "clockwised"), "-c", os.path.join(cluster.dir, "1", "node.conf")],
                              capture_output=True, text=True, timeout=60)
        equal(done.returncode, 78)
        assert path in done.stderr, done.stderr
        equal(files_of(cluster.data_dir(1)), before)
        set_lmdb_version(path, 1)
        cluster.run("start", 1)
        assert_readable(cluster, 1)


@case
def a_full_partition_names_map_size_and_harms_no_other():
    with running(3, "storage.map_size=16mb") as cluster, cluster.redis(1) as r:
        value = os.urandom(500000)
        replies = [ask(cluster, 1, "SET", f"{{big}}{i}", value) for i in range(40)]
        equal(replies[:20], ["OK"] * 20)
        assert replies[-1].startswith("DISKFULL") and "map_size" in replies[-1], replies[-1]
        partition = r("CLUSTER", "KEYSLOT", "big") // 2048
        others = [key for key in map(str, range(50)) if r("CLUSTER", "KEYSLOT", key) // 2048 != partition]
        equal([r("SET", key, "1") for key in others], ["OK"] * len(others))
        equal(r("GET", "{big}0") == value, True)
        equal([r("DEL", f"{{big}}{i}") for i in range(10)], [1] * 10)
        eventually("the partition takes writes", lambda: ask(cluster, 1, "SET", "{big}new", value) == "OK")


@case
def health_warns_before_map_size_and_a_reload_raises_it():
    with running(1, "storage.map_size=16mb") as cluster:
        def tool(command):
            return subprocess.run([os.path.join(BUILD, "clockwise"), "-p", str(cluster.port(1)), command],
                                  capture_output=True, text=True, timeout=60).stdout

        def write(numbers):
            equal({ask(cluster, 1, "SET", f"{{big}}{i}", os.urandom(500000)) for i in numbers}, {"OK"})

        write(range(26))
        eventually("health warns", lambda: "75% of map_size" in tool("health"))
        conf = pathlib.Path(cluster.data_dir(1)).parent / "node.conf"
        conf.write_text(conf.read_text().replace("map_size = 16mb", ""))
        os.kill(cluster.supervisor(1), signal.SIGHUP)
        eventually("the warning ends", lambda: tool("health").startswith("OK"))
        write(range(26, 40))


@case
def antientropyd_maps_files_by_their_size():
    with running(2, "storage.map_size=16tb", "limits.repair_interval=1s", "storage.flush_age=200ms") as cluster:
        cluster.write(1, "old", range(KEYS))

        def mapped():
            with open(f"/proc/{cluster.children(1)['antientropyd']}/maps") as f:
                ranges = [line.split()[0].split("-") for line in f if line.rstrip().endswith("data.mdb")]
            return [int(end, 16) - int(start, 16) for start, end in ranges]

        sizes = eventually("antientropyd has opened every vnode", lambda: len(now := mapped()) == 8 and now)
        assert max(sizes) <= 64 << 20, sizes


finish()
