//! [`PoolTemplates`]: what one more machine of a pool would offer to pods, as learned from the pool's Nodes.
//!
//! A pool that has shrunk to nothing has no Nodes. So the templates are stored beside the ledger, and any later leader can
//! order all the machines that pods need at once.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ConfigMap, Node, NodeSpec, Pod};
use kagero_records::ledger::read_entry;
use kagero_resource::cache::Partial;
use kagero_resource::cache::pods::{Requests, requests};
use kagero_resource::cache::taints::{MANAGED_TAINT_KEYS, taints};
use kagero_resource::schema::quantity::Quantity;
use kagero_resource::{Cache, ObjectKey, Request};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{
    Fleet, FleetSnapshot, LEDGER_NAME, LEDGER_NAMESPACE, MachineOptions, NodeRef, PoolMachine,
    Power, WRITER,
};

/// The entry of the ledger's ConfigMap that has the templates.
const ENTRY: &str = "pools";
/// The maximum number of templates that are stored for a pool: enough for three sizes in three zones.
const STORED_TEMPLATES_MAX: usize = 9;
/// The maximum number of pods on a machine whose node reports no limit: Kubernetes' default.
const PODS_MAX_DEFAULT: u64 = 110;

/// The free resources of a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Room {
    cpu_millis: u64,
    memory_bytes: u64,
    pods: u64,
}

impl Room {
    /// How many pods with these requests fit.
    pub(super) fn fitting(self, requests: Requests) -> u64 {
        let by_cpu = self.cpu_millis.checked_div(requests.cpu_millis);
        let by_memory = self.memory_bytes.checked_div(requests.memory_bytes);
        by_cpu
            .into_iter()
            .chain(by_memory)
            .fold(self.pods, u64::min)
    }

    /// Places up to `count` pods with these requests, and returns how many have fitted.
    pub(super) fn take(&mut self, requests: Requests, count: u64) -> u64 {
        let count = count.min(self.fitting(requests));
        self.cpu_millis -= count * requests.cpu_millis;
        self.memory_bytes -= count * requests.memory_bytes;
        self.pods -= count;
        count
    }
}

/// One kind of machine, just after it has joined.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Template {
    /// What the pods of DaemonSets leave.
    pub(super) room: Room,
    /// Only its labels and lasting taints.
    pub(super) node: Node,
}

impl Template {
    fn of((key, real): NodeRef<'_>, power: Power, cache: &Cache) -> Self {
        let amounts = real
            .status
            .as_ref()
            .and_then(|status| status.allocatable.as_ref());
        let amount = |name: &str| Quantity::parse(&amounts?.get(name)?.0).ok();
        let mut room = Room {
            cpu_millis: amount("cpu").map_or(0, Quantity::millis),
            memory_bytes: amount("memory").map_or(0, Quantity::value),
            pods: amount("pods").map_or(PODS_MAX_DEFAULT, Quantity::value),
        };
        let pods = cache.pod_summaries_on(&key.name, None);
        let daemons =
            pods.filter(|(_, pod)| pod.is_active() && pod.controller("DaemonSet").is_some());
        for requests in daemons.filter_map(|(key, _)| requests(cache.get::<Pod>(key)?).ok()) {
            room.take(requests, 1);
        }
        let mut labels = real.metadata.labels.clone().unwrap_or_default();
        // Only a stopped machine comes back under its name.
        if power != Power::Off {
            labels.remove("kubernetes.io/hostname");
        }
        let mut lasting_taints = taints(real).to_vec();
        lasting_taints.retain(|taint| !MANAGED_TAINT_KEYS.contains(&taint.key.as_str()));
        let mut node = Node::default();
        node.metadata.labels = Some(labels);
        node.spec = Some(NodeSpec {
            taints: Some(lasting_taints),
            ..NodeSpec::default()
        });
        Self { room, node }
    }
}

/// The kinds of machines that a pool had when it last had Nodes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct PoolTemplates {
    /// When that was. The operator may have changed the pool since.
    pub(super) seen: Timestamp,
    /// The largest first.
    pub(super) kinds: Vec<Template>,
}

impl PoolTemplates {
    /// Replaces the templates with those of the pool's Nodes, if it has any.
    pub(super) fn learn(&mut self, pool: &[PoolMachine<'_>], snapshot: FleetSnapshot<'_>) {
        let mut kinds = Vec::new();
        for (machine, node) in pool {
            let kind = node.map(|node| Template::of(node, machine.power, snapshot.cache));
            let new_kind = kind.filter(|kind| !kinds.contains(kind));
            kinds.extend(new_kind);
        }
        kinds.sort_by_key(|kind| std::cmp::Reverse(kind.room));
        if !kinds.is_empty() {
            (self.seen, self.kinds) = (snapshot.now, kinds);
        }
    }
}

impl Fleet {
    /// Reads what earlier leaders have learned about the pools.
    pub fn recall_pools(&mut self, cache: &Cache) {
        self.templates = read_entry(cache, ENTRY).unwrap_or_default();
    }

    /// The request that stores what is known about the pools that can grow. It must follow the ledger's own request.
    pub fn remember_pools(&self, options: &MachineOptions) -> Option<Request> {
        let growing = options.pools.iter().filter(|(_, size)| size.min < size.max);
        let pools = growing.map(|(name, _)| {
            let mut templates = self.templates.get(name).cloned().unwrap_or_default();
            templates.kinds.truncate(STORED_TEMPLATES_MAX);
            (name, templates)
        });
        let pools: BTreeMap<_, _> = pools.collect();
        let patch = json!({ "data": { ENTRY: json!(pools).to_string() } });
        let key = ObjectKey::new(LEDGER_NAMESPACE, LEDGER_NAME);
        (!pools.is_empty()).then(|| WRITER.patch::<Partial<ConfigMap>>(&key, patch))
    }
}
