#!/usr/bin/env python3
"""Every node is a Redis Sentinel: the replies, sentinel_port, and the switch when the master fails."""
import contextlib

from lib import REPLICA_OFFSET, Cluster, Error, Redis, case, equal, eventually, finish
from lib_failover import healthy_leader, settled_leader

NODES = (1, 2, 3)
NAMES = [b"mymaster", b"local", b"harbor", b"jobs"]
LISTED = NAMES[2:]  # the first two are other names of harbor
SENTINEL_OFFSET = 4
cluster = Cluster(options=["partitions=16", "databases=3", "sentinel_names=harbor, jobs:2",
                           f"sentinel_port={{port+{SENTINEL_OFFSET}}}", "sentinel_password=guard"])


def sentinel(k):
    r = Redis(cluster.port(k) + SENTINEL_OFFSET)
    equal(r("AUTH", "guard"), "OK")
    return r


def refusal(r, *words):
    try:
        return r(*words)
    except Error as error:
        return str(error)


def named_by(port, name="mymaster"):
    with Redis(port) as r:
        address = r("SENTINEL", "get-master-addr-by-name", name)
    return address and next(k for k in NODES if [b"127.0.0.1", b"%d" % cluster.port(k)] == address)


def leads(k, database):
    with cluster.redis(k) as r:
        return "role=leader" in r.info("groups").get(f"group{database}", "")


def agreed_master(nodes=NODES, name="mymaster", database=1):
    """The node that every worker of these nodes names, once it leads the database."""
    def agreed():
        named = {named_by(cluster.port(k) + 1 + worker, name) for k in nodes for worker in range(2)}
        return len(named) == 1 and named <= set(nodes) and leads(*named, database) and named.pop()
    return eventually(f"all workers name the leader as {name}", agreed)


def subscribe(stack, k):
    """Subscribers on a worker's port and on sentinel_port, whose workers know the master."""
    subscribers = [stack.enter_context(r) for r in (Redis(cluster.port(k) + 2), sentinel(k))]
    for r in subscribers:
        r("HELLO", 3)
        eventually("masters", lambda: len(r("SENTINEL", "MASTERS")) == len(LISTED))
        equal(r("SUBSCRIBE", "+switch-master")[2], 1)
    return subscribers


def await_switch(subscriber, away_from):
    """Each event continues the previous one of its name, so none is repeated. A busy machine may add elections."""
    ports = {}
    while any(ports.get(name, away_from) == away_from for name in NAMES[:3]):
        name, _, old, _, new = subscriber.read()[2].split()
        equal(ports.get(name, int(old)), int(old), f"the previous master of {name}:")
        assert old != new
        ports[name] = int(new)


@case
def every_worker_names_the_leader_of_the_names_database():
    for name, database in ("mymaster", 1), ("local", 1), ("harbor", 1), ("jobs", 2):
        agreed_master(name=name, database=database)


@case
def replies_have_the_form_of_redis_sentinel():
    for r, offset in (cluster.redis(1), 0), (sentinel(1), SENTINEL_OFFSET):
        masters = eventually("masters", lambda: r("SENTINEL", "MASTERS"))
        equal([master[1] for master in masters], LISTED)
        equal(masters[0][:10:2], [b"name", b"ip", b"port", b"runid", b"flags"])
        equal(eventually("replicas", lambda: r("SENTINEL", "REPLICAS", "local"))[0][:10:2], masters[0][:10:2])
        equal(r("SENTINEL", "get-master-addr-by-name", "other"), None)
        for subcommand in "MASTER", "SLAVES", "SENTINELS", "CKQUORUM", "FAILOVER":
            equal(refusal(r, "SENTINEL", subcommand, "other"), "ERR No such master with that name")
        eventually("a quorum", lambda: refusal(r, "SENTINEL", "CKQUORUM", "local").startswith("OK 3 usable"))
        equal(r("SENTINEL", "IS-MASTER-DOWN-BY-ADDR", "127.0.0.1", cluster.port(1), 0, "*"), [0, b"*", 0])
        r("HELLO", 3)
        master = r("SENTINEL", "MASTER", "harbor")
        equal([master[field] for field in (b"flags", b"num-other-sentinels", b"quorum")], [b"master", b"2", b"2"])
        with cluster.redis(2) as second, cluster.redis(3) as third:
            equal({int(other[b"port"]): other[b"runid"] for other in r("SENTINEL", "SENTINELS", "local")},
                  {cluster.port(2) + offset: second("SENTINEL", "MYID"),
                   cluster.port(3) + offset: third("SENTINEL", "MYID")})
        r.close()


