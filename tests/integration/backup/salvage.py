#!/usr/bin/env python3
"""clockwise salvage: flipped bits in every file, and damage that costs keys. ROUNDS=N SEED=N makes it a campaign."""
import os
import random
import re
import resource
import signal
import struct
import subprocess
from pathlib import Path

from lib import BUILD, Cluster, alive, case, despite_deletions, equal, eventually, finish, kill_together
from lib_backup import call, contents, path, run, same, shard, tool, write
from lib_runs import padded, run_bytes

SEED = int(os.environ.get("SEED", 1))
dice = random.Random(SEED)
OPTIONS = ["partitions=8", "databases=3", "request_timeout=60s", "segment_size=1mb"]
node = Cluster(nodes=1, workers=1, options=[*OPTIONS, "flush_age=200ms"])
PORT, DATA = node.port(1), Path(node.data_dir(1))
KEYS = [f"key:{i}" for i in range(200)]
FAR = 4 * 10**12
ROUNDS = int(os.environ.get("ROUNDS", 1))


def salvage(*options, status=(0,), data=DATA, **how):
    done = subprocess.run([os.path.join(BUILD, "clockwise"), "salvage", "--data-dir", data, *options],
                          capture_output=True, text=True, timeout=240, **how)
    assert done.returncode in status, f"status {done.returncode}: {done.stdout}{done.stderr}"
    return done.stdout + done.stderr


def listed(output):
    return {(int(db), key.encode()) for db, key in re.findall(r'database (\d+).*drop(?:ping)? "(.*)"', output)}


def fill():
    for db in (0, 1, 2):
        write(PORT, db, [("SET", key, dice.randbytes(100), "PXAT", FAR) for key in dice.sample(KEYS, 150)])
        write(PORT, db, [("DEL", key) for key in dice.sample(KEYS, 20)])


def state():
    def database_0():
        values = run(PORT, 0, [("GET", key) for key in KEYS])
        return all(not isinstance(value, Exception) for value in values) and values
    found = {(0, key.encode()): v for key, v in zip(KEYS, eventually("database 0 serves", database_0)) if v}
    for db in (1, 2):
        keys = contents(PORT, db)
        equal(call(PORT, db, "DBSIZE"), len(keys))
        found |= {(db, key): value for key, value in keys.items()}
    return found


def files():
    return {p: p.read_bytes() for p in sorted(DATA.rglob("*")) if p.is_file() and "quarantine" not in p.parts}


def crash():
    """Damage to a journal's last record looks like a torn write, so another record follows the test's own."""
    write(PORT, 0, [("SET", "last", 1)])
    processes = [node.supervisor(1), *node.children(1).values()]
    kill_together(processes)
    eventually("the node is gone", lambda: not any(map(alive, processes)))


def flip(file, at, mask):
    with open(file, "r+b") as f:
        os.pwrite(f.fileno(), bytes([os.pread(f.fileno(), 1, at)[0] ^ mask]), at)


def damage(pattern, text, mask=0xff, data=DATA, most=None):
    places = [(p, m.start()) for p in data.glob(pattern) for m in re.finditer(re.escape(text), p.read_bytes())]
    assert places, f"{text} is not in {pattern}"
    for file, at in places[:most]:
        flip(file, at, mask)


def start_without(wanted, dropped):
    node.run("start", 1)
    same(state(), {key: value for key, value in wanted.items() if key not in dropped})


@case
def a_running_node_is_refused_and_a_sound_one_stays_unchanged():
    global lease, script
    shard(PORT, 2, 2)
    fill()
    lease, script = call(PORT, 1, "CW.LEASE", "GRANT", 3_600_000), call(PORT, 1, "SCRIPT", "LOAD", "return 42")
    write(PORT, 1, [("SET", name, f"<{name}>", "LEASE", lease) for name in ("leased", "also leased")])
    for db in (1, 2):
        write(PORT, db, [command for i in range(300) for command in (
            ("HSET", "hash", i, f"<field {i}>"), ("RPUSH", "list", f"<item {i}>"), ("ZADD", "zset", i, f"<rank {i}>"),
            ("SADD", "set", f"<member {i}>"))])
        write(PORT, db, [("SET", "long", padded(b"", 8500) + b"<chunk>"), ("SET", "timed", "<timed>", "PXAT", FAR)])
    write(PORT, 1, [("CW.LOCK", "lock", lease), *(("SET", f"bulk:{i}", dice.randbytes(60_000)) for i in range(40))])
    eventually("database 1 has sorted runs", lambda: fill() or run_bytes(DATA, 1))
    dice.seed(SEED)  # the number of fills depends on the machine
    assert "a running node" in salvage("--yes", status=[1])
    crash()
    before = files()
    equal(salvage("--yes"), "No damage found.\n")
    same(files(), before)
    conf = Path(node.dir, "cluster.json")
    conf.write_text(conf.read_text().replace("200ms", "1h"))
    node.run("start", 1)


