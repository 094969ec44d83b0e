"""Writes the results of scripts/figures into the generated parts of the pages."""
import math
import re
import statistics
from pathlib import Path
from typing import Any

from growth_plot import draw, draw_empty
from published import CASES, COMMAND_LINES, COUNTED, EXTRAPOLATED, PAGES, PLOT_CASE, PLOT_PAGE, RUNS, SETUP, Figure

Results = dict[str, list[dict[str, Any]]]  # the runs of each case that has all of them

PART = re.compile(r"^<!-- figures: (\S+) -->\n.*?^<!-- end of figures -->$", re.M | re.S)
NOT_MEASURED = "not measured"


def extract(figure: Figure, rows: list[dict[str, Any]]) -> float:
    """Raises ValueError unless the run has measured the figure without failed requests."""
    found = [row for row in rows if figure.where.items() <= row.items() and figure.field in row]
    if len(found) != 1:
        raise ValueError(f"{len(found)} rows have {figure.where} and the field {figure.field}")
    if found[0].get("errors"):
        raise ValueError(f"the row {figure.where} has {found[0]['errors']} errors")
    return found[0][figure.field] / figure.unit


def with_range(values: list[float], is_count: bool = False) -> str:
    def number(value: float) -> str:
        return "∞" if math.isinf(value) else f"{value:,.{0 if is_count or value >= 100 else 1 if value >= 10 else 2}f}"
    median = f"**{number(statistics.median(values))}**"
    return f"{median} ({number(min(values))}–{number(max(values))})" if len(values) > 1 else median


def estimate(values: list[float]) -> str:
    """Two digits and no range, because the range of the runs is not the error of an extrapolation."""
    return f"about {float(f'{statistics.median(values):.2g}'):,g}"


def render_cell(cell: str | Figure, results: Results) -> str:
    if isinstance(cell, str):
        return cell
    if cell.case not in results:
        return NOT_MEASURED
    values = [extract(cell, run["rows"]) for run in results[cell.case]]
    return estimate(values) if cell.style == EXTRAPOLATED else with_range(values, cell.style == COUNTED)


def markdown(table: list[list[str]]) -> str:
    return "\n".join(f"| {' | '.join(row)} |" for row in (table[0], ["---"] * len(table[0]), *table[1:]))


def render_setup(results: Results, release: str) -> str:
    setups = [run["setup"] for runs in results.values() for run in runs]
    if not setups:
        return f"The figures of release {release} are {NOT_MEASURED} yet."
    machines = sorted({setup["machine"] for setup in setups})
    peers = sorted({peer for setup in setups for peer in setup["peers"]}, key=str.lower)
    return (f"The figures are from release {release}. One with a range in parentheses is the **median** of {RUNS} "
            f"runs.\nMachine: {'; '.join(machines)}.\nOther systems: {', '.join(peers) or 'none'}.")


def render_command_lines(results: Results) -> str:
    rows = [[f"`{name}`", case.data, f"`{case.program} {case.arguments}`",
             f"{statistics.median(run['seconds'] for run in results[name]):.0f}" if name in results else NOT_MEASURED]
            for name, case in CASES.items()]
    return markdown([["case", "data", "one run", "seconds"], *rows])


def render_page(page: str, text: str, results: Results, release: str) -> str:
    def render_part(match: re.Match[str]) -> str:
        part = PAGES[page][match[1]]
        if part == SETUP:
            body = render_setup(results, release)
        elif part == COMMAND_LINES:
            body = render_command_lines(results)
        else:
            body = markdown([[render_cell(cell, results) for cell in row] for row in part])
        return f"<!-- figures: {match[1]} -->\n\n{body}\n\n<!-- end of figures -->"

    if PART.findall(text) != list(PAGES[page]):
        raise SystemExit(f"figures: {page} marks the parts {PART.findall(text)}, "
                         f"but tests/load/published.py declares {list(PAGES[page])}")
    return PART.sub(render_part, text)


def render_plot(results: Results, release: str) -> str:
    if PLOT_CASE not in results:
        return draw_empty(f"Release {release} is {NOT_MEASURED} yet.")
    setup = results[PLOT_CASE][0]["setup"]
    return draw([row for run in results[PLOT_CASE] for row in run["rows"]],
                f"Median and range of {RUNS} runs. Clockwise {release}, {', '.join(setup['peers'])}. "
                f"{setup['machine']}.")


def write_pages(root: Path, results: Results, release: str) -> None:
    texts = {page: render_page(page, (root / page).read_text("utf-8"), results, release) for page in PAGES}
    for page, text in {**texts, PLOT_PAGE: render_plot(results, release)}.items():
        (root / page).write_text(text, "utf-8")
