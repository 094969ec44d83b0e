#!/usr/bin/env python3
"""The supervisor alone, with dummies for its children: order, descriptors, replacement, back-off, watchdog,
drain, systemd's protocol, and everything it must refuse."""
import os
import re
import signal
import socket
import statistics
import subprocess
import tempfile
import time

import lib_node
from lib import BUILD, alive, background_case, case, equal, eventually, finish, free_base

HERE = os.path.dirname(os.path.abspath(__file__))
CLOCKWISED = os.path.join(BUILD, "clockwised")


class Node(lib_node.Node):
    def __init__(self, options="", workers=2, env=None, port=None, dir=None):
        super().__init__(dir or tempfile.mkdtemp(prefix="clockwise-supervisor-"), "the node", port or free_base(1) + 100)
        self.keep = dir is not None
        self.dummy = os.path.join(self.home, "dummy")
        self.programs = os.path.join(self.home, "programs")
        os.makedirs(self.dummy, exist_ok=True)
        os.makedirs(self.programs, exist_ok=True)
        for program in ("worker", "gossipd", "antientropyd", "committer"):
            link = os.path.join(self.programs, f"clockwise-{program}")
            if not os.path.islink(link):
                os.symlink(os.path.join(HERE, "..", "dummy", "child"), link)
        self.workers = workers
        self.env = dict(CLOCKWISE_PROGRAMS=self.programs, CLOCKWISE_DUMMY=self.dummy, **(env or {}))
        self.configure(options)

    def configure(self, options):
        self.write_conf(f"workers = {self.workers}\ncpu_pin = yes\n{options}")

    def start(self, wait=True):
        self.launch(self.env)
        if wait:
            eventually("the node is up", lambda: " is up on " in self.log() or self.process.poll() is not None)
            equal(self.process.poll(), None, self.log())
        return self

    def said(self, pattern):
        return re.search(pattern, self.log())

    def lines(self, name):
        try:
            with open(os.path.join(self.dummy, name + ".log")) as f:
                return f.read().splitlines()
        except FileNotFoundError:
            return []

    def starts(self, name):
        return [dict(w.split("=", 1) for w in re.sub(r"stray=\[.*?\]", lambda m: m[0].replace(" ", ""), line)
                     .split()[1:]) for line in self.lines(name) if line.startswith("start ")]

    def pid(self, name):
        return int(self.starts(name)[-1]["pid"])

    def misbehave(self, name, what):
        path = os.path.join(self.dummy, name)
        if what:
            with open(path, "w") as f:
                f.write(what)
        else:
            os.unlink(path)

    def stop(self, status=0):
        self.process.send_signal(signal.SIGTERM)
        equal(self.process.wait(60), status, "exit status")

    def __exit__(self, kind, value, trace):
        self.kill()
        if kind:
            print("# " + self.log().replace("\n", "\n# "))
        if not self.keep:
            super().__exit__()


@case
def children_start_in_order_with_their_descriptors_and_nothing_else():
    with Node().start() as node:
        gossipd, w0, w1, ae = (node.starts(n)[0] for n in ("gossipd", "worker-0", "worker-1", "antientropyd"))
        equal(gossipd["fds"], "admin,channel,gossip-tcp,gossip-udp,notify,panic,wake0,wake1")
        equal(w0["fds"], "channel,client,front,panic,peer,replica,wake0,wake1")
        equal(ae["fds"], "channel,panic,repair")
        for child in (gossipd, w0, w1, ae):
            equal(child["stray"], "[]", "descriptors inherited by accident:")
            equal(child["config"], f"{node.home}/run/effective.conf")
        numbers = [int(c["incarnation"]) for c in (gossipd, w0, w1, ae)]
        equal(numbers, sorted(set(numbers)), "incarnations rise in the order of starts")
        cpus = sorted(os.sched_getaffinity(0))
        equal(w0["cpus"], str(cpus[0]))
        equal(w1["cpus"], str(cpus[1 % len(cpus)]))
        equal(gossipd["cpus"], ",".join(map(str, cpus)))
        equal(int(w0["oom"]) > int(gossipd["oom"]), True, "a worker dies of no memory before gossipd:")
        equal(len(open(f"{node.home}/data/node-id").read()), 33)
        with socket.create_connection(("127.0.0.1", node.port)):
            pass
        node.stop()
        equal(node.lines("worker-0")[-1], "drain")


