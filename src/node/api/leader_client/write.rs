//! Writes: the node that received a request plans it, and the leader commits the result.
//!
//! To *plan* a request is to turn it into transactions. The planning node uses its own copy of the state, and sends
//! only the transactions to the leader. The leader checks the preconditions of the transactions and applies them. So if
//! a request crashes or stalls the planner, only the planning node is harmed. If the leader did the planning, a
//! repeated request would crash each new leader in turn.
//!
//! A stale copy of the state is harmless too: the preconditions fail, and the write is planned again on a newer state.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use kagero_interfaces::memory::Reservation;
use kagero_interfaces::worker_threads::catch_panic;
use kagero_protocol::commit::ProposeError;
use kagero_protocol::errors::{no_leader, not_leader, outcome_forgotten, outcome_unknown};
use kagero_raft::{Rejected, Term};
use kagero_replica::cancellation::finish_if_dropped;
use kagero_resource::plan::{Batch, charged_namespace};
use kagero_resource::request::PatchType;
use kagero_resource::{AuthenticatedRequest, Plan, PlanInputs, PlannedReply, Reply, Status, Verb};
use kagero_store::{Outcome, Revision, View};
use tokio::time::{Instant, timeout_at};

use super::commit_window::{replication_busy_error, window_bytes};
use super::plan_memory::{plan_bytes, reply_bytes, reserve};
use super::prefix_locks::{Lock, object_to_lock};
use super::{LeaderClient, SUBMIT_TIMEOUT_MS, deadline_in, leading_term};

/// The maximum number of consecutive planning rounds in which no request is written because all transactions conflict
/// with other writes. The cluster as a whole still makes progress in such a round, because each conflict means that a
/// competing write succeeded.
const PLAN_ROUNDS_MAX: usize = 64;
/// How many writes of one of the leader's actors are planned and committed together.
const CHUNK_WRITES_MAX: usize = 128;
/// A round plans no further request once its writes have this size. Defaults can make a megabyte of a small request.
const ROUND_BYTES_MAX: usize = 2 << 20;

/// Which node may commit a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Committer {
    /// The current leader, on any node.
    AnyLeader,
    /// Only this node, and only while it is the leader of the given term.
    ThisNode(Term),
}

/// The replies, in the order of the requests. `None` stands for a request that has no reply yet.
type Replies = [Option<Result<Reply, Status>>];

/// The result of planning several requests on the same state. Each `usize` is the index of a request.
#[derive(Default)]
struct PlannedRequests {
    /// Requests that need a write.
    writes: Vec<(usize, Plan)>,
    /// Requests that need no write, each with its reply or error.
    answers: Vec<(usize, Result<PlannedReply, Status>)>,
    /// The revision of that state.
    revision: Revision,
}

/// A summary of the conflicts of one round. It tells which state the next round needs.
#[derive(Default)]
struct Conflicts {
    /// This node must have reached this revision before the requests are planned again.
    revision: Revision,
    /// One of the requests conflicted with a deletion. The revision of that deletion is not known.
    has_deletion: bool,
}

impl PlannedRequests {
    /// Roughly how much memory the planned objects and replies take.
    fn bytes(&self) -> usize {
        let answers = self.answers.iter().flat_map(|(_, answer)| answer);
        let writes = self.writes.iter().map(|(_, plan)| plan_bytes(plan));
        writes.chain(answers.map(reply_bytes)).sum()
    }
}

