"""Sends random sequences of writes to a real kube-apiserver and to Kagero, and compares each answer field by field.

Called by `../run`, which starts both. Each difference is printed once, with the shortest sequence that still shows it.
"""

import argparse
import base64
import copy
import http.client
import json
import os
import random
import ssl
import subprocess
import sys
import tempfile
from urllib.parse import urlencode, urlsplit

import kinds

FORMATS = {"apply": "application/apply-patch+yaml", "merge": "application/merge-patch+json",
           "strategic": "application/strategic-merge-patch+json", "json": "application/json-patch+json"}
MANAGERS = ["one", "two", "three"]
# The metadata fields that clients write.
KEPT = ["labels", "annotations", "finalizers"]
# The fields that each server generates itself.
OWN = ["uid", "resourceVersion", "creationTimestamp", "selfLink", "deletionTimestamp"]

# Some configurations make a handler of kube-apiserver panic.
CRASHED = 599


class Server:
    """One of the two servers, with a persistent connection."""

    def __init__(self, name, url, context, headers):
        self.name, self.context, self.headers = name, context, headers
        self.connection = http.client.HTTPSConnection(urlsplit(url).netloc, context=context, timeout=60)

    def send(self, method, path, query=None, body=None, kind="application/json"):
        headers = {**self.headers, "Accept": "application/json", "Content-Type": kind}
        path += "?" + urlencode(query) if query else ""
        try:
            self.connection.request(method, path, None if body is None else json.dumps(body), headers)
            answer = self.connection.getresponse()
        except http.client.RemoteDisconnected:
            return CRASHED, {"kind": "Status", "message": "no answer"}  # the next request connects again
        text = answer.read()
        try:
            return answer.status, json.loads(text)
        except ValueError:
            return answer.status, {"kind": "Status", "message": text.decode()}


def kubernetes(url):
    return Server("Kubernetes", url, ssl._create_unverified_context(), {"Authorization": "Bearer admin"})


def kagero(kubeconfig):
    command = ["kubectl", "config", "view", "--raw", "--minify", "--output=json", "--kubeconfig", kubeconfig]
    config = json.loads(subprocess.check_output(command))
    user = config["users"][0]["user"]
    context = ssl._create_unverified_context()
    with tempfile.NamedTemporaryFile() as file:
        file.write(b"\n".join(base64.b64decode(user[name]) for name in ["client-certificate-data", "client-key-data"]))
        file.flush()
        context.load_cert_chain(file.name)
    return Server("Kagero", config["clusters"][0]["cluster"]["server"], context, {})


def sequence(chance, kind):
    """Writes to one object: the first creates it. A JSON patch is made when the object is known."""
    full = lambda: kinds.value(chance, kind.shape)
    yield {"how": chance.choice(["apply", "apply", "create"]), "manager": chance.choice(MANAGERS), "body": full(), "force": False}
    for _ in range(chance.randint(2, 10)):
        how = chance.choice(["apply"] * 5 + ["merge", "strategic", "json", "replace"])
        write = {"how": how, "manager": chance.choice(MANAGERS), "force": chance.random() < 0.4}
        shape = kind.shape
        if kind.status and chance.random() < 0.3:
            shape = {"status!": kind.status}
            write["subresource"] = "status"
        if how == "apply":
            write["body"] = kinds.value(chance, shape, complete=chance.random() < 0.6)
        elif how == "merge" or (how == "strategic" and kind.kind == "Thing"):
            write |= {"how": "merge", "body": kinds.merge_patch(chance, shape)}
        elif how == "strategic":
            write["body"] = kinds.strategic_patch(chance, shape)
        else:
            write["body"] = kinds.value(chance, shape)
        yield write


def marked(value):
    """Tolerations that Kubernetes has shown, as Kagero shows them: see the intended difference `default-tolerations`."""
    if isinstance(value, list):
        return [marked(item) for item in value]
    is_default = isinstance(value, dict) and value.get("key", "").startswith("node.kubernetes.io/") and value.get("tolerationSeconds") == 5
    return {**value, "value": ""} if is_default else value


