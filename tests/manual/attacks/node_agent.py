"""Attacks on what a node does and keeps for the pods that are bound to it."""

import json
import time

from attacker import MERGE_PATCH, PODS, pod_spec
from cluster import NODES, until
from crowds import connections, send_on_all
from judge import peak_mb
from outsider import APPS, UPGRADE
from pods import MISSING, named, projected, real_node


def containers(count, **fields):
    return [{"name": f"c{number}", "image": "i"} | fields for number in range(count)]


def long_image_volume(attacker):
    """All containers of a few pods mount an image whose name has 400 KB."""
    volumes = [{"name": "v", "image": {"reference": "x" * 400_000}}]
    spec = pod_spec(nodeName=real_node(attacker), volumes=volumes, containers=containers(250, volumeMounts=[{"name": "v", "mountPath": "v"}]))
    attacker.repeat(lambda n: attacker.ask("POST", PODS, named(f"p{n}", spec=spec)), 12, threads=1)
    time.sleep(6)


def wide_ended_pods(attacker):
    """A follower gets many pods with 500 containers, and a client says that the pods have run and failed."""
    init = [{"name": f"i{number}", "image": "i"} for number in range(250)]
    volumes = [{"name": f"v{number}", "emptyDir": {}} for number in range(250)]
    spec = pod_spec(schedulerName="none", containers=containers(250), initContainers=init, volumes=volumes, automountServiceAccountToken=False)
    ended = {"name": "c0", "image": "", "imageID": "", "ready": False, "restartCount": 0, "containerID": "a://b", "state": {"terminated": {"exitCode": 1}}}

    def add(n):
        attacker.must("POST", PODS, named(f"p{n}", spec=spec))
        attacker.ask("PATCH", f"{PODS}/p{n}/status", {"status": {"phase": "Failed", "containerStatuses": [ended]}}, MERGE_PATCH)
        attacker.ask("POST", f"{PODS}/p{n}/binding", named(f"p{n}", target={"name": f"n{attacker.follower}"}))

    attacker.repeat(add, 500, 2, 14)
    time.sleep(2)


def most_image_volumes(attacker):
    """Each container of a full node mounts the most image volumes, and their names are almost as long as allowed."""
    volumes = [{"name": f"v{number:02}", "image": {"reference": ("a" * 60 + ".") * 9 + f"com/i{number}"}} for number in range(32)]
    mounts = [{"name": volume["name"], "mountPath": volume["name"]} for volume in volumes]
    spec = pod_spec(nodeName=real_node(attacker), volumes=volumes, containers=containers(80, volumeMounts=mounts))
    attacker.repeat(lambda n: attacker.must("POST", PODS, named(f"p{n}", spec=spec)), 44, threads=2)
    time.sleep(10)


def long_start_errors(attacker):
    """Each container fails to start, and the error quotes a program's name of 120 KB."""
    attacker.must("POST", "/api/v1/namespaces/default/configmaps", named("m", data={"A": "\1" * 120_000}))
    failing = containers(250, command=["$(A)"], envFrom=[{"configMapRef": {"name": "m"}}])
    spec = pod_spec(nodeName=f"n{attacker.follower}", containers=failing)
    attacker.repeat(lambda n: attacker.must("POST", PODS, named(f"p{n}", spec=spec)), 8, threads=1)
    time.sleep(14)


def pulls_times_secrets(attacker):
    """Each container of a node's pods needs a pull, and each pod names a thousand pull secrets."""
    secrets = [{"name": f"{'s' * 240}{number}"} for number in range(1_000)]
    spec = pod_spec(nodeName=real_node(attacker), containers=containers(250, image="No Name"), imagePullSecrets=secrets)
    attacker.repeat(lambda n: attacker.must("POST", PODS, named(f"p{n}", spec=spec)), 14, threads=4)
    time.sleep(13)


def odd_memory_limits(attacker):
    """Memory limits whose sum overflows, and a memory limit with a million leading zeros."""
    volumes = [{"name": f"v{number}", "emptyDir": {"medium": "Memory"}} for number in range(250)] + [MISSING]
    largest = {"limits": {"memory": "9e18", "ephemeral-storage": "9e18"}, "requests": {"memory": "1", "ephemeral-storage": "1"}}
    padded = {"limits": {"memory": "0" * 1_000_000 + "1e9"}, "requests": {"memory": "1"}}
    for number in range(8):
        spec = pod_spec(nodeName=real_node(attacker), containers=containers(1, resources=padded), volumes=volumes)
        attacker.ask("POST", PODS, named(f"p{number}", spec=spec))
    spec = pod_spec(nodeName=real_node(attacker), containers=containers(3, resources=largest), volumes=volumes)
    attacker.ask("POST", PODS, named("largest", spec=spec))
    time.sleep(4)


def one_of_many_maps_changes(attacker):
    """Each pod of a node reads 2,000 small ConfigMaps, and one of them changes all the time."""
    maps, names = "/api/v1/namespaces/default/configmaps", [f"m{number}" for number in range(2_000)]
    attacker.repeat(lambda n: attacker.must("POST", maps, named(names[n])), len(names))
    spec = pod_spec(nodeName=real_node(attacker), volumes=[*projected([{"configMap": {"name": name}} for name in names]), MISSING])
    attacker.repeat(lambda n: attacker.must("POST", PODS, named(f"p{n}", spec=spec)), 105, 2, 8)
    attacker.repeat(lambda n: attacker.ask("PUT", f"{maps}/m0", named("m0", data={"a": str(n)})), 10_000, 2, 6)


