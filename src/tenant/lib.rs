//! Gives each tenant a cluster whose control plane runs in pods.
