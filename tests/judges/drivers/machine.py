"""A machine inside a closed host, with a kubelet or with Kagero, whose node can restart and whose power can be cut."""

import contextlib
import os
import re
import signal
import stat
import subprocess
import time
import uuid
from collections.abc import Callable
from pathlib import Path

from published import TOOLS

# Each wait ends as soon as its condition holds. The kubelet looks at a claim's size and statistics once a minute.
WAIT_SECONDS = int(os.environ.get("WAIT_SECONDS", 200))
DEVICES = {"null": (1, 3), "zero": (1, 5), "full": (1, 7), "random": (1, 8), "urandom": (1, 9), "tty": (5, 0)}
DEVICES |= {"ptmx": (5, 2), "fuse": (10, 229), "net/tun": (10, 200)}
# Its processes and mounts, /run and the boot id end with its first process. The disk and the network stay.
BOOT = """
mount -t tmpfs -o mode=755 machine /run
mount --bind "$1" /proc/sys/kernel/random/boot_id
mount --make-rshared /
echo booted
while true; do sleep 3600; done"""


class Failure(Exception):
    """Ends a story."""


def call(*command: str | Path, given: str | None = None) -> str:
    done = subprocess.run(command, input=given, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise Failure(f"{' '.join(map(str, command))}: {done.stderr.strip() or done.returncode}")
    return done.stdout


def wait_for[T](what: str, look: Callable[[], T], seconds: int = WAIT_SECONDS) -> T:
    deadline = time.monotonic() + seconds
    while True:
        why = ""
        try:
            if seen := look():
                return seen
        except (Failure, OSError) as error:
            why = f" ({error})"
        if time.monotonic() > deadline:
            raise Failure(f"not within {seconds} s: {what}{why}")
        time.sleep(1)


def child_of(process: subprocess.Popen) -> int:
    return int(wait_for("a process starts", Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text))


def make_device(path: Path, numbers: tuple[int, int]) -> None:
    path.parent.mkdir(exist_ok=True)
    os.mknod(path, stat.S_IFCHR, os.makedev(*numbers))
    path.chmod(0o666)


def prepare_host(files: Path) -> None:
    """Gives the host a /dev and an empty /var/lib of its own, so that no driver gets those of the real machine."""
    devices = files / "dev"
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
    (files / "lib").mkdir()
    call("mount", "--bind", files / "lib", "/var/lib")


class Machine:
    """`commands` has the programs that start at each boot. The last one is the node."""

    name: str
    commands: list[list[str]]
    umask = 0o022

    def __init__(self, files: Path) -> None:
        self.files, self.kubeconfig, self.log = files, files / "kubeconfig", files / "node.log"
        self.first: subprocess.Popen | None = None

    def inside(self, *command: str) -> list[str]:
        assert self.first, "the machine is on"
        return ["nsenter", "--target", str(child_of(self.first)), "--mount", "--pid", *command]

    def start(self, command: list[str]) -> None:
        with open(self.log, "a") as log:
            self.node = subprocess.Popen(self.inside(*command), stdout=log, stderr=log, umask=self.umask)

    def boot(self) -> None:
        (self.files / "boot").write_text(f"{uuid.uuid4()}\n")
        command = ["unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "bash", "-ec", BOOT]
        with open(self.log, "a") as log:
            self.first = subprocess.Popen([*command, "boot", self.files / "boot"], stdout=subprocess.PIPE, stderr=log)
        if not (self.first.stdout and self.first.stdout.readline()):
            raise Failure("the machine does not boot")
        for each in self.commands:
            self.start(each)

    def restart_node(self, how: signal.Signals) -> None:
        os.kill(child_of(self.node), how)
        wait_for("the node's process ends", lambda: self.node.poll() is not None)
        self.start(self.commands[-1])

    def power_off(self) -> None:
        """Also removes what the real machine's kernel would keep: the cgroups."""
        if not self.first or self.first.poll() is not None:
            return
        cgroups = set()
        for file in Path("/proc").glob("[0-9]*/cgroup"):
            # The process may have ended.
            with contextlib.suppress(OSError):
                cgroups |= set(re.findall(r"/((?:kagero|k8s\.io)/[^/\n]+)", file.read_text()))
        os.kill(child_of(self.first), signal.SIGKILL)
        self.first.wait()
        self.first = None
        for pattern in (prefix + cgroup for cgroup in cgroups for prefix in ("", "*/")):
            for folder in Path("/sys/fs/cgroup").glob(pattern):
                call("find", folder, "-depth", "-type", "d", "-delete")


class Kubelet(Machine):
    def __init__(self, files: Path, images: Path) -> None:
        super().__init__(files)
        self.name = os.environ["CLOSED_HOST"]
        subprocess.run([TOOLS / "kubelet-up", files, *sorted(images.glob("*.tar"))], check=True)
        # containerd and the kubelet move into the machine. The control plane stays outside.
        self.commands = []
        for program in ("containerd", "kubelet"):
            process = Path("/proc", call("pgrep", "--parent", "1", "--exact", program).strip())
            command = (process / "cmdline").read_text().split("\0")[:-1]
            self.commands.append([str((process / "exe").resolve()), *command[1:]])
            os.kill(int(process.name), signal.SIGKILL)
            wait_for(f"{program} ends", lambda process=process: not process.exists())
        # The kubelet ends if it finds no containerd.
        await_containerd = 'until ctr version >/dev/null 2>&1; do sleep 0.2; done; exec "$@"'
        self.commands[-1][:0] = ["sh", "-c", await_containerd, "sh"]
        # There is no kube-proxy, and the side-cars call the Service `kubernetes`.
        rule = f"PREROUTING -d 10.43.0.1 -p tcp --dport 443 -j DNAT --to-destination {self.name}:16443"
        call("iptables", "-t", "nat", "-A", *rule.split())


class Kagero(Machine):
    # That of the systemd unit.
    umask = 0o077

    def __init__(self, files: Path, images: Path) -> None:
        super().__init__(files)
        # The name determines the cgroup, and all suites that run at once share the cgroups.
        self.name = f"node-{uuid.uuid4().hex[:6]}"
        program, address, secret = os.environ["KAGERO"], os.environ["CLOSED_HOST"], str(files / "secret")
        Path("/var/lib/kagero").mkdir(exist_ok=True)
        call("cp", "-a", images / "imported", "/var/lib/kagero/images")
        Path(secret).touch(0o600)
        Path(secret).write_text(call(program, "secret"))
        self.kubeconfig.write_text(call(program, "kubeconfig", "--secret", secret, "--server", f"{address}:6443"))
        addresses = ["--listen", f"{address}:7443", "--seeds", f"{address}:7443", "--api", f"{address}:6443"]
        self.commands = [[program, "run", "--name", self.name, "--secret", secret, "--cloud", "none", *addresses]]
