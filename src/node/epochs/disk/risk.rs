//! The line of `kagero status` that says what would be lost if all machines stopped now.

use kagero_protocol::messages::SnapshotStatus;

use super::copy_writer::{COPY_INTERVAL, CopyStatus};

/// `own` describes the copies of the node that answers, if it keeps any. `keepers` is the number of members that keep
/// copies, and `archive` the status of the object store, if there is one.
pub fn describe(
    own: Option<&CopyStatus>,
    keepers: usize,
    archive: Option<&SnapshotStatus>,
) -> String {
    let since_snapshot = archive.filter(|archive| !archive.time.is_empty());
    let since_snapshot =
        since_snapshot.map(|archive| format!("the changes since {}", archive.time));
    let without_disks = match (&since_snapshot, archive) {
        (Some(changes), _) => format!("{changes}, and the files of volumes that have no backup"),
        (None, Some(_)) => "everything, because --snapshots has no snapshot yet".to_owned(),
        (None, None) => "everything, because --snapshots is not set".to_owned(),
    };
    if keepers == 0 {
        let is_saving = archive.is_some_and(|archive| archive.problem.is_empty());
        return match since_snapshot {
            Some(changes) if is_saving => format!("nothing at a clean stop; {changes} at a power cut"),
            Some(changes) => format!("{changes}: no member keeps a copy, and saving snapshots fails"),
            None => "EVERYTHING: no member keeps a copy (--local-snapshots), and there is no snapshot in an object store (--snapshots)".to_owned(),
        };
    }
    let changes = match own.map(|own| own.unsaved_since) {
        Some(None) => "nothing".to_owned(),
        Some(Some(since)) => format!(
            "the changes of the last {} s",
            since.elapsed().as_secs() + 1
        ),
        None => format!(
            "the changes of the last {} s at most",
            COPY_INTERVAL.as_secs()
        ),
    };
    let with_disks = match own.and_then(|own| own.problem.as_ref()) {
        Some(problem) if own.is_some_and(|own| own.unsaved_since.is_none()) => {
            format!("nothing yet (FAILING: {problem})")
        }
        Some(problem) => format!("{changes}, unless another member has them (FAILING: {problem})"),
        None => format!("nothing at a clean stop; {changes} at a power cut"),
    };
    format!("{with_disks}; with their disks, {without_disks}")
}
