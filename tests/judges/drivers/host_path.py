"""The story of csi-driver-host-path: the lives of its volumes."""

import json
import re
import signal
import time
from pathlib import Path

import published
from machine import call, wait_for
from published import Json
from story import CLAIMS, CORE, PODS, STORAGE, Story, claim, claimed, expect, pod, storage_class

DRIVER = "hostpath.csi.k8s.io"
DRIVER_DATA = Path("/var/lib/csi-hostpath-data")
PLUGIN = "/apis/apps/v1/namespaces/default/statefulsets/csi-hostpathplugin"
PLUGIN_POD = "csi-hostpathplugin-0"
USER = {"runAsUser": 1000, "runAsGroup": 1000, "fsGroup": 2000}
SECRETS = ("node-stage", "node-publish", "node-expand")
# After a restart the node has so long to repeat calls, or to take a volume away by mistake.
RESTART_SECONDS = 20


def registered(story: Story) -> list[Json]:
    return (story.get(f"{STORAGE}/csinodes/{story.machine.name}") or {}).get("spec", {}).get("drivers") or []


def note_node(story: Story) -> None:
    story.settle()
    csi_node, node = story.get(f"{STORAGE}/csinodes/{story.machine.name}"), story.node()
    owners = [[each["kind"], each["name"]] for each in csi_node["metadata"].get("ownerReferences", [])]
    story.facts["CSINode"] = {"spec": csi_node["spec"], "owners": owners}
    for part in ("labels", "annotations"):
        about = {key: value for key, value in node["metadata"].get(part, {}).items() if re.search("csi|volume", key)}
        story.facts[f"Node {part}"] = about


def note_volumes(story: Story) -> None:
    """Waits until the Node's status agrees with the attachments: the kubelet writes it only every ten seconds."""

    def agrees() -> bool:
        status, count = story.node()["status"], len(story.items(f"{STORAGE}/volumeattachments"))
        return len(status.get("volumesInUse", [])) == len(status.get("volumesAttached", [])) == count

    wait_for("the Node's volumesInUse and volumesAttached name the attachments", agrees)
    story.settle()
    story.facts["Node status"] = {key: value for key, value in story.node()["status"].items() if "volumes" in key}
    story.facts["VolumeAttachments"] = [
        {"name": each["metadata"]["name"], "spec": each["spec"], "status": each["status"]}
        | {"finalizers": each["metadata"].get("finalizers")}
        for each in story.items(f"{STORAGE}/volumeattachments")
    ]
    for each in story.items(CLAIMS):
        metadata = each["metadata"]
        story.facts[f"claim {metadata['name']}"] = {
            "status": each["status"],
            "annotations": metadata.get("annotations"),
        }
    mounts = re.findall(r" (/var/lib/kubelet/\S*kubernetes.io.csi/\S+) ", call(*story.machine.inside("mount")))
    story.facts["mounts"] = sorted(mounts)


def note_leftovers(story: Story) -> None:
    wait_for("no volume is left", lambda: not story.items(f"{CORE}/persistentvolumes"))
    wait_for("no attachment is left", lambda: not story.items(f"{STORAGE}/volumeattachments"))
    note_volumes(story)
    expect("the driver's data", [each.name for each in DRIVER_DATA.iterdir()], ["state.json"])
    expect("the mounts of volumes", story.facts["mounts"], [])
    folders = ("pods/*/*/kubernetes.io~csi/*", f"plugins/kubernetes.io/csi/{DRIVER}/*")
    wait_for("the volumes' folders go", lambda: not [path for each in folders for path in kubelet_files(each)])


def kubelet_files(pattern: str) -> list[Path]:
    return list(Path("/var/lib/kubelet").glob(pattern))


def await_driver(story: Story) -> None:
    story.await_call("NodeGetInfo")
    story.await_ready(PLUGIN_POD)
    wait_for("the driver is in the CSINode", lambda: registered(story))
    note_node(story)


def stop_driver(story: Story) -> None:
    story.send("PATCH", PLUGIN, {"spec": {"replicas": 0}})
    wait_for("the driver's pod is gone", lambda: story.get(f"{PODS}/{PLUGIN_POD}") is None)
    wait_for("the driver leaves the CSINode", lambda: not registered(story))
    note_node(story)


def start_driver(story: Story) -> None:
    story.send("PATCH", PLUGIN, {"spec": {"replicas": 1}})
    await_driver(story)


