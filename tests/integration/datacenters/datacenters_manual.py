#!/usr/bin/env python3
"""Follows docs/sessions.md and docs/datacenters.md. Commands and configuration come from the pages, on free ports."""
import os
import re
import subprocess
import tempfile
from typing import Any

from lib import BUILD, PATIENCE_S, PATIENT, ROOT, Error, NoAnswer, case, equal, eventually, finish, free_base
from lib_node import Node, make_nodes
from lib_page import PRELUDE, blocks, read_page, steps

SECTIONS = dict(re.findall(r"^## (.*)\n((?:(?!## ).*\n)*)", read_page("docs/datacenters.md"), re.M))
KEYS = [f"key:{i}" for i in range(100)]
SURVIVES, HOME_ONLY = 1, 2  # the databases that the page places

nodes = make_nodes(8)
sites = {"east": nodes[:3], "west": nodes[3:6], "north": nodes[6:]}
hosts = {f"{name}{number}": node for name, site in sites.items() for number, node in enumerate(site, 1)}
for host, node in hosts.items():
    node.name = host
east, west, north = (site[0] for site in sites.values())


def shell(command: str, **where: Any) -> str:
    """The command's output. NoAnswer if it fails, so that eventually() repeats it."""
    done = subprocess.run(["bash", "-c", PRELUDE + command], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                          text=True, timeout=2 * PATIENCE_S, **where)
    if done.returncode != 0:
        raise NoAnswer(f"{command}: exit status {done.returncode}: {done.stdout}")
    return str(done.stdout)


def run_on(node: Node, command: str) -> str:
    """An operator repeats a command that is refused because the nodes have not yet heard of each other."""
    command = command.replace("clockwise", f"{os.path.join(BUILD, 'clockwise')} -p {node.port}", 1)
    return str(eventually(command, lambda: [shell(command)])[0])


def commands(section: str) -> list[str]:
    found = [line for block in blocks(SECTIONS[section], "sh") for line in block.splitlines()]
    assert found, f"the section {section!r} has no commands"
    return found


def quoted(section: str, word: str) -> str:
    """The command that the section's text quotes."""
    return str(re.findall(rf"`(clockwise [^`]*{word}[^`]*)`", SECTIONS[section])[0])


def change(node: Node, stage: str) -> str:
    """Stage, plan and commit. Returns the plan."""
    _, plan, commit = commands("Add a data centre")
    run_on(node, stage)
    text = run_on(node, plan)
    run_on(node, commit.replace("PLAN", text.split()[-1]))
    return text


def start(name: str, seeds: list[Node]) -> None:
    for node in sites[name]:
        node.start([seed.seed for seed in seeds], f"datacenter = {name}", "databases = 3")


def add(name: str, at: Node) -> None:
    start(name, [*sites[name], at])
    change(at, commands("Add a data centre")[0].replace("north", name))
    status = quoted("Add a data centre", "status")
    eventually(f"{name} is active", lambda: re.search(rf"^ +{name} +active ", run_on(at, status), re.M))


def call(node: Node, database: int, *words: object) -> Any:
    def answer() -> list[Any]:
        try:
            with node.connect() as redis:
                redis("SELECT", database)
                return [redis(*words)]
        except (Error, OSError) as error:
            raise NoAnswer(error) from error
    return eventually(f"{node.name} answers {words[0]} in database {database}", answer)[0]


def write(node: Node, database: int, value: str) -> None:
    call(node, database, "MSET", *(word for key in KEYS for word in (key, value)))


def has(node: Node, database: int, value: str) -> bool:
    return bool(call(node, database, "MGET", *KEYS) == [value.encode()] * len(KEYS))


