"""What founding.py and ring.py share: clients of database 1, and a view of the replicas of single nodes."""
import json
import os
import subprocess

from lib import BUILD, Error, Redis, equal, eventually

DATABASES = (1, 2)
SETTINGS = "databases = 3\n"


def connect(node, database=1):
    client = Redis(node.port, timeout=90)
    equal(client("SELECT", database), "OK")
    return client


def call(node, *words, database=1):
    """Run a command that may be repeated, until the database is available."""
    def attempt():
        try:
            with connect(node, database) as client:
                return [client(*words)]
        except Error as error:
            if not str(error).startswith(("CLUSTERDOWN", "UNKNOWN")):
                raise
            return None
    return eventually(f"{node.name} answers {words}", attempt)[0]


def dump(node):
    """The node's shared memory as JSON text. It is an empty object while the node starts."""
    tool = os.path.join(BUILD, "clockwise-shmdump")
    done = subprocess.run([tool, os.path.join(node.home, "run"), "--json"], capture_output=True, timeout=30)
    return done.stdout.decode() if done.returncode == 0 else "{}"


def replicas(node):
    """{database: what the node publishes about its replica}"""
    return {group["database"]: group for group in json.loads(dump(node)).get("groups") or []}


def voter_ids(node):
    found = replicas(node)
    return {found[database]["voter_id"] for database in DATABASES}


def wait_for_voters(nodes):
    """Wait until each group has committed a configuration whose voters are exactly these nodes' replicas."""
    def settled():
        seen = [replicas(node) for node in nodes]
        for database in DATABASES:
            group = [found.get(database, {}) for found in seen]
            wanted = {(replica.get("voter_id"), "voter") for replica in group}
            for replica in group:
                if ({(member["voter_id"], member["role"]) for member in replica.get("members", [])} != wanted
                        or replica["applied"] != replica["last_index"]):
                    return False
        return True
    eventually(f"the voters are on {[node.name for node in nodes]}", settled)


def founding_id(node):
    """The id in the node's founding record, once that is published (store/fs/founding_file.h)."""
    def read():
        try:
            with open(os.path.join(node.data, "founding"), "rb") as f:
                record = f.read()
        except FileNotFoundError:
            return None
        return record[56:57] == b"\4" and record[16:24]
    return eventually(f"{node.name} has a founding id", read)


def commit(node, *changes):
    """Stage the changes at this node, each as soon as its nodes are known there, and commit them."""
    def succeeds(*words):
        tool = [os.path.join(BUILD, "clockwise"), "-p", str(node.port), "--json", "cluster"]
        done = subprocess.run([*tool, *words], capture_output=True, timeout=60)
        return done.stdout if done.returncode == 0 else None

    def commits():
        plan = succeeds("plan")
        return plan and succeeds("commit", json.loads(plan)["plan"])

    for change in changes:
        eventually(f"{change} is staged", lambda: succeeds(*change.split()))
    eventually("the plan is committed", commits)
