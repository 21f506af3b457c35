"""Attacks with Services, their endpoints and address ranges, Ingresses, and the addresses of Nodes."""

import base64
import time

from attacker import MERGE_PATCH, PODS, pod_spec
from custom_resources import TABLE

SERVICES = "/api/v1/namespaces/default/services"
SLICES = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices"
INGRESSES = "/apis/networking.k8s.io/v1/namespaces/default/ingresses"
NODES = "/api/v1/nodes"


def address(number):
    return f"11.{number >> 16 & 255}.{number >> 8 & 255}.{number & 255}"


def ports(count):
    return [{"name": f"p{number:04}", "port": number + 1} for number in range(count)]


def endpoint_slice(name, service, port_count, numbers):
    return {"metadata": {"name": name, "labels": {"kubernetes.io/service-name": service}}, "addressType": "IPv4",
            "ports": ports(port_count), "endpoints": [{"addresses": [address(number)]} for number in numbers]}


def backend(port=1):
    return {"service": {"name": "web", "port": {"number": port}}}


def ingress(name, spec, annotations=None):
    annotations = {f"nginx.ingress.kubernetes.io/{key}": value for key, value in (annotations or {}).items()}
    return {"metadata": {"name": name, "annotations": annotations}, "spec": spec}


def long_annotations_on_many_paths(attacker):
    """Ingresses with 1,000 paths each, and a long annotation that applies to each path."""
    paths = [{"path": f"/{number}", "pathType": "Exact", "backend": backend()} for number in range(1000)]
    values = {"allowlist-source-range": ",".join(["::1"] * 6_000), "upstream-vhost": "a" * 250_000, "rewrite-target": "/" * 250_000}
    for number, (key, value) in enumerate(list(values.items()) * 2):
        attacker.must("POST", INGRESSES, ingress(f"i{number}", {"rules": [{"http": {"paths": paths}}]}, {key: value}))
    longest = {"upstream-vhost": "a" * 1_024, "rewrite-target": "/" * 1_024}
    attacker.must("POST", INGRESSES, ingress("longest", {"rules": [{"http": {"paths": paths}}]}, longest))
    time.sleep(3)


def large_patterns_on_many_hosts(attacker):
    """Ingresses with 1,000 hosts each. Each host has short regular expressions that are large when they are compiled."""
    paths = [{"path": f"/{number}a{{900}}", "pathType": "ImplementationSpecific", "backend": backend()} for number in range(4)]
    for name in "abcde":
        rules = [{"host": f"{name}{number}.example", "http": {"paths": paths}} for number in range(1000)]
        attacker.must("POST", INGRESSES, ingress(name, {"rules": rules}, {"use-regex": "true"}))
    time.sleep(10)


def one_password_file_for_many_ingresses(attacker):
    """100 Ingresses with different realms name one Secret, which is then created with 20,000 users."""
    for number in range(100):
        attacker.must("POST", INGRESSES, ingress(f"i{number}", {"defaultBackend": backend()}, {"auth-secret": "users", "auth-realm": str(number)}))
    users = "".join(f"{number}:{{SHA}}{'A' * 27}=\n" for number in range(20_000))
    attacker.must("POST", "/api/v1/namespaces/default/secrets", {"metadata": {"name": "users"}, "data": {"auth": base64.b64encode(users.encode()).decode()}})
    time.sleep(3)


def ingress_to_many_ports_with_many_endpoints(attacker):
    """One Ingress leads to each of 100 ports of a Service with 100,000 endpoints."""
    attacker.repeat(lambda n: attacker.must("POST", SLICES, endpoint_slice(f"s{n}", "web", 100, range(n * 1000, n * 1000 + 1000))), 100, threads=2)
    attacker.must("POST", SERVICES, {"metadata": {"name": "web"}, "spec": {"ports": ports(100)}})
    paths = [{"path": f"/{number}", "pathType": "Exact", "backend": backend(number + 1)} for number in range(100)]
    attacker.must("POST", INGRESSES, ingress("i", {"rules": [{"http": {"paths": paths}}]}))
    time.sleep(5)


def many_tls_secrets(attacker):
    """500 Ingresses name 1,000 Secrets each."""
    tls = lambda n: [{"secretName": f"{n}-{number}"} for number in range(1000)]
    attacker.repeat(lambda n: attacker.must("POST", INGRESSES, ingress(f"i{n}", {"defaultBackend": backend(), "tls": tls(n)})), 500, threads=4, seconds=12)
    time.sleep(2)