impl LeaderClient {
    /// Plans the requests here, and commits them through the leader. The replies are in the order of the requests.
    pub(crate) async fn submit(
        mut self,
        requests: Arc<[AuthenticatedRequest]>,
    ) -> Vec<Result<Reply, Status>> {
        if requests.is_empty() {
            return Vec::new();
        }
        let mut lock = None;
        if let Some(prefix) = self.prefix_to_lock(&requests).await {
            let deadline = deadline_in(SUBMIT_TIMEOUT_MS);
            lock = self
                .prefix_locks
                .lock(&prefix, &requests[0], deadline)
                .await;
            if lock.is_none() {
                let message = "this node is busy with other writes of this kind";
                return vec![Err(Status::too_many_requests(message, 1)); requests.len()];
            }
        }
        let mut replies = self.write(requests, Committer::AnyLeader, lock).await;
        let own = self.disk.as_ref().and_then(|disk| disk.warning());
        if let Some(warning) = self.leaders_warning.borrow().clone().or(own) {
            for reply in replies.iter_mut().flatten() {
                reply.warnings.insert(0, warning.clone());
            }
        }
        replies
    }

    /// Plans and commits the writes of the leader's own actors. The reply is `NotLeader` for a write that this node
    /// cannot commit as the leader of `term`.
    pub(crate) async fn submit_in_term(
        mut self,
        term: Option<Term>,
        requests: Vec<impl Into<AuthenticatedRequest>>,
    ) -> Vec<Result<Reply, Status>> {
        let Some(term) = term else {
            return vec![Err(not_leader()); requests.len()];
        };
        let mut replies = Vec::with_capacity(requests.len());
        let mut requests = requests.into_iter();
        while !requests.as_slice().is_empty() {
            let chunk = requests
                .by_ref()
                .take(CHUNK_WRITES_MAX)
                .map(Into::into)
                .collect();
            replies.extend(self.write(chunk, Committer::ThisNode(term), None).await);
        }
        replies
    }

    /// Plans the requests, and commits them. With a `lock`, they are planned on a state that has the lock's last write.
    async fn write(
        &mut self,
        requests: Arc<[AuthenticatedRequest]>,
        committer: Committer,
        mut lock: Option<Lock>,
    ) -> Vec<Result<Reply, Status>> {
        let deadline = deadline_in(SUBMIT_TIMEOUT_MS);
        let mut replies = vec![None; requests.len()];
        let rounds = self.write_in_rounds(&requests, committer, &mut lock, deadline, &mut replies);
        let ending = rounds.await;
        let failure = || {
            ending.clone()?;
            let reason = "the object changes too fast to be written; try again";
            Err(Status::unavailable(reason))
        };
        let replies = replies.into_iter();
        replies.map(|reply| reply.unwrap_or_else(failure)).collect()
    }

