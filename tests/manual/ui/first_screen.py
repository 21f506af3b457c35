"""The checks of the page's first parts: problems, sites and volumes."""

import base64
import http.client
import subprocess
import sys
from contextlib import closing

from cluster import Cluster, Json, host, pod_spec, until
from playwright.sync_api import expect
from visit import Visit

NAMESPACE = "sites"
REQUEST = "kagero.dev/backup-request"
# Each dead site, and the words with which the first screen must name its cause.
CAUSES = {
    "blog": "app=blgo",
    "wiki": "no Service sites/wiki",
    "api": "take no connection",
    "mail": "exited with code 3",
    "video": "Insufficient memory",
}


def server(port: int, **container: Json) -> Json:
    return pod_spec(f"exec {sys.executable} -m http.server {port} -d /usr/share/doc", **container)


def expose(cluster: Cluster, name: str, app: str | None, port: int, **ingress: object) -> None:
    if app:
        spec = {"selector": {"app": app}, "ports": [{"port": 80, "targetPort": port}]}
        cluster.create("v1", "Service", f"{NAMESPACE}/{name}", spec=spec)
    path = {"path": "/", "pathType": "Prefix", "backend": {"service": {"name": name, "port": {"number": 80}}}}
    spec = {"rules": [{"host": f"{name}.example.com", "http": {"paths": [path]}}], **ingress}
    cluster.create("networking.k8s.io/v1", "Ingress", f"{NAMESPACE}/{name}", spec=spec)


def certificate(cluster: Cluster, name: str) -> Json:
    files = {part: cluster.files / part for part in ["tls.crt", "tls.key"]}
    request = f"req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 60 -subj /CN={name}"
    flags = ["-addext", f"subjectAltName=DNS:{name}", "-out", files["tls.crt"], "-keyout", files["tls.key"]]
    subprocess.run(["openssl", *request.split(), *flags], check=True, capture_output=True)
    data = {part: base64.b64encode(path.read_bytes()).decode() for part, path in files.items()}
    cluster.create("v1", "Secret", f"{NAMESPACE}/certificate", type="kubernetes.io/tls", data=data)
    return {"hosts": [name], "secretName": "certificate"}


def code_of(name: str) -> int:
    with closing(http.client.HTTPConnection(host("n1"), timeout=10)) as connection:
        connection.request("GET", "/", headers={"Host": f"{name}.example.com"})
        return connection.getresponse().status


def remove(visit: Visit, namespace: str) -> None:
    visit.cluster.request("DELETE", namespace)
    visit.sees("#summary h1", "No problems")
    expect(visit.page.locator("#sites, #volumes, #problems").filter(visible=True)).to_have_count(0)
    until("the namespace is gone", lambda: NAMESPACE not in visit.cluster.request("GET", "/api/v1/namespaces").decode())


