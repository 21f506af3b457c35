//! [`NodeListWriter`] runs on the leader. It saves the list of all nodes to the archive (the cluster's object store) as
//! soon as nodes change.
//!
//! Before a node restores the cluster from the archive, it queries all known nodes to make sure that the cluster is
//! gone. A snapshot may be a minute old, so it may lack the newest nodes. The node list has them. The first change is
//! written at once, and further changes at most once a second. A joining node does not wait for the write.

use std::collections::BTreeMap;
use std::time::Duration;

use actix::prelude::*;
use kagero_backoff::Backoff;
use kagero_protocol::messages::{Applied, BecameLeader, LostLeadership};
use kagero_protocol::registration::decode_registered_node;
use kagero_replica::raft::peer::archive::{LeaderSnapshot, TakeSnapshot};
use kagero_store::{Event, Record};
use tokio::time::Instant;

use super::ownership::{ArchiveOwner, OwnershipError};
use super::snapshots::SnapshotMetrics;
use super::{ListedNode, NodeList, listed_nodes};

/// The shortest time between two writes, so that many nodes joining at once cause only one or two writes.
///
/// Each write needs five or six requests to the object store, because it also checks that the archive still belongs to
/// this cluster, and finds and removes the previous list. So a cluster whose nodes change all the time makes six
/// requests a second.
const WRITE_INTERVAL_MS: u64 = 1_000;
/// The longest pause between two writes. The pause is doubled after each failed write, up to this limit.
const RETRY_DELAY_MS_MAX: u64 = 30_000;
const BACKOFF: Backoff = Backoff::new(
    Duration::from_millis(WRITE_INTERVAL_MS),
    Duration::from_millis(RETRY_DELAY_MS_MAX),
);
/// By this time after a node has come or gone, Raft has replaced a dead member. That changes the list, but no object.
const MEMBERS_SETTLE_DELAY: Duration = Duration::from_secs(20);

/// The actor. Invariant: `timer` is set only while this node leads.
pub struct NodeListWriter {
    archive_owner: ArchiveOwner,
    metrics: SnapshotMetrics,
    is_leader: bool,
    /// Whether nodes may have changed since the last write began.
    has_changes: bool,
    is_writing: bool,
    timer: Option<SpawnHandle>,
    /// Compares the list again after [`MEMBERS_SETTLE_DELAY`].
    second_look: Option<SpawnHandle>,
    /// When the last write began.
    last_write_at: Option<Instant>,
    /// The nodes in the newest list that was certainly written.
    saved_nodes: Option<BTreeMap<String, ListedNode>>,
    /// The number of failed writes since the last successful one.
    consecutive_failures: u32,
}

/// The result of a write: the nodes that were written, or `None` if this node was no longer the leader.
#[derive(Message)]
#[rtype(result = "()")]
struct WriteFinished(Result<Option<BTreeMap<String, ListedNode>>, OwnershipError>);

impl NodeListWriter {
    /// Creates the actor. It is idle until this node becomes the leader.
    pub fn new(archive_owner: ArchiveOwner, metrics: SnapshotMetrics) -> Self {
        Self {
            archive_owner,
            metrics,
            is_leader: false,
            has_changes: false,
            is_writing: false,
            timer: None,
            second_look: None,
            last_write_at: None,
            saved_nodes: None,
            consecutive_failures: 0,
        }
    }

    /// If a write is needed, starts it now, or when the pause since the last write is over.
    fn schedule_write(&mut self, ctx: &mut Context<Self>) {
        assert!(
            self.is_leader || self.timer.is_none(),
            "only a leader waits for a write"
        );
        if !self.is_leader || !self.has_changes || self.is_writing || self.timer.is_some() {
            return;
        }
        let wait = self
            .last_write_at
            .map(|last_write_at| self.write_delay().saturating_sub(last_write_at.elapsed()));
        match wait.filter(|wait| !wait.is_zero()) {
            None => self.start_write(ctx),
            Some(wait) => {
                self.timer = Some(ctx.run_later(wait, |writer, ctx| {
                    writer.timer = None;
                    writer.schedule_write(ctx);
                }));
            }
        }
    }

    fn write_delay(&self) -> Duration {
        BACKOFF.delay(self.consecutive_failures)
    }

