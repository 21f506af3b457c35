//! Metrics of one node's actors. Each node has its own registry, because a simulation runs several nodes in one
//! process.
//!
//! Other parts of the node, such as the API, register their own metrics in the same registry.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use kagero_control::machines::Ledger;
use kagero_ingress::Observer;
use kagero_protocol::commit::Refused;
use kagero_protocol::wire::Contact;
use kagero_raft::{Counters, PeerId, Role, Status, Term};
use kagero_resource::cache::usage::ClusterUsage;
use kagero_store::{StoreUsage, View};
use prometheus::core::Collector;
use prometheus::{
    Gauge, GaugeVec, Histogram, HistogramOpts, IntCounter, IntCounterVec, IntGauge, IntGaugeVec,
    Opts, Registry,
};
use tokio::sync::watch;

/// Metrics of a node's Raft core and store.
#[derive(Clone)]
pub struct RaftMetrics {
    term: IntGauge,
    commit: IntGauge,
    applied: IntGauge,
    is_leader: IntGauge,
    leader_changes: IntCounter,
    epoch: IntGauge,
    /// `epoch` under its former name, for existing dashboards and alerts.
    generation: IntGauge,
    voters: IntGauge,
    keys: IntGauge,
    revision: IntGauge,
    bytes: IntGauge,
    history_bytes: IntGauge,
    log_bytes: IntGauge,
    quota_metrics: QuotaMetrics,
    events: IntCounterVec,
    /// The Raft core's counters at the last call of `add_counters`.
    last_counters: Arc<Mutex<Counters>>,
    /// The number of log entries by which each member is behind this leader.
    lag: IntGaugeVec,
    /// Each member's gauge, cached from `lag`.
    lag_gauges: RefCell<BTreeMap<PeerId, IntGauge>>,
    last_leader: Cell<Option<(Term, PeerId)>>,
}

/// Registers a metric and returns it. Fails if the registry already has a metric with the same name.
pub fn register_metric<C: Collector + Clone + 'static>(
    registry: &Registry,
    created: prometheus::Result<C>,
) -> prometheus::Result<C> {
    let collector = created?;
    registry.register(Box::new(collector.clone()))?;
    Ok(collector)
}

impl RaftMetrics {
    /// Registers the metrics; fails if the registry has them already.
    pub fn new(registry: &Registry) -> prometheus::Result<Self> {
        let gauge = |name: &str, help: &str| register_metric(registry, IntGauge::new(name, help));
        let changes = IntCounter::new(
            "kagero_raft_leader_changes_total",
            "Times this node saw another leader take over",
        );
        let events = Opts::new(
            "kagero_raft_events_total",
            "Events in this node's Raft core",
        );
        let lag = Opts::new(
            "kagero_peer_lag_entries",
            "Log entries a member lags behind this leader; only on the leader",
        );
        Ok(Self {
            term: gauge("kagero_raft_term", "Raft term of this node")?,
            commit: gauge(
                "kagero_raft_commit_index",
                "Highest log index this node knows committed",
            )?,
            applied: gauge(
                "kagero_raft_applied_index",
                "Highest log index this node has applied",
            )?,
            is_leader: gauge("kagero_raft_is_leader", "1 while this node leads, else 0")?,
            leader_changes: register_metric(registry, changes)?,
            epoch: gauge(
                "kagero_cluster_epoch",
                "Epoch of this node's cluster; every recovery and every restore counts it up",
            )?,
            generation: gauge(
                "kagero_cluster_generation",
                "Another name of kagero_cluster_epoch",
            )?,
            voters: gauge(
                "kagero_raft_voters",
                "Voters in this node's newest configuration",
            )?,
            keys: gauge("kagero_store_keys", "Objects in this node's store")?,
            revision: gauge("kagero_store_revision", "Revision of this node's store")?,
            bytes: gauge("kagero_store_bytes", "Bytes of values in this node's store")?,
            history_bytes: gauge(
                "kagero_store_history_bytes",
                "Bytes that this node keeps for watches that begin in the past",
            )?,
            log_bytes: gauge(
                "kagero_raft_log_bytes",
                "Bytes of log entries that this node keeps",
            )?,
            quota_metrics: QuotaMetrics::new(registry)?,
            events: register_metric(registry, IntCounterVec::new(events, &["event"]))?,
            last_counters: Arc::default(),
            lag: register_metric(registry, IntGaugeVec::new(lag, &["peer"]))?,
            lag_gauges: RefCell::default(),
            last_leader: Cell::new(None),
        })
    }

