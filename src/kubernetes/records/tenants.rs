//! The spec and the status of a Tenant. `kubernetes/resource/schema/own.txt` has the same fields.

pub mod conditions;

use std::collections::BTreeMap;
use std::net::IpAddr;

use k8s_openapi::api::core::v1::Toleration;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// The start of the Tenants' keys in the store.
pub const KEY_PREFIX: &str = "tenants.kagero.dev//";
/// The annotation whose every new value makes the leader try the spec again.
pub const ATTEMPT: &str = "kagero.dev/attempt";

/// A cluster whose control plane runs in pods of this one.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct TenantObject {
    /// Its name.
    pub metadata: ObjectMeta,
    /// What it should be.
    pub spec: Spec,
    /// What it is.
    pub status: TenantStatus,
}

/// What a tenant should be. `node/http/catalog/own_descriptions.txt` describes the fields.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[expect(missing_docs, reason = "`kubectl explain` has them")]
pub struct Spec {
    pub image: String,
    pub members: Option<usize>,
    pub memory: Option<String>,
    pub requests: BTreeMap<String, String>,
    pub node_selector: BTreeMap<String, String>,
    pub tolerations: Vec<Toleration>,
    pub nested: u16,
    pub nested_memory: Option<String>,
    pub address: Option<IpAddr>,
    pub settings: Map<String, Value>,
    pub secret_name: Option<String>,
    pub await_secret: bool,
    pub disks: BTreeMap<String, u32>,
    pub timeout_seconds: Option<u32>,
    // A spec without the following keeps its digest, and suits a host of c41cf81e.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpu: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trial_seconds: Option<u32>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub allow_downgrade: bool,
}

/// What the leader has done, and what the tenant says of itself.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct TenantStatus {
    /// The generation that `phase` is about.
    pub observed_generation: i64,
    /// The value of [`ATTEMPT`] that it is about.
    pub attempt: String,
    /// `None` until a leader has seen the object.
    pub phase: Option<Phase>,
    /// The last step of a change.
    pub step: String,
    /// What the leader waits for, or why it has failed.
    pub message: String,
    /// What went back, and is not tried again by itself.
    pub failed_revision: String,
    /// The image of the last change that succeeded.
    pub image: String,
    /// The image to which it changes.
    pub next_image: String,
    /// An image that it has, and that is not proven yet; or "".
    #[serde(skip_serializing_if = "String::is_empty")]
    pub on_trial: String,
    /// The `host:port` of its API.
    pub address: String,
    /// How many members it has.
    pub members: usize,
    /// How many of their pods are ready.
    pub ready_members: usize,
    /// What is allowed, but probably a mistake.
    pub warnings: Vec<String>,
    /// `None` until it has served.
    pub health: Option<Health>,
    /// `Ready`: the spec is applied, its image is not on trial, and the tenant says that it is well.
    pub conditions: Vec<Condition>,
}

/// How far a spec has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// The tenant has never served.
    Creating,
    /// Other tenants come first.
    Waiting,
    /// Its members change, or go back.
    Changing,
    /// The tenant is what the spec says.
    Applied,
    /// It is not.
    Failed,
}

/// What a tenant has last answered.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Health {
    /// The worst that applies.
    pub state: State,
    /// The same for people.
    pub detail: String,
    /// The member that leads.
    pub leader: String,
    /// How full its state is.
    pub state_percent: Option<u64>,
    /// The length of its list of problems; `None` if its release has none.
    pub problem_count: Option<usize>,
    /// The worst of them.
    pub problems: Vec<String>,
    /// The time of its newest snapshot in the object store, or "".
    pub last_backup: String,
}

/// How a tenant's control plane is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum State {
    /// No member answers.
    #[default]
    NoAnswer,
    /// A member answers, but no leader.
    NoLeader,
    /// It refuses writes.
    StateFull,
    /// Its leader does not hear from a member.
    MemberSilent,
    /// It cannot write to its object store.
    BackupsFail,
    /// None of these.
    Ready,
}
