"""Attacks with requests that take long to compute, so that the node's thread or all its worker threads are busy."""

import time

from admission import ADMISSION, bind, named, rule
from cluster import Client, expect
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


def openapi_of_large_definitions(attacker):
    """Not fixed: each document is built in one job of several seconds."""
    group = {"type": "object", "properties": {f"f{number}": {"type": "string"} for number in range(20)}}
    spec = {"type": "object", "properties": {f"g{number}": group for number in range(1_000)}}
    attacker.repeat(lambda number: attacker.must("POST", DEFINITIONS, definition(number, spec)), 80, threads=4, seconds=25)
    send_other_client_to_worker_threads(attacker)
    paths = ["/openapi/v2", "/openapi/v3/apis/a.test/v1"]
    attacker.repeat(lambda number: attacker.ask("GET", paths[number]), 2, threads=2)


def scrapes_from_thousands_of_addresses(attacker):
    """Each address has its own turn on the node's thread."""
    clients = []
    for number in range(2_500):
        clients.append(Client(attacker.leader, attacker.cluster.tls, source=f"127.0.{1 + number // 250}.{1 + number % 250}"))
        clients[-1].ask("GET", "/version")
    for client in clients:
        client.socket.sendall(b"GET /metrics HTTP/1.1\r\nHost: a\r\n\r\n" * 50)
    time.sleep(7)
    expect(all(client.head()[0] == 200 for client in clients[::250]), "a scrape was refused")
