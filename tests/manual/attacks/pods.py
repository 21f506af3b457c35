"""Attacks on the way of a pod: the scheduler, the dispatcher, the agent, and volumes."""

import base64
import collections
import contextlib
import json
import socket
import threading
import time

from attacker import MERGE_PATCH, PODS, make_privileged, pod_spec
from cluster import expect

SECRETS = "/api/v1/namespaces/default/secrets"
CLAIMS = "/api/v1/namespaces/default/persistentvolumeclaims"
VOLUMES = "/api/v1/persistentvolumes"
BUNDLES = "/apis/certificates.k8s.io/v1/clustertrustbundles"
# A pod with this volume starts no process.
MISSING = {"name": "missing", "configMap": {"name": "missing"}}
INT32_MAX, INT64_MAX = 2**31 - 1, 2**63 - 1


def named(name, **fields):
    return {"metadata": {"name": name}} | fields


def encoded(data):
    return base64.b64encode(data).decode()


def real_node(attacker):
    names = sorted(node["metadata"]["name"] for node in attacker.must("GET", "/api/v1/nodes")["items"])
    return names[attacker.leader - 1]


def add_fake_nodes(attacker, count):
    def add(number):
        attacker.must("POST", "/api/v1/nodes", {"metadata": {"name": f"fake-{number}", "labels": {"a": "v9999"}}})

    attacker.repeat(add, count)


def add_bound_claim(attacker, name, **source):
    size = {"storage": "1Gi"}
    shared = {"accessModes": ["ReadWriteMany"], "storageClassName": ""}
    attacker.must("POST", VOLUMES, named(name, spec=shared | {"capacity": size} | source))
    attacker.must("POST", CLAIMS, named(name, spec=shared | {"resources": {"requests": size}, "volumeName": name}))


def claim_volumes(claims):
    return [{"name": f"v{number}", "persistentVolumeClaim": {"claimName": claim}} for number, claim in enumerate(claims)]


def projected(sources):
    return [{"name": f"v{at}", "projected": {"sources": sources[at : at + 1_000]}} for at in range(0, len(sources), 1_000)]


def many_tokens(attacker):
    """Pods ask their node for thousands of different tokens."""
    node = real_node(attacker)
    for count in (1_900, 64):
        sources = [{"serviceAccountToken": {"path": f"t{number}", "audience": f"a{number}"}} for number in range(count)]
        spec = pod_spec(nodeName=node, automountServiceAccountToken=False, volumes=[MISSING, *projected(sources)])
        attacker.repeat(lambda number: attacker.ask("POST", PODS, named(f"p{count}-{number}", spec=spec)), 16 if count > 64 else 110)
    time.sleep(4)


def trust_bundle(name, size):
    """A bundle with one certificate of about this many bytes."""
    der = bytes.fromhex("30 0603551d13 0405 3003 0101ff") + name.encode() + b"x" * size
    pem = f"-----BEGIN CERTIFICATE-----\n{encoded(der)}\n-----END CERTIFICATE-----\n"
    return named(f"a.example:s:{name}", spec={"signerName": "a.example/s", "trustBundle": pem})


def many_trust_bundles(attacker):
    """Pods select large ClusterTrustBundles with many different selectors."""
    node = real_node(attacker)
    for number in range(20):
        attacker.ask("POST", BUNDLES, trust_bundle(f"b{number}", 700_000))

    def add(number):
        selectors = [{"matchExpressions": [{"key": f"k{number}-{at}", "operator": "DoesNotExist"}]} for at in range(8)]
        sources = [{"clusterTrustBundle": {"path": f"b{at}", "signerName": "a.example/s", "labelSelector": one}} for at, one in enumerate(selectors)]
        # This source alone almost reaches the limit for one pod.
        sources.insert(0, {"clusterTrustBundle": {"path": "first", "name": "a.example:s:b0"}})
        attacker.must("POST", PODS, named(f"p{number}", spec=pod_spec(nodeName=node, volumes=[MISSING, *projected(sources)])))

    attacker.repeat(add, 100)
    time.sleep(4)


