#!/usr/bin/env python3
"""Checks the hand-written manual against the code: error prefixes, links, source paths and man pages."""
import glob
import os
import re
import subprocess

from lib import BUILD, ROOT, case, equal, finish

# A string literal that starts with a word in capitals, where the code replies with an error.
ERROR_CALL = re.compile(r"\b(?:(?:data_)?call_errorf?|call_fail|resp_errorf?|reject)\("
                        r"(?:[^;\"]|\"(?:\\.|[^\"\\])*\")*;")
PREFIX = re.compile(r'[(,?:]\s*"([A-Z]{3,}) (?!option)')


def files(*patterns):
    return sorted(path for pattern in patterns for path in glob.glob(pattern, root_dir=ROOT, recursive=True))


def read(path):
    with open(os.path.join(ROOT, path)) as f:
        return f.read()


def anchors(page):
    """The fragment of each heading, as GitHub forms it."""
    titles = re.findall(r"^#+ (.*)", read(page), re.M)
    return {re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-") for title in titles}


PAGES = files("*.md", "docs/**/*.md", "tests/*/README.md")


@case
def the_errors_page_lists_exactly_the_prefixes_in_the_code():
    calls = [call for path in files("workers/**/*.c", "core/**/*.c") for call in ERROR_CALL.findall(read(path))]
    for path in files("core/linearizable/data/*.h", "core/linearizable/hyperloglog/*.c", "workers/commands/*.c",
                      "workers/catalog/*.c", "workers/linearizable/database/*.c", "workers/available/handlers/*.c",
                      "workers/available/order/*.c", "workers/services/cmd_*.c"):
        calls += [", " + text for text in re.findall(r'^#define \w+[\s\\]+("[A-Z]+ )', read(path), re.M)]
    calls += [", " + text for text in re.findall(r'return ("[A-Z]+ )', read("core/linearizable/data/data_txn.c"))]
    used = {prefix for call in calls for prefix in PREFIX.findall(call)}
    table = read("docs/errors.md").split("## Prefixes")[1].split("\n## ")[0]
    equal(sorted(re.findall(r"^\| `([A-Z]+)` \|", table, re.M)), sorted(used))


@case
def every_link_leads_to_a_file_and_a_heading():
    broken = []
    for page in PAGES:
        for path, fragment in re.findall(r"\]\((?!https?:)([^)#\s]*)#?([^)\s]*)\)", read(page)):
            target = os.path.normpath(os.path.join(os.path.dirname(page), path)) if path else page
            if not os.path.exists(os.path.join(ROOT, target)) or (fragment and fragment not in anchors(target)):
                broken.append(f"{page}: {path}#{fragment}")
    equal(broken, [])


@case
def only_the_upgrade_guide_and_the_changelog_tell_users_protocol_numbers():
    pages = files("*.md", "docs/*.md", "docs/man/*", "packaging/*.conf*")
    equal([page for page in pages if re.search(r"(?<!-)\bprotocols?[\s-]\d", read(page), re.I)],
          ["CHANGELOG.md", "docs/upgrading.md"])


@case
def every_source_file_that_a_page_names_exists():
    named = [(page, path) for page in PAGES
             for path in re.findall(r"`(\w+/[\w/.-]+\.(?:c|h|def|py|sh|mk|md))`", read(page))]
    assert named
    equal([f"{page}: {path}" for page, path in named
           if "FOLDER" not in path and not os.path.exists(os.path.join(ROOT, path))], [])


@case
def the_architecture_names_every_source_folder():
    folders = {path.split("/")[0] for path in files("*/*.c", "*/*.md", "*/*.mk", "*/*.example")}
    equal(sorted(folder for folder in folders if f"`{folder}/`" not in read("ARCHITECTURE.md")), [])


@case
def each_man_page_has_the_options_of_its_program():
    pages = files("docs/man/*")
    assert pages
    for page in pages:
        program = os.path.join(BUILD, os.path.splitext(os.path.basename(page))[0])
        usage = subprocess.run([program, "--help"], capture_output=True, text=True, check=True).stdout
        if page.endswith("/clockwise.1"):
            for name in re.findall(r"^X\((\w+)\)", read("tools/lib_subcommand.def"), re.M):
                usage += subprocess.run([program, name, "--help"], capture_output=True, text=True, check=True).stdout
        documented = read(page).replace("\\-", "-")
        equal(*(sorted(set(re.findall(r"--[a-z][a-z-]+", text))) for text in (documented, usage)), f"{page}:")


@case
def the_dump_tool_describes_every_counter():
    declared = re.findall(r"^X\((\w+),", read("shm/counter.def"), re.M)
    listing = subprocess.check_output([os.path.join(BUILD, "clockwise-shmdump"), "--counters"], text=True)
    assert declared
    equal(re.findall(r"^ *(\w+) +[A-Z]+ +(?:counter|gauge) +\S", listing, re.M), declared)


finish()
