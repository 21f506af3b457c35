//! What can still start a pod, and the objects without which that pod would not start.

use std::collections::{BTreeMap, BTreeSet};

use kagero_resource::Status;
use kagero_resource::cache::reads::{ReadTarget, objects_read_by};
use serde_json::{Value, json};

use crate::api::{Api, items, text};
use crate::kinds::Kinds;
use crate::report::{Identity, Reference};

/// Each kind comes before those that own it. So an owner that is not found has been deleted, and is not merely new.
const STARTERS: [(&str, &str); 8] = [
    ("v1", "Pod"),
    ("v1", "ReplicationController"),
    ("apps/v1", "ReplicaSet"),
    ("apps/v1", "Deployment"),
    ("apps/v1", "DaemonSet"),
    ("apps/v1", "StatefulSet"),
    ("batch/v1", "Job"),
    ("batch/v1", "CronJob"),
];
/// The cluster makes this ServiceAccount again, and every pod may name it.
const DEFAULT_ACCOUNT: &str = "default";

/// Each needed object, with its user.
pub(super) type Users = BTreeMap<Identity, Reference>;
type Starters = BTreeMap<Identity, (Reference, Value)>;

/// Whether [`find`] can have a user for it. Claims are not among these: a finalizer keeps them for their pods.
pub(super) fn may_be_needed(object: &Reference) -> bool {
    match object.built_in_kind() {
        "ConfigMap" | "PriorityClass" | "RuntimeClass" | "Secret" | "StorageClass" => true,
        "ServiceAccount" => object.name != DEFAULT_ACCOUNT,
        _ => false,
    }
}

/// The users in one namespace, or in all. The objects in `going` are about to be deleted, with all that they own.
pub(super) async fn find(
    api: &dyn Api,
    namespace: &str,
    going: &BTreeSet<Identity>,
) -> Result<Users, Status> {
    let (mut kinds, mut starters) = (Kinds::new(api), Starters::new());
    for (version, kind) in STARTERS {
        let of_kind = Reference::new(version, kind, "", "");
        let resource = of_kind.built_in().expect("it is served").resource_name();
        for live in api.list(&resource, namespace).await? {
            let [namespace, name] = ["namespace", "name"].map(|it| text(&live["metadata"][it]));
            let starter = Reference::new(version, kind, namespace, name);
            starters.insert(starter.identity(), (starter, live));
        }
    }
    let mut users = Users::new();
    for (starter, live) in starters.values() {
        if !can_start(starter, live) || is_doomed(starter, &starters, going) {
            continue;
        }
        for spec in pod_specs(starter, live, &mut kinds).await? {
            let mut needs = named_by(starter, &spec)?;
            let name = spec["serviceAccountName"].as_str();
            let name = name.filter(|it| !it.is_empty()).unwrap_or(DEFAULT_ACCOUNT);
            let account = Reference::new("v1", "ServiceAccount", &starter.namespace, name);
            // A new pod without pull secrets gets those of its account.
            if starter.kind != "Pod"
                && items(&spec["imagePullSecrets"]).is_empty()
                && (may_be_needed(&account) || !going.contains(&account.identity()))
                && let Some((_, live)) = kinds.read(&account).await?
            {
                let secrets = json!({"imagePullSecrets": live["imagePullSecrets"]});
                needs.extend(named_by(starter, &secrets)?);
            }
            for need in needs.iter().chain([&account]) {
                let user = users.entry(need.identity()).or_insert(starter.clone());
                // A pod's name changes, and says less.
                if user.kind == "Pod" && starter.kind != "Pod" {
                    user.clone_from(starter);
                }
            }
        }
    }
    Ok(users)
}

