//! Asks the cloud provider whether the machines of silent (unresponsive) Raft members still run. A member's process is
//! proven dead if its machine was stopped or deleted after the process started.
//!
//! Members that respond are not looked up, because they are alive whatever the cloud reports. If the cloud does not
//! respond in time, no member is declared dead.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::rc::Rc;
use std::time::Duration;

use futures::future::join_all;
use kagero_env::cloud::Cloud;
use kagero_raft::{PeerId, Status};
use tokio::time::{Instant, timeout};

use crate::archive::ListedNode;
use crate::protocol::wire::Contact;

/// The timeout for the cloud's answer. The timeout is short because callers wait for the answer. The cloud usually
/// needs less than a second.
const QUERY_TIMEOUT_MS: u64 = 2_000;
/// The leader asks the cloud about a member that has been silent for this long. The value is two election timeouts, so
/// that one lost packet does not cause a request.
const SILENCE_MS_MIN: u64 = 1_000;
/// The minimum time between two queries. Clouds throttle clients that send a few thousand requests an hour.
const QUERY_INTERVAL_MS: u64 = 2_000;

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
    /// When the cloud was last asked.
    last_query: Option<Instant>,
}

impl InstanceStatuses {
    /// Creates a value in which no member is known to be gone.
    pub(super) fn new(cloud: Rc<dyn Cloud>) -> Self {
        Self {
            cloud,
            gone: BTreeSet::new(),
            last_query: None,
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
        let interval = Duration::from_millis(QUERY_INTERVAL_MS);
        if members_to_query.is_empty() || self.last_query.is_some_and(|at| at.elapsed() < interval)
        {
            return None;
        }
        self.last_query = Some(Instant::now());
        let cloud = Rc::clone(&self.cloud);
        Some(async move { gone_members(&*cloud, members_to_query).await })
    }
}
