//! Limits on the number of containers, volumes and ports in one pod.
//!
//! Kubernetes has no such limits. In Kagero, a node also runs the control plane, and one huge pod must not slow the
//! control plane down. `kubernetes/agent/bounds.rs` limits the size of a pod's strings on the node.

use std::collections::BTreeSet;
use std::fmt::Arguments;

use serde_json::{Value, json};

use super::fields::{field_path, items_with_paths};
use super::{Causes, check_count};

/// The maximum length of each of a pod's container lists. Each container needs at least two processes: its main process
/// and a helper process of the container engine.
const CONTAINERS_MAX: usize = 256;
/// The maximum number of volumes of a pod. The list of volumes is searched for each mount. Also, a decoded volume needs
/// a hundred times as much memory as its JSON text.
const VOLUMES_MAX: usize = 256;
/// The maximum number of mounts of a container. Each mount uses kernel memory, and the container engine creates the
/// mounts one by one.
const MOUNTS_MAX: usize = 256;
/// The maximum number of host ports of a pod. The container engine runs up to two processes for each host port.
const HOST_PORTS_MAX: usize = 256;
/// The maximum number of `serviceAccountToken` sources in a pod's volumes. The limit is needed because the node signs
/// all tokens of a pod without a pause. Real-world manifests have only a few such sources.
const TOKENS_MAX: usize = 64;
/// The maximum number of `image` volumes of a pod. The node pulls and remembers each image for each container that
/// mounts it.
const IMAGE_VOLUMES_MAX: usize = 32;
/// The longest `reference` of an `image` volume, in bytes. The node copies it for each container that mounts the volume.
/// A valid name has at most 255 bytes of repository, 128 bytes of tag, and a digest.
const IMAGE_REFERENCE_BYTES_MAX: usize = 600;

/// The maximum number of different resource names (such as `nvidia.com/gpu`) in all containers of a pod. When a pod
/// does not fit on a node, the scheduler records one message for each resource that the node lacks.
const RESOURCE_NAMES_MAX: usize = 64;

/// The maximum number of tolerations of a pod, and of taints of a node. The scheduler compares each toleration with
/// each taint of every node.
pub(crate) const TOLERATIONS_MAX: usize = 64;

/// The maximum number of JSON values in the affinity of a pod or a PersistentVolume (see [`count_json_values`]). The
/// scheduler compares each value with each node.
pub(super) const AFFINITY_VALUES_MAX: usize = 1_000;

/// The maximum number of JSON values in a whole `PodSpec`. The pod's node and the Raft leader keep the decoded spec in
/// memory, which takes up to a few hundred bytes per value. The largest specs in real-world manifests have a few
/// hundred values.
const SPEC_VALUES_MAX: usize = 10_000;

/// Adds an error for each list in the `PodSpec` at `path` that is too long.
pub(super) fn check(spec: &Value, path: &str, causes: &mut Causes) {
    check_pod_resources(spec, path, causes);
    let (mut host_port_count, mut resource_names) = (0, BTreeSet::new());
    for list in ["containers", "initContainers", "ephemeralContainers"] {
        check_list_length(
            CONTAINERS_MAX,
            &spec[list],
            format_args!("{path}.{list}"),
            causes,
        );
        for (path, container) in items_with_paths(spec, path, list) {
            let mounts = &container["volumeMounts"];
            check_list_length(
                MOUNTS_MAX,
                mounts,
                format_args!("{path}.volumeMounts"),
                causes,
            );
            for (field, amounts) in container["resources"].as_object().into_iter().flatten() {
                let previous_count = resource_names.len();
                resource_names.extend(
                    amounts
                        .as_object()
                        .into_iter()
                        .flatten()
                        .map(|(name, _)| name),
                );
                if previous_count <= RESOURCE_NAMES_MAX && resource_names.len() > RESOURCE_NAMES_MAX
                {
                    let detail = format!(
                        "the containers of a pod may name at most {RESOURCE_NAMES_MAX} resources"
                    );
                    let path = format!("{path}.resources.{field}");
                    causes.invalid(path, &json!(resource_names.len()), &detail);
                }
            }
            for (path, port) in items_with_paths(container, &path, "ports") {
                host_port_count +=
                    usize::from(port["hostPort"].as_i64().is_some_and(|port| port != 0));
                if host_port_count == HOST_PORTS_MAX + 1 {
                    let detail = format!("a pod may use at most {HOST_PORTS_MAX} host ports");
                    causes.invalid(format!("{path}.hostPort"), &port["hostPort"], &detail);
                }
            }
        }
    }
    check_token_count(spec, path, causes);
    check_image_volumes(spec, path, causes);
    for (max, list) in [(VOLUMES_MAX, "volumes"), (TOLERATIONS_MAX, "tolerations")] {
        check_list_length(max, &spec[list], format_args!("{path}.{list}"), causes);
    }
    let affinity_path = field_path(path, "affinity");
    check_value_count(
        AFFINITY_VALUES_MAX,
        &spec["affinity"],
        &affinity_path,
        causes,
    );
    check_value_count(SPEC_VALUES_MAX, spec, path, causes);
}

