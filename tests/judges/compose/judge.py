"""judge.py SAMPLES KUBECONFIG: gives each translated project to Kubernetes and to Kagero, then runs one project."""

import collections
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import clusters
import yaml

INPUTS = Path(__file__).parent / "inputs"
# The samples that cannot run on a cluster, each with a path that the refusal must name.
REFUSED = {
    "pihole-cloudflared-DoH": "services.cloudflared.networks.dns-net.ipv4_address",
    "portainer": "services.portainer.volumes[0]",
    "traefik-golang": "services.frontend.volumes[0]",
    "wasmedge-kafka-mysql": "services.etl.runtime",
    "wasmedge-mysql-nginx": "services.backend.runtime",
}
# The projects that ask for more than the level `baseline` allows.
PRIVILEGED = {"plex", "wireguard", "keys"}
TRANSLATED_MIN = 33
# (what is checked, what was seen, what is right)
Check = tuple[str, object, object]


def run(*command: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, capture_output=True, text=True, check=False, timeout=300)


def up(file: Path, *options: str) -> subprocess.CompletedProcess[str]:
    return run(os.environ["KAGERO"], "compose", "up", "-f", str(file), *options)


def objections(server: clusters.Server, objects: list[dict[str, Any]], level: str) -> Iterator[str]:
    """What a server has against the objects, or against their pods."""
    name = objects[0]["metadata"]["name"]
    labels = {"pod-security.kubernetes.io/enforce": level}
    server.create(clusters.make("Namespace", name, {"metadata": {"labels": labels}}))
    server.create(clusters.make("ServiceAccount", "default"), name)
    workloads = [thing for thing in objects if "template" in thing.get("spec", {})]
    pods = [clusters.make("Pod", thing["metadata"]["name"], thing["spec"]["template"]) for thing in workloads]
    for thing in objects[1:] + pods:
        answer = server.send("POST", clusters.collection(thing, name) + "?dryRun=All&fieldValidation=Strict", thing)
        if objection := answer.body.get("message") or answer.headers.get("Warning"):
            yield f"{thing['kind']} {thing['metadata']['name']}: {objection}"


def translation(name: str, file: Path) -> Iterator[Check]:
    result = up(file, "--dry-run")
    if name in REFUSED:
        yield f"{name} is refused", (result.returncode, result.stdout, REFUSED[name] in result.stderr), (1, "", True)
        return
    yield f"{name} translates", result.returncode and result.stderr, 0
    if result.returncode:
        return
    yield f"{name} translates alike again", up(file, "--dry-run").stdout == result.stdout, True
    yield f"{name} names its level", "enforce=privileged" in result.stderr, name in PRIVILEGED
    documents = filter(None, yaml.load_all(result.stdout, yaml.CSafeLoader))
    objects = [thing for document in documents for thing in document.get("items", [document])]
    level = "privileged" if name in PRIVILEGED else "baseline"
    for title, server in zip(["Kubernetes", "Kagero"], clusters.servers, strict=True):
        yield f"{title} accepts {name}", list(objections(server, objects, level)), []


def inside(service: str, script: str) -> str:
    command = ["kubectl", "exec", "-n", "meaning", f"deploy/{service}", "--", "sh", "-c", script]
    return " ".join(run(*command).stdout.split())


def generations() -> list[str]:
    form = "jsonpath={range .items[*]}{.metadata.name}={.metadata.generation} {end}"
    return run("kubectl", "get", "deploy", "-n", "meaning", "-o", form).stdout.split()


def meaning(folder: Path) -> Iterator[Check]:
    """What the containers of a running project see."""
    for name in ["site/page", "tools/run", "token"]:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text("first\n")
    (folder / "tools/run").chmod(0o755)
    file = Path(shutil.copy(INPUTS / "meaning.yaml", folder))
    # At the level of `kagero dev`, the services would get this folder itself, and no copy.
    run("kubectl", "create", "namespace", "meaning")
    run("kubectl", "label", "namespace", "meaning", "pod-security.kubernetes.io/enforce=baseline")
    result = up(file)
    yield "up", result.returncode and result.stderr, 0
    get = "timeout 3 wget -qO-"
    for title, service, script, expected in [
        ("a user by name", "db", "id -u; id -g", "70 71"),
        ("a volume has the image's owner", "db", "stat -c %u:%g:%a /srv/data", "70:71:750"),
        ("a secret's owner", "db", "cat /run/secrets/token; stat -c %u:%a /run/secrets/token", "first 70:400"),
        ("the one-off ran once, between db and web", "web", "cat /at-start", "image"),
        ("names", "web", f"for name in db sql main linked; do {get} $name; done", "image image image image"),
        ("dollars", "web", 'echo "$PRICE"; cat /note', "$(A) $$ $A a$b"),
        ("a read-only folder", "web", "ls -A /tools; stat -c %a /tools/run; touch /tools/x || echo no", "run 755 no"),
        ("a writable folder", "web", "echo kept >/site/upload; cat /site/*", "first kept"),
        ("an anonymous volume", "web", "cat /srv/data/*", "image"),
        ("the volumes of two other services", "web", "cat /shared/index.html /other/*", "image image"),
        ("tmpfs", "web", "stat -fc %T /scratch", "tmpfs"),
        ("a common network", "guest", f"{get} web/page", "first"),
        ("another network", "guest", f"{get} db || echo no", "no"),
        ("an internal network", "db", f"{get} guest || echo no", "no"),
        ("a published port", "web", f"{get} {os.environ['CLOSED_HOST']}:8081", "image"),
    ]:
        yield title, inside(service, script), expected
    yield "a second up", (up(file).returncode, generations()), (0, ["db=1", "guest=1", "web=1"])
    (folder / "site/page").write_text("second\n")
    yield "up with a changed file", (up(file).returncode, generations()), (0, ["db=1", "guest=1", "web=2"])
    yield "the change arrives, and data stays", inside("web", "cat /site/* /at-start"), "second kept image"
    inside("db", "rm /srv/data/healthy")
    waited = run("kubectl", "wait", "-n", "meaning", "deploy/db", "--for=jsonpath={.status.unavailableReplicas}=1")
    yield "an unhealthy service resolves", (waited.returncode, inside("web", f"{get} db")), (0, "image")


def main() -> int:
    clusters.servers.extend(clusters.Server(path) for path in [sys.argv[2], os.environ["KUBECONFIG"]])
    clusters.discover()
    files = sorted(file for file in Path(sys.argv[1]).glob("*/*") if re.search(r"compose\.ya?ml$", file.name))
    checks: list[Check] = []
    levels: collections.Counter[bool] = collections.Counter()
    for file in files:
        name = file.parent.name
        own = list(translation(name, file))
        levels[name in PRIVILEGED] += name not in REFUSED and all(seen == right for _, seen, right in own)
        checks += own
    checks.append(("enough samples translate", levels.total() >= TRANSLATED_MIN, True))
    checks += translation("keys", INPUTS / "keys.yaml")
    checks += meaning(Path(os.environ["TMPDIR"]) / "meaning")
    failures = [f"FAILED {title}: {seen!r}, not {right!r}\n" for title, seen, right in checks if seen != right]
    figures = f"of {len(files)} samples, {levels[False]} translate at the default level, {levels[True]} only privileged"
    print(f"{''.join(failures)}{len(checks) - len(failures)} passed, {len(failures)} failed; {figures}")
    return int(bool(failures))


if __name__ == "__main__":
    sys.exit(main())
