#!/usr/bin/env python3
"""The HTTP server: its endpoints, its limits, and its answers while processes hang or nodes are down.

CLOCKWISE_WRITE_DOCS=1 rewrites the table in docs/metrics.md."""
import contextlib
import json
import os
import re
import signal
import socket
import subprocess
import time

import lib
import lib_http
from lib import case, equal, eventually

CONNECTIONS = 64  # SERVER_CONNECTIONS
# The watchdog must not replace the processes that a case stops.
cluster = lib_http.Cluster(3, 2, ["partitions=8", "databases=3", lib.Essential("watchdog_timeout=10m"),
                                  "probe_interval=200ms", "suspicion_timeout=1s"])


def until(what, condition):
    """Like eventually(), at a pace that leaves the CPU to the nodes."""
    return eventually(what, lambda: condition() or time.sleep(0.05))


def answers(k, path, status, pattern):
    def matches():
        got, body = cluster.get(k, path)
        return got == status and re.search(pattern, body)
    until(f"{path} answers {status} with {pattern}", matches)


def connect(k):
    return socket.create_connection(("127.0.0.1", cluster.http_port(k)), timeout=lib.PATIENCE_S)


def read_all(sock):
    """A server that closes with unread input resets the connection, after its reply."""
    data = b""
    with contextlib.suppress(ConnectionResetError):
        while chunk := sock.recv(65536):
            data += chunk
    return data


def exchange(request):
    with connect(1) as sock:
        with contextlib.suppress(ConnectionError):
            sock.sendall(request)
        return read_all(sock)


@contextlib.contextmanager
def stopped(pid):
    lib.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        lib.kill(pid, signal.SIGCONT)


# This request stays incomplete while the other cases run.
slow = connect(2)
slow.sendall(b"GET /metrics HTTP/1.1\r\nX-Slow: ")


@case
def a_healthy_node_is_alive_and_ready():
    answers(1, "/readyz", 200, r"\Aready\nOK: 3 of 3 nodes are up\n")
    answers(1, "/healthz", 200, r"\Aalive\n\Z")
    status, headers, page = cluster.request(1, "/?from=bookmark")
    equal((status, headers["Content-Type"]), (200, "text/html; charset=utf-8"))
    with open(os.path.join(lib.ROOT, "httpd", "page.html"), encoding="utf-8") as f:
        equal(page, f.read())


@case
def status_json_extends_the_answer_of_cluster_status():
    def same():
        status, expected = cluster.status(1), cluster.admin(1, "status")
        return set(status) == set(expected) | {"node", "ring", "shards", "history"} and all(
            status[key] == expected[key] for key in ("verdict", "reasons", "members", "epoch")) and status
    status = until("both agree", same)
    equal(status["node"]["name"], "node1")
    owners = [status["ring"]["members"][i]["name"] for i in status["ring"]["owners"]]
    equal({m["name"]: m["partitions"] for m in status["members"]}, {name: owners.count(name) for name in owners})


@case
def metrics_count_requests_and_show_disks_and_groups():
    until("the first sample", lambda: cluster.status(1)["history"])
    cluster.write(1, "value", range(200))
    until("200 writes", lambda: cluster.metrics(1).sum("request_duration_seconds_count", operation="write") >= 200)
    m = cluster.metrics(1)
    for worker in "01":
        buckets = m.values("request_duration_seconds_bucket", worker=worker, operation="write")
        equal(buckets, sorted(buckets))
        equal(buckets[-1], m.sum("request_duration_seconds_count", worker=worker, operation="write"))
    for family, kind in m.types.items():
        equal(family.endswith("_total"), kind == "counter", family)
    until("disk use", lambda: cluster.metrics(1).sum("disk_used_bytes", folder="journal"))
    until("one leader", lambda: sum(cluster.metrics(k).sum("raft_is_leader", database="2") or 0
                                    for k in (1, 2, 3)) == 1)
    until("the history has the writes", lambda: any(s["write_p99_us"] for s in cluster.status(1)["history"]))


def database_list(k, *words):
    return subprocess.run([os.path.join(lib.BUILD, "clockwise"), "-p", str(cluster.port(k)), "database", "list",
                           *words], capture_output=True, text=True, timeout=lib.PATIENCE_S, check=True).stdout


def databases(k):
    return json.loads(database_list(k, "--json"))["databases"]


