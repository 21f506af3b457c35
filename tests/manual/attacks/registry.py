"""Attacks on the registry of `--registry-port`."""

import hashlib
import http.client
import json
import socket
import time

from cluster import expect

# The nodes share one loopback address, so each needs its own port.
FLAGS = "--registry-port 500{node}"
DENSE_MANIFEST = json.dumps({"a": [{"": 0}] * 590_000}, separators=(",", ":")).encode()
PATH = "/v2/a/manifests/sha256:" + hashlib.sha256(DENSE_MANIFEST).hexdigest()


def address(attacker):
    return "127.0.0.1", 5_000 + attacker.leader


def must(attacker, method, path, body=None):
    connection = http.client.HTTPConnection(*address(attacker), timeout=20)
    connection.request(method, path, body)
    response = connection.getresponse()
    attacker.codes[response.status] += 1
    expect(response.status < 300, f"{method} {path}: {response.read()[:200]}")


def dense_manifests(attacker):
    """Each request decoded all values of the manifest on Raft's thread."""
    must(attacker, "PUT", PATH, DENSE_MANIFEST)
    attacker.repeat(lambda _: must(attacker, "HEAD", PATH), 1_000, threads=32, seconds=8)


def stalled_clients(attacker):
    """Unread responses and unfinished manifests take nearly all connections. A pull must still work."""
    must(attacker, "PUT", PATH, DENSE_MANIFEST)
    connections = [socket.create_connection(address(attacker)) for _ in range(250)]
    for number, connection in enumerate(connections):
        method, length = ("GET", 0) if number % 10 else ("PUT", 1)
        connection.sendall(f"{method} {PATH} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {length}\r\n\r\n".encode())
    time.sleep(8)
    must(attacker, "GET", PATH)
