"""Runs the image of build_image.py with podman, on a private network that has a DNS server and no route out."""
import atexit
import os
import re
import resource
import signal
import subprocess
import sys

import hosts
from hosts import HOSTS, run
from manual_steps import source

STORE = os.path.join(hosts.TOP, "images")
LOGS = os.path.join(hosts.TOP, "logs")
REPOSITORY = "localhost/clockwise"
IMAGE = REPOSITORY + ":" + re.search(r"^VERSION *:= (.*)", source("Makefile"), re.M)[1]
GATEWAY = "192.0.2.254"
PODMAN = ["podman", f"--root={HOSTS}/podman", "--storage-driver=overlay", f"--storage-opt=overlay.imagestore={STORE}",
          "--runtime=runc", "--cgroup-manager=cgroupfs", "--events-backend=none", "--log-level=error"]


def enter():
    """Restart this script in namespaces of its own. The shell is their process 1, so no process outlives the test."""
    if os.geteuid() != 0:
        sys.exit("this test runs containers, so it needs root")
    if "CLOCKWISE_ISOLATED" not in os.environ:
        os.environ["CLOCKWISE_ISOLATED"] = "1"
        os.execvp("unshare", ["unshare", "--mount", "--net", "--pid", "--kill-child", "--mount-proc",
                              "sh", "-c", '"$@"; exit', "sh", sys.executable, *sys.argv])
    hosts.set_up_namespaces()
    run("mount", "-t", "tmpfs", "tmpfs", "/dev/shm")
    run("ip", "link", "set", "lo", "up")
    # Otherwise a bridge takes the lowest address of its ports, which come and go.
    run("ip", "link", "set", "switch", "address", "02:00:00:00:00:fe")
    run("ip", "address", "add", GATEWAY + "/24", "dev", "switch")
    write("resolv.conf", f"nameserver {GATEWAY}\n")
    run("rm", "-rf", LOGS)
    os.makedirs(LOGS)
    print(f"# the logs are in {LOGS}", flush=True)
    atexit.register(subprocess.run, [*PODMAN, "rm", "--all", "--force", "--time=0"], capture_output=True)


def write(name, text):
    """Replace a temporary file; its path."""
    path = os.path.join(HOSTS, name)
    with open(path + ".new", "w") as f:
        f.write(text)
    os.replace(path + ".new", path)
    return path


def spawn(name, *command):
    with open(os.path.join(LOGS, name), "a") as output:
        return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output)


def log(name):
    with open(os.path.join(LOGS, name), errors="replace") as f:
        return f.read()


class DNS:
    def __init__(self):
        self.records = []
        run("dnsmasq", "--conf-file=/dev/null", "--no-resolv", "--no-hosts", "--local=/#/", "--user=root",
            "--pid-file=/run/dnsmasq.pid", "--addn-hosts=" + write("names", ""))

    def publish(self, records):
        """Replace all records by these (name, address) pairs."""
        if records != self.records:
            self.records = records
            write("names", "".join(f"{ip} {name}\n" for name, ip in records))
            with open("/run/dnsmasq.pid") as f:
                os.kill(int(f.read()), signal.SIGHUP)


def connect(ip):
    hosts.connect(ip, ip)
    # A reused address keeps its MAC, in place of the gratuitous ARP of a network plugin.
    run("ip", "-n", ip, "link", "set", "eth0", "address", "02:00:00:00:00:%02x" % int(ip.split(".")[3]))


def disconnect(ip):
    run("ip", "link", "delete", ip)
    run("ip", "netns", "delete", ip)


class Container:
    def __init__(self, name, ip, environment, options=(), image=IMAGE, arguments=()):
        self.name = name
        # podman would raise the limits, which not every root may do.
        limits = [f"--ulimit={key}={resource.getrlimit(number)[1]}"
                  for key, number in (("nofile", resource.RLIMIT_NOFILE), ("nproc", resource.RLIMIT_NPROC))]
        self.process = spawn(
            name, *PODMAN, "run", "--replace", "--pull=never", f"--name={name}", f"--hostname={name}", *limits,
            f"--network=ns:/run/netns/{ip}", "--no-hosts", f"--volume={HOSTS}/resolv.conf:/etc/resolv.conf:ro",
            "--read-only-tmpfs=false", "--cgroups=no-conmon", "--cgroup-parent=.",  # within the limits of the test
            *(f"--env={key}={value}" for key, value in environment.items()), *options, image, *arguments)

    def execute(self, *command):
        return run(*PODMAN, "exec", self.name, *command)

    def stop(self, grace_s):
        """The exit status."""
        while self.process.poll() is None:  # podman may not have created the container yet
            subprocess.run([*PODMAN, "stop", f"--time={grace_s}", self.name], capture_output=True)
        return self.process.returncode
