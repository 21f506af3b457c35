//! Tests of the linearizability checker. They compare the clients' operations with a handmade history of the store.
//!
//! The arguments of `operation` are: the object's name, the time of the request, the time of the answer, the request,
//! and the answer. A "mark" is a short text that identifies an object's content.

use super::super::fixtures::{content, history_with_changes, initial_state, operation};
use super::*;

/// `a` is created at revision 2 and replaced at 4, `b` is created at 3, `a` is deleted at 5.
fn applied_history() -> AppliedHistory {
    history_with_changes(&[
        (2, "a", None, Some("1")),
        (3, "b", None, Some("2")),
        (4, "a", Some((2, "1")), Some("3")),
        (5, "a", Some((4, "3")), None),
    ])
}

/// Why the operations are not linearizable; empty if they are linearizable.
fn violation(operations: &[Operation]) -> &'static str {
    match check(operations, &applied_history()) {
        Ok(()) => "",
        Err(error) => error.why,
    }
}

fn create(mark: &str) -> Request {
    Request::Create {
        content: content(mark),
    }
}

fn update(mark: &str, base: Revision) -> Request {
    Request::Update {
        content: content(mark),
        base,
    }
}

fn written(revision: Revision, mark: &str) -> Answer {
    Answer::Written(revision, content(mark))
}

fn found(revision: Revision, mark: &str) -> Answer {
    Answer::Found(revision, content(mark))
}

/// A correct history of clients: `a` and `b` are created, and then `a` is replaced.
fn history() -> Vec<Operation> {
    vec![
        operation("a", 1, 4, create("1"), written(2, "1")),
        operation("b", 5, 6, create("2"), written(3, "2")),
        operation("a", 7, 10, update("3", 2), written(4, "3")),
    ]
}

fn history_with(operation: Operation) -> Vec<Operation> {
    let mut history = history();
    history.push(operation);
    history
}

#[test]
fn a_correct_history_is_accepted() {
    assert_eq!(violation(&history()), "");
    assert_eq!(
        violation(&history_with(operation(
            "a",
            8,
            9,
            Request::Get,
            found(2, "1")
        ))),
        ""
    );
    assert_eq!(
        violation(&history_with(operation(
            "a",
            8,
            9,
            Request::Get,
            found(4, "3")
        ))),
        ""
    );
    assert_eq!(
        violation(&history_with(operation(
            "a",
            11,
            12,
            Request::Get,
            Answer::Missing
        ))),
        ""
    );
    assert_eq!(
        violation(&history_with(operation(
            "a",
            11,
            12,
            Request::Delete,
            Answer::Deleted
        ))),
        ""
    );
    let conflict = Answer::Conflict;
    assert_eq!(
        violation(&history_with(operation(
            "a",
            8,
            9,
            update("9", 2),
            conflict
        ))),
        ""
    );
}

#[test]
fn a_stale_read_is_found() {
    let stale_read = operation("a", 11, 12, Request::Get, found(2, "1"));
    assert_eq!(violation(&history_with(stale_read)), "a stale read");
    let overlapping_read = operation("a", 2, 3, Request::Get, Answer::Missing);
    assert_eq!(
        violation(&history_with(overlapping_read)),
        "",
        "the read overlapped the creation"
    );
    let wrongly_missing = operation("b", 11, 12, Request::Get, Answer::Missing);
    assert_eq!(
        violation(&history_with(wrongly_missing)),
        "not found, but the object existed the whole time"
    );
}

#[test]
fn reading_a_future_or_invented_content_is_a_violation() {
    let read_from_future = operation("a", 2, 3, Request::Get, found(4, "3"));
    // This read must be checked first. Otherwise the checker would report one of the later writes instead.
    let mut history = history();
    history.insert(0, read_from_future);
    assert_eq!(
        violation(&history),
        "the object was read before it was written"
    );
    let read_of_invented_content = operation("a", 8, 9, Request::Get, found(2, "7"));
    assert_eq!(
        violation(&history_with(read_of_invented_content)),
        "the object never had the content that was read"
    );
}

