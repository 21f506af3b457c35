//! [`CopyWriter`] keeps a node's [`Disk`] up to date.
//!
//! The members are written whenever they change. A copy of the state is written when the node gets a replica or enters
//! an epoch, when the secret changes, and at a clean stop. `pace.rs` writes the changes in between.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use kagero_control::{EventSource, Level, event};
use kagero_interfaces::clock::Clock;
use kagero_interfaces::entropy::Entropy;
use kagero_interfaces::objects::ObjectsError;
use kagero_protocol::messages::Submit;
use kagero_protocol::standing::{Members, Remembered};
use kagero_raft::{ClusterId, Configuration};
use kagero_replica::disk_link::VotingNodes;
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_replica::raft::peer::RaftPeer;
use kagero_replica::raft::peer::recovery::GetRaftSummary;
use kagero_replica::raft::peer::state_copy::StateCopy;
use kagero_replica::replica::StoreHandle;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::Disk;
use super::owners::with_owners;
use super::pace::Pace;
use crate::membership::joiner::apis::FindReplicas;

/// The shortest time between two periodic writes.
pub const COPY_INTERVAL: Duration = Duration::from_secs(60);
/// The pause after a failed write, such as on a full disk.
pub(super) const RETRY_DELAY: Duration = Duration::from_secs(10);
/// How often a node without a replica asks who the members are.
const MEMBERS_INTERVAL: Duration = Duration::from_secs(60);

/// What this node's newest copy lacks.
#[derive(Clone, Debug, Default)]
pub struct CopyStatus {
    /// When the oldest change was seen that no copy has.
    pub unsaved_since: Option<Instant>,
    /// Why the last copy was not written.
    pub problem: Option<String>,
}

/// Writes the cluster's members and copies of its state to this node's disk. Cheap to clone.
#[derive(Clone)]
pub struct CopyWriter {
    /// The files on this node's disk.
    pub disk: Disk,
    /// This node's name.
    pub node: String,
    /// Whether the node runs with `--init`.
    pub has_init: bool,
    /// Provides the state and the configuration.
    pub peer: Addr<RaftPeer>,
    /// Shows when the state or the configuration changes.
    pub cluster_view: watch::Receiver<Option<ClusterView>>,
    /// The node's cluster, also while it has no replica.
    pub cluster: watch::Receiver<Option<ClusterId>>,
    /// Finds the members for a node without a replica.
    pub find_replicas: Recipient<FindReplicas>,
    /// Writes Events.
    pub submit: Recipient<Submit>,
    /// Provides the times of copies and Events.
    pub clock: Rc<dyn Clock>,
    /// Generates the names of Events.
    pub entropy: Entropy,
    /// What the newest copy lacks, for `kagero status`.
    pub status: Rc<RefCell<CopyStatus>>,
}

impl CopyWriter {
    /// Keeps the files up to date until the node ends.
    pub fn start(&self) {
        kagero_interfaces::task::spawn(self.clone().keep_members());
        kagero_interfaces::task::spawn(Pace::default().run(self.clone()));
    }

    /// Writes the last members and the last copy. The Raft peer must have retired.
    pub async fn write_final(&self, copy: StateCopy) -> Result<(), ObjectsError> {
        let epoch = Some(copy.cluster.epoch);
        let written = self.write_last_state(copy).await;
        written.and(self.remember_configuration(epoch).await)
    }

    async fn keep_members(mut self) {
        let configuration_of = |view: &Option<ClusterView>| -> Option<*const Configuration> {
            Some(Arc::as_ptr(&view.as_ref()?.soft_state.configuration))
        };
        if self.cluster.wait_for(Option::is_some).await.is_err() {
            return;
        }
        let mut has_failed = false;
        loop {
            // Held, so that no other configuration gets its address.
            let held = self
                .cluster_view
                .read(|view| view.soft_state.configuration.clone());
            let seen = held.as_ref().map(Arc::as_ptr);
            let mut result = self.remember_configuration(None).await;
            let mut pause = MEMBERS_INTERVAL;
            if held.is_none() {
                let addresses = self
                    .find_replicas
                    .send(FindReplicas)
                    .await
                    .unwrap_or_default();
                if addresses.is_empty() {
                    pause = RETRY_DELAY;
                } else {
                    let addresses = addresses.into_iter().collect();
                    result = result.and(self.remember(|known| known.addresses = addresses).await);
                }
            }
            if let Err(error) = &result {
                pause = RETRY_DELAY;
                if !has_failed {
                    tracing::error!(%error, "cannot record the cluster's members; trying again");
                }
            }
            has_failed = result.is_err();
            let change = self
                .cluster_view
                .wait_for(|view| configuration_of(view) != seen);
            if matches!(timeout(pause, change).await, Ok(Err(_))) {
                return;
            }
        }
    }