    /// Updates the metrics after a step of the Raft core. `epoch` counts the cluster's recoveries and restores.
    #[doc(hidden)]
    pub fn observe(&self, epoch: u64, status: &Status, view: &View) {
        self.epoch.set(epoch as i64);
        self.generation.set(epoch as i64);
        self.term.set(status.term as i64);
        self.commit.set(status.commit as i64);
        self.applied.set(status.applied as i64);
        self.is_leader.set(i64::from(status.role == Role::Leader));
        self.voters.set(status.configuration.voters.len() as i64);
        self.keys.set(view.len() as i64);
        self.revision.set(view.revision() as i64);
        self.bytes.set(view.value_bytes() as i64);
        self.observe_lag(status);
        self.observe_leader(status);
    }

    /// Adds the increase of the Raft core's counters to the metrics. The core's counters restart from zero when the node
    /// moves to another cluster, but the metrics keep counting.
    pub(super) fn add_counters(&self, current: &Counters) {
        let mut previous = self
            .last_counters
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if *previous == *current {
            return;
        }
        for ((event, current), (_, previous)) in counts_by_label(current)
            .into_iter()
            .zip(counts_by_label(&previous))
        {
            let increase = current.checked_sub(previous).unwrap_or(current);
            self.events.with_label_values(&[event]).inc_by(increase);
        }
        previous.clone_from(current);
    }

    /// Sets the sizes of the watch history and of the log.
    pub(super) fn set_memory_sizes(&self, usage: &StoreUsage, log_bytes: usize) {
        self.history_bytes.set(usage.history_bytes as i64);
        self.log_bytes.set(log_bytes as i64);
    }

    /// Sets the size of the state and the state's quota. `quota` is 0 if there is no quota.
    pub(super) fn set_state_size(&self, view: &View, quota: u64) {
        self.quota_metrics.used.set(view.memory_bytes() as i64);
        self.quota_metrics.quota.set(quota as i64);
    }

    /// Counts a write that this node refused as leader.
    pub(super) fn count_refusal(&self, refused: &Refused) {
        match refused {
            Refused::NoSpace { .. } => self.quota_metrics.no_space.inc(),
            Refused::NoMemory { .. } => self.quota_metrics.no_memory.inc(),
            Refused::TooManyEvents => self.quota_metrics.too_many_events.inc(),
            Refused::CacheBehind => self.quota_metrics.cache_behind.inc(),
        }
    }

    /// The metrics of the state's size and quota.
    pub fn quota_metrics(&self) -> QuotaMetrics {
        self.quota_metrics.clone()
    }

    /// The node's commit index and applied index.
    pub fn commit_and_applied_index(&self) -> (u64, u64) {
        let read = |gauge: &IntGauge| u64::try_from(gauge.get()).unwrap_or_default();
        (read(&self.commit), read(&self.applied))
    }

    /// The node's progress at the last call of `observe`: (epoch, term, applied index, the store's revision).
    pub fn progress(&self) -> (u64, u64, u64, u64) {
        let read = |gauge: &IntGauge| u64::try_from(gauge.get()).unwrap_or_default();
        let (epoch, term) = (read(&self.epoch), read(&self.term));
        (epoch, term, read(&self.applied), read(&self.revision))
    }

    /// The memory that the watch history uses and the memory that the Raft log uses, in bytes.
    pub fn history_and_log_bytes(&self) -> (u64, u64) {
        let read = |gauge: &IntGauge| u64::try_from(gauge.get()).unwrap_or_default();
        (read(&self.history_bytes), read(&self.log_bytes))
    }

    /// Events in the node's Raft core so far, by name.
    pub fn events(&self) -> Vec<(&'static str, u64)> {
        counts_by_label(
            &self
                .last_counters
                .lock()
                .unwrap_or_else(PoisonError::into_inner),
        )
        .to_vec()
    }

    /// Sets the lag gauge of each member while this node leads. Members' names are decoded only when the members change.
    fn observe_lag(&self, status: &Status) {
        let mut lag_gauges = self.lag_gauges.borrow_mut();
        if !lag_gauges.keys().eq(status.progress.keys()) {
            self.lag.reset();
            let contacts = &status.configuration.contacts;
            let name = |id: &PeerId| {
                let contact = contacts.get(id).map(|bytes| Contact::decode(bytes));
                contact
                    .and_then(Result::ok)
                    .map_or_else(|| id.to_string(), |contact| contact.name)
            };
            let ids = status.progress.keys();
            *lag_gauges = ids
                .map(|id| (*id, self.lag.with_label_values(&[name(id)])))
                .collect();
        }
        for (gauge, progress) in lag_gauges.values().zip(status.progress.values()) {
            gauge.set(status.last.saturating_sub(progress.matched) as i64);
        }
    }

