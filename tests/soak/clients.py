"""The load: clients that write and read through all nodes while these fail, and note what they were promised."""
import random
import threading
import time
import traceback

from histories import Gathering, History, Lineage, elements, packed
from lib import Error
from nodes import replicas

TIMEOUTS_S = (3, 8)
AFTER_ERROR_S = 0.03  # or histories would consist of refusals
COMMANDS_PER_CONNECTION = 60
WRITERS, GATHERERS, HEIRS = 4, 3, 2
KEYS_OF_A_WRITER = 60
LINEAGES_OF_AN_HEIR = 40
GATHERINGS = 3
ELEMENTS_OF_A_CLIENT = 60  # then there is a new set: large ones are slow, and old ones should have their peace
MOST_WRITES = 30  # to a key: in the end there are some of all ages
MOST_DOUBTS = 2  # a history with more of them allows nearly all
LIVES_S = (0.05, 0.5, 2, 5)
EXPIRY_S = 3  # by PEXPIRE
READ_AFTER_SHARE = 0.2
TRACE_LINES = 8


class Load:
    """All clients, and what they have noted. `exact`: see History."""

    def __init__(self, nodes, report, seed, exact):
        self.nodes = nodes
        self.report = report
        self.exact = exact
        self.histories = []
        self.lineages = []
        self.gatherings = {}
        self.lock = threading.Lock()
        self.stopping = threading.Event()
        kinds = [Writer] * WRITERS + [Gatherer] * GATHERERS + [Heir] * HEIRS
        self.clients = [kind(self, number, f"{seed} {number}") for number, kind in enumerate(kinds)]

    def start(self):
        for client in self.clients:
            client.start()

    def stop(self):
        self.stopping.set()
        for client in self.clients:
            client.join()

    def gathering(self, key):
        with self.lock:
            return self.gatherings.setdefault(key, Gathering(key))


class Client(threading.Thread):
    """It goes from node to node, and on to another one when it is refused or not answered."""

    def __init__(self, load, number, seed):
        super().__init__(daemon=True)
        self.load = load
        self.report = load.report
        self.number = number
        self.random = random.Random(seed)
        self.connection = None
        self.node = None

    def run(self):
        while not self.load.stopping.is_set():
            try:
                self.node = self.random.choice(self.reachable())
                with self.load.nodes.connect(self.node, self.random.choice(TIMEOUTS_S)) as self.connection:
                    self.converse()
            except Error as error:
                self.report.count(f"refused with {str(error).split()[0]}")
                time.sleep(AFTER_ERROR_S)
            except OSError as error:
                self.report.count(f"ended by {type(error).__name__}")
                time.sleep(AFTER_ERROR_S)
            except Exception as error:  # an answer that is no RESP, or not of the kind that was asked for
                self.report.violation("strange answer", repr(error), traceback.format_exc().splitlines()[-TRACE_LINES:])
                time.sleep(AFTER_ERROR_S)

    def reachable(self):
        return self.load.nodes.numbers()

    def converse(self):
        for _ in range(self.random.randrange(1, COMMANDS_PER_CONNECTION)):
            if self.load.stopping.is_set():
                return
            self.step()

    def step(self):
        raise NotImplementedError


