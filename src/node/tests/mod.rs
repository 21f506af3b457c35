//! Tests that run whole nodes, with all their actors, on an in-memory network.

mod answers;
mod any_node;
mod backups;
mod claims;
mod cloud;
mod cluster;
mod founding;
mod gate;
mod history;
mod host;
mod images;
mod late_cloud;
mod lent_backups;
mod manifests;
mod no_runtime;
mod planned_stops;
mod pod_certificates;
mod pools;
mod problems;
mod reboots;
mod recovery;
mod reports;
mod restore;
mod state_quota;
mod volumes;
mod workers;
