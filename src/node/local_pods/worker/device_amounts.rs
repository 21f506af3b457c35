//! Keeps the resources of this node's device plug-ins in its Node: their names in an annotation, and their counts in
//! `capacity` and `allocatable`.
//!
//! The leader writes the rest of the status. Both merge, so resources that an operator has added stay too.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use actix::Recipient;
use futures::FutureExt;
use k8s_openapi::api::core::v1::Node;
use kagero_agent::devices::Amounts;
use kagero_interfaces::devices::Devices;
use kagero_protocol::messages::Submit;
use kagero_records::devices::{PLUGIN_RESOURCES, is_device_resource};
use kagero_replica::replica::Replica;
use kagero_resource::schema::quantity::Quantity;
use kagero_resource::{ObjectKey, Writer};
use kagero_store::Record;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::sleep;

const WRITER: Writer = Writer {
    user: "system:kagero:device-plugins",
};
/// The pause after a write of counts, or a failed one. A plug-in whose list keeps changing must not flood the cluster.
const PAUSE: Duration = Duration::from_secs(1);

/// Runs until the node stops. While the node has no plug-in, it does not watch its Node.
pub async fn publish(
    node: String,
    devices: Rc<Devices>,
    replica: Replica,
    submit: Recipient<Submit>,
) {
    let key = format!("nodes//{node}");
    let first = replica.clone().next().await;
    let Some(stored) = first.map(|update| decode(update.view.get(&key))) else {
        return;
    };
    let source = replica.clone();
    devices.expect_plugins(listed(&stored), move |name| {
        let update = source.clone().next().now_or_never().flatten();
        let node = decode(update.as_ref().and_then(|it| it.view.get(&key)));
        !node["status"]["capacity"][name].is_null() && listed(&node).all(|other| other != name)
    });
    drop(stored);
    let mut amounts = devices.amounts();
    while amounts.wait_for(|all| !all.is_empty()).await.is_ok() {
        let kept = keep_published(&node, &mut amounts, replica.clone(), &submit);
        if kept.await.is_none() {
            return;
        }
    }
}

/// Returns once the Node has lost the last resource; `None` if the node stops.
async fn keep_published(
    node: &str,
    amounts: &mut watch::Receiver<BTreeMap<String, Amounts>>,
    mut replica: Replica,
    submit: &Recipient<Submit>,
) -> Option<()> {
    let (key, object_key) = (format!("nodes//{node}"), ObjectKey::new("", node));
    let mut stored = replica.next().await?.view.get(&key).cloned();
    let mut has_failed = false;
    loop {
        let wanted = amounts.borrow_and_update().clone();
        let correction = correction(&decode(stored.as_ref()), &wanted);
        let has_counts = matches!(correction, Some(Correction::Counts(_)));
        let written = match correction.filter(|_| stored.is_some()) {
            None if wanted.is_empty() => return Some(()),
            None => Ok(()),
            Some(Correction::Counts(status)) => {
                let request = WRITER.patch_status::<Node>(&object_key, status);
                Submit::one(submit, request).await.map(drop)
            }
            Some(Correction::Names(patch)) => {
                let request = WRITER.patch::<Node>(&object_key, patch);
                Submit::one(submit, request).await.map(drop)
            }
        };
        if let (Err(error), false) = (&written, has_failed) {
            tracing::warn!(%error, "cannot write this node's devices into its Node; trying again");
        }
        has_failed = written.is_err();
        if has_failed || has_counts {
            sleep(PAUSE).await;
        }
        let revision = stored.as_ref().map(|it| it.mod_revision);
        loop {
            tokio::select! {
                biased;
                update = replica.next() => {
                    stored = update?.view.get(&key).cloned();
                    if has_failed || revision != stored.as_ref().map(|it| it.mod_revision) {
                        break;
                    }
                }
                changed = amounts.changed() => break changed.ok()?,
                () = std::future::ready(()), if has_failed => break,
            }
        }
    }
}

fn decode(node: Option<&Record>) -> Value {
    let decoded = node.and_then(|record| serde_json::from_slice(&record.value).ok());
    decoded.unwrap_or_default()
}

/// The resources in the Node's annotation.
fn listed(node: &Value) -> impl Iterator<Item = &str> {
    let text = node["metadata"]["annotations"][PLUGIN_RESOURCES].as_str();
    let names = text.unwrap_or_default().split(',');
    names.filter(|name| is_device_resource(name))
}

/// A merge patch.
#[derive(Debug, PartialEq)]
enum Correction {
    /// Of the Node's status.
    Counts(Value),
    /// Of the Node.
    Names(Value),
}

/// The next write towards what is `wanted`. A resource has counts only while the annotation lists it. So a pod that was
/// scheduled by them waits for the plug-in, whatever the machine has lost since.
fn correction(node: &Value, wanted: &BTreeMap<String, Amounts>) -> Option<Correction> {
    let mut patch = Value::Null;
    for name in listed(node) {
        let stored = |field: &str| {
            let amount = node["status"][field][name].as_str()?;
            Some(Quantity::parse(amount).ok()?.value() as usize)
        };
        let amounts = wanted.get(name);
        let capacity = amounts.map(|it| it.capacity.or(stored("capacity")).unwrap_or_default());
        for (field, amount) in [
            ("capacity", capacity),
            ("allocatable", amounts.map(|it| it.allocatable)),
        ] {
            if stored(field) != amount {
                patch[field][name] = json!(amount.map(|amount| amount.to_string()));
            }
        }
    }
    if !patch.is_null() {
        return Some(Correction::Counts(patch));
    }
    let names: Vec<&str> = wanted.keys().map(String::as_str).collect();
    let text = (!names.is_empty()).then(|| names.join(","));
    let patch = json!({"metadata": {"annotations": {PLUGIN_RESOURCES: text}}});
    listed(node).ne(names).then_some(Correction::Names(patch))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_resources_of_plugins_are_corrected_and_have_counts_only_while_listed() {
        let amounts = json!({"cpu": "2", "a.io/by-hand": "1", "a.io/gone": "1", "a.io/many": "1k", "a.io/silent": "2"});
        let list = |names| json!({"metadata": {"annotations": {PLUGIN_RESOURCES: names}}});
        let mut node = list("a.io/gone,a.io/many,a.io/silent,cpu");
        node["status"] = json!({"capacity": amounts, "allocatable": amounts});
        let wanted = [
            ("a.io/many", Some(1_000), 1_000),
            ("a.io/new", Some(3), 2),
            ("a.io/silent", None, 0),
        ];
        let wanted = BTreeMap::from(wanted.map(|(name, capacity, allocatable)| {
            let amounts = Amounts {
                capacity,
                allocatable,
            };
            (name.to_owned(), amounts)
        }));
        for expected in [
            Correction::Counts(json!({
                "capacity": {"a.io/gone": null},
                "allocatable": {"a.io/gone": null, "a.io/silent": "0"},
            })),
            Correction::Names(list("a.io/many,a.io/new,a.io/silent")),
            Correction::Counts(
                json!({"capacity": {"a.io/new": "3"}, "allocatable": {"a.io/new": "2"}}),
            ),
        ] {
            assert_eq!(correction(&node, &wanted).as_ref(), Some(&expected));
            match expected {
                Correction::Counts(patch) => json_patch::merge(&mut node["status"], &patch),
                Correction::Names(patch) => json_patch::merge(&mut node, &patch),
            }
        }
        assert_eq!(correction(&node, &wanted), None);
    }
}
