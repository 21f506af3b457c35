//! Kubernetes objects: kinds, schema, defaults, validation, patches, selectors, and the planner, which decides what a
//! request writes.
//!
//! Everything here is a pure function: the input is a request and a view (snapshot) of the store, and the output is a
//! transaction and a reply. This module does not depend on HTTP or actors.

pub mod account_token;
pub mod admission;
pub mod apply;
pub mod bound_objects;
pub mod cache;
pub mod cel;
pub mod corefile;
pub mod cron;
pub mod custom;
pub mod defaults;
pub mod discovery;
pub mod external_calls;
pub mod flow;
pub mod fnv;
#[doc(hidden)] // shared by Kagero's crates, and not offered
pub mod grounds;
pub mod indexes;
pub(crate) mod ip_range;
#[doc(hidden)] // shared by Kagero's crates, and not offered
pub mod kept_tenants;
pub mod kinds;
pub mod limits;
pub mod node_reads;
mod object_key;
pub mod outside_metrics;
pub mod patch;
pub mod plan;
pub mod pod_certificate;
pub mod rbac;
pub mod request;
pub mod schema;
pub mod selector;
pub mod urls;
pub mod validate;
mod version;
pub(crate) mod webhook;
#[doc(hidden)] // public because other crates' tests use it
pub mod world;

pub use admission::pod_security::{Level as PodSecurity, forbids_probe_hosts};
pub use cache::{Cache, ObjectKey};
pub use kagero_image_name as image;
pub use plan::{plan, scale_of};
pub use request::writer::Writer;
pub use request::{
    AuthenticatedRequest, ConnectionTier, Deletion, Options, PatchType, Plan, PlanInputs,
    PlannedReply, Precondition, Reply, ReplyRevision, Request, ResourceName, Status, Verb,
};
pub use validate::certificates::CLIENT_SIGNER;
pub use version::ReportedVersion;
