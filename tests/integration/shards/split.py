#!/usr/bin/env python3
"""A database grows from one shard to eight under a job queue and transfers. split_faults.py has more faults."""
from lib import case, equal, finish
from lib_split import scene


@case
def every_job_runs_once_and_the_sum_stays_while_the_database_splits_and_nodes_are_killed() -> None:
    with scene(mib=8) as s:
        order = s.order(1, 2)
        s.await_copy()
        s.kill_node(3)
        s.hurry()
        equal(order.read(), "OK")
        s.advance()
        s.start_node(3)
        s.await_voters(2)
        s.kill_node(2)
        s.advance()
        s.start_node(2)
        s.hurry()
        equal(s.order(2, 8).read(), "OK")
        s.check(8)


finish()
