"""lightkube: server-side apply and its conflicts, every kind of patch, scale, watches, logs, deletion of many."""

from lightkube import ApiError, Client, codecs
from lightkube.models.autoscaling_v1 import ScaleSpec
from lightkube.models.meta_v1 import ObjectMeta
from lightkube.resources.apps_v1 import Deployment
from lightkube.resources.core_v1 import ConfigMap, Namespace, Node, Pod
from lightkube.types import CascadeType, PatchType

NAMESPACE = "lightkube-task"
OBJECTS = """
apiVersion: v1
kind: ConfigMap
metadata: {name: config, labels: {a: b}}
data: {key: value}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 1
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: web, image: nginx}]}
"""


def refused(reason, action, *arguments, **options):
    """Runs an action that must be refused, and returns the error response."""
    try:
        action(*arguments, **options)
    except ApiError as error:
        assert error.status.reason == reason, error.status
        return error.status
    raise AssertionError(f"not refused: {arguments}")


client = Client(field_manager="lightkube", namespace=NAMESPACE)
client.create(Namespace(metadata=ObjectMeta(name=NAMESPACE)))
for thing in codecs.load_all_yaml(OBJECTS):
    client.apply(thing)
    client.apply(thing)

theirs = ConfigMap(metadata=ObjectMeta(name="config"), data={"key": "other"})
status = refused("Conflict", client.apply, theirs, field_manager="somebody")
assert "lightkube" in status.message and status.details.causes[0].field == ".data.key", status
client.apply(theirs, field_manager="somebody", force=True)
config = client.get(ConfigMap, "config")
config.data["more"] = "1"
client.replace(config)
refused("Conflict", client.replace, config)
client.patch(ConfigMap, "config", {"data": {"more": None}}, patch_type=PatchType.MERGE)
client.patch(ConfigMap, "config", [{"op": "add", "path": "/data/x", "value": "y"}], patch_type=PatchType.JSON)
assert client.get(ConfigMap, "config").data == {"key": "other", "x": "y"}
assert len(list(client.list(ConfigMap, labels={"a": ["b", "c"]}, chunk_size=1))) == 1
assert list(client.list(Node))

client.wait(Deployment, "web", for_conditions=["Available"])
scale = ScaleSpec(replicas=2)
client.replace(Deployment.Scale(metadata=ObjectMeta(name="web", namespace=NAMESPACE), spec=scale))
running = set()
for _, pod in client.watch(Pod, labels={"app": "web"}):
    if pod.status.phase == "Running":
        running.add(pod.metadata.name)
    if len(running) == 2:
        break

container = {"name": "a", "image": "busybox", "command": ["echo", "hi"]}
client.create(Pod.from_dict({"metadata": {"name": "talker"}, "spec": {"restartPolicy": "Never", "containers": [container]}}))
for _, pod in client.watch(Pod, fields={"metadata.name": "talker"}):
    if pod.status.phase == "Succeeded":
        break
assert list(client.log("talker", follow=True)) == ["hi\n"]
client.delete(Deployment, "web", cascade=CascadeType.FOREGROUND)
client.deletecollection(ConfigMap)
client.delete(Namespace, NAMESPACE)
