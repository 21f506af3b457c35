//! Prepares a new pod to use its ServiceAccount, like Kubernetes' admission plug-in `ServiceAccount`. The pod gets the
//! account's pull secrets, and a volume with a token, the API's CA certificate and the namespace. The volume is mounted
//! where client libraries expect it.

use serde_json::{Value, json};

use super::{Context, codec};
use crate::account_token::MOUNTED_TOKEN_SECONDS;
use crate::kinds::registry;
use crate::request::{PlanInputs, names};
use crate::schema::json::{is_non_empty_list, items_mut, non_empty_str};

/// The ConfigMap in each namespace that holds the CA certificate of the API server.
pub const ROOT_CA_CONFIG_MAP: &str = "kube-root-ca.crt";
/// An annotation that says that the cluster issues ServiceAccount tokens. The annotation is on the `ServiceCIDR` named
/// `kubernetes`, because that object is created before the first namespace, and so before any pod.
pub const TOKENS_ANNOTATION: &str = "kagero.dev/makes-tokens";
const MOUNT_PATH: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// The name prefix of the token volume.
const VOLUME_PREFIX: &str = "kube-api-access-";

/// Gives a new pod the pull secrets and the token volume of the pod's ServiceAccount.
pub(super) fn apply_service_account(
    ctx: &Context<'_>,
    pod: &mut Value,
    inputs: &mut PlanInputs<'_>,
) {
    if ctx.kind.built_in_kind() != "Pod" {
        return;
    }
    let name = non_empty_str(&pod["spec"]["serviceAccountName"]).unwrap_or("default");
    let automount_field = "automountServiceAccountToken";
    let account: Value = stored_json(ctx, "", "serviceaccounts", ctx.namespace(), name)
        .filter(|json| {
            codec::mentions(json, "imagePullSecrets") || codec::mentions(json, automount_field)
        })
        .and_then(|json| serde_json::from_slice(json).ok())
        .unwrap_or_default();
    if !is_non_empty_list(&pod["spec"]["imagePullSecrets"])
        && is_non_empty_list(&account["imagePullSecrets"])
    {
        pod["spec"]["imagePullSecrets"] = account["imagePullSecrets"].clone();
    }
    let automount = pod["spec"][automount_field]
        .as_bool()
        .or(account[automount_field].as_bool());
    if automount != Some(false) && cluster_issues_tokens(ctx) {
        mount_token(&mut pod["spec"], inputs);
    }
}

fn stored_json<'a>(
    ctx: &Context<'a>,
    group: &str,
    plural: &str,
    namespace: Option<&str>,
    name: &str,
) -> Option<&'a [u8]> {
    let key = registry::find(group, "v1", plural)?.key(namespace, name);
    Some(&ctx.view.get(&key)?.value)
}

