"""The checks of tests/manual/ui/run. They share one cluster, and may return figures."""

import json
import os
import re
import shutil
import signal
import sys
import time
import traceback
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from datetime import UTC, datetime
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from subprocess import check_output
from threading import Thread

from cluster import NAMES, Cluster, Json, address, pod_spec, until
from first_screen import dead_sites, failing_backup, unknown_problems
from one_server import one_server
from playwright.sync_api import expect, sync_playwright
from visit import Visit

MARKUP = '<img src=x onerror="window.ran=1"><script>window.ran=1</script>'
WORKLOADS = {"shop/web": 18, "shop/api": 9, "default/queue": 6}
PODS = sum(WORKLOADS.values())
STATUS = "/kagero/v1/status"
SILENCE = "kagero.dev/silence"
COUNT_FLIGHTS = """window.flights = 0;
new MutationObserver((all) => all.forEach((one) => (flights += one.addedNodes.length)))
  .observe(document.getElementById("trails"), {childList: true})"""


def populate(cluster: Cluster) -> None:
    until("three Nodes are ready", lambda: cluster.ready_nodes() == 3)
    # The nodes share this computer's disk.
    for name in NAMES:
        cluster.request("PATCH", f"/api/v1/nodes/{name}", {"metadata": {"annotations": {SILENCE: "DiskFilling"}}})
    cluster.create("v1", "Namespace", "shop")
    script = f"seq -f 'GET /cart/%g 200' 80; echo '{MARKUP}'; exec sleep 3600"
    for name, replicas in WORKLOADS.items():
        cluster.deploy(name, replicas, pod_spec(script))
    # There is no cloud here, so the ledger is written as a leader would write it.
    ledger = {"sizes": {"small": {"running": 3, "hours": 560, "cost": 1232, "price": 2.2}}, "budget": 5000}
    cluster.create("v1", "ConfigMap", "kube-system/kagero-machines", data={"month": json.dumps(ledger)})


@contextmanager
def frozen(cluster: Cluster, names: list[str]) -> Iterator[None]:
    """Like machines without power, these nodes close no connection."""
    try:
        for name in names:
            cluster.nodes[name].send_signal(signal.SIGSTOP)
        yield
    finally:
        for name in names:
            cluster.nodes[name].send_signal(signal.SIGCONT)


def healthy(visit: Visit) -> None:
    page, asked = visit.page, []
    page.on("request", lambda request: asked.append(request.url))
    origin = visit.open().split("#")[0]
    visit.counts(".pod.running", PODS)
    visit.sees("#node-n2", "tokyo-b")
    expect(page.locator("#node-n2")).to_contain_text(re.compile(r"CPU[\d.]+Memory[\d.,]+ .iB"))
    visit.sees("#summary", "No problems", "1,232.00", "6.60 an hour", "s ago")
    visit.sees("#raft", "3 of 3 voters")
    visit.sees("#events", "Started")
    visit.shoot("healthy")
    page.click("#theme")
    visit.shoot("dark")
    page.set_viewport_size({"width": 360, "height": 740})
    visit.shoot("narrow")
    assert page.evaluate("document.documentElement.scrollWidth") <= 360
    assert all(url.startswith(origin) for url in asked), asked
    assert page.url == origin, "the key stays in the address bar"
    page.reload()
    visit.counts(".pod.running", PODS)


def dropped_requests(visit: Visit) -> None:
    """Chromium drops them whenever `dev` or `demo` adds a network device."""
    for path in ["pods.js", "api/key", "api/feed"]:
        visit.page.route(f"**/{path}", lambda route: route.abort("connectionreset"), times=1)
    visit.page.goto(visit.serve(), wait_until="commit")
    visit.counts(".pod.running", PODS)


def hidden_tab(visit: Visit) -> None:
    """Headless Chromium never hides a tab, so the property is set."""
    hide = """(value) => {
      Object.defineProperty(document, "hidden", {value, configurable: true});
      document.dispatchEvent(new Event("visibilitychange"));
    }"""
    pod = visit.cluster.create("v1", "Pod", "default/brief", spec=pod_spec())
    visit.open()
    visit.counts(".pod.running", PODS + 1)
    with visit.page.expect_event("requestfailed"):
        visit.page.evaluate(hide, True)
    sockets = ["ss", "-Htnp", "dport = :6443"]
    until("the watches end", lambda: f"pid={visit.commands[0].pid}," not in check_output(sockets, text=True))
    visit.cluster.request("DELETE", f"{pod}?gracePeriodSeconds=0")
    visit.page.evaluate(hide, False)
    visit.counts(".pod", PODS)