@case
def each_database_shows_its_own_size_requests_and_errors():
    with cluster.redis(2) as r:
        r("SELECT", 1)
        r.pipeline([("SET", f"key{i}", "value") for i in range(10)])
        r.pipeline([("INCR", "key0"), ("GET",), ("PING",), ("BLPOP", "list", "0.01"), ("SELECT", 2), ("GET", "key0")])
        info = r.info("databases")
    assert ",requests=13," in info["database1"] and ",errors=2," in info["database1"], info
    assert ",requests=1," in info["database2"] and ",errors=0," in info["database2"], info
    m = cluster.metrics(2)
    equal([m.sum(f"database_{name}", database="1")
           for name in ("requests_total", "errors_total", "request_duration_seconds_count")], [13, 2, 11])
    equal(cluster.metrics(3).sum("database_requests_total", database="1"), 0)
    for k in (1, 2, 3):
        until("the sizes", lambda: [(d["db"], d["shards"], d["keys"]) for d in databases(k)]
              == [(0, 8, 200), (1, 1, 10), (2, 1, 0)])
        until("the bytes", lambda: databases(k)[1].get("bytes")
              == cluster.metrics(k).sum("database_bytes", database="1") == 90)
    assert databases(1)[0]["bytes"] > 0
    until("the rows' sizes", lambda: all(cluster.metrics(1).sum(f"database_{size}_bytes", database="1") > 0
                                         for size in ("uncompressed", "stored")))
    with cluster.redis(2) as r:
        r.pipeline([("SELECT", 1), ("CONFIG", "RESETSTAT")])
        assert ",errors=0," in r.info("databases")["database1"]


@case
def the_list_includes_the_writes_just_before_it():
    def is_listed(r, key):
        r("SET", key, 1)
        keys = databases(1)[1]["keys"]
        r("DEL", key)
        return (keys, databases(1)[1]["keys"]) == (11, 10)

    with cluster.redis(2) as r:
        r("SELECT", 1)
        # A stalled worker publishes late, so one round of several is enough.
        assert any(is_listed(r, "a") and is_listed(r, "b") for _ in range(10))


@case
def the_rules_and_the_dashboard_name_only_metrics_that_exist():
    m = cluster.metrics(1)
    names = {name for family in m.types for name in m.names_of(family)}
    for path in (os.path.join(lib_http.MONITORING, "alerts.yml"), os.path.join(lib_http.MONITORING, "dashboard.json"),
                 os.path.join(lib.ROOT, "docs", "monitoring.md")):
        with open(path) as f:
            used = set(re.findall(r"\bclockwise_\w+", f.read()))
        assert used, path
        equal(used - names, set(), path)


def metrics_table(m):
    rows = []
    for family, kind in m.types.items():
        labels = next((has for name, has in m.samples if name == m.names_of(family)[-1]), ())
        if family.startswith("clockwise_copy_"):  # only a running copy has samples
            labels = ("database", ""), ("kind", ""), ("to", "")
        rows.append(f"| `{family}` | {kind} | {', '.join(name for name, _ in labels)} | {m.help[family]} |\n")
    return "".join(rows)


def metrics_with_every_family():
    """Some families have samples only in a sharded database, or with several data centres."""
    node = lib_http.Cluster(2, 1, ["partitions=8", "databases=3"], datacenters=2)
    node.shard(2, 2)
    node.retry(1, 0, "CW.BACKUP", "REPORT", "/archive", 1, 0)
    node.write(1, "value", range(1))

    def complete():
        m = node.metrics(1)
        return all(any(name == m.names_of(family)[0] for name, _ in m.samples) for family in m.types
                   if not re.search("tls_certificate|clockwise_copy_", family)) and m
    return until("every family has a sample", complete)


@case
def the_manual_has_every_metric_and_every_alert():
    m = cluster.metrics(1)
    path = os.path.join(lib.ROOT, "docs", "metrics.md")
    with open(path) as f:
        page = f.read()
    if os.environ.get("CLOCKWISE_WRITE_DOCS"):
        page = page.split("| `clockwise_")[0] + metrics_table(metrics_with_every_family())
        with open(path, "w") as f:
            f.write(page)
    row = re.compile(r"^\| `(\w+)` \| (\w+) \|", re.M)
    equal(set(row.findall(page)) ^ set(row.findall(metrics_table(m))), set(), "set CLOCKWISE_WRITE_DOCS=1:")
    with open(os.path.join(lib_http.MONITORING, "alerts.yml")) as rules:
        with open(os.path.join(lib.ROOT, "docs", "monitoring.md")) as guide:
            equal(re.findall(r"^### (Clockwise\w+)", guide.read(), re.M), re.findall(r"alert: (\w+)", rules.read()))


@case
def bad_requests_get_an_error_and_harm_nothing():
    pid = cluster.children(1)["httpd"]
    equal(cluster.get(1, "/../node.conf")[0], 404)
    status, headers, _ = cluster.request(1, "/metrics", "POST")
    equal((status, headers["Allow"]), (405, "GET, HEAD"))
    assert exchange(b"HEAD /metrics HTTP/1.0\r\n\r\n").endswith(b"\r\n\r\n")
    for request, statuses in (
            (b"*1\r\n$4\r\nPING\r\n", b"400"),
            (b"GET /" + b"a" * 100000 + b" HTTP/1.1\r\n\r\n", b"400|413|414"),
            (b"GET / HTTP/1.1\r\n" + b"A: b\r\n" * 20000 + b"\r\n", b"400|413|431"),
            (b"POST / HTTP/1.1\r\nContent-Length: 1000000000\r\n\r\n" + b"a" * 100000, b"413"),
            (b"POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n" + b"0" * 200000, b"400|413")):
        reply = exchange(request)
        assert re.match(rb"HTTP/1\.. (%s) " % statuses, reply), (request[:40], reply[:80])
    equal(cluster.children(1)["httpd"], pid)


