//! Decides whether a restore is done: nothing has failed, and the pods of what came back are ready.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::Context;
use k8s_openapi::api::core::v1::Pod;
use kagero_records::backups::{self, RestoreReport};
use kagero_resource::cache::pods;
use kagero_resource::cache::storage::RESTORE_FROM;
use kagero_resource::request::FORMER_UIDS;
use serde::Deserialize;
use serde_json::Value;

use crate::client::{self, Client};
use crate::outcome::Outcome;
use crate::status::items;
use crate::wait::{self, Deadline, TimedOut, not_yet};

/// How long the pods may take without `--timeout`. New machines must pull all images.
const PODS_TIMEOUT: Duration = Duration::from_secs(600);
const CLAIMS: &str = "persistentvolumeclaims";
const PODS: &str = "pods";
const VOLUMES: &str = "persistentvolumes";
/// The resources that keep pods running, as a report names them.
const WORKLOADS: [&str; 5] = [
    "daemonsets.apps",
    "deployments.apps",
    "replicasets.apps",
    "replicationcontrollers",
    "statefulsets.apps",
];

/// The names of restored objects, by resource and namespace.
type Restored<'a> = BTreeMap<(&'a str, &'a str), BTreeSet<&'a str>>;

/// What the restore has left undone. Unless it has failures, this waits for the pods.
pub async fn outcome(client: &Client, report: &RestoreReport, deadline: Deadline) -> Outcome {
    let mut outcome = failures(report);
    if !outcome.is_done() {
        return outcome;
    }
    let client = client.clone().with_timeout(client::TIMEOUT_DEFAULT);
    let (restored, mut lagging) = (with_pods(report), Vec::new());
    let all_ready = wait::until(deadline.or_after(PODS_TIMEOUT), async || {
        lagging = not_ready(&client, &restored).await?;
        match &lagging[..] {
            [] => Ok(()),
            [only] => not_yet(only),
            [first, others @ ..] => not_yet(format!("{first}, and {} more", others.len())),
        }
    });
    if let Err(mut error) = all_ready.await {
        if let Some(timed_out) = error.downcast_mut::<TimedOut>()
            && !lagging.is_empty()
        {
            timed_out.reason = lagging.join("; ");
        }
        let remedy = "The objects and the data are back. `kagero status` says why the pods wait";
        outcome.undone("the restored pods do not all run", error, remedy);
    }
    outcome
}

/// What earlier restores have brought back. Its pods may not run yet, although nothing is missing any more.
pub async fn earlier(
    client: &Client,
    namespace: Option<&str>,
    deadline: Deadline,
) -> anyhow::Result<Vec<backups::Outcome>> {
    let client = client.clone().with_timeout(client::TIMEOUT_DEFAULT);
    let list = wait::until(deadline.or_after(PODS_TIMEOUT), async || {
        let mut found = Vec::new();
        for resource in WORKLOADS.into_iter().chain([PODS, VOLUMES]) {
            let scope = namespace.filter(|_| resource != VOLUMES);
            let list = client.get(&path_of(resource, scope)).await?;
            let restored = items(&list).iter();
            found.extend(restored.filter_map(|it| as_restored(resource, it, namespace)));
        }
        Ok(found)
    });
    list.await
        .context("the objects are back, but it is not known whether their pods run")
}

/// The entry of an object that a restore has made. A volume stands for its claim.
fn as_restored(resource: &str, object: &Value, only: Option<&str>) -> Option<backups::Outcome> {
    let meta = &object["metadata"];
    let (resource, named, is_restored) = if resource == VOLUMES {
        let is_filled = meta["annotations"][RESTORE_FROM].is_string();
        let is_bound = object["status"]["phase"] == "Bound";
        (CLAIMS, &object["spec"]["claimRef"], is_filled && is_bound)
    } else {
        // A ReplicaSet has the annotations of its Deployment.
        let is_derived = meta["ownerReferences"][0]["kind"] == "Deployment";
        let has_mark = meta["annotations"][FORMER_UIDS].is_string();
        (resource, meta, has_mark && !is_derived)
    };
    let (namespace, name) = (named["namespace"].as_str()?, named["name"].as_str()?);
    let is_wanted = meta["deletionTimestamp"].is_null() && only.is_none_or(|it| it == namespace);
    (is_restored && is_wanted).then(|| backups::Outcome {
        object: format!("{resource} {namespace}/{name}"),
        note: String::new(),
    })
}

