#!/usr/bin/env python3
"""SCRIPT LOAD and FUNCTION LOAD name the limits of the catalog."""
from lib import Cluster, case, equal, finish
from lib_catalog import OPTIONS, Script, replies

cluster = Cluster(nodes=1, workers=2, options=OPTIONS)
PORT = cluster.port(1)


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
