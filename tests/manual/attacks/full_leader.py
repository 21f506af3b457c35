"""Attacks that fill the leader until it refuses writes, and then add what it still accepts."""

import json
import time

from attacker import MERGE_PATCH, PODS, pod_spec
from cluster import NODES
from custom_resources import DEFINITIONS, definition, things
from requests import APPLY


def dense_statuses_and_then_conflicts(attacker):
    """Pods with many arguments and dense statuses arrive through the followers. Then large applies get conflicts."""
    followers = [node for node in NODES if node != attacker.leader]
    spec = {f"k{number}": 1 for number in range(15_000)}
    for _ in range(50):
        spec = {"y" * 1_000: spec}
    thing = json.dumps({"apiVersion": "a.test/v1", "kind": "Thing0", "metadata": {"name": "t"}, "spec": spec}, separators=(",", ":"))
    attacker.must("POST", DEFINITIONS, definition())
    attacker.must("PATCH", f"{things()}/t?fieldManager=a", thing, APPLY)
    small = pod_spec(nodeSelector={"a": "b"})
    attacker.repeat(lambda n: attacker.must("POST", PODS, {"metadata": {"name": f"p{n}"}, "spec": small}), 800)
    containers = [{"name": f"c{number}", "image": "i", "args": ["a"] * 1_000} for number in range(9)]
    large = json.dumps({"metadata": {"generateName": "l"}, "spec": small | {"containers": containers}})
    attacker.repeat(lambda n: attacker.ask("POST", PODS, large, node=followers[n % 2]), 1_700, threads=24)
    status = json.dumps({"status": {"containerStatuses": [{}] * 1_000}})
    attacker.repeat(lambda n: attacker.ask("PATCH", f"{PODS}/p{n}/status", status, MERGE_PATCH, node=followers[n % 2]), 800, threads=64, seconds=12)
    time.sleep(3)
    changed = thing.replace(":1", ":2")
    attacker.repeat(lambda _: attacker.ask("PATCH", f"{things()}/t?fieldManager=b", changed, APPLY), 1_000, threads=16, seconds=5)


def dense_statuses_of_the_leaders_own_pods(attacker):
    """Known to fail: the leader takes about 1,100 MB. With the same statuses on pods without a node, it stays below 1,000."""
    spec = pod_spec(nodeName=f"n{attacker.leader}")
    attacker.repeat(lambda n: attacker.must("POST", PODS, {"metadata": {"name": f"p{n}"}, "spec": spec}), 110)
    time.sleep(2)
    statuses = [{"name": f"c{number}", "volumeMounts": [{}] * 18} for number in range(1_000)]
    status = json.dumps({"status": {"containerStatuses": statuses, "initContainerStatuses": statuses}}, separators=(",", ":"))
    patch = lambda n: attacker.ask("PATCH", f"{PODS}/p{n % 110}/status", status, MERGE_PATCH, node=NODES[n % 3])
    attacker.repeat(patch, 10_000, threads=6, seconds=18)
