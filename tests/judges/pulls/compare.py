"""Pulls each case with Kagero and with containerd, and compares the outcomes and the mounted files. See `run`."""

import json
import os
import stat
import subprocess
import sys
import tempfile
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import images
import registries

Tree = dict[str, str]
# Cases that some versions of containerd refuse, by the start of their name. Kagero must then give the plain image.
CONTAINERD_MAY_REFUSE = {
    "busy": "it does not wait after a 429 or 503",
    "CDN with two hops": "it sends the token to the second hop",
    "zstd after a skippable frame": "old versions do not recognize it",
}
CONTAINERD_MAY_PULL = {"image for other machines": "it fails only when the container starts"}


@dataclass
class Case:
    name: str
    is_good: bool
    image: images.Image
    behaviour: registries.Behaviour = registries.plain
    certificate: str = "signed"


CASES = [
    *(Case(name, name in images.GOOD, image) for name, image in (images.GOOD | images.BAD).items()),
    *(
        Case(name, name in registries.GOOD, images.PLAIN, how)
        for name, how in (registries.GOOD | registries.BAD).items()
    ),
    Case("trusted self-signed certificate", True, images.PLAIN, certificate="self-signed"),
    Case("untrusted certificate", False, images.PLAIN, certificate="untrusted"),
    Case("trusted certificate of another host", False, images.PLAIN, certificate="authority"),
]


def run(*command: str | Path) -> None:
    subprocess.run(command, check=True, capture_output=True, text=True, timeout=180)


def kagero(host: str, has_login: bool, root: Path) -> None:
    logins = {host: {"auth": registries.LOGIN}} if has_login else {}
    Path("/root/.docker/config.json").write_text(json.dumps({"auths": logins}))
    store = Path(f"{root.name}-store")
    run(os.environ["KAGERO"], "image", "pull", "--image-dir", store.absolute(), f"{host}/a:1")
    (image,) = json.loads((store / "images.json").read_text())["images"].values()
    layers = [f"{store}/layers/{layer.split(':')[1]}/fs" for layer in reversed(image["layers"])]
    run("mount", "-t", "overlay", "-o", f"ro,lowerdir={':'.join(layers)}:empty", "image", root)


def containerd(host: str, has_login: bool, root: Path) -> None:
    ctr = ["ctr", "--namespace", "n" + root.name.encode().hex(), "images"]
    run(*ctr, "pull", *(["--user", "me:secret"] if has_login else []), f"{host}/a:1")
    run(*ctr, "mount", f"{host}/a:1", root)


def describe(path: Path) -> str:
    facts = path.lstat()
    names = sorted(os.listxattr(path, follow_symlinks=False))
    attributes = {name: os.getxattr(path, name, follow_symlinks=False) for name in names}
    text = f"{stat.filemode(facts.st_mode)} {facts.st_uid}:{facts.st_gid} {attributes}"
    if stat.S_ISDIR(facts.st_mode):
        return text  # A folder without an entry has the time of the pull.
    content = (
        path.readlink() if path.is_symlink() else images.digest(path.read_bytes()) if path.is_file() else facts.st_rdev
    )
    return f"{text} links={facts.st_nlink} time={facts.st_mtime_ns} {content}"


def outcome(pull: Callable[[str, bool, Path], None], case: Case) -> Tree | str:
    """The image's files, or the error."""
    root = Path(tempfile.mkdtemp())
    with registries.Registry(case.image, case.behaviour, case.certificate) as registry:
        try:
            pull(f"registry.test:{registry.server_port}", case.name.startswith("login"), root)
        except subprocess.CalledProcessError as error:
            if error.returncode != 1:
                raise
            return error.stderr.strip().splitlines()[-1]
        finally:
            registry.shutdown()
    tree = {str(path.relative_to(root)): describe(path) for path in root.rglob("*")}
    run("umount", root)
    return tree


def fault(case: Case, ours: Tree | str, theirs: Tree | str) -> str | None:
    if case.is_good and isinstance(ours, dict) and isinstance(theirs, dict):
        paths = [path for path in sorted(ours | theirs) if ours.get(path) != theirs.get(path)]
        return "\n  ".join(f"{path}: Kagero {ours.get(path)}; containerd {theirs.get(path)}" for path in paths) or None
    if not case.is_good and isinstance(ours, str) and (isinstance(theirs, str) or case.name in CONTAINERD_MAY_PULL):
        return None
    return "Kagero: {}\n  reference: {}".format(*(it if isinstance(it, str) else "pulls" for it in (ours, theirs)))


def main() -> int:
    cases = [case for case in CASES if "".join(sys.argv[1:]) in case.name]
    failed = only_kagero = 0
    for case in cases:
        ours, theirs = outcome(kagero, case), outcome(containerd, case)
        if isinstance(theirs, str) and case.name.startswith(tuple(CONTAINERD_MAY_REFUSE)):
            theirs = outcome(containerd, Case("plain", True, images.PLAIN))
            only_kagero += ours == theirs
        if text := fault(case, ours, theirs):
            print(f"FAILED: {case.name}\n  {text}", flush=True)
            failed += 1
    version = subprocess.check_output(["containerd", "--version"], text=True).split()[2]
    print(f"{len(cases) - failed} passed, {failed} failed; containerd {version}; {only_kagero} pulled only by Kagero")
    return int(failed > 0 or not cases)


sys.exit(main())
