//! Builds the writes that register a process as a Node object, and that report the status of a node and its pods. Also
//! reads the registration from a Node.
//!
//! This module does no I/O. The Node's annotations hold the incarnation (the id of the node's current process) and the
//! [`Contact`] (the node's addresses and properties). So a new leader needs only the store to reach every node.

use k8s_openapi::api::core::v1::Node;
use kagero_raft::PeerId;
use kagero_resource::cache::nodes::{
    CONTACT, INCARNATION, NO_RUNTIME, REGISTRAR, TERMINATION_NOTICE, TerminationNotice,
    announced_termination_of, is_cloud_id,
};
use kagero_resource::cache::shutdown::{SHUTDOWN, shuts_down};
use kagero_resource::{Deletion, ObjectKey, Options, PatchType, Request, ResourceName, Verb};
use kagero_store::{Revision, View};
use memchr::memmem;
use serde_json::{Value, json};

use super::wire::Contact;

/// Annotation: when a member's machine plans to stop. It has no effect on the node (`worker/planned_stop.rs`).
pub const PLANNED_STOP: &str = "kagero.dev/planned-stop";
/// A node sends a notice with these milliseconds to say that its next notice is a shutdown. For a leader of an earlier
/// release, that next notice simply replaces this one.
pub const SHUTDOWN_FOLLOWS_MS: u64 = u64::MAX;
/// The query with which `/kagero/v1/evictions` announces a shutdown. Earlier releases ignore it.
pub const SHUTDOWN_QUERY: &str = "shutdown=true";
/// Pod conditions that a node reports only while they are true.
const TRANSIENT_CONDITIONS: [&str; 2] = ["PodResizePending", "PodResizeInProgress"];
/// The start of the [`CONTACT`] annotation in the stored JSON of a Node. A search for this text finds registered Nodes
/// without decoding them. A client cannot put this text into a Node: a label cannot have such a value, quotes inside
/// strings are escaped, and clients may not write this annotation.
const CONTACT_ANNOTATION_START: &str = "\"kagero.dev/contact\":\"{";

/// The Nodes that a Kagero process registered, each with its incarnation and contact. Other Nodes are not decoded,
/// because clients may create any number of them, of any size. A Node that cannot be decoded is skipped; the informer
/// logs that error.
pub fn registered_nodes(view: &View) -> impl Iterator<Item = (Node, PeerId, Contact)> {
    view.range("nodes/")
        .filter_map(|(_, record)| decode_registered_node(&record.value))
}

/// Decodes one stored Node, with its incarnation and contact; `None` if no Kagero process registered it.
pub fn decode_registered_node(value: &[u8]) -> Option<(Node, PeerId, Contact)> {
    memmem::find(value, CONTACT_ANNOTATION_START.as_bytes())?;
    let node = serde_json::from_slice(value).ok()?;
    let (id, contact) = read_registration(&node)?;
    Some((node, id, contact))
}

/// The incarnation and contact in a Node; `None` if no Kagero process registered it.
pub fn read_registration(node: &Node) -> Option<(PeerId, Contact)> {
    let annotations = node.metadata.annotations.as_ref()?;
    let id = u64::from_str_radix(annotations.get(INCARNATION)?, 16).ok()?;
    let contact = Contact::decode(annotations.get(CONTACT)?.as_bytes()).ok()?;
    Some((PeerId(id), contact))
}

