"""The images of the generated pods: busybox and the probe, with different users, folders and settings."""

import json
import os
import shutil
import subprocess
from pathlib import Path

HERE = Path(__file__).resolve().parent
TOOLS = HERE.parent.parent / "tools"
APPLETS = "sh cat chown find grep id mknod mv rm sleep stat tr usleep"

# The image `bare` has only /bin and /probe. All others have the files of `furnish`.
CONFIGS = {
    "plain": {"Cmd": ["/probe"]},
    "bare": {"Cmd": ["/probe"]},
    "named": {
        "Cmd": ["/probe", "of image"],
        "User": "app",
        "WorkingDir": "/home/app",
        "Env": ["PATH=/bin:/opt", "FROM_IMAGE=yes", "PLAIN=of image"],
    },
    "grouped": {"Cmd": ["/probe"], "User": "app:staff", "Env": ["HOME=/srv/app", "HOSTNAME=of-image"]},
    "numeric": {"Cmd": ["/probe"], "User": "1234:5678", "WorkingDir": "/work/here"},
    "volumes": {"Entrypoint": ["/probe"], "Cmd": ["a", "b"], "User": "1000", "Volumes": {"/data": {}, "/cache/x/": {}}},
    "high": {"Cmd": ["/probe"], "User": "100000"},
    "ghost": {"Cmd": ["/probe"], "User": "ghost"},
}


def name(image):
    return f"kagero.test/{image}:1"


def furnish(root):
    for folder, mode, owner in [
        ("etc", 0o755, 0),
        ("tmp", 0o1777, 0),
        ("run", 0o755, 0),
        ("var", 0o755, 0),
        ("opt", 0o755, 0),
        ("data", 0o775, 1000),
        ("srv/app", 0o755, 1000),
        ("home/app", 0o750, 1000),
    ]:
        (root / folder).mkdir(parents=True)
        (root / folder).chmod(mode)
        os.chown(root / folder, owner, owner)
    (root / "var/run").symlink_to("/run")
    (root / "opt/link").symlink_to("../srv/app")
    (root / "data/seed").write_text("of image\n")
    os.chown(root / "data/seed", 1000, 50)
    (root / "etc/passwd").write_text("root:x:0:0::/root:/bin/sh\napp:x:1000:1001::/home/app:/bin/sh\n")
    (root / "etc/group").write_text("root:x:0:\nwheel:x:10:root\nstaff:x:50:\naudio:x:63:app\napp:x:1001:\n")


def build(folder):
    """Writes one archive for each image into the folder."""
    for root in (folder / "bare", folder / "furnished"):
        (root / "bin").mkdir(parents=True)
        shutil.copy(shutil.which("busybox"), root / "bin")
        for applet in APPLETS.split():
            (root / "bin" / applet).symlink_to("busybox")
        shutil.copy(HERE / "probe.sh", root / "probe")
        (root / "probe").chmod(0o755)
    furnish(folder / "furnished")
    for image, config in CONFIGS.items():
        root = folder / ("bare" if image == "bare" else "furnished")
        with open(folder / f"{image}.tar", "wb") as archive:
            subprocess.run([TOOLS / "image-of", root, name(image), json.dumps(config)], stdout=archive, check=True)
