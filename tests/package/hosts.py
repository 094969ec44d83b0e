"""Debian hosts for the package test. Each boots systemd in systemd-nspawn, on a copy-on-write view of a root made by
debootstrap. The mounts and the network are in namespaces of this process, so they vanish with it."""
import atexit
import contextlib
import glob
import os
import re
import shutil
import signal
import subprocess
import sys

import lib_net
from lib import ROOT, eventually

TOP = os.path.join(ROOT, "build", "package")
BASE = os.path.join(TOP, "base")
HOSTS = os.path.join(TOP, "hosts")
MIRROR = os.environ.get("DEBIAN_MIRROR", "http://deb.debian.org/debian").rstrip("/")
# An init system and the tools of the test. apt has to find everything else from the package's dependencies.
PACKAGES = "systemd,systemd-sysv,dbus,procps,man-db,bash-completion,iproute2,nftables"
NSPAWN = ["systemd-nspawn", "--quiet", "--settings=no", "--register=no", "--keep-unit", "--console=pipe"]
ENVIRONMENT = {"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME": "/root",
               "DEBIAN_FRONTEND": "noninteractive"}
NAMES = ["db1", "db2", "db3", "db4", "db5", "db6"]
COMMAND_S = 900
POINT = re.compile(r"^point \d+ at (\S+): ", re.M)


def run(*command, timeout=COMMAND_S, detach=True, **options):
    """The command's output. A failure raises an error that quotes its last lines."""
    done = subprocess.run(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                          text=True, errors="replace", timeout=timeout, start_new_session=detach, **options)
    if done.returncode:
        last = " | ".join(done.stdout.splitlines()[-12:])
        raise AssertionError(f"{command[-1]!r} exited with status {done.returncode}: {last}")
    return done.stdout.strip()


def debootstrap(root, *options):
    """Make a Debian root, unless an earlier run has."""
    if os.path.exists(root + ".done"):
        return
    print("# running debootstrap", flush=True)
    shutil.rmtree(root, ignore_errors=True)
    os.makedirs(root)
    run("unshare", "--mount", "debootstrap", "--variant=minbase", *options, "bookworm", root, MIRROR)
    open(root + ".done", "w").close()


def prepare_base(deb):
    """Download the package's dependencies into the root: the hosts have no route to a mirror."""
    debootstrap(BASE, f"--include={PACKAGES}")
    run(*NSPAWN, f"--directory={BASE}", f"--bind-ro={os.path.abspath(deb)}:/tmp/clockwise.deb", "sh", "-c",
        "apt-get update && apt-get install -y --download-only /tmp/clockwise.deb rclone ca-certificates")


def enter(*debs):
    """Prepare the root, and restart this script in mount and network namespaces of its own."""
    if os.geteuid() != 0:
        sys.exit("the package test boots containers, so it needs root")
    if "CLOCKWISE_ISOLATED" not in os.environ:
        for deb in debs:
            prepare_base(deb)
        os.environ["CLOCKWISE_ISOLATED"] = "1"
        os.execvp("unshare", ["unshare", "--mount", "--net", sys.executable, *sys.argv])
    set_up_namespaces()


def set_up_namespaces():
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    os.makedirs(HOSTS, exist_ok=True)
    for folder in ("/run", HOSTS):
        run("mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", folder)
    run("ip", "link", "add", "switch", "up", "type", "bridge")


def own_cgroups():
    """The folders of this process's control groups, in the hierarchies that systemd manages."""
    with open("/proc/self/cgroup") as f:
        paths = dict(line.rstrip("\n").split(":", 2)[1:] for line in f)
    mounts = (("/sys/fs/cgroup", ""), ("/sys/fs/cgroup/unified", ""), ("/sys/fs/cgroup/systemd", "name=systemd"))
    return [mount + paths[key] for mount, key in mounts if os.path.exists(f"{mount}/cgroup.procs")]


def address(name):
    return f"192.0.2.{NAMES.index(name) + 1}"


def connect(name, ip):
    """Make a network namespace with a link to the switch."""
    run("ip", "netns", "add", name)
    run("ip", "link", "add", name, "up", "master", "switch", "type", "veth", "peer", "name", "eth0", "netns", name)
    run("ip", "-n", name, "address", "add", ip + "/24", "dev", "eth0")
    for device in ("lo", "eth0"):
        run("ip", "-n", name, "link", "set", device, "up")


