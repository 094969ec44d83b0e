#!/usr/bin/env python3
"""Faults during the copy of a split. Each leaves it done or undone, with all data, and the space comes back."""
import subprocess

from lib import Error, alive, case, equal, eventually, finish, kill, kill_together
from lib_failover import NODES
from lib_shard_admin import tool_command
from lib_split import Scene, scene


def completes(s: Scene, count: int) -> None:
    """No client repeats the command."""
    s.advance()
    s.await_shards(count)
    s.check(count)
    s.await_voters(count)
    s.await_space()


def commit(s: Scene, *change: str) -> None:
    eventually(f"{change} is staged", lambda: s.cluster.admin(1, *change))
    eventually("the plan is committed", lambda: s.cluster.admin(1, "commit", s.cluster.admin(1, "plan")["plan"]))


@case
def the_node_of_the_driver_is_killed_in_each_doubling_up_to_eight_shards() -> None:
    with scene(mib=8) as s:
        s.order(1, 8)
        for count in (1, 2, 4):
            eventually(f"the database has {count} shards", lambda: s.shards() == count)
            s.await_copy(first_shard=count)
            k, _ = s.leader(0)
            s.kill_node(k)
            equal(s.shards(), count)
            s.advance()
            s.start_node(k)
        completes(s, 8)


@case
def the_worker_of_the_driver_is_killed() -> None:
    with scene(workers=2) as s:
        s.order(1, 2)
        s.await_copy()
        s.kill_leader(0)
        completes(s, 2)


@case
def the_leader_of_a_new_shard_is_killed() -> None:
    with scene(workers=2) as s:
        s.order(1, 2)
        s.await_copy()
        s.kill_leader(1)
        completes(s, 2)


@case
def gossipd_is_killed_on_all_nodes() -> None:
    with scene() as s:
        order = s.order(1, 4)
        s.await_copy()
        for k in NODES:
            kill(s.cluster.children(k)["gossipd"])
        completes(s, 4)
        equal(order.read(), "OK")


@case
def the_tool_is_killed() -> None:
    with scene() as s:
        with subprocess.Popen(tool_command(s.cluster, 2, 1, 4), stdout=subprocess.DEVNULL) as tool:
            try:
                s.await_copy()
                equal(tool.poll(), None, "the tool's exit status:")
            finally:
                tool.kill()
        completes(s, 4)


def kill_all(s: Scene) -> None:
    """All processes get the signal before any node can react."""
    pids = [pid for k in NODES for pid in (*s.cluster.children(k).values(), s.cluster.supervisor(k))]
    s.victims.update(NODES)
    kill_together(pids)
    eventually("all processes have exited", lambda: not any(map(alive, pids)))
    for k in NODES:
        s.cluster.run("start", k)


@case
def all_nodes_are_killed_at_once_during_the_copy_and_after_the_switch() -> None:
    with scene() as s:
        s.order(1, 4)
        s.await_copy()
        kill_all(s)
        s.advance()
        s.hurry()
        eventually("the first doubling is done", lambda: s.shards() > 1)
        kill_all(s)
        completes(s, 4)


@case
def a_node_joins_and_another_leaves() -> None:
    with scene(mib=32) as s:
        s.cluster.run("add")
        s.nodes.append(4)
        order = s.order(1, 8)
        s.await_copy()
        commit(s, "join", "node4")
        eventually("node 4 has a replica", lambda: any(k == 4 and r["applied"] > 0 for k, r in s.replicas()))
        s.stop([client for client in s.clients if client.k == 3])
        s.nodes.remove(3)
        assert s.shards() < 8
        commit(s, "leave", "node3")
        completes(s, 8)
        equal(order.read(), "OK")


@case
def a_cancelled_split_leaves_nothing_and_can_be_repeated() -> None:
    with scene() as s:
        order = s.order(1, 4)
        s.await_copy(0.5)
        equal(s.order(2, 1).read(), "OK")
        reply = order.read_inner()
        assert isinstance(reply, Error) and "cancelled" in str(reply), reply
        s.check(1)
        s.forget_copies()
        s.hurry()
        equal(s.order(3, 4).read(), "OK")
        s.check_data(4)
        s.await_space()


finish()
