"""kr8s: a Deployment is made, awaited, scaled, asked through a tunnel and deleted; commands, logs, patches, watches."""

import httpx
import kr8s
from kr8s.objects import ConfigMap, Deployment, Namespace, Pod, Service

NAMESPACE = "kr8s-task"


def metadata(name):
    return {"name": name, "namespace": NAMESPACE}


def serve():
    container = {
        "name": "web",
        "image": "nginx",
        "ports": [{"containerPort": 80}],
        "readinessProbe": {"httpGet": {"port": 80, "path": "/"}, "periodSeconds": 1},
    }
    template = {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [container]}}
    spec = {"replicas": 1, "selector": {"matchLabels": {"app": "web"}}, "template": template}
    deployment = Deployment({"metadata": metadata("web"), "spec": spec})
    deployment.create()
    deployment.wait("condition=Available", timeout=60)
    deployment.scale(2)
    deployment.wait("jsonpath='{.status.readyReplicas}'=2", timeout=60)
    service = Service({"metadata": metadata("web"), "spec": {"selector": {"app": "web"}, "ports": [{"port": 80}]}})
    service.create()
    pods = deployment.pods()
    assert len(pods) == 2, pods
    assert pods[0].exec(["hostname"]).stdout.decode().strip() == pods[0].name
    failed = pods[0].exec(["sh", "-c", "echo no >&2; exit 7"], check=False)
    assert (failed.returncode, failed.stderr) == (7, b"no\n"), failed
    for target in (pods[0], service):
        with target.portforward(remote_port=80) as port:
            assert "Welcome to nginx" in httpx.get(f"http://localhost:{port}/").text
    deployment.delete(propagation_policy="Foreground")
    deployment.wait("delete", timeout=60)
    assert not list(kr8s.get("pods", namespace=NAMESPACE, label_selector={"app": "web"}))


def talk():
    script = "for i in 1 2 3; do echo line $i; sleep 0.2; done"
    container = {"name": "a", "image": "busybox", "command": ["sh", "-c", script]}
    pod = Pod({"metadata": metadata("talker"), "spec": {"restartPolicy": "Never", "containers": [container]}})
    pod.create()
    pod.wait("jsonpath='{.status.phase}'=Succeeded", timeout=60)
    assert list(pod.logs()) == ["line 1", "line 2", "line 3"]


def change():
    config = ConfigMap({"metadata": metadata("config"), "data": {"a": "1"}})
    config.create()
    config.patch({"data": {"b": "2"}})
    config.label({"x": "y"})
    config.refresh()
    assert (config.data, config.labels.x) == ({"a": "1", "b": "2"}, "y"), config.raw
    found = kr8s.get("configmaps", namespace=NAMESPACE, label_selector={"x": "y"})
    assert [one.name for one in found] == ["config"]
    for _, seen in kr8s.watch("configmaps", namespace=NAMESPACE):
        if seen.name == "config":
            break
    config.delete()
    config.wait("delete", timeout=10)


namespace = Namespace({"metadata": {"name": NAMESPACE}})
namespace.create()
serve()
talk()
change()
namespace.delete()
namespace.wait("delete", timeout=60)