/// Adds an error if `part` has more than `values_max` JSON values.
pub(super) fn check_value_count(values_max: usize, part: &Value, path: &str, causes: &mut Causes) {
    let value_count = count_json_values(part);
    if value_count > values_max {
        let detail = format!("must have at most {values_max} values in all");
        causes.invalid(path.to_owned(), &json!(value_count), &detail);
    }
}

fn check_token_count(spec: &Value, path: &str, causes: &mut Causes) {
    let volumes = spec["volumes"].as_array().into_iter().flatten();
    let sources = volumes.filter_map(|volume| volume["projected"]["sources"].as_array());
    let tokens = sources
        .flatten()
        .filter(|source| !source["serviceAccountToken"].is_null());
    let path = format_args!("{path}.volumes[*].projected.sources[*].serviceAccountToken");
    check_count(TOKENS_MAX, tokens.count(), path, causes);
}

fn check_image_volumes(spec: &Value, path: &str, causes: &mut Causes) {
    let mut count = 0;
    for (path, volume) in items_with_paths(spec, path, "volumes") {
        let Some(reference) = volume["image"]["reference"].as_str() else {
            continue;
        };
        count += 1;
        if reference.len() > IMAGE_REFERENCE_BYTES_MAX {
            let detail = format!("must have at most {IMAGE_REFERENCE_BYTES_MAX} bytes");
            let path = format!("{path}.image.reference");
            causes.invalid(path, &json!(reference.len()), &detail);
        }
    }
    let path = format_args!("{path}.volumes[*].image");
    check_count(IMAGE_VOLUMES_MAX, count, path, causes);
}

fn check_list_length(items_max: usize, list: &Value, path: Arguments<'_>, causes: &mut Causes) {
    check_count(items_max, list.as_array().map_or(0, Vec::len), path, causes);
}

/// The number of strings, numbers, lists and objects in `value`. `value` itself counts too.
fn count_json_values(value: &Value) -> usize {
    let nested_count: usize = match value {
        Value::Array(items) => items.iter().map(count_json_values).sum(),
        Value::Object(members) => members.values().map(count_json_values).sum(),
        _ => 0,
    };
    1 + nested_count
}

