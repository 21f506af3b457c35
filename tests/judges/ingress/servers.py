"""What stands behind the proxies: the applications, and a server in Authelia's role. Both note what they are asked."""

import re
import ssl
import threading
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer

from sites import AUTHELIA_PORT, AUTHORITY, HTTP_PORT, HTTPS_PORT, SERVICES, USER

NOTED_HEADERS = re.compile(
    "host|x-real-ip|x-forwarded-(for|host|port|proto|prefix|method|uri)|x-original-(url|uri|method)"
    "|remote-.*|x-auth-request-.*"
)

# What the servers have seen of the current request. Only one is under way at a time.
seen: dict[str, str] = {}


class Handler(BaseHTTPRequestHandler):
    role: str

    def decide(self) -> tuple[int, dict[str, str]]:
        raise NotImplementedError

    def serve(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        facts = {"method": self.command, "target": self.path, "body": body}
        for name in filter(NOTED_HEADERS.fullmatch, map(str.lower, self.headers)):
            facts[name] = ", ".join(self.headers.get_all(name, []))
        seen.update({f"{self.role} {name}": value for name, value in facts.items()})
        status, headers = self.decide()
        self.send_response_only(status)
        for name, value in (headers | {"Content-Length": "0"}).items():
            self.send_header(name, value)
        self.end_headers()

    do_GET = do_HEAD = do_POST = do_OPTIONS = serve


class Application(Handler):
    role = "backend"

    def decide(self) -> tuple[int, dict[str, str]]:
        pod = self.connection.getsockname()[0]
        seen.update(pod=pod, service=next(name for name, pods in SERVICES.items() if pod in pods))
        status = re.fullmatch(r"/status/(\d+)", self.path)
        headers = {"Access-Control-Allow-Origin": "https://own.test"} if self.path == "/own-cors" else {}
        if self.path == "/spelling":
            headers = {"x-ODD-name": "1", "ETag": '"1"'}
        return int(status[1]) if status else 200, headers


class Authority(Handler):
    """The visitor's cookie `verdict` chooses the status."""

    role = "authority"

    def decide(self) -> tuple[int, dict[str, str]]:
        status = int(self.headers.get("Cookie", "verdict=401").removeprefix("verdict="))
        headers = {
            200: {"Remote-User": USER, "Remote-Groups": "dev,ops", "Remote-Unlisted": "1"},
            302: {"Location": "https://login.test/"},
            401: {"WWW-Authenticate": 'Basic realm="sites"'},
        }
        return status, headers.get(status, {}) | {"Set-Cookie": "session=renewed; Path=/"}


def listen(address: str, port: int, handler: type[Handler], tls: ssl.SSLContext | None = None) -> None:
    server = ThreadingTCPServer((address, port), handler)
    server.daemon_threads = True
    if tls:
        server.socket = tls.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()


def start() -> None:
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain("tls.crt", "tls.key")
    listen(AUTHORITY, AUTHELIA_PORT, Authority)
    for pods in SERVICES.values():
        for pod in pods:
            listen(pod, HTTP_PORT, Application)
            listen(pod, HTTPS_PORT, Application, tls)
