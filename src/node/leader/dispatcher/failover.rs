//! Gives up the volumes whose leases have ended (`src/docs/failover.md`). The dispatcher does that, because only it knows
//! when a node was last granted a lease, and can withhold the next one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use actix::prelude::*;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_control::volumes::failover::{Plan, Refill, plan};
use kagero_control::{EventSource, Level, event};
use kagero_protocol::commit::ProposeError;
use kagero_protocol::messages::Submit;
use kagero_records::losses::CLOSING_BACKUP;
use kagero_records::volume_leases::{LEASE, VolumeLease};
use kagero_replica::raft::peer::Propose;
use kagero_replica::raft::state_quota::WriteOrigin;
use kagero_resource::cache::claim_phase::Phase;
use kagero_resource::cache::nodes::condition;
use kagero_resource::cache::storage::{annotation, folder_node};
use kagero_resource::request::time;
use kagero_resource::{Cache, ObjectKey};
use kagero_schedule::Cluster;
use kagero_store::Transaction;
use rand::RngCore;
use serde_json::json;

use super::readers::claim_of_volume;
use super::{Dispatcher, LeaderState, is_stored_as_ready};
use crate::adoption::put_if_unchanged;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The pause after a failover was not possible. The search for room reads all pods.
const BLOCKED_DELAY: Duration = Duration::from_secs(20);
/// Time for a busy machine to kill the pods.
const KILL_MARGIN: Duration = Duration::from_secs(20);
/// The leader's clock may be faster than the node's by one part in this many.
const CLOCK_MARGIN_DIVISOR: u32 = 10;

/// The volumes with leases, in one term.
#[derive(Default)]
pub(super) struct Failovers {
    /// Each one's node.
    volumes: BTreeMap<ObjectKey, String>,
    nodes: BTreeSet<String>,
    /// For those that could not fail over: the time of the next attempt, and the reason that was told.
    blocked: BTreeMap<ObjectKey, (Duration, String)>,
    /// The writes that may still take effect, by node. Such a node gets no lease.
    attempts: BTreeMap<String, Attempt>,
    is_timer_set: bool,
}

/// One transaction, which is repeated until the cache shows that one of its volumes has changed.
struct Attempt {
    refills: Vec<Refill>,
    /// When the node was last heard, as far as is known.
    heard_at: Timestamp,
    /// How many of its proposals may be executed.
    open_proposals: u32,
}

impl Failovers {
    /// Follows a change of a volume.
    pub(super) fn update_volume(&mut self, cache: &Cache, key: &ObjectKey) {
        let volume = cache.get::<PersistentVolume>(key);
        let volume = volume.filter(|volume| annotation(&volume.metadata, LEASE).is_some());
        let node = volume.and_then(|volume| folder_node(volume));
        self.blocked.remove(key);
        if self.volumes.get(key).map(String::as_str) != node {
            self.volumes.remove(key);
            self.volumes
                .extend(node.map(|node| (key.clone(), node.to_owned())));
            self.nodes = self.volumes.values().cloned().collect();
        }
    }

    /// Whether the node has a volume with a lease.
    pub(super) fn concern(&self, node: &str) -> bool {
        self.nodes.contains(node)
    }

    /// Whether a volume of the node may be given up, and the node has not been sent that yet.
    pub(super) fn withhold_lease(&self, node: &str) -> bool {
        self.attempts.contains_key(node)
    }
}

fn volume_key(refill: &Refill) -> ObjectKey {
    ObjectKey::new(
        "",
        refill.volume.metadata.name.as_deref().unwrap_or_default(),
    )
}

/// The volume as it is by now.
fn stored<'a>(cache: &'a Cache, refill: &Refill) -> Option<&'a PersistentVolume> {
    let volume: &PersistentVolume = cache.get::<PersistentVolume>(&volume_key(refill))?;
    (volume.metadata.uid == refill.volume.metadata.uid).then_some(volume)
}

pub(super) fn has_ended(lease: Duration, silence: Duration) -> bool {
    silence > lease + lease / CLOCK_MARGIN_DIVISOR + KILL_MARGIN
}

