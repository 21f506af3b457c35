"""Built-in kinds: discovery, defaults, a mistake in each field, and an update of each field."""

import copy
import json
import random
import re
import time

from clusters import (
    CORE,
    DRY,
    JSON,
    JSON_PATCH,
    PROTOBUF,
    REMOVE,
    RUN,
    TABLE,
    both,
    collection,
    each,
    lines,
    load,
    make,
    prefix,
    read,
    servers,
    versions,
)
from verdicts import differences, judge, nothing, results, same, without_status

KINDS = read("kinds.yaml")
REVIEWS = read("reviews.yaml")
NEVER_STORED = {"APIService", "ServiceCIDR", "LimitRange"}  # they would change the answers to other checks
OTHER_CHOICES = [
    set(group.split())
    for group in lines("""
    Always Never OnFailure IfNotPresent
    ClusterIP NodePort LoadBalancer ExternalName
    RollingUpdate Recreate OnDelete
    TCP UDP SCTP
    In NotIn Exists Equal Gt
    Retain Delete Recycle
    ReadWriteOnce ReadWriteMany ReadWriteOncePod
    Filesystem Block
    Parallel OrderedReady
    Local Cluster Namespaced
    SingleStack PreferDualStack RequireDualStack
    RuntimeDefault Unconfined Localhost
    Indexed NonIndexed
    Immediate WaitForFirstConsumer
    NoExecute NoSchedule
    Role ClusterRole""")
]
QUANTITY = re.compile(r"\d+(m|Mi|Gi)")
SCHEDULES = [
    "@daily",
    "@every 90m",
    "*/5 * * * MON-FRI",
    "0 0 ? JAN sun",
    "0 0 * * 7",
    "0 0 0 * * *",
    "5/10 * * * *",
    "0 24 * * *",
    "TZ=UTC 0 0 * * *",
    "0 0 L * *",
    "0 22-2 * * *",
]
SPECIAL = {
    "schedule": SCHEDULES,
    "timeZone": ["UTC", "Etc/GMT+9", "JST", "Local", "+09:00"],
    "host": ["*.a.example", "a.example:80", "192.0.2.1", "A.example"],
    "path": ["a", "/a/../b", "/a(/|$)(.*)"],
    "mountPath": ["a", "/a/", "/a:b"],
    "subPath": ["/x", "../x"],
    "externalName": ["a.example."],
    "cidr": ["192.0.2.1", "192.0.2.1/24"],
    "fieldPath": ["spec.nodeName", "status.podIPs", "status.phase", "metadata.labels['a']"],
    "defaultMode": [644],
    "image": ["busybox "],
}


def objects(tag):
    for kind, variants in load(KINDS).items():
        for index, fields in enumerate(variants if kind != "parts" else []):
            yield f"{kind}#{index}", make(kind, f"{RUN}-{kind.lower()[:20]}-{tag}{index}", fields)


def fields_of(value, path=()):
    for key, item in value.items() if isinstance(value, dict) else enumerate(value) if isinstance(value, list) else ():
        if path or key not in ("kind", "apiVersion"):
            yield path + (key,), item
            yield from fields_of(item, path + (key,))


def changed(thing, path, value):
    parent = thing = copy.deepcopy(thing)
    for key in path[:-1]:
        parent = parent[key]
    if value is REMOVE:
        del parent[path[-1]]
    else:
        parent[path[-1]] = value
    return thing


def other_values(value):
    """Values that are likely to be valid too."""
    if isinstance(value, bool):
        return [not value]
    if isinstance(value, int):
        return [value + 1]
    if isinstance(value, str):
        choices = sorted(other for group in OTHER_CHOICES if value in group for other in group - {value})
        return choices or (["2" + value[1:]] if QUANTITY.fullmatch(value) else [value + "2"])
    return []


def wrong_values(path, value):
    """What people and templates write by mistake, and unusual ways to write a right value."""
    if isinstance(value, bool):
        return [not value, "true"]
    if isinstance(value, int):
        return [0, -1, 70000, str(value)]
    if isinstance(value, list):
        return [[], value + value[:1]]
    if isinstance(value, dict):
        return [{}, None] + (
            [{**value, "not valid": "1"}]
            if path[-1] in ("labels", "annotations", "matchLabels", "nodeSelector", "data", "limits", "hard")
            else []
        )
    if QUANTITY.fullmatch(value):
        return ["", "-1", 0.25, "0.1Gi", "1024Mi", "1GB", None]
    if value.endswith("%"):
        return ["150%", "50", 0]
    if value[0].isupper():
        return ["", value.lower()] + other_values(value)
    return ["", "Not_Valid!"] + (["a.b", "a" * 64] if path[-1] == "name" else [])


def describe(name, path, value):
    return f"{name} {'.'.join(map(str, path))} " + ("removed" if value is REMOVE else "= " + json.dumps(value)[:40])


def draw(cases, options, share):
    count = int(options.sample * share)

    def lot(case):
        return random.Random(f"{options.seed} {describe(case[0], *case[3:])}".replace(RUN, "RUN")).random()

    return sorted(cases, key=lot)[: count or None]


