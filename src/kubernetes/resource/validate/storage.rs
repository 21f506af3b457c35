//! Validates PersistentVolumes, PersistentVolumeClaims ("claims" below), StorageClasses and VolumeAttachments.

use serde_json::{Value, json};

use super::fields::{check_one_of, items_with_paths};
use super::pod_counts::{AFFINITY_VALUES_MAX, check_value_count};
use super::{Causes, check_count, check_name};
use crate::cache::storage::{
    FOLLOW_PODS, LOCAL_PATH, NODE_LOST_POLICY, RECREATE_EMPTY, SIZE_ENFORCED, SIZE_POLICY, WAIT,
};
use crate::request::names::qualified_name_error;
use crate::schema::json::{items, non_empty_str, remove};
use crate::schema::quantity::Quantity;

const ACCESS_MODES: [&str; 4] = [
    "ReadOnlyMany",
    "ReadWriteMany",
    "ReadWriteOnce",
    "ReadWriteOncePod",
];
/// The maximum length of `accessModes`. The list needs a limit because a mode may be repeated, and each mode of a claim
/// is compared with each mode of every available volume.
const ACCESS_MODES_MAX: usize = 16;
const VOLUME_MODES: [&str; 2] = ["Block", "Filesystem"];
/// The allowed values of [`FOLLOW_PODS`], a setting that lets a volume move to another machine together with its pods.
const FOLLOW_PODS_VALUES: [&str; 2] = ["false", "true"];
const SHRINK_ERROR: &str = "field can not be less than status.capacity";
/// The fields of a PersistentVolume's spec that are not a volume source.
const NON_SOURCE_FIELDS: [&str; 9] = [
    "accessModes",
    "capacity",
    "claimRef",
    "mountOptions",
    "nodeAffinity",
    "persistentVolumeReclaimPolicy",
    "storageClassName",
    "volumeAttributesClassName",
    "volumeMode",
];

/// The maximum size of a PersistentVolume's source (such as `csi` or `nfs`), in bytes of JSON. The same limit applies
/// to `mountOptions`. The limit is needed because a node decodes both fields for each mount. The source of a typical
/// CSI volume has less than 2 KB.
const MOUNT_FIELD_BYTES_MAX: usize = 16 << 10;

/// Validates a `v1 PersistentVolume`.
pub(crate) fn volume(object: &Value, causes: &mut Causes) {
    let spec = &object["spec"];
    check_access_modes(spec, "spec", causes);
    check_mount_fields(spec, causes);
    let affinity = &spec["nodeAffinity"];
    check_value_count(AFFINITY_VALUES_MAX, affinity, "spec.nodeAffinity", causes);
    if spec["capacity"]["storage"].is_null() {
        causes.required("spec.capacity", "");
    } else {
        check_storage_size(&spec["capacity"], "spec.capacity", causes);
    }
    check_one_of(spec, "spec", "volumeMode", &VOLUME_MODES, causes);
    let policies = ["Delete", "Recycle", "Retain"];
    check_one_of(
        spec,
        "spec",
        "persistentVolumeReclaimPolicy",
        &policies,
        causes,
    );
    let sources: Vec<&str> = source_kinds(spec).collect();
    match sources.as_slice() {
        [] => causes.required("spec", "must specify a volume type"),
        [_] => {}
        [_, rest @ ..] => {
            for kind in rest {
                let detail = "may not specify more than 1 volume type";
                causes.forbidden(format!("spec.{kind}"), detail);
            }
        }
    }
    for kind in ["hostPath", "local"] {
        let source = &spec[kind];
        if source.is_null() {
            continue;
        }
        let field = format!("spec.{kind}.path");
        match non_empty_str(&source["path"]) {
            None => causes.required(field, ""),
            Some(path) if path.split('/').any(|part| part == "..") => {
                causes.invalid(field, &source["path"], "must not contain '..'");
            }
            Some(_) => {}
        }
    }
    if !spec["local"].is_null() && spec["nodeAffinity"]["required"].is_null() {
        causes.required("spec.nodeAffinity", "Local volume requires node affinity");
    }
    for (kind, fields) in [
        ("nfs", ["server", "path"]),
        ("csi", ["driver", "volumeHandle"]),
    ] {
        let source = &spec[kind];
        for field in fields {
            if !source.is_null() && non_empty_str(&source[field]).is_none() {
                causes.required(format!("spec.{kind}.{field}"), "");
            }
        }
    }
}

