//! Tests that each kind accepts the same object names as in Kubernetes.

use std::collections::BTreeMap;

use super::*;
use crate::kinds::registry::kinds;

/// An object of the given kind with the given name. Everything except the name is known to be valid.
fn object_with_name(plural: &str, name: &str) -> Value {
    let mut object = match plural {
        "pods" => pod("x"),
        "cronjobs"
        | "daemonsets"
        | "deployments"
        | "jobs"
        | "replicasets"
        | "replicationcontrollers"
        | "statefulsets" => workloads::object(plural, "x"),
        "controllerrevisions" => json!({"data": {}}),
        "events" => json!({"involvedObject": {"namespace": "default"}}),
        "services" => json!({"spec": {"ports": [{"port": 80}]}}),
        "ipaddresses" => json!({"spec": {"parentRef": {"resource": "services", "name": "x"}}}),
        "servicecidrs" => json!({"spec": {"cidrs": ["10.0.0.0/24"]}}),
        "endpointslices" => json!({"addressType": "IPv4", "endpoints": []}),
        _ if is_storage_kind(plural) => storage_object(plural),
        "clusterrolebindings" | "rolebindings" => {
            json!({"roleRef": {"kind": "ClusterRole", "name": "x"}})
        }
        "networkpolicies" => json!({"spec": {"podSelector": {}}}),
        "horizontalpodautoscalers" => {
            json!({"spec": {"maxReplicas": 1, "scaleTargetRef": {"kind": "Deployment", "name": "x"}}})
        }
        "ingresses" => {
            json!({"spec": {"defaultBackend": {"service": {"name": "x", "port": {"number": 80}}}}})
        }
        "ingressclasses" => json!({"spec": {"controller": "example.com/x"}}),
        "mutatingadmissionpolicies" => {
            let mutation = json!({"patchType": "JSONPatch", "jsonPatch": {"expression": "[]"}});
            json!({"spec": {"matchConstraints": constraints_matching_pod_creation(), "mutations": [mutation]}})
        }
        "validatingadmissionpolicies" => {
            json!({"spec": {"matchConstraints": constraints_matching_pod_creation(), "validations": [{"expression": "true"}]}})
        }
        "mutatingadmissionpolicybindings" => json!({"spec": {"policyName": "x"}}),
        "validatingadmissionpolicybindings" => {
            json!({"spec": {"policyName": "x", "validationActions": ["Deny"]}})
        }
        _ => object_of_passive_kind(plural).unwrap_or_else(|| json!({})),
    };
    object["metadata"] = json!({ "name": name });
    object
}

fn constraints_matching_pod_creation() -> Value {
    let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]});
    json!({"resourceRules": [rule]})
}

#[test]
fn every_kind_accepts_the_same_names_as_kubernetes() {
    let (long, longest, too_long) = ("a".repeat(64), "a".repeat(253), "a".repeat(254));
    // Each rule below is a pair: (valid names, invalid names). A `path_segment` only has to be a valid part of a URL path.
    let subdomain = (
        vec!["a", "0", "a.b-c", long.as_str(), longest.as_str()],
        vec!["A", "a_b", "a.", "-a", "a..b", too_long.as_str()],
    );
    let label = (vec!["a", "0-a"], vec!["a.b", "A", "a-", long.as_str()]);
    let address = (vec!["fd00::1"], vec!["a", "010.0.0.1", "fd00:0::1"]);
    let path_segment = (
        vec!["a", "My_Event 1", too_long.as_str()],
        vec![".", "..", "a/b", "a%b"],
    );
    // The name of a Job or CronJob becomes part of other names. So the long subdomains are not valid names here.
    let job = (
        vec!["a", "0", "a.b-c"],
        vec!["A", "a_b", "a.", "-a", "a..b", too_long.as_str()],
    );
    // A kind that is not in this map uses the rule `subdomain`.
    let rules = BTreeMap::from([
        ("clusterrolebindings", &path_segment),
        ("clusterroles", &path_segment),
        ("rolebindings", &path_segment),
        ("certificatesigningrequests", &path_segment),
        ("roles", &path_segment),
        ("cronjobs", &job),
        ("events", &path_segment),
        ("ipaddresses", &address),
        ("jobs", &job),
        ("namespaces", &label),
        ("poddisruptionbudgets", &path_segment),
        ("statefulsets", &label),
        ("services", &label),
        ("tenants", &label),
    ]);
    let mut cluster = Cluster::new();
    // A kind with a translation is only another API version of a stored kind.
    let stored_kinds = kinds().iter().filter(|kind| kind.translation().is_none());
    // The following kinds are skipped, because the spec of such an object determines its name.
    let named_by_spec = ["APIService", "CustomResourceDefinition"];
    for kind in stored_kinds.filter(|kind| !named_by_spec.contains(&kind.kind)) {
        let plural = kind.plural;
        let (valid_names, invalid_names) = rules.get(plural).unwrap_or(&&subdomain);
        check_names(&mut cluster, plural, valid_names, invalid_names);
    }
}

fn check_names(cluster: &mut Cluster, plural: &str, valid_names: &[&str], invalid_names: &[&str]) {
    for name in valid_names {
        let created = cluster.create(plural, object_with_name(plural, name));
        assert_eq!(created["metadata"]["name"], *name);
    }
    for name in invalid_names {
        let status = cluster.send(&post(plural, object_with_name(plural, name)));
        let status = status.expect_err(&format!("{plural}: {name:?} should be an invalid name"));
        assert_eq!(status.code, 422, "{plural}: {name:?}");
        assert!(status.message.contains("metadata.name"), "{status}");
    }
}

#[test]
fn a_long_name_prefix_is_truncated_and_generated_names_are_unique() {
    let mut cluster = Cluster::new();
    let prefix = format!("{}-", "a".repeat(250));
    let mut names = std::collections::BTreeSet::new();
    for _ in 0..50 {
        let sent = json!({"metadata": {"generateName": prefix}});
        let created = cluster.create("configmaps", sent);
        let name = created["metadata"]["name"].as_str().unwrap().to_owned();
        assert_eq!(name.len(), 63);
        assert!(names.insert(name));
    }
}
