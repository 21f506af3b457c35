"""Custom resources, CEL and admission policies."""

import json

import yaml
from clusters import DRY, RUN, both, collection, each, lines, load, make, read, servers, wait
from verdicts import judge, message, nothing, same

SCHEMAS = read("schemas.yaml")
CEL_SCHEMA = read("cel-schema.yaml")
CEL_VALUE = read("cel-value.yaml")
RULES = read("cel-rules.txt")
POLICY_RULES = read("policy-rules.txt")


def define(plural, properties):
    schema = {"type": "object", "properties": properties}
    return make(
        "CustomResourceDefinition",
        f"{plural}.{RUN}.example",
        {
            "spec": {
                "group": f"{RUN}.example",
                "scope": "Namespaced",
                "names": {"plural": plural, "kind": plural.title()[:-1]},
                "versions": [{"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}],
            }
        },
    )


def custom(_):
    rows = [("schemas", json.dumps(row[0]), row[0], row[1:]) for row in load(SCHEMAS)]
    rows += [
        ("cel", rule, {**load(CEL_SCHEMA), "x-kubernetes-validations": [{"rule": rule}]}, [load(CEL_VALUE)])
        for rule in lines(RULES)
    ]
    usable = {}

    def try_definition(index):
        part, name, schema, values = rows[index]
        definition = define("trials", {"spec": schema})
        answers = both("POST", collection(definition) + DRY, definition)
        if values and all(answer.code == 201 for answer in answers):
            usable[f"f{index}"] = rows[index]
        else:
            judge(part, "definition with " + name, answers, nothing)

    each(try_definition, range(len(rows)))
    url, head = (
        f"/apis/{RUN}.example/v1/namespaces/{RUN}/things",
        {"apiVersion": f"{RUN}.example/v1", "kind": "Thing", "metadata": {"name": "a"}},
    )
    properties = {field: row[2] for field, row in usable.items()} | load(
        "{old: {type: string}, fixed: {type: string, x-kubernetes-validations: [{rule: self == oldSelf}]}}"
    )
    definition = define("things", properties)
    for server in servers:
        assert (answer := server.create(definition)).code == 201, message(answer)
        wait(
            lambda server=server: (
                server.send("POST", url, {**head, "metadata": {"name": "b"}, "old": "long", "fixed": "a"}).code == 201
            )
        )
    for field, (part, name, _, values) in usable.items():
        for value in values:
            judge(
                part,
                name if part == "cel" else f"{json.dumps(value)} for {name}",
                both("POST", url + DRY, {**head, field: value}),
                lambda body, field=field: {
                    "value": json.dumps(body.get(field, "absent"), sort_keys=True),
                    "managedFields": body["metadata"].get("managedFields"),
                },
            )
    both(
        "PATCH",
        f"{collection(definition)}/{definition['metadata']['name']}",
        define("things", {**properties, "old": {"type": "string", "maxLength": 2}}),
    )
    wait(lambda: all(answer.code == 422 for answer in both("POST", url + DRY, {**head, "old": "long"})))
    for patch in (
        {"f0": 5},
        {"old": "longer"},
        {"fixed": "b"},
        {"fixed": None},
        {"metadata": {"finalizers": ["plain"]}},
    ):
        judge("schemas", f"patch {patch} after the schema became stricter", both("PATCH", f"{url}/b{DRY}", patch))
    judge(
        "schemas", "update without resourceVersion", both("PUT", f"{url}/b{DRY}", {**head, "metadata": {"name": "b"}})
    )
    # Conformance tests look for these texts.
    for tail, text in (
        ("odd: 1", ".odd: field not declared in schema"),
        ("  odd: 1", ".metadata.odd: field not declared in schema"),
        ("old: a\nold: b", 'line 6: key "old" already set in map'),
    ):
        answers = both(
            "PATCH",
            f"{url}/c{DRY}&fieldManager=a&fieldValidation=Strict",
            (yaml.dump(head).replace("name: a", "name: c") + tail).encode(),
            "application/apply-patch+yaml",
        )
        same(
            "schemas", "strict apply says " + text, *(text in message(answer) for answer in answers), verdict="wording"
        )


def policies(_):
    def deployment(name):
        return make(
            "Deployment",
            name,
            """{spec: {selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}},
            spec: {hostNetwork: false, volumes: [], containers: [{name: c, image: busybox}]}}}}""",
        )

    bound = {}
    for index, rule in enumerate(lines(POLICY_RULES) + ["false"]):
        name = f"{RUN}-policy-{index}"
        match = load(
            "{resourceRules: [{apiGroups: [apps], apiVersions: [v1], operations: [CREATE], "
            f"resources: [deployments], resourceNames: [{name}]}}]}}"
        )
        answers = [
            server.create(
                make(
                    "ValidatingAdmissionPolicy",
                    name,
                    {"spec": {"matchConstraints": match, "validations": [{"expression": rule}]}},
                )
            )
            for server in servers
        ]
        if any(answer.code != 201 for answer in answers):
            judge("policies", "policy with " + rule, answers)
            continue
        bound[name] = rule
        for server in servers:
            server.create(
                make(
                    "ValidatingAdmissionPolicyBinding",
                    name,
                    {"spec": {"policyName": name, "validationActions": ["Deny"]}},
                )
            )

    def attempt(name):
        return both("POST", collection(deployment(name)) + DRY, deployment(name))

    wait(lambda: all(answer.code == 422 for answer in attempt(name)))
    for name, rule in bound.items():
        judge("policies", rule, attempt(name), nothing)