/// Validates a change of a PersistentVolume. Its source is immutable.
pub(crate) fn volume_update(new: &Value, current: &Value, causes: &mut Causes) {
    let (new, current) = (&new["spec"], &current["spec"]);
    if source_kinds(new)
        .chain(source_kinds(current))
        .any(|kind| new[kind] != current[kind])
    {
        let detail = "spec.persistentvolumesource is immutable after creation";
        causes.forbidden("spec.persistentvolumesource", detail);
    }
    if new["volumeMode"] != current["volumeMode"] {
        causes.invalid("spec.volumeMode", &new["volumeMode"], "field is immutable");
    }
    if !current["nodeAffinity"].is_null() && new["nodeAffinity"] != current["nodeAffinity"] {
        let detail = "field is immutable";
        causes.invalid("spec.nodeAffinity", &new["nodeAffinity"], detail);
    }
}

/// Checks the size of the fields that nodes read to mount a volume.
fn check_mount_fields(spec: &Value, causes: &mut Causes) {
    for field in ["csi", "hostPath", "local", "mountOptions", "nfs"] {
        if spec[field].to_string().len() > MOUNT_FIELD_BYTES_MAX {
            causes.too_long(format!("spec.{field}"), MOUNT_FIELD_BYTES_MAX);
        }
    }
}

/// The names of the volume sources that are set in a PersistentVolume's spec, such as `nfs`.
fn source_kinds(spec: &Value) -> impl Iterator<Item = &str> {
    let fields = spec.as_object().into_iter().flatten();
    let present_fields = fields.filter(|(_, value)| !value.is_null());
    let present_fields = present_fields.map(|(name, _)| name.as_str());
    present_fields.filter(|name| !NON_SOURCE_FIELDS.contains(name))
}

/// Validates a `v1 PersistentVolumeClaim`.
pub(crate) fn claim(object: &Value, causes: &mut Causes) {
    check_pvc_spec(&object["spec"], "spec", causes);
    let follow_value = &object["metadata"]["annotations"][FOLLOW_PODS];
    if !follow_value.is_null()
        && !FOLLOW_PODS_VALUES
            .iter()
            .any(|allowed| follow_value == allowed)
    {
        let path = format!("metadata.annotations[{FOLLOW_PODS}]");
        causes.own(|causes| causes.not_supported(path, follow_value, &FOLLOW_PODS_VALUES));
    }
}

/// Validates the `PersistentVolumeClaimSpec` at `path`. The spec belongs to a claim or to a claim template.
pub(crate) fn check_pvc_spec(spec: &Value, path: &str, causes: &mut Causes) {
    check_access_modes(spec, path, causes);
    check_one_of(spec, path, "volumeMode", &VOLUME_MODES, causes);
    let requests = &spec["resources"]["requests"];
    if requests["storage"].is_null() {
        causes.required(format!("{path}.resources[storage]"), "");
    } else {
        check_storage_size(requests, &format!("{path}.resources"), causes);
    }
}

/// The size that a claim asks for.
pub(crate) fn requested_size(claim: &Value) -> Option<Quantity> {
    size_in(&claim["spec"]["resources"]["requests"])
}

fn size_in(amounts: &Value) -> Option<Quantity> {
    Quantity::parse(amounts["storage"].as_str()?).ok()
}

