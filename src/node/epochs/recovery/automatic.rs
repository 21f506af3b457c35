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
//! repeated later. Only the winner asks the cloud and confirms the plan, so that the survivors neither use up the cloud's
//! allowance of requests nor start competing recoveries.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use actix::prelude::*;
use kagero_protocol::errors::stopping;
use kagero_protocol::registration::registered_nodes;
use kagero_raft::{RecoveryPlan, RecoveryRefused};
use kagero_replica::periodic::every;
use kagero_replica::raft::peer::recovery::GetRaftSummary;
use kagero_replica::replica::StoreHandle;
use kagero_resource::Status;
use tokio::time::{Instant, timeout};

use super::{
    ARCHIVE_TIMEOUT_MS, Dependencies, Recover, RecoveryAnswers, RecoveryCoordinator,
    archive_timeout, conflict,
};
use crate::archive::ListedNode;
use crate::membership::cloud::{self, Backoff};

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
    pub(super) inquiry: Rc<Inquiry>,
}

/// What the attempts remember of their questions to the cloud, by process.
#[derive(Default)]
pub(super) struct Inquiry {
    backoff: RefCell<Backoff<String>>,
    /// The processes whose machines were reported as gone, and that have been silent since.
    gone: RefCell<BTreeSet<String>>,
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
                kagero_interfaces::task::spawn(async move {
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
            self.auto.inquiry.gone.borrow_mut().clear();
            return;
        }
        let since = *self.auto.leaderless_since.get_or_insert_with(Instant::now);
        let is_too_early = since.elapsed() < Duration::from_millis(LEADERLESS_TIMEOUT_MS);
        if is_too_early || std::mem::replace(&mut self.auto.is_running, true) {
            return;
        }
        let own_address = ctx.address();
        kagero_interfaces::task::spawn(async move {
            let result = try_auto_recovery(&own_address).await;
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
        let cluster_view = self.cluster_view.newest();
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

    /// Fails unless the cluster would continue from this node's log.
    pub(super) fn ensure_winner(&self, plan: &RecoveryPlan) -> Result<(), Status> {
        if plan.winner == self.id {
            return Ok(());
        }
        let winner = &plan.members[&plan.winner].process.name;
        Err(conflict(format!(
            "{winner} must recover the cluster, because its log wins"
        )))
    }

    /// Fails unless each member and each known node has answered or is proven dead. A node is proven dead if a new
    /// process with the same name, machine and address answers, or if the cloud reports its machine as gone.
    pub(super) async fn ensure_dead(
        &self,
        known_nodes: BTreeMap<String, ListedNode>,
        answers: &RecoveryAnswers,
        inquiry: &Inquiry,
    ) -> Result<(), Status> {
        let members = answers
            .silent_members()
            .map(|(id, node)| (id.to_string(), node));
        let nodes = known_nodes.into_iter().chain(members);
        // The name is part of the key, because a worker can claim any id.
        let silent: BTreeMap<String, ListedNode> = nodes
            .filter(|(id, node)| {
                !answers.has_answered(id, &node.name) && answers.process_in_place_of(node).is_none()
            })
            .map(|(id, node)| (format!("{id}/{}", node.name), node))
            .collect();
        inquiry
            .gone
            .borrow_mut()
            .retain(|process| silent.contains_key(process));
        let unproven = silent
            .into_iter()
            .filter(|(process, _)| !inquiry.gone.borrow().contains(process));
        let unproven: Vec<_> = unproven.collect();
        let due = inquiry.backoff.borrow_mut().take_due(unproven.clone());
        let gone = cloud::gone_members(&*self.cloud, due).await;
        inquiry.gone.borrow_mut().extend(gone.iter().cloned());
        match unproven.iter().find(|(process, _)| !gone.contains(process)) {
            None => Ok(()),
            Some((_, node)) => Err(conflict(format!(
                "the node {} does not answer and is not proven dead; it may know of a later leader",
                node.name
            ))),
        }
    }
}

/// Requests a recovery plan without declaring any node dead. Confirms the plan; only the winner gets one.
async fn try_auto_recovery(coordinator: &Addr<RecoveryCoordinator>) -> Result<(), String> {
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
    recover(Some(plan.confirm)).await.map(|_| ())
}
