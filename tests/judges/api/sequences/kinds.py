"""The building blocks of the sequences: a shape for each kind, and random objects, configurations and patches of a shape.

A shape is a list (one of these values), a dict (an object with these members), `Keyed` (a list of objects), `Words` (a
list of texts) or `Texts` (a map of texts). A member whose name ends in "!" is always there, one that ends in "*" only in
complete objects. The pools are small, so that writers meet at the same fields.
"""

from collections import namedtuple

Keyed = namedtuple("Keyed", "shape keys")  # the names of the fields that tell two items apart
Words = namedtuple("Words", "pool")
Texts = namedtuple("Texts", "keys pool")

NAMES = ["a", "b", "c"]
LABELS = Texts(["l1", "l2", "l3"], ["x", "y"])
METADATA = {
    "labels": LABELS,
    "annotations": Texts(["n1", "n2"], ["x", "y"]),
    "finalizers": Words(["example.com/f1", "example.com/f2", "example.com/f3"]),
}
KEY_REF = {"name!": NAMES, "key!": NAMES, "optional": [True]}
CONTAINER = {
    "name!": NAMES,
    "image*": ["i:1", "i:2"],
    "command": Words(NAMES),
    "workingDir": ["/", "/tmp"],
    "env": Keyed({"name!": NAMES, "value": ["x", "y", ""], "valueFrom": {"secretKeyRef!": KEY_REF}}, ["name"]),
    "ports": Keyed({"containerPort!": [80, 81], "protocol": ["TCP", "UDP"], "name": ["p1", "p2"]}, ["containerPort", "protocol"]),
    "resources": {"limits": Texts(["cpu", "memory"], ["1", "1000m", "2Gi"]), "requests": Texts(["cpu", "memory"], ["1", "500m"])},
    "volumeMounts": Keyed({"name!": ["v1"], "mountPath!": ["/a", "/b"], "readOnly": [True, False]}, ["mountPath"]),
    "securityContext": {"runAsUser": [0, 1], "capabilities": {"add": Words(["KILL", "CHOWN"])}},
    "livenessProbe": {"tcpSocket!": {"port!": [80, "p1"]}, "periodSeconds": [5, 10]},
}
POD_SPEC = {
    "containers*": Keyed(CONTAINER, ["name"]),
    "initContainers": Keyed(CONTAINER | {"name!": ["i1", "i2"]}, ["name"]),
    "volumes*": Keyed({"name!": ["v1"], "emptyDir*": {"sizeLimit": ["1Gi"]}}, ["name"]),
    "nodeSelector": Texts(["s1", "s2"], ["x", "y"]),
    "tolerations": Keyed({"key!": NAMES, "operator!": ["Exists"], "effect": ["NoSchedule", "NoExecute"]}, []),
    "imagePullSecrets": Keyed({"name!": NAMES}, ["name"]),
    "hostAliases": Keyed({"ip!": ["1.1.1.1", "2.2.2.2"], "hostnames": Words(NAMES)}, ["ip"]),
    "terminationGracePeriodSeconds": [0, 5, 30],
    "topologySpreadConstraints": Keyed(
        {"topologyKey!": NAMES, "whenUnsatisfiable!": ["ScheduleAnyway", "DoNotSchedule"], "maxSkew!": [1, 2]},
        ["topologyKey", "whenUnsatisfiable"],
    ),
}
TEMPLATE = {"metadata": {"labels": LABELS}, "spec!": POD_SPEC}
CONDITIONS = Keyed({"type!": ["A", "B"], "status!": ["True", "False"], "reason": ["R", "S"], "message": ["m"]}, ["type"])

TIMES = {name: ["2026-01-01T00:00:00Z"] for name in ["lastTransitionTime!", "lastProbeTime!"]}
TIMED = Keyed(CONDITIONS.shape | TIMES, ["type"])

Kind = namedtuple("Kind", "path api_version kind shape status")

