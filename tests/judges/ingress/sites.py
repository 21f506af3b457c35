"""The sites, each an Ingress with a host of its own, and the requests that they get."""

from dataclasses import dataclass, field, replace

DOORS = {"kagero": "10.0.0.1", "nginx": "10.0.0.11", "traefik": "10.0.0.12"}
SERVICES = {"stable": ["10.0.0.21", "10.0.0.22"], "canary": ["10.0.0.23"]}
HTTP_PORT, HTTPS_PORT = 8080, 8443
AUTHORITY = "10.0.0.30"
AUTHELIA_PORT, OAUTH2_PROXY_PORT = 9091, 4180
TRUSTED_RANGE, TRUSTED_PROXY, VISITOR = "10.0.0.40/31", "10.0.0.40", "10.0.0.254"
USER, PASSWORD = "ana", "correct-horse"


@dataclass
class Request:
    target: str = "/"
    headers: dict[str, str] = field(default_factory=dict)
    method: str = "GET"
    body: str | None = None
    is_tls: bool = False
    source: str = VISITOR
    subdomain: str = ""
    # Sends the cookies that the site has set so far.
    has_cookies: bool = False
    # If more than once, only the spread over pods and Services is compared.
    times: int = 1


@dataclass
class Site:
    name: str
    # Without the prefix of ingress-nginx.
    annotations: dict[str, str]
    requests: list[Request]
    path: str = "/"
    has_tls: bool = False
    # The annotations of a second Ingress, which leads to the Service `canary`.
    canary: dict[str, str] | None = None
    # A second Ingress leads from /oauth2 to oauth2-proxy.
    has_oauth2_proxy: bool = False
    ingress_class: str = "nginx"
    service_annotations: dict[str, str] = field(default_factory=dict)
    port: int = HTTP_PORT

    @property
    def host(self) -> str:
        return f"{self.name}.sites.test"

    @property
    def judge(self) -> str:
        """ingress-nginx chooses the pod in its own Lua code, so plain nginx cannot judge that choice."""
        return "traefik" if self.canary or "affinity" in self.annotations or self.ingress_class != "nginx" else "nginx"


def gets(*targets: str) -> list[Request]:
    return [Request(target) for target in targets]


def each(header: str, *values: str) -> list[Request]:
    return [Request(headers={header: value}) for value in values]


def preflight(origin: str) -> Request:
    return Request(method="OPTIONS", headers={"Origin": origin, "Access-Control-Request-Method": "PUT"})


def forwarded(visitors: str, scheme: str = "https", source: str = TRUSTED_PROXY) -> Request:
    port = "443" if scheme == "https" else "80"
    return Request(
        "/a", {"X-Forwarded-For": visitors, "X-Forwarded-Proto": scheme, "X-Forwarded-Port": port}, source=source
    )


POST = Request("/orders?a=1", method="POST", body="one=1")
# The chance that so many requests miss one of two equal sides is 2 to the power of -39.
STRANGERS, REGULAR = Request(times=40), Request(times=40, has_cookies=True)
FRONT = "https://front.test"

PLAIN = [
    Site("plain", {}, [*gets("/", "/a%20b/%C3%A4?q=%26+x", "/a%2Fb", "/status/404"), POST, Request(method="HEAD")]),
    Site("prefix", {}, gets("/app", "/app/", "/app/a", "/apple", "/App"), path="/app"),
    Site("vhost", {"upstream-vhost": "inner.test"}, gets("/")),
    Site("spelling", {}, gets("/spelling")),
]

AFFINITY = [
    Site(
        "sticky",
        {"affinity": "cookie"},
        [Request(), REGULAR, Request(has_cookies=True), STRANGERS, *each("Cookie", "INGRESSCOOKIE=gone")],
    ),
    Site("sticky-path", {"affinity": "cookie"}, gets("/app/a"), path="/app"),
    Site(
        "sticky-named",
        {
            "affinity": "cookie",
            "affinity-mode": "persistent",
            "session-cookie-name": "route",
            "session-cookie-path": "/shop",
            "session-cookie-max-age": "3600",
            "session-cookie-expires": "3600",
            "session-cookie-samesite": "Strict",
            "session-cookie-secure": "true",
            "session-cookie-domain": "sites.test",
        },
        [Request(), REGULAR],
    ),
]

