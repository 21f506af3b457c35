//! The output of `kagero backup` for people.

use jiff::Timestamp;
use kagero_records::backup_tasks::MarkedList;
use kagero_records::backups::{RestoreReport, SnapshotContent, SnapshotKind};
use kagero_records::claim_backups::{Access, Backup, Verified};

use super::save::Saved;
use crate::output::table;

fn time_text(time: Option<Timestamp>) -> String {
    time.map_or_else(|| "unreadable".to_owned(), |time| time.to_string())
}

pub(super) fn saved(results: &[Saved]) -> String {
    let line = |Saved {
                    what,
                    backup,
                    error,
                }: &Saved| match (backup.as_str(), error.as_str()) {
        ("", "") => format!("skipped {what}: it has no volume yet\n"),
        (_, "") => format!("saved   {what}: {backup}\n"),
        _ => format!("FAILED  {what}: {error}\n"),
    };
    results.iter().map(line).collect()
}

fn kind_text(kind: SnapshotKind) -> String {
    format!("{kind:?}").to_lowercase()
}

pub(super) fn list(marked: &MarkedList) -> String {
    let (list, damaged) = (&marked.list, &marked.damaged);
    let mut snapshots = table(&["SNAPSHOT", "TIME", "KIND"]);
    for snapshot in &list.snapshots {
        let kind = kind_text(snapshot.kind);
        snapshots.add_row([snapshot.id.clone(), time_text(snapshot.time), kind]);
    }
    let mut volumes = table(&["CLAIM", "TIME", "BACKUP", "KIND", ""]);
    for backup in &list.volumes {
        let claim = format!("{}/{}", backup.namespace, backup.claim);
        let mark = damaged
            .get(&backup.object)
            .map(|problem| format!("DAMAGED: {}", problem.message));
        let kind = marked.kinds.get(&backup.object).copied();
        volumes.add_row([
            claim,
            backup.time.to_string(),
            backup.object.clone(),
            kind.map_or_default(kind_text),
            mark.unwrap_or_default(),
        ]);
    }
    let volumes = if list.volumes.is_empty() {
        "No volume has a backup. A claim asks for backups with the annotation kagero.dev/backup: 1h"
            .to_owned()
    } else {
        volumes.trim_fmt()
    };
    let (store, snapshots) = (&list.store, snapshots.trim_fmt());
    format!("Backups in {store}\n\n{snapshots}\n\n{volumes}\n")
}

/// With `shows_names`, lists the objects; otherwise only counts them.
pub(super) fn content(content: &SnapshotContent, shows_names: bool) -> String {
    let (id, time) = (&content.snapshot.id, time_text(content.snapshot.time));
    let mut parts = vec![format!("Snapshot {id} of {time}")];
    let unreadable = content.unreadable.iter();
    parts.extend(unreadable.map(|one| format!("The newer {} {}", one.object, one.note)));
    let mut objects = table(&["NAMESPACE", "RESOURCE", "OBJECTS"]);
    for (namespace, resources) in &content.objects {
        for (resource, names) in resources {
            let names = if shows_names {
                names.join("\n")
            } else {
                names.len().to_string()
            };
            objects.add_row([namespace, resource, &names]);
        }
    }
    parts.push(objects.trim_fmt());
    if !content.claims.is_empty() {
        let mut claims = table(&["CLAIM", "NEWEST BACKUP"]);
        for (claim, backup) in &content.claims {
            let backup = backup.as_ref().map_or("none", |backup| &backup.object);
            claims.add_row([claim.as_str(), backup]);
        }
        parts.push(claims.trim_fmt());
    }
    parts.join("\n\n") + "\n"
}

pub(super) fn report(report: &RestoreReport, is_dry_run: bool) -> String {
    let (id, time) = (&report.snapshot, time_text(report.time));
    let mut lines = vec![format!("From the snapshot {id} of {time}:")];
    let restored = if is_dry_run { "to restore" } else { "restored" };
    for (verb, outcomes) in [
        (restored, &report.restored),
        ("kept", &report.kept),
        ("skipped", &report.skipped),
        ("FAILED", &report.failed),
    ] {
        for outcome in outcomes {
            let separator = if outcome.note.is_empty() { "" } else { ": " };
            let (object, note) = (&outcome.object, &outcome.note);
            lines.push(format!("  {verb:10} {object}{separator}{note}"));
        }
    }
    if id.is_empty() {
        // Only the data of one claim was restored.
        return lines[1..].join("\n").trim_start().to_owned() + "\n";
    }
    let (count, existing) = (report.restored.len(), report.unchanged + report.kept.len());
    lines.push(format!(
        "{count} {restored}, {existing} existing and left alone."
    ));
    if report.restored.is_empty() && report.failed.is_empty() {
        let hint = "Nothing of this snapshot is missing. To use an older one of `kagero backup list`, add --from ID.";
        lines.push(hint.to_owned());
    }
    lines.join("\n") + "\n"
}

pub(super) fn verified(results: &[Verified]) -> String {
    let line = |one: &Verified| match &one.problem {
        None => format!(
            "whole   {}: {:.1} MB read\n",
            one.backup,
            one.bytes as f64 / 1e6
        ),
        Some(problem) => format!("FAILED  {}: {problem}\n", one.backup),
    };
    results.iter().map(line).collect()
}

pub(super) fn discarded(backups: &[Backup]) -> String {
    let line = |backup: &Backup| format!("{} starts without {}\n", backup.claim, backup.object());
    backups.iter().map(line).collect()
}

pub(super) fn access(access: &Access) -> String {
    let (scheme, place) = access.repository.split_once("://").unwrap_or_default();
    let (bucket, folder) = place.split_once('/').unwrap_or_default();
    let quoted = |text: &str| format!("'{}'", text.replace('\'', r"'\''"));
    let repository = match scheme {
        "file" => quoted(place),
        "s3" => format!(
            "\"s3:${{AWS_ENDPOINT:-s3.amazonaws.com}}/\"{}",
            quoted(place)
        ),
        "az" => quoted(&format!("azure:{bucket}:/{folder}")),
        _ => quoted(&format!("{scheme}:{bucket}:/{folder}")),
    };
    format!(
        "export RESTIC_REPOSITORY={repository}\nexport RESTIC_PASSWORD={}\n# restic --no-lock restore {} --target FOLDER\n",
        quoted(&access.password),
        access.snapshot.replace(char::is_control, " ")
    )
}
