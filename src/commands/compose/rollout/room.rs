//! Stops an old pod early if its successor can start only in its place.

use std::collections::BTreeMap;

use anyhow::Context;
use k8s_openapi::api::core::v1::PodSpec;
use kagero_client::client::{ClientError, Patch};
use kagero_resource::cache::pods::{AmountKind, totals};
use kagero_resource::grounds::scheduling::Obstacle;
use kagero_resource::schema::quantity::Quantity;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::json::{condition, entries, items, kind, name, pod_spec, text};
use crate::namespace::Namespace;
use crate::readiness::{Snapshot, is_over, is_ready};

/// What another pod can cause.
const CROWDING: [Obstacle; 5] = [
    Obstacle::Insufficient,
    Obstacle::TooManyPods,
    Obstacle::HostPortInUse,
    Obstacle::PodAntiAffinity,
    Obstacle::ExistingAntiAffinity,
];

/// By the names that a quota uses.
type Amounts = BTreeMap<String, u64>;

/// An old pod whose end gives a new one its node or its share of a quota. If that is not certain, none.
pub async fn in_the_way<'s>(
    namespace: &Namespace,
    snapshot: &'s Snapshot,
    workload: &'s Value,
) -> anyhow::Result<Option<&'s Value>> {
    let mut old: Vec<_> = snapshot.old_pods(workload).collect();
    old.sort_by_key(|pod| is_ready(pod));
    if condition(workload, "ReplicaFailure", "True").is_some() && !old.is_empty() {
        let quotas = namespace.list("ResourceQuota", "api/v1", "resourcequotas");
        let quotas = quotas.await.context("reading the namespace's quotas")?;
        return Ok(old
            .into_iter()
            .find(|it| frees_quota(&quotas, it, workload)));
    }
    let Some(new) = snapshot.new_pods(workload).find(|pod| is_crowded_out(pod)) else {
        return Ok(None);
    };
    for pod in old.into_iter().filter(|it| has_place_for(it, new)) {
        if !asks_for_more(new, pod) || fits_instead(namespace, new, pod).await? {
            return Ok(Some(pod));
        }
    }
    Ok(None)
}

/// The workload's own spec stays as the file has it.
pub async fn stop(
    namespace: &Namespace,
    snapshot: &Snapshot,
    workload: &Value,
    old: &Value,
) -> anyhow::Result<()> {
    let set_of = |pod: &Value| pod["metadata"]["ownerReferences"][0]["name"].clone();
    let stopped = if kind(workload) == "DaemonSet" {
        let path = namespace.path("api/v1", &format!("pods/{}", name(old)));
        namespace.client.delete(&path).await.map(drop)
    } else {
        let set = set_of(old);
        let fellows = snapshot.old_pods(workload).filter(|it| set_of(it) == set);
        let change = json!({"spec": {"replicas": fellows.count() - 1}});
        let path = namespace.path("apis/apps/v1", &format!("replicasets/{}", text(&set)));
        let patched = namespace.client.patch(&path, Patch::Merge, &change);
        patched.await.map(drop)
    };
    stopped.with_context(|| format!("stopping the pod {} to make room", name(old)))
}

pub fn is_crowded_out(pod: &Value) -> bool {
    let message = condition(pod, "PodScheduled", "False").unwrap_or_default();
    CROWDING.iter().any(|it| it.is_in(message))
}

/// Whether the old pod has a node that the new one may choose.
fn has_place_for(old: &Value, new: &Value) -> bool {
    let wishes = ["/spec/nodeSelector", "/spec/affinity/nodeAffinity"];
    let is_met = |wish: &&str| {
        new.pointer(wish)
            .is_none_or(|it| old.pointer(wish) == Some(it))
    };
    old["spec"]["nodeName"].is_string() && wishes.iter().all(is_met)
}

fn asks_for_more(new: &Value, old: &Value) -> bool {
    let had = needs(old);
    let is_more = |(key, amount): (&String, &u64)| {
        key.starts_with("requests.") && *amount > had.get(key).copied().unwrap_or(0)
    };
    needs(new).iter().any(is_more)
}

