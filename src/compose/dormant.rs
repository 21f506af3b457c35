//! A service is *dormant* if it is in the file, but its profile is off. As Compose does, `up` leaves it as it is.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::json::{is_workload, key, service};

/// The kinds and names of objects.
pub type Keys = BTreeSet<(String, String)>;

/// The objects that the workloads of these services need in order to run, and to start again.
pub fn objects_of(services: &BTreeSet<String>, contents: &[Value]) -> Keys {
    let is_theirs = |object: &Value| services.contains(service(object));
    let workloads = contents.iter().filter(|object| is_workload(object) && is_theirs(object));
    let pods: String = workloads.map(|workload| workload["spec"]["template"]["spec"].to_string()).collect();
    let is_shared = |object: &Value| match key(object) {
        ("NetworkPolicy", _) => !pods.is_empty() && service(object).is_empty(),
        // `depends_on` waits for its full name.
        ("Service", name) => pods.contains(&format!("\"{name}.")),
        ("ConfigMap" | "Secret" | "PersistentVolumeClaim", name) => pods.contains(&format!("\"{name}\"")),
        _ => false,
    };
    let needed = contents.iter().filter(|object| is_theirs(object) || is_shared(object));
    needed.map(key).map(|(kind, name)| (kind.to_owned(), name.to_owned())).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::translate::SERVICE_LABEL;

    #[test]
    fn a_dormant_service_keeps_what_it_uses_and_nothing_else() {
        let mut contents = [
            ("Deployment", "debug", "debug"),
            ("Deployment", "db", "db"),
            ("NetworkPolicy", "back", ""),
            ("Secret", "key-1", ""),
            ("Secret", "key-2", ""),
            ("Service", "db-ports", "db"),
            ("Service", "db-ready", "db"),
        ]
        .map(|(kind, name, service)| json!({"kind": kind, "metadata": {"name": name, "labels": {SERVICE_LABEL: service}}}));
        contents[0]["spec"]["template"]["spec"] = json!({
            "initContainers": [{"command": ["db-ready.shop.svc.cluster.local."]}],
            "containers": [{"args": ["db"]}],
            "volumes": [{"secret": {"secretName": "key-1"}}],
        });
        let names = |service: &str| -> Vec<_> {
            objects_of(&[service.to_owned()].into(), &contents).into_iter().map(|(_, name)| name).collect()
        };
        assert_eq!(names("debug"), ["debug", "back", "key-1", "db-ready"]);
        assert!(names("never-started").is_empty());
    }
}
