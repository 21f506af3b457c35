//! Sends transactions to the leader. Each is committed at most once, even if the leader changes meanwhile.
//!
//! A leader may commit a transaction and then die, or transfer its leadership, before it answers. So each transaction
//! has an id, and the node that planned the write (turned it into transactions) sends the transactions again, with the
//! same ids, until the write's deadline. Two rules keep a transaction from being executed twice:
//!
//! - A leader proposes a transaction only in the term named in the request. If a leader does not respond, the request
//!   is only retried with the leader of a later term. Once the later leader has applied an entry of its own term, every
//!   earlier proposal has either been committed or will never be committed.
//! - A leader that receives a retry first looks up the ids among the outcomes of applied transactions, which are
//!   replicated. It returns the outcomes that it finds, and proposes only the transactions that were not executed. It
//!   proposes nothing if the outcomes may already have been discarded.
//!
//! A request that a client repeats gets new ids, so it counts as a separate write.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use kagero_protocol::commit::{Commit, Committed, ProposeError};
use kagero_protocol::errors::{is_not_leader, is_outcome_unknown, no_leader, outcome_unknown};
use kagero_protocol::parts::split_by_size;
use kagero_protocol::retired::TAKES_WARNING;
use kagero_raft::{PeerId, Rejected};
use kagero_replica::raft::cluster_view::ClusterView;
pub(super) use kagero_replica::raft::peer::Outcomes;
use kagero_replica::raft::peer::Propose;
use kagero_replica::raft::state_quota::WriteOrigin;
use kagero_replica::rpc::CommitRequest;
use kagero_resource::Status;
use kagero_store::{Operation, Outcome, ProposalId, Revision, Transaction};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::write::Committer;
use super::{LeaderClient, LeaderLocation, deadline_in, forwarded};

/// The first sequence number in the ids of the transactions that a node sends to the leader. The Raft peer numbers its
/// own proposals from 1, so the two ranges do not overlap.
const FIRST_SEQUENCE_NUMBER: u64 = (1 << 63) | TAKES_WARNING;
/// The approximate size limit for the transactions in one call (RPC) to the leader, in bytes. A call with a single
/// transaction may be larger (an object has 1.5 MiB at most).
const CALL_BYTES_MAX: usize = 2 << 20;
/// How long to wait for a new leader after the old leader did not respond. This is long enough for several elections.
/// The wait needs a limit, because no election happens if only this node's connection to the leader was lost.
const NEXT_LEADER_TIMEOUT_MS: u64 = 4_000;

/// Generates a unique id for each transaction that this process plans. Clones share one counter. Each process must have
/// only one: the store acknowledges a transaction whose id it knows, without applying it.
#[derive(Clone, Debug)]
pub struct ProposalIds {
    origin: PeerId,
    next: Arc<AtomicU64>,
}

impl From<PeerId> for ProposalIds {
    fn from(origin: PeerId) -> Self {
        let next = Arc::new(AtomicU64::new(FIRST_SEQUENCE_NUMBER));
        Self { origin, next }
    }
}

impl ProposalIds {
    fn next_id(&self) -> ProposalId {
        let sequence = self.next.fetch_add(1, Ordering::Relaxed);
        let origin = self.origin.0;
        ProposalId { origin, sequence }
    }
}

impl LeaderClient {
    /// Commits transactions that were planned on the state of revision `planned_at`. A returned `Err` applies to all
    /// transactions.
    pub(super) async fn commit(
        &mut self,
        transactions: Vec<Transaction>,
        (committer, planned_at): (Committer, Revision),
        deadline: Instant,
    ) -> Result<Outcomes, Status> {
        let with_ids = transactions
            .into_iter()
            .map(|t| (self.proposal_ids.next_id(), t));
        let time_ms = self.clock.wall_time().as_millisecond();
        let mut outcomes = Outcomes::with_capacity(with_ids.len());
        for transactions in split_into_calls(with_ids.collect()) {
            let commit = Commit {
                term: 0, // Set when the leader is known.
                time_ms,
                retry_planned_at: None,
                transactions,
            };
            // Even the leader's own writes are split into calls, so that each step of Raft is short.
            outcomes.extend(match committer {
                Committer::ThisNode(term) => {
                    let proposal = Propose::of(Commit { term, ..commit }, WriteOrigin::Leader);
                    self.propose(proposal, deadline).await
                }
                Committer::AnyLeader => {
                    self.commit_with_retries(commit, planned_at, deadline)
                        .await?
                }
            });
        }
        Ok(outcomes)
    }

