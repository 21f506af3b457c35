//! Kubernetes' defaults for pods and pod templates.

use serde_json::{Value, json};

use crate::image::{self, Reference};
use crate::schema::json::{ensure_object, find_mut, items_mut, non_empty_str, set_default};
use crate::schema::quantity::Quantity;

/// The default mode of files from ConfigMaps, Secrets and the downward API.
const FILE_MODE: i32 = 0o644;

/// Sets a pod's ServiceAccount. `default` is not among the defaults of [`spec`], because no field manager owns it.
pub(crate) fn set_account(spec: &mut Value) {
    let deprecated_account = non_empty_str(&spec["serviceAccount"]);
    let account = deprecated_account.unwrap_or("default").to_owned();
    set_default(spec, "serviceAccountName", account);
    // Old clients still read the deprecated field `serviceAccount`.
    spec["serviceAccount"] = spec["serviceAccountName"].clone();
}

/// Sets the defaults of `Pod.spec`: all defaults of a pod template, and some more that only pods get.
pub(crate) fn spec(spec: &mut Value) {
    template_spec(spec);
    set_host_ports(spec);
    set_default(spec, "enableServiceLinks", true);
    let grace_seconds = &mut spec["terminationGracePeriodSeconds"];
    if grace_seconds.as_i64().is_some_and(i64::is_negative) {
        *grace_seconds = 1.into();
    }
    if non_empty_str(&spec["serviceAccountName"]).is_some()
        || non_empty_str(&spec["serviceAccount"]).is_some()
    {
        set_account(spec);
    }
    for list in ["initContainers", "containers"] {
        for container in items_mut(spec, list) {
            default_requests_to_limits(&mut container["resources"]);
        }
    }
    super::pod_resources::default_requests(spec);
}

/// Sets the defaults of `PodTemplateSpec.spec`.
pub(super) fn template_spec(spec: &mut Value) {
    if spec.is_null() {
        *spec = json!({});
    }
    set_default(spec, "restartPolicy", "Always");
    set_default(spec, "dnsPolicy", "ClusterFirst");
    set_default(spec, "terminationGracePeriodSeconds", 30);
    set_default(spec, "schedulerName", "default-scheduler");
    ensure_object(spec, "securityContext");
    for list in ["initContainers", "containers", "ephemeralContainers"] {
        for container_spec in items_mut(spec, list) {
            set_container_defaults(container_spec);
        }
    }
    for volume_spec in items_mut(spec, "volumes") {
        set_volume_defaults(volume_spec);
    }
}

/// In the host's network, each port of a container is a port of the host.
fn set_host_ports(spec: &mut Value) {
    if spec["hostNetwork"] != true {
        return;
    }
    for list in ["initContainers", "containers"] {
        for port in items_mut(spec, list).flat_map(|container| items_mut(container, "ports")) {
            if let Some(number) = port.get("containerPort").cloned() {
                set_default(port, "hostPort", number);
            }
        }
    }
}

/// Earlier releases set host ports in templates too. Keeps the `stored` spec of a template if it differs only in them,
/// so that the same manifest replaces no pods.
pub(crate) fn keep_host_ports(template_spec: &mut Value, stored: &Value) {
    if template_spec["hostNetwork"] != true {
        return;
    }
    let mut with_host_ports = template_spec.clone();
    set_host_ports(&mut with_host_ports);
    if with_host_ports == *stored {
        *template_spec = with_host_ports;
    }
}

/// Gives each `resourceFieldRef` in `value` the divisor "0" unless it has one, as Kubernetes does. It means 1.
pub(crate) fn set_divisors(value: &mut Value) {
    match value {
        Value::Object(members) => {
            for (name, member) in members {
                if name == "resourceFieldRef" && member.is_object() {
                    set_default(member, "divisor", "0");
                }
                set_divisors(member);
            }
        }
        Value::Array(items) => items.iter_mut().for_each(set_divisors),
        _ => {}
    }
}

/// Whether [`set_divisors`] would change `value`.
pub(crate) fn lacks_divisors(value: &Value) -> bool {
    let reference = &value["resourceFieldRef"];
    reference.is_object() && reference["divisor"].is_null()
        || match value {
            Value::Object(members) => members.values().any(lacks_divisors),
            Value::Array(items) => items.iter().any(lacks_divisors),
            _ => false,
        }
}

fn set_container_defaults(container: &mut Value) {
    let policy = pull_policy(container["image"].as_str().unwrap_or_default());
    set_default(container, "imagePullPolicy", policy);
    set_default(container, "terminationMessagePath", "/dev/termination-log");
    set_default(container, "terminationMessagePolicy", "File");
    ensure_object(container, "resources");
    for port in items_mut(container, "ports") {
        set_default(port, "protocol", "TCP");
    }
    for variable in items_mut(container, "env") {
        if let Some(field) = find_mut(variable, "/valueFrom/fieldRef") {
            set_default(field, "apiVersion", "v1");
        }
        if let Some(file) = find_mut(variable, "/valueFrom/fileKeyRef") {
            set_default(file, "optional", false);
        }
    }
    for name in ["livenessProbe", "readinessProbe", "startupProbe"] {
        if let Some(probe_spec) = container.get_mut(name) {
            set_probe_defaults(probe_spec);
        }
    }
    for hook in ["/lifecycle/postStart/httpGet", "/lifecycle/preStop/httpGet"] {
        if let Some(action) = find_mut(container, hook) {
            set_http_get_defaults(action);
        }
    }
}