@case
def a_client_that_closes_its_side_gets_the_whole_page():
    with connect(1) as sock:
        sock.sendall(b"GET / HTTP/1.0\r\n\r\n")
        sock.shutdown(socket.SHUT_WR)
        equal(read_all(sock).partition(b"\r\n\r\n")[2].decode(), cluster.get(1, "/")[1])


@case
def idle_connections_neither_pile_up_nor_lock_out_a_scrape():
    pid = cluster.children(1)["httpd"]
    with contextlib.ExitStack() as stack:
        idle = [stack.enter_context(connect(1)) for _ in range(4 * CONNECTIONS)]
        equal(cluster.get(1, "/metrics")[0], 200)
        assert len(os.listdir(f"/proc/{pid}/fd")) < CONNECTIONS + 20
        assert re.match(rb"HTTP/1.1 (503|408) ", read_all(idle[0]))
    until("all are closed", lambda: len(os.listdir(f"/proc/{pid}/fd")) < 20)


@case
def httpd_maps_segments_read_only_and_is_replaced_after_a_kill():
    pid = cluster.children(1)["httpd"]
    with open(f"/proc/{pid}/maps") as f:
        equal({line.split()[1] for line in f if ".seg" in line}, {"r--s"})
    lib.kill(pid)
    until("it has exited", lambda: not lib.alive(pid))
    until("the restart is counted", lambda: cluster.metrics(1).sum("process_restarts_total", role="httpd") == 1)


@case
def a_hung_worker_or_gossipd_is_never_reported_as_healthy():
    worker, gossipd = cluster.children(1)["worker-1"], cluster.children(3)["gossipd"]
    with stopped(worker), stopped(gossipd):
        answers(1, "/readyz", 503, r"(?s)\Anot ready\n.*worker 1 has not responded.*node1 has a worker that does not")
        equal(cluster.metrics(1).sum("worker_up", worker="1"), 0)
        answers(3, "/readyz", 503, r"UNKNOWN: gossipd has not reported the cluster's health for \d+ s")
        status, m = cluster.status(3), cluster.metrics(3)
        equal((status["verdict"], "members" in status), ("UNKNOWN", False))
        equal((m.sum("cluster_health", state="unknown"), m.sum("cluster_members_up")), (1, None))
        answers(3, "/healthz", 503, "gossipd has not reported")
        answers(1, "/healthz", 503, "worker 1 has not responded")
    lib.kill(worker)
    lib.kill(gossipd)
    for k in (1, 3):
        answers(k, "/readyz", 200, r"\Aready\n")


@case
def a_slow_request_gets_408_although_bytes_keep_coming():
    def trickle():
        with contextlib.suppress(ConnectionError):
            slow.send(b"a")
        with contextlib.suppress(BlockingIOError):
            return slow.recv(100)
    slow.setblocking(False)
    assert until("the server gives up", trickle).startswith(b"HTTP/1.1 408 ")


@case
def readiness_follows_the_verdict_of_clockwise_health():
    cluster.run("kill", 3)
    answers(1, "/readyz", 200, "DEGRADED: node3 is down")
    cluster.write(1, "again", range(20))
    until("hints for node3", lambda: cluster.metrics(1).sum("member_hints_pending", member="node3"))
    cluster.run("kill", 2)
    answers(1, "/readyz", 503, "UNAVAILABLE: node. and node. are down; reads and writes fail")
    until("both agree", lambda: cluster.get(1, "/readyz") == (503, "not ready\n" + cluster.health(1)))
    until("the metrics agree", lambda: cluster.metrics(1).sum("partitions_unwritable") == 8)
    until("the page has the partitions", lambda: cluster.status(1)["ring"]["without_quorum"] == list(range(8)))
    until("the list agrees", lambda: [(d["state"], d["serving"], d.get("leader")) for d in databases(1)]
          == [("no quorum", False, None)] + [("no majority", False, "")] * 2)
    assert "no leader in databases 1-2" in database_list(1)
    answers(1, "/healthz", 200, "alive")


@case
def a_wrong_http_port_or_http_bind_is_refused():
    path = os.path.join(cluster.dir, "wrong.conf")
    for keys, error in (("http_port = 7379", "http_port: ports 7379 to 7379 overlap those of port"),
                        ("http_port = 9379\nhttp_bind = 127.0.0.1:9379", "must not include a port")):
        with open(path, "w") as f:
            f.write(f"[node]\ndata_dir = {cluster.dir}/unused\n{keys}\n")
        done = subprocess.run([os.path.join(lib.BUILD, "clockwised"), "-t", "-c", path], capture_output=True, text=True)
        assert done.returncode == 78 and error in done.stderr, done.stderr


lib.finish()
