//! Tests of the checker for the state with which an epoch begins. A new epoch begins when the cluster is restored from
//! a snapshot, or recovers from the log of one surviving node (the "winner").

use std::sync::Arc;

use kagero_protocol::messages::{RecoveryMember, RestoreRecord};
use kagero_raft::PeerId;

use super::super::fixtures::{content, history_with_changes, initial_state, operation, record};
use super::*;
use crate::history::epochs::AppliedProgress;

/// The first revision of epoch 1.
const EPOCH_1_START: Revision = 1 << 40;
/// The log index of revision 0. Each later revision adds one log entry.
const INDEX_OF_REVISION_0: u64 = 10;

/// Each object is given as (name, revision of its last change, mark). The mark identifies the object's content.
type Objects<'a> = &'a [(&'a str, Revision, &'a str)];

/// `a` is created at revision 2 and replaced at 4. `b` is created at 3 and deleted at 5. All changes are in term 2.
fn applied_history() -> AppliedHistory {
    let mut applied_history = history_with_changes(&[
        (2, "a", None, Some("1")),
        (3, "b", None, Some("2")),
        (4, "a", Some((2, "1")), Some("3")),
        (5, "b", Some((3, "2")), None),
    ]);
    for revision in 1..=5 {
        applied_history.record_progress(AppliedProgress {
            epoch: 0,
            term: 2,
            applied: INDEX_OF_REVISION_0 + revision,
            revision,
        });
    }
    applied_history
}

/// The record of a restore from a snapshot at this revision.
fn restore(revision: Revision) -> Origin {
    Origin::Restore(RestoreRecord {
        epoch: 1,
        time: String::new(),
        founder: "n1".to_owned(),
        source: "snapshot".to_owned(),
        snapshot_time: String::new(),
        age_seconds: 0,
        from_epoch: 0,
        last_term: 2,
        last_index: INDEX_OF_REVISION_0 + revision,
        revision,
        skipped: Vec::new(),
        may_be_lost: String::new(),
    })
}

/// The record of a recovery from the log of the only survivor, n1. That node knows that everything up to revision 4 is
/// committed.
fn recovery(last_term: u64, last_index: u64) -> Origin {
    let member = |name: &str, incarnation: PeerId, dead_reason: &str| RecoveryMember {
        name: name.to_owned(),
        incarnation: incarnation.to_string(),
        role: "voter".to_owned(),
        dead_reason: dead_reason.to_owned(),
        last_term,
        last_index,
    };
    Origin::Recovery(RecoveryRecord {
        epoch: 1,
        from_epoch: 0,
        time: String::new(),
        coordinator: "n1".to_owned(),
        winner: "n1".to_owned(),
        last_term,
        last_index,
        commit_index: INDEX_OF_REVISION_0 + 4,
        may_be_lost: String::new(),
        members: vec![
            member("n1", PeerId(1), ""),
            member("n2", PeerId(2), "declared dead by the operator"),
        ],
    })
}

/// The start of epoch 1, with this restore or recovery record and these objects.
fn beginning(origin: Origin, objects: Objects<'_>) -> EpochStart {
    let key = |name: &str| -> Arc<str> { Arc::from(format!("{WATCHED_PREFIX}{name}")) };
    let fingerprint = |revision, mark| Fingerprint::of(&record(revision, mark));
    let mut store: StoreFingerprints = objects
        .iter()
        .map(|(name, revision, mark)| (key(name), fingerprint(*revision, mark)))
        .collect();
    // Every epoch writes a key with its number when it begins.
    let epoch_key = Arc::from("kagero-generation-began/1");
    store.insert(epoch_key, fingerprint(EPOCH_1_START, "own"));
    EpochStart {
        store,
        watched: initial_state(objects),
        origins: vec![origin],
        committed: Some(4),
    }
}

fn check_epoch_start(
    applied_history: AppliedHistory,
    operations: &[Operation],
    beginning: EpochStart,
) -> Result<StartKind, String> {
    let mut applied_history = applied_history;
    applied_history
        .add_epoch_start("n1", EPOCH_1_START, beginning)
        .expect("the epoch begins only once");
    let result =
        check(&applied_history, operations).map_err(|violation| violation.why.to_owned())?;
    Ok(result[0])
}

fn check_restore(revision: Revision, objects: Objects<'_>) -> Result<StartKind, String> {
    check_epoch_start(
        applied_history(),
        &[],
        beginning(restore(revision), objects),
    )
}

