"""Attacks on admission: the objects that every write reads, admission policies, and webhooks."""

import base64
import http.server
import itertools
import json
import socket
import ssl
import string
import subprocess
import threading
import time

from attacker import MERGE_PATCH, PODS, pod_spec
from cluster import MAPS, expect

ADMISSION = "/apis/admissionregistration.k8s.io/v1"
DEFAULT = "/api/v1/namespaces/default"
SECRETS = f"{DEFAULT}/secrets"
HOOK = {"sideEffects": "None", "admissionReviewVersions": ["v1"]}
# About 4,000 values, which take 2.5 MB when they are decoded.
MANY_MAPS = {"metadata": {"name": "t"}, "template": {"spec": {"containers": [
    {"name": f"c{n}", "image": "i", "env": [{"name": "a"}] * 1_000} for n in range(4)]}}}
# Compiles to 5,000 instructions. Go's syntax allows no count above 1,000, not even as a product of nested counts.
LARGE_PATTERN = "a{1000}" * 5
LARGE_MATCHES = "||".join(f"''.matches('{LARGE_PATTERN}{n}')" for n in range(14))


def named(name, **fields):
    return {"metadata": {"name": name}} | fields


def pending():
    return pod_spec(schedulerName="none")


def rule(resource):
    return {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["*"], "resources": [resource]}


def replica_set(attacker, replicas):
    template = {"metadata": {"labels": {"a": "b"}}, "spec": pending()}
    spec = {"replicas": replicas, "selector": {"matchLabels": {"a": "b"}}, "template": template}
    attacker.must("POST", "/apis/apps/v1/namespaces/default/replicasets", named("r", spec=spec))


def policy(attacker, name, kind="validating", resource="secrets", **spec):
    spec["matchConstraints"] = {"resourceRules": [rule(resource)]}
    return attacker.ask("POST", f"{ADMISSION}/{kind}admissionpolicies", named(name, spec=spec))[0]


def bind(attacker, name, times=1, kind="validating", **spec):
    spec = {"policyName": name} | spec | ({"validationActions": ["Warn"]} if kind == "validating" else {})
    attacker.repeat(lambda n: attacker.must("POST", f"{ADMISSION}/{kind}admissionpolicybindings", named(f"{name}{n}", spec=spec)), times)


def webhooks(attacker, name, count, resource, url="https://127.0.0.1:1/", seconds=4, **config):
    hooks = [{"name": f"h{n}.a.b", "clientConfig": {"url": url} | config, "rules": [rule(resource)],
              "failurePolicy": "Ignore", "timeoutSeconds": seconds} | HOOK for n in range(count)]
    return attacker.ask("POST", f"{ADMISSION}/validatingwebhookconfigurations", named(name, webhooks=hooks))[0]


def large_priority_classes(attacker):
    """Each new pod reads all PriorityClasses to find the default."""
    labels = {f"k{n}": "" for n in range(1_000)}
    one = lambda n: {"metadata": {"name": f"c{n}", "labels": labels}, "value": 1}
    attacker.repeat(lambda n: attacker.ask("POST", "/apis/scheduling.k8s.io/v1/priorityclasses", one(n)), 400)
    replica_set(attacker, 200)
    time.sleep(5)


def eviction_with_large_budgets(attacker):
    """An eviction reads all PodDisruptionBudgets of the namespace."""
    labels = {f"k{n}": "" for n in range(1_000)}
    one = lambda n: {"metadata": {"name": f"b{n}", "labels": labels}, "spec": {"minAvailable": 1, "selector": {"matchLabels": {"x": "y"}}}}
    attacker.repeat(lambda n: attacker.must("POST", "/apis/policy/v1/namespaces/default/poddisruptionbudgets", one(n)), 1_500, seconds=10)
    attacker.must("POST", PODS, named("p", spec=pending()))
    attacker.must("PATCH", f"{PODS}/p/status", {"status": {"phase": "Running"}}, MERGE_PATCH)
    attacker.repeat(lambda _: attacker.ask("POST", f"{PODS}/p/eviction?dryRun=All", named("p")), 16, seconds=3)


