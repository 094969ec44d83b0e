#!/usr/bin/env python3
"""The scripts behind make demo and make test-all, with a small Makefile and campaigns that take no time."""
import contextlib
import io
import os
import pty
import re
import runpy
import shutil
import signal
import subprocess
import tempfile

from lib import ROOT, case, equal, finish

MAKEFILE = """\
all: $(addprefix file,1 2 3 4 5 6 7 8 9)
file%:
\t@echo "  CC    $@.c"
\t@[ $@ != file4 ] || echo "file4.c: warning: unused" >&2
broken: file1
\t@echo "file1.c: error: broken" >&2; false
"""
ENV = {name: value for name, value in os.environ.items() if not name.startswith(("MAKE", "MFLAGS"))}
scratch = tempfile.TemporaryDirectory(prefix="cw-")
with open(os.path.join(scratch.name, "Makefile"), "w") as f:
    f.write(MAKEFILE)
test_all = runpy.run_path(os.path.join(ROOT, "scripts", "test-all"))
Campaign, Lane, Need = test_all["Campaign"], test_all["Lane"], test_all["Need"]


def progress(goal, stdout=subprocess.PIPE):
    return subprocess.run([os.path.join(ROOT, "scripts", "progress"), "make", goal], cwd=scratch.name, env=ENV,
                          stdout=stdout, stderr=subprocess.PIPE, text=True)


def run_all(*campaigns):
    """The exit status, and the table's rows without their times."""
    with contextlib.redirect_stdout(io.StringIO()) as out:
        status = test_all["run_all"](list(campaigns), scratch.name, [], again=True)
    return status, re.findall(r"^(\S+) +\S+ +(\w+) +\d+:\d\d *(.*)$", out.getvalue(), re.M)


class Clone:
    """A repository with scripts/test-all and the campaigns a, b and c. Each runs the file build/NAME if it exists."""

    def __init__(self):
        self.root = tempfile.mkdtemp(dir=scratch.name)
        self.sh("git init -q; mkdir scripts build; echo build > .gitignore")
        self.script = runpy.run_path(shutil.copy(os.path.join(ROOT, "scripts", "test-all"), f"{self.root}/scripts"))
        self.script["CAMPAIGNS"][:] = [self.script["Campaign"](name, f"[ ! -e build/{name} ] || . build/{name}")
                                       for name in "abc"]
        self.first = self.commit()

    def sh(self, command):
        return subprocess.check_output(["sh", "-ec", command], cwd=self.root, text=True, env={"PATH": ENV["PATH"]})

    def commit(self):
        return self.sh("git add .; git -c user.name=test -c user.email=test@example.net commit -qm next --allow-empty; "
                       "git rev-parse HEAD")[:10]

    def run(self, *words):
        """The exit status, and the names of the campaigns that were started."""
        with contextlib.redirect_stdout(io.StringIO()) as out:
            status = self.script["main"](list(words))
        self.rows = re.findall(r"^[abc] +(\S+) +(\w+) +\d+:\d\d *(FAILED BEFORE|)", out.getvalue(), re.M)
        return status, "".join(re.findall(r"^\[\d/\d] (\w)", out.getvalue(), re.M))


@case
def a_build_prints_one_line_to_a_pipe_and_keeps_its_warnings():
    done = progress("all")
    equal((done.returncode, done.stdout, done.stderr), (0, "Building: 9 steps\n", "file4.c: warning: unused\n"))


@case
def a_build_rewrites_one_line_on_a_terminal():
    reader, terminal = pty.openpty()
    equal(progress("all", terminal).returncode, 0)
    shown = b""
    while not shown.endswith(b"\n"):
        shown += os.read(reader, 4096)
    equal((shown.count(b"\n"), shown.split(b"\033[K")[-1]), (1, b"Building: step 9 of 9\r\n"))


@case
def a_failed_build_shows_its_error_and_fails():
    done = progress("broken")
    equal((done.returncode, done.stderr.splitlines()[0]), (2, "file1.c: error: broken"))


@case
def campaigns_go_on_after_a_failure_and_end_with_a_table():
    status, rows = run_all(Campaign("bad", "echo 1 failed; echo 'make: *** Error 1'; exit 2"),
                           Campaign("unmet", "exit 1", (Need("true"), Need("false", "needs root"))),
                           Campaign("missing", "exit 1", (Need("echo no package; false"),)),
                           Campaign("declines", "echo no tclsh; exit 77"),
                           Campaign("good", "echo 3 passed"))
    log = os.path.relpath(os.path.join(scratch.name, "bad.log"))
    equal(rows, [("bad", "FAILED", f"see {log}: 1 failed"), ("unmet", "skipped", "needs root"),
                 ("missing", "skipped", "no package"), ("declines", "skipped", "no tclsh"),
                 ("good", "passed", "3 passed")])
    equal(status, 1)