@case
def sentinel_port_is_a_sentinel_and_nothing_else():
    with sentinel(1) as r, cluster.redis(1) as front:
        equal(r("ROLE"), [b"sentinel", LISTED])
        equal(r("HELLO", 3)[b"mode"], b"sentinel")
        equal(r.info("server")["redis_mode"], "sentinel")
        equal(r.info("sentinel")["sentinel_masters"], "2")
        equal(r("INFO", "keyspace"), b"txt:")
        for command in "GET a", "SELECT 1", "PUBLISH a b", "CLIENT LIST", "CONFIG GET *", "EVAL a 0", "MONITOR":
            assert refusal(r, *command.split()).startswith("ERR unknown "), command
        equal(r.pipeline([("CLIENT", "TRACKING", "ON", "BCAST"), ("PING",)]), ["OK", "PONG"])
        equal(front.info("clients")["tracking_clients"], "0")
        equal(r("SUBSCRIBE", "orders")[2], 1)
        equal(front("PUBLISH", "orders", "secret"), 0)
        equal(r("PING"), "PONG")
        equal(front("ROLE")[0], b"master")


@case
def sentinel_port_has_its_own_password():
    with cluster.redis(1) as front, Redis(cluster.port(1) + SENTINEL_OFFSET) as r:
        equal(front("CONFIG", "GET", "sentinel_password")[1], b"")
        front("CONFIG", "SET", "requirepass", "data")
        assert refusal(r, "SENTINEL", "MASTERS").startswith("NOAUTH")
        assert refusal(r, "AUTH", "data").startswith("WRONGPASS")
        assert refusal(front, "AUTH", "guard").startswith("WRONGPASS")
        front("CONFIG", "SET", "sentinel_password", "")
        equal(r("PING"), "PONG")
        front("ACL", "SETUSER", "app", "on", ">own", "+sentinel|myid")
        eventually("the user is known", lambda: refusal(r, "AUTH", "app", "own") == "OK")
        equal(len(r("SENTINEL", "MYID")), 40)
        assert refusal(r, "SENTINEL", "MASTERS").startswith("NOPERM")
        front("CONFIG", "SET", "requirepass", "", "sentinel_password", "guard")


def replica_port(k):
    return cluster.port(k) + REPLICA_OFFSET


def replicas_by(r):
    """{node: fields}, over RESP3."""
    listed = {int(replica[b"port"]): replica for replica in r("SENTINEL", "REPLICAS", "mymaster")}
    return {k: listed[replica_port(k)] for k in NODES if replica_port(k) in listed}


@case
def the_other_nodes_are_replicas_that_report_this_role_and_serve_reads():
    def check():
        master = agreed_master()
        wanted = {k: (b"slave", b"ok", b"%d" % cluster.port(master)) for k in NODES if k != master}
        return wanted == {k: (f[b"flags"], f[b"master-link-status"], f[b"master-port"])
                          for k, f in replicas_by(r).items()}
    with sentinel(1) as r:
        r("HELLO", 3)
        eventually("two healthy replicas", check)
        equal(r("SENTINEL", "MASTER", "mymaster")[b"num-slaves"], b"2")
    cluster.retry(1, 1, "SET", "greeting", "hello")
    for k in NODES:
        with Redis(replica_port(k)) as r:
            eventually("its master", lambda: r("ROLE") == [b"slave", b"127.0.0.1", cluster.port(agreed_master()),
                                                           b"connected", 0])
            equal([r.info("replication")[field] for field in ("role", "master_link_status")], ["slave", "up"])
            equal(r("HELLO", 3)[b"role"], b"replica")
            equal(r.pipeline([("SELECT", 1), ("GET", "greeting")]), ["OK", b"hello"])


