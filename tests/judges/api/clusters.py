"""The two servers, and the objects that are sent to them."""

import base64
import collections
import contextlib
import http.client
import json
import ssl
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import urlsplit

import yaml

JSON, MERGE, JSON_PATCH = "application/json", "application/merge-patch+json", "application/json-patch+json"
PROTOBUF, TABLE = "application/vnd.kubernetes.protobuf", "application/json;as=Table;v=v1;g=meta.k8s.io"
DRY = "?dryRun=All"
RUN = f"cmp{int(time.time()) % 100000:05}"  # in every name, so that runs do not meet
CORE = f"/api/v1/namespaces/{RUN}"
REMOVE = object()
Answer = collections.namedtuple("Answer", "code body headers")
servers, resources, created = [], {}, []


def read(name):
    return (Path(__file__).parent / "inputs" / name).read_text()


def load(text):
    return yaml.load(text.replace("RUN", RUN), getattr(yaml, "CSafeLoader", yaml.SafeLoader))


def lines(text):
    return [line.strip() for line in text.strip().splitlines()]


class Server:
    def __init__(self, kubeconfig):
        with open(kubeconfig) as file:
            config = yaml.safe_load(file)

        def find(part, name):
            return next(item[part] for item in config[part + "s"] if item["name"] == name)

        context = find("context", config["current-context"])
        cluster, user = find("cluster", context["cluster"]), find("user", context["user"])
        self.address, self.local = urlsplit(cluster["server"]).netloc, threading.local()
        self.headers = {"Authorization": "Bearer " + user["token"]} if "token" in user else {}
        self.headers["User-Agent"] = "judge"
        authority = base64.b64decode(cluster.get("certificate-authority-data", "")).decode()
        self.tls = ssl.create_default_context(cafile=cluster.get("certificate-authority"), cadata=authority or None)
        self.tls.check_hostname = False
        if cluster.get("insecure-skip-tls-verify"):
            self.tls.verify_mode = ssl.CERT_NONE
        if "client-certificate-data" in user:
            with tempfile.NamedTemporaryFile(buffering=0) as file:
                file.write(b"\n".join(base64.b64decode(user[f"client-{part}-data"]) for part in ("certificate", "key")))
                self.tls.load_cert_chain(file.name)

    def send(self, method, path, body=None, kind=None, accept=JSON):
        headers = {**self.headers, "Accept": accept, "Content-Type": kind or (MERGE if method == "PATCH" else JSON)}
        data = body if body is None or isinstance(body, bytes) else json.dumps(body, separators=(",", ":")).encode()
        for _ in range(2):
            if not getattr(self.local, "connection", None):
                self.local.connection = http.client.HTTPSConnection(self.address, context=self.tls, timeout=90)
            try:
                self.local.connection.request(method, path, data, headers)
                answer = self.local.connection.getresponse()
                content = answer.read()
            except OSError, http.client.HTTPException:
                self.local.connection = None
                continue
            with contextlib.suppress(ValueError):
                content = json.loads(content)
            return Answer(answer.status, content, answer.headers)
        return Answer(599, {"message": "no answer"}, {})

    def get(self, path):
        return self.send("GET", path).body

    def create(self, thing, namespace=RUN):
        path = collection(thing, namespace)
        answer = self.send("POST", path, thing)
        if answer.code == 201 and "/namespaces/" not in path:
            created.append((self, f"{path}/{answer.body['metadata']['name']}"))
        return answer

    def namespace(self, name):
        self.create(make("Namespace", name))
        wait(lambda: self.send("GET", f"/api/v1/namespaces/{name}/serviceaccounts/default").code == 200)


def both(*arguments, **options):
    return [server.send(*arguments, **options) for server in servers]


def each(work, items, threads=4):
    with ThreadPoolExecutor(threads) as pool:
        return list(pool.map(work, items))


def wait(is_done, seconds=15):
    end = time.time() + seconds
    while not (done := is_done()) and time.time() < end:
        time.sleep(0.4)
    return done


def prefix(version):
    return "/api/v1" if version == "v1" else "/apis/" + version


def versions(server):
    return ["v1"] + [
        version["groupVersion"]
        for group in server.get("/apis")["groups"]
        for version in group["versions"]
        if not group["name"].endswith(".example")
    ]


def discover():
    for version in versions(servers[0]):
        for resource in servers[0].get(prefix(version))["resources"]:
            if "/" not in resource["name"]:
                resources[version, resource["kind"]] = resource


def make(kind, name, fields=None):
    thing = json.loads(json.dumps(load(fields) if isinstance(fields, str) else fields or {}))
    thing.setdefault("apiVersion", next(version for version, known in resources if known == kind))
    thing.setdefault("metadata", {}).setdefault("name", name)
    return {"kind": kind, **thing}


def collection(thing, namespace=RUN):
    resource = resources[thing["apiVersion"], thing["kind"]]
    return (
        prefix(thing["apiVersion"])
        + (f"/namespaces/{namespace}/" if resource["namespaced"] else "/")
        + resource["name"]
    )
