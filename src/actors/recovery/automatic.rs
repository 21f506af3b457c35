//! Recovery without an operator (`--auto-recover`). Once all missing members are proven dead, the survivor with the most
//! up-to-date log (the winner) carries out the same plan that an operator would confirm.
//!
//! No operator checks the plan, so it is not enough that the members known to this node are dead. Before those members
//! died, they may have admitted other nodes while this node was cut off. So this node checks every node in its copy of
//! the cluster's state. It also checks the node list that the leader saves in the archive (the object store with the
//! backups). Each of these nodes must report that it has no leader, or must be proven dead. If two recoveries compete,
//! only the first one can reserve the cluster's next epoch (generation) in the archive.
//!
//! One risk remains. Suppose that a node registered after this node was cut off, and that the leader then failed to
//! write a new node list to the archive. That node is not checked. If a node is not yet proven dead, the check is
//! repeated later. Only the winner confirms the plan, so that the survivors do not start competing recoveries.

use std::collections::BTreeMap;
use std::time::Duration;

use actix::prelude::*;
use kagero_raft::RecoveryRefused;
use kagero_resource::Status;
use tokio::time::{Instant, timeout};

use super::{
    ARCHIVE_TIMEOUT_MS, Dependencies, Recover, RecoveryAnswers, RecoveryCoordinator,
    archive_timeout, conflict,
};
use crate::archive::ListedNode;
use crate::membership::cloud;
use crate::periodic::every;
use crate::protocol::errors::stopping;
use crate::protocol::registration::registered_nodes;
use crate::raft::peer::recovery::GetRaftSummary;

/// How often this node checks whether it is in contact with a leader.
const CHECK_INTERVAL_MS: u64 = 2_000;
/// After this long without a leader, the majority may be lost. With a majority, an election would have succeeded long ago.
const LEADERLESS_TIMEOUT_MS: u64 = 10_000;

/// The state of automatic recovery.
#[derive(Default)]
pub(super) struct AutoRecovery {
    /// When this node lost contact with a leader. `None` if the node has a leader, or has no replica.
    leaderless_since: Option<Instant>,
    /// Whether an attempt is under way.
    is_running: bool,
    /// Why the last attempt failed; "" if it succeeded.
    last_error: String,
}

/// The result of checking whether this node has a replica but no contact with a leader.
#[derive(Message)]
#[rtype(result = "()")]
struct LeaderCheck {
    is_leaderless: bool,
}

/// An attempt has ended.
#[derive(Message)]
#[rtype(result = "()")]
struct AttemptEnded(Result<(), String>);

impl RecoveryCoordinator {
    /// Starts the regular checks.
    pub(super) fn start_auto_recovery(&self, ctx: &mut Context<Self>) {
        let peer = self.deps.peer.clone();
        every(
            ctx,
            Duration::from_millis(CHECK_INTERVAL_MS),
            move |_, ctx| {
                let (peer, own_address) = (peer.clone(), ctx.address());
                kagero_env::task::spawn(async move {
                    // No answer means that the node is stopping.
                    if let Ok(summary) = peer.send(GetRaftSummary).await {
                        let is_leaderless = summary.is_some_and(|summary| !summary.hears_leader);
                        own_address.do_send(LeaderCheck { is_leaderless });
                    }
                });
            },
        );
    }
}

impl Handler<LeaderCheck> for RecoveryCoordinator {
    type Result = ();

    fn handle(&mut self, LeaderCheck { is_leaderless }: LeaderCheck, ctx: &mut Self::Context) {
        if !is_leaderless {
            self.auto.leaderless_since = None;
            return;
        }
        let since = *self.auto.leaderless_since.get_or_insert_with(Instant::now);
        let is_too_early = since.elapsed() < Duration::from_millis(LEADERLESS_TIMEOUT_MS);
        if is_too_early || std::mem::replace(&mut self.auto.is_running, true) {
            return;
        }
        let (own_name, own_address) = (self.deps.contact.name.clone(), ctx.address());
        kagero_env::task::spawn(async move {
            let result = try_auto_recovery(&own_address, &own_name).await;
            own_address.do_send(AttemptEnded(result));
        });
    }
}

impl Handler<AttemptEnded> for RecoveryCoordinator {
    type Result = ();

    fn handle(&mut self, AttemptEnded(result): AttemptEnded, _: &mut Self::Context) {
        self.auto.is_running = false;
        let error = result.err().unwrap_or_default();
        // Log a reason once, not at every attempt.
        if !error.is_empty() && error != self.auto.last_error {
            tracing::warn!(
                reason = error,
                "no leader is heard, and automatic recovery cannot start yet"
            );
        }
        self.auto.last_error = error;
    }
}

impl Dependencies {
    /// All nodes in this node's state and in the archive's newest node list, by the Raft id of their process.
    pub(super) async fn known_nodes(&self) -> Result<BTreeMap<String, ListedNode>, Status> {
        let no_archive = || conflict("--auto-recover needs --snapshots");
        let archive_owner = self.archive_owner.as_ref().ok_or_else(no_archive)?;
        let cluster_view = self.cluster_view.borrow().clone();
        let no_replica = || conflict(RecoveryRefused::NoReplica.to_string());
        let cluster_view = cluster_view.ok_or_else(no_replica)?;
        let request = archive_owner
            .archive
            .newest_node_list(cluster_view.soft_state.cluster.id);
        let node_list = timeout(Duration::from_millis(ARCHIVE_TIMEOUT_MS), request).await;
        let node_list = node_list.map_err(archive_timeout)?;
        let node_list = node_list.map_err(|error| Status::unavailable(error.to_string()))?;
        let mut known_nodes: BTreeMap<_, _> = node_list
            .into_iter()
            .flat_map(|node_list| node_list.nodes)
            .collect();
        let registered = registered_nodes(&cluster_view.view);
        known_nodes.extend(registered.map(|(_, id, contact)| (id.to_string(), contact.into())));
        Ok(known_nodes)
    }

    /// Fails unless each node in `silent` (the nodes that did not answer) is proven dead. A node is proven dead if a
    /// new process with the same name and machine answers at its address, or if the cloud reports its machine as gone.
    pub(super) async fn ensure_dead(
        &self,
        mut silent: BTreeMap<String, ListedNode>,
        answers: &RecoveryAnswers,
    ) -> Result<(), Status> {
        silent.retain(|_, node| {
            let report = answers.reports.get(&node.address);
            !report.is_some_and(|report| {
                report.process.name == node.name && report.process.machine == node.machine_id
            })
        });
        let gone = cloud::gone_members(&*self.cloud, silent.clone()).await;
        match silent.iter().find(|(id, _)| !gone.contains(*id)) {
            None => Ok(()),
            Some((_, node)) => Err(conflict(format!(
                "the node {} does not answer and is not proven dead; it may know of a later leader",
                node.name
            ))),
        }
    }
}

/// Requests a recovery plan without declaring any node dead. Confirms the plan if this node is the winner.
async fn try_auto_recovery(
    coordinator: &Addr<RecoveryCoordinator>,
    own_name: &str,
) -> Result<(), String> {
    let recover = async |confirm| {
        let request = Recover {
            confirm,
            unattended: true,
            ..Recover::default()
        };
        let reply = coordinator.send(request).await.map_err(|_| stopping());
        reply.flatten().map_err(|status| status.message)
    };
    let plan = recover(None).await?;
    if plan.record.winner != own_name {
        return Err(format!(
            "{} must recover the cluster, because its log wins",
            plan.record.winner
        ));
    }
    recover(Some(plan.confirm)).await.map(|_| ())
}
