//! The leader's handling of unique pods, which must never run on two machines at once. A node may run such pods only
//! while it holds a *lease*. The leader polls each node regularly, and the dispatcher acknowledges the node's reply by
//! granting a lease. The dispatcher also prevents controllers from deleting a unique pod while the pod's node may still
//! be running it (`wire/protocol/lease.rs`).
//!
//! Controllers send their forced deletions through the dispatcher. It rejects the forced deletion of a unique pod until the
//! node's lease has expired. After that, the forced deletion is allowed, and is called a *release*. A client's deletion
//! with `--force --grace-period=0` does not pass through here, because with these flags the client confirms that the
//! pod is gone.

use std::time::Duration;

use actix::prelude::*;
use k8s_openapi::api::core::v1::Pod;
use kagero_protocol::errors::{not_leader, too_early_to_delete};
use kagero_protocol::messages::Submit;
use kagero_protocol::node_messages::{WireMap, WirePod};
use kagero_raft::Term;
use kagero_replica::raft::peer::{GetStatus, ReadIndex};
use kagero_resource::cache::drain::is_held;
use kagero_resource::cache::pods::{is_unique, node_name};
use kagero_resource::{Cache, ObjectKey, Reply, Request, Status, Verb};

use super::drivers::has_leased_disk;
use super::{Dispatcher, LeaderState};
use crate::session::notifications::NodeReplied;
use crate::session::{Assign, GrantLease};

/// Time limit for a quorum to confirm that this node leads. Nodes send a new reply every two seconds.
const CONFIRM_TIMEOUT_MS: u64 = 1_000;
/// Pause before a deletion with an unknown outcome is tried again.
const RELEASE_RETRY_DELAY: Duration = Duration::from_millis(500);

/// The result of asking a quorum whether this node still leads. All `replies` arrived before the quorum was asked.
#[derive(Message)]
#[rtype(result = "()")]
struct LeadershipChecked {
    term: Term,
    replies: Vec<NodeReplied>,
    is_leader: bool,
}

/// An attempt to delete a unique pod without asking its node has finished.
#[derive(Message)]
#[rtype(result = "()")]
struct ReleaseFinished {
    release: Release,
    result: Result<Reply, Status>,
}

/// A request to delete a unique pod without asking its node, because the node has been silent for long enough.
#[derive(Clone)]
struct Release {
    /// The term in which the release was decided. The release is invalid in later terms, because each new leader must
    /// wait again until the node's lease has expired.
    term: Term,
    node: String,
    pod: ObjectKey,
    request: Request,
}

impl LeaderState {
    /// Whether the node has a unique pod, or a volume that may fail over.
    pub(super) fn needs_lease(&self, node: &str) -> bool {
        self.cache.has_unique_pods_on(node)
            || self.failovers.concern(node)
            || has_leased_disk(&self.cache, node)
    }

    /// Whether it is certain that no node has run this pod before. That is the case if this leader bound the pod in
    /// this term, and the cluster has never been recovered (its epoch is 0). A recovery can lose writes, so a pod with
    /// the same name might still be running without being in the store.
    pub(super) fn has_never_run(&self, uid: &str) -> bool {
        self.cluster.is_some_and(|cluster| cluster.epoch == 0) && !self.inherited_pods.contains(uid)
    }

    /// Sends the changes of its pods to a node. `maps` are the objects that the pods read, such as ConfigMaps. If pods
    /// may be waiting for a lease, the node is polled at once, not at the next interval.
    pub(super) fn send_changes(
        &self,
        node: &str,
        maps: Vec<WireMap>,
        upsert: Vec<WirePod>,
        remove: Vec<String>,
    ) {
        // A node without a session receives all its pods when its session opens.
        if let Some(handle) = self.sessions.get(node) {
            let poll = !upsert.is_empty() && self.needs_lease(node);
            handle.session.do_send(Assign {
                full: false,
                maps,
                upsert,
                remove,
                poll,
            });
        }
    }
}

