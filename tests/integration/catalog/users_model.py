#!/usr/bin/env python3
"""After random edits of files, commands, reloads and restarts on three nodes, every login, every permission and the
status of every reload equal those of a model of "Edits of the files" in docs/security.md. SEED and STEPS vary it."""
import collections
import itertools
import os
import random
import subprocess
import tempfile
from pathlib import Path

from lib import BUILD, Cluster, NoAnswer, case, equal, eventually, finish
from lib_catalog import replies

SEED, STEPS = int(os.environ.get("SEED", 1)), int(os.environ.get("STEPS", 240))
NODES, FIELDS = (1, 2, 3), ("passwords", "rights", "state")
ABSENT = dict.fromkeys(FIELDS, frozenset())  # each field is a set of values; only the passwords can be several
COVERS = {"@read": {"get", "keys"}, "@write": {"set", "flushall"}, "@dangerous": {"keys", "flushall"},
          "set": {"set"}, "get": {"get"}}
PROBES = [("get", "a"), ("get", "b"), ("set", "a", 1), ("set", "b", 1), ("keys", "*"), ("flushall",)]
Rights = collections.namedtuple("Rights", "keys commands selector")
rng, serial, seen = random.Random(SEED), itertools.count(), collections.Counter()


def one(value):
    return frozenset([value])


def allows(rights, command, key=None, *_):
    allowed = False
    for rule in rights.commands:
        allowed = rule[0] == "+" if command in COVERS[rule[1:]] else allowed
    by_selector = rights.selector and (command, key) == ("get", "b")
    return by_selector or allowed and (command == "keys" or rights.keys in ("*", key))


def only_adds_denials(old, new):
    denials = tuple(rule for rule in new.commands[len(old.commands):] if rule[0] == "-")
    return not old.selector and new == old._replace(commands=old.commands + denials)


def words(user):
    rights, = user["rights"]
    return [*user["state"], *(f">{p}" for p in sorted(user["passwords"])), f"~{rights.keys}", *rights.commands,
            *["(~b +get)"] * rights.selector]


class User:
    """The manual's rule, for one name."""

    def __init__(self, first=ABSENT):
        self.now, self.versions = first, [first]
        self.files, self.read = dict.fromkeys(NODES, first), dict.fromkeys(NODES, first)
        self.withdrawn = {}  # value: (time, author)
        self.rights_commanded = -1  # the time
        self.accepted = collections.defaultdict(int)  # (node, field): the time of its last accepted edit
        self.refused = {}  # (node, field): what the line had, and what was in force, before the refused edit
        self.passwords = set(first["passwords"])

    def change(self, new, author):
        for field in FIELDS:
            self.withdrawn.update(dict.fromkeys(self.now[field] - new[field], (next(serial), author)))
        if new == ABSENT != self.now:
            self.withdrawn["user"] = next(serial), author
        if new["rights"] != self.now["rights"] and author == "command":
            self.rights_commanded = next(serial)
        self.now = new

    def reload(self, k):
        """Whether the edit is in force."""
        old, line, now = self.read[k], self.files[k], self.now
        edited = {f for f in FIELDS
                  if (self.refused[k, f] != (line[f], now[f]) if (k, f) in self.refused else line[f] != old[f])}
        fresh = line["passwords"] - now["passwords"] - set(self.withdrawn)

        def is_current(f):
            return old[f] == now[f] or self.refused.get((k, f)) == (now[f], now[f])

        def revives(f, values):
            return any(author == "command" or not is_current(f) or self.accepted[k, f] < time
                       for time, author in (self.withdrawn[v] for v in values - {"off"} if v in self.withdrawn))
        refused = {f for f in edited if revives(f, line[f] - now[f])}
        if line == ABSENT or not edited:
            new = ABSENT if line == ABSENT != old else now
        elif now == ABSENT:
            returns = not refused and not revives("state", {"user"})
            is_created = is_current("state") and (returns or fresh and "passwords" not in refused)
            new, refused = (line, set()) if is_created else (now, edited)
        else:
            missed_command = self.rights_commanded > self.accepted[k, "rights"]
            if missed_command and line["rights"] != now["rights"] and not is_current("rights"):
                refused |= edited & {"rights"}
            if only_adds_denials(*now["rights"], *line["rights"]):
                refused -= {"rights"}
            if refused and "on" in line["state"] - now["state"]:
                refused |= edited & {"state"}
            new = {f: line[f] if f in edited - refused else now[f] for f in FIELDS}
            if "passwords" in refused:
                new["passwords"] = now["passwords"] - (old["passwords"] - line["passwords"]) | fresh or now["passwords"]
        self.change(new, "file")
        for f in FIELDS:
            before = self.refused.pop((k, f), (old[f], now[f]))
            if f in refused:
                self.refused[k, f] = before if old[f] != now[f] else (now[f], now[f])
            elif f in edited:
                self.accepted[k, f] = next(serial)
            seen[f, f in refused] += f in edited
        self.read[k] = line
        return not refused

    def vary(self, user, fields=FIELDS):
        self.passwords.add(password := f"p{next(serial)}")
        commands = tuple(rng.choice("++-") + name for name in rng.sample(sorted(COVERS), rng.randint(1, 4)))
        kept = sorted(user["passwords"])[:rng.randrange(2) * (fields == FIELDS)]
        other = {"state": one("off" if "on" in user["state"] and rng.randrange(2) else "on"),
                 "passwords": frozenset([password, *kept]),
                 "rights": one(Rights(rng.choice("**a"), commands, rng.randrange(4) == 0))}
        return other if user == ABSENT else {**user, **{f: other[f] for f in rng.choices(fields, k=2)}}