/// Checks a recovery from a log whose last entry has this (term, index).
fn check_recovery(
    last_entry: (u64, u64),
    operations: &[Operation],
    objects: Objects<'_>,
) -> Result<StartKind, String> {
    let (term, index) = last_entry;
    check_epoch_start(
        applied_history(),
        operations,
        beginning(recovery(term, index), objects),
    )
}

fn error_with(why: &str) -> Result<StartKind, String> {
    Err(why.to_owned())
}

#[test]
fn a_restored_state_must_match_its_record_exactly() {
    let (a, b) = (("a", 4, "3"), ("b", 3, "2"));
    assert_eq!(check_restore(4, &[a, b]), Ok(StartKind::Restored));
    assert_eq!(check_restore(5, &[a]), Ok(StartKind::Restored));
    assert_eq!(check_restore(4, &[a]), error_with("this key is lost"));
    assert_eq!(
        check_restore(5, &[a, b]),
        error_with("this key did not exist"),
        "a deleted key must not return"
    );
    assert_eq!(
        check_restore(4, &[("a", 2, "1"), b]),
        error_with("this key has a wrong value")
    );
    assert_eq!(
        check_restore(4, &[a, ("b", 3, "9")]),
        error_with("this key has a wrong value")
    );
    let with_newer_key = check_restore(4, &[a, b, ("c", 6, "9")]);
    assert_eq!(with_newer_key, error_with("this key is newer than the log"));
    let changed_at_epoch_start = check_restore(4, &[a, b, ("c", EPOCH_1_START, "9")]);
    assert_eq!(
        changed_at_epoch_start,
        error_with("this key must not change when an epoch begins")
    );
}

#[test]
fn a_disk_or_a_journal_may_end_with_a_requested_change_that_no_replica_applied() {
    for source in [
        "sim://disk/snapshots/1-final.kagero",
        "sim://disk/changes/1",
        "memory://journal/1",
    ] {
        assert_only_requested_changes_follow(source);
    }
}

fn assert_only_requested_changes_follow(source: &str) {
    let check_whole_log = |operations: &[Operation], objects: Objects<'_>| {
        let mut start = beginning(restore(6), objects);
        if let Origin::Restore(record) = &mut start.origins[0] {
            source.clone_into(&mut record.source);
        }
        check_epoch_start(applied_history(), operations, start)
    };
    let (a, c) = (("a", 4, "3"), ("c", 6, "9"));
    let request = Request::Create {
        content: super::super::fixtures::content("9"),
    };
    let create = Operation {
        client: 0,
        node: "n1".to_owned(),
        name: "c".to_owned(),
        called: 1,
        returned: 2,
        request,
        answer: Answer::Unknown,
    };
    assert_eq!(check_whole_log(&[create], &[a, c]), Ok(StartKind::Restored));
    assert_eq!(
        check_whole_log(&[], &[a, c]),
        error_with("no client asked for this write")
    );
    assert_eq!(
        check_whole_log(&[], &[("a", 2, "1")]),
        error_with("this key has a wrong value")
    );
    assert_eq!(
        check_restore(6, &[a, c]),
        error_with("this key did not exist")
    );
}

#[test]
fn an_epoch_must_have_exactly_one_correct_record() {
    let mut without_record = beginning(restore(4), &[("a", 4, "3"), ("b", 3, "2")]);
    without_record.origins.clear();
    let expected_error = error_with("it must have exactly one record");
    assert_eq!(
        check_epoch_start(applied_history(), &[], without_record),
        expected_error
    );
    let restored_from_own_epoch = check_restore(EPOCH_1_START + 4, &[]);
    let expected_reason = "its record's revision does not belong to the previous epoch";
    assert_eq!(restored_from_own_epoch, error_with(expected_reason));
    let mut without_committed_revision =
        beginning(recovery(2, INDEX_OF_REVISION_0 + 5), &[("a", 4, "3")]);
    without_committed_revision.committed = None;
    let expected_error = error_with("its record does not say what was committed");
    assert_eq!(
        check_epoch_start(applied_history(), &[], without_committed_revision),
        expected_error
    );
    let mut history = applied_history();
    history.record_process_revision(PeerId(2), 5);
    let recovery_start = beginning(recovery(2, INDEX_OF_REVISION_0 + 5), &[("a", 4, "3")]);
    let result = check_epoch_start(history, &[], recovery_start.clone());
    assert_eq!(
        result,
        Ok(StartKind::Recovered),
        "a member other than the winner may have applied more"
    );
    let mut history = applied_history();
    history.record_process_revision(PeerId(1), 5);
    let expected_error = error_with("its winner had applied more than the record says");
    assert_eq!(
        check_epoch_start(history, &[], recovery_start),
        expected_error
    );
}

