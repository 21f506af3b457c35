//! [`Guard`] checks the messages of a worker, because an attacker may control it. A worker may report only on the pods
//! that it was sent.
//!
//! Messages of members are not checked: members have the cluster's secret, and could write everything themselves.

use std::collections::{BTreeMap, VecDeque};

use kagero_trust::Seals;
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::Target;
use super::addresses::Addresses;
use crate::actors::protocol::node_messages::{HeldPod, NodeDescription, WireAssignment};
use crate::actors::protocol::wire::ToLeader;
use crate::env::network::{Network, Speaker};
use crate::resource::ObjectKey;

/// The most bytes of a pod's status. That of 256 containers, the most that a pod may have, takes about 200 KB.
const STATUS_BYTES_MAX: usize = 256 << 10;
/// The most bytes of all pods that a worker holds from an earlier epoch. The leader decodes them at once.
const HELD_BYTES_MAX: usize = 16 << 20;
/// The most bytes of changed pods that wait for a worker. With more it is better to send everything again.
const WAITING_BYTES_MAX: usize = 16 << 20;
/// The most characters of a text about the node. Every node has a copy, and Nodes are written also when the state is full.
const TEXT_CHARS_MAX: usize = 1_024;
/// The most addresses of a node. It needs one in each family.
const ADDRESSES_MAX: usize = 4;
/// The most containers of a pod, of all three kinds, whose usage or status is kept.
const CONTAINERS_MAX: usize = 768;
/// The conditions that `agent/status.rs` writes. Others belong to controllers, and would pile up in the pod.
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
const NAME_BYTES_MAX: usize = 63;

/// The pods of one worker, on one connection.
pub(super) struct Guard {
    node: String,
    seals: Seals,
    addresses: Addresses,
    /// By UID.
    pods: BTreeMap<String, ObjectKey>,
    /// The worker has opened the session.
    is_open: bool,
    /// Bytes of the pods that it has said to hold.
    held_bytes: usize,
    /// Bytes of changed pods in each of the last assignments, the oldest first.
    sent: VecDeque<usize>,
}

