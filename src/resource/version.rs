//! The version of Kubernetes that Kagero is compatible with.

/// The minor version of the Kubernetes release, 1.x, whose API is served.
pub const KUBERNETES_MINOR: u32 = 33;
