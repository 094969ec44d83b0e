#!/usr/bin/env python3
"""Celery and BullMQ run jobs with an argument and a result of 30 MB. The leader is killed while one is queued."""
import subprocess

import apps
from lib import Cluster, case, equal, finish
from lib_failover import healthy_leader, others

BYTES = 30_000_000
PATIENCE_S = 120

cluster = Cluster(3, options=["partitions=16"])


def survive(name: str) -> None:
    victim = healthy_leader(cluster)
    survivors = others(victim)
    with apps.start(apps.HERE / "load" / name, *map(cluster.port, survivors), {"APP_BYTES": BYTES},
                    stdin=subprocess.PIPE, stdout=subprocess.PIPE) as child:
        try:
            equal(child.stdout.readline(), "queued\n")
            cluster.run("kill", victim)
            for k in survivors:
                cluster.retry(k, apps.DATABASE, "SET", "recovered", 1)
            child.communicate(timeout=PATIENCE_S)
            cluster.run("start", victim)
            equal(child.returncode, 0)
        finally:
            child.kill()


@case
def celery_runs_large_tasks_across_a_failover() -> None:
    survive("celery-large.py")


@case
def bullmq_runs_large_jobs_across_a_failover() -> None:
    survive("bullmq-large.js")


finish()
