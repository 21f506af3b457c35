//! What only a node itself knows about its health. The leader asks for it, for the list of problems.

use kagero_resource::ObjectKey;
use serde::{Deserialize, Serialize};

use crate::devices::DeviceTrouble;
use crate::settings::Report;
use crate::site_traffic::SiteTraffic;
use crate::usage::Supply;

/// One node's answer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Vitals {
    /// The pods' disk, in bytes.
    pub disk: Option<Supply>,
    /// The claims that its running pods use.
    pub volumes: Vec<VolumeSpace>,
    /// The sites that have had visitors here.
    pub sites: Vec<SiteTraffic>,
    /// What its Ingress server does not serve as asked.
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
    /// This node does not have the ports.
    NoPorts,
    /// Its Secret has no usable certificate.
    BadCertificate,
    /// The last order of its certificate has failed.
    OrderFailed,
    /// It is served without a guard that a new Ingress would get.
    Unguarded,
    /// A path or an annotation has no effect.
    #[serde(other)]
    Ignored,
}
