#!/usr/bin/env python3
"""Asks a real kube-apiserver about each case in this folder's text files, and writes its answers into them.

    tests/tools/closed-host src/kubernetes/resource/custom/testdata/record.py

Prints Kubernetes' reason for each refusal. `../recorded_tests.rs` explains the format, and expects the same
answers of Kagero. To add a case, write its line with any mark, and run this.
"""

import http.client
import json
import os
import pathlib
import ssl
import subprocess
import time
from typing import Any

FOLDER = pathlib.Path(__file__).resolve().parent
DEFINITIONS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
POLICIES = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies"
DRY_RUN = "?dryRun=All"
WAIT_SECONDS = 60


class Server:
    """The kube-apiserver of `kubernetes-up`."""

    def __init__(self) -> None:
        folder = os.environ["TMPDIR"] + "/kubernetes"
        subprocess.run([FOLDER.parents[4] / "tests/tools/kubernetes-up", folder], check=True)
        tls = ssl.create_default_context(cafile=folder + "/server.crt")
        self.connection = http.client.HTTPSConnection("127.0.0.1", 16443, context=tls)

    def post(self, path: str, body: Any) -> tuple[int, Any]:
        headers = {"Authorization": "Bearer admin", "Content-Type": "application/json"}
        self.connection.request("POST", path, json.dumps(body), headers)
        answer = self.connection.getresponse()
        text = answer.read()
        return answer.status, json.loads(text) if text.startswith(b"{") else {}

    def judge(self, path: str, body: Any, case: str) -> Any:
        """The object that the server would store; None if it refuses it."""
        deadline = time.monotonic() + WAIT_SECONDS
        while (answer := self.post(path + DRY_RUN, body))[0] == 404 and time.monotonic() < deadline:
            time.sleep(0.2)
        if answer[0] not in (201, 400, 422, 500):
            raise SystemExit(f"{case}: {answer}")
        if answer[0] != 201:
            print(f"{case}\n    {answer[0]} {answer[1]['message']!r}")
            return None
        return answer[1]


def compact(value: Any) -> str:
    return json.dumps(value, ensure_ascii=False, separators=(",", ":"), sort_keys=True)


def definition(name: str, version: dict[str, Any]) -> Any:
    names = {"plural": name + "s", "kind": name.title()}
    versions = [{"name": "v1", "served": True, "storage": True, **version}]
    return {
        "metadata": {"name": name + "s.a.example"},
        "spec": {"group": "a.example", "scope": "Cluster", "names": names, "versions": versions},
    }


def with_fields(fields: dict[str, Any]) -> dict[str, Any]:
    return {"schema": {"openAPIV3Schema": {"type": "object", "properties": fields}}}


def field_schema(kind: str, text: str, given: dict[str, Any]) -> Any:
    if kind == "rule":
        return {**given["schema"], "x-kubernetes-validations": [{"rule": text}]}
    return json.loads(text) if kind == "field" else {"type": "string", kind: text}


def record(server: Server, path: pathlib.Path) -> None:
    lines = path.read_text().splitlines()
    given: dict[str, Any] = {}
    schemas, values, field = {}, [], ""
    for index, line in enumerate(lines):
        if not line or line.startswith("#"):
            continue
        mark, kind, text = [*line.split(" ", 2), ""][:3]
        if mark == "given":
            given[kind] = json.loads(text)
            continue
        if kind == "value":
            values.append((index, field, json.loads(text.split(" => ")[0])))
            continue
        if kind == "policy":
            body = {"metadata": {"name": "a"}, "spec": {**given["policy"], "validations": [{"expression": text}]}}
            is_accepted = server.judge(POLICIES, body, line)
        elif kind == "version":
            is_accepted = server.judge(DEFINITIONS, definition("trial", given["version"] | json.loads(text)), line)
        elif kind == "root":
            version = {"schema": {"openAPIV3Schema": json.loads(text)}}
            is_accepted = server.judge(DEFINITIONS, definition("trial", version), line)
        else:
            field, schema = f"f{index}", field_schema(kind, text, given)
            is_accepted = server.judge(DEFINITIONS, definition("trial", with_fields({field: schema})), line)
            if is_accepted:
                schemas[field] = schema
                values += [(index, field, given["value"])] if kind == "rule" else []
        lines[index] = ("+" if is_accepted else "-") + line[1:]
    fields = {field: schemas[field] for _, field, _ in values}
    status, answer = server.post(DEFINITIONS, definition(path.stem, with_fields(fields)))
    assert status == 201, answer
    head = {"apiVersion": "a.example/v1", "kind": path.stem.title(), "metadata": {"name": "a"}}
    for index, field, value in values:
        stored = server.judge(f"/apis/a.example/v1/{path.stem}s", {**head, field: value}, lines[index])
        if lines[index].startswith("+ rule"):
            lines[index] = ("+" if stored else "!") + lines[index][1:]
            continue
        result = compact(stored[field]) if stored and field in stored else "absent"
        change = f" => {result}" if stored and result != compact(value) else ""
        lines[index] = f"{'+' if stored else '-'} value {compact(value)}{change}"
    path.write_text("\n".join(lines) + "\n")


if __name__ == "__main__":
    kubernetes = Server()
    for file in sorted(FOLDER.glob("*.txt")):
        record(kubernetes, file)