def limit_range_defaults(attacker):
    """Each container gets each default of a LimitRange, before the number of containers is checked."""
    limits = [{"type": "Container", "default": {f"a/{n}": "1" for n in range(500)}}]
    attacker.must("POST", f"{DEFAULT}/limitranges", named("l", spec={"limits": limits}))
    for count in (150, 5_000):
        attacker.ask("POST", PODS, named("p", spec={"containers": [{}] * count}))


def nested_variables(attacker):
    """Each variable of a policy wraps the one before it in more lists."""
    wrapped = lambda n: f"[variables.v{n - 1}]" + f".map(x,{'[' * 50}x{']' * 50})" * 4 if n else "1"
    for count in (3, 1_000):
        variables = [{"name": f"v{n}", "expression": wrapped(n)} for n in range(count)]
        policy(attacker, f"p{count}", variables=variables, validations=[{"expression": f"variables.v{count - 1} == variables.v{count - 1}"}])
        bind(attacker, f"p{count}")
    attacker.ask("POST", SECRETS, named("s"))


def regular_expressions_in_policies(attacker):
    """Short regular expressions take much memory and time when they are compiled."""
    for n, count in enumerate([1, 100, 400]):
        policy(attacker, f"p{n}", validations=[{"expression": LARGE_MATCHES}] * count)
    expect(attacker.codes[201], "no policy was accepted")
    bind(attacker, "p0")
    attacker.ask("POST", SECRETS, named("s"))


def thousands_of_named_groups_in_policies(attacker):
    """The parser inserts each name at the start of a sorted list. Because of `{0}`, the groups take no memory afterwards."""
    groups = [f"(?P<{''.join(name)}>)" for name in itertools.product(string.ascii_uppercase, repeat=3)]
    # Only a pattern that Go refuses reaches that parser with its names. Its policy is refused afterwards.
    for case, (count, expressions, end) in enumerate([(11_000, 13, "a{5000}"), (1_800, 40, "a{5000}"), (1_800, 40, LARGE_PATTERN)]):
        pattern = f"(?:{''.join(groups[:count])}){{0}}{end}"
        for n in range(3):
            policy(attacker, f"p{case}-{n}", validations=[{"expression": f"''.matches('{pattern}')"}] * expressions)
            bind(attacker, f"p{case}-{n}")
    expect(len(attacker.must("GET", f"{ADMISSION}/validatingadmissionpolicies")["items"]) >= 3, "too few policies were accepted")
    attacker.must("POST", SECRETS, named("s"))


def dense_policies_that_are_bound_last(attacker):
    """A node decodes no policy while there is no binding. Then its main thread reads the rules of all of them at once."""
    patch = {"patchType": "JSONPatch", "jsonPatch": {"expression": "[]"}}
    specs = {"validating": {"validations": [{"expression": "true"}] * 1_000}, "mutating": {"mutations": [patch] * 1_000, "reinvocationPolicy": "Never"}}
    for kind, spec in specs.items():
        attacker.repeat(lambda n: policy(attacker, f"p{n}", kind, **spec), 200, threads=1)
    expect(attacker.codes[201] >= 30, "too few policies were accepted")
    for kind in specs:
        bind(attacker, "p0", kind=kind)


def warnings_of_many_bindings(attacker):
    """Each binding of a policy adds all its messages to the warnings, and reads its parameters."""
    attacker.must("POST", MAPS, named("params", data={"a": "a" * 1_000_000}))
    validations = [{"expression": "false", "messageExpression": "params.data.a"}] * 20 + [{"expression": "false", "message": "m" * 1_000}] * 1_000
    policy(attacker, "p", validations=validations, paramKind={"apiVersion": "v1", "kind": "ConfigMap"})
    bind(attacker, "p", 300, paramRef={"name": "params", "parameterNotFoundAction": "Deny"})
    attacker.ask("POST", SECRETS, named("s"))


