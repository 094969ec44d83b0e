"""Sends one load to one server, in rounds: each client sends its pipeline, and then all wait for their replies."""
import binascii
import select
import subprocess
import time

import apps
from sweep.servers import REPLY_S, Connection, Scan, Server, Wrong
from sweep.table import Load, Request, Words, encode
from systems import SLOTS

PARTS = 5

Round = list[tuple[Connection, list[Request]]]


def check(scan: Scan) -> None:
    if scan.errors:
        raise Wrong(scan.error.decode("latin-1").strip())


class Listeners:
    """The connections that get a load's messages, or block for its writes."""

    def __init__(self, server: Server, load: Load, words: Words) -> None:
        self.again = encode(load.options["again"].split()) if "again" in load.options else b""
        self.connections: dict[int, Connection] = {}
        self.poll = select.epoll()
        for _ in range(load.number("listeners")):
            commands = filter(None, load.options.get("listen", "").split(" & "))
            self.add(Connection(server), [words.compile(command)(0, 0, 0) for command in commands])
        if self.connections:
            time.sleep(0.3)

    def add(self, listener: Connection, commands: list[list[str]]) -> None:
        for words in commands:
            expected = listener.messages() + (len(words) - 1 if words[0].endswith("SUBSCRIBE") else 1)
            listener.socket.sendall(encode(words))
            while listener.messages() < expected and not listener.scan.errors:
                listener.read()
        if b"BUSYGROUP" in listener.scan.error:
            listener.scan.errors = 0
        check(listener.scan)
        if self.again:
            listener.socket.sendall(self.again)
        self.connections[listener.socket.fileno()] = listener
        self.poll.register(listener.socket, select.EPOLLIN)

    def hear(self, messages: int) -> None:
        while messages > 0:
            events = self.poll.poll(REPLY_S)
            if not events:
                raise Wrong("a message is missing")
            for listener in (self.connections[fd] for fd, _ in events):
                before = listener.messages()
                listener.read()
                messages -= listener.messages() - before
                if listener.messages() > before and self.again:
                    listener.socket.sendall(self.again)


class Play:
    def __init__(self, server: Server, load: Load, words: Words, requests: list[Request]) -> None:
        self.server, self.load, self.requests = server, load, requests
        self.depth = 1 if {"connect", "walk"} & set(load.options) else load.number("depth", 50)
        self.slot_ports = server.ports_of_slots() if "slots" in load.options else []
        ports = sorted(set(self.slot_ports)) or [server.port]
        self.ports = [ports[k % len(ports)] for k in range(load.number("clients", 1))]
        self.clients = [Connection(server, port) for port in self.ports]
        for client in self.clients:
            for command in load.first:
                client.call(*command.split())
            client.forget_values()
        self.listeners = Listeners(server, load, words)
        self.scans = [client.scan for client in self.clients]
        self.totals: dict[int, tuple[int, int]] = {}  # after so many requests: the number of values, and their hash
        self.times: list[float] = []  # of the rounds
        self.parts: list[tuple[float, int]] = []  # the CPU time and the requests so far

    def rounds(self) -> list[Round]:
        if not self.slot_ports:
            pipelines = [self.requests[at:at + self.depth] for at in range(0, len(self.requests), self.depth)]
            return [list(zip(self.clients, pipelines[at:at + len(self.clients)]))
                    for at in range(0, len(pipelines), len(self.clients))]
        queues: dict[int, list[Request]] = {port: [] for port in self.ports}
        rounds = []
        for request in self.requests:
            queues[self.slot_ports[binascii.crc_hqx(request.key.encode(), 0) % SLOTS]].append(request)
        while any(queues.values()):
            rounds.append([(client, [queues[port].pop() for _ in range(min(self.depth, len(queues[port])))])
                           for port, client in zip(self.ports, self.clients)])
        return rounds

    def exchange(self, pipelines: Round) -> None:
        for client, requests in pipelines:
            client.send(b"".join([request.data for request in requests]), len(requests) * len(self.load.commands))
        for client, _ in pipelines:
            client.wait()

    def exchange_once(self, requests: list[Request]) -> None:
        client = Connection(self.server)
        client.forget_values()
        self.scans.append(client.scan)
        with client.socket:
            self.exchange([(client, requests)])

    def walk(self, client: Connection) -> None:
        """The cursors do not count as values."""
        words, pages = self.load.commands[0].split(), 0
        at = words.index("0")
        while pages == 0 or words[at] != "0":
            reply = client.call(*words)
            words[at] = reply.split(b"\r\n", 3)[2].decode() if reply[:1] == b"*" else "0"
            pages += 1
        client.scan.values -= pages

    def run_program(self) -> int:
        child = apps.start(apps.HERE / "load" / f"{self.load.options['node']}-sweep.js", self.server.port,
                           self.server.port, {"APP_DB": self.server.database, "APP_JOBS": len(self.requests)},
                           stderr=subprocess.PIPE)
        try:
            errors = child.communicate(timeout=3 * REPLY_S)[1]
        finally:
            child.kill()
        if child.returncode != 0:
            raise Wrong(" ".join(errors.split())[-150:])
        return len(self.requests)

    def run(self, limit_s: float) -> int:
        """Returns the number of requests that were sent before the server had used so much CPU time."""
        if "node" in self.load.options:
            return self.run_program()
        rounds, sent, next_look = self.rounds(), 0, 0.0
        start = self.server.cpu()
        self.parts = [(start, 0)]
        for pipelines in rounds:
            began = time.monotonic()
            if "walk" in self.load.options:
                self.walk(pipelines[0][0])
            elif "connect" in self.load.options:
                self.exchange_once(pipelines[0][1])
            else:
                self.exchange(pipelines)
            for scan in self.scans:
                check(scan)
            count = sum(len(requests) for _, requests in pipelines)
            self.listeners.hear(count * self.load.number("heard"))
            sent += count
            self.times.append(time.monotonic() - began)
            self.totals[sent] = sum(s.values for s in self.scans), sum(s.sum for s in self.scans) % 2 ** 64
            if len(rounds) >= 4 * PARTS and len(self.times) % (len(rounds) // PARTS) == 0:
                self.parts.append((self.server.cpu(), sent))
            if began > next_look:
                next_look = began + 0.05
                if self.server.cpu() - start > limit_s and not self.slot_ports:
                    break
        for listener in self.listeners.connections.values():
            check(listener.scan)
        return sent

    def close(self) -> None:
        for connection in [*self.clients, *self.listeners.connections.values()]:
            connection.socket.close()
        self.listeners.poll.close()
