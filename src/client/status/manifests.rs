//! The lines of `kagero status` about the repository that the cluster follows.

use kagero_apply::manifests::record::{PATH, PAUSED, Record};

use crate::client::{Client, ClientError};

/// `None` if no repository is followed, or if this user may not know.
pub(super) async fn fetch(client: &Client) -> Result<Option<Record>, ClientError> {
    match client.get(PATH).await {
        Ok(config_map) => Ok(Some(Record::of(&config_map))),
        Err(error) if matches!(error.code(), Some(403 | 404)) => Ok(None),
        Err(error) => Err(error),
    }
}

/// The last applied version, which may be from an earlier source, and what is followed.
pub fn describe(record: &Record) -> String {
    let mut text = if record.time.is_empty() {
        format!("manifests: nothing yet from {}\n", record.source)
    } else {
        format!(
            "manifests: {}, applied {}; follows {}\n",
            record.summary(),
            record.time,
            record.source
        )
    };
    if record.paused {
        text.extend([
            "  PAUSED until `kubectl -n kube-system annotate configmap kagero-manifests ",
            PAUSED,
            "-`\n",
        ]);
    }
    for (label, detail) in [
        ("FAILING", &record.problem),
        (
            "removed there, but kept for their data",
            &record.kept.join(", "),
        ),
        ("skipped", &record.skipped.join(", ")),
        ("warnings", &record.warnings.join("; ")),
    ] {
        if !detail.is_empty() {
            text.extend([
                "  ",
                label,
                ": ",
                &detail.replace(char::is_control, " "),
                "\n",
            ]);
        }
    }
    text + "\n"
}
