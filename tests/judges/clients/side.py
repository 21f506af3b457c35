"""side.py kagero|kubernetes PROGRAM RESULTS [FLAG…]: inside a closed host, runs tests on a new cluster.

Writes the outcome of each test to RESULTS.json, and the program's output to RESULTS.log.
"""

import ctypes
import json
import os
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

TOOLS = Path(__file__).resolve().parents[2] / "tools"
FILES = Path(os.environ["TMPDIR"])
KUBECONFIG = FILES / "kubeconfig"
START_SECONDS = 180
REPORT = FILES / "report.json"
# A node ends if a lane is held for two minutes, so the specs that do not fit into this time are left to another node.
PART_SECONDS = 70
# A spec that has run so long at the end of a part has failed, and gets no second try.
SPEC_SECONDS_MAX = 40
PTRACE_DETACH, PTRACE_SEIZE, PTRACE_INTERRUPT = 17, 0x4206, 0x4207
# `__WALL` of waitpid(2).
WAIT_FOR_THREADS = 0x40000000
STAND_IN = "kagero.test/stand-in:1"
# The images that kapp's tests expect to run. Their other images are meant to be missing.
REPLACED = "^(busybox|debian|nginx|alpine:.*|hashicorp/http-echo:.*|.*/k8s-simple-app@.*)$"
NAMESPACE = "kapp-test"


def call(*command: str | Path, given: str | None = None) -> str:
    return subprocess.run(command, input=given, check=True, stdout=subprocess.PIPE, text=True).stdout


def build_image() -> Path:
    root, archive = FILES / "image", FILES / "image.tar"
    (root / "bin").mkdir(parents=True)
    for program in ("/bin/busybox", "/bin/bash"):
        shutil.copy(program, root / "bin")
    call(TOOLS / "libraries-of", root, "/bin/bash")
    call("chroot", root, "/bin/busybox", "--install", "-s", "/bin")
    # An init container runs http-echo with `-version`.
    script = '[ "$1" = -version ] && exit; trap exit TERM; sleep 100000 & wait'
    config = {"Env": ["PATH=/bin"], "Entrypoint": ["sh", "-c", script, "sh"]}
    with archive.open("wb") as file:
        subprocess.run([TOOLS / "image-of", root, STAND_IN, json.dumps(config)], check=True, stdout=file)
    return archive


def wait_for(what: str, is_done: Callable[[], object]) -> None:
    deadline = time.monotonic() + START_SECONDS
    while not is_done():
        if time.monotonic() > deadline:
            sys.exit(f"waited {START_SECONDS} s for {what}")
        time.sleep(0.2)


def create(version: str, kind: str, name: str, spec: dict[str, Any]) -> None:
    wanted = {"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec}
    call("kubectl", "create", "--filename", "-", given=json.dumps(wanted))


def start_kagero(log: Path) -> None:
    command = [os.environ["KAGERO"], "dev", "--nodes", "1", "--runtime", "kagero", "--kubeconfig", str(KUBECONFIG)]
    with log.open("w") as file:
        subprocess.Popen(command, stdout=file, stderr=file)
    wait_for(f"kagero dev; see {log}", lambda: "export KUBECONFIG=" in log.read_text())


def hold_controllers() -> None:
    """Stops the lane `control`, as a debugger would, at a moment at which it waits and so holds no lock."""
    (task,) = (it.parent for it in Path("/proc").glob("[0-9]*/task/*/comm") if it.read_text() == "control\n")

    def ptrace(request: int) -> None:
        if ctypes.CDLL(None, use_errno=True).ptrace(request, int(task.name), None, None) != 0:
            sys.exit(f"ptrace: {os.strerror(ctypes.get_errno())}")

    def stop_if_idle() -> bool:
        if (task / "wchan").read_text() not in ("ep_poll", "do_epoll_wait"):
            return False
        waiting = (task / "syscall").read_text().split()[0]
        ptrace(PTRACE_SEIZE)
        ptrace(PTRACE_INTERRUPT)
        os.waitpid(int(task.name), WAIT_FOR_THREADS)
        if (task / "syscall").read_text().split()[0] == waiting:
            return True
        ptrace(PTRACE_DETACH)
        return False

    wait_for("the controllers to be idle", stop_if_idle)


def prepare_envtest(side: str, package: str, log: Path) -> None:
    """These tests are written for an API server without controllers, and would race with any."""
    if side == "kagero":
        start_kagero(log)
        # These tests delete CRDs, which Kubernetes finishes in its API server, and Kagero in a controller.
        if package != "apiutil":
            hold_controllers()
    else:
        os.environ["API_FLAGS"] = "--disable-admission-plugins ServiceAccount"
        call(TOOLS / "kubernetes-up", KUBECONFIG.parent)
        # Kagero always has a Node.
        create("v1", "Node", "n1", {})


def prepare_kapp(side: str, log: Path) -> None:
    if side == "kagero":
        call(os.environ["KAGERO"], "image", "import", build_image())
        start_kagero(log)
    else:
        os.environ["FEATURE_GATES"] = "MutatingAdmissionPolicy=true"
        os.environ["API_FLAGS"] = "--runtime-config admissionregistration.k8s.io/v1beta1=true"
        call(TOOLS / "kubelet-up", KUBECONFIG.parent, build_image())
    replace_images("admissionregistration.k8s.io/" + ("v1" if side == "kagero" else "v1beta1"))
    create("v1", "Namespace", NAMESPACE, {})
    os.environ |= {"KAPP_E2E_NAMESPACE": NAMESPACE, "KAPP_BINARY_PATH": f"{os.environ['OPERATORS']}/bin/kapp"}


def replace_images(version: str) -> None:
    """A policy gives pods the stand-in: no image of ours has the digest that the tests name, and `latest` is pulled."""
    expressions = [
        f"""!has(object.spec.{field}) ? Object{{}} : Object{{spec: Object.spec{{{field}:
            object.spec.{field}.filter(it, it.image.matches('{REPLACED}')).map(it,
            Object.spec.{field}{{name: it.name, image: '{STAND_IN}', imagePullPolicy: 'IfNotPresent'}})}}}}"""
        for field in ("containers", "initContainers")
    ]
    changes = [{"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": it}} for it in expressions]
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"], "operations": ["CREATE", "UPDATE"]}
    policy = {
        "matchConstraints": {"resourceRules": [rule]},
        "reinvocationPolicy": "Never",
        "mutations": changes,
    }
    create(version, "MutatingAdmissionPolicy", "stand-in", policy)
    create(version, "MutatingAdmissionPolicyBinding", "stand-in", {"policyName": "stand-in"})
    probe = ["kubectl", "run", "probe", "--image", "busybox", "--dry-run=server", "--output", "json"]
    wait_for("the policy to take effect", lambda: STAND_IN in call(*probe))


