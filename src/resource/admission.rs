//! The admission rules of a namespace: the resources that one container may use (LimitRange), the resources that all
//! objects may use together (ResourceQuota), and what a pod may do to its node (PodSecurity).
//!
//! This module has only the rules. `plan/admission.rs` finds the ones for the request's namespace, and applies them.

pub(crate) mod limit_range;
pub(crate) mod pod_security;
pub(crate) mod quota;
