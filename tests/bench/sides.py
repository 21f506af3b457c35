"""Runs one measurement on Kagero and on real Kubernetes, one after the other, each on a closed host of its own."""

import argparse
import http.client
import json
import os
import re
import shutil
import ssl
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

CHECKOUT = Path(__file__).resolve().parents[2]
TOOLS = CHECKOUT / "tests/tools"
PROGRAM = Path(os.environ.get("KAGERO") or CHECKOUT / "target/release/kagero").resolve()
KAGERO, KUBERNETES = "Kagero", "Kubernetes"
CORE = "/api/v1/namespaces/default"
DEPLOYMENTS = "/apis/apps/v1/namespaces/default/deployments"
WAIT_SECONDS = 240
# How long a cluster rests before its memory is read.
REST_SECONDS = 12

Figures = dict[str, float]


def positive(text: str) -> int:
    if int(text) < 1:
        raise argparse.ArgumentTypeError("must be at least 1")
    return int(text)


def program(text: str) -> Path:
    if not Path(text).is_file() or not os.access(text, os.X_OK):
        raise argparse.ArgumentTypeError(f"{text} is no program")
    return Path(text).resolve()


def parser(description: str | None) -> argparse.ArgumentParser:
    result = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    result.add_argument("--only-kagero", action="store_true", help="leave Kubernetes out, to compare two builds")
    result.add_argument("--side", choices=[KAGERO, KUBERNETES], help=argparse.SUPPRESS)
    return result


def run(*command: str | Path) -> str:
    """Returns what a command prints. Ends the benchmark if it fails."""
    result = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False)
    if result.returncode:
        sys.exit(f"{result.stdout}failed with code {result.returncode}: {' '.join(map(str, command))}")
    return result.stdout.strip()


def until(what: str, is_true: Callable[[], object], interval: float = 0.05) -> None:
    deadline = time.monotonic() + WAIT_SECONDS
    while not is_true():
        if time.monotonic() > deadline:
            sys.exit(f"not true after {WAIT_SECONDS} s: {what}; use an idle machine, or fewer --pods")
        time.sleep(interval)


def prepare(only_kagero: bool, needed: dict[str, str]) -> None:
    """Installs Kubernetes, and names what else is missing. `needed` maps programs to their Debian packages."""
    if os.geteuid() != 0:
        sys.exit("the clusters run in their own namespaces; run this as root")
    if not os.access(PROGRAM, os.X_OK):
        sys.exit(f"{PROGRAM} is missing; run `cargo build --release`, or set KAGERO")
    needed = needed | {"ip": "iproute2", "curl": "curl", "openssl": "openssl"}
    if missing := sorted({package for program, package in needed.items() if not shutil.which(program)}):
        sys.exit(f"missing; on Debian: apt-get install {' '.join(missing)}")
    if not only_kagero or not shutil.which("kubectl"):
        os.environ["PATH"] = f"{run(TOOLS / 'kubernetes-programs')}:{os.environ['PATH']}"


def compare(only_kagero: bool) -> None:
    """Calls this script again with each `--side`, and prints the figures as a Markdown table."""
    columns: dict[str, Figures] = {}
    for side in [KAGERO] if only_kagero else [KAGERO, KUBERNETES]:
        print(f"measuring {side}", file=sys.stderr)
        version = run(PROGRAM, "version") if side == KAGERO else run("kube-apiserver", "--version")
        columns[version] = json.loads(run(TOOLS / "closed-host", sys.executable, "-B", *sys.argv, "--side", side))
    headings = [*columns] if only_kagero else [*columns, "times better"]
    print(f"| | {' | '.join(headings)} |\n|---|{'--:|' * len(headings)}")
    for row in next(iter(columns.values())):
        figures = [column[row] for column in columns.values()]
        if not only_kagero:
            kagero, kubernetes = figures
            # The other rows are times and sizes, where less is better.
            figures.append(kagero / kubernetes if " a second" in row else kubernetes / kagero)
        cells = [f"{figure:,.{(figure < 10) + (figure < 100)}f}" for figure in figures]
        print(f"| {row} | {' | '.join(cells)} |")


def report(measure: Callable[[Path], Figures]) -> None:
    """Measures one side in a new folder, and prints the figures for `compare`. Shows the logs after a failure."""
    if "CLOSED_HOST" not in os.environ:
        sys.exit("--side works only inside tests/tools/closed-host; leave it out")
    folder = Path(tempfile.mkdtemp())
    try:
        print(json.dumps(measure(folder)))
    except Exception, SystemExit:
        for log in folder.glob("*.log"):
            print(f"== {log.name}", *log.read_text().splitlines()[-8:], sep="\n", file=sys.stderr)
        raise


def kubectl(folder: Path) -> list[str]:
    return ["kubectl", f"--kubeconfig={folder}/kubeconfig", f"--cache-dir={folder}/cache"]


