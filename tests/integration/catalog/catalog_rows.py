#!/usr/bin/env python3
"""The scripts that databases have stored before the catalog keep working, until they are flushed."""
import os
from pathlib import Path

from lib import Cluster, case, equal, finish
from lib_backup import call, path, tool
from lib_catalog import NOSCRIPT, OPTIONS, Script, check, replies

cluster = Cluster(nodes=1, workers=2, options=[*OPTIONS, "protocol_max=6"])
PORT = cluster.port(1)
used, sharded, unused = Script(), Script(), Script()


@case
def before_the_upgrade_a_script_belongs_to_its_database():
    call(PORT, 1, "SET", "key", 1)
    cluster.shard(2, 2)
    equal(replies(PORT, 1, used.load, unused.load), [used.sha, unused.sha])
    equal(replies(PORT, 2, sharded.eval, used.evalsha), [sharded.number, NOSCRIPT])
    equal(replies(PORT, 0, used.load), ["ERR"])
    equal(replies(PORT, 1, ("FUNCTION", "LOAD", "x"), ("FCALL", "f", 0), ("FUNCTION", "FLUSH"), ("FUNCTION", "LIST")),
          ["CLUSTERDOWN", "CLUSTERDOWN", "OK", []])
    tool(PORT, "backup", path("old"))
    assert "catalog" not in os.listdir(cluster.data_dir(1))


@case
def after_the_upgrade_its_first_use_makes_it_known_everywhere():
    cluster.run("stop", 1)
    conf = Path(cluster.dir, "cluster.json")
    conf.write_text(conf.read_text().replace("protocol_max=6", "protocol_max=7"))
    cluster.run("start", 1)
    check(cluster, used, True, [1], (1, 2))
    check(cluster, sharded, True, [1], (2, 1))


@case
def a_flushed_script_does_not_return_with_a_later_backup():
    equal(replies(PORT, 0, ("SCRIPT", "FLUSH")), ["OK"])
    tool(PORT, "backup", path("flushed"))
    tool(PORT, "restore", "--replace", path("flushed"))
    for s in (used, sharded, unused):
        check(cluster, s, False, [1])


@case
def an_old_backup_brings_its_scripts_to_all_databases():
    tool(PORT, "restore", "--replace", path("old"))
    for s in (used, sharded, unused):
        check(cluster, s, True, [1], (3, 2, 1))


@case
def script_load_names_its_limits_and_eval_goes_on():
    large = [Script((8 << 20) - 2000) for _ in range(9)] + [Script(8 << 20)]
    equal(replies(PORT, 1, *(s.load for s in large)), [s.sha for s in large[:8]] + ["OOM", "ERR"])
    equal(replies(PORT, 1, large[8].exists, large[0].evalsha, large[9].eval), [[0], large[0].number, large[9].number])


@case
def function_load_names_its_limit():
    code = "#!lua name=l{0}\nredis.register_function('f{0}', function() end) --" + "x" * (7 << 20)
    equal(replies(PORT, 1, *(("FUNCTION", "LOAD", code.format(i)) for i in range(5)))[3:], [b"l3", "OOM"])


finish()
