"""Attacks with pods whose image comes from a hostile registry."""

import contextlib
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
from node_agent import fail_starts

# Pods of the runtime `process` have no images.
RUNTIME = "kagero"
STREAM_SECONDS = 8


def start_registry(answer):
    """Starts a registry that calls `answer` with the last part of each request's path, and the connection. Returns its address."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            # The node may give up, and close the connection.
            with contextlib.suppress(ConnectionError):
                answer(self.path.rpartition("/")[2], self.connection)

        do_HEAD = do_GET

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


def serve_image(fields):
    """Serves an image whose configuration has these `fields`, as JSON text. Returns its name."""
    files, archive = {}, io.BytesIO()

    def add(content):
        digest = "sha256:" + hashlib.sha256(content).hexdigest()
        files[digest] = content
        return {"digest": digest, "size": len(content)}

    with tarfile.open(fileobj=archive, mode="w", dereference=True) as tar:
        tar.add(shutil.which("busybox"), "sleep")
    layer = add(archive.getvalue())
    config = add(('{%s,"rootfs":{"diff_ids":["%s"]}}' % (fields, layer["digest"])).encode())
    files["1"] = json.dumps({"schemaVersion": 2, "config": config, "layers": [layer]}).encode()
    head = f"HTTP/1.0 200 OK\r\nDocker-Content-Digest: {add(files['1'])['digest']}\r\n\r\n".encode()
    registry = start_registry(lambda name, connection: connection.sendall(head + files[name]))
    return f"{registry}/a:1"


def run_image(attacker, wanted_state, fields):
    """Gives 100 containers an image with these `fields`. Waits until the pod's status has `wanted_state` for each."""
    create_pod(attacker, "p", [serve_image(fields)] * 100)
    until(f"each container's state is {wanted_state}", lambda: json.dumps(attacker.must("GET", f"{PODS}/p")["status"]).count(wanted_state) >= 100)


def thousands_of_containers_on_all_nodes(attacker):
    """Each container's image was looked up on its own thread."""
    fail_starts(attacker, serve_image('"config":{}'))


def too_many_variables(attacker):
    variables = [f"A{number}=" for number in range(330_000)]
    run_image(attacker, "its Env has 330000 items", '"config":{"Env":%s}' % json.dumps(variables))


def most_variables_and_a_long_label(attacker):
    config = {"Env": [f"A{number:0126}=" for number in range(1_024)], "Labels": {"a": "a" * 4 * 10**6}}
    run_image(attacker, '"running"', '"config":' + json.dumps(config))


def repeated_labels_and_dense_unknown_fields(attacker):
    """A repeated key counts only once against the limit."""
    labels, dense = ",".join(['"a":"b"'] * 250_000), json.dumps([{"": 0}] * 110_000)
    run_image(attacker, '"running"', '"history":%s,"config":{"Labels":{%s},"Volumes":{"/a":%s}}' % (dense, labels, dense))
