"""Three nodes on loopback, and clients that need little CPU, because they share the machine with them."""

import base64
import json
import os
import re
import socket
import ssl
import subprocess
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

KAGERO = os.environ["KAGERO"]
NODES = [1, 2, 3]
MAPS = "/api/v1/namespaces/default/configmaps"
WAIT_SECONDS = 60


class Broken(Exception):
    """A security guarantee is violated."""


def expect(is_true, otherwise):
    if not is_true:
        raise Broken(otherwise)


def run(*command):
    ran = subprocess.run(command, capture_output=True, text=True, timeout=WAIT_SECONDS)
    expect(ran.returncode == 0, ran.stderr.strip())
    return ran.stdout


def until(what, look):
    end, problem = time.monotonic() + WAIT_SECONDS, ""
    while time.monotonic() < end:
        try:
            if found := look():
                return found
        except (OSError, Broken) as error:
            problem = error
        time.sleep(0.1)
    raise Broken(f"not within {WAIT_SECONDS} s: {what}. {problem}")


def api(node):
    return "127.0.0.1", 6440 + node


def stranger():
    """TLS without a client certificate that trusts every server, so any refusal comes from the server."""
    return ssl._create_unverified_context()


class Client:
    """One connection to a node's API, which is never opened again."""

    def __init__(self, node, tls, token=None, source=None):
        plain = socket.create_connection(api(node), WAIT_SECONDS, source and (source, 0))
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket = tls.wrap_socket(plain) if tls else plain
        self.answers = self.socket.makefile("rb")
        self.headers = "Host: localhost\r\nContent-Type: application/json\r\n" + (f"Authorization: Bearer {token}\r\n" if token else "")

    def send(self, method, path, body=""):
        body = body.encode() if isinstance(body, str) else body
        self.socket.sendall(f"{method} {path} HTTP/1.1\r\n{self.headers}Content-Length: {len(body)}\r\n\r\n".encode() + body)

    def head(self):
        head = b""
        while (line := self.answers.readline()) != b"\r\n":
            expect(line, "the node closed the connection")
            head += line.lower()
        return int(head.split()[1]), head

    def ask(self, method, path, body=""):
        self.send(method, path, body)
        code, head = self.head()
        if length := re.search(rb"content-length: (\d+)", head):
            return code, self.answers.read(int(length[1]))
        pieces = []
        while piece := self.answers.read(int(self.answers.readline(), 16) + 2)[:-2]:
            pieces.append(piece)
        return code, b"".join(pieces)

    def must(self, method, path, body=""):
        code, answer = self.ask(method, path, body)
        expect(code < 300, f"{method} {path}: {code} {answer[:300]}")
        return answer.decode()

    def create(self, text=""):
        made = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"generateName": "m-"}, "data": {"a": text}}
        return json.loads(self.must("POST", MAPS, json.dumps(made)))["metadata"]["name"]

    def put(self, name, number):
        """Returns the seconds that it took."""
        body = f'{{"apiVersion":"v1","kind":"ConfigMap","metadata":{{"name":"{name}"}},"data":{{"a":"{number:0256}"}}}}'
        begun = time.monotonic()
        self.must("PUT", f"{MAPS}/{name}", body)
        return time.monotonic() - begun