def many_slices_of_many_ports(attacker):
    """A Service with 1,024 ports gets 3,000 EndpointSlices with 100 ports each."""
    attacker.repeat(lambda n: attacker.must("POST", SLICES, endpoint_slice(f"s{n}", "web", 100, [n])), 3000, seconds=12)
    attacker.must("POST", SERVICES, {"metadata": {"name": "web"}, "spec": {"ports": ports(1024)}})
    time.sleep(3)


def slices_with_the_most_ports(attacker):
    """A Service with 1,024 ports gets 300 EndpointSlices that have all these ports."""
    attacker.repeat(lambda n: attacker.must("POST", SLICES, endpoint_slice(f"s{n}", "web", 1024, [n])), 300, threads=2, seconds=12)
    attacker.must("POST", SERVICES, {"metadata": {"name": "web"}, "spec": {"ports": ports(1024)}})
    time.sleep(3)


def many_services_with_many_backends(attacker):
    """Small Services whose 1,000 external addresses each lead to 199 endpoints."""
    def create(n):
        attacker.must("POST", SLICES, endpoint_slice(f"s{n}", f"s{n}", 1, range(199)))
        external = [address(number) for number in range(n * 1000, n * 1000 + 1000)]
        attacker.must("POST", SERVICES, {"metadata": {"name": f"s{n}"}, "spec": {"ports": ports(1), "externalIPs": external}})
    attacker.repeat(create, 250, threads=2, seconds=12)
    time.sleep(5)


def node_addresses_in_many_ingresses(attacker):
    """The Nodes that serve 1,000 Ingresses get 32 addresses each, which is the limit, and then 1,000."""
    attacker.repeat(lambda n: attacker.must("POST", INGRESSES, ingress(f"i{n}", {"defaultBackend": backend()})), 1000, seconds=8)
    time.sleep(2)
    for count in 32, 1000:
        addresses = [{"type": "ExternalIP", "address": address(number)} for number in range(count)]
        for node in "123":
            attacker.ask("PATCH", f"{NODES}/n{node}/status", {"status": {"addresses": addresses}}, MERGE_PATCH)
        time.sleep(4)


def large_service_ranges(attacker):
    """Up to 300 ServiceCIDRs with 20,000 annotations each, and then some Services."""
    annotations = {f"a{number}": "" for number in range(20_000)}
    cidr = lambda n: {"metadata": {"name": f"c{n}", "annotations": annotations}, "spec": {"cidrs": ["10.50.0.0/24"]}}
    attacker.repeat(lambda n: attacker.ask("POST", "/apis/networking.k8s.io/v1/servicecidrs", cidr(n)), 300, threads=2, seconds=12)
    attacker.repeat(lambda n: attacker.must("POST", SERVICES, {"metadata": {"name": f"s{n}"}, "spec": {"ports": ports(1)}}), 4)


def mirror_with_labels(attacker, label_count):
    labels = {f"{'a' * 60}.{'b' * 60}.{'c' * 60}.{'d' * 60}/{number:063}": "v" * 63 for number in range(label_count)}
    subsets = [{"addresses": [{"ip": address(1)}], "ports": [{"port": number + 1}]} for number in range(1000)]
    for name in "abc":
        attacker.must("POST", SERVICES, {"metadata": {"name": name}, "spec": {"ports": ports(1)}})
    for name in "abc":
        attacker.must("POST", "/api/v1/namespaces/default/endpoints", {"metadata": {"name": name, "labels": labels}, "subsets": subsets})
    time.sleep(8)


def too_many_labels_for_many_slices(attacker):
    """Endpoints with 1,000 long labels and 1,000 subsets. Each subset needs its own EndpointSlice."""
    mirror_with_labels(attacker, 1000)


def labels_copied_to_many_slices(attacker):
    """The same with 64 labels, which is the most that EndpointSlices get."""
    mirror_with_labels(attacker, 64)


def named_ports_of_many_pods(attacker):
    """A Service with 1,024 ports selects 800 pods. One named port has another number in each pod."""
    def create(n):
        spec = pod_spec(schedulerName="none")
        spec["containers"][0]["ports"] = [{"name": "own", "containerPort": n + 1}]
        attacker.must("POST", PODS, {"metadata": {"name": f"p{n}", "labels": {"app": "web"}}, "spec": spec})
        attacker.must("PATCH", f"{PODS}/p{n}/status", {"status": {"podIP": address(n), "podIPs": [{"ip": address(n)}]}}, MERGE_PATCH)
    attacker.repeat(create, 800, seconds=10)
    service_ports = ports(1024)
    service_ports[0]["targetPort"] = "own"
    attacker.must("POST", SERVICES, {"metadata": {"name": "web"}, "spec": {"selector": {"app": "web"}, "ports": service_ports}})
    time.sleep(6)


