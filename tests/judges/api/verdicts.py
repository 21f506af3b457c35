"""Compares two answers, and records the verdict."""

import json
import re

VERDICTS = ["agree", "refuses", "differs", "accepts", "wording"]
results = []

IGNORED = {
    "uid",
    "resourceVersion",
    "managedFields",
    "creationTimestamp",
    "username",
    "groups",
    "extra",
    "token",
    "endpoints.kubernetes.io/last-change-trigger-time",
    "autoscaling.alpha.kubernetes.io/conditions",
}
GENERATED = re.compile(r"[0-9a-f]{8}-[0-9a-f-]{27}|20[2-9][1-9]-\d\d-\d\dT[\d:.]+Z|^10\.4[23]\.\d+\.\d+$")


def is_injected(item):
    """A pod's token volume, and the taints and tolerations for a node's health."""
    return isinstance(item, dict) and str(item.get("name") or item.get("key")).startswith(
        ("kube-api-access", "node.kubernetes.io/")
    )


def leaves(value, path=""):
    if isinstance(value, dict):
        return {
            at: leaf
            for key, item in value.items()
            if key not in IGNORED
            for at, leaf in leaves(item, f"{path}.{key}").items()
        }
    if isinstance(value, list):
        items = enumerate(item or "empty" for item in value if not is_injected(item))
        return {at: leaf for index, item in items for at, leaf in leaves(item, f"{path}[{index}]").items()}
    if value and path.lower().endswith("nodeport"):
        return {path: "*"}
    return {path: GENERATED.sub("*", value) if isinstance(value, str) else value} if value else {}


def differences(one, other):
    one, other = leaves(one), leaves(other)
    return {
        path: (one.get(path), other.get(path)) for path in sorted({*one, *other}) if one.get(path) != other.get(path)
    }


def message(answer):
    return f"{answer.code} {answer.body.get('message', '') if isinstance(answer.body, dict) else answer.body}"[:400]


def same(part, name, one, other, known=(), verdict="differs"):
    found = {path: pair for path, pair in differences(one, other).items() if path not in known}
    detail = "; ".join(
        f"{path}: {json.dumps(a, default=str)} / {json.dumps(b, default=str)}" for path, (a, b) in found.items()
    )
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
    return {key: value for key, value in body.items() if key != "status"}