    /// Records the newest configuration in this node's log, if it has one, and it is not recorded yet.
    ///
    /// The record moves on to a later epoch only once a state of `written_epoch` has gone to the disk. Otherwise that
    /// epoch's first voter could restore an older state alone.
    pub(super) async fn remember_configuration(
        &self,
        written_epoch: Option<u64>,
    ) -> Result<(), ObjectsError> {
        // No answer means that the node is ending.
        let summary = self.peer.send(GetRaftSummary).await.unwrap_or_default();
        let Some(summary) = summary.filter(|summary| summary.position.index > 0) else {
            return Ok(());
        };
        let members = Members::of(&summary.configuration, summary.position);
        let members = with_owners(members, &self.disk.owner);
        let is_changing = VotingNodes::of(&summary.configuration).is_changing();
        self.remember(|remembered| {
            let epoch = members.position.epoch;
            let known = remembered.members.as_ref();
            if written_epoch != Some(epoch) && known.is_some_and(|it| it.position.epoch < epoch) {
                return;
            }
            let is_known = remembered.members.as_ref().is_some_and(|known| {
                let position = known.position;
                position.epoch == members.position.epoch
                    && (position.term == members.position.term || !is_changing)
                    && *known
                        == Members {
                            position,
                            ..members.clone()
                        }
            });
            // A winner's backing of itself stays until its epoch is recorded.
            let backing = &mut remembered.backing;
            backing.take_if(|it| it.epoch <= epoch || it.epoch > summary.promised);
            if !is_known {
                remembered.addresses = members.all().map(|node| node.address.clone()).collect();
                remembered.members = Some(members);
            }
        })
        .await
    }

    /// Applies `change` to what the node remembers of its current cluster.
    async fn remember(&self, change: impl FnOnce(&mut Remembered)) -> Result<(), ObjectsError> {
        let cluster = self.cluster.borrow().map(|cluster| cluster.id);
        let change = |remembered: &mut Remembered| {
            if remembered.cluster != cluster {
                *remembered = Remembered::default();
            }
            (remembered.cluster, remembered.had_init) = (cluster, self.has_init);
            change(remembered);
        };
        self.disk.remember(change).await
    }

    async fn write_last_state(&self, state: StateCopy) -> Result<(), ObjectsError> {
        let mut writer = self.disk.writer.lock().await;
        // A process that has only begun to catch up may have less than it has found.
        let inherited = self.disk.memory().copy.map(|copy| copy.position);
        if !self.disk.keeps_copies() || inherited > Some(state.position()) {
            return self.disk.save_inherited().await;
        }
        self.preserve_forsaken(&state).await?;
        if writer.close(self, &state).await? {
            self.disk.remove_journal(|_| true);
        }
        Ok(())
    }

    /// Lets `state`, which is in this process's journal, replace what the machine's earlier processes have left.
    pub(super) async fn take_over(&self, state: &StateCopy) -> Result<(), ObjectsError> {
        self.preserve_forsaken(state).await?;
        let inherited = self.disk.inherited.take();
        if !inherited.is_empty() {
            self.disk
                .remove_journal(|number| inherited.contains(&number));
        }
        Ok(())
    }

    /// Writes to the log, and an Event about this node.
    pub(super) fn warn(&self, reason: &str, message: &str) {
        tracing::error!("{message}");
        let meta = kagero_control::named(&self.node);
        let source = EventSource::core("kagero-snapshots", "Node", &meta);
        let (now, mut entropy) = (self.clock.wall_time(), self.entropy.clone());
        let event = event(source, Level::Warning, reason, message, now, &mut entropy);
        self.submit.do_send(Submit(vec![event]));
    }
}
