//! Lets the node's next process wake its pods before it has seen a leader.
//!
//! Pods that never sleep run on through a restart of the node, and the kernel's rules bring them their clients. A sleeping pod
//! needs a start for that, and a start needs what only a leader sends. So each process saves that for the next.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Pod;
use kagero_resource::ObjectKey;
use kagero_resource::cache::reads::ReadTarget;
use serde::{Deserialize, Serialize};

use crate::links::{ServiceLink, ServiceLinks};
use crate::maps::Data;
use crate::node::Agent;
use crate::types::DesiredPod;

/// How long a new process waits for a leader, whose definitions may be newer.
const LEADER_WAIT: Duration = Duration::from_secs(5);
/// The most that is saved, because each change writes it all, into memory that small pods need too. Further pods wait for a leader.
const SAVED_BYTES_MAX: u64 = 4 << 20;

/// The arguments of [`Data::new`].
type Pairs = Vec<(String, ByteString, bool)>;

/// All that the pods that may sleep need for a start.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Saved<'a> {
    /// Each with the memory that its definition takes.
    pods: Vec<(Cow<'a, Pod>, u64)>,
    maps: Vec<(ReadTarget, Pairs)>,
    services: Vec<(ObjectKey, ServiceLink)>,
}

fn unpack(data: &Data) -> Pairs {
    let pairs = data.pairs().map(|it| {
        let value = ByteString(it.value.to_vec());
        (it.key.to_owned(), value, it.is_valid_in_env)
    });
    pairs.collect()
}

fn pack(pairs: Pairs) -> Arc<Data> {
    let pairs = pairs.into_iter();
    let pairs = pairs.map(|(key, value, is_valid_in_env)| (key, value.0, is_valid_in_env));
    Arc::new(Data::new(pairs.collect()))
}

impl Agent {
    /// What the next process must get in [`Self::inherit_sleepers`], if that has changed since the last call. It has Secrets.
    #[doc(hidden)]
    pub fn take_unsaved_sleepers(&mut self) -> Option<Vec<u8>> {
        let knows_all = self.has_inventory && self.full_set_leader.is_some();
        if !knows_all || !std::mem::take(&mut self.sleepers.is_unsaved) {
            return None;
        }
        let (mut pods, mut maps, mut namespaces) = (Vec::new(), BTreeMap::new(), BTreeSet::new());
        let mut room = SAVED_BYTES_MAX;
        for state in self.pods_that_may_sleep() {
            let Some((pod, reads)) = state.definition_to_save() else {
                continue;
            };
            let unsaved = reads.iter().filter(|it| !maps.contains_key(it));
            let unsaved = unsaved.filter_map(|it| Some((it, self.maps.get(it)?)));
            let unsaved: Vec<_> = unsaved.collect();
            let own_bytes = state.definition_bytes.unwrap_or_default();
            let map_bytes: u64 = unsaved.iter().map(|(_, it)| it.bytes() as u64).sum();
            if let Some(left) = room.checked_sub(own_bytes + map_bytes) {
                room = left;
                pods.push((Cow::Borrowed(pod), own_bytes));
                maps.extend(unsaved);
                namespaces.insert(state.pod.namespace.as_str());
            }
        }
        if pods.is_empty() {
            return Some(Vec::new());
        }
        let maps = maps.into_iter();
        let saved = Saved {
            pods,
            maps: maps.map(|(it, data)| (it.clone(), unpack(data))).collect(),
            services: self.node.services.seen_from(&namespaces),
        };
        Some(serde_json::to_vec(&saved).expect("all keys are strings"))
    }

    /// Takes what an earlier process of this node has saved. Call this before the first step.
    #[doc(hidden)]
    pub fn inherit_sleepers(&mut self, saved: &[u8], now: Duration) -> serde_json::Result<()> {
        if !saved.is_empty() {
            self.sleepers.is_unsaved = true;
            self.sleepers.inherited = Some((serde_json::from_slice(saved)?, now + LEADER_WAIT));
        }
        Ok(())
    }

    /// Gives the pods their saved definitions, if no leader has come in time. Whether a pod needs a lease is not read from
    /// them: the inherited leases and ties say that.
    pub(crate) fn adopt_saved_sleepers(&mut self, now: Duration, wall_time: Timestamp) {
        if self.full_set_leader.is_some() {
            self.sleepers.inherited = None;
        }
        let inherited = &mut self.sleepers.inherited;
        let Some((saved, _)) = inherited.take_if(|(_, from)| self.has_inventory && now >= *from)
        else {
            return;
        };
        let maps = saved.maps.into_iter();
        let maps = maps.map(|(target, pairs)| (target, Some(pack(pairs))));
        self.maps.update(false, maps.collect());
        if self.node.services == ServiceLinks::default() {
            for (key, link) in saved.services {
                self.node.services.set(&key, Some(link));
            }
        }
        for (pod, bytes) in saved.pods {
            let uid = pod.metadata.uid.as_ref();
            let state = uid.and_then(|uid| self.pods.get_mut(uid));
            if let Some(state) = state.filter(|it| it.runs_without_leader()) {
                let wanted = DesiredPod::new(pod.into_owned(), false);
                state.set_desired(DesiredPod { bytes, ..wanted }, &self.maps);
                state.restore_from_status(now, wall_time);
                self.sleepers.uids.insert(state.pod.uid.clone());
            }
        }
    }
}
