"""What the tests of placement share."""
import os
import subprocess
import threading

from lib import BUILD, PATIENCE_S, Cluster, Error, NoAnswer, equal, eventually

KEYS = [f"key:{i}" for i in range(16)]


class PlacedCluster(Cluster):
    def __init__(self, **options):
        self.gone = set()  # nodes that have left
        super().__init__(**options)

    def tool(self, k, *words):
        done = subprocess.run([os.path.join(BUILD, "clockwise"), "-p", str(self.port(k)), *map(str, words)],
                              capture_output=True, text=True, timeout=2 * PATIENCE_S)
        return done.returncode, done.stdout + done.stderr

    def place(self, k, database, home, survive, *options):
        status, text = self.tool(k, "database", "place", database, "--home", home, "--survive", survive, *options)
        equal(status, 0, text)
        return text

    def refused(self, k, status, reason, *words):
        got, text = self.tool(k, "database", "place", *words)
        assert got == status and reason in text, (words, got, text)

    def call(self, k, database, *words):
        with self.redis(k) as r:
            r("SELECT", database)
            return r(*words)

    def layout(self, database, shard=0):
        """{data centre: its replicas' roles}, by their own words: "L" leads, "v" votes, "n" does not."""
        found = {}
        for name, nodes in self.datacenters().items():
            for k in set(nodes) - self.gone:
                with self.redis(k) as r:
                    line = r.info("groups").get(f"group{database + 16 * shard}")
                if line is not None:
                    role = dict(field.split("=") for field in line.split(","))["role"]
                    found[name] = "".join(sorted(found.get(name, "") + {"leader": "L", "learner": "n"}.get(role, "v")))
        return found

    def has_layout(self, database, want, shard=0):
        def is_reached():
            if (found := self.layout(database, shard)) != want:
                raise NoAnswer(found)
            return True
        eventually(f"database {database} is at {want}", is_reached)


class Writer(threading.Thread):
    """Counts in all keys at once, which takes a transaction across shards."""

    def __init__(self, cluster, k, database):
        super().__init__(daemon=True)
        self.redis, self.database = cluster.redis(k), database
        self.redis("SELECT", database)
        self.count = int(self.redis("GET", KEYS[0]) or 0)
        self.errors, self.running = [], True
        self.start()
        self.advances()

    def run(self):
        script = "for _, key in ipairs(KEYS) do redis.call('INCR', key) end return redis.call('GET', KEYS[1])"
        while self.running:
            try:
                self.count += 1
                equal(int(self.redis("EVAL", script, len(KEYS), *KEYS)), self.count)
            except (AssertionError, Error, OSError) as error:
                self.errors.append(error)
                return

    def advances(self):
        goal = self.count + 3
        eventually(f"database {self.database} takes writes", lambda: self.count >= goal or self.errors)
        equal(self.errors, [])

    def stop(self):
        self.advances()
        self.running = False
        self.join()
        equal(self.errors, [])
        equal(self.redis("MGET", *KEYS), [b"%d" % self.count] * len(KEYS))
        self.redis.close()