#[test]
fn a_recovery_must_keep_all_committed_entries_of_its_log() {
    let (a, b) = (("a", 4, "3"), ("b", 3, "2"));
    let log_with_deletion = (2, INDEX_OF_REVISION_0 + 5);
    assert_eq!(
        check_recovery(log_with_deletion, &[], &[a]),
        Ok(StartKind::Recovered)
    );
    let did_not_exist = "this key did not exist";
    assert_eq!(
        check_recovery(log_with_deletion, &[], &[a, b]),
        error_with(did_not_exist),
        "the winner's log contained the deletion"
    );
    assert_eq!(
        check_recovery(log_with_deletion, &[], &[]),
        error_with("this key is lost")
    );
    let log_without_deletion = (2, INDEX_OF_REVISION_0 + 4);
    assert_eq!(
        check_recovery(log_without_deletion, &[], &[a, b]),
        Ok(StartKind::Recovered)
    );
    assert_eq!(
        check_recovery(log_without_deletion, &[], &[a]),
        error_with("this key is lost")
    );
    // A log of an older term may lack what a later term committed at the same index.
    let log_of_older_term = (1, INDEX_OF_REVISION_0 + 5);
    assert_eq!(
        check_recovery(log_of_older_term, &[], &[a]),
        Ok(StartKind::Recovered)
    );
    assert_eq!(
        check_recovery(log_of_older_term, &[], &[a, b]),
        Ok(StartKind::Recovered)
    );
    assert_eq!(
        check_recovery(log_of_older_term, &[], &[b]),
        error_with("this key is lost")
    );
}

#[test]
fn a_tail_counts_as_kept_unless_replicas_have_applied_other_changes() {
    let kept = |objects: Objects<'_>| {
        let mut start = beginning(recovery(1, INDEX_OF_REVISION_0 + 7), objects);
        start.committed = Some(3);
        let mut history = applied_history();
        history.add_epoch_start("n1", EPOCH_1_START, start).unwrap();
        bases_after(&history, 0).unwrap()[0].1
    };
    assert_eq!(kept(&[("a", 4, "3"), ("b", 3, "2")]), 4);
    assert_eq!(kept(&[("a", 4, "3"), ("c", 6, "9")]), 6);
    assert_eq!(kept(&[("a", 4, "3"), ("b", 3, "2"), ("c", 6, "9")]), 3);
    assert_eq!(kept(&[("a", 4, "9"), ("b", 3, "2")]), 3);
    assert_eq!(kept(&[("a", 2, "1"), ("c", 6, "9")]), 3);
}

#[test]
fn each_uncommitted_change_needs_a_client_request_and_a_log_entry() {
    let a = ("a", 4, "3");
    let log_with_uncommitted = (2, INDEX_OF_REVISION_0 + 7);
    let create = |name| {
        let request = Request::Create {
            content: content("9"),
        };
        operation(name, 1, 2, request, Answer::Unknown)
    };
    let with_c = [a, ("c", 6, "9")];
    let result_with_creation = check_recovery(log_with_uncommitted, &[create("c")], &with_c);
    assert_eq!(
        result_with_creation,
        Ok(StartKind::RecoveredWithUncommitted)
    );
    let not_requested = error_with("no client asked for this write");
    assert_eq!(
        check_recovery(log_with_uncommitted, &[], &with_c),
        not_requested
    );
    assert_eq!(
        check_recovery(log_with_uncommitted, &[create("d")], &with_c),
        not_requested
    );
    let with_too_new_c = [a, ("c", 8, "9")];
    assert_eq!(
        check_recovery(log_with_uncommitted, &[create("c")], &with_too_new_c),
        error_with("this key is newer than the log")
    );
    let delete = |answer| operation("a", 1, 2, Request::Delete, answer);
    let result_with_deletion =
        check_recovery(log_with_uncommitted, &[delete(Answer::Unknown)], &[]);
    assert_eq!(
        result_with_deletion,
        Ok(StartKind::RecoveredWithUncommitted)
    );
    assert_eq!(
        check_recovery(log_with_uncommitted, &[delete(Answer::Missing)], &[]),
        error_with("this key is lost")
    );
    assert_eq!(
        check_recovery(
            (2, INDEX_OF_REVISION_0 + 5),
            &[delete(Answer::Unknown)],
            &[]
        ),
        error_with("this key is lost"),
        "the log should have no entry left for the deletion"
    );
}
