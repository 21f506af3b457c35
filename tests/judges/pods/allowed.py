"""The intended differences, by the name of their row on PAGE. Each rule is as narrow as that row."""

import re

import images
import volumes

PAGE = "deploy/docs/reference/kubernetes.md"
FATE = r"status (phase|reason|.* state \w+ reason)"


def about(d, pattern):
    """Whether the difference's key matches. C stands for a container's name."""
    return re.fullmatch(re.sub(r"\bC\b", r"\\S+", pattern), d.key) is not None


def starts_only_here(d, warning):
    """Whether the kubelet refuses the pod with this warning, and Kagero is not stuck with it either."""
    is_stuck = d.kagero in ("ContainerCreating", "CreateContainerError", "CreateContainerConfigError")
    return about(d, FATE) and re.search(warning, d.warnings) and not is_stuck


def containers(d):
    """The container that the difference is about; all for the pod's fate."""
    every = d.spec["initContainers"] + d.spec["containers"]
    return [each for each in every if d.key.startswith(each["name"] + " ")] or every


def capabilities(d):
    lists = (names for each in containers(d) for names in each["securityContext"].get("capabilities", {}).values())
    return {name for names in lists for name in names}


def capability_names(d):
    if "NO_SUCH" in capabilities(d):
        return about(d, FATE)
    return "CAP_CHOWN" in capabilities(d) and about(d, r"C (process|hook) (Cap\w+|chown-stdout)")


def default_seccomp(d):
    contexts = [d.spec["securityContext"], containers(d)[0]["securityContext"]]
    is_unset = all("seccompProfile" not in context for context in contexts)
    return about(d, "C (process|hook) Seccomp") and (d.kubelet, d.kagero) == ("0", "2") and is_unset


def image_group(d):
    every = d.spec["initContainers"] + d.spec["containers"]
    # The group of the image's USER, and the group that the kubelet takes instead.
    for image, ours, theirs in [("grouped", "50", "1001"), ("numeric", "5678", "0")]:
        if about(d, "C (process|hook) (Gid|Groups)") and containers(d)[0]["image"] == images.name(image):
            return set(d.kubelet.split()) ^ set(d.kagero.split()) <= {ours, theirs}
        is_used = any(each["image"] == images.name(image) for each in every)
        if (
            is_used
            and about(d, "C (writable|file) .*")
            and re.sub(f":{theirs}$", f":{ours}", d.kubelet or "") == d.kagero
        ):
            return True
    return False


def mount_points(d):
    if about(d, FATE):
        return starts_only_here(d, "(read-only file system|not a directory): ")
    if about(d, "C file .*") and d.kagero is None:
        # The kubelet has already made the mount point of a later container.
        return d.key.startswith("init-") and re.match("drwxr-[xs]r-x 0:", d.kubelet) and is_rendered(d, str.startswith)
    # An empty file that another container has mounted something on.
    return about(d, r"C file .*/(app\.conf|one\.file|device)") and (d.kubelet or "").replace("x", "-") == d.kagero


def files_in_memory(d):
    if about(d, "C file-system .*"):
        is_of_pod = about(d, "C file-system /etc/(hosts|hostname|resolv.conf)")
        return d.kagero == "tmpfs" and (is_of_pod or is_rendered(d))
    modes = [("drwxrwxrw[xt]", "drwxr-xr-x"), ("drwxrwsrw[xt]", "drwxr-sr-x")]
    if not about(d, "C file .*") or None in (d.kubelet, d.kagero):
        return False
    return is_rendered(d) and any(re.sub(theirs, ours, d.kubelet) == d.kagero for theirs, ours in modes)


def is_rendered(d, relation=str.__eq__):
    """Whether the key's path is where a ConfigMap, a Secret or the like is mounted."""
    path = volumes.resolved(d.key.split(" ", 2)[2])
    rendered = {each["name"] for each in d.spec["volumes"] if each.keys() & volumes.RENDERED}
    targets = [mount["mountPath"] for mount in containers(d)[0]["volumeMounts"] if mount["name"] in rendered]
    return any(relation(path, volumes.resolved(target)) for target in [volumes.TOKEN, *targets])


def pod_status(d):
    if d.kagero is None:
        was_not_started = "failed to create containerd task" in d.warnings and about(d, "status .* containerID")
        return was_not_started or about(d, "status (conditions PodReadyToStartContainers|.* volumeMounts) .*")
    return d.kubelet is None and about(d, "status (observedGeneration|.* state waiting message)")


RULES = {
    "capability-names": capability_names,
    "cgroup-view": lambda d: about(d, "C (namespace cgroup|mount /proc/interrupts|mount /sys/fs/cgroup)"),
    "default-seccomp": default_seccomp,
    "files-in-memory": files_in_memory,
    "image-group": image_group,
    "kernel-mounts": lambda d: about(d, "C (propagation (/|/sys/fs/cgroup/.*)|\\S+ /proc/(keys|kcore|timer_list))"),
    "mount-points": mount_points,
    "named-node": lambda d: starts_only_here(d, "NodeAffinity: |OutOfcpu: "),
    "oom-score": lambda d: about(d, r"C \w+ oom_score_adj") and d.kagero in ("-800", "200"),
    "pod-status": pod_status,
    "process-limit": lambda d: about(d, "C cgroup (pids/)?pids.max") and d.kubelet == "max",
    "unsafe-sysctls": lambda d: starts_only_here(d, "SysctlForbidden: "),
}


def name_of(difference):
    return next((name for name, rule in RULES.items() if rule(difference)), None)
