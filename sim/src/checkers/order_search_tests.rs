//! Tests of the linearizability search: it must reject histories that are not linearizable and accept those that are.

use super::super::fixtures::{content, history_with_changes, operation};
use super::*;

/// The result for a linearizable history with one object: the search found a valid order of that object's requests.
const ONE_ORDER_FOUND: SearchCounts = SearchCounts {
    orders_found: 1,
    timed_out: 0,
};

/// The object `a` is created with the content "1" at revision 2, and changed to "2" at revision 3.
fn applied_history() -> AppliedHistory {
    history_with_changes(&[
        (2, "a", None, Some("1")),
        (3, "a", Some((2, "1")), Some("2")),
    ])
}

/// The request that creates `a`. It is sent at moment 1 and answered at moment 8.
fn create() -> Operation {
    let request = Request::Create {
        content: content("1"),
    };
    operation("a", 1, 8, request, Answer::Written(2, content("1")))
}

/// A request that changes `a` to "2" if it is at revision 2. The request is sent at the moment `called`, and answered
/// at the moment `returned`.
fn update(called: u64, returned: u64, answer: Answer) -> Operation {
    let request = Request::Update {
        content: content("2"),
        base: 2,
    };
    operation("a", called, returned, request, answer)
}

/// A read of `a`.
fn get(called: u64, returned: u64, answer: Answer) -> Operation {
    operation("a", called, returned, Request::Get, answer)
}

#[test]
fn overlapping_requests_may_take_effect_in_any_order() {
    let found = |revision, value| Answer::Found(revision, content(value));
    let history = [
        create(),
        get(2, 3, Answer::Missing),
        get(4, 5, found(2, "1")),
        update(6, 20, Answer::Unknown),
        get(9, 10, found(2, "1")),
        get(11, 12, found(3, "2")),
    ];
    assert_eq!(check(&history, &applied_history()), Ok(ONE_ORDER_FOUND));
}

#[test]
fn a_stale_read_and_a_lost_write_are_not_linearizable() {
    let stale_read = [
        create(),
        update(9, 10, Answer::Written(3, content("2"))),
        get(11, 12, Answer::Found(2, content("1"))),
    ];
    assert!(check(&stale_read, &applied_history()).is_err());
    let lost_write = [create(), get(9, 10, Answer::Missing)];
    assert!(check(&lost_write, &applied_history()).is_err());
}

#[test]
fn a_deletion_without_an_answer_may_have_happened_or_not() {
    let delete = operation("a", 9, 10, Request::Delete, Answer::Unknown);
    let found = || Answer::Found(2, content("1"));
    let applied_history = history_with_changes(&[(2, "a", None, Some("1"))]);
    let history = [
        create(),
        delete.clone(),
        get(11, 12, found()),
        get(13, 14, Answer::Missing),
    ];
    assert_eq!(check(&history, &applied_history), Ok(ONE_ORDER_FOUND));
    let found_after_missing = [
        create(),
        delete,
        get(11, 12, Answer::Missing),
        get(13, 14, found()),
    ];
    assert!(check(&found_after_missing, &applied_history).is_err());
}