def perform(server, kind, name, write, revision):
    """Sends a write. To replace an object of a custom kind, the client must first read its revision."""
    body = write["body"]
    path = f"{kind.path}/{name}" + ("/" + write["subresource"] if write.get("subresource") else "")
    query = {"fieldManager": write["manager"]}
    if isinstance(body, dict) and write["how"] in ("apply", "create", "replace"):
        body = {"apiVersion": kind.api_version, "kind": kind.kind, **body, "metadata": {**body.get("metadata", {}), "name": name}}
    if write["how"] == "json" and server.name == "Kagero":
        body = [{**step, "value": marked(step["value"])} if step["op"] == "test" else step for step in body]
    if write["how"] == "create":
        return server.send("POST", kind.path, query, body)
    if write["how"] == "replace":
        if kind.kind == "Thing":
            body["metadata"]["resourceVersion"] = revision
        return server.send("PUT", path, query, body)
    if write["how"] == "apply":
        query["force"] = str(write["force"]).lower()
    return server.send("PATCH", path, query, body, FORMATS[write["how"]])


def owners(kind, fields):
    """The owners without times."""
    entries = {}
    for entry in fields:
        entry = {name: copy.deepcopy(value) for name, value in entry.items() if name != "time"}
        if entry["manager"] == "kube-controller-manager" or entry.get("subresource") == "status" and kind.kind == "Deployment":
            continue  # its controller's
        entries[f'{entry["manager"]} {entry["operation"]} {entry.get("subresource", "")}'] = entry
    return entries


def without_traffic_policy(fields):
    """The owners without the owner of a field that no sequence sets. Kubernetes adds and removes that field, but keeps its owner."""
    for entry in fields:
        spec = entry["fieldsV1"].get("f:spec", {})
        if spec.pop("f:externalTrafficPolicy", None) is not None and not spec:
            del entry["fieldsV1"]["f:spec"]
    return [entry for entry in fields if entry["fieldsV1"]]


def filled(value, of_status=False):
    """A value without the parts that Kubernetes' own types treat as missing."""
    if isinstance(value, dict):
        members = {name: filled(member, of_status or name == "status") for name, member in value.items()}
        return {name: member for name, member in members.items() if member not in (None, "") and not (of_status and member == {})}
    return [filled(item, of_status) for item in value] if isinstance(value, list) else value


def comparable(kind, answer):
    code, body = answer
    if body.get("kind") == "Status":
        if code == 500:
            # Kubernetes answers with this code when a configuration does not fit its type, although that is the client's fault.
            return {"code": 400, "reason": "BadRequest"}
        return {"code": code, "reason": body.get("reason")}
    body = copy.deepcopy(body)
    metadata = body["metadata"]
    for name in OWN:
        metadata.pop(name, None)
    fields = metadata.pop("managedFields", [])
    if kind.kind != "Thing":
        body = filled(body)
        metadata = body["metadata"]
    if kind.kind == "Deployment":
        body.pop("status", None)
    if kind.kind == "Service":
        fields = without_traffic_policy(fields)
    body["owners"] = owners(kind, fields)
    return {"code": code, "object": body}


def differences(left, right, path=""):
    if type(left) is type(right) is dict:
        for name in sorted({*left, *right}):
            yield from differences(left.get(name, "nothing"), right.get(name, "nothing"), f"{path}.{name}")
    elif type(left) is type(right) is list and len(left) == len(right):
        for at, (one, other) in enumerate(zip(left, right)):
            yield from differences(one, other, f"{path}[{at}]")
    elif left != right:
        yield path, left, right