/// Whether this request deletes a pod without waiting for its node.
pub(crate) fn is_forced_pod_deletion(request: &Request) -> bool {
    matches!(&request.verb, Verb::Delete(deletion) if deletion.grace_period_seconds == Some(0))
        && request.resource.plural == "pods"
        && request.subresource.is_none()
}

/// If this request deletes a unique pod without waiting for its node, returns the pod and the node. The node of a
/// held pod has already reported it gone.
fn forced_deletion(cache: &Cache, request: &Request) -> Option<(ObjectKey, String)> {
    if !is_forced_pod_deletion(request) {
        return None;
    }
    let key = ObjectKey::new(
        request.namespace.clone().unwrap_or_default(),
        request.name.clone().unwrap_or_default(),
    );
    let pod = cache
        .get::<Pod>(&key)
        .filter(|pod| is_unique(pod) && !is_held(pod))?;
    let node = node_name(pod)?.to_owned();
    Some((key, node))
}

impl Dispatcher {
    /// Asks a quorum whether this node still leads, so that the waiting replies can be acknowledged. Only one check
    /// runs at a time.
    fn confirm_leadership(&mut self, ctx: &mut Context<Self>) {
        let Some(leading) = &mut self.leading else {
            return;
        };
        if leading.is_confirming || leading.unacknowledged_replies.is_empty() {
            return;
        }
        leading.is_confirming = true;
        let term = leading.term;
        let replies = std::mem::take(&mut leading.unacknowledged_replies);
        let (read_index, me) = (self.peer.send(ReadIndex), ctx.address());
        let peer = self.peer.clone();
        let confirmation = async move {
            let timeout_duration = Duration::from_millis(CONFIRM_TIMEOUT_MS);
            let answer = tokio::time::timeout(timeout_duration, read_index).await;
            // The three nested `Ok`s mean: no timeout, the Raft actor answered, and a quorum confirmed the leader.
            // The term is checked too, because this lane may not yet have heard of later elections.
            let is_leader = matches!(answer, Ok(Ok(Ok(_))))
                && matches!(peer.send(GetStatus).await, Ok(Some((_, status))) if status.term == term);
            me.do_send(LeadershipChecked {
                term,
                replies: replies.into_values().collect(),
                is_leader,
            });
        };
        ctx.spawn(confirmation.into_actor(self));
    }

    /// Retries a deletion to find out whether it succeeded. The pod's node has not been granted a lease meanwhile.
    fn retry_release(&mut self, release: Release, ctx: &mut Context<Self>) {
        let is_same_term = |leading: &LeaderState| leading.term == release.term;
        if !self.leading.as_ref().is_some_and(is_same_term) {
            return;
        }
        let (submit, me) = (self.submit.clone(), ctx.address());
        let retry = async move {
            let result = Submit::one(&submit, release.request.clone()).await;
            me.do_send(ReleaseFinished { release, result });
        };
        ctx.spawn(retry.into_actor(self));
    }
}

impl Handler<NodeReplied> for Dispatcher {
    type Result = ();

    fn handle(&mut self, reply: NodeReplied, ctx: &mut Self::Context) {
        let Some(leading) = &mut self.leading else {
            return;
        };
        if leading.needs_lease(&reply.name) {
            let replies = &mut leading.unacknowledged_replies;
            replies.insert(reply.name.clone(), reply);
            self.confirm_leadership(ctx);
        }
    }
}

impl Handler<LeadershipChecked> for Dispatcher {
    type Result = ();

    fn handle(&mut self, checked: LeadershipChecked, ctx: &mut Self::Context) {
        let now = self.clock.now();
        let is_same_term = |leading: &&mut LeaderState| leading.term == checked.term;
        let Some(leading) = self.leading.as_mut().filter(is_same_term) else {
            return;
        };
        leading.is_confirming = false;
        if checked.is_leader {
            for NodeReplied {
                name,
                id,
                location,
                number,
            } in checked.replies
            {
                let Some(handle) = leading.sessions.get(&name).filter(|handle| handle.id == id)
                else {
                    continue;
                };
                // All changes up to the cache's revision have been sent to the node, so they arrive before the lease.
                let sent_revision = leading.cache.revision();
                if !leading.failovers.withhold_lease(&name)
                    && let Some(grant) = leading.leases.grant(&name, &location, sent_revision, now)
                {
                    let start = grant.may_start;
                    handle.session.do_send(GrantLease { number, start });
                }
            }
        }
        self.confirm_leadership(ctx);
    }
}

