//! [`Spreading`] finds replicas that crowd one machine while another would take them.
//!
//! It asks the scheduler's own rules where a replacement would go, so it respects affinity, taints and room. The
//! ReplicaSet controller carries out the move (see [`kagero_resource::cache::spreading`]).

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use k8s_openapi::api::core::v1::{Node, Pod, PodTemplateSpec};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kagero_resource::cache::budgets::{Budgets, Consent};
use kagero_resource::cache::nodes::condition;
use kagero_resource::cache::pods::node_name;
use kagero_resource::cache::spreading::{Move, MovePhase, hindrance, is_spare};
use kagero_resource::cache::{Cached, Change};
use kagero_resource::{Cache, ObjectKey, Request};
use rand::RngCore;

use super::cluster::{Cluster, Retry};
use super::plan::plan;
use super::queue::needs_scheduling;
use super::requests::WRITER;

/// A machine gets moved pods once it has been ready this long, so that one that comes and goes causes no moves. A new
/// leader waits as long, until all nodes have reported their pods.
const SETTLE_TIME: Duration = Duration::from_secs(30);
/// The pause between two looks. A look begins at most one move, so the next one sees that move's new pod.
const LOOK_INTERVAL: Duration = Duration::from_secs(2);
/// The work of one look, in objects read: a few milliseconds.
const WORK_MAX: usize = 5_000;
/// The work of asking where one pod would go.
const PLAN_WORK: usize = 250;
/// A larger set needs many machines anyway, and counting its pods would take too long.
const REPLICAS_MAX: usize = 1_000;
/// So many of a set's most crowded machines are tried.
const SOURCES_MAX: usize = 3;

/// What a look reads.
#[derive(Clone, Copy)]
pub struct Surroundings<'a> {
    /// The scheduler's view, [with its cache](Cluster::with_cache).
    pub cluster: &'a Cluster,
    /// The ids of the machines whose pool is above its minimum.
    pub surplus_machines: &'a BTreeSet<String>,
    /// The time.
    pub now: Timestamp,
}

/// A move that is worth it.
#[derive(Clone, Debug)]
pub struct Proposal {
    /// The pod's key.
    pub key: ObjectKey,
    /// The pod.
    pub pod: Arc<Pod>,
    /// Where its replacement will probably run.
    pub target: String,
    /// The write that begins the move.
    pub request: Request,
}

/// Sweeps over all ReplicaSets after each change that may allow a move, a few at a time. Times are monotonic.
///
/// Invariant: a look is due while a sweep is under way, and once one has begun after the last change, none is due
/// unless a machine has yet to settle.
#[derive(Clone, Debug)]
pub struct Spreading {
    /// No look is earlier.
    not_before: Duration,
    /// When the next sweep should begin.
    next_sweep: Option<Duration>,
    /// The last set that the running sweep has seen.
    cursor: Option<ObjectKey>,
}

impl Spreading {
    /// For a leader that begins now.
    pub fn new(now: Duration) -> Self {
        Self {
            not_before: now + SETTLE_TIME,
            next_sweep: Some(now),
            cursor: None,
        }
    }

    /// `retry` is what [`Cluster::apply_change`] has returned for this change.
    pub fn on_change(&mut self, change: &Change, retry: Retry, now: Duration) {
        // A ReplicaSet's status follows the readiness of its pods.
        let kinds = [
            ReplicaSet::KIND_PREFIX,
            Deployment::KIND_PREFIX,
            PodDisruptionBudget::KIND_PREFIX,
        ];
        if retry == Retry::All || kinds.contains(&change.kind_prefix.as_str()) {
            self.sweep_at(now + LOOK_INTERVAL);
        }
    }

    /// When [`Self::look`] should be called; `None` in a quiet cluster.
    pub fn next_due(&self) -> Option<Duration> {
        let due = if self.cursor.is_some() {
            Some(Duration::ZERO)
        } else {
            self.next_sweep
        };
        due.map(|due| due.max(self.not_before))
    }