def deleted_policies(attacker):
    """Policies that were parsed once and then deleted."""
    bind(attacker, "none")
    validations = [{"expression": "[" + "1," * 15_000 + "1]"}] * 20

    def once(n):
        policy(attacker, f"p{n}", validations=validations)
        attacker.ask("POST", f"{SECRETS}?dryRun=All", named("s"))
        attacker.ask("DELETE", f"{ADMISSION}/validatingadmissionpolicies/p{n}")

    attacker.repeat(once, 200, threads=1, seconds=12)


def many_webhooks_for_one_object(attacker):
    """Each webhook gets its own copy of the object."""
    for count in (350, 650):
        webhooks(attacker, f"w{count}", count, "podtemplates")
        attacker.ask("POST", f"{DEFAULT}/podtemplates?dryRun=All", MANY_MAPS)


def repeated_writes_beyond_the_memory_limit_for_webhooks(attacker):
    """The copies for the webhooks are made before the write is refused. They must be freed as fast as they are made."""
    # Jobs of different sizes have separate queues, so together they get more turns than the jobs that free the copies.
    paddings = [0, 100_000, 1_000_000]
    for number, padding in enumerate(paddings):
        spec = MANY_MAPS["template"]["spec"] | {"initContainers": [{"name": "i", "image": "i", "args": ["a" * padding]}]}
        attacker.must("POST", f"{DEFAULT}/podtemplates", named(f"t{number}", template={"spec": spec}))

    def patch(n):
        _, answer = attacker.ask("PATCH", f"{DEFAULT}/podtemplates/t{n % len(paddings)}?dryRun=All", {}, MERGE_PATCH)
        attacker.codes["at the limit"] += b"requests to admission webhooks" in answer

    # The first writes wait for this server, and so keep the limit full.
    with socket.create_server(("127.0.0.1", 0), backlog=4_096) as silent:
        webhooks(attacker, "w", 8, "podtemplates", f"https://127.0.0.1:{silent.getsockname()[1]}/", seconds=30)
        attacker.repeat(patch, 100_000, threads=40, seconds=50)
    expect(attacker.codes["at the limit"] >= 100, "the limit refused too few writes")


def many_webhooks_for_other_kinds(attacker):
    """Each write of a controller is compared with all webhooks."""
    common = {"clientConfig": {"url": "https://127.0.0.1:1/"}, "rules": [rule("podtemplates")] * 5}
    hooks = [{"name": f"h{n}.a.b"} | HOOK | common for n in range(500)]
    for name in "ab":
        attacker.must("POST", f"{ADMISSION}/validatingwebhookconfigurations", named(name, webhooks=hooks))
    replica_set(attacker, 1_000)
    time.sleep(5)


def writes_that_wait_for_a_webhook(attacker):
    """Small patches of a large object wait for a webhook that never answers."""
    attacker.must("POST", f"{DEFAULT}/podtemplates", MANY_MAPS)
    with socket.create_server(("127.0.0.1", 0), backlog=4_096) as silent:
        webhooks(attacker, "w", 4, "podtemplates", f"https://127.0.0.1:{silent.getsockname()[1]}/")
        attacker.repeat(lambda _: attacker.ask("PATCH", f"{DEFAULT}/podtemplates/t?dryRun=All", {}, MERGE_PATCH), 100, threads=100)


def make_certificate(folder):
    """Returns the files of a certificate for 127.0.0.1, and of its key."""
    key, certificate = folder / "hook.key", folder / "hook.crt"
    subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=hook", "-keyout", key,
                    "-out", certificate, "-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE"], check=True, capture_output=True)
    return certificate, key


def serve_https(handler, certificate, key, port=0):
    """Starts a server, and returns its port."""
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate, key)
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler, bind_and_activate=False)
    server.socket = tls.wrap_socket(socket.create_server(("127.0.0.1", port), backlog=1_000), server_side=True)
    server.handle_error = lambda *_: None
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server.socket.getsockname()[1]


