//! [`KnownPods`] finds the ended pods in a full assignment that the agent need not decode again.
//!
//! Each new session begins with all pods of the node. A node may have thousands of ended pods. Decoding all of them at
//! once, and building their statuses, could take seconds and a gigabyte. The session keeps their last reports, and sends
//! those to the leader.

use std::collections::BTreeMap;

use bytes::Bytes;
use kagero_agent::Uid;
use kagero_protocol::node_messages::{AssignPods, WirePod};

/// The pods as they were last assigned. The JSON is shared with the session.
#[derive(Default)]
pub(super) struct KnownPods {
    epoch: u64,
    json_by_uid: BTreeMap<Uid, Bytes>,
}

impl KnownPods {
    /// Records an assignment that the agent has accepted. The agent has not seen the `unreadable` pods in this version,
    /// so the next full assignment must decode them.
    pub(super) fn record(&mut self, assign: AssignPods, unreadable: &[Uid]) {
        self.epoch = assign.epoch;
        if assign.full {
            self.json_by_uid.clear();
        }
        for uid in &assign.remove {
            self.json_by_uid.remove(uid);
        }
        let pods = assign.upsert.into_iter();
        self.json_by_uid.extend(pods.map(|pod| (pod.uid, pod.pod)));
        for uid in unreadable {
            self.json_by_uid.remove(uid);
        }
    }

    /// Returns the pods to decode, and the UIDs of the other pods. `is_compact` says whether a pod has ended and the
    /// agent has dropped its definition. In a new epoch all pods are decoded, because the session drops some reports.
    pub(super) fn split(
        &self,
        assign: &AssignPods,
        is_compact: impl Fn(&str) -> bool,
    ) -> (Vec<WirePod>, Vec<Uid>) {
        let may_skip = assign.full && assign.epoch == self.epoch;
        let (mut to_decode, mut skipped) = (Vec::new(), Vec::new());
        for pod in &assign.upsert {
            let known_json = self.json_by_uid.get(&pod.uid);
            if may_skip && is_compact(&pod.uid) && known_json == Some(&pod.pod) {
                skipped.push(pod.uid.clone());
            } else {
                to_decode.push(pod.clone());
            }
        }
        (to_decode, skipped)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn full_set(epoch: u64, pods: &[(&str, &'static str)]) -> AssignPods {
        let wire_pod = |&(uid, json): &(&str, &'static str)| WirePod {
            uid: uid.to_owned(),
            pod: json.into(),
            never_ran: false,
            signature: Bytes::new(),
        };
        AssignPods {
            epoch,
            term: 1,
            full: true,
            maps: Vec::new(),
            upsert: pods.iter().map(wire_pod).collect(),
            remove: Vec::new(),
        }
    }

    #[test]
    fn only_unchanged_ended_pods_of_the_same_epoch_are_skipped() {
        let mut known = KnownPods::default();
        known.record(
            full_set(0, &[("a", "1"), ("b", "1"), ("running", "1")]),
            &[],
        );
        let pods = [("a", "1"), ("b", "2"), ("running", "1"), ("new", "1")];
        let is_compact = |uid: &str| uid != "running";
        let (to_decode, skipped) = known.split(&full_set(0, &pods), is_compact);
        assert_eq!((to_decode.len(), skipped), (3, vec!["a".to_owned()]));
        let (to_decode, skipped) = known.split(&full_set(1, &pods), is_compact);
        assert_eq!((to_decode.len(), skipped.len()), (4, 0));
    }

    #[test]
    fn a_pod_that_was_unreadable_is_decoded_again() {
        let mut known = KnownPods::default();
        let pods = [("a", "1"), ("b", "1")];
        known.record(full_set(0, &pods), &["a".to_owned()]);
        let (_, skipped) = known.split(&full_set(0, &pods), |_| true);
        assert_eq!(skipped, ["b"]);
    }
}