    /// Goes on with the sweep, until it finds a move or has done a look's work.
    pub fn look(
        &mut self,
        around: Surroundings<'_>,
        now: Duration,
        entropy: &mut dyn RngCore,
    ) -> Option<Proposal> {
        self.not_before = now + LOOK_INTERVAL;
        let last = self.cursor.take();
        if last.is_none() {
            self.next_sweep = None;
        }
        let mut search = Search {
            around,
            entropy,
            work: 0,
            settles_in: None,
        };
        let mut proposal = None;
        for (key, set) in around.cluster.cache.list_after::<ReplicaSet>(last.as_ref()) {
            // If a set makes the search panic, the next look begins after it.
            self.cursor = Some(key.clone());
            proposal = search.in_set(key, set);
            if let Some(time) = search.settles_in.take() {
                self.sweep_at(now + time);
            }
            if proposal.is_some() {
                // The write may be lost.
                self.sweep_at(now + SETTLE_TIME);
            }
            if proposal.is_some() || search.work >= WORK_MAX {
                return proposal;
            }
        }
        self.cursor = None;
        proposal
    }

    fn sweep_at(&mut self, time: Duration) {
        self.next_sweep = Some(self.next_sweep.map_or(time, |due| due.min(time)));
    }
}

/// Whether a machine with `from` replicas has clearly more than one with `to`. Small differences are worth no restart.
fn is_worth(from: usize, to: usize) -> bool {
    from >= to + 2 && 2 * from > 3 * to
}

/// The pods of a set, by their nodes.
type Placement<'a> = BTreeMap<&'a str, Vec<&'a ObjectKey>>;

/// One look.
struct Search<'a> {
    around: Surroundings<'a>,
    entropy: &'a mut dyn RngCore,
    work: usize,
    /// Set if a move waits only for its target to settle.
    settles_in: Option<Duration>,
}

impl<'a> Search<'a> {
    fn in_set(&mut self, key: &ObjectKey, set: &ReplicaSet) -> Option<Proposal> {
        self.work += 1;
        let (cluster, now) = (self.around.cluster, self.around.now);
        let cache = &cluster.cache;
        let placement = self.calm_placement(key, set)?;
        let count_on = |node: &str| placement.get(node).map_or(0, Vec::len);
        let most = placement.values().map(Vec::len).max()?;
        let mut nodes = cluster.nodes.iter();
        if !is_worth(most, 0)
            || !nodes.any(|(name, node)| node.is_ready && is_worth(most, count_on(name)))
        {
            return None;
        }
        let pods = placement.values().flatten();
        let pods: Vec<_> = pods
            .filter_map(|key| Some((*key, cache.peek_pod(key)?)))
            .collect();
        self.work += 10 * pods.len();
        let mut failed_at = None;
        for earlier in pods.iter().filter_map(|(_, pod)| Move::of(pod)) {
            match earlier.phase {
                MovePhase::Running => return None,
                MovePhase::Failed => failed_at = failed_at.max(Some(earlier.since)),
            }
        }
        let template = set.spec.as_ref()?.template.as_ref()?;
        let mut sources: Vec<&str> = placement.keys().copied().collect();
        sources.sort_by_key(|node| Reverse(count_on(node)));
        sources.into_iter().take(SOURCES_MAX).find_map(|source| {
            let on_source = pods
                .iter()
                .filter(|(_, pod)| node_name(pod) == Some(source));
            let (key, pod) = on_source
                .filter(|(_, pod)| may_go(cache, set, template, pod))
                .max_by_key(|(_, pod)| pod.metadata.creation_timestamp.as_ref().map(|it| it.0))?;
            let is_emptier = |node: &String| is_worth(count_on(source), count_on(node));
            let target = self.place(cluster, key, pod, template).filter(is_emptier)?;
            // A rule about zones may want a pod just where the old one is.
            let mut without_pod = cluster.clone();
            without_pod.remove_pod(key);
            self.place(&without_pod, key, pod, template)
                .filter(is_emptier)?;
            self.check_target(&target, failed_at)?;
            let mark = Move {
                uid: pod.metadata.uid.clone()?,
                since: now,
                phase: MovePhase::Running,
            };
            let request = WRITER.patch::<Pod>(key, mark.patch());
            Some(Proposal {
                key: (*key).clone(),
                pod: pod.clone(),
                target,
                request,
            })
        })
    }