@case
def a_killed_child_is_replaced_at_once_again_and_again():
    with Node().start() as node:
        times, rounds = [], 10
        for i in range(rounds):
            for name in ("worker-1", "gossipd", "antientropyd"):
                old = node.pid(name)
                begin = time.monotonic()
                os.kill(old, signal.SIGKILL)
                eventually(f"a new {name}", lambda: node.pid(name) != old)
                times.append((time.monotonic() - begin) * 1000)
                eventually("it is ready", lambda: len(re.findall(
                    name.replace("-", " ") + r" \(pid \d+\) is ready", node.log())) == i + 2)
        print(f"# the successor runs after {statistics.median(times):.0f} ms (median of {len(times)})")
        incarnations = [int(s["incarnation"]) for s in node.starts("worker-1")]
        equal(incarnations, sorted(set(incarnations)))
        eventually("worker 0 hears of the last one",
                   lambda: node.lines("worker-0")[-1] == f"worker-up 1 {incarnations[-1]}")
        eventually("the new worker hears of its sibling",
                   lambda: node.lines("worker-1")[-1].startswith("worker-up 0 "))
        assert node.said(r"worker 1 \(pid \d+\) died of signal 9 after \d+\.\d s")
        node.stop()


@case
def a_panic_text_is_in_the_obituary():
    with Node().start() as node:
        node.misbehave("worker-0", "panic the\tworld ended")
        os.kill(node.pid("worker-0"), signal.SIGKILL)
        eventually("the obituary", lambda: node.said(
            r"worker 0 \(pid \d+\) died of signal 6 after \d+\.\d s: worker-0: PANIC: the\?world ended\n"))
        node.stop()


@background_case
def a_child_that_dies_too_often_is_given_up_and_the_rest_serves_on():
    with Node("ready_timeout = 20s") as node:
        node.misbehave("worker-1", "exit 3")
        node.start()
        assert node.said(r"degraded, 4 of 5 processes ready")
        eventually("it is given up", lambda: node.said(r"worker 1 has failed: it died 9 times in a row"))
        equal(len(node.starts("worker-0")), 1)
        equal(len(node.starts("worker-1")), 9)
        node.stop()


@case
def a_configuration_gone_bad_keeps_a_successor_away_and_nobody_else():
    with Node().start() as node:
        node.misbehave("worker-1", "exit 78")
        os.kill(node.pid("worker-1"), signal.SIGKILL)
        eventually("it is tried again", lambda: len(node.starts("worker-1")) > 4)
        assert node.said("worker 1 rejects the configuration or a file that it names; retrying")
        node.misbehave("worker-1", None)
        eventually("it is back", lambda: len(re.findall(r"worker 1 \(pid \d+\) is ready", node.log())) == 2)
        equal(len(node.starts("worker-0")), 1)
        node.stop()
    with Node() as node:
        node.misbehave("worker-1", "exit 78")
        node.start(wait=False)
        equal(node.process.wait(60), 78, "one that never ran stops the node:")
    with Node().start() as node:
        node.misbehave("gossipd", "exit 80")
        os.kill(node.pid("gossipd"), signal.SIGKILL)
        equal(node.process.wait(60), 78, "the cluster refuses the node, whenever that is:")


@case
def a_program_that_cannot_be_executed_is_named():
    with Node() as node:
        os.unlink(f"{node.programs}/clockwise-antientropyd")
        node.start()
        assert node.said(r"antientropyd \(pid \d+\) exited with 127 after .*: "
                         r"cannot execute .*/clockwise-antientropyd: No such file")
        node.stop()


@background_case
def a_silent_child_is_killed_and_replaced():
    with Node("watchdog_timeout = 3s\nready_timeout = 8s") as node:
        node.misbehave("antientropyd", "hang")
        node.misbehave("worker-1", "mute")
        node.start()
        eventually("the hung one is killed", lambda: node.said(r"antientropyd \(pid \d+\) does not answer"))
        eventually("it left by SIGABRT", lambda: node.said(r"antientropyd \(pid \d+\) died of signal 6"))
        eventually("the mute one is killed", lambda: node.said(r"worker 1 \(pid \d+\) was not ready in time"))
        node.misbehave("antientropyd", None)
        node.misbehave("worker-1", None)
        eventually("both are back", lambda: node.said(r"worker 1 \(pid \d+\) is ready"))
        stopped = node.pid("worker-0")
        os.kill(stopped, signal.SIGSTOP)
        eventually("a stopped one is replaced", lambda: node.said(r"worker 0 \(pid \d+\) died of signal 9"))
        node.stop()


@background_case
def a_pause_of_the_whole_node_kills_nobody():
    with Node("watchdog_timeout = 3s").start() as node:
        pids = [node.process.pid] + [node.pid(n) for n in ("worker-0", "worker-1", "gossipd", "antientropyd")]
        for pid in pids:
            os.kill(pid, signal.SIGSTOP)
        time.sleep(5)
        for pid in reversed(pids):
            os.kill(pid, signal.SIGCONT)
        time.sleep(4.5)
        equal([alive(p) for p in pids], [True] * 5)
        assert not node.said("does not answer"), "a child was blamed"
        node.stop()


