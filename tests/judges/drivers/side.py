"""side.py kubelet|kagero CASE FOLDER: plays one story on a new machine, and prints its record as one line of JSON.

FOLDER has the images. Runs inside a closed host, or for `nfs` in a virtual machine. All else goes to standard error.
"""

import json
import os
import sys
from pathlib import Path

import devices
import host_path
import nfs
from machine import Failure, Kagero, Kubelet, prepare_host, wait_for
from story import CORE, Story

# The name of each case, with its folder of manifests and its story.
CASES = {
    "volumes": ("host-path", host_path.volumes),
    "devices": ("devices", devices.devices),
    "nfs": ("nfs", nfs.nfs),
}
RECORD = "record: "
LAST_LINES = 25


def explain(story: Story) -> None:
    """Prints what helps to understand a failure."""
    lines = ["-- the node's log", *story.machine.log.read_text().splitlines()[-LAST_LINES:]]
    for folder in Path("/var/log/pods").glob("*/*"):
        lines += [f"-- the log of {folder.name}", *story.log_lines(folder.name)[-LAST_LINES // 5 :]]
    try:
        for each in story.items(f"{CORE}/pods"):
            states = {status["name"]: status["state"] for status in each["status"].get("containerStatuses", [])}
            waits = {name: state for name, state in states.items() if "running" not in state}
            lines.append(f"-- pod {each['metadata']['name']}: {each['status']['phase']} {waits}")
        for each in story.items(f"{CORE}/events?fieldSelector=type%3DWarning"):
            lines.append(f"-- {each['involvedObject']['name']}: {each['reason']}: {each['message']}")
    except (Failure, OSError) as error:
        lines.append(f"-- the API does not answer: {error}")
    print("\n".join(line[:600] for line in lines), file=sys.stderr)


def main(side: str, case: str, folder: str) -> None:
    os.umask(0o022)
    if case == "nfs":
        nfs.prepare_host(Path(folder, "packages"))
    else:
        prepare_host(Path(os.environ["TMPDIR"]))
    machine = {"kubelet": Kubelet, "kagero": Kagero}[side](Path(os.environ["TMPDIR"]), Path(folder))
    story, failure = Story(machine), None
    try:
        story.boot()
        wait_for("the default account", lambda: story.get(f"{CORE}/namespaces/default/serviceaccounts/default"))
        CASES[case][1](story)
    except (Failure, OSError) as error:
        failure = f"{next(reversed(story.steps), 'the start')}: {error}"
        story.collect()
        explain(story)
    finally:
        machine.power_off()
    print(RECORD + json.dumps({"steps": story.steps, "names": story.names, "failure": failure}))


if __name__ == "__main__":
    main(*sys.argv[1:])
