//! [`Snapshots`] runs on the leader, and periodically saves the cluster's state to the archive (an object store) if the
//! state has changed in a way that counts (`disk/changes.rs`): Leases, Events and the status of built-in kinds are saved
//! only with other changes, or on request. A change of a PersistentVolume is saved at once, because it says where data is.
//! A volume that has moved may be used only after that (`kubernetes/control/volumes/follow.rs`).
//!
//! Taking a snapshot is O(1). The snapshot is encoded in pieces, so that the lane is not blocked, and a
//! separate task uploads it. One save runs at a time, so at most one encoded state is in memory.
//!
//! API requests never wait for the archive. If the archive is unreachable, the cluster works as usual, and `/metrics`
//! shows how old the last snapshot is.

use std::rc::Rc;
use std::time::Duration;

use actix::prelude::*;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolume;
use kagero_backoff::Backoff;
use kagero_control::volumes::local_path::mark_in_snapshot_request;
use kagero_control::{EventSource, Level, event};
use kagero_interfaces::clock::Clock;
use kagero_interfaces::entropy::Entropy;
use kagero_interfaces::worker_threads::LONG_BYTES_MIN;
use kagero_protocol::messages::{Applied, BecameLeader, LostLeadership, SnapshotStatus, Submit};
use kagero_raft::ClusterId;
use kagero_replica::metrics::register_metric;
use kagero_replica::raft::peer::archive::{LeaderSnapshot, TakeSnapshot};
use kagero_replica::raft::peer::snapshot::encode;
use kagero_resource::Request;
use kagero_resource::cache::storage::{AWAITS_SNAPSHOT, annotation};
use kagero_resource::request::time;
use kagero_store::{Event, Record, Revision, View};
use memchr::memmem;
use prometheus::{IntCounter, IntGauge, Registry};
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::Instant;

use super::Header;
use super::ownership::{ArchiveOwner, OwnershipError};
use crate::disk::changes::{any_counts, counts};

/// A new leader takes its first snapshot after this delay. The delay is short, so that a new leader's state is saved
/// soon. A delay of zero would flood the object store if the leader changes often.
const FIRST_SNAPSHOT_DELAY_MS: u64 = 5_000;
/// The pauses after failed saves.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
/// The time from a change of a volume to its snapshot. Changes come in groups, and one snapshot covers them.
const VOLUME_SNAPSHOT_DELAY: Duration = Duration::from_millis(100);
/// The shortest pause between a save and the next one for volumes. After a longer save, the pause grows with that
/// save, so that the leader does not encode a large state all the time.
const VOLUME_SNAPSHOT_PAUSE_MIN: Duration = Duration::from_millis(500);
/// The longest pause after a failed save while a change of a volume is unsaved. Pods may be waiting for it.
const VOLUME_RETRY_DELAY_MAX: Duration = Duration::from_secs(5);
/// How often a leader that has nothing to save checks that the archive is still this cluster's, and has its snapshot.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(3_600);
const VOLUMES_PREFIX: &str = "persistentvolumes/";
/// A namespace that exists in every cluster. Events about the whole cluster refer to it.
const EVENT_NAMESPACE: &str = "kube-system";

/// Metrics of the archive.
#[derive(Clone)]
pub struct SnapshotMetrics {
    up_to_date_at: IntGauge,
    bytes: IntGauge,
    snapshots_saved: IntCounter,
    failures: IntCounter,
    node_list_failures: IntCounter,
    /// `node_list_failures` under its former name, for existing dashboards and alerts.
    roster_failures: IntCounter,
    /// 1 while saves are refused because the archive belongs to another cluster.
    is_refused: IntGauge,
}