def filters_and_keyboard(visit: Visit) -> None:
    visit.open()
    page = visit.page
    page.select_option("#namespace", "default")
    visit.counts(".pod", WORKLOADS["default/queue"])
    page.select_option("#namespace", "")
    page.keyboard.type("/API-")
    visit.counts(".pod", WORKLOADS["shop/api"])
    for key in ["Tab", "Tab", "Tab", "ArrowRight", "Enter"]:
        page.keyboard.press(key)
    visit.sees("#detail", "api-", "GET /cart/80")
    page.keyboard.press("Escape")
    expect(page.locator(".pod").nth(1)).to_be_focused()


def markup_stays_text(visit: Visit) -> None:
    visit.open()
    visit.counts(".pod.running", PODS)
    about = {"kind": "Pod", "namespace": "shop", "name": MARKUP}
    event = visit.cluster.create("v1", "Event", "shop/odd", involvedObject=about, type="Warning", message=MARKUP)
    visit.sees("#events", MARKUP)
    visit.page.locator(".pod").first.click()
    for tab, text in [("Logs", MARKUP), ("YAML", "kind: Pod")]:
        visit.page.get_by_role("button", name=tab, exact=True).click()
        visit.sees("#detail pre", text, "<script>")
        visit.counts(":is(main, dialog) :is(img, script)", 0)
        visit.shoot(tab.lower())
    assert visit.page.evaluate("window.ran") is None
    visit.cluster.request("DELETE", event)


def key_and_origin(visit: Visit) -> None:
    page = visit.page
    origin, key = visit.serve().split("#")
    page.goto(origin)
    expect(page.locator("#locked")).to_be_visible()
    visit.counts(".machine", 0)
    visit.shoot("no-key")
    route = f"{origin}api/nodes/n1"
    fetch = "([url, headers]) => fetch(url, {headers}).then((answer) => answer.status, () => 'refused')"
    assert page.evaluate(fetch, [route, {}]) == 401
    assert page.evaluate(fetch, [route, {"kagero-key": key}]) == 200
    assert page.request.get(route, headers={"kagero-key": key, "origin": "http://localhost:1"}).status == 403
    with other_site() as url:
        page.goto(url)
        assert page.evaluate(fetch, [route, {"kagero-key": key}]) == "refused"


@contextmanager
def other_site() -> Iterator[str]:
    class Empty(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.wfile.write(b"HTTP/1.0 200 OK\r\nContent-Type: text/html\r\n\r\n<p>")

    with ThreadingHTTPServer(("127.0.0.1", 0), Empty) as server:
        Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}/"
        server.shutdown()


def opened_link_works_once(visit: Visit) -> None:
    folder = visit.cluster.files
    (folder / "xdg-open").write_text(f'#!/bin/sh\nprintf %s "$1" >{folder}/opened\n')
    (folder / "xdg-open").chmod(0o700)
    visit.serve(PATH=str(folder), BROWSER="any")
    link = until("the browser is started", (folder / "opened").read_text)
    visit.page.goto(link)
    visit.counts(".machine", 3)
    second = visit.page.context.new_page()
    second.goto(link)
    expect(second.locator("#locked")).to_be_visible()


def few_rights(visit: Visit) -> None:
    visit.cluster.bind("default/alice", "alice", "view")
    origin, key = visit.open(user="alice").split("#")
    visit.counts(".pod.running", WORKLOADS["default/queue"])
    visit.sees("#summary", "only the namespace default", "hidden")
    for panel in ["#machines", "#raft", "#history"]:
        visit.sees(panel, "Hidden:", '"alice"')
    visit.sees("#events", "queue-")
    visit.shoot("few-rights")
    assert not re.search("shop|web-|tokyo|1,232", visit.page.content())
    pod = visit.cluster.get("/api/v1/namespaces/shop/pods")["items"][0]["metadata"]["name"]
    for route in [f"pods/shop/{pod}", f"pods/shop/{pod}/log/main", "nodes/n1"]:
        assert visit.page.request.get(f"{origin}api/{route}", headers={"kagero-key": key}).status == 403, route

    visit.cluster.bind("shop/bob", "bob", "view")
    visit.open(user="bob")
    visit.sees("#summary", "Pods are hidden", "--namespace")
    visit.shoot("no-rights")
    visit.open("--namespace=shop", user="bob")
    visit.counts(".pod", PODS - WORKLOADS["default/queue"])


