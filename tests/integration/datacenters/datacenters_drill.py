#!/usr/bin/env python3
"""Follows the drill of docs/failover.md as printed, on free ports."""
import os
import re
import subprocess
import tempfile

from lib import BUILD, PATIENCE_S, PATIENT, ROOT, NoAnswer, case, effective, eventually, finish, free_base
from lib_page import PRELUDE, read_page, steps

NAMES = r"\b(PLAN|COPY)\b"  # a word of one command's output, which a later command uses
ONLY_SHOWS = r"(health|list|status|superseded|to dc2)$"  # an operator repeats these until gossip has caught up


def pattern(printed):
    """Three dots stand for any text, and the width of a column does not matter."""
    parts = (r"\s+".join(map(re.escape, part.split())) for part in printed.split("..."))
    return re.sub(NAMES, r"(?P<\1>\\S+)", ".*".join(parts))


@case
def the_drill_works_as_printed():
    base = free_base(6)
    page = re.sub(r"\b7([1-6])00\b", lambda port: str(base + 100 * int(port[1])), read_page("docs/failover.md"))
    page = page.replace("$ scripts/cluster up", f"$ scripts/cluster up -b {base} -o {effective(PATIENT)}")
    drill, words = steps(page.replace("$ build/", f"$ {BUILD}/")), {}
    assert len(drill) >= 20, drill

    with tempfile.TemporaryDirectory(prefix="cw-") as folder:
        def shell(command):
            return subprocess.run(["bash", "-c", PRELUDE + command], stdin=subprocess.DEVNULL, capture_output=True,
                                  text=True, timeout=2 * PATIENCE_S, cwd=ROOT,
                                  env=dict(os.environ, CLOCKWISE_BUILD=BUILD, CLOCKWISE_CLUSTER=folder))

        def follow(command, printed):
            done = shell(re.sub(NAMES, lambda name: words[name[0]], command))
            match = re.fullmatch(pattern(printed), done.stdout.strip(), re.S)
            if not match or (done.returncode != 0) != printed.startswith("DEGRADED"):
                raise NoAnswer(f"{command}: exit status {done.returncode}: {done.stdout}")
            words.update(match.groupdict())
            return True

        try:
            for command, printed in drill:
                if re.search(ONLY_SHOWS, command):
                    eventually(command, lambda: follow(command, printed))
                else:
                    follow(command, printed)
        finally:
            shell("scripts/cluster down")


finish()