impl SnapshotMetrics {
    /// Registers the metrics; fails if the registry has them already.
    pub fn new(registry: &Registry) -> Result<Self, prometheus::Error> {
        let gauge = |name: &str, help: &str| register_metric(registry, IntGauge::new(name, help));
        let counter =
            |name: &str, help: &str| register_metric(registry, IntCounter::new(name, help));
        Ok(Self {
            up_to_date_at: gauge(
                "kagero_snapshot_fresh_timestamp_seconds",
                "When the archive was last known to hold everything, Unix time; 0 on nodes that do not lead",
            )?,
            bytes: gauge(
                "kagero_snapshot_bytes",
                "Size of the newest snapshot that this node has saved",
            )?,
            snapshots_saved: counter(
                "kagero_snapshots_saved_total",
                "Snapshots that this node has saved",
            )?,
            failures: counter(
                "kagero_snapshot_failures_total",
                "Snapshots that this node could not save",
            )?,
            node_list_failures: counter(
                "kagero_node_list_failures_total",
                "Node lists that this node could not save beside the snapshots",
            )?,
            roster_failures: counter(
                "kagero_roster_failures_total",
                "Another name of kagero_node_list_failures_total",
            )?,
            is_refused: gauge(
                "kagero_snapshot_refused",
                "1 on a leader that saves nothing because the archive belongs to another cluster",
            )?,
        })
    }

    /// Counts a node list that could not be saved.
    pub(super) fn count_node_list_failure(&self) {
        self.node_list_failures.inc();
        self.roster_failures.inc();
    }
}

/// The parts of the node that [`Snapshots`] uses.
pub struct Dependencies {
    /// Gives access to the archive, and checks that the archive belongs to this cluster.
    pub archive_owner: ArchiveOwner,
    /// Submits Events.
    pub submit: Recipient<Submit>,
    /// Provides the timestamps of snapshots.
    pub clock: Rc<dyn Clock>,
    /// Generates the random names of Events.
    pub entropy: Entropy,
    /// The metrics.
    pub metrics: SnapshotMetrics,
    /// Time from the start of one snapshot to the start of the next.
    pub interval: Duration,
    /// Publishes the result of the latest save while this node leads.
    pub status_sender: watch::Sender<Option<SnapshotStatus>>,
}

/// Asks for an immediate save, because this process is about to exit and no other node takes over. The reply is `true`
/// if the archive now holds the whole state, and `false` if this node is not the leader. The new save starts even if
/// another save is in progress.
#[derive(Message, Clone, Copy, Debug)]
#[rtype(result = "Result<bool, OwnershipError>")]
pub struct SaveNow;

/// The actor. Invariant: while this node leads, either a timer is set or a periodic save is under way, never both.
pub struct Snapshots {
    deps: Dependencies,
    /// The term in which this node leads. `None` while it does not lead.
    leader_term: Option<u64>,
    timer: Option<SpawnHandle>,
    is_saving: bool,
    /// Whether a volume has changed since the last save began, or that save has failed to cover such a change.
    has_unsaved_volume: bool,
    /// The earliest time of the next save for a volume.
    volume_save_allowed_at: Instant,
    /// `None` if the next save needs no comparison.
    last_saved: Option<LastSaved>,
    /// The number of failed saves since the last successful one.
    consecutive_failures: u32,
    /// The fingerprint of the secret that encrypted the last snapshot.
    encryption_fingerprint: Option<String>,
}

/// The newest snapshot that this node has certainly saved since it became the leader.
#[derive(Clone)]
struct LastSaved {
    object: String,
    revision: Revision,
    /// The newest state that is known to differ from it in nothing that counts.
    view: View,
    /// The fingerprint of the secret that has encrypted it.
    encryption_fingerprint: Option<String>,
    /// When the archive was last known to be this cluster's.
    owned_at: Instant,
}

/// How a save ended.
enum Outcome {
    /// The state was saved. `bytes` is the size of the encoded state.
    Saved { saved: LastSaved, bytes: usize },
    /// The last snapshot still serves.
    Unchanged { saved: LastSaved },
    /// This node no longer leads.
    NotLeader,
}

