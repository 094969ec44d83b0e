#!/usr/bin/env python3
"""A worker that another program keeps from the CPU it is pinned to goes to others."""
import os
import subprocess
import sys

from lib import Cluster, case, eventually, finish, skip

anywhere = os.sched_getaffinity(0)
if len(anywhere) < 2:
    skip("a worker leaves a crowded CPU", "there is no other")
    sys.exit(77)
cluster = Cluster(nodes=1, workers=1)


@case
def a_worker_leaves_a_crowded_cpu():
    worker = cluster.children(1)["worker-0"]
    cpu = cluster.dump(1)["workers"][0]["cpu"]
    with cluster.redis(1) as r:
        cluster.write(1, "v", range(2000))

        def has_left():
            r.pipeline([("KEYS", "nothing*")] * 100)  # work for the worker, and next to none for its client
            return os.sched_getaffinity(worker) == anywhere

        crowd = [subprocess.Popen(["sh", "-c", "while kill -0 $PPID; do :; done"]) for _ in range(2)]
        try:
            for program in crowd:
                os.sched_setaffinity(program.pid, {cpu})
            eventually("the worker leaves", has_left)
            eventually("that shows", lambda: cluster.dump(1)["workers"][0]["counters"]["cpu_roaming"] == 1)
        finally:
            for program in crowd:
                program.kill()
                program.wait()


finish()
