"""registry.py ADDRESS PORT FOLDER: a registry that counts. Like Docker Hub, it wants a token even for public images.

Each repository has one image: FOLDER/base.tar, and a layer of its own with the file /name. Only `ann:secret` may pull
the repository `private`. Each download is a line in FOLDER/downloads: repository, kind and digest.
"""

import base64
import gzip
import hashlib
import io
import json
import platform
import random
import sys
import tarfile
import time
from functools import cache
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Lock

address, port, folder = sys.argv[1], int(sys.argv[2]), Path(sys.argv[3])
LOGIN = "Basic " + base64.b64encode(b"ann:secret").decode()
ARCHITECTURE = {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()]
OCI = "application/vnd.oci.image."
packing = Lock()


def digest_of(content: bytes) -> str:
    return "sha256:" + hashlib.sha256(content).hexdigest()


def own_layer(repository: str) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for name, content in [("name", repository.encode()), ("noise", random.Random(repository).randbytes(3 << 20))]:
            entry = tarfile.TarInfo(name)
            entry.size = len(content)
            archive.addfile(entry, io.BytesIO(content))
    return buffer.getvalue()


@cache
def image(repository: str) -> dict[str, tuple[str, bytes]]:
    """The kind and the content of each part, by digest or tag."""
    parts: dict[str, tuple[str, bytes]] = {}

    def add(kind: str, content: bytes) -> dict[str, object]:
        parts[digest_of(content)] = (kind, content)
        media_type = OCI + ("layer.v1.tar+gzip" if kind == "layer" else f"{kind}.v1+json")
        return {"mediaType": media_type, "digest": digest_of(content), "size": len(content)}

    layers = [(folder / "base.tar").read_bytes(), own_layer(repository)]
    machine = {"os": "linux", "architecture": ARCHITECTURE}
    config = machine | {"config": {}, "rootfs": {"type": "layers", "diff_ids": [digest_of(layer) for layer in layers]}}
    manifest = {
        "schemaVersion": 2,
        "config": add("config", json.dumps(config).encode()),
        "layers": [add("layer", gzip.compress(layer, 1, mtime=0)) for layer in layers],
    }
    index = {"schemaVersion": 2, "manifests": [add("manifest", json.dumps(manifest).encode()) | {"platform": machine}]}
    parts["1"] = parts[str(add("index", json.dumps(index).encode())["digest"])]
    return parts


class Registry(BaseHTTPRequestHandler):
    def answer(self, code: int, content: bytes, header: tuple[str, str]) -> None:
        self.send_response(code)
        self.send_header(*header)
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        if self.command == "GET":
            self.wfile.write(content)

    def do_GET(self) -> None:
        path, authorization = self.path.split("?")[0], self.headers["Authorization"]
        if path == "/token":
            token = {"token": "ann" if authorization == LOGIN else "anybody"}
            self.answer(200, json.dumps(token).encode(), ("Content-Type", "application/json"))
            return
        _, _, repository, _, version = path.split("/")
        if authorization != "Bearer ann" and (repository == "private" or authorization != "Bearer anybody"):
            self.answer(401, b"{}", ("WWW-Authenticate", f'Bearer realm="http://{address}:{port}/token"'))
            return
        with packing:
            kind, content = image(repository)[version]
        if self.command == "GET":
            with (folder / "downloads").open("a") as file:
                file.write(f"{repository} {kind} {digest_of(content)}\n")
            # Long enough for all nodes to want the same part at once.
            time.sleep(1)
        self.answer(200, content, ("Docker-Content-Digest", digest_of(content)))

    def do_HEAD(self) -> None:
        self.do_GET()

    def log_message(self, format: str, *args: object) -> None:
        pass


ThreadingHTTPServer.request_queue_size = 128
ThreadingHTTPServer((address, port), Registry).serve_forever()