def repeated_pull_secret(attacker):
    """A pod names one large pull secret a thousand times."""
    containers = [{"name": f"c{number}", "image": "i", "imagePullPolicy": "Always", "command": ["true"]} for number in range(64)]
    # The second Secret is just below the limit.
    for logins in (20_000, 3_700):
        name, config = f"s{logins}", json.dumps({"auths": {f"r{number}.example": {"auth": encoded(b"a:b")} for number in range(logins)}})
        attacker.must("POST", SECRETS, named(name, type="kubernetes.io/dockerconfigjson", data={".dockerconfigjson": encoded(config.encode())}))
        spec = pod_spec(nodeName=real_node(attacker), restartPolicy="Never", containers=containers, imagePullSecrets=[{"name": name}] * 1_024)
        attacker.must("POST", PODS, named(name, spec=spec))
    time.sleep(5)


def largest_volume_term(operator):
    """A volume's node affinity may have 1,000 values, with its lists and maps. This leaves room for one short term."""
    return {"matchExpressions": [{"key": "a", "operator": operator, "values": [f"v{value:04}" for value in range(986)]}]}


def large_volume_affinity(attacker):
    """A pod uses a volume 256 times, and the scheduler compares the volume's large node affinity with each node."""
    add_fake_nodes(attacker, 300)
    terms = [largest_volume_term("In")]
    terms.append({"matchExpressions": [{"key": "a", "operator": "Exists"}]})
    add_bound_claim(attacker, "v", hostPath={"path": "/none"}, nodeAffinity={"required": {"nodeSelectorTerms": terms}})
    time.sleep(1)
    attacker.must("POST", PODS, named("p", spec=pod_spec(tolerations=[{"operator": "Exists"}], volumes=claim_volumes(["v"] * 255))))
    time.sleep(5)


def large_volume_mounted_often(attacker):
    """The containers of a pod mount a large PersistentVolume thousands of times."""
    terms = [largest_volume_term("NotIn")]
    add_bound_claim(attacker, "v", hostPath={"path": "/tmp", "type": "Directory"}, nodeAffinity={"required": {"nodeSelectorTerms": terms}})
    mounts = [{"name": "v0", "mountPath": f"/m{number}", "readOnly": True} for number in range(255)]
    containers = [{"name": f"c{number}", "image": "i", "command": ["true"], "volumeMounts": mounts} for number in range(8)]
    spec = pod_spec(nodeName=real_node(attacker), restartPolicy="Never", containers=containers, volumes=claim_volumes(["v"] * 255))
    attacker.repeat(lambda number: attacker.must("POST", PODS, named(f"p{number}", spec=spec)), 8)
    time.sleep(5)


def volumes_with_large_login(attacker):
    """The leader adds one large Secret to each of the 255 volumes of a pod that changes often."""
    data = {f"key-{number}": encoded(b"x") for number in range(40_000)} | {"password": encoded(b"x" * 500_000)}
    attacker.must("POST", SECRETS, named("s", data=data))
    csi = {"driver": "smb.csi.k8s.io", "volumeHandle": "h", "nodeStageSecretRef": {"namespace": "default", "name": "s"}}
    attacker.repeat(lambda number: add_bound_claim(attacker, f"v{number}", csi=csi), 254)
    time.sleep(3)
    volumes = [MISSING, *claim_volumes(f"v{number}" for number in range(254))]
    attacker.must("POST", PODS, named("p", spec=pod_spec(nodeName=real_node(attacker), volumes=volumes)))
    attacker.repeat(lambda number: attacker.ask("PATCH", f"{PODS}/p", {"metadata": {"labels": {"a": str(number)}}}, MERGE_PATCH), 50, 1, 4)


def long_claim_message(attacker):
    """Many pods wait for a claim whose condition has a long message."""
    spec = {"accessModes": ["ReadWriteOnce"], "storageClassName": "", "resources": {"requests": {"storage": "1"}}, "volumeName": "none"}
    attacker.must("POST", CLAIMS, named("c", spec=spec))
    time.sleep(0.5)
    status = {"phase": "Lost", "conditions": [{"type": "kagero.dev/Bound", "status": "False", "message": "x" * 1_000_000}]}
    attacker.must("PATCH", f"{CLAIMS}/c/status", {"status": status}, MERGE_PATCH)
    spec = pod_spec(volumes=claim_volumes(["c"]))
    attacker.repeat(lambda number: attacker.ask("POST", PODS, named(f"p{number}", spec=spec)), 1_500, 16, 8)
    time.sleep(6)


