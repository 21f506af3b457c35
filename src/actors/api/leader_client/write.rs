//! Writes: the node that received a request plans it, and the leader commits the result.
//!
//! The planning node turns a request into transactions, using its own copy of the state, and sends only the
//! transactions to the leader. This step is called planning. The leader checks the preconditions of the transactions
//! and applies them. So if a request crashes or stalls the planner, only the planning node is harmed. If the leader did
//! the planning, a repeated request would crash each new leader in turn.
//!
//! A stale copy of the state is harmless too: the preconditions fail, and the write is planned again on a newer state.

use std::collections::BTreeSet;
use std::mem::take;
use std::sync::Arc;

use tokio::time::{Instant, timeout_at};

use super::{LeaderClient, SUBMIT_TIMEOUT_MS, deadline_in};
use crate::actors::protocol::commit::ProposeError;
use crate::actors::protocol::errors::{no_leader, not_leader, outcome_forgotten, outcome_unknown};
use crate::actors::raft::cluster_view::ClusterView;
use crate::env::workers::{LONG_BYTES_MIN, contain};
use crate::raft::{Rejected, Term};
use crate::resource::plan::{COLLECTION_WORK_BYTES, charged_namespace, plan_again, work_bytes};
use crate::resource::{Plan, PlannedReply, Reply, Request, Stamp, Status, Verb};
use crate::store::{Outcome, Revision, View};

/// The maximum number of consecutive planning rounds in which none of the requests is written. The cluster still makes
/// progress in such a round, because each conflict means that a competing write succeeded.
const PLAN_ROUNDS_MAX: usize = 64;

/// Which node may commit a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Committer {
    /// The current leader, on any node.
    AnyLeader,
    /// Only this node, and only while it is the leader of the given term.
    ThisNode(Term),
}

/// The replies so far, in the order of the requests.
type Replies = [Option<Result<Reply, Status>>];

/// The result of planning several requests on the same state. Each `usize` is the index of a request.
#[derive(Default)]
struct PlannedRequests {
    /// Requests that need a write.
    writes: Vec<(usize, Plan)>,
    /// Requests that can be answered from the state, without a write.
    answers: Vec<(usize, Result<PlannedReply, Status>)>,
    /// The namespaces whose quota usage the planned writes change. Any further write that changes the same usage is
    /// planned in the next round.
    charged: BTreeSet<String>,
}

/// What must happen before the requests that conflicted with other writes are planned again.
#[derive(Default)]
struct Conflicts {
    /// This node must have reached this revision before the requests are planned again.
    revision: Revision,
    /// One of the requests conflicted with a deletion. The revision of that deletion is not known.
    has_deletion: bool,
}

impl PlannedRequests {
    fn add(&mut self, index: usize, plan: Result<Plan, Status>) {
        match plan {
            Ok(plan) if !plan.transactions.is_empty() => self.writes.push((index, plan)),
            Ok(plan) => self.answers.push((index, Ok(plan.reply))),
            Err(status) => self.answers.push((index, Err(status))),
        }
    }
}

impl LeaderClient {
    /// Plans the requests here, and commits them through the leader. The replies are in the order of the requests.
    pub(in crate::actors) async fn submit(
        mut self,
        requests: Vec<Request>,
    ) -> Vec<Result<Reply, Status>> {
        self.write(requests.into(), Committer::AnyLeader).await
    }

    /// Plans and commits the writes of the leader's own actors. The reply is `NotLeader` for a write that this node
    /// cannot commit in its current term as the leader.
    pub(in crate::actors) async fn submit_if_leading(
        mut self,
        requests: Vec<Request>,
    ) -> Vec<Result<Reply, Status>> {
        let leading = |known: &ClusterView| known.soft_state.leads.then_some(known.soft_state.term);
        let term = self.known.borrow().as_ref().and_then(leading);
        match term {
            Some(term) => self.write(requests.into(), Committer::ThisNode(term)).await,
            None => vec![Err(not_leader()); requests.len()],
        }
    }

