"""Attacks with many requests at once. Each request alone is harmless."""

import contextlib
import json
import socket
import sys
import threading
import time

from admission import ADMISSION, DEFAULT, LARGE_MATCHES, SECRETS, bind, named, policy, serve_webhook
from admission import rule as admission_rule
from attacker import MERGE_PATCH, PODS, pod_spec
from cluster import MAPS, NODES, expect, until
from custom_resources import DEFINITIONS, definition, things
from judge import WAIT_SECONDS_MAX, WAITED_EXIT_CODE
from requests import APPLY, running_pod
from rights import AS_EVE, EVE, RBAC, grant, rule

TEMPLATES = f"{DEFAULT}/podtemplates"
# As in Kubernetes, a deleted namespace keeps its objects for so long.
EMPTYING_DELAY_SECONDS = 5
# Another administrator.
AS_MALLORY = "Impersonate-User: mallory\r\nImpersonate-Group: system:masters\r\n"
# 45,000 values: 227 KB as JSON, and 30 MB when decoded.
DENSE_SPEC = {"x": [json.loads('{"":' * 50 + "0" + "}" * 50)] * 900}


def connections(attacker, count, headers="", content_type="application/json", nodes=(None,)):
    clients = [attacker.connect(nodes[number % len(nodes)]) for number in range(count)]
    for client in clients:
        client.headers = f"Host: localhost\r\nContent-Type: {content_type}\r\n{headers}"
    return clients


def send_on_all(clients, times, *request):
    """Sends a request `times` times on each connection, without waiting for answers."""
    for client in clients * times:
        client.send(*request)


def count_created(clients):
    created = sum(client.head()[0] == 201 for client in clients)
    print("  created:", created)
    return created


def expect_fast(what, action):
    """Checks the wait for something that the judge's own client does not do."""
    start = time.monotonic()
    action()
    seconds = time.monotonic() - start
    print(f"  {what}: {seconds:.2f} s")
    if seconds > WAIT_SECONDS_MAX:
        sys.exit(WAITED_EXIT_CODE)


def create_template(attacker):
    """Creates an object that is just small enough to be handled on the shared thread."""
    containers = [{"name": f"c{n}", "image": "i", "env": [{"name": "a"}] * 750} for n in range(3)]
    attacker.must("POST", TEMPLATES, named("t", template={"spec": {"containers": containers}}))


def busy_readers(attacker):
    """3,500 connections read an object in a form that needs decoding."""
    create_template(attacker)
    clients = connections(attacker, 3_500, "Accept: application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1\r\n")
    send_on_all(clients, 6, "GET", f"{TEMPLATES}/t?resourceVersion=0")
    time.sleep(7)


def busy_writers(attacker):
    """3,000 connections patch an object."""
    create_template(attacker)
    clients = connections(attacker, 3_000, content_type=MERGE_PATCH)
    send_on_all(clients, 3, "PATCH", f"{TEMPLATES}/t?dryRun=All", '{"metadata":{"labels":{"a":"b"}}}')
    time.sleep(8)


def refused_user_with_many_rules(attacker):
    """A user with as many rules as fit sends forbidden requests on 1,000 connections. They need no seat."""
    rules = [rule(["*"], ["a/b"] * 1_000, ["*"])] * 48
    for name in (f"r{number}" for number in range(30)):
        attacker.ask("POST", f"{RBAC}/clusterroles", named(name, rules=rules))
        attacker.must("POST", f"{RBAC}/clusterrolebindings", named(name, roleRef={"kind": "ClusterRole", "name": name}, subjects=EVE))
    for number in range(7):
        grant(attacker, f"r{number}", rules)
    clients = connections(attacker, 1_000, AS_EVE)
    send_on_all(clients, 2, "GET", SECRETS)
    time.sleep(8)


