"""images.py LAYER ARCHIVE: writes an archive like that of `docker save`, with several images of one layer."""

import hashlib
import io
import json
import sys
import tarfile

IMAGES = {
    "busybox": (["sh"], ["busybox:latest", "busybox:1.36", "busybox:stable"]),
    "python": (["python"], ["python:latest"]),
    "nginx": (["nginx"], ["nginx:latest", "nginx:1.15.4", "nginx:1.27"]),
}

layer, archive = sys.argv[1:]
with open(layer, "rb") as file:
    digest = hashlib.file_digest(file, "sha256").hexdigest()

with tarfile.open(archive, "w") as tar:

    def add(name, value):
        data = json.dumps(value).encode()
        entry = tarfile.TarInfo(name)
        entry.size = len(data)
        tar.addfile(entry, io.BytesIO(data))

    manifest = []
    for name, (command, tags) in IMAGES.items():
        config = {"Cmd": command, "Env": ["PATH=/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin"]}
        layers = {"type": "layers", "diff_ids": [f"sha256:{digest}"]}
        add(f"{name}.json", {"architecture": "amd64", "os": "linux", "config": config, "rootfs": layers})
        manifest.append({"Config": f"{name}.json", "RepoTags": tags, "Layers": ["layer.tar"]})
    add("manifest.json", manifest)
    tar.add(layer, "layer.tar")
