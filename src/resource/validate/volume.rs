//! Validates file modes, host path types, and user and group ids in a pod's spec. The sources and names of volumes are
//! checked in `pod.rs`.

use serde_json::Value;

use super::Causes;
use super::container::check_path_length;
use super::fields::{each, one_of};

/// The maximum file mode. It catches the decimal number 600, where the author meant the octal 0600.
const MODE_MAX: i64 = 0o777;
/// Highest user or group id, as in Kubernetes.
const ID_MAX: i64 = i32::MAX as i64;
/// Types of a `hostPath`. The empty type is valid too.
const HOST_PATH_TYPES: [&str; 8] = [
    "",
    "DirectoryOrCreate",
    "Directory",
    "FileOrCreate",
    "File",
    "Socket",
    "CharDevice",
    "BlockDevice",
];

/// The `PodSpec` at `path`.
pub(super) fn check(spec: &Value, path: &str, causes: &mut Causes) {
    ids(
        &spec["securityContext"],
        &format!("{path}.securityContext"),
        causes,
    );
    for list in ["containers", "initContainers"] {
        for (path, container) in each(spec, path, list) {
            let path = format!("{path}.securityContext");
            ids(&container["securityContext"], &path, causes);
        }
    }
    for (path, volume) in each(spec, path, "volumes") {
        for kind in ["configMap", "secret", "downwardAPI", "projected"] {
            let (source, path) = (&volume[kind], format!("{path}.{kind}"));
            mode(source, &path, "defaultMode", causes);
            item_modes(source, &path, causes);
            for (path, projection) in each(source, &path, "sources") {
                for kind in ["configMap", "secret", "downwardAPI"] {
                    item_modes(&projection[kind], &format!("{path}.{kind}"), causes);
                }
            }
        }
        let path = format!("{path}.hostPath");
        one_of(&volume["hostPath"], &path, "type", &HOST_PATH_TYPES, causes);
        check_path_length(&volume["hostPath"], &path, "path", causes);
    }
}

fn item_modes(source: &Value, path: &str, causes: &mut Causes) {
    for (path, item) in each(source, path, "items") {
        mode(item, &path, "mode", causes);
    }
}

fn mode(object: &Value, path: &str, field: &str, causes: &mut Causes) {
    let value = &object[field];
    let fits = |mode| (0..=MODE_MAX).contains(&mode);
    if value.as_i64().is_some_and(|mode| !fits(mode)) {
        let detail = "must be a number between 0 and 0777 (octal), both inclusive";
        causes.invalid(format!("{path}.{field}"), value, detail);
    }
}

fn ids(context: &Value, path: &str, causes: &mut Causes) {
    let groups = each(context, path, "supplementalGroups");
    let fields = ["runAsUser", "runAsGroup", "fsGroup"];
    let named = fields.map(|field| (format!("{path}.{field}"), &context[field]));
    for (path, value) in named.into_iter().chain(groups) {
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

    fn causes(spec: &Value) -> String {
        let mut causes = Causes::default();
        check(spec, "spec", &mut causes);
        causes.to_string()
    }

    #[test]
    fn modes_are_octal_numbers() {
        let item = json!([{"key": "k", "path": "p", "mode": 0o1000}]);
        let refusal = "must be a number between 0 and 0777 (octal), both inclusive";
        for (source, field) in [
            (
                json!({"secret": {"defaultMode": 600}}),
                "secret.defaultMode: Invalid value: 600",
            ),
            (
                json!({"configMap": {"defaultMode": -1}}),
                "configMap.defaultMode: Invalid value: -1",
            ),
            (
                json!({"downwardAPI": {"items": item}}),
                "downwardAPI.items[0].mode: Invalid value: 512",
            ),
            (
                json!({"projected": {"sources": [{"secret": {"items": item}}]}}),
                "projected.sources[0].secret.items[0].mode: Invalid value: 512",
            ),
        ] {
            let found = causes(&json!({"volumes": [source]}));
            assert_eq!(found, format!("spec.volumes[0].{field}: {refusal}"));
        }
        assert_eq!(
            causes(&json!({"volumes": [{"secret": {"defaultMode": 0o777}}]})),
            ""
        );
    }

    #[test]
    fn types_and_numbers() {
        let volumes = json!([{"hostPath": {"path": "/a".repeat(1 << 19)}}]);
        assert_eq!(
            causes(&json!({"volumes": volumes})),
            "spec.volumes[0].hostPath.path: Too long: may not be more than 4095 bytes"
        );
        let volumes = json!([{"hostPath": {"path": "/", "type": "Folder"}}]);
        assert!(
            causes(&json!({"volumes": volumes}))
                .starts_with("spec.volumes[0].hostPath.type: Unsupported value")
        );
        assert_eq!(
            causes(&json!({"volumes": [{"hostPath": {"path": "/", "type": ""}}]})),
            ""
        );
        assert_eq!(
            causes(
                &json!({"securityContext": {"fsGroup": -1, "runAsUser": 0, "supplementalGroups": [1]}})
            ),
            "spec.securityContext.fsGroup: Invalid value: -1: must be between 0 and 2147483647, inclusive"
        );
        let own = json!({"containers": [{"securityContext": {"runAsUser": 4_294_967_295_u32}}]});
        assert!(
            causes(&own).starts_with("spec.containers[0].securityContext.runAsUser: Invalid value")
        );
    }
}