/// Checks the number of resources that the pod needs as a whole.
fn check_pod_resources(spec: &Value, path: &str, causes: &mut Causes) {
    for (field, amounts) in [
        ("overhead", &spec["overhead"]),
        ("resources.requests", &spec["resources"]["requests"]),
        ("resources.limits", &spec["resources"]["limits"]),
    ] {
        if let Some(amounts) = amounts.as_object() {
            check_count(
                RESOURCE_NAMES_MAX,
                amounts.len(),
                format_args!("{path}.{field}"),
                causes,
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn errors_of(spec: &Value) -> String {
        let mut causes = Causes::default();
        check(spec, "spec", &mut causes);
        causes.to_string()
    }

    #[test]
    fn the_resources_of_the_whole_pod_are_limited() {
        for count in [RESOURCE_NAMES_MAX, RESOURCE_NAMES_MAX + 1] {
            let amounts: Value = (0..count).map(|n| (format!("a/{n}"), "1")).collect();
            let resources = json!({"requests": amounts, "limits": amounts});
            let errors = errors_of(&json!({"overhead": amounts, "resources": resources}));
            for field in ["overhead", "resources.requests", "resources.limits"] {
                assert_eq!(errors.contains(field), count > RESOURCE_NAMES_MAX);
            }
        }
    }

    #[test]
    fn each_list_has_a_limit() {
        let list = |items: usize| json!(vec![json!({"hostPort": 1}); items]);
        let at_limit = json!({
            "containers": list(CONTAINERS_MAX), "initContainers": list(CONTAINERS_MAX), "volumes": list(VOLUMES_MAX),
        });
        assert_eq!(errors_of(&at_limit), "");
        for (field, max) in [
            ("containers", CONTAINERS_MAX),
            ("initContainers", CONTAINERS_MAX),
            ("volumes", VOLUMES_MAX),
        ] {
            let expected = format!(
                "spec.{field}: Invalid value: {}: must have at most {max} items",
                max + 1
            );
            assert_eq!(errors_of(&json!({ field: list(max + 1) })), expected);
        }
        let with_container = |field: &str, items| json!({"containers": [{ field: list(items) }]});
        assert_eq!(errors_of(&with_container("volumeMounts", MOUNTS_MAX)), "");
        assert!(
            errors_of(&with_container("volumeMounts", MOUNTS_MAX + 1))
                .contains("spec.containers[0].volumeMounts: ")
        );
        let with_affinity =
            |value_count: usize| json!({"affinity": {"nodeAffinity": vec![""; value_count]}});
        // The `affinity` object and the list itself count as two more values.
        assert_eq!(errors_of(&with_affinity(AFFINITY_VALUES_MAX - 2)), "");
        let errors = errors_of(&with_affinity(AFFINITY_VALUES_MAX - 1));
        assert!(errors.starts_with("spec.affinity: "), "{errors}");
        let errors = errors_of(&json!({"other": vec![""; SPEC_VALUES_MAX]}));
        assert!(errors.starts_with("spec: "), "{errors}");
        let errors_for_resources = |names: usize| {
            let names: serde_json::Map<_, _> =
                (0..names).map(|n| (format!("a/{n}"), json!("1"))).collect();
            errors_of(&json!({"containers": [{"resources": {"requests": names}}]}))
        };
        assert_eq!(errors_for_resources(RESOURCE_NAMES_MAX), "");
        assert!(
            errors_for_resources(RESOURCE_NAMES_MAX + 1)
                .starts_with("spec.containers[0].resources.requests: ")
        );
        assert_eq!(errors_of(&with_container("ports", HOST_PORTS_MAX)), "");
        let errors = errors_of(&with_container("ports", 2 * HOST_PORTS_MAX));
        assert!(
            errors
                .starts_with("spec.containers[0].ports[256].hostPort: Invalid value: 1: a pod may")
        );
    }

    #[test]
    fn the_number_and_the_names_of_image_volumes_have_limits() {
        let errors = |count: usize, bytes: usize| {
            let volume = json!({"image": {"reference": "x".repeat(bytes)}});
            errors_of(&json!({"volumes": vec![volume; count]}))
        };
        assert_eq!(errors(IMAGE_VOLUMES_MAX, IMAGE_REFERENCE_BYTES_MAX), "");
        assert!(errors(IMAGE_VOLUMES_MAX + 1, 1).starts_with("spec.volumes[*].image: "));
        let too_long = errors(1, IMAGE_REFERENCE_BYTES_MAX + 1);
        assert!(too_long.starts_with("spec.volumes[0].image.reference: "));
    }

    #[test]
    fn the_token_limit_applies_to_all_volumes_together() {
        let volume = json!({"projected": {"sources": [{"serviceAccountToken": {"path": "t"}}]}});
        let errors = |count: usize| errors_of(&json!({"volumes": vec![&volume; count]}));
        assert_eq!(errors(TOKENS_MAX), "");
        assert!(errors(TOKENS_MAX + 1).contains(".serviceAccountToken: "));
    }
}
