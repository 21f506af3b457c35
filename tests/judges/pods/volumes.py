"""Draws the volumes of a pod, and where a container mounts them."""

import posixpath
from dataclasses import dataclass

# Each pod has a folder of its own here, which side.py fills.
HOST = "/mnt"
TOKEN = "/var/run/secrets/kubernetes.io/serviceaccount"
FOLDERS = [
    *("/data", "/srv/app", "/etc/app", "/tmp", "/home/app", "/new/deep/er", "/with space", "/..dots/.x"),
    *("/var/run", "/var/run/app", "/run/lock", "/opt/link", "/opt/link/in", "/dev/extra", "/cache"),
]
MODES = [0o400, 0o440, 0o600, 0o644, 0o755, 0o777]
ITEM_PATHS = ["renamed", "in/side", "in/deep/er", "./dotted", "two//slashes", "a b", ".hidden", "x..y"]


@dataclass
class Volume:
    name: str
    source: dict
    is_file: bool = False
    # What a subPath may name. A folder's name ends with a slash.
    parts: tuple = ()


def items(dice, keys):
    paths = dice.sample(ITEM_PATHS, len(keys))
    pairs = zip(keys, paths, strict=True)
    return [{"key": key, "path": path} | dice.maybe(0.3, mode=dice.choice(MODES)) for key, path in pairs]


def parts_of(listed):
    paths = [item["path"] for item in listed]
    return (*paths, *("in/" for path in paths if path.startswith("in/")))


def keyed(dice, name_field, name, keys):
    """A ConfigMap or a Secret as a source, and its parts."""
    if dice.chance(0.1):
        return {name_field: "absent", "optional": True}, ()
    if dice.chance(0.6):
        return {name_field: name}, tuple(keys)
    listed = items(dice, dice.sample(keys, 2))
    absent = [{"key": "absent", "path": "absent"}] if dice.chance(0.2) else []
    return {name_field: name, "items": listed + absent, "optional": bool(absent)}, parts_of(listed)


def downward(dice):
    fields = ["name", "namespace", "labels", "annotations['note']", "labels['absent']"]
    listed = [
        {"path": path, "fieldRef": {"fieldPath": f"metadata.{field}"}} | dice.maybe(0.2, mode=dice.choice(MODES))
        for path, field in zip(("field", "meta/field"), dice.sample(fields, 2), strict=True)
    ]
    resource = {"containerName": "main", "resource": dice.choice(["requests.cpu", "requests.memory"])}
    listed.append({"path": "resource", "resourceFieldRef": resource | dice.maybe(0.5, divisor="1")})
    return {"items": listed}, ("field", "meta/")


def config_map(dice):
    return keyed(dice, "name", "settings", ["app.conf", "PLAIN", ".dot", "empty", "binary"])


def secret(dice):
    return keyed(dice, "secretName", "secret", ["password", "tls.key"])


def projected(dice):
    drawn = {
        "configMap": config_map(dice),
        "secret": ({"name": "secret"}, ("password",)),
        "downwardAPI": downward(dice),
        "serviceAccountToken": ({"path": "token", "expirationSeconds": 3600}, ("token",)),
    }
    kinds = dice.sample(sorted(drawn), dice.randint(1, 4))
    sources = [{kind: drawn[kind][0]} for kind in kinds]
    return {"sources": sources}, tuple(part for kind in kinds for part in drawn[kind][1])


RENDERED = {"configMap": config_map, "secret": secret, "projected": projected, "downwardAPI": downward}


def host_path(dice, pod, name):
    kind, path = dice.choice(
        [
            ("", "folder"),
            ("", "link"),
            ("", "file"),
            ("", f"{name}-unmade"),
            ("Directory", "folder"),
            ("Directory", "link"),
            ("DirectoryOrCreate", "folder"),
            ("DirectoryOrCreate", f"{name}/made"),
            ("File", "file"),
            ("FileOrCreate", f"{name}-made-file"),
            ("Socket", "socket"),
            ("CharDevice", dice.choice(["null", "tun", "fuse"])),
            ("BlockDevice", "block"),
        ]
    )
    is_folder = path in ("folder", "link") or path.endswith("made")
    spelled = dice.choice(["{}/{}", "{}//{}", "{}/./{}", "{}/{}/" if is_folder else "{}/{}"]).format(pod, path)
    source = {"hostPath": {"path": f"{HOST}/{spelled}", "type": kind}}
    parts = ("inner/", "inner/file", "fresh/") if path in ("folder", "link") else ()
    return Volume(name, source, not is_folder, parts)


