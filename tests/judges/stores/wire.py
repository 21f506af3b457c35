"""Requests as they are on the wire: a server that records them, and what two of them must have in common."""

import hashlib
import http.client
import re
import threading
from collections.abc import Callable
from dataclasses import dataclass, field
from email import message_from_string
from email.message import Message
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qsl, unquote, urlsplit
from xml.etree import ElementTree

# Headers that say nothing to the store, or that only ask for a checksum. All others are compared.
OPTIONAL = re.compile(
    r"accept(-encoding)?|connection|expect|user-agent|amz-sdk-.*|x-ms-client-request-id|content-type|content-md5"
    r"|x-amz-(sdk-)?checksum-.*|x-goog-api-client"
)
# Headers that must be there, with a value of the client's own.
OWN_VALUE = {"authorization", "host", "date", "content-length", "x-amz-content-sha256", "x-ms-version"}
SYNONYMS = {"x-ms-date": "date", "x-amz-date": "date", "x-ms-range": "range"}


@dataclass
class Answer:
    status: int
    body: bytes = b""
    headers: dict[str, str] = field(default_factory=dict)


@dataclass
class Request:
    method: str
    target: str
    headers: dict[str, str]
    body: bytes

    @property
    def path(self) -> str:
        return unquote(urlsplit(self.target).path)

    @property
    def query(self) -> dict[str, str]:
        return dict(parse_qsl(urlsplit(self.target).query, keep_blank_values=True))

    @property
    def url(self) -> str:
        return f"http://{self.headers['host']}{self.target}"

    def texts(self, tag: str) -> list[str]:
        return [element.text or "" for element in ElementTree.fromstring(self.body).iterfind(".//{*}" + tag)]

    @property
    def is_batch(self) -> bool:
        return self.headers.get("content-type", "").startswith("multipart/mixed")

    def part(self) -> Message:
        """The only part of a batch."""
        batch = message_from_string(f"Content-Type: {self.headers['content-type']}\n\n{self.body.decode()}")
        _, part = batch.walk()
        return part

    def inner(self) -> Request:
        """The request in that part."""
        first, *lines = str(self.part().get_payload()).strip().splitlines()
        headers = {name.lower(): value for name, value in (line.split(": ", 1) for line in lines)}
        method, target, _ = first.split()
        return Request(method, target, {"host": self.headers["host"], **headers}, b"")

    def facts(self) -> dict[str, Any]:
        facts: dict[str, Any] = {"method": self.method, "path": self.path}
        facts |= {f"?{name}": value for name, value in self.query.items()}
        for written, value in self.headers.items():
            name = SYNONYMS.get(written, written)
            if not OPTIONAL.fullmatch(name):
                facts[name] = "present" if name in OWN_VALUE else value
        if self.method not in ("PUT", "POST"):
            facts.pop("content-length", None)
        if self.is_batch:
            return facts | {f"inner {name}": value for name, value in self.inner().facts().items()}
        if self.body and (self.method == "POST" or self.query.get("comp") == "blocklist"):
            return facts | {"body": outline(ElementTree.fromstring(self.body))}
        return facts | {"body": hashlib.sha256(self.body).hexdigest()}

    def send(self, port: int) -> Answer:
        connection = http.client.HTTPConnection("127.0.0.1", port, timeout=120)
        connection.putrequest(self.method, self.target, skip_host=True, skip_accept_encoding=True)
        for name, value in self.headers.items():
            connection.putheader(name, value)
        connection.endheaders(self.body)
        response = connection.getresponse()
        headers = {name.lower(): value for name, value in response.getheaders()}
        headers.pop("transfer-encoding", None)
        return Answer(response.status, response.read(), headers)


def outline(element: ElementTree.Element) -> tuple[str, str, list[Any]]:
    """XML without namespaces. Order counts only among elements of one name."""
    children = sorted(map(outline, element), key=lambda child: child[0])
    return element.tag.split("}")[-1], (element.text or "").strip(), children


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: Recorder

    def do_GET(self) -> None:
        headers = {name.lower(): value for name, value in self.headers.items()}
        length = int(headers.get("content-length", 0))
        request = Request(self.command, self.path, headers, self.rfile.read(length))
        if len(request.body) < length:
            return  # The client has given up.
        answer = self.server.answer(request)
        self.server.calls.append((request, answer))
        self.send_response_only(answer.status)
        for name, value in {"content-length": str(len(answer.body)), **answer.headers, "connection": "close"}.items():
            self.send_header(name, value)
        try:
            self.end_headers()
            self.wfile.write(answer.body)
        except ConnectionError:
            return  # The client has given up.

    do_HEAD = do_PUT = do_POST = do_DELETE = do_GET


class Recorder(ThreadingHTTPServer):
    def __init__(self, answer: Callable[[Request], Answer]) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.answer = answer
        self.calls: list[tuple[Request, Answer]] = []
        self.url = f"http://127.0.0.1:{self.server_port}"
        threading.Thread(target=self.serve_forever, daemon=True).start()
