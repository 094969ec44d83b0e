#!/usr/bin/env python3
"""Which files scripts/lint gives to each mode of clang-tidy's analyzer. A copy of it runs in a small repository, with a
clang-tidy that has one finding for each call."""
import os
import re
import subprocess
import tempfile
from pathlib import Path

from lib import BUILD, ROOT, case, equal, finish

folder = tempfile.TemporaryDirectory(prefix="cw-", dir=BUILD)  # TMPDIR may forbid programs
root = Path(folder.name)
ENV = {"PATH": f"{root}/scripts:{os.environ['PATH']}", "GIT_CONFIG_NOSYSTEM": "1"}


def git(*words):
    return subprocess.check_output(["git", "-c", "user.name=test", "-c", "user.email=test@example.invalid", *words],
                                   cwd=root, env=ENV, text=True).strip()


def edit(name, text="int x;\n"):
    (root / name).parent.mkdir(exist_ok=True)
    with open(root / name, "a") as f:
        f.write(text)
    (root / name).chmod(0o755)


def commit(*names):
    for name in names:
        edit(name)
    git("add", ".")
    git("commit", "-m", "Change")


def analyzed(rule):
    """The files of the shallow mode, and those of the deep one."""
    done = subprocess.run([root / "scripts/lint", rule], env=ENV, capture_output=True, text=True)
    equal((done.returncode, done.stderr), (1, ""))
    return [sorted(re.findall(rf"^(\w+)\.c:1: mode={mode}$", done.stdout, re.M)) for mode in ("shallow", "deep")]


git("init", "--quiet")
commit("exempt.c")
source = Path(ROOT, "scripts/lint").read_text()
for constant, value in ("LINTERS_SINCE", git("rev-parse", "HEAD")), ("DEEP_FILES", 2):
    source = re.sub(rf"(?m)^{constant} = .*", f"{constant} = {value!r}", source)
edit("scripts/lint", source)
edit("scripts/clang-tidy-22", '#!/bin/sh\nfor last; do :; done\necho "$2:1: $last"\nexit 1\n')
edit("Makefile", "cppflags:\n\t@echo -I.\n")
for names in ("a.c", "b.c", "c.c"), ("c.c",), ("a.c",), ("exempt.c", "notes.txt"):
    commit(*names)


@case
def a_clean_tree_gets_the_deep_mode_for_the_files_of_the_newest_commits():
    equal(analyzed("tidy"), [["a", "b", "c"], ["a", "c"]])


@case
def uncommitted_files_come_first():
    edit("b.c")
    equal(analyzed("tidy"), [["a", "b", "c"], ["a", "b"]])
    edit("d.c")
    equal(analyzed("tidy"), [["a", "b", "c", "d"], ["b", "d"]])


@case
def the_rule_deep_covers_all_files_that_are_not_exempt():
    equal(analyzed("deep"), [[], ["a", "b", "c", "d"]])


@case
def a_rotation_takes_all_recent_files_and_a_tenth_of_the_others():
    commit(*(f"old{i}.c" for i in range(30)))
    ENV.update(LINT_ROTATE="1", GIT_COMMITTER_DATE=f"{int(git('log', '-1', '--format=%ct')) + 86400} +0000")
    commit("a.c", "b.c")
    commit("c.c")
    edit("d.c")
    shallow = analyzed("tidy")[0]
    equal((shallow[:4], len(shallow)), (["a", "b", "c", "d"], 7))


finish()