CORS = [
    Site(
        "cors",
        {"enable-cors": "true"},
        [
            Request(),
            preflight(FRONT),
            Request(method="OPTIONS"),
            *(Request(target, {"Origin": FRONT}) for target in ["/", "/status/500", "/own-cors"]),
        ],
    ),
    Site(
        "cors-listed",
        {
            "enable-cors": "true",
            "cors-allow-origin": f"{FRONT}, https://*.shop.test:8443",
            "cors-allow-methods": "GET, PUT",
            "cors-allow-headers": "X-Token, Content-Type",
            "cors-expose-headers": "X-Total",
            "cors-allow-credentials": "false",
            "cors-max-age": "600",
        },
        [
            Request(),
            preflight(FRONT),
            preflight("https://other.test"),
            *each("Origin", FRONT, "http://front.test", f"{FRONT}.other.test", "null"),
            *each("Origin", "https://a.shop.test:8443", "https://a.b.shop.test:8443", "https://a.shop.test"),
        ],
    ),
    Site("cors-off", {"cors-allow-origin": FRONT}, [preflight(FRONT)]),
]

REDIRECTS = [
    Site("permanent", {"permanent-redirect": "https://new.test/"}, [*gets("/", "/a?b=1"), POST]),
    Site(
        "permanent-uri",
        {"permanent-redirect": "https://new.test$request_uri", "permanent-redirect-code": "308"},
        gets("/a%20b?c=%26"),
    ),
    Site("temporal", {"temporal-redirect": "https://new.test/soon"}, gets("/a")),
    Site("temporal-code", {"temporal-redirect": "https://new.test/", "temporal-redirect-code": "307"}, [POST]),
    Site("app-root", {"app-root": "/admin"}, gets("/", "/?a=1", "/admin", "/other")),
    Site("bare", {"from-to-www-redirect": "true"}, [Request(), Request("/a?b=1", subdomain="www.")]),
    Site(
        "tls",
        {},
        [*gets("/a?b=1", "/folder/"), POST, Request(is_tls=True), forwarded("198.51.100.7", source=VISITOR)],
        has_tls=True,
    ),
    Site("tls-optional", {"ssl-redirect": "false"}, gets("/a"), has_tls=True),
    Site("tls-missing", {"ssl-redirect": "true"}, gets("/a")),
    Site(
        "redirect-listed",
        {"permanent-redirect": "https://new.test/", "whitelist-source-range": "198.51.100.0/24"},
        gets("/"),
    ),
]

REWRITES = [
    Site(
        "strip",
        {"rewrite-target": "/$2", "use-regex": "true", "x-forwarded-prefix": "/app"},
        gets("/app", "/app/", "/app/a/b?c=1", "/APP/a", "/apple", "/app/a%20b%3Fc", "/app/%C3%A4%25", "/app/a%2Fb"),
        path="/app(/|$)(.*)",
    ),
    Site("fixed", {"rewrite-target": "/"}, gets("/app", "/app/a?b=1"), path="/app"),
    Site("unchanged", {"rewrite-target": "/"}, gets("/a/b?c=1")),
    Site(
        "query",
        {"rewrite-target": "/index.php?page=$1"},
        gets("/wiki/home", "/wiki/home?b=1", "/wiki/a%26b", "/wiki/a%20b", "/wiki/a+b", "/wiki/a/b"),
        path="/wiki/(.*)",
    ),
    Site("no-query", {"rewrite-target": "/$1?"}, gets("/old/a?b=1"), path="/old/(.*)"),
    Site("url", {"rewrite-target": "https://new.test/$1"}, gets("/a", "/a/b?c=1"), path="/(.*)"),
]

CANARIES = [
    Site(
        "canary-header",
        {},
        [Request(), *each("X-Canary", "always", "never", "yes")],
        canary={"canary-by-header": "X-Canary"},
    ),
    Site(
        "canary-value",
        {},
        each("X-Team", "blue", "Blue", "always"),
        canary={"canary-by-header": "X-Team", "canary-by-header-value": "blue"},
    ),
    Site(
        "canary-pattern",
        {},
        each("X-Team", "blue", "dark-red", "green"),
        canary={"canary-by-header": "X-Team", "canary-by-header-pattern": "blue|red"},
    ),
    Site(
        "canary-cookie",
        {},
        each("Cookie", "a=1; beta=always", "beta=never", "nobeta=always"),
        canary={"canary-by-cookie": "beta"},
    ),
    Site(
        "canary-order",
        {},
        [
            STRANGERS,
            *each("Cookie", "beta=never"),
            *each("X-Canary", "never", "other"),
            Request(headers={"X-Canary": "always", "Cookie": "beta=never"}),
            Request(headers={"X-Canary": "never", "Cookie": "beta=always"}),
        ],
        canary={"canary-by-header": "X-Canary", "canary-by-cookie": "beta", "canary-weight": "100"},
    ),
    Site("canary-none", {}, [STRANGERS], canary={"canary-weight": "0"}),
    Site("canary-half", {}, [STRANGERS], canary={"canary-weight": "500", "canary-weight-total": "1000"}),
    Site(
        "canary-rewrite",
        {"rewrite-target": "/$1", "use-regex": "true"},
        gets("/app/a"),
        path="/app/(.*)",
        canary={"canary-weight": "100"},
    ),
]

