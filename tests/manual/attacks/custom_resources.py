"""Attacks with CustomResourceDefinitions, custom resources and APIServices."""

import http.server
import json
import ssl
import subprocess
import tempfile
import threading
import time

from attacker import MERGE_PATCH
from requests import APPLY

DEFINITIONS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
API_SERVICES = "/apis/apiregistration.k8s.io/v1/apiservices"
AGGREGATED = "Accept: application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList\r\n"
TABLE = "Accept: application/json;as=Table;v=v1;g=meta.k8s.io\r\n"
ANYTHING = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}


def definition(number=0, spec=ANYTHING, versions=1, names={}, **fields):
    """A definition whose objects have this schema for `spec`. Each version gets `fields`."""
    schema = {"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}}
    versions = [{"name": f"v{n + 1}", "served": True, "storage": n == 0, "schema": schema} | fields for n in range(versions)]
    names = {"plural": f"things{number}", "kind": f"Thing{number}"} | names
    return {"metadata": {"name": f"things{number}.a.test"}, "spec": {"group": "a.test", "scope": "Cluster", "names": names, "versions": versions}}


def things(number=0):
    return f"/apis/a.test/v1/things{number}"


def thing(spec, name="t"):
    return {"metadata": {"name": name}, "spec": spec}


def api_service(number, **metadata):
    spec = {"group": f"g{number}.test", "version": "v1", "groupPriorityMinimum": 1, "versionPriority": 1, "insecureSkipTLSVerify": True}
    service = {"namespace": "default", "name": "server", "port": 8443}
    return {"metadata": {"name": f"v1.g{number}.test"} | metadata, "spec": spec | {"service": service}}


def local_service(attacker, port):
    service = {"type": "ExternalName", "externalName": "localhost", "ports": [{"port": port}]}
    attacker.must("POST", "/api/v1/namespaces/default/services", {"metadata": {"name": "server"}, "spec": service})


def deep_scale_path(attacker):
    """Scales objects whose `specReplicasPath` has many steps. Each step nests the object one level deeper."""
    for number, steps in enumerate([30, 500_000]):
        scale = {"specReplicasPath": ".spec" + ".a" * steps, "statusReplicasPath": ".status.a"}
        attacker.ask("POST", DEFINITIONS, definition(number, subresources={"scale": scale}))
        attacker.ask("POST", things(number), thing({}))
        attacker.ask("PATCH", things(number) + "/t/scale", {"spec": {"replicas": 1}}, MERGE_PATCH)


def groups_in_patterns(attacker):
    """Matches patterns with thousands of groups. The matcher keeps the position of each group for each of its states."""
    patterns = [{"pattern": "()" * 2_000 + "a" * n} for n in range(4)]
    attacker.must("POST", DEFINITIONS, definition(spec={"type": "string", "allOf": patterns}))
    attacker.must("POST", things(), thing("aaaa"))


def defaults_on_read(attacker):
    """Stores small objects, then gives their schema large defaults, then lists and watches them."""
    attacker.must("POST", DEFINITIONS, definition(spec={"type": "array", "items": {"type": "object"}}))
    attacker.repeat(lambda n: attacker.must("POST", things(), thing([{}] * 20, f"t{n}")), 100)
    item = {"type": "object", "properties": {f"{n:x>1000}": {"type": "integer", "default": 0} for n in range(500)}}
    attacker.must("PATCH", DEFINITIONS + "/things0.a.test", definition(spec={"type": "array", "items": item}), MERGE_PATCH)
    for query in ["?labelSelector=a", "", "?watch=true&timeoutSeconds=1&labelSelector=a"]:
        attacker.ask("GET", things() + query)


def wide_rows(attacker):
    """Asks for a table whose 64 columns each show the whole of a large object."""
    columns = [{"name": f"c{n}", "type": "string", "jsonPath": ".spec"} for n in range(64)]
    attacker.must("POST", DEFINITIONS, definition(additionalPrinterColumns=columns))
    attacker.must("POST", things(), thing({"a": '"' * 700_000}))
    attacker.repeat(lambda _: attacker.ask("GET", things() + "/t", headers=TABLE), 4)


def long_column_paths(attacker):
    """Stores definitions with the longest paths in their columns, and asks for discovery."""
    columns = [{"name": f"c{n}", "type": "string", "jsonPath": ".a" * 512} for n in range(64)]
    for number in range(16):
        attacker.ask("POST", DEFINITIONS, definition(number, versions=20, additionalPrinterColumns=columns))
    attacker.must("GET", "/apis")


def schemas_in_memory(attacker):
    """Uses many definitions whose schemas take a hundred times more memory than their JSON."""
    spec = ANYTHING | {"enum": [[{"": 0}] * 1_000] * 24}
    for number in range(70):
        attacker.must("POST", DEFINITIONS, definition(number, spec))
        attacker.must("GET", things(number))


def openapi_of_many_versions(attacker):
    """Asks for discovery and OpenAPI of definitions that have the most versions."""
    subresources = {"status": {}, "scale": {"specReplicasPath": ".spec.a", "statusReplicasPath": ".status.a"}}
    attacker.repeat(lambda n: attacker.ask("POST", DEFINITIONS, definition(n, versions=64, subresources=subresources)), 160, threads=1)
    attacker.must("GET", "/apis", headers=AGGREGATED)
    for path in ["/openapi/v3/apis/a.test/v1", "/openapi/v2"]:
        attacker.ask("GET", path)


def endless_validation(attacker):
    """Sends objects that fail a thousand rules for each of thousands of items. Then lists something large."""
    rules = {"type": "integer", "x-kubernetes-validations": [{"rule": "false"}] * 1_000}
    values = {"type": "integer", "enum": ["x" * 1_000_000]}
    for number, item in enumerate([rules, values]):
        attacker.must("POST", DEFINITIONS, definition(number, {"type": "array", "items": item}))
    for number in range(2):
        threading.Thread(target=attacker.ask, args=("POST", things(number), thing([0] * 45_000)), daemon=True).start()
    time.sleep(1)
    listing = threading.Thread(target=attacker.ask, args=("GET", DEFINITIONS + "?labelSelector=a"), daemon=True)
    listing.start()
    listing.join(8)
    assert not listing.is_alive(), "no worker thread was free for 8 s"


def large_api_services(attacker):
    """Stores large APIServices, and asks for discovery."""
    annotations = {f"a{n}": "" for n in range(25_000)}
    attacker.repeat(lambda n: attacker.ask("POST", API_SERVICES, api_service(n, annotations=annotations)), 150, threads=2, seconds=10)
    attacker.repeat(lambda _: attacker.must("GET", "/apis"), 8)


def repeated_resources_of_a_server(attacker):
    """An extension server lists one resource and one subresource hundreds of times."""
    entries = [{"name": name, "singularName": "", "namespaced": True, "kind": "", "verbs": []} for name in ["a", "a/b"]]
    list_in_discovery(attacker, entries * 256, servers=2)


def tiny_resources_of_many_servers(attacker):
    """64 extension servers each list 4,000 resources that have only a name."""
    list_in_discovery(attacker, [{"name": f"{n:03x}"} for n in range(4_000)], servers=64)


def most_resources_of_many_servers(attacker):
    """64 extension servers each list as many resources and verbs as one server may."""
    list_in_discovery(attacker, [{"name": f"{n:03x}", "verbs": [""] * 32} for n in range(512)], servers=64)


def list_in_discovery(attacker, entries, servers):
    body = json.dumps({"groupVersion": "v1", "resources": entries}, separators=(",", ":")).encode()

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))

    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    with tempfile.TemporaryDirectory() as folder:
        command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=a -keyout key -out certificate"
        subprocess.run(command.split(), cwd=folder, check=True, capture_output=True)
        tls.load_cert_chain(f"{folder}/certificate", f"{folder}/key")
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 8443), Handler)
    server.socket = tls.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    local_service(attacker, 8443)
    for number in range(servers):
        attacker.must("POST", API_SERVICES, api_service(number))
        attacker.ask("GET", "/apis", headers=AGGREGATED)
    attacker.must("GET", "/apis/g0.test/v1")
    attacker.repeat(lambda _: attacker.ask("GET", "/apis", headers=AGGREGATED), 2_000, threads=200, seconds=5)