    /// `None` unless the set has exactly its pods, and all are ready on machines that stay. No pod is decoded.
    fn calm_placement(&mut self, key: &ObjectKey, set: &ReplicaSet) -> Option<Placement<'a>> {
        let cluster = self.around.cluster;
        let replicas = usize::try_from(set.spec.as_ref()?.replicas?).ok()?;
        if !(2..=REPLICAS_MAX).contains(&replicas) || set.metadata.deletion_timestamp.is_some() {
            return None;
        }
        let (mut placement, mut count) = (Placement::new(), 0);
        for pod_key in cluster
            .cache
            .owned_keys::<Pod>(set.metadata.uid.as_deref()?, None)
        {
            self.work += 1;
            let pod = cluster.cache.pod_summary(pod_key)?;
            let is_own = pod_key.namespace == key.namespace
                && pod.controller("ReplicaSet") == Some(&*key.name);
            // A node that has never started a failed move's pod may never confirm its end.
            let is_given_up = pod.phase() == "Pending" && !pod.is_active();
            if !is_own || is_given_up || matches!(pod.phase(), "Succeeded" | "Failed") {
                continue;
            }
            let name = pod.node_name()?;
            let node = cluster.nodes.get(name)?;
            count += 1;
            if !(pod.is_active() && pod.is_ready() && node.is_ready)
                || node.has_termination_notice
                || count > replicas
            {
                return None;
            }
            placement.entry(name).or_default().push(pod_key);
        }
        (count == replicas).then_some(placement)
    }

    /// Where a replacement of the pod would run, without preempting another. It is modelled on the pod, which has what
    /// admission adds to the template.
    fn place(
        &mut self,
        cluster: &Cluster,
        key: &ObjectKey,
        pod: &Pod,
        template: &PodTemplateSpec,
    ) -> Option<String> {
        self.work += PLAN_WORK;
        let mut new = Pod {
            status: None,
            ..pod.clone()
        };
        new.metadata.labels = template.metadata.as_ref().and_then(|it| it.labels.clone());
        let named_node = &template.spec.as_ref()?.node_name;
        new.spec.as_mut()?.node_name.clone_from(named_node);
        if !needs_scheduling(&new) {
            return None;
        }
        // No stored pod has a space in its name.
        let key = ObjectKey::new(&key.namespace, format!("{} again", key.name).as_str());
        let mut plan = plan(cluster, &[(key, Arc::new(new))], self.entropy);
        plan.bindings.pop().map(|binding| binding.node)
    }

    /// `None` unless the machine is likely to keep the pod.
    fn check_target(&mut self, name: &str, failed_at: Option<Timestamp>) -> Option<()> {
        let Surroundings {
            cluster,
            surplus_machines,
            now,
        } = self.around;
        let node = cluster.cache.get::<Node>(&ObjectKey::new("", name))?;
        let ready = condition(node, "Ready").filter(|it| it.status == "True")?;
        let since = ready
            .last_transition_time
            .as_ref()
            .map_or(Timestamp::UNIX_EPOCH, |it| it.0);
        if failed_at.is_some_and(|time| since <= time)
            || is_spare(&cluster.cache, node, surplus_machines)
        {
            return None;
        }
        let age = Duration::try_from(now.duration_since(since)).unwrap_or_default();
        if age < SETTLE_TIME {
            self.settles_in = Some(SETTLE_TIME.saturating_sub(age));
            return None;
        }
        Some(())
    }
}

fn may_go(cache: &Cache, set: &ReplicaSet, template: &PodTemplateSpec, pod: &Pod) -> bool {
    let labels = template.metadata.as_ref().and_then(|it| it.labels.as_ref());
    hindrance(cache, set, pod).is_none()
        && Budgets::of(cache).ask_with_replacement(pod, labels) != Consent::Refused
}

#[cfg(test)]
mod tests;