AUTH_URL = {"auth-url": f"http://{AUTHORITY}:{AUTHELIA_PORT}/api/authz/auth-request"}
AUTHELIA = AUTH_URL | {
    "auth-method": "GET",
    "auth-signin": "https://login.test?rm=$request_method",
    "auth-response-headers": "Remote-User,Remote-Name,Remote-Groups,Remote-Email",
}
SIGNED_IN = {"Cookie": "verdict=200"}
SIGN_IN = Request(
    "/oauth2/sign_in",
    {"Content-Type": "application/x-www-form-urlencoded"},
    "POST",
    f"username={USER}&password={PASSWORD}&rd=/a",
)
SESSION = [
    Request("/a?b=1&c=2"),
    SIGN_IN,
    Request("/a", has_cookies=True),
    Request("/oauth2/sign_out", has_cookies=True),
    Request("/b", has_cookies=True),
]
OAUTH2_PROXY = {
    "auth-url": f"http://{AUTHORITY}:{OAUTH2_PROXY_PORT}/oauth2/auth",
    "auth-signin": "https://$host/oauth2/start?rd=$escaped_request_uri",
    "auth-response-headers": "X-Auth-Request-User, X-Auth-Request-Email",
}

AUTHENTICATION = [
    Site(
        "auth", AUTH_URL, [Request(), POST, *each("Cookie", "verdict=204", "verdict=403", "verdict=302", "verdict=500")]
    ),
    Site("auth-down", {"auth-url": f"http://{AUTHORITY}:1/"}, gets("/")),
    Site(
        "authelia",
        AUTHELIA,
        [
            Request("/a%20b?c=1&d=2"),
            POST,
            Request("/orders", SIGNED_IN, "POST", "one=1"),
            Request("/status/404", SIGNED_IN),
            Request(
                "/", SIGNED_IN | {"Remote-User": "root", "Remote-Email": "root@sites.test", "X-Original-Method": "PUT"}
            ),
            *each("Cookie", "verdict=403"),
            forwarded("198.51.100.7"),
        ],
    ),
    Site(
        "auth-options",
        AUTH_URL
        | {
            "auth-signin": "https://login.test/in",
            "auth-signin-redirect-param": "next",
            "auth-always-set-cookie": "true",
            "auth-request-redirect": "/welcome",
            "auth-snippet": "proxy_set_header X-Forwarded-Method $request_method;\n",
        },
        [Request("/a"), Request("/status/404", SIGNED_IN)],
    ),
    Site("auth-cors", AUTHELIA | {"enable-cors": "true"}, [preflight(FRONT), *each("Origin", FRONT)]),
    Site(
        "auth-rewrite",
        AUTHELIA | {"rewrite-target": "/$1"},
        [Request("/app/a"), Request("/app/a", SIGNED_IN)],
        path="/app/(.*)",
    ),
    Site("oauth2-proxy", OAUTH2_PROXY, SESSION, has_oauth2_proxy=True),
    Site(
        "oauth2-own-host",
        OAUTH2_PROXY | {"auth-url": "https://$host/oauth2/auth"},
        [replace(request, is_tls=True) for request in SESSION],
        has_tls=True,
        has_oauth2_proxy=True,
    ),
]

HTTPS_BACKENDS = [
    Site("https", {"backend-protocol": "HTTPS"}, [Request(), POST], port=HTTPS_PORT),
    Site("https-forgotten", {}, gets("/"), port=443),
    Site(
        "traefik-scheme",
        {},
        gets("/"),
        ingress_class="traefik",
        service_annotations={"traefik.ingress.kubernetes.io/service.serversscheme": "https"},
        port=HTTPS_PORT,
    ),
    Site("traefik-443", {}, gets("/"), ingress_class="traefik", port=443),
]

THROUGH_PROXIES = [
    forwarded("198.51.100.7"),
    forwarded("198.51.100.7", "http"),
    forwarded("198.51.100.7", source=VISITOR),
    forwarded("198.51.100.7, 10.0.0.41"),
    forwarded("198.51.100.7, 203.0.113.9"),
    forwarded("198.51.100.7:4711"),
    forwarded("2001:db8::7"),
    forwarded("unknown"),
    Request("/a", source=TRUSTED_PROXY),
]

PROXIES = [
    Site(
        "behind",
        {},
        [
            *THROUGH_PROXIES,
            *(Request("/", {"X-Forwarded-Host": "outer.test"}, source=source) for source in [TRUSTED_PROXY, VISITOR]),
        ],
    ),
    Site("behind-listed", {"whitelist-source-range": "198.51.100.0/24"}, THROUGH_PROXIES),
    Site("behind-forced", {"force-ssl-redirect": "true"}, THROUGH_PROXIES[:3]),
]

SITES = PLAIN + AFFINITY + CORS + REDIRECTS + REWRITES + CANARIES + AUTHENTICATION + HTTPS_BACKENDS + PROXIES