fn cluster_issues_tokens(ctx: &Context<'_>) -> bool {
    let service_cidr = stored_json(ctx, "networking.k8s.io", "servicecidrs", None, "kubernetes");
    service_cidr.is_some_and(|json| {
        let value = codec::locate(json, &["metadata", "annotations", TOKENS_ANNOTATION]);
        value.is_some_and(|range| json[range] == *br#""true""#)
    })
}

/// Adds the token volume, and mounts it in each container that has no other mount at [`MOUNT_PATH`].
fn mount_token(spec: &mut Value, inputs: &mut PlanInputs<'_>) {
    // The volume may already exist, because this function runs again after a webhook has changed the pod.
    let mut volumes = spec["volumes"].as_array().into_iter().flatten();
    let existing_name = volumes.find_map(|volume| {
        let name = volume["name"].as_str()?;
        // The pod is not validated yet, and each container gets a copy of the name.
        let is_usable = name.starts_with(VOLUME_PREFIX) && names::dns_label_error(name).is_none();
        is_usable.then(|| name.to_owned())
    });
    let has_volume = existing_name.is_some();
    let name = existing_name.unwrap_or_else(|| names::generate(VOLUME_PREFIX, inputs.entropy));
    let mut has_added_mount = false;
    for list in ["initContainers", "containers"] {
        for container in items_mut(spec, list) {
            let mounts = &mut container["volumeMounts"];
            let is_at_mount_path = |mount: &Value| mount["mountPath"] == MOUNT_PATH;
            if mounts
                .as_array()
                .is_some_and(|mounts| mounts.iter().any(is_at_mount_path))
            {
                continue;
            }
            let mount = json!({"name": name, "readOnly": true, "mountPath": MOUNT_PATH});
            match mounts.as_array_mut() {
                Some(mounts) => mounts.push(mount),
                None => *mounts = vec![mount].into(),
            }
            has_added_mount = true;
        }
    }
    if !has_added_mount || has_volume {
        return;
    }
    let volume = json!({"name": name, "projected": {"defaultMode": 0o644, "sources": [
        {"serviceAccountToken": {"expirationSeconds": MOUNTED_TOKEN_SECONDS, "path": "token"}},
        {"configMap": {"name": ROOT_CA_CONFIG_MAP, "items": [{"key": "ca.crt", "path": "ca.crt"}]}},
        {"downwardAPI": {"items": [{"path": "namespace", "fieldRef": {"apiVersion": "v1", "fieldPath": "metadata.namespace"}}]}},
    ]}});
    match spec["volumes"].as_array_mut() {
        Some(volumes) => volumes.push(volume),
        None => spec["volumes"] = vec![volume].into(),
    }
}

#[cfg(test)]
mod tests {
    use crate::world::World;

    use super::*;

    const SERVICE_CIDRS: &str = "servicecidrs.networking.k8s.io";

    const WITH_TOKENS: bool = true;
    const WITHOUT_TOKENS: bool = false;

    /// A cluster with three ServiceAccounts, named after their `automountServiceAccountToken`: `unset`, `yes` and `no`.
    fn world_with_accounts(cluster_issues_tokens: bool) -> World {
        let mut world = World::new();
        let annotations = json!({TOKENS_ANNOTATION: cluster_issues_tokens.to_string()});
        let meta = json!({"name": "kubernetes", "annotations": annotations});
        world.create(
            SERVICE_CIDRS,
            json!({"metadata": meta, "spec": {"cidrs": ["10.43.0.0/16"]}}),
        );
        for (name, automount) in [("unset", None), ("yes", Some(true)), ("no", Some(false))] {
            let meta = json!({"name": name, "namespace": "default"});
            let mut account = json!({"metadata": meta, "imagePullSecrets": [{"name": "registry"}]});
            if let Some(automount) = automount {
                account["automountServiceAccountToken"] = automount.into();
            }
            world.create("serviceaccounts", account);
        }
        world
    }

    /// Creates a pod named `<account>-<automount>`, such as `yes-none`, and returns its stored spec.
    fn create_pod(world: &mut World, account: &str, automount: Option<bool>) -> Value {
        let container = json!({"name": "c", "image": "i:1"});
        let mut spec = json!({"serviceAccountName": account, "containers": [container]});
        if let Some(automount) = automount {
            spec["automountServiceAccountToken"] = automount.into();
        }
        let name = format!("{account}-{automount:?}")
            .to_lowercase()
            .replace(['(', ')'], "");
        let meta = json!({"name": name, "namespace": "default"});
        world.create("pods", json!({"metadata": meta, "spec": spec}));
        world.get(&format!("pods/default/{name}")).unwrap()["spec"].clone()
    }

    /// The token is mounted unless `automountServiceAccountToken` is false. The pod's value overrides the account's.
    ///
    /// Conformance: `serviceaccount-automount-optout`.
    #[test]
    fn a_pod_or_its_account_can_turn_off_the_token_mount() {
        let mut world = world_with_accounts(WITH_TOKENS);
        for (account, account_automount) in [("unset", true), ("yes", true), ("no", false)] {
            for automount in [None, Some(true), Some(false)] {
                let spec = create_pod(&mut world, account, automount);
                let mount = &spec["containers"][0]["volumeMounts"][0];
                let expected = automount.unwrap_or(account_automount);
                assert_eq!(
                    mount["mountPath"] == MOUNT_PATH,
                    expected,
                    "{account} {automount:?}"
                );
                assert_eq!(spec["volumes"][0]["name"], mount["name"]);
            }
        }
    }

    /// The token volume must be added with all its default values. Otherwise a later update of the pod would fill in
    /// those defaults. That would change the pod's spec, so the update would be rejected.
    #[test]
    fn a_pod_with_a_token_volume_can_be_updated() {
        let mut world = world_with_accounts(WITH_TOKENS);
        let spec = create_pod(&mut world, "yes", None);
        let key = "pods/default/yes-none";
        world.patch(key, json!({"metadata": {"labels": {"a": "b"}}}));
        let labelled_pod = world.get(key).unwrap();
        assert_eq!(labelled_pod["metadata"]["labels"]["a"], "b");
        assert_eq!(labelled_pod["spec"], spec);
    }

    /// Regression test: a name of a megabyte was copied into 2,048 containers.
    #[test]
    fn an_invalid_volume_name_is_not_copied_into_the_containers() {
        use rand::SeedableRng;
        let mut inputs = PlanInputs {
            now: jiff::Timestamp::UNIX_EPOCH,
            entropy: &mut rand::rngs::StdRng::seed_from_u64(1),
            pod_security: crate::PodSecurity::default(),
        };
        for (length, is_copied) in [(63, true), (64, false)] {
            let name = format!("{VOLUME_PREFIX:a<length$}");
            let mut spec = json!({"containers": [{}], "volumes": [{"name": name}]});
            mount_token(&mut spec, &mut inputs);
            let mount = &spec["containers"][0]["volumeMounts"][0];
            assert_eq!(mount["name"] == name, is_copied);
        }
    }

    #[test]
    fn a_pod_gets_the_pull_secrets_and_token_of_its_account() {
        let mut with_tokens = world_with_accounts(WITH_TOKENS);
        let spec = create_pod(&mut with_tokens, "yes", None);
        assert_eq!(spec["imagePullSecrets"], json!([{"name": "registry"}]));
        let sources = spec["volumes"][0]["projected"]["sources"]
            .as_array()
            .unwrap();
        assert_eq!(sources.len(), 3);
        assert_eq!(sources[0]["serviceAccountToken"]["path"], "token");
        let mut without_tokens = world_with_accounts(WITHOUT_TOKENS);
        let spec = create_pod(&mut without_tokens, "yes", None);
        assert_eq!(
            spec["volumes"],
            Value::Null,
            "a cluster that issues no tokens must not add a token volume"
        );
    }
}
