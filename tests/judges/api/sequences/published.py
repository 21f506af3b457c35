"""Sends the test cases of Kubernetes' library structured-merge-diff to both servers, and compares each answer.

The cases are read from the library's Go files. A case's type becomes the `spec` of a custom resource. Called by `run --published`.
"""

import argparse
import collections
import pathlib
import re
import sys
import textwrap
import time
import types

import yaml

import compare

GROUP = "published.example.com"
VERSIONS = ["v1", "v2", "v3", "v4"]
# A definition cannot refer to itself, so such types end at this depth.
DEPTH_MAX = 12
WAIT_SECONDS = 30
ANYTHING = {"x-kubernetes-preserve-unknown-fields": True}
SCALARS = {"numeric": "number", "string": "string", "boolean": "boolean"}
# Features of the library that no API request can use.
LEFT_OUT = {"TestWithConverter": "convert with Go code", "ExtractApply{": "test a function for clients",
            "Ignore": "ignore fields by an option of the library"}


def document(text):
    return yaml.safe_load(textwrap.dedent(text.expandtabs(2)))


def schema(reference, named, depth=0):
    """A type of the library as OpenAPI."""
    atom = named.get(reference.get("namedType"), reference)
    shapes = [shape for shape in ("scalar", "list", "map") if shape in atom]
    if len(shapes) != 1 or depth == DEPTH_MAX:
        return ANYTHING
    shape = atom[shapes[0]]
    if "scalar" in atom:
        return {"type": SCALARS[shape]} if shape in SCALARS else ANYTHING
    atomic = reference.get("elementRelationship", shape.get("elementRelationship")) == "atomic"
    below = lambda inner: schema(inner, named, depth + 1)
    if "list" in atom:
        items, keys = below(shape["elementType"]), shape.get("keys")
        if atomic or not keys:
            return {"type": "array", "nullable": True, "items": items, "x-kubernetes-list-type": "atomic" if atomic else "set"}
        items |= {"nullable": False, "required": [key for key in keys if "default" not in items["properties"][key]]}
        return {"type": "array", "nullable": True, "items": items, "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": keys}
    result = {"type": "object", "nullable": True, "x-kubernetes-map-type": "atomic" if atomic else "granular"}
    if "fields" not in shape:
        return result | {"additionalProperties": below(shape["elementType"])}
    default = lambda field: {"default": field["default"]} if "default" in field else {}
    result["properties"] = {field["name"]: below(field["type"]) | default(field) for field in shape["fields"]}
    return result | (ANYTHING if "elementType" in shape else {})


def schemas(source):
    """The first type of each parser."""
    found = {"DeducedParser": {"type": "object", "nullable": True, **ANYTHING}}
    for name, text in re.findall(r"var (\w+) = func\(\)[^`]*?NewParser\(`([^`]*)`", source):
        listed = document(text)["types"]
        found[name] = schema(listed[0], {one["name"]: one for one in listed})
    return found


def cases(source, left_out):
    """The name and the steps of each case. A step is the name of a schema, or a write."""
    for function in re.findall(r"^func [Tt]est.*?^}", source, re.M | re.S):
        parts = re.split(r'^\t\t"([^"]+)": {$', function, flags=re.M)
        for name, case in zip(parts[1::2], parts[2::2]):
            reasons = [why for word, why in LEFT_OUT.items() if word in function]
            if reasons:
                left_out[reasons[0]] += 1
                continue
            steps = [re.search(r"\.Test\((\w+)\)", function)[1]]
            for parser, how, text in re.findall(r"ChangeParser{Parser: (\w+)}|\b(Apply|ForceApply|Update){(.*?)^\t{4}}", case, re.M | re.S):
                steps.append(parser or {
                    "how": "replace" if how == "Update" else "apply", "force": how == "ForceApply",
                    "manager": re.search(r'Manager: +"(.*?)"', text)[1], "version": re.search(r'APIVersion: +"(.*?)"', text)[1],
                    "body": {"spec": document(re.search(r'Object:.*?([`"])(.*?)\1', text, re.S)[2]) or {}}})
            assert len(steps) > 1, f"cannot read {name}"
            yield name, steps


