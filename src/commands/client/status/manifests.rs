//! The lines of `kagero status` about the repository that the cluster follows.

use kagero_apply::manifests::record::{Folder, PATH, PAUSED, Record, version_name};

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
    let is_fine = |it: &&Folder| it.problem.is_empty() && !it.rendering;
    let fine = record.folders.iter().filter(is_fine);
    let mut text = if fine.clone().count() < record.folders.len() {
        let (count, total) = (fine.clone().count(), record.folders.len());
        let newest = fine
            .clone()
            .find(|it| !it.commit.is_empty())
            .map(|it| format!(" at {}", version_name(&it.commit)));
        format!(
            "manifests: {count} of {total} folders applied{}; follows {}\n",
            newest.unwrap_or_default(),
            record.source
        )
    } else if record.time.is_empty() {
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
    let mut lines = Vec::new();
    if !record.do_only_folders_fail {
        lines.push(("FAILING".to_owned(), record.problem.clone()));
    }
    for folder in &record.folders {
        let has = match &*folder.commit {
            "" => String::new(),
            commit => format!(" (last applied in full: {})", version_name(commit)),
        };
        lines.push((
            format!("FAILING {}{has}", folder.path),
            folder.problem.clone(),
        ));
    }
    let rendering = record.folders.iter().filter(|it| it.rendering);
    let rendering: Vec<_> = rendering.map(|it| &*it.path).collect();
    let lists = [
        (
            "being rendered, which all pruning waits for",
            &rendering.join(", "),
        ),
        (
            "removed there, but not pruned yet",
            &record.withheld.join("; "),
        ),
        (
            "removed there, but kept for their data",
            &record.kept.join(", "),
        ),
        ("skipped", &record.skipped.join(", ")),
        ("warnings", &record.warnings.join("; ")),
    ];
    lines.extend(lists.map(|(label, detail)| (label.to_owned(), detail.clone())));
    for (label, detail) in lines {
        if !detail.is_empty() {
            text += &format!("  {label}: {detail}").replace(char::is_control, " ");
            text.push('\n');
        }
    }
    text + "\n"
}