    /// Plans and commits until each request has a reply, or until the deadline or [`PLAN_ROUNDS_MAX`] is reached. An
    /// error applies to the requests that have no reply yet.
    async fn write_in_rounds(
        &mut self,
        requests: &Arc<[AuthenticatedRequest]>,
        committer: Committer,
        lock: &mut Option<Lock>,
        deadline: Instant,
        replies: &mut Replies,
    ) -> Result<(), Status> {
        let last_revision =
            |lock: &Option<Lock>| lock.as_ref().map_or(0, |lock| *lock.last_revision);
        let (mut start, mut min_revision) = (None, last_revision(lock));
        if committer == Committer::AnyLeader && requests.iter().any(deletes_collection) {
            // On a stale copy of the state, the selector could miss objects whose creation was already acknowledged,
            // and no precondition would detect that.
            min_revision = self.newest_view(committer, deadline).await?.revision();
        }
        let mut rounds = 0;
        while rounds < PLAN_ROUNDS_MAX {
            rounds += 1;
            let view = self
                .wait_for_replica(committer, min_revision, deadline)
                .await?;
            let planned = self
                .plan((committer, deadline), view, requests, start, replies)
                .await?;
            let planned_at = planned.revision;
            start.get_or_insert(planned_at);
            let reservation = Rc::new(reserve(&self.memory, &requests[0], planned.bytes())?);
            fill_replies_of_invalid_requests(requests, &planned.answers, replies);
            let (basis, held) = ((committer, planned_at), (&mut *lock, &reservation));
            let conflicts = self
                .commit_plans(requests, planned.writes, basis, held, deadline, replies)
                .await?;
            if planned.answers.iter().any(|(i, _)| replies[*i].is_none()) {
                // Some requests need no write, so no precondition checks whether the view was stale. Their answers must
                // come from a view that contains every acknowledged write. If a request does need a write on that newer
                // view, the request is planned again in the next round.
                let newest = self.newest_view(committer, deadline).await?;
                let answers;
                (answers, min_revision) = if newest.revision() == planned_at {
                    (planned.answers, planned_at)
                } else {
                    // The second planning may wait for a thread, behind thousands of other requests.
                    drop((planned.answers, reservation));
                    let again = self
                        .plan((committer, deadline), newest, requests, start, replies)
                        .await?;
                    (again.answers, again.revision)
                };
                for (index, answer) in answers {
                    let finish = || answer.map(|reply| reply.finish(min_revision));
                    replies[index].get_or_insert_with(finish);
                }
            } else {
                drop(reservation);
            }
            let finished_replies = replies.iter().flatten();
            if finished_replies.clone().count() == replies.len() {
                return Ok(());
            }
            let written_revision = finished_replies.flatten().map(|reply| reply.revision).max();
            if written_revision > Some(min_revision) {
                // Some requests were written, and the others had to wait for them. Restart the round count.
                (rounds, min_revision) = (0, written_revision.unwrap_or(min_revision));
            }
            if Instant::now() >= deadline || !self.wait_to_repeat(requests, lock, deadline).await {
                return Ok(());
            }
            min_revision = min_revision
                .max(conflicts.revision)
                .max(last_revision(lock));
            if conflicts.has_deletion && committer == Committer::AnyLeader {
                // A conflict on a deleted key does not report the revision of the deletion. Without this read, the node would
                // plan again after every commit until it has applied the deletion.
                let newest = self.newest_view(committer, deadline).await?;
                min_revision = min_revision.max(newest.revision());
            }
        }
        Ok(())
    }

    /// Waits until a write that has lost may be planned again. Returns false if the deadline came first.
    async fn wait_to_repeat(
        &self,
        requests: &[AuthenticatedRequest],
        lock: &mut Option<Lock>,
        deadline: Instant,
    ) -> bool {
        *lock = match (lock.take(), object_to_lock(requests)) {
            (Some(held), _) => held.yield_to_others(deadline).await,
            (None, Some(object)) => {
                self.prefix_locks
                    .lock(&object, &requests[0], deadline)
                    .await
            }
            (None, None) => return true,
        };
        lock.is_some()
    }

    /// Waits until this node's copy of the state has reached `min_revision`, and returns the copy.
    async fn wait_for_replica(
        &mut self,
        committer: Committer,
        min_revision: Revision,
        deadline: Instant,
    ) -> Result<View, Status> {
        let view = self.wait_for(deadline, |state| {
            if let Committer::ThisNode(term) = committer
                && state.and_then(leading_term) != Some(term)
            {
                return Some(Err(not_leader()));
            }
            let view = &state?.view;
            (view.revision() >= min_revision).then(|| Ok(view.clone()))
        });
        view.await.ok_or_else(no_leader)?
    }

    /// A view that contains every write that was acknowledged before the call.
    async fn newest_view(
        &mut self,
        committer: Committer,
        deadline: Instant,
    ) -> Result<View, Status> {
        loop {
            match self.clone().read_linearizable().await {
                Ok(view) => return Ok(view),
                Err(_) if committer != Committer::AnyLeader => return Err(not_leader()),
                Err(status) if Instant::now() >= deadline => return Err(status),
                Err(_) => self.wait_before_retry(deadline).await,
            }
        }
    }