def pods_with_many_containers(attacker):
    """A node gets pods with 512 containers each."""
    node = real_node(attacker)
    containers, init = ([{"name": f"{kind}{number}", "image": "i"} for number in range(256)] for kind in "ci")
    spec = pod_spec(nodeName=node, containers=containers, initContainers=init, volumes=[MISSING], automountServiceAccountToken=False)
    attacker.repeat(lambda number: attacker.ask("POST", PODS, named(f"p{number}", spec=spec)), 300, 4, 12)
    time.sleep(5)


def extreme_values(attacker):
    """Pods have the largest numbers and times that the API accepts."""
    node = real_node(attacker)
    failing = {"exec": {"command": ["false"]}, "periodSeconds": 1, "failureThreshold": 1, "timeoutSeconds": INT32_MAX}
    largest = dict.fromkeys(["initialDelaySeconds", "periodSeconds", "timeoutSeconds", "failureThreshold"], INT32_MAX)
    sleep = {"sleep": {"seconds": INT64_MAX}}
    divided = [{"name": "A", "valueFrom": {"resourceFieldRef": {"resource": "limits.memory", "divisor": "0"}}}]
    cases = [
        {"livenessProbe": failing | {"terminationGracePeriodSeconds": INT64_MAX}, "lifecycle": {"preStop": sleep}},
        {"livenessProbe": failing | {"terminationGracePeriodSeconds": INT64_MAX}},
        {"livenessProbe": failing, "readinessProbe": {"tcpSocket": {"port": 1}} | largest},
        {"lifecycle": {"postStart": sleep}},
        {"readinessProbe": {"httpGet": {"port": 1, "host": "127.0.0.1", "path": "é \n%", "httpHeaders": [{"name": "a", "value": "é\n"}]}, "timeoutSeconds": INT32_MAX}},
        {"readinessProbe": {"grpc": {"port": 1, "service": "é" * 70_000}, "timeoutSeconds": INT32_MAX}},
        {"resources": {"limits": {"cpu": "9E", "memory": "9E", "ephemeral-storage": "9E"}}, "env": divided},
        {"command": ["sleep", "\0"], "workingDir": "é\0", "terminationMessagePath": "é/"},
    ]
    for number, case in enumerate(cases):
        volumes = [{"name": "m", "emptyDir": {"sizeLimit": "9E"}}, *projected([{"serviceAccountToken": {"path": "t", "expirationSeconds": INT64_MAX}}])]
        spec = pod_spec(nodeName=node, terminationGracePeriodSeconds=INT64_MAX, activeDeadlineSeconds=INT32_MAX, volumes=volumes)
        spec["containers"][0] |= case
        attacker.ask("POST", PODS, named(f"p{number}", spec=spec))
    times = ["9999-12-30T22:00:00Z", "0000-01-01T00:00:00Z", "-009999-01-02T01:59:59Z", "9999-12-30T22:00:00.999999999Z"]
    for number, when in enumerate(times):
        attacker.must("POST", PODS, named(f"s{number}", spec=pod_spec(schedulerName="none", activeDeadlineSeconds=INT32_MAX)))
        state = {"terminated": {"exitCode": -INT32_MAX, "startedAt": when, "finishedAt": times[number - 1]}}
        container = {"name": "c", "image": "", "imageID": "", "ready": True, "restartCount": INT32_MAX, "containerID": "//é", "state": state}
        attacker.ask("PATCH", f"{PODS}/s{number}/status", {"status": {"startTime": when, "containerStatuses": [container]}}, MERGE_PATCH)
        attacker.ask("POST", f"{PODS}/s{number}/binding", named(f"s{number}", target={"name": node}))
    time.sleep(4)
    attacker.ask("DELETE", PODS)
    time.sleep(2)


def repeated_access_modes(attacker):
    """A claim and many volumes repeat their access modes a thousand times."""
    for count in (1_024, 16):
        modes = ["ReadWriteOnce"] * (count - 1) + ["ReadWriteMany"]
        spec = {"accessModes": modes, "storageClassName": "", "capacity": {"storage": "1"}, "hostPath": {"path": "/none"}}
        attacker.repeat(lambda number: attacker.ask("POST", VOLUMES, named(f"v{count}-{number}", spec=spec)), 1_000, 8, 5)
        time.sleep(2)
        spec = {"accessModes": ["ReadWriteMany"] * count, "storageClassName": "", "resources": {"requests": {"storage": "1"}}}
        attacker.repeat(lambda number: attacker.ask("POST", CLAIMS, named(f"c{count}-{number}", spec=spec)), 8)
    time.sleep(3)


