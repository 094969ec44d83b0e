#!/usr/bin/env python3
"""Hinted handoff and shipping over links of 1 Mbit/s, on which an object takes longer than their timeouts. Needs
root."""
import random
import subprocess

from lib import Cluster, case, equal, eventually, finish, skip
from lib_failover import counter
from lib_net import TAG, cut, inside, ip, peer_sockets, possible, received_bytes, start, together, total
from lib_paged import OPTIONS, await_agreement, configure, fill, primaries

if why_not := possible():
    skip("slow links", why_not)
    finish()

SECONDS = 180
dice = random.Random(1)
net, nodes = start("partitions = 8\ndatabases = 1\n")


def limit(namespace: str, device: str, rate: str) -> None:
    subprocess.run(["tc", "-n", namespace, "qdisc", "replace", "dev", device, "root", "tbf", "rate", rate, "burst",
                    "16kb", "latency", "300ms"], check=True)


def keys_of(*numbers: int) -> list[str]:
    with nodes[1].connect() as r:
        return [key for key in map(str, range(100)) if set(primaries(r, key)) >= set(numbers)]


def local_bytes() -> dict[str, int]:
    """What each connection between workers of the same side has received. It does not use the slow link."""
    return {ends: n for k, neighbour in ((1, 2), (2, 1), (3, 4), (4, 3)) for port in ("sport", "dport")
            for ends, n in peer_sockets(nodes[k], neighbour, port).items()}


def heal() -> int:
    """Returns the bytes that have crossed until all hints are delivered. The receivers count them, because packet loss
    breaks some connections, and what their sockets had buffered never crosses."""
    eventually("there are hints", lambda: total("hints_pending", nodes.values()) > 0)
    before, local_before = received_bytes(nodes.values()), local_bytes()
    for device in ("xa", "xb"):
        limit(net.hub, device, "1mbit")
    net.link("up")
    eventually("the hints are delivered", lambda: total("hints_pending", nodes.values()) == 0, SECONDS)
    local = sum(n - local_before.get(ends, 0) for ends, n in local_bytes().items())
    received = received_bytes(nodes.values()) - before
    print(f"# the workers have received {received} bytes, {local} of them from their own side")
    return received - local


@case
def large_values_cross_about_once_in_both_directions() -> None:
    sizes = [600_000, 100_000, 300_000, *[20_000] * 10]
    sides = {1: keys_of(1, 2)[:len(sizes)], 3: keys_of(3, 4)[:len(sizes)]}
    cut(net, nodes)
    for k, keys in sides.items():
        for key, size in zip(keys, sizes):
            nodes[k]("SET", key, dice.randbytes(size))
    sent = heal()
    # The first objects may be lost while the connections are still being opened.
    assert sent < 1.75 * 2 * sum(sizes), sent
    await_agreement(nodes[1].connect(), *sides[1], *sides[3])


@case
def a_large_patch_is_delivered() -> None:
    r, key, value = nodes[1].connect(), keys_of(1, 3, 4)[-1], dice.randbytes(600_000)
    for device in ("xa", "xb"):
        limit(net.hub, device, "1gbit")
    # A running fallback would stand in for a slow primary. It might then have all pages, and need no patch.
    nodes[2].stop()
    fill(r, "HSET", key, 66_000)  # too many for a fallback
    await_agreement(r, key)
    with inside(2):
        nodes[2].launch()
    eventually("the fallback is back", lambda: together(nodes))
    eventually("all links are up", lambda: total("peer_links_ready", nodes.values()) == 6 * len(nodes))
    equal(total("collection_pages_fetched", [nodes[2]]), 0)
    cut(net, nodes)
    r("HSET", key, "large", value)
    eventually("the fallback has a patch", lambda: total("collection_patches_sent", [nodes[1]]) > 0)
    sent = heal()
    # Two primaries pull the page, and the patch is sent again after that. If the patch arrives before its coordinator
    # is reachable, it becomes a sibling, and the primaries exchange both versions of the page.
    assert sent < 6 * len(value), sent
    await_agreement(r, key)
    equal(nodes[4]("HSTRLEN", key, "large"), len(value))


@case
def a_backlog_is_shipped_once() -> None:
    sizes = [1_600_000, 600_000, *[100_000] * 4]
    for node in nodes.values():
        node.kill()
    ip("-n", f"{TAG}-1", "link", "set", "lo", "mtu", "1500")
    with inside(1):
        cluster = Cluster(nodes=2, workers=1, datacenters=2, delay="20ms", options=OPTIONS)
        r = cluster.redis(1)
        # A connection may fail to open on a congested link. Answers are then lost, and the sender rightly repeats.
        # So this write uses up the bandwidth until both directions are connected again.
        configure(cluster, [1], "datacenter_bandwidth", "1")
        r("SET", "first", dice.randbytes(1000))
        eventually("the first write is shipped", lambda: cluster.redis(2)("EXISTS", "first"))
        cluster.cut()
        eventually("the link is down", lambda: counter(cluster, 1, "peer_remote_links_ready") == 0)
        for key, size in enumerate(sizes):
            r("SET", key, dice.randbytes(size))

        def is_shipped() -> bool:
            return "backlog_objects=0" in r.info("everything")["datacenter1"]

        eventually("there is a backlog", lambda: not is_shipped())
        cluster.heal()
        eventually("the links are up", lambda: all(counter(cluster, k, "peer_remote_links_ready") for k in (1, 2)))
        limit(f"{TAG}-1", "lo", "2mbit")  # each byte passes twice: to the relay, and from it
        assert counter(cluster, 1, "peer_bytes_out") < min(sizes)
        breaks_before = counter(cluster, 1, "peer_link_downs")
        configure(cluster, [1], "datacenter_bandwidth", "0")
        eventually("the backlog is shipped", is_shipped, SECONDS)
        sent = counter(cluster, 1, "peer_bytes_out")
        # Packet loss may break the connection. What it had in flight is lost, and must be sent again.
        breaks = counter(cluster, 1, "peer_link_downs") - breaks_before
        print(f"# {sent} bytes are sent, and {breaks} connections have broken")
        assert sent < (1.5 + breaks) * sum(sizes), (sent, breaks)
        equal([cluster.redis(2)("STRLEN", key) for key in range(len(sizes))], sizes)
        cluster.destroy()


finish()