def waiting_pods(visit: Visit) -> None:
    visit.open()
    large = visit.cluster.deploy("shop/trainer", 3, pod_spec(resources={"requests": {"cpu": "9000"}}))
    broken = visit.cluster.deploy("shop/mailer", 1, pod_spec("echo no password; exit 1"))
    visit.sees("#waiting", "shop/trainer", "Insufficient cpu", "CrashLoopBackOff")
    visit.shoot("waiting")
    visit.page.get_by_role("button", name="shop/mailer", exact=True).click()
    visit.page.get_by_role("button", name="Previous logs").click()
    visit.sees("#detail pre", "no password")
    for path in [large, broken]:
        visit.cluster.request("DELETE", path)
    visit.sees("#detail", "no longer exists")
    visit.counts(".pod", PODS)


def batch(visit: Visit) -> None:
    """The Job is written as `kagero batch` writes it."""
    visit.open()
    spec = {"suspend": True, "template": {"spec": pod_spec() | {"restartPolicy": "Never"}}}
    metadata = {"labels": {"kagero.dev/batch": "a"}, "annotations": {"kagero.dev/batch-progress": "{cut"}}
    job = visit.cluster.create("batch/v1", "Job", "default/run", metadata, spec=spec)
    visit.sees("#batch", "no progress reported")
    progress = {"name": "runs/a", "total": 10000, "done": 6210, "failed": 3, "mean": 1204518.3, "secondsLeft": 40}
    progress |= {"cost": 41.0, "runners": 3, "updated": datetime.now(UTC).isoformat()}
    metadata["annotations"]["kagero.dev/batch-progress"] = json.dumps(progress)
    visit.cluster.request("PATCH", job, {"metadata": metadata})
    visit.sees("#batch", "runs/a", "6,210 of 10,000", "3 failed", "1,204,518", "40 s left", "41.00")
    visit.shoot("batch")
    visit.cluster.request("DELETE", job)
    expect(visit.page.locator("#batch")).to_be_hidden()


def tenants(visit: Visit) -> None:
    """The pods are marked as `kagero tenant` marks them. tests/operations/tenants reads the feed of real ones."""
    cluster, page = visit.cluster, visit.page

    def marks(tenant: str, name: str, version: str = "0.1.0-3f9c2a71") -> Json:
        labels = {"kagero.dev/tenant": tenant, "kagero.dev/tenant-role": name.split("-")[0]}
        members, api = {"bank": ("3", "10.0.0.208:6443"), "lab": ("1", "10.0.0.209:6443")}[tenant]
        facts = {"members": members, "address": api, "version": version}
        return {"labels": labels, "annotations": {f"kagero.dev/tenant-{key}": facts[key] for key in facts}}

    def add(tenant: str, name: str, namespace: str = "") -> str:
        path = f"{namespace or f'tenant-{tenant}'}/{name}"
        return cluster.create("v1", "Pod", path, marks(tenant, name), spec=pod_spec())

    def add_refused_member(name: str, *version: str) -> Callable[[], object]:
        """Returns what lets it have its pod."""
        metadata, selector = marks("bank", name, *version), {"kagero.dev/tenant-member": name}
        metadata["labels"] |= selector
        template = {"metadata": metadata, "spec": pod_spec() | {"hostPID": True}}
        spec = {"selector": {"matchLabels": selector}, "template": template}
        path = cluster.create("apps/v1", "Deployment", f"tenant-bank/{name}", metadata, spec=spec)
        return lambda: cluster.request("PATCH", path, {"spec": {"template": {"spec": {"hostPID": False}}}})

    visit.open()
    visit.counts(".pod.running", PODS)
    assert not page.evaluate("import('./model.js').then((model) => model.tables.sources.has('tenants'))")
    stranger = add("bank", "member-1", namespace="default")
    visit.counts(".pod.running", PODS + 1)
    expect(page.locator("#tenants")).to_be_hidden()

    namespaces = [cluster.create("v1", "Namespace", f"tenant-{name}") for name in ["bank", "lab"]]
    for name in ["member-1", "nested-0", "nested-1"]:
        add("lab", name)
    visit.sees("#tenants", "1 tenant", "1 of 1 ready", "2 of 2 nested", "0.1.0-3f9c2a71", "10.0.0.209:6443")
    expect(page.locator("#tenants td").last).to_have_text(re.compile(r"[1-9][\d.,]* .iB"))
    add_refused_member("member-1")()
    start_second = add_refused_member("member-2", "0.2.0-b41e07d5")
    start_third = add_refused_member("member-3", MARKUP)
    visit.sees("#tenants .bad", "1 of 3 ready")
    start_second()
    visit.sees("#tenants .warn", "2 of 3 ready")
    visit.sees("#tenants", "2 tenants", "0.1.0-3f9c2a71, 0.2.0-b41e07d5")
    visit.shoot("tenants")
    start_third()
    visit.sees("#tenants", "3 of 3 ready", MARKUP)
    page.set_viewport_size({"width": 360, "height": 740})
    assert page.evaluate("document.documentElement.scrollWidth") <= 360
    for rows, pods in [(1, 3), (2, PODS + 7)]:
        page.click("#tenants [data-filter=lab]")
        visit.counts("#tenants tbody tr", rows)
        visit.counts(".pod", pods)
    for path in [stranger, *namespaces]:
        cluster.request("DELETE", path)
    visit.counts(".pod", PODS)
    expect(page.locator("#tenants")).to_be_hidden()