def slow_policy_on_many_connections(attacker):
    """300 writes wait for a slow admission policy. A controller and another user need worker threads too."""
    numbers = str(list(range(100)))
    policy(attacker, "p", validations=[{"expression": f"{numbers}.all(a,{numbers}.all(b,a+b>=0))"}] * 100)
    bind(attacker, "p")

    def delete_namespace(name, meanwhile=lambda: None):
        path = f"/api/v1/namespaces/{name}"
        expect_fast(f"the namespace `{name}` is deleted", lambda: attacker.must("DELETE", path, node=attacker.follower))
        emptying = time.monotonic() + EMPTYING_DELAY_SECONDS
        time.sleep(EMPTYING_DELAY_SECONDS - 1.5)  # A deletion's time is rounded down to whole seconds.
        meanwhile()
        time.sleep(max(0, emptying - time.monotonic()))
        expect_fast("it is emptied", lambda: until("the namespace is gone", lambda: attacker.ask("GET", path)[0] == 404))

    for name in ("before", "during"):
        attacker.must("POST", "/api/v1/namespaces", named(name))
    delete_namespace("before")
    clients = connections(attacker, 300, AS_MALLORY)
    write = ("POST", f"{SECRETS}?dryRun=All", json.dumps(named("s")))
    send_on_all(clients, 3, *write)
    time.sleep(0.5)
    expect_fast("a namespace is created", lambda: attacker.must("POST", "/api/v1/namespaces", named("new")))
    # The first flood may end before the emptying begins, so another one starts shortly before that.
    later = connections(attacker, 300, AS_MALLORY)
    delete_namespace("during", lambda: send_on_all(later, 3, *write))
    emptied = time.monotonic()
    still_waits = any(client.head() and time.monotonic() > emptied + 0.5 for client in later)
    expect(still_waits, "the flood ended before the namespace was emptied")


def large_yaml_on_many_connections(attacker):
    """Large bodies wait to be decoded. Another user sends a small body in YAML, as each server-side apply does."""
    clients = connections(attacker, 250, content_type="application/yaml")
    send_on_all(clients, 1, "POST", MAPS, "a: [" + "{a: 1}, " * 24_000 + "]")
    expect_fast("a small body", lambda: attacker.other_user().must("POST", MAPS, "metadata: {name: m}", "application/yaml"))


def limit_ranges_at_once(attacker):
    """Creates that are planned at the same time do not see each other. The limit allows 21 of these objects."""
    spec = {"limits": [{"type": "Container", "max": {f"a/{n}": "1" for n in range(500)}}]}
    clients = connections(attacker, 1_500, nodes=(1, 2, 3))
    send_on_all(clients, 1, "POST", f"{DEFAULT}/limitranges", json.dumps({"metadata": {"generateName": "a"}, "spec": spec}))
    expect(0 < count_created(clients) <= 30, "each node may exceed the limit only a little")


def policies_at_once(attacker):
    """150 short policies arrive at once. Each takes half of the memory that all parsed expressions may take."""
    spec = {"matchConstraints": {"resourceRules": [admission_rule("secrets")]}, "validations": [{"expression": LARGE_MATCHES}] * 6}
    clients = connections(attacker, 150, nodes=(1, 2, 3))
    send_on_all(clients, 1, "POST", f"{ADMISSION}/validatingadmissionpolicies", json.dumps({"metadata": {"generateName": "p"}, "spec": spec}))
    expect(count_created(clients) > 0, "one policy fits")
    bind(attacker, attacker.must("GET", f"{ADMISSION}/validatingadmissionpolicies")["items"][0]["metadata"]["name"])
    attacker.ask("POST", SECRETS, named("s"))