    /// Plans the requests that have no reply yet, on `view` or a later state: those of the leader's own actors at once,
    /// all others on the pool.
    ///
    /// `start` is the revision of the first planning round, once that is over. Deleting a collection skips newer objects.
    async fn plan(
        &self,
        (committer, deadline): (Committer, Instant),
        view: View,
        requests: &Arc<[AuthenticatedRequest]>,
        start: Option<Revision>,
        replies: &Replies,
    ) -> Result<PlannedRequests, Status> {
        let unanswered = (0..requests.len()).filter(|index| replies[*index].is_none());
        let (unanswered, all) = (unanswered.collect::<Vec<_>>(), requests.clone());
        let (now, mut entropy) = (self.clock.wall_time(), self.entropy.fork());
        let pod_security = self.pod_security;
        let job = move |view: &View| {
            let revision = view.revision();
            let mut planned = PlannedRequests {
                revision,
                ..PlannedRequests::default()
            };
            let mut inputs = PlanInputs {
                now,
                entropy: &mut entropy,
                pod_security,
            };
            // A second write that changes the usage of a namespace's ResourceQuotas is planned in the next round.
            let (mut charged, mut bytes) = (BTreeSet::new(), 0);
            let mut batch = Batch::new(view, start.unwrap_or(revision));
            for index in unanswered {
                if bytes >= ROUND_BYTES_MAX {
                    break;
                }
                let request = &all[index];
                let namespace = (all.len() > 1)
                    .then(|| charged_namespace(view, request))
                    .flatten();
                if namespace.is_some_and(|name| charged.contains(name)) {
                    continue;
                }
                let plan = catch_panic(|| batch.plan_authenticated(request, &mut inputs));
                match plan.unwrap_or_else(|error| Err(error.into())) {
                    Ok(plan) if !plan.transactions.is_empty() => {
                        charged.extend(namespace);
                        bytes += plan_bytes(&plan);
                        planned.writes.push((index, plan));
                    }
                    answer => planned.answers.push((index, answer.map(|plan| plan.reply))),
                }
            }
            planned
        };
        if committer != Committer::AnyLeader {
            return Ok(job(&view));
        }
        drop(view);
        let planned = timeout_at(deadline, self.compute(&requests[0], job)).await;
        planned.map_err(|_| node_busy_error())?
    }

    /// Commits the plans through the leader, and fills in the replies.
    ///
    /// A transaction that was sent cannot be called back. So once a write has entered the commit window, it goes on even
    /// if it is cancelled. It keeps its place there, its lock and its reserved memory until the outcome is known.
    async fn commit_plans(
        &self,
        requests: &[AuthenticatedRequest],
        plans: Vec<(usize, Plan)>,
        (committer, planned_at): (Committer, Revision),
        (lock, reservation): (&mut Option<Lock>, &Rc<Reservation>),
        deadline: Instant,
        replies: &mut Replies,
    ) -> Result<Conflicts, Status> {
        let mut pending_replies = Vec::with_capacity(plans.len());
        let mut transactions = Vec::with_capacity(plans.len());
        for (index, plan) in plans {
            pending_replies.push((index, plan.reply, plan.transactions.len()));
            transactions.extend(plan.transactions);
        }
        if transactions.is_empty() {
            return Ok(Conflicts::default());
        }
        let permit = match committer {
            Committer::AnyLeader => {
                let bytes = transactions.iter().map(window_bytes).sum();
                let window = &self.commit_window;
                window.acquire(&requests[0], bytes, deadline).await?
            }
            Committer::ThisNode(_) => None,
        };
        let (mut client, mut held_lock) = (self.clone(), lock.take());
        let counted = (permit, reservation.clone());
        let outcomes;
        (outcomes, *lock) = finish_if_dropped(async move {
            let basis = (committer, planned_at);
            let outcomes = client.commit(transactions, basis, deadline).await;
            drop(counted);
            if let (Some(lock), Ok(outcomes)) = (&mut held_lock, &outcomes) {
                lock.record_commits(outcomes);
            }
            (outcomes, held_lock)
        })
        .await;
        let (mut conflicts, mut is_leader) = (Conflicts::default(), true);
        let mut outcomes = outcomes?.into_iter();
        for (index, reply, transaction_count) in pending_replies {
            let reply = match combined_outcome(outcomes.by_ref().take(transaction_count)) {
                Ok(Outcome::Committed { revision }) => Ok(reply.finish(revision)),
                Ok(Outcome::Conflict { actual, .. }) => {
                    conflicts.revision = conflicts.revision.max(actual).max(planned_at + 1);
                    // `actual` is the key's current revision, or 0 if the key does not exist.
                    conflicts.has_deletion |= actual == 0;
                    continue;
                }
                Err(ProposeError::Unknown) => Err(outcome_unknown()),
                Err(ProposeError::Forgotten) => Err(outcome_forgotten()),
                Err(ProposeError::Refused(refused)) => Err(refused.status()),
                Err(ProposeError::Rejected(Rejected::Overloaded)) => Err(replication_busy_error()),
                Err(
                    ProposeError::Rejected(_) | ProposeError::Replaced | ProposeError::NotMember,
                ) => {
                    is_leader = false;
                    continue;
                }
            };
            replies[index] = Some(reply);
        }
        is_leader.then_some(conflicts).ok_or_else(not_leader)
    }
}

