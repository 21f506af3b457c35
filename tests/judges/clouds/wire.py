"""Servers on loopback that record requests, and the rule by which two requests are the same."""

import json
import os
import re
import ssl
import subprocess
import threading
from collections.abc import Callable
from dataclasses import asdict, dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qsl, unquote, urlsplit

# Every other header must be equal. These only describe the client or its preferences, or belong to AWS's signature,
# which is recomputed instead. `x-goog-request-params` repeats the path for gRPC. `x-amzn-extended` asks for
# the number of the account.
FREE_HEADERS = re.compile(
    r"host|user-agent|accept(-encoding)?|connection|amz-sdk-.*|x-amz-(date|content-sha256)|x-amzn-extended"
    r"|x-ms-client-request-id|x-ms-correlation-request-id|x-client-.*|x-goog-(api-client|request-params)"
)
# With this, Google's SDK asks for numbers in place of names in the answer.
FREE_PARAMETER = ("$alt", "json;enum-encoding=int")

Answer = tuple[int, dict[str, str], str]


@dataclass
class Request:
    call: str  # Kagero's name for it; empty if an SDK sent it
    method: str
    url: str  # with the real host
    headers: dict[str, str]
    body: str

    def facts(self) -> dict[str, Any]:
        """What a server understands of the request."""
        url = urlsplit(self.url)
        headers = {name: value for name, value in self.headers.items() if not FREE_HEADERS.fullmatch(name)}
        body: Any = self.body
        if not body:
            headers.pop("content-type", None)
        elif "json" in headers.get("content-type", ""):
            body = json.loads(body)
            if "ClientRequestToken" in body:
                body["ClientRequestToken"] = re.sub("[0-9a-f]", "0", body["ClientRequestToken"])
        else:
            body = sorted(parse_qsl(body, keep_blank_values=True))
        if self.body:
            headers["content-length"] = "stated"
        if "authorization" in headers:
            headers["authorization"] = re.sub(r"/\d{8}/|, SignedHeaders=.*", "/", headers["authorization"])
        return {
            "method": self.method,
            "origin": f"{url.scheme}://{url.netloc}",
            # Azure ignores the case of these parts.
            "path": re.sub(
                r"(?i)/resourceGroups/\w+|/virtualMachines/", lambda part: part[0].lower(), unquote(url.path)
            ),
            "query": sorted(pair for pair in parse_qsl(url.query, keep_blank_values=True) if pair != FREE_PARAMETER),
            "body": body,
            **headers,
        }

    def differences(self, other: Request) -> list[str]:
        ours, theirs = self.facts(), other.facts()
        keys = [key for key in ours | theirs if ours.get(key) != theirs.get(key)]
        return [f"{key}: ours {ours.get(key)!r:.200}, theirs {theirs.get(key)!r:.200}" for key in keys]


class Driver:
    """A process of driver.rs."""

    def __init__(self, *command: str) -> None:
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.lock = threading.Lock()

    def ask(self, command: Any) -> Any:
        assert self.process.stdin and self.process.stdout
        with self.lock:
            print(json.dumps(command), file=self.process.stdin, flush=True)
            return json.loads(self.process.stdout.readline())


class Recorder:
    """Records requests and passes them to `backend`. If that gives no answer, the connection is closed."""

    def __init__(self, program: str) -> None:
        self.requests: list[Request] = []
        self.fakes = Driver(program)
        self.backend: Callable[[Request], Answer | None] = self.ask_fakes
        self.kagero = Driver(program, self.stand_in("").rsplit(":", 1)[1])
        key, certificate = (f"{os.environ['TMPDIR']}/{name}.pem" for name in ("key", "certificate"))
        command = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=judge -addext subjectAltName=IP:127.0.0.1"
        subprocess.run([*command.split(), "-keyout", key, "-out", certificate], check=True, capture_output=True)
        os.environ["REQUESTS_CA_BUNDLE"] = certificate
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.tls.load_cert_chain(certificate, key)

    def ask_fakes(self, request: Request) -> Answer:
        return self.fakes.ask(asdict(request))

    def reset(self, state: dict[str, Any]) -> list[Request]:
        """Gives the fakes a new state. Returns the list that the next requests are added to."""
        self.fakes.ask({"state": state})
        self.requests = []
        return self.requests

    def stand_in(self, origin: str) -> str:
        """Starts a server that stands for `origin`, and returns its URL. Kagero names the origin in each request."""
        recorder, origin = self, origin.rstrip("/")

        class Handler(BaseHTTPRequestHandler):
            def answer(self) -> None:
                headers = {name.lower(): value for name, value in self.headers.items()}
                body = self.rfile.read(int(headers.get("content-length", 0))).decode()
                real_url = headers.pop("x-test-origin", origin) + self.path
                request = Request(headers.pop("x-test-call", ""), self.command, real_url, headers, body)
                recorder.requests.append(request)
                if answer := recorder.backend(request):
                    status, headers, body = answer
                    content = local(body).encode()
                    self.send_response_only(status)
                    for name, value in {**headers, "content-length": str(len(content))}.items():
                        self.send_header(name, local(value))
                    self.end_headers()
                    self.wfile.write(content)

            do_GET = do_POST = do_PUT = do_PATCH = do_DELETE = answer

        def local(text: str) -> str:
            """An SDK follows the links in an answer, so they must lead back here."""
            return text.replace(origin, url) if origin else text

        server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        scheme = urlsplit(origin).scheme or "http"
        if scheme == "https":
            server.socket = self.tls.wrap_socket(server.socket, server_side=True)
        url = f"{scheme}://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, daemon=True).start()
        return url
