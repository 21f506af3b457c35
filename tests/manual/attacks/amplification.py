"""Attacks with input that grows inside a node, mostly because a long text is copied for each item of a long list.

Each description says what a node did before the fix. Some only kept a worker thread busy, which the judge does not notice.
"""

import base64
import json
import socket
import time

from admission import ADMISSION, DEFAULT, SECRETS, bind, named, policy, serve_webhook, webhooks
from attacker import MERGE_PATCH, PODS, pod_spec
from crowds import connections, send_on_all
from custom_resources import AGGREGATED, ANYTHING, API_SERVICES, DEFINITIONS, api_service, definition, local_service, thing, things
from network import SERVICES, address, ports
from pods import add_fake_nodes
from workloads import APPS, scaler, workload

AUTOSCALERS = "/apis/autoscaling/v1/namespaces/default/horizontalpodautoscalers"


def check_with_rule(attacker, rule, may_be_refused=False, **spec):
    create = attacker.ask if may_be_refused else attacker.must
    create("POST", DEFINITIONS, definition(spec=ANYTHING | {"additionalProperties": True, "x-kubernetes-validations": [{"rule": rule}]}))
    attacker.ask("POST", things(), thing(spec))


def long_key_in_many_errors(attacker):
    """Each of 1,000 validations fails with an error that quotes a missing key of 1.4 MB."""
    assert policy(attacker, "p", validations=[{"expression": "object.data[object.data.a] == ''"}] * 1_000) == 201
    bind(attacker, "p")
    attacker.ask("POST", SECRETS, named("s", data={"a": "A" * 1_390_000}))


def long_field_names_in_a_mutation(attacker):
    """A mutation repeats a map with long keys. The rule's only large texts are these keys."""
    attacker.must("POST", DEFINITIONS, definition())
    attacker.must("POST", things(), thing({"m": {f"{n:01000}": 0 for n in range(100)}, "l": [0] * 1_900}))
    mutation = {"patchType": "JSONPatch", "jsonPatch": {"expression": "[{'op': 'add', 'path': '/a', 'value': params.spec.l.map(x, params.spec.m)}]"}}
    kind = {"apiVersion": "a.test/v1", "kind": "Thing0"}
    assert policy(attacker, "p", "mutating", mutations=[mutation], reinvocationPolicy="Never", paramKind=kind) == 201
    bind(attacker, "p", kind="mutating", paramRef={"name": "t", "parameterNotFoundAction": "Deny"})
    attacker.ask("POST", SECRETS, named("s"))


def long_field_names_in_format(attacker):
    """A rule formats a map with long keys 5,000 times."""
    check_with_rule(attacker, "'%s'.format([self.l.map(x, self.m)]) != ''", l=[0] * 5_000, m={f"{n:01000}": 0 for n in range(100)})


def long_numbers_in_format(attacker):
    """A rule formats half a million numbers of 309 digits."""
    check_with_rule(attacker, "'%s'.format([self.l.map(x, self.m)]) != ''", l=[0] * 540, m=[1e308] * 1_000)


def copies_of_a_long_url(attacker):
    """A rule copies the path of a long URL for each item of a list."""
    rule = "cel.bind(u, url(self.u), self.l.map(x, u.getEscapedPath())).size() > 0"
    check_with_rule(attacker, rule, u="http://a/" + "a" * 1_000_000, l=[0] * 2_000)


def parameters_that_defaults_enlarge(attacker):
    """A binding selects 100 tiny objects, whose schema has gained a large default."""
    attacker.must("POST", DEFINITIONS, definition())
    attacker.repeat(lambda n: attacker.must("POST", things(), thing({}, f"t{n}")), 100)
    large = ANYTHING | {"default": {"a": [[{"": {"": {"": 0}}}] * 1_000] * 11}}
    spec = {"type": "object", "properties": {"a": large}}
    attacker.must("PATCH", DEFINITIONS + "/things0.a.test", definition(spec=spec), "application/merge-patch+json")
    assert policy(attacker, "p", validations=[{"expression": "true"}], paramKind={"apiVersion": "a.test/v1", "kind": "Thing0"}) == 201
    bind(attacker, "p", paramRef={"selector": {}, "parameterNotFoundAction": "Deny"})
    attacker.ask("POST", SECRETS, named("s"))


