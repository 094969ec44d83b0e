"""A cluster whose nodes serve HTTP, and a parser for /metrics."""
import http.client
import json
import os
import re
import subprocess

import lib

OFFSET = 9  # the last of the ten ports that lib.free_base() reserves for a node
MONITORING = os.path.join(lib.ROOT, "packaging", "monitoring")
SAMPLE = re.compile(r'(\w+)(?:\{((?:\w+="(?:[^"\\]|\\.)*",?)+)\})? (\d+(?:\.\d+)?)')


class Metrics:
    """One scrape. Fails on a malformed line, a repeated series or a sample outside its family."""

    def __init__(self, text):
        self.types, self.help, self.samples = {}, {}, {}
        family = None
        for line in text.splitlines():
            if line.startswith("# "):
                _, kind, family, rest = line.split(" ", 3)
                known = self.help if kind == "HELP" else self.types
                assert family not in known, f"repeated: {line}"
                known[family] = rest
                continue
            match = SAMPLE.fullmatch(line)
            assert match and match[1] in self.names_of(family), f"malformed or misplaced: {line}"
            series = match[1], tuple(re.findall(r'(\w+)="((?:[^"\\]|\\.)*)"', match[2] or ""))
            assert series not in self.samples, f"repeated: {line}"
            self.samples[series] = float(match[3])

    def names_of(self, family):
        return [family + s for s in (("_bucket", "_sum", "_count") if self.types[family] == "histogram" else ("",))]

    def values(self, name, **labels):
        return [value for (other, has), value in self.samples.items()
                if other == f"clockwise_{name}" and set(labels.items()) <= set(has)]

    def sum(self, name, **labels):
        values = self.values(name, **labels)
        return sum(values) if values else None


class Cluster(lib.Cluster):
    def run(self, verb, *words):
        return super().run(verb, *words, *(("--http", OFFSET) if verb == "up" else ()))

    def http_port(self, k):
        return self.port(k) + OFFSET

    def request(self, k, path, method="GET"):
        """The status, the headers and the body."""
        connection = http.client.HTTPConnection("127.0.0.1", self.http_port(k), timeout=lib.PATIENCE_S)
        try:
            connection.request(method, path)
            reply = connection.getresponse()
            return reply.status, reply.headers, reply.read().decode()
        finally:
            connection.close()

    def get(self, k, path):
        status, _, body = self.request(k, path)
        return status, body

    def status(self, k):
        return json.loads(self.get(k, "/status.json")[1])

    def metrics(self, k):
        return Metrics(self.get(k, "/metrics")[1])

    def health(self, k):
        """The output of clockwise health."""
        return subprocess.run([os.path.join(lib.BUILD, "clockwise"), "-p", str(self.port(k)), "health"],
                              capture_output=True, text=True, timeout=lib.PATIENCE_S).stdout

    def join(self, k):
        """Start a ring change that adds node k."""
        lib.eventually(f"node{k} is known", lambda: self.clockwise(1, "join", f"node{k}")[0] == 0)
        self.admin(1, "commit", self.admin(1, "plan")["plan"])
