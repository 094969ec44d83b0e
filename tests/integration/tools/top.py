#!/usr/bin/env python3
"""clockwise top: its figures, a stalled worker, a stopped node, and the state in which it leaves a terminal."""
import contextlib
import os
import pty
import re
import select
import signal
import subprocess
import tempfile
import termios

from lib import BUILD, Cluster, case, equal, eventually, finish, kill

TOP = [os.path.join(BUILD, "clockwise"), "top", "--interval", "100ms"]
cluster = Cluster(nodes=1, workers=2, options=["n=1", "r=1", "w=1", "partitions=8"])
DIR = cluster.run_dir(1)


def top(*words, status=0, **options):
    done = subprocess.run([*TOP, *words], capture_output=True, text=True, timeout=60, **options)
    equal(done.returncode, status, done.stderr)
    return done.stdout + done.stderr


@case
def a_pipe_gets_plain_frames_that_fit_80_columns():
    text = top(DIR, "--count", "2")
    equal(text.count("commands/s"), 2)
    assert "\033" not in text and max(map(len, text.splitlines())) <= 80, text
    equal(re.findall(r"^ +(\d|all) ", text, re.M), ["0", "1", "all"] * 6)


@case
def rates_and_latencies_cover_only_the_last_interval():
    def figures():
        rows = [line.split() for line in top(DIR, "--count", "1").splitlines() if line.split()[:1] == ["all"]]
        return rows[0][3] != "0", rows[1][1] != "-"  # commands/s and read p50

    load = subprocess.Popen(["redis-cli", "-p", str(cluster.port(1)), "-r", "-1", "-i", "0.01", "GET", "key"],
                            stdout=subprocess.DEVNULL)
    try:
        eventually("top shows the reads", lambda: figures() == (True, True))
    finally:
        load.kill()
        load.wait()
    eventually("top shows an idle node", lambda: figures() == (False, False))


@case
def a_database_in_use_has_a_row():
    with cluster.redis(1) as r:
        eventually("the database serves", lambda: r.pipeline([("SELECT", 7), ("SET", "key", "value")]) == ["OK"] * 2)
    eventually("top shows it", lambda: re.search(r"db7 +leader +1 +8 B +0 +0 ", top(DIR, "--count", "1")))
    equal(re.findall(r"^ +db(\d+) ", top(DIR, "--count", "1"), re.M), ["0", "7"])


@case
def a_frozen_worker_is_shown_as_stalled():
    worker = cluster.children(1)["worker-1"]
    kill(worker, signal.SIGSTOP)
    try:
        eventually("top shows the stall",
                   lambda: re.search(r"! worker 1 is stalled.* 1 +STALLED", top(DIR, "--count", "1"), re.S))
    finally:
        with contextlib.suppress(ProcessLookupError):
            kill(worker, signal.SIGCONT)
    eventually("the worker serves again", lambda: re.search(r" 1 +serving", top(DIR, "--count", "1")))


@case
def the_terminal_is_restored_after_q_and_after_a_signal():
    for ending in (b"q", signal.SIGINT, signal.SIGTERM):
        master, terminal = pty.openpty()
        before, seen = termios.tcgetattr(terminal), bytearray()
        process = subprocess.Popen([*TOP, DIR], stdin=terminal, stdout=terminal, env=dict(os.environ, TERM="xterm"))

        def shows(text):
            if select.select([master], [], [], 0.1)[0]:
                seen.extend(os.read(master, 65536))
            return text in seen
        try:
            eventually("top draws", lambda: shows(b"commands/s"))
            assert not termios.tcgetattr(terminal)[3] & termios.ECHO
            os.write(master, ending) if ending == b"q" else process.send_signal(ending)
            eventually("top shows the cursor and leaves its screen", lambda: shows(b"\033[?25h\033[?1049l"))
            equal(process.wait(60), 0)
            equal(termios.tcgetattr(terminal), before)
        finally:
            process.kill()
            os.close(master)
            os.close(terminal)


@case
def wrong_arguments_and_directories_get_a_clear_error():
    with tempfile.TemporaryDirectory() as empty:
        assert "no node runs here" in top(empty, status=1)
        assert "no such directory" in top(os.path.join(empty, "absent"), status=1)
        with open(os.path.join(empty, "worker-0.seg"), "wb") as f:
            f.write(b"junk" * 5000)
        assert "worker-0.seg" in top(empty, status=1)
    for words in (["--count", "0"], ["--interval", "1ms"], ["-p", "7379"], [DIR]):
        assert "see clockwise top --help" in top(DIR, *words, status=64)


@case
def a_killed_node_is_shown_as_not_running():
    cluster.run("kill", 1)
    eventually("top shows it", lambda: re.search(r"! the node is not running.* DEAD", top(DIR, "--count", "1"), re.S))


finish()
