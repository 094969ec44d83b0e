"""The replies of Valkey 9 or Redis 7.0: from that server if it is installed, and otherwise from a recording.

`make record-valkey` writes the recordings. Read one with xzcat. Its first line names the server. Each other line has
the digest of a call of Valkey.ask() and its result, so a test that sends other commands cannot get stale replies."""
import ast
import contextlib
import hashlib
import lzma
import os
import re
import subprocess
import sys
from collections.abc import Callable, Iterator
from typing import Any

import lib_data_driver
import lib_redis_server
from lib import ROOT, say

RECORDS = bool(os.environ.get("CLOCKWISE_RECORD_VALKEY"))
RECORDED_SEED = 1


def installed_version(program: str, series: str) -> str | None:
    if not lib_redis_server.installed(program):
        return None
    found = re.search(rf" v=({re.escape(series)}\.\S+)", subprocess.check_output([program, "--version"], text=True))
    return found[1] if found else None


class Valkey:
    program, series = "valkey-server", "9"

    def __init__(self, name: str, commands: int = 0) -> None:
        """SEED and COMMANDS choose another run only if no recording is read or written."""
        self.path = os.path.join(ROOT, "tests", "integration", "clients", "recorded", f"{name}.xz")
        self.version, self.commands, self.port = installed_version(self.program, self.series), commands, 0
        self.results: dict[str, str] = {}
        if RECORDS and not self.version:
            sys.exit(f"cannot record: {self.program} {self.series} is not on the PATH")
        if self.version and not RECORDS:
            self.commands = int(os.environ.get("COMMANDS", commands))
        else:
            lib_data_driver.SEED = RECORDED_SEED
            lib_data_driver.dice.seed(RECORDED_SEED)

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        if not self.version:
            with lzma.open(self.path, "rt") as f:
                say(f"# recorded replies of {next(f).strip()}, for SEED={RECORDED_SEED} COMMANDS={self.commands}")
                self.results = dict(line.split(" ", 1) for line in f)
            yield
            return
        with lib_redis_server.running(*lib_data_driver.REFERENCE_OPTIONS, program=self.program) as self.port:
            yield
        if RECORDS:
            with lzma.open(self.path, "wt", preset=6 | lzma.PRESET_EXTREME) as f:
                print(self.program, self.version, file=f)
                f.writelines(f"{digest} {result}\n" for digest, result in self.results.items())

    def ask(self, function: Callable[..., Any], *arguments: Any) -> list[Any]:
        """The items of function(port, *arguments). It must start from an empty database, and yield only literals."""
        digest = hashlib.sha256(repr((function.__name__, arguments)).encode()).hexdigest()[:16]
        if self.version:
            result = list(function(self.port, *arguments))
            if RECORDS:
                self.results[digest] = repr(result)
            return result
        if digest not in self.results:
            raise AssertionError(f"{function.__name__} sends other commands than the recorded ones: fix any earlier "
                                 f"case, or install {self.program} {self.series} and run make record-valkey")
        return list(ast.literal_eval(self.results[digest]))


class Redis70(Valkey):
    program, series = "redis-server", "7.0"
