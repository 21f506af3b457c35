"""Runs each attack on a new cluster, and judges what it does to the nodes and to another client."""

import importlib
import multiprocessing
import os
import re
import signal
import sys
import tempfile
import time
import traceback
from pathlib import Path

from attacker import Attacker
from cluster import MAPS, NODES, Broken, Client, Cluster, run, until

# The memory of the machine that the nodes see, and what a node may take of it. The state quota is a twelfth: 128 MiB.
MACHINE_MIB, MEMORY_MB_MAX = 1_536, 1_000
# Protects the machine that runs the attacks.
MEMORY_MB_KILL = 3_000
WAIT_SECONDS_MAX = 2
ATTACK_SECONDS_MAX = 90
# Controllers and agents act after the last request.
AFTER_SECONDS = 2
PAUSE_SECONDS = 0.1
# The attacker's address is 127.0.0.1.
OTHER_ADDRESS, YAML_ADDRESS = "127.0.0.2", "127.0.0.254"
NO_ATTACKS = ["attacker", "judge"]


class Bystander:
    """Another client of one node, in a process of its own. It reads and writes a small object, and notes its longest wait."""

    source = None

    def __init__(self, cluster, node):
        self.node, self.tls = node, cluster.tls
        self.request_began = multiprocessing.Value("d", time.monotonic(), lock=False)
        self.longest_wait = multiprocessing.Value("d", 0, lock=False)
        client = self.connect()
        self.process = multiprocessing.Process(target=self.watch, args=(client, client.create("0" * 256)), daemon=True)
        self.process.start()

    def connect(self):
        return Client(self.node, self.tls, source=self.source)

    def watch(self, client, name):
        for number in range(sys.maxsize):
            is_write = number % 2
            self.request_began.value = time.monotonic()
            body = f'{{"metadata":{{"name":"{name}"}},"data":{{"a":"{number:0256}"}}}}'
            # A refusal that clients repeat by themselves counts as waiting. An administrator can cause the others on purpose.
            while (code := self.ask(client, "PUT" if is_write else "GET", f"{MAPS}/{name}", body * is_write)) in (0, 429, 503, 504):
                time.sleep(PAUSE_SECONDS)
                try:
                    client = client if code else self.connect()
                except OSError:
                    pass  # the next request fails too
            self.longest_wait.value = max(self.longest_wait.value, time.monotonic() - self.request_began.value)
            time.sleep(PAUSE_SECONDS)

    def ask(self, client, *request):
        try:
            return client.ask(*request)[0]
        except (OSError, Broken):
            return 0

    def stop(self):
        """Returns the longest wait in seconds. A request that still waits counts too."""
        waiting = time.monotonic() - self.request_began.value - PAUSE_SECONDS
        self.process.kill()
        return max(self.longest_wait.value, waiting)


class NewBystander(Bystander):
    """A bystander that opens a new connection for each request, as kubectl does. It has its own address."""

    source = OTHER_ADDRESS

    def ask(self, _client, *request):
        try:
            return super().ask(self.connect(), *request)
        except OSError:
            return 0


class YamlBystander(Bystander):
    """A bystander that writes YAML, as a server-side apply does. That needs a worker thread. It has its own address."""

    source = YAML_ADDRESS

    def ask(self, client, *request):
        client.headers = client.headers.replace("application/json", "application/yaml")
        return super().ask(client, *request)


def peak_mb(process_id):
    found = re.search(r"VmHWM:\s+(\d+)", Path(f"/proc/{process_id}/status").read_text())
    return int(found[1]) * 1_024 // 10**6 if found else 0


def attack_in_process(attack, cluster):
    # A real attacker has its own processors. In its own session, all its threads together get half of ours (sched(7), "autogroup").
    os.setsid()
    attacker = Attacker(cluster)
    try:
        attack(attacker)
    finally:
        print(f"  answers: {dict(attacker.codes)}", *(f"{code}: {text}" for code, text in attacker.refusals.items()), sep="\n    ")


