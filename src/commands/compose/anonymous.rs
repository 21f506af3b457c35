//! The claims of anonymous volumes. With `volumes_from`, other services mount them too.

use serde_json::Value;

use crate::json::{claims, is_workload, kind, name};
use crate::namespace::CLAIM;
use crate::translate::{anonymous_path, claim_source};

/// The claims of the containers with these names, each with the workloads that mount it.
pub fn with_users<'a>(
    objects: &[&'a Value],
    containers: &[String],
) -> Vec<(&'a Value, Vec<&'a Value>)> {
    let is_theirs = |claim: &&Value| {
        let is_of = |it: &String| anonymous_path(claim_source(claim), it).is_some();
        kind(claim) == CLAIM && containers.iter().any(is_of)
    };
    let with_users = |claim: &'a Value| {
        let mounts = |it: &&Value| is_workload(it) && claims(it).any(|it| it == name(claim));
        (claim, objects.iter().copied().filter(mounts).collect())
    };
    let theirs = objects.iter().copied().filter(is_theirs);
    theirs.map(with_users).collect()
}