FOLDER = tempfile.TemporaryDirectory()
default = User({"state": one("on"), "passwords": one("first"),
                "rights": one(Rights("*", ("+@read", "+@write"), False))})
users = {"app": User()}


def write_files(k, tail=""):
    lines = [f"user {name} {' '.join(words(u.files[k]))}\n" for name, u in users.items() if u.files[k] != ABSENT]
    Path(FOLDER.name, f"users{k}").write_text("user root on >root ~* +@all\n" + "".join(lines) + tail)
    Path(FOLDER.name, f"password{k}").write_text(*default.files[k]["passwords"])


os.umask(0o077)
for node in NODES:
    write_files(node)
cluster = Cluster(nodes=3, workers=1, options=[
    "partitions=8", "databases=1", "request_timeout=60s", f"aclfile={FOLDER.name}/users{{k}}",
    f"requirepass_file={FOLDER.name}/password{{k}}"])


def admin(k, *commands):
    return replies(cluster.port(k), 0, ("AUTH", "root", "root"), *commands)[1:]


def reload(k):
    return subprocess.run([os.path.join(BUILD, "clockwised"), "--reload", str(cluster.supervisor(k))],
                          capture_output=True, text=True, timeout=100)


def compare():
    everybody = {**users, "default": default}.items()
    wanted = {("ACL", "DRYRUN", name, *probe): any(allows(rights, *probe) for rights in u.now["rights"])
              for name, u in everybody for probe in PROBES}
    wanted.update({("AUTH", name, p): "on" in u.now["state"] and p in u.now["passwords"]
                   for name, u in everybody for p in u.passwords})
    for k in NODES:
        if wrong := [(c, got) for c, got in zip(wanted, admin(k, *wanted)) if (got == "OK") != wanted[c]]:
            raise NoAnswer(k, wrong)
    return True


def edit(k, u):
    """A new version, an earlier one, what is in force, or no line. Some nodes get it late, or never."""
    if u is default:
        line = rng.choice([u.vary(u.files[k], ["passwords"]), rng.choice(u.versions), u.now])
    else:
        line = rng.choices([u.vary(u.files[k]), rng.choice(u.versions[-4:]), u.now, ABSENT], [5, 3, 2, 1])[0]
    u.versions.append(line)
    for each in rng.choice([NODES, [k]]):
        u.files[each] = line


def command(k, name, u):
    if u is default:
        new = rng.choice([u.vary(u.now, ["passwords"]), u.files[k]])
        request = "CONFIG", "SET", "requirepass", *new["passwords"]
    else:
        new = rng.choices([u.vary(u.now), u.files[k], ABSENT], [4, 2, 1])[0]
        request = ("ACL", "DELUSER", name) if new == ABSENT else ("ACL", "SETUSER", name, "reset", *words(new))
    equal(admin(k, request), [int(u.now != ABSENT) if new == ABSENT else "OK"])
    u.versions.append(new)
    u.change(new, "command")


def read_files(k, restarts=False):
    write_files(k)
    refused = [name for name, u in (*users.items(), ("default", default)) if not u.reload(k)]
    if restarts:
        cluster.run("kill", k)
        cluster.run("start", k)
        for _ in range(2):  # the second change is surely queued after the node's edits
            eventually("it takes changes", lambda: admin(k, ("ACL", "DELUSER", "nobody")) == [0])
        return
    done = reload(k)
    equal(done.returncode, int(bool(refused)), f"{refused}, {done.stderr}")
    assert not refused or f"user {refused[0]} " in done.stderr and "ACL SETUSER" in done.stderr, done.stderr


def replace_user(name):
    """A long history refuses most edits."""
    for old, u in users.items():
        u.files = dict.fromkeys(NODES, ABSENT)
        admin(1, ("ACL", "DELUSER", old))
    users.clear()
    users[name] = User()
    for k in NODES:
        default.files[k] = default.now
        read_files(k)


@case
def every_decision_equals_that_of_the_manuals_rule():
    eventually("the order begins", lambda: all(admin(k, ("ACL", "DELUSER", "nobody")) == [0] for k in NODES))
    for step in range(1, STEPS + 1):
        k, chance = rng.choice(NODES), rng.random()
        name, u = ("default", default) if rng.randrange(8) == 0 else next(iter(users.items()))
        if step % 40 == 0:
            replace_user(f"app{step}")
        elif chance < 0.15:
            command(k, name, u)
        elif chance < 0.2:
            edit(k, u)
            write_files(k, "user wrong +nonsense\n")
            done, line = reload(k), Path(FOLDER.name, f"users{k}").read_text().count("\n")
            assert done.returncode == 1 and f"users{k}:{line}: " in done.stderr, done
        else:
            if chance < 0.7:
                edit(k, u)
            read_files(k, restarts=step % 40 == 25)
        eventually(f"the nodes agree with the model at step {step} of seed {SEED}", compare)
    assert all(seen[f, refused] for f in FIELDS for refused in (False, True)), seen


finish()
