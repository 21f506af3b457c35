//! Our versions of Kubernetes' conformance tests that need a running pod. A test has the name of the original, or names
//! the original in a `Conformance:` line. The pods run in Kagero's own container runtime, which needs root. Restarts,
//! init containers and probes are tested in `src/agent/testscripts`.

#![allow(clippy::unwrap_used, reason = "all of this is test code")]

#[path = "conformance_pods/certificates.rs"]
mod certificates;
#[path = "common/cluster.rs"]
mod cluster;
#[path = "conformance_pods/containers.rs"]
mod containers;
#[path = "common/node.rs"]
mod node;
#[path = "common/pods.rs"]
mod pods;
mod support;
#[path = "conformance_pods/trust.rs"]
mod trust;
#[path = "conformance_pods/volumes.rs"]
mod volumes;
