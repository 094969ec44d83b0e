#!/usr/bin/env python3
"""Those of Redis's own test units that are short and do not depend on time. scripts/redis-units runs all of them."""
import os
import subprocess
import sys

from lib import ROOT, Cluster, case, equal, finish, say, skip

UNITS = ("type/incr", "type/hash", "bitfield")
cluster = Cluster(nodes=1, workers=2, options=["partitions=8", "allow_flush=yes"])
done = subprocess.run([os.path.join(ROOT, "scripts", "redis-units"), "-m", "linearizable", "-p", str(cluster.port(1)),
                       *UNITS], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
if done.returncode == 77:
    skip("Redis's test units", done.stdout.strip())
    sys.exit(77)


@case
def the_units_pass_in_a_linearizable_database():
    for line in done.stdout.splitlines():
        say(f"# {line}")
    equal(done.returncode, 0, "exit status:")


finish()