fn deletes_collection(request: &AuthenticatedRequest) -> bool {
    matches!(request.verb, Verb::DeleteCollection { .. })
}

fn node_busy_error() -> Status {
    Status::too_many_requests("this node is busy with other requests", 1)
}

/// Fills in the replies of requests that are invalid regardless of the state (400, 405, 415), and of requests that made
/// the planner panic (500). A server-side apply may get 400 from an outdated CustomResourceDefinition.
fn fill_replies_of_invalid_requests(
    requests: &[AuthenticatedRequest],
    answers: &[(usize, Result<PlannedReply, Status>)],
    replies: &mut Replies,
) {
    for (index, answer) in answers {
        if let Err(status) = answer
            && matches!(status.code, 400 | 405 | 415 | 500)
            && (status.code != 400
                || !matches!(requests[*index].verb, Verb::Patch(PatchType::Apply, _)))
        {
            replies[*index] = Some(Err(status.clone()));
        }
    }
}

/// Combines the outcomes of a plan's transactions: the last outcome if all were committed, otherwise the worst one.
/// If the outcome of any transaction is unknown, so is the outcome of the plan.
fn combined_outcome(
    outcomes: impl Iterator<Item = Result<Outcome, ProposeError>>,
) -> Result<Outcome, ProposeError> {
    let severity = |outcome: &Result<Outcome, ProposeError>| match outcome {
        Ok(Outcome::Committed { .. }) => 0,
        Ok(Outcome::Conflict { .. }) => 1,
        Err(ProposeError::Unknown | ProposeError::Forgotten) => 3,
        Err(_) => 2,
    };
    let combined = outcomes.reduce(|worst, next| {
        let keeps_worst = severity(&worst) > 0 && severity(&worst) >= severity(&next);
        if keeps_worst { worst } else { next }
    });
    combined.expect("a plan that is proposed has a transaction")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_has_the_worst_outcome_of_its_transactions() {
        let committed = |revision| Ok(Outcome::Committed { revision });
        let conflict = || {
            Ok(Outcome::Conflict {
                key: "k".into(),
                actual: 3,
            })
        };
        let unknown = || Err(ProposeError::Unknown);
        let combine = |outcomes: Vec<_>| combined_outcome(outcomes.into_iter());
        assert_eq!(combine(vec![committed(1), committed(2)]), committed(2));
        assert_eq!(combine(vec![conflict(), committed(2)]), conflict());
        assert_eq!(
            combine(vec![committed(1), conflict(), committed(2)]),
            conflict()
        );
        let replaced = || Err(ProposeError::Replaced);
        assert_eq!(
            combine(vec![conflict(), replaced(), committed(1)]),
            replaced()
        );
        assert_eq!(
            combine(vec![unknown(), replaced(), committed(1)]),
            unknown()
        );
        assert_eq!(combine(vec![committed(1), unknown()]), unknown());
    }
}
