"""What the stories share: the cluster's API, their pods, and the record of what each step showed."""

import base64
import contextlib
import hashlib
import http.client
import json
import re
import ssl
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlsplit

import published
import yaml
from machine import WAIT_SECONDS, Failure, Machine, call, wait_for
from published import Json

CORE, STORAGE = "/api/v1", "/apis/storage.k8s.io/v1"
PODS, CLAIMS = f"{CORE}/namespaces/default/pods", f"{CORE}/namespaces/default/persistentvolumeclaims"
# A step ends when the driver has had no call for so long.
QUIET_SECONDS = 4
# Calls that come by the clock, or that only ask what the driver is and can do.
UNCOUNTED = re.compile(r"Identity/|GetCapabilities$|ListVolumes$|NodeGetVolumeStats$")


def sha256(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()


def pod(name: str, volume: Json = None, container: Json = None, **spec: Json) -> Json:
    """A pod that sleeps, with the volume at /data."""
    main = {"name": "main", "image": published.BUSYBOX, "command": ["sleep", "1000000"]}
    if volume:
        spec["volumes"] = [{"name": "data"} | volume]
        main["volumeMounts"] = [{"name": "data", "mountPath": "/data"}]
    spec |= {"containers": [main | (container or {})], "terminationGracePeriodSeconds": 1}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}


def claim(name: str, storage_class: str, mode: str = "ReadWriteOnce", **spec: Json) -> Json:
    spec |= {"storageClassName": storage_class, "accessModes": [mode], "resources": {"requests": {"storage": "8Mi"}}}
    return {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name}, "spec": spec}


def claimed(name: str, **more: Json) -> Json:
    return {"persistentVolumeClaim": {"claimName": name} | more}


def storage_class(name: str, driver: str, **more: Json) -> Json:
    kind = {"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass"}
    return kind | {"metadata": {"name": name}, "provisioner": driver} | more


def has_condition(of: Json, kind: str, status: str = "True") -> bool:
    conditions = (of or {}).get("status", {}).get("conditions") or []
    return any(each["type"] == kind and each["status"] == status for each in conditions)


def expect(what: str, seen: Json, wanted: Json) -> None:
    if seen != wanted:
        raise Failure(f"{what}: expected {wanted!r}, saw {seen!r}")