/// Asks the scheduler whether other nodes could take the pods.
fn check_room(
    cache: &Cache,
    node: &str,
    plan: &Plan,
    entropy: &mut dyn RngCore,
) -> Result<(), String> {
    if plan.pods.is_empty() {
        return Err("no pod needs it".to_owned());
    }
    let cluster = Cluster::of(cache)
        .without(node, &plan.pods)
        .with_cache(cache);
    for pod in plan.pods.chunks(1) {
        let placed = kagero_schedule::plan(&cluster, pod, entropy);
        if let ([(key, why), ..], []) = (&placed.unschedulable[..], &placed.preemptions[..]) {
            return Err(format!("no other node can take pod {}: {why}", key.name));
        }
    }
    Ok(())
}

impl LeaderState {
    /// The plan for a volume, if all leases that it depends on have ended. The controller tells why there is no plan.
    fn due_failover(&self, key: &ObjectKey, node: &str, now: Duration) -> Option<Plan> {
        let is_blocked = self
            .failovers
            .blocked
            .get(key)
            .is_some_and(|(until, _)| now < *until);
        if is_blocked
            || self.failovers.withhold_lease(node)
            || is_stored_as_ready(&self.cache, node)
        {
            return None;
        }
        let silence = self.leases.time_since_grant(node, now);
        let lease = VolumeLease::of(self.cache.get::<PersistentVolume>(key)?)?;
        if !has_ended(Duration::from_secs(lease.confirmed?.into()), silence) {
            return None;
        }
        let plan = plan(&self.cache, claim_of_volume(&self.cache, key)?.key()).ok()?;
        let is_due = volume_key(plan.refills.first()?) == *key
            && plan
                .refills
                .iter()
                .all(|refill| folder_node(&refill.volume) == Some(node))
            && has_ended(plan.lease, silence);
        is_due.then_some(plan)
    }

    /// A new leader has never heard the node, but the Node may say when it fell silent.
    fn heard_at(&self, node: &str, now: Duration, wall_time: Timestamp) -> Timestamp {
        let granted_at = wall_time
            .checked_sub(self.leases.time_since_grant(node, now))
            .unwrap_or(wall_time);
        let node = self.cache.get::<Node>(&ObjectKey::new("", node));
        let silent = node
            .and_then(|node| condition(node, "Ready"))
            .filter(|ready| ready.status == "Unknown");
        let since = silent.and_then(|silent| silent.last_transition_time.as_ref());
        since.map_or(granted_at, |since| since.0.min(granted_at))
    }
}

impl Dispatcher {
    /// Ends the attempts whose outcome the nodes have been sent, and sets the timer while any volume has a lease.
    pub(super) fn follow_failovers(&mut self, ctx: &mut Context<Self>) {
        let Some(LeaderState {
            failovers,
            cache,
            term,
            ..
        }) = &mut self.leading
        else {
            return;
        };
        if !failovers.volumes.is_empty() && !std::mem::replace(&mut failovers.is_timer_set, true) {
            let term = *term;
            ctx.run_later(
                kagero_interfaces::timers::delay(CHECK_INTERVAL),
                move |this, ctx| {
                    if let Some(leading) =
                        this.leading.as_mut().filter(|leading| leading.term == term)
                    {
                        leading.failovers.is_timer_set = false;
                        this.check_failovers(ctx);
                    }
                },
            );
        }
        let is_unchanged = |refill: &Refill| {
            stored(cache, refill).is_some_and(|volume| {
                volume.metadata.resource_version == refill.volume.metadata.resource_version
            })
        };
        let is_given_up = |refill: &Refill| {
            stored(cache, refill)
                .is_none_or(|volume| matches!(Phase::of_volume(volume), Phase::GivenUp(_)))
        };
        let mut losses = Vec::new();
        failovers.attempts.retain(|node, attempt| {
            if attempt.refills.iter().all(is_given_up) {
                for refill in &attempt.refills {
                    losses.push((
                        refill.claim.clone(),
                        loss_message(node, attempt.heard_at, refill),
                    ));
                }
            }
            attempt.refills.iter().all(is_unchanged)
        });
        for (claim, message) in losses {
            self.warn_claim(&claim, "FailedOver", &message);
        }
    }

