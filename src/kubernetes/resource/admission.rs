//! The admission rules of a namespace:
//!
//! - LimitRange limits the resources of a single container, pod or PersistentVolumeClaim.
//! - ResourceQuota limits the total resources of all objects in the namespace.
//! - PodSecurity limits what a pod may do to its node.
//!
//! This module only evaluates rules. For each request, `plan/admission.rs` looks up the rules of the request's
//! namespace and applies them.

pub(crate) mod limit_range;
pub(crate) mod pod_security;
pub mod quota;

pub use pod_security::{ENFORCE as POD_SECURITY_LABEL, required_level};
