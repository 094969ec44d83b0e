#!/usr/bin/env python3
"""The change streams of a sharded database, `clockwise watch` and `clockwise lock`."""
import atexit
import json
import os
import select
import subprocess
from typing import IO, Any

from lib import BUILD, PATIENCE_S, Cluster, Error, case, equal, eventually, finish
from lib_failover import OPTIONS, connect

SHARDS = 4
KEYS = [f"key:{i}" for i in range(24)]
cluster = Cluster(nodes=3, workers=1, options=OPTIONS)
NODES = ",".join(f"127.0.0.1:{cluster.port(k)}" for k in (3, 1))
SPLITS: dict[int, dict[str, Any]] = {}  # the lines of the tool, by the new shard
CLOCKWISE = os.path.join(BUILD, "clockwise")


def call(*words: Any) -> Any:
    with connect(cluster, 1) as client:
        return client.pipeline([words])[0]


def refused(says: str, *words: Any) -> None:
    reply = call(*words)
    assert isinstance(reply, Error) and says in str(reply), (words, reply)


def set_all(value: str) -> None:
    def attempt() -> bool:
        reply = call("MSET", *(word for key in KEYS for word in (key, value)))
        assert reply == "OK" or str(reply).startswith("TRYAGAIN"), reply
        return bool(reply == "OK")
    eventually("the keys are set", attempt)


def read_line(pipe: IO[bytes] | None) -> str:
    assert pipe is not None and select.select([pipe], [], [], PATIENCE_S)[0], "the tool prints nothing"
    return pipe.readline().decode()


class Watch:
    def __init__(self, *words: str) -> None:
        self.process = subprocess.Popen([CLOCKWISE, "watch", "--nodes", NODES, *words], bufsize=0,
                                        stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        atexit.register(self.process.kill)
        self.splits: list[dict[str, Any]] = []
        self.said = read_line(self.process.stderr)

    def expect_all(self, value: str) -> list[dict[str, Any]]:
        changes: list[dict[str, Any]] = []
        while len(changes) < len(KEYS):
            change = json.loads(read_line(self.process.stdout))
            (self.splits if change["op"] == "split" else changes).append(change)
        equal(sorted((change["key"], change["args"]) for change in changes), sorted((key, [value]) for key in KEYS))
        return changes


@case
def watch_follows_the_shards_that_are_created_while_it_runs() -> None:
    equal(call("CW.REVISION", "SHARD", 0), call("CW.REVISION"))
    refused("no shard", "CW.CHANGES", 0, "SHARD", 1)
    watch = Watch()
    set_all("unsharded")
    equal([change for change in watch.expect_all("unsharded") if "shard" in change], [])
    equal(call("CW.SHARD", SHARDS), "OK")
    set_all("first")
    equal({change["shard"] for change in watch.expect_all("first")}, set(range(SHARDS)))
    equal(sorted((split["shard"], split["args"][0]) for split in watch.splits), [(0, "1"), (0, "2"), (1, "3")])
    SPLITS.update({int(split["args"][0]): split for split in watch.splits})
    watch.process.kill()


@case
def watch_resumes_from_before_the_splits_and_from_between_them() -> None:
    watch = Watch("--from", "0")
    watch.expect_all("unsharded")
    watch.expect_all("first")
    watch.process.kill()
    first, second, third = (SPLITS[n]["args"][1] for n in (1, 2, 3))
    for revisions in (f"{SPLITS[1]['revision']},{first}", f"{SPLITS[2]['revision']},{first},{second}",
                      f"{SPLITS[1]['revision']},{SPLITS[3]['revision']},,{third}"):
        watch = Watch("--from", revisions)
        watch.expect_all("first")
        watch.process.kill()


@case
def each_shard_has_its_own_stream_and_must_be_named() -> None:
    split = SPLITS[1]["revision"]
    for words in (("CW.REVISION",), ("CW.CHANGES", split, "BLOCK", 0), ("CW.CHANGES", split, "MATCH", "SHARD")):
        refused(f"has {SHARDS} shards", *words)
    for number in (SHARDS, -1, "x"):
        refused("no shard", "CW.REVISION", "SHARD", number)
        refused("no shard", "CW.CHANGES", 0, "SHARD", number)
    before = [call("CW.REVISION", "SHARD", n) for n in range(SHARDS)]
    set_all("second")
    pages = [call("CW.CHANGES", before[n], "SHARD", n)[1] for n in range(SHARDS)]
    equal(sorted(change[1].decode() for page in pages for change in page), sorted(KEYS))
    for page in pages:
        equal(call("CW.REVISION", page[0][1]), page[0][0])


@case
def the_streams_have_every_acknowledged_transaction() -> None:
    with connect(cluster, 1) as client:
        revisions = [client("CW.REVISION", "SHARD", n) for n in range(SHARDS)]
        for value in range(20):
            replies = client.pipeline([("MSET", *(word for key in KEYS for word in (key, value))),
                                       *(("CW.CHANGES", revisions[n], "SHARD", n) for n in range(SHARDS))])
            equal(sum(len(changes) for _, changes in replies[1:]), len(KEYS))
            revisions = [revision for revision, _ in replies[1:]]


@case
def a_key_may_be_named_shard_but_the_option_needs_no_access_to_it() -> None:
    equal(call("CW.REVISION", "SHARD"), 0)
    equal(call("SET", "SHARD", 1), "OK")
    assert call("CW.REVISION", "SHARD") > 0
    equal(call("ACL", "SETUSER", "app", "on", ">secret", "~key:*", "+@all"), "OK")
    with connect(cluster, 1) as client:
        eventually("the user exists", lambda: client.pipeline([("AUTH", "app", "secret")]) == ["OK"])
        of_shard, of_key = client.pipeline([("CW.REVISION", "SHARD", 1), ("CW.REVISION", "SHARD")])
    assert isinstance(of_shard, int) and str(of_key).startswith("NOPERM"), (of_shard, of_key)


@case
def watch_needs_a_revision_for_each_shard_whose_split_is_behind() -> None:
    now = [call("CW.REVISION", "SHARD", n) for n in range(SHARDS)]
    for revisions, status in ((f"{now[0]}", 1), (f"{now[0]},{now[1]}", 1), (f"{now[0]},{now[1]},,{now[3]}", 1),
                              ("0,0,0,0,0", 1), ("0,", 64), (",0", 64), ("0,x", 64)):
        watch = Watch("--from", revisions)
        equal(watch.process.wait(PATIENCE_S), status, watch.said)
        assert "--from needs" in watch.said, watch.said


@case
def lock_runs_a_command_under_a_fencing_token() -> None:
    line = [CLOCKWISE, "lock", "--nodes", NODES, "--ttl", "60s", "key:1", "--", "printenv", "CLOCKWISE_LOCK_TOKEN"]
    first, second = (int(subprocess.run(line, capture_output=True, check=True, timeout=240).stdout) for _ in range(2))
    assert first < second


@case
def watch_resumes_every_shard_after_a_restart_and_the_loss_of_its_node() -> None:
    watch = Watch("key:*")
    revisions = watch.said.split("after revisions ")[1].strip().split(",")
    set_all("third")
    for change in watch.expect_all("third"):
        revisions[change["shard"]] = str(change["revision"])
    watch.process.kill()
    set_all("fourth")
    watch = Watch("--from", ",".join(revisions), "key:*")
    watch.expect_all("fourth")
    cluster.run("kill", 3)
    set_all("fifth")
    watch.expect_all("fifth")
    watch.process.kill()


finish()
