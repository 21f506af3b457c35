//! Runs a Compose or stack file on a cluster.
