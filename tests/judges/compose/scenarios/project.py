"""A scenario's project: its folder, its commands, and what the cluster's API shows of it."""

import http.client
import json
import os
import shlex
import ssl
import subprocess
import time
import urllib.request
from dataclasses import dataclass

MACHINE = "10.0.0.1"
# Each wait ends as soon as its condition holds, so these are long enough for a debug build on busy cores.
COMMAND_SECONDS = int(os.environ.get("WAIT_SECONDS", "120"))
SOON_SECONDS = COMMAND_SECONDS // 3
LINES_SHOWN = 8
NEEDS_HEALTH = {"condition": "service_healthy"}
NEEDS_SUCCESS = {"condition": "service_completed_successfully"}


def once(script=None, **keys):
    """A service that runs a script. Without one, it ends at once."""
    command = {"command": ["sh", "-c", script]} if script else {}
    return {"image": "plain:1", **command, **keys}


def idle(**keys):
    return once("exec sleep 86400", init=True, **keys)


def server(**keys):
    """Answers `served` at port 80, to /page."""
    return once("exec httpd -f -h /www", init=True, **keys)


def check(test, **keys):
    return {"test": test, "interval": "1s", **keys}


def register(scenarios):
    """A decorator that names a scenario after Docker's test."""
    return lambda name: lambda scenario: scenarios.setdefault(name, scenario)


class Stopped(Exception):
    """After this fault, the next steps would say nothing."""


@dataclass
class Container:
    id: str
    state: dict
    is_ready: bool
    has_run: bool
    pod: dict

    @property
    def runs(self):
        return "running" in self.state