/// A save ended.
#[derive(Message)]
#[rtype(result = "()")]
struct SaveFinished {
    started_at: Instant,
    /// When the save began, on the wall clock.
    wall_time: Timestamp,
    /// Whether the save had to cover a change of a volume.
    was_for_volume: bool,
    result: Result<Outcome, OwnershipError>,
}

impl Snapshots {
    /// Creates the actor. It is idle until this node becomes the leader.
    pub fn new(deps: Dependencies) -> Self {
        Self {
            deps,
            leader_term: None,
            timer: None,
            is_saving: false,
            has_unsaved_volume: false,
            volume_save_allowed_at: Instant::now(),
            last_saved: None,
            consecutive_failures: 0,
            encryption_fingerprint: None,
        }
    }

    fn assert_invariant(&self) {
        if self.leader_term.is_some() {
            assert_ne!(
                self.timer.is_some(),
                self.is_saving,
                "a leader must either save or wait for the next save"
            );
        } else {
            assert!(self.timer.is_none(), "only a leader waits for a save");
        }
    }

    fn set_timer(&mut self, delay: Duration, ctx: &mut Context<Self>) {
        if let Some(timer) = self.timer.take() {
            ctx.cancel_future(timer);
        }
        self.timer = Some(ctx.run_later(delay, |snapshots, ctx| {
            snapshots.timer = None;
            snapshots.start_save(ctx);
        }));
    }

    fn start_save(&mut self, ctx: &mut Context<Self>) {
        if self.is_saving || self.leader_term.is_none() {
            return;
        }
        self.is_saving = true;
        let encryption_fingerprint = self.deps.archive_owner.archive.encryption_fingerprint();
        let old_fingerprint =
            std::mem::replace(&mut self.encryption_fingerprint, encryption_fingerprint);
        if old_fingerprint.is_some() && old_fingerprint != self.encryption_fingerprint {
            // Writing this Event gives the state a new revision, whose snapshot is encrypted with the new secret.
            let message =
                "the cluster's secret was replaced: snapshots are encrypted with the new one";
            self.write_event(Level::Normal, "SecretReplaced", message);
        }
        let job = SaveJob {
            submit: Some(self.deps.submit.clone()),
            takes_any_change: false,
            ..self.new_save_job()
        };
        let was_for_volume = std::mem::take(&mut self.has_unsaved_volume);
        let own_address = ctx.address();
        let (started_at, wall_time) = (Instant::now(), job.wall_time);
        let saving = async move {
            let result = job.save().await;
            own_address.do_send(SaveFinished {
                started_at,
                wall_time,
                was_for_volume,
                result,
            });
        };
        ctx.spawn(saving.into_actor(self));
    }

    fn new_save_job(&self) -> SaveJob {
        SaveJob {
            archive_owner: self.deps.archive_owner.clone(),
            wall_time: self.deps.clock.wall_time(),
            last_saved: self.last_saved.clone(),
            takes_any_change: true,
            submit: None,
        }
    }

    /// The time until a change of a volume is saved.
    fn volume_save_delay(&self) -> Duration {
        let pause = self
            .volume_save_allowed_at
            .saturating_duration_since(Instant::now());
        pause.max(VOLUME_SNAPSHOT_DELAY).min(self.deps.interval)
    }

    /// Applies `change` to the current status, and publishes the result.
    fn publish_status(&self, change: impl FnOnce(&mut SnapshotStatus)) {
        let mut status = self.deps.status_sender.borrow().clone().unwrap_or_default();
        self.deps
            .archive_owner
            .archive
            .url()
            .clone_into(&mut status.store);
        change(&mut status);
        self.deps.status_sender.send_replace(Some(status));
    }

    /// The pause after the last failure.
    fn retry_delay(&self) -> Duration {
        let delay = BACKOFF.delay(self.consecutive_failures.saturating_sub(1));
        delay.min(self.deps.interval)
    }

