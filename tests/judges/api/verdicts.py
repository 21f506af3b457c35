"""Compares two answers, and records the verdict."""

import json
import re

VERDICTS = ["agree", "refuses", "differs", "accepts", "wording"]
results = []

IGNORED = {
    "uid",
    "resourceVersion",
    "username",
    "groups",
    "extra",
    "token",
    "endpoints.kubernetes.io/last-change-trigger-time",
    "autoscaling.alpha.kubernetes.io/conditions",
}
GENERATED = re.compile(
    r"[0-9a-f]{8}-[0-9a-f-]{27}|20[2-9][1-9]-\d\d-\d\dT[\d:.]+Z|^10\.4[23]\.\d+\.\d+$|(?<=^kube-api-access-)\w+"
)


def owners(entries):
    """The entries by their manager, because their order depends on their times."""
    parts = ("manager", "operation", "apiVersion", "subresource")
    return {" ".join(filter(None, map(entry.get, parts))): entry["fieldsV1"] for entry in entries}


def leaves(value, path=""):
    """The JSON text at each path. An empty list or object is a leaf too."""
    if value and path.endswith(".managedFields") and isinstance(value, list):
        value = owners(value)
    if value and isinstance(value, dict):
        children = {f"{path}.{GENERATED.sub('*', key)}": item for key, item in value.items() if key not in IGNORED}
    elif value and isinstance(value, list):
        children = {f"{path}[{index}]": item for index, item in enumerate(value)}
    elif value and path.lower().endswith("nodeport"):
        return {path: "*"}
    else:
        return {path: json.dumps(GENERATED.sub("*", value) if isinstance(value, str) else value, default=str)}
    return {at: leaf for child, item in children.items() for at, leaf in leaves(item, child).items()}


def differences(one, other):
    one, other = leaves(one), leaves(other)
    paths = sorted(path for path in {*one, *other} if one.get(path) != other.get(path))

    def is_only_parent(path):
        is_empty = {one.get(path), other.get(path)} in ({"{}", None}, {"[]", None})
        return is_empty and any(child.startswith((path + ".", path + "[")) for child in paths)

    return {path: (one.get(path, "absent"), other.get(path, "absent")) for path in paths if not is_only_parent(path)}


def message(answer):
    return f"{answer.code} {answer.body.get('message', '') if isinstance(answer.body, dict) else answer.body}"[:400]


def same(part, name, one, other, known=(), verdict="differs"):
    found = {path: pair for path, pair in differences(one, other).items() if path not in known}
    detail = "; ".join(f"{path}: {real} / {ours}" for path, (real, ours) in found.items())
    results.append((part, verdict if found else "agree", name, detail))
    return found


def judge(part, name, answers, view=lambda body: body, known=()):
    real, ours = answers
    if real.code == 599:
        return {}  # some mistakes make a handler of kube-apiserver panic
    if real.code < 300 and ours.code < 300:
        return same(part, name, view(real.body), view(ours.body), known)
    if real.code < 300:
        results.append((part, "refuses", name, message(ours)))
    elif ours.code < 300:
        results.append((part, "accepts", name, message(real)))
    else:
        results.append(
            (part, "agree" if real.code == ours.code else "wording", name, f"{message(real)} / {message(ours)}")
        )
    return {}


def nothing(_):
    return None


def without_status(body):
    """Also without its owners: a controller writes the status at any time."""
    metadata = dict(body.get("metadata", {}))
    if entries := [it for it in metadata.pop("managedFields", []) if it.get("subresource") != "status"]:
        metadata["managedFields"] = entries
    return {key: value for key, value in body.items() if key != "status"} | {"metadata": metadata}