    /// Counts a change of leader. If this node loses contact with a leader and finds it again, that is not a change.
    fn observe_leader(&self, status: &Status) {
        let Some(leader) = status.leader else { return };
        let current = Some((status.term, leader));
        if self.last_leader.replace(current) != current {
            self.leader_changes.inc();
        }
    }
}

/// The size of the cluster's state, the state's quota, and the numbers of refused writes.
#[derive(Clone)]
pub struct QuotaMetrics {
    #[doc(hidden)]
    pub used: IntGauge,
    #[doc(hidden)]
    pub quota: IntGauge,
    /// Writes refused because the state is full.
    #[doc(hidden)]
    pub no_space: IntCounter,
    no_memory: IntCounter,
    too_many_events: IntCounter,
    cache_behind: IntCounter,
}

/// Writes that a node refused for lack of space or memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RefusedWrites {
    /// The state was at its quota.
    pub(super) space: u64,
    /// The process had too little memory left.
    pub memory: u64,
}

impl QuotaMetrics {
    #[doc(hidden)]
    pub fn refused(&self) -> RefusedWrites {
        RefusedWrites {
            space: self.no_space.get(),
            memory: self.no_memory.get(),
        }
    }

    fn new(registry: &Registry) -> prometheus::Result<Self> {
        let gauge = |name: &str, help: &str| register_metric(registry, IntGauge::new(name, help));
        let refused = Opts::new(
            "kagero_state_refused_writes_total",
            "Writes that this node refused as leader: it has no space or memory, has too many Events, or its cache is behind",
        );
        let refused = register_metric(registry, IntCounterVec::new(refused, &["reason"]))?;
        Ok(Self {
            used: gauge(
                "kagero_state_bytes",
                "Memory that the cluster's state takes on each member, without the leader's decoded copy",
            )?,
            quota: gauge(
                "kagero_state_quota_bytes",
                "Limit of the cluster's state: the smallest --state-quota of all members; 0 if there is none",
            )?,
            no_memory: refused.with_label_values(&["no_memory"]),
            no_space: refused.with_label_values(&["no_space"]),
            too_many_events: refused.with_label_values(&["too_many_events"]),
            cache_behind: refused.with_label_values(&["cache_behind"]),
        })
    }
}