/// False for a user who may not see the node and its pods.
async fn fits_instead(namespace: &Namespace, new: &Value, old: &Value) -> anyhow::Result<bool> {
    let node = text(&old["spec"]["nodeName"]);
    let (own, pods) = (
        format!("/api/v1/nodes/{node}"),
        format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{node}"),
    );
    let (own, pods) =
        match futures::try_join!(namespace.client.get(&own), namespace.client.get(&pods)) {
            Err(ClientError::Refused {
                code: 403 | 404, ..
            }) => return Ok(false),
            other => other.with_context(|| format!("reading what room {node} has"))?,
        };
    let stays = |pod: &&Value| !is_over(pod) && pod["metadata"]["uid"] != old["metadata"]["uid"];
    let all = items(&pods["items"]).filter(stays).chain([new]);
    let all: Vec<_> = all.map(needs).collect();
    Ok(amounts(&own["status"]["allocatable"])
        .iter()
        .all(|(key, room)| {
            let parts = all.iter().filter_map(|it| it.get(key));
            parts.fold(0_u64, |sum, part| sum.saturating_add(*part)) <= *room
        }))
}

/// Whether a new pod exceeds a quota, and would exceed none without the old one.
fn frees_quota(quotas: &[Value], old: &Value, workload: &Value) -> bool {
    let had = needs(old);
    // What the template leaves out, a LimitRange fills in as before.
    let mut wanted = had.clone();
    wanted.extend(needs(workload));
    let fits_without = |freed: &Amounts| {
        quotas.iter().all(|quota| {
            let [hard, used] = ["hard", "used"].map(|key| amounts(&quota["status"][key]));
            wanted.iter().all(|(key, amount)| {
                let [used, freed] = [&used, freed].map(|it| it.get(key).copied().unwrap_or(0));
                let total = used.saturating_sub(freed).saturating_add(*amount);
                hard.get(key).is_none_or(|hard| total <= *hard)
            })
        })
    };
    !fits_without(&Amounts::new()) && fits_without(&had)
}

/// What a pod, or each pod of a workload, takes. The API has validated it.
fn needs(object: &Value) -> Amounts {
    let spec = PodSpec::deserialize(pod_spec(object)).unwrap_or_default();
    let mut needs = Amounts::from(["pods", "count/pods"].map(|key| (key.to_owned(), 1)));
    for (prefix, amount_kind) in [
        ("", AmountKind::Requests),
        ("requests.", AmountKind::Requests),
        ("limits.", AmountKind::Limits),
    ] {
        let sums = totals(&spec, amount_kind).unwrap_or_default().into_iter();
        needs.extend(sums.map(|(key, sum)| (format!("{prefix}{key}"), sum)));
    }
    needs
}

/// In the units of [`totals`].
fn amounts(list: &Value) -> Amounts {
    let amount = |(key, value): (&String, &Value)| {
        let quantity = Quantity::parse(text(value)).ok()?;
        let is_cpu = key.rsplit('.').next() == Some("cpu");
        let amount = if is_cpu {
            quantity.millis()
        } else {
            quantity.value()
        };
        Some((key.clone(), amount))
    };
    entries(list).filter_map(amount).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(memory: &str) -> Value {
        let resources = json!({"requests": {"memory": memory}});
        json!({"spec": {"nodeName": "n", "containers": [{"name": "web", "resources": resources}]}})
    }

    #[test]
    fn an_old_pod_stops_for_a_quota_only_if_that_is_enough() {
        for (key, hard, used, wanted, expected) in [
            ("requests.memory", "1Gi", "600Mi", "600Mi", true),
            ("requests.memory", "1Gi", "600Mi", "1Gi", true),
            ("requests.memory", "1Gi", "600Mi", "2Gi", false),
            ("requests.memory", "2Gi", "600Mi", "600Mi", false),
            ("pods", "1", "1", "2Gi", true),
            ("pods", "1", "2", "600Mi", false),
        ] {
            let quota = json!({"status": {"hard": {key: hard}, "used": {key: used}}});
            let workload = json!({"spec": {"template": pod(wanted)}});
            let frees = frees_quota(&[quota], &pod("600Mi"), &workload);
            assert_eq!(frees, expected, "{key} {hard} {used} {wanted}");
        }
    }

    #[test]
    fn an_old_pods_place_is_certain_only_for_the_same_wishes() {
        let (old, mut new) = (pod("600Mi"), pod("600Mi"));
        assert!(has_place_for(&old, &new) && !asks_for_more(&new, &old));
        assert!(asks_for_more(&pod("601Mi"), &old));
        new["spec"]["nodeSelector"] = json!({"disk": "fast"});
        assert!(!has_place_for(&old, &new));
    }
}
