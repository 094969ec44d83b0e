"""What was promised of a key: the history of its writes, and the answers that it allows.

A write takes effect at some moment between its beginning and its answer; one that was refused, or not answered at all,
at any moment after its beginning, or never: it stays in doubt. All rules here follow from that and from
docs/commands.md. Nothing here knows a cluster; tests/integration/replication/soak_histories.py is the test of it.
"""
import zlib

CLOCK_S = 0.2  # a worker looks at its clock once in a turn of its loop, and a busy machine may hold up either side
SHOWN_CHARS = 40
SHOWN_WRITES = 12


def fingerprint(value):
    """What stands for a value in a history, since values may be large."""
    return None if value is None else (value[:SHOWN_CHARS], len(value), zlib.crc32(value))


def shown(value):
    """A fingerprint for people."""
    return "nothing" if value is None else f"{value[0].decode(errors='replace')!r} ({value[1]} bytes)"


class Write:
    """One write: the fingerprint of its value (None: a delete), and the seconds that it lives (None: for ever)."""

    __slots__ = ("number", "command", "value", "lives", "node", "began", "answered", "error")

    def __init__(self, number, command, value, lives, node, began):
        self.number = number
        self.command = command
        self.value = value
        self.lives = lives
        self.node = node
        self.began = began
        self.answered = None
        self.error = None

    def may_show(self, value, since, until):
        """May a look at some moment from `since` to `until` find this value, or None, if no other write counts?"""
        if value is None:
            return self.value is None or (self.lives is not None and until >= self.began + self.lives - CLOCK_S)
        if value != self.value:
            return False
        # One that is in doubt may take effect late, and live as much longer.
        return self.lives is None or self.answered is None or since <= self.answered + self.lives + CLOCK_S

    def may_show_some(self, since, until):
        return self.value is not None and self.may_show(self.value, since, until)

    def line(self, start):
        if self.number == 0:
            return "#0 there was nothing"
        if self.answered is not None:
            outcome = f"answered at {self.answered - start:.3f}"
        else:
            outcome = f"in doubt: {self.error}" if self.error else "under way"
        lives = "" if self.lives is None else f" for {self.lives} s"
        return (f"#{self.number} {self.began - start:.3f} {self.command} {shown(self.value)}{lives}, node {self.node}, "
                f"{outcome}")