    /// Writes an Event, which `kubectl get events -A` shows. If the write fails, the log and the metrics still show
    /// what happened.
    fn write_event(&mut self, level: Level, reason: &str, message: &str) {
        let meta = kagero_control::named(EVENT_NAMESPACE);
        let source = EventSource::core("kagero-snapshots", "Namespace", &meta);
        let (now, entropy) = (self.deps.clock.wall_time(), &mut self.deps.entropy);
        let event = event(source, level, reason, message, now, entropy);
        self.deps.submit.do_send(Submit(vec![event]));
    }

    fn on_failure(&mut self, error: &OwnershipError) {
        self.deps.metrics.failures.inc();
        let is_refused = matches!(error, OwnershipError::ClaimRefused(_));
        self.deps.metrics.is_refused.set(i64::from(is_refused));
        self.publish_status(|status| status.problem = error.to_string());
        self.consecutive_failures = self.consecutive_failures.saturating_add(1);
        tracing::warn!(%error, times = self.consecutive_failures, "saving a snapshot failed");
        if self.consecutive_failures == 1 {
            self.write_event(Level::Warning, "SnapshotFailed", &error.to_string());
        }
    }

    fn on_success(&mut self, outcome: &Outcome, wall_time: Timestamp) {
        self.deps.metrics.up_to_date_at.set(wall_time.as_second());
        self.deps.metrics.is_refused.set(0);
        self.publish_status(|status| {
            status.problem.clear();
            status.time = time::text(wall_time);
            if let Outcome::Saved { saved, .. } | Outcome::Unchanged { saved } = outcome {
                status.revision = saved.view.revision();
            }
        });
        if let Outcome::Saved { saved, .. } | Outcome::Unchanged { saved } = outcome {
            self.last_saved = Some(saved.clone());
        }
        let metrics = &self.deps.metrics;
        if let Outcome::Saved { saved, bytes } = outcome {
            metrics.snapshots_saved.inc();
            metrics.bytes.set(*bytes as i64);
            tracing::debug!(saved.revision, bytes, "saved a snapshot");
        }
        if std::mem::take(&mut self.consecutive_failures) > 0 {
            self.write_event(Level::Normal, "SnapshotSaved", "snapshots are saved again");
        }
    }
}

/// One save, which runs outside the actor.
struct SaveJob {
    archive_owner: ArchiveOwner,
    wall_time: Timestamp,
    last_saved: Option<LastSaved>,
    /// Whether changes that do not count are saved too.
    takes_any_change: bool,
    /// Where to report that moved volumes are saved; `None` if the job must not wait for a write.
    submit: Option<Recipient<Submit>>,
}

/// Whether a PersistentVolume was created or deleted, or has changed in more than its status.
fn changes_volume(event: &Event) -> bool {
    // A large volume is not decoded on this thread. It counts as changed.
    let without_status = |record: &Option<Record>| {
        let record = record
            .as_ref()
            .filter(|record| record.value.len() < LONG_BYTES_MIN)?;
        let mut volume: Value = serde_json::from_slice(&record.value).ok()?;
        volume.as_object_mut()?.remove("status");
        volume
            .get_mut("metadata")?
            .as_object_mut()?
            .remove("managedFields");
        Some(volume)
    };
    event.key.starts_with(VOLUMES_PREFIX)
        && without_status(&event.previous)
            .is_none_or(|old| Some(old) != without_status(&event.current))
}

/// For each volume that waits for a snapshot, the request that ends its wait.
fn requests_for_waiting_volumes(view: &View) -> Vec<Request> {
    let finder = memmem::Finder::new(AWAITS_SNAPSHOT);
    view.range(VOLUMES_PREFIX)
        .filter(|(_, record)| finder.find(&record.value).is_some())
        .filter_map(|(_, record)| serde_json::from_slice::<PersistentVolume>(&record.value).ok())
        .filter(|volume| annotation(&volume.metadata, AWAITS_SNAPSHOT).is_some())
        .map(|volume| mark_in_snapshot_request(&volume.metadata))
        .collect()
}