#[test]
fn a_lost_update_is_found() {
    let wrong_base = vec![
        operation("a", 1, 4, create("1"), written(2, "1")),
        operation("a", 7, 10, update("3", 1), written(4, "3")),
    ];
    assert!(violation(&wrong_base).starts_with("a lost update"));
    let unknown_revision = operation("c", 11, 12, create("8"), written(9, "8"));
    assert_eq!(
        violation(&history_with(unknown_revision)),
        "a write did not take effect between request and answer"
    );
    let wrong_revision = operation("b", 5, 6, create("2"), written(4, "2"));
    assert_eq!(
        violation(&[wrong_revision]),
        "an acknowledged write is not in the replicas' history"
    );
}

#[test]
fn writes_out_of_real_time_order_are_found() {
    let swapped_writes = vec![
        operation("b", 1, 2, create("2"), written(3, "2")),
        operation("a", 3, 4, create("1"), written(2, "1")),
    ];
    assert_eq!(
        violation(&swapped_writes),
        "a write did not take effect between request and answer"
    );
}

#[test]
fn a_list_that_mixes_two_revisions_is_found() {
    let item = |name: &str, revision, mark| (name.to_owned(), revision, content(mark));
    let list =
        |revision, items| operation("", 8, 9, Request::List, Answer::Listed(revision, items));
    let correct = list(3, vec![item("a", 2, "1"), item("b", 3, "2")]);
    assert_eq!(violation(&history_with(correct)), "");
    let mixed_revisions = list(3, vec![item("a", 4, "3"), item("b", 3, "2")]);
    assert_eq!(
        violation(&history_with(mixed_revisions)),
        "a list differs from the store at its revision"
    );
    let stale_list = list(2, vec![item("a", 2, "1")]);
    assert_eq!(
        violation(&history_with(stale_list)),
        "a list did not take effect between request and answer"
    );
}

#[test]
fn refusals_must_have_a_reason_and_no_effect() {
    let unjustified_conflict = operation("b", 11, 12, update("9", 3), Answer::Conflict);
    assert_eq!(
        violation(&history_with(unjustified_conflict)),
        "a conflict, but the object was at the base revision the whole time"
    );
    let unjustified_exists = operation("c", 11, 12, create("9"), Answer::Exists);
    assert_eq!(
        violation(&history_with(unjustified_exists)),
        "already exists, but the object was missing the whole time"
    );
    let refused_but_applied = operation("a", 1, 4, create("1"), Answer::Missing);
    assert_eq!(
        violation(&[refused_but_applied]),
        "a write was refused but took effect"
    );
}

#[test]
fn two_acknowledged_deletions_need_two_removals_from_the_store() {
    let two_deletions = vec![
        operation("a", 1, 2, Request::Delete, Answer::Deleted),
        operation("a", 3, 4, Request::Delete, Answer::Deleted),
    ];
    assert_eq!(violation(&two_deletions[..1]), "");
    assert_eq!(
        violation(&two_deletions),
        "a deletion was acknowledged but did not happen"
    );
}

/// Like `violation`, but the cluster has recovered from a disaster, and so has begun a new epoch. That epoch began
/// without the writes at revisions 3 and 4, and with a write to `c` that is not among the applied changes.
fn violation_with_later_epoch(operations: &[Operation]) -> &'static str {
    const EPOCH_1_START: Revision = 1 << 40;
    let mut applied_history = history_with_changes(&[
        (2, "a", None, Some("1")),
        (3, "b", None, Some("2")),
        (4, "a", Some((2, "1")), Some("3")),
        (EPOCH_1_START + 1, "d", None, Some("5")),
    ]);
    // Until the epoch's initial state is added, the jump in the revisions counts as a gap in the history.
    assert!(!applied_history.gaps().is_empty());
    let objects = initial_state(&[("a", 2, "1"), ("c", 3, "4")]);
    assert_eq!(
        applied_history.add_initial_state("n1", EPOCH_1_START, objects),
        Ok(true)
    );
    assert_eq!(
        applied_history.gaps(),
        [(0, 2)],
        "only the gap before the first revision remains"
    );
    check(operations, &applied_history).map_or_else(|error| error.why, |()| "")
}

