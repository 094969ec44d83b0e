"""The examples in a page of the manual, for tests that run them."""
import os
import re

from lib import ROOT

# redis-cli formats its output as on a terminal, unless the page passes --raw.
PRELUDE = 'exec 2>&1\nredis-cli() { command redis-cli --no-raw "$@"; }\n'


def read_page(path: str) -> str:
    with open(os.path.join(ROOT, path)) as f:
        return f.read()


def blocks(page: str, language: str) -> list[str]:
    return re.findall(rf"^```{language}\n(.*?)^```$", page, re.M | re.S)


def steps(page: str) -> list[tuple[str, str]]:
    """(command, expected output) for each line that starts with a prompt."""
    return [step for block in blocks(page, "console")
            for step in re.findall(r"^\$ (.*)\n((?:(?!\$ ).*\n)*)", block, re.M)]
