"""The tests that fail for an intended difference, by the name of its row on PAGE."""

import re

PAGE = "deploy/docs/reference/kubernetes.md"
# The program, a pattern of the test's name, and a pattern of its failure, so that another failure of it still counts.
RULES: dict[str, list[tuple[str, str, str]]] = {
    "listed-kinds": [
        (
            "client",
            "DryRunClient should successfully List objects|NamespacedClient List should .*List objects .*",
            r'Expected\s+<v1.Deployment>: {\s+TypeMeta: {\s*Kind: "Deployment",.*to be equivalent to',
        ),
    ],
    # Go's type drops the mark `value: ""`, so the pod differs from its copy that has passed through that type.
    "default-tolerations": [
        (
            "cache",
            ".* with unstructured objects should deep copy the object unless told otherwise",
            r"^Expected\s+<\*unstructured.Unstructured .*\nto equal\n",
        ),
    ],
}


def row_of(program: str, test: str, why: str) -> str | None:
    for row, rules in RULES.items():
        for name, tests, failure in rules:
            if name == program and re.fullmatch(tests, test) and re.search(failure, why, re.S):
                return row
    return None
