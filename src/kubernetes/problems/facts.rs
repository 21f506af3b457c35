//! [`Facts`]: what the checks read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jiff::Timestamp;
use kagero_records::backup_tasks::ClaimData;
use kagero_records::machines::{Machine, MachineOptions, Power};
use kagero_records::problems::{Object, Risk};
use kagero_records::vitals::Vitals;
use kagero_resource::{Cache, ObjectKey, PodSecurity};
use kagero_store::View;

use crate::{Epoch, SkippedChecks};

/// Everything that the leader knows at one moment.
#[derive(Clone, Default)]
pub struct Facts {
    /// The time.
    pub now: Timestamp,
    /// The objects.
    pub cache: Cache,
    /// The same state, for Events.
    pub view: View,
    /// The claims that get backups, or lack their data.
    pub claims: Vec<ClaimData>,
    /// The claims whose folder is older than their backup, each with the way to decide.
    pub outdated: BTreeMap<ObjectKey, String>,
    /// The claims and workloads that have lost a host path, each with the cause.
    pub lost_paths: BTreeMap<Object, String>,
    /// What would go with each machine, the worst first.
    pub risks: Vec<Risk>,
    /// What each node has last answered. One that was not asked yet is absent.
    pub nodes: BTreeMap<String, NodeAnswer>,
    /// The level of namespaces without a label.
    pub pod_security: PodSecurity,
    /// The settings of which not all nodes have the right value.
    pub disagreements: Vec<Disagreement>,
    /// Raft's voters.
    pub votes: Votes,
    /// The memory that the state takes, and that it may take, in bytes.
    pub state_bytes: Option<(u64, u64)>,
    /// With an object store: whether this leader has saved the state there yet, or why that fails.
    pub store: Option<Result<bool, String>>,
    /// Why the cluster does not have the repository's newest commit.
    pub manifests_failure: Option<String>,
    /// The repository's folders that fail, each with the cause.
    pub failing_folders: BTreeMap<String, String>,
    /// Whether somebody has paused the repository.
    pub are_manifests_paused: bool,
    /// The cloud's machines.
    pub fleet: Fleet,
    /// What the stored CustomResourceDefinitions do not check.
    pub skipped_checks: SkippedChecks,
    /// The last epochs, the oldest first. Only a leader that sends messages gathers them.
    pub epochs: Vec<Epoch>,
    /// Why the last message was not delivered.
    pub notify_failure: Option<String>,
    /// Why the last heartbeat was not delivered.
    pub heartbeat_failure: Option<String>,
    /// The ids of the problems that a message has announced. Where the evidence was in a dead process, they stay open.
    pub told: BTreeSet<String>,
}

/// A node's vitals, or why there are none.
pub type NodeAnswer = Result<Arc<Vitals>, String>;

/// A setting that must be the same on all nodes, and is not.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Disagreement {
    /// Its name.
    pub setting: &'static str,
    /// Each value, with the nodes that have it. With `fixed`, only the wrong ones.
    pub values: Vec<(SettingValue, Vec<String>)>,
    /// Set if it cannot change any more.
    pub fixed: Option<Fixed>,
}

/// What a problem may tell of a node's value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SettingValue {
    /// None is given, and there is no default.
    Unset,
    /// The given text, or the default.
    Text(String),
    /// It is a secret.
    Secret,
}

/// The cluster's side of a setting that cannot change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fixed {
    /// The value that is in effect.
    pub value: String,
    /// Why it stays.
    pub reason: &'static str,
}

/// Raft's voters.
#[derive(Clone, Debug, Default)]
pub struct Votes {
    /// How many the cluster should have, with the machines that may vote.
    pub wanted: usize,
    /// The names of those that answer the leader.
    pub answering: BTreeSet<String>,
    /// The names of the others.
    pub silent: BTreeSet<String>,
}

/// The machines that the cluster starts and stops.
#[derive(Clone, Debug, Default)]
pub struct Fleet {
    /// The pools and the budget.
    pub options: MachineOptions,
    /// The cloud's last list; `None` until this leader has one.
    pub machines: Option<Vec<Machine>>,
    /// Why the cloud has given no newer list.
    pub failure: Option<String>,
}

impl Fleet {
    /// The ids of the running machines whose pool is above its minimum. Each is stopped when it is idle.
    pub fn surplus_machines(&self) -> BTreeSet<String> {
        let mut ids = BTreeSet::new();
        for (pool, size) in &self.options.pools {
            let machines = self.machines.iter().flatten();
            let running = machines.filter(|it| it.pool == *pool && it.power == Power::On);
            if running.clone().count() > size.min {
                ids.extend(running.map(|it| it.id.clone()));
            }
        }
        ids
    }
}

impl Facts {
    /// The nodes that have answered.
    pub(crate) fn vitals(&self) -> impl Iterator<Item = (&str, &Vitals)> {
        let answers = self.nodes.iter();
        answers.filter_map(|(name, answer)| Some((name.as_str(), &**answer.as_ref().ok()?)))
    }
}
