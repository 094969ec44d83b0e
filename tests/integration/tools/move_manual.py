#!/usr/bin/env python3
"""Follows "In ten minutes" of docs/migration.md as printed, while a job queue runs. Only ports and paths differ."""
import contextlib
import os
import re
import signal
import subprocess
import threading

from lib import BUILD, PATIENT, ROOT, SLOW_WATCHDOG, TRANSIENT, Error, Redis, case, equal, eventually, finish, free_base
from lib_move import FILES, server

BASE = free_base(3)
ENVIRONMENT = {**os.environ, "CLOCKWISE_CLUSTER": os.path.join(FILES.name, "cluster")}

# Each script may be repeated after an unknown outcome. A repeated write of the import still shows in "done".
ENQUEUE = """if redis.call('HSETNX', 'job:' .. ARGV[1], 'state', 'new') == 1 then
    redis.call('RPUSH', 'waiting', ARGV[1])
end"""
TAKE = "return redis.call('LINDEX', 'active', 0) or redis.call('LMOVE', 'waiting', 'active', 'LEFT', 'RIGHT')"
COMPLETE = """if redis.call('LREM', 'active', 1, ARGV[1]) == 1 then
    redis.call('RPUSH', 'done', ARGV[1])
    redis.call('EXPIRE', 'job:' .. ARGV[1], 3600)
    redis.call('XADD', 'events', 'MAXLEN', '~', 10, '*', 'done', ARGV[1])
end"""


class Queue:
    """Enqueues two jobs for each that it completes."""

    def __init__(self):
        self.enqueued, self.errors = 0, []

    def call(self, r, script, *arguments):
        while isinstance(reply := r.pipeline([("EVAL", script, 0, *arguments)])[0], Error):
            self.errors.append(str(reply))
            assert str(reply).startswith(TRANSIENT), reply
        return reply

    def work(self, port, stop):
        with Redis(port) as r:
            while not stop.wait(0.005):
                self.call(r, ENQUEUE, self.enqueued)
                self.enqueued += 1
                if self.enqueued % 2:
                    self.call(r, COMPLETE, self.call(r, TAKE))

    def advances(self):
        goal = self.enqueued + 30
        eventually("the queue advances", lambda: self.enqueued >= goal)

    @contextlib.contextmanager
    def running(self, port):
        stop = threading.Event()
        thread = threading.Thread(target=self.work, args=(port, stop), daemon=True)
        thread.start()
        try:
            self.advances()
            yield
            self.advances()
        finally:
            stop.set()
            thread.join()
        with Redis(port) as r:
            jobs = [int(job) for name in ("done", "active", "waiting") for job in r("LRANGE", name, 0, -1)]
        equal(jobs, list(range(self.enqueued)))


def steps_of_the_manual(redis_port):
    """{title: [(command, lines of output)]}"""
    with open(os.path.join(ROOT, "docs", "migration.md")) as f:
        text = f.read().split("## In ten minutes")[1].split("\n## ")[0]
    local = {"6379": redis_port, "7100": BASE + 100, "build/": BUILD + "/",
             "cluster up": f"cluster up -b {BASE} -w 1 -o {PATIENT} -o {SLOW_WATCHDOG}"}
    parts = re.split(r"^\*\*([\w ]+)\.?\*\*", re.sub("|".join(local), lambda m: str(local[m[0]]), text), flags=re.M)
    return {title: [(command, output.splitlines())
                    for command, output in re.findall(r"^\$ (.*)\n((?:[^$`].*\n)*)", body, re.M)]
            for title, body in zip(parts[1::2], parts[2::2])}


def without_figures(line):
    return re.sub(r"\d[\d,.]*( (B|KiB|MiB))?", "N", line.strip())


def start(command):
    return subprocess.Popen("exec " + command, shell=True, cwd=ROOT, env=ENVIRONMENT, text=True, stdout=subprocess.PIPE,
                            stderr=subprocess.STDOUT)


def prints(process, lines):
    seen = [""]
    for line in lines:
        while without_figures(seen[-1]) != without_figures(line):
            seen.append(process.stdout.readline())
            assert seen[-1], f"{process.args}: no {line!r} in {seen}"
        print("#", seen[-1].strip())


def succeeds(process):
    rest = process.stdout.read()
    equal(process.wait(), 0, f"{process.args}: {rest}")


def run(commands):
    for command, lines in commands:
        process = start(command)
        prints(process, lines)
        succeeds(process)


@case
def the_path_of_the_manual_loses_no_job():
    with server("--repl-diskless-sync-delay", 0) as port, contextlib.ExitStack() as cleanup:
        steps, queue = steps_of_the_manual(port), Queue()
        equal(list(steps), ["Install", "Follow", "Switch", "Verify", "Kill a node", "Go back"])
        cleanup.callback(run, [("scripts/cluster down", [])])
        run(steps["Install"])
        with queue.running(port):
            (command, lines), = steps["Follow"]
            tool = start(command)
            cleanup.callback(tool.kill)
            prints(tool, lines)
        tool.send_signal(signal.SIGINT)
        succeeds(tool)
        run(steps["Verify"])
        with queue.running(BASE + 100):
            run(steps["Kill a node"])
        run(steps["Go back"])
        with queue.running(port):
            print(f"# {queue.enqueued} jobs; errors: {queue.errors}")


finish()
