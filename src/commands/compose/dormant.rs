//! Keeps the services able to run that a command leaves alone: those that it does not name, the `orphans`, and the
//! *dormant* ones, whose profile is off.

use std::collections::BTreeSet;

use kagero_client::client::Patch;
use serde_json::{Value, json};

use crate::json::{is_workload, key, pod_spec, service};
use crate::namespace::Namespace;
use crate::translate::{Project, REVISION_LABEL};

/// The kinds and names of objects.
pub type Keys = BTreeSet<(String, String)>;

/// A Service of `depends_on` selects one revision of its pods. If only these `services` use it, nothing updates it, so
/// it must accept any revision.
pub async fn unpin_dependencies(
    namespace: &Namespace,
    project: &Project,
    services: &BTreeSet<String>,
    contents: &[Value],
) -> anyhow::Result<()> {
    let is_pinned = |object: &&Value| {
        namespace.owns(object)
            && !services.contains(service(object))
            && object["spec"]["selector"][REVISION_LABEL].is_string()
    };
    for pinned in contents.iter().filter(is_pinned) {
        if !services.is_empty()
            && !project
                .objects
                .iter()
                .any(|object| key(object) == key(pinned))
        {
            let path = namespace.path_of(pinned);
            let patch = json!({"spec": {"selector": {REVISION_LABEL: null}}});
            namespace.client.patch(&path, Patch::Merge, &patch).await?;
        }
    }
    Ok(())
}

/// The objects that the workloads of these services need in order to run, and to start again.
pub fn objects_of(services: &BTreeSet<String>, contents: &[Value]) -> Keys {
    let is_theirs = |object: &Value| services.contains(service(object));
    let workloads = contents
        .iter()
        .filter(|object| is_workload(object) && is_theirs(object));
    let pods: String = workloads
        .map(|workload| pod_spec(workload).to_string())
        .collect();
    let is_shared = |object: &Value| match key(object) {
        // `depends_on` waits for its full name.
        ("Service", name) => pods.contains(&format!("\"{name}.")),
        ("ConfigMap" | "Secret" | "PersistentVolumeClaim", name) => {
            pods.contains(&format!("\"{name}\""))
        }
        _ => false,
    };
    let needed = contents
        .iter()
        .filter(|object| is_theirs(object) || is_shared(object));
    needed
        .map(key)
        .map(|(kind, name)| (kind.to_owned(), name.to_owned()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::translate::SERVICE_LABEL;

    #[test]
    fn a_dormant_service_keeps_what_it_uses_and_nothing_else() {
        let mut contents = [
            ("Deployment", "debug", "debug"),
            ("Deployment", "db", "db"),
            ("NetworkPolicy", "debug", "debug"),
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
            objects_of(&[service.to_owned()].into(), &contents)
                .into_iter()
                .map(|(_, name)| name)
                .collect()
        };
        assert_eq!(names("debug"), ["debug", "debug", "key-1", "db-ready"]);
        assert!(names("never-started").is_empty());
    }
}