class Project:
    def __init__(self, root, test, port):
        self.name = test.removeprefix("Test").lower()
        self.folder = root / "projects" / self.name
        self.folder.mkdir(parents=True)
        # The first of those that it may publish.
        self.port = port
        self.faults, self.told_at_fault = [], []
        self.variables = {}
        self.out = self.err = self.line = ""
        self._before, self._children = [], []
        self._output = root / "projects" / f"{self.name}.out"
        self._tls = ssl.create_default_context(cafile=root / "ca.crt")
        self._tls.check_hostname = False
        self._tls.load_cert_chain(root / "admin.crt", root / "admin.key")

    def write(self, path, text):
        (self.folder / path).parent.mkdir(parents=True, exist_ok=True)
        (self.folder / path).write_text(text)

    def file(self, top=None, path="compose.yaml", **services):
        self.write(path, json.dumps({"services": services, **(top or {})}))

    def _spawn(self, line, variables, within, **streams):
        command = [os.environ["KAGERO"], "compose", *shlex.split(line)]
        environment = {**os.environ, **self.variables, **variables}
        child = subprocess.Popen(command, cwd=self.folder / within, env=environment, text=True, **streams)
        self._children.append(child)
        return child

    def do(self, line, code=0, given="", within=".", **variables):
        """Runs a command, which must exit with this code."""
        self.line, self._before = line, self._pods()
        pipes = dict.fromkeys(["stdin", "stdout", "stderr"], subprocess.PIPE)
        child = self._spawn(line, variables, within, **pipes)
        try:
            self.out, self.err = child.communicate(given, timeout=COMMAND_SECONDS)
        except subprocess.TimeoutExpired:
            child.kill()
            self.out, self.err = child.communicate()
            self.stop("does not end")
        if child.returncode != code:
            self.stop(f"exits with {child.returncode}, not {code}")

    def begin(self, line):
        """Starts a command. `printed` has its standard output so far."""
        self.line = line
        with self._output.open("w") as output:
            return self._spawn(line, {}, ".", stdin=subprocess.DEVNULL, stdout=output, stderr=subprocess.DEVNULL)

    def printed(self):
        return self._output.read_text()

    def remove(self):
        for child in self._children:
            child.kill()
            child.wait()
        self.api(f"/api/v1/namespaces/{self.name}", "DELETE")

    def expect(self, is_true, fault):
        if not is_true:
            if not self.faults:
                self.told_at_fault = [line[:300] for line in (self.out + self.err).splitlines()[-LINES_SHOWN:]]
            self.faults.append(f"`{self.line}`: {fault}")

    def stop(self, fault):
        self.expect(False, fault)
        raise Stopped

    def soon(self, condition, fault, child=None):
        """Waits for the condition, for as long as `child` runs."""
        deadline = time.monotonic() + (COMMAND_SECONDS if child else SOON_SECONDS)
        while not condition():
            if child and child.poll() is not None:
                self.stop(f"exits with {child.returncode}, and {fault}")
            if time.monotonic() > deadline:
                self.stop(fault)
            time.sleep(0.5)

    def prints(self, *texts, but_not=None):
        for text in texts:
            self.expect(text in self.out, f"does not print {text!r}")
        self.expect(but_not is None or but_not not in self.out, f"prints {but_not!r}")

    def prints_line(self, line):
        self.expect(line in self.out.splitlines(), f"does not print the line {line!r}")

    def blames(self, text):
        self.expect(text in self.err, f"does not name {text!r}")

    def api(self, path, method="GET", body=None):
        connection = http.client.HTTPSConnection(MACHINE, 6443, context=self._tls, timeout=COMMAND_SECONDS)
        connection.request(method, path, body and json.dumps(body), {"Content-Type": "application/json"})
        response = connection.getresponse()
        answer = json.load(response)
        connection.close()
        if response.status >= 300 and (response.status, method) != (404, "DELETE"):
            self.stop(f"{method} {path}: {answer}")
        return answer

    def objects(self, resource, api="api/v1"):
        return self.api(f"/{api}/namespaces/{self.name}/{resource}")["items"]

    def _pods(self):
        return self.objects("pods")

    def _workloads(self, service):
        both = self.objects("deployments", "apis/apps/v1") + self.objects("jobs", "apis/batch/v1")
        return [it for it in both if any(c["name"] == service for c in it["spec"]["template"]["spec"]["containers"])]

    def containers(self, service, pods=None):
        """Without those that are being removed. The one-offs of `a` are those of `a-run`."""
        found = []
        for pod in self._pods() if pods is None else pods:
            statuses = pod["status"].get("containerStatuses", []) + pod["status"].get("initContainerStatuses", [])
            for status in statuses:
                if status["name"] == service and "deletionTimestamp" not in pod["metadata"]:
                    has_run = "waiting" not in status["state"] or bool(status.get("lastState"))
                    found.append(Container(status.get("containerID"), status["state"], status["ready"], has_run, pod))
        return found

    def is_running(self, service):
        containers = self.containers(service)
        return bool(containers) and all(it.runs for it in containers)

    def has_exited(self, service):
        """Ended or stopped, but still there."""
        return bool(self._workloads(service)) and all("terminated" in it.state for it in self.containers(service))

    def running(self, *services):
        for service in services:
            self.expect(self.is_running(service), f"{service} does not run")

    def exited(self, *services):
        for service in services:
            self.expect(self.has_exited(service), f"{service} has not exited")

    def unstarted(self, *services):
        for service in services:
            self.expect(not any(it.has_run for it in self.containers(service)), f"{service} has started")

    def absent(self, *services):
        for service in services:
            self.expect(not self._workloads(service) and not self.containers(service), f"{service} exists")

    def healthy(self, service):
        self.running(service)
        self.expect(all(it.is_ready for it in self.containers(service)), f"{service} is not healthy")

    def replicas(self, **counts):
        for service, count in counts.items():
            seen = sum(it.runs for it in self.containers(service))
            self.expect(seen == count, f"{service} has {seen} containers, not {count}")

    def _ids(self, service):
        return [{it.id for it in self.containers(service, pods)} for pods in (self._before, None)]

    def kept(self, *services):
        """The last command has added or removed containers, but replaced none."""
        for service in services:
            before, after = self._ids(service)
            is_kept = before and after and (before <= after or after <= before)
            self.expect(is_kept, f"{service} has another container")

    def replaced(self, *services):
        for service in services:
            before, after = self._ids(service)
            self.expect(after and not before & after, f"{service} has the same container")

    def inside(self, service, command, index=0):
        """What a command prints in a container, as `docker exec` shows it; None if it fails."""
        pods = sorted(it.pod["metadata"]["name"] for it in self.containers(service) if it.runs)
        if index >= len(pods):
            self.stop(f"{service} does not run")
        words = ["kubectl", "exec", "-n", self.name, pods[index], "-c", service, "--", *shlex.split(command)]
        ended = subprocess.run(words, capture_output=True, text=True, check=False)
        return ended.stdout if ended.returncode == 0 else None

    def holds(self, service, path, text, index=0):
        seen = self.inside(service, f"cat {path}", index)
        self.expect(seen == text, f"{path} of {service} holds {seen!r}, not {text!r}")

    def serves(self, port):
        def answers():
            try:
                with urllib.request.urlopen(f"http://{MACHINE}:{port}/page", timeout=2) as page:
                    return page.read() == b"served\n"
            except OSError:
                return False

        self.soon(answers, f"the port {port} does not answer")