def kind(version):
    return types.SimpleNamespace(kind="Thing", api_version=f"{GROUP}/{version}", path=f"/apis/{GROUP}/{version}/things")


def define(server, name, spec):
    """Changes the definition, and waits until the server has applied it, i.e. until it knows the field `name`."""
    whole = {"openAPIV3Schema": {"type": "object", "properties": {"spec": spec, name: {"type": "boolean"}}}}
    versions = [{"name": version, "served": True, "storage": version == "v1", "schema": whole} for version in VERSIONS]
    definitions = types.SimpleNamespace(kind="CustomResourceDefinition", api_version="apiextensions.k8s.io/v1",
                                        path="/apis/apiextensions.k8s.io/v1/customresourcedefinitions")
    body = {"spec": {"group": GROUP, "scope": "Cluster", "names": {"plural": "things", "kind": "Thing"}, "versions": versions}}
    code, answer = compare.perform(server, definitions, f"things.{GROUP}", applied(body), None)
    assert code < 400, f"{server.name}, {name}: {answer['message']}"
    probe = {"apiVersion": f"{GROUP}/v1", "kind": "Thing", "metadata": {"name": "probe"}, name: True}
    deadline = time.monotonic() + WAIT_SECONDS
    while name not in server.send("POST", kind("v1").path, {"dryRun": "All"}, probe)[1]:
        assert time.monotonic() < deadline, f"{server.name} does not follow the definition {name}"
        time.sleep(0.05)


def applied(body):
    return {"how": "apply", "manager": "first", "force": False, "version": "v1", "body": body}


def answers(server, name, steps, specs):
    """What a server answers to the writes of a case."""
    revision, labels = None, {"metadata": {"labels": {"first": "yes"}}}
    # The object must exist before a case's first update.
    for step in [steps[0], applied(labels), *steps[1:]]:
        if isinstance(step, str):
            define(server, step, specs[step])
            continue
        if step["how"] == "replace":
            step = step | {"body": step["body"] | labels}
        code, body = compare.perform(server, kind(step["version"]), name, step, revision)
        revision = body.get("metadata", {}).get("resourceVersion", revision)
        for entry in body.get("metadata", {}).get("managedFields", []):
            entry["manager"] += " " + entry["apiVersion"]
        answer = compare.comparable(kind(step["version"]), (code, body))
        if code == 409:
            answer["conflicts"] = sorted((cause["field"], cause["message"]) for cause in body["details"]["causes"])
        yield answer
    server.send("DELETE", f"{kind('v1').path}/{name}")


def main():
    options = argparse.ArgumentParser(description=__doc__)
    for name in ["--kubernetes", "--kagero", "--library"]:
        options.add_argument(name, required=True)
    options = options.parse_args()
    servers = [compare.kubernetes(options.kubernetes), compare.kagero(options.kagero)]
    source = "".join(file.read_text() for file in sorted(pathlib.Path(options.library).glob("merge/*_test.go")))
    specs, left_out, differing, refused = schemas(source), collections.Counter(), 0, 0
    found = list(cases(source, left_out))
    for number, (name, steps) in enumerate(found):
        theirs, ours = (list(answers(server, f"case-{number}", steps, specs)) for server in servers)
        differing += theirs != ours
        refused += any(answer["code"] not in (200, 201, 409) for answer in theirs)
        for path, left, right in list(compare.differences(theirs, ours))[:4]:
            print(f"{name}, write {path}:\n  Kubernetes: {left}\n  Kagero:     {right}")
    for why, count in left_out.items():
        print(f"left out: {count} cases that {why}")
    print(f"{len(found)} cases ({refused} with a write that Kubernetes refuses as not valid): {differing} differ")
    sys.exit(differing > 0 or not found)


if __name__ == "__main__":
    main()
