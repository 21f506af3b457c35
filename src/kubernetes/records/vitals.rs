//! What only a node itself knows about its health. The leader asks for it, for the list of problems.

use std::cmp::Reverse;

use jiff::Timestamp;
use kagero_resource::ObjectKey;
use serde::{Deserialize, Serialize};

use crate::devices::DeviceTrouble;
use crate::settings::Report;
use crate::site_traffic::SiteTraffic;
use crate::usage::Supply;

/// No disk or volume is filling while this much is free.
pub const AMPLE_BYTES: u64 = 20 << 30;
const DISK_FREE_PERCENT_MIN: u128 = 15;
const DISK_PARTS_MAX: usize = 5;
/// Each source of an [`IngressTrouble`] tells so many. There may be thousands of Ingresses.
pub const INGRESS_TROUBLES_MAX: usize = 200;

/// Whether a disk is nearly full. That begins before it is short.
pub fn is_filling(disk: Supply) -> bool {
    disk.available < AMPLE_BYTES
        && u128::from(disk.available) * 100 < u128::from(disk.capacity) * DISK_FREE_PERCENT_MIN
}

/// One node's answer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Vitals {
    /// The pods' disk, in bytes.
    pub disk: Option<Supply>,
    /// What takes the room on that disk, while it [`is_filling`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_use: Option<DiskUse>,
    /// The claims that its running pods use.
    pub volumes: Vec<VolumeSpace>,
    /// The sites that have had visitors here.
    pub sites: Vec<SiteTraffic>,
    /// What its Ingress server does not serve as asked, and the sites that its NetworkPolicies block.
    pub ingresses: Vec<IngressTrouble>,
    /// What is wrong with its device plug-ins.
    pub devices: Vec<DeviceTrouble>,
    /// Why its journal is not written.
    pub journal_failure: Option<String>,
    /// While it leads: why a copy of the state, or of pushed images, is not kept.
    pub backup_failure: Option<String>,
    /// Why a worker's certificate was not renewed.
    pub renewal_failure: Option<String>,
    /// Whether it has the setting `notify`.
    pub notifies: bool,
    /// Whether it has the setting `heartbeat`.
    pub has_heartbeat: bool,
    /// Whether it has the setting `acme-email`.
    pub orders_certificates: bool,
    /// `None` from earlier releases.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub settings: Option<Report>,
    /// `None` without the setting `notify`, and from earlier releases.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leaderless: Option<Leaderless>,
}

/// The last long time in which a node knew of no leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leaderless {
    /// When it had last known one; `None` if its process has started in that time.
    pub from: Option<Timestamp>,
    /// When it knew one again.
    pub until: Timestamp,
    /// The same on the nodes that have seen the same outage.
    pub id: String,
}

/// What takes the room on a disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskUse {
    /// Where the disk is mounted.
    pub top: String,
    /// The largest parts, by falling size.
    pub largest: Vec<DiskPart>,
}

impl DiskUse {
    /// Keeps those of `parts` that are among the largest.
    pub fn add(&mut self, parts: impl IntoIterator<Item = DiskPart>) {
        self.largest.extend(parts);
        self.largest.sort_by_key(|part| Reverse(part.bytes));
        self.largest.truncate(DISK_PARTS_MAX);
    }
}

/// Something that takes room on a disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskPart {
    /// What it is.
    pub content: DiskContent,
    /// A path, unless `content` says otherwise.
    pub name: String,
    /// Its size.
    pub bytes: u64,
}

/// What a [`DiskPart`] is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum DiskContent {
    /// A PersistentVolume, by the name of its folder.
    Volume,
    /// The logs, emptyDirs and changed files of a pod, by `NAMESPACE/NAME`.
    Pod,
    /// The runtime's images.
    Images,
    /// The images that were pushed to the cluster.
    PushedImages,
    /// Any other file or folder.
    #[serde(other)]
    Files,
}

/// The file system of a claim.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeSpace {
    /// The claim.
    pub claim: ObjectKey,
    /// Its bytes.
    pub bytes: Supply,
    /// Its inodes. Some file systems have a capacity of 0.
    pub inodes: Supply,
}

/// Something that is not served as an Ingress asks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IngressTrouble {
    /// The Ingress.
    pub ingress: ObjectKey,
    /// What it means for visitors.
    pub effect: IngressEffect,
    /// The cause, as its Event says it.
    pub message: String,
}

/// What an [`IngressTrouble`] means for visitors.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum IngressEffect {
    /// They do not reach the site, or one of its hosts.
    Closed,
    /// A NetworkPolicy keeps the proxies of other machines from its pods on this one.
    Blocked,
    /// This node does not have the ports.
    NoPorts,
    /// Its Secret has no usable certificate.
    BadCertificate,
    /// The last order of its certificate has failed.
    OrderFailed,
    /// Its next order waits, because the same names were certified too often.
    OrderBraked,
    /// It is served without a guard that a new Ingress would get.
    Unguarded,
    /// A path or an annotation has no effect.
    #[serde(other)]
    Ignored,
}
