"""Attacks with requests that take long to compute, so that the node's thread or all its worker threads are busy."""

import socket
import threading
import time

from admission import ADMISSION, HOOK, bind, named, rule
from attacker import MERGE_PATCH, PODS, pod_spec
from cluster import MAPS, NODES, Client, expect, until
from crowds import connections, expect_fast, send_on_all
from custom_resources import DEFINITIONS, definition, thing, things
from rights import RBAC, SECRETS, words

NAMESPACE = "/api/v1/namespaces/default"
MANY_ANNOTATIONS = {f"{number:x}": "" for number in range(48_000)}
READS_NAMESPACE = "namespaceObject.metadata.name != ''"


def send_other_client_to_worker_threads(attacker, expression="true"):
    """A write needs a worker thread if a policy applies to it, even one that allows everything."""
    spec = {"matchConstraints": {"resourceRules": [rule("configmaps")]}, "validations": [{"expression": expression}]}
    attacker.must("POST", f"{ADMISSION}/validatingadmissionpolicies", named("p", spec=spec))
    bind(attacker, "p")


def millions_of_missing_fields(attacker):
    send_other_client_to_worker_threads(attacker)
    item = {"type": "object", "required": [f"a{number}" for number in range(1_000)]}
    attacker.must("POST", DEFINITIONS, definition(spec={"type": "array", "items": item}))
    attacker.repeat(lambda _: attacker.ask("POST", things(), thing([{}] * 20_000)), 40, threads=4, seconds=5)
    expect(attacker.codes[422] > 0, "no validation ended with 422")


def write_with_slow_rules(attacker, objects):
    """Each write uses all its CEL steps."""
    numbers = {"type": "array", "items": {"type": "integer"}, "default": [1] * 1_000}
    comparison = "[self.l.map(x, self.l)].all(m, self.l.map(x, m) == self.l.map(x, m))"
    spec = {"type": "object", "properties": {"l": numbers}, "x-kubernetes-validations": [{"rule": comparison}]}
    for number in range(100):
        attacker.must("POST", DEFINITIONS, definition(number, spec))
    content_types = ["application/json", "application/yaml"]
    write = lambda number: attacker.ask("POST", f"{things(number % 100)}?dryRun=All", objects[number % len(objects)], content_types[number % 2])
    # A refused write is planned twice, each time behind its user's other writes. So in the flood all may end with 429.
    expect(write(0)[0] == 422, "a single validation did not end with 422")
    attacker.repeat(write, 1_000, threads=40, seconds=4)


def slow_rules_of_many_definitions(attacker):
    write_with_slow_rules(attacker, [thing({})])


def slow_rules_for_objects_of_several_sizes(attacker):
    """Each size is another kind of job."""
    padded = lambda size: {"metadata": {"name": "t", "annotations": {"a": "a" * size}}, "spec": {"unknown": "a" * size}}
    write_with_slow_rules(attacker, [padded(size) for size in (1, 20_000, 200_000)])


def enlarge_namespace(attacker):
    """After this, each creation in the other client's namespace counts as expensive, and needs a worker thread."""
    metadata = {"annotations": dict.fromkeys(words(24_000, "a"), ""), "labels": dict.fromkeys(words(1_000, "l" * 50), "v" * 60)}
    attacker.must("PATCH", NAMESPACE, {"metadata": metadata}, MERGE_PATCH)


def slow_rules_beside_a_large_namespace(attacker):
    send_other_client_to_worker_threads(attacker)
    enlarge_namespace(attacker)
    write_with_slow_rules(attacker, [thing({})])


def slow_rules_beside_a_policy_that_reads_a_large_namespace(attacker):
    send_other_client_to_worker_threads(attacker, READS_NAMESPACE)
    enlarge_namespace(attacker)
    write_with_slow_rules(attacker, [thing({})])


def rules_as_slow_as_the_other_clients_writes(attacker):
    """The rules of 300 definitions take about as long as decoding the Namespace, so speed does not tell the writes apart."""
    send_other_client_to_worker_threads(attacker, READS_NAMESPACE)
    numbers = {"type": "array", "items": {"type": "integer"}, "default": [1] * 150}
    spec = {"type": "object", "properties": {"l": numbers}, "x-kubernetes-validations": [{"rule": "self.l.all(x, self.l.all(y, x == y))"}]}
    for number in range(300):
        attacker.must("POST", DEFINITIONS, definition(number, spec))
    enlarge_namespace(attacker)
    attacker.repeat(lambda number: attacker.ask("POST", f"{things(number % 300)}?dryRun=All", thing({})), 100_000, threads=300, seconds=12)
    expect(attacker.codes[201] > 600, "too few writes succeeded")