def comparisons_with_a_heavy_value(attacker):
    """Each comparison weighs a list of four million shared values, and pays only for the lighter operand."""
    rule = "cel.bind(b, self.m.map(x, self.m), self.l.all(x, b != null))"
    check_with_rule(attacker, rule, m=[0] * 2_000, l=[0] * 300)


def long_merge_key_and_many_elements(attacker):
    """A strategic merge patch encodes a stored merge key of 1 MB again for each of its own elements."""
    template = {"spec": pod_spec(imagePullSecrets=[{"name": "a" * 1_000_000}])}
    attacker.must("POST", f"{DEFAULT}/podtemplates", named("t", template=template))
    patch = {"template": {"spec": {"imagePullSecrets": [{"name": f"s{n}"} for n in range(8_000)]}}}
    attacker.ask("PATCH", f"{DEFAULT}/podtemplates/t", patch, "application/strategic-merge-patch+json")


def long_name_of_token_volume(attacker):
    """Each container gets a mount that repeats the name of the pod's token volume."""
    containers = [{"name": "c"}] * 1_024
    spec = {"containers": containers, "initContainers": containers, "volumes": [{"name": "kube-api-access-" + "a" * 1_400_000}]}
    attacker.ask("POST", PODS, {"metadata": {"name": "p"}, "spec": spec})


def dense_json_in_autoscaler_annotation(attacker):
    """Version 1 of an autoscaler has JSON in annotations. The limits of a body count that JSON as one value."""
    nested = '{"":' * 100 + "0" + "}" * 100
    metric = '{"type":"Resource","resource":{"name":"memory","target":{"type":"Utilization","averageUtilization":1}},"x":[%s]}'
    metrics = "[" + ",".join([metric % ",".join([nested] * 1_000)] * 3) + "]"
    metadata = {"generateName": "h", "annotations": {"autoscaling.alpha.kubernetes.io/metrics": metrics}}
    spec = {"scaleTargetRef": {"kind": "Deployment", "name": "d"}, "maxReplicas": 1, "targetCPUUtilizationPercentage": 50}
    attacker.repeat(lambda _: attacker.ask("POST", AUTOSCALERS, {"metadata": metadata, "spec": spec}), 4, threads=4, seconds=5)
    attacker.repeat(lambda _: attacker.ask("GET", AUTOSCALERS), 4, threads=4, seconds=3)


def deep_json_in_autoscaler_annotation(attacker):
    """An annotation has as many levels as the JSON parser reads. Inside the stored object it has two more."""
    metadata = {"name": "h", "annotations": {"autoscaling.alpha.kubernetes.io/behavior": '{"x":' * 127 + "0" + "}" * 127}}
    attacker.ask("POST", AUTOSCALERS, {"metadata": metadata, "spec": {"scaleTargetRef": {"kind": "Deployment", "name": "d"}, "maxReplicas": 1}})
    attacker.ask("GET", AUTOSCALERS)


def long_provisioner_for_many_claims(attacker):
    """A StorageClass's provisioner has 250 KB, and a StatefulSet has 1,000 claims of this class."""
    attacker.ask("POST", "/apis/storage.k8s.io/v1/storageclasses", named("long", provisioner="a" * 250_000))
    claim = {"accessModes": ["ReadWriteOnce"], "storageClassName": "long", "resources": {"requests": {"storage": "1"}}}
    claims = [named(f"c{number}", spec=claim) for number in range(100)]
    attacker.must("POST", f"{APPS}/statefulsets", workload("s", replicas=10, podManagementPolicy="Parallel", volumeClaimTemplates=claims))
    time.sleep(9)


