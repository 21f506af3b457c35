//! Tests which names each kind accepts: exactly those that Kubernetes' validators accept.

use std::collections::BTreeMap;

use super::*;
use crate::resource::kinds::registry::kinds;

/// An object of the kind that is valid except for its name.
fn with_name(plural: &str, name: &str) -> Value {
    let mut object = match plural {
        "pods" => pod("x"),
        "cronjobs"
        | "daemonsets"
        | "deployments"
        | "jobs"
        | "replicasets"
        | "replicationcontrollers"
        | "statefulsets" => workloads::object(plural, "x"),
        "events" => json!({"involvedObject": {"namespace": "default"}}),
        "services" => json!({"spec": {"ports": [{"port": 80}]}}),
        "ipaddresses" => json!({"spec": {"parentRef": {"resource": "services", "name": "x"}}}),
        "servicecidrs" => json!({"spec": {"cidrs": ["10.0.0.0/24"]}}),
        "endpointslices" => json!({"addressType": "IPv4", "endpoints": []}),
        _ if is_storage(plural) => storage_object(plural),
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
            json!({"spec": {"matchConstraints": match_pod_creations(), "mutations": [mutation]}})
        }
        "validatingadmissionpolicies" => {
            json!({"spec": {"matchConstraints": match_pod_creations(), "validations": [{"expression": "true"}]}})
        }
        "mutatingadmissionpolicybindings" => json!({"spec": {"policyName": "x"}}),
        "validatingadmissionpolicybindings" => {
            json!({"spec": {"policyName": "x", "validationActions": ["Deny"]}})
        }
        _ => passive_object(plural).unwrap_or_else(|| json!({})),
    };
    object["metadata"] = json!({ "name": name });
    object
}

fn match_pod_creations() -> Value {
    let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]});
    json!({"resourceRules": [rule]})
}

#[test]
fn every_kind_accepts_the_same_names_as_kubernetes() {
    let (long, longest, too_long) = ("a".repeat(64), "a".repeat(253), "a".repeat(254));
    // Each rule below is a pair: (valid names, invalid names). A `segment` only has to be a valid part of a URL path.
    let subdomain = (
        vec!["a", "0", "a.b-c", long.as_str(), longest.as_str()],
        vec!["A", "a_b", "a.", "-a", "a..b", too_long.as_str()],
    );
    let label = (vec!["a", "0-a"], vec!["a.b", "A", "a-", long.as_str()]);
    let service = (
        vec!["a", "a-0"],
        vec!["0-a", "a.b", "A", "a-", long.as_str()],
    );
    let driver = (vec!["a", "a.b-c"], vec!["A", "a_b", long.as_str()]);
    let address = (vec!["fd00::1"], vec!["a", "010.0.0.1", "fd00:0::1"]);
    let segment = (
        vec!["a", "My_Event 1", too_long.as_str()],
        vec![".", "..", "a/b", "a%b"],
    );
    // The name of a Job or CronJob becomes part of other names, which must be valid too.
    let short = (
        vec!["a", "0", "a.b-c"],
        vec!["A", "a_b", "a.", "-a", "a..b", too_long.as_str()],
    );
    // All other kinds take any subdomain.
    let rules = BTreeMap::from([
        ("clusterrolebindings", &segment),
        ("clusterroles", &segment),
        ("rolebindings", &segment),
        ("certificatesigningrequests", &segment),
        ("roles", &segment),
        ("cronjobs", &short),
        ("events", &segment),
        ("ipaddresses", &address),
        ("jobs", &short),
        ("namespaces", &label),
        ("csidrivers", &driver),
        ("services", &service),
    ]);
    let mut cluster = Cluster::new();
    let stored = kinds().iter().filter(|kind| kind.translation().is_none());
    // These kinds are skipped, because the spec of such an object determines its name.
    let named_by_spec = ["APIService", "CustomResourceDefinition"];
    for kind in stored.filter(|kind| !named_by_spec.contains(&kind.kind)) {
        let plural = kind.plural;
        let (good, bad) = rules.get(plural).unwrap_or(&&subdomain);
        check_names(&mut cluster, plural, good, bad);
    }
}

fn check_names(cluster: &mut Cluster, plural: &str, good: &[&str], bad: &[&str]) {
    for name in good {
        let created = cluster.create(plural, with_name(plural, name));
        assert_eq!(created["metadata"]["name"], *name);
    }
    for name in bad {
        let status = cluster.send(&post(plural, with_name(plural, name)));
        let status = status.expect_err(&format!("{plural}: {name:?} should be an invalid name"));
        assert_eq!(status.code, 422, "{plural}: {name:?}");
        assert!(status.message.contains("metadata.name"), "{status}");
    }
}

#[test]
fn a_long_name_prefix_is_truncated_and_generated_names_are_unique() {
    let mut cluster = Cluster::new();
    let base = format!("{}-", "a".repeat(250));
    let mut names = std::collections::BTreeSet::new();
    for _ in 0..50 {
        let sent = json!({"metadata": {"generateName": base}});
        let created = cluster.create("configmaps", sent);
        let name = created["metadata"]["name"].as_str().unwrap().to_owned();
        assert_eq!(name.len(), 63);
        assert!(names.insert(name));
    }
}