/// Validates a change of a PersistentVolumeClaim. A bound claim may ask for any size above its capacity, so that a
/// request which is too large can be corrected. `volumeName` and `storageClassName` may be set once, because
/// controllers fill them in later. All other fields of the spec are immutable.
pub(crate) fn claim_update(new: &Value, current: &Value, causes: &mut Causes) {
    let is_bound = current["status"]["phase"] == "Bound";
    let (new_size, old_size) = (requested_size(new), requested_size(current));
    let capacity = size_in(&current["status"]["capacity"]);
    let (new, current) = (&new["spec"], &current["spec"]);
    let mut new_immutable_fields = new.clone();
    if new_size.is_some() && new_size == old_size {
        // The unit may differ.
        new_immutable_fields["resources"]["requests"]["storage"] =
            current["resources"]["requests"]["storage"].clone();
    }
    for field in ["volumeName", "storageClassName"] {
        // Only an unset field may be filled in. An explicit "" counts as set.
        if non_empty_str(&current[field]).is_none() && current[field] != "" {
            remove(&mut new_immutable_fields, field);
        }
    }
    let mut old_immutable_fields = current.clone();
    if is_bound {
        for spec in [&mut new_immutable_fields, &mut old_immutable_fields] {
            remove(spec, "resources");
            remove(spec, "volumeAttributesClassName");
        }
    }
    if new_immutable_fields != old_immutable_fields {
        let detail = "spec is immutable after creation except resources.requests and volumeAttributesClassName for \
                      bound claims";
        return causes.forbidden("spec", detail);
    }
    if new_size < old_size && new_size <= capacity {
        causes.forbidden("spec.resources.requests.storage", SHRINK_ERROR);
    }
}

/// Validates a `storage.k8s.io/v1 StorageClass`.
pub(crate) fn class(object: &Value, causes: &mut Causes) {
    match non_empty_str(&object["provisioner"]).map(str::to_lowercase) {
        None => causes.required("provisioner", ""),
        Some(name) => check_name(causes, "provisioner", &name, qualified_name_error),
    }
    // Only the parameters of Kagero's built-in provisioner can be checked.
    if object["provisioner"] == LOCAL_PATH {
        for (name, value) in object["parameters"].as_object().into_iter().flatten() {
            let allowed: &[&str] = match name.as_str() {
                NODE_LOST_POLICY => &[WAIT, RECREATE_EMPTY],
                FOLLOW_PODS => &FOLLOW_PODS_VALUES,
                SIZE_POLICY => &[SIZE_ENFORCED],
                _ => {
                    causes.not_supported(
                        "parameters",
                        &json!(name),
                        &[FOLLOW_PODS, NODE_LOST_POLICY, SIZE_POLICY],
                    );
                    continue;
                }
            };
            if !allowed.iter().any(|choice| value == choice) {
                causes.not_supported(format!("parameters[{name}]"), value, allowed);
            }
        }
        if object["parameters"][SIZE_POLICY] == SIZE_ENFORCED
            && object["allowVolumeExpansion"] == true
        {
            let detail = "a volume whose size is enforced cannot grow";
            causes.forbidden("allowVolumeExpansion", detail);
        }
    }
    let modes = ["Immediate", "WaitForFirstConsumer"];
    for (field, allowed) in [
        ("reclaimPolicy", ["Delete", "Retain"]),
        ("volumeBindingMode", modes),
    ] {
        let value = &object[field];
        if !allowed.iter().any(|choice| value == choice) {
            causes.not_supported(field, value, &allowed);
        }
    }
}

/// Validates a change of a StorageClass. The settings with which its volumes were created are immutable.
pub(crate) fn class_update(new: &Value, current: &Value, causes: &mut Causes) {
    for field in [
        "parameters",
        "provisioner",
        "reclaimPolicy",
        "volumeBindingMode",
    ] {
        if new[field] != current[field] {
            causes.forbidden(field, &format!("updates to {field} are forbidden."));
        }
    }
}

/// Validates a `storage.k8s.io/v1 VolumeAttachment`.
pub(crate) fn attachment(object: &Value, causes: &mut Causes) {
    let spec = &object["spec"];
    for field in ["attacher", "nodeName"] {
        if non_empty_str(&spec[field]).is_none() {
            causes.required(format!("spec.{field}"), "");
        }
    }
    let source = &spec["source"];
    if source["persistentVolumeName"].is_null() && source["inlineVolumeSpec"].is_null() {
        causes.required(
            "spec.source",
            "must specify exactly one of inlineVolumeSpec and persistentVolumeName",
        );
    }
}