class Writer(Client):
    """SET, MSET, DEL and PEXPIRE of keys that nobody else writes; GET of everybody's. It stays in one data centre, where
    its keys have all guarantees of a cluster without others."""

    def __init__(self, *args):
        super().__init__(*args)
        datacenters = list(self.load.nodes.rings())
        self.datacenter = datacenters[self.number % len(datacenters)]
        self.names = 0
        self.mine = []
        for _ in range(KEYS_OF_A_WRITER):
            self.add_key()

    def reachable(self):
        return self.load.nodes.rings()[self.datacenter]

    def add_key(self):
        history = History(f"plain:{self.number}:{self.names}", self.load.exact, self.datacenter)
        self.names += 1
        self.mine.append(history)
        self.load.histories.append(history)

    def step(self):
        acts = {self.read: 35, self.overwrite: 20, self.write_expiring: 15, self.delete: 18, self.write_many: 5,
                self.expire: 7}
        act = self.random.choices(list(acts), acts.values())[0]
        history = self.random.choice(self.mine)
        act(history)
        self.report.count(act.__name__.replace("_", " "))
        if len(history.writes) > MOST_WRITES and history in self.mine:
            self.leave(history)

    def value(self, history):
        """Each value is another one, but for some that are empty; few are large."""
        kind = self.random.random()
        if kind < 0.03:
            return b""
        size = 0 if kind < 0.6 else self.random.randrange(2000 if kind < 0.99 else 1 << 20)
        return f"{history.key}#{len(history.writes)}#".encode().ljust(size, b"x")

    def read(self, _):
        history = self.random.choice(self.load.histories)
        newest, since = history.newest, time.time()
        value = self.connection("GET", history.key)
        until = time.time()
        exact = self.load.exact and history.datacenter == self.datacenter
        if not (history.allows(value, since, until, newest) if exact else history.allows_remote(value)):
            self.violation("wrong read", history, f"GET answered {value and value[:40]!r}", since, until)

    def violation(self, kind, history, what, since, until):
        start = self.report.start
        self.report.violation(kind, f"{history.key}: {what} at node {self.node} from {since - start:.3f} to "
                              f"{until - start:.3f}", history.story(start) + self.evidence(history.key))

    def evidence(self, key):
        """What replicas have now: a moment later they may agree again."""
        try:
            versions = [value[:40] for value in self.connection("CW.GET", key)[b"values"]]
            return [f"versions now: {versions}", *replicas(self.connection("CW.EXPLAIN", key))]
        except (Error, OSError) as error:
            return [f"versions now: {error}"]

    def write(self, command, writes):
        """The answer to a command that makes these writes, of (history, write). What is refused is in doubt."""
        try:
            return self.connection(*command)
        except (Error, OSError) as error:
            for history, write in writes:
                history.doubt(write, error)
                if len(history.doubts) > MOST_DOUBTS:
                    self.leave(history)
            raise

    def leave(self, history):
        """Write a new key instead. This one is still read, and looked at in the end."""
        self.mine.remove(history)
        self.add_key()

    def set(self, history, lives, *more):
        value = self.value(history)
        write = history.begin("SET", value, lives, self.node, time.time())
        self.write(("SET", history.key, value, *more), [(history, write)])
        history.acknowledge(write, time.time())

    def overwrite(self, history):
        self.set(history, None)

    def write_expiring(self, history):
        lives = self.random.choice(LIVES_S)
        self.set(history, lives, "PX", int(lives * 1000))

    def write_many(self, _):
        command, writes = ["MSET"], []
        for history in self.random.sample(self.mine, 5):
            value = self.value(history)
            command += [history.key, value]
            writes.append((history, history.begin("MSET", value, None, self.node, time.time())))
        self.write(command, writes)
        for history, write in writes:
            history.acknowledge(write, time.time())

    def delete(self, history):
        write = history.begin("DEL", None, None, self.node, time.time())
        found = self.write(("DEL", history.key), [(history, write)]) == 1
        now = time.time()
        if history.may_find(write, found, now):
            history.acknowledge(write, now, found)
        else:
            self.disbelieve(history, write, found, now)

    def expire(self, history):
        """Only where it is known what is there, if anything: an expiry writes what it finds once more."""
        if not history.is_settled():
            return
        write = history.begin_expiry("PEXPIRE", EXPIRY_S, self.node, time.time())
        try:
            found = self.write(("PEXPIRE", history.key, EXPIRY_S * 1000), [(history, write)]) == 1
            now = time.time()
            if history.may_find(write, found, now):
                history.acknowledge(write, now, found)
            else:
                self.disbelieve(history, write, found, now)
        finally:
            # One in doubt may yet give its expiry to what would be written now.
            if write.answered is None and history in self.mine:
                self.leave(history)

    def disbelieve(self, history, write, found, now):
        """An answer that cannot be true is told once; what the command did is in doubt."""
        history.doubt(write, f"answered {int(found)}")
        self.violation("wrong answer", history, f"{write.command} answered {int(found)}", write.began, now)


class Gatherer(Client):
    """Adds elements to sets that all gatherers add to."""

    def __init__(self, *args):
        super().__init__(*args)
        self.written = 0

    def step(self):
        key = f"gathered:{self.written // ELEMENTS_OF_A_CLIENT}:{self.random.randrange(GATHERINGS)}"
        gathering = self.load.gathering(key)
        found = self.connection("CW.GET", key)
        element = b"%d.%d" % (self.number, self.written)
        self.written += 1
        context = ("CTX", found[b"context"]) if found[b"context"] else ()
        began = time.time()
        self.connection("CW.PUT", key, packed(elements(found[b"values"]) | {element}), *context)
        start = self.report.start
        gathering.acknowledged[element] = (f"through node {self.node} from {began - start:.3f} to "
                                           f"{time.time() - start:.3f}")
        self.report.count("gather")


class Heir(Client):
    """Writes keys with the context of its own last answer, so that each version takes the place of the one before.
    A read AFTER that context must see the version, also in another data centre."""

    def __init__(self, *args):
        super().__init__(*args)
        self.names = 0
        self.mine = []

    def lineage(self):
        while len(self.mine) < LINEAGES_OF_AN_HEIR:
            self.mine.append(Lineage(f"lineage:{self.number}:{self.names}"))
            self.load.lineages.append(self.mine[-1])
            self.names += 1
        return self.random.choice(self.mine)

    def step(self):
        lineage = self.lineage()
        if lineage.context and self.random.random() < READ_AFTER_SHARE:
            self.read_after(lineage)
        context = ("CTX", lineage.context) if lineage.context else ()
        value, command = None, ("CW.DEL", lineage.key)
        if not context or self.random.random() < 0.75:
            value = self.next_value(lineage)
            command = ("CW.PUT", lineage.key, value)
        lineage.begin(command[0], value, self.node)
        try:
            answer = self.connection(*command, *context)
        except (Error, OSError) as error:
            lineage.doubt(error)
            if len(lineage.doubts()) > MOST_DOUBTS:
                self.mine.remove(lineage)
            raise
        lineage.acknowledge(answer[b"context"])
        self.report.count("inherit")

    def read_after(self, lineage):
        values = self.connection("CW.GET", lineage.key, "AFTER", lineage.context)[b"values"]
        self.report.count("read after")
        if not lineage.allows(values):
            self.report.violation("wrong read", f"{lineage.key}: CW.GET AFTER answered {values} at node {self.node}",
                                  lineage.story())

    def next_value(self, lineage):
        """The set that is there, often without one of its elements, and a new element."""
        members = elements([lineage.value() or b""])
        if members and self.random.random() < 0.5:
            members.discard(self.random.choice(sorted(members)))
        return packed(members | {b"%d" % len(lineage.writes)})