def claim(dice, pod, name, objects):
    both = {"accessModes": ["ReadWriteOnce"], "storageClassName": ""}
    full_name, size = f"{pod}-{name}", {"storage": "1Gi"}
    linux = {"matchExpressions": [{"key": "kubernetes.io/os", "operator": "In", "values": ["linux"]}]}
    place = {dice.choice(["hostPath", "local"]): {"path": f"{HOST}/{pod}/claim-{name}"}}
    volume = place | {"capacity": size, "nodeAffinity": {"required": {"nodeSelectorTerms": [linux]}}}
    for kind, spec in [
        ("PersistentVolume", volume),
        ("PersistentVolumeClaim", {"volumeName": full_name, "resources": {"requests": size}}),
    ]:
        objects.append({"apiVersion": "v1", "kind": kind, "metadata": {"name": full_name}, "spec": both | spec})
    source = {"persistentVolumeClaim": {"claimName": full_name} | dice.maybe(0.15, readOnly=True)}
    return Volume(name, source, parts=("inner/", "inner/file", "fresh/"))


def volume(dice, pod, name, objects):
    """Draws a volume, and adds the objects that it needs."""
    kind = dice.choice(["emptyDir", "emptyDir", "emptyDir", "hostPath", "hostPath", "claim", "configMap", *RENDERED])
    if kind == "hostPath":
        return host_path(dice, pod, name)
    if kind == "claim":
        return claim(dice, pod, name, objects)
    if kind == "emptyDir":
        source = dice.maybe(0.4, medium="Memory") | dice.maybe(0.4, sizeLimit="16Mi")
        return Volume(name, {kind: source}, parts=("sub/", "sub/deep/", "a b/", "./dot/", "x..y/"))
    source, parts = RENDERED[kind](dice)
    return Volume(name, {kind: source | dice.maybe(0.4, defaultMode=dice.choice(MODES))}, parts=parts)


def spell(dice, path, is_file):
    """Another spelling of the same path."""
    if dice.chance(0.6):
        return path
    parent, last = posixpath.split(path)
    parent = parent.rstrip("/")
    spellings = [path[1:], "/" + path, f"{parent}//{last}", f"{parent}/./{last}", f"/bin/..{path}"]
    return dice.choice(spellings + ([] if is_file else [path + "/", path + "/", path + "/."]))


def resolved(path):
    """A path in one spelling, without the images' links, and with a slash at its end."""
    plain = posixpath.normpath("/" + path.lstrip("/"))
    return plain.replace("/var/run", "/run").replace("/opt/link", "/srv/app") + "/"


@dataclass
class Place:
    """Where a volume is mounted."""

    path: str
    is_file: bool = False
    is_read_only: bool = False
    # The kubelet makes the mount points in it, but only as folders.
    is_rendered: bool = False

    def can_hold(self, inner, dice):
        if not resolved(inner.path).startswith(resolved(self.path)):
            return True
        # Mounts are sorted by the depth of their spelling. Which of two equally deep ones wins is not defined.
        if self.is_file or self.path.count("/") >= inner.path.count("/") or resolved(inner.path) == resolved(self.path):
            return False
        has_mount_point = not self.is_read_only or (
            self.is_rendered and not inner.is_file and inner.path.startswith(self.path)
        )
        return has_mount_point or dice.chance(0.1)


def mounts(dice, volumes, is_privileged):
    """Draws one container's mounts. Some volumes stay unused, and some are mounted twice."""
    result, places = [], [Place(TOKEN)]
    for chosen in [each for each in volumes for _ in range(dice.choice([0, 1, 1, 1, 1, 2]))]:
        (kind, source), *_ = chosen.source.items()
        mount, is_file = {"name": chosen.name}, chosen.is_file
        if chosen.parts and dice.chance(0.35):
            part = dice.choice(chosen.parts)
            is_file = not part.endswith("/")
            # The kubelet removes a folder that it has made in a rendered volume at any time.
            if not is_file and dice.chance(0.3) and kind not in RENDERED:
                mount["subPathExpr"] = part + "$(MARK)"
            else:
                mount["subPath"] = part if dice.chance(0.3) else part.rstrip("/")
        is_whole = len(mount) == 1
        folders = [place.path for place in places if not place.is_file and place.path not in (TOKEN, "/dev/shm")]
        is_nested = folders and dice.chance(0.5)
        path = dice.choice(folders if is_nested else FOLDERS)
        if is_file:
            path += "/" + dice.choice(["device" if chosen.is_file else "app.conf", "one.file"])
        elif is_nested:
            path += "/" + dice.choice(["inner", "nested", "two/down"])
        if kind == "emptyDir" and is_whole and dice.chance(0.06):
            path = "/dev/shm"
        else:
            mount |= dice.maybe(0.15, readOnly=True)
        is_read_only = kind in RENDERED or "readOnly" in mount | source
        place = Place(path, is_file, is_read_only, kind in RENDERED and is_whole)
        if not all(other.can_hold(place, dice) and place.can_hold(other, dice) for other in places):
            continue
        places.append(place)
        if kind == "hostPath" and not is_file:
            modes = ["None", "HostToContainer"] + ["Bidirectional"] * is_privileged
            mount |= dice.maybe(0.3, mountPropagation=dice.choice(modes))
        result.append(mount | {"mountPath": spell(dice, path, is_file)})
    dice.shuffle(result)
    return result
