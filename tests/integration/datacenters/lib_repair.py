"""What the tests of repair between data centres share: a model of database 0, and ways to compare nodes with it."""
from lib import Error, equal, eventually


def counter(cluster, k, name):
    return sum(w["counters"][name] for w in cluster.dump(k, "worker-0")["workers"])


def repair(cluster, k):
    return cluster.dump(k, "repair")["repair"]["counters"]


def change(cluster, k, *words):
    """Stage, plan and commit. Returns the plan."""
    eventually(f"{words} is staged", lambda: "staged:" in cluster.clockwise(k, *words)[1])
    plan = cluster.clockwise(k, "plan")[1]
    equal(cluster.clockwise(k, "commit", plan.split()[-1])[0], 0, f"commit of {plan}")
    return plan


def await_log(cluster, k, text):
    eventually(f"node {k} logs '{text}'", lambda: text in cluster.log(k))


class Model:
    """The acknowledged value of every key. None: it was deleted."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.values = {}

    def apply(self, k, changes):
        left = dict(changes)

        def acknowledged():
            with self.cluster.redis(k) as r:
                replies = r.pipeline([("DEL", key) if v is None else ("SET", key, v) for key, v in left.items()])
            for key, reply in zip(list(left), replies):
                if not isinstance(reply, Error):
                    del left[key]
            return not left
        eventually(f"node {k} acknowledges the writes", acknowledged)
        self.values.update(changes)

    def set(self, k, prefix, numbers, size=0):
        self.apply(k, {f"{prefix}:{i}": f"{k}:{len(self.values)}:{i}".ljust(size, ".").encode() for i in numbers})

    def delete(self, k, prefix, numbers):
        self.apply(k, {f"{prefix}:{i}": None for i in numbers})

    def live(self):
        return sum(value is not None for value in self.values.values())

    def wrong(self, k):
        with self.cluster.redis(k) as r:
            replies = r.pipeline([("GET", key) for key in self.values])
        return [(key, reply) for (key, value), reply in zip(self.values.items(), replies) if reply != value]

    def check(self, *nodes):
        for k in nodes:
            wrong = self.wrong(k)
            equal(wrong[:3], [], f"{len(wrong)} wrong keys at node {k}")

    def await_stored(self, nodes, replicas):
        """Wait until the nodes store every live key so often. Reads would repair what anti-entropy has missed."""
        eventually(f"nodes {nodes} store all keys",
                   lambda: sum(counter(self.cluster, k, "store_keys") for k in nodes) == replicas * self.live())