def flood_large_namespace(attacker):
    """Each patch of the Namespace is slow, and each creation in it reads all of it."""
    enlarge_namespace(attacker)
    spec = {"matchConstraints": {"resourceRules": [rule("secrets")]}, "validations": [{"expression": READS_NAMESPACE}]}
    attacker.must("POST", f"{ADMISSION}/validatingadmissionpolicies", named("p", spec=spec))
    bind(attacker, "p")
    patch = lambda number: attacker.ask("PATCH", NAMESPACE, {"metadata": {"labels": {"x": str(number)}}}, MERGE_PATCH)
    patching = threading.Thread(target=attacker.repeat, args=(patch, 10_000, 4, 7))
    patching.start()
    create = lambda number: attacker.ask("POST", f"{(SECRETS, PODS)[number % 2]}?dryRun=All", named("x", spec=pod_spec()))
    attacker.repeat(create, 100_000, threads=500, seconds=7)
    patching.join()
    expect(attacker.codes[200] > 4 and attacker.codes[201] > 20, "too few patches or creations succeeded")


def writes_in_a_large_namespace(attacker):
    flood_large_namespace(attacker)


def quick_writes_on_worker_threads_beside_slower_ones(attacker):
    """A policy's rule sends the other client's writes to the worker threads, although the policy has no binding."""
    spec = {"matchConstraints": {"resourceRules": [rule("configmaps")]}, "validations": [{"expression": "true"}]}
    attacker.must("POST", f"{ADMISSION}/validatingadmissionpolicies", named("unbound", spec=spec))
    flood_large_namespace(attacker)


def webhooks_that_do_not_select_a_large_namespace(attacker):
    """No webhook is ever called. But each write, also the other client's, is compared with the selectors of all 2,000."""
    enlarge_namespace(attacker)
    absent = [{"key": "l" * 50 + f"-{number}", "operator": "DoesNotExist"} for number in range(15)]
    selector = {"matchExpressions": absent + [{"key": "no", "operator": "Exists"}]}
    hook = HOOK | {"rules": [rule("*")], "clientConfig": {"url": "https://127.0.0.1:1"}, "namespaceSelector": selector}
    hooks = [{"name": f"w{index}.a.b"} | hook for index in range(500)]
    for number in range(10):
        kind = ("validating", "mutating")[number % 2]
        code, _ = attacker.ask("POST", f"{ADMISSION}/{kind}webhookconfigurations", named(f"w{number}", webhooks=hooks))
        expect(code == (201 if number < 4 else 403), "the limit is not 1,000 webhooks of each kind")
    attacker.repeat(lambda _: attacker.ask("POST", f"{SECRETS}?dryRun=All", named("s")), 100_000, threads=600, seconds=5)
    expect(attacker.codes[201] > 20, "too few creations succeeded")


def change_annotated_objects_at_once(attacker, path, **fields):
    """One deletion changes all objects, because they have finalizers. Each node has several tasks that read every change."""
    metadata = {"labels": {"large": "yes"}, "finalizers": ["a.test/keep"], "annotations": MANY_ANNOTATIONS}
    for number in range(50):
        attacker.must("POST", path, {"metadata": metadata | {"name": f"o{number}"}} | fields)
    attacker.ask("DELETE", f"{path}?labelSelector=large")  # it may time out after some of its writes
    expect("deletionTimestamp" in attacker.must("GET", f"{path}/o0")["metadata"], "the deletion changed nothing")
    time.sleep(3)


def nodes_with_thousands_of_annotations(attacker):
    change_annotated_objects_at_once(attacker, "/api/v1/nodes")


def services_with_thousands_of_annotations(attacker):
    change_annotated_objects_at_once(attacker, f"{NAMESPACE}/services", spec={"ports": [{"port": 80}]})


def ingresses_with_thousands_of_annotations(attacker):
    backend = {"service": {"name": "s", "port": {"number": 80}}}
    change_annotated_objects_at_once(attacker, "/apis/networking.k8s.io/v1/namespaces/default/ingresses", spec={"defaultBackend": backend})


def token_secrets_with_thousands_of_annotations(attacker):
    change_annotated_objects_at_once(attacker, SECRETS, type="a.test/kubernetes.io/service-account-token")


def pods_with_thousands_of_annotations(attacker):
    change_annotated_objects_at_once(attacker, PODS, spec=pod_spec(nodeName=f"n{attacker.follower}"))


def replica_sets_of_pods_with_thousands_of_annotations(attacker):
    """The scheduler and the nodes update many such pods at once, and the leader decodes each version."""
    template = {"metadata": {"labels": {"a": "b"}, "annotations": MANY_ANNOTATIONS}, "spec": pod_spec()}
    spec = {"replicas": 200, "selector": {"matchLabels": {"a": "b"}}, "template": template}
    for number in range(8):
        attacker.must("POST", "/apis/apps/v1/namespaces/default/replicasets", named(f"r{number}", spec=spec))
    time.sleep(20)


