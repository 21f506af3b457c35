"""Sends a request to one of the proxies, and turns what follows into facts that can be compared."""

import http.client
import re
import ssl
from contextlib import closing
from http.cookies import SimpleCookie
from urllib.parse import parse_qsl, urljoin, urlsplit

import servers
from sites import DOORS, Request, Site

Facts = dict[str, str]
NOTED_HEADERS = re.compile("access-control-.*|vary|www-authenticate|strict-transport-security")
SPELT_HEADERS = re.compile("x-odd-name|etag", re.IGNORECASE)
PATIENCE_SECONDS = 20


def destination(url: str) -> str:
    """Equal for all spellings of one URL."""
    parts = urlsplit(url)
    host = parts.netloc.removesuffix(":443" if parts.scheme == "https" else ":80")
    return f"{parts.scheme}://{host}{parts.path or '/'} {parse_qsl(parts.query, keep_blank_values=True) or ''}".strip()


class Browser:
    def __init__(self, door: str, site: Site) -> None:
        self.door, self.site = door, site
        self.cookies: dict[str, str] = {}

    def visit(self, request: Request) -> Facts:
        answers = [self.send(request) for _ in range(request.times)]
        pods = {answer.pop("pod", "") for answer in answers}
        if request.times == 1:
            return answers[0]
        spread = {fact: " ".join(sorted({one.get(fact, "") for one in answers})) for fact in ["status", "service"]}
        return spread | {"pods": "one" if len(pods) == 1 else "several"}

    def send(self, request: Request) -> Facts:
        host = request.subdomain + self.site.host
        scheme, port = ("https", 443) if request.is_tls else ("http", 80)
        headers = {"Host": host} | request.headers
        if request.has_cookies:
            headers["Cookie"] = "; ".join(f"{name}={value}" for name, value in self.cookies.items())
        servers.seen.clear()
        with closing(
            http.client.HTTPConnection(DOORS[self.door], port, PATIENCE_SECONDS, (request.source, 0))
        ) as connection:
            connection.connect()
            if request.is_tls:
                tls = ssl.create_default_context(cafile="tls.crt")
                connection.sock = tls.wrap_socket(connection.sock, server_hostname=host)
            connection.request(request.method, request.target, request.body, headers)
            response = connection.getresponse()
            response.read()
        facts = {"status": str(response.status)} | servers.seen
        for name in filter(NOTED_HEADERS.fullmatch, map(str.lower, response.headers)):
            facts[name] = response.getheader(name, "").replace(", ", ",")
        facts["spelling"] = " ".join(sorted(filter(SPELT_HEADERS.fullmatch, response.headers)))
        if location := response.getheader("Location"):
            facts["location"] = destination(urljoin(f"{scheme}://{host}{request.target}", location))
        for line in response.headers.get_all("Set-Cookie", []):
            facts |= self.keep_cookie(line)
        return facts

    def keep_cookie(self, line: str) -> Facts:
        """The value and the date differ each time, so they are no facts."""
        [cookie] = SimpleCookie(line).values()
        self.cookies[cookie.key] = cookie.value
        attributes = [name if name == "expires" else f"{name}={value}" for name, value in cookie.items() if value]
        return {f"cookie {cookie.key}": " ".join(attributes)}
