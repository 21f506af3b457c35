//! Applies a new pod's ServiceAccount, like Kubernetes' admission. The pod gets the account's pull secrets, and a
//! volume with a token, the API's CA certificate and the namespace, mounted where client libraries expect it.

use serde_json::{Value, json};

use super::Job;
use crate::resource::account_token::MOUNTED_SECONDS;
use crate::resource::kinds::registry;
use crate::resource::request::{Stamp, names};
use crate::resource::schema::json::{filled_text, is_filled, items};

/// The ConfigMap in each namespace that holds the CA certificate of the API server.
pub const ROOT_CA: &str = "kube-root-ca.crt";
/// The annotation on the `ServiceCIDR` `kubernetes` that marks a cluster which issues tokens. That object exists before
/// the first namespace, so it can be checked for every pod.
pub const MAKES_TOKENS: &str = "kagero.dev/makes-tokens";
const MOUNT_PATH: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// The prefix of the volume's name.
const VOLUME: &str = "kube-api-access-";

/// Adds the pull secrets and the token volume of its ServiceAccount to a new pod.
pub(super) fn give(job: &Job<'_>, pod: &mut Value, stamp: &mut Stamp<'_>) {
    if job.kind.kind != "Pod" {
        return;
    }
    let name = filled_text(&pod["spec"]["serviceAccountName"]).unwrap_or("default");
    let account = stored(job, "", "serviceaccounts", job.namespace(), name).unwrap_or_default();
    if !is_filled(&pod["spec"]["imagePullSecrets"]) && is_filled(&account["imagePullSecrets"]) {
        pod["spec"]["imagePullSecrets"] = account["imagePullSecrets"].clone();
    }
    let field = "automountServiceAccountToken";
    let said = pod["spec"][field].as_bool().or(account[field].as_bool());
    if said != Some(false) && makes_tokens(job) {
        mount(&mut pod["spec"], stamp);
    }
}

fn stored(
    job: &Job<'_>,
    group: &str,
    plural: &str,
    namespace: Option<&str>,
    name: &str,
) -> Option<Value> {
    let key = registry::find(group, "v1", plural)?.key(namespace, name);
    serde_json::from_slice(&job.view.get(&key)?.value).ok()
}

fn makes_tokens(job: &Job<'_>) -> bool {
    let range = stored(job, "networking.k8s.io", "servicecidrs", None, "kubernetes");
    range.is_some_and(|range| range["metadata"]["annotations"][MAKES_TOKENS] == "true")
}