/// A pod counts until it ends, also while its workload replaces it.
fn can_start(starter: &Reference, live: &Value) -> bool {
    let is_deleted = !live["metadata"]["deletionTimestamp"].is_null();
    let is_end =
        |it: &Value| it["status"] == "True" && matches!(text(&it["type"]), "Complete" | "Failed");
    match &*starter.kind {
        "Pod" if matches!(text(&live["status"]["phase"]), "Succeeded" | "Failed") => false,
        "Pod" => !is_deleted || controller(starter, live).is_some(),
        _ if is_deleted => false,
        "ReplicaSet" | "ReplicationController" => live["spec"]["replicas"] != 0,
        "Job" => !items(&live["status"]["conditions"]).iter().any(is_end),
        _ => true,
    }
}

fn controller(object: &Reference, live: &Value) -> Option<Reference> {
    let mut links = items(&live["metadata"]["ownerReferences"]).iter();
    let link = links.find(|it| it["controller"] == true)?;
    let [version, kind, name] = ["apiVersion", "kind", "name"].map(|it| text(&link[it]));
    Some(Reference::new(version, kind, &object.namespace, name))
}

/// Whether it or one of its owners is deleted, or about to be.
fn is_doomed(starter: &Reference, starters: &Starters, going: &BTreeSet<Identity>) -> bool {
    let owner = |it: &Reference| controller(it, &starters.get(&it.identity())?.1);
    let is_gone = |it: &Reference| {
        STARTERS.contains(&(&it.api_version, &it.kind)) && !starters.contains_key(&it.identity())
    };
    // Owners may form a cycle.
    let mut line = std::iter::successors(Some(starter.clone()), owner).take(STARTERS.len());
    line.any(|it| going.contains(&it.identity()) || is_gone(&it))
}

/// What its next pods may look like.
async fn pod_specs(
    starter: &Reference,
    live: &Value,
    kinds: &mut Kinds<'_>,
) -> Result<Vec<Value>, Status> {
    let spec = &live["spec"];
    let mut specs = vec![match &*starter.kind {
        "Pod" => spec.clone(),
        "CronJob" => spec["jobTemplate"]["spec"]["template"]["spec"].clone(),
        _ => spec["template"]["spec"].clone(),
    }];
    // A StatefulSet makes pods of its former revision until a rolling update is complete.
    if let Some(name) = live["status"]["currentRevision"].as_str()
        && spec["updateStrategy"]["type"] != "OnDelete"
    {
        let revision = Reference::new("apps/v1", "ControllerRevision", &starter.namespace, name);
        let found = kinds.read(&revision).await?;
        specs.extend(found.map(|(_, it)| it["data"]["spec"]["template"]["spec"].clone()));
    }
    Ok(specs)
}

fn named_by(starter: &Reference, spec: &Value) -> Result<Vec<Reference>, Status> {
    let pod = serde_json::from_value(json!({"spec": spec}))
        .map_err(|error| Status::internal(format!("{starter} cannot be read: {error}")))?;
    let local = |kind, name: &str| Reference::new("v1", kind, &starter.namespace, name);
    let files = objects_read_by(&pod).into_iter();
    let files = files.filter_map(|target| match target {
        ReadTarget::ConfigMap(key) => Some(local("ConfigMap", &key.name)),
        ReadTarget::Secret(key) => Some(local("Secret", &key.name)),
        ReadTarget::Claim(_) | ReadTarget::NodeGenerated(_) => None,
    });
    let mut classes = vec![("node.k8s.io/v1", "RuntimeClass", &spec["runtimeClassName"])];
    // These are read only when a pod is made.
    if starter.kind != "Pod" {
        let priority = &spec["priorityClassName"];
        classes.push(("scheduling.k8s.io/v1", "PriorityClass", priority));
        for volume in items(&spec["volumes"]) {
            let class = &volume["ephemeral"]["volumeClaimTemplate"]["spec"]["storageClassName"];
            classes.push(("storage.k8s.io/v1", "StorageClass", class));
        }
    }
    let classes = classes.into_iter();
    let classes = classes.filter_map(|(version, kind, name)| {
        Some(Reference::new(version, kind, "", name.as_str()?))
    });
    Ok(files.chain(classes).collect())
}
