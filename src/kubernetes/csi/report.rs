//! [`Report`]: what a node says about its storage drivers, in an annotation of its Node. A node without any says nothing.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::Node;
use kagero_resource::Cache;
use kagero_resource::cache::nodes::{INCARNATION, is_ready, join_token};
use kagero_resource::cache::storage::annotation;
use kagero_resource::request::names::{
    dns_subdomain_error, label_value_error, qualified_name_error,
};
use serde::{Deserialize, Serialize};

use crate::volumes::DriverVolume;

/// The annotation. Its value is a [`Report`] as JSON.
pub const REPORT: &str = "kagero.dev/storage-drivers";
/// The longest value that a worker may write. It has room for some 300 volumes.
pub const REPORT_BYTES_MAX: usize = 64 << 10;
/// Kubernetes' limits.
const DRIVER_NAME_BYTES_MAX: usize = 63;
const NODE_ID_BYTES_MAX: usize = 256;
const TOPOLOGY_KEYS_MAX: usize = 16;
/// Of Kubernetes' own labels, a worker's driver may set these.
const WELL_KNOWN_TOPOLOGY: [&str; 2] = [
    "topology.kubernetes.io/region",
    "topology.kubernetes.io/zone",
];

/// What a driver knows about the machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DriverInfo {
    /// The machine's name for the driver.
    pub node_id: String,
    /// How many of its volumes the machine can have; `None` for any number.
    pub volumes_max: Option<i32>,
    /// Labels that say where the machine is.
    pub topology: BTreeMap<String, String>,
}

impl DriverInfo {
    /// Fails, with the reason, unless a CSINode and a Node can hold this.
    pub fn check(&self, name: &str) -> Result<(), String> {
        if name.len() > DRIVER_NAME_BYTES_MAX || dns_subdomain_error(&name.to_lowercase()).is_some()
        {
            return Err(format!("{name:.80} is no name of a driver"));
        }
        if !(1..=NODE_ID_BYTES_MAX).contains(&self.node_id.len()) {
            return Err(format!(
                "its node id must have 1 to {NODE_ID_BYTES_MAX} bytes"
            ));
        }
        if self.topology.len() > TOPOLOGY_KEYS_MAX || self.volumes_max.is_some_and(i32::is_negative)
        {
            return Err(format!(
                "it has more than {TOPOLOGY_KEYS_MAX} topology keys, or a negative limit"
            ));
        }
        self.topology.iter().try_for_each(|(key, value)| {
            let error = qualified_name_error(key).or_else(|| label_value_error(value));
            error.map_or(Ok(()), |why| {
                Err(format!(
                    "its topology {key:.80}={value:.80} is no label: {why}"
                ))
            })
        })
    }
}

/// One node's drivers and volumes. A volume is named by [`crate::volumes::unique_name`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Report {
    /// The node's process that says this.
    pub incarnation: String,
    /// Whether pods are killed at the end of a lease even without that process.
    pub has_fence: bool,
    /// The registered drivers, by name.
    pub drivers: BTreeMap<String, DriverInfo>,
    /// The volumes that may be mounted.
    pub in_use: BTreeSet<String>,
    /// The UIDs of leaving attachments that the node does not use, and never will again.
    pub released: BTreeSet<String>,
    /// The volumes that the driver refuses to mount.
    pub failing: BTreeSet<String>,
    /// The bytes to which file systems have grown, until their claims say so.
    pub expanded: BTreeMap<String, u64>,
    /// What is wrong, by the name of the driver or else of its socket.
    pub troubles: BTreeMap<String, String>,
}

impl Report {
    /// The newest report of any process of this node.
    pub fn of(node: &Node) -> Option<Self> {
        let mut report: Self = serde_json::from_str(annotation(&node.metadata, REPORT)?).ok()?;
        // A worker may write anything.
        report.drivers.retain(|name, info| info.check(name).is_ok());
        Some(report)
    }

    /// Like [`Self::of`], if the node's present process has written it.
    pub fn current(node: &Node) -> Option<Self> {
        let incarnation = annotation(&node.metadata, INCARNATION).unwrap_or_default();
        Self::of(node).filter(|report| report.incarnation == incarnation)
    }

    /// The value of [`REPORT`]; `None` if there is nothing to say.
    pub fn encode(&self) -> Option<String> {
        let is_empty = self.drivers.is_empty()
            && self.in_use.is_empty()
            && self.released.is_empty()
            && self.troubles.is_empty();
        (!is_empty)
            .then(|| serde_json::to_string(self).expect("texts and numbers can be serialised"))
    }
}

/// A ready node other than `node` that may have the volume mounted. That matters if the state has lost its attachment.
pub fn other_user<'a>(cache: &'a Cache, volume: &str, node: &str) -> Option<&'a str> {
    let mut others = cache
        .list::<Node>()
        .filter(|(key, other)| key.name != node && is_ready(other));
    let (key, _) = others.find(|(key, other)| {
        // A worker is believed only about the volumes of its own pods.
        let has_pod = || {
            cache.pods_on(&key.name).any(|(_, pod)| {
                DriverVolume::of_pod(cache, pod).any(|(_, it)| it.unique_name() == volume)
            })
        };
        Report::of(other).is_some_and(|report| report.in_use.contains(volume))
            && (join_token(other).is_none() || has_pod())
    })?;
    Some(&key.name)
}

/// Whether a driver may give its node this label. A worker must not draw pods to itself by the labels that others trust.
pub fn may_label(node: &Node, key: &str) -> bool {
    let domain = key.split_once('/').map_or("", |(domain, _)| domain);
    let is_reserved = ["kubernetes.io", "k8s.io", "kagero.dev"]
        .iter()
        .any(|reserved| {
            domain
                .strip_suffix(reserved)
                .is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
        });
    !is_reserved
        || WELL_KNOWN_TOPOLOGY.contains(&key)
        || join_token(node).is_none() && domain != "kagero.dev"
}