def install(story: Story) -> None:
    with story.step("the driver registers") as facts:
        labels = {"pod-security.kubernetes.io/enforce": "privileged"}
        story.send("PATCH", f"{CORE}/namespaces/default", {"metadata": {"labels": labels}})
        story.create(*published.objects("host-path"))
        await_driver(story)
        heard = (re.search(r'"Received (\w+) call"(.*)', line) for line in story.log_lines("node-driver-registrar"))
        facts["the registrar's calls"] = [each[0] for each in heard if each]


def as_published(story: Story) -> None:
    with story.step("a claim of the published class"):
        story.create(claim("plain", "csi-hostpath-sc"))
        wait_for("the claim is bound", lambda: story.get(f"{CLAIMS}/plain")["status"]["phase"] == "Bound")
        note_volumes(story)
    with story.step("its pod") as facts:
        story.run(pod("plain", claimed("plain")))
        facts["owner"] = story.shell("plain", "echo plain >/data/file; stat -c '%u:%g %a' /data")
        expect("the driver's file", [file.read_text() for file in DRIVER_DATA.glob("*/file")], ["plain\n"])
        note_volumes(story)
    with story.step("the pod and the claim go"):
        story.remove(f"{PODS}/plain")
        story.remove(f"{CLAIMS}/plain")
        note_leftovers(story)


def enable_attaching(story: Story) -> None:
    """As published, the attacher marks attachments without a call. With these flags the driver checks their order."""
    with story.step("the driver goes"):
        stop_driver(story)
    with story.step("it comes back with attaching and a limit"):
        template = story.get(PLUGIN)["spec"]["template"]
        template["spec"]["containers"][0]["args"] += ["--enable-attach", "--attach-limit=1"]
        story.send("PATCH", PLUGIN, {"spec": {"template": template}})
        start_driver(story)


