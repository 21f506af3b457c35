"""Attacks with requests that take long to compute, so that the node's thread or all its worker threads are busy."""

import time

from admission import ADMISSION, bind, named, rule
from cluster import MAPS, Client, expect
from custom_resources import DEFINITIONS, definition, thing, things


def send_other_client_to_worker_threads(attacker):
    """A write needs a worker thread if a policy applies to it, even one that allows everything."""
    spec = {"matchConstraints": {"resourceRules": [rule("configmaps")]}, "validations": [{"expression": "true"}]}
    attacker.must("POST", f"{ADMISSION}/validatingadmissionpolicies", named("p", spec=spec))
    bind(attacker, "p")


def millions_of_missing_fields(attacker):
    send_other_client_to_worker_threads(attacker)
    item = {"type": "object", "required": [f"a{number}" for number in range(1_000)]}
    attacker.must("POST", DEFINITIONS, definition(spec={"type": "array", "items": item}))
    attacker.repeat(lambda _: attacker.ask("POST", things(), thing([{}] * 20_000)), 40, threads=4, seconds=5)
    expect(attacker.codes[422] > 0, "no validation ended with 422")


def slow_rules_of_many_definitions(attacker):
    """Each write uses all its CEL steps. Each definition has its own operation, and each tier of connections its own owner."""
    numbers = {"type": "array", "items": {"type": "integer"}, "default": [1] * 1_000}
    comparison = "[self.l.map(x, self.l)].all(m, self.l.map(x, m) == self.l.map(x, m))"
    spec = {"type": "object", "properties": {"l": numbers}, "x-kubernetes-validations": [{"rule": comparison}]}
    for number in range(100):
        attacker.must("POST", DEFINITIONS, definition(number, spec))
    content_types = ["application/json", "application/yaml"]
    write = lambda number: attacker.ask("POST", f"{things(number % 100)}?dryRun=All", thing({}), content_types[number % 2])
    attacker.repeat(write, 1_000, threads=40, seconds=4)
    expect(attacker.codes[422] > 0, "no validation ended with 422")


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