impl SaveJob {
    /// Lets pods use the moved volumes of a state that is in the archive. A volume whose write fails waits for the next
    /// save.
    async fn release_volumes(&self, view: &View) {
        let requests = requests_for_waiting_volumes(view);
        let Some(submit) = self.submit.as_ref().filter(|_| !requests.is_empty()) else {
            return;
        };
        let replies = submit.send(Submit(requests)).await.unwrap_or_default();
        for status in replies.into_iter().filter_map(Result::err) {
            tracing::warn!(%status, "cannot record that a moved volume is in a snapshot");
        }
    }

    /// The last snapshot, if it serves for `view` too, and the archive still has it.
    async fn still_saved(
        &mut self,
        cluster: ClusterId,
        view: &View,
    ) -> Result<Option<LastSaved>, OwnershipError> {
        let Some(mut saved) = self.last_saved.take() else {
            return Ok(None);
        };
        let archive = &self.archive_owner.archive;
        let takes_any_change = self.takes_any_change
            || saved.encryption_fingerprint != archive.encryption_fingerprint();
        if saved.revision != view.revision()
            && (takes_any_change || any_counts(&saved.view, view).await)
        {
            return Ok(None);
        }
        let is_check_due = saved.owned_at.elapsed() >= IDLE_CHECK_INTERVAL;
        if is_check_due {
            self.archive_owner.ensure_ownership(cluster).await?;
            saved.owned_at = Instant::now();
        }
        let is_idle = saved.view.revision() == view.revision();
        if (is_check_due || !is_idle) && !archive.has(&saved.object).await? {
            tracing::warn!(
                saved.object,
                "the object store has lost the newest snapshot"
            );
            return Ok(None);
        }
        saved.view = view.clone();
        Ok(Some(saved))
    }

    async fn save(mut self) -> Result<Outcome, OwnershipError> {
        // The Raft peer returns no snapshot if this node is no longer the leader, and no answer if the node is
        // stopping.
        let Ok(Some(leader_snapshot)) = self.archive_owner.peer.send(TakeSnapshot).await else {
            return Ok(Outcome::NotLeader);
        };
        let LeaderSnapshot {
            cluster,
            index,
            term,
            snapshot,
            ..
        } = leader_snapshot;
        let revision = snapshot.view().revision();
        if let Some(saved) = self.still_saved(cluster, snapshot.view()).await? {
            self.release_volumes(snapshot.view()).await;
            return Ok(Outcome::Unchanged { saved });
        }
        self.archive_owner.ensure_ownership(cluster).await?;
        let header = Header {
            cluster: cluster.id,
            epoch: cluster.epoch,
            term,
            index,
            revision,
            time_ms: self.wall_time.as_millisecond(),
            node: self.archive_owner.contact.name.clone(),
        };
        let view = snapshot.view().clone();
        let saved = LastSaved {
            object: header.name().path(),
            revision,
            view: view.clone(),
            encryption_fingerprint: self.archive_owner.archive.encryption_fingerprint(),
            owned_at: Instant::now(),
        };
        let body = encode(snapshot).await;
        let bytes = body.len();
        self.archive_owner
            .archive
            .save_snapshot(&header, body)
            .await?;
        self.release_volumes(&view).await;
        // The new snapshot is saved, so a failure to remove old ones only costs storage.
        match self.archive_owner.archive.prune_snapshots(cluster).await {
            Ok(removed) => tracing::trace!(removed, "removed older snapshots"),
            Err(error) => tracing::warn!(%error, "removing older snapshots failed"),
        }
        let archive = &self.archive_owner.archive;
        // The archive also holds copies of volumes that were moved between nodes.
        match archive.prune_volumes(&view, self.wall_time).await {
            Ok(removed) => {
                tracing::trace!(removed, "removed saved volumes that are no longer needed");
            }
            Err(error) => tracing::warn!(%error, "removing obsolete saved volumes failed"),
        }
        Ok(Outcome::Saved { saved, bytes })
    }
}

