"""The options of lists, watches and other requests."""

import json
from urllib.parse import quote

from clusters import CORE, DRY, JSON, PROTOBUF, RUN, TABLE, both, collection, each, load, make, read, servers, wait
from verdicts import judge, nothing, without_status

LISTS = read("lists.txt")
WATCHES = read("watches.txt")
SELECTABLE = {
    "Pod": "spec.nodeName spec.restartPolicy spec.schedulerName spec.serviceAccountName spec.hostNetwork "
    "status.phase status.podIP status.podIPs status.nominatedNodeName spec.priority",
    "Event": "involvedObject.kind involvedObject.namespace involvedObject.name involvedObject.uid "
    "involvedObject.apiVersion involvedObject.resourceVersion "
    "involvedObject.fieldPath reason reportingComponent source type",
    "Secret": "type",
    "Service": "spec.type spec.clusterIP",
    "Namespace": "status.phase",
    "Node": "spec.unschedulable",
    "ReplicaSet": "status.replicas",
    "ReplicationController": "status.replicas",
    "Job": "status.successful",
    "CertificateSigningRequest": "spec.signerName",
}
REQUESTS = read("requests.yaml")


def requests(_):
    base, old = f"{CORE}-lists", {}
    url = base + "/configmaps"
    for server in servers:
        server.namespace(RUN + "-lists")
        wait(lambda server=server: server.get(url)["items"])
        for number, name in enumerate("abc", 1):
            old[server] = server.send("POST", url, {"metadata": {"name": name, "labels": {"n": str(number)}}}).body[
                "metadata"
            ]["resourceVersion"]
        server.send("PATCH", url + "/a", {"metadata": {"labels": {"n": "0"}}})
        server.send("DELETE", url + "/c")

    def ask(path):
        return each(lambda server: server.send("GET", quote(path, "/?&=+").replace("OLD", old[server])), servers)

    for query in LISTS.split():
        judge(
            "lists",
            query,
            ask(f"{url}?{query}"),
            lambda body: {
                "names": " ".join(item["metadata"]["name"] for item in body["items"]),
                "more": bool(body["metadata"].get("continue")),
                "remaining": body["metadata"].get("remainingItemCount"),
            },
        )

    def events(body):
        items = [body] if isinstance(body, dict) else map(json.loads, body.splitlines())
        return ", ".join(
            sorted(f"{item.get('type')} {item.get('object', item)['metadata'].get('name')}" for item in items)
        )

    paths = [f"{url}?{query}" for query in WATCHES.split()] + [
        url.replace("/v1/", "/v1/watch/") + tail for tail in ("?", "/a?")
    ]
    each(lambda path: judge("lists", path.replace(url, ""), ask(path + "&timeoutSeconds=2"), events), paths, 8)
    for kind, fields in SELECTABLE.items():
        for field in fields.split():
            judge(
                "lists",
                f"{kind} by {field}",
                both("GET", f"{collection(make(kind, ''))}?fieldSelector={field}%3Da"),
                nothing,
            )
    for accept in (
        PROTOBUF,
        f"{PROTOBUF}, */*",
        f"{PROTOBUF},{JSON}",
        "application/yaml",
        "text/html",
        "",
        "application/*",
        TABLE.replace("v=v1", "v=v1beta1"),
        f"{JSON};as=PartialObjectMetadataList;v=v1;g=meta.k8s.io",
        f"{JSON};as=PartialObjectMetadata;v=v1;g=meta.k8s.io",
    ):
        judge(
            "protobuf" if PROTOBUF in accept else "requests",
            "Accept: " + accept,
            both("GET", url, accept=accept),
            nothing
            if PROTOBUF in accept
            else lambda body: [body["kind"], body["apiVersion"]] if isinstance(body, dict) else "not JSON",
        )
    for method, path, body in load(REQUESTS):
        answers = both(method, f"{base}/{path}{DRY}", {**body, "dryRun": ["All"]} if method == "DELETE" else body)
        judge(
            "deletion" if method == "DELETE" else "requests",
            f"{method} {path} {json.dumps(body)}",
            answers,
            lambda body: {
                **without_status(body),
                "keys": " ".join(sorted([*body.get("data", {}), *body.get("metadata", {}).get("labels", {})])),
            },
        )
    for text in (
        "{metadata: {name: z}, immutable: yes}",
        "{metadata: {name: z, labels: &a {b: c}}, data: {<<: *a, 80: a}}",
        "{metadata: {name: z}, data: {a: on}}",
    ):
        judge("requests", "YAML " + text, both("POST", url + DRY, b"---\n" + text.encode(), "application/yaml"))