fn path_of(resource: &str, namespace: Option<&str>) -> String {
    let scope = namespace.map_or_else(String::new, |name| format!("namespaces/{name}/"));
    match resource.split_once('.') {
        Some((plural, group)) => format!("/apis/{group}/v1/{scope}{plural}"),
        None => format!("/api/v1/{scope}{resource}"),
    }
}

/// The objects that the member could not restore.
pub(super) fn failures(report: &RestoreReport) -> Outcome {
    let remedy = match &*report.snapshot {
        "" => "Fix that, and repeat this".to_owned(),
        id => format!("To go on, repeat this with --from {id}"),
    };
    let mut outcome = Outcome::default();
    for failure in &report.failed {
        let what = format!("{} is not restored", failure.object);
        outcome.undone(what, &failure.note, &remedy);
    }
    outcome
}

/// The restored objects that have pods.
fn with_pods(report: &RestoreReport) -> Restored<'_> {
    let mut restored = Restored::new();
    for entry in &report.restored {
        if let Some((resource, key)) = entry.object.split_once(' ')
            && let Some((namespace, name)) = key.split_once('/')
            && (WORKLOADS.contains(&resource) || [CLAIMS, PODS].contains(&resource))
        {
            let names = restored.entry((resource, namespace)).or_default();
            names.insert(name);
        }
    }
    restored
}

/// A phrase for each workload or pod that is not ready.
async fn not_ready(client: &Client, restored: &Restored<'_>) -> anyhow::Result<Vec<String>> {
    let mut phrases = Vec::new();
    for (&(resource, namespace), names) in restored {
        let listed = if resource == CLAIMS { PODS } else { resource };
        let path = path_of(listed, Some(namespace));
        for object in items(&client.get(&path).await?) {
            let name = object["metadata"]["name"].as_str().unwrap_or_default();
            let is_concerned = match resource {
                CLAIMS => mounts_any(object, names),
                _ => names.contains(name),
            };
            if !is_concerned {
                continue;
            }
            if WORKLOADS.contains(&resource) {
                let lack = lack_of_pods(object);
                phrases.extend(lack.map(|lack| format!("{resource} {namespace}/{name} {lack}")));
            } else if !runs(&Pod::deserialize(object)?) {
                phrases.push(format!("the pod {namespace}/{name} is not ready"));
            }
        }
    }
    phrases.sort();
    phrases.dedup();
    Ok(phrases)
}

fn mounts_any(pod: &Value, claims: &BTreeSet<&str>) -> bool {
    let volumes = pod["spec"]["volumes"].as_array().into_iter().flatten();
    volumes
        .filter_map(|volume| volume["persistentVolumeClaim"]["claimName"].as_str())
        .any(|claim| claims.contains(claim))
}

/// A pod that has ended, such as an earlier Job's, is not waited for.
fn runs(pod: &Pod) -> bool {
    let is_well = pods::is_ready(pod) || kagero_resource::cache::endings::is_complete(pod);
    pods::is_terminated(pod) || (is_well && !pods::is_terminating(pod))
}

/// `None` if all pods that the workload wants are ready.
fn lack_of_pods(workload: &Value) -> Option<String> {
    let (spec, status) = (&workload["spec"], &workload["status"]);
    if spec["paused"] == true {
        return None;
    }
    if status["observedGeneration"].is_null() {
        return Some("has no pods yet".to_owned());
    }
    let number = |fields: [&Value; 2]| fields.into_iter().find_map(Value::as_u64).unwrap_or(0);
    let wanted = number([&spec["replicas"], &status["desiredNumberScheduled"]]);
    let ready = number([&status["readyReplicas"], &status["numberReady"]]);
    (ready < wanted).then(|| format!("has {ready} of {wanted} pods ready"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_workload_is_awaited_until_its_controller_has_counted_enough_ready_pods() {
        let lack = |spec, status| lack_of_pods(&json!({"spec": spec, "status": status}));
        let two = || json!({"replicas": 2});
        assert_eq!(lack(json!({}), json!({})).unwrap(), "has no pods yet");
        assert_eq!(
            lack(two(), json!({"observedGeneration": 1, "readyReplicas": 1})).unwrap(),
            "has 1 of 2 pods ready"
        );
        let daemons = json!({"observedGeneration": 1, "desiredNumberScheduled": 3});
        assert_eq!(lack(json!({}), daemons).unwrap(), "has 0 of 3 pods ready");
        let ready = json!({"observedGeneration": 1, "readyReplicas": 2});
        assert_eq!(lack(two(), ready), None);
        let none = json!({"observedGeneration": 1});
        assert_eq!(lack(json!({"replicas": 0}), none), None);
    }
}