@case
def only_an_administrator_may_fail_over():
    with cluster.redis(1) as front, sentinel(1) as r:
        front("CONFIG", "SET", "requirepass", "data")
        assert refusal(r, "SENTINEL", "FAILOVER", "mymaster").startswith("NOPERM")
        front("CONFIG", "SET", "requirepass", "")
        for user, *rules in ("asks", "+sentinel"), ("plain", "+@all", "-@admin"), ("tenant", "+@all", "db=2"):
            front("ACL", "SETUSER", user, "on", ">own", *rules)
            eventually("the user is known", lambda: refusal(r, "AUTH", user, "own") == "OK")
            assert refusal(r, "SENTINEL", "FAILOVER", "mymaster").startswith("NOPERM"), user


def settled_master():
    """The master, once every node prefers it as the leader. Nothing but a fault then moves it."""
    def settled():
        preferred = {group["members"][0]["name"] for k in NODES for group in cluster.admin(k, "status")["groups"]
                     if group["database"] == 1}
        return preferred == {f"node{(master := agreed_master())}"} and master
    return eventually("the preferred leader is the master", settled)


@case
def a_failover_changes_the_preferred_leader_on_all_nodes_and_outlasts_a_restart():
    before = settled_master()
    with contextlib.ExitStack() as stack:
        subscribers = [r for k in NODES for r in subscribe(stack, k)]
        r = stack.enter_context(sentinel(2))
        eventually("a successor is up", lambda: refusal(r, "SENTINEL", "FAILOVER", "mymaster") == "OK")
        for subscriber in subscribers:
            await_switch(subscriber, cluster.port(before))
    eventually("another node is preferred", lambda: settled_master() != before)
    after = settled_master()
    with sentinel(after) as r, sentinel(after) as subscriber:
        r("HELLO", 3)
        subscriber("HELLO", 3)
        eventually("a healthy replica", lambda: replicas_by(subscriber).get(before, {}).get(b"flags") == b"slave")
        subscriber("PSUBSCRIBE", "?sdown")
        for verb, channel, flags in ("kill", b"+sdown", b"s_down,slave,disconnected"), ("start", b"-sdown", b"slave"):
            cluster.run(verb, before)
            wanted = channel + b" slave 127.0.0.1:%d " % replica_port(before)
            while not b" ".join(subscriber.read()[2:]).startswith(wanted):
                pass
            eventually(f"the flags {flags}", lambda: replicas_by(r).get(before, {}).get(b"flags") == flags)
    equal(settled_master(), after)


def switches_after(fault, recovery):
    cluster.await_connected()
    with contextlib.ExitStack() as stack:
        subscribers = {k: subscribe(stack, k) for k in NODES}
        victim = agreed_master()
        others = [k for k in NODES if k != victim]
        cluster.run(fault, victim)
        try:
            for k in others:
                for subscriber in subscribers[k]:
                    await_switch(subscriber, cluster.port(victim))
            with cluster.redis(agreed_master(others)) as r:
                equal(r.pipeline([("SELECT", 1), ("SET", "after", fault)]), ["OK", "OK"])
        finally:
            cluster.run(recovery, victim)


@case
def the_master_changes_when_its_node_is_frozen():
    switches_after("pause", "resume")


@case
def the_master_changes_when_its_node_is_killed():
    switches_after("kill", "start")