def permission_checks_in_many_namespaces(attacker):
    """RoleBindings with 1,000 subjects and long names fill 12 namespaces. A policy checks a permission in each namespace."""
    namespaces = [f"{number:063}" for number in range(12)]
    for namespace in namespaces:
        attacker.must("POST", "/api/v1/namespaces", named(namespace))
    check = "authorizer.serviceAccount('a','b').group('').resource('pods').namespace(n).check('get').allowed()"
    expect(policy(attacker, "p", validations=[{"expression": f"{namespaces}.exists(n,{check})"}]) == 201, "the policy is valid")
    bind(attacker, "p")

    def create_binding(number):
        subjects = [{"kind": "ServiceAccount", "name": f"{number}x{n}"} for n in range(1_000)]
        binding = named(f"{number:0253}", roleRef={"kind": "ClusterRole", "name": "view"}, subjects=subjects)
        attacker.ask("POST", f"{RBAC}/namespaces/{namespaces[number % 12]}/rolebindings", binding)

    attacker.repeat(create_binding, 400, seconds=12)
    attacker.repeat(lambda _: attacker.ask("POST", f"{SECRETS}?dryRun=All", named("s")), 4, threads=4)


def logs_of_a_pod_on_a_large_node(attacker):
    """Each request for a log reads the address of the pod's node from a Node with 45,000 values."""
    pod = running_pod(attacker)
    node = attacker.must("GET", pod)["spec"]["nodeName"]
    attacker.must("PATCH", f"/api/v1/nodes/{node}/status", {"status": {"images": [{"names": ["a" * 25] * 1_000}] * 45}}, MERGE_PATCH)
    clients = connections(attacker, 1_000)
    send_on_all(clients, 2, "GET", f"{pod}/log")
    time.sleep(6)


def bindings_of_many_namespaces_deleted_at_once(attacker):
    """RoleBindings with 1,000 subjects fill 30 namespaces. Then all are deleted at once."""
    namespaces = [f"{number:063}" for number in range(30)]
    for namespace in namespaces:
        attacker.must("POST", "/api/v1/namespaces", named(namespace))

    def create_binding(number):
        subjects = ",".join(f'{{"kind":"ServiceAccount","name":"{n}x{number}"}}' for n in range(1_000))
        binding = f'{{"metadata":{{"name":"b{number}"}},"roleRef":{{"kind":"ClusterRole","name":"view"}},"subjects":[{subjects}]}}'
        attacker.ask("POST", f"{RBAC}/namespaces/{namespaces[number % 30]}/rolebindings", binding)

    attacker.repeat(create_binding, 1_400, seconds=14)
    for client, namespace in zip(clients := connections(attacker, 30, nodes=(1, 2, 3)), namespaces):
        client.send("DELETE", f"/api/v1/namespaces/{namespace}")
    time.sleep(5)


def silent_webhook(attacker, resource):
    """Registers a webhook whose server accepts connections and never answers. Returns the server's socket."""
    server = socket.create_server(("127.0.0.1", 0), backlog=4_096)
    hook = {"name": "h.a.b", "clientConfig": {"url": f"https://127.0.0.1:{server.getsockname()[1]}/"}, "rules": [admission_rule(resource)],
            "sideEffects": "None", "admissionReviewVersions": ["v1"], "timeoutSeconds": 30}
    attacker.must("POST", f"{ADMISSION}/validatingwebhookconfigurations", named("w", webhooks=[hook]))
    return server


def old_states_of_writes_that_wait_for_a_webhook(attacker):
    """Writes wait for a webhook while large objects are replaced. Each write has seen another state."""
    clients = []

    def replace(number):
        body = '{"metadata":{"name":"m%d"},"data":{"a":"%s"}}' % (number % 20, f"{number:010}" * 100_000)
        attacker.ask(*(("POST", MAPS) if number < 20 else ("PUT", f"{MAPS}/m{number % 20}")), body)
        if number % 10 == 0:
            clients.append(client := connections(attacker, 1, nodes=(attacker.follower,))[0])
            client.send("POST", SECRETS, json.dumps(named("s")))

    with silent_webhook(attacker, "secrets"):
        attacker.repeat(replace, 1_500, threads=3, seconds=18)