def harms(attack):
    """Runs one attack, prints its figures, and returns what went wrong."""
    with Cluster(runtime=attack.__globals__.get("RUNTIME", "process"), node_flags=attack.__globals__.get("FLAGS", "")) as cluster:
        cluster.start()
        terms, peaks = cluster.total("kagero_raft_term"), dict.fromkeys(NODES, 0)
        bystanders = [Bystander(cluster, node) for node in NODES] + [kind(cluster, cluster.leader()) for kind in (NewBystander, YamlBystander)]
        attacking = multiprocessing.Process(target=attack_in_process, args=(attack, cluster))
        attacking.start()
        end = time.monotonic() + ATTACK_SECONDS_MAX
        while time.monotonic() < end and (alive := [node for node in NODES if cluster.processes[node].poll() is None]) == NODES:
            for node in NODES:
                peaks[node] = max(peaks[node], peak_mb(cluster.processes[node].pid))
                if peaks[node] > MEMORY_MB_KILL:
                    cluster.processes[node].kill()
            if not attacking.is_alive():
                end = min(end, time.monotonic() + AFTER_SECONDS)
            time.sleep(PAUSE_SECONDS)
        waits = [bystander.stop() for bystander in bystanders]
        attacking.kill()
        print(f"  another client's longest wait at each node {[round(wait, 2) for wait in waits[:-2]]} s, on new connections {waits[-2]:.2f} s, with YAML {waits[-1]:.2f} s; memory {list(peaks.values())} MB")
        logs = "".join(log.read_text(errors="replace") for log in cluster.folder.glob("*.log"))
        if folder := os.environ.get("LOGS"):
            Path(folder, f"{attack.__name__}.log").write_text(logs)
        checks = [
            (alive != NODES, "a node ended"),
            ("panicked" in logs, f"a panic: {logs[max(0, logs.find('panicked')):][:300]}"),
            (max(waits) > WAIT_SECONDS_MAX, f"another client waited more than {WAIT_SECONDS_MAX} s"),
            (max(peaks.values()) > MEMORY_MB_MAX, f"a node took more than {MEMORY_MB_MAX} MB"),
            (alive == NODES and attacking.exitcode != 0, "the attack did not finish, so it proves nothing"),
        ]
        found = [harm for has_happened, harm in checks if has_happened]
        return found or ["there was an election"] * (cluster.total("kagero_raft_term") != terms)


def attacks(names):
    """The attacks with these names. An attack is a function whose only parameter is `attacker`, and that its file never calls."""
    for name in names or sorted(file.stem for file in Path(__file__).parent.glob("*.py") if file.stem not in NO_ATTACKS):
        file, _, wanted = name.partition(".")
        module = importlib.import_module(file)
        text = Path(module.__file__).read_text()
        functions = [one for one in re.findall(r"^def (\w+)\(attacker\):", text, re.MULTILINE) if len(re.findall(rf"\b{one}\(", text)) == 1]
        found = [(f"{file}.{one}", getattr(module, one)) for one in functions if wanted in ("", one)]
        yield from found or sys.exit(f"there is no attack {name}")


def show_small_machine():
    """Replaces /proc/meminfo in this mount namespace, which `run` made. Nodes derive their limits from that file."""
    text = re.sub(r"^(Mem\w+:).*", rf"\1 {MACHINE_MIB * 1_024} kB", Path("/proc/meminfo").read_text(), flags=re.MULTILINE)
    with tempfile.NamedTemporaryFile("w") as file:
        print(text, end="", file=file, flush=True)
        run("mount", "--bind", file.name, "/proc/meminfo")


def container_cgroups():
    """The cgroups of all of Kagero's containers on this machine, in cgroup v2 or v1."""
    root = Path("/sys/fs/cgroup")
    return {*root.glob("kagero/*/"), *root.glob("*/kagero/*/")}


def remove_cgroups(cgroups):
    """Killed nodes leave their containers' cgroups behind. Thousands of them slow down the whole machine."""
    for cgroup in (Path(folder) for top in cgroups for folder, _, _ in os.walk(top, topdown=False)):
        until(f"{cgroup} is removed", lambda: not cgroup.exists() or cgroup.rmdir() is None)


def main():
    show_small_machine()
    # Keeps the files of `--runtime kagero` away from other clusters on this machine.
    run("mount", "-t", "tmpfs", "tmpfs", "/run")
    failed, chosen = [], list(attacks(sys.argv[1:]))
    for name, attack in chosen:
        print(name)
        cgroups_before = container_cgroups()
        try:
            found = harms(attack)
        except (Broken, OSError):
            found = [traceback.format_exc(limit=-1)]
        # Ends the pods that the nodes have left. They are in this PID namespace, which `run` made.
        for process in multiprocessing.active_children():
            process.kill()
        for entry in Path("/proc").glob("[0-9]*"):
            if int(entry.name) not in (1, os.getpid()):
                try:
                    os.kill(int(entry.name), signal.SIGKILL)
                except ProcessLookupError:
                    pass  # it has ended meanwhile
        remove_cgroups(container_cgroups() - cgroups_before)
        if found:
            print("  FAILED: " + "; ".join(found))
            failed.append(name)
    print(f"{len(chosen) - len(failed)} passed, {len(failed)} failed", *failed)
    sys.exit(bool(failed))


if __name__ == "__main__":
    if Path("/proc/1/cmdline").read_bytes().count(b"tests/manual/attacks/judge.py") == 0:
        sys.exit("start this with tests/manual/attacks/run: it ends all other processes of its PID namespace")
    main()
