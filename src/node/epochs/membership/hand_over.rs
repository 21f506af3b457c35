//! A voter whose process is about to end gives its vote away if the others would have no majority without it: one of
//! two, the second of three, or the only voter beside a standby. After a termination notice the leader has seen to that
//! (`voters/departures.rs`), but a process that only restarts gives none.
//!
//! Several nodes may stop at once. Each says that it is stopping *before* it asks the others whether they stay. So of two
//! that stop together, at least one knows of the other, and no two count on each other.

use std::collections::BTreeMap;
use std::time::Duration;

use actix::prelude::*;
use futures::future::join_all;
use kagero_protocol::departure::voters_that_stay;
use kagero_protocol::standing::HandOver;
use kagero_protocol::wire::{Call, Contact, Identity};
use kagero_raft::{Configuration, PeerId};
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_replica::replica::StoreHandle;
use kagero_replica::rpc::RpcClient;
use tokio::sync::watch;
use tokio::time::sleep;

use super::formation::{ask_identity, call};

/// The pause between two looks at the members. A change of the voters takes a few round trips.
const ROUND_PAUSE: Duration = Duration::from_millis(50);

/// What a stopping process does next.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    /// The cluster goes on without it.
    Leave,
    /// No member stays, or there is no majority to make a change.
    GiveUp,
    /// A change or an election is under way.
    Wait,
    /// Ask the leader, at this address.
    Ask(String, HandOver),
}

/// Returns whether the cluster goes on without the process `own`, which must already say that it is stopping. May wait
/// for ever, so the caller sets a time limit.
pub async fn hand_over(
    own: PeerId,
    cluster_view: &watch::Receiver<Option<ClusterView>>,
    rpc_client: &Addr<RpcClient>,
) -> bool {
    let newest = || cluster_view.read(|state| state.soft_state.configuration.clone());
    let Some(mut configuration) = newest() else {
        return true;
    };
    loop {
        let contacts = configuration.contacts.iter();
        let questions = contacts.map(async |(id, contact)| {
            let identity = ask_identity(rpc_client, &Contact::decode(contact).ok()?.address).await;
            Some((*id, identity.filter(|identity| identity.id == *id)?))
        });
        let answers = join_all(questions).await.into_iter().flatten().collect();
        // The view ends when this process leaves the log's configuration, which is before the others know of that.
        let current = newest().unwrap_or_else(|| configuration.clone());
        if current != configuration {
            configuration = current;
            continue;
        }
        match next_step(own, &configuration, &answers) {
            Step::Leave => return true,
            Step::GiveUp => return false,
            Step::Wait => {}
            Step::Ask(address, hand_over) => {
                if let Err(error) = call(rpc_client, &address, Call::HandOver(hand_over)).await {
                    tracing::debug!(%error, "the leader did not change the voters; trying again");
                }
            }
        }
        sleep(ROUND_PAUSE).await;
    }
}

fn next_step(
    own: PeerId,
    configuration: &Configuration,
    answers: &BTreeMap<PeerId, Identity>,
) -> Step {
    let is_stopping = |identity: &Identity| {
        identity
            .standing
            .as_ref()
            .is_some_and(|standing| standing.is_stopping)
    };
    let stays = |id: PeerId| {
        let can_go_on = |identity: &Identity| identity.contact.may_vote && !is_stopping(identity);
        id != own && answers.get(&id).is_some_and(can_go_on)
    };
    // Only a leader lists the members.
    let leader = answers
        .values()
        .find(|identity| !identity.members.is_empty());
    let is_left_out =
        leader.is_some_and(|leader| leader.id != own && !leader.members.contains(&own));
    if is_left_out || configuration.is_quorum(stays) {
        return Step::Leave;
    }
    let can_change = configuration.is_quorum(|id| id == own || answers.contains_key(&id));
    let Some(voters) = voters_that_stay(configuration, stays).filter(|_| can_change) else {
        return Step::GiveUp;
    };
    let Some(leader) = leader.filter(|_| !configuration.is_joint()) else {
        return Step::Wait;
    };
    if leader.standing.is_none() {
        // A leader of a release that does not know the call.
        return Step::GiveUp;
    }
    let stopping = answers.values().filter(|identity| is_stopping(identity));
    let stopping = stopping.map(|identity| identity.id).chain([own]).collect();
    Step::Ask(
        leader.contact.address.clone(),
        HandOver { stopping, voters },
    )
}