# What a connection sends first, its pattern, and whether it gets the events.
PATTERN_SUBSCRIBERS = (
    ("PING", "*", True), ("CLIENT SETINFO lib-name Lettuce", "*", True), ("SENTINEL MASTERS", "*-*", True),
    ("CLIENT SETINFO lib-name node-redis", "[-+]slave", True), ("SELECT 1", "+*", True),
    ("SELECT 1", "*", False), ("GET a", "*", False), ("PUBLISH a b", "*", False), ("SUBSCRIBE orders", "*", False),
    ("CLIENT SETINFO lib-name redis-py", "*", False), ("PING", "*-*", False))


@case
def only_the_patterns_of_sentinel_clients_get_events():
    cluster.await_connected()
    with contextlib.ExitStack() as stack:
        subscribers = {k: [] for k in NODES}
        for k in NODES:
            for first, pattern, _ in PATTERN_SUBSCRIBERS:
                r = stack.enter_context(Redis(cluster.port(k) + 2))
                r.pipeline([first.split(), ("PSUBSCRIBE", pattern)])
                subscribers[k].append(r)
        witnesses = {k: subscribe(stack, k)[0] for k in NODES}
        victim = agreed_master()
        other = victim % 3 + 1
        cluster.run("pause", victim)
        try:
            await_switch(witnesses[other], cluster.port(victim))
            for r, (first, pattern, wanted) in zip(subscribers[other], PATTERN_SUBSCRIBERS):
                reply = r("PING")
                while reply[2:] == [b"a", b"b"]:
                    reply = r.read()
                equal(reply[0], b"pmessage" if wanted else b"pong", f"{first}, PSUBSCRIBE {pattern}:")
        finally:
            cluster.run("resume", victim)


@case
def without_sentinel_clients_a_bare_pattern_gets_no_events():
    plain = Cluster(workers=1, options=["partitions=8", "databases=2"])
    healthy_leader(plain)
    master = settled_leader(plain)
    with plain.redis(master % 3 + 1) as witness, plain.redis(master % 3 + 1) as application:
        # The worker learns the leader without a SENTINEL command.
        equal(witness.pipeline([("SELECT", 1), ("GET", "a")]), ["OK", None])
        witness("SUBSCRIBE", "+switch-master")
        application("PSUBSCRIBE", "*")
        plain.run("stop", master)
        equal(witness.read()[:2], [b"message", b"+switch-master"])
        equal(application("PING")[0], b"pong")
    plain.destroy()


@case
def a_node_that_is_cut_off_names_no_master():
    cluster.await_connected()
    alone = agreed_master()
    others = [k for k in NODES if k != alone]
    with cluster.redis(alone) as r:
        for k in others:
            cluster.run("pause", k)
        try:
            eventually("no master", lambda: r("SENTINEL", "MASTERS") == [])
            equal(r("SENTINEL", "get-master-addr-by-name", "mymaster"), None)
            assert refusal(r, "SENTINEL", "MASTER", "mymaster").startswith("CLUSTERDOWN")
            assert refusal(r, "SENTINEL", "CKQUORUM", "mymaster").startswith("NOQUORUM")
        finally:
            for k in others:
                cluster.run("resume", k)


@case
def a_stopping_master_tells_its_subscribers_of_its_successor():
    """The node waits only half a second for the successor, and logs if that was too short."""
    def is_told():
        cluster.await_connected()
        victim = agreed_master()
        logged = len(cluster.log(victim))
        with contextlib.ExitStack() as stack:
            subscribers = subscribe(stack, victim)
            if not leads(victim, 1):
                return False
            cluster.run("stop", victim)
            with contextlib.suppress(ConnectionError):
                for subscriber in subscribers:
                    await_switch(subscriber, cluster.port(victim))
                return True
        assert "before another node has taken over" in cluster.log(victim)[logged:], "the switch was not announced"
        cluster.run("start", victim)
        return False
    assert any(is_told() for _ in range(5)), "no successor takes over in time"


finish()