def serve_webhook(attacker, answer_to, head=b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n"):
    """Starts a server whose answers come from `answer_to(request's body)`. Returns its `clientConfig`."""
    certificate, key = make_certificate(attacker.cluster.folder)

    class Hook(http.server.BaseHTTPRequestHandler):
        # Keeps the connection open. Python closes it without ending TLS, and then a call with a large answer may fail.
        protocol_version = "HTTP/1.1"

        def do_POST(self):
            answer = answer_to(self.rfile.read(int(self.headers.get("Content-Length", 0))))
            self.wfile.write(head % len(answer) + answer)

        do_GET = do_POST

    port = serve_https(Hook, certificate, key)
    return {"url": f"https://127.0.0.1:{port}/", "caBundle": base64.b64encode(certificate.read_bytes()).decode()}


def large_answers_of_webhooks(attacker):
    """Each answer of 3 MB takes 300 MB when it is decoded, and stays until the write ends."""
    answers = [json.dumps([{"": 0}] * count, separators=(",", ":")).encode() for count in (24_000, 420_000)]
    webhooks(attacker, "w", 100, "secrets", **serve_webhook(attacker, lambda request: answers[b'"name":"large"' in request]))
    for name in ("small", "large"):
        attacker.ask("POST", SECRETS, named(name))


def millions_of_values_in_answers_of_webhooks(attacker):
    """When a write reaches the memory limit, all its answers are freed at once."""
    answer = json.dumps({f"w{number}": "x" for number in range(45_000)}).encode()
    webhooks(attacker, "w", 90, "secrets", seconds=30, **serve_webhook(attacker, lambda _: answer))
    attacker.repeat(lambda _: attacker.ask("POST", f"{SECRETS}?dryRun=All", named("s")), 40, seconds=10)


def unfinished_answers_of_webhooks(attacker):
    """Thousands of calls each get 390 KB of a header, and wait for its end."""
    config = serve_webhook(attacker, lambda _: b"a" * 390_000, head=b"HTTP/1.1 200 OK\r\nX: %d")
    webhooks(attacker, "w", 16, "secrets", seconds=20, **config)
    attacker.repeat(lambda _: attacker.ask("POST", f"{SECRETS}?dryRun=All", named("s")), 200, threads=200)


def early_hints_of_webhooks(attacker):
    """Each answer begins with 200,000 `103` heads, which hyper discards."""
    hints = b"HTTP/1.1 103 X\r\n\r\n" * 200_000
    config = serve_webhook(attacker, lambda _: attacker.codes.update(["calls"]) or hints, head=b"HTTP/1.1 103 %d\r\n\r\n")
    webhooks(attacker, "w", 16, "secrets", seconds=10, **config)
    attacker.repeat(lambda _: attacker.ask("POST", f"{SECRETS}?dryRun=All", named("s")), 30, threads=30)
    expect(attacker.codes["calls"], "the node did not call the webhook")


def owner_graphs(attacker):
    """Deletes, in the foreground, a cycle of objects that each have 64 owners; then their namespace."""
    attacker.must("POST", "/api/v1/namespaces", named("g"))
    maps, owners = "/api/v1/namespaces/g/configmaps", []
    for n in range(500):
        uid = attacker.must("POST", maps, {"metadata": {"name": f"m{n}", "ownerReferences": owners[-64:]}})["metadata"]["uid"]
        owners.append({"apiVersion": "v1", "kind": "ConfigMap", "name": f"m{n}", "uid": uid, "blockOwnerDeletion": True})
    attacker.must("PATCH", f"{maps}/m0", {"metadata": {"ownerReferences": owners[-64:]}}, MERGE_PATCH)
    attacker.repeat(lambda n: attacker.ask("DELETE", f"{maps}/m{n * 2}", {"propagationPolicy": "Foreground"}), 250)
    time.sleep(4)
    attacker.must("DELETE", "/api/v1/namespaces/g")