@case
def a_child_that_sends_garbage_is_killed():
    with Node() as node:
        node.misbehave("gossipd", "garbage")
        node.start(wait=False)
        eventually("it is noticed", lambda: node.said(r"gossipd \(pid \d+\) sent a malformed message"))
        node.misbehave("gossipd", None)
        eventually("the node is up", lambda: node.said(" is up on "))
        node.stop()


@background_case
def a_child_that_does_not_drain_is_killed():
    with Node("drain_timeout = 0ms") as node:
        node.misbehave("worker-0", "deaf")
        node.start().stop()
        assert node.said(r"worker 0 \(pid \d+\) has not stopped, sending signal 15")
        assert node.said(r"worker 0 \(pid \d+\) has not stopped, sending signal 9")


def refuses(port):
    try:
        socket.create_connection(("127.0.0.1", port)).close()
    except ConnectionRefusedError:
        return True
    except ConnectionResetError:  # it was being accepted just then
        pass
    return False


@background_case
def clients_are_refused_as_soon_as_a_node_stops():
    with Node() as node:
        node.misbehave("worker-0", "deaf")
        node.start()
        node.process.send_signal(signal.SIGTERM)
        for port in (node.port, node.port + 1, node.port + 2):
            eventually(f"port {port} refuses", lambda p=port: refuses(p))
        equal(node.process.poll(), None, "it still waits for worker 0:")
        node.stop()


@case
def nothing_survives_the_supervisor():
    with Node().start() as node:
        pids = [node.pid(n) for n in ("worker-0", "worker-1", "gossipd", "antientropyd")]
        node.process.kill()
        node.process.wait()
        eventually("all children are gone", lambda: not any(map(alive, pids)))
        first = int(node.starts("worker-0")[0]["incarnation"])
        node.start()
        equal(int(node.starts("worker-0")[-1]["incarnation"]) > first, True)
        node.stop()


@case
def a_second_supervisor_on_the_same_data_is_refused():
    with Node().start() as node, Node() as other:
        with open(other.conf, "w") as f:
            f.write(f"[node]\nport = {other.port}\ndata_dir = {node.home}/data\nruntime_dir = {other.home}/run\n")
        other.start(wait=False)
        equal(other.process.wait(60), 1)
        assert other.said(f"another clockwised with pid {node.process.pid} uses the data directory {node.home}/data")
        node.stop()


@case
def a_second_supervisor_on_the_same_runtime_directory_is_refused():
    with Node().start() as node, Node() as other:
        with open(other.conf, "w") as f:
            f.write(f"[node]\nport = {other.port}\ndata_dir = {other.home}/data\nruntime_dir = {node.home}/run\n")
        other.start(wait=False)
        equal(other.process.wait(60), 1)
        assert other.said(f"another clockwised with pid {node.process.pid} uses the runtime directory {node.home}/run")
        node.stop()


@case
def a_port_in_use_is_named():
    with Node() as node, socket.socket() as taken:
        taken.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # an earlier test may have left TIME_WAIT
        taken.bind(("127.0.0.1", node.port + 2))
        taken.listen()
        node.start(wait=False)
        equal(node.process.wait(60), 1)
        assert node.said(rf"cannot listen on 127\.0\.0\.1:{node.port + 2} \(tcp\): Address already in use")


@case
def a_wrong_configuration_is_refused_with_78():
    with Node("prot = 1") as node:
        for extra in ([], ["-t"]):
            done = subprocess.run([CLOCKWISED, "-c", node.conf] + extra, capture_output=True, text=True)
            equal(done.returncode, 78)
            equal(done.stderr, f"{node.conf}:7: unknown key prot in section [node]; did you mean [node] port?\n")
        node.configure("")
        done = subprocess.run([CLOCKWISED, "-t", "-c", node.conf], capture_output=True, text=True)
        equal((done.returncode, done.stdout), (0, f"{node.conf}: ok\n"))
        equal(os.path.exists(f"{node.home}/data"), False, "-t makes no directory:")


@case
def a_reload_takes_over_what_may_change():
    with Node().start() as node:
        node.configure("zone = far\n[cluster]\nr = 1")
        node.process.send_signal(signal.SIGHUP)
        eventually("children reload", lambda: node.lines("worker-0")[-1] == "reload 1")
        assert node.said(r"\[node\] zone has changed; restart the node to apply it")
        node.configure("nonsense")
        node.process.send_signal(signal.SIGHUP)
        eventually("it is refused", lambda: node.said(r"not reloaded: .*conf:7: '=' is missing"))
        equal(node.process.poll(), None)
        node.stop()


