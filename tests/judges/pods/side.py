"""side.py kubelet|kagero IMAGES CASES ANSWERS: inside a closed host, starts a cluster of one node and runs the cases.

Appends one line of JSON to ANSWERS for each: the pod as it ended, its warnings, and its containers' logs.
"""

import base64
import http.client
import json
import os
import socket
import ssl
import stat
import subprocess
import sys
import time
from pathlib import Path
from urllib.parse import urlsplit

import pods
from images import TOOLS
from volumes import HOST

PODS_AT_ONCE = 24
START_SECONDS = 120
# A pod that has not ended counts as settled if it has a warning and has not changed for so long.
QUIET_SECONDS = 12
POD_SECONDS = 180
# Warnings of a busy node, which pass by themselves.
PASSING = ("timed out waiting for the condition", "context deadline exceeded")
DEVICES = {"null": (1, 3), "zero": (1, 5), "full": (1, 7), "random": (1, 8), "urandom": (1, 9), "tty": (5, 0)}
DEVICES |= {"ptmx": (5, 2), "fuse": (10, 229), "net/tun": (10, 200)}
FILES = Path(os.environ["TMPDIR"])


def call(*command):
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout


def make_device(path, numbers, kind=stat.S_IFCHR):
    path.parent.mkdir(exist_ok=True)
    os.mknod(path, kind, os.makedev(*numbers))
    path.chmod(0o666)


def prepare_host():
    """Gives the host a /dev and a folder of its own, so that no pod gets those of the real machine."""
    devices = FILES / "dev"
    devices.mkdir()
    call("mount", "-t", "tmpfs", "-o", "mode=755", "closed", devices)
    for name, numbers in DEVICES.items():
        make_device(devices / name, numbers)
    for name, kind in [("pts", "devpts"), ("shm", "tmpfs"), ("mqueue", "mqueue")]:
        (devices / name).mkdir()
        call("mount", "-t", kind, "closed", devices / name)
    # The kubelet does not start without it.
    (devices / "kmsg").touch()
    (devices / "fd").symlink_to("/proc/self/fd")
    call("mount", "--rbind", devices, "/dev")
    (FILES / "host").mkdir()
    call("mount", "--bind", FILES / "host", HOST)
    call("hostname", "closed-host")


def prepare_folder(objects):
    """Makes what the hostPath volumes and the claims of a pod may name."""
    root = Path(HOST, objects[-1]["metadata"]["name"])
    claims = [each["metadata"]["name"].rsplit("-")[-1] for each in objects if each["kind"] == "PersistentVolume"]
    for folder in [root / "folder", *(root / f"claim-{name}" for name in claims)]:
        (folder / "inner").mkdir(parents=True)
        (folder / "inner/file").write_text("of host\n")
        folder.chmod(0o775)
        os.chown(folder / "inner", 1000, 1000)
    (root / "file").write_text("of host\n")
    (root / "link").symlink_to("folder")
    with socket.socket(socket.AF_UNIX) as unused:
        unused.bind(str(root / "socket"))
    for name in ("null", "net/tun", "fuse"):
        make_device(root / Path(name).name, DEVICES[name])
    # A number for local experiments, which no driver has.
    make_device(root / "block", (60, 0), stat.S_IFBLK)


def wait_for(what, is_done):
    deadline = time.monotonic() + START_SECONDS
    while not is_done():
        if time.monotonic() > deadline:
            sys.exit(f"waited {START_SECONDS} s for {what}")
        time.sleep(0.3)


def start(side, archives):
    """Returns the path of the cluster's kubeconfig."""
    kubeconfig = FILES / "cluster/kubeconfig"
    kubeconfig.parent.mkdir()
    if side == "kubelet":
        subprocess.run([TOOLS / "kubelet-up", kubeconfig.parent, *archives], check=True)
        return kubeconfig
    program = os.environ["KAGERO"]
    for archive in archives:
        call(program, "image", "import", archive)
    command = [program, "dev", "--nodes", "1", "--runtime", "kagero", "--kubeconfig", kubeconfig]
    # `dev` keeps everything in one directory. A real node has its data on a disk, and its pods' Secrets in memory.
    directory = FILES / "kagero"
    directory.mkdir(mode=0o700)
    variables = os.environ | {"XDG_RUNTIME_DIR": str(directory)}
    # The umask is that of the systemd unit.
    process = subprocess.Popen(command, stdout=subprocess.DEVNULL, env=variables, umask=0o077)
    wait_for("kagero dev", lambda: kubeconfig.exists() or process.poll() is not None)
    (node,) = directory.glob("*/n1")
    (node / "pods").mkdir(exist_ok=True)
    call("mount", "-t", "tmpfs", "-o", "mode=700", "closed", node / "pods")
    return kubeconfig


