//! The checks. Each reads the facts, and adds findings.

mod certificates;
mod claims;
mod cluster;
mod definitions;
mod devices;
mod disks;
mod drains;
mod drivers;
mod fleet;
mod folders;
mod guards;
mod ingress_classes;
mod jobs;
mod machines;
mod placing;
mod pods;
mod scaling;
mod services;
mod settings;
mod sites;
mod spreading;
mod tenants;
mod workloads;

pub use definitions::SkippedChecks;
use kagero_records::problems::{Site, Volume};
pub(crate) use machines::Outages;

use crate::finding::Findings;

/// Causes are checked before their effects, which name them.
pub(crate) fn run(findings: &mut Findings<'_>, outages: &Outages) -> (Vec<Site>, Vec<Volume>) {
    fleet::check(findings);
    settings::check(findings);
    machines::check(findings, outages);
    devices::check(findings);
    cluster::check(findings);
    definitions::check(findings);
    drivers::check(findings);
    let volumes = claims::check(findings);
    let census = pods::Census::take(findings);
    workloads::check(findings, &census);
    spreading::check(findings, &census);
    jobs::check(findings, &census);
    guards::check(findings);
    tenants::check(findings);
    scaling::check(findings);
    (sites::check(findings), volumes)
}