/// The write that registers an incarnation. The write creates the Node, or patches the `existing` Node if its revision
/// is unchanged. So if two processes want the same name at the same time, one of the two writes is refused. A
/// termination notice says that the node's machine will soon be taken away. The notice of the earlier process is kept
/// if the machine is the same and has not rebooted. If the notice were dropped, pods would move back to this node until
/// the new process has announced the termination itself.
pub fn register(existing: Option<&(Node, Revision)>, id: PeerId, contact: &Contact) -> Request {
    let annotations = json!({
        INCARNATION: id.to_string(),
        CONTACT: String::from_utf8_lossy(&contact.encode()),
    });
    let mut metadata =
        json!({ "name": contact.name, "labels": node_labels(contact), "annotations": annotations });
    // Cloud integrations use the provider id to find the machine.
    let mut spec = json!({});
    if is_cloud_id(&contact.machine_id) {
        spec["providerID"] = json!(contact.machine_id);
    }
    let verb = match existing {
        None => Verb::Create(
            json!({ "apiVersion": "v1", "kind": "Node", "metadata": metadata, "spec": spec }),
        ),
        Some((old_node, revision)) => {
            let notice = inherited_notice(old_node, contact).map(|notice| TerminationNotice {
                incarnation: id.to_string(),
                ..notice
            });
            // For a worker (a node that joined with a token), remove the labels of the earlier process. Otherwise a
            // worker could take the name of a node that is gone, and so get labels that its own token does not allow.
            let old_registration = read_registration(old_node).filter(|_| contact.token.is_some());
            for key in old_registration
                .into_iter()
                .flat_map(|(_, old_contact)| old_contact.labels.into_keys())
            {
                if metadata["labels"].get(&key).is_none() {
                    metadata["labels"][key.as_str()] = Value::Null;
                }
            }
            metadata["labels"][NO_RUNTIME] = json!(contact.labels.get(NO_RUNTIME));
            metadata["annotations"][PLANNED_STOP] = Value::Null;
            metadata["resourceVersion"] = json!(revision.to_string());
            metadata["annotations"][TERMINATION_NOTICE] =
                json!(notice.as_ref().map(TerminationNotice::encode));
            Verb::Patch(
                PatchType::Merge,
                json!({ "metadata": metadata, "spec": spec }),
            )
        }
    };
    let name = existing.is_some().then(|| contact.name.clone());
    node_request(name, None, verb)
}

/// The termination notice in the earlier process's Node, if the new process runs on the same boot of the same machine.
/// A shutdown ends with its process, which may have stopped the pods of a machine that stays on.
fn inherited_notice(old_node: &Node, contact: &Contact) -> Option<TerminationNotice> {
    let (_, old_contact) = read_registration(old_node)?;
    let boot_of = |contact: &Contact| (contact.machine_id.clone(), contact.boot_id.clone());
    (boot_of(&old_contact) == boot_of(contact) && !shuts_down(old_node))
        .then(|| announced_termination_of(old_node))?
}

/// The write that announces the termination of a node's machine, or withdraws the announcement if `termination_notice`
/// is `None`.
pub fn announce_termination(node: &str, termination_notice: Option<&TerminationNotice>) -> Request {
    let text = termination_notice.map(TerminationNotice::encode);
    let patch = json!({ "metadata": { "annotations": { TERMINATION_NOTICE: text } } });
    let verb = Verb::Patch(PatchType::Merge, patch);
    node_request(Some(node.to_owned()), None, verb)
}

/// The write that announces a [shutdown](kagero_resource::cache::shutdown).
pub fn announce_shutdown(node: &str, notice: &TerminationNotice) -> Request {
    let annotations = json!({ TERMINATION_NOTICE: notice.encode(), SHUTDOWN: notice.deadline });
    let patch = json!({ "metadata": { "annotations": annotations } });
    node_request(
        Some(node.to_owned()),
        None,
        Verb::Patch(PatchType::Merge, patch),
    )
}

/// A merge patch of a Node's status.
pub fn patch_status(node: &str, status: Value) -> Request {
    let patch = json!({ "status": status });
    node_request(
        Some(node.to_owned()),
        Some("status"),
        Verb::Patch(PatchType::StrategicMerge, patch),
    )
}

/// The write that deletes a pod that its node reports as gone.
pub fn remove_pod(key: &ObjectKey, uid: &str) -> Request {
    let mut deletion = Deletion {
        grace_period_seconds: Some(0),
        ..Deletion::default()
    };
    deletion.precondition.uid = Some(uid.to_owned());
    pod_request(key, None, Verb::Delete(deletion))
}

/// The write that stores the status that a node reported for a pod. The write contains the UID, so it cannot change a
/// newer pod with the same name. Conditions that other clients have set, such as readiness gates, are kept. All other
/// fields get the reported values. `status` must be a JSON object.
pub fn patch_pod_status(key: &ObjectKey, uid: &str, mut status: Value) -> Request {
    if let Some(conditions) = status["conditions"].as_array_mut() {
        // A condition is merged into the stored one, which would keep an outdated reason or message.
        for condition in conditions.iter_mut().filter_map(Value::as_object_mut) {
            for field in ["reason", "message"] {
                condition.entry(field).or_insert(Value::Null);
            }
        }
        for name in TRANSIENT_CONDITIONS {
            if conditions.iter().all(|condition| condition["type"] != name) {
                conditions.push(json!({"type": name, "$patch": "delete"}));
            }
        }
    }
    // Without `$patch: replace`, a strategic merge patch would keep the old addresses.
    for field in ["podIPs", "hostIPs"] {
        if let Some(addresses) = status[field].as_array_mut() {
            addresses.push(json!({"$patch": "replace"}));
        }
    }
    let mut patch = json!({ "metadata": { "uid": uid } });
    patch["status"] = status;
    let verb = Verb::Patch(PatchType::StrategicMerge, patch);
    pod_request(key, Some("status"), verb)
}