@case
def a_bit_in_the_middle_of_a_log_costs_nothing_even_after_a_start():
    for db in (0, 1, 2):
        write(PORT, db, [("SET", key, f"<logged {key}>") for key in KEYS])
        write(PORT, db, [("SET", key, "later") for key in KEYS[100:]])
    wanted = state()
    crash()
    damage("journal/0/*.wal", b"<logged key:7>", 1)
    for log in DATA.glob("groups/*/*.log"):
        if (at := log.read_bytes().find(b"<logged")) >= 0:
            flip(log, at, 1)
    flip(DATA / "vnodes/1/data.mdb", 16, 1)
    node.run("start", 1)
    eventually("the log names the command", lambda: node.log(1).count("clockwise salvage --data-dir") >= 3)
    node.run("stop", 1)
    equal(salvage("--yes").count("no key is lost"), 3)
    start_without(wanted, ())


@case
def worse_damage_drops_whole_keys_and_a_failed_run_changes_nothing():
    wanted = state()
    crash()
    for text in (b"<field 7>", b"<chunk>", b"<timed>", b"<leased>"):
        damage("groups/*/rows-*/data.mdb", text)
    damage("vnodes/*/data.mdb", b"<logged key:8>")
    dropped = {(0, b"key:8"), (1, b"leased"), *((db, key) for db in (1, 2) for key in (b"hash", b"long", b"timed"))}
    before = files()
    equal(listed(salvage()), dropped)
    tool(PORT, "backup", "--allow-partial", "--data-dir", str(DATA), path("damaged"),
         says=f"{len(wanted) + 1 - len(dropped)} keys")
    salvage("--yes", status=[1], preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_FSIZE, (20_000, 20_000)))
    same(files(), before)
    equal(listed(salvage("--yes")), dropped)
    kept = {p.read_bytes() for p in DATA.glob("quarantine/**/data.mdb")}
    equal([p for p, old in before.items() if p.name == "data.mdb" and old not in kept and
           not (p.exists() and p.read_bytes() == old)], [])
    equal(salvage(), "No damage found.\n")
    start_without(wanted, dropped)
    other = call(PORT, 1, "CW.LEASE", "GRANT", 60_000)
    eventually("the users can change",
               lambda: run(PORT, 1, [("ACL", "SETUSER", "app", "on", ">p", "~app:*", "+@all")]) == ["OK"])
    assert "another user" in str(run(PORT, 1, [("AUTH", "app", "p"), ("CW.LEASE", "RENEW", lease)])[1])
    equal(call(PORT, 1, "ACL", "DELUSER", "app"), 1)
    equal(run(PORT, 1, [("CW.LOCK", "lock", other), ("CW.LEASE", "REVOKE", lease), ("GET", "also leased")]),
          [None, "OK", None])
    assert call(PORT, 1, "CW.LOCK", "lock", other) > other


@case
def a_lost_record_uncovers_no_older_value_and_later_ones_stay():
    for db in (0, 1):
        write(PORT, db, [("SET", "key:9", "<lost>")])
        write(PORT, db, [("SET", "key:10", "after the loss")])
    write(PORT, 1, [("RPUSH", "list", "may build on the loss"), ("SET", "new", "x" * 9000)])
    wanted = state()
    write(PORT, 1, [("HSETEX", "brief", "PX", 2000, "FIELDS", 1, "field", "value")])
    crash()
    damage("journal/0/*.wal", b"<lost>")
    damage("groups/1/*.log", b"<lost>")
    dropped = {(0, b"key:9"), (1, b"key:9"), (1, b"list")}
    equal(listed(salvage("--yes")), dropped)
    node.run("start", 1)
    kept = {key: value for key, value in wanted.items() if key not in dropped}
    eventually("the field expires unread", lambda: call(PORT, 1, "DBSIZE") == sum(db == 1 for db, _ in kept))
    same(state(), kept)


@case
def a_killed_salvage_can_be_repeated_also_after_a_start():
    source = Path(__file__).parent / "../dummy/kill_at_step.c"
    subprocess.run(["cc", "-shared", "-fPIC", "-o", path("kill.so"), source], check=True)

    def is_killed(step):
        return "Keys dropped" not in salvage("--yes", status=[0, -signal.SIGKILL], env={
            **os.environ, "LD_PRELOAD": path("kill.so"), "KILL_AT_STEP": str(step)})

    # Step 6 lies between the two renames of a rebuilt vnode.
    for step in [*dice.sample(range(1, 61), min(60, 3 * ROUNDS)), 6]:
        text = f"<step {step}>".encode()
        for db in (0, 1):
            write(PORT, db, [("SET", "key:11", text)])
            write(PORT, db, [("SET", "key:12", step)])
        wanted = state()
        crash()
        for pattern in ("journal/0/*.wal", "groups/1/*.log"):
            damage(pattern, text, 1, most=1)
        for file in (DATA / "vnodes/1/data.mdb", *DATA.glob("groups/1/rows-*/data.mdb")):
            flip(file, 16, 1)
        print(f"# killed at step {step}: {is_killed(step)}")
        if dice.random() < 0.5:
            node.run("start", 1)
            node.run("stop", 1)
        equal(listed(salvage("--yes")), set())
        start_without(wanted, ())
        drafts = despite_deletions(lambda: list(DATA.rglob("*.new")))
        equal([p for p in drafts if "quarantine" not in p.parts and p.is_dir()], [])