def overhead_that_no_node_has(attacker):
    """A RuntimeClass gives a pod 700 resources with long names, and each of 1,000 nodes lacks all of them."""
    add_fake_nodes(attacker, 1_000)
    overhead = {f"a.example/{number:01000}": "1" for number in range(700)}
    attacker.ask("POST", "/apis/node.k8s.io/v1/runtimeclasses", named("r", handler="runc", overhead={"podFixed": overhead}))
    attacker.ask("POST", PODS, named("p", spec=pod_spec(runtimeClassName="r", tolerations=[{"operator": "Exists"}])))
    time.sleep(5)


def ports_copied_to_many_slices(attacker):
    """Each subset of some Endpoints has 1,000 ports, and addresses for eleven EndpointSlices. Not fixed: about 600 MB."""
    addresses = [{"ip": address(number)} for number in range(901)] + [{"ip": "2001::1"}]
    subsets = [{"addresses": addresses, "ports": ports(1_024 - number)} for number in range(8)]
    for name in "abcdefgh":
        attacker.must("POST", "/api/v1/namespaces/default/endpoints", named(name, subsets=subsets))
    attacker.repeat(lambda n: attacker.must("POST", SERVICES, named("abcdefgh"[n], spec={"ports": ports(1)})), 8)
    time.sleep(7)


def operators_after_parentheses(attacker):
    """Each of 63 parentheses is followed by 248 operators, so the tree has 15,600 levels."""
    check_with_rule(attacker, "(" * 63 + "self" + (")" + ".a" * 248) * 63, may_be_refused=True)


def deep_value_from_object_literals(attacker):
    """Object literals do not count as constructors, so a value gets 9,900 levels."""
    wrap = ".map(x," + "Object{a:" * 60 + "x" + "}" * 60 + ")"
    check_with_rule(attacker, "'%s'.format([1]" + wrap * 165 + ") != ''", may_be_refused=True)


def long_text_compared_with_durations(attacker):
    """Each comparison parses 1.3 MB, and costs one step."""
    check_with_rule(attacker, "self.l.all(x, self.s != duration('1s'))", s="0h" * 650_000, l=[0] * 1_000)


def find_all_that_rereads_the_text(attacker):
    """The search for each of 16,000 matches reads to the end of the text."""
    check_with_rule(attacker, "self.s.findAll('a*a*a*a*a*a*b|a').size() > 0", s="a" * 16_000)


def built_map_compared_with_an_object(attacker):
    """Each comparison is quadratic, and pays the linear weight of the object."""
    members = {f"{n:04}": 0 for n in range(4_000)}
    check_with_rule(attacker, f"cel.bind(m, {members}, self.l.all(x, m == self.m))", m=members, l=[0] * 700)


def lookups_with_a_long_key(attacker):
    """Each look-up compares 1.3 MB for free."""
    lookups = " && ".join(["m[k]"] * 50)
    rule = "cel.bind(k, self.s + '', cel.bind(m, {self.s: true}, self.l.all(x, %s)))" % lookups
    check_with_rule(attacker, rule, s="a" * 1_300_000, l=[0] * 20_000)


def blank_audit_annotations(attacker):
    """Each annotation trims 250 KB of spaces, for each binding and each parameter."""
    attacker.repeat(lambda n: attacker.must("POST", f"{DEFAULT}/configmaps", named(f"c{n}")), 100)
    notes = [{"key": f"k{n}", "valueExpression": "object.metadata.annotations.a"} for n in range(20)]
    assert policy(attacker, "p", auditAnnotations=notes, paramKind={"apiVersion": "v1", "kind": "ConfigMap"}) == 201
    bind(attacker, "p", 100, paramRef={"selector": {}, "parameterNotFoundAction": "Deny"})
    attacker.ask("POST", SECRETS, {"metadata": {"name": "s", "annotations": {"a": " " * 250_000}}})