CUSTOM = {
    "apiVersion": "apiextensions.k8s.io/v1",
    "kind": "CustomResourceDefinition",
    "metadata": {"name": "things.oracle.example.com"},
    "spec": {
        "group": "oracle.example.com",
        "scope": "Namespaced",
        "names": {"plural": "things", "singular": "thing", "kind": "Thing", "listKind": "ThingList"},
        "versions": [{
            "name": "v1", "served": True, "storage": True, "subresources": {"status": {}},
            "schema": {"openAPIV3Schema": {"type": "object", "properties": {
                "spec": {"type": "object", "properties": {
                    "size": {"type": "integer", "minimum": 0, "maximum": 5},
                    "mode": {"type": "string", "default": "one"},
                    "port": {"x-kubernetes-int-or-string": True},
                    "empty": {"type": "string", "nullable": True},
                    "inner": {"type": "object", "default": {"depth": 1}, "properties": {
                        "depth": {"type": "integer", "default": 2}, "note": {"type": "string"}}},
                    "plain": {"type": "array", "items": {"type": "string"}},
                    "set": {"type": "array", "x-kubernetes-list-type": "set", "items": {"type": "string"}},
                    "atomic": {"type": "object", "x-kubernetes-map-type": "atomic", "additionalProperties": {"type": "string"}},
                    "map": {"type": "object", "additionalProperties": {"type": "object", "properties": {
                        "x": {"type": "string"}, "y": {"type": "string"}}}},
                    "keyed": {"type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["id", "side"],
                              "items": {"type": "object", "required": ["id"], "properties": {
                                  "id": {"type": "integer"}, "side": {"type": "string", "default": "left"},
                                  "text": {"type": "string"}, "words": {"type": "array", "items": {"type": "string"}}}}},
                    "free": {"type": "object", "x-kubernetes-preserve-unknown-fields": True},
                }},
                "status": {"type": "object", "properties": {"count": {"type": "integer"}, "conditions": {
                    "type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["type"],
                    "items": {"type": "object", "required": ["type"], "properties": {
                        name: {"type": "string"} for name in ["type", "status", "reason", "message"]}}}}},
            }}},
        }],
    },
}