    fn check_failovers(&mut self, ctx: &mut Context<Self>) {
        let Some(leading) = &mut self.leading else {
            return;
        };
        let (now, wall_time, mut blocked) = (self.clock.now(), self.clock.wall_time(), Vec::new());
        for (key, node) in leading.failovers.volumes.clone() {
            let Some(plan) = leading.due_failover(&key, &node, now) else {
                continue;
            };
            if let Err(why) = check_room(&leading.cache, &node, &plan, &mut self.entropy) {
                blocked.push((node, plan.refills, why));
            } else {
                let heard_at = leading.heard_at(&node, now, wall_time);
                let attempt = Attempt {
                    refills: plan.refills,
                    heard_at,
                    open_proposals: 0,
                };
                leading.failovers.attempts.insert(node, attempt);
            }
        }
        let (term, mut proposals) = (leading.term, Vec::new());
        for (node, attempt) in &mut leading.failovers.attempts {
            attempt.open_proposals += 1;
            proposals.push((node.clone(), transaction(&attempt.refills)));
        }
        for (node, proposed) in proposals {
            let outcomes = self.peer.send(Propose {
                time_ms: wall_time.as_millisecond(),
                term: Some(term),
                retry_planned_at: None,
                origin: WriteOrigin::Leader,
                transactions: vec![(None, proposed.clone())],
            });
            ctx.spawn(outcomes.into_actor(self).map(move |outcomes, this, _| {
                // The cache shows any other outcome, or the next check proposes again.
                if let Ok([Err(ProposeError::Refused(refused))]) = outcomes.as_deref()
                    && this
                        .leading
                        .as_ref()
                        .is_some_and(|leading| leading.term == term)
                {
                    this.on_failover_refused(&node, &proposed, &refused.to_string());
                }
            }));
        }
        for (node, refills, why) in blocked {
            self.block_failover(&node, &refills, &why);
        }
        self.follow_failovers(ctx);
    }

    /// A full state must not cost a node that returns its leases.
    fn on_failover_refused(&mut self, node: &str, proposed: &Transaction, why: &str) {
        let Some(leading) = &mut self.leading else {
            return;
        };
        let attempts = &mut leading.failovers.attempts;
        if let Some(attempt) = attempts.get_mut(node)
            && transaction(&attempt.refills) == *proposed
        {
            attempt.open_proposals -= 1;
            let refills = attempt.refills.clone();
            attempts.retain(|_, attempt| attempt.open_proposals > 0);
            self.block_failover(node, &refills, why);
        }
    }

    fn block_failover(&mut self, node: &str, refills: &[Refill], why: &str) {
        let message = format!("Node {node} is gone, but the claim keeps its volume there: {why}");
        for refill in refills {
            let entry = (self.clock.now() + BLOCKED_DELAY, why.to_owned());
            let leading = self.leading.as_mut();
            let before = leading
                .and_then(|leading| leading.failovers.blocked.insert(volume_key(refill), entry));
            if before.is_none_or(|(_, told)| told != why) {
                self.warn_claim(&refill.claim, "FailoverBlocked", &message);
            }
        }
    }

    fn warn_claim(&mut self, claim: &ObjectMeta, reason: &str, message: &str) {
        tracing::warn!(namespace = claim.namespace, claim = claim.name, "{message}");
        let source = EventSource::core(
            "persistentvolume-controller",
            "PersistentVolumeClaim",
            claim,
        );
        let event = event(
            source,
            Level::Warning,
            reason,
            message,
            self.clock.wall_time(),
            &mut self.entropy,
        );
        self.submit.do_send(Submit(vec![event]));
    }
}

fn transaction(refills: &[Refill]) -> Transaction {
    let mut all = Transaction::default();
    for refill in refills {
        let version = refill.volume.metadata.resource_version.as_deref();
        let revision = version
            .and_then(|text| text.parse().ok())
            .unwrap_or_default();
        let one = put_if_unchanged(
            "persistentvolumes",
            None,
            &volume_key(refill).name,
            &json!(refill.volume),
            revision,
        );
        all.compare.extend(one.compare);
        all.operations.extend(one.operations);
    }
    all
}

fn loss_message(node: &str, heard_at: Timestamp, refill: &Refill) -> String {
    if annotation(&refill.claim, CLOSING_BACKUP) == Some(&refill.backup.object()) {
        return format!(
            "Node {node} has not come back. The claim goes on from the backup that was made after its pods had stopped"
        );
    }
    let lost =
        SignedDuration::from_secs(heard_at.duration_since(refill.backup.time).as_secs().max(0));
    format!(
        "Node {node} is silent since {}. The claim goes on from its backup of {}, so the writes of about {lost:#} are \
         lost, and any that its pods made until their lease ended. If the machine returns, its folder is kept and offered",
        time::text(heard_at),
        time::text(refill.backup.time),
    )
}
