"""The folder of $DRIVERS: reads its manifests, and makes an image of each program that they name."""

import json
import os
import shutil
import subprocess
from pathlib import Path
from typing import Any

import yaml

Json = Any
HERE = Path(__file__).resolve().parent
TOOLS = HERE.parent.parent / "tools"
BUSYBOX = "kagero.test/busybox:1"
# Snapshots need a controller and CRDs of their own. The health monitor never talks to a node.
LEFT_OUT = ("csi-snapshotter", "csi-external-health-monitor-controller")
# What the makers' images hold besides the program. A path is a file of Debian's nfs-common or its dependencies.
COMPANIONS = {
    "hostpathplugin": ["mount", "umount", "findmnt"],
    "nfsplugin": ["mount", "umount", "/sbin/mount.nfs", "/etc/netconfig", "/etc/protocols", "/etc/services"],
}


def folder() -> Path:
    return Path(os.environ["DRIVERS"])


def containers(of: Json) -> list[Json]:
    return of.get("spec", {}).get("template", {}).get("spec", {}).get("containers", [])


def program_of(container: Json) -> str:
    return container["image"].rsplit("/")[-1].split(":")[0]


def manifests(driver: str) -> list[Path]:
    return sorted((folder() / "manifests" / driver).glob("*.yaml"))


def objects(driver: str) -> list[Json]:
    """The published objects, without the side-cars of LEFT_OUT. Workloads come last."""
    found = [each for file in manifests(driver) for each in yaml.safe_load_all(file.read_text()) if each]
    for each in found:
        containers(each)[:] = [container for container in containers(each) if program_of(container) not in LEFT_OUT]
        for container in containers(each):
            # An image without a tag would be pulled, and there is no registry.
            if ":" not in container["image"]:
                container["imagePullPolicy"] = "IfNotPresent"
    return sorted(found, key=lambda each: bool(containers(each)))


def images(driver: str) -> dict[str, Path]:
    """Each image's full name, with its program."""
    result = {}
    for container in (container for each in objects(driver) for container in containers(each)):
        name = container["image"] if ":" in container["image"] else container["image"] + ":latest"
        result[name if "." in name.split("/")[0] else f"docker.io/{name}"] = folder() / "bin" / program_of(container)
    return result


def copy_with_libraries(name: str, root: Path, packages: Path) -> None:
    path = Path(shutil.which(name) or name)
    source = next((each for each in (packages / path.relative_to("/"), path) if each.exists()), path)
    variables = os.environ | {"LD_LIBRARY_PATH": ":".join(map(str, packages.glob("**/lib/*-linux-gnu")))}
    target = root / path.relative_to("/")
    target.parent.mkdir(parents=True, exist_ok=True)
    shutil.copy(source, target)
    subprocess.run([TOOLS / "libraries-of", root, source], env=variables, check=True)
    # The packages' libraries belong where they would be installed.
    unpacked = root / packages.relative_to("/")
    if unpacked.exists():
        shutil.copytree(unpacked, root, dirs_exist_ok=True)
        shutil.rmtree(unpacked)


def pack(root: Path, name: str, config: Json) -> None:
    config |= {"Env": ["PATH=/usr/sbin:/usr/bin:/sbin:/bin"]}
    with open(f"{root}.tar", "wb") as archive:
        subprocess.run([TOOLS / "image-of", root, name, json.dumps(config)], stdout=archive, check=True)
    shutil.rmtree(root)


def build(driver: str, into: Path, packages: Path) -> None:
    """Writes one archive for each image. `packages` has unpacked Debian packages, which go before this machine's."""
    (into / "busybox/bin").mkdir(parents=True)
    shutil.copy(shutil.which("busybox") or "busybox", into / "busybox/bin")
    for applet in ("sh", "cat", "head", "sleep", "stat", "test", "touch"):
        (into / "busybox/bin" / applet).symlink_to("busybox")
    pack(into / "busybox", BUSYBOX, {})
    for name, program in images(driver).items():
        root = into / program.name
        (root / "tmp").mkdir(parents=True)
        shutil.copy(program, root)
        for companion in COMPANIONS.get(program.name, []):
            copy_with_libraries(companion, root, packages)
        pack(root, name, {"Entrypoint": [f"/{program.name}"]})
