#!/usr/bin/env python3
"""Save a picture of the status page of a healthy cluster under load.

usage: tests/monitoring/screenshot.py FILE.png"""
import sys
import threading
import time

import lib
import lib_browser
import lib_http

cluster = lib_http.Cluster(4, 1, ["partitions=64", "databases=9", "zone=rack{k}", "cluster.name=shop"])
done = threading.Event()


def load():
    with cluster.redis(1) as r:
        n = 0
        while not done.is_set():
            n += 1
            r.pipeline([("SET", f"key:{n % 2000}", "v" * 100)] + [("GET", f"key:{n * i % 2000}") for i in range(4)])
            database = 1 + n % 7 % 3
            r.pipeline([("SELECT", database), ("INCR", n % 100), ("GET", n % 130), ("SELECT", 0)])
            time.sleep(0.002)


for database in range(1, 4):
    with cluster.redis(1) as client:
        client.pipeline([("SELECT", database)] + [("SET", i, i) for i in range(130 * database)])
thread = threading.Thread(target=load, daemon=True)
thread.start()
browser = lib_browser.Browser()
browser.open(cluster.http_port(1))
lib.eventually("half a minute of history", lambda: time.sleep(1) or len(cluster.status(1)["history"]) >= 30)
while True:  # the verdict may change while the picture is taken
    browser.wait_for("#verdict", "OK")
    browser.screenshot(sys.argv[1])
    if browser.texts("#verdict") == ["OK"]:
        break
done.set()
thread.join()