class Api:
    def __init__(self, kubeconfig):
        kubectl = Path(call(TOOLS / "kubernetes-programs").strip(), "kubectl")
        config = json.loads(call(kubectl, "--kubeconfig", kubeconfig, "config", "view", "--raw", "--minify", "-ojson"))
        user, self.server = config["users"][0]["user"], urlsplit(config["clusters"][0]["cluster"]["server"])
        self.headers = {"Content-Type": "application/json"}
        self.tls = ssl.create_default_context()
        self.tls.check_hostname, self.tls.verify_mode = False, ssl.CERT_NONE
        if "token" in user:
            self.headers["Authorization"] = f"Bearer {user['token']}"
        else:
            parts = [base64.b64decode(user[f"client-{part}-data"]) for part in ("certificate", "key")]
            (FILES / "client.pem").write_bytes(b"\n".join(parts))
            self.tls.load_cert_chain(FILES / "client.pem")
        self.connection, self.used = None, 0

    def send(self, method, path, body=None):
        """Returns whether the request succeeded, and the answer's text."""
        # Servers close idle connections.
        if time.monotonic() - self.used > 2:
            self.connection = http.client.HTTPSConnection(self.server.netloc, context=self.tls, timeout=START_SECONDS)
        scope = "" if path.startswith(("nodes", "namespaces", "persistentvolumes")) else f"namespaces/{pods.NAMESPACE}/"
        self.connection.request(method, f"/api/v1/{scope}{path}", body, self.headers)
        response = self.connection.getresponse()
        text, self.used = response.read().decode(errors="replace"), time.monotonic()
        return response.status < 300, text

    def list(self, path):
        is_ok, text = self.send("GET", path)
        if not is_ok:
            sys.exit(f"cannot list {path}: {text}")
        return json.loads(text)["items"]

    def create(self, wanted, node=""):
        """Returns why the object was refused, or None."""
        is_ok, text = self.send("POST", wanted["kind"].lower() + "s", json.dumps(wanted).replace(pods.NODE, node))
        return None if is_ok else json.loads(text)["message"]

    def must_create(self, wanted):
        if refusal := self.create(wanted):
            sys.exit(refusal)


def statuses(pod):
    return [each for kind in ("initContainerStatuses", "containerStatuses") for each in pod["status"].get(kind, [])]


def logs(api, pod):
    result = {}
    for status in statuses(pod):
        if "waiting" not in status["state"]:
            is_ok, text = api.send("GET", f"pods/{pod['metadata']['name']}/log?container={status['name']}")
            result[status["name"]] = text if is_ok else f"no log: {text}"
    return result


def is_settled(api, pod, warnings, quiet_seconds):
    running = [status["name"] for status in statuses(pod) if "running" in status["state"]]
    if pod["status"]["phase"] in ("Succeeded", "Failed"):
        # Sidecars are stopped, and conditions are written, after the phase.
        return not running and quiet_seconds > 2
    if {"name": "THEN", "value": "stay"} in pod["spec"]["containers"][0]["env"] and "main" in running:
        return quiet_seconds > 2 and "@end" in logs(api, pod)["main"]
    # A busy kubelet writes a container's warning long before the status that goes with it.
    waits = [status["state"].get("waiting", {}) for status in statuses(pod)]
    is_explained = any("message" in wait for wait in waits) or any(each.startswith("FailedMount") for each in warnings)
    is_final = is_explained and not running and pod["spec"]["restartPolicy"] == "Never"
    return bool(warnings) and quiet_seconds > QUIET_SECONDS * (1 if is_final else 8)


def run(api, cases, node):
    """Yields the key and the answer of each case."""
    waiting, active = list(cases.items()), {}
    while waiting or active:
        while waiting and len(active) < PODS_AT_ONCE:
            key, objects = waiting.pop(0)
            if refusal := api.create(objects[-1], node):
                yield key, {"refused": refusal}
            else:
                active[objects[-1]["metadata"]["name"]] = (key, None, time.monotonic())
        time.sleep(1)
        events = api.list("events?fieldSelector=type%3DWarning,reason!%3DFailedScheduling")
        for pod in api.list("pods?labelSelector=app%3Djudged"):
            name, now = pod["metadata"]["name"], time.monotonic()
            if name not in active:
                continue
            key, before, since = active[name]
            # Messages may count attempts.
            state = [pod["status"]["phase"], len(pod["status"].get("conditions", []))]
            state += [
                (each["ready"], kind, body.get("reason"))
                for each in statuses(pod)
                for kind, body in each["state"].items()
            ]
            if state != before:
                active[name] = (key, state, now)
                continue
            warnings = [
                f"{each['reason']}: {each['message']}" for each in events if each["involvedObject"]["name"] == name
            ]
            warnings = [warning for warning in warnings if not any(text in warning for text in PASSING)]
            if is_settled(api, pod, warnings, now - since) or now - since > POD_SECONDS:
                yield key, {"pod": pod, "warnings": warnings, "logs": logs(api, pod)}
                api.send("DELETE", f"pods/{name}?gracePeriodSeconds=1")
                del active[name]


def main(side, archives, cases, answers):
    os.umask(0o022)
    cases = json.loads(Path(cases).read_text())
    prepare_host()
    api = Api(start(side, sorted(Path(archives).glob("*.tar"))))
    wait_for("the node", lambda: api.list("nodes"))
    node = api.list("nodes")[0]["metadata"]["name"]
    api.must_create(pods.core("Namespace", pods.NAMESPACE))
    wait_for("the namespace", lambda: api.list("serviceaccounts") and api.list("configmaps"))
    for objects in cases.values():
        prepare_folder(objects)
    for wanted in [*pods.COMMON, pods.PORT_HOLDER, *(each for objects in cases.values() for each in objects[:-1])]:
        api.must_create(wanted)
    wait_for("the first pod", lambda: api.list("pods")[0]["status"]["phase"] == "Running")
    wait_for(
        "the claims", lambda: all(each["status"]["phase"] == "Bound" for each in api.list("persistentvolumeclaims"))
    )
    host = {"node": node, "namespaces": {path.name: path.stat().st_ino for path in Path("/proc/self/ns").iterdir()}}
    with open(answers, "a") as file:
        for key, answer in run(api, cases, node):
            print(json.dumps({"key": key} | host | answer), file=file, flush=True)
    # The cgroups of containers that are still being removed would outlive the host.
    wait_for("the pods to end", lambda: not api.list("pods?labelSelector=app%3Djudged"))


if __name__ == "__main__":
    main(*sys.argv[1:])