@case
def the_example_on_one_machine_works_as_typed() -> None:
    base = free_base(6)
    page = re.sub(r"\b7([1-6])00\b", lambda port: str(base + 100 * int(port[1])), read_page("docs/sessions.md"))
    page = page.replace(" build/", f" {BUILD}/")
    expected = steps(page.replace("$ scripts/cluster up", f"$ scripts/cluster up -b {base} -o {PATIENT}"))
    assert len(expected) >= 18, expected
    with tempfile.TemporaryDirectory(prefix="cw-") as folder:
        where = {"cwd": ROOT, "env": dict(os.environ, CLOCKWISE_BUILD=BUILD, CLOCKWISE_CLUSTER=f"{folder}/cluster")}
        try:
            for command, want in expected:
                if command.startswith("sleep"):  # a busy machine may need longer
                    eventually(command, lambda: shell(command.partition(";")[2], **where) == want)
                else:
                    equal(shell(command, **where), want, f"{command}:")
        finally:
            shell('[ ! -e "$CLOCKWISE_CLUSTER" ] || scripts/cluster down', **where)


@case
def the_configuration_bootstraps_two_data_centres() -> None:
    settings = dict(re.findall(r"^(\w+) = (.*)", blocks(SECTIONS["Set up"], "ini")[0], re.M))
    equal(list(settings), ["datacenter", "seeds"])
    for name in (settings["datacenter"], "west"):
        start(name, [hosts[seed.split(":")[0]] for seed in settings["seeds"].split(", ")])
    for node in nodes[:6]:
        node.serves(3)
    for database in (0, SURVIVES, HOME_ONLY):
        write(west, database, "first")
        eventually("east has the writes", lambda: has(east, database, "first"))
    homes = re.findall(r"(\w+) +zone ", run_on(west, "clockwise database list"))
    equal(homes, ["east", "east"], "the first seed's data centre is the home:")


@case
def an_added_data_centre_has_the_data_when_it_serves() -> None:
    add("north", east)
    for node in sites["north"]:
        assert has(node, 0, "first") and has(node, SURVIVES, "first"), node.name


@case
def the_databases_move_with_their_data() -> None:
    for command in commands("Place a linearizable database"):
        run_on(east, command)
    listed = run_on(east, quoted("Place a linearizable database", "list"))
    assert re.search(r"west +datacenter .*reached\n.* west +zone +east +reached", listed), listed
    for database in (SURVIVES, HOME_ONLY):
        assert has(north, database, "first"), database


@case
def a_lost_data_centre_is_removed_and_its_database_is_recovered() -> None:
    for database in (0, SURVIVES):
        write(west, database, "second")
    eventually("the writes are shipped", lambda: has(east, 0, "second") and has(north, 0, "second"))
    for node in sites["west"]:
        node.kill()
    assert has(east, SURVIVES, "second")

    plan = change(east, quoted("Lose a data centre", "force-remove").replace("NAME", "west"))
    assert "DATA LOSS: the writes of database 0 that west has not shipped" in plan, plan
    assert f"west is the home of database {HOME_ONLY}, with all voters" in plan, plan
    recovery = run_on(east, quoted("Lose a data centre", "force-recover"))
    run_on(east, recovery.rpartition("to apply this plan: ")[2])
    assert has(north, HOME_ONLY, "first")
    for database in (0, SURVIVES, HOME_ONLY):
        write(east, database, "third")


@case
def its_old_nodes_exit_and_empty_ones_rebuild_it_under_its_name() -> None:
    for node in sites["west"]:
        node.crash()
        equal(node.launch().exit_status(), 78, node.log()[-600:])
        node.wipe()
    add("west", east)
    for database in (0, SURVIVES, HOME_ONLY):
        assert has(west, database, "third"), database


@case
def a_data_centre_that_is_taken_out_hands_over_its_writes() -> None:
    eventually("north is up to date", lambda: has(north, 0, "third"))
    write(north, 0, "fourth")
    change(east, quoted("Take a data centre out", "leave").replace("NAME", "north"))
    for node in sites["north"]:
        eventually(f"{node.name} exits", lambda: node.process.poll() is not None)
        equal(node.exit_status(), 0, node.log()[-600:])
    for node in (east, west):
        assert has(node, 0, "fourth") and has(node, SURVIVES, "third"), node.name


finish()
