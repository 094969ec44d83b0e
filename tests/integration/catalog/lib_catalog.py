"""What the tests of the stored scripts share."""
import hashlib
import itertools

from lib import Error, Redis, equal, eventually
from lib_backup import run

OPTIONS = ["partitions=8", "databases=4", "script_timeout=100s"]
NOSCRIPT = "NOSCRIPT"
numbers = itertools.count(1000)


class Script:
    """A script that no node has seen. It returns its number."""

    def __init__(self, padding=0):
        self.number = next(numbers)
        self.text = f"for _, k in ipairs(KEYS) do redis.call('GET', k) end return {self.number} --" + "x" * padding
        self.sha = hashlib.sha1(self.text.encode()).hexdigest().encode()
        self.load, self.exists = ("SCRIPT", "LOAD", self.text), ("SCRIPT", "EXISTS", self.sha)
        self.eval, self.evalsha = ("EVAL", self.text, 0), ("EVALSHA", self.sha, 0)


def plain(reply):
    """Errors become their prefixes."""
    if isinstance(reply, list):
        return [plain(element) for element in reply]
    return str(reply).split()[0] if isinstance(reply, Error) else reply


def replies(port, database, *commands):
    """A pipeline that is sent once."""
    with Redis(port) as r:
        return plain(r.pipeline([("SELECT", database), *commands])[1:])


def await_workers(cluster, nodes, holds):
    """A sync skips a worker that has stalled, so a change may reach it after the reply."""
    for port in (cluster.port(k) + 1 + i for k in nodes for i in range(cluster.workers)):
        eventually(f"the change reaches port {port}", lambda port=port: holds(port))


def check(cluster, script, known, nodes, databases=(1, 2)):
    """At each worker of these nodes. It waits for leaders, but never for the script."""
    for port in (cluster.port(k) + 1 + i for k in nodes for i in range(cluster.workers)):
        for database in databases:
            got = run(port, database, [script.evalsha, ("EVALSHA_RO", script.sha.upper(), 3, *"abc"), script.exists])
            equal(plain(got), [script.number] * 2 + [[1]] if known else [NOSCRIPT] * 2 + [[0]], f"{port}/{database}")
        equal(replies(port, 0, script.exists), [[int(known)]], port)