fn set_probe_defaults(probe: &mut Value) {
    set_default(probe, "timeoutSeconds", 1);
    set_default(probe, "periodSeconds", 10);
    set_default(probe, "successThreshold", 1);
    set_default(probe, "failureThreshold", 3);
    if let Some(action) = probe.get_mut("httpGet") {
        set_http_get_defaults(action);
    }
    if let Some(grpc) = probe.get_mut("grpc") {
        set_default(grpc, "service", "");
    }
}

fn set_http_get_defaults(action: &mut Value) {
    set_default(action, "path", "/");
    set_default(action, "scheme", "HTTP");
}

fn set_volume_defaults(volume: &mut Value) {
    if let Some(template) = find_mut(volume, "/ephemeral/volumeClaimTemplate") {
        super::storage::claim(template);
    }
    // A volume that has only a name is an `emptyDir`.
    let field_count = volume.as_object().map_or(0, serde_json::Map::len);
    if field_count <= 1 {
        ensure_object(volume, "emptyDir");
    }
    for source in ["configMap", "secret", "downwardAPI", "projected"] {
        if let Some(source) = volume.get_mut(source) {
            set_default(source, "defaultMode", FILE_MODE);
        }
    }
    if let Some(image) = volume.get_mut("image") {
        let policy = pull_policy(image["reference"].as_str().unwrap_or_default());
        set_default(image, "pullPolicy", policy);
    }
    if let Some(path) = volume.get_mut("hostPath") {
        set_default(path, "type", "");
    }
    if let Some(downward_api) = volume.get_mut("downwardAPI") {
        set_field_ref_defaults(downward_api);
    }
    if let Some(projected) = volume.get_mut("projected") {
        for source in items_mut(projected, "sources") {
            if let Some(downward_api) = source.get_mut("downwardAPI") {
                set_field_ref_defaults(downward_api);
            }
            if let Some(token) = source.get_mut("serviceAccountToken") {
                set_default(token, "expirationSeconds", 3_600);
            }
        }
    }
}

fn set_field_ref_defaults(downward_api: &mut Value) {
    for item in items_mut(downward_api, "items") {
        if let Some(field) = item.get_mut("fieldRef") {
            set_default(field, "apiVersion", "v1");
        }
    }
}

/// If a resource has a limit but no request, sets the request to the limit.
fn default_requests_to_limits(resources: &mut Value) {
    let Some(limits) = resources["limits"].as_object().cloned() else {
        return;
    };
    for (name, limit) in limits {
        set_default(ensure_object(resources, "requests"), &name, limit);
    }
}

/// The default pull policy. It is `Always` for the tag `latest` (explicit or implied), because that tag may point to
/// a new image at any time. The policy of an invalid image name does not matter, because nothing can be pulled.
pub fn pull_policy(image: &str) -> &'static str {
    match image::parse(image) {
        Ok(
            Reference {
                tag: Some("latest"),
                ..
            }
            | Reference {
                tag: None,
                digest: None,
                ..
            },
        ) => "Always",
        _ => "IfNotPresent",
    }
}