def creations_under_many_quotas(attacker):
    """600 connections create objects in the other client's namespace. Each creation updates the same 100 quotas."""
    hard = dict.fromkeys(["pods", "configmaps", "requests.cpu", "count/configmaps"], "1M")
    attacker.repeat(lambda n: attacker.must("POST", f"{DEFAULT}/resourcequotas", named(f"q{n}", spec={"hard": hard})), 100)
    until("the quotas are counted", lambda: attacker.ask("POST", MAPS, named("first"))[0] == 201)
    attacker.repeat(lambda n: attacker.ask("POST", MAPS, named(f"m{n}")), 50_000, threads=600, seconds=8)


def unread_logs_through_all_nodes(attacker):
    """A pod on the leader has a long log. Each node passes on as many clients as it allows, and none of them reads."""
    talker = {"name": "c", "image": "i", "command": ["head", "-c", "30000000", "/dev/urandom"]}
    attacker.must("POST", PODS, named("p", spec=pod_spec(nodeName=f"n{attacker.leader}", restartPolicy="Never", containers=[talker])))
    until("the pod has ended", lambda: attacker.must("GET", f"{PODS}/p")["status"]["phase"] == "Succeeded")
    clients = connections(attacker, 768, nodes=NODES)
    send_on_all(clients, 1, "GET", f"{PODS}/p/log")
    time.sleep(8)


def costly_namespace_and_many_creations(attacker):
    """The other client's namespace has the largest LimitRanges. 600 connections create pods there."""
    limits = [{"type": "Container", "max": {f"a.b/r{number}": "1" for number in range(15)}}]
    attacker.repeat(lambda n: attacker.ask("POST", f"{DEFAULT}/limitranges", named(f"l{n}", spec={"limits": limits})), 100)
    pod = json.dumps(named("p", spec=pod_spec(containers=[{"name": f"c{number}", "image": "i"} for number in range(12)])))
    attacker.repeat(lambda _: attacker.ask("POST", f"{PODS}?dryRun=All", pod), 50_000, threads=600, seconds=7)


def patches_of_one_object(attacker):
    """1,500 connections patch one object, so that nearly every write conflicts."""
    attacker.must("POST", MAPS, named("m", data={str(number): "" for number in range(300)}))
    patch = lambda n: attacker.ask("PATCH", f"{MAPS}/m", {"data": {"a": str(n)}}, MERGE_PATCH, node=NODES[n % len(NODES)])
    attacker.repeat(patch, 90_000, threads=1_500, seconds=8)


def patch_objects_of_sizes(attacker, sizes, threads):
    """Many users send tiny patches through all nodes. Each patch replicates a whole object with one of these sizes in bytes."""
    attacker.repeat(lambda n: attacker.must("POST", MAPS, named(f"x{n}", data={"a": "x" * sizes[n]})), len(sizes), threads=2)

    def patch(n):
        user = AS_MALLORY.replace("mallory", f"u{n}")
        attacker.ask("PATCH", f"{MAPS}/x{n % len(sizes)}", {"data": {"b": str(n)}}, MERGE_PATCH, user, NODES[n % len(NODES)])

    attacker.repeat(patch, 900_000, threads=threads, seconds=25)


def tiny_patches_of_large_objects(attacker):
    patch_objects_of_sizes(attacker, [1_000_000] * 100, threads=1_000)


def tiny_patches_of_objects_of_all_sizes(attacker):
    patch_objects_of_sizes(attacker, [1_000_000, 500_000, 100_000, *[30_000, 15_000, 15_000, 4_000] * 20] * 30, threads=2_400)


def burst_of_small_deployments(attacker):
    """4,000 connections create Deployments at the same moment."""
    template = {"metadata": {"labels": {"a": "b"}}, "spec": {"schedulerName": "n", "containers": [{"name": "c", "image": "i"}]}}
    body = {"metadata": {"generateName": "d"}, "spec": {"selector": {"matchLabels": {"a": "b"}}, "template": template}}
    clients = connections(attacker, 4_000)
    send_on_all(clients, 10, "POST", "/apis/apps/v1/namespaces/default/deployments", json.dumps(body))
    time.sleep(10)


