//! Checks the object store of `--snapshots`, as a node does at its start.

use kagero_linux::bucket::{self, Bucket, BucketError};
use tokio::time::timeout;

use super::{ANSWER_TIMEOUT, Finding, Preview, is_root};

pub(super) async fn check(node: &Preview) -> Vec<Finding> {
    let Some(url) = &node.options.snapshots else {
        return vec![Finding::unused("--snapshots is not set")];
    };
    let store = match Bucket::open(url) {
        Ok(store) => store,
        Err(error @ BucketError::NoFolder(_)) => {
            return vec![Finding::fault(format!("{error}; mount or create it"))];
        }
        Err(error) => {
            return vec![Finding::fault(format!(
                "{url}: {error}; correct this node's AWS_*, AZURE_* or GOOGLE_* variables"
            ))];
        }
    };
    let Ok(report) = timeout(ANSWER_TIMEOUT, bucket::examine(&store)).await else {
        return vec![Finding::fault(format!(
            "{url} gives no result within {ANSWER_TIMEOUT:?}; check that it is up, that this machine reaches it, and that the node has credentials"
        ))];
    };
    if !is_root()
        && report
            .faults
            .iter()
            .any(|it| it.reason.contains("(os error 13)"))
    {
        return vec![Finding::needs_root(format!("write to {url}"))];
    }
    let mut findings: Vec<_> = report.faults.into_iter().map(Finding::fault).collect();
    let notes = report.limit.into_iter().chain(report.advice);
    findings.extend(notes.map(|note| Finding::fine(format!("{url}: {note}"))));
    if findings.is_empty() {
        findings.push(Finding::fine(format!(
            "{url} lists, reads, deletes, and writes conditionally and in parts"
        )));
    }
    findings
}