class Comparison:
    def __init__(self, servers):
        self.servers, self.objects, self.writes, self.refused, self.crashed = servers, 0, 0, 0, 0

    def run(self, chance, kind, writes):
        """Performs writes on both until an answer differs. Returns the writes so far, and the differences."""
        self.objects += 1
        name, done, live = f"o{os.getpid()}-{self.objects}", [], None
        revisions = [None, None]
        for write in writes:
            if live is None and done:
                break
            if write["how"] == "json" and isinstance(write["body"], dict):
                write = {**write, "body": kinds.json_patch(chance, live, write["body"], write.get("subresource"))}
            if write["how"] == "replace" and write.get("subresource") and "metadata" not in write["body"]:
                # Like real clients, keep the other fields as they were read.
                write = {**write, "body": {**copy.deepcopy(live), **write["body"]}}
                write["body"]["metadata"] = {name: live["metadata"][name] for name in KEPT if name in live["metadata"]}
            done.append(write)
            answers = [perform(server, kind, name, write, revision) for server, revision in zip(self.servers, revisions)]
            self.writes += 1
            code, body = answers[0]
            if code == CRASHED:
                self.crashed += 1
                break
            if code < 400:
                live = body
                revisions = [answer.get("metadata", {}).get("resourceVersion") for _, answer in answers]
            else:
                self.refused += 1
            found = list(differences(*(comparable(kind, answer) for answer in answers)))
            if found:
                return done, found, answers
        for server in self.servers:
            server.send("DELETE", f"{kind.path}/{name}")
        return done, [], None

    def shortest(self, kind, writes, found):
        """Removes writes as long as the same field still differs. If the status code differs, it must still differ in the same way."""
        kept = lambda one, other: one[0] == other[0] and (one[0] != ".code" or one == other)
        at = 0
        while at < len(writes) - 1:
            fewer = writes[:at] + writes[at + 1:]
            done, again, _ = self.run(None, kind, fewer)
            if again and kept(again[0], found[0]):
                writes = done
            else:
                at += 1
        return self.run(None, kind, writes)


def prepare(servers):
    namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "oracle"}}
    account = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default"}}
    for server in servers:
        server.send("POST", "/api/v1/namespaces", body=namespace)
        server.send("POST", "/api/v1/namespaces/oracle/serviceaccounts", body=account)
        server.send("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", body=kinds.CUSTOM)
        path = kinds.KINDS[-1].path
        while server.send("GET", path)[0] != 200:
            pass


def main():
    options = argparse.ArgumentParser(description=__doc__)
    options.add_argument("--kubernetes", required=True, metavar="URL")
    options.add_argument("--kagero", required=True, metavar="KUBECONFIG")
    options.add_argument("--sequences", type=int, default=1000)
    options.add_argument("--seed", type=int, default=1, help="the first sequence's")
    options.add_argument("--kind", help="only this one")
    options.add_argument("--most", type=int, default=10, help="differences after which it ends")
    options = options.parse_args()
    comparison = Comparison([kubernetes(options.kubernetes), kagero(options.kagero)])
    prepare(comparison.servers)
    chosen = [kind for kind in kinds.KINDS if options.kind in (None, kind.kind)]
    known, differing = set(), 0
    for seed in range(options.seed, options.seed + options.sequences):
        chance = random.Random(seed)
        kind = chosen[seed % len(chosen)]
        writes, found, _ = comparison.run(chance, kind, sequence(chance, kind))
        if not found:
            continue
        differing += 1
        place = (kind.kind, writes[-1]["how"], found[0][0])
        if place in known:
            continue
        known.add(place)
        short, again, answers = comparison.shortest(kind, writes, found)
        writes, found = (short, again) if again else (writes, found)
        print(f"\nseed {seed}, {kind.kind}:")
        for write in writes:
            print(" ", json.dumps(write))
        for path, left, right in found[:8]:
            print(f"  {path}:\n    Kubernetes: {json.dumps(left)[:600]}\n    Kagero:     {json.dumps(right)[:600]}")
        for server, (code, body) in zip(comparison.servers, answers or []):
            if code >= 400:
                print(f"  {server.name}: {code} {body.get('message')}")
        sys.stdout.flush()
        if len(known) >= options.most:
            break
    print(f"{seed - options.seed + 1} sequences, {comparison.writes} writes ({comparison.refused} refused by Kubernetes, "
          f"{comparison.crashed} that crashed it): "
          f"{differing} sequences differ")
    sys.exit(differing > 0)


if __name__ == "__main__":
    main()