def watches_of_old_schemas(attacker):
    """Opens a watch after each change of a definition. Each watch keeps its large schema until it ends."""
    attacker.must("POST", DEFINITIONS, definition(spec=ANYTHING | {"enum": [[{"": 0}] * 1_000] * 24}))
    for number in range(70):
        attacker.must("PATCH", DEFINITIONS + "/things0.a.test", {"metadata": {"labels": {"a": f"{number}"}}}, MERGE_PATCH)
        threading.Thread(target=attacker.ask, args=("GET", things() + "?watch=true"), daemon=True).start()
        time.sleep(0.05)
    attacker.must("POST", DEFINITIONS, definition(1))
    time.sleep(2)
    attacker.must("GET", things(1))


def custom_kind_named_service(attacker):
    """Creates a custom object of the kind `Service`. It must not get an address or node ports."""
    attacker.must("POST", DEFINITIONS, definition(names={"kind": "Service"}))
    spec = {"type": "NodePort", "ports": [{"port": 80}]}
    stored = attacker.must("POST", things(), thing(spec))["spec"]
    assert stored == spec, stored


def deleted_definition(attacker):
    """Deletes a definition with many objects, whose schema has gained large defaults."""
    attacker.must("POST", DEFINITIONS, definition(spec={"type": "array", "items": {"type": "object"}}))
    attacker.repeat(lambda n: attacker.must("POST", things(), thing([{}] * 20, f"t{n}")), 3_000, seconds=8)
    item = {"type": "object", "properties": {f"{n:x>50}": {"type": "integer", "default": 0} for n in range(1_000)}}
    attacker.must("PATCH", DEFINITIONS + "/things0.a.test", definition(spec={"type": "array", "items": item}), MERGE_PATCH)
    attacker.must("DELETE", DEFINITIONS + "/things0.a.test")
    time.sleep(8)


def long_names_of_list_keys(attacker):
    """Server-side apply copies the names and defaults of a list's keys for each item. The shorter names are at the limit."""
    for number, length in enumerate([13, 990]):
        fields = {"k": {"type": "integer"}} | {f"{n:0{length}}": {"type": "integer", "default": 0} for n in range(15)}
        items = {"type": "object", "properties": fields, "required": ["k"]}
        schema = {"type": "array", "items": items, "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": list(fields)}
        (attacker.ask if number else attacker.must)("POST", DEFINITIONS, definition(number, schema))
        body = thing([{"k": n} for n in range(24_000)]) | {"apiVersion": "a.test/v1", "kind": f"Thing{number}"}
        attacker.repeat(lambda _: attacker.ask("PATCH", f"{things(number)}/t?fieldManager=m", body, APPLY), 4, threads=4)