def discovery(_):
    for version in versions(servers[0]):
        real, ours = (
            {item["name"]: item for item in answer.body.get("resources", [])} for answer in both("GET", prefix(version))
        )

        def view(item):
            return {**item, "storageVersionHash": None, "verbs": dict.fromkeys(item["verbs"], True)}

        for name in real:
            if name in ours:
                same("discovery", f"{version} {name}", view(real[name]), view(ours[name]))
            else:
                results.append(("discovery", "refuses", f"{version} {name}", "not listed"))
    for path in [
        "/apis/",
        "/api/",
        "/api/v1/",
        "/apis/apps/",
        "/version/",
        "/",
        "/healthz",
        "/livez",
        "/readyz",
        "/readyz/ping",
        "/healthz/etcd",
        "/metrics",
        "/openapi/v3",
        "/openid/v1/jwks",
        "/.well-known/openid-configuration",
        "/api/v1/namespaces/kube-public",
        "/api/v1/namespaces/kube-node-lease",
        "/apis/apiregistration.k8s.io/v1/apiservices/v1.apps",
        "/apis/networking.k8s.io/v1/servicecidrs/kubernetes",
        "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/kubernetes",
        "/apis/scheduling.k8s.io/v1/priorityclasses/system-node-critical",
    ]:
        judge("discovery", path, both("GET", path, accept="*/*"), nothing)


def defaults(_):
    def check(case):
        name, thing = case
        path = collection(thing) + DRY
        known = judge("defaults", name, both("POST", path, thing))
        encoded = servers[0].send("POST", path, thing, accept=PROTOBUF)
        if encoded.code == 201:
            judge("protobuf", name, both("POST", path, encoded.body, PROTOBUF, f"{PROTOBUF};q=0.1,{JSON}"), known=known)
        if name.endswith("#0"):
            judge(
                "updates",
                f"{name} created by PUT",
                both("PUT", f"{collection(thing)}/{thing['metadata']['name']}{DRY}", thing),
                nothing,
            )

    each(check, list(objects("d")))
    reviews = [(collection(make(kind, "")), make(kind, "", fields)) for kind, fields in load(REVIEWS).items()]
    for path, thing in reviews + [
        (CORE + "/serviceaccounts/default/token", {"kind": "TokenRequest", "spec": {"audiences": ["a"]}})
    ]:

        def view(body):
            return [body.get("spec"), body["status"].get("allowed"), body["status"].get("authenticated")]

        known = judge("defaults", thing["kind"], both("POST", path, thing), view)
        encoded = servers[0].send("POST", path, thing, accept=PROTOBUF)
        judge("protobuf", thing["kind"], both("POST", path, encoded.body, PROTOBUF), view, known)


def mistakes(options):
    cases = []
    for name, thing in objects("m"):
        if not name.endswith("#0"):
            known = differences(*(answer.body for answer in both("POST", collection(thing) + DRY, thing)))
            cases += [
                (name, thing, known, path, wrong)
                for path, value in fields_of(thing)
                for wrong in [REMOVE] + wrong_values(path, value) + SPECIAL.get(path[-1], [])
                if wrong != value and not (wrong is REMOVE and str(path[-1]).endswith("ClassName"))
            ]  # only Kagero has default classes

    def check(case):
        name, thing, known, path, value = case
        judge(
            "mistakes",
            describe(name, path, value),
            both("POST", collection(thing) + DRY, changed(thing, path, value)),
            without_status,
            known,
        )

    each(check, draw(cases, options, 0.75))


def updates(options):
    """Stores the objects, and compares their tables, their updates and the answers to their deletion."""
    stored = [
        (name, thing, f"{collection(thing)}/{thing['metadata']['name']}")
        for name, thing in objects("u")
        if thing["kind"] not in NEVER_STORED and all([server.create(thing).code == 201 for server in servers])
    ]
    time.sleep(3)
    cases = []

    def inspect(item):
        name, thing, url = item
        real, ours = (answer.body for answer in both("GET", url, accept=TABLE))
        if "rows" not in real or "rows" not in ours:
            return  # a controller has deleted it

        def cells(table):
            return {
                column["name"].upper() + " (wide)" * column.get("priority", 0): "="
                + re.sub(r"^\d+[smy](\d+[sd])?$|(?<=:)3\d{4}|^10\.43\..*", "*", json.dumps(cell).strip('"'))
                for column, cell in zip(table["columnDefinitions"], table["rows"][0]["cells"], strict=False)
                if column["name"].upper() != "ADDRESS"
            }

        same("tables", name, cells(real), cells(ours), verdict="wording")
        known = differences(*(answer.body for answer in both("GET", url)))
        judge("updates", f"{name} replaced by its manifest", both("PUT", url + DRY, thing), without_status, known)
        if name.endswith("#0") and "replicas" in servers[0].get(url).get("spec", {}):
            judge(
                "updates",
                f"{name} scaled",
                both("PATCH", f"{url}/scale{DRY}", {"spec": {"replicas": 2}}),
                lambda body: [body["spec"], body["status"]["selector"]],
            )
        if not name.endswith("#0"):
            cases.extend(
                (name, url, known, path, other)
                for path, value in fields_of(thing)
                for other in [REMOVE] + other_values(value)
                if path[0] != "stringData" and path not in (("metadata",), ("metadata", "name"))
            )
        elif "status" in servers[0].get(url):
            judge(
                "updates",
                f"{name} annotated through /status",
                both("PATCH", f"{url}/status{DRY}", {"metadata": {"annotations": {"a": "b"}}}),
                lambda body: body["metadata"].get("annotations", {}).get("a"),
            )

    each(inspect, stored)

    def check(case):
        name, url, known, path, value = case
        step = {"op": "remove"} if value is REMOVE else {"op": "replace", "value": value}
        step["path"] = "".join("/" + str(key).replace("/", "~1") for key in path)
        judge(
            "updates", describe(name, path, value), both("PATCH", url + DRY, [step], JSON_PATCH), without_status, known
        )

    each(check, draw(cases, options, 0.25))
    for name, _, url in stored:
        answers = both("DELETE", url)
        if name.endswith("#0") and answers[0].code != 404:
            judge(
                "deletion",
                f"{name} answer",
                answers,
                lambda body: {"kind": body["kind"], "finalizers": body.get("metadata", {}).get("finalizers")},
            )
