#!/usr/bin/env python3
"""Follows the drill of docs/backup.md. Only the port, the directory and the times differ from the page."""
import contextlib
import os
import re
import shlex
import subprocess
from pathlib import Path

from lib import BUILD, ROOT, Cluster, case, equal, finish
from lib_archive import POINT, started
from lib_backup import path

cluster = Cluster(nodes=1, workers=1, options=["partitions=8", "allow_flush=yes"])
os.environ["PATH"] = os.path.abspath(BUILD) + os.pathsep + os.environ["PATH"]
DRILL = Path(ROOT, "docs/backup.md").read_text().split("\n## ")[1]
TIME = re.compile(r"\d{4}-\d\d-\d\d[T ][\d:.]+(?:Z| UTC)")


def shape(output: str) -> list[str]:
    """Without what differs from run to run. A slow run also has more points with the same keys."""
    output = re.sub(r"(;|  <-) [\w, ]+ as of \S+Z", "", output)
    text = re.sub(r"[\d.]+ (B|KiB|s)\b|(revision|point|cluster) \w+|(?<=TIME) +\d+", "", TIME.sub("TIME", output))
    return list(dict.fromkeys(" ".join(line.split()) for line in text.splitlines()))


@case
def the_drill_works_as_printed() -> None:
    steps = re.findall(r"^\$ (.*)\n((?:[^$`].*\n)*)", DRILL.replace("/srv/archive", path("archive")), re.M)
    assert len(steps) > 5, steps
    moment, follower = "", None
    with contextlib.ExitStack() as stack:
        for command, printed in steps:
            program, *words = shlex.split(TIME.sub(moment, command))
            line = [program, "-p", str(cluster.port(1)), *words]
            if line[-1] == "&":
                follower = stack.enter_context(started(line[:-1]))
                follower.await_text("point 1 ")
                equal(shape(follower.output()), shape(printed))
                continue
            if "--list" in words:
                follower.await_text(": 1 keys")
            output = subprocess.run(line, stdout=subprocess.PIPE, text=True, check=True, timeout=240).stdout
            equal(shape(output)[:len(shape(printed))], shape(printed.replace('"', "")), command)
            if "--list" in words:
                moment = TIME.findall(output.split("<-")[0])[-2]
                assert moment in POINT.findall(follower.output())
        follower.stop()


finish()