@case
def small_files_are_reported_and_repaired():
    wanted = state()
    node.run("stop", 1)
    sound = files()
    small = [p for p, content in sound.items() if content and p.suffix not in (".wal", ".log", ".mdb") and
             not p.name.startswith(("founded", "reserve", "spare-"))]
    for file in small:
        flip(file, dice.randrange(len(sound[file])), 1 << dice.randrange(8))
    flipped = files()
    equal({DATA / name for name in re.findall(r"(.*): damaged; nothing is lost", salvage())} ^ set(small), set())
    same(files(), flipped)
    originals = [Path(p) for p in re.findall(r"the original is in (.*)", salvage("--yes"))]
    equal(sorted(p.read_bytes() for p in originals), sorted(flipped[p] for p in small))
    for original in originals:
        original.unlink()
    equal(salvage(), "No damage found.\n")
    (DATA / "node-id").write_bytes(bytes(512))
    assert "node-id: repaired" in salvage("--yes")
    equal([p for p in small if p.name != "catalog" and p.read_bytes() != sound[p]], [])
    flip(DATA / "workers/workers", 0, 0xff)
    assert "workers: damaged beyond repair" in salvage("--yes")
    start_without(wanted, ())


@case
def a_bit_flips_in_each_file():
    for _ in range(ROUNDS):
        fill()
        wanted, identity, flips = state(), call(PORT, 0, "CLUSTER", "MYID"), []
        crash()
        (DATA / "moved").write_text("stopped\n")
        for name in ("suspects", "journal/0/suspects"):
            (DATA / name).write_bytes(struct.pack("<ii", 1, ~1))
        for file, content in files().items():
            if content.strip(b"\0"):
                at = next(at for at in iter(lambda: dice.randrange(len(content)), None) if content[at])
                flips.append((file, at, 1 << dice.randrange(8)))
                flip(*flips[-1])
        flipped = files()
        output = salvage("--yes")
        node.run("start", 1)
        found = state()
        same(found, {key: wanted[key] for key in found})
        lost = wanted.keys() - found.keys()
        print(f"# {len(flips)} bits have cost {len(lost)} keys")
        assert len(lost) <= 3 and (lost <= listed(output) or "unreadable" in output), (lost, flips, output)
        equal((call(PORT, 0, "CLUSTER", "MYID"), call(PORT, 1, "EVALSHA", script, 0)), (identity, 42))
        crash()
        for file, at, mask in flips:  # so that the next round does not add a second bit
            if file.exists() and file.read_bytes() == flipped[file]:
                flip(file, at, mask)
        node.run("start", 1)


@case
def a_lone_node_does_not_start_with_lost_users():
    write(PORT, 0, [("ACL", "SETUSER", "<lost>")])
    write(PORT, 0, [("ACL", "SETUSER", "kept")])
    wanted = state()
    node.run("stop", 1)
    damage("catalog", b"<lost>")
    original = (DATA / "catalog").read_bytes()
    refused = subprocess.run([os.path.join(BUILD, "clockwised"), "-c", DATA.parent / "node.conf"],
                             capture_output=True, text=True, timeout=60)
    assert refused.returncode == 1 and "run clockwise salvage" in refused.stderr, refused
    assert "check ACL LIST" in salvage() and (DATA / "catalog").read_bytes() == original
    kept = re.findall(r"catalog: rebuilt; the original is in (.*)", salvage("--yes"))
    equal([Path(p).read_bytes() for p in kept], [original])
    start_without(wanted, ())
    equal(call(PORT, 0, "ACL", "USERS"), [b"default", b"kept"])


@case
def a_replica_with_others_is_left_to_its_leader():
    three = Cluster(nodes=3, workers=1, options=OPTIONS)
    data = Path(three.data_dir(3))
    write(three.port(1), 1, [("SET", "key", "<value>")])

    def logs():
        return b"".join(p.read_bytes() for p in sorted(data.glob("groups/1/*.log")))
    eventually("node 3 has the write", lambda: b"<value>" in despite_deletions(logs))
    three.run("stop", 3)
    damage("groups/1/*.log", b"<value>", data=data)
    before = logs()
    assert "the leader reloads it" in salvage("--yes", data=data) and logs() == before
    three.run("start", 3)
    equal(call(three.port(3), 1, "GET", "key"), b"<value>")


finish()
