"""The story of generic-device-plugin, whose manifest offers /dev/fuse ten times, and each /dev/ttyUSB* once."""

import signal
import time
from pathlib import Path

import published
from machine import DEVICES, make_device, wait_for
from published import Json
from story import CORE, PODS, Story, expect, pod

PLUGIN = "/apis/apps/v1/namespaces/kube-system/daemonsets/generic-device-plugin"
FUSE, SERIAL = "squat.ai/fuse", "squat.ai/serial"
# With the numbers of /dev/zero, so that a pod can read them.
PORTS = [Path(f"/dev/ttyUSB{number}") for number in range(3)]
# The plug-in looks at its socket each second, and registers again five seconds after that has gone.
REGISTER_SECONDS = 20


def asking(name: str, resource: str) -> Json:
    return pod(name, container={"resources": {"limits": {resource: "1"}}})


def await_offer(story: Story, ports: int, fuses: int = 10) -> None:
    def offered() -> list[str | None]:
        return [story.node()["status"]["allocatable"].get(each) for each in (SERIAL, FUSE)]

    wait_for(f"the node offers {ports} ports and {fuses} times FUSE", lambda: offered() == [str(ports), str(fuses)])
    story.settle()
    for part in ("capacity", "allocatable"):
        story.facts[part] = {key: value for key, value in story.node()["status"][part].items() if "squat" in key}


def port_of(story: Story, name: str) -> str:
    script = 'set -- /dev/ttyUSB*; test $# = 1; head -c 1 "$1" >/dev/null; echo "$1"'
    return wait_for(f"the pod {name} reads its one port", lambda: story.shell(name, script))


def devices(story: Story) -> None:
    with story.step("the plug-in registers"):
        for port in PORTS:
            make_device(port, DEVICES["zero"])
        story.create(*published.objects("devices"))
        await_offer(story, 3)
    with story.step("only the pod that asks gets the device") as facts:
        story.run(asking("fuse", FUSE))
        story.run(pod("other"))
        facts["device"] = story.shell("fuse", ": <>/dev/fuse; stat -c '%F %t:%T %u:%g %a' /dev/fuse")
        expect("the other pod's devices", story.shell("other", "echo /dev/fus* /dev/ttyU*"), "/dev/fus* /dev/ttyU*")
    with story.step("two pods get two ports"):
        story.run(asking("first", SERIAL))
        story.run(asking("second", SERIAL))
        ports = {name: port_of(story, name) for name in ("first", "second")}
        expect("different ports", len(set(ports.values())), 2)
    with story.step("the node's process crashes, and a third pod gets the last port") as facts:
        story.machine.restart_node(signal.SIGKILL)
        time.sleep(REGISTER_SECONDS)
        await_offer(story, 3)
        expect("the pods' ports", {name: port_of(story, name) for name in ports}, ports)
        expect("restarts", [story.restarts(name) for name in ports], [0, 0])
        story.run(asking("third", SERIAL))
        ports["third"] = port_of(story, "third")
        expect("all ports", sorted(ports.values()), list(map(str, PORTS)))
    with story.step("a fourth pod waits until one goes") as facts:
        story.create(asking("fourth", SERIAL))
        facts["why"] = story.why_unscheduled("fourth")
        story.remove(f"{PODS}/first")
        story.await_ready("fourth")
        ports["fourth"] = ports.pop("first")
        expect("its port", port_of(story, "fourth"), ports["fourth"])
    with story.step("the plug-in goes, and the pods keep their devices"):
        story.remove(PLUGIN)
        wait_for("its pod is gone", lambda: not story.items(f"{CORE}/namespaces/kube-system/pods"))
        await_offer(story, 0, 0)
        expect("the pods' ports", {name: port_of(story, name) for name in ports}, ports)
    with story.step("the plug-in comes back"):
        story.create(*published.objects("devices"))
        await_offer(story, 3)
    with story.step("a port is unplugged"):
        story.remove(f"{PODS}/third")
        Path(ports.pop("third")).unlink()
        await_offer(story, 2)
    with story.step("the machine loses power") as facts:
        story.machine.power_off()
        story.boot()
        await_offer(story, 2)

        def fate(name: str) -> str | None:
            status = story.get(f"{PODS}/{name}")["status"]
            if status["phase"] == "Failed":
                return status["reason"]
            return "the same port" if story.restarts(name) and port_of(story, name) == ports[name] else None

        facts["fates"] = [wait_for(f"{name} fails or has its port", lambda name=name: fate(name)) for name in ports]
