"""Runs each attack on a new cluster, and judges what it does to the nodes and to another user."""

import base64
import contextlib
import importlib
import json
import multiprocessing
import os
import re
import signal
import sys
import tempfile
import time
import traceback
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from attacker import Attacker
from cluster import KAGERO, MAPS, NODES, Broken, Client, Cluster, api, run, stranger, until

# The memory of the machine that the nodes see, and what a node may take of it. The state quota is a twelfth: 128 MiB.
MACHINE_MIB, MEMORY_MB_MAX = 1_536, 1_000
# Protects the machine that runs the attacks.
MEMORY_MB_KILL = 3_000
WAIT_SECONDS_MAX = 2
# Known weaknesses must not get worse: their waits in README.md, plus a half.
KNOWN_WAIT_SECONDS_MAX = {"patches_of_the_other_clients_objects": 9, "policies_on_the_other_clients_writes": 3.6}
# An attack ends with this code if it finds by itself that the other user waits.
WAITED_EXIT_CODE = 3
ATTACK_SECONDS_MAX = 90
# The children inherit open connections, which cannot be pickled.
FORK = multiprocessing.get_context("fork")
# Controllers and agents act after the last request.
AFTER_SECONDS = 2
PAUSE_SECONDS = 0.1
# The attacker's address is 127.0.0.1.
OTHER_ADDRESS, YAML_ADDRESS = "127.0.0.2", "127.0.0.254"
NO_ATTACKS = ["attacker", "judge"]
HARMS = ENDED, WAITED, MEMORY, UNFINISHED = "ended a node or caused an election", "made the other user wait", "took too much memory", "proved nothing"
Attack = Callable[[Attacker], None]


@dataclass
class Verdict:
    """Each harm is one of HARMS, with its details."""

    harms: list[tuple[str, str]]
    longest_wait: float = 0
    peak_mb: int = 0
    refusals: int = 0


def add_other_user(cluster: Cluster) -> None:
    """Sets `cluster.other_tls` to the login of a user whose rights come from a binding, and who needs seats."""
    config, login = cluster.folder / "other-kubeconfig", cluster.folder / "other-user"
    config.write_text(run(KAGERO, "kubeconfig", "other", "--secret", cluster.secret, "--server", "%s:%d" % api(1)))
    parts = run("kubectl", "--kubeconfig", config, "config", "view", "--raw", "--output=jsonpath={.users[0].user.*}").split()
    login.write_bytes(b"\n".join(map(base64.b64decode, parts)))
    cluster.other_tls = stranger()
    cluster.other_tls.load_cert_chain(login)
    binding = {"metadata": {"name": "other"}, "roleRef": {"kind": "ClusterRole", "name": "cluster-admin"}, "subjects": [{"kind": "User", "name": "other"}]}
    cluster.client(1).must("POST", "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", json.dumps(binding))
    until("the other user has rights", lambda: [Client(node, cluster.other_tls).must("GET", MAPS) for node in NODES])


def raft_terms(cluster: Cluster) -> list[str]:
    """Asks as the other user, because the attacker's own requests may still wait."""
    texts = until("the metrics", lambda: [Client(node, cluster.other_tls, source=OTHER_ADDRESS).must("GET", "/metrics") for node in NODES])
    return [re.search(r"^kagero_raft_term (.*)", text, re.MULTILINE)[1] for text in texts]


class Bystander:
    """The other user's client of one node, in a process of its own. It reads and writes a small object, and notes its longest wait."""

    source = None

    def __init__(self, cluster, node):
        self.node, self.tls = node, cluster.other_tls
        self.refusals = FORK.Value("i", 0, lock=False)
        self.request_began = FORK.Value("d", time.monotonic(), lock=False)
        self.longest_wait = FORK.Value("d", 0, lock=False)
        client = self.connect()
        self.process = FORK.Process(target=self.watch, args=(client, client.create("0" * 256)), daemon=True)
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
            self.refusals.value += code >= 400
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
    """A bystander that writes YAML, as a server-side apply does. It has its own address."""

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


def on_new_cluster(attack: Attack) -> Verdict:
    runtime = attack.__globals__.get("RUNTIME", "process")
    with Cluster(runtime=runtime, node_flags=attack.__globals__.get("FLAGS", "")) as cluster:
        try:
            cluster.start()
            return observe(attack, cluster, KNOWN_WAIT_SECONDS_MAX.get(attack.__name__, WAIT_SECONDS_MAX))
        finally:
            cluster.kill()
            cgroups = container_cgroups(cluster)
            end_other_processes()
            remove_cgroups(cgroups)


