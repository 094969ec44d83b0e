#!/usr/bin/env python3
"""scripts/figures on a copy of the pages, with a stand-in for scripts/bench that returns sample results."""
import contextlib
import importlib.machinery
import io
import json
import math
import os
import shutil
import tempfile
import types
from pathlib import Path
from unittest import mock
from xml.etree import ElementTree

from lib import ROOT, case, equal, finish

figures = types.ModuleType("figures")
figures.__file__ = os.path.join(ROOT, "scripts", "figures")
importlib.machinery.SourceFileLoader("figures", figures.__file__).exec_module(figures)

from figure_pages import PART, estimate, with_range  # noqa: E402
from published import CASES, PAGES, PLOT_PAGE, figures_of  # noqa: E402

# Each case's only argument is its name. Its calls return the three samples in turn.
BENCH = """#!/bin/sh
cd "${0%/*}"
echo "$1" >>calls
cat "$1-$((($(grep -cx "$1" calls) - 1) % 3))" >"$3"
"""


def sample(name, value, **more):
    rows = {}
    for figure in figures_of(name):
        row = rows.setdefault(str(figure.where), {"case": name, "verdict": "MISSES FLOOR", **figure.where, **more})
        row[figure.field] = value * figure.unit
    steps = [{"case": name, "row": "new", "system": "db0", "keys": keys, "rate": value} for keys in (1000, 2000)]
    return json.dumps([*rows.values(), *steps])


@contextlib.contextmanager
def checkout():
    with tempfile.TemporaryDirectory() as folder:
        root = Path(folder)
        for page in (*PAGES, "scripts/bench"):
            (root / page).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(Path(ROOT, page), root / page)
        (root / "scripts/bench").write_text(BENCH)
        (root / "scripts/calls").touch()
        for name in CASES:
            for number, value in enumerate((7, 1, 2)):
                (root / f"scripts/{name}-{number}").write_text(sample(name, value))
        setup = {"programs": "first", "machine": "a sample machine", "peers": ["Peer 1.2.3"]}
        with mock.patch.multiple(figures, ROOT=root, RESULTS=root / "results", RELEASE="9.9.9",
                                 CASES={name: each._replace(arguments=name, program="scripts/bench")
                                        for name, each in CASES.items()},
                                 obstacles=lambda _: [], setup_of=lambda _: setup):
            yield root


def run(*arguments):
    """The exit status, and the cases that scripts/bench was called for."""
    calls = figures.ROOT / "scripts/calls"
    before = len(calls.read_text().split())
    with contextlib.redirect_stdout(io.StringIO()):
        return figures.main(list(arguments)), calls.read_text().split()[before:]


def runs_of(*names):
    return [name for name in names for _ in range(1 if name == "rehearsal" else 3)]


@case
def the_markers_of_the_pages_match_the_table():
    paths = [path for pattern in ("*.md", "docs/**/*.md", "tests/*/README.md") for path in Path(ROOT).glob(pattern)]
    marked = {str(path.relative_to(ROOT)): PART.findall(path.read_text()) for path in paths}
    equal({page: names for page, names in marked.items() if names}, {page: list(PAGES[page]) for page in PAGES})
    equal([name for name in CASES if not figures_of(name)], [])


@case
def the_pages_get_median_range_and_setup_and_keep_their_prose():
    with checkout() as root:
        equal(run(), (0, runs_of(*CASES)))
        for page in (*PAGES, PLOT_PAGE):
            text = (root / page).read_text()
            equal([word for word in ("9.9.9", "a sample machine", "Peer 1.2.3") if word not in text], [], page)
        for page in PAGES:
            text = (root / page).read_text()
            cell = "| about 2 |" if page == "docs/operations.md" else "| **2.00** (1.00–7.00) |"
            assert cell in text and "| not measured" not in text and "FLOOR" not in text, page
            equal(PART.sub("", text), PART.sub("", Path(ROOT, page).read_text()))
        line, band = ({float(point.split(",")[1]) for point in
                       ElementTree.parse(root / PLOT_PAGE).find("{*}" + shape).get("points").split()}
                      for shape in ("polyline", "polygon"))
        assert min(band) < min(line) == max(line) < max(band)
        assert "| **7.00** | **7.00** | **7.00** | **7** |" in (root / "docs/performance.md").read_text()
    equal([estimate([value]) for value in (1178, 31.6, 5.49)], ["about 1,200", "about 32", "about 5.5"])
    equal(with_range([1234.4, math.inf, 12.34]), "**1,234** (12.3–∞)")


@case
def only_missing_named_or_outdated_runs_are_measured():
    with checkout() as root:
        run()
        equal(run(), (0, []))
        equal(run("--render"), (0, []))
        (root / "results/etcd-2.json").write_text('{"release": "9.')
        equal(run(), (0, ["etcd"]))
        equal(run("shards"), (0, runs_of("shards")))
        figures.setup_of("growth")["programs"] = "rebuilt"
        equal(run(), (0, runs_of(*CASES)))


@case
def results_of_another_load_or_release_are_not_shown():
    with checkout() as root:
        run()
        figures.CASES["growth"] = CASES["growth"]
        equal(run("--render"), (1, []))
        assert "not measured" in (root / PLOT_PAGE).read_text()
        figures.RELEASE = "10.0.0"
        equal(run("--render"), (1, []))
        equal([page for page in PAGES for cell in ("**2.00**", "| about 2 |")
               if cell in (root / page).read_text()], [])


@case
def a_case_that_exits_or_lacks_a_figure_or_has_errors_fails_alone():
    with checkout() as root:
        (root / "scripts/growth-2").unlink()
        (root / "scripts/etcd-2").write_text("")
        (root / "scripts/shards-2").write_text(sample("shards", 2, errors=1))
        equal(run(), (1, runs_of(*CASES)))
        parts = PART.finditer((root / "docs/performance.md").read_text())
        equal([part[1] for part in parts if "not measured" in part[0]], ["growth", "etcd", "shards", "command-lines"])


@case
def missing_peers_and_root_are_named_before_the_start():
    with mock.patch("shutil.which", return_value=None):
        found = figures.obstacles(list(CASES))
    equal([word for word in ("kvrocks", "valkey-server", "etcdctl", "need root") if word not in str(found)], [])
    with checkout():
        figures.obstacles = lambda _: found
        equal(run(), (1, []))


finish()
