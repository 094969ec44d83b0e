"""What must hold when all faults are over: everybody has everything, nothing promised is missing, nothing deleted is
back, and all ways to count the keys agree."""
import time

from clients import LIVES_S
from lib import Error
from nodes import replicas

PATIENCE_S = 90
TIMEOUT_S = 20
ATTEMPTS = 5
WINDOW = 100  # commands of a pipeline; some values are large
EXPLAINED = 20  # of these each asks all nodes, who refuse too many at a time


def wait(condition, seconds=PATIENCE_S):
    """Until nothing is left of what condition() lists; what is left in the end."""
    deadline = time.monotonic() + seconds
    while (left := condition()) and time.monotonic() < deadline:
        time.sleep(0.5)
    return left


def ask(nodes, k, commands, window=WINDOW):
    """The answers of a node to many commands. What is refused is asked again some times."""
    answers = [None] * len(commands)
    left = range(len(commands))
    for _ in range(ATTEMPTS):
        with nodes.connect(k, TIMEOUT_S) as connection:
            for i, answer in zip(left, connection.pipeline([commands[i] for i in left], window)):
                answers[i] = answer
        left = [i for i in left if isinstance(answers[i], Error)]
        if not left:
            break
    return answers


def check(nodes, load, report, other_keys):
    time.sleep(max(LIVES_S))  # what should not be below an expiring value is seen when that has gone
    if wait(lambda: not nodes.is_calm()):
        report.violation("no peace", "faults are over, but some node misses another one, hints or data",
                         [f"node {k}: {nodes.info(k)}" for k in nodes.numbers()])
    keys = [noted.key for noted in [*load.histories, *load.lineages, *load.gatherings.values()]] + other_keys
    report.say(f"all nodes are there; looking at {len(keys)} keys")
    check_replicas(nodes, report, keys)
    histories = load.histories
    for k in nodes.numbers():
        histories = check_histories(nodes, histories, report, k)
        check_versions(nodes, load, report, k)
    check_counts(nodes, report, keys)
    for k in nodes.all_numbers():
        for line in nodes.crashes(k):
            report.violation("crash", f"node {k}: {line}")


def check_replicas(nodes, report, keys):
    """All primaries of a key, in all data centres, have the same versions soon after the last fault."""
    def different():
        commands = [("CW.EXPLAIN", key) for key in keys]
        sides = [ask(nodes, ring[0], commands, EXPLAINED) for ring in nodes.rings().values()]
        return [(key, answers) for key, *answers in zip(keys, *sides) if not are_equal(answers)]

    for key, answers in wait(different):
        report.violation("replicas differ", key, [
            line for answer in answers for line in ([str(answer)] if isinstance(answer, Error) else replicas(answer))])


def are_equal(answers):
    """Judge what CW.EXPLAIN says about one key in each data centre."""
    if any(isinstance(answer, Error) for answer in answers):
        return False
    primaries = [node for answer in answers for node in answer[b"preference"] if node[b"role"] == b"primary"]
    versions = [node.get(b"version") or {} for node in primaries]
    # One may have purged a delete that another still has.
    digests = {version.get(b"digest") if version.get(b"siblings") else None for version in versions}
    return len(digests) == 1 and all(node[b"answer"] == b"ok" for node in primaries)


def check_histories(nodes, histories, report, k):
    """GET, and any single replica, answer what the history of the key allows. Those of which that is true: the others
    have been told of, and need not be at the next node."""
    right = []
    since = time.time()
    answers = ask(nodes, k, [("GET", history.key) for history in histories])
    singles = ask(nodes, k, [("CW.GET", history.key, "R", 1) for history in histories])
    until = time.time()
    for history, answer, single in zip(histories, answers, singles):
        versions = [] if isinstance(single, Error) else single[b"values"] or [None]
        if (not isinstance(answer, Error) and history.allows(answer, since, until) and
                versions and history.allows_siblings(versions, since, until)):
            right.append(history)
            continue
        shown = answer[:40] if isinstance(answer, bytes) else answer
        report.violation("wrong value", f"{history.key}: node {k} answers {shown!r}, one replica has "
                         f"{[value and value[:40] for value in versions] or single!r}", history.story(report.start))
    return right


def check_versions(nodes, load, report, k):
    """What was written with contexts: no element of a set is missing, no version that was replaced is there."""
    gatherings = list(load.gatherings.values())
    noted = gatherings + load.lineages
    for what, answer in zip(noted, ask(nodes, k, [("CW.GET", what.key, "R", 1) for what in noted])):
        if isinstance(answer, Error):
            report.violation("not answered", f"{what.key}: node {k}: {answer}")
        elif what in gatherings:
            missing = what.missing(answer[b"values"])
            if missing:
                report.violation("element lost", f"{what.key}: node {k} misses {len(missing)}",
                                 [f"{element.decode()} {what.acknowledged[element]}" for element in missing[:5]])
        elif not what.allows(answer[b"values"]):
            report.violation("wrong versions", f"{what.key}: node {k} has {answer[b'values']}", what.story())


def check_counts(nodes, report, keys):
    """EXISTS, SCAN, KEYS and DBSIZE agree on all nodes, as soon as what has expired is not counted any more."""
    def differences():
        found = {k: count(nodes, k, keys) for k in nodes.numbers()}
        sizes = {size for sizes in found.values() for size in sizes.values()}
        return [f"node {k}: {sizes}" for k, sizes in found.items()] if len(sizes) > 1 else []

    left = wait(differences)
    if left:
        report.violation("counts differ", "of the same keys", left)


def count(nodes, k, keys):
    existing = ask(nodes, k, [("EXISTS", key) for key in keys])
    with nodes.connect(k, TIMEOUT_S) as connection:
        cursor, scanned = None, []
        while cursor != b"0":
            cursor, part = connection("SCAN", cursor or 0, "COUNT", 500)
            scanned += part
        return {"EXISTS": existing.count(1), "SCAN": len(scanned), "distinct": len(set(scanned)),
                "KEYS": len(connection("KEYS", "*")), "DBSIZE": connection("DBSIZE")}