#[derive(Deserialize)]
struct Named {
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
struct Lists {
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

/// Whether an agent could have written the lists of this status. To plan one with thousands of entries takes 200 ms.
fn is_plausible(status: &[u8]) -> bool {
    let Ok(lists) = serde_json::from_slice::<Lists>(status) else {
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
            .all(|one| CONDITIONS.contains(&one.r#type.as_str()))
}

impl Guard {
    /// None against a member.
    pub(super) fn against(
        speaker: &Speaker,
        target: &Target,
        network: &dyn Network,
    ) -> Option<Self> {
        let Speaker::Worker(worker) = speaker else {
            return None;
        };
        let secret = network
            .secret()
            .expect("only who has it recognises a worker");
        let (own, all) = (target.pod_range.as_deref(), target.pod_cidr.as_deref());
        Some(Self {
            addresses: Addresses::new(&target.address, own, all).seen_from(&target.leader),
            ..Self::new(&worker.node, Seals::new(&secret))
        })
    }

    fn new(node: &str, seals: Seals) -> Self {
        Self {
            node: node.to_owned(),
            seals,
            addresses: Addresses::default(),
            pods: BTreeMap::new(),
            is_open: false,
            held_bytes: 0,
            sent: VecDeque::new(),
        }
    }

    /// Seals and remembers the pods that are sent to the worker.
    pub(super) fn send(&mut self, full: bool, upsert: &mut [WireAssignment], remove: &[String]) {
        if full {
            self.pods.clear();
        }
        for uid in remove {
            self.pods.remove(uid);
        }
        for assignment in upsert {
            assignment.seal = self.seals.seal(&self.node, &assignment.pod).into();
            if let Ok(Named { metadata }) = serde_json::from_slice(&assignment.pod) {
                let key = ObjectKey::new(metadata.namespace, metadata.name);
                self.pods.insert(assignment.uid.clone(), key);
            }
        }
    }

    /// Counts changed pods that are sent while so many messages wait. True if too much waits: each report of a worker comes
    /// back to it as a changed pod, so one that reads slowly could fill the leader's memory.
    pub(super) fn is_behind(&mut self, waiting: usize, changed: &[WireAssignment]) -> bool {
        let taken = self.sent.len().saturating_sub(waiting);
        self.sent.drain(..taken);
        let bytes: usize = self.sent.iter().sum();
        self.sent
            .push_back(changed.iter().map(|one| one.pod.len()).sum());
        bytes > WAITING_BYTES_MAX
    }

    fn owns(&self, uid: &str, namespace: &str, name: &str) -> bool {
        let own = self.pods.get(uid);
        own.is_some_and(|own| own.namespace == namespace && own.name == name)
    }

    fn gave(&self, held: &HeldPod) -> bool {
        self.seals.fits(&held.seal, &self.node, &held.pod)
    }

    /// Counts a pod that the worker holds.
    fn has_room(&mut self, held: &HeldPod) -> bool {
        self.held_bytes += held.uid.len() + held.pod.len() + held.status.len();
        self.held_bytes <= HELD_BYTES_MAX && held.status.len() <= STATUS_BYTES_MAX
    }

    fn believe(&self, mut description: NodeDescription) -> NodeDescription {
        let usage = &mut description.usage;
        usage.retain(|pod| {
            let mut names = pod.containers.keys();
            self.pods.contains_key(&pod.uid)
                && names.len() <= CONTAINERS_MAX
                && names.all(|name| name.len() <= NAME_BYTES_MAX)
        });
        usage.truncate(self.pods.len());
        self.addresses.correct_node(&mut description.addresses);
        description.addresses.truncate(ADDRESSES_MAX);
        // With a larger quantity the Node is invalid, and no client can cordon it.
        for amount in [
            &mut description.memory_bytes,
            &mut description.disk_bytes,
            &mut description.pods_max,
        ] {
            *amount = (*amount).min(i64::MAX as u64);
        }
        shorten(&mut description.container_runtime_version);
        shorten(&mut description.kernel_version);
        shorten(&mut description.os_image);
        if let Some(problem) = &mut description.problem {
            shorten(problem);
        }
        description
    }

    /// Removes from a message what the worker cannot know.
    pub(super) fn hear(&mut self, said: ToLeader) -> ToLeader {
        let before = count(&said);
        let believed = match said {
            ToLeader::Holds(mut pods) => {
                pods.retain(|pod| self.gave(pod) && self.has_room(pod));
                for pod in &mut pods {
                    self.addresses.correct(&mut pod.status);
                }
                ToLeader::Holds(pods)
            }
            ToLeader::Reports(mut reports) => {
                reports.retain(|pod| self.owns(&pod.uid, &pod.namespace, &pod.name));
                reports.retain(|pod| pod.status.len() <= STATUS_BYTES_MAX);
                reports.retain(|pod| pod.gone || is_plausible(&pod.status));
                for pod in &mut reports {
                    self.addresses.correct(&mut pod.status);
                }
                ToLeader::Reports(reports)
            }
            ToLeader::Notes(mut notes) => {
                notes.retain(|pod| self.owns(&pod.uid, &pod.namespace, &pod.name));
                ToLeader::Notes(notes)
            }
            ToLeader::Opened(description) if !self.is_open => {
                self.is_open = true;
                ToLeader::Opened(self.believe(description))
            }
            // Each `Opened` makes the leader send all pods and Secrets, so only the first one counts.
            ToLeader::Opened(description) | ToLeader::Alive(description) => {
                ToLeader::Alive(self.believe(description))
            }
            ToLeader::Refused(_) | ToLeader::Evicting(_) => said,
        };
        let dropped = before - count(&believed);
        if dropped > 0 {
            // A pod may have been taken from the node a moment ago.
            tracing::info!(
                node = self.node,
                dropped,
                "a worker spoke of pods that it does not have, or said too much of them"
            );
        }
        believed
    }
}

fn shorten(text: &mut String) {
    if let Some((end, _)) = text.char_indices().nth(TEXT_CHARS_MAX) {
        *text = text[..end].to_owned();
    }
}

fn count(said: &ToLeader) -> usize {
    match said {
        ToLeader::Holds(pods) => pods.len(),
        ToLeader::Reports(reports) => reports.len(),
        ToLeader::Notes(notes) => notes.len(),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use kagero_trust::ClusterSecret;
    use serde_json::json;

    use super::*;
    use crate::actors::protocol::node_messages::{PodNote, PodReport};

    fn guard(node: &str) -> Guard {
        let secret = ClusterSecret::parse(&"0123456789abcdef".repeat(2)).unwrap();
        Guard::new(node, Seals::new(&secret))
    }

    fn assignment(uid: &str, name: &str) -> WireAssignment {
        let pod = json!({ "metadata": { "namespace": "a", "name": name, "uid": uid } });
        WireAssignment {
            uid: uid.to_owned(),
            pod: pod.to_string().into(),
            fresh: false,
            seal: bytes::Bytes::new(),
        }
    }

    #[test]
    fn a_worker_speaks_of_its_own_pods_only() {
        let mut guard = guard("spot-1");
        guard.send(
            true,
            &mut [assignment("1", "web"), assignment("2", "old")],
            &[],
        );
        guard.send(false, &mut [], &["2".to_owned()]);
        let said = [("1", "web"), ("1", "db"), ("2", "old"), ("3", "db")];
        let reports = said.map(|(uid, name)| PodReport {
            namespace: "a".to_owned(),
            name: name.to_owned(),
            uid: uid.to_owned(),
            status: bytes::Bytes::new(),
            gone: true,
        });
        let ToLeader::Reports(believed) = guard.hear(ToLeader::Reports(reports.to_vec())) else {
            panic!("it stays what it is");
        };
        assert_eq!(believed, reports[..1]);
        let notes = said.map(|(uid, name)| PodNote {
            namespace: "a".to_owned(),
            name: name.to_owned(),
            uid: uid.to_owned(),
            is_warning: true,
            reason: String::new(),
            message: String::new(),
        });
        let ToLeader::Notes(believed) = guard.hear(ToLeader::Notes(notes.to_vec())) else {
            panic!("it stays what it is");
        };
        assert_eq!(believed, notes[..1]);
    }

    #[test]
    fn after_a_recovery_a_worker_gives_back_what_it_got_and_invents_nothing() {
        let mut pods = [assignment("1", "web")];
        guard("spot-1").send(true, &mut pods, &[]);
        let [given] = pods;
        let held = HeldPod {
            uid: given.uid,
            pod: given.pod,
            status: bytes::Bytes::new(),
            seal: given.seal,
        };
        let invented = HeldPod {
            pod: json!({ "spec": { "volumes": [{ "secret": { "secretName": "db" } }] } })
                .to_string()
                .into(),
            ..held.clone()
        };
        let hear = |node: &str, pod: &HeldPod| guard(node).hear(ToLeader::Holds(vec![pod.clone()]));
        assert_eq!(count(&hear("spot-1", &held)), 1);
        assert_eq!(count(&hear("spot-1", &invented)), 0);
        assert_eq!(count(&hear("spot-2", &held)), 0, "it was another node's");
    }

    #[test]
    fn a_worker_opens_a_session_once() {
        let mut guard = guard("spot-1");
        let mut open = || guard.hear(ToLeader::Opened(NodeDescription::default()));
        assert!(matches!(open(), ToLeader::Opened(_)));
        assert!(matches!(open(), ToLeader::Alive(_)));
    }

    #[test]
    fn a_worker_does_not_fill_the_leaders_memory() {
        let (mut guard, mut pods) = (guard("spot-1"), [assignment("1", "web")]);
        guard.send(true, &mut pods, &[]);
        let [given] = pods;
        let held = HeldPod {
            uid: given.uid,
            pod: given.pod,
            status: vec![b' '; STATUS_BYTES_MAX].into(),
            seal: given.seal,
        };
        let believed = count(&guard.hear(ToLeader::Holds(vec![held; 100])));
        assert!((1..=HELD_BYTES_MAX / STATUS_BYTES_MAX).contains(&believed));
        let long = NodeDescription {
            os_image: "a".repeat(1 << 20),
            ..NodeDescription::default()
        };
        assert_eq!(guard.believe(long).os_image.len(), TEXT_CHARS_MAX);
    }

    #[test]
    fn a_workers_capacity_is_a_valid_quantity() {
        let huge = NodeDescription {
            memory_bytes: u64::MAX,
            ..NodeDescription::default()
        };
        let believed = guard("spot-1").believe(huge);
        assert!(i64::try_from(believed.memory_bytes).is_ok());
    }

    #[test]
    fn a_worker_that_reads_slowly_is_given_up() {
        let large = [WireAssignment {
            pod: vec![0; 1 << 20].into(),
            ..assignment("1", "web")
        }];
        let mut guard = guard("spot-1");
        assert!((0..100).all(|_| !guard.is_behind(1, &large)), "it keeps up");
        assert!((1..100).any(|waiting| guard.is_behind(waiting, &large)));
    }

    #[test]
    fn a_worker_reports_only_what_an_agent_writes() {
        let is_taken = |status: serde_json::Value| is_plausible(status.to_string().as_bytes());
        assert!(is_taken(
            json!({"conditions": [{"type": "Ready"}], "containerStatuses": [{}]})
        ));
        assert!(!is_taken(
            json!({"conditions": [{"type": "example.com/gate"}]})
        ));
        let many = vec![json!({}); CONTAINERS_MAX + 1];
        assert!(!is_taken(json!({ "containerStatuses": many })));
    }
}
