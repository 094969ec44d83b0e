#!/usr/bin/env python3
"""COMMAND DOCS and COMMAND INFO tell of a command what Redis 7.0 tells of it, but for what is refused
here or is here alone. Client tools make their hints of the one, cluster clients route by the other."""
from lib import Cluster, Redis, case, equal, finish
from lib_valkey import Redis70

# What the two sides may differ in: arguments of ours that Redis has not.
OURS = {"set": ["revision", "id", "context", "replicas", "ifeq-value", "ifne-value"], "client|kill": ["maxage"],
        "hscan": ["novalues"], "scan": ["complete"],
        "command|getkeys": ["command", "arg"],  # told by Redis 7.2
        "command|getkeysandflags": ["command", "arg"], "zrank": ["withscore"], "zrevrank": ["withscore"]}
FIELDS = ("name", "type", "token", "flags", "key_spec_index")


def pairs(reply):
    return reply if isinstance(reply, dict) else dict(zip(reply[::2], reply[1::2]))


def text(word):
    return word.decode() if isinstance(word, bytes) else word


def arguments(described):
    """As plain as can be compared."""
    out = []
    for one in described:
        one = {text(k): v for k, v in pairs(one).items()}
        plain = {f: sorted(map(text, one[f])) if f == "flags" else text(one[f]) for f in FIELDS if f in one}
        if "arguments" in one:
            plain["arguments"] = arguments(one["arguments"])
        out.append(plain)
    return out


def documented(r):
    """Name of each command and subcommand: its arguments."""
    found = {}

    def note(docs):
        for name, doc in pairs(docs).items():
            doc = {text(k): v for k, v in pairs(doc).items()}
            found[text(name)] = arguments(doc.get("arguments", []))
            note(doc.get("subcommands", []))

    note(r("COMMAND", "DOCS"))
    return found


def without(described, names):
    return [{**one, "arguments": without(one["arguments"], names)} if "arguments" in one else one
            for one in described if one["name"] not in names]


def compare(ours, theirs):
    different = {}
    for name in ours.keys() & theirs.keys():
        mine, redis = without(ours[name], OURS.get(name, [])), theirs[name]
        if mine != redis:
            different[name] = (mine, redis)
    equal(different, {})
    equal(len(ours.keys() & theirs.keys()) > 120, True)


# What COMMAND INFO tells of a command, up to the specifications of its keys. Tips differ between versions.
INFO = {"arity": 1, "flags": 2, "first key": 3, "last key": 4, "step": 5, "categories": 6, "keys": 8}
SINCE_7_2 = {("command|getkeys", "arity"), ("command|getkeysandflags", "arity"), ("cluster|shards", "flags"),
             ("cluster|slots", "flags"), ("zrank", "arity"), ("zrevrank", "arity"), ("wait", "flags")}
SINCE_7_2 |= {(name, "flags") for name in ("blmove", "blpop", "brpop", "brpoplpush", "bzpopmax", "bzpopmin")}
OUR_WAY = {("exec", "flags")}  # no skip_slowlog: the slow log shows EXEC instead of its commands


def in_any_order(value):
    """Sets are arrays in RESP2. Notes are for people."""
    if isinstance(value, list):
        return sorted((in_any_order(one) for one in (value[2:] if value[:1] == [b"notes"] else value)), key=repr)
    return value


cluster = Cluster(nodes=1, workers=1, options=["n=1", "r=1", "w=1"])


@case
def every_argument_of_our_own_commands_is_told():
    with Redis(cluster.port(1)) as r:
        ours = documented(r)
    equal([one["name"] for one in ours["cw.get"]], ["key", "replicas", "primaries", "milliseconds", "context"])
    equal([one["token"] for one in ours["cw.put"] if "token" in one], ["CTX", "W", "PW", "DW", "TIMEOUT", "ID"])
    equal({one["token"] for one in ours["cw.cluster"][0]["arguments"]},
          {"JOIN", "LEAVE", "REPLACE", "FORCE-REMOVE", "FORCE-RECOVER", "WEIGHT", "PLAN", "COMMIT", "CLEAR",
           "STOP-WAITING", "ACCEPT-LOSS",
           "STATUS", "HEALTH", "SAFE-TO-STOP", "DATABASES", "CAN-SHARD", "SPLIT-PROGRESS", "SHARDS-READY",
           "CAN-PLACE", "PLACE", "PLACED", "SUPERSEDED", "GROW", "SHRINK", "ARCHIVES", "UPGRADE",
           "JOIN-DATACENTER", "LEAVE-DATACENTER", "FORCE-REMOVE-DATACENTER"})


def all_arguments(port, protocol):
    with Redis(port) as r:
        r("HELLO", protocol)
        return sorted(documented(r).items())


def all_descriptions(port):
    with Redis(port) as r:
        names = sorted(documented(r))
        return [((name, field), in_any_order(info[at]))
                for name, info in zip(names, r("COMMAND", "INFO", *names)) for field, at in INFO.items()]


reference = Redis70("command_docs")
with reference.running():
    @case
    def arguments_are_those_of_redis():
        for protocol in (2, 3):
            compare(dict(all_arguments(cluster.port(1), protocol)), dict(reference.ask(all_arguments, protocol)))

    @case
    def commands_are_described_as_redis_describes_them():
        ours, theirs = dict(all_descriptions(cluster.port(1))), dict(reference.ask(all_descriptions))
        shared = (ours.keys() & theirs.keys()) - SINCE_7_2 - OUR_WAY
        equal([(key, ours[key], theirs[key]) for key in sorted(shared) if ours[key] != theirs[key]], [])
        assert len(shared) > 120 * len(INFO)
finish()