KINDS = [
    Kind("/api/v1/namespaces/oracle/configmaps", "v1", "ConfigMap", {
        "metadata": METADATA, "data": Texts(NAMES, ["x", "y", ""]), "binaryData": Texts(["d"], ["eA==", "eQ=="]), "immutable": [False],
    }, None),
    Kind("/api/v1/namespaces/oracle/secrets", "v1", "Secret", {
        "metadata": METADATA, "data": Texts(NAMES, ["eA==", "eQ=="]), "stringData": Texts(NAMES, ["x", "y"]),
    }, None),
    Kind("/api/v1/namespaces/oracle/podtemplates", "v1", "PodTemplate", {"metadata": METADATA, "template!": TEMPLATE}, None),
    Kind("/apis/batch/v1/namespaces/oracle/cronjobs", "batch/v1", "CronJob", {
        "metadata": METADATA,
        "spec!": {
            "schedule*": ["0 0 1 1 *", "0 0 2 1 *"], "suspend!": [True], "concurrencyPolicy": ["Forbid", "Replace"],
            "jobTemplate*": {"spec!": {"parallelism": [1, 2], "template!": {"metadata": {"labels": LABELS}, "spec!": POD_SPEC | {"restartPolicy*": ["Never"]}}}},
        },
    }, {"lastScheduleTime": ["2026-01-01T00:00:00Z", "2026-01-02T00:00:00Z"]}),
    Kind("/apis/apps/v1/namespaces/oracle/deployments", "apps/v1", "Deployment", {
        "metadata": METADATA,
        "spec!": {
            # Paused, so that Kagero's controller has nothing to add to it.
            "paused!": [True], "replicas!": [0], "minReadySeconds": [0, 5], "revisionHistoryLimit": [1, 2],
            "strategy": {"type!": ["RollingUpdate"], "rollingUpdate": {"maxSurge": [1, "25%"], "maxUnavailable": [1, "25%"]}},
            "selector*": {"matchLabels!": {"app!": ["a"]}},
            "template*": {"metadata!": {"labels!": {"app!": ["a"], "l1": ["x", "y"]}}, "spec!": POD_SPEC},
        },
    }, None),
    Kind("/api/v1/namespaces/oracle/services", "v1", "Service", {
        "metadata": METADATA,
        "spec!": {
            "clusterIP!": ["None"], "sessionAffinity": ["None", "ClientIP"], "publishNotReadyAddresses": [True, False],
            "externalIPs": Words(["1.1.1.1", "2.2.2.2"]),
            "ports*": Keyed({"port!": [80, 81], "protocol": ["TCP", "UDP"], "name*": ["p1", "p2", "p3"], "targetPort": [80, "p1"]}, ["port", "protocol"]),
        },
    }, {"conditions": Keyed({"type!": ["A", "B"], "status!": ["True", "False"], "reason!": ["R", "S"], "message!": ["m"],
                             "lastTransitionTime!": ["2026-01-01T00:00:00Z"]}, ["type"])}),
    Kind("/api/v1/namespaces/oracle/pods", "v1", "Pod", {
        "metadata": METADATA,
        "spec*": {"schedulerName!": ["nobody"], "serviceAccountName!": ["default"], "automountServiceAccountToken!": [False], "containers*": Keyed({"name!": ["a"], "image*": ["i:1", "i:2"]}, ["name"]),
                  "activeDeadlineSeconds": [100, 90], "tolerations": POD_SPEC["tolerations"]},
    }, {"phase": ["Pending"], "reason": ["R", "S"], "conditions": TIMED}),
    Kind("/apis/networking.k8s.io/v1/namespaces/oracle/networkpolicies", "networking.k8s.io/v1", "NetworkPolicy", {
        "metadata": METADATA,
        "spec!": {"podSelector!": {"matchLabels!": {"l1!": ["x", "y"], "l2": ["x", "y"]}}, "policyTypes": Words(["Ingress", "Egress"]),
                  "ingress": Keyed({"ports": Keyed({"port": [80, "p1"], "protocol": ["TCP", "UDP"]}, [])}, [])},
    }, None),
    Kind("/apis/oracle.example.com/v1/namespaces/oracle/things", "oracle.example.com/v1", "Thing", {
        "metadata": METADATA,
        "spec": {
            "size": [0, 1, 2, 9], "mode": ["one", "two"], "port": [80, "p1"], "empty": ["x", None],
            "inner": {"depth": [1, 2, 3], "note": ["x", "y"]}, "plain": Words(NAMES), "set": Words(NAMES),
            "atomic": Texts(NAMES, ["x", "y"]), "map": {name: {"x": ["1", "2"], "y": ["1", "2"]} for name in NAMES},
            "keyed": Keyed({"id!": [1, 2], "side": ["left", "right"], "text": ["x", "y"], "words": Words(NAMES)}, ["id", "side"]),
            "free": {"a": [1, "x", None], "b": {"c": [1, 2], "d": Words(NAMES)}}, "pruned": ["x"],
        },
    }, {"count!": [1, 2], "conditions": CONDITIONS}),
]


def members(shape):
    """The members of an object: name, how necessary it is, shape."""
    for name, inner in shape.items():
        mark = name[-1] if name[-1] in "!*" else ""
        yield name.rstrip("!*"), mark, inner


def value(chance, shape, complete=True):
    """A random value of a shape. If it is not complete, it may lack what an object must have."""
    if isinstance(shape, list):
        return chance.choice(shape)
    if isinstance(shape, dict):
        wanted = lambda mark: mark == "!" or (mark == "*" and complete) or chance.random() < 0.35
        return {name: value(chance, inner, complete) for name, mark, inner in members(shape) if wanted(mark)}
    if isinstance(shape, Texts):
        return {key: chance.choice(shape.pool) for key in shape.keys if chance.random() < 0.5}
    if isinstance(shape, Words):
        return chance.sample(shape.pool, chance.randint(0 if chance.random() < 0.1 else 1, len(shape.pool)))
    items, known = [], set()
    for _ in range(chance.randint(1, 3)):
        item = value(chance, shape.shape, complete)
        key = tuple(str(item.get(name)) for name in shape.keys) or str(item)
        if key not in known:
            known.add(key)
            items.append(item)
    return items