/// Mounts the volume in each container that has no other mount at that path.
fn mount(spec: &mut Value, stamp: &mut Stamp<'_>) {
    // A webhook may have added a container to a pod that has the volume already.
    let mut volumes = spec["volumes"].as_array().into_iter().flatten();
    let known = volumes.find_map(|volume| {
        let name = volume["name"].as_str()?;
        name.starts_with(VOLUME).then(|| name.to_owned())
    });
    let is_there = known.is_some();
    let name = known.unwrap_or_else(|| names::generate(VOLUME, stamp.entropy));
    let mut is_used = false;
    for list in ["initContainers", "containers"] {
        for container in items(spec, list) {
            let mounts = &mut container["volumeMounts"];
            let has = |mount: &Value| mount["mountPath"] == MOUNT_PATH;
            if mounts
                .as_array()
                .is_some_and(|mounts| mounts.iter().any(has))
            {
                continue;
            }
            let mount = json!({"name": name, "readOnly": true, "mountPath": MOUNT_PATH});
            match mounts.as_array_mut() {
                Some(mounts) => mounts.push(mount),
                None => *mounts = json!([mount]),
            }
            is_used = true;
        }
    }
    if !is_used || is_there {
        return;
    }
    let namespace = json!({"apiVersion": "v1", "fieldPath": "metadata.namespace"});
    let volume = json!({"name": name, "projected": {"defaultMode": 0o644, "sources": [
        {"serviceAccountToken": {"expirationSeconds": MOUNTED_SECONDS, "path": "token"}},
        {"configMap": {"name": ROOT_CA, "items": [{"key": "ca.crt", "path": "ca.crt"}]}},
        {"downwardAPI": {"items": [{"path": "namespace", "fieldRef": namespace}]}},
    ]}});
    match spec["volumes"].as_array_mut() {
        Some(volumes) => volumes.push(volume),
        None => spec["volumes"] = json!([volume]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::control::world::World;

    const RANGE: &str = "servicecidrs.networking.k8s.io";

    fn world(makes_tokens: bool) -> World {
        let mut world = World::new();
        let said = json!({MAKES_TOKENS: makes_tokens.to_string()});
        let meta = json!({"name": "kubernetes", "annotations": said});
        world.create(
            RANGE,
            json!({"metadata": meta, "spec": {"cidrs": ["10.43.0.0/16"]}}),
        );
        for (name, said) in [("silent", None), ("yes", Some(true)), ("no", Some(false))] {
            let meta = json!({"name": name, "namespace": "default"});
            let mut account = json!({"metadata": meta, "imagePullSecrets": [{"name": "registry"}]});
            if let Some(said) = said {
                account["automountServiceAccountToken"] = said.into();
            }
            world.create("serviceaccounts", account);
        }
        world
    }

    fn pod(world: &mut World, account: &str, said: Option<bool>) -> Value {
        let container = json!({"name": "c", "image": "i:1"});
        let mut spec = json!({"serviceAccountName": account, "containers": [container]});
        if let Some(said) = said {
            spec["automountServiceAccountToken"] = said.into();
        }
        let name = format!("{account}-{said:?}")
            .to_lowercase()
            .replace(['(', ')'], "");
        let meta = json!({"name": name, "namespace": "default"});
        world.create("pods", json!({"metadata": meta, "spec": spec}));
        world.get(&format!("pods/default/{name}")).unwrap()["spec"].clone()
    }

    #[test]
    fn serviceaccount_automount_optout() {
        let mut world = world(true);
        for (account, by_account) in [("silent", true), ("yes", true), ("no", false)] {
            for said in [None, Some(true), Some(false)] {
                let spec = pod(&mut world, account, said);
                let mount = &spec["containers"][0]["volumeMounts"][0];
                let expected = said.unwrap_or(by_account);
                assert_eq!(
                    mount["mountPath"] == MOUNT_PATH,
                    expected,
                    "{account} {said:?}"
                );
                assert_eq!(spec["volumes"][0]["name"], mount["name"]);
            }
        }
    }

    /// The added fields must already have their defaults. Otherwise each later update of the pod would also change its
    /// spec, and be rejected.
    #[test]
    fn a_pod_with_a_token_can_be_labelled() {
        let mut world = world(true);
        let spec = pod(&mut world, "yes", None);
        let key = "pods/default/yes-none";
        world.patch(key, json!({"metadata": {"labels": {"a": "b"}}}));
        let found = world.get(key).unwrap();
        assert_eq!(found["metadata"]["labels"]["a"], "b");
        assert_eq!(found["spec"], spec);
    }

    #[test]
    fn a_pod_gets_what_its_account_has() {
        let mut secured = world(true);
        let spec = pod(&mut secured, "yes", None);
        assert_eq!(spec["imagePullSecrets"], json!([{"name": "registry"}]));
        let sources = spec["volumes"][0]["projected"]["sources"]
            .as_array()
            .unwrap();
        assert_eq!(sources.len(), 3);
        assert_eq!(sources[0]["serviceAccountToken"]["path"], "token");
        let mut open = world(false);
        let spec = pod(&mut open, "yes", None);
        assert_eq!(
            spec["volumes"],
            Value::Null,
            "a cluster without a secret makes none"
        );
    }
}
