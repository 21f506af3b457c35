//! Decides which of the machines above a pool's minimum are stopped: those that are idle, those that have not joined,
//! and all of them once the budget is spent.
//!
//! A ready node first gets a termination notice, so that its pods leave, and it stops leading and voting. A machine keeps
//! running as long as its node is a voter.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Node;
use kagero_resource::cache::nodes::{
    INCARNATION, TERMINATION_NOTICE, TerminationNotice, is_cloud_id, is_ready,
    termination_notice_of,
};
use kagero_resource::cache::pods::is_terminated;
use kagero_resource::{Cache, ObjectKey, Request};
use rand::RngCore;
use serde_json::json;

use super::{
    Fleet, FleetSnapshot, Machine, NodeRef, Order, Orders, PoolMachine, Power, WRITER, is_daemon,
};

/// The time from a node's termination notice until its machine stops.
const NOTICE_PERIOD: SignedDuration = SignedDuration::from_secs(30);
/// A machine of a scale set that has no Node after this time is given up. Kubernetes' autoscaler waits as long.
const REGISTRATION_TIMEOUT: SignedDuration = SignedDuration::from_mins(15);

/// What a pool may lose.
pub(super) struct Surplus<'a> {
    pub(super) pool: &'a str,
    /// How many machines run above the pool's minimum.
    pub(super) count: usize,
    /// `None` if idle machines are kept.
    pub(super) idle_timeout: Option<Duration>,
    pub(super) is_over_budget: bool,
    /// The Nodes that claim each machine.
    pub(super) nodes: &'a BTreeMap<&'a str, Vec<NodeRef<'a>>>,
}

/// What a running machine is good for. The first are stopped first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Use {
    /// Its node has a termination notice.
    Leaving,
    NoNode,
    Unready,
    Idle,
    Busy,
}

impl Fleet {
    /// Stops machines of a pool, or gives them their notice.
    pub(super) fn shrink(
        &mut self,
        surplus: &Surplus<'_>,
        pool: &[PoolMachine<'_>],
        snapshot: FleetSnapshot<'_>,
        entropy: &mut dyn RngCore,
        orders: &mut Orders,
    ) {
        let (now, name) = (snapshot.now, surplus.pool);
        let mut unneeded = Vec::new();
        // An ordered machine may never come, so it cannot stand in for one that runs.
        let mut count = surplus.count;
        // A voter that has no cloud id yet may be on any machine that seems to have no Node.
        let without_cloud_id = surplus.nodes.iter().filter(|(id, _)| !is_cloud_id(id));
        let has_hidden_voter = without_cloud_id
            .flat_map(|(_, nodes)| nodes)
            .any(|(key, _)| snapshot.voters.contains(&key.name));
        for &(machine, node) in pool {
            let is_running = self.is_running(machine, now);
            let is_on = is_running && machine.power == Power::On;
            count = count.saturating_sub(usize::from(is_running && !is_on));
            let is_idle = is_on
                && node.is_some_and(|(key, node)| is_ready(node) && is_idle(snapshot.cache, key));
            if is_idle {
                self.idle_since.entry(machine.id.clone()).or_insert(now);
            } else {
                self.idle_since.remove(&machine.id);
            }
            let is_unclear = node.is_none()
                && (has_hidden_voter || surplus.nodes.contains_key(machine.id.as_str()));
            let usage = match node {
                None => Use::NoNode,
                Some((_, node)) if !is_ready(node) => Use::Unready,
                Some((_, node)) if termination_notice_of(node).is_some() => Use::Leaving,
                Some(_) if is_idle => Use::Idle,
                Some(_) => Use::Busy,
            };
            self.is_shrinking |= usage == Use::Idle
                && surplus.count > 0
                && self.is_unneeded(machine, usage, surplus, now + NOTICE_PERIOD);
            if is_on && !is_unclear && self.is_unneeded(machine, usage, surplus, now) {
                let votes = node.is_some_and(|(key, _)| snapshot.voters.contains(&key.name));
                unneeded.push((usage, votes, machine, node));
            }
        }
        unneeded.sort_by_key(|(usage, votes, ..)| (*usage, *votes));
        for (usage, votes, machine, node) in unneeded.into_iter().take(count) {
            if surplus.is_over_budget {
                let message = format!(
                    "The month's budget is used up, so pool {name} shrinks to its minimum; to go on, raise machine-budget on all nodes"
                );
                orders
                    .writes
                    .extend(self.warn_once(name, "BudgetSpent", &message, now, entropy));
            } else if usage == Use::NoNode {
                // So the next order is for one machine, not for a hundred that fail in the same way.
                self.templates.remove(name);
                let message = format!(
                    "Stopping machine {} of pool {name}, which has not joined within {} minutes; run `kagero doctor` on the pool's next machine",
                    machine.name,
                    REGISTRATION_TIMEOUT.as_mins()
                );
                orders.writes.extend(self.warn_once(
                    name,
                    "MachineNotJoined",
                    &message,
                    now,
                    entropy,
                ));
            }
            let ready_node = node.filter(|(_, node)| is_ready(node));
            let deadline = ready_node.map(|(key, node)| {
                if let Some(notice) = termination_notice_of(node) {
                    return notice.deadline;
                }
                orders.writes.extend(notice_patch(key, node, now));
                now + NOTICE_PERIOD
            });
            if deadline.is_some_and(|deadline| now < deadline) {
                self.is_shrinking = true;
            } else if !votes {
                self.stop(machine, now, orders);
            }
        }
    }

    pub(super) fn stop(&mut self, machine: &Machine, now: Timestamp, orders: &mut Orders) {
        self.attempts.remove(&machine.id);
        self.stopped_at.insert(machine.id.clone(), now);
        orders.machines.push(Order::Stop(machine.clone()));
    }

    fn is_unneeded(
        &self,
        machine: &Machine,
        usage: Use,
        surplus: &Surplus<'_>,
        now: Timestamp,
    ) -> bool {
        let elapsed = |since: &Timestamp| now.duration_since(*since);
        let idle_time = self.idle_since.get(&machine.id).map(elapsed);
        let unready_time = self.unready_since.get(&machine.id).map(elapsed);
        surplus.is_over_budget
            || match usage {
                Use::Leaving => idle_time.is_some(),
                Use::NoNode => unready_time.is_some_and(|time| time >= REGISTRATION_TIMEOUT),
                Use::Idle => idle_time
                    .zip(surplus.idle_timeout)
                    .is_some_and(|(time, timeout)| time.unsigned_abs() >= timeout),
                Use::Unready | Use::Busy => false,
            }
    }
}

/// Whether a node has only DaemonSet pods and pods that have ended.
pub(super) fn is_idle(cache: &Cache, node: &ObjectKey) -> bool {
    let mut pods = cache.pods_on(&node.name);
    pods.all(|(_, pod)| is_terminated(pod) || is_daemon(pod))
}

/// Builds the patch that announces to a node that its machine will be stopped.
fn notice_patch(key: &ObjectKey, node: &Node, now: Timestamp) -> Option<Request> {
    let incarnation = node.metadata.annotations.as_ref()?.get(INCARNATION)?;
    let notice = TerminationNotice {
        incarnation: incarnation.clone(),
        since: now,
        deadline: now + NOTICE_PERIOD,
    };
    let patch = json!({ "metadata": { "annotations": { TERMINATION_NOTICE: notice.encode() } } });
    Some(WRITER.patch::<Node>(key, patch))
}