#[test]
fn reading_a_lost_write_in_the_new_epoch_is_a_stale_read() {
    const FIRST_NEW_REVISION: Revision = (1 << 40) + 1;
    let violation_with = |later: &[Operation]| {
        let mut all = history();
        all.extend_from_slice(later);
        violation_with_later_epoch(&all)
    };
    let read = |name, called, answer| operation(name, called, called + 1, Request::Get, answer);
    let write_in_new_epoch = operation("d", 11, 12, create("5"), written(FIRST_NEW_REVISION, "5"));
    assert_eq!(
        violation_with(&[]),
        "",
        "the lost writes were valid in their epoch"
    );
    let correct = [
        write_in_new_epoch.clone(),
        read("a", 13, found(2, "1")),
        read("b", 13, Answer::Missing),
        read("c", 13, found(3, "4")),
    ];
    assert_eq!(violation_with(&correct), "");
    let read_of_lost_update = [write_in_new_epoch.clone(), read("a", 13, found(4, "3"))];
    assert_eq!(violation_with(&read_of_lost_update), "a stale read");
    let early_read = [read("b", 9, Answer::Missing), write_in_new_epoch.clone()];
    assert_eq!(
        violation_with(&early_read),
        "",
        "the later epoch may have answered the read"
    );
    let read_of_lost_object = [write_in_new_epoch, read("b", 13, found(3, "2"))];
    assert_eq!(violation_with(&read_of_lost_object), "a stale read");
    assert_eq!(
        violation_with_later_epoch(&[read("c", 1, found(3, "5"))]),
        "the object never had the content that was read"
    );
}

#[test]
fn a_deletion_that_a_new_epoch_acknowledges_is_not_a_lost_object() {
    let verdict = |kept: &[_]| {
        let mut applied = history_with_changes(&[
            (4, "a", None, Some("1")),
            (5, "b", None, Some("2")),
            (6, "c", None, Some("3")),
            ((1 << 40) + 1, "d", None, Some("4")),
        ]);
        applied
            .add_initial_state("n1", 1 << 40, initial_state(kept))
            .unwrap();
        let deletion = operation("b", 1, 2, Request::Delete, Answer::Deleted);
        check(&[deletion], &applied).is_ok()
    };
    assert!(verdict(&[("a", 4, "1"), ("c", 6, "3")]));
    assert!(!verdict(&[("a", 4, "1")]), "the epoch went back");
    assert!(!verdict(&[("a", 4, "1"), ("b", 5, "2"), ("c", 6, "3")]));
}

#[test]
fn a_write_that_a_new_epoch_acknowledges_must_be_in_its_first_state() {
    let verdict = |kept: &[_], answer| {
        let mut applied = history_with_changes(&[
            (5, "a", None, Some("1")),
            ((1 << 40) + 1, "b", None, Some("2")),
        ]);
        applied
            .add_initial_state("n1", 1 << 40, initial_state(kept))
            .unwrap();
        let write = operation("c", 1, 2, create("4"), written(6, "4"));
        let read = operation("c", 3, 4, Request::Get, answer);
        check(&[write, read], &applied).map_err(|error| error.why)
    };
    assert_eq!(verdict(&[("c", 6, "4")], found(6, "4")), Ok(()));
    assert!(verdict(&[("c", 6, "4")], Answer::Missing).is_err());
    assert!(verdict(&[("c", 6, "9")], found(6, "9")).is_err());
    assert!(verdict(&[], Answer::Missing).is_err());
}
