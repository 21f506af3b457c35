//! Asks the cloud provider whether the machines of silent (unresponsive) Raft members still run. A member's process is
//! proven dead if its machine was stopped or deleted after the process started.
//!
//! Members that respond are not looked up, because they are alive whatever the cloud reports. If the cloud does not
//! respond in time, no member is declared dead.
//!
//! Azure allows 12 reads a minute of each machine, after a burst of 36. All who repeat the question take 4 a minute
//! together ([`Backoff`]); the rest is for listing the pools.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::rc::Rc;
use std::time::Duration;

use futures::future::join_all;
use kagero_interfaces::cloud::Cloud;
use kagero_protocol::wire::Contact;
use kagero_raft::{PeerId, Status};
use tokio::time::{Instant, timeout};

use crate::archive::ListedNode;

/// The timeout for the cloud's answer. The timeout is short because callers wait for the answer. The cloud usually
/// needs less than a second.
const QUERY_TIMEOUT_MS: u64 = 2_000;
/// The leader asks the cloud about a member that has been silent for this long. The value is two election timeouts, so
/// that one lost packet does not cause a request.
const SILENCE_MS_MIN: u64 = 1_000;
/// The pause between two questions about a member that has been silent for long.
pub const STEADY_PAUSE_MS: u64 = 15_000;
/// The pauses before that. They are short, because the cloud may need some seconds to report a machine that has stopped.
const FIRST_PAUSES_MS: [u64; 7] = [2_000, 2_000, 2_000, 3_000, 5_000, 7_000, 10_000];
/// Only members ask, and a cluster has at most five voters and two standbys. One of them is the silent one.
const ASKERS_MAX: u64 = 6;
/// The pauses begin anew after this long without a question. A member that comes and goes keeps its long pauses.
const BACKOFF_RESET_MS: u64 = 120_000;
const _: () = assert!(STEADY_PAUSE_MS * ASKERS_MAX < BACKOFF_RESET_MS);

/// Spaces the questions about each silent member. Holds when it was last asked about, and how many pauses came before.
pub(crate) struct Backoff<Id>(BTreeMap<Id, (Instant, usize)>);

impl<Id> Default for Backoff<Id> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<Id: Ord + Clone> Backoff<Id> {
    /// Returns those of `silent` that may be asked about now. `silent` are all silent members that may still run.
    ///
    /// One node asks on each side of a partition, and each silent member may be a side of its own. So the pauses are
    /// multiplied by their number.
    pub(crate) fn take_due(&mut self, mut silent: Vec<(Id, ListedNode)>) -> Vec<(Id, ListedNode)> {
        let has_passed = |since: Instant, ms| since.elapsed() >= Duration::from_millis(ms);
        self.0
            .retain(|_, (asked_at, _)| !has_passed(*asked_at, BACKOFF_RESET_MS));
        let askers = ASKERS_MAX.min(silent.len() as u64);
        silent.retain(|(id, _)| {
            let last = self.0.get(id).copied();
            let is_due = last.is_none_or(|(asked_at, pauses)| {
                has_passed(
                    asked_at,
                    askers * FIRST_PAUSES_MS.get(pauses).unwrap_or(&STEADY_PAUSE_MS),
                )
            });
            if is_due {
                let pauses = last.map_or(0, |(_, pauses)| pauses + 1);
                self.0.insert(id.clone(), (Instant::now(), pauses));
            }
            is_due
        });
        silent
    }
}

/// Asks the cloud about all these members concurrently. Returns the members whose instance (virtual machine) is gone.
pub(crate) async fn gone_members<Id: Ord + Display>(
    cloud: &dyn Cloud,
    silent_members: impl IntoIterator<Item = (Id, ListedNode)>,
) -> BTreeSet<Id> {
    let queries = silent_members.into_iter().map(async |(id, contact)| {
        let instance_status = cloud.instance_status(&contact.machine_id, &contact.boot_id);
        match timeout(Duration::from_millis(QUERY_TIMEOUT_MS), instance_status).await {
            Ok(Ok(instance_status)) => {
                tracing::info!(node = contact.name, %id, ?instance_status, "the cloud answered with a member's instance status");
                instance_status.is_dead().then_some(id)
            }
            Ok(Err(error)) => {
                tracing::warn!(node = contact.name, %error, "asking the cloud for a member's instance status failed");
                None
            }
            Err(_) => {
                tracing::warn!(node = contact.name, "the cloud did not send a member's instance status in time");
                None
            }
        }
    });
    join_all(queries).await.into_iter().flatten().collect()
}

/// Queries the cloud for the leader, and remembers which members' instances are gone.
pub(super) struct InstanceStatuses {
    cloud: Rc<dyn Cloud>,
    /// Members whose instance is gone.
    gone: BTreeSet<PeerId>,
    backoff: Backoff<PeerId>,
}

impl InstanceStatuses {
    /// Creates a value in which no member is known to be gone.
    pub(super) fn new(cloud: Rc<dyn Cloud>) -> Self {
        Self {
            cloud,
            gone: BTreeSet::new(),
            backoff: Backoff::default(),
        }
    }

    /// Whether the cloud said that the member's instance is gone.
    pub(super) fn is_gone(&self, id: PeerId) -> bool {
        self.gone.contains(&id)
    }

    /// Records the members whose instances the cloud reported as gone.
    pub(super) fn record_gone(&mut self, gone: BTreeSet<PeerId>) {
        self.gone.extend(gone);
    }

    /// Forgets nodes that can no longer be members.
    pub(super) fn retain(&mut self, may_be_member: impl Fn(PeerId) -> bool) {
        self.gone.retain(|id| may_be_member(*id));
    }

    /// Returns a future that queries the cloud, if a query is due. The query covers the silent members that are not yet
    /// known to be gone.
    pub(super) fn next_query(
        &mut self,
        status: &Status,
    ) -> Option<impl Future<Output = BTreeSet<PeerId>> + use<>> {
        let is_silent = |id: &PeerId| {
            let progress = status.progress.get(id);
            progress
                .is_some_and(|progress| progress.silent >= Duration::from_millis(SILENCE_MS_MIN))
        };
        let contacts = status.configuration.contacts.iter();
        let members_to_query: Vec<(PeerId, ListedNode)> = contacts
            .filter(|(id, _)| is_silent(id) && !self.is_gone(**id))
            .filter_map(|(id, bytes)| Some((*id, Contact::decode(bytes).ok()?.into())))
            .collect();
        let members_to_query = self.backoff.take_due(members_to_query);
        if members_to_query.is_empty() {
            return None;
        }
        let cloud = Rc::clone(&self.cloud);
        Some(async move { gone_members(&*cloud, members_to_query).await })
    }
}
