"""What the tests of archives share: adding, listing and following recovery points."""
import contextlib
import json
import os
import re
import signal
import subprocess
import tempfile
from pathlib import Path
from typing import Any, Iterator

from lib import equal, eventually
from lib_backup import call, command_line, path, run, tool

os.environ["CACHE_DIRECTORY"] = path("cache")
os.makedirs(path("cache"), exist_ok=True)
POINT = re.compile(r"^point \d+ at (\S+): ", re.M)
COMPLETE_POINT = re.compile(r"^point \d+ at (\S+): [^;\n]*\n", re.M)


def add_point(port: int, archive: str, *words: str, says: str = "") -> str:
    """Returns the time of the point."""
    return POINT.findall(tool(port, "backup", "--incremental", archive, *words, says=says))[0]


def points(archive: str) -> list[dict[str, Any]]:
    return json.loads(tool(1, "backup", "--list", "--json", archive))["points"]


def strings(port: int, database: int) -> dict[bytes, bytes]:
    keys = call(port, database, "KEYS", "*")
    return dict(zip(keys, run(port, database, [("GET", key) for key in keys])))


class Follower:
    def __init__(self, process: "subprocess.Popen[bytes]", log: Path) -> None:
        self.process, self.log = process, log

    def output(self) -> str:
        assert self.process.poll() is None, self.log.read_text()[-1000:]
        return self.log.read_text()

    def await_text(self, text: str) -> None:
        eventually(f"the tool says {text}", lambda: text in self.output(), 240)

    def await_point(self) -> str:
        """The time of a point for which the copy of each database has begun after this call."""
        count = len(COMPLETE_POINT.findall(self.output()))
        return eventually("a new point", lambda: COMPLETE_POINT.findall(self.output())[count + 1:], 240)[0]

    def stop(self, number: int = signal.SIGINT) -> None:
        """As a terminal does it, to the whole process group."""
        os.killpg(self.process.pid, number)
        equal(self.process.wait(240), 0, self.log.read_text()[-1000:])


@contextlib.contextmanager
def started(line: list[str]) -> Iterator[Follower]:
    """It is killed at the end of the block."""
    with tempfile.NamedTemporaryFile() as log, \
            subprocess.Popen(line, stdout=log, stderr=log, start_new_session=True) as process:
        try:
            yield Follower(process, Path(log.name))
        finally:
            process.kill()


def following(port: int, archive: str, every: str, *words: str) -> "contextlib.AbstractContextManager[Follower]":
    return started(command_line(port, "backup", "--follow", "--every", every, archive, *words))
