//! Our versions of Kubernetes' conformance tests that need a running pod. A test has the name of the original, or names
//! the original in a `Conformance:` line. The pods run in Kagero's own container runtime, which needs root. Restarts,
//! init containers and probes are tested in `src/kubernetes/agent/testscripts`.

mod certificates;
mod containers;
mod trust;
mod volumes;