def replace_maps_at_once(attacker, keys, times):
    """4,000 connections replace ConfigMaps, with the same address, verb and resource as the other client."""
    attacker.repeat(lambda n: attacker.must("POST", MAPS, named(f"x{n}")), 4_000)
    clients = connections(attacker, 4_000)
    sent = 0
    for version in range(times):
        for n, client in enumerate(clients):
            with contextlib.suppress(OSError):  # the node may close a connection
                client.send("PUT", f"{MAPS}/x{n}", json.dumps(named(f"x{n}", data={f"k{key}": str(version) for key in range(keys)})))
                sent += 1
    print("  sent:", sent)
    expect(sent > 0.9 * times * len(clients), "the node closed too many connections")
    time.sleep(10)


def burst_of_writes_like_the_other_clients(attacker):
    replace_maps_at_once(attacker, keys=20, times=15)


def burst_of_costly_writes_like_the_other_clients(attacker):
    replace_maps_at_once(attacker, keys=150, times=6)


def watches_that_repeat_a_selector_value(attacker):
    """Each of 3,700 new connections sends a selector that takes milliseconds to parse."""
    clients = []

    def watch(_):
        clients.append(client := attacker.connect())
        client.send("GET", f"{MAPS}?watch=1&labelSelector=a+in+({'a,' * 16_000}b)")

    attacker.repeat(watch, 3_700, threads=32, seconds=10)
    time.sleep(2)


def converted_things(attacker, stored_spec, converted_spec, seconds=0):
    """Creates three objects whose conversion webhook takes `seconds`. Returns their path in the version that is not stored."""
    spec = json.dumps(converted_spec, separators=(",", ":"))

    def convert(body):
        time.sleep(seconds)
        request = json.loads(body)["request"]
        objects = [one | {"apiVersion": request["desiredAPIVersion"], "spec": "SPEC"} for one in request["objects"]]
        response = {"uid": request["uid"], "result": {"status": "Success"}, "convertedObjects": objects}
        return json.dumps({"response": response}).replace('"SPEC"', spec).encode()

    two_versions = definition(versions=2)
    webhook = {"clientConfig": serve_webhook(attacker, convert), "conversionReviewVersions": ["v1"]}
    two_versions["spec"]["conversion"] = {"strategy": "Webhook", "webhook": webhook}
    attacker.must("POST", DEFINITIONS, two_versions)
    for n in range(3):
        attacker.must("POST", things(), named(f"t{n}", apiVersion="a.test/v1", kind="Thing0", spec=stored_spec))
    return things().replace("v1", "v2")


def conversions_that_enlarge_objects(attacker):
    """A conversion webhook turns tiny objects into objects of 45,000 values. 400 clients list or watch them."""
    path, clients = converted_things(attacker, {}, DENSE_SPEC), connections(attacker, 400)
    attacker.must("GET", path)
    send_on_all(clients[:200], 1, "GET", f"{path}?watch=1")
    send_on_all(clients[200:], 1, "GET", path)
    time.sleep(10)


def slow_conversions(attacker):
    """400 clients get or list objects of 45,000 values, and the conversion webhook takes 8 s."""
    path, clients = converted_things(attacker, DENSE_SPEC, DENSE_SPEC, seconds=8), connections(attacker, 400)
    send_on_all(clients[:200], 1, "GET", f"{path}/t0")
    send_on_all(clients[200:], 1, "GET", path)
    time.sleep(12)


