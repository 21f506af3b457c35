"""Real nodes on the `closed-host`, whose pods are processes, and the objects that the checks give them."""

import base64
import http.client
import json
import os
import re
import ssl
import subprocess
import tempfile
import threading
import time
import uuid
from collections.abc import Callable
from pathlib import Path
from typing import Any

KAGERO = os.environ["KAGERO"]
# Each wait ends as soon as its condition holds.
WAIT_SECONDS = 120
NAMES = ["n1", "n2", "n3"]
Json = dict[str, Any]


def until(what: str, condition: Callable[[], Any]) -> Any:
    deadline, problem = time.monotonic() + WAIT_SECONDS, None
    while time.monotonic() < deadline:
        try:
            if result := condition():
                return result
        except OSError as error:
            problem = error
        time.sleep(0.25)
    raise AssertionError(f"not within {WAIT_SECONDS} s: {what} ({problem})")


def host(name: str) -> str:
    """Not loopback, which the Service `kubernetes` would not list."""
    return f"192.168.77.1{name[1]}"


def address(name: str) -> str:
    return f"{host(name)}:6443"


class Cluster:
    """The `closed-host` ends its processes and removes its files."""

    def __init__(self, logs: Path, names: list[str] = NAMES) -> None:
        self.names = names
        self.logs, self.files = logs, Path(tempfile.mkdtemp())
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(self.files)}
        self.secret = self.files / "secret"
        self.secret.touch(0o600)
        self.secret.write_bytes(subprocess.run([KAGERO, "secret"], capture_output=True, check=True).stdout)
        (self.files / "store").mkdir()
        self.asked = names[0]
        parts = re.findall(r'-data"?: "?([\w+/=]+)', self.kubeconfig().read_text())
        authority, *identity = (base64.b64decode(part).decode() for part in parts)
        (self.files / "admin.pem").write_text("\n".join(identity))
        self.tls = ssl.create_default_context(cadata=authority)
        self.tls.verify_flags &= ~ssl.VERIFY_X509_STRICT
        self.tls.load_cert_chain(self.files / "admin.pem")
        self.connections = threading.local()
        self.nodes: dict[str, subprocess.Popen[bytes]] = {}
        for name in self.names:
            subprocess.run(["ip", "address", "add", host(name), "dev", "eth0"], check=True)
        self.heal()

    def heal(self) -> None:
        """Starts the nodes that do not run, and waits until all are ready."""
        for name, zone in zip(self.names, "abc", strict=False):
            if name in self.nodes:
                continue
            flags = {
                "name": name,
                "secret": self.secret,
                "listen": f"{host(name)}:7443",
                "api": address(name),
                "seeds": ",".join(f"{host(other)}:7443" for other in self.names),
                "runtime": "process",
                "cloud": "none",
                "ingress": f"{host(name)}:80,{host(name)}:443",
                "machine-id": name,
                "boot-id": uuid.uuid4(),
                "run-dir": f"/run/{name}",
                "data-dir": self.files / name,
                "snapshots": f"file://{self.files}/store",
                "node-labels": f"topology.kubernetes.io/zone=tokyo-{zone}",
            }
            command = [KAGERO, "run", *(f"--{flag}={value}" for flag, value in flags.items())]
            with (self.logs / f"{name}.log").open("a") as log:
                self.nodes[name] = subprocess.Popen(command, stdout=log, stderr=log, env=self.environment)
        for name in self.names:
            self.asked = name
            until(f"{self.asked} is ready", lambda: self.request("GET", "/readyz"))

    def ready_nodes(self) -> int:
        nodes = self.get("/api/v1/nodes")["items"]
        conditions = [each for node in nodes for each in node["status"].get("conditions", [])]
        return sum((each["type"], each["status"]) == ("Ready", "True") for each in conditions)

    def kill(self, name: str) -> None:
        process = self.nodes.pop(name)
        process.kill()
        process.wait()
        self.asked = min(self.nodes, default=name)

    def kagero(self, *arguments: str) -> str:
        command = [KAGERO, *arguments, f"--secret={self.secret}"]
        result = subprocess.run(command, capture_output=True, text=True, env=self.environment)
        assert result.returncode == 0, result.stderr
        return result.stdout

    def kubeconfig(self, *user: str) -> Path:
        path = self.files / "-".join(["kubeconfig", self.asked, *user])
        path.write_text(self.kagero("kubeconfig", *user, "--server", address(self.asked)))
        return path

    def request(self, method: str, path: str, body: Json | None = None) -> bytes:
        # Only writes reuse a connection, since thousands follow each other.
        connection, used = vars(self.connections).pop(self.asked, (None, 0))
        if body is None or time.monotonic() - used > 1:
            connection = http.client.HTTPSConnection(address(self.asked), context=self.tls, timeout=60)
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        connection.request(method, path, body and json.dumps(body).encode(), {"Content-Type": kind})
        response = connection.getresponse()
        answer = response.read()
        if response.status >= 300:
            raise OSError(f"{method} {path}: {answer.decode()}")
        vars(self.connections)[self.asked] = (connection, time.monotonic())
        return answer

    def get(self, path: str) -> Json:
        return json.loads(self.request("GET", path))

    def create(self, version: str, kind: str, name: str, metadata: Json | None = None, **fields: Any) -> str:
        """The name may be NAMESPACE/NAME. Returns the object's path."""
        namespace, _, name = name.rpartition("/")
        group = "/api/v1" if version == "v1" else f"/apis/{version}"
        path = f"{group}{namespace and '/namespaces/'}{namespace}/{kind.lower()}{'es' if kind.endswith('s') else 's'}"
        metadata = {"name": name, **(metadata or {})}
        self.request("POST", path, {"apiVersion": version, "kind": kind, "metadata": metadata, **fields})
        return f"{path}/{name}"

    def deploy(self, name: str, replicas: int, spec: Json, metadata: Json | None = None) -> str:
        """`metadata` is that of the pods."""
        metadata = metadata or {}
        labels = {"app": name.split("/")[1], **metadata.get("labels", {})}
        template = {"metadata": metadata | {"labels": labels}, "spec": spec}
        spec = {"replicas": replicas, "selector": {"matchLabels": labels}, "template": template}
        return self.create("apps/v1", "Deployment", name, spec=spec)

    def bind(self, name: str, user: str, role: str) -> None:
        group, kind = "rbac.authorization.k8s.io", "RoleBinding" if "/" in name else "ClusterRoleBinding"
        reference = {"apiGroup": group, "kind": "ClusterRole", "name": role}
        self.create(f"{group}/v1", kind, name, roleRef=reference, subjects=[{"kind": "User", "name": user}])


def pod_spec(script: str = "exec sleep 3600", **container: Any) -> Json:
    container = {"name": "main", "image": "none", "command": ["/bin/sh", "-c", script], **container}
    return {"terminationGracePeriodSeconds": 1, "containers": [container]}
