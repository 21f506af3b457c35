//! Writes: the node that received a request plans it, and the leader commits the result.
//!
//! The planning node turns a request into transactions, using its own copy of the state, and sends only the
//! transactions to the leader. The leader checks their preconditions and applies them. So a request that crashes or
//! stalls the planner harms one node, and not one leader after another. A stale copy of the state is harmless too: the
//! preconditions fail, and the write is planned again on a newer state.

use std::collections::BTreeSet;
use std::mem::take;
use std::sync::Arc;

use tokio::time::{Instant, timeout_at};

use super::{LeaderClient, SUBMIT_MS_MAX, after};
use crate::actors::protocol::commit::ProposeError;
use crate::actors::protocol::errors::{no_leader, not_leader, outcome_forgotten, outcome_unknown};
use crate::actors::raft::cluster_view::ClusterView;
use crate::env::workers::{LONG_BYTES_MIN, contain};
use crate::raft::{Rejected, Term};
use crate::resource::plan::{COLLECTION_WORK_BYTES, charged_namespace, plan_again, work_bytes};
use crate::resource::{Plan, PlannedReply, Reply, Request, Stamp, Status, Verb};
use crate::store::{Outcome, Revision, View};

/// The maximum number of planning rounds in a row in which no write succeeds. Each conflict means that a competing
/// write succeeded.
const PLANS_MAX: usize = 64;

/// Which node may commit a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum By {
    /// The current leader, on any node.
    AnyLeader,
    /// This node, while it leads in this term.
    This(Term),
}

/// The replies so far, in the order of the requests.
type Replies = [Option<Result<Reply, Status>>];

/// The plans of requests on one state, each with its position among the requests.
#[derive(Default)]
struct Planned {
    /// Requests that need a write.
    writes: Vec<(usize, Plan)>,
    /// Requests that can be answered from the state, without a write.
    answers: Vec<(usize, Result<PlannedReply, Status>)>,
    /// The namespaces whose quota usage the planned writes change. Any further write that changes the same usage is
    /// planned in the next round.
    charged: BTreeSet<String>,
}

/// The plans that lost a race against another write.
#[derive(Default)]
struct Lost {
    /// This node must have reached this revision before they are planned again.
    revision: Revision,
    /// One of the writes lost to a deletion, and the revision of the deletion is not known.
    to_a_deletion: bool,
}

impl Planned {
    fn add(&mut self, at: usize, plan: Result<Plan, Status>) {
        match plan {
            Ok(plan) if !plan.transactions.is_empty() => self.writes.push((at, plan)),
            Ok(plan) => self.answers.push((at, Ok(plan.reply))),
            Err(status) => self.answers.push((at, Err(status))),
        }
    }
}

