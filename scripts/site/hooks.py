"""MkDocs hooks that render the manual, check its links, and prepare its search. Any warning fails the build.

The pages are written for GitHub. MkDocs's own Markdown differs in nested lists and tables, so markdown-it renders them.
"""
import html
import json
import logging
import os
import re
import subprocess
import warnings
from pathlib import Path
from typing import Any

from markdown_it import MarkdownIt
from mkdocs.structure.files import File
from mkdocs.structure.toc import get_toc

ROOT = Path(__file__).resolve().parents[2]
OUTSIDE_DOCS = {"changelog.md": "CHANGELOG.md",
                "internals/architecture.md": "ARCHITECTURE.md", "internals/contributing.md": "CONTRIBUTING.md",
                "internals/benchmarks.md": "tests/load/README.md",
                "clockwise.conf.example": "packaging/clockwise.conf.example",
                "alerts.yml": "packaging/monitoring/alerts.yml",
                "dashboard.json": "packaging/monitoring/dashboard.json"}
# Each row of these pages' tables is a search result, named by its first cell. The value is the table's first heading.
LOOKUP_TABLES = {"commands.md": "command", "configuration.md": "key", "errors.md": "prefix", "glossary.md": "term"}

log = logging.getLogger("mkdocs.hooks")
anchors: dict[str, set[str]] = {}  # by the page's URL
fragments: list[tuple[str, str, str]] = []  # of links: the source, the target's URL and the fragment
rows: list[dict[str, str]] = []  # entries for the search index


def on_config(config: Any) -> None:
    warnings.filterwarnings("ignore", "invalid escape sequence")  # in a template of the theme
    anchors.clear()
    fragments.clear()
    rows.clear()
    config.nav[-1]["Reference"][-1]["Internals"] += sorted(f"internals/{path.name}"
                                                           for path in ROOT.glob("docs/internals/*.md"))


def on_files(files: Any, config: Any) -> None:
    sources = dict(OUTSIDE_DOCS)
    for file in [file for file in files if file.src_uri.startswith("man/")]:
        files.remove(file)
        sources[file.src_uri + ".md"] = "docs/" + file.src_uri
    for name, source in sources.items():
        file = File(name, config.docs_dir, config.site_dir, config.use_directory_urls)
        file.abs_src_path = str(ROOT / source)
        files.append(file)


def on_page_markdown(markdown: str, page: Any, **_: Any) -> str:
    if page.parent is None:
        log.warning(f"{page.file.src_uri} is not in the nav of mkdocs.yml")
    return markdown.partition("\n")[0]  # MkDocs needs only the title


def text_of(markup: str) -> str:
    return " ".join(html.unescape(re.sub(r"<[^>]*>", "", markup)).split())


def new_anchor(page: Any, title: str) -> str:
    """As GitHub forms it."""
    taken = anchors.setdefault(page.url, set())
    anchor = stem = re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-")
    number = 0
    while anchor in taken:
        number += 1
        anchor = f"{stem}-{number}"
    taken.add(anchor)
    return anchor


def render(page: Any) -> str:
    source = page.file.abs_src_path
    if source.endswith(".md"):
        return str(MarkdownIt().enable("table").render(Path(source).read_text("utf-8")))
    body = subprocess.check_output(["mandoc", "-Thtml", "-Ofragment", source], text=True)
    body = re.sub(r'<table class="(head|foot)">.*?</table>|<a class="permalink"[^>]*>|</a>', "", body, flags=re.S)
    body = re.sub(r"<(/?)h([12])\b[^>]*>", lambda tag: f"<{tag[1]}h{int(tag[2]) + 1}>", body)
    return f"<h1>{page.title}</h1>{body}"


def name_headings(body: str, page: Any) -> str:
    headings: list[Any] = []

    def name(match: re.Match[str]) -> str:
        level, title = int(match[1]), text_of(match[2])
        anchor = new_anchor(page, title)
        siblings = headings
        while siblings and siblings[-1]["level"] < level:
            siblings = siblings[-1]["children"]
        siblings.append({"level": level, "id": anchor, "name": html.escape(title, quote=False), "children": []})
        return f'<h{level} id="{anchor}">{match[2]}<a class="headerlink" href="#{anchor}" title="Link"></a></h{level}>'

    body = re.sub(r"<h(\d)>(.*?)</h\1>", name, body, flags=re.S)
    page.toc = get_toc(headings)
    return body


def name_rows(body: str, page: Any) -> str:
    def name(row: re.Match[str]) -> str:
        first, *_, last = (text_of(cell) for cell in re.findall(r"<td>(.*?)</td>", row[1], re.S))
        command = re.match(r"[A-Z][A-Z._-]+( [A-Z-]+)?(?= |$)", first)  # without its arguments
        title = command[0] if command else first
        anchor = new_anchor(page, title)
        rows.append({"location": f"{page.url}#{anchor}", "title": title, "text": last})
        return f'<tr id="{anchor}">{row[1]}</tr>'

    if not (heading := LOOKUP_TABLES.get(page.file.src_uri)):
        return body
    return re.sub(rf"<tr>\s*<th>{heading}</th>.*?</table>",
                  lambda table: re.sub(r"<tr>(\s*<td>.*?)</tr>", name, table[0], flags=re.S), body, flags=re.S)


def resolve_links(body: str, page: Any, files: Any) -> str:
    source = page.file.abs_src_path
    by_source = {file.abs_src_path: file for file in files}

    def resolve(link: re.Match[str]) -> str:
        path, mark, fragment = link[2].partition("#")
        target = by_source.get(os.path.normpath(Path(source).parent / path)) if path else page.file
        if target is None:
            log.warning(f"{page.file.src_uri} links to {path}, which is not part of the site")
            return link[0]
        if fragment:
            fragments.append((page.file.src_uri, target.url, fragment))
        return f'{link[1]}"{target.url_relative_to(page.file) if path else ""}{mark}{fragment}"'

    return re.sub(r'(<a href=|<img src=)"(?!https?:)([^"]*)"', resolve, body)


def on_page_content(_html: str, page: Any, files: Any, **_: Any) -> str:
    return name_rows(name_headings(resolve_links(render(page), page, files), page), page)


def search_index(site: Path) -> Any:
    """The internals would crowd out the users' pages, so only their introductions are searched."""
    index = json.loads((site / "search/search_index.json").read_text("utf-8"))
    pages: dict[str, list[dict[str, str]]] = {}
    for entry in index["docs"] + rows:
        pages.setdefault(entry["location"].partition("#")[0], []).append(entry)
    index["docs"] = []
    for url, (whole, introduction, *sections) in pages.items():
        if url.startswith("internals/"):
            introduction["title"], sections = f"Internals: {whole['title']}", []
            whole.update(title="", text=f"{whole['title']} {introduction['text']}")
        index["docs"] += [whole, introduction, *sections]
    return index


def on_post_build(config: Any) -> None:
    for source, url, fragment in fragments:
        if fragment not in anchors.get(url, ()):
            log.warning(f"{source} links to {url}#{fragment}, but there is no such heading")
    # A page that is opened as a file may load scripts, but neither JSON nor a worker.
    site = Path(config.site_dir)
    worker, = site.glob("assets/javascripts/workers/search*.js")
    data = {"index": search_index(site), "worker": worker.read_text("utf-8")}
    (site / "search/data.js").write_text(f"window.searchData = {json.dumps(data)};\n")
