//! [`WorkerGuard`] checks the messages of a *worker*: a node that only runs pods and is not a Raft member. An attacker
//! may control a worker, so a worker may report only on the pods that the leader has sent to it.
//!
//! Messages of members are not checked: members have the cluster's secret, and could write everything themselves.

use std::collections::{BTreeMap, VecDeque};

use kagero_interfaces::network::{Network, PeerRole};
use kagero_protocol::node_messages::{HeldPod, NodeDescription, WirePod};
use kagero_protocol::wire::ToLeader;
use kagero_resource::ObjectKey;
use kagero_trust::Seals;
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::SessionTarget;
use super::addresses::AddressFilter;

/// The size limit of a pod's status. A pod with the maximum of 256 containers needs about 200 KB.
const STATUS_BYTES_MAX: usize = 256 << 10;
/// The size limit of all *held* pods of a worker: the pods that it still runs from an earlier epoch (generation of the
/// cluster). The leader decodes them all at once.
const HELD_BYTES_MAX: usize = 16 << 20;
/// The size limit of pod updates queued for a worker. Above the limit, reconnecting and resending all pods is cheaper.
const QUEUED_BYTES_MAX: usize = 16 << 20;
/// The length limit of each string in a node's description. The limit is needed because every node stores the Node
/// objects, and Node objects do not count towards the size quota of the cluster's state.
const TEXT_CHARS_MAX: usize = 1_024;
/// The maximum number of addresses of a node. An honest node has one address for IPv4 and one for IPv6.
const ADDRESSES_MAX: usize = 4;
/// The maximum number of containers per pod (regular, init and ephemeral) whose usage or status is kept.
const CONTAINERS_MAX: usize = 768;
/// The pod conditions that `kubernetes/agent/status.rs` writes. A worker may not report other conditions, because those belong to
/// controllers and would accumulate in the pod's status.
const CONDITIONS: [&str; 7] = [
    "ContainersReady",
    "DisruptionTarget",
    "Initialized",
    "PodResizeInProgress",
    "PodResizePending",
    "PodScheduled",
    "Ready",
];
/// The longest name of a container, in bytes.
const CONTAINER_NAME_BYTES_MAX: usize = 63;

/// Validates one worker's messages on one connection.
pub(super) struct WorkerGuard {
    node: String,
    /// Creates and verifies *seals*: signatures that tie a pod to a node.
    seals: Seals,
    addresses: AddressFilter,
    /// The pods that were sent to the worker, by UID.
    pods: BTreeMap<String, ObjectKey>,
    /// Whether the worker has opened the session.
    is_open: bool,
    /// The total size of the held pods that the worker has reported.
    held_bytes: usize,
    /// The size of the changed pods in each message that may still be queued, in bytes. The oldest message comes first.
    sent_sizes: VecDeque<usize>,
}

#[derive(Deserialize)]
struct PodHeader {
    metadata: Metadata,
}

#[derive(Deserialize)]
struct Metadata {
    namespace: String,
    name: String,
}

/// The lists in a pod's status.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct StatusLists {
    conditions: Option<Vec<Condition>>,
    container_statuses: Option<Vec<IgnoredAny>>,
    init_container_statuses: Option<Vec<IgnoredAny>>,
    ephemeral_container_statuses: Option<Vec<IgnoredAny>>,
    resource_claim_statuses: Option<IgnoredAny>,
}

#[derive(Deserialize)]
struct Condition {
    r#type: String,
}