def history_with_the_pages_role(visit: Visit) -> None:
    for number, role in enumerate(["view", "kagero:ui"]):
        visit.cluster.bind(f"carol-{number}", "carol", role)
    visit.open(user="carol")
    visit.sees("#history", f"Running pods{PODS}")
    visit.sees("#summary", "1,232.00", "leads in term", "of 3 are up")
    assert "hidden" not in visit.page.inner_text("main").lower()
    visit.page.locator("figure").first.hover()
    visit.sees("#history header", "at ")
    visit.shoot("history")
    for name in ["24h", "90d"]:
        with visit.page.expect_response(f"**/history/{name}") as answer:
            visit.page.get_by_role("button", name=name).click()
        assert answer.value.ok, answer.value.text()


def killed_leader(visit: Visit) -> str:
    cluster, page = visit.cluster, visit.page
    victim = cluster.asked = cluster.get(STATUS)["leader"]
    visit.open()
    visit.counts(".pod.running", PODS)
    visit.sees("#contact", f"through {victim}")
    lost = page.locator(f"#node-{victim} .pod").count()
    assert lost > 0
    page.evaluate(COUNT_FLIGHTS)
    began = time.monotonic()
    cluster.kill(victim)
    visit.counts(f".machine[data-role=leader]:not(#node-{victim})", 1)
    took = time.monotonic() - began
    status = until("a status", lambda: cluster.get(STATUS))
    visit.sees("#summary", f"{status['leader']} leads in term {status['term']}", f"{victim} is down")
    visit.sees("#raft tr[data-role=leader] td:nth-of-type(3)", str(status["term"]))
    visit.shoot("dead-leader")
    visit.counts(f".pod.running[aria-label*='moved from {victim}']", lost)
    assert page.evaluate("flights") >= lost
    visit.shoot("moved")
    shown = page.locator(".pod.running").evaluate_all("(all) => all.map((pod) => [pod.id, pod.closest('article').id])")
    pods = cluster.get(f"/api/v1/pods?fieldSelector=spec.nodeName!={victim}")["items"]
    assert dict(shown) == {pod["metadata"]["uid"]: f"node-{pod['spec']['nodeName']}" for pod in pods}
    visit.sees("#contact", "Live")
    return f"successor shown {took:.1f} s after the asked leader's death"


def silent_node(visit: Visit) -> None:
    """A user with one namespace, who may not read the members' addresses from the status."""
    cluster, victim = visit.cluster, visit.cluster.asked
    cluster.bind("default/dave", "dave", "view")
    visit.open(user="dave")
    visit.sees("#contact", address(victim))
    with frozen(cluster, [victim]):
        cluster.asked = next(name for name in NAMES if name != victim)
        about = {"kind": "Pod", "namespace": "default", "name": "witness"}
        until("a leader", lambda: cluster.get(STATUS)["leader"] != victim)
        cluster.create("v1", "Event", "default/witness", involvedObject=about, message="written meanwhile")
        visit.sees("#events", "written meanwhile")
        visit.sees("#contact", "Live")


def old_picture(visit: Visit) -> None:
    visit.open()
    visit.counts(".pod.running", PODS)
    with frozen(visit.cluster, [name for name in NAMES if name != visit.cluster.asked]):
        visit.sees("#old", "s old")
        visit.counts(".old .pod.running", PODS)
        visit.shoot("old")
    visit.sees("#contact", "Live")
    visit.commands[0].kill()
    visit.sees("#old", "has ended")


def notice_with_reduced_motion(visit: Visit) -> None:
    cluster, page = visit.cluster, visit.page
    page.emulate_media(reduced_motion="reduce")
    visit.open()
    visit.counts(".pod.running", PODS)
    page.evaluate(COUNT_FLIGHTS)
    victim = page.locator(".machine:has(.running) .name").first.inner_text()
    cluster.kagero("evict", victim, "--in=90s", f"--api={address(cluster.asked)}")
    visit.sees(f"#node-{victim}", "ends in", "moved away")
    visit.shoot("notice")
    expect(page.locator(".countdown")).not_to_have_text(page.text_content(".countdown"))
    assert page.evaluate("flights") == 0
    cluster.kill(victim)


