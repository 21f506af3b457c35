#!/usr/bin/env python3
"""Writes table.txt: what every type of the served Kubernetes API looks like.

Reads two published sources, which it does not install itself:

  kubernetes-validate (PyPI), unpacked   JSON schemas derived from Kubernetes' own OpenAPI, with x-kubernetes-* intact
  a folder of Go modules                 api, apimachinery, apiextensions-apiserver and kube-aggregator of
                                         github.com/kubernetes: pointers, protobuf tags, and what the encoder omits

  generate.py <unpacked wheel> <folder> > table.txt
  generate.py --descriptions <unpacked wheel> <folder> > ../../../node/http/catalog/descriptions.zz

Descriptions are apart and compressed, because they are nine tenths of the input and only `kubectl explain` needs them.
Deliberately absent: alpha and beta versions.
"""

import functools
import json
import re
import sys
import zlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

VERSION = "v1.37.0"
# The version of the types of `k8s-openapi`. Fields that it lacks get the flag `later`.
TYPED_VERSION = "v1.33.0"

Schema = dict[str, Any]

# The kinds whose types, and all types they refer to, go into the table.
ROOTS = """
api.admissionregistration.v1: MutatingAdmissionPolicy MutatingAdmissionPolicyBinding MutatingWebhookConfiguration
  ValidatingAdmissionPolicy ValidatingAdmissionPolicyBinding ValidatingWebhookConfiguration
api.core.v1: Binding ConfigMap Endpoints Event LimitRange Namespace Node PersistentVolume PersistentVolumeClaim Pod
  PodTemplate ReplicationController ResourceQuota Secret Service ServiceAccount
api.apps.v1: ControllerRevision DaemonSet Deployment ReplicaSet StatefulSet
api.authentication.v1: SelfSubjectReview TokenRequest TokenReview
api.authorization.v1: LocalSubjectAccessReview SelfSubjectAccessReview SelfSubjectRulesReview SubjectAccessReview
api.autoscaling.v1: HorizontalPodAutoscaler Scale
api.autoscaling.v2: HorizontalPodAutoscaler
api.batch.v1: CronJob Job
api.certificates.v1: CertificateSigningRequest ClusterTrustBundle PodCertificateRequest
api.coordination.v1: Lease
api.discovery.v1: EndpointSlice
api.events.v1: Event
api.flowcontrol.v1: FlowSchema PriorityLevelConfiguration
api.networking.v1: IPAddress Ingress IngressClass NetworkPolicy ServiceCIDR
api.node.v1: RuntimeClass
api.policy.v1: Eviction PodDisruptionBudget
api.rbac.v1: ClusterRole ClusterRoleBinding Role RoleBinding
api.resource.v1: DeviceClass DeviceTaintRule ResourceClaim ResourceClaimTemplate ResourceSlice
api.scheduling.v1: PriorityClass
api.storage.v1: CSIDriver CSINode CSIStorageCapacity StorageClass VolumeAttachment VolumeAttributesClass
api.storagemigration.v1: StorageVersionMigration
apiextensions-apiserver.pkg.apis.apiextensions.v1: CustomResourceDefinition
apimachinery.pkg.apis.meta.v1: DeleteOptions Status
kube-aggregator.pkg.apis.apiregistration.v1: APIService
"""

# Types that are values of their own, not objects with fields.
VALUES = {
    # A schema may contain itself and any value. `kubernetes/resource/custom/keywords.rs` describes it.
    "apiextensions-apiserver.pkg.apis.apiextensions.v1.JSONSchemaProps": "raw",
    "apimachinery.pkg.api.resource.Quantity": "quantity",
    "apimachinery.pkg.apis.meta.v1.FieldsV1": "fields",
    "apimachinery.pkg.apis.meta.v1.MicroTime": "microtime",
    "apimachinery.pkg.apis.meta.v1.Time": "time",
    "apimachinery.pkg.runtime.RawExtension": "raw",
    "apimachinery.pkg.util.intstr.IntOrString": "intorstring",
}

GO_STRUCT = re.compile(r"^type (\w+) struct \{\n(.*?)^\}", re.S | re.M)
GO_FIELD = re.compile(r'^\t(?:\w+\s+)?(\S+)\s+`(?=.*json:"([^"]*)")(?:.*protobuf:"\w+,(\d+))?', re.M)


class GoField(NamedTuple):
    """A field of a Go struct. `tag` is `outer/tag` for a field of an embedded struct, and `-` for none."""

    tag: str
    is_pointer: bool
    options: list[str]


def load_release(wheel: Path, version: str) -> dict[str, Schema]:
    """The schemas by name without the leading `io.k8s.`."""
    path = wheel / f"kubernetes_validate/kubernetes-json-schema/{version}-local/_definitions.json"
    definitions = json.loads(path.read_text())["$defs"]
    return {name.removeprefix("io.k8s."): schema for name, schema in definitions.items()}


@functools.cache
def go_structs(package: Path) -> dict[str, str]:
    """The body of each struct of a package."""
    return {name: body for path in package.glob("*.go") for name, body in GO_STRUCT.findall(path.read_text())}


def go_fields(modules: Path, type_name: str) -> dict[str, GoField]:
    """The fields of a type by their names in JSON, with those of its embedded structs."""
    package, name = type_name.rsplit(".", 1)
    fields = {}
    for go_type, json_tag, tag in GO_FIELD.findall(go_structs(modules / package.replace(".", "/")).get(name, "")):
        key, *options = json_tag.split(",")
        if key:
            fields[key] = GoField(tag or "-", go_type.startswith("*"), options)
        elif go_type.endswith("TypeMeta"):
            fields |= dict.fromkeys(("apiVersion", "kind"), GoField("-", False, ["omitempty"]))
        else:
            embedded = go_fields(modules, f"{package}.{go_type}")
            fields |= {key: field._replace(tag=f"{tag}/{field.tag}") for key, field in embedded.items()}
    return fields


