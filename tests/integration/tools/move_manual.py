#!/usr/bin/env python3
"""Follows docs/replace-redis.md as printed, while a job queue runs. Only ports and paths differ."""
import contextlib
import os
import re
import signal
import subprocess
import threading

from lib import BUILD, PATIENT, ROOT, SLOW_WATCHDOG, TRANSIENT, Error, Redis, case, equal, eventually, finish, free_base
from lib_move import FILES
from lib_page import read_page, steps

BASE = free_base(4)
REDIS_PORT = BASE + 400
ENVIRONMENT = {**os.environ, "CLOCKWISE_CLUSTER": os.path.join(FILES.name, "cluster"), "TMPDIR": FILES.name}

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


def sections_of_the_page():
    """{title: [(command, output)]}"""
    local = {"6390": REDIS_PORT, **{f"7{k}00": BASE + 100 * k for k in (1, 2, 3)}, "build/": BUILD + "/",
             "cluster up": f"cluster up -b {BASE} -w 1 -o {PATIENT} -o {SLOW_WATCHDOG}",
             "redis-cli": "redis-cli --no-raw"}
    page = re.sub("|".join(local), lambda m: str(local[m[0]]), read_page("docs/replace-redis.md"))
    return {section.split("\n")[0]: steps(section) for section in page.split("\n## ") if steps(section)}


def without_figures(line):
    return re.sub(r"\d[\d,.]*( (B|KiB|MiB))?", "N", line.strip())


def start(command):
    return subprocess.Popen("exec " + command, shell=True, cwd=ROOT, env=ENVIRONMENT, text=True, stdout=subprocess.PIPE,
                            stderr=subprocess.STDOUT)


def prints(process, output):
    seen = [""]
    for line in output.splitlines():
        while without_figures(seen[-1]) != without_figures(line):
            seen.append(process.stdout.readline())
            assert seen[-1], f"{process.args}: no {line!r} in {seen}"
        print("#", seen[-1].strip())


def succeeds(process):
    rest = process.stdout.read()
    equal(process.wait(), 0, f"{process.args}: {rest}")


def run(commands):
    for command, output in commands:
        process = start(command)
        if command.startswith("redis-cli"):
            equal(process.stdout.read(), output, f"{command}:")
        else:
            prints(process, output)
        succeeds(process)


@case
def the_path_of_the_manual_loses_no_job():
    sections, queue = sections_of_the_page(), Queue()
    equal(list(sections),
          ["Start a Redis", "Start Clockwise", "Copy the data", "Switch", "Kill a node", "Go back", "Clean up"])
    with contextlib.ExitStack() as cleanup:
        (command, _), *writes = sections["Start a Redis"]
        cleanup.callback(start(command.removesuffix("&")).kill)
        eventually("Redis answers", lambda: start(f"redis-cli -p {REDIS_PORT} PING").communicate()[0] == "PONG\n")
        run(writes)
        cleanup.callback(lambda: start("scripts/cluster down").communicate())
        run(sections["Start Clockwise"])
        with queue.running(REDIS_PORT):
            (command, output), *writes = sections["Copy the data"]
            tool = start(command)
            cleanup.callback(tool.kill)
            prints(tool, output)
            run(writes)
        tool.send_signal(signal.SIGINT)
        succeeds(tool)
        run(sections["Switch"])
        with queue.running(BASE + 200):
            run(sections["Kill a node"])
        run(sections["Go back"])
        with queue.running(REDIS_PORT):
            print(f"# {queue.enqueued} jobs; errors: {queue.errors}")
        run(sections["Clean up"])


finish()