def start_kagero(folder: Path, runtime: str, members: int = 1) -> None:
    """Starts a cluster whose members all vote, and writes `folder`/kubeconfig for the first, which leads."""
    host, secret = os.environ["CLOSED_HOST"], folder / "secret"
    secret.touch(mode=0o600)
    secret.write_text(run(PROGRAM, "secret"))
    (folder / "kubeconfig").write_text(run(PROGRAM, "kubeconfig", "--secret", secret, "--server", f"{host}:6443"))
    for index in range(members):
        name = f"bench-{index + 1}" if index else "bench"
        flags = f"--voters {members} --cloud none --runtime {runtime}"
        flags += f" --listen {host}:{7443 + 10 * index} --api {host}:{6443 + index}"
        flags += f" --seeds {host}:7443 --data-dir {folder}/{name}" if index else " --init"
        start_node(folder, name, flags)

    def count_voters() -> int:
        status = json.loads(run(*kubectl(folder), "get", "--raw", "/kagero/v1/status"))
        return sum(member["role"] in ("leader", "voter") for member in status["members"])

    until(f"{members} members vote", lambda: count_voters() == members, interval=0.5)


def start_node(folder: Path, name: str, flags: str) -> None:
    # The name of the node's cgroup comes from this path, and all closed hosts share the cgroups.
    flags += f" --name {name} --run-dir /run/{folder.name}-{name}"
    with (folder / f"{name}.log").open("w") as log:
        node = subprocess.Popen([PROGRAM, "run", "--secret", folder / "secret", *flags.split()], stdout=log, stderr=log)

    def is_ready() -> bool:
        if node.poll() is not None:
            sys.exit(f"the node {name} ended with code {node.returncode}; see its log above")
        command = [*kubectl(folder), "wait", "--for=condition=Ready", f"node/{name}"]
        return subprocess.run(command, capture_output=True, check=False).returncode == 0

    until(f"the node {name} is ready", is_ready, interval=0.5)


class Api:
    """A client with TLS and the token of a ServiceAccount, whose rights come from RBAC."""

    def __init__(self, folder: Path) -> None:
        admin = kubectl(folder)
        run(*admin, "create", "serviceaccount", "bench")
        rights = ["--clusterrole=cluster-admin", "--serviceaccount=default:bench"]
        run(*admin, "create", "clusterrolebinding", "bench", *rights)
        self.url = run(*admin, "config", "view", "--minify", "-o", "jsonpath={.clusters[0].cluster.server}")
        # Debian's kubectl has no `create token`.
        request = folder / "token.json"
        request.write_text('{"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {}}')
        answer = run(*admin, "create", "--raw", f"{CORE}/serviceaccounts/bench/token", "-f", request)
        self.token: str = json.loads(answer)["status"]["token"]
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
        address = self.url.removeprefix("https://")
        self.connection = http.client.HTTPSConnection(address, timeout=WAIT_SECONDS, context=tls)

    def call(self, method: str, path: str, body: object = None) -> Any:
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": "application/json"}
        self.connection.request(method, path, json.dumps(body) if body else None, headers)
        response = self.connection.getresponse()
        text = response.read().decode()
        if response.status >= 300:
            sys.exit(f"{method} {path}: {response.status} {text}")
        return json.loads(text)

    def deploy(self, name: str, replicas: int, pod_spec: object) -> None:
        template = {"metadata": {"labels": {"app": name}}, "spec": pod_spec}
        spec = {"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": template}
        deployment = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec}
        self.call("POST", DEPLOYMENTS, deployment)

    def count(self, field: str) -> int:
        """The sum of a field over the statuses of all Deployments."""
        return sum(item.get("status", {}).get(field, 0) for item in self.call("GET", DEPLOYMENTS)["items"])

    def rest(self) -> None:
        self.connection.close()
        time.sleep(REST_SECONDS)


def memory(without: str = "") -> float:
    """The PSS in MB of all processes of the closed host, except the benchmark's own and those named `without`."""
    by_name: dict[str, list[float]] = {}
    for process in Path("/proc").glob("[0-9]*"):
        try:
            name, usage = (process / "comm").read_text().strip(), (process / "smaps_rollup").read_text()
        except FileNotFoundError, ProcessLookupError:
            continue  # It has ended.
        if int(process.name) not in (1, os.getpid()) and name != without:
            by_name.setdefault(name, []).append(int(re.findall(r"\nPss: +(\d+)", usage)[0]) * 1024 / 1e6)
    parts = [f"{len(sizes)} x {name}: {sum(sizes):.1f} MB" for name, sizes in by_name.items()]
    print(" ", ", ".join(parts), file=sys.stderr)
    return sum(map(sum, by_name.values()))