class History:
    """The writes of one key. One client makes them, one after the other; all clients may read the key meanwhile.

    exact: each read meets each acknowledged write, as with strict quorums, or where there are no nodes but the N of a
    key. Else another node may stand in for one that cannot be reached, and who writes may not see what is there, or see
    what is there no more: a delete then takes away only what it has seen, and a value that expires may have another one
    below it.
    """

    def __init__(self, key, exact, datacenter=""):
        self.key = key
        self.datacenter = datacenter  # the writer's
        self.exact = exact
        nothing = Write(0, "at first", None, None, "-", 0)
        nothing.answered = 0
        self.writes = [nothing]
        self.newest = 0  # number of the newest write that was acknowledged
        self.floor = 0   # what is older than this one is gone for good, unless it is in doubt
        self.doubts = []

    def begin(self, command, value, lives, node, now):
        return self._add(command, fingerprint(value), lives, node, now)

    def begin_expiry(self, command, lives, node, now):
        """A command that writes the newest value once more, to live so long."""
        return self._add(command, self.writes[-1].value, lives, node, now)

    def _add(self, *what):
        self.writes.append(Write(len(self.writes), *what))
        return self.writes[-1]

    def doubt(self, write, error):
        write.error = str(error) or type(error).__name__
        self.doubts.append(write)

    def acknowledge(self, write, now, found=None):
        """found: the answer tells that the command has found a value. If there has been one alone, it was that."""
        saw_all = found and sum(w.may_show_some(write.began, now) for w in self.writes[:write.number]) == 1
        write.answered = now
        self.newest = write.number
        if self.exact or saw_all:
            self.floor = write.number

    def may_find(self, write, found, now):
        """May a command that is not acknowledged yet say that it has found a value, or none?"""
        if not self.exact:
            return True
        before = self.writes[self.newest:write.number] + self.doubts
        if found:
            return any(w.may_show_some(write.began, now) for w in before)
        return any(w.may_show(None, write.began, now) for w in before)

    def allows(self, value, since, until, newest=None):
        """May a read from `since` to `until` answer this value? newest: what that was when the read began."""
        newest = self.newest if newest is None else newest
        value = fingerprint(value)
        top = self.writes[newest:] + self.doubts
        if any(w.may_show(value, since, until) for w in top):
            return True
        below = self.writes[self.floor:newest]
        return any(w.may_show(None, since, until) for w in top) and any(w.may_show(value, since, until) for w in below)

    def allows_remote(self, value):
        """May a read in another data centre answer this value? It may lag by any time, but it invents nothing."""
        return fingerprint(value) in {w.value for w in self.writes}

    def allows_siblings(self, values, since, until):
        """May CW.GET list these values? It omits an expired value, but lists the older siblings that this one hides."""
        if any(self.allows(value, since, until) for value in values):
            return True
        return any(w.lives is not None and w.may_show(None, since, until) and
                   set(map(fingerprint, values)) <= {older.value for older in self.writes[:w.number]}
                   for w in self.writes[self.newest:] + self.doubts)

    def is_settled(self):
        """Is it known what any command finds now, and from now on?"""
        return self.exact and not self.doubts and self.writes[-1].lives is None

    def story(self, start):
        """The newest writes and those in doubt, a line each; times are counted from `start`."""
        writes = self.writes[-SHOWN_WRITES:]
        return [w.line(start) for w in [d for d in self.doubts if d.number < writes[0].number] + writes]


class Lineage:
    """A key whose only writer gives the context of its own last answer: each write takes the place of the one before,
    and of nothing else. What was in doubt stays beside it, if it took effect."""

    def __init__(self, key):
        self.key = key
        self.writes = []  # [command, value or None, node, "" or the error]
        self.last = None  # number of the last write that was acknowledged
        self.context = None

    def begin(self, command, value, node):
        self.writes.append([command, value, node, "under way"])

    def doubt(self, error):
        self.writes[-1][3] = str(error) or type(error).__name__

    def acknowledge(self, context):
        self.writes[-1][3] = ""
        self.last = len(self.writes) - 1
        self.context = context

    def value(self):
        return None if self.last is None else self.writes[self.last][1]

    def doubts(self):
        """{number: value} of the writes in doubt."""
        return {i: value for i, (_, value, _, error) in enumerate(self.writes) if error}

    def allows(self, values):
        """May these be all versions that there are?"""
        mine, doubts = self.value(), self.doubts()
        others = [value for value in values if value != mine]
        if len(values) - len(others) > 1 or any(value not in doubts.values() for value in others):
            return False
        if mine is None or mine in values:
            return True
        # A write in doubt that came later may have taken its place.
        later = [value for i, value in doubts.items() if i > self.last]
        return None in later or any(value in others for value in later)

    def story(self):
        return [f"#{i} {command} {value!r}, node {node}, {error or 'acknowledged'}"
                for i, (command, value, node, error) in enumerate(self.writes)][-SHOWN_WRITES:]


class Gathering:
    """A set that all clients add to: each reads all versions, and writes their union and one element more with the
    context that it has read. No element that was acknowledged may ever be missing."""

    def __init__(self, key):
        self.key = key
        self.acknowledged = {}  # {element: how it came}

    def missing(self, values):
        there = elements(values)
        return [element for element in list(self.acknowledged) if element not in there]


def elements(values):
    """The union of versions of a set."""
    return {element for value in values for element in value.split()}


def packed(members):
    """A set as a value."""
    return b" ".join(sorted(members))
