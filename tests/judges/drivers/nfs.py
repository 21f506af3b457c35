"""The story of csi-driver-nfs. It runs in tests/tools/debian-kernel, with that kernel's NFS server."""

import os
from pathlib import Path

import published
from host_path import registered
from machine import call, wait_for
from story import CLAIMS, CORE, PODS, Story, claim, claimed, expect, pod, storage_class

# Not in /run, which the machine covers with its own.
FILES = Path("/var/lib/machine")
SHARE = FILES / "share"
ADDRESS = "192.168.77.2"


def prepare_host(packages: Path) -> None:
    """Does for the virtual machine what `closed-host` does, and starts the server."""
    os.environ |= {"CLOSED_HOST": ADDRESS, "TMPDIR": str(FILES)}
    script = f"""
        tar -C {packages} -c --exclude ./usr/share --exclude 'python3*' . | tar -x --keep-directory-symlink -C /
        # Only the driver's image can mount a share.
        rm /sbin/mount.nfs* /sbin/umount.nfs*
        ip link add eth0 type dummy; ip link set eth0 up; ip address add {ADDRESS}/24 dev eth0
        ip route add default via 192.168.77.1
        touch /var/lib/nfs/etab
        for each in {FILES} /var/lib/kagero /var/log; do mkdir -p $each; mount -t tmpfs memory $each; done
        mkdir {SHARE}; modprobe nfsd; mount -t nfsd nfsd /proc/fs/nfsd
        exportfs -i -o rw,fsid=0,no_subtree_check,no_root_squash {ADDRESS}:{SHARE}
        rpc.mountd --no-nfs-version 3 </dev/null >/dev/null 2>&1; rpc.nfsd --no-nfs-version 3 --grace-time 10"""
    call("bash", "-ec", script)


def nfs(story: Story) -> None:
    user = {"runAsUser": 1000, "fsGroup": 2000}
    with story.step("the driver registers"):
        story.create(*published.objects("nfs"))
        # Until then Kagero would mount the share itself.
        wait_for("the driver is in the CSINode", lambda: registered(story))
    with story.step("the driver makes a folder for a claim"):
        parameters = {"server": ADDRESS, "share": "/"}
        story.create(storage_class("nfs", "nfs.csi.k8s.io", parameters=parameters, mountOptions=["nfsvers=4.1"]))
        story.create(claim("shared", "nfs", "ReadWriteMany"))
        wait_for("the claim is bound", lambda: story.get(f"{CLAIMS}/shared")["status"]["phase"] == "Bound")
    for name, script in [("first", "echo first >/data/file"), ("second", "cat /data/file >/data/copy")]:
        with story.step(f"the {name} pod: {script}"):
            command = {"command": ["sh", "-ec", script]}
            story.create(pod(name, claimed("shared"), command, securityContext=user, restartPolicy="Never"))
            path = f"{PODS}/{name}"
            wait_for("the pod succeeds", lambda path=path: story.get(path)["status"]["phase"] == "Succeeded")
            story.remove(path)
    with story.step("the server has both files, and the driver has mounted them"):
        files = {file.name: file.read_text() for file in SHARE.glob("*/*")}
        expect("the server's files", files, {"file": "first\n", "copy": "first\n"})
        calls = [line.rsplit("/")[-1] for line in story.log_lines("nfs") if "GRPC call: /csi.v1.Node/" in line]
        published_twice = ["NodePublishVolume", "NodeUnpublishVolume"] * 2
        expect("the driver's calls", [each for each in calls if "ublish" in each], published_twice)
    with story.step("the claim goes"):
        story.remove(f"{CLAIMS}/shared")
        wait_for("the volume goes", lambda: not story.items(f"{CORE}/persistentvolumes"))
        expect("the server's files", list(SHARE.iterdir()), [])
        expect("mounts of NFS", call(*story.machine.inside("mount", "-t", "nfs4")), "")
