"""One server with three projects. Their objects are marked as `kagero compose` marks them."""

import re

from cluster import Cluster, Json, pod_spec, until
from first_screen import REQUEST, server
from playwright.sync_api import expect
from visit import Visit

NODE = "n4"


def add_service(cluster: Cluster, name: str, spec: Json, restart: str = "") -> None:
    annotations = {"kagero.dev/restart": f"main={restart}"} if restart else {}
    labels = {"compose.kagero.dev/service": name.split("/")[1]}
    cluster.deploy(name, 1, spec, {"labels": labels, "annotations": annotations})


def add_project(cluster: Cluster, name: str, version: int, hosts: list[str]) -> None:
    port = 8100 + version
    cluster.create("v1", "Namespace", name)
    metadata = {"annotations": {"compose.kagero.dev/version": str(version)}}
    cluster.create("v1", "ConfigMap", f"{name}/kagero-compose-versions", metadata)
    add_service(cluster, f"{name}/web", server(port))
    cluster.create("v1", "Service", f"{name}/web", spec={"selector": {"app": "web"}, "ports": [{"port": port}]})
    path = {"path": "/", "pathType": "Prefix", "backend": {"service": {"name": "web", "port": {"number": port}}}}
    rules = [{"host": host, "http": {"paths": [path]}} for host in hosts]
    cluster.create("networking.k8s.io/v1", "Ingress", f"{name}/web", spec={"rules": rules})


def add_database(cluster: Cluster, project: str) -> str:
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "10Gi"}}}
    claim = cluster.create("v1", "PersistentVolumeClaim", f"{project}/data", spec=spec)
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
    add_service(cluster, f"{project}/db", pod_spec() | {"volumes": volumes})
    return claim


def one_server(visit: Visit) -> None:
    cluster = visit.cluster = Cluster(visit.cluster.logs, [NODE])
    try:
        look_at_projects(visit)
    finally:
        cluster.kill(NODE)


def look_at_projects(visit: Visit) -> None:
    cluster, page = visit.cluster, visit.page
    until("the Node is ready", cluster.ready_nodes)
    silence = {"kagero.dev/silence": "DiskFilling"}
    cluster.request("PATCH", f"/api/v1/nodes/{NODE}", {"metadata": {"annotations": silence}})
    add_project(cluster, "blog", 12, ["blog.example.com", "www.blog.example.com"])
    add_project(cluster, "guestbook", 3, ["guestbook.example.com"])
    add_project(cluster, "notes", 7, ["notes.example.com"])
    add_database(cluster, "guestbook")
    saved = add_database(cluster, "notes")
    add_service(cluster, "notes/migrate", pod_spec("true"), restart="no")
    visit.open()
    visit.counts(".pod.running", 5)
    visit.counts(".pod.done", 1)
    cluster.request("PATCH", saved, {"metadata": {"annotations": {"kagero.dev/backup": "6h", REQUEST: "1"}}})
    visit.sees("[data-project=blog]", "in order", "www.blog.example.com", "Version12", "no volumes")
    visit.sees("[data-project=guestbook]", "Version3", "not set up")
    visit.sees("[data-project=notes]", "in order", "migrate", "Version7", "s ago")
    expect(page.locator("[data-project=notes]")).to_contain_text(re.compile(r"Memory[1-9][\d.,]* .iB"))
    visit.sees("#machines .legend", "blog/web1 of 1", "notes/web1 of 1")
    visit.sees("#summary", "No problems", "of 5 run")
    visit.sees("#history", "Running pods")
    visit.sees("#risks", "guestbook/data", "everything")
    expect(page.locator("#raft, #batch, #waiting, #tenants").filter(visible=True)).to_have_count(0)
    assert not re.search(r"\bterm\b|leader|Cost|Voters", page.inner_text("#summary") + page.inner_text(".column"))
    visit.shoot("one-server")
    page.set_viewport_size({"width": 390, "height": 844})
    visit.shoot("one-server-narrow")
    assert page.evaluate("document.documentElement.scrollWidth") <= 390
    for panel in ["#sites", "#volumes", "#risks"]:
        assert page.locator(f"{panel} .scroll").evaluate("(box) => box.scrollWidth <= box.clientWidth"), panel

    add_service(cluster, "blog/import", pod_spec("exit 3"), restart="no")
    visit.sees("#waiting", "blog/import", "exited with code 3")
    expect(page.locator("[data-project=blog] header")).not_to_contain_text("in order")
    page.get_by_role("button", name="notes", exact=True).click()
    visit.counts(".application", 1)
    visit.counts(".pod", 3)

    cluster.bind("notes/erin", "erin", "view")
    visit.open("--namespace=notes", user="erin")
    expect(page.locator(".application")).to_contain_text(re.compile(r"Version7Memory[1-9]"))
    assert "guestbook" not in page.content()