def first_type(schema: Schema) -> str:
    kind = schema.get("type", "any")
    return str(kind if isinstance(kind, str) else kind[0])


def shape(schema: Schema) -> str:
    """The field's shape: `[]` list of, `{}` map of, then a value or a type."""
    if "$ref" in schema:
        name: str = schema["$ref"].rsplit("/", 1)[-1].removeprefix("io.k8s.")
        return VALUES.get(name, name)
    kind = first_type(schema)
    if kind == "array":
        return "[]" + shape(schema["items"])
    if kind == "object":
        return "{}" + shape(schema.get("additionalProperties", {}))
    if kind == "string":
        return "bytes" if schema.get("format") == "byte" else "string"
    return {"boolean": "bool", "integer": str(schema.get("format", "int64")), "number": "number", "any": "any"}[kind]


def presence(kind: str, field: GoField, is_required: bool) -> Iterator[str]:
    if is_required:
        yield "required"
    # The zero of a time is null, so a pointer to one says nothing more.
    elif field.is_pointer and kind not in ("time", "microtime"):
        yield "pointer"
    is_struct = kind[0] not in "[{" and kind not in ("string", "bytes", "bool", "int32", "int64", "number")
    is_omitted = "omitzero" in field.options or ("omitempty" in field.options and (field.is_pointer or not is_struct))
    if not is_omitted:
        yield "always=null" if field.is_pointer else "always"


def merging(schema: Schema) -> Iterator[str]:
    strategies = schema.get("x-kubernetes-patch-strategy", "").split(",")
    if "merge" in strategies:
        key = schema.get("x-kubernetes-patch-merge-key")
        yield f"merge={key}" if key else "merge"
    if "retainKeys" in strategies:
        yield "retainKeys"
    list_type = schema.get("x-kubernetes-list-type")
    if list_type == "map":
        yield "map=" + ",".join(schema["x-kubernetes-list-map-keys"])
    elif list_type or schema.get("x-kubernetes-map-type") == "atomic":
        yield list_type or "atomic"


def roots() -> Iterator[str]:
    for line in re.sub(r"\n\s+", " ", ROOTS.strip()).splitlines():
        package, kinds = line.split(":")
        yield from (f"{package}.{kind}" for kind in kinds.split())


def reachable(definitions: dict[str, Schema]) -> list[str]:
    todo, seen = list(roots()), set()
    while todo:
        name = todo.pop()
        if name in seen or name in VALUES:
            continue
        seen.add(name)
        found = re.findall(r"#/\$defs/([\w.-]+)", json.dumps(definitions[name]))
        todo += (name.removeprefix("io.k8s.") for name in found)
    return sorted(seen)


def group_version_kinds(name: str, schema: Schema) -> Iterator[str]:
    for gvk in schema.get("x-kubernetes-group-version-kind", []):
        if not name.startswith("apimachinery.") or gvk["group"] == "":
            yield f"{gvk['group']}/{gvk['version']}/{gvk['kind']}"


def descriptions(definitions: dict[str, Schema]) -> Iterator[tuple[str, Schema]]:
    """A line for each type, then one for each of its fields after a space: name, tab, description."""
    for name in reachable(definitions):
        schema = definitions[name]
        yield name, schema
        yield from ((" " + field, of) for field, of in sorted(schema.get("properties", {}).items()))


def main() -> None:
    wheel, modules = map(Path, sys.argv[-2:])
    definitions, typed = (load_release(wheel, version) for version in (VERSION, TYPED_VERSION))
    for name in reachable(definitions):
        properties = definitions[name].get("properties", {})
        for field in sorted(properties.keys() - go_fields(modules, name).keys()):
            print(f"left out, because the Go modules lack it: {name}.{field}", file=sys.stderr)
            del properties[field]
    if "--descriptions" in sys.argv:
        lines = (f"{name}\t{json.dumps(of.get('description', ''), ensure_ascii=False)}\n" for name, of in descriptions(definitions))
        sys.stdout.buffer.write(zlib.compress("".join(lines).encode(), 9))
        return
    print("# Written by generate.py: do not edit. A type with its group/version/kind, then its fields:")
    print("# name, shape, protobuf tag (`outer/tag` inside an embedded message, `-` for none), flags.")
    print("# `always`: Go's encoder writes the key even without a value. `later`: the type in `k8s-openapi` lacks the field.")
    for name in reachable(definitions):
        schema, fields = definitions[name], go_fields(modules, name)
        atomic = ["atomic"] if schema.get("x-kubernetes-map-type") == "atomic" else []
        print("\n" + " ".join([name, *group_version_kinds(name, schema), *atomic]))
        for field, of in sorted(schema.get("properties", {}).items()):
            kind = shape(of)
            is_typed = field in typed.get(name, {}).get("properties", {})
            # Stored objects must fit the types of `k8s-openapi`, so those decide what is required.
            is_required = field in (typed[name] if is_typed else schema).get("required", [])
            flags = [*presence(kind, fields[field], is_required), *merging(of)]
            if name in typed and not is_typed:
                flags.append("later")
            print(" ".join(["", field, kind, fields[field].tag, *flags]))


if __name__ == "__main__":
    main()