/// The pod's quality-of-service class: `Guaranteed` if every container's CPU and memory limits equal its requests,
/// `BestEffort` if no container has a CPU or memory request or limit, and `Burstable` otherwise. If the pod has
/// pod-level resources, the resources of its containers are ignored.
pub(crate) fn quality_of_service(spec: &Value) -> &'static str {
    let (mut has_any_amount, mut is_guaranteed) = (false, true);
    let lists = ["initContainers", "containers"].map(|list| spec[list].as_array());
    let containers = lists.into_iter().flatten().flatten();
    let has_pod_level_amounts = |amount_kind: &str| {
        let amounts = spec["resources"][amount_kind].as_object();
        amounts.is_some_and(|amounts| !amounts.is_empty())
    };
    let all_resources: Vec<&Value> =
        if has_pod_level_amounts("requests") || has_pod_level_amounts("limits") {
            vec![&spec["resources"]]
        } else {
            containers
                .map(|container| &container["resources"])
                .collect()
        };
    for resources in all_resources {
        for name in ["cpu", "memory"] {
            let amount = |amount_kind: &str| {
                let text = resources[amount_kind][name].as_str()?;
                Quantity::parse(text)
                    .ok()
                    .filter(|q| *q != Quantity::default())
            };
            let (request, limit) = (amount("requests"), amount("limits"));
            has_any_amount |= request.is_some() || limit.is_some();
            is_guaranteed &= limit.is_some() && request == limit;
        }
    }
    match (has_any_amount, is_guaranteed) {
        (false, _) => "BestEffort",
        (true, true) => "Guaranteed",
        (true, false) => "Burstable",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pull_policy_depends_on_the_image_tag() {
        let digest = format!("sha256:{}", "0".repeat(64));
        let (by_digest, by_tag_and_digest) =
            (format!("nginx@{digest}"), format!("nginx:latest@{digest}"));
        let cases = [
            ("nginx", "Always"),
            ("nginx:latest", "Always"),
            ("nginx:1.27", "IfNotPresent"),
            ("host:5000/nginx", "Always"),
            ("host:5000/nginx:1", "IfNotPresent"),
            (&by_digest, "IfNotPresent"),
            (&by_tag_and_digest, "Always"),
            ("https://example.com/nginx", "IfNotPresent"),
        ];
        for (image, policy) in cases {
            assert_eq!(pull_policy(image), policy, "{image}");
        }
    }

    #[test]
    fn a_pod_gets_kubernetes_defaults() {
        let mut pod = json!({
            "containers": [{
                "name": "c", "image": "i:1",
                "ports": [{"containerPort": 80}],
                "env": [{"name": "N", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}],
                "livenessProbe": {"httpGet": {"port": 80}},
                "resources": {"limits": {"cpu": "1", "memory": "1Gi"}, "requests": {"cpu": "500m"}},
            }],
            "volumes": [{"name": "a"}, {"name": "b", "configMap": {"name": "m"}}, {"name": "c", "hostPath": {"path": "/"}},
                {"name": "d", "image": {"reference": "data"}}],
        });
        spec(&mut pod);
        let expected = json!({
            "containers": [{
                "name": "c", "image": "i:1", "imagePullPolicy": "IfNotPresent",
                "terminationMessagePath": "/dev/termination-log", "terminationMessagePolicy": "File",
                "ports": [{"containerPort": 80, "protocol": "TCP"}],
                "env": [{"name": "N", "valueFrom": {"fieldRef": {"apiVersion": "v1", "fieldPath": "metadata.name"}}}],
                "livenessProbe": {"httpGet": {"port": 80, "path": "/", "scheme": "HTTP"},
                    "timeoutSeconds": 1, "periodSeconds": 10, "successThreshold": 1, "failureThreshold": 3},
                "resources": {"limits": {"cpu": "1", "memory": "1Gi"}, "requests": {"cpu": "500m", "memory": "1Gi"}},
            }],
            "volumes": [
                {"name": "a", "emptyDir": {}},
                {"name": "b", "configMap": {"name": "m", "defaultMode": 420}},
                {"name": "c", "hostPath": {"path": "/", "type": ""}},
                {"name": "d", "image": {"reference": "data", "pullPolicy": "Always"}},
            ],
            "restartPolicy": "Always", "dnsPolicy": "ClusterFirst", "terminationGracePeriodSeconds": 30,
            "schedulerName": "default-scheduler", "securityContext": {}, "enableServiceLinks": true,
        });
        assert_eq!(pod, expected);
        let mut defaulted_twice = pod.clone();
        spec(&mut defaulted_twice);
        assert_eq!(
            defaulted_twice, pod,
            "defaulting twice should change nothing"
        );
    }

    #[test]
    fn host_network_makes_container_ports_host_ports_in_pods_but_not_in_templates() {
        let mut pod =
            json!({"hostNetwork": true, "containers": [{"ports": [{"containerPort": 80}]}]});
        template_spec(&mut pod);
        assert_eq!(pod["containers"][0]["ports"][0].get("hostPort"), None);
        spec(&mut pod);
        assert_eq!(pod["containers"][0]["ports"][0]["hostPort"], 80);
    }

    #[test]
    fn quality_of_service_follows_requests_and_limits() {
        let pod = |resources: Value| json!({"containers": [{"resources": resources}]});
        let limits = json!({"cpu": "1", "memory": "1Gi"});
        let equal_requests = json!({"cpu": "1000m", "memory": "1024Mi"});
        let cases = [
            (json!({}), "BestEffort"),
            (json!({"requests": {"cpu": "0"}}), "BestEffort"),
            (json!({"requests": {"cpu": "1"}}), "Burstable"),
            (
                json!({"limits": limits, "requests": equal_requests}),
                "Guaranteed",
            ),
            (
                json!({"limits": {"cpu": "1"}, "requests": {"cpu": "1"}}),
                "Burstable",
            ),
        ];
        for (resources, class) in cases {
            assert_eq!(
                quality_of_service(&pod(resources.clone())),
                class,
                "{resources}"
            );
            let pod_level = json!({"containers": [{}], "resources": resources});
            assert_eq!(quality_of_service(&pod_level), class, "{resources}");
        }
    }
}
