//! The version of Kubernetes that Kagero is compatible with.

/// Kagero serves the API of Kubernetes 1.x, where x is this number.
pub const KUBERNETES_MINOR: u32 = 33;