/// The Raft core's counters, by their label in `/metrics`.
fn counts_by_label(counters: &Counters) -> [(&'static str, u64); 13] {
    [
        ("dropped_other_cluster", counters.dropped_cluster),
        ("dropped_other_incarnation", counters.dropped_recipient),
        ("dropped_earlier_term", counters.dropped_term),
        ("pre_vote", counters.pre_votes),
        ("election", counters.elections),
        ("election_won", counters.elections_won),
        ("quorum_lost", counters.quorums_lost),
        ("append_refused", counters.appends_refused),
        ("read_round", counters.read_rounds),
        ("snapshot_sent", counters.snapshots_sent),
        ("snapshot_installed", counters.snapshots_installed),
        ("laggard_restored", counters.laggards_restored),
        ("compacted", counters.compactions),
    ]
}

/// Metrics of all pods and nodes. Only the leader sets them.
#[derive(Clone)]
pub struct ClusterMetrics {
    /// Pods by phase.
    #[doc(hidden)]
    pub pods: IntGaugeVec,
    /// Nodes by readiness.
    #[doc(hidden)]
    pub nodes: IntGaugeVec,
    /// CPU that a node's pods use, in cores.
    #[doc(hidden)]
    pub cpu: GaugeVec,
    /// Memory that a node's pods use, in bytes.
    #[doc(hidden)]
    pub memory: IntGaugeVec,
    /// Seconds by which a node's clock is ahead of the leader's.
    #[doc(hidden)]
    pub clock_offsets: IntGaugeVec,
    /// The resource usage of each node and each pod.
    #[doc(hidden)]
    pub usage: Arc<watch::Sender<ClusterUsage>>,
}

impl ClusterMetrics {
    /// Registers the metrics; fails if the registry has them already.
    pub fn new(registry: &Registry) -> prometheus::Result<Self> {
        let pods = Opts::new("kagero_pods", "Pods by phase; only on the leader");
        let nodes = Opts::new("kagero_nodes", "Nodes by readiness; only on the leader");
        let cpu = Opts::new(
            "kagero_pods_cpu_cores",
            "CPU that a node's pods use, in cores; only on the leader",
        );
        let memory = Opts::new(
            "kagero_pods_memory_bytes",
            "Memory that a node's pods use; only on the leader",
        );
        let clock_offsets = Opts::new(
            "kagero_clock_ahead_seconds",
            "How far a node's clock is ahead of the leader's, negative if behind; only on the leader",
        );
        Ok(Self {
            pods: register_metric(registry, IntGaugeVec::new(pods, &["phase"]))?,
            nodes: register_metric(registry, IntGaugeVec::new(nodes, &["ready"]))?,
            cpu: register_metric(registry, GaugeVec::new(cpu, &["node"]))?,
            memory: register_metric(registry, IntGaugeVec::new(memory, &["node"]))?,
            clock_offsets: register_metric(registry, IntGaugeVec::new(clock_offsets, &["node"]))?,
            usage: Arc::default(),
        })
    }

    /// The resource usage of each node and each pod. Empty while this node does not lead.
    pub fn usage(&self) -> watch::Receiver<ClusterUsage> {
        self.usage.subscribe()
    }

    /// Removes all values, because this node no longer leads.
    #[doc(hidden)]
    pub fn reset(&self) {
        self.pods.reset();
        self.nodes.reset();
        self.cpu.reset();
        self.memory.reset();
        self.clock_offsets.reset();
        self.usage.send_replace(ClusterUsage::default());
    }
}

/// Metrics of the virtual machines that the cluster rents from a cloud. Only the leader sets them.
#[derive(Clone)]
pub struct MachineMetrics {
    machines: IntGaugeVec,
    #[doc(hidden)]
    pub cost: Gauge,
    hours: Gauge,
    evictions: Gauge,
    interrupted_pod_minutes: Gauge,
    /// The two times above in Prometheus' base unit.
    running_seconds: Gauge,
    interrupted_pod_seconds: Gauge,
}

impl MachineMetrics {
    /// Registers the metrics; fails if the registry has them already.
    pub fn new(registry: &Registry) -> prometheus::Result<Self> {
        let machines = Opts::new(
            "kagero_machines",
            "Machines of the cloud in all pools, by whether they run; only on the leader",
        );
        let monthly_gauge = |name: &str, help: &str| {
            let help = format!("{help} this month; only on the leader");
            register_metric(
                registry,
                Gauge::new(format!("kagero_machines_month_{name}"), help),
            )
        };
        Ok(Self {
            machines: register_metric(registry, IntGaugeVec::new(machines, &["running"]))?,
            cost: monthly_gauge("cost", "What the machines have cost, by --machine-prices,")?,
            hours: monthly_gauge("hours", "Hours for which machines ran, all together,")?,
            evictions: monthly_gauge("evictions", "Machines that the cloud has taken")?,
            interrupted_pod_minutes: monthly_gauge(
                "interrupted_pod_minutes",
                "Minutes for which pods had no machine that runs, all together,",
            )?,
            running_seconds: monthly_gauge(
                "running_seconds",
                "How long machines ran, all together,",
            )?,
            interrupted_pod_seconds: monthly_gauge(
                "interrupted_pod_seconds",
                "How long pods had no machine that runs, all together,",
            )?,
        })
    }

    /// Sets the numbers of running and stopped machines, and the current month's totals, such as cost and hours.
    #[doc(hidden)]
    pub fn set(&self, running: usize, stopped: usize, month: &Ledger) {
        self.machines
            .with_label_values(&["true"])
            .set(running as i64);
        self.machines
            .with_label_values(&["false"])
            .set(stopped as i64);
        self.cost.set(month.cost());
        self.hours.set(month.hours());
        self.evictions.set(month.evictions as f64);
        self.interrupted_pod_minutes
            .set(month.interrupted_pod_minutes);
        self.running_seconds.set(month.hours() * 3_600.0);
        self.interrupted_pod_seconds
            .set(month.interrupted_pod_minutes * 60.0);
    }

    /// Removes all values, because this node no longer leads.
    #[doc(hidden)]
    pub fn reset(&self) {
        self.machines.reset();
        for gauge in [
            &self.cost,
            &self.hours,
            &self.evictions,
            &self.interrupted_pod_minutes,
            &self.running_seconds,
            &self.interrupted_pod_seconds,
        ] {
            gauge.set(0.0);
        }
    }
}

/// Metrics of the Ingress requests that this node has answered.
#[derive(Clone, Debug)]
pub struct IngressMetrics {
    requests: IntCounterVec,
    latency_seconds: Histogram,
}

impl IngressMetrics {
    /// Registers the metrics; fails if the registry has them already.
    pub fn new(registry: &Registry) -> prometheus::Result<Self> {
        let requests = Opts::new(
            "kagero_ingress_requests_total",
            "Requests to Ingresses that this node has answered, by the answer's code",
        );
        let seconds = HistogramOpts::new(
            "kagero_ingress_request_duration_seconds",
            "Time from a request to an Ingress until its answer began",
        );
        // The smallest bucket fits a response from a backend's cache, and the largest fits a long-polling request.
        let seconds = seconds.buckets(vec![0.001, 0.005, 0.025, 0.1, 0.5, 2.5, 10.0, 60.0]);
        Ok(Self {
            requests: register_metric(registry, IntCounterVec::new(requests, &["code"]))?,
            latency_seconds: register_metric(registry, Histogram::with_opts(seconds))?,
        })
    }
}

impl Observer for IngressMetrics {
    fn on_response(&self, code: u16, latency: Duration) {
        self.requests.with_label_values(&[code.to_string()]).inc();
        self.latency_seconds.observe(latency.as_secs_f64());
    }
}

#[cfg(test)]
mod tests {
    use kagero_raft::{Configuration, PeerProgress};

    use super::*;

    fn status(term: Term, leader: Option<u64>, followers: &[u64]) -> Status {
        let progress = PeerProgress {
            matched: 4,
            silent: Duration::ZERO,
            gone: false,
            caught_up: true,
            snapshot: None,
        };
        let progress = followers.iter().map(|id| (PeerId(*id), progress.clone()));
        Status {
            id: PeerId(1),
            role: Role::Leader,
            term,
            leader: leader.map(PeerId),
            last: 9,
            commit: 9,
            applied: 9,
            configuration: Configuration::default(),
            progress: progress.collect(),
        }
    }

    #[test]
    fn a_leader_change_is_counted_once_and_a_removed_member_loses_its_lag_gauge() {
        let registry = Registry::new();
        let metrics = RaftMetrics::new(&registry).unwrap();
        let view = kagero_store::Store::new().view();
        let lag_gauge_count = || {
            let families = registry.gather();
            let lag = families
                .iter()
                .find(|f| f.name() == "kagero_peer_lag_entries");
            lag.map_or(0, |lag| lag.get_metric().len())
        };
        metrics.observe(0, &status(1, Some(1), &[2, 3]), &view);
        metrics.observe(0, &status(1, None, &[]), &view);
        metrics.observe(0, &status(1, Some(1), &[2, 3]), &view);
        assert_eq!((metrics.leader_changes.get(), lag_gauge_count()), (1, 2));
        metrics.observe(0, &status(2, Some(1), &[3]), &view);
        assert_eq!((metrics.leader_changes.get(), lag_gauge_count()), (2, 1));
    }

    #[test]
    fn each_increase_of_a_raft_counter_is_added_once() {
        let registry = Registry::new();
        let metrics = RaftMetrics::new(&registry).unwrap();
        let mut counters = Counters {
            elections: 2,
            ..Counters::default()
        };
        let elections = || metrics.events.with_label_values(&["election"]).get();
        metrics.add_counters(&counters);
        metrics.add_counters(&counters);
        assert_eq!(elections(), 2);
        counters.elections = 3;
        metrics.add_counters(&counters);
        assert_eq!(elections(), 3);
        metrics.add_counters(&Counters::default());
        assert_eq!(
            elections(),
            3,
            "a counter reset should not lower the metric"
        );
    }

    #[test]
    fn requests_are_counted_by_their_code() {
        let registry = Registry::new();
        let metrics = IngressMetrics::new(&registry).unwrap();
        for code in [200, 404, 200] {
            metrics.on_response(code, Duration::from_millis(3));
        }
        let text = prometheus::TextEncoder::new().encode_to_string(&registry.gather());
        let text = text.unwrap();
        for line in [
            "kagero_ingress_requests_total{code=\"200\"} 2",
            "kagero_ingress_request_duration_seconds_bucket{le=\"0.001\"} 0",
            "kagero_ingress_request_duration_seconds_bucket{le=\"0.005\"} 3",
        ] {
            assert!(text.contains(line), "{line} is missing from {text}");
        }
    }
}
