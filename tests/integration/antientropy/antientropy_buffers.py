#!/usr/bin/env python3
"""A replica that has lost its disk is whole only with what the others had in their write buffers."""
import time

from lib import Cluster, Error, case, equal, eventually, finish

KEYS = 4000
PARTITIONS = 16
cluster = Cluster(nodes=3, workers=1, options=(f"cluster.partitions={PARTITIONS}", "storage.flush_age=1h",
                                               "limits.repair_interval=1h", "limits.hint_bytes=0"))


@case
def a_wiped_node_that_calls_itself_whole_has_what_was_written_just_before():
    with cluster.redis(1) as r:
        replies = r.pipeline([("SET", f"key:{i}", f"value:{i}") for i in range(KEYS)])
    equal([x for x in replies if isinstance(x, Error)][:3], [], "errors")
    cluster.run("kill", 2)
    cluster.run("wipe", 2)
    mark = len(cluster.log(2))
    cluster.run("start", 2)
    eventually("a node that is whole", lambda: "all replicas on this node are in sync" in cluster.log(2)[mark:])
    time.sleep(2)
    rounds = cluster.dump(2, "repair")["repair"]["counters"]["repair_rounds"]
    # Some may have to be cut off and begun again, and a few may have their turn just now.
    equal(rounds <= 2 * PARTITIONS + 4, True, f"{rounds} comparisons of {PARTITIONS} partitions with two peers, once each:")
    flushes = [cluster.dump(k, "worker-0")["workers"][0]["counters"]["store_flushes"] for k in (1, 3)]
    equal(flushes, [0, 0], "buffers that the others have written back for it:")
    cluster.run("kill", 1)
    cluster.run("kill", 3)
    with cluster.redis(2) as r:
        r("HELLO", "3")
        have = r.pipeline([("CW.GET", f"key:{i}", "R", 1) for i in range(KEYS)])
    wrong = [i for i, x in enumerate(have) if isinstance(x, Error) or x[b"values"] != [b"value:%d" % i]]
    equal(wrong[:5], [], f"{len(wrong)} of {KEYS} keys missing or wrong: {have[wrong[0]] if wrong else ''}")


finish()
