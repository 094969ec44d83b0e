"""What goes wrong in a run, and when: processes are killed or stopped, disks are lost, nodes are cut off or sick.

The seed decides what is tried in which order; what it meets depends on the machine. At most two nodes are away at a
time, unless all are killed at once. A disk is lost only when everybody has everything: no more than one copy is ever taken from the cluster.
A plan replaces nodes only then, too. The other faults go on while the data moves.
Cuts between data centres have their own schedule (datacenters.py), so all of this also happens during them.
"""
import contextlib
import functools
import random
import signal
import time

import gray
from lib import Error, eventually, kill

MOST_AWAY = 2
FIRST_WIPE_S = 8
NEXT_WIPE_S = 20  # after the rebuild, during which no whole node is killed
WIPE_WAIT_S = 30  # without other faults; longer than any of them lasts
FIRST_SWAP_S = 20
NEXT_SWAP_S = 15  # after the replaced nodes have exited
SWAP_WAIT_S = 300  # for their exit after the last fault
FILLING_PAUSE_S = 2.5  # the longest pause while a lost disk is filled again, so that the next one can be lost soon
BETWEEN_S = (0.1, 0.5, 1, 3)
WEIGHTS = (50, 80, 100, 150, 300)


class Faults:
    def __init__(self, nodes, report, seed, changes, wan):
        self.wan = wan  # None with one data centre
        self.nodes = nodes
        self.report = report
        self.random = random.Random(seed)
        self.away = {}  # {node: (when it comes back, what is said then, what brings it back)}
        self.filling = None  # the node whose disk was lost, until it has everything again
        self.next_wipe = time.monotonic() + FIRST_WIPE_S
        self.replaced = []  # nodes that have yet to exit
        self.next_swap = time.monotonic() + FIRST_SWAP_S
        # What may happen, and how often.
        self.kinds = {self.kill_worker: 4, self.kill_daemon: 2, self.kill_node: 3, self.pause_node: 3,
                      self.pause_worker: 2, self.cut_off: 5 if nodes.net else 0, self.change_ring: 3 if changes else 0,
                      self.kill_supervisor: 1, self.kill_all: 2, self.kill_datacenter: 2 if wan else 0,
                      self.gray_failure: 6}

    def run(self, seconds):
        end = time.monotonic() + seconds
        if self.wan:
            self.wan.start()
        while time.monotonic() < end:
            self.bring_back(time.monotonic())
            if self.filling and self.filling not in self.away and self.nodes.is_calm_around(self.filling):
                self.report.say(f"node {self.filling} has everything again")
                self.filling = None
                self.next_wipe = time.monotonic() + NEXT_WIPE_S
            self.drop_exited()
            if self.wan:
                self.wan.step(self.end_faults)
            self.strike()
            time.sleep(self.random.choice(BETWEEN_S))
        self.bring_back()
        if self.wan:
            self.wan.heal(self.end_faults)
        end = time.monotonic() + SWAP_WAIT_S
        while self.drop_exited() and time.monotonic() < end:
            time.sleep(0.5)
        if self.replaced:
            self.report.violation("no progress", f"the replaced nodes {self.replaced} do not exit")

    def end_faults(self):
        """Bring back all nodes, and return those that stay in the ring."""
        self.bring_back()
        return [k for k in self.nodes.numbers() if k not in self.replaced]

    def drop_exited(self):
        """Forget the replaced nodes that have exited, and return the others."""
        for k in [k for k in self.replaced if k not in self.away and self.nodes.has_exited(k)]:
            self.report.say(f"node {k} has exited")
            self.replaced.remove(k)
            self.nodes.members = [member for member in self.nodes.members if member != k]
            self.next_swap = time.monotonic() + NEXT_SWAP_S
        return self.replaced

    def strike(self):
        """One fault, if there may be one now."""
        k = self.random.choice(self.nodes.numbers())
        settled = not self.filling and not self.replaced
        if settled and self.nodes.spare() > 0 and time.monotonic() > self.next_swap and self.next_swap < self.next_wipe:
            if not self.away and self.nodes.is_calm_around(k):
                self.swap(k)
            elif time.monotonic() > self.next_swap + WIPE_WAIT_S:
                self.report.say("no node is replaced now: the replicas are not in sync")
                self.next_swap = time.monotonic() + NEXT_SWAP_S
            return
        if settled and time.monotonic() > self.next_wipe:
            if not self.away and self.nodes.is_calm_around(k):
                self.wipe(k)
            elif time.monotonic() > self.next_wipe + WIPE_WAIT_S:
                self.report.say("no disk is lost now: the replicas are not in sync")
                self.next_wipe = time.monotonic() + NEXT_WIPE_S
            return
        kind = self.random.choices(list(self.kinds), self.kinds.values())[0]
        most = 1 if self.filling else MOST_AWAY
        stays = kind in (self.kill_worker, self.kill_daemon, self.change_ring)
        if k in self.away or (len(self.away) >= most and not stays):
            return
        if self.replaced and kind == self.change_ring:
            return  # a plan writes off the replaced nodes that are down at that moment
        if not self.filling or kind not in (self.kill_node, self.kill_supervisor, self.kill_all, self.kill_datacenter,
                                            self.cut_off):
            with self.unless_exited(k):
                kind(k)

    def unless_exited(self, k):
        """A replaced node may exit just before a signal reaches it."""
        return contextlib.suppress(AssertionError) if k in self.replaced else contextlib.nullcontext()

    def send_away(self, k, seconds, what, how):
        if self.filling:
            seconds = min(seconds, FILLING_PAUSE_S)
        self.report.say(f"{what}, for {seconds} s")
        self.away[k] = (time.monotonic() + seconds, what, how)

    def bring_back(self, now=float("inf")):
        """End the faults whose time has come; without an argument, all."""
        for k, (when, what, how) in list(self.away.items()):
            if now >= when:
                del self.away[k]
                with self.unless_exited(k):
                    how()
                self.report.say(f"  over: {what}")

    def children(self, k, are_workers):
        found = self.nodes.children(k).items()
        return sorted((role, pid) for role, pid in found if role.startswith("worker") == are_workers)

    def kill_one(self, k, are_workers):
        children = self.children(k, are_workers)
        if children:
            role, pid = self.random.choice(children)
            self.report.say(f"kill {role} of node {k}")
            signal_if_there(pid, signal.SIGKILL)

    def kill_worker(self, k):
        self.kill_one(k, True)

    def kill_daemon(self, k):
        self.kill_one(k, False)

    def kill_node(self, k):
        self.nodes.run("kill", k)
        self.send_away(k, self.random.choice((0, 2, 8)), f"kill node {k}", lambda: self.nodes.start(k))

    def kill_supervisor(self, k):
        """Its children must exit by themselves. Any that are left are killed before the node starts again."""
        def restart():
            self.nodes.kill_rest(k)
            self.nodes.start(k)

        signal_if_there(self.nodes.supervisor(k), signal.SIGKILL)
        self.send_away(k, self.random.choice((1, 4)), f"kill the supervisor of node {k}", restart)

    def kill_all(self, _):
        self.kill_together(self.nodes.numbers(), "all others")

    def kill_datacenter(self, k):
        self.kill_together(self.nodes.ring_of(k), "its data centre")

    def kill_together(self, numbers, others):
        """All processes get the signal before any node can react. The nodes return at different times."""
        self.bring_back()
        for pid in [pid for k in numbers for pid in (self.nodes.supervisor(k), *self.nodes.children(k).values())]:
            signal_if_there(pid, signal.SIGKILL)
        for k in numbers:
            self.nodes.kill_rest(k)
            self.send_away(k, self.random.choice((0, 0, 1, 4)), f"kill node {k} with {others}",
                           functools.partial(self.nodes.start, k))

    def pause_node(self, k):
        self.nodes.run("pause", k)
        self.send_away(k, self.random.choice((1, 3, 8, 25)), f"pause node {k}", lambda: self.nodes.run("resume", k))

    def pause_worker(self, k):
        workers = self.children(k, True)
        if workers:
            role, pid = self.random.choice(workers)
            signal_if_there(pid, signal.SIGSTOP)
            self.send_away(k, self.random.choice((0.5, 2, 10, 20)), f"pause {role} of node {k}",
                           lambda: signal_if_there(pid, signal.SIGCONT))

    def cut_off(self, k):
        self.nodes.net.link_of(k, "down")
        self.send_away(k, self.random.choice((1, 4, 12, 20)), f"cut off node {k}",
                       lambda: self.nodes.net.link_of(k, "up"))

    def gray_failure(self, k):
        failure = self.random.choice(gray.failures(self.nodes, k, self.random))
        failure.begin()
        self.send_away(k, self.random.choice((1, 4, 12)), failure.text, failure.end)

    def wipe(self, k):
        self.nodes.run("kill", k)
        self.nodes.run("wipe", k)
        self.send_away(k, self.random.choice((0, 3, 8)), f"lose the disk of node {k}", lambda: self.nodes.start(k))
        self.filling = k

    def swap(self, k):
        """One plan replaces up to all nodes of k's data centre, by `replace` or by `join` and `leave`."""
        members = self.nodes.ring_of(k)
        count = min(self.random.choice((len(members), self.random.randint(1, len(members)))), self.nodes.spare())
        old, leaves = self.random.sample(members, count), self.random.random() < 0.3
        new = [self.nodes.add(k) for _ in old]
        at = self.random.choice(members + new)

        def administer(*words):
            def attempt():
                with contextlib.suppress(OSError, Error):
                    return self.nodes.administer(at, *words)
            return eventually(f"node {at} takes {words}", attempt)

        for a, b in zip(old, new):
            for change in (("join", b), ("leave", a)) if leaves else (("replace", a, b),):
                administer(change[0], *(f"node{k}" for k in change[1:]))
        administer("commit", administer("plan")["plan"])
        self.report.say(f"replace nodes {old} by {new} at node {at}" + (", which leave" if leaves else ""))
        self.nodes.members = self.nodes.members + new
        self.replaced = old

    def change_ring(self, k):
        """Somebody gives a node another weight, whatever else is under way: partitions move."""
        name, weight = f"node{self.random.choice(self.nodes.ring_of(k))}", self.random.choice(WEIGHTS)
        try:
            self.nodes.administer(k, "clear")
            self.nodes.administer(k, "weight", name, weight)
            self.nodes.administer(k, "commit", self.nodes.administer(k, "plan")["plan"])
            done = "committed"
        except (OSError, Error) as error:
            done = f"not done: {error}"
        self.report.say(f"weight {weight} for {name} at node {k}: {done}")


def signal_if_there(pid, number):
    """A worker may have been put down by its supervisor meanwhile."""
    with contextlib.suppress(ProcessLookupError):
        kill(pid, number)
