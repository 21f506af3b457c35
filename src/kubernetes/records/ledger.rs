//! [`Ledger`] counts what the machines have cost this month, and how long pods were interrupted because the cloud
//! evicted (stopped) their machines.
//!
//! The ledger is stored in a ConfigMap, so that the next leader can continue counting and `kubectl` can show the
//! numbers. The operator sets the prices. `kagero status --cost` adds the bill's other items.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::ConfigMap;
use kagero_resource::cache::Partial;
use kagero_resource::{Cache, ObjectKey, Request, ResourceName};
use kagero_store::View;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::machines::{Machine, MachineOptions, Power, WRITER};

/// The namespace of the ledger's ConfigMap.
pub const LEDGER_NAMESPACE: &str = "kube-system";
/// The name of the ledger's ConfigMap.
pub const LEDGER_NAME: &str = "kagero-machines";
/// The longest gap between two updates of the ledger that still counts as running time. During a longer gap, the
/// cluster was probably off.
const GAP_MAX: SignedDuration = SignedDuration::from_hours(1);

fn month_of(now: Timestamp) -> String {
    now.strftime("%Y-%m").to_string()
}

/// One entry of the ledger's ConfigMap; `None` if it is missing or cannot be parsed.
pub fn read_entry<T: DeserializeOwned>(cache: &Cache, entry: &str) -> Option<T> {
    let stored = cache.get::<Partial<ConfigMap>>(&ObjectKey::new(LEDGER_NAMESPACE, LEDGER_NAME))?;
    parse_entry(stored.json(), entry)
}

pub(crate) fn parse_entry<T: DeserializeOwned>(config_map: &[u8], entry: &str) -> Option<T> {
    #[derive(Deserialize)]
    struct Stored {
        data: BTreeMap<String, String>,
    }
    let stored: Stored = serde_json::from_slice(config_map).ok()?;
    serde_json::from_str(stored.data.get(entry)?).ok()
}

/// One line of the ledger: this month's usage and cost of the machines of one size.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SizeCosts {
    /// How many machines of this size run now.
    pub running: usize,
    /// Hours that machines of this size have run this month.
    pub hours: f64,
    /// What these hours have cost.
    pub cost: f64,
    /// The current hourly price.
    pub price: f64,
}

/// The costs and evictions of one month, in UTC.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Ledger {
    /// The month, e.g. `2026-12`.
    pub month: String,
    /// The time up to which costs are counted.
    pub until: Timestamp,
    /// The costs by machine size.
    pub sizes: BTreeMap<String, SizeCosts>,
    /// The monthly budget, if the operator set one.
    #[serde(default)]
    pub budget: Option<f64>,
    /// How many times a machine stopped running although the leader had not stopped it.
    pub evictions: u64,
    /// The minutes that pods spent without a running machine, summed over all pods.
    pub interrupted_pod_minutes: f64,
    /// The total cost of the previous month.
    #[serde(default)]
    pub last_month: Option<f64>,
    /// The ids of the running machines.
    #[serde(rename = "on", default)]
    pub running_ids: BTreeSet<String>,
}

impl Ledger {
    /// The ledger of a cluster without machines in a cloud.
    pub fn empty(now: Timestamp) -> Self {
        Self {
            month: month_of(now),
            until: now,
            ..Self::default()
        }
    }

    /// Reads the ledger from the cache. Returns an empty ledger if the ConfigMap is missing or cannot be parsed.
    pub fn read(cache: &Cache) -> Self {
        read_entry(cache, "month").unwrap_or_default()
    }

    /// The cost of the current month, read directly from a node's copy of the store (`view`).
    pub fn cost_this_month(view: &View, now: Timestamp) -> f64 {
        let stored = view.get(&format!("configmaps/{LEDGER_NAMESPACE}/{LEDGER_NAME}"));
        let ledger = stored.and_then(|stored| parse_entry::<Self>(&stored.value, "month"));
        let ledger = ledger.filter(|ledger| ledger.month == month_of(now));
        ledger.map_or(0.0, |ledger| ledger.cost())
    }

    /// What the month has cost so far.
    pub fn cost(&self) -> f64 {
        self.sizes.values().map(|line| line.cost).sum()
    }

    /// The running hours of all machines this month, added up.
    pub fn hours(&self) -> f64 {
        self.sizes.values().map(|line| line.hours).sum()
    }

    /// Adds the costs and evictions since the last call. `interrupted_pods` is the number of pods without a running machine.
    /// `stopped_by_leader` holds the ids of the machines that the leader itself has stopped since the last call.
    pub fn update(
        &mut self,
        options: &MachineOptions,
        machines: &[Machine],
        interrupted_pods: usize,
        stopped_by_leader: &BTreeSet<String>,
        now: Timestamp,
    ) {
        let elapsed = now.duration_since(self.until);
        let is_gap_short = self.until != Timestamp::default() && elapsed <= GAP_MAX;
        let seconds = if is_gap_short && elapsed.is_positive() {
            elapsed.as_secs_f64()
        } else {
            0.0
        };
        let month = month_of(now);
        if month != self.month {
            let last_month_cost = (!self.month.is_empty()).then(|| self.cost());
            *self = Self {
                month,
                last_month: last_month_cost,
                running_ids: std::mem::take(&mut self.running_ids),
                ..Self::default()
            };
        }
        self.until = now;
        self.budget = options.budget;
        let running = machines.iter().filter(|machine| {
            machine.power == Power::On && options.pools.contains_key(&machine.pool)
        });
        for line in self.sizes.values_mut() {
            line.running = 0;
        }
        let mut running_ids = BTreeSet::new();
        for machine in running {
            let line = self.sizes.entry(machine.size.clone()).or_default();
            line.price = options.price(&machine.size);
            line.running += 1;
            line.hours += seconds / 3_600.0;
            line.cost += seconds / 3_600.0 * line.price;
            running_ids.insert(machine.id.clone());
        }
        let no_longer_running = self.running_ids.difference(&running_ids);
        let evicted = no_longer_running.filter(|id| !stopped_by_leader.contains(*id));
        // The addition saturates, because a client may have written any number into the ConfigMap.
        self.evictions = self.evictions.saturating_add(evicted.count() as u64);
        self.interrupted_pod_minutes += interrupted_pods as f64 * seconds / 60.0;
        self.running_ids = running_ids;
    }

    /// The request that stores the ledger.
    pub fn write_request(&self, cache: &Cache) -> Request {
        let text = serde_json::to_string(self)
            .expect("a ledger has only numbers and strings, so it serializes");
        let data = json!({ "month": text });
        let key = ObjectKey::new(LEDGER_NAMESPACE, LEDGER_NAME);
        if cache.get::<Partial<ConfigMap>>(&key).is_some() {
            return WRITER.patch::<Partial<ConfigMap>>(&key, json!({ "data": data }));
        }
        let object = json!({
            "apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": LEDGER_NAME, "namespace": LEDGER_NAMESPACE}, "data": data,
        });
        WRITER.create(
            ResourceName::new("", "v1", "configmaps"),
            LEDGER_NAMESPACE,
            object,
        )
    }
}