def two_pods(story: Story) -> None:
    with story.step("a pod with secrets, mount options and fsGroup") as facts:
        parameters = {"csi.storage.k8s.io/fstype": "ext4", "colour": "green"}
        for name in SECRETS:
            story.create(
                {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": {"for": name}}
            )
            parameters[f"csi.storage.k8s.io/{name}-secret-name"] = name
            parameters[f"csi.storage.k8s.io/{name}-secret-namespace"] = "default"
        options = {"mountOptions": ["noatime", "nodev"], "volumeBindingMode": "WaitForFirstConsumer"}
        story.create(storage_class("full", DRIVER, parameters=parameters, allowVolumeExpansion=True, **options))
        story.create(claim("data", "full"))
        story.run(pod("writer", claimed("data"), securityContext=USER))
        facts["owners"] = story.shell("writer", "echo first >/data/file; stat -c '%u:%g %a' /data /data/file")
        note_volumes(story)
    with story.step("a second pod, which only reads") as facts:
        story.run(pod("reader", claimed("data", readOnly=True), securityContext=USER | {"fsGroup": 3000}))
        expect("the first pod's data", story.shell("reader", "cat /data/file"), "first")
        expect("a write", story.shell("reader", "touch /data/other 2>/dev/null || echo refused"), "refused")
        facts["owners"] = story.shell("reader", "stat -c '%u:%g %a' /data /data/file")
        note_volumes(story)
    with story.step("a volume beyond the limit waits") as facts:
        story.create(claim("extra", "full"), pod("extra", claimed("extra")))
        story.settle()
        facts["why"] = story.why_unscheduled("extra")
        story.remove(f"{PODS}/extra")
        story.remove(f"{CLAIMS}/extra")


def statistics(story: Story) -> None:
    with story.step("statistics") as facts:
        proxy = f"{CORE}/nodes/{story.machine.name}/proxy"

        def measured() -> list[Json]:
            pods = [each for each in story.get(f"{proxy}/stats/summary")["pods"] if each["podRef"]["name"] == "writer"]
            return [volume for each in pods for volume in each.get("volume", []) if volume["name"] == "data"]

        (volume,) = wait_for("the summary has the volume", measured)
        asked = story.await_call("NodeGetVolumeStats")[0]
        expect("the summary's capacity", volume["capacityBytes"], asked["Response"]["usage"][0]["total"])
        facts["summary"] = {"keys": sorted(volume), "pvcRef": volume["pvcRef"]}
        # Either pod's path will do.
        facts["request"] = {key: re.sub("pods/[^/]+", "pods/ANY", value) for key, value in asked["Request"].items()}
        series = r'^(kubelet_volume_stats_\w+)\{.*persistentvolumeclaim="data"'
        facts["metrics"] = sorted(re.findall(series, story.send("GET", f"{proxy}/metrics") or "", re.MULTILINE))


def expansion(story: Story) -> None:
    with story.step("the claim grows"):
        story.send("PATCH", f"{CLAIMS}/data", {"spec": {"resources": {"requests": {"storage": "16Mi"}}}})
        wait_for("it has grown", lambda: story.get(f"{CLAIMS}/data")["status"]["capacity"]["storage"] == "16Mi")
        note_volumes(story)


def check_data(story: Story, text: str) -> None:
    wait_for("the writer writes", lambda: story.shell("writer", f"cat /data/file; echo {text} >/data/last"))
    expect("the data", wait_for("the reader reads", lambda: story.shell("reader", "cat /data/last")), text)
    expect("the first data", story.shell("reader", "cat /data/file"), "first")
    story.facts["restarts"] = [story.restarts("writer"), story.restarts("reader")]
    note_volumes(story)


def restarts(story: Story) -> None:
    for name, how in [("restarts", signal.SIGTERM), ("crashes", signal.SIGKILL)]:
        with story.step(f"the node's process {name}"):
            story.machine.restart_node(how)
            await_driver(story)
            time.sleep(RESTART_SECONDS)
            check_data(story, name)
            expect("restarts of the pods", story.facts["restarts"], [0, 0])
    with story.step("the driver restarts"):
        stop_driver(story)
        start_driver(story)
        check_data(story, "driver")
    with story.step("the machine loses power"):
        story.machine.power_off()
        story.boot()
        await_driver(story)
        wait_for("the pods run again", lambda: story.restarts("writer") and story.restarts("reader"))
        check_data(story, "power")


def mend_driver_state() -> None:
    """After a reboot the driver lists each path twice, and would then refuse to unstage, also to a kubelet."""
    file = DRIVER_DATA / "state.json"
    state = json.loads(file.read_text())
    for volume in state["Volumes"]:
        volume["Published"] = sorted(set(volume["Published"]))
    file.write_text(json.dumps(state))


def deletion(story: Story) -> None:
    with story.step("the second pod goes while the driver is away") as facts:
        stop_driver(story)
        mend_driver_state()
        story.send("DELETE", f"{PODS}/reader")
        time.sleep(RESTART_SECONDS)
        facts["the pod stays"] = story.get(f"{PODS}/reader") is not None
        start_driver(story)
        story.await_call("NodeUnpublishVolume")
        wait_for("the pod is gone", lambda: story.get(f"{PODS}/reader") is None)
        expect("the data", story.shell("writer", "cat /data/file"), "first")
        note_volumes(story)
    with story.step("the last pod goes"):
        story.remove(f"{PODS}/writer")
        wait_for("the volume is detached", lambda: not story.items(f"{STORAGE}/volumeattachments"))
        expect("the driver's file", [file.read_text() for file in DRIVER_DATA.glob("*/file")], ["first\n"])
        note_volumes(story)
    with story.step("the claim goes"):
        story.remove(f"{CLAIMS}/data")
        note_leftovers(story)


def short_lives(story: Story) -> None:
    with story.step("an inline volume, with a token") as facts:
        story.send("PATCH", f"{STORAGE}/csidrivers/{DRIVER}", {"spec": {"tokenRequests": [{"audience": "vault"}]}})
        story.settle()
        source = {"driver": DRIVER, "fsType": "xfs", "volumeAttributes": {"colour": "blue"}}
        source["nodePublishSecretRef"] = {"name": "node-publish"}
        story.run(pod("inline", {"csi": source}, securityContext=USER))
        facts["owners"] = story.shell("inline", "echo inline >/data/file; stat -c '%u:%g %a' /data /data/file")
        note_volumes(story)
    with story.step("the inline volume's pod goes"):
        story.remove(f"{PODS}/inline")
        note_leftovers(story)
        story.send("PATCH", f"{STORAGE}/csidrivers/{DRIVER}", {"spec": {"tokenRequests": None}})
    with story.step("a pod's own claim, for one writer, with a subPath") as facts:
        template = {"spec": claim("", "full", "ReadWriteOncePod")["spec"]}
        mounts = {"volumeMounts": [{"name": "data", "mountPath": "/data", "subPath": "inner"}]}
        story.run(pod("own", {"ephemeral": {"volumeClaimTemplate": template}}, mounts, securityContext=USER))
        facts["owners"] = story.shell("own", "echo own >/data/file; stat -c '%u:%g %a' /data /data/file")
        expect("the driver's file", [file.read_text() for file in DRIVER_DATA.glob("*/inner/file")], ["own\n"])
        note_volumes(story)
    with story.step("the pod goes, and its claim with it"):
        story.remove(f"{PODS}/own")
        note_leftovers(story)


def volumes(story: Story) -> None:
    install(story)
    as_published(story)
    enable_attaching(story)
    two_pods(story)
    statistics(story)
    expansion(story)
    restarts(story)
    deletion(story)
    short_lives(story)