class Host:
    def __init__(self, name):
        self.name = name
        self.top = os.path.join(HOSTS, name)
        self.root = os.path.join(self.top, "root")
        self.process = None
        for folder in ("upper", "work", "root"):
            os.makedirs(os.path.join(self.top, folder))
        run("mount", "-t", "overlay", "-o", f"lowerdir={BASE},upperdir={self.top}/upper,workdir={self.top}/work",
            "overlay", self.root)
        self.write("/etc/machine-id", "")
        self.write("/etc/hostname", name + "\n")
        others = "".join(f"{address(n)} {n}.example.net {n}\n" for n in NAMES)
        self.write("/etc/hosts", "127.0.0.1 localhost\n" + others)
        self.write("/etc/resolv.conf", "")
        connect(name, address(name))
        atexit.register(self.power_off)
        self.boot()

    def boot(self):
        # The host's systemd needs an empty control group.
        self.cgroups = [os.path.join(parent, f"clockwise-{os.getpid()}-{self.name}") for parent in own_cgroups()]
        for group in self.cgroups:
            os.mkdir(group)
        join = "".join(f'echo $$ > "{group}/cgroup.procs"; ' for group in self.cgroups)
        with open(os.path.join(self.top, "console"), "w") as console:
            self.process = subprocess.Popen(
                ["sh", "-ec", join + 'exec "$@"', "sh", *NSPAWN, f"--directory={self.root}", f"--machine={self.name}",
                 f"--network-namespace-path=/run/netns/{self.name}", "--resolv-conf=off", "--boot"],
                stdin=subprocess.DEVNULL, stdout=console, stderr=console)
        eventually(f"{self.name} boots", self.has_booted, 300)

    def init_pid(self):
        """The process ID of the host's systemd, or None."""
        found = subprocess.run(["pgrep", "-x", "-P", str(self.process.pid), "systemd"], capture_output=True, text=True)
        return found.stdout.strip() or None

    def has_booted(self):
        if self.process.poll() is not None:
            with open(os.path.join(self.top, "console")) as console:
                raise AssertionError(f"systemd-nspawn exited: {console.read()[-1000:]}")
        return self.init_pid() and self.succeeds("systemctl is-system-running --wait | grep -E 'running|degraded'")

    def power_off(self):
        """Kill all processes of the host at once."""
        if self.process is None:
            return
        pid = self.init_pid()
        if pid:
            os.kill(int(pid), signal.SIGKILL)
        else:
            self.process.kill()
        self.process.wait()
        self.process = None
        for group in self.cgroups:
            for folder, _, _ in os.walk(group, topdown=False):
                os.rmdir(folder)

    def sh(self, script):
        """Run a script as root, in /root. It stops at the first command that fails."""
        login = "cd; [ ! -e /etc/clockwise/password ] || export CLOCKWISE_PASSWORD=$(cat /etc/clockwise/password)\n"
        return run("nsenter", "--all", f"--target={self.init_pid()}", "bash", "-ec", login + 'eval "$0"', script,
                   env=ENVIRONMENT)

    def succeeds(self, script):
        try:
            self.sh(script)
        except AssertionError:
            return False
        return True

    def redis(self, words):
        return self.sh(f'redis-cli -p 7379 ${{CLOCKWISE_PASSWORD:+--no-auth-warning -a "$CLOCKWISE_PASSWORD"}} {words}')

    @contextlib.contextmanager
    def network(self):
        """Within the block, this thread's 127.0.0.1 is the host's."""
        with open("/proc/thread-self/ns/net") as own:
            lib_net.enter(f"/run/netns/{self.name}")
            try:
                yield
            finally:
                lib_net.enter(f"/proc/self/fd/{own.fileno()}")

    def unit(self, name, instance="main"):
        """A property of a node's unit."""
        return self.sh(f"systemctl show -P {name} clockwised@{instance}")

    def supervisor_pid(self):
        pid = self.unit("MainPID")
        assert pid != "0", "the node is not running"
        return pid

    def log(self):
        return self.sh("journalctl --no-pager -o cat -u clockwised@main")

    def recovery_points(self):
        """The times of those that the backup unit has logged."""
        return POINT.findall(self.sh("journalctl --no-pager -o cat -u clockwise-backup@main"))

    def read(self, path):
        with open(self.root + path) as f:
            return f.read()

    def write(self, path, text):
        with open(self.root + path, "w") as f:
            f.write(text)

    def exists(self, path):
        return os.path.lexists(self.root + path)

    def receive(self, deb):
        """Make this the only package in /root."""
        for old in glob.glob("*.deb", root_dir=self.root + "/root"):
            os.remove(f"{self.root}/root/{old}")
        shutil.copy(deb, self.root + "/root")


def next_version(deb):
    """The same package with a higher version and a changed main.conf."""
    tree, result = os.path.join(HOSTS, "next"), os.path.join(HOSTS, "clockwise_next.deb")
    run("dpkg-deb", "--raw-extract", deb, tree)
    run("sed", "-i", "/^Version:/s/$/+next/", f"{tree}/DEBIAN/control")
    run("sed", "-i", "$a# next", f"{tree}/etc/clockwise/main.conf")
    run("dpkg-deb", "--build", "-Znone", tree, result)
    return result
