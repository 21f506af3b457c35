"""Attacks on the tasks that read the replicated state on every member: Ingresses, volumes and Nodes."""

import json
import subprocess
import time

from attacker import MERGE_PATCH, PODS, pod_spec

NODES = "/api/v1/nodes"
INGRESSES = "/apis/networking.k8s.io/v1/namespaces/default/ingresses"
CLAIMS = "/api/v1/namespaces/default/persistentvolumeclaims"
CLASSES = "/apis/networking.k8s.io/v1/ingressclasses"
SECRETS = "/api/v1/namespaces/default/secrets"
NGINX = "nginx.ingress.kubernetes.io/"
BACKEND = {"service": {"name": "web", "port": {"number": 80}}}
# An object with these annotations is slow to decode.
MANY_ANNOTATIONS = {f"{number:x}": "" for number in range(45_000)}


def create_many(attacker, path, body, count, seconds):
    """Creates copies of `body`, with a number in place of NUMBER."""
    text = json.dumps(body, separators=(",", ":"))
    attacker.repeat(lambda n: attacker.ask("POST", path, text.replace("NUMBER", str(n))), count, threads=3, seconds=seconds)


def claim(name, annotations):
    spec = {"storageClassName": "missing", "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1"}}}
    return {"metadata": {"name": name, "annotations": annotations}, "spec": spec}


def assigned_to(node):
    return {"volume.kubernetes.io/selected-node": f"n{node}", "volume.kubernetes.io/storage-provisioner": "rancher.io/local-path"}


def large_nodes_and_busy_ingress_ports(attacker):
    """60 Nodes have many annotations. Then an Ingress appears, and two nodes look for the node that has the ports."""
    create_many(attacker, NODES, {"metadata": {"name": "aNUMBER", "annotations": MANY_ANNOTATIONS}}, 60, 8)
    attacker.ask("POST", INGRESSES, {"metadata": {"name": "i"}, "spec": {"defaultBackend": BACKEND}})
    time.sleep(6)


def large_claims_read_again(attacker):
    """100 claims with many annotations mention a node. One more claim fails there, so the node reads all claims again."""
    create_many(attacker, CLAIMS, claim("cNUMBER", MANY_ANNOTATIONS | {"node": f"n{attacker.leader}"}), 100, 9)
    attacker.ask("POST", CLAIMS, claim("fails", assigned_to(attacker.leader)))
    time.sleep(8)


def large_claims_that_wait_for_data(attacker):
    """80 claims with many annotations ask one node to download data that does not exist."""
    annotations = MANY_ANNOTATIONS | assigned_to(attacker.leader) | {"kagero.dev/restore": "1"}
    create_many(attacker, CLAIMS, claim("cNUMBER", annotations), 80, 9)
    time.sleep(6)


def long_lists_of_ingresses_served_at_once(attacker):
    """150 Ingresses of another controller list 120,000 headers each. Then their class is deleted, so Kagero serves them."""
    attacker.must("POST", CLASSES, {"metadata": {"name": "other"}, "spec": {"controller": "example.com/other"}})
    annotations = {NGINX + "auth-url": "http://example.com/", NGINX + "auth-response-headers": "a," * 120_000}
    body = {"metadata": {"name": "iNUMBER", "annotations": annotations}, "spec": {"ingressClassName": "other", "defaultBackend": BACKEND}}
    create_many(attacker, INGRESSES, body, 150, 8)
    attacker.must("DELETE", f"{CLASSES}/other")
    time.sleep(10)


def many_tls_hosts_served_at_once(attacker):
    """Ingresses of another controller have millions of hosts with one certificate. Then their class is deleted, so Kagero serves them."""
    key, certificate = attacker.cluster.folder / "web.key", attacker.cluster.folder / "web.crt"
    subprocess.run(["openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", "/CN=web", "-keyout", key, "-out", certificate], check=True, capture_output=True)
    attacker.must("POST", SECRETS, {"metadata": {"name": "tls"}, "stringData": {"tls.crt": certificate.read_text(), "tls.key": key.read_text()}})
    attacker.must("POST", CLASSES, {"metadata": {"name": "other"}, "spec": {"controller": "example.com/other"}})
    tls = [{"secretName": "tls", "hosts": [f"NUMBER{letter}{number}" for number in range(1_024)]} for letter in "xy"]
    create_many(attacker, INGRESSES, {"metadata": {"name": "iNUMBER"}, "spec": {"ingressClassName": "other", "defaultBackend": BACKEND, "tls": tls}}, 3_000, 11)
    attacker.must("DELETE", f"{CLASSES}/other")
    attacker.repeat(lambda n: (attacker.ask("DELETE", f"{INGRESSES}/i{n}"), time.sleep(1)), 10, threads=1)


def many_nodes_that_change(attacker):
    """Thousands of Nodes without a process have long names, and the address of the real nodes."""
    addresses = attacker.must("GET", f"{NODES}/n{attacker.leader}")["status"]["addresses"]
    body = json.dumps({"metadata": {"generateName": "a" * 58}, "status": {"addresses": addresses}})
    attacker.repeat(lambda _: attacker.ask("POST", NODES, body), 60_000, threads=48, seconds=18)


def large_policies_while_rules_are_computed(attacker):
    """The nodes compute NetworkPolicy rules for many seconds. Meanwhile, policies appear that are large when decoded."""
    policies = lambda n: f"/apis/networking.k8s.io/v1/namespaces/s{n}/networkpolicies"
    attacker.repeat(lambda n: attacker.must("POST", "/api/v1/namespaces", {"metadata": {"name": f"s{n}"}}), 200)
    attacker.must("POST", NODES, {"metadata": {"name": "twin"}})

    def create_pod(n):
        pods, address = PODS.replace("default", f"s{n % 40}"), f"10.200.{n // 250}.{n % 250 + 1}"
        attacker.must("POST", pods, {"metadata": {"name": f"p{n}"}, "spec": pod_spec(nodeName="twin")})
        attacker.must("PATCH", f"{pods}/p{n}/status", {"status": {"podIP": address, "podIPs": [{"ip": address}]}}, MERGE_PATCH)

    attacker.repeat(create_pod, 800, seconds=3)
    spec = {"podSelector": {}, "ingress": [{"from": [{"namespaceSelector": {}}] * 1_000}]}
    attacker.repeat(lambda n: attacker.must("POST", policies(n), {"metadata": {"name": "slow"}, "spec": spec}), 40)
    addresses = attacker.must("GET", f"{NODES}/n{attacker.leader}")["status"]["addresses"]
    attacker.must("PATCH", f"{NODES}/twin/status", {"status": {"addresses": addresses}}, MERGE_PATCH)
    spec = {"podSelector": {}, "ingress": [{"from": [{"podSelector": {}}] * 1_000}] * 24}
    body = json.dumps({"metadata": {"generateName": "p"}, "spec": spec}, separators=(",", ":"))
    attacker.repeat(lambda n: attacker.ask("POST", policies(40 + n // 2), body), 280, threads=4, seconds=16)
    attacker.ask("DELETE", f"{NODES}/twin")
    time.sleep(8)