def dead_sites(visit: Visit) -> None:
    cluster, page = visit.cluster, visit.page
    namespace = cluster.create("v1", "Namespace", NAMESPACE)
    cluster.deploy(f"{NAMESPACE}/www", 1, server(8080))
    expose(cluster, "www", "www", 8080, tls=[certificate(cluster, "www.example.com")])
    until("the site answers", lambda: code_of("www") == 200)
    visit.open()
    visit.sees("#summary h1", "No problems")
    visit.sees("#sites", "www.example.com", "in order", "1 of 1", " ms", "60 days left")
    visit.shoot("site")

    cluster.deploy(f"{NAMESPACE}/blog", 1, server(8081))
    expose(cluster, "blog", "blgo", 8081)
    until("the list has it", lambda: page.locator("#problems .bad").count())
    visit.sees("#summary h1", "blog.example.com is down: its Service selects no pod")
    visit.shoot("one-dead-site")
    expose(cluster, "wiki", None, 80)
    expose(cluster, "api", "www", 8999)
    cluster.deploy(f"{NAMESPACE}/mail", 1, pod_spec("echo '<b>no password</b>'; exit 3"))
    expose(cluster, "mail", "mail", 8082)
    cluster.deploy(f"{NAMESPACE}/video", 1, server(8083, resources={"requests": {"memory": "9Ti"}}))
    expose(cluster, "video", "video", 8083)
    until("visitors fail", lambda: [code_of("api") for _ in range(3)] == [502] * 3)
    visit.sees("#summary h1", "5 problems")
    visit.sees("#summary", "5 of 6 sites are affected")
    visit.counts("#problems li[data-tone=bad]", 5)
    for name, cause in CAUSES.items():
        row = page.locator("#problems li", has_text=f"{name}.example.com")
        expect(row).to_contain_text(cause)
        expect(row).to_be_in_viewport(ratio=1)
    visit.shoot("five-dead-sites")

    page.get_by_role("button", name="mail.example.com").click()
    visit.sees("#detail", "Service mail selects 1 pod by app=mail", "80 → 8082", "exited with code 3")
    visit.shoot("service")
    page.locator("#detail li .name").click()
    visit.sees("#detail pre", "<b>no password</b>")
    visit.shoot("last-words")
    page.get_by_role("button", name="Back", exact=True).click()
    page.get_by_role("button", name="Ingress", exact=True).click()
    visit.sees("#detail pre", "host: mail.example.com")
    page.keyboard.press("Escape")

    page.fill("#name", "wiki")
    visit.counts("#problems li, #sites tbody tr", 2)
    visit.sees("#summary h1", "5 problems")
    page.fill("#name", "")
    page.click("#theme")
    page.set_viewport_size({"width": 390, "height": 844})
    visit.counts("#problems li", 5)
    visit.shoot("five-dead-sites-narrow")
    assert page.evaluate("document.documentElement.scrollWidth") <= 390

    visit.open("--namespace=shop")
    visit.sees("#summary h1", "No problems in what you see")
    assert "example.com" not in page.content()
    visit.open()
    remove(visit, namespace)


def failing_backup(visit: Visit) -> None:
    """The cluster's objects are saved all along."""
    cluster = visit.cluster
    namespace = cluster.create("v1", "Namespace", NAMESPACE)
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "2Gi"}}}
    claim = cluster.create("v1", "PersistentVolumeClaim", f"{NAMESPACE}/orders", spec=spec)
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "orders"}}]
    cluster.deploy(f"{NAMESPACE}/orders", 1, pod_spec() | {"volumes": volumes})
    visit.open()
    visit.sees("#volumes", "sites/orders", "2 GiB", "not set up", "in order")
    visit.sees("#risks", "sites/orders", "everything")
    cluster.request("PATCH", claim, {"metadata": {"annotations": {"kagero.dev/backup": "1h", REQUEST: "1"}}})
    visit.sees("#volumes", "s ago", "every 1h")
    obstacle = cluster.files / "store/backups/volumes" / NAMESPACE
    obstacle.rename(cluster.files / "aside")
    obstacle.touch()
    cluster.request("PATCH", claim, {"metadata": {"annotations": {REQUEST: "2"}}})
    visit.sees("#summary h1", "sites/orders is not backed up")
    visit.sees("#volumes", "BackupFailing")
    visit.shoot("failing-backup")
    obstacle.unlink()
    remove(visit, namespace)


def unknown_problems(visit: Visit) -> None:
    """The feed goes on, but without the list."""
    visit.open()
    visit.sees("#summary h1", "No problems")
    drop = """() => {
      const parse = JSON.parse;
      JSON.parse = (text) => parse(text, (key, value) => (key === "documents/problems" ? undefined : value));
    }"""
    visit.page.evaluate(drop)
    visit.sees("#summary h1", "not known")
    visit.sees("#contact", "Live")
    expect(visit.page.locator("body")).to_have_attribute("data-tone", "warn")
