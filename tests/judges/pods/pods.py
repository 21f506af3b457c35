"""Draws pods from a seed. A pod depends only on the seed and its number."""

import copy
import random

import images
import volumes

NAMESPACE = "judged"
# side.py puts the name of its node here.
NODE = "@NODE@"
TAKEN_PORT = 9128


def core(kind, name, **fields):
    return {"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, **fields}


# What all pods share.
COMMON = [
    core(
        "ConfigMap",
        "settings",
        data={"app.conf": "one\ntwo\n", "PLAIN": "of map", ".dot": "$(PLAIN)", "empty": "", "1st": "digit"},
        binaryData={"binary": "Ynl0ZXM="},
    ),
    core("Secret", "secret", stringData={"password": "p w", "tls.key": "key\n"}),
    core("ServiceAccount", "other", automountServiceAccountToken=False),
    core(
        "Service",
        "my-db",
        spec={
            "clusterIP": "10.43.0.77",
            "ports": [{"name": "sql-port", "port": 5432}, {"name": "u", "port": 53, "protocol": "UDP"}],
        },
    ),
]
PORT_HOLDER = core(
    "Pod",
    "port-holder",
    spec={
        "containers": [
            {
                "name": "main",
                "image": images.name("plain"),
                "command": ["sleep", "100000"],
                "ports": [{"containerPort": 80, "hostPort": TAKEN_PORT}],
            }
        ]
    },
)


class Dice(random.Random):
    def chance(self, probability):
        return self.random() < probability

    def maybe(self, probability, **fields):
        return fields if self.chance(probability) else {}

    def some(self, choices, most):
        return self.sample(choices, self.randint(1, most))


def field(path):
    return {"valueFrom": {"fieldRef": {"fieldPath": path}}}


def resource(name, divisor):
    return {"valueFrom": {"resourceFieldRef": {"resource": name, "divisor": divisor}}}


def key(kind, name, wanted, **more):
    return {"valueFrom": {f"{kind}KeyRef": {"name": name, "key": wanted, **more}}}


VARIABLES = [
    ("PLAIN", {"value": "of pod"}),
    ("PLAIN", {"value": "again $(PLAIN)"}),
    ("EMPTY", {}),
    ("dotted.name-1", {"value": "a=b\nc"}),
    ("EXPANDED", {"value": "$(PLAIN) $$(PLAIN) $(ABSENT) $(FROM_IMAGE) $(MY_DB_SERVICE_PORT) $$ $( $"}),
    ("HOME", {"value": "/elsewhere"}),
    ("HOSTNAME", {"value": "of-pod"}),
    ("KUBERNETES_SERVICE_HOST", {"value": "proxy"}),
    *((path.split(".")[1], field(path)) for path in ("metadata.name", "metadata.uid", "spec.nodeName")),
    *((path.split(".")[1], field(path)) for path in ("status.podIP", "status.podIPs", "status.hostIPs")),
    ("ACCOUNT", field("spec.serviceAccountName")),
    ("NOTE", field("metadata.annotations['note']")),
    ("CPU", resource("requests.cpu", "1m")),
    ("CORES", resource("requests.cpu", "1")),
    ("MEMORY", resource("requests.memory", "1Mi")),
    ("CPU_LIMIT", resource("limits.cpu", "1")),
    ("KEY", key("configMap", "settings", "app.conf")),
    ("PASSWORD", key("secret", "secret", "password")),
    ("OPTIONAL", key("secret", "secret", "absent", optional=True)),
]
SOURCES = [
    {"configMapRef": {"name": "settings"}},
    {"configMapRef": {"name": "settings"}, "prefix": "MAP_"},
    {"secretRef": {"name": "secret"}},
    {"secretRef": {"name": "absent", "optional": True}},
]
RESOURCES = [
    {"requests": {"cpu": "10m", "memory": "300Mi"}},
    {"requests": {"cpu": "1m"}, "limits": {"cpu": "1500m"}},
    {"limits": {"memory": "100M"}},
    {"limits": {"cpu": "150m", "memory": "64Mi"}},
]
CAPABILITIES = [
    {"drop": ["ALL"]},
    {"drop": ["ALL"], "add": ["NET_BIND_SERVICE", "CHOWN"]},
    {"add": ["NET_ADMIN"]},
    {"add": ["SYS_ADMIN", "sys_ptrace"], "drop": ["MKNOD"]},
    {"add": ["CAP_NET_ADMIN"], "drop": ["CAP_CHOWN"]},
    {"add": ["NET_RAW"], "drop": ["NET_RAW", "DAC_OVERRIDE"]},
    {"drop": ["all"], "add": ["NO_SUCH"]},
]
SYSCTLS = [
    ("net.ipv4.ip_local_port_range", "20000 30000"),
    ("net.ipv4.ping_group_range", "0 2147483647"),
    ("net/ipv4/ip_unprivileged_port_start", "80"),
    ("net.ipv4.tcp_syncookies", "0"),
    ("net.ipv4.tcp_keepalive_time", "600"),
    ("kernel.shm_rmid_forced", "1"),
]
PROFILES = [{"type": "RuntimeDefault"}, {"type": "Unconfined"}]


def identity(dice, probability, ids):
    return (
        dice.maybe(probability, runAsUser=dice.choice(ids))
        | dice.maybe(probability * 0.7, runAsGroup=dice.choice([50, *ids]))
        | dice.maybe(0.1, seccompProfile=dice.choice(PROFILES))
    )


def container(dice, pod, name, drawn_volumes, ids):
    usable = ["plain", "plain", "plain", "bare", "named", "grouped", "numeric", "volumes"]
    image = dice.choice(usable + ["high"] * (max(ids) > 65535))
    security = identity(dice, 0.15, ids) | dice.maybe(0.15, readOnlyRootFilesystem=True)
    if dice.chance(0.1):
        security["privileged"] = True
    elif dice.chance(0.2):
        security |= {"allowPrivilegeEscalation": False} | dice.maybe(0.5, capabilities={"drop": ["ALL"]})
    else:
        security |= dice.maybe(0.3, capabilities=dice.choice(CAPABILITIES))
    variables = [("MARK", {"value": f"{pod}-{name}"}), *(dice.some(VARIABLES, 6) if dice.chance(0.6) else [])]
    arguments = ["$(PLAIN)", "$$(MARK)", "", "two words"]
    starts = [{}, {}, {"command": ["/probe"]}, {"command": ["sh", "/probe"], "args": arguments}]
    folder = dice.choice(["/work", "/data/new", "/srv/app/", "/opt/link", "/var/run/app/cwd", "//tmp/./x"])
    return (
        {
            "name": name,
            "image": images.name(image),
            "env": [{"name": variable} | value for variable, value in variables],
            "securityContext": security,
            "volumeMounts": volumes.mounts(dice, drawn_volumes, "privileged" in security),
        }
        | dice.choice(starts + [{"args": arguments}] * (image == "volumes"))
        | dice.maybe(0.2, envFrom=dice.some(SOURCES, 3))
        | dice.maybe(0.3, resources=dice.choice(RESOURCES))
        | dice.maybe(0.2, workingDir=folder)
    )


def then(target, steps):
    """Tells the probe what else to do."""
    target["env"].append({"name": "THEN", "value": steps})


def hook(target, code):
    target["lifecycle"] = {"postStart": {"exec": {"command": ["/probe", "hook", str(code)]}}}
    then(target, "hook")


def companion(dice, main, pod, name, ids):
    """A container that runs beside `main`. It needs no other mount points, or they would appear at any time."""
    result = container(dice, pod, name, [], ids)
    result.pop("workingDir", None)
    is_plain = not any("subPathExpr" in mount or "mountPropagation" in mount for mount in main["volumeMounts"])
    if is_plain and dice.chance(0.6):
        result |= {each: copy.deepcopy(main[each]) for each in ("image", "volumeMounts", "workingDir") if each in main}
        result["command"] = ["/probe"]
    return result


def names_and_resolver(dice, has_host_network):
    resolver = {
        "nameservers": ["192.0.2.1"],
        "searches": ["corp.test", "svc.cluster.local"],
        "options": [{"name": "ndots", "value": "2"}, {"name": "edns0"}],
    }
    aliases = [{"ip": "192.0.2.7", "hostnames": ["a.test", "b"]}, {"ip": "2001:db8::1", "hostnames": ["six"]}]
    spec = dice.maybe(0.15, hostAliases=aliases) | dice.maybe(0.15, dnsConfig=resolver)
    spec |= dice.maybe(0.25, dnsPolicy=dice.choice(["Default", "ClusterFirstWithHostNet", "None"]))
    if spec.get("dnsPolicy") == "None":
        spec["dnsConfig"] = resolver
    spec |= dice.maybe(0.15, hostname="other") | dice.maybe(0.2, subdomain="sub")
    return spec | dice.maybe(0 if has_host_network else 0.15, setHostnameAsFQDN=True)


def break_container(dice, spec, target):
    """Gives a container one reason to fail."""
    how = dice.choice(["exit", "message", "command", "key", "map", "hook", "root", "user", "image", "once", "escape"])
    if how == "exit":
        then(target, f"exit-{dice.choice([1, 42, 137, 255])}")
    elif how == "message":
        target["terminationMessagePath"] = path = dice.choice(["/dev/termination-log", "/tmp/last", "/said/last"])
        target["env"].append({"name": "MESSAGE", "value": path})
        then(target, f"message exit-{dice.choice([0, 3])}")
    elif how == "command":
        target["command"] = [dice.choice(["absent", "/bin/absent", "/bin"])]
    elif how == "key":
        target["env"].append({"name": "NEEDED"} | key(*dice.choice([("secret",) * 2, ("configMap", "settings")]), "no"))
    elif how == "map":
        target["envFrom"] = [{"configMapRef": {"name": "absent"}}]
    elif how == "hook" and target["name"] == "main":
        hook(target, 1)
    elif how == "root":
        target["securityContext"]["runAsNonRoot"] = True
    elif how == "user":
        target |= {"image": images.name("ghost"), "command": ["/probe"]}
    elif how == "image":
        target |= {"image": dice.choice([images.name("absent"), "Not/Valid"]), "imagePullPolicy": "Never"}
    elif how == "once":
        spec["restartPolicy"] = "OnFailure"
        then(target, "fail-once")
    elif how == "escape":
        spec["volumes"].append({"name": "spare", "emptyDir": {}})
        target["env"].append({"name": "PART", "value": dice.choice(["", "/absolute", "a/../.."])})
        target["volumeMounts"].append({"name": "spare", "mountPath": "/spare", "subPathExpr": "$(PART)"})


def break_pod(dice, spec, pod):
    """Gives the whole pod one reason not to start."""
    how = dice.choice(["volume", "volume", "volume", "port", "sysctl", "selector", "system"])
    main = spec["containers"][0]
    if how == "volume":
        sources = [
            {"configMap": {"name": "absent"}},
            {"secret": {"secretName": "secret", "items": [{"key": "absent", "path": "x"}]}},
            {"hostPath": {"path": f"{volumes.HOST}/{pod}/file", "type": "Directory"}},
            {"hostPath": {"path": f"{volumes.HOST}/{pod}/absent", "type": "File"}},
        ]
        spec["volumes"].append({"name": "broken"} | dice.choice(sources))
        # A volume that nobody mounts stops nothing.
        if dice.chance(0.6):
            main["volumeMounts"].append({"name": "broken", "mountPath": "/broken"})
    elif how == "port":
        spec["nodeName"] = NODE
        main["ports"] = [{"containerPort": TAKEN_PORT, "hostPort": TAKEN_PORT}]
    elif how == "sysctl" and not spec.get("hostNetwork"):
        spec["securityContext"]["sysctls"] = [{"name": "net.core.somaxconn", "value": "1000"}]
    elif how == "selector":
        spec |= {"nodeName": NODE, "nodeSelector": {"absent": "label"}}
    elif how == "system":
        spec |= {"nodeName": NODE, "containers": [main | {"resources": {"requests": {"cpu": "4000"}}}]}


def draw(seed, number):
    """The objects of one case. The pod is the last."""
    dice, name, objects = Dice(f"{seed}/{number}"), f"pod-{number}", []
    spec = {"restartPolicy": "Never"} | dice.maybe(0.15, hostUsers=False)
    if "hostUsers" not in spec:
        spec |= dice.maybe(0.08, hostNetwork=True) | dice.maybe(0.06, hostIPC=True) | dice.maybe(0.06, hostPID=True)
    # A user namespace has 65,536 ids.
    ids = [0, 1000, 1000, 2000, 65534] + ([] if "hostUsers" in spec else [1000660000])
    spec |= dice.maybe(0 if "hostPID" in spec else 0.08, shareProcessNamespace=True)
    spec |= names_and_resolver(dice, "hostNetwork" in spec)
    spec |= dice.maybe(0.2, automountServiceAccountToken=dice.chance(0.3)) | dice.maybe(0.1, serviceAccountName="other")
    spec |= dice.maybe(0.3, enableServiceLinks=False)
    security = identity(dice, 0.3, ids) | dice.maybe(0.3, fsGroup=dice.choice([3000, *ids]))
    if "runAsUser" not in security:
        # containerd 1.6 cannot make a sandbox that has only a group.
        security.pop("runAsGroup", None)
    security |= dice.maybe(0.15, supplementalGroups=[4000, 50]) | dice.maybe(0.1, fsGroupChangePolicy="OnRootMismatch")
    if not spec.keys() & {"hostNetwork", "hostIPC"}:
        # The widest range of groups does not exist in a user namespace.
        usable = [(sysctl, value) for sysctl, value in SYSCTLS if "hostUsers" not in spec or "ping" not in sysctl]
        security |= dice.maybe(0.15, sysctls=[{"name": each, "value": value} for each, value in dice.some(usable, 3)])
    drawn = [volumes.volume(dice, name, f"v{index}", objects) for index in range(dice.choice([0, 1, 2, 3, 3, 4, 5]))]
    main = container(dice, name, "main", drawn, ids)
    inits = [container(dice, name, f"init-{index}", drawn, ids) for index in range(dice.choice([0] * 8 + [1, 2]))]
    for init in inits:
        then(init, "leave")
    spec |= {
        "securityContext": security,
        "volumes": [{"name": each.name} | each.source for each in drawn],
        "initContainers": inits,
        "containers": [main],
    }
    fate = dice.choices(["plain", "container", "pod", "hook", "sidecar", "second", "stay"], [55, 16, 7, 7, 5, 5, 5])[0]
    if fate == "container":
        break_container(dice, spec, inits[0] if inits else main)
    elif fate == "pod":
        break_pod(dice, spec, name)
    elif fate == "hook":
        hook(main, 0)
    elif fate == "sidecar":
        inits.append(companion(dice, main, name, "sidecar", ids) | {"restartPolicy": "Always"})
        then(inits[-1], "stay")
    elif fate == "second":
        spec["containers"].append(companion(dice, main, name, "second", ids))
    elif fate == "stay":
        then(main, "stay")
    pod = core("Pod", name, spec=spec)
    pod["metadata"] |= {"labels": {"app": "judged", "a.test/b": ""}, "annotations": {"note": 'two\n"lines" é'}}
    return [*objects, pod]


def twin(objects):
    """The same case without a user namespace, which containerd 1.6 cannot make."""
    result = copy.deepcopy(objects)
    result[-1]["spec"].pop("hostUsers", None)
    return result