def changing_config_map(attacker):
    """A large ConfigMap changes all the time, and a hundred pods on one node mount it many times."""
    maps, data = "/api/v1/namespaces/default/configmaps", {"a": "x" * 1_000_000}
    attacker.must("POST", maps, named("m", data=data))
    volumes = [{"name": f"v{number}", "configMap": {"name": "m"}} for number in range(15)]
    spec = pod_spec(nodeName=real_node(attacker), volumes=[*volumes, MISSING])
    attacker.repeat(lambda number: attacker.must("POST", PODS, named(f"p{number}", spec=spec)), 100)
    attacker.repeat(lambda number: attacker.ask("PUT", f"{maps}/m", named("m", data=data | {"b": str(number)})), 2_000, 2, 8)


def ephemeral_containers_in_all_pods(attacker):
    """Fills a node with small pods, and then gives each pod the most ephemeral containers."""
    spec = pod_spec(nodeName=real_node(attacker), volumes=[MISSING])
    attacker.repeat(lambda n: attacker.must("POST", PODS, named(f"p{n}", spec=spec)), 100)
    added = {"spec": {"ephemeralContainers": [{"name": f"e{number}", "image": "i"} for number in range(256)]}}
    attacker.repeat(lambda n: attacker.must("PATCH", f"{PODS}/p{n}/ephemeralcontainers", added, MERGE_PATCH), 100, threads=2, seconds=10)
    time.sleep(5)
    count = sum(len(pod["status"].get("ephemeralContainerStatuses", [])) for pod in attacker.must("GET", PODS)["items"])
    assert count <= 32 * 110, f"the node has taken {count} ephemeral containers"


def pods_that_call(attacker, answer, count, **fields):
    """Starts pods with 100 containers each, whose probes or hooks call a server that sends `answer` and then waits.

    Returns the newest connections to that server. Older ones are closed.
    """
    server, connections = socket.create_server(("127.0.0.1", 9_000), backlog=4_096), collections.deque(maxlen=8_000)

    def serve():
        while True:
            connections.append(server.accept()[0])
            with contextlib.suppress(OSError):  # the node may refuse the answer
                connections[-1].recv(9_999)
                connections[-1].sendall(answer)

    threading.Thread(target=serve, daemon=True).start()
    make_privileged(attacker)
    containers = [{"name": f"c{number}", "image": "i", "command": ["sleep", "60"]} | fields for number in range(100)]
    spec = pod_spec(nodeName=real_node(attacker), containers=containers, terminationGracePeriodSeconds=600)
    attacker.repeat(lambda number: attacker.must("POST", PODS, named(f"p{number}", spec=spec)), count)
    return connections


def probes_with_unfinished_answers(attacker):
    """Thousands of probes each get 390 KB of headers, and wait for more."""
    probe = {"httpGet": {"host": "127.0.0.1", "port": 9_000}, "periodSeconds": 1, "timeoutSeconds": 100, "failureThreshold": 1_000}
    connections = pods_that_call(attacker, b"HTTP/1.1 200 OK\r\nX: " + b"a" * 390_000, 35, readinessProbe=probe, livenessProbe=probe)
    time.sleep(20)
    expect(len(connections) > 200, "too few probes have called")


def hooks_that_never_end(attacker):
    """Hanging preStop hooks must not keep another pod from starting."""
    connections = pods_that_call(attacker, b"", 7, lifecycle={"preStop": {"httpGet": {"host": "127.0.0.1", "port": 9_000}}})
    time.sleep(10)
    attacker.must("DELETE", PODS)
    time.sleep(3)
    expect(len(connections) >= 512, "too few hooks have called")
    attacker.must("POST", PODS, named("other", spec=pod_spec(nodeName=real_node(attacker))))
    time.sleep(3)
    expect(attacker.must("GET", f"{PODS}/other")["status"]["phase"] == "Running", "another pod does not start")
