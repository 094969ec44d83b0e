"""The commands that the manual prints, so that the tests run them as typed."""
import os
import re
import textwrap

from lib import ROOT


def source(path):
    with open(os.path.join(ROOT, path)) as f:
        return f.read()


def steps(heading, page="docs/operations.md"):
    """The shell blocks between a heading and the next one."""
    section = re.split(r"^#+ ", re.split(rf"^#+ {heading}\n", source(page), flags=re.M)[1], flags=re.M)[0]
    return [textwrap.dedent(block) for block in re.findall(r"^ *```sh\n(.*?)^ *```", section, re.M | re.S)]