def properties_that_are_no_object(attacker):
    """Building the OpenAPI documents panicked."""
    attacker.ask("POST", DEFINITIONS, definition(schema={"openAPIV3Schema": {"type": "object", "properties": [1]}}))
    attacker.must("GET", "/openapi/v2")


def unread_scales_with_a_long_selector(attacker):
    """The memory limit for unread responses did not count those of `/scale`."""
    scale = {"specReplicasPath": ".spec.r", "statusReplicasPath": ".status.r", "labelSelectorPath": ".spec.s"}
    attacker.must("POST", DEFINITIONS, definition(subresources={"scale": scale}))
    attacker.must("POST", things(), thing({"s": "a" * 1_400_000}))
    clients = connections(attacker, 1_500)
    send_on_all(clients, 5, "GET", things() + "/t/scale")
    time.sleep(15)


def large_bundle(attacker):
    authority = attacker.must("GET", f"{DEFAULT}/configmaps/kube-root-ca.crt")["data"]["ca.crt"]
    return base64.b64encode(authority.encode() * (700_000 // len(authority))).decode()


def wait_for_silent_server(attacker, path):
    """3,000 requests wait for an extension server whose APIService has a large `caBundle`."""
    local_service(attacker, 8443)
    large = api_service(0)
    large["spec"] |= {"insecureSkipTLSVerify": False, "caBundle": large_bundle(attacker)}
    with socket.create_server(("127.0.0.1", 8443), backlog=4_000):
        attacker.must("POST", API_SERVICES, large)
        clients = connections(attacker, 3_000, AGGREGATED)
        send_on_all(clients, 1, "GET", path)
        time.sleep(12)


def authorities_copied_for_each_discovery(attacker):
    wait_for_silent_server(attacker, "/apis")


def authorities_copied_for_each_watch(attacker):
    wait_for_silent_server(attacker, "/apis/g0.test/v1/things?watch=1")


def many_rules_for_many_versions(attacker):
    """Raft's thread searched a million entries of admission rules for each of a definition's 64 versions."""
    attacker.must("POST", DEFINITIONS, definition(versions=64))
    attacker.must("POST", things(), thing({}))
    base = {"apiGroups": ["*"], "apiVersions": ["*"], "operations": ["*"]}
    rules = [base | {"resources": ["a"] * 1_000}] * 19 + [base | {"apiVersions": ["x"], "resources": ["things0"]}]
    spec = {"matchConstraints": {"resourceRules": rules}, "validations": [{"expression": "true"}]}
    for n in range(50):
        (attacker.ask if n else attacker.must)("POST", f"{ADMISSION}/validatingadmissionpolicies", named(f"p{n}", spec=spec))
    bind(attacker, "p0")
    attacker.repeat(lambda n: attacker.ask("PATCH", things() + "/t", {"spec": {"a": n}}, MERGE_PATCH), 5_000, threads=50, seconds=5)


def post_and_read_nothing(attacker, count, path, body):
    clients = connections(attacker, count)
    send_on_all(clients, 5, "POST", path, json.dumps(body))
    time.sleep(10)


def long_required_name_in_many_causes(attacker):
    """Each of an error's 100 causes named a field of 1.4 MB."""
    attacker.must("POST", DEFINITIONS, definition(spec={"type": "array", "items": ANYTHING | {"required": ["a" * 1_400_000]}}))
    post_and_read_nothing(attacker, 12, things(), thing([{}] * 100))


def unread_denials_with_a_long_message(attacker):
    """Each error had a policy's whole message as its cause."""
    assert policy(attacker, "p", validations=[{"expression": "false", "message": "a" * 1_400_000}]) == 201
    attacker.must("POST", f"{ADMISSION}/validatingadmissionpolicybindings", named("p", spec={"policyName": "p", "validationActions": ["Deny"]}))
    post_and_read_nothing(attacker, 1_500, SECRETS, named("s"))


def long_webhook_url(attacker):
    """Each waiting call held two copies of the URL."""
    with socket.create_server(("127.0.0.1", 8443), backlog=4_000):
        for length in (2_000, 1_400_000):
            webhooks(attacker, f"w{length}", 1, "secrets", "https://127.0.0.1:8443/" + "a" * length, seconds=30)
        post_and_read_nothing(attacker, 1_000, SECRETS, named("s"))


def authorities_copied_for_each_conversion(attacker):
    config = {"url": "https://127.0.0.1:8443/", "caBundle": large_bundle(attacker)}
    for n in range(100):
        one = definition(n, versions=2)
        one["spec"]["conversion"] = {"strategy": "Webhook", "webhook": {"clientConfig": config, "conversionReviewVersions": ["v1"]}}
        attacker.must("POST", DEFINITIONS, one)
        attacker.must("POST", things(n), thing({}))
    with socket.create_server(("127.0.0.1", 8443), backlog=4_000):
        clients = connections(attacker, 1_600)
        for n, client in enumerate(clients):
            client.send("GET", f"/apis/a.test/v2/things{n % 100}/t")
        time.sleep(15)


def scale_by_many_metrics(attacker, port, to_metric):
    """Autoscalers in 32 namespaces each read 32 metrics from the server at this port."""
    local_service(attacker, port)
    api = api_service(0, name="v1beta2.custom.metrics.k8s.io")
    api["spec"] |= {"group": "custom.metrics.k8s.io", "version": "v1beta2"}
    api["spec"]["service"]["port"] = port
    attacker.must("POST", API_SERVICES, api)
    metrics = [to_metric({"metric": {"name": f"m{m}"}, "target": {"type": "AverageValue", "averageValue": "1"}}) for m in range(32)]
    for n in range(32):
        attacker.must("POST", "/api/v1/namespaces", named(f"n{n}"))
        attacker.must("POST", f"/apis/apps/v1/namespaces/n{n}/replicasets", workload("r", replicas=1))
        attacker.must("POST", f"/apis/autoscaling/v2/namespaces/n{n}/horizontalpodautoscalers", scaler("h", "r", metrics))
    time.sleep(20)


def long_names_in_metrics(attacker):
    """The leader kept the name of each value."""
    answer = json.dumps({"items": [{"value": "1", "describedObject": {"name": "a" * 1_900_000}}]}).encode()
    port = int(serve_webhook(attacker, lambda _: answer)["url"].split(":")[2].strip("/"))
    scale_by_many_metrics(attacker, port, lambda metric: {"type": "Pods", "pods": metric})


def metrics_of_an_unknown_kind(attacker):
    """For each metric, the leader parsed all definitions of a group without a pause."""
    for n in range(80):
        attacker.must("POST", DEFINITIONS, definition(n, spec=ANYTHING | {"description": "\n" * 500_000}))
    subject = {"describedObject": {"apiVersion": "a.test/v1", "kind": "Missing", "name": "x"}}
    scale_by_many_metrics(attacker, 8443, lambda metric: {"type": "Object", "object": metric | subject})


def defaults_in_metadata(attacker):
    """Defaults gave an object a grace period of millions of years, and its deletion panicked."""
    attacker.must("POST", DEFINITIONS, changed := definition())
    attacker.must("POST", things(), {"metadata": {"name": "t", "finalizers": ["a.test/f"]}, "spec": {}})
    fields = {"deletionTimestamp": {"type": "string", "default": "2026-01-01T00:00:00Z"}, "deletionGracePeriodSeconds": {"type": "integer", "default": 10**15}}
    changed["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["metadata"] = {"type": "object", "properties": fields}
    attacker.ask("PATCH", DEFINITIONS + "/things0.a.test", changed, MERGE_PATCH)
    attacker.must("DELETE", things() + "/t")