@case
def the_table_prefers_a_verdict_to_the_last_line():
    rows = run_all(Campaign("cases", "echo not ok one; echo ok two; exit 1"),
                   Campaign("soak", "echo 0 violations; echo again: soak.py"))[1]
    equal([detail.split(": ")[-1] for _, _, detail in rows], ["not ok one", "0 violations"])


@case
def skipped_campaigns_fail_a_run_only_if_none_passed():
    equal(run_all(Campaign("good", "true"), Campaign("declines", "exit 77"))[0], 0)
    equal(run_all(Campaign("declines", "exit 77"))[0], 1)


@case
def an_interrupted_run_resumes_and_a_named_campaign_runs_again():
    signal.signal(signal.SIGINT, signal.default_int_handler)  # a background job starts with it ignored
    clone = Clone()
    clone.sh(f"echo kill -INT {os.getpid()} > build/b")
    equal(clone.run(), (1, "ab"))
    equal(clone.run("--status"), (1, ""))
    clone.sh("rm build/b")
    equal([clone.run("b"), clone.run(), clone.run("a"), clone.run()], [(0, "b"), (0, "c"), (0, "a"), (0, "")])
    equal(clone.rows, [(clone.first, "passed", "")] * 3)


@case
def lanes_run_at_once_and_one_at_idle_priority():
    for own, lane, policy in (Lane.FIRST, Lane.SECOND, "SCHED_OTHER"), (Lane.MAIN, Lane.IDLE, "SCHED_IDLE"):
        pipe = os.path.join(scratch.name, policy)
        os.mkfifo(pipe)
        status, rows = run_all(Campaign("main", f"timeout 600 cat {pipe}", lane=own),
                               Campaign("other", f"chrt -p $$ | grep -o 'SCHED_[A-Z]*' > {pipe}", lane=lane),
                               Campaign("bad", "exit 1", lane=lane))
        equal((status, rows[0], [row[1] for row in rows[1:]]), (1, ("main", "passed", policy), ["passed", "FAILED"]))


@case
def the_main_lane_waits_for_the_second():
    done = os.path.join(scratch.name, "done")
    equal(run_all(Campaign("main", f"test -e {done}"), Campaign("other", f"sleep 1; > {done}", lane=Lane.SECOND))[0], 0)


@case
def an_interruption_stops_the_other_lanes():
    signal.signal(signal.SIGINT, signal.default_int_handler)
    lock = os.path.join(scratch.name, "lock")
    command = f"flock {lock} sh -c 'kill -INT {os.getpid()}; sleep 3000'"
    for lane in Lane.SECOND, Lane.IDLE:
        status, rows = run_all(Campaign("other", command, lane=lane))
        equal((status, rows), (1, [("other", "pending", "interrupted")]))
        equal(subprocess.run(["flock", "--timeout", "600", lock, "true"]).returncode, 0)


@case
def a_pass_on_other_code_counts_only_with_since():
    clone = Clone()
    clone.sh("echo false > build/b")
    equal(clone.run(), (1, "abc"))
    clone.sh("rm build/b")
    fix = clone.commit()
    equal(clone.run("--since", clone.first), (0, "b"))
    equal(clone.rows, [(commit, "passed", "") for commit in (clone.first, fix, clone.first)])
    equal(clone.run(), (0, "ac"))
    for edit in ("echo 1 > new.c", "echo 2 > new.c", "echo more >> .gitignore"):
        clone.sh(edit)
        equal([clone.run(), clone.run()], [(0, "abc"), (0, "")], edit)
    clone.sh(f"git checkout -q {clone.first}")
    equal([clone.script["commits_since"](commit) for commit in (fix, "nonsense")], [[], []])
    clone.sh("rm -rf .git")
    equal([clone.run(), clone.run()], [(0, "abc")] * 2)


@case
def a_pass_does_not_hide_a_failure_of_the_same_code():
    clone = Clone()
    clone.sh("echo 'rm build/b; false' > build/b")
    equal([clone.run(), clone.run()], [(1, "abc"), (0, "b")])
    equal(clone.rows[1], (clone.first, "passed", "FAILED BEFORE"))


@case
def every_test_goal_of_make_help_is_a_campaign():
    with open(os.path.join(ROOT, "Makefile")) as makefile:
        goals = set(re.findall(r"@echo 'make (test-[\w-]+)", makefile.read()))
    equal(goals - {campaign.name for campaign in test_all["CAMPAIGNS"] + test_all["ONLY_IF_NAMED"]},
          {"test-all", "test-part"})  # these consist of campaigns


scratch.cleanup()
finish()
