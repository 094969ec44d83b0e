"""What a run says: what happens as it happens, each violation with its story, and what there was at the end."""
import collections
import threading
import time

SHOWN = 8  # violations of one kind; the others are counted
LINE_CHARS = 400


class Report:
    def __init__(self):
        self.start = time.time()
        self.monotonic_start = time.monotonic()
        self.done = collections.Counter()  # what clients did, and how it was refused
        self.violations = collections.Counter()
        self.lock = threading.Lock()

    def say(self, text):
        with self.lock:
            print(f"{time.time() - self.start:7.2f}  {text}", flush=True)

    def count(self, what):
        with self.lock:
            self.done[what] += 1

    def violation(self, kind, what, story=()):
        with self.lock:
            self.violations[kind] += 1
            number = self.violations[kind]
        if number <= SHOWN:
            self.say("\n".join([f"VIOLATION {kind}: {what}", *(f"           {line[:LINE_CHARS]}" for line in story)]))

    def summary(self):
        done = ", ".join(f"{n} {what}" for what, n in sorted(self.done.items()))
        self.say(f"clients: {done}")
        for kind, n in self.violations.items():
            self.say(f"VIOLATIONS {kind}: {n}")
        self.say(f"{sum(self.violations.values())} violations")