def go_tests(output: str) -> dict[str, Any]:
    """The outcomes in the output of `-test.v`. A test that only holds others counts if it fails by itself."""
    states = dict.fromkeys(re.findall(r"^=== RUN +(\S+)$", output, re.M), "failed")
    for word, name in re.findall(r"--- (PASS|FAIL|SKIP): (\S+) \(", output):
        states[name] = {"PASS": "passed", "FAIL": "failed", "SKIP": "skipped"}[word]
    texts = dict.fromkeys(states, "")
    for name, text in re.findall(r"^=== (?:RUN|CONT|NAME) +(\S+)\n(.*?)(?=^=== |\Z)", output, re.M | re.S):
        texts[name] += text
    tests = {}
    for name, state in states.items():
        inner = [states[other] for other in states if other.startswith(f"{name}/")]
        is_holder = "Running Suite: " in texts[name] or (inner and (state != "failed" or "failed" in inner))
        if not is_holder:
            why = texts[name] if state == "failed" else ""
            place = re.search(r"Error Trace:.*?(\w+_test\.go:\d+)", why, re.S) or re.search(r"(\w+\.go:\d+)", why)
            tests[name] = {"state": state, "place": place[1] if place else "", "why": why}
    return tests


def ginkgo_specs() -> tuple[dict[str, Any], bool]:
    """The specs that have an outcome, each with a pattern that selects it, and whether the part's time ran out."""
    (suite,) = json.loads(REPORT.read_text())
    is_cut = not suite["SuiteSucceeded"] and suite["RunTime"] >= suite["SuiteConfig"]["Timeout"]
    tests: dict[str, Any] = {}
    left = set()
    for spec in suite["SpecReports"] or []:
        failure = spec.get("Failure", {})
        if spec["LeafNodeType"] != "It":
            if failure:
                sys.exit(f"{spec['LeafNodeType']} fails: {failure['Message']}")
            continue
        name = " ".join(filter(None, [*(spec["ContainerHierarchyTexts"] or []), spec["LeafNodeText"]]))
        pattern = f"^{re.escape(suite['SuiteDescription'])} {re.escape(name)}$"
        was_stopped = is_cut and spec["State"] == "timedout" and spec["RunTime"] < SPEC_SECONDS_MAX * 1e9
        if was_stopped or (spec["State"] == "skipped" and not failure):
            left.add(pattern)
            continue
        while name in tests:
            name += " (again)"
        state = {"passed": "passed", "skipped": "skipped", "pending": "skipped"}.get(spec["State"], "failed")
        place = f"{Path(failure['Location']['FileName']).name}:{failure['Location']['LineNumber']}" if failure else ""
        tests[name] = {"state": state, "place": place, "why": failure.get("Message", ""), "pattern": pattern}
    # Specs of the same name can only be selected together.
    return {name: it for name, it in tests.items() if it["pattern"] not in left or it["state"] == "failed"}, is_cut


def main(side: str, program: Path, results: str, flags: list[str]) -> None:
    # No program may find the user's kubeconfig, leave a cache there, or download a server of its own.
    os.environ |= {"HOME": str(FILES), "KUBECONFIG": str(KUBECONFIG), "USE_EXISTING_CLUSTER": "true"}
    log, node_log, is_kapp = Path(f"{results}.log"), Path(f"{results}.node.log"), program.parent.name == "kapp"
    if is_kapp:
        prepare_kapp(side, node_log)
    else:
        prepare_envtest(side, program.parent.name, node_log)
        flags += ["-ginkgo.seed=1", "-ginkgo.no-color", f"-ginkgo.json-report={REPORT}"]
        flags += [f"-ginkgo.timeout={PART_SECONDS}s"] * (side == "kagero")
    with log.open("w") as file:
        command = [str(program), "-test.v", "-test.timeout=60m", *flags]
        subprocess.run(command, cwd=program.parent, stdout=file, stderr=file, check=False)
    output = log.read_text(errors="replace")
    if not re.search(r"^(PASS|FAIL)$", output, re.M):
        sys.exit(f"the program ends early:\n{output[-3000:]}")
    specs, is_cut = ({}, False) if is_kapp else ginkgo_specs()
    Path(f"{results}.json").write_text(json.dumps({"tests": go_tests(output) | specs, "is_cut": is_cut}))


main(sys.argv[1], Path(sys.argv[2]), sys.argv[3], sys.argv[4:])
