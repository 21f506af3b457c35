"""Attacks with Services and NetworkPolicies on nodes that write their rules to the kernel."""

import time

from attacker import MERGE_PATCH, PODS, pod_spec
from cluster import expect, run, until
from images import create_pod, serve_image
from network import SERVICES, SLICES, address, endpoint_slice, ports

# Nodes with the runtime `process` write no rules.
RUNTIME = "kagero"


def start_network(attacker):
    """A node sets up its network for its first pod."""
    create_pod(attacker, "p", [serve_image('"config":{}')])
    until("the pod runs", lambda: attacker.must("GET", f"{PODS}/p")["status"]["phase"] == "Running")


def all_endpoints_of_many_ports_change_at_once(attacker):
    """Each of 100,000 ports has 20 endpoints, and so 128 elements in the kernel's map."""
    start_network(attacker)
    attacker.repeat(lambda number: attacker.must("POST", SLICES, endpoint_slice(f"s{number}", f"s{number}", 100, range(20))), 1_000)
    spec = {"ports": ports(100), "sessionAffinity": "ClientIP"}
    attacker.repeat(lambda number: attacker.ask("POST", SERVICES, {"metadata": {"name": f"s{number}"}, "spec": spec}), 1_000)
    for first in (100, 200, 300):
        time.sleep(4)
        change = {"endpoints": [{"addresses": [address(number)]} for number in range(first, first + 20)]}
        attacker.repeat(lambda number: attacker.ask("PATCH", f"{SLICES}/s{number}", change, MERGE_PATCH), 1_000, threads=64)
    expect("stick-128" in run("nft", "list", "map", "ip", "kagero_services", "services"), "no node wrote the rules")
    attacker.must("DELETE", SLICES)
    time.sleep(6)


def retries_of_large_services_that_do_not_fit(attacker):
    """Each deletion frees a little memory, so the nodes keep computing the routes of the Services that wait for it."""
    start_network(attacker)

    def create(name, port_count, endpoint_count):
        attacker.must("POST", SLICES, endpoint_slice(name, name, port_count, range(endpoint_count)))
        attacker.must("POST", SERVICES, {"metadata": {"name": name}, "spec": {"ports": ports(port_count), "sessionAffinity": "ClientIP"}})

    attacker.repeat(lambda number: create(f"small{number}", 1, 1), 100)
    attacker.repeat(lambda number: create(f"large{number}", 100, 600), 100)
    until("the routes' memory is short", lambda: "TooManyEndpoints" in str(attacker.must("GET", "/api/v1/events")))
    for number in range(100):
        attacker.must("DELETE", f"{SERVICES}/small{number}")
        time.sleep(0.4)


def policies_that_each_select_thousands_of_pods(attacker):
    """Each of 900 selectors leaves out another pod, so each has its own set of 4,000 addresses."""
    start_network(attacker)

    def create(number):
        attacker.must("POST", PODS, {"metadata": {"name": f"p{number}", "labels": {"n": str(number)}}, "spec": pod_spec(schedulerName="none")})
        status = {"podIP": address(number), "podIPs": [{"ip": address(number)}]}
        attacker.must("PATCH", f"{PODS}/p{number}/status", {"status": status}, MERGE_PATCH)

    attacker.repeat(create, 4_000)
    peers = [{"podSelector": {"matchExpressions": [{"key": "n", "operator": "NotIn", "values": [str(number)]}]}} for number in range(900)]
    spec = {"podSelector": {}, "ingress": [{"from": [peer], "ports": [{"port": number + 1}]} for number, peer in enumerate(peers)]}
    attacker.must("POST", "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies", {"metadata": {"name": "p"}, "spec": spec})
    for number in range(3):
        time.sleep(8)
        create(4_000 + number)
