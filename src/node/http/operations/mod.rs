//! Endpoints for operators: health, metrics, history, nodes' reports, usage, evictions, recovery and backups.

pub(crate) mod backups;
pub(crate) mod eviction;
pub(crate) mod gate;
pub(crate) mod health;
pub(crate) mod history;
pub(crate) mod images;
pub(crate) mod metrics;
pub(crate) mod node_reports;
pub(crate) mod problems;
pub(crate) mod recovery;
pub(crate) mod usage;