/// Whether an honest worker could have written the lists in this status. A status with thousands of list entries would
/// cost the leader 200 ms to process.
fn is_plausible_status(status: &[u8]) -> bool {
    let Ok(lists) = serde_json::from_slice::<StatusLists>(status) else {
        return false;
    };
    let conditions = lists.conditions.unwrap_or_default();
    let containers = [
        lists.container_statuses,
        lists.init_container_statuses,
        lists.ephemeral_container_statuses,
    ];
    let containers: usize = containers.iter().flatten().map(Vec::len).sum();
    containers <= CONTAINERS_MAX
        && lists.resource_claim_statuses.is_none()
        && conditions.len() <= CONDITIONS.len()
        && conditions
            .iter()
            .all(|condition| CONDITIONS.contains(&condition.r#type.as_str()))
}

impl WorkerGuard {
    /// Creates a guard for a worker. Returns `None` for a member.
    pub(super) fn for_worker(
        peer_role: &PeerRole,
        target: &SessionTarget,
        network: &dyn Network,
    ) -> Option<Self> {
        let PeerRole::Worker(worker) = peer_role else {
            return None;
        };
        let secret = network
            .secret()
            .expect("a node that authenticated a worker has the secret");
        let own_cidrs = target.node_pod_cidrs.as_deref();
        let all_cidrs = target.cluster_pod_cidrs.as_deref();
        Some(Self {
            addresses: AddressFilter::new(&target.address, own_cidrs, all_cidrs)
                .with_leader_address(&target.leader_address),
            ..Self::new(&worker.node, Seals::new(&secret))
        })
    }

    fn new(node: &str, seals: Seals) -> Self {
        Self {
            node: node.to_owned(),
            seals,
            addresses: AddressFilter::default(),
            pods: BTreeMap::new(),
            is_open: false,
            held_bytes: 0,
            sent_sizes: VecDeque::new(),
        }
    }

    /// Remembers the pods that are sent to the worker, and adds a seal to each pod. If `full` is true, `upsert`
    /// replaces all earlier pods. After a recovery, the seal proves that a leader assigned the pod to this worker.
    pub(super) fn record_sent(&mut self, full: bool, upsert: &mut [WirePod], remove: &[String]) {
        if full {
            self.pods.clear();
        }
        for uid in remove {
            self.pods.remove(uid);
        }
        for assignment in upsert {
            assignment.signature = self.seals.seal(&self.node, &assignment.pod).into();
            if !self.pods.contains_key(&assignment.uid)
                && let Ok(PodHeader { metadata }) = serde_json::from_slice(&assignment.pod)
            {
                let key = ObjectKey::new(metadata.namespace, metadata.name);
                self.pods.insert(assignment.uid.clone(), key);
            }
        }
    }

    /// Records the size of the `changed` pods, and returns whether too many bytes are queued for the worker. `queued`
    /// is the number of messages in the queue. Each status report changes a pod, and the leader sends the changed pod
    /// back to the worker. So without a limit, a worker that reports quickly and reads slowly could fill the leader's
    /// memory.
    pub(super) fn is_behind(&mut self, queued: usize, changed: &[WirePod]) -> bool {
        let delivered = self.sent_sizes.len().saturating_sub(queued);
        self.sent_sizes.drain(..delivered);
        let bytes: usize = self.sent_sizes.iter().sum();
        self.sent_sizes
            .push_back(changed.iter().map(|wire| wire.pod.len()).sum());
        bytes > QUEUED_BYTES_MAX
    }

    fn is_assigned(&self, uid: &str, namespace: &str, name: &str) -> bool {
        let key = self.pods.get(uid);
        key.is_some_and(|key| key.namespace == namespace && key.name == name)
    }

    fn has_valid_seal(&self, held: &HeldPod) -> bool {
        self.seals.verify(&held.signature, &self.node, &held.pod)
    }

    /// Adds the size of a held pod to `held_bytes`. Returns whether the pod is within the size limits.
    fn add_to_held_bytes(&mut self, held: &HeldPod) -> bool {
        self.held_bytes += held.uid.len() + held.pod.len() + held.status.len();
        self.held_bytes <= HELD_BYTES_MAX && held.status.len() <= STATUS_BYTES_MAX
    }

    fn sanitize(&self, mut description: NodeDescription) -> NodeDescription {
        let usage = &mut description.usage;
        usage.retain(|pod| {
            let mut names = pod.containers.keys();
            self.pods.contains_key(&pod.uid)
                && names.len() <= CONTAINERS_MAX
                && names.all(|name| name.len() <= CONTAINER_NAME_BYTES_MAX)
        });
        usage.truncate(self.pods.len());
        self.addresses.sanitize_node(&mut description.addresses);
        description.addresses.truncate(ADDRESSES_MAX);
        if let Some(public) = &mut description.public_addresses {
            public.retain(|address| self.addresses.is_allowed(*address));
            public.truncate(ADDRESSES_MAX);
        }
        // A quantity above `i64::MAX` would make the Node invalid, and then no client could cordon the Node.
        for amount in [
            &mut description.memory_bytes,
            &mut description.disk_bytes,
            &mut description.pods_max,
        ] {
            *amount = (*amount).min(i64::MAX as u64);
        }
        truncate_text(&mut description.container_runtime_version);
        truncate_text(&mut description.kernel_version);
        truncate_text(&mut description.os_image);
        if let Some(problem) = &mut description.problem {
            truncate_text(problem);
        }
        description
    }

    /// Removes the parts of a message that the worker is not allowed to report.
    pub(super) fn filter(&mut self, message: ToLeader) -> ToLeader {
        let received_count = entry_count(&message);
        let accepted = match message {
            ToLeader::HeldPods(mut pods) => {
                pods.retain(|pod| self.has_valid_seal(pod) && self.add_to_held_bytes(pod));
                for pod in &mut pods {
                    self.addresses.sanitize_pod_status(&mut pod.status);
                }
                ToLeader::HeldPods(pods)
            }
            ToLeader::Reports(mut reports) => {
                reports.retain(|pod| self.is_assigned(&pod.uid, &pod.namespace, &pod.name));
                reports.retain(|pod| pod.status.len() <= STATUS_BYTES_MAX);
                reports.retain(|pod| pod.gone || is_plausible_status(&pod.status));
                for pod in &mut reports {
                    self.addresses.sanitize_pod_status(&mut pod.status);
                }
                ToLeader::Reports(reports)
            }
            ToLeader::PodEvents(mut events) => {
                events.retain(|pod| self.is_assigned(&pod.uid, &pod.namespace, &pod.name));
                ToLeader::PodEvents(events)
            }
            ToLeader::Opened(description) if !self.is_open => {
                self.is_open = true;
                ToLeader::Opened(self.sanitize(description))
            }
            // `Opened` makes the leader send all pods and Secrets, which is expensive. So a repeated `Opened` is
            // treated as `Alive`, the ordinary reply to a poll.
            ToLeader::Opened(description) | ToLeader::Alive(description) => {
                ToLeader::Alive(self.sanitize(description))
            }
            ToLeader::Refused(_) | ToLeader::TerminationNotice(_) => message,
        };
        let dropped = received_count - entry_count(&accepted);
        if dropped > 0 {
            // This is not always an attack: the leader may have removed the pod from the node a moment ago.
            tracing::info!(
                node = self.node,
                dropped,
                "a worker spoke of pods that it does not have, or said too much of them"
            );
        }
        accepted
    }
}

fn truncate_text(text: &mut String) {
    if let Some((end, _)) = text.char_indices().nth(TEXT_CHARS_MAX) {
        *text = text[..end].to_owned();
    }
}

fn entry_count(message: &ToLeader) -> usize {
    match message {
        ToLeader::HeldPods(pods) => pods.len(),
        ToLeader::Reports(reports) => reports.len(),
        ToLeader::PodEvents(events) => events.len(),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use kagero_protocol::node_messages::{PodEvent, PodReport};
    use kagero_trust::ClusterSecret;
    use serde_json::json;

    use super::*;

    fn guard(node: &str) -> WorkerGuard {
        let secret = ClusterSecret::parse(&"0123456789abcdef".repeat(2)).unwrap();
        WorkerGuard::new(node, Seals::new(&secret))
    }

    fn assignment(uid: &str, name: &str) -> WirePod {
        let pod = json!({ "metadata": { "namespace": "a", "name": name, "uid": uid } });
        WirePod {
            uid: uid.to_owned(),
            pod: pod.to_string().into(),
            never_ran: false,
            signature: bytes::Bytes::new(),
        }
    }

    #[test]
    fn a_worker_reports_only_on_its_own_pods() {
        let mut guard = guard("spot-1");
        guard.record_sent(
            true,
            &mut [assignment("1", "web"), assignment("2", "old")],
            &[],
        );
        guard.record_sent(false, &mut [], &["2".to_owned()]);
        // Pairs of UID and name. Only the first pair matches a pod that the worker still has.
        let pods = [("1", "web"), ("1", "db"), ("2", "old"), ("3", "db")];
        let reports = pods.map(|(uid, name)| PodReport {
            namespace: "a".to_owned(),
            name: name.to_owned(),
            uid: uid.to_owned(),
            status: bytes::Bytes::new(),
            gone: true,
        });
        let ToLeader::Reports(accepted) = guard.filter(ToLeader::Reports(reports.to_vec())) else {
            panic!("the filter must keep the message's variant");
        };
        assert_eq!(accepted, reports[..1]);
        let events = pods.map(|(uid, name)| PodEvent {
            namespace: "a".to_owned(),
            name: name.to_owned(),
            uid: uid.to_owned(),
            is_warning: true,
            reason: String::new(),
            message: String::new(),
        });
        let ToLeader::PodEvents(accepted) = guard.filter(ToLeader::PodEvents(events.to_vec()))
        else {
            panic!("the filter must keep the message's variant");
        };
        assert_eq!(accepted, events[..1]);
    }

    #[test]
    fn after_a_recovery_a_worker_can_only_report_pods_it_was_assigned() {
        let mut pods = [assignment("1", "web")];
        guard("spot-1").record_sent(true, &mut pods, &[]);
        let [assigned] = pods;
        let held = HeldPod {
            uid: assigned.uid,
            pod: assigned.pod,
            status: bytes::Bytes::new(),
            signature: assigned.signature,
        };
        let forged = HeldPod {
            pod: json!({ "spec": { "volumes": [{ "secret": { "secretName": "db" } }] } })
                .to_string()
                .into(),
            ..held.clone()
        };
        let filter =
            |node: &str, pod: &HeldPod| guard(node).filter(ToLeader::HeldPods(vec![pod.clone()]));
        assert_eq!(entry_count(&filter("spot-1", &held)), 1);
        assert_eq!(entry_count(&filter("spot-1", &forged)), 0);
        assert_eq!(
            entry_count(&filter("spot-2", &held)),
            0,
            "a pod that was sealed for another node should be dropped"
        );
    }

    #[test]
    fn a_second_opened_message_is_treated_as_alive() {
        let mut guard = guard("spot-1");
        let mut open = || guard.filter(ToLeader::Opened(NodeDescription::default()));
        assert!(matches!(open(), ToLeader::Opened(_)));
        assert!(matches!(open(), ToLeader::Alive(_)));
    }

    #[test]
    fn a_worker_does_not_fill_the_leaders_memory() {
        let (mut guard, mut pods) = (guard("spot-1"), [assignment("1", "web")]);
        guard.record_sent(true, &mut pods, &[]);
        let [assigned] = pods;
        let held = HeldPod {
            uid: assigned.uid,
            pod: assigned.pod,
            status: vec![b' '; STATUS_BYTES_MAX].into(),
            signature: assigned.signature,
        };
        let accepted = entry_count(&guard.filter(ToLeader::HeldPods(vec![held; 100])));
        assert!((1..=HELD_BYTES_MAX / STATUS_BYTES_MAX).contains(&accepted));
        let long = NodeDescription {
            os_image: "a".repeat(1 << 20),
            ..NodeDescription::default()
        };
        assert_eq!(guard.sanitize(long).os_image.len(), TEXT_CHARS_MAX);
    }

    #[test]
    fn a_workers_public_address_must_be_a_remote_one() {
        let public = [203, 0, 113, 7].into();
        let reported = NodeDescription {
            public_addresses: Some(vec![[127, 0, 0, 1].into(), public]),
            ..NodeDescription::default()
        };
        let accepted = guard("spot-1").sanitize(reported);
        assert_eq!(accepted.public_addresses, Some(vec![public]));
    }

    #[test]
    fn a_workers_capacity_is_a_valid_quantity() {
        let huge = NodeDescription {
            memory_bytes: u64::MAX,
            ..NodeDescription::default()
        };
        let accepted = guard("spot-1").sanitize(huge);
        assert!(i64::try_from(accepted.memory_bytes).is_ok());
    }

    #[test]
    fn a_worker_that_reads_slowly_is_disconnected() {
        let large = [WirePod {
            pod: vec![0; 1 << 20].into(),
            ..assignment("1", "web")
        }];
        let mut guard = guard("spot-1");
        assert!(
            (0..100).all(|_| !guard.is_behind(1, &large)),
            "a worker with a short queue should not count as behind"
        );
        assert!((1..100).any(|queued| guard.is_behind(queued, &large)));
    }

    #[test]
    fn a_status_that_no_honest_worker_would_write_is_rejected() {
        let is_accepted =
            |status: serde_json::Value| is_plausible_status(status.to_string().as_bytes());
        assert!(is_accepted(
            json!({"conditions": [{"type": "Ready"}], "containerStatuses": [{}]})
        ));
        assert!(!is_accepted(
            json!({"conditions": [{"type": "example.com/gate"}]})
        ));
        let many = vec![json!({}); CONTAINERS_MAX + 1];
        assert!(!is_accepted(json!({ "containerStatuses": many })));
    }
}