def headless_service_with_many_ports_and_endpoints(attacker):
    """A headless Service has 200 EndpointSlices with 1,000 ports and 1,000 endpoints each. Then its annotation changes."""
    attacker.repeat(lambda n: attacker.must("POST", SLICES, endpoint_slice(f"s{n}", "web", 1000, range(n * 1000, n * 1000 + 1000))), 200, threads=2, seconds=10)
    attacker.must("POST", SERVICES, {"metadata": {"name": "web"}, "spec": {"clusterIP": "None"}})
    change = lambda n: attacker.ask("PATCH", f"{SERVICES}/web", {"metadata": {"annotations": {"a": str(n)}}}, MERGE_PATCH)
    attacker.repeat(change, 10_000, threads=1, seconds=6)


def small_services_with_many_bindings(attacker):
    """1,800 Services have 30 ports at 30 external addresses. Then one pod appears that all of them select."""
    def create(n):
        external = [address(number) for number in range(n * 30, n * 30 + 30)]
        attacker.must("POST", SERVICES, {"metadata": {"name": f"s{n}"}, "spec": {"selector": {"app": "web"}, "ports": ports(30), "externalIPs": external}})
    attacker.repeat(create, 1800, threads=4, seconds=10)
    attacker.must("POST", PODS, {"metadata": {"name": "p", "labels": {"app": "web"}}, "spec": pod_spec(schedulerName="none")})
    status = {"podIP": address(1), "podIPs": [{"ip": address(1)}], "conditions": [{"type": "Ready", "status": "True"}]}
    attacker.must("PATCH", f"{PODS}/p/status", {"status": status}, MERGE_PATCH)
    time.sleep(12)


def default_backend_for_many_hosts(attacker):
    """1,000 Ingresses have 1,000 hosts each, a default backend, and a long annotation that applies to each host."""
    def create(n):
        spec = {"defaultBackend": backend(), "rules": [{"host": f"{n}-{number}"} for number in range(1000)]}
        attacker.ask("POST", INGRESSES, ingress(f"i{n}", spec, {"upstream-vhost": "a" * 1_024}))
    attacker.repeat(create, 1000, threads=4, seconds=10)
    time.sleep(5)


def policy_for_many_pods_of_one_machine(attacker):
    """A Node without a process has the address of the real nodes, and 1,000 pods. One NetworkPolicy gives each pod 10,000 rules."""
    addresses = attacker.must("GET", f"{NODES}/n{attacker.leader}")["status"]["addresses"]
    attacker.must("POST", NODES, {"metadata": {"name": "twin"}})
    attacker.must("PATCH", f"{NODES}/twin/status", {"status": {"addresses": addresses}}, MERGE_PATCH)
    def create(n):
        # The Node is not ready, so a pod without the toleration is evicted within seconds.
        attacker.must("POST", PODS, {"metadata": {"name": f"p{n}"}, "spec": pod_spec(nodeName="twin", tolerations=[{"operator": "Exists"}])})
        attacker.must("PATCH", f"{PODS}/p{n}/status", {"status": {"podIP": address(n), "podIPs": [{"ip": address(n)}]}}, MERGE_PATCH)
    attacker.repeat(create, 1000, seconds=8)
    peers = [{"ipBlock": {"cidr": f"{address(number)}/32"}} for number in range(1000)]
    rules = lambda field: [{field: peers, "ports": [{"port": number + 1}]} for number in range(5)]
    spec = {"podSelector": {}, "policyTypes": ["Ingress", "Egress"], "ingress": rules("from"), "egress": rules("to")}
    attacker.must("POST", "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies", {"metadata": {"name": "p"}, "spec": spec})
    time.sleep(10)


def first_policy_for_pods_with_many_labels(attacker):
    """Up to 10,000 pods have 1,000 labels each. Nodes read the pods only when the first NetworkPolicy is created."""
    metadata = {"generateName": "p", "labels": {f"{number:x}": "v" for number in range(1000)}}
    attacker.repeat(lambda _: attacker.ask("POST", PODS, {"metadata": metadata, "spec": pod_spec(schedulerName="none")}), 10_000, seconds=25)
    attacker.ask("POST", "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies", {"metadata": {"name": "p"}, "spec": {"podSelector": {}}})
    time.sleep(5)


def table_of_many_addresses_and_ports(attacker):
    """`kubectl get endpoints` shows three of eight million pairs."""
    path = "/api/v1/namespaces/default/endpoints"
    subsets = [{"addresses": [{"ip": f"2001:1111:2222:3333:4444:5555:{s}:{n}"} for n in range(1_024)], "ports": ports(1_024 - s)} for s in range(8)]
    attacker.must("POST", path, {"metadata": {"name": "e"}, "subsets": subsets})
    attacker.repeat(lambda _: attacker.must("GET", path, headers=TABLE), 4, threads=4)
