//! One address for all ports of a Compose service, which outlives its pods.
//!
//! A Service of its own has the address, and the Services with the names point to it. A node of an earlier release ignores
//! both annotations, and so gives its pods no address that it cannot forward.

/// Annotation of a Service: with `true`, its cluster IPs forward all ports and protocols that it does not list. Pods that
/// are not ready get these packets only while none is ready.
pub const ALL_PORTS: &str = "kagero.dev/all-ports";
/// Annotation of a Service: its name and its aliases give the cluster IPs of this other Service of the namespace. Its own
/// pods still get their own addresses, so that they can listen at the name.
pub const RESOLVES_TO: &str = "kagero.dev/resolves-to";
/// The label with a Compose service's name, on each of its objects. A pod that has it looks names up as in Docker.
pub const SERVICE_LABEL: &str = "compose.kagero.dev/service";

/// The name of the Service that has the address of the pods with this [`SERVICE_LABEL`].
pub fn holder_name(service: &str) -> String {
    format!("{service}--address")
}