def observe(attack: Attack, cluster: Cluster, wait_seconds_max: float) -> Verdict:
    """Runs one attack, and prints its figures."""
    add_other_user(cluster)
    terms, peaks = raft_terms(cluster), dict.fromkeys(NODES, 0)
    bystanders = [Bystander(cluster, node) for node in NODES] + [kind(cluster, cluster.leader()) for kind in (NewBystander, YamlBystander)]
    attacking = FORK.Process(target=attack_in_process, args=(attack, cluster))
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
    print(f"  the other user's longest wait at each node {[round(wait, 2) for wait in waits[:-2]]} s, on new connections {waits[-2]:.2f} s, with YAML {waits[-1]:.2f} s; memory {list(peaks.values())} MB")
    logs = "".join(log.read_text(errors="replace") for log in cluster.folder.glob("*.log"))
    if folder := os.environ.get("LOGS"):
        Path(folder, f"{attack.__name__}.log").write_text(logs)
    checks = [
        (alive != NODES, ENDED, "a node ended"),
        ("panicked" in logs, ENDED, f"a panic: {logs[max(0, logs.find('panicked')):][:300]}"),
        (max(waits) > wait_seconds_max, WAITED, f"{max(waits):.2f} s"),
        (attacking.exitcode == WAITED_EXIT_CODE, WAITED, "in the attack's own check"),
        (max(peaks.values()) > MEMORY_MB_MAX, MEMORY, f"{max(peaks.values())} MB"),
        (alive == NODES and attacking.exitcode not in (0, WAITED_EXIT_CODE), UNFINISHED, "the attack did not finish"),
    ]
    try:
        checks.append((alive == NODES and raft_terms(cluster) != terms, ENDED, "there was an election"))
    except Broken as error:
        checks.append((True, ENDED, f"a node no longer answers: {error}"))
    harms = [(harm, details) for has_happened, harm, details in checks if has_happened]
    return Verdict(harms, max(waits), max(peaks.values()), sum(bystander.refusals.value for bystander in bystanders))


def attacks(names):
    """The attacks with these names. An attack is a function whose only parameter is `attacker`, and that its file never calls."""
    for name in names or sorted(file.stem for file in Path(__file__).parent.glob("*.py") if file.stem not in NO_ATTACKS):
        file, _, wanted = name.partition(".")
        module = importlib.import_module(file)
        text = Path(module.__file__).read_text()
        functions = [one for one in re.findall(r"^def (\w+)\(attacker\):", text, re.MULTILINE) if len(re.findall(rf"\b{one}\(", text)) == 1]
        found = [(f"{file}.{one}", getattr(module, one)) for one in functions if wanted in ("", one)]
        yield from found or sys.exit(f"there is no attack {name}")


def show_small_machine(mib: int) -> None:
    """Replaces /proc/meminfo in this mount namespace, which `run` made. Nodes derive their limits from that file."""
    text = re.sub(r"^(Mem\w+:).*", rf"\1 {mib * 1_024} kB", Path("/proc/meminfo").read_text(), flags=re.MULTILINE)
    with tempfile.NamedTemporaryFile("w") as file:
        print(text, end="", file=file, flush=True)
        run("mount", "--bind", file.name, "/proc/meminfo")


def container_cgroups(cluster: Cluster) -> set[Path]:
    """The cgroups of this cluster's containers, in cgroup v2 or v1. Those of other clusters on the machine have other names."""
    texts = []
    for file in [*Path("/proc").glob("[0-9]*/cgroup"), *cluster.folder.glob("*/data/c/*/*.json"), *cluster.folder.glob("*/data/c/*/*/*.json")]:
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # the container has ended meanwhile
            texts.append(file.read_text())
    names = set(re.findall(r"kagero/(?:[0-9a-f]{16}|[0-9a-f-]{36}\.[\w.-]+)", "".join(texts)))
    return {cgroup for name in names for pattern in (name, f"*/{name}") for cgroup in Path("/sys/fs/cgroup").glob(pattern)}


def remove_cgroups(cgroups):
    """Killed nodes leave their containers' cgroups behind. Thousands of them slow down the whole machine."""
    for cgroup in (Path(folder) for top in cgroups for folder, _, _ in os.walk(top, topdown=False)):
        until(f"{cgroup} is removed", lambda: not cgroup.exists() or cgroup.rmdir() is None)


def end_other_processes() -> None:
    """Ends the pods that the nodes have left. Call it only in the suite's own PID namespace."""
    for entry in Path("/proc").glob("[0-9]*"):
        if int(entry.name) not in (1, os.getpid()):
            with contextlib.suppress(ProcessLookupError):  # it has ended meanwhile
                os.kill(int(entry.name), signal.SIGKILL)


def judge_all(chosen: list[tuple[str, Attack]], verdict_of: Callable[[Attack], Verdict]) -> None:
    """Prints the verdicts, and exits."""
    verdicts = {}
    for name, attack in chosen:
        print(name)
        try:
            verdicts[name] = verdict_of(attack)
        except (Broken, OSError):
            verdicts[name] = Verdict([(UNFINISHED, traceback.format_exc(limit=-1))])
        for harm, details in verdicts[name].harms:
            print(f"  FAILED, {harm}: {details}")
    for harm in HARMS:
        print(f"{harm}:", *[name for name, verdict in verdicts.items() if harm in dict(verdict.harms)] or ["none"])
    failed = sum(bool(verdict.harms) for verdict in verdicts.values())
    wait, peak = max(one.longest_wait for one in verdicts.values()), max(one.peak_mb for one in verdicts.values())
    print(f"{len(verdicts) - failed} passed, {failed} failed; the other user waited at most {wait:.2f} s, a node took at most {peak} MB")
    sys.exit(bool(failed))


def main():
    show_small_machine(MACHINE_MIB)
    # Keeps the files of `--runtime kagero` away from other clusters on this machine.
    run("mount", "-t", "tmpfs", "tmpfs", "/run")
    part, parts = map(int, os.environ.get("PART", "1/1").split("/"))
    judge_all(list(attacks(sys.argv[1:]))[part - 1 :: parts] or sys.exit("this PART has no attack"), on_new_cluster)


if __name__ == "__main__":
    if Path("/proc/1/cmdline").read_bytes().count(b"tests/manual/attacks/judge.py") == 0:
        sys.exit("start this with tests/manual/attacks/run: it ends all other processes of its PID namespace")
    main()
