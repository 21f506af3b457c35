"""Attacks with pods whose image comes from a hostile registry."""

import hashlib
import io
import json
import shutil
import tarfile
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from attacker import PODS, pod_spec
from cluster import expect, until

# Pods of the runtime `process` have no images.
RUNTIME = "kagero"
STREAM_SECONDS = 8


def start_registry(answer):
    """Starts a registry that calls `answer` with the last part of each request's path, and the connection. Returns its address."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            answer(self.path.rpartition("/")[2], self.connection)

    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return f"127.0.0.1:{server.server_port}"


def create_pod(attacker, name, images):
    containers = [{"name": f"c{number}", "image": image, "command": ["/sleep", "600"]} for number, image in enumerate(images)]
    attacker.must("POST", PODS, {"metadata": {"name": name}, "spec": pod_spec(nodeName=f"n{attacker.leader}", containers=containers)})


def pull_endless_responses(attacker, beginning, repeated):
    def answer(_, connection):
        attacker.codes["pulls"] += 1
        connection.sendall(beginning)
        while True:
            connection.sendall(repeated * (200_000 // len(repeated)))

    registry = start_registry(answer)
    for number in range(8):
        create_pod(attacker, f"p{number}", [f"{registry}/a{number}:1"])
    time.sleep(STREAM_SECONDS)
    expect(attacker.codes["pulls"], "the node did not ask the registry")


def endless_early_hints(attacker):
    pull_endless_responses(attacker, b"", b"HTTP/1.1 103 X\r\n\r\n")


def endless_spaces_after_a_chunk_size(attacker):
    pull_endless_responses(attacker, b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1", b" ")


def run_image(attacker, wanted_state, **configuration):
    """Gives 100 containers an image with this configuration. Waits until the pod's status has `wanted_state` for each."""
    files, archive = {}, io.BytesIO()

    def add(content):
        digest = "sha256:" + hashlib.sha256(content).hexdigest()
        files[digest] = content
        return {"digest": digest, "size": len(content)}

    with tarfile.open(fileobj=archive, mode="w", dereference=True) as tar:
        tar.add(shutil.which("busybox"), "sleep")
    layer = add(archive.getvalue())
    config = add(json.dumps(configuration | {"rootfs": {"diff_ids": [layer["digest"]]}}, separators=(",", ":")).encode())
    files["1"] = json.dumps({"schemaVersion": 2, "config": config, "layers": [layer]}).encode()
    registry = start_registry(lambda name, connection: connection.sendall(b"HTTP/1.0 200 OK\r\n\r\n" + files[name]))
    create_pod(attacker, "p", [f"{registry}/a:1"] * 100)
    until(f"each container's state is {wanted_state}", lambda: json.dumps(attacker.must("GET", f"{PODS}/p")["status"]).count(wanted_state) >= 100)


def too_many_variables(attacker):
    run_image(attacker, "ImagePull", config={"Env": [f"A{number}=" for number in range(330_000)]})


def largest_allowed_configuration(attacker):
    config = {"Env": [f"A{number:0126}=" for number in range(1_024)], "Labels": {"a": "a" * 10**6}, "Volumes": {"/a": [{"": 0}] * 200_000}}
    run_image(attacker, '"running"', config=config, history=[{"": 0}] * 200_000)