def hundred_nodes(visit: Visit) -> str:
    """The added Nodes and Pods are objects in the real cluster, without processes."""
    cluster, page = visit.cluster, visit.page
    ready = {"conditions": [{"type": "Ready", "status": "True"}]}
    # Replicas that spread to such a Node would never start.
    taint = {"key": "hollow", "effect": "NoSchedule"}

    def add_node(number: int) -> None:
        name, labels = f"spot-{number:03}", {"topology.kubernetes.io/zone": f"tokyo-{'abc'[number % 3]}"}
        status = ready | {"capacity": {"cpu": "4", "memory": "8Gi"}}
        cluster.create("v1", "Node", name, {"labels": labels}, spec={"taints": [taint]}, status=status)
        for index in range(50):
            spec = pod_spec() | {"nodeName": name, "tolerations": [{"operator": "Exists"}]}
            pod = cluster.create("v1", "Pod", f"default/load-{number * 50 + index:04}", spec=spec)
            cluster.request("PATCH", f"{pod}/status", {"status": ready | {"phase": "Running"}})

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(add_node, range(100)))
    times = []

    @contextmanager
    def timed(what: str) -> Iterator[None]:
        began = time.monotonic()
        yield
        times.append(f"{what} {time.monotonic() - began:.1f} s")

    with timed("first picture"):
        visit.open()
        visit.counts(".machine", 103)
        visit.sees("#summary", f"of {5000 + PODS:,} run")
    visit.shoot("100-nodes")
    draw = """new Promise((done) => requestAnimationFrame(() => {
      let began;
      requestAnimationFrame(() => (began = performance.now()));
      dispatchEvent(new Event("redraw"));
      requestAnimationFrame(() => done(document.body.offsetHeight && performance.now() - began));
    }))"""
    times.append(f"one drawing {sorted(page.evaluate(draw) for _ in range(21))[10]:.0f} ms")
    with timed("filter to 1,000 cells"):
        page.fill("#name", "load-4")
        visit.counts(".pod", 1000)
    visit.shoot("100-nodes-filtered")
    with timed("a deletion"):
        cluster.request("DELETE", "/api/v1/namespaces/default/pods/load-4000?gracePeriodSeconds=0")
        visit.counts(".pod", 999)
    page.click("#node-spot-099 .name")
    visit.counts("#detail li", 50)
    visit.shoot("machine")
    peak = re.search(r"VmHWM:\s+(\d+)", Path(f"/proc/{visit.commands[0].pid}/status").read_text())[1]
    return f"100 nodes with 5,000 pods: {', '.join(times)}, the command's peak {int(peak) // 1024} MiB"


CHECKS: list[Callable[[Visit], str | None]] = [
    filters_and_keyboard,
    markup_stays_text,
    key_and_origin,
    opened_link_works_once,
    few_rights,
    dropped_requests,
    hidden_tab,
    healthy,
    waiting_pods,
    dead_sites,
    failing_backup,
    unknown_problems,
    one_server,
    batch,
    tenants,
    history_with_the_pages_role,
    killed_leader,
    silent_node,
    old_picture,
    notice_with_reduced_motion,
    hundred_nodes,
]


def main(names: list[str]) -> None:
    known = {check.__name__: check for check in CHECKS}
    if set(names) - set(known):
        sys.exit(f"unknown check; choose from {', '.join(known)}")
    logs = Path(os.environ["LOGS"], "ui").resolve()
    if logs.exists():
        shutil.rmtree(logs)
    logs.mkdir(parents=True)
    cluster = Cluster(logs)
    populate(cluster)
    passed, failed = [], 0
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path="/usr/bin/chromium", args=["--disable-lcd-text"])
        for name in names or known:
            visit, began = Visit(cluster, browser), time.monotonic()
            try:
                cluster.heal()
                figures = known[name](visit)
                assert not visit.faults, "the page reported errors"
                passed.append(figures)
                print(f"ok: {name} ({time.monotonic() - began:.0f} s)")
            except Exception:
                failed += 1
                print(f"FAILED: {name} {visit.faults[:3]}\n{traceback.format_exc()[:2500]}")
                visit.shoot(f"failed-{name}")
            visit.close()
    print(f"screenshots and logs are in {logs}")
    print(f"{len(passed)} passed, {failed} failed; {'; '.join(filter(None, passed))}")
    sys.exit(failed > 0)


if __name__ == "__main__":
    main(sys.argv[1:])
