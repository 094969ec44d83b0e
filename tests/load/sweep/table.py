"""Reads loads.txt, whose first lines describe its language, and turns its commands into bytes."""
import hashlib
import json
import random
import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

TABLE = Path(__file__).with_name("loads.txt")
DATA, READ, WRITE = "d", "r", "w"

SCRIPTS = {
    "one": "return 1",
    "get": "return redis.call('GET', KEYS[1])",
    "hundred": "local n = 0 for i = 1, 100 do n = n + redis.call('STRLEN', KEYS[1]) end return n",
    "decode": "return cjson.decode(redis.call('GET', KEYS[1])).id",
    "pack": "local t = {} for i = 1, 30 do t[i] = {i, KEYS[1]} end return #cmsgpack.unpack(cmsgpack.pack(t))",
    "range": "local n = 0 for _, m in ipairs(redis.call('LRANGE', KEYS[1], 0, -1)) do n = n + #m end return n",
    "loop": "local n = 0 for i = 1, tonumber(ARGV[1]) do n = (n + i) % 1000 end return n",
    "text": "local t = {} for w in redis.call('GET', KEYS[1]):gmatch('%a+') do "
            "t[#t + 1] = string.format('%s:%d', w, #w) end table.sort(t) return #table.concat(t, ','):gsub(':', '=')",
    "release": "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0",
    "bucket": "local b = redis.call('HMGET', KEYS[1], 'tokens', 'at') local now = tonumber(ARGV[1]) "
              "local tokens = math.min(10, (tonumber(b[1]) or 10) + now - (tonumber(b[2]) or now)) - 1 "
              "redis.call('HSET', KEYS[1], 'tokens', tokens, 'at', now) redis.call('EXPIRE', KEYS[1], 600) "
              "return tokens",
    "change": "local d = cjson.decode(redis.call('GET', KEYS[1])) d.id = d.id + 1 "
              "redis.call('SET', KEYS[1], cjson.encode(d)) return d.id",
    "due": "local j = redis.call('ZRANGEBYSCORE', KEYS[1], '-inf', ARGV[1], 'LIMIT', 0, 1) "
           "if j[1] then redis.call('ZREM', KEYS[1], j[1]) return j[1] end",
}


@dataclass
class Load:
    line: str  # it seeds the requests, so they do not depend on which other loads run
    kind: str
    use: str
    flags: str
    count: int
    name: str
    commands: list[str]
    options: dict[str, str] = field(default_factory=dict)
    first: list[str] = field(default_factory=list)

    def number(self, option: str, default: int = 0) -> int:
        return int(self.options.get(option, default))


@dataclass
class Family:
    name: str
    options: dict[str, str]
    loads: list[Load] = field(default_factory=list)

    def of(self, *kinds: str) -> list[Load]:
        return [load for kind in kinds for load in self.loads if load.kind == kind]


def parse_load(line: str) -> Load:
    head, commands, options = (line + " | ").split(" | ")[:3]
    kind, use, flags, count, *name = head.split()
    load = Load(line, kind, use, flags, int(count), " ".join(name), commands.split(" ; "))
    for key, _, value in (option.partition("=") for option in options.split(" ; ") if option):
        if key == "first":
            load.first.append(value)
        else:
            load.options[key] = value
    return load


def parse(text: str) -> list[Family]:
    families = []
    for line in text.splitlines():
        if line.startswith("=="):
            name, *options = line.split()[1:]
            families.append(Family(name, {key: value for key, _, value in (o.partition("=") for o in options)}))
        elif line and not line.startswith("#"):
            families[-1].loads.append(parse_load(line))
    return families


def choose(families: list[Family], only: str) -> list[Family]:
    """`only` is FAMILY[/TEXT],... A chosen family keeps all its data."""
    wanted = [word.partition("/")[::2] for word in only.split(",")] if only else [(f.name, "") for f in families]
    if unknown := {name for name, _ in wanted} - {f.name for f in families}:
        raise ValueError(f"there is no family {', '.join(sorted(unknown))}; --list names the loads")
    for family in families:
        texts = [text for name, text in wanted if name == family.name]
        family.loads = [load for load in family.loads if load.kind == DATA or any(t in load.name for t in texts)]
    return [family for family in families if family.of(READ, WRITE)]


def encode(words: Sequence[str]) -> bytes:
    return (f"*{len(words)}\r\n" + "".join([f"${len(w)}\r\n{w}\r\n" for w in words])).encode("latin-1")


class Request(NamedTuple):
    data: bytes
    key: str  # the first argument


class Words:
    """Evaluates the expressions of commands. `dump` gives the DUMP payload of a key."""

    def __init__(self, seed: int, dump: Callable[[str], str]) -> None:
        self.seed, self.random = seed, random.Random(seed)
        rand = self.random.random
        names = ["".join(self.random.choices("etaoinshrdlucmfw", k=3 + n % 7)) for n in range(400)]
        text = "".join(f'{{"id":{int(rand() * 1e7)},"name":"{names[int(rand() * 400)]} {names[int(rand() * 400)]}",'
                       f'"tag":"{names[int(rand() * 20)]}","ok":true}},' for _ in range(32000))
        noise = self.random.randbytes(2_000_000).decode("latin-1")

        def cut(pool: str) -> Callable[[int], str]:
            return lambda n: pool[(at := int(rand() * (len(pool) - n))):at + n]

        def document(i: int) -> str:
            items = [{"sku": names[(i + k) % 400], "count": k, "price": k + 0.5, "gift": False} for k in range(10)]
            return json.dumps({"id": i, "items": items})

        self.functions: dict[str, Any] = {"r": lambda n: int(rand() * n), "u": lambda n: f"user:{n:07}", "v": cut(text),
                                          "x": cut(noise), "dump": dump, "script": SCRIPTS.get, "doc": document}

    def compile(self, command: str) -> Callable[[int, int, int], list[str]]:
        parts = []
        for count, repeated, word in re.findall(r"\[(\d+) ([^\]]*)\]|(\S+)", command):
            if word.startswith("@"):
                word = hashlib.sha1(SCRIPTS[word[1:]].encode()).hexdigest()
            words = "".join(f'f"{w}",' for w in (repeated or word).split())
            parts.append(f"*[w for j in range({count}) for w in ({words})]," if count else words)
        make: Callable[[int, int, int], list[str]] = eval(f"lambda i, a, b: [{''.join(parts)}]", self.functions)
        return make

    def requests(self, load: Load, count: int) -> list[Request]:
        self.random.seed(f"{self.seed} {load.line}")
        makers, result = [self.compile(command) for command in load.commands], []
        for i in range(count):
            a, b = self.random.getrandbits(30), self.random.getrandbits(30)
            lines = [make(i, a, b) for make in makers]
            result.append(Request(b"".join(map(encode, lines)), "".join(lines[0][1:2])))
        return result