    async fn write(
        &mut self,
        requests: Arc<[Request]>,
        committer: Committer,
    ) -> Vec<Result<Reply, Status>> {
        let deadline = deadline_in(SUBMIT_TIMEOUT_MS);
        let mut replies = vec![None; requests.len()];
        let written = self.write_until(&requests, committer, deadline, &mut replies);
        let fallback_error = match written.await {
            Ok(()) => Status::unavailable("the object changes too fast to be written; try again"),
            Err(status) => status,
        };
        let replies = replies.into_iter();
        let replies = replies.map(|reply| reply.unwrap_or_else(|| Err(fallback_error.clone())));
        replies.collect()
    }

    /// Plans and commits until each request has a reply. An error applies to the requests that have no reply yet.
    async fn write_until(
        &mut self,
        requests: &Arc<[Request]>,
        committer: Committer,
        deadline: Instant,
        replies: &mut Replies,
    ) -> Result<(), Status> {
        let (mut min_revision, mut start) = (0, None);
        // A precondition can only protect an object that the selector found. On a stale copy of the state, the selector
        // could miss objects whose creation was already acknowledged. So the newest state is read first.
        let is_collection_delete = |r: &Request| matches!(r.verb, Verb::DeleteCollection { .. });
        if committer == Committer::AnyLeader && requests.iter().any(is_collection_delete) {
            min_revision = self.newest_view(committer, deadline).await?.revision();
        }
        let mut rounds = 0;
        while rounds < PLAN_ROUNDS_MAX {
            rounds += 1;
            let view = self
                .wait_for_replica(committer, min_revision, deadline)
                .await?;
            let start = *start.get_or_insert(view.revision());
            let planned = self
                .plan((committer, deadline), &view, requests, start, replies)
                .await?;
            fill_invalid_replies(&planned.answers, replies);
            let conflicts = self
                .commit_plans(
                    planned.writes,
                    (committer, view.revision()),
                    deadline,
                    replies,
                )
                .await?;
            if planned.answers.iter().any(|(i, _)| replies[*i].is_none()) {
                // Some requests need no write, so no precondition checks whether `view` was stale. Their answers must
                // come from a view that contains every acknowledged write. If a request does need a write on that newer
                // view, the request is planned again in the next round.
                let newest = self.newest_view(committer, deadline).await?;
                let answers = if newest.revision() == view.revision() {
                    planned.answers
                } else {
                    self.plan((committer, deadline), &newest, requests, start, replies)
                        .await?
                        .answers
                };
                min_revision = newest.revision();
                fill_replies(answers, min_revision, replies);
            }
            let finished = replies.iter().flatten();
            if finished.clone().count() == replies.len() {
                return Ok(());
            }
            let written_revision = finished.flatten().map(|reply| reply.revision).max();
            if written_revision > Some(min_revision) {
                // Some requests were written, and the others had to wait for them. Restart the round count.
                (rounds, min_revision) = (0, written_revision.unwrap_or(min_revision));
            }
            if Instant::now() >= deadline {
                return Ok(());
            }
            min_revision = min_revision.max(conflicts.revision);
            if conflicts.has_deletion && committer == Committer::AnyLeader {
                // A conflict on a deleted key does not report the revision of the deletion. Without this read, the node
                // would plan again after every commit until it has applied the deletion.
                min_revision =
                    min_revision.max(self.newest_view(committer, deadline).await?.revision());
            }
        }
        Ok(())
    }