fn node_labels(contact: &Contact) -> Value {
    let mut labels = json!({
        "kubernetes.io/hostname": contact.name,
        "kubernetes.io/os": "linux",
        "kubernetes.io/arch": if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" },
    });
    for (key, value) in &contact.labels {
        labels[key.as_str()] = json!(value);
    }
    labels
}

fn node_request(name: Option<String>, subresource: Option<&str>, verb: Verb) -> Request {
    Request {
        resource: ResourceName::new("", "v1", "nodes"),
        namespace: None,
        name,
        subresource: subresource.map(str::to_owned),
        verb,
        options: Options::default(),
        user: REGISTRAR.to_owned(),
        groups: Vec::new(),
    }
}

fn pod_request(key: &ObjectKey, subresource: Option<&str>, verb: Verb) -> Request {
    Request {
        resource: ResourceName::new("", "v1", "pods"),
        namespace: Some(key.namespace.clone()),
        name: Some(key.name.clone()),
        subresource: subresource.map(str::to_owned),
        verb,
        options: Options::default(),
        user: REGISTRAR.to_owned(),
        groups: Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::contact;

    #[test]
    fn a_termination_notice_stays_until_the_machine_reboots() {
        let notice = TerminationNotice {
            incarnation: PeerId(1).to_string(),
            since: "2026-01-01T00:00:00Z".parse().unwrap(),
            deadline: "2026-01-01T00:02:00Z".parse().unwrap(),
        };
        let annotations = json!({
            INCARNATION: PeerId(1).to_string(),
            CONTACT: String::from_utf8(contact(4).encode().to_vec()).unwrap(),
            TERMINATION_NOTICE: notice.encode(),
        });
        let node = json!({ "metadata": { "name": "n4", "annotations": annotations } });
        let old_node = (serde_json::from_value(node).unwrap(), 7);
        let kept_notice = |contact: &Contact| {
            let Verb::Patch(_, patch) = register(Some(&old_node), PeerId(2), contact).verb else {
                panic!("expected a patch request");
            };
            let text = patch["metadata"]["annotations"][TERMINATION_NOTICE].as_str();
            text.map(|text| serde_json::from_str::<TerminationNotice>(text).unwrap())
        };
        let expected = TerminationNotice {
            incarnation: PeerId(2).to_string(),
            ..notice
        };
        assert_eq!(kept_notice(&contact(4)), Some(expected));
        let mut rebooted = contact(4);
        rebooted.boot_id = "another".into();
        assert_eq!(kept_notice(&rebooted), None);
        let mut replaced = contact(4);
        replaced.machine_id = "another".into();
        assert_eq!(kept_notice(&replaced), None);
    }

    #[test]
    fn a_reported_condition_loses_its_old_reason_and_message() {
        let status = json!({"conditions": [{"type": "Ready", "status": "True"}]});
        let request = patch_pod_status(&ObjectKey::new("default", "p"), "uid", status);
        let Verb::Patch(_, patch) = request.verb else {
            panic!("expected a patch request");
        };
        let expected = json!({"type": "Ready", "status": "True", "reason": null, "message": null});
        assert_eq!(patch["status"]["conditions"][0], expected);
    }

    #[test]
    fn a_worker_does_not_inherit_the_labels_of_the_earlier_process() {
        let mut old_contact = contact(4);
        old_contact
            .labels
            .insert("trusted".to_owned(), "yes".to_owned());
        let Verb::Create(node) = register(None, PeerId(1), &old_contact).verb else {
            panic!("expected a create request");
        };
        let old_node = (serde_json::from_value(node).unwrap(), 7);
        let mut new_contact = contact(4);
        new_contact.token = Some("worker-token".to_owned());
        let Verb::Patch(_, patch) = register(Some(&old_node), PeerId(2), &new_contact).verb else {
            panic!("expected a patch request");
        };
        assert_eq!(
            patch["metadata"]["labels"].get("trusted"),
            Some(&Value::Null)
        );
    }
}