class Cluster:
    def __init__(self, is_secure=True, runtime="process", node_flags=""):
        """In `node_flags`, {node} stands for the node's number."""
        self.runtime, self.node_flags = runtime, node_flags
        self.scratch = tempfile.TemporaryDirectory()
        self.folder = Path(self.scratch.name)
        self.secret, self.kubeconfig = self.folder / "secret", self.folder / "kubeconfig"
        self.flags, self.processes, self.tls = [], {}, None
        self.kubeconfig.touch()
        if is_secure:
            self.secret.write_text(run(KAGERO, "secret"))
            self.flags = ["--secret", self.secret]
            self.log_in()

    def __enter__(self):
        return self

    def __exit__(self, failure, *_):
        self.kill()
        if failure:
            for log in sorted(self.folder.glob("*.log")):
                print(f"  {log.name} ends with:", *log.read_text().splitlines()[-5:], sep="\n    ")
        # Killed nodes leave the mounts of their pods behind.
        for mount in reversed(re.findall(rf"^\S+ ({re.escape(self.scratch.name)}/\S+)", Path("/proc/self/mounts").read_text(), re.MULTILINE)):
            run("umount", "--lazy", mount)
        self.scratch.cleanup()

    def log_in(self):
        """Makes an administrator's kubeconfig with the secret as it is now."""
        self.kubeconfig.write_text(run(KAGERO, "kubeconfig", "--secret", self.secret, "--server", "%s:%d" % api(1)))
        parts = self.kubectl(1, "config", "view", "--raw", "--output=jsonpath={.users[0].user.*}").split()
        (self.folder / "user").write_bytes(b"\n".join(map(base64.b64decode, parts)))
        tls = stranger()
        tls.load_cert_chain(self.folder / "user")
        self.tls = tls

    def start(self, environments=None):
        """Starts empty nodes, and waits until all are ready. Returns when the first was seen to have the cluster's state."""
        seeds = ",".join(f"127.0.0.1:744{node}" for node in NODES)
        for node in NODES:
            own = tempfile.mkdtemp(dir=self.folder)
            command = (f"run --name n{node} --runtime {self.runtime} --cloud none --listen 127.0.0.1:744{node} --api 127.0.0.1:644{node} "
                       f"--seeds {seeds} --machine-id n{node} --boot-id n{node} {self.node_flags.format(node=node)}").split()
            if self.runtime == "kagero":
                command += ["--image-dir", own + "/images"]
            with open(self.folder / f"n{node}.log", "a") as log:
                self.processes[node] = subprocess.Popen([KAGERO, *command, "--run-dir", own + "/run", "--data-dir", own + "/data", *self.flags],
                                                        stderr=log, env=os.environ | (environments or {}).get(node, {}))
        until("a cluster", lambda: Client(1, self.tls and stranger()).must("GET", "/readyz"))
        formed = time.monotonic()
        until("three ready nodes", lambda: len(self.nodes_with("Ready")) == len(NODES))
        return formed

    def kill(self):
        for process in self.processes.values():
            process.kill()
        for process in self.processes.values():
            process.wait()

    def client(self, node):
        return Client(node, self.tls)

    def kubectl(self, node, *arguments):
        server = "%s://%s:%d" % ("https" if self.tls else "http", *api(node))
        return run("kubectl", "--kubeconfig", self.kubeconfig, "--cache-dir", self.folder / "cache", "--server", server, *arguments)

    def nodes_with(self, condition):
        nodes = json.loads(self.client(1).must("GET", "/api/v1/nodes"))["items"]
        return [int(node["metadata"]["name"][1:]) for node in nodes for one in node.get("status", {}).get("conditions", [])
                if (one["type"], one["status"]) == (condition, "True")]

    def metric(self, node, name):
        found = re.search(f"^{re.escape(name)} (.*)", self.client(node).must("GET", "/metrics"), re.MULTILINE)
        expect(found, f"n{node} has no metric {name}")
        return float(found[1])

    def total(self, name):
        return sum(self.metric(node, name) for node in NODES)

    def leader(self):
        return until("a leader", lambda: [node for node in NODES if self.metric(node, "kagero_raft_is_leader")])[0]


class Writers:
    """Writes through all nodes at a fixed rate during a `with` block. Any failed write fails the check."""

    COUNT = 12

    def __init__(self, cluster, per_second):
        self.cluster, self.pause = cluster, self.COUNT / per_second
        self.seconds, self.used, self.is_over = [], {}, False

    def __enter__(self):
        self.begun, threads = time.monotonic(), ThreadPoolExecutor(self.COUNT)
        self.results = [threads.submit(self.write, writer) for writer in range(self.COUNT)]
        return self

    def __exit__(self, *_):
        self.is_over = True
        self.rate = len(self.seconds) / (time.monotonic() - self.begun)
        for result in self.results:
            result.result()

    def write(self, writer):
        node, number = NODES[writer % len(NODES)], 0
        name = self.cluster.client(node).create()
        while not self.is_over:
            if self.used.get(writer) is not (tls := self.cluster.tls):
                client, self.used[writer] = Client(node, tls), tls
            number += 1
            self.seconds.append(client.put(name, number))
            time.sleep(max(0, self.begun + (number + writer / self.COUNT) * self.pause - time.monotonic()))

    def have_the_newest_kubeconfig(self):
        return list(self.used.values()) == [self.cluster.tls] * self.COUNT
