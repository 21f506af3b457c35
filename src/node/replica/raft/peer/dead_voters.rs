//! The list of dead voters. While it leaves fewer than three, the others sync their writes as two voters do.
//!
//! Only the leader hears all voters, so it keeps the list in the state. There its followers read it in the order of the
//! log, and the next leader finds it. The list exists only while it matters, and earlier releases ignore it.

use std::collections::BTreeSet;
use std::time::Duration;

use actix::prelude::*;
use kagero_protocol::commit::ProposeError;
use kagero_raft::{Configuration, PeerId, PeerProgress, Status};
use kagero_store::{Command, Operation, Outcome, Transaction, View};
use tokio::sync::oneshot::{self, error::TryRecvError};

use super::RaftPeer;
use super::batch::Proposals;
use super::durability::Durability;
use crate::disk_link::{DEAD_VOTERS_KEY, SyncWrites};

/// A voter that is silent for this long is listed. A mistake costs only a few syncs, so this is far less than the time
/// after which the voter is replaced.
const DEAD_SILENCE_MIN: Duration = Duration::from_secs(2);

/// The outcome of the last change of the list.
pub(super) type Listing = oneshot::Receiver<Result<Outcome, ProposeError>>;

/// The voters that are listed in this state.
pub(super) fn listed(view: &View) -> BTreeSet<PeerId> {
    let record = view.get(DEAD_VOTERS_KEY);
    // The leader replaces a list that cannot be read as soon as it has something to say.
    let list = record.and_then(|record| serde_json::from_slice(&record.value).ok());
    list.unwrap_or_default()
}

/// Whether changes wait for the disk, if the `dead` voters do not count.
pub(super) fn is_synced(
    setting: SyncWrites,
    configuration: &Configuration,
    dead: &BTreeSet<PeerId>,
) -> bool {
    if dead.is_empty() {
        return setting.applies(configuration);
    }
    setting.applies(&Configuration {
        voters: &configuration.voters - dead,
        outgoing: &configuration.outgoing - dead,
        ..Configuration::default()
    })
}

/// The list that a leader with this status wants. A voter stays on it until it has caught up, also under a new leader,
/// to which nobody seems silent at first.
fn wanted(setting: SyncWrites, status: &Status, listed: &BTreeSet<PeerId>) -> BTreeSet<PeerId> {
    let configuration = &status.configuration;
    let is_dead = |(id, voter): &(&PeerId, &PeerProgress)| {
        configuration.is_voter(**id)
            && (voter.gone
                || voter.silent >= DEAD_SILENCE_MIN
                || (listed.contains(id) && !voter.caught_up))
    };
    let dead = status.progress.iter().filter(is_dead).map(|(id, _)| *id);
    let dead = dead.collect();
    // Too few voters sync anyway. But a change may end in a larger set, so the list must outlast it.
    let is_needless = setting.applies(configuration) && !configuration.is_joint();
    if !is_needless && is_synced(setting, configuration, &dead) {
        dead
    } else {
        BTreeSet::new()
    }
}

impl RaftPeer {
    /// As a leader, brings the list up to date. A refused change is proposed again at the next call.
    pub(super) fn list_dead_voters(&mut self, ctx: &mut Context<Self>) {
        let setting = self.durability.as_ref().and_then(Durability::setting);
        let leader = self.member.as_ref().filter(|it| it.leading_term.is_some());
        let (Some(setting @ SyncWrites::Auto), Some(member)) = (setting, leader) else {
            return;
        };
        let outcome = self.listing.as_mut().map(Listing::try_recv);
        if matches!(outcome, Some(Err(TryRecvError::Empty))) {
            return;
        }
        self.listing = None;
        let listed = listed(&member.store.view());
        let dead = wanted(setting, &self.status(member), &listed);
        let Some(member) = self.member.as_mut().filter(|_| dead != listed) else {
            return;
        };
        let key = DEAD_VOTERS_KEY.to_owned();
        let operation = if dead.is_empty() {
            tracing::info!("dead voters no longer make writes wait for the disks");
            Operation::Delete { key }
        } else {
            tracing::info!(?dead, "fewer than three voters live, so writes are synced");
            let value = serde_json::to_vec(&dead).expect("numbers can be encoded");
            let value = value.into();
            Operation::Put { key, value }
        };
        let command = Command {
            id: member.next_proposal_id(self.id),
            time_ms: self.clock.wall_time().as_millisecond(),
            transaction: Transaction {
                operations: vec![operation],
                ..Transaction::default()
            },
        };
        let (payload, (answer, outcome)) = (command.encode(), oneshot::channel());
        self.listing = Some(outcome);
        let proposals = Proposals {
            bytes: payload.len(),
            payloads: vec![payload],
            answers: vec![answer],
        };
        self.propose_soon(proposals, ctx);
    }
}

#[cfg(test)]
mod tests {
    use kagero_raft::Role;

    use super::*;

    /// The list of the leader 0. Each letter is another voter: `w`ell, `g`one, `s`ilent, or `n`ot caught up.
    fn list(others: &str, listed: &[u64]) -> Vec<u64> {
        let progress = |state| PeerProgress {
            matched: 1,
            silent: DEAD_SILENCE_MIN * u32::from(state == 's'),
            gone: state == 'g',
            caught_up: state == 'w',
            snapshot: None,
        };
        let status = Status {
            id: PeerId(0),
            role: Role::Leader,
            term: 1,
            leader: Some(PeerId(0)),
            last: 1,
            commit: 1,
            applied: 1,
            configuration: Configuration {
                voters: (0..=others.len() as u64).map(PeerId).collect(),
                ..Configuration::default()
            },
            progress: (1..)
                .map(PeerId)
                .zip(others.chars().map(progress))
                .collect(),
        };
        let listed = listed.iter().copied().map(PeerId).collect();
        let dead = wanted(SyncWrites::Auto, &status, &listed);
        dead.into_iter().map(|id| id.0).collect()
    }

    #[test]
    fn a_voter_is_listed_from_its_death_until_it_has_caught_up_or_is_replaced() {
        assert!(list("wn", &[]).is_empty());
        assert_eq!(list("wg", &[]), [2]);
        assert_eq!(list("ws", &[]), [2]);
        assert_eq!(list("nn", &[2]), [2], "as a new leader sees them");
        assert!(list("ww", &[2]).is_empty());
        assert!(list("ww", &[7]).is_empty());
    }

    #[test]
    fn nobody_is_listed_unless_that_changes_what_is_synced() {
        assert!(list("wwgs", &[]).is_empty());
        assert!(list("g", &[]).is_empty());
    }
}