    fn start_write(&mut self, ctx: &mut Context<Self>) {
        self.is_writing = true;
        self.has_changes = false;
        self.last_write_at = Some(Instant::now());
        let (archive_owner, saved_nodes) = (self.archive_owner.clone(), self.saved_nodes.clone());
        let own_address = ctx.address();
        let writing = async move {
            own_address.do_send(WriteFinished(
                write_if_changed(&archive_owner, saved_nodes).await,
            ));
        };
        ctx.spawn(writing.into_actor(self));
    }
}

/// Writes the list, unless its nodes equal `saved_nodes`. Returns the nodes that the archive now has, or `None` if this
/// node is no longer the leader.
async fn write_if_changed(
    archive_owner: &ArchiveOwner,
    saved_nodes: Option<BTreeMap<String, ListedNode>>,
) -> Result<Option<BTreeMap<String, ListedNode>>, OwnershipError> {
    // The Raft peer returns no snapshot if this node is no longer the leader, and no answer if the node is stopping.
    let Ok(Some(leader_snapshot)) = archive_owner.peer.send(TakeSnapshot).await else {
        return Ok(None);
    };
    let LeaderSnapshot {
        cluster,
        index,
        term,
        snapshot,
        contacts,
    } = leader_snapshot;
    let nodes = listed_nodes(snapshot.view(), contacts.iter());
    if saved_nodes.as_ref() == Some(&nodes) {
        return Ok(saved_nodes);
    }
    archive_owner.ensure_ownership(cluster).await?;
    let node_list = NodeList {
        cluster: cluster.id,
        epoch: cluster.epoch,
        term,
        index,
        node: archive_owner.contact.name.clone(),
        nodes,
    };
    archive_owner.archive.save_node_list(&node_list).await?;
    Ok(Some(node_list.nodes))
}

/// Whether a node was added, removed, or registered by another process. Most writes to Node objects do none of these.
fn has_registration_change(events: &[Event]) -> bool {
    let registration = |record: &Option<Record>| {
        let (_, id, contact) = decode_registered_node(&record.as_ref()?.value)?;
        Some((id, contact.address))
    };
    let mut node_events = events
        .iter()
        .filter(|event| event.key.starts_with("nodes/"));
    node_events.any(|event| registration(&event.previous) != registration(&event.current))
}

impl Actor for NodeListWriter {
    type Context = Context<Self>;
}

impl Handler<BecameLeader> for NodeListWriter {
    type Result = ();

    fn handle(&mut self, _: BecameLeader, ctx: &mut Self::Context) {
        self.is_leader = true;
        self.has_changes = true;
        self.saved_nodes = None;
        self.schedule_write(ctx);
    }
}

impl Handler<Applied> for NodeListWriter {
    type Result = ();

    fn handle(&mut self, Applied { events, .. }: Applied, ctx: &mut Self::Context) {
        if has_registration_change(&events) {
            self.has_changes = true;
            self.schedule_write(ctx);
            if let Some(earlier) = self.second_look.take() {
                ctx.cancel_future(earlier);
            }
            self.second_look = Some(ctx.run_later(MEMBERS_SETTLE_DELAY, |writer, ctx| {
                writer.has_changes = true;
                writer.schedule_write(ctx);
            }));
        }
    }
}

impl Handler<LostLeadership> for NodeListWriter {
    type Result = ();

    fn handle(&mut self, _: LostLeadership, ctx: &mut Self::Context) {
        self.is_leader = false;
        self.consecutive_failures = 0;
        if let Some(timer) = self.timer.take() {
            ctx.cancel_future(timer);
        }
    }
}

impl Handler<WriteFinished> for NodeListWriter {
    type Result = ();

    fn handle(&mut self, WriteFinished(result): WriteFinished, ctx: &mut Self::Context) {
        self.is_writing = false;
        match result {
            Ok(saved_nodes) => {
                self.saved_nodes = saved_nodes;
                self.consecutive_failures = 0;
            }
            Err(error) => {
                self.consecutive_failures = self.consecutive_failures.saturating_add(1);
                self.has_changes = true;
                self.metrics.count_node_list_failure();
                // A warning in the log is enough. If the object store fails, the next snapshot fails too, and that
                // failure is reported in an Event.
                tracing::warn!(%error, times = self.consecutive_failures, "saving the node list failed");
            }
        }
        self.schedule_write(ctx);
    }
}