    /// Sends the transactions to the leader. Retries with each new leader until one returns their outcomes.
    async fn commit_with_retries(
        &mut self,
        mut commit: Commit,
        planned_at: Revision,
        deadline: Instant,
    ) -> Result<Outcomes, Status> {
        // The latest term whose leader did not answer, but may have committed some of the transactions.
        let mut unanswered_term = None;
        loop {
            let give_up_error = || unanswered_term.map_or_else(no_leader, |_| outcome_unknown());
            let wait_until = unanswered_term.map_or(deadline, |_| {
                deadline.min(deadline_in(NEXT_LEADER_TIMEOUT_MS))
            });
            let Ok((term, leader)) = self.wait_for_leader(unanswered_term, wait_until).await else {
                return Err(give_up_error());
            };
            commit.term = term;
            commit.retry_planned_at = unanswered_term.map(|_| planned_at);
            let attempt = match leader {
                LeaderLocation::Here => {
                    self.leaders_warning.take();
                    let proposal = Propose::of(commit.clone(), WriteOrigin::Client);
                    Ok(self.propose(proposal, deadline).await)
                }
                LeaderLocation::At(contact) if contact.supports_commit => {
                    self.forward_commit(contact.address, &commit, deadline)
                        .await
                }
                LeaderLocation::At(_) if unanswered_term.is_some() => return Err(outcome_unknown()),
                LeaderLocation::At(contact) => {
                    return Err(Status::unavailable(format!(
                        "the leader {} runs an older version that accepts no writes from this node; upgrade it",
                        contact.name
                    )));
                }
            };
            match attempt {
                Ok(outcomes) => match classify_outcomes(&outcomes) {
                    CallResult::Decided => return Ok(outcomes),
                    CallResult::NoneExecuted if Instant::now() >= deadline => {
                        return Err(give_up_error());
                    }
                    CallResult::NoneExecuted => self.wait_before_retry(deadline).await,
                    CallResult::Unknown => unanswered_term = Some(term),
                },
                Err(status) if is_outcome_unknown(&status) => {
                    tracing::debug!(
                        term,
                        "the leader did not answer a write; asking the next leader"
                    );
                    unanswered_term = Some(term);
                }
                // This leader rejects the transactions, but the previous leader may already have committed them.
                Err(status) if !is_not_leader(&status) => {
                    return Err(unanswered_term.map_or(status, |_| outcome_unknown()));
                }
                Err(_) if Instant::now() >= deadline => return Err(give_up_error()),
                Err(_) => self.wait_before_retry(deadline).await,
            }
        }
    }

    /// Proposes the transactions on this node, and waits until this lane's state has them.
    async fn propose(&mut self, proposal: Propose, deadline: Instant) -> Outcomes {
        let count = proposal.transactions.len();
        let (reply, outcomes) = oneshot::channel();
        // If the node is stopping, the reply is dropped.
        drop(self.proposals.send((proposal, reply)));
        let Ok(Ok(outcomes)) = timeout_at(deadline, outcomes).await else {
            return vec![Err(ProposeError::Unknown); count];
        };
        let last = outcomes.iter().rev().find_map(|outcome| match outcome {
            Ok(Outcome::Committed { revision }) => Some(*revision),
            _ => None,
        });
        let has_all = |state: &Option<ClusterView>| {
            state
                .as_ref()
                .is_none_or(|state| Some(state.view.revision()) >= last)
        };
        // The outcomes hold even if this wait fails.
        drop(timeout_at(deadline, self.cluster_view.wait_for(has_all)).await);
        outcomes
    }

    /// Sends the transactions to the leader. Stops waiting if the leader changes: the new leader knows the outcomes.
    async fn forward_commit(
        &self,
        address: String,
        commit: &Commit,
        deadline: Instant,
    ) -> Result<Outcomes, Status> {
        let mut led_term = self.led_term.clone();
        let leader_changed = led_term.wait_for(|term| *term > commit.term);
        let request = CommitRequest {
            address,
            commit: Box::new(commit.clone()),
            deadline,
        };
        tokio::select! {
            biased;
            result = self.rpc_client.send(request) => {
                let Committed { outcomes, warning } = forwarded(result)?;
                self.leaders_warning.replace(warning);
                Ok(outcomes)
            }
            Ok(_) = leader_changed => Err(outcome_unknown()),
        }
    }
}

