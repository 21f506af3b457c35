"""Attacks by the servers that a node's flags name: an ACME server, and a login service (OpenID Connect)."""

import base64
import http.server
import json
import os
import tempfile
from pathlib import Path

from admission import make_certificate, serve_https
from cluster import expect, stranger, until
from network import INGRESSES, backend, ingress

PORT = 9_443
URL = f"https://127.0.0.1:{PORT}"
FLAGS = f"--acme-email a@example.com --acme-server {URL} --oidc-issuer-url {URL} --oidc-client-id c"
# The nodes must trust the server from their start.
FOLDER = tempfile.TemporaryDirectory()
CERTIFICATE, KEY = make_certificate(Path(FOLDER.name))
os.environ["SSL_CERT_FILE"] = str(CERTIFICATE)


def serve(attacker, response, repeated=b""):
    """Answers every request with `response`, and then sends `repeated` without end."""

    class Handler(http.server.BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_GET(self):
            self.rfile.read(int(self.headers.get("Content-Length", 0)))
            attacker.codes[self.path] += 1
            self.wfile.write(b"HTTP/1.1 200 OK\r\nReplay-Nonce: a\r\n\r\n" if self.command == "HEAD" else response)
            while repeated:
                self.wfile.write(repeated * 10_000)

        do_HEAD = do_POST = do_GET

    serve_https(Handler, CERTIFICATE, KEY, PORT)


def json_response(value, headers=""):
    text = json.dumps(value)
    return f"HTTP/1.1 200 OK\r\n{headers}Content-Length: {len(text)}\r\n\r\n{text}".encode()


def fail_an_order(attacker, reason):
    attacker.must("POST", INGRESSES, ingress("i", {"defaultBackend": backend(), "tls": [{"hosts": ["a.example.com"], "secretName": "t"}]}))
    until(f"an Event says {reason}", lambda: reason in json.dumps(attacker.must("GET", "/api/v1/events")))


def longest_retry_after(attacker):
    """The ACME library added the seconds to the clock, and panicked."""
    value = dict.fromkeys(["newNonce", "newAccount", "newOrder", "finalize"], URL) | {"status": "pending", "authorizations": []}
    serve(attacker, json_response(value, f"Replay-Nonce: a\r\nLocation: {URL}/order\r\nRetry-After: {2**64 - 1}\r\n"))
    fail_an_order(attacker, "timed out")


def endless_acme_directory(attacker):
    serve(attacker, b"HTTP/1.1 200 OK\r\n\r\n", b" " * 20)
    fail_an_order(attacker, "bytes for one order")


def encode(data):
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def send_forged_tokens(attacker):
    token = ".".join(map(encode, [b'{"alg":"RS256"}', json.dumps({"iss": URL}).encode(), b"\1" * 1_024]))
    attacker.tls = stranger()
    attacker.repeat(lambda _: attacker.ask("GET", "/api", headers=f"Authorization: Bearer {token}\r\n"), 100_000, threads=200, seconds=6)
    expect(attacker.codes["/.well-known/openid-configuration"], "the node did not ask the login service")


def log_in_with_keys(attacker, count):
    key = {"kty": "RSA", "e": "AQAB", "n": encode(b"\xff" * 1_024)}
    serve(attacker, json_response({"issuer": URL, "jwks_uri": URL, "keys": [key] * count}))
    send_forged_tokens(attacker)


def too_many_login_keys(attacker):
    """A token without a key id was checked with each key."""
    log_in_with_keys(attacker, 700)


def most_login_keys(attacker):
    log_in_with_keys(attacker, 8)


def early_hints_of_the_login_service(attacker):
    serve(attacker, b"", b"HTTP/1.1 103 X\r\n\r\n")
    send_forged_tokens(attacker)