def merge_patch(chance, shape):
    """A random merge patch: lists are whole."""
    if not isinstance(shape, (dict, Texts)):
        return value(chance, shape)
    patch = {}
    inner = list(members(shape)) if isinstance(shape, dict) else [(key, "", shape.pool) for key in shape.keys]
    for name, mark, member in inner:
        if chance.random() < 0.35:
            patch[name] = None if not mark and chance.random() < 0.25 else merge_patch(chance, member)
    return patch


def strategic_patch(chance, shape, is_root=True):
    """A random strategic merge patch, with directives."""
    if isinstance(shape, Keyed) and shape.keys:
        items = []
        for item in value(chance, shape, complete=chance.random() < 0.5):
            what = chance.random()
            if what < 0.2:
                item = {"$patch": "delete"} | {key: item[key] for key in shape.keys if key in item}
            elif what < 0.25:
                item = {"$patch": "replace"}
            items.append(item)
        return items
    if not isinstance(shape, (dict, Texts)):
        return value(chance, shape)
    patch = {}
    inner = list(members(shape)) if isinstance(shape, dict) else [(key, "", shape.pool) for key in shape.keys]
    for name, mark, member in inner:
        if mark != "!" and chance.random() > 0.35:
            continue
        what = chance.random()
        if what < 0.15 and not mark:
            patch[name] = None
        elif what < 0.25 and isinstance(member, Words):
            patch["$deleteFromPrimitiveList/" + name] = value(chance, member)
        else:
            patch[name] = strategic_patch(chance, member, is_root=False)
        if isinstance(member, Keyed) and len(member.keys) == 1 and patch.get(name) and chance.random() < 0.3:
            key = member.keys[0]
            pool = [inner for inner_name, _, inner in members(member.shape) if inner_name == key][0]
            patch["$setElementOrder/" + name] = [{key: one} for one in chance.sample(pool, len(pool))]
    if isinstance(shape, dict) and not is_root and chance.random() < 0.04:
        patch = value(chance, shape) | {"$patch": "replace"}
    elif "rollingUpdate" in patch or "type" in patch:
        patch["$retainKeys"] = [name for name in patch if not name.startswith("$")]
    return patch


# Of an object's metadata, clients change only these.
CHANGED = ("/metadata/labels", "/metadata/annotations", "/metadata/finalizers")


def places(value, path=""):
    """The JSON pointer of everything in an object."""
    yield path, value
    inner = value.items() if isinstance(value, dict) else enumerate(value) if isinstance(value, list) else ()
    for name, member in inner:
        yield from places(member, f"{path}/{str(name).replace('~', '~0').replace('/', '~1')}")


def json_patch(chance, live, another, subresource=None):
    """A random JSON patch for a live object; `another` is an object from which values are taken."""
    # The server sets some fields itself, whatever the client sends.
    own = ("clusterIP", "ipFamil", "qosClass", "conditions/", "paused")
    may = lambda path: not any(name in path for name in own) and path.startswith("/status") == bool(subresource) and (path.startswith(CHANGED) or not path.startswith("/metadata"))
    here = [place for place in places(live) if place[0].count("/") > 1 and may(place[0])]
    if not here:
        return []
    there = dict(places(another))
    operations, removed = [], set()
    for _ in range(chance.randint(1, 3)):
        path, old = chance.choice(here)
        new = there.get(path, old)
        op = chance.choice(["add", "replace", "replace", "remove", "test", "copy", "move"])
        operation = {"op": op, "path": path}
        if op in ("copy", "move"):
            parent = path.rsplit("/", 1)[0]
            near = [other for other, _ in here if other.rsplit("/", 1)[0] == parent and not other.startswith(tuple(removed))]
            if not near:
                continue
            operation["from"] = chance.choice(near)
        elif op != "remove":
            operation["value"] = new if op != "test" or chance.random() < 0.2 else old
        removed |= {operation.get("from", path)} if op in ("move", "remove") else set()
        operations.append(operation)
    return operations