/// What a leader's answer means for a whole call.
enum CallResult {
    /// Each transaction has an outcome, or was rejected permanently.
    Decided,
    /// No transaction was executed, because the node that was asked is not the leader.
    NoneExecuted,
    /// Some of the transactions may have been executed.
    Unknown,
}

fn classify_outcomes(outcomes: &Outcomes) -> CallResult {
    let is_not_leader = |outcome: &Result<Outcome, ProposeError>| {
        matches!(
            outcome,
            Err(ProposeError::NotMember
                | ProposeError::Replaced
                | ProposeError::Rejected(Rejected::NotLeader { .. } | Rejected::Transferring))
        )
    };
    let is_unknown =
        |outcome: &Result<Outcome, ProposeError>| *outcome == Err(ProposeError::Unknown);
    if outcomes.iter().all(is_not_leader) {
        CallResult::NoneExecuted
    } else if outcomes.iter().any(|o| is_not_leader(o) || is_unknown(o)) {
        CallResult::Unknown
    } else {
        CallResult::Decided
    }
}

/// Splits transactions into calls of about [`CALL_BYTES_MAX`], in order.
fn split_into_calls(
    transactions: Vec<(ProposalId, Transaction)>,
) -> Vec<Vec<(ProposalId, Transaction)>> {
    split_by_size(transactions, CALL_BYTES_MAX, |(_, one)| {
        transaction_bytes(one)
    })
}

/// Approximate encoded size of a transaction, in bytes.
pub(super) fn transaction_bytes(transaction: &Transaction) -> usize {
    let compare_bytes = transaction.compare.iter().map(|c| c.key.len());
    let operation_bytes = transaction
        .operations
        .iter()
        .map(|operation| match operation {
            Operation::Put { key, value } => key.len() + value.len(),
            Operation::Delete { key } => key.len(),
        });
    compare_bytes.chain(operation_bytes).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lanes_never_draw_the_same_id() {
        let ids = ProposalIds::from(PeerId(1));
        let drawn: std::collections::BTreeSet<_> = std::thread::scope(|scope| {
            let draw = |ids: ProposalIds| {
                scope.spawn(move || [(); 1_000].map(|()| ids.next_id().sequence))
            };
            let lanes = [ids.clone(), ids].map(draw);
            lanes
                .into_iter()
                .flat_map(|lane| lane.join().unwrap())
                .collect()
        });
        assert_eq!(drawn.len(), 2_000);
    }

    fn put_transaction(bytes: usize) -> Transaction {
        let value = vec![b'x'; bytes].into();
        Transaction {
            compare: Vec::new(),
            operations: vec![Operation::Put {
                key: "k".into(),
                value,
            }],
        }
    }

    #[test]
    fn transactions_are_split_into_calls_of_limited_size() {
        let ids = ProposalIds::from(PeerId(7));
        // Returns the number of transactions in each call.
        let split = |sizes: &[usize]| {
            let transactions = sizes
                .iter()
                .map(|bytes| (ids.next_id(), put_transaction(*bytes)));
            let calls = split_into_calls(transactions.collect());
            calls.iter().map(Vec::len).collect::<Vec<_>>()
        };
        assert_eq!(split(&[10, 10, 10]), [3]);
        assert_eq!(split(&[1 << 20, 1 << 20, 10]), [1, 2]);
        assert_eq!(split(&[3 << 20, 3 << 20]), [1, 1]);
        let (first_id, second_id) = (ids.next_id(), ids.clone().next_id());
        assert!(first_id < second_id, "clones should return different ids");
    }

    #[test]
    fn a_call_is_decided_once_all_its_transactions_are_decided() {
        let committed = || Ok(Outcome::Committed { revision: 1 });
        let not_leader = || {
            let leader = None;
            Err(ProposeError::Rejected(Rejected::NotLeader { leader }))
        };
        let overloaded = || Err(ProposeError::Rejected(Rejected::Overloaded));
        let unknown = || Err(ProposeError::Unknown);
        assert!(matches!(
            classify_outcomes(&vec![committed(), overloaded()]),
            CallResult::Decided
        ));
        assert!(matches!(
            classify_outcomes(&vec![not_leader(), not_leader()]),
            CallResult::NoneExecuted
        ));
        assert!(matches!(
            classify_outcomes(&vec![not_leader(), committed()]),
            CallResult::Unknown
        ));
        assert!(matches!(
            classify_outcomes(&vec![committed(), unknown()]),
            CallResult::Unknown
        ));
    }
}
