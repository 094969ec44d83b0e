#!/usr/bin/env python3
"""Checks the bash completion against the programs' --help."""
import os
import re
import subprocess
import tempfile

from lib import BUILD, ROOT, case, equal, finish

COMPLETE = """source "$1"; shift
COMP_WORDS=("$@") COMP_CWORD=$(($# - 1))
_clockwise "$1" "${COMP_WORDS[-1]}" "${COMP_WORDS[-2]}"
printf '%s\\n' "${COMPREPLY[@]}"
"""
COMMANDS = ["backup", "cluster", "compact", "database", "export", "health", "import", "lock", "restore",
            "salvage", "top", "wait", "watch"]
VERBS = ["accept-loss", "archives", "clear", "commit", "force-recover", "force-remove", "force-remove-datacenter",
         "grow", "join", "join-datacenter", "leave", "leave-datacenter", "plan", "replace", "shrink", "status",
         "stop-waiting", "superseded", "upgrade", "weight"]


def offered(line, cwd=None):
    """What the Tab key offers at the end of the line."""
    program, *words = line.split(" ")
    done = subprocess.run(["bash", "-c", COMPLETE, "bash", os.path.join(ROOT, "packaging/bash-completion/clockwise"),
                           os.path.abspath(os.path.join(BUILD, program)), *words],
                          capture_output=True, text=True, check=True, cwd=cwd)
    equal(done.stderr, "")
    return sorted(done.stdout.split())


def options(program, *words):
    usage = subprocess.run([os.path.join(BUILD, program), *words, "--help"], capture_output=True, text=True).stdout
    return set(re.findall(r"--[a-z][a-z-]+", usage))


@case
def every_command_and_verb_is_offered():
    equal(offered("clockwise "), COMMANDS)
    equal(offered("clockwise cluster "), VERBS)
    equal(offered("clockwise database "), ["list", "place", "set", "shard"])
    equal(offered("clockwise cluster force-re"), ["force-recover", "force-remove", "force-remove-datacenter"])


@case
def every_option_of_a_program_is_offered():
    for program in ("clockwise", "clockwised", "clockwise-shmdump"):
        assert "--version" in options(program)
        equal(offered(f"{program} --"), sorted(options(program)), program)


@case
def a_command_adds_its_own_options():
    for command in COMMANDS:
        equal(offered(f"clockwise {command} --"), sorted(options("clockwise") | options("clockwise", command)), command)


@case
def the_value_of_an_option_is_not_taken_for_a_command():
    equal(offered("clockwise -p "), [])
    equal(offered("clockwise -h backup --json --port = 7379 cluster sta"), ["status"])


@case
def lock_completes_its_command():
    assert "printf" in offered("clockwise lock --ttl 5s name -- prin")
    equal(offered("clockwise lock name -- ls --ca"), [])


@case
def files_and_folders_are_offered_where_they_belong():
    with tempfile.TemporaryDirectory() as top:
        os.mkdir(os.path.join(top, "folder"))
        open(os.path.join(top, "file"), "w").close()
        equal(offered("clockwise backup f", top), ["folder"])
        equal(offered("clockwise --cacert f", top), ["file", "folder"])
        equal(offered("clockwised -c f", top), ["file", "folder"])


finish()
