"""The intended differences, by the name of their row on PAGE. Each rule is as narrow as that row."""

import json
from collections.abc import Callable

from compare import Difference

PAGE = "deploy/docs/reference/kubernetes.md"
RULES: dict[str, Callable[[Difference], bool]] = {
    "devices-awaited": lambda each: (
        each.key == "fates"
        and each.kagero == json.dumps(["the same port"] * 2)
        and "UnexpectedAdmissionError" in each.kubelet
    ),
    "driver-tokens": lambda each: (
        (each.key.endswith("csi.storage.k8s.io/serviceAccount.tokens") and each.kagero is None)
        or (each.key == "warnings" and each.kubelet is None and are_about("spec.tokenRequests", each.kagero))
    ),
    "port-name-warning": lambda each: (
        each.key == "warnings" and each.kagero is None and are_about("duplicate port name", each.kubelet)
    ),
}


def are_about(topic: str, warnings: str) -> bool:
    return all(topic in each for each in json.loads(warnings))


def name_of(difference: Difference) -> str | None:
    return next((name for name, rule in RULES.items() if rule(difference)), None)