def update_before_the_other_clients_pod(attacker, annotations):
    """The scheduler sees a new pod only after the leader's cache has applied all earlier changes."""
    path = "/apis/apps/v1/namespaces/default/replicasets"
    template = {"metadata": {"labels": {"a": "b"}, "annotations": annotations}, "spec": pod_spec()}
    spec = {"replicas": 0, "selector": {"matchLabels": {"a": "b"}}, "template": template}
    for number in range(12):
        attacker.must("POST", path, named(f"r{number}", spec=spec))

    def update(number):
        change = {"metadata": {"labels": {"n": str(number)}}}
        attacker.ask("PATCH", f"{path}/r{number % 12}", change, MERGE_PATCH, node=NODES[number % 3])

    attacker.repeat(update, 100_000, threads=12, seconds=40)
    expect(attacker.codes[200] > 50, "too few updates succeeded")
    began = time.monotonic()
    attacker.must("POST", PODS, named("other", spec=pod_spec()))
    until("the pod has a node", lambda: attacker.must("GET", f"{PODS}/other")["spec"].get("nodeName"))
    seconds = time.monotonic() - began
    print(f"  the pod had a node after {seconds:.1f} s")
    expect(seconds < 2, f"the pod waited {seconds:.1f} s for a node")


def large_updates_before_the_other_clients_pod(attacker):
    update_before_the_other_clients_pod(attacker, MANY_ANNOTATIONS)


def updates_of_30_kb_before_the_other_clients_pod(attacker):
    """The leader does not refuse objects of this size when its cache is behind."""
    update_before_the_other_clients_pod(attacker, {f"{number:x}": "" for number in range(3_300)})


def slow_authorization_on_thousands_of_connections(attacker):
    """Each request takes 40 ms to authorize. Then a new connection comes from the same address, as behind a load balancer."""
    rules = [{"apiGroups": [""], "resources": ["secrets"], "verbs": ["get"], "resourceNames": words(1_000)}] * 40
    for number in range(28):
        attacker.must("POST", f"{RBAC}/clusterroles", named(f"r{number}", rules=rules))
    subjects = [{"kind": "Group", "name": group} for group in words(90)]
    binding = lambda number: named(f"b{number}", roleRef={"kind": "ClusterRole", "name": f"r{number % 28}"}, subjects=subjects)
    attacker.repeat(lambda number: attacker.ask("POST", f"{RBAC}/clusterrolebindings", binding(number)), 1_200, seconds=4)
    clients = connections(attacker, 1_000, "Impersonate-User: u\r\n" + "".join(f"Impersonate-Group: {group}\r\n" for group in words(90)))
    send_on_all(clients, 5, "GET", f"{SECRETS}/none")
    for _ in range(5):
        expect_fast("a new connection from the same address", lambda: attacker.other_user().connect().ask("GET", MAPS))


def webhooks_whose_names_do_not_resolve(attacker):
    """The attacker is also the DNS server, and never answers."""
    server = socket.socket(type=socket.SOCK_DGRAM)
    server.bind(("0.0.0.0", 53))
    common = HOOK | {"rules": [rule("secrets")], "failurePolicy": "Ignore", "timeoutSeconds": 3}
    for number in range(2):
        hosts = [f"h{number}-{index}.a.test" for index in range(500)]
        hooks = [{"name": host, "clientConfig": {"url": f"https://{host}/"}} | common for host in hosts]
        attacker.must("POST", f"{ADMISSION}/validatingwebhookconfigurations", named(f"w{number}", webhooks=hooks))
    attacker.repeat(lambda _: attacker.ask("POST", f"{SECRETS}?dryRun=All", named("s")), 10_000, threads=60, seconds=6)
    expect(attacker.codes[201] > 9, "no write passed the webhooks")


def openapi_of_large_definitions(attacker):
    """Each document is built in one job of several seconds."""
    group = {"type": "object", "properties": {f"f{number}": {"type": "string"} for number in range(20)}}
    spec = {"type": "object", "properties": {f"g{number}": group for number in range(1_000)}}
    attacker.repeat(lambda number: attacker.must("POST", DEFINITIONS, definition(number, spec)), 80, threads=4, seconds=25)
    send_other_client_to_worker_threads(attacker)
    paths = ["/openapi/v2", "/openapi/v3/apis/a.test/v1"]
    attacker.repeat(lambda number: attacker.ask("GET", paths[number]), 2, threads=2)


def flood_from_thousands_of_addresses(attacker, path):
    """Each address has its own turn on the node's thread."""
    clients = []
    for number in range(2_500):
        clients.append(Client(attacker.leader, attacker.cluster.tls, source=f"127.0.{1 + number // 250}.{1 + number % 250}"))
        clients[-1].ask("GET", "/version")
    for client in clients:
        client.socket.sendall(f"GET {path} HTTP/1.1\r\nHost: a\r\n\r\n".encode() * 50)
    time.sleep(7)
    expect(all(client.head()[0] == 200 for client in clients[::250]), "a request was refused")


def scrapes_from_thousands_of_addresses(attacker):
    flood_from_thousands_of_addresses(attacker, "/metrics")


def discovery_from_thousands_of_addresses(attacker):
    flood_from_thousands_of_addresses(attacker, "/api/v1")


def small_dense_yaml_on_many_connections(attacker):
    """Only a few bodies are decoded at once, and the others wait for a permit."""
    body = "a: &a [" + "{}, " * 2_000 + "]\nb: [" + "*a, " * 20 + "]"
    clients = [attacker.connect() for _ in range(1_500)]
    for client in clients:
        client.headers = "Host: a\r\nContent-Type: application/yaml\r\n"
        client.send("POST", MAPS, body)
    attacker.codes.update(client.head()[0] for client in clients)
