//! The [`StoreService`] of Raft's lane is the source of all others: it decides whether what the peer publishes counts
//! as this node's replica.

use std::time::Duration;

use actix::prelude::*;
use kagero_epochs::membership::removed::is_removed;
use kagero_protocol::wire::Contact;
use kagero_raft::{ClusterId, PeerId, Role};
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_replica::raft::peer::removed::StopElections;
use kagero_replica::raft::peer::{Published, SoftState};
use kagero_replica::replica::StoreHandle;

use super::StoreService;
use crate::feed::Update;

/// If a replica has had no leader for this long, it asks other nodes whether it is still a member of the cluster. The
/// time is longer than any election.
pub(super) const LEADERLESS_TIMEOUT_MS: u64 = 5_000;
/// How often a replica checks whether [`LEADERLESS_TIMEOUT_MS`] has passed.
pub(super) const MEMBERSHIP_CHECK_INTERVAL_MS: u64 = 1_000;

/// Other nodes have answered whether this node was removed from the cluster.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct RemovalChecked {
    /// The cluster and its epoch (generation) for which the membership was checked.
    pub(super) cluster: ClusterId,
    /// The Raft id that this node had during the check.
    pub(super) id: PeerId,
    pub(super) removed: bool,
}

impl StoreService {
    /// If this node has had no leader for [`LEADERLESS_TIMEOUT_MS`], asks other nodes whether it is still a member.
    pub(super) fn check_membership(&mut self, ctx: &mut Context<Self>) {
        let now = self.client.clock.now();
        let cluster_view = self.client.cluster_view.newest();
        let Some(cluster_view) =
            cluster_view.filter(|cluster_view| cluster_view.soft_state.leader.is_none())
        else {
            self.leaderless_since = None;
            return;
        };
        let since = *self.leaderless_since.get_or_insert(now);
        if now.saturating_sub(since) < Duration::from_millis(LEADERLESS_TIMEOUT_MS) {
            return;
        }
        self.leaderless_since = None;
        let (rpc_client, own_address) = (self.client.rpc_client.clone(), ctx.address());
        let check = async move {
            let (cluster, id) = (cluster_view.soft_state.cluster, cluster_view.soft_state.id);
            let removed = is_removed(cluster_view, rpc_client).await;
            own_address.do_send(RemovalChecked {
                cluster,
                id,
                removed,
            });
        };
        ctx.spawn(check.into_actor(self));
    }
}

impl Handler<RemovalChecked> for StoreService {
    type Result = ();

    fn handle(&mut self, removal_check: RemovalChecked, _: &mut Self::Context) {
        // A new epoch (the cluster's next generation, after a recovery) may have begun during the check. A node that
        // was removed from the old epoch may be a member of the new one.
        let is_same_membership = |cluster_view: &ClusterView| {
            let state = &cluster_view.soft_state;
            state.leader.is_none()
                && (state.cluster, state.id) == (removal_check.cluster, removal_check.id)
        };
        if !removal_check.removed || !self.client.cluster_view.is(is_same_membership) {
            return;
        }
        tracing::info!("this node was removed from the cluster; dropped its replica");
        self.removed = true;
        self.client
            .peer
            .do_send(StopElections(removal_check.cluster));
        // Clients whose watch ends will list again. Their new requests are forwarded to a node with a replica.
        self.apply(Update::no_state());
    }
}

impl Handler<Published> for StoreService {
    type Result = ();

    fn handle(&mut self, published: Published, _: &mut Self::Context) {
        let Published {
            view,
            events,
            restored,
            soft_state,
        } = published;
        if !soft_state
            .configuration
            .contacts
            .contains_key(&soft_state.id)
        {
            // This node is not a member yet, or not any more: its state is not kept up to date, so it is not a replica.
            return self.apply(Update::no_state());
        }
        // A node that has a leader again is no longer treated as removed.
        self.removed &= soft_state.leader.is_none();
        if self.removed {
            return;
        }
        let before = self
            .client
            .cluster_view
            .read(|state| state.soft_state.clone());
        for line in leadership_log_lines(before.as_ref(), &soft_state) {
            tracing::info!(term = soft_state.term, "{line}");
        }
        let state = ClusterView { view, soft_state };
        self.apply(Update::new(state, events, restored));
    }
}

/// Log lines for an operator about a change of leadership.
pub(super) fn leadership_log_lines(before: Option<&SoftState>, now: &SoftState) -> Vec<String> {
    let mut lines = Vec::new();
    let was_true_before = |predicate: fn(&SoftState) -> bool| before.is_some_and(predicate);
    if was_true_before(|soft_state| soft_state.is_leading) && !now.is_leading {
        lines.push("lost leadership".to_owned());
    }
    let is_candidate =
        |soft_state: &SoftState| matches!(soft_state.role, Role::PreCandidate | Role::Candidate);
    if is_candidate(now) && !was_true_before(is_candidate) {
        lines.push("no leader heard; standing for election".to_owned());
    }
    if now.is_leading && !was_true_before(|soft_state| soft_state.is_leading) {
        lines.push("became leader".to_owned());
    }
    let previous_leader = before.and_then(|soft_state| soft_state.leader);
    if let Some(leader) = now
        .leader
        .filter(|id| *id != now.id && previous_leader != Some(*id))
    {
        let contact = now.configuration.contacts.get(&leader);
        let contact = contact.and_then(|bytes| Contact::decode(bytes).ok());
        let name = contact.map_or_else(|| leader.to_string(), |contact| contact.name);
        lines.push(format!("following leader {name}"));
    }
    lines
}
