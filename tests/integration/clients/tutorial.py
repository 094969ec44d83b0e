#!/usr/bin/env python3
"""Runs the `console` blocks of docs/tutorial.md and README.md and compares their output with the page.

Each page runs in one shell, in a temporary folder, on free ports, with the umask of an account on Debian 13.
A `python` block is saved as cart.py."""
import os
import re
import subprocess
import tempfile

from lib import BUILD, PATIENT, ROOT, case, effective, equal, finish, free_base, free_port
from lib_page import PRELUDE, blocks, read_page, steps

END = "--- end of command"


def normalized(output):
    """Remove what differs between runs: contexts, the folder, progress, the order of siblings, health's reasons."""
    output = re.sub(r'"[\w-]{40,}"', "CONTEXT", output)
    output = re.sub(r"(data and log in ).*", r"\1DIR", output)
    output = re.sub(r'("acks"\n4\) \(integer\)) 3', r"\1 2", output)  # the third replica may be in time too
    output = re.sub(r"^waiting: .*\n", "", output, flags=re.M)
    output = re.sub(r"^(DEGRADED): .*", r"\1", output, flags=re.M)
    head, _, values = output.partition('3) "values"\n')
    return head, sorted(re.sub(r"^[\d) ]*", "", line) for line in values.splitlines())


def run_page(path, least_steps):
    base = free_base(3)
    page = re.sub(r"\b7([123])00\b", lambda port: str(base + 100 * int(port[1])), read_page(path))
    page = page.replace("$ scripts/cluster up", f"$ scripts/cluster up -b {base} -o {effective(PATIENT)}")
    page = page.replace(" 6379 ", f" {free_port()} ")
    expected = steps(page)
    assert len(expected) >= least_steps, f"{path} has only {len(expected)} commands"
    script = PRELUDE + "".join(f"{command}\necho '{END}'\n" for command, _ in expected)

    with tempfile.TemporaryDirectory(prefix="cw-") as folder:
        env = dict(os.environ, CLOCKWISE_BUILD=BUILD, CLOCKWISE_CLUSTER=os.path.join(folder, "cluster"))
        os.symlink(os.path.join(ROOT, "scripts"), os.path.join(folder, "scripts"))
        os.symlink(BUILD, os.path.join(folder, "build"))
        for program in blocks(page, "python"):
            with open(os.path.join(folder, "cart.py"), "w") as f:
                f.write(program)
        try:
            done = subprocess.run(["bash", "-c", script], cwd=folder, env=env, stdin=subprocess.DEVNULL,
                                  stdout=subprocess.PIPE, text=True, timeout=200, umask=0o002)
        finally:
            subprocess.run([os.path.join(ROOT, "scripts", "cluster"), "down"], env=env, capture_output=True)

    outputs = done.stdout.split(END + "\n")[:-1]
    equal(len(outputs), len(expected), "commands that ran:")
    for (command, want), got in zip(expected, outputs):
        equal(normalized(got), normalized(want), f"{command}:")


@case
def the_tutorial_works_as_typed():
    run_page("docs/tutorial.md", least_steps=20)


@case
def the_example_in_the_readme_works_as_typed():
    run_page("README.md", least_steps=15)


@case
def the_first_commands_of_the_readme_install_their_packages_before_they_build():
    commands = [line.split("#")[0].split() for line in blocks(read_page("README.md"), "sh")[0].splitlines()]
    equal(commands, [["make", "demo"], ["make", "test"]])
    for command in commands:
        plan = subprocess.check_output([*command, "--dry-run", "MAKE=true"], cwd=ROOT,
                                       env={"PATH": os.environ["PATH"]}, text=True)
        assert plan.startswith("scripts/install-deps"), plan


finish()
