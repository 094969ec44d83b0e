#!/usr/bin/env python3
"""scripts/test and .ci/run report every kind of failure. Copies of them run small trees whose tests take no time."""
import contextlib
import fnmatch
import os
import runpy
import subprocess
import tempfile
from pathlib import Path
from unittest import mock

from lib import BUILD, ROOT, TIMEOUTS, Essential, alive, case, effective, equal, eventually, finish

runner = runpy.run_path(os.path.join(ROOT, "scripts", "test"))
ENV = {name: value for name, value in os.environ.items()
       if not name.startswith(("MAKE", "MFLAGS", "TEST_JOBS", "UPGRADE_FROM"))}
CI_TESTS = ("test", "check", "test-upgrade", "test-asan-units", "test-tsan", "seeds", "test-part")


@contextlib.contextmanager
def tree(files):
    with tempfile.TemporaryDirectory(prefix="cw-", dir=BUILD) as root:  # TMPDIR may forbid programs
        for name, text in files.items():
            path = Path(root, name)
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text)
            path.chmod(0o755)
        yield Path(root)


def test_tree(plan="", timeout_s=900, **scripts):
    source = Path(ROOT, "scripts/test").read_text().replace("TIMEOUT_S = 900", f"TIMEOUT_S = {timeout_s}")
    return tree({"scripts/test": source, "tests/plan.txt": f"{plan}\nintegration/* check 1 0\n",
                 **{f"tests/integration/{name}": f"#!/bin/sh\n{text}\n" for name, text in scripts.items()}})


def run(*command):
    """The exit status and the last line."""
    done = subprocess.run(command, env=ENV, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    return done.returncode, done.stdout.splitlines()[-1]


def run_ci(recipes):
    recipes = {"all": "true", "lint": "true", "ci-builds": "true",
               **dict.fromkeys(CI_TESTS, "echo 2 passed, 0 failed"), **recipes}
    # At idle priority, even an empty goal takes long on a busy machine.
    source = Path(ROOT, ".ci/run").read_text().replace("chrt --idle", "chrt --batch").replace("echo 19", "echo 0")
    with tree({".ci/run": source, "scripts/install-deps": "#!/bin/sh\n",
               "Makefile": "".join(f"{goal}:\n\t@{recipe}\n" for goal, recipe in recipes.items())}) as root:
        return run(root / ".ci/run")


@case
def every_line_of_the_plan_describes_a_test():
    names = {name for name, _ in runner["programs"](BUILD)}
    names |= {f"unit/{path.stem}" for path in Path(ROOT, "tests/unit").rglob("*.c")}
    for line in runner["read_plan"](BUILD):
        matched = fnmatch.filter(names, line.name)
        assert line.command or matched, f"{line.name} matches no test that an earlier line has left"
        names -= set(matched)


@case
def a_new_script_belongs_to_make_check():
    for folder in os.listdir(os.path.join(ROOT, "tests", "integration")):
        name = f"integration/{folder}/new.py"
        equal(next(line.goal for line in runner["read_plan"](BUILD) if fnmatch.fnmatch(name, line.name)), "check")


@case
def goals_select_tests_and_an_empty_selection_fails():
    with test_tree("integration/first test 1 0", first="echo ok a", second="echo ok a; echo ok b") as root:
        equal(run(root / "scripts/test"), (0, "1 passed, 0 failed"))
        equal(run(root / "scripts/test", "--only", "second"), (0, "2 passed, 0 failed"))
        equal(run(root / "scripts/test", "--only", "first", "--only", "second"), (0, "3 passed, 0 failed"))
        equal(run(root / "scripts/test", "--only", "third"), (1, "0 passed, 0 failed"))


@case
def a_test_fails_if_it_says_so_or_dies_or_is_silent_or_missing():
    with test_tree("x/missing check 1 0 : BUILD/none\nx/bad check 1 0 status : false\nx/good check 1 0 status : true",
                   says="echo not ok a", dies="echo ok a; kill -9 $$", silent="", skips="echo skip a; exit 77") as root:
        equal(run(root / "scripts/test", "check"), (1, "2 passed, 5 failed"))


@case
def the_parts_have_each_test_once():
    plan = "integration/a long 170 0\nintegration/[bc] long 90 0\nintegration/d long 1 0 no-part"
    with test_tree(plan, a="echo ok a", b="echo ok b", c="echo ok c", d="false") as root:
        equal([run(root / "scripts/test", "long", "--part", number) for number in "012"],
              [(0, f"{count} passed, 0 failed") for count in (1, 2, 1)])


@case
def a_run_with_the_defaults_keeps_only_essential_timeouts():
    with mock.patch.dict(os.environ, TEST_DEFAULT_TIMEOUTS="1"):
        equal([effective(option) for option in ("cluster.request_timeout=9s", Essential("request_timeout=9s"), "n=2")],
              ["cluster.request_timeout=2s", "request_timeout=9s", "n=2"])
        assert not any(effective(f"{name}=odd").endswith("odd") for name in TIMEOUTS)


@case
def a_hung_test_fails():
    with test_tree(timeout_s=0.1, hangs="sleep 600") as root:
        equal(run(root / "scripts/test", "check"), (1, "0 passed, 1 failed"))


@case
def no_process_outlives_its_test_or_an_interrupted_run():
    leak = "bash -c 'set -m; sleep 600 & echo $! >new; mv new pid'"
    for rest, status in ("echo ok a", 0), ("sleep 600", 1):
        with test_tree(leaks=f"{leak}; {rest}") as root:
            child = subprocess.Popen([root / "scripts/test", "check"], stdout=subprocess.PIPE, stderr=subprocess.PIPE)
            eventually("the test runs", (root / "pid").exists)
            if status:
                child.terminate()
            equal(child.wait(), status)
            eventually("its process is gone", lambda: not alive(int((root / "pid").read_text())))


@case
def timed_tests_stay_within_the_load_and_the_number_of_jobs():
    heavy, light = (runner["Test"]("x", "test", 10, cpu_seconds, frozenset(), []) for cpu_seconds in (20, 1))
    has_room = runner["has_room"]
    assert has_room(heavy, [], 0.5, 3) and has_room(light, [heavy, light], 1.5, 3)
    assert not has_room(heavy, [heavy], 1.5, 3) and not has_room(light, [light] * 3, 1.5, 3)


@case
def ci_adds_up_its_goals():
    equal(run_ci({}), (0, "14 passed, 0 failed"))
    equal(run_ci({"check": "echo 1 passed, 3 failed; false"}), (1, "13 passed, 3 failed"))


@case
def ci_builds_and_upgrades_only_the_last_release():
    last = "test $(UPGRADE_FROM) = last && echo 2 passed, 0 failed"
    equal(run_ci({"ci-builds": last, "test-upgrade": last}), (0, "14 passed, 0 failed"))


@case
def ci_fails_with_any_of_its_goals():
    equal(run_ci({"all": "false"}), (1, "0 passed, 1 failed"))
    equal(run_ci({"lint": "false", "ci-builds": "false"}), (1, "14 passed, 2 failed"))
    equal(run_ci({"test": "true", "check": "echo 2 passed, 0 failed; false"}), (1, "12 passed, 2 failed"))


finish()