impl Actor for Snapshots {
    type Context = Context<Self>;
}

impl Handler<BecameLeader> for Snapshots {
    type Result = ();

    fn handle(&mut self, BecameLeader { term, view }: BecameLeader, ctx: &mut Self::Context) {
        self.leader_term = Some(term);
        self.last_saved = None;
        // Publish an initial status, which only names the object store.
        self.publish_status(|_| {});
        self.has_unsaved_volume = !requests_for_waiting_volumes(&view).is_empty();
        if !self.is_saving {
            let first_delay = if self.has_unsaved_volume {
                self.volume_save_delay()
            } else {
                Duration::from_millis(FIRST_SNAPSHOT_DELAY_MS)
            };
            self.set_timer(first_delay.min(self.deps.interval), ctx);
        }
        self.assert_invariant();
    }
}

impl Handler<Applied> for Snapshots {
    type Result = ();

    /// Only volumes are urgent. [`SaveJob::still_saved`] finds all other changes.
    fn handle(&mut self, applied: Applied, ctx: &mut Self::Context) {
        self.assert_invariant();
        // The saved state would keep deleted objects in memory.
        self.last_saved.take_if(|saved| {
            let is_later = |event: &&Event| event.revision > saved.view.revision();
            let mut later = applied.events.iter().filter(is_later);
            later.any(|event| event.current.is_none() && counts(event))
        });
        if self.has_unsaved_volume || !applied.events.iter().any(changes_volume) {
            return;
        }
        self.has_unsaved_volume = true;
        if !self.is_saving && self.leader_term.is_some() {
            self.set_timer(self.volume_save_delay(), ctx);
        }
    }
}

impl Handler<LostLeadership> for Snapshots {
    type Result = ();

    fn handle(&mut self, _: LostLeadership, ctx: &mut Self::Context) {
        self.leader_term = None;
        self.last_saved = None;
        self.consecutive_failures = 0;
        self.deps.metrics.up_to_date_at.set(0);
        self.deps.metrics.is_refused.set(0);
        self.deps.status_sender.send_replace(None);
        if let Some(timer) = self.timer.take() {
            ctx.cancel_future(timer);
        }
    }
}

impl Handler<SaveNow> for Snapshots {
    type Result = ResponseFuture<Result<bool, OwnershipError>>;

    fn handle(&mut self, _: SaveNow, _: &mut Self::Context) -> Self::Result {
        let job = self.new_save_job();
        Box::pin(async move {
            let outcome = job.save().await?;
            Ok(!matches!(outcome, Outcome::NotLeader))
        })
    }
}

impl Handler<SaveFinished> for Snapshots {
    type Result = ();

    fn handle(&mut self, finished: SaveFinished, ctx: &mut Self::Context) {
        self.is_saving = false;
        if self.leader_term.is_none() {
            return;
        }
        let SaveFinished {
            started_at,
            wall_time,
            was_for_volume,
            result,
        } = finished;
        self.volume_save_allowed_at = Instant::now()
            + match result {
                Ok(_) => started_at
                    .elapsed()
                    .clamp(VOLUME_SNAPSHOT_PAUSE_MIN, VOLUME_RETRY_DELAY_MAX),
                Err(_) => VOLUME_RETRY_DELAY_MAX,
            };
        self.has_unsaved_volume |= was_for_volume && result.is_err();
        let wait = match result {
            Err(error) => {
                self.on_failure(&error);
                self.retry_delay()
            }
            Ok(Outcome::NotLeader) => self.deps.interval,
            Ok(outcome) => {
                self.on_success(&outcome, wall_time);
                self.deps.interval.saturating_sub(started_at.elapsed())
            }
        };
        let volume_delay = self.has_unsaved_volume.then(|| self.volume_save_delay());
        self.set_timer(volume_delay.map_or(wait, |delay| delay.min(wait)), ctx);
    }
}