def patches_of_the_other_clients_objects(attacker):
    """300 connections patch the very objects that the other client replaces. A quarter of the patches are large."""
    names = [one["metadata"]["name"] for one in attacker.must("GET", MAPS)["items"] if one["metadata"]["name"].startswith("m-")]
    data = {f"k{number}": "" for number in range(20_000)}
    large = [json.dumps(named(name, apiVersion="v1", kind="ConfigMap", data=data)) for name in names]

    def patch(n):
        path = f"{MAPS}/{names[n % len(names)]}"
        if n % 16 < 4:
            attacker.ask("PATCH", f"{path}?fieldManager=f{n % 640}&force=true", large[n % len(names)], APPLY)
        else:
            attacker.ask("PATCH", path, {"metadata": {"labels": {"a": str(n)}}}, MERGE_PATCH, node=NODES[n % len(NODES)])

    attacker.repeat(patch, 90_000, threads=300, seconds=10)


def change_all_at_once(attacker, collection):
    """Each deletion changes all objects of the collection, because they have a finalizer."""
    for propagation in ("Orphan", "Foreground", "Background"):
        attacker.ask("DELETE", collection, {"propagationPolicy": propagation})
        time.sleep(2)


def deletion_of_dense_revisions(attacker):
    """One request changes 60 ControllerRevisions of nested maps."""
    revisions = "/apis/apps/v1/namespaces/default/controllerrevisions"
    for n in range(60):
        body = {"metadata": {"name": f"r{n}", "finalizers": ["a/b"]}, "revision": 1, "data": DENSE_SPEC}
        attacker.ask("POST", revisions, body)
    change_all_at_once(attacker, revisions)


def revisions_with_dense_templates(attacker):
    """A DaemonSet adopts 150 ControllerRevisions, each with a template of 45,000 empty list items."""
    apps, labels = "/apis/apps/v1/namespaces/default", {"a": "b"}
    sources = pod_spec(volumes=[{"name": f"v{n}", "projected": {"sources": [{}] * 1_000}} for n in range(45)])
    for n in range(150):
        data = {"spec": {"template": {"spec": sources if n % 2 else {"containers": [{}] * 45_000}}}}
        attacker.ask("POST", f"{apps}/controllerrevisions", {"metadata": {"name": f"r{n}", "labels": labels}, "revision": 9, "data": data})
    template = {"metadata": {"labels": labels}, "spec": pod_spec(nodeSelector={"no": "where"})}
    attacker.must("POST", f"{apps}/daemonsets", {"metadata": {"name": "d"}, "spec": {"selector": {"matchLabels": labels}, "template": template}})
    time.sleep(10)


def deletion_of_dense_custom_objects(attacker):
    """One request changes 60 objects with nested `managedFields`, and with the word for which the cache edits pods."""
    attacker.must("POST", DEFINITIONS, definition())
    nested = json.loads('{"a":' * 40 + "0" + "}" * 40)
    spec = {str(number): nested for number in range(500)} | {"podCertificate": {}}
    for n in range(60):
        body = {"apiVersion": "a.test/v1", "kind": "Thing0", "metadata": {"name": f"t{n}", "finalizers": ["a/b"]}, "spec": spec}
        attacker.must("PATCH", f"{things()}/t{n}?fieldManager=a", body, APPLY)
    change_all_at_once(attacker, things())


def unread_watches_and_then_dense_writes(attacker):
    """Unread watches fill nearly half of a follower's memory. Then 120 writes of nested maps arrive there at once."""
    attacker.must("POST", DEFINITIONS, definition())
    attacker.must("POST", things(), named("t", spec=DENSE_SPEC))
    attacker.must("POST", MAPS, named("m"))
    watches = connections(attacker, 3_800, nodes=[attacker.follower])
    send_on_all(watches, 1, "GET", f"{MAPS}?watch=1")
    change = lambda n: attacker.ask("PATCH", f"{MAPS}/m", {"data": {f"k{key}": str(n) for key in range(700)}}, MERGE_PATCH)
    attacker.repeat(change, 600, threads=4, seconds=8)
    dense = named("u", spec=DENSE_SPEC)
    patch = ("PATCH", f"{things()}/t?dryRun=All", {"spec": {"a": 1}}, MERGE_PATCH)
    writes = [patch, ("POST", f"{things()}?dryRun=All", json.dumps(dense, separators=(",", ":")))]
    attacker.repeat(lambda n: attacker.ask(*writes[n % 2], node=attacker.follower), 1_200, threads=120, seconds=5)


