//! The lines of `kagero status` about the data and the backups of claims.

use jiff::SignedDuration;
use kagero_records::backup_tasks::{CLAIMS_PATH, ClaimData};

use crate::client::Client;
use crate::output::table;

/// Empty if this user may not know, or the node's version does not tell.
pub(super) async fn fetch(client: &Client) -> anyhow::Result<Vec<ClaimData>> {
    match client.get(CLAIMS_PATH).await {
        Err(error) if matches!(error.code(), Some(403 | 404)) => Ok(Vec::new()),
        answer => Ok(serde_json::from_value(answer?)?),
    }
}

pub(super) fn describe(claims: &[ClaimData]) -> String {
    if claims.is_empty() {
        return String::new();
    }
    let mut rows = table(&["CLAIM", "BACKUPS", "NEWEST", "STATE"]);
    for one in claims {
        let age = one
            .backup_age_seconds
            .map(|seconds| format!("{:#} ago", SignedDuration::from_secs(seconds)));
        let problems = [
            one.waiting.as_ref().map(|why| format!("WAITING: {why}")),
            one.failure
                .as_ref()
                .map(|failure| format!("FAILING since {:.0}: {}", failure.since, failure.message)),
            (one.damaged > 0).then(|| format!("{} DAMAGED, see `kagero backup list`", one.damaged)),
        ];
        let problems: Vec<_> = problems.into_iter().flatten().collect();
        let cells = [
            one.claim.as_str(),
            one.interval.as_deref().unwrap_or("never"),
            age.as_deref().unwrap_or("NONE"),
            &problems.join("; "),
        ];
        rows.add_row(cells.map(|cell: &str| cell.replace(char::is_control, " ")));
    }
    rows.trim_fmt() + "\n\n"
}
