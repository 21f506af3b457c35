//! Why a request was refused, for code that decides by it. Messages are for people.
//!
//! Where Kubernetes' `details` tell, they are read. Other refusals carry a [`Ground`]: between nodes in their details,
//! and to clients in [`HEADER`], so that the body stays that of Kubernetes.

mod former_texts;
pub mod scheduling;
#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::Status;
use crate::schema::json::items;
use crate::validate::batch::FIXED_JOB_FIELDS;

/// The header of a response with the name of its [`Ground`], and its key in [`Status::details`].
pub const HEADER: &str = "kagero-ground";

/// A cause that Kubernetes tells only in prose. The variants' names are a wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ground {
    /// The write was planned without the answers of its webhooks.
    AwaitingWebhook,
    /// An admission or conversion webhook gave no usable answer.
    WebhookFailed,
    /// A quota is used up but not overdrawn, so a deletion makes room.
    QuotaJustFull,
    /// A quota is exceeded in any other way.
    QuotaExceeded,
    /// A pod violates the level of its namespace.
    PodSecurity,
    /// A pod's PriorityClass does not exist.
    NoPriorityClass,
    /// The node has neither joined nor formed a cluster.
    NoCluster,
}

impl Status {
    /// Records the ground.
    #[doc(hidden)]
    #[must_use]
    pub fn because(mut self, ground: Ground) -> Self {
        let mut details: Map<_, _> = serde_json::from_str(&self.details).unwrap_or_default();
        details.insert(HEADER.to_owned(), json!(ground));
        self.details = Value::Object(details).to_string();
        self
    }

    /// The ground, if there is one that this release knows.
    #[doc(hidden)]
    pub fn ground(&self) -> Option<Ground> {
        match self.parsed_details().get(HEADER) {
            Some(name) => Ground::deserialize(name).ok(),
            None => former_texts::ground(self),
        }
    }

    /// The value of [`HEADER`].
    #[doc(hidden)]
    pub fn ground_name(&self) -> Option<String> {
        Some(self.parsed_details()[HEADER].as_str()?.to_owned())
    }

    /// Whether the resource is missing, and not just an object.
    #[doc(hidden)]
    pub fn is_not_served(&self) -> bool {
        self.code == 404 && self.has_cause("reason", |it| it == "UnexpectedServerResponse")
    }

    /// Whether this namespace was not found.
    #[doc(hidden)]
    pub fn lacks_namespace(&self, name: &str) -> bool {
        let details = self.parsed_details();
        self.code == 404 && details["kind"] == "namespaces" && details["name"] == name
    }

    /// Whether validation has refused the value at one of these paths.
    #[doc(hidden)]
    pub fn refuses_field(&self, is_path: impl Fn(&str) -> bool) -> bool {
        self.code == 422 && self.has_cause("field", is_path)
    }

    /// Whether a Service cannot have the address that it asks for.
    #[doc(hidden)]
    pub fn refuses_cluster_ip(&self) -> bool {
        self.refuses_field(|path| path.starts_with("spec.clusterIP"))
    }

    /// Whether a Service cannot have a node port that it asks for.
    #[doc(hidden)]
    pub fn refuses_node_port(&self) -> bool {
        self.refuses_field(|path| {
            path.ends_with("].nodePort") || path == "spec.healthCheckNodePort"
        })
    }

    /// Whether a field is refused that only a new Job may set freely.
    #[doc(hidden)]
    pub fn refuses_fixed_job_field(&self) -> bool {
        self.refuses_field(|path| {
            path.strip_prefix("spec.")
                .is_some_and(|field| FIXED_JOB_FIELDS.contains(&field))
        })
    }

    /// The details as Kubernetes would give them.
    pub(crate) fn details_without_ground(&self) -> Option<Value> {
        let mut details = self.parsed_details();
        let has_only_ground = details
            .as_object_mut()
            .is_some_and(|all| all.remove(HEADER).is_some() && all.is_empty());
        (!self.details.is_empty() && !has_only_ground).then_some(details)
    }

    fn has_cause(&self, key: &str, is_wanted: impl Fn(&str) -> bool) -> bool {
        items(&self.parsed_details()["causes"])
            .iter()
            .filter_map(|cause| cause[key].as_str())
            .any(is_wanted)
    }

    fn parsed_details(&self) -> Value {
        serde_json::from_str(&self.details).unwrap_or_default()
    }
}
