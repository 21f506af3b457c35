"""The provider's side: servers, their power and disks, and the object stores. `world` runs the harness' functions."""

import ctypes
import errno
import os
import shutil
import subprocess
import time
from pathlib import Path

from model import Cluster, Machine, Power, Project
from sites import parse_rows

# Of renameat2(2).
AT_FDCWD, RENAME_EXCHANGE = -100, 2


class Servers:
    def __init__(self, files: Path, tag: str) -> None:
        self.files, self.tag, self.rented = files, tag, 0
        self.calls = (files / "calls").open("w", buffering=1)
        self.answers = (files / "answers").open()

    def call(self, function: str, *machines: Machine) -> None:
        print(function, *(it.number for it in machines), file=self.calls)
        if not self.answers.readline():
            raise RuntimeError(f"the harness has failed in `{function}`")

    def rent(self) -> Machine:
        self.rented += 1
        machine = Machine(self.rented, f"m{self.rented}-{self.tag}")
        self.call("rent", machine)
        return machine

    def boot(self, *machines: Machine) -> None:
        self.call("power_on", *machines)
        for machine in machines:
            machine.power = Power.ON

    def switch_off(self, *machines: Machine, is_clean: bool = False) -> None:
        for machine in machines:
            machine.power = Power.OFF
            machine.outages += 1
        self.call("halt" if is_clean else "cut_power", *machines)

    def give_back(self, machine: Machine) -> None:
        if machine.power is Power.ON:
            self.switch_off(machine)
        machine.power, machine.is_filled = Power.GONE, False
        self.call("give_back", machine)

    def folder(self, machine: Machine) -> Path:
        return self.files / str(machine.number)

    def installation(self, machine: Machine) -> str:
        """The node's settings, and the id of its process."""
        paths = (self.folder(machine) / it for it in ("etc/kagero/config.yaml", "invocation"))
        return "".join(it.read_text() for it in paths if it.exists())

    def has_data(self, machine: Machine, project: Project) -> bool:
        """Whether the newest committed row is on that disk."""
        newest = max(project.committed(), default=None)
        for path in self.folder(machine).glob(f"disk/kagero/*/storage/*_{project.name}_data*/rows"):
            try:
                if newest is None or newest in parse_rows(path.read_text()):
                    return True
            except FileNotFoundError:
                continue  # The node has removed a former folder meanwhile.
        return False

    def copy_disk(self, machine: Machine) -> None:
        replace_folder(self.folder(machine) / "copy", self.folder(machine) / "disk/kagero")
        machine.copied_at = time.time()

    def roll_back_disk(self, machine: Machine) -> None:
        replace_folder(self.folder(machine) / "disk/kagero", self.folder(machine) / "copy")

    def fill_disk(self, machine: Machine, free_percent: int) -> None:
        fill(self.folder(machine) / "disk", free_percent)
        machine.is_filled = True

    def free_disk(self, machine: Machine) -> None:
        (self.folder(machine) / "disk/filler").unlink()
        machine.is_filled, machine.filled_until = False, time.time()

    def bucket(self, cluster: Cluster) -> Path:
        return self.files / "store" / cluster.name / "bucket"

    def make_store(self, cluster: Cluster) -> str:
        self.bucket(cluster).mkdir(exist_ok=True)
        return self.bucket(cluster).as_uri()

    def break_store(self, cluster: Cluster, how: str) -> None:
        bucket = self.bucket(cluster)
        if how == "full":
            fill(bucket.parent, 0)
        else:
            put_aside(bucket, bucket.with_name("away"))
        cluster.is_store_broken = True

    def mend_store(self, cluster: Cluster) -> None:
        bucket = self.bucket(cluster)
        bucket.with_name("filler").unlink(missing_ok=True)
        if bucket.with_name("away").exists():
            exchange(bucket, bucket.with_name("away"))
            bucket.with_name("away").unlink()
        cluster.is_store_broken = False

    def empty_store(self, cluster: Cluster) -> None:
        old = self.bucket(cluster).with_name("old")
        old.mkdir()
        exchange(self.bucket(cluster), old)
        shutil.rmtree(old)


def replace_folder(target: Path, source: Path) -> None:
    subprocess.run(["rm", "-rf", target], check=True)
    subprocess.run(["cp", "-a", source, target], check=True)


def fill(mount: Path, free_percent: int) -> None:
    """Only for the small file systems in memory."""
    assert mount.is_mount(), f"{mount} is on this computer's disk"
    with (mount / "filler").open("ab", buffering=0) as filler:
        while (room := free_bytes(mount, free_percent)) > 0:
            try:
                os.posix_fallocate(filler.fileno(), os.fstat(filler.fileno()).st_size, room)
            except OSError as error:
                # A node has taken some of the room meanwhile.
                if error.errno != errno.ENOSPC:
                    raise


def free_bytes(mount: Path, beyond_percent: int) -> int:
    usage = shutil.disk_usage(mount)
    return usage.free - usage.total * beyond_percent // 100


def put_aside(folder: Path, place: Path) -> None:
    """A file takes the folder's place, so that nobody can make it anew."""
    place.touch()
    exchange(folder, place)


def exchange(one: Path, other: Path) -> None:
    """At once, so that no node sees a moment without either."""
    if ctypes.CDLL(None, use_errno=True).renameat2(AT_FDCWD, bytes(one), AT_FDCWD, bytes(other), RENAME_EXCHANGE):
        raise OSError(ctypes.get_errno(), f"cannot exchange {one} and {other}")