    /// Waits until this node's copy of the state has reached `min_revision`, and returns the copy.
    async fn wait_for_replica(
        &mut self,
        committer: Committer,
        min_revision: Revision,
        deadline: Instant,
    ) -> Result<View, Status> {
        let can_commit = |known: &ClusterView| match committer {
            Committer::AnyLeader => true,
            Committer::ThisNode(term) => known.soft_state.leads && known.soft_state.term == term,
        };
        let can_stop_waiting = |known: &Option<ClusterView>| match known {
            Some(known) => !can_commit(known) || known.view.revision() >= min_revision,
            None => committer != Committer::AnyLeader,
        };
        let Ok(Ok(known)) = timeout_at(deadline, self.known.wait_for(can_stop_waiting)).await
        else {
            return Err(no_leader());
        };
        let view = known.as_ref().filter(|known| can_commit(known));
        view.map(|known| known.view.clone()).ok_or_else(not_leader)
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

    /// Plans the requests that have no reply yet. Large client requests are queued for the worker threads. Requests of
    /// the leader's own actors skip that queue, because the cluster cannot work without these requests.
    async fn plan(
        &self,
        (committer, deadline): (Committer, Instant),
        view: &View,
        requests: &Arc<[Request]>,
        start_revision: Revision,
        replies: &Replies,
    ) -> Result<PlannedRequests, Status> {
        let unanswered = (0..requests.len()).filter(|index| replies[*index].is_none());
        let mut planned = PlannedRequests::default();
        let mut charged = BTreeSet::new();
        for (group, bytes) in
            split_into_groups(unanswered.map(|index| (index, work_bytes(view, &requests[index]))))
        {
            let (view, requests) = (view.clone(), requests.clone());
            let (now, mut entropy) = (self.clock.wall(), self.entropy.fork());
            let pod_security = self.pod_security;
            let already_charged = take(&mut charged);
            let job = move || {
                let mut planned = PlannedRequests {
                    charged: already_charged,
                    ..PlannedRequests::default()
                };
                for index in group {
                    let namespace = charged_namespace(&view, &requests[index]);
                    if namespace.is_some_and(|name| planned.charged.contains(name)) {
                        continue;
                    }
                    let mut stamp = Stamp {
                        now,
                        entropy: &mut entropy,
                        pod_security,
                    };
                    let plan =
                        contain(|| plan_again(&view, &requests[index], &mut stamp, start_revision));
                    let plan = plan.unwrap_or_else(|error| Err(error.into()));
                    if plan
                        .as_ref()
                        .is_ok_and(|plan| !plan.transactions.is_empty())
                    {
                        planned.charged.extend(namespace.map(str::to_owned));
                    }
                    planned.add(index, plan);
                }
                planned
            };
            let group = match committer {
                Committer::AnyLeader => {
                    let planned = timeout_at(deadline, self.workers.run(bytes, job));
                    planned.await.map_err(|_| busy_error())??
                }
                // Deleting a collection may mean reading a whole namespace.
                Committer::ThisNode(_) if bytes >= COLLECTION_WORK_BYTES => {
                    self.workers.run(bytes, job).await?
                }
                Committer::ThisNode(_) => job(),
            };
            charged = group.charged;
            planned.writes.extend(group.writes);
            planned.answers.extend(group.answers);
            if bytes >= LONG_BYTES_MIN {
                tokio::task::yield_now().await;
            }
        }
        Ok(planned)
    }

    /// Commits the plans through the leader, and fills in the replies.
    async fn commit_plans(
        &mut self,
        plans: Vec<(usize, Plan)>,
        (committer, planned_at): (Committer, Revision),
        deadline: Instant,
        replies: &mut Replies,
    ) -> Result<Conflicts, Status> {
        let mut waiting = Vec::with_capacity(plans.len());
        let mut transactions = Vec::with_capacity(plans.len());
        for (index, plan) in plans {
            waiting.push((index, plan.reply, plan.transactions.len()));
            transactions.extend(plan.transactions);
        }
        if transactions.is_empty() {
            return Ok(Conflicts::default());
        }
        let outcomes = self
            .commit(transactions, (committer, planned_at), deadline)
            .await?;
        let (mut conflicts, mut is_leader) = (Conflicts::default(), true);
        let mut outcomes = outcomes.into_iter();
        for (index, reply, count) in waiting {
            let reply = match combined_outcome(outcomes.by_ref().take(count)) {
                Ok(Outcome::Committed { revision }) => Ok(reply.finish(revision)),
                Ok(Outcome::Conflict { actual, .. }) => {
                    conflicts.revision = conflicts.revision.max(actual).max(planned_at + 1);
                    conflicts.has_deletion |= actual == 0;
                    continue;
                }
                Err(ProposeError::Unknown) => Err(outcome_unknown()),
                Err(ProposeError::Forgotten) => Err(outcome_forgotten()),
                Err(ProposeError::Refused(refused)) => Err(refused.status()),
                Err(ProposeError::Rejected(Rejected::Overloaded)) => Err(
                    Status::too_many_requests("too many writes wait for replication", 1),
                ),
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

/// Groups requests so that planning one group reads about [`LONG_BYTES_MIN`] bytes. Each item of `requests` is the
/// index of a request and the number of bytes that planning the request reads.
fn split_into_groups(requests: impl Iterator<Item = (usize, usize)>) -> Vec<(Vec<usize>, usize)> {
    let mut groups: Vec<(Vec<usize>, usize)> = Vec::new();
    for (index, bytes) in requests {
        match groups.last_mut() {
            Some((group, group_bytes)) if *group_bytes < LONG_BYTES_MIN => {
                group.push(index);
                *group_bytes += bytes;
            }
            _ => groups.push((vec![index], bytes)),
        }
    }
    groups
}

fn busy_error() -> Status {
    Status::too_many_requests("this node is busy with other large requests", 1)
}

/// Fills in the replies of requests that are invalid in any state, and of those that made the planner panic.
fn fill_invalid_replies(answers: &[(usize, Result<PlannedReply, Status>)], replies: &mut Replies) {
    for (index, answer) in answers {
        if let Err(status) = answer
            && matches!(status.code, 400 | 405 | 415 | 500)
        {
            replies[*index] = Some(Err(status.clone()));
        }
    }
}

/// Fills in the replies of requests that need no write. `revision` is the revision of the state that they were answered
/// from.
fn fill_replies(
    answers: Vec<(usize, Result<PlannedReply, Status>)>,
    revision: Revision,
    replies: &mut Replies,
) {
    for (index, answer) in answers {
        replies[index].get_or_insert_with(|| answer.map(|reply| reply.finish(revision)));
    }
}

/// Combines the outcomes of a plan's transactions: the last outcome if all were committed, otherwise the worst one.
/// If the outcome of any transaction is unknown, so is the outcome of the plan.
fn combined_outcome(
    outcomes: impl Iterator<Item = Result<Outcome, ProposeError>>,
) -> Result<Outcome, ProposeError> {
    let rank = |outcome: &Result<Outcome, ProposeError>| match outcome {
        Ok(Outcome::Committed { .. }) => 0,
        Ok(Outcome::Conflict { .. }) => 1,
        Err(ProposeError::Unknown | ProposeError::Forgotten) => 3,
        Err(_) => 2,
    };
    let combined = outcomes.reduce(|worst, next| {
        let keeps_worst = rank(&worst) > 0 && rank(&worst) >= rank(&next);
        if keeps_worst { worst } else { next }
    });
    combined.expect("a plan that is proposed has a transaction")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_planned_in_groups_of_bounded_work() {
        let groups = |work: &[usize]| {
            let groups = split_into_groups(work.iter().copied().enumerate());
            groups
                .into_iter()
                .map(|(group, _)| group)
                .collect::<Vec<_>>()
        };
        let half = LONG_BYTES_MIN / 2;
        assert_eq!(groups(&[half, half, 1, half]), [vec![0, 1], vec![2, 3]]);
        assert_eq!(groups(&[LONG_BYTES_MIN * 9, 1]), [vec![0], vec![1]]);
        assert!(groups(&[]).is_empty());
    }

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