def wide_spec(**fields):
    init = [{"name": f"i{number}", "image": "i"} for number in range(250)]
    return pod_spec(containers=containers(250), initContainers=init, automountServiceAccountToken=False, **fields)


def deleted_pods_with_finalizers(attacker):
    """A follower has many deleted pods with 500 containers. A finalizer keeps them, and they do not count as its pods."""
    spec = wide_spec(nodeName=f"n{attacker.follower}", volumes=[MISSING])

    def add(n):
        attacker.ask("POST", PODS, {"metadata": {"name": f"p{n}", "finalizers": ["a.b/c"]}, "spec": spec})
        attacker.ask("DELETE", f"{PODS}/p{n}")

    attacker.repeat(add, 500, 2, 15)
    time.sleep(3)


def dense_pods_bound_at_once(attacker):
    """Unschedulable pods that are large when decoded fill the leader's memory. Then they all fit on the leader's own node."""
    notes = {f"{number:x}": "" for number in range(38_000)}
    spec = pod_spec(nodeSelector={"a": "b"}, volumes=[*projected([{}] * 9_000), MISSING])
    attacker.repeat(lambda n: attacker.ask("POST", PODS, {"metadata": {"name": f"p{n}", "annotations": notes}, "spec": spec}), 110, 3, 11)
    attacker.must("PATCH", f"/api/v1/nodes/{real_node(attacker)}", {"metadata": {"labels": {"a": "b"}}}, MERGE_PATCH)
    time.sleep(8)


def ended_containers_removed_at_once(attacker):
    """A client says that all 500 containers of many pods have run on a follower. Then it deletes these pods together."""
    ended = {"image": "", "imageID": "", "ready": False, "restartCount": 0, "state": {"terminated": {"exitCode": 1}}}
    statuses = lambda letter: [ended | {"name": f"{letter}{n}", "containerID": f"a://none-{letter}{n}"} for n in range(250)]
    status = {"phase": "Failed", "containerStatuses": statuses("c"), "initContainerStatuses": statuses("i")}
    spec = wide_spec(schedulerName="none")

    def add(n):
        attacker.ask("POST", PODS, named(f"p{n}", spec=spec))
        attacker.ask("PATCH", f"{PODS}/p{n}/status", {"status": status}, MERGE_PATCH)
        attacker.ask("POST", f"{PODS}/p{n}/binding", named(f"p{n}", target={"name": f"n{attacker.follower}"}))

    attacker.repeat(add, 300, 2, 11)
    attacker.ask("DELETE", f"{PODS}?gracePeriodSeconds=30")
    time.sleep(6)


def pod_on_leader(attacker, phase, **fields):
    attacker.must("POST", PODS, named("p", spec=pod_spec(nodeName=f"n{attacker.leader}", **fields)))
    until(f"the pod's phase is {phase}", lambda: attacker.must("GET", f"{PODS}/p")["status"]["phase"] == phase)
    return f"{PODS}/p"


def unread_commands_through_all_nodes(attacker):
    """Each node passes on as many `exec` sessions as it allows to a pod on the leader. The commands print much, and no client reads."""
    path = pod_on_leader(attacker, "Running") + "/exec?stdout=true&command=head&command=-c&command=20000000&command=/dev/zero"
    clients = connections(attacker, 768, UPGRADE, nodes=NODES)
    send_on_all(clients, 1, "GET", path)
    time.sleep(10)


def unread_logs_of_a_full_leader(attacker):
    """Objects fill almost half of the leader's memory. Then clients of all nodes request a long log of its pod, and none of them reads."""
    pod = pod_on_leader(attacker, "Succeeded", restartPolicy="Never", containers=containers(1, command=["head", "-c", "9000000", "/dev/urandom"]))
    data = {"x": [json.loads('{"":' * 50 + "0" + "}" * 50)] * 200}
    for number in range(200):
        if peak_mb(attacker.cluster.processes[attacker.leader].pid) < 720:
            attacker.ask("POST", f"{APPS}/controllerrevisions", named(f"r{number}", revision=1, data=data))
            time.sleep(0.04)
    clients = []
    for node in [node for node in NODES if node != attacker.leader] + [attacker.leader]:
        clients += connections(attacker, 400, nodes=[node])
        send_on_all(clients[-400:], 1, "GET", f"{pod}/log?timestamps=true")
        time.sleep(2)


def fail_starts(attacker, image):
    """Each node gets as many containers as it accepts. Their starts wait in its queue, and then fail."""
    pod = {"metadata": {"generateName": "p"}, "spec": pod_spec(containers=containers(256, image=image, command=["/missing"]))}
    attacker.repeat(lambda _: attacker.must("POST", PODS, pod), 100)
    time.sleep(25)


def failing_starts_on_all_nodes(attacker):
    fail_starts(attacker, "i")