class Story:
    def __init__(self, machine: Machine) -> None:
        self.machine = machine
        # By the step's name: its `calls` and its `facts`.
        self.steps: dict[str, Json] = {}
        # What differs from run to run, with a name that does not.
        self.names = {machine.name: "NODE"}
        self.lines: set[str] = set()
        self.facts: dict[str, Json] = {}
        self.calls: list[Json] = []
        self.began = time.monotonic()
        config = yaml.safe_load(machine.kubeconfig.read_text())
        user, self.server = config["users"][0]["user"], urlsplit(config["clusters"][0]["cluster"]["server"]).netloc
        self.headers = {"Authorization": f"Bearer {user['token']}"} if "token" in user else {}
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self.tls.check_hostname, self.tls.verify_mode = False, ssl.CERT_NONE
        if "token" not in user:
            parts = [base64.b64decode(user[f"client-{part}-data"]) for part in ("certificate", "key")]
            (machine.files / "client.pem").write_bytes(b"\n".join(parts))
            self.tls.load_cert_chain(machine.files / "client.pem")

    def send(self, method: str, path: str, body: Json = None) -> str | None:
        """The answer's text; None if a GET finds nothing."""
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        connection = http.client.HTTPSConnection(self.server, context=self.tls, timeout=WAIT_SECONDS)
        with contextlib.closing(connection):
            connection.request(method, path, body and json.dumps(body), self.headers | {"Content-Type": kind})
            response = connection.getresponse()
            text = response.read().decode()
        if (method, response.status) == ("GET", 404):
            return None
        if response.status >= 300:
            raise Failure(f"{method} {path}: {response.status} {text}")
        for warning in response.headers.get_all("Warning", []):
            self.facts.setdefault("warnings", []).append(warning)
        return text

    def get(self, path: str) -> Json:
        return json.loads(self.send("GET", path) or "null")

    def items(self, path: str) -> list[Json]:
        return (self.get(path) or {}).get("items", [])

    def node(self) -> Json:
        return self.get(f"{CORE}/nodes/{self.machine.name}")

    def create(self, *objects: Json) -> None:
        for each in objects:
            kind = each["kind"].lower()
            group = CORE if each["apiVersion"] == "v1" else f"/apis/{each['apiVersion']}"
            is_global = kind.startswith("cluster") or group == STORAGE
            scope = "" if is_global else f"/namespaces/{each['metadata'].get('namespace', 'default')}"
            self.send("POST", f"{group}{scope}/{kind}{'es' if kind.endswith('s') else 's'}", each)

    def remove(self, path: str) -> None:
        self.send("DELETE", path)
        wait_for(f"{path} is gone", lambda: self.get(path) is None)

    def await_ready(self, name: str) -> None:
        wait_for(f"the pod {name} is ready", lambda: has_condition(self.get(f"{PODS}/{name}"), "Ready"))

    def run(self, wanted: Json) -> None:
        self.create(wanted)
        self.await_ready(wanted["metadata"]["name"])

    def why_unscheduled(self, name: str) -> str:
        """The first sentence of the scheduler's answer. Kubernetes adds one about preemption."""
        path = f"{PODS}/{name}"
        wait_for(f"the pod {name} fits nowhere", lambda: has_condition(self.get(path), "PodScheduled", "False"))
        return re.split(r"\.(?: |$)", self.get(path)["status"]["conditions"][0]["message"])[0]

    def shell(self, name: str, script: str) -> str:
        kubectl = ["kubectl", "--kubeconfig", str(self.machine.kubeconfig), f"--cache-dir={self.machine.files}/cache"]
        return call("timeout", str(WAIT_SECONDS), *kubectl, "exec", name, "--", "sh", "-ec", script).strip()

    def restarts(self, name: str) -> int:
        return self.get(f"{PODS}/{name}")["status"]["containerStatuses"][0]["restartCount"]

    def boot(self) -> None:
        self.machine.boot()
        boot = (self.machine.files / "boot").read_text().strip()

        def is_up() -> bool:
            node = self.node()
            return has_condition(node, "Ready") and node["status"]["nodeInfo"]["bootID"] == boot

        wait_for("the node is ready", is_up)

    @staticmethod
    def log_lines(container: str) -> list[str]:
        """From the files, which outlive the container and the node's process."""
        lines = []
        for file in Path("/var/log/pods").glob(f"*/{container}/*.log"):
            # Its pod may just have been removed.
            with contextlib.suppress(FileNotFoundError):
                lines += [line.split(" ", 3)[-1] for line in file.read_text().split("\n")[:-1]]
        return sorted(lines)

    def new_calls(self) -> list[Json]:
        """What the host-path driver has logged since the last look. It logs whole requests, with their secrets."""
        lines = [line for line in self.log_lines("hostpath") if "] gRPCCall: " in line and line not in self.lines]
        self.lines.update(lines)
        return [json.loads(line.split("] gRPCCall: ")[1]) | {"Time": line.split()[1]} for line in lines]

    def learn_names(self) -> None:
        for each in self.items(PODS):
            name, uid = each["metadata"]["name"], each["metadata"]["uid"]
            self.names |= {uid: f"UID({name})", sha256(f"{uid}data"): f"SHA256(UID({name})+data)"}
        for volume in self.items(f"{CORE}/persistentvolumes"):
            name, csi = volume["spec"]["claimRef"]["name"], volume["spec"]["csi"]
            self.names[volume["spec"]["claimRef"]["uid"]] = f"UID(claim:{name})"
            self.names[csi["volumeHandle"]] = f"HANDLE({name})"
            self.names[sha256(csi["volumeHandle"])] = f"SHA256(HANDLE({name}))"
            attachment = sha256(csi["volumeHandle"] + csi["driver"] + self.machine.name)
            self.names[attachment] = f"SHA256(HANDLE({name})+driver+NODE)"

    def collect(self) -> list[Json]:
        calls = self.new_calls()
        self.calls += calls
        return calls

    def settle(self) -> None:
        last = time.monotonic()

        def is_quiet() -> bool:
            nonlocal last
            if any(not UNCOUNTED.search(each["Method"]) for each in self.collect()):
                last = time.monotonic()
            return time.monotonic() - last > QUIET_SECONDS

        wait_for("the calls to the driver end", is_quiet)

    def await_call(self, method: str, count: int = 1) -> list[Json]:
        """Waits until this step has had so many successful calls of the method."""

        def look() -> list[Json]:
            self.collect()
            found = [each for each in self.calls if each["Method"].endswith(f"/{method}") and not each["Error"]]
            return found if len(found) >= count else []

        return wait_for(f"the driver gets {count} {method}", look)

    @contextlib.contextmanager
    def step(self, name: str) -> Iterator[dict[str, Json]]:
        """Yields the step's facts, for the story to fill."""
        print(f"{time.monotonic() - self.began:4.0f} s  {name}", file=sys.stderr, flush=True)
        self.calls, self.facts = [], {}
        self.steps[name] = {"calls": self.calls, "facts": self.facts}
        yield self.facts
        self.settle()
        self.learn_names()
