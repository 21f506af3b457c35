"""Odd registries. A behaviour is a function that answers a request."""

import json
import ssl
import sys
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from email.utils import formatdate
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import unquote

from images import Image, digest

LOGIN = "bWU6c2VjcmV0"  # me:secret


@dataclass
class Answer:
    status: int
    headers: dict[str, str] = field(default_factory=dict)
    body: bytes = b""
    breaks_after: int | None = None


class Request(BaseHTTPRequestHandler):
    server: Registry

    def do_GET(self) -> None:
        self.form = unquote(self.path + self.rfile.read(int(self.headers.get("Content-Length", 0))).decode())
        self.authorization = self.headers.get("Authorization", "")
        self.is_other_host = self.headers["Host"].startswith("other.")
        answer = self.server.behaviour(self)
        self.send_response(answer.status)
        for name, value in {"Content-Length": str(len(answer.body)), **answer.headers}.items():
            self.send_header(name, value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(answer.body[: answer.breaks_after])

    do_HEAD = do_POST = do_GET

    def log_message(self, *_: Any) -> None:
        """The client's message says more."""


Behaviour = Callable[[Request], Answer]


class Registry(ThreadingHTTPServer):
    """Serves one pull, as registry.test and as other.test."""

    def __init__(self, image: Image, behaviour: Behaviour, certificate: str) -> None:
        super().__init__(("127.0.0.1", 0), Request)
        self.image, self.behaviour = image, behaviour
        self.first_fault: float | None = None
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(f"{certificate}.crt", f"{certificate}.key")
        self.socket = context.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)
        threading.Thread(target=self.serve_forever, args=[0.02], daemon=True).start()

    def handle_error(self, *arguments: Any) -> None:
        if not isinstance(sys.exception(), OSError):  # A client may hang up at any time.
            super().handle_error(*arguments)


def plain(request: Request, has_ranges: bool = True) -> Answer:
    kind, body = request.server.image[request.path.rsplit("/", 1)[1]]
    headers = {"Content-Type": kind, "Docker-Content-Digest": digest(body)}
    start = int(request.headers.get("Range", "0").strip("bytes=-"))
    if start and has_ranges:
        return Answer(206, {"Content-Range": f"bytes {start}-{len(body) - 1}/{len(body)}"}, body[start:])
    return Answer(200, headers, body)


def password(request: Request) -> Answer:
    if request.authorization == f"Basic {LOGIN}":
        return plain(request)
    return Answer(401, {"WWW-Authenticate": 'Basic realm="test"'})


def tokens(then: Behaviour = plain, repository: str = "a", key: str = "token", is_private: bool = False) -> Behaviour:
    def answer(request: Request) -> Answer:
        scope = f"repository:{repository}:pull"
        if request.command == "POST":
            return Answer(404)
        if request.path.startswith("/token"):
            is_allowed = scope in request.form and (not is_private or LOGIN in request.authorization)
            return Answer(200, {}, json.dumps({key: "good" if is_allowed else "useless"}).encode())
        if request.authorization == "Bearer good":
            return then(request)
        realm = f"https://{request.headers['Host']}/token"
        return Answer(401, {"WWW-Authenticate": f'Bearer realm="{realm}",service="test",scope="{scope}"'})

    return answer


def redirect(status: int, prefix: str) -> Behaviour:
    def answer(request: Request) -> Answer:
        path = request.path.replace("/v2/a", prefix)
        return Answer(status, {"Location": f"https://other.test:{request.server.server_port}{path}"})

    return answer


def two_hosts(first: Behaviour, other: Behaviour) -> Behaviour:
    return lambda request: (other if request.is_other_host else first)(request)


def cdn(request: Request) -> Answer:
    """Like S3 with a signed link, it refuses a request that also has an Authorization header."""
    if request.authorization:
        return Answer(400)
    if request.path.startswith("/hop/"):
        return Answer(302, {"Location": request.path.removeprefix("/hop")})
    return plain(request)


def busy(part: str, status: int, retry_after: Callable[[], str] | None) -> Behaviour:
    """Refuses for two seconds. If it has said how long, it fails a client that returns too early."""

    def answer(request: Request) -> Answer:
        if part not in request.path:
            return tokens()(request)
        if request.server.first_fault is None:
            request.server.first_fault = time.monotonic()
            return Answer(status, {"Retry-After": retry_after()} if retry_after else {})
        if time.monotonic() < request.server.first_fault + 2:
            return Answer(404 if retry_after else status)
        return tokens()(request)

    return answer


def breaks_once(request: Request) -> Answer:
    return replace(plain(request, has_ranges=False), breaks_after=None if "Range" in request.headers else 60_000)


def wrong_blobs(request: Request) -> Answer:
    answer = plain(request)
    return replace(answer, body=answer.body[::-1]) if "/blobs/" in request.path else answer


GOOD: dict[str, Behaviour] = {
    "token": tokens(),
    "access_token": tokens(key="access_token"),
    "token for another name": tokens(repository="team/a"),
    "login by password": password,
    "login by token": tokens(is_private=True),
    **{f"CDN by {code}": two_hosts(tokens(redirect(code, "/files")), cdn) for code in (301, 302, 303, 307, 308)},
    "CDN with two hops": two_hosts(tokens(redirect(307, "/hop/files")), cdn),
    "vanity name": two_hosts(redirect(307, "/v2/a"), tokens()),
    "vanity name for another repository": two_hosts(redirect(302, "/v2/team/a"), tokens(repository="team/a")),
    "no digest header": lambda request: replace(
        plain(request), headers={"Content-Type": plain(request).headers["Content-Type"]}
    ),
    "no HEAD": lambda request: Answer(405) if request.command == "HEAD" else plain(request),
    "download breaks": lambda request: replace(plain(request), breaks_after=60_000),
    "download breaks, and no ranges": breaks_once,
    **{f"busy: 429 for {part}": busy(part, 429, lambda: "2") for part in ("/token", "/manifests", "/blobs")},
    "busy: 429 without a time": busy("/manifests", 429, None),
    "busy: 503 with a date": busy("/blobs", 503, lambda: formatdate(time.time() + 4, usegmt=True)),
}
BAD: dict[str, Behaviour] = {
    "no such image": lambda _: Answer(404),
    "password missing": tokens(is_private=True),
    "circle of redirects": redirect(307, "/v2/a"),
    "wrong blobs": wrong_blobs,
    "web page": lambda _: Answer(200, {"Content-Type": "text/html"}, b"<html>"),
    "429 for an hour": lambda _: Answer(429, {"Retry-After": "3600"}),
}