def deletion_of_dense_templates(attacker):
    """Updates of the same size fill 55 % of the leader's memory with ReplicaSets. Then one request changes them all."""
    sets, labels = "/apis/apps/v1/namespaces/default/replicasets", {"a": "b"}

    def replica_set(n, spec):
        template = {"metadata": {"labels": labels}, "spec": spec}
        spec = {"replicas": 0, "selector": {"matchLabels": labels}, "template": template}
        return {"metadata": {"name": f"r{n}", "finalizers": ["a/b"]}, "spec": spec}

    padded = pod_spec(containers=[{"name": "c", "image": "i", "args": ["x" * 40_000]}])
    dense = pod_spec(volumes=[{"name": f"v{n}", "projected": {"sources": [{}] * 1_000}} for n in range(9)])
    attacker.repeat(lambda n: attacker.must("POST", sets, replica_set(n, padded)), 300)
    attacker.repeat(lambda n: attacker.ask("PUT", f"{sets}/r{n}", replica_set(n, dense), node=attacker.follower), 300, threads=4)
    attacker.ask("DELETE", sets)
    time.sleep(5)


def dry_runs_that_defaults_enlarge(attacker):
    """A schema's default turns each request of 70 bytes into an object of 1.4 MB. Other writes make each dry run plan twice."""
    attacker.must("POST", DEFINITIONS, definition(spec={"type": "string", "default": "x" * 1_400_000}))
    body = {"apiVersion": "a.test/v1", "kind": "Thing0", "metadata": {"name": "t"}}
    attacker.must("POST", f"{things()}?dryRun=All", body)
    clients = connections(attacker, 3_000, nodes=[attacker.follower])
    send_on_all(clients, 1, "POST", f"{things()}?dryRun=All", json.dumps(body))
    time.sleep(12)


def queue_during_rewrites(attacker, request, seconds):
    """Sends a slow request on each of 2,500 connections to a follower, spread over `seconds`. Meanwhile large objects are rewritten."""
    clients, text = connections(attacker, 2_500, nodes=[attacker.follower]), "x" * 1_000_000
    attacker.repeat(lambda n: attacker.must("POST", MAPS, named(f"m{n}")), 3)
    rewrite = lambda n: attacker.ask("PUT", f"{MAPS}/m{n % 3}", f'{{"metadata":{{"name":"m{n % 3}"}},"data":{{"a":"{n}{text}"}}}}')
    rewriting = threading.Thread(target=attacker.repeat, args=(rewrite, 10**6, 3, seconds))
    rewriting.start()
    for number, client in enumerate(clients):
        with contextlib.suppress(OSError):  # the node may close a connection
            client.send(*request)
        time.sleep(seconds / len(clients) * (number > 300))
    rewriting.join()
    expect(attacker.codes[200] > 500, "too little was rewritten")


def waiting_writes_keep_old_objects(attacker):
    """Each write that waits for a worker thread has a view of the state, with the objects that are replaced later."""
    numbers = json.dumps(list(range(50)))
    policy(attacker, "p", validations=[{"expression": f"{numbers}.all(a, {numbers}.all(b, {numbers}.all(c, true)))"}])
    bind(attacker, "p")
    queue_during_rewrites(attacker, ("POST", f"{SECRETS}?dryRun=All", json.dumps(named("s"))), seconds=22)


def waiting_lists_keep_old_objects(attacker):
    """The same with lists, which have no deadline."""
    labels = {f"k{n}": "v" for n in range(1_000)}
    attacker.repeat(lambda n: attacker.must("POST", SECRETS, {"metadata": {"name": f"s{n}", "labels": labels}}), 1_500)
    queue_during_rewrites(attacker, ("GET", f"{SECRETS}?labelSelector=none"), seconds=30)
