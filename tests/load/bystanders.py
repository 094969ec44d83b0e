"""What a machine makes every program wait for, whatever store is measured on it. Times are seconds of the monotonic clock."""
import contextlib
import multiprocessing
import os
import select
import tempfile
import time

NAP = 0.005  # between two looks; shorter stalls are not told


def queued(schedstat):
    """How long the caller has been ready while others had its CPU."""
    return int(os.pread(schedstat.fileno(), 100, 0).split()[1]) / 1e9


def cpu_stops(cpu):
    """A timer that fires late: the CPU itself stood still, as when a host takes it from a virtual machine. Waiting
    behind other tasks does not count, for those may be the store's."""
    os.sched_setaffinity(0, {cpu})
    with contextlib.suppress(PermissionError):  # without, a stop while it waits behind others is missed
        os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))
    with open("/proc/self/schedstat", "rb") as schedstat:
        while True:
            before, due = queued(schedstat), time.monotonic() + NAP
            time.sleep(NAP)
            yield due, time.monotonic() - (queued(schedstat) - before)


def syncs():
    """Of one page, on the disk of TMPDIR. A store that keeps the disk busy has its part in these."""
    with tempfile.TemporaryFile(prefix="cw-bench-") as f:
        while True:
            time.sleep(NAP)
            began = time.monotonic()
            os.pwrite(f.fileno(), b"x" * 4096, 0)
            os.fdatasync(f.fileno())
            yield began, time.monotonic()


def spins(cpu):
    os.sched_setaffinity(0, {cpu})
    while True:
        yield 0, 0


def watch(waits, pipe, parent):
    stalls = []
    with contextlib.suppress(KeyboardInterrupt):
        for began, ended in waits:
            if ended - began > NAP:
                stalls.append((began, ended))
            if os.getppid() != parent:
                return
            if select.select([pipe], [], [], 0)[0]:
                break
    pipe.send(stalls)


def covered(stalls, began, ended):
    """How much of that time is within any of the stalls."""
    total = 0
    for first, last in sorted(stalls):
        first, last = max(first, began), min(last, ended)
        if last > first:
            total, began = total + last - first, last
    return total


class Bystanders:
    """Processes that watch during a `with`. After it, `cpu` and `disk` are lists of (began, ended).
    busy: others keep every CPU at work meanwhile."""

    def __init__(self, busy=False):
        cpus = os.sched_getaffinity(0)
        self.cpu, self.disk, self.children = [], [], []
        self.jobs = [(self.disk, syncs())] + [(self.cpu, cpu_stops(cpu)) for cpu in cpus]
        if busy:
            self.jobs += [([], spins(cpu)) for cpu in cpus]

    def __enter__(self):
        context = multiprocessing.get_context("fork")
        for stalls, waits in self.jobs:
            ours, theirs = context.Pipe()
            child = context.Process(target=watch, args=(waits, theirs, os.getpid()), daemon=True)
            child.start()
            theirs.close()
            self.children.append((stalls, ours, child))
        return self

    def __exit__(self, failure, *_):
        for stalls, pipe, child in self.children:
            if failure:
                child.terminate()
            else:
                pipe.send(None)
                stalls += pipe.recv()
            child.join()
            pipe.close()
