//! Validates the file modes and `hostPath` fields of a pod's volumes. Also validates the user and group IDs in the
//! pod's security contexts. The sources and names of volumes are checked in `pod.rs`.

use serde_json::Value;

use super::Causes;
use super::container::check_path_length;
use super::fields::{check_one_of, field_path, fields_with_paths, items_with_paths};

/// The maximum file mode. The limit catches a common mistake: writing the decimal number 600 instead of the octal 0600.
const MODE_MAX: i64 = 0o777;
/// The highest user or group ID, as in Kubernetes.
const ID_MAX: i64 = i32::MAX as i64;
/// The allowed values of `hostPath.type`, including "".
pub(super) const HOST_PATH_TYPES: [&str; 8] = [
    "",
    "DirectoryOrCreate",
    "Directory",
    "FileOrCreate",
    "File",
    "Socket",
    "CharDevice",
    "BlockDevice",
];

/// Validates the file modes, host paths and IDs in the `PodSpec` at `path`.
pub(super) fn check(spec: &Value, path: &str, causes: &mut Causes) {
    check_user_and_group_ids(spec, path, causes);
    for list in ["containers", "initContainers"] {
        for (path, container) in items_with_paths(spec, path, list) {
            check_user_and_group_ids(container, &path, causes);
        }
    }
    for (path, volume) in items_with_paths(spec, path, "volumes") {
        let kinds = ["configMap", "secret", "downwardAPI", "projected"];
        for (path, source) in fields_with_paths(volume, &path, &kinds) {
            check_mode(source, &path, "defaultMode", causes);
            check_item_modes(source, &path, causes);
            for (path, projection) in items_with_paths(source, &path, "sources") {
                let kinds = ["configMap", "secret", "downwardAPI"];
                for (path, source) in fields_with_paths(projection, &path, &kinds) {
                    check_item_modes(source, &path, causes);
                }
            }
        }
        for (path, source) in fields_with_paths(volume, &path, &["hostPath"]) {
            check_one_of(source, &path, "type", &HOST_PATH_TYPES, causes);
            check_path_length(source, &path, "path", causes);
        }
    }
}

fn check_item_modes(source: &Value, path: &str, causes: &mut Causes) {
    for (path, item) in items_with_paths(source, path, "items") {
        check_mode(item, &path, "mode", causes);
    }
}

fn check_mode(object: &Value, path: &str, field: &str, causes: &mut Causes) {
    let value = &object[field];
    let is_valid = |mode| (0..=MODE_MAX).contains(&mode);
    if value.as_i64().is_some_and(|mode| !is_valid(mode)) {
        let detail = "must be a number between 0 and 0777 (octal), both inclusive";
        causes.invalid(format!("{path}.{field}"), value, detail);
    }
}

fn check_user_and_group_ids(owner: &Value, path: &str, causes: &mut Causes) {
    let context = &owner["securityContext"];
    let path = &field_path(path, "securityContext");
    let supplemental_groups = items_with_paths(context, path, "supplementalGroups");
    let id_fields = ["runAsUser", "runAsGroup", "fsGroup"];
    let single_ids = fields_with_paths(context, path, &id_fields);
    for (path, value) in single_ids.into_iter().chain(supplemental_groups) {
        if value.as_i64().is_some_and(|id| !(0..=ID_MAX).contains(&id)) {
            let detail = format!("must be between 0 and {ID_MAX}, inclusive");
            causes.invalid(path, value, &detail);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn errors_of(spec: &Value) -> String {
        let mut causes = Causes::default();
        check(spec, "spec", &mut causes);
        causes.to_string()
    }

    #[test]
    fn a_file_mode_must_be_between_0_and_octal_777() {
        let items = json!([{"key": "k", "path": "p", "mode": 0o1000}]);
        let detail = "must be a number between 0 and 0777 (octal), both inclusive";
        for (source, error_start) in [
            (
                json!({"secret": {"defaultMode": 600}}),
                "secret.defaultMode: Invalid value: 600",
            ),
            (
                json!({"configMap": {"defaultMode": -1}}),
                "configMap.defaultMode: Invalid value: -1",
            ),
            (
                json!({"downwardAPI": {"items": items}}),
                "downwardAPI.items[0].mode: Invalid value: 512",
            ),
            (
                json!({"projected": {"sources": [{"secret": {"items": items}}]}}),
                "projected.sources[0].secret.items[0].mode: Invalid value: 512",
            ),
        ] {
            let errors = errors_of(&json!({"volumes": [source]}));
            assert_eq!(errors, format!("spec.volumes[0].{error_start}: {detail}"));
        }
        assert_eq!(
            errors_of(&json!({"volumes": [{"secret": {"defaultMode": 0o777}}]})),
            ""
        );
    }

    #[test]
    fn host_paths_and_ids_are_validated() {
        let volumes = json!([{"hostPath": {"path": "/a".repeat(1 << 19)}}]);
        assert_eq!(
            errors_of(&json!({"volumes": volumes})),
            "spec.volumes[0].hostPath.path: Too long: may not be more than 4095 bytes"
        );
        let volumes = json!([{"hostPath": {"path": "/", "type": "Folder"}}]);
        assert!(
            errors_of(&json!({"volumes": volumes}))
                .starts_with("spec.volumes[0].hostPath.type: Unsupported value")
        );
        assert_eq!(
            errors_of(&json!({"volumes": [{"hostPath": {"path": "/", "type": ""}}]})),
            ""
        );
        assert_eq!(
            errors_of(
                &json!({"securityContext": {"fsGroup": -1, "runAsUser": 0, "supplementalGroups": [1]}})
            ),
            "spec.securityContext.fsGroup: Invalid value: -1: must be between 0 and 2147483647, inclusive"
        );
        let huge_id =
            json!({"containers": [{"securityContext": {"runAsUser": 4_294_967_295_u32}}]});
        assert!(
            errors_of(&huge_id)
                .starts_with("spec.containers[0].securityContext.runAsUser: Invalid value")
        );
    }
}