impl LeaderClient {
    /// Plans the requests here, and commits them through the leader. The replies are in the order of the requests.
    pub(in crate::actors) async fn submit(
        mut self,
        requests: Vec<Request>,
    ) -> Vec<Result<Reply, Status>> {
        self.write(requests.into(), By::AnyLeader).await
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
            Some(term) => self.write(requests.into(), By::This(term)).await,
            None => vec![Err(not_leader()); requests.len()],
        }
    }

    async fn write(&mut self, requests: Arc<[Request]>, by: By) -> Vec<Result<Reply, Status>> {
        let deadline = after(SUBMIT_MS_MAX);
        let mut replies = vec![None; requests.len()];
        let written = self.write_until(&requests, by, deadline, &mut replies);
        let unanswered = match written.await {
            Ok(()) => Status::unavailable("the object changes too fast to be written; try again"),
            Err(status) => status,
        };
        let replies = replies.into_iter();
        let replies = replies.map(|reply| reply.unwrap_or_else(|| Err(unanswered.clone())));
        replies.collect()
    }

    /// Plans and commits until each request has a reply. An error applies to the requests that have no reply yet.
    async fn write_until(
        &mut self,
        requests: &Arc<[Request]>,
        by: By,
        deadline: Instant,
        replies: &mut Replies,
    ) -> Result<(), Status> {
        let (mut reached, mut began) = (0, None);
        // No precondition covers an object that the selector did not find. So a stale copy of the state could miss
        // objects whose creation was already acknowledged.
        let is_collection = |r: &Request| matches!(r.verb, Verb::DeleteCollection { .. });
        if by == By::AnyLeader && requests.iter().any(is_collection) {
            reached = self.newest(by, deadline).await?.revision();
        }
        let mut plans = 0;
        while plans < PLANS_MAX {
            plans += 1;
            let view = self.replica(by, reached, deadline).await?;
            let began = *began.get_or_insert(view.revision());
            let planned = self
                .plan((by, deadline), &view, requests, began, replies)
                .await?;
            answer_invalid(&planned.answers, replies);
            let lost = self
                .commit_plans(planned.writes, (by, view.revision()), deadline, replies)
                .await?;
            if planned.answers.iter().any(|(at, _)| replies[*at].is_none()) {
                // Another node may lead by now, and this one may lag behind. So these answers must come from a view
                // that contains every acknowledged write. Requests that do need a write on that view are planned again.
                let newest = self.newest(by, deadline).await?;
                let answers = if newest.revision() == view.revision() {
                    planned.answers
                } else {
                    self.plan((by, deadline), &newest, requests, began, replies)
                        .await?
                        .answers
                };
                reached = newest.revision();
                answer(answers, reached, replies);
            }
            let done = replies.iter().flatten();
            if done.clone().count() == replies.len() {
                return Ok(());
            }
            let written = done.flatten().map(|reply| reply.revision).max();
            if written > Some(reached) {
                // Other requests had to wait for these writes.
                (plans, reached) = (0, written.unwrap_or(reached));
            }
            if Instant::now() >= deadline {
                return Ok(());
            }
            reached = reached.max(lost.revision);
            if lost.to_a_deletion && by == By::AnyLeader {
                // A conflict on a deleted key does not report the revision of the deletion. Without this read, the node
                // would plan again after every commit until it has applied the deletion.
                reached = reached.max(self.newest(by, deadline).await?.revision());
            }
        }
        Ok(())
    }

    /// This node's copy of the state, once it has reached a revision.
    async fn replica(
        &mut self,
        by: By,
        reached: Revision,
        deadline: Instant,
    ) -> Result<View, Status> {
        let may = |known: &ClusterView| match by {
            By::AnyLeader => true,
            By::This(term) => known.soft_state.leads && known.soft_state.term == term,
        };
        let decided = |known: &Option<ClusterView>| match known {
            Some(known) => !may(known) || known.view.revision() >= reached,
            None => by != By::AnyLeader,
        };
        let Ok(Ok(known)) = timeout_at(deadline, self.known.wait_for(decided)).await else {
            return Err(no_leader());
        };
        let view = known.as_ref().filter(|known| may(known));
        view.map(|known| known.view.clone()).ok_or_else(not_leader)
    }

    /// A view that contains every write that was acknowledged before the call.
    async fn newest(&mut self, by: By, deadline: Instant) -> Result<View, Status> {
        loop {
            match self.clone().read_linearizable().await {
                Ok(view) => return Ok(view),
                Err(_) if by != By::AnyLeader => return Err(not_leader()),
                Err(status) if Instant::now() >= deadline => return Err(status),
                Err(_) => self.wait_before_retry(deadline).await,
            }
        }
    }

    /// Plans the requests that have no reply yet. Large client requests are queued for the worker threads. Requests of
    /// the leader's own actors skip that queue, because the cluster depends on them.
    async fn plan(
        &self,
        (by, deadline): (By, Instant),
        view: &View,
        requests: &Arc<[Request]>,
        began: Revision,
        replies: &Replies,
    ) -> Result<Planned, Status> {
        let open = (0..requests.len()).filter(|at| replies[*at].is_none());
        let mut planned = Planned::default();
        let mut charged = BTreeSet::new();
        for (group, bytes) in in_groups(open.map(|at| (at, work_bytes(view, &requests[at])))) {
            let (view, requests) = (view.clone(), requests.clone());
            let (now, mut entropy) = (self.clock.wall(), self.entropy.fork());
            let pod_security = self.pod_security;
            let before = take(&mut charged);
            let job = move || {
                let mut planned = Planned {
                    charged: before,
                    ..Planned::default()
                };
                for at in group {
                    let namespace = charged_namespace(&view, &requests[at]);
                    if namespace.is_some_and(|name| planned.charged.contains(name)) {
                        continue;
                    }
                    let mut stamp = Stamp {
                        now,
                        entropy: &mut entropy,
                        pod_security,
                    };
                    let plan = contain(|| plan_again(&view, &requests[at], &mut stamp, began));
                    let plan = plan.unwrap_or_else(|error| Err(error.into()));
                    if plan
                        .as_ref()
                        .is_ok_and(|plan| !plan.transactions.is_empty())
                    {
                        planned.charged.extend(namespace.map(str::to_owned));
                    }
                    planned.add(at, plan);
                }
                planned
            };
            let group = match by {
                By::AnyLeader => {
                    let planned = timeout_at(deadline, self.workers.run(bytes, job));
                    planned.await.map_err(|_| busy())??
                }
                // Deleting a collection may mean reading a whole namespace.
                By::This(_) if bytes >= COLLECTION_WORK_BYTES => {
                    self.workers.run(bytes, job).await?
                }
                By::This(_) => job(),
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
        (by, since): (By, Revision),
        deadline: Instant,
        replies: &mut Replies,
    ) -> Result<Lost, Status> {
        let mut waiting = Vec::with_capacity(plans.len());
        let mut transactions = Vec::with_capacity(plans.len());
        for (at, plan) in plans {
            waiting.push((at, plan.reply, plan.transactions.len()));
            transactions.extend(plan.transactions);
        }
        if transactions.is_empty() {
            return Ok(Lost::default());
        }
        let outcomes = self.commit(transactions, (by, since), deadline).await?;
        let (mut lost, mut leads) = (Lost::default(), true);
        let mut outcomes = outcomes.into_iter();
        for (at, reply, count) in waiting {
            let reply = match all_of(outcomes.by_ref().take(count)) {
                Ok(Outcome::Committed { revision }) => Ok(reply.finish(revision)),
                Ok(Outcome::Conflict { actual, .. }) => {
                    lost.revision = lost.revision.max(actual).max(since + 1);
                    lost.to_a_deletion |= actual == 0;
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
                    leads = false;
                    continue;
                }
            };
            replies[at] = Some(reply);
        }
        leads.then_some(lost).ok_or_else(not_leader)
    }
}

/// Groups requests so that planning one group reads about [`LONG_BYTES_MIN`] bytes. Each request comes with the
/// number of bytes that planning it reads.
fn in_groups(requests: impl Iterator<Item = (usize, usize)>) -> Vec<(Vec<usize>, usize)> {
    let mut groups: Vec<(Vec<usize>, usize)> = Vec::new();
    for (at, bytes) in requests {
        match groups.last_mut() {
            Some((group, all)) if *all < LONG_BYTES_MIN => {
                group.push(at);
                *all += bytes;
            }
            _ => groups.push((vec![at], bytes)),
        }
    }
    groups
}

fn busy() -> Status {
    Status::too_many_requests("this node is busy with other large requests", 1)
}

/// Fills in the replies of requests that are invalid in any state, and of those that made the planner panic.
fn answer_invalid(answers: &[(usize, Result<PlannedReply, Status>)], replies: &mut Replies) {
    for (at, answer) in answers {
        if let Err(status) = answer
            && matches!(status.code, 400 | 405 | 415 | 500)
        {
            replies[*at] = Some(Err(status.clone()));
        }
    }
}

/// Fills in the replies of requests that need no write, as of this revision.
fn answer(
    answers: Vec<(usize, Result<PlannedReply, Status>)>,
    revision: Revision,
    replies: &mut Replies,
) {
    for (at, answer) in answers {
        replies[at].get_or_insert_with(|| answer.map(|reply| reply.finish(revision)));
    }
}

/// Combines the outcomes of a plan's transactions: the last outcome if all were committed, otherwise the worst one.
/// If the outcome of any transaction is unknown, so is the outcome of the plan.
fn all_of(
    outcomes: impl Iterator<Item = Result<Outcome, ProposeError>>,
) -> Result<Outcome, ProposeError> {
    let rank = |outcome: &Result<Outcome, ProposeError>| match outcome {
        Ok(Outcome::Committed { .. }) => 0,
        Ok(Outcome::Conflict { .. }) => 1,
        Err(ProposeError::Unknown | ProposeError::Forgotten) => 3,
        Err(_) => 2,
    };
    let all = outcomes.reduce(|worst, next| {
        let keep = rank(&worst) > 0 && rank(&worst) >= rank(&next);
        if keep { worst } else { next }
    });
    all.expect("a plan that is proposed has a transaction")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_planned_in_groups_of_bounded_work() {
        let groups = |work: &[usize]| {
            let groups = in_groups(work.iter().copied().enumerate());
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
        let of = |outcomes: Vec<_>| all_of(outcomes.into_iter());
        assert_eq!(of(vec![committed(1), committed(2)]), committed(2));
        assert_eq!(of(vec![conflict(), committed(2)]), conflict());
        assert_eq!(of(vec![committed(1), conflict(), committed(2)]), conflict());
        let replaced = || Err(ProposeError::Replaced);
        assert_eq!(of(vec![conflict(), replaced(), committed(1)]), replaced());
        assert_eq!(of(vec![unknown(), replaced(), committed(1)]), unknown());
        assert_eq!(of(vec![committed(1), unknown()]), unknown());
    }
}