def ask_for_reload(pid):
    done = subprocess.run([CLOCKWISED, "--reload", str(pid)], capture_output=True, text=True, timeout=100)
    return done.returncode, done.stderr


@case
def the_caller_of_a_reload_learns_which_process_has_refused_it():
    with Node().start() as node:
        node.configure("[cluster]\nr = 1")
        equal(ask_for_reload(node.process.pid), (0, ""))
        equal([node.lines(name)[-1] for name in ("gossipd", "worker-0", "worker-1", "antientropyd")], ["reload 1"] * 4)
        for name, title in (("gossipd", "gossipd"), ("worker-1", "worker 1"), ("antientropyd", "antientropyd")):
            node.misbehave(name, "refuse no key")
            equal(ask_for_reload(node.process.pid), (1, f"clockwised: the reload failed: {title}: no key\n"))
            node.misbehave(name, "")
        equal(ask_for_reload(node.process.pid), (0, ""))
        node.misbehave("worker-0", "die")
        assert "worker 0: it exited before" in ask_for_reload(node.process.pid)[1]
        node.configure("nonsense")
        status, text = ask_for_reload(node.process.pid)
        assert status == 1 and "conf:7: '=' is missing" in text, text
        node.stop()
    status, text = ask_for_reload(os.getpid())
    assert status == 1 and "is not a running clockwised" in text, text
    equal([ask_for_reload(pid)[0] for pid in ("", "0", "-1", "x")], [2] * 4)


@case
def another_number_of_workers_replays_the_journals_first():
    with Node(workers=2).start() as node:
        node.stop()
        equal(node.lines("recover"), [])
        with Node(workers=3, dir=node.home, port=node.port) as again:
            again.start()
            equal(len(again.starts("recover")), 1)
            equal(again.starts("recover")[0]["fds"], "channel,panic")
            again.stop()
            again.start().stop()
            equal(len(again.starts("recover")), 1)
        with Node(workers=1, dir=node.home, port=node.port) as failing:
            failing.misbehave("recover", "panic no such journal")
            before = len(failing.starts("worker-0"))
            failing.start(wait=False)
            equal(failing.process.wait(60), 1)
            assert failing.said("recovery failed, stopping: died of signal 6 .* no such journal")
            equal(len(failing.starts("worker-0")), before)


def notify_socket(address):
    s = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    s.bind(address)
    s.settimeout(60)
    return s


def receive_until(s, key):
    while True:
        fields = dict(line.split("=", 1) for line in s.recv(4096).decode().splitlines())
        if key in fields:
            return fields


@case
def systemd_is_told_by_the_datagram_protocol():
    for abstract in (False, True):
        with tempfile.TemporaryDirectory() as folder:
            name = f"@clockwise-test-{os.getpid()}" if abstract else f"{folder}/notify"
            with notify_socket(name.replace("@", "\0")) as s, Node(
                    env={"NOTIFY_SOCKET": name, "WATCHDOG_USEC": "400000"}) as node:
                node.start(wait=False)
                equal(receive_until(s, "READY")["STATUS"],
                      "5 of 5 processes ready; gossipd: hello; 2 workers: hello; antientropyd: hello; committer: hello")
                receive_until(s, "WATCHDOG")
                receive_until(s, "WATCHDOG")
                node.process.send_signal(signal.SIGHUP)
                equal(receive_until(s, "RELOADING")["MONOTONIC_USEC"].isdigit(), True)
                receive_until(s, "READY")
                node.process.send_signal(signal.SIGTERM)
                receive_until(s, "STOPPING")
                equal(node.process.wait(60), 0)
                with open(f"{node.home}/log") as f:
                    equal("NOTIFY_SOCKET" in f.read(), False)


@case
def a_long_drain_extends_the_stop_timeout_of_systemd():
    with tempfile.TemporaryDirectory() as folder, notify_socket(f"{folder}/notify") as s, Node(
            "drain_timeout = 5 min", env={"NOTIFY_SOCKET": f"{folder}/notify"}) as node:
        node.start(wait=False)
        receive_until(s, "READY")
        node.process.send_signal(signal.SIGTERM)
        # The drain, then two seconds each until SIGTERM and SIGKILL.
        equal(int(receive_until(s, "STOPPING")["EXTEND_TIMEOUT_USEC"]) > 304_000_000, True)
        equal(node.process.wait(60), 0)


finish()
