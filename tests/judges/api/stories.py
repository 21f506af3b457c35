"""Controllers. Each story has its own namespace; its objects and the reasons of its Events are compared."""

import contextlib
import json
import re
import threading
import time

from clusters import RUN, collection, each, load, make, read, servers, wait
from verdicts import IGNORED, same

STORIES = read("stories.yaml")
DERIVED = {
    "Deployment": "ReplicaSet Pod",
    "StatefulSet": "ControllerRevision Pod PersistentVolumeClaim",
    "DaemonSet": "ControllerRevision Pod",
    "Job": "Pod",
    "Service": "Endpoints EndpointSlice",
}
SKIPPED_REASONS = {"Pulled", "Pulling", "Created", "Started", "Killing", "NoPods"}  # from a kubelet, or from a race


def play_kubelets(server, stop):
    nodes = [f"{RUN}-node{number}" for number in range(3)]
    for node in nodes:
        server.create(make("Node", node, '{status: {capacity: {cpu: "8", memory: 8Gi, pods: "110"}}}'))
    while not stop.wait(0.7):
        now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        for node in nodes:
            server.send(
                "PATCH",
                f"/api/v1/nodes/{node}/status",
                {"status": {"conditions": [{"type": "Ready", "status": "True", "lastHeartbeatTime": now[:-2] + "0Z"}]}},
            )
        for pod in server.get("/api/v1/pods?fieldSelector=spec.nodeName!%3D").get("items", []):
            url = f"/api/v1/namespaces/{pod['metadata']['namespace']}/pods/{pod['metadata']['name']}"
            if pod["spec"]["nodeName"] not in nodes:
                continue
            if "deletionTimestamp" in pod["metadata"]:
                server.send("PATCH", url + "/status", {"status": {"phase": "Failed"}})
                server.send("DELETE", url + "?gracePeriodSeconds=0")
            elif pod["status"]["phase"] == "Pending":
                phase = {"true": "Succeeded", "false": "Failed"}.get(
                    pod["spec"]["containers"][0].get("command", [""])[0], "Running"
                )
                ready = {"type": "Ready", "status": str(phase == "Running"), "lastTransitionTime": now}
                server.send(
                    "PATCH", url + "/status", {"status": {"phase": phase, "podIP": "10.42.0.9", "conditions": [ready]}}
                )


def summary(thing):
    meta, status = thing.get("metadata", {}), thing.get("status", {})
    status = (
        {"phase": status["phase"]}
        if thing.get("spec", {}).get("nodeName")
        else dict(status)
        if isinstance(status, dict)
        else {}
    )
    status["conditions"] = {
        item["type"]: f"{item['status']} {item.get('reason', '')}" for item in status.get("conditions") or []
    }

    def hide(pairs):
        return {key: "*" if re.search("hash|Revision$", key) or value == "" else value for key, value in pairs.items()}

    view = {
        "exists": True,
        "labels": hide(meta.get("labels", {})),
        "annotations": {key: value for key, value in meta.get("annotations", {}).items() if key not in IGNORED},
        "finalizers": meta.get("finalizers"),
        "deleted": "deletionTimestamp" in meta,
        "owners": [{**owner, "name": None} for owner in meta.get("ownerReferences", [])],
        "status": hide(status),
        **{key: thing.get(key) for key in ("subsets", "endpoints", "ports", "revision")},
    }
    return json.loads(re.sub(r'"nodeName": "[^"]+"', '"nodeName": "*"', json.dumps(view)))


def tell(server, story, steps):
    namespace, first, kinds, seen = f"{RUN}-{story}", None, {}, {}
    server.namespace(namespace)
    for step in steps:
        verb, kind, name, argument = step if len(step) == 4 else ["create", *step]
        url = f"{collection(make(kind, name), namespace)}/{name}"
        kinds |= dict.fromkeys([kind, *DERIVED.get(kind, "").split()], url)
        if verb == "create":
            answer = server.create(make(kind, name, json.dumps(argument).replace("FIRST", first or "a")), namespace)
            first = first or answer.body.get("metadata", {}).get("uid")
        elif verb == "until":
            wait(lambda argument=argument, url=url: re.search(argument, json.dumps(server.get(url))), 25)
        else:
            time.sleep(2)
            server.send(verb.upper(), url, argument)
    time.sleep(6)
    for kind, url in kinds.items():
        path = collection(make(kind, ""), namespace)
        items = server.get(path)["items"] if "/namespaces/" in path else [server.get(url)]
        items.sort(key=lambda item: item["metadata"].get("creationTimestamp", ""))
        seen[kind] = [summary(item) for item in items if item["metadata"].get("name") != "kube-root-ca.crt"]
    seen["Events"] = {
        f"{event['involvedObject']['kind']} {event['type']} {event['reason']}": True
        for event in server.get(f"/api/v1/namespaces/{namespace}/events")["items"]
        if event["reason"] not in SKIPPED_REASONS
    }
    server.send("PATCH", f"/api/v1/namespaces/{namespace}/secrets/a", {"metadata": {"finalizers": None}})
    return seen


@contextlib.contextmanager
def kubelets():
    """Gives Kubernetes three nodes that pretend to run their pods."""
    stop = threading.Event()
    threading.Thread(target=play_kubelets, args=(servers[0], stop), daemon=True).start()
    wait(lambda: sum(not node["spec"].get("taints") for node in servers[0].get("/api/v1/nodes")["items"]) >= 3)
    try:
        yield
    finally:
        stop.set()


def controllers(_):
    def check(story):
        real, ours = each(lambda server: tell(server, *story), servers)
        for kind in real:
            if real[kind] or ours[kind]:
                same("events" if kind == "Events" else "controllers", f"{story[0]}: {kind}", real[kind], ours[kind])

    with kubelets():
        each(check, list(load(STORIES).items())[1:], 14)
