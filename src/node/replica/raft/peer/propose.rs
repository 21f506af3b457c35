//! Proposes transactions. If a transaction was already sent to an earlier leader, its outcome is looked up first.
//!
//! Nothing is retried here. The caller decides about retries, and gives an id to each transaction that it may retry.

use actix::prelude::*;
use kagero_protocol::commit::{Commit, ProposeError};
use kagero_raft::{Rejected, Term};
use kagero_store::{Command, Outcome, ProposalId, RecallResult, Revision, Transaction};
use tokio::sync::oneshot;

use super::super::pending::NoOutcome;
use super::RaftPeer;
use super::batch::Proposals;
use crate::raft::state_quota::{WriteOrigin, admit_to_full_disk};

/// While a member lags far behind, the leader refuses transactions of at least this many bytes. Otherwise the member
/// would need a snapshot, and its clients would wait for seconds. Smaller transactions are nearly all of a cluster's
/// work, so they are never refused for this reason. CockroachDB's "quota pool" has the same purpose.
const LARGE_TRANSACTION_BYTES: usize = 16 << 10;

/// Replicate these transactions, in order. Leader only.
#[derive(Message, Debug)]
#[rtype(result = "Vec<Result<Outcome, ProposeError>>")]
pub struct Propose {
    /// The proposer's wall clock, milliseconds since the Unix epoch.
    pub time_ms: i64,
    /// Propose the transactions only if this is the current term. `None` allows any term in which this peer leads.
    pub term: Option<Term>,
    /// Set if the same transactions were sent to an earlier leader, which may have committed them. The value is the
    /// store revision from which the transactions were computed. A transaction that was already executed is not
    /// proposed again; its earlier outcome is returned.
    pub retry_planned_at: Option<Revision>,
    /// Who made the transactions.
    pub origin: WriteOrigin,
    /// The transactions. Each succeeds or fails independently. A transaction with an id is executed at most once, even if
    /// it is retried.
    pub transactions: Vec<(Option<ProposalId>, Transaction)>,
}

impl Propose {
    /// The proposal of the transactions of a [`Commit`].
    #[doc(hidden)]
    pub fn of(commit: Commit, origin: WriteOrigin) -> Self {
        let transactions = commit.transactions.into_iter();
        Self {
            time_ms: commit.time_ms,
            term: Some(commit.term),
            retry_planned_at: commit.retry_planned_at,
            origin,
            transactions: transactions.map(|(id, t)| (Some(id), t)).collect(),
        }
    }
}

/// The outcome of each transaction, in order.
pub type Outcomes = Vec<Result<Outcome, ProposeError>>;

/// Several proposals in one message, each with the channel for its outcomes. The reply comes when all are decided.
#[derive(Message, Debug)]
#[rtype(result = "()")]
pub struct ProposeAll(pub Vec<(Propose, oneshot::Sender<Outcomes>)>);

impl Handler<ProposeAll> for RaftPeer {
    type Result = ResponseFuture<()>;

    fn handle(
        &mut self,
        ProposeAll(proposals): ProposeAll,
        ctx: &mut Self::Context,
    ) -> Self::Result {
        let answers = proposals.into_iter().map(|(proposal, reply)| {
            let outcomes = Handler::<Propose>::handle(self, proposal, ctx);
            // The caller may have given up.
            async move { drop(reply.send(outcomes.await)) }
        });
        let answers = futures::future::join_all(answers);
        Box::pin(async { drop(answers.await) })
    }
}

impl Handler<Propose> for RaftPeer {
    type Result = ResponseFuture<Vec<Result<Outcome, ProposeError>>>;

    fn handle(&mut self, propose: Propose, ctx: &mut Self::Context) -> Self::Result {
        let count = propose.transactions.len();
        let Some(member) = &mut self.member else {
            return Box::pin(async move { vec![Err(ProposeError::NotMember); count] });
        };
        let is_expected_term = propose.term.is_none_or(|term| term == member.raft.term());
        // Only a leader that has applied an entry of its own term knows the outcome of all earlier proposals.
        let has_complete_state = member.leading_term == Some(member.raft.term());
        if !is_expected_term || (propose.retry_planned_at.is_some() && !has_complete_state) {
            let refused = Rejected::NotLeader {
                leader: member.raft.leader(),
            };
            return Box::pin(async move { vec![Err(refused.into()); count] });
        }
        self.quota.update_members(&member.contacts);
        let (is_leader, view) = (member.leading_term.is_some(), member.store.view());
        let mut proposals = Proposals::default();
        let mut receivers = Vec::with_capacity(count);
        let mut has_lagging_member = None;
        let durability = self
            .durability
            .as_ref()
            .filter(|_| propose.origin == WriteOrigin::Client);
        let full_disk = durability.and_then(|durability| durability.full_disk(member));
        for (id, transaction) in propose.transactions {
            let (answer, receiver) = oneshot::channel();
            receivers.push(receiver);
            let earlier_attempt = id.zip(propose.retry_planned_at);
            let known_result = earlier_attempt.map(|(id, since)| member.store.recall(id, since));
            if let Some(known_result) = known_result.and_then(result_of_earlier_attempt) {
                // The caller may have given up.
                let _ = answer.send(known_result);
                continue;
            }
            // Only the leader enforces the memory quota. Any other peer refuses all proposals later, with `NotLeader`.
            let quota_check = self.quota.admit(&view, &transaction, propose.origin);
            if is_leader && let Err(refused) = quota_check {
                self.metrics.count_refusal(&refused);
                let _ = answer.send(Err(refused.into()));
                continue;
            }
            if let Some(node) = full_disk.filter(|_| is_leader)
                && let Err(refused) = admit_to_full_disk(&view, &transaction, node)
            {
                let _ = answer.send(Err(refused.into()));
                continue;
            }
            let command = Command {
                id: id.unwrap_or_else(|| member.next_proposal_id(self.id)),
                time_ms: propose.time_ms,
                transaction,
            };
            let payload = command.encode();
            let find_lagging_member = || member.raft.has_lagging_member(self.clock.now());
            let is_braked =
                propose.origin == WriteOrigin::Client && !(self.has_room)(payload.len());
            if is_braked
                || (payload.len() >= LARGE_TRANSACTION_BYTES
                    && *has_lagging_member.get_or_insert_with(find_lagging_member))
            {
                let _ = answer.send(Err(Rejected::Overloaded.into()));
                continue;
            }
            proposals.bytes += payload.len();
            proposals.payloads.push(payload);
            proposals.answers.push(answer);
        }
        if !proposals.answers.is_empty() {
            self.propose_soon(proposals, ctx);
        }
        Box::pin(async move {
            let mut outcomes = Vec::with_capacity(count);
            for receiver in receivers {
                outcomes.push(receiver.await.unwrap_or(Err(ProposeError::Unknown)));
            }
            outcomes
        })
    }
}

/// The result for a proposal that was already sent to an earlier leader; `None` if it must still be proposed.
fn result_of_earlier_attempt(recalled: RecallResult) -> Option<Result<Outcome, ProposeError>> {
    match recalled {
        RecallResult::Applied(outcome) => Some(Ok(outcome)),
        RecallResult::Forgotten => Some(Err(ProposeError::Forgotten)),
        RecallResult::NotApplied => None,
    }
}

impl From<NoOutcome> for ProposeError {
    fn from(reason: NoOutcome) -> Self {
        match reason {
            NoOutcome::Replaced => Self::Replaced,
            NoOutcome::Unknown => Self::Unknown,
        }
    }
}