impl Handler<Submit> for Dispatcher {
    type Result = ResponseFuture<Vec<Result<Reply, Status>>>;

    fn handle(&mut self, Submit(requests): Submit, ctx: &mut Self::Context) -> Self::Result {
        let now = self.clock.now();
        let Some(leading) = &mut self.leading else {
            return Box::pin(std::future::ready(vec![Err(not_leader()); requests.len()]));
        };
        let (mut other_requests, mut replies, mut releases) = (Vec::new(), Vec::new(), Vec::new());
        for (index, request) in requests.into_iter().enumerate() {
            let Some((pod, node)) = forced_deletion(&leading.cache, &request) else {
                other_requests.push((index, request));
                continue;
            };
            if let Err(remaining) = leading.leases.begin_release(&node, now) {
                replies.push((index, Err(too_early_to_delete(&node, remaining))));
                continue;
            }
            tracing::info!(%pod, node, "deleting a unique pod without asking its node, which is silent");
            let term = leading.term;
            let release = Release {
                term,
                node,
                pod,
                request,
            };
            releases.push((index, release));
        }
        let (submit, me) = (self.submit.clone(), ctx.address());
        Box::pin(async move {
            let (positions, other_requests): (Vec<usize>, Vec<Request>) =
                other_requests.into_iter().unzip();
            if !other_requests.is_empty() {
                let results = Submit(other_requests).to(&submit).await;
                replies.extend(positions.into_iter().zip(results));
            }
            for (index, release) in releases {
                let result = Submit::one(&submit, release.request.clone()).await;
                replies.push((index, result.clone()));
                me.do_send(ReleaseFinished { release, result });
            }
            replies.sort_by_key(|(index, _)| *index);
            replies.into_iter().map(|(_, reply)| reply).collect()
        })
    }
}

impl Handler<ReleaseFinished> for Dispatcher {
    type Result = ();

    fn handle(&mut self, finished: ReleaseFinished, ctx: &mut Self::Context) {
        let ReleaseFinished { release, result } = finished;
        let is_same_term = |leading: &&mut LeaderState| leading.term == release.term;
        let Some(leading) = self.leading.as_mut().filter(is_same_term) else {
            return;
        };
        let cached_pod = leading.cache.get::<Pod>(&release.pod);
        let is_same_pod = |pod: &Pod| match &release.request.verb {
            Verb::Delete(deletion) => deletion.precondition.uid == pod.metadata.uid,
            _ => false,
        };
        match result {
            Ok(reply) => leading.leases.end_release(&release.node, reply.revision),
            // The store says that the pod is already gone, but the cache still contains it. Check the cache again
            // later.
            Err(status)
                if matches!(status.code, 404 | 409)
                    && cached_pod.is_some_and(|pod| is_same_pod(pod)) =>
            {
                let result = Err(status);
                ctx.notify_later(ReleaseFinished { release, result }, RELEASE_RETRY_DELAY);
            }
            // The store has rejected the deletion, so the outcome is known.
            Err(status) if (400..500).contains(&status.code) => {
                leading
                    .leases
                    .end_release(&release.node, leading.cache.revision());
            }
            Err(status) => {
                tracing::info!(pod = %release.pod, %status, "cannot tell whether a unique pod was deleted; trying again");
                ctx.run_later(RELEASE_RETRY_DELAY, move |dispatcher, ctx| {
                    dispatcher.retry_release(release, ctx);
                });
            }
        }
    }
}

#[cfg(test)]
mod tests;
