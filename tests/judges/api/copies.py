"""Controllers that meet objects which they did not make.

An application is saved as a backup tool does it: every object, without owners. A sequence restores it in some order,
and then deletes its objects in a random order, with random policies. What is left is compared after both halves.
"""

import random
import time

from clusters import RUN, collection, each, load, make, read, servers, wait
from stories import kubelets
from verdicts import same

INPUTS = load(read("copies.yaml"))
APPLICATION = INPUTS["application"]
# Every kind that the application's controllers write, in Velero's order.
KINDS = [
    "ServiceAccount",
    "ConfigMap",
    "Pod",
    "ReplicaSet",
    "Endpoints",
    "Service",
    "ControllerRevision",
    "DaemonSet",
    "Deployment",
    "EndpointSlice",
    "Job",
    "ReplicationController",
    "StatefulSet",
]
SEQUENCES = 3
QUIET_SECONDS, WAIT_SECONDS = 6, 90


def path_of(kind, namespace):
    return collection(make(kind, ""), namespace)


def objects(server, namespace):
    return [(kind, item) for kind in KINDS for item in server.get(path_of(kind, namespace))["items"]]


def copy_of(kind, thing):
    """What Velero restores."""
    meta = {
        key: value for key, value in thing["metadata"].items() if key in ("name", "labels", "annotations", "finalizers")
    }
    copy = make(
        kind, meta["name"], {key: value for key, value in thing.items() if key != "status"} | {"metadata": meta}
    )
    spec = copy.get("spec", {})
    spec.pop("nodeName", None)
    if kind == "Service" and spec["clusterIP"] != "None":
        del spec["clusterIP"], spec["clusterIPs"]
    if kind == "Job":
        del spec["selector"]
        for labels in (copy["metadata"]["labels"], spec["template"]["metadata"]["labels"]):
            for name in ("controller-uid", "batch.kubernetes.io/controller-uid"):
                labels.pop(name, None)
    return copy


def outline(server, namespace, with_targets=True):
    """How many objects of each description there are. Generated names, and the winners of races, are left out."""
    found, counts = objects(server, namespace), {}
    pods = {item["metadata"]["uid"] for kind, item in found if kind == "Pod"}
    for kind, item in found:
        meta, labels = item["metadata"], item["metadata"].get("labels", {})
        words = [kind, labels.get("app", ""), *meta.get("finalizers", []), *["deleted"] * ("deletionTimestamp" in meta)]
        # Kubernetes goes on using a mirrored slice that has lost its owner. Kagero replaces it.
        if "mirroring" not in labels.get("endpointslice.kubernetes.io/managed-by", ""):
            words += [f"of {owner['kind']}" for owner in meta.get("ownerReferences", [])]
        if kind == "Pod":
            words.append(item["status"]["phase"])
        if with_targets:
            addresses = [address for subset in item.get("subsets", []) for address in subset.get("addresses", [])]
            for target in (entry.get("targetRef") for entry in addresses + (item.get("endpoints") or [])):
                words.append(
                    "to an address" if not target else "to its pod" if target["uid"] in pods else "to a stranger"
                )
        counts[" ".join(words)] = counts.get(" ".join(words), 0) + 1
    return counts


def compare(name, view):
    """Waits until Kubernetes is quiet, and Kagero agrees or the time is over."""
    end, real = time.time() + WAIT_SECONDS, None
    while (seen := view(servers[0])) != real and time.time() < end:
        real = seen
        time.sleep(QUIET_SECONDS)
    wait(lambda: view(servers[1]) == view(servers[0]), WAIT_SECONDS)
    same("copies", name, *map(view, servers))


def save():
    """The copies that each server's application gives."""
    namespace = f"{RUN}-original"
    for server in servers:
        server.namespace(namespace)
        for step in APPLICATION:
            server.create(make(*step), namespace)
    compare("the original", lambda server: outline(server, namespace))
    return [[copy_of(*found) for found in objects(server, namespace)] for server in servers]


def sequence(name, saved, kinds, chance):
    namespace = f"{RUN}-{name}"
    each(lambda server: server.namespace(namespace), servers)
    for kind in kinds:
        for server, copies in zip(servers, saved, strict=True):
            for copy in (copy for copy in copies if copy["kind"] == kind):
                # A controller may have made an object of this name already.
                code = server.create(copy, namespace).code
                if code not in (201, 409):
                    same("copies", f"{name}: a copy of a {kind}, at {server.address}", 201, code)
        time.sleep(0.5)
    compare(f"{name}: restored as {' '.join(kinds)}", lambda server: outline(server, namespace))

    deletions = [
        (f"{path_of(kind, namespace)}/{thing}", chance.choice(["Background", "Foreground", "Orphan"]))
        for kind, thing, _ in chance.sample(APPLICATION, len(APPLICATION))
    ]
    for url, policy in deletions:
        # Kubernetes deletes an orphaned slice if a pod changes in the moment before the Service is gone.
        if policy == "Orphan" and "/services/" in url:
            time.sleep(QUIET_SECONDS)
        for server in servers:
            server.send("DELETE", url, {"propagationPolicy": policy})
        time.sleep(0.5)
    text = ", ".join(f"{url.partition(namespace)[2]} {policy}" for url, policy in deletions)
    compare(f"{name}: deleted as {text}", lambda server: outline(server, namespace, with_targets=False))

    def delete_namespace_first(server):
        url = f"/api/v1/namespaces/{namespace}"
        codes = [server.send("DELETE", url).code]
        time.sleep(1)
        codes += [server.send("DELETE", path).code for path in (f"{url}/configmaps/kube-root-ca.crt", url)]
        wait(lambda: server.send("GET", url).code == 404, WAIT_SECONDS)
        return [*codes, server.send("GET", url).code]

    same("copies", f"{name}: its namespace", *each(delete_namespace_first, servers))


def leftover(name, kind, thing, fields, is_deleted):
    """One object that comes from another cluster."""
    url = f"{path_of(kind, RUN)}/{thing}"
    codes = [server.create(make(kind, thing, fields)).code for server in servers]
    same("copies", f"{name}: created", *codes)
    for server in servers if is_deleted else []:
        server.send("DELETE", url)
    if kind == "ServiceCIDR":
        time.sleep(10)  # for so long, Kubernetes keeps a deleted range

    def view(server):
        answer = server.send("GET", url)
        return [answer.code, answer.body["metadata"].get("finalizers"), answer.body.get("spec", {}).get("finalizers")]

    compare(name, view)


def copies(options):
    with kubelets():
        saved = save()
        runs = [("from-kubernetes", [saved[0], saved[0]], KINDS, random.Random(0))]
        for seed in range(options.seed, options.seed + SEQUENCES):
            chance = random.Random(seed)
            runs.append((f"seed{seed}", saved, chance.sample(KINDS, len(KINDS)), chance))
        each(lambda run: sequence(*run), runs, 2)
        each(lambda item: leftover(item[0], *item[1]), INPUTS["leftovers"].items(), 8)
