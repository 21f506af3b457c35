//! Works out a volume's [`VolumeLease`] from what its claim asks for and what its node has answered.

use k8s_openapi::api::core::v1::{Node, Pod};
use kagero_records::volume_leases::{ANSWER_CONDITION, FENCED, NOT_FENCED, VolumeLease};
use kagero_resource::ObjectKey;
use kagero_resource::cache::drain::is_held;
use kagero_resource::cache::nodes::INCARNATION;
use kagero_resource::cache::pods::{condition, node_name};
use kagero_resource::cache::storage::annotation;

use super::{Bound, Obstacle};

/// What a node has said about a pod's leases.
enum Answer<'a> {
    /// It has not reported the pod.
    Outstanding,
    /// It has reported the pod, and knows of no lease.
    Unaware,
    /// It cannot enforce a lease, for this reason.
    Refused(&'a str),
    /// It enforces leases. Holds the ids of those in force.
    Fenced(&'a str),
}

fn answer_of(pod: &Pod) -> Answer<'_> {
    let found = condition(pod, ANSWER_CONDITION);
    let message = found
        .and_then(|found| found.message.as_deref())
        .unwrap_or_default();
    let started = pod
        .status
        .as_ref()
        .and_then(|status| status.start_time.as_ref());
    match found.and_then(|found| found.reason.as_deref()) {
        Some(FENCED) => Answer::Fenced(message),
        Some(NOT_FENCED) => Answer::Refused(message),
        _ if started.is_some() => Answer::Unaware,
        _ => Answer::Outstanding,
    }
}

impl<'a> Bound<'a> {
    fn answers(self) -> Vec<Answer<'a>> {
        let pods = self.pods().into_iter();
        let pods = pods.filter(|(_, pod)| node_name(pod) == Some(self.node()) && !is_held(pod));
        pods.map(|(_, pod)| answer_of(pod)).collect()
    }

    /// The lease that the volume must have. The confirmed length grows at once, and shrinks only on the node's word.
    pub(super) fn next_lease(self, seconds: u32) -> VolumeLease {
        let (mut lease, answers) = (
            VolumeLease::of(self.volume).unwrap_or_default(),
            self.answers(),
        );
        let node = self.cache.get::<Node>(&ObjectKey::new("", self.node()));
        let incarnation = node.and_then(|node| annotation(&node.metadata, INCARNATION));
        // Another process may be of another release, or have another runtime. That matters once it has a pod.
        let successor = incarnation.filter(|id| *id != lease.incarnation && !answers.is_empty());
        if successor.is_some() || seconds != lease.seconds {
            lease.id = self
                .volume
                .metadata
                .resource_version
                .clone()
                .unwrap_or_default();
            lease.seconds = seconds;
        }
        if let Some(successor) = successor {
            successor.clone_into(&mut lease.incarnation);
        }
        let denies = |answer: &Answer<'_>| matches!(answer, Answer::Unaware | Answer::Refused(_));
        let confirms = |answer: &Answer<'_>| matches!(answer, Answer::Fenced(ids) if ids.split(' ').any(|id| id == lease.id));
        let confirmed = if successor.is_some() || answers.iter().any(denies) {
            None
        } else if !answers.is_empty() && answers.iter().all(confirms) {
            Some(seconds)
        } else {
            lease.confirmed.map(|confirmed| confirmed.max(seconds))
        };
        VolumeLease {
            confirmed,
            ended: false,
            ..lease
        }
    }

    pub(super) fn why_unconfirmed(self) -> Obstacle {
        let node = self.node();
        for answer in self.answers() {
            if let Answer::Refused(why) = answer {
                return Obstacle::Lasting(format!(
                    "node {node} cannot stop pods without its process: {why:.300}"
                ));
            }
        }
        Obstacle::Passing(format!(
            "node {node} has not confirmed that it stops the claim's pods in time. A ready node does so within \
             seconds once it has such a pod; if not, upgrade its Kagero"
        ))
    }
}