fn check_access_modes(spec: &Value, path: &str, causes: &mut Causes) {
    let modes = items(&spec["accessModes"]);
    if modes.is_empty() {
        causes.required(
            format!("{path}.accessModes"),
            "at least 1 access mode is required",
        );
    }
    check_count(
        ACCESS_MODES_MAX,
        modes.len(),
        format_args!("{path}.accessModes"),
        causes,
    );
    for (path, mode) in items_with_paths(spec, path, "accessModes") {
        if !ACCESS_MODES.iter().any(|allowed| mode == allowed) {
            causes.not_supported(path, mode, &ACCESS_MODES);
        }
    }
    if modes.len() > 1 && modes.iter().any(|mode| mode == "ReadWriteOncePod") {
        let detail = "may not use ReadWriteOncePod with other access modes";
        causes.forbidden(format!("{path}.accessModes"), detail);
    }
}

fn check_storage_size(amounts: &Value, path: &str, causes: &mut Causes) {
    let text = &amounts["storage"];
    if size_in(amounts).is_none_or(|quantity| quantity.is_negative() || quantity.value() == 0) {
        causes.invalid(
            format!("{path}[storage]"),
            text,
            "must be greater than zero",
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn errors_from(check: impl FnOnce(&mut Causes)) -> String {
        let mut causes = Causes::default();
        check(&mut causes);
        causes.to_string()
    }

    fn claim_with(overrides: &Value) -> Value {
        let mut spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
        json_patch::merge(&mut spec, overrides);
        json!({"spec": spec})
    }

    #[test]
    fn a_claim_needs_access_modes_and_a_size() {
        for (overrides, expected) in [
            (json!({}), ""),
            (
                json!({"accessModes": []}),
                "spec.accessModes: Required value: at least 1 access mode is required",
            ),
            (
                json!({"accessModes": vec!["ReadWriteOnce"; ACCESS_MODES_MAX + 1]}),
                "spec.accessModes: Invalid value: 17: must have at most 16 items",
            ),
            (
                json!({"accessModes": ["RWO"]}),
                "spec.accessModes[0]: Unsupported value: \"RWO\"",
            ),
            (
                json!({"accessModes": ["ReadWriteOnce", "ReadWriteOncePod"]}),
                "spec.accessModes: Forbidden",
            ),
            (
                json!({"resources": null}),
                "spec.resources[storage]: Required value",
            ),
            (
                json!({"resources": {"requests": {"storage": "0"}}}),
                "spec.resources[storage]: Invalid value: \"0\"",
            ),
        ] {
            let errors = errors_from(|causes| claim(&claim_with(&overrides), causes));
            assert!(
                errors.starts_with(expected) && errors.is_empty() == expected.is_empty(),
                "{errors}"
            );
        }
    }

    #[test]
    fn a_bound_claim_may_grow_but_not_change_otherwise() {
        let mut bound_claim = claim_with(&json!({"volumeName": "v", "storageClassName": "c"}));
        bound_claim["status"] = json!({"phase": "Bound", "capacity": {"storage": "1Gi"}});
        let with_size = |size: &str| json!({"volumeName": "v", "storageClassName": "c", "resources": {"requests": {"storage": size}}});
        let update_errors =
            |new: &Value, current: &Value| errors_from(|causes| claim_update(new, current, causes));
        assert_eq!(
            update_errors(&claim_with(&with_size("2Gi")), &bound_claim),
            ""
        );
        assert!(update_errors(&claim_with(&with_size("1Mi")), &bound_claim).contains(SHRINK_ERROR));
        assert!(
            update_errors(
                &claim_with(&json!({"volumeName": "w", "storageClassName": "c"})),
                &bound_claim
            )
            .contains("immutable")
        );
        assert_eq!(
            update_errors(&bound_claim, &claim_with(&json!({}))),
            "",
            "a controller may fill in unset fields"
        );
        assert!(
            update_errors(&claim_with(&with_size("2Gi")), &claim_with(&json!({})))
                .contains("immutable"),
            "an unbound claim cannot grow"
        );
        let claim_without_class = claim_with(&json!({"storageClassName": ""}));
        assert!(
            update_errors(
                &claim_with(&json!({"storageClassName": "c"})),
                &claim_without_class
            )
            .contains("immutable"),
            "an explicitly empty class cannot change"
        );
    }

    #[test]
    fn the_parameters_of_a_local_path_class_are_validated() {
        let class_errors = |parameters: Value| {
            let mut object = json!({"provisioner": LOCAL_PATH, "parameters": parameters, "allowVolumeExpansion": true});
            crate::defaults::storage::class(&mut object);
            errors_from(|causes| super::class(&object, causes))
        };
        assert_eq!(class_errors(json!({NODE_LOST_POLICY: RECREATE_EMPTY})), "");
        assert!(
            class_errors(json!({NODE_LOST_POLICY: "unknown"}))
                .contains("supported values: \"wait\", \"recreate-empty\"")
        );
        assert_eq!(
            class_errors(json!({SIZE_POLICY: SIZE_ENFORCED})),
            "allowVolumeExpansion: Forbidden: a volume whose size is enforced cannot grow"
        );
        assert!(
            class_errors(json!({SIZE_POLICY: "10Gi"})).contains("supported values: \"enforced\"")
        );
        assert!(
            class_errors(json!({"pathPattern": "x"}))
                .starts_with("parameters: Unsupported value: \"pathPattern\"")
        );
    }

    #[test]
    fn a_volume_has_one_source() {
        let volume = |overrides: Value| {
            let mut spec =
                json!({"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}});
            json_patch::merge(&mut spec, &overrides);
            json!({"spec": spec})
        };
        let host_volume = volume(json!({"hostPath": {"path": "/a"}}));
        for (object, expected) in [
            (host_volume.clone(), ""),
            (
                volume(json!({})),
                "spec: Required value: must specify a volume type",
            ),
            (
                volume(json!({"hostPath": {"path": "/a/../b"}})),
                "spec.hostPath.path: Invalid value",
            ),
            (
                volume(json!({"local": {"path": "/a"}})),
                "spec.nodeAffinity: Required value: Local volume",
            ),
            (
                volume(json!({"nfs": {"server": "s"}})),
                "spec.nfs.path: Required value",
            ),
        ] {
            let errors = errors_from(|causes| super::volume(&object, causes));
            assert!(
                errors.starts_with(expected) && errors.is_empty() == expected.is_empty(),
                "{errors}"
            );
        }
        let moved_volume = volume(json!({"hostPath": {"path": "/b"}}));
        assert!(
            errors_from(|causes| volume_update(&moved_volume, &host_volume, causes))
                .contains("immutable after creation")
        );
        assert_eq!(
            errors_from(|causes| volume_update(&host_volume, &host_volume, causes)),
            ""
        );
    }

    #[test]
    fn the_source_of_a_volume_has_a_size_limit() {
        let path = "/".repeat(MOUNT_FIELD_BYTES_MAX);
        let object = claim_with(&json!({"capacity": {"storage": "1"}, "hostPath": {"path": path}}));
        let errors = errors_from(|causes| volume(&object, causes));
        assert!(errors.contains("spec.hostPath: Too long"), "{errors}");
    }

    #[test]
    fn the_node_affinity_of_a_volume_has_a_limit() {
        let errors = |value_count: usize| {
            let affinity = json!({"required": {"nodeSelectorTerms": vec![json!({}); value_count]}});
            let object = json!({"spec": {"nodeAffinity": affinity}});
            errors_from(|causes| super::volume(&object, causes))
        };
        // The two objects and the list count as three more values.
        assert!(!errors(AFFINITY_VALUES_MAX - 3).contains("spec.nodeAffinity"));
        assert!(errors(AFFINITY_VALUES_MAX - 2).contains("spec.nodeAffinity: Invalid value: 1001"));
    }
}
