#!/usr/bin/env python3
"""The site of make docs in Chromium, opened from its folder. With an argument, it saves screenshots in that folder."""
import base64
import json
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from lib import ROOT, case, equal, eventually, finish
from lib_browser import Browser

SITE = Path(ROOT, "build", "docs")
SEARCHES = {  # what a reader types, and a link that must be among the best results of the first three pages
    "snapshot_rate": "configuration.html#snapshot_rate",
    "GET": "commands.html#get",
    "cw.lock": "commands.html#cwlock",
    "NOQUORUM": "errors.html#noquorum",
    "tombst": "glossary.html#tombstone",
    "How do I replace a disk?": "operations.html#replace-a-disk",
    "disk full": "troubleshooting.html#deleting-on-a-full-disk",
    "--shift-ttls": "backup.html#expired-keys",
    "split brain: db3": "troubleshooting.html#split-brain",
    "checklist": "production.html",
}
browser = Browser()


def visit(page, width=1400):
    browser.call("/goog/cdp/execute", {"cmd": "Emulation.setDeviceMetricsOverride", "params": {
        "width": width, "height": 1000, "deviceScaleFactor": 1, "mobile": False}})
    browser.call("/url", {"url": f"{SITE.as_uri()}/{page}"})


def keep(name):
    if len(sys.argv) > 1:
        Path(sys.argv[1], f"{name}.png").write_bytes(base64.b64decode(browser.call("/screenshot", {}, "GET")))


def act(selector, action, **arguments):
    element, = browser.call("/element", {"using": "css selector", "value": selector}).values()
    browser.call(f"/element/{element}/{action}", arguments)


def search(query):
    """Pastes the query, because typing would also show the results of each of its prefixes."""
    for text, answer in (("", "Type to start"), (query, "matching document")):
        browser.evaluate(f"document.querySelector('.md-search__input').value = {json.dumps(text)}")
        act(".md-search__input", "value", text=" ")
        browser.wait_for(".md-search-result__meta", answer)
    links = browser.evaluate("[...document.querySelectorAll('.md-search-result__item:nth-child(-n+3) > a')]"
                             ".map(link => link.href)")
    return [link.removeprefix(SITE.as_uri() + "/") for link in links]


@case
def the_site_has_four_parts():
    visit("index.html")
    equal([text.strip() for text in browser.texts(".md-tabs__link")], ["Start", "Develop", "Operate", "Reference"])
    keep("index")


@case
def a_search_finds_the_row_or_section():
    found = {query: search(query) for query in SEARCHES}
    equal({query: links for query, links in found.items() if SEARCHES[query] not in links}, {})
    equal(search("xyzzy"), [])


@case
def a_result_leads_from_a_man_page_to_its_row():
    visit("man/clockwise.1.html")
    keep("man")
    search("snapshot_rate")
    keep("search")
    browser.evaluate("""document.querySelector('.md-search-result a[href$="#snapshot_rate"]').click()""")
    eventually("the row", lambda: browser.texts("tr:target td:first-child") == ["snapshot_rate"])
    keep("row")


@case
def commands_stay_in_their_numbered_step_and_a_phone_shows_the_whole_width():
    visit("operations.html#install-a-cluster", 390)
    assert "apt-get install" in browser.texts("ol > li > pre")[0]
    assert browser.evaluate("document.documentElement.scrollWidth") <= 390
    keep("phone")


@case
def no_page_needs_a_network():
    remote = re.compile(r'<(?:script|link|img)\b[^>]*"(?:https?:)?//')
    equal([page.name for page in SITE.rglob("*.html") if remote.search(page.read_text("utf-8"))], [])
    equal(browser.errors(), [])


@case
def a_broken_link_or_an_unlisted_page_fails_the_build():
    with tempfile.TemporaryDirectory(prefix="cw-") as folder:
        for path in ("docs", "packaging", "scripts/site", "tests/load"):
            shutil.copytree(Path(ROOT, path), Path(folder, path))
        for path in ("mkdocs.yml", "ARCHITECTURE.md", "CONTRIBUTING.md", "CHANGELOG.md"):
            shutil.copy(Path(ROOT, path), folder)
        Path(folder, "docs/new.md").write_text("# New\n\n[a](absent.md) [b](limits.md#absent) ![c](absent.png)\n")
        done = subprocess.run(["/usr/bin/mkdocs", "build"], cwd=folder, capture_output=True, text=True)
    assert done.returncode != 0
    equal([text for text in ("absent.md", "limits.html#absent", "absent.png", "new.md is not in the nav")
           if text not in done.stderr], [])


finish()
