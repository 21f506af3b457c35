//! [`Keeper`] decides when a node writes to its [`Disk`]. No write of a client waits for it.
//!
//! The members are written whenever they change. A copy of the state is written when the node gets a replica or enters
//! an epoch, when a volume changes, when the secret changes, at a clean stop, and otherwise at most once a minute if
//! something changed that `changes.rs` counts. So an idle cluster writes nothing.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use kagero_cluster::raft::cluster_view::ClusterView;
use kagero_cluster::raft::peer::RaftPeer;
use kagero_cluster::raft::peer::recovery::GetRaftSummary;
use kagero_cluster::raft::peer::snapshot::encode;
use kagero_cluster::raft::peer::state_copy::{CopyState, StateCopy};
use kagero_cluster::replica::StoreHandle;
use kagero_control::{EventSource, Level, event};
use kagero_env::clock::Clock;
use kagero_env::entropy::Entropy;
use kagero_env::objects::ObjectsError;
use kagero_env::timers;
use kagero_protocol::messages::Submit;
use kagero_protocol::standing::{Members, Remembered};
use kagero_raft::{ClusterId, Configuration};
use kagero_store::View;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::Disk;
use super::changes::{Urgency, urgency};
use crate::archive::Header;
use crate::membership::joiner::apis::FindReplicas;

/// The shortest time between two periodic copies.
pub const COPY_INTERVAL: Duration = Duration::from_secs(60);
/// The pause after a failed write, such as on a full disk.
const RETRY_DELAY: Duration = Duration::from_secs(10);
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

/// Writes a node's files. Cheap to clone.
#[derive(Clone)]
pub struct Keeper {
    /// The files.
    pub disk: Disk,
    /// This node's name.
    pub node: String,
    /// Whether the node runs with `--init`.
    pub has_init: bool,
    /// Provides the state and the configuration.
    pub peer: Addr<RaftPeer>,
    /// Shows when they change.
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
    /// For `kagero status`.
    pub status: Rc<RefCell<CopyStatus>>,
}

/// The newest copy that this process has written.
struct Written {
    at: Instant,
    cluster: ClusterId,
    fingerprint: Option<String>,
}

impl Keeper {
    /// Keeps the files up to date until the node ends.
    pub fn start(&self) {
        kagero_env::task::spawn(self.clone().keep_members());
        kagero_env::task::spawn(self.clone().keep_copies());
    }

    /// Writes the last members and the last copy. The Raft peer must have retired.
    pub async fn write_final(&self, copy: StateCopy) -> Result<(), ObjectsError> {
        let (written, remembered) =
            futures::join!(self.write_copy(copy, true), self.remember_configuration());
        written.and(remembered)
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
            let mut result = self.remember_configuration().await;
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
            if has_failed && result.is_ok() {
                result = self.disk.write_remembered().await;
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
    async fn remember_configuration(&self) -> Result<(), ObjectsError> {
        // No answer means that the node is ending.
        let summary = self.peer.send(GetRaftSummary).await.unwrap_or_default();
        let Some(summary) = summary.filter(|summary| summary.position.index > 0) else {
            return Ok(());
        };
        let members = Members::of(&summary.configuration, summary.position);
        self.remember(|remembered| {
            let is_known = remembered.members.as_ref().is_some_and(|known| {
                let position = known.position;
                position.epoch == members.position.epoch
                    && *known
                        == Members {
                            position,
                            ..members.clone()
                        }
            });
            remembered.backing = None;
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

    async fn keep_copies(self) {
        let mut written: Option<Written> = None;
        let mut compared: Option<View> = None;
        let mut need = Urgency::None;
        loop {
            sleep_until(timers::deadline(timers::GRID)).await;
            let current = self
                .cluster_view
                .read(|current| (current.soft_state.cluster, current.view.clone()));
            let Some((cluster, view)) = current else {
                compared = None;
                continue;
            };
            let fingerprint = self.disk.objects.encryption_fingerprint();
            let is_continued = |written: &Written| {
                written.cluster == cluster && written.fingerprint == fingerprint
            };
            need = match compared
                .as_ref()
                .filter(|_| written.as_ref().is_some_and(is_continued))
            {
                Some(earlier) => urgency(need, earlier, &view).await,
                None => Urgency::Now,
            };
            compared = Some(view);
            if need == Urgency::None {
                continue;
            }
            self.status
                .borrow_mut()
                .unsaved_since
                .get_or_insert_with(Instant::now);
            let is_recent = |written: &Written| written.at.elapsed() < COPY_INTERVAL;
            if need == Urgency::Later && written.as_ref().is_some_and(is_recent) {
                continue;
            }
            let Ok(Some(copy)) = self.peer.send(CopyState).await else {
                continue;
            };
            let (at, cluster, view) = (Instant::now(), copy.cluster, copy.snapshot.view().clone());
            match self.write_copy(copy, false).await {
                Ok(()) => {
                    (need, compared) = (Urgency::None, Some(view));
                    written = Some(Written {
                        at,
                        cluster,
                        fingerprint,
                    });
                    if self.status.take().problem.is_some() {
                        tracing::info!("copies of the state are written again");
                    }
                }
                Err(error) => {
                    self.report(&error);
                    sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    async fn write_copy(&self, copy: StateCopy, is_final: bool) -> Result<(), ObjectsError> {
        let sequence = self.disk.next_sequence();
        if let Some(path) = self
            .disk
            .preserve_if_ahead(copy.cluster, copy.snapshot.view())
            .await?
        {
            let message = format!(
                "this node had a newer state than the one from which the cluster was restored without it. It is kept as {path}"
            );
            self.warn("NewerSnapshotFound", &message);
        }
        let header = Header::of(&copy, self.clock.wall_time(), &self.node);
        let body = encode(copy.snapshot).await;
        self.disk
            .write_copy(sequence, &header, body, is_final)
            .await
    }

    /// Shows a failure in the status, and the first one of a series also in the log and as an Event.
    fn report(&self, error: &ObjectsError) {
        let message = format!(
            "{error}. The last good copy stays, and is getting old: make room on that disk, or repair it"
        );
        if self
            .status
            .borrow_mut()
            .problem
            .replace(message.clone())
            .is_some()
        {
            return;
        }
        self.warn("LocalSnapshotFailed", &message);
    }

    /// Writes to the log, and an Event about this node.
    fn warn(&self, reason: &str, message: &str) {
        tracing::error!("{message}");
        let meta = kagero_control::named(&self.node);
        let source = EventSource::core("kagero-snapshots", "Node", &meta);
        let (now, mut entropy) = (self.clock.wall_time(), self.entropy.clone());
        let event = event(source, Level::Warning, reason, message, now, &mut entropy);
        self.submit.do_send(Submit(vec![event]));
    }
}
