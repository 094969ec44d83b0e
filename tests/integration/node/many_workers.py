#!/usr/bin/env python3
"""A node with the most workers that it may have."""
import json
import os
import re
import subprocess
import urllib.request

from lib import BUILD, CRASH, PATIENCE_S, SANITIZED, Error, Redis, case, equal, eventually, finish, kill
from lib_lone_node import LoneNode

WORKERS = 72 if SANITIZED else 256  # under ASan, 256 workers leave other tests no memory
LAST = WORKERS - 1
SOME = (0, 63, 64, WORKERS // 2, LAST)
KEYS = [f"key:{i}".encode() for i in range(2000)]


def worker_pid(index):
    return int(re.findall(rf"worker {index} \(pid (\d+)\) is ready", node.log())[-1])


def front():
    return Redis(node.port, timeout=PATIENCE_S)


def is_ready():
    with front() as r:
        return r.info("clockwise")["ring_ready"] == "1"


with LoneNode(WORKERS, cluster="partitions = 512\ndatabases = 2\nn = 1\nr = 1\nw = 1") as node:
    eventually("the node is up", lambda: " is up on " in node.log(), 5 * PATIENCE_S)
    eventually("all workers serve", is_ready)

    @case
    def database_0_is_written_read_and_scanned_through_the_front_port():
        with front() as r:
            equal(set(r.pipeline([("SET", key, key) for key in KEYS])), {"OK"})
            equal(r.pipeline([("GET", key) for key in KEYS]), KEYS)
            large = os.urandom(300000)  # many times a mailbox
            equal((r("SET", KEYS[0], large), r("GET", KEYS[0]) == large), ("OK", True))
            cursor, found = r("SCAN", 0, "COUNT", 1000)
            while cursor != b"0":
                cursor, more = r("SCAN", cursor, "COUNT", 1000)
                found += more
            equal(sorted(found), sorted(KEYS))
            equal(len({entry[2][1] for entry in r("CLUSTER", "SLOTS")}), WORKERS, "workers with slots")

    @case
    def database_1_serves_the_clients_of_all_workers():
        for index in range(WORKERS):
            with node.worker(index) as r:
                r("SELECT", 1)
                equal(r("INCR", "visits"), index + 1)

    @case
    def a_message_reaches_subscribers_on_any_worker():
        subscribers = [node.worker(index) for index in SOME]
        for r in subscribers:
            r("SUBSCRIBE", "news")
        with node.worker(LAST - 1) as r:
            r("SELECT", 1)  # in database 0, a worker port counts only its own clients
            equal(r("PUBLISH", "news", "hello"), len(SOME))
        for r in subscribers:
            equal(r.read(), [b"message", b"news", b"hello"])
            r.close()

    @case
    def client_list_shows_and_client_kill_finds_the_clients_of_all_workers():
        clients = [node.worker(index) for index in range(WORKERS)]
        ids = [r("CLIENT", "ID") for r in clients]
        clients[0]("SELECT", 1)
        listed = {int(number) for number in re.findall(rb"^id=(\d+) ", clients[0]("CLIENT", "LIST"), re.M)}
        equal(len(listed & set(ids)), WORKERS)
        equal(clients[0]("CLIENT", "KILL", "ID", ids[LAST]), 1)
        for r in clients:
            r.close()

    @case
    def a_new_user_is_known_to_the_other_workers_at_once():
        with node.worker(LAST) as first, node.worker(1) as second:
            first("ACL", "SETUSER", "ada", "on", ">secret", "+@all")
            equal(second("AUTH", "ada", "secret"), "OK")

    @case
    def the_tools_show_all_workers():
        dump = json.loads(subprocess.check_output([os.path.join(BUILD, "clockwise-shmdump"), node.run_dir, "--json"]))
        equal((len(dump["workers"]), len(dump["mailboxes"])), (WORKERS, WORKERS * (WORKERS - 1)))
        equal(dump["ring"]["members"][0]["workers"], WORKERS)
        subprocess.run([os.path.join(BUILD, "clockwise"), "-p", str(node.port), "cluster", "status"], check=True,
                       stdout=subprocess.DEVNULL)
        with urllib.request.urlopen(f"http://127.0.0.1:{node.http_port}/metrics", timeout=PATIENCE_S) as page:
            assert b'worker="%d"' % LAST in page.read()

    @case
    def a_worker_needs_little_memory_and_fewer_than_400_descriptors():
        pid = worker_pid(LAST)
        with open(f"/proc/{pid}/status") as f:
            kib = sum(int(line.split()[1]) for line in f if line.startswith(("RssAnon:", "VmPTE:")))
        descriptors = len(os.listdir(f"/proc/{pid}/fd"))
        print(f"# {kib} KiB of private memory and page tables, {descriptors} descriptors")
        assert descriptors < 400, descriptors
        assert kib < 32 << 10 or SANITIZED, kib

    @case
    def a_killed_worker_is_replaced_and_reached_again():
        pid = worker_pid(LAST)
        kill(pid)
        eventually("its successor is ready", lambda: worker_pid(LAST) != pid)
        with front() as r:
            def read():
                values = r.pipeline([("GET", key) for key in KEYS[1:]])
                return None if any(isinstance(value, Error) for value in values) else values
            equal(eventually("all keys are read", read), KEYS[1:])

    @case
    def the_node_stops_cleanly():
        node.process.terminate()
        equal(node.process.wait(PATIENCE_S), 0)
        equal(CRASH.findall(node.log()), [])


finish()
