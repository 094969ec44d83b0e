#!/usr/bin/env python3
"""The table of scripts/bench sweep, and its verdicts. A redis-server stands in for Valkey."""
import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from lib import ROOT, case, equal, finish, skip

sys.path.append(os.path.join(ROOT, "tests", "load"))
from sweep.table import TABLE, Words, parse  # noqa: E402

LOADS = """
== small
d - 0  20 | HSET h:{i} [3 f{j} {v(20)}]
r 3 0 100 same | HGETALL h:{r(20)}
r 3 -  10 differs | CONFIG GET port
r 3 0  10 fails | GET h:0
w 3 0  10 writes | HSET h:{r(20)} f0 {i}
"""


@case
def every_load_of_the_table_gives_requests() -> None:
    words = Words(1, lambda key: "payload")
    for family in parse(TABLE.read_text()):
        names = [load.name for load in family.of("r", "w")]
        equal(len(set(names)), len(names), f"distinct names in {family.name}")
        for load in family.loads:
            assert words.requests(load, 1)[0].data.startswith(b"*"), load.line


def only_right_replies_get_a_ratio() -> None:
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "valkey-server").symlink_to(str(shutil.which("redis-server")))
        Path(folder, "loads").write_text(LOADS)
        words = [f"{ROOT}/scripts/bench", "sweep", "--table", f"{folder}/loads", "--json", f"{folder}/rows"]
        done = subprocess.run(words, env={**os.environ, "PATH": f"{folder}:{os.environ['PATH']}"}, text=True,
                              capture_output=True)
        equal(done.returncode, 1, done.stdout + done.stderr)
        rows = json.loads(Path(folder, "rows").read_text())
    equal({row["name"]: (len(row["ratios"]), len(row["wrong"])) for row in rows if "name" in row},
          {"same": (4, 0), "differs": (0, 2), "fails": (0, 6), "writes": (2, 0)})
    equal({row["system"]: row["worst"] for row in rows if row.get("row") == "all"},
          {system: max(ratio for row in rows for column, ratio in row.get("ratios", {}).items() if system in column)
           for system in ("db0", "db1")})


if shutil.which("redis-server"):
    case(only_right_replies_get_a_ratio)
else:
    skip("only_right_replies_get_a_ratio", "redis-server is not installed")
finish()
